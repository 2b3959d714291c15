//! Applies changes of the configuration while the node runs: after a file was saved, and after SIGHUP.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use shardforge_core::node::config::Tuning;
use shardforge_core::node::input::Input;
use shardforge_core::sql::context::server::ConfiguredKey;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use super::{Places, Settings};
use crate::logs;
use crate::ports::Completions;
use crate::security::audit::AuditLog;

/// An editor saves a file in several steps.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// Watches the folders of the files, because editors and container systems replace a file instead of writing to it.
fn watcher(places: &Places, changed: Arc<Notify>) -> notify::Result<RecommendedWatcher> {
    let files: Vec<PathBuf> =
        places.files().iter().filter_map(|(file, _)| std::path::absolute(file).ok()).collect();
    let names: Vec<_> = files
        .iter()
        .filter_map(|file| file.file_name().map(ToOwned::to_owned))
        .chain(["..data".into()])
        .collect();
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        let is_ours = |path: &PathBuf| names.iter().any(|name| path.ends_with(name));
        if event.is_ok_and(|event| {
            !matches!(event.kind, EventKind::Access(_)) && event.paths.iter().any(is_ours)
        }) {
            changed.notify_one();
        }
    })?;
    for folder in files.iter().filter_map(|file| file.parent()).filter(|folder| folder.is_dir()) {
        watcher.watch(folder, RecursiveMode::NonRecursive)?;
    }
    Ok(watcher)
}

/// Logs the differences. Keys that need a restart keep their values.
fn merge(running: &Tuning, mut new: Tuning, audit: &AuditLog) -> Tuning {
    new.sql.login_timeout = running.sql.login_timeout;
    for (old, key) in
        running.sql.keys.iter().zip(&mut new.sql.keys).filter(|(old, key)| old.value != key.value)
    {
        audit.note("configuration", "", &key.source, &format!("{} = {}", key.name, key.value));
        if key.needs_restart {
            tracing::warn!(key = key.name, to = key.value, "the change applies after a restart");
            *key = ConfiguredKey { pending: Some(key.value.clone()), ..old.clone() };
        } else {
            tracing::info!(
                key = key.name,
                from = old.value,
                to = key.value,
                "configuration changed"
            );
        }
    }
    new
}

/// Starts a task that calls `load` after each change and passes the result to the node. Returns the keys in use.
pub fn watch(
    places: &Places,
    mut running: Tuning,
    load: impl Fn() -> Result<Settings, String> + 'static,
    node: Completions,
    audit: AuditLog,
) -> io::Result<tokio::sync::watch::Receiver<Vec<ConfiguredKey>>> {
    let (keys, in_use) = tokio::sync::watch::channel(running.sql.keys.clone());
    let changed = Arc::new(Notify::new());
    let mut hangup = signal(SignalKind::hangup())?;
    let watcher = watcher(places, Arc::clone(&changed))
        .inspect_err(|error| tracing::warn!(%error, "cannot watch the configuration: use SIGHUP"));
    tokio::task::spawn_local(async move {
        let _watcher = watcher;
        loop {
            tokio::select! {
                () = changed.notified() => until_quiet(&changed).await,
                _ = hangup.recv() => {}
            }
            let tuning = load().map(|settings| {
                logs::set_level(&settings.log_level);
                running = merge(&running, settings.tuning, &audit);
                keys.send_replace(running.sql.keys.clone());
                running.clone()
            });
            node.send(Input::Reconfigured(Box::new(tuning)));
        }
    });
    Ok(in_use)
}

/// Waits until the files have not changed for a moment, so that no half of a file is read.
async fn until_quiet(changed: &Notify) {
    const EVENTS_MAX: usize = 100;
    for _ in 0..EVENTS_MAX {
        if tokio::time::timeout(SETTLE_TIME, changed.notified()).await.is_err() {
            return;
        }
    }
}
