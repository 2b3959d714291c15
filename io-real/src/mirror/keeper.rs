//! The tasks that keep the mirror files current. While nothing changes, they only read two numbers of their own node.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::api::message::{
    ApiAnswer, ApiCall, ApiEvent, ApiRequest, ApiStatement, CallOptions,
};
use shardforge_core::api::program_sql::SESSION_SETTINGS;
use shardforge_core::auth::origin::ClientOrigin;
use shardforge_core::auth::token::Credential;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::id::{ClusterId, Token};
use shardforge_core::node::admin::{GetLayout, GetPulse};
use shardforge_core::sql::context::server::ConfiguredKey;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::folder::{Files, Folder};
use super::{layout, schema};
use crate::api::Errand;
use crate::driver::{NodeHandle, call};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The queries for the schemas run for at most one part in so many of the time, unless that pause exceeds [`PAUSE_MAX`].
const TIME_SHARE: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// The API port counts its tokens from 0.
const TOKEN: Token = Token(u64::MAX);
const DATABASES: &str = "SELECT datname FROM pg_database WHERE NOT datistemplate";

/// The settings of the mirror files.
pub struct Mirrors {
    /// The data directory.
    pub data: PathBuf,
    /// Whether the node encrypts its files. It has no mirrors of schemas then.
    pub is_encrypted: bool,
    /// The configuration in use.
    pub keys: watch::Receiver<Vec<ConfiguredKey>>,
}

impl Mirrors {
    /// Keeps the files current. Never returns.
    pub(crate) async fn keep(
        self,
        node_handle: Rc<dyn NodeHandle>,
        errands: mpsc::UnboundedSender<Errand>,
    ) {
        tokio::join!(self.keep_layout(&*node_handle), self.keep_schemas(&errands));
    }

    fn folder(&self, name: &str) -> Folder {
        Folder::new(self.data.join("cluster").join(name))
    }

    async fn keep_layout(&self, node_handle: &dyn NodeHandle) {
        let mut folders = ["config", "config/nodes", "metadata"].map(|name| self.folder(name));
        let mut shown = None;
        loop {
            sleep(CHECK_EVERY).await;
            let Some(Ok(pulse)) = call(node_handle, GetPulse, |_| ()).await else { continue };
            let state = (pulse, self.keys.borrow().clone());
            if shown.as_ref() == Some(&state) {
                continue;
            }
            let Some(Ok(all)) = call(node_handle, GetLayout, |_| ()).await else { continue };
            if all.cluster == ClusterId::default() || !layout::is_complete(&all) {
                continue;
            }
            let keys = &state.1;
            let mut is_written = true;
            let texts = [
                layout::cluster(&all, keys),
                layout::nodes(&all, pulse.node, keys),
                layout::metadata(&all),
            ];
            for (folder, files) in folders.iter_mut().zip(texts) {
                is_written &= folder.update(files).await;
            }
            shown = is_written.then_some(state);
            if !is_written {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    async fn keep_schemas(&self, errands: &mpsc::UnboundedSender<Errand>) {
        let mut folder = self.folder("config/schemas");
        let mut shown = None;
        if self.is_encrypted {
            while !folder.update(Files::new()).await {
                sleep(RETRY_AFTER).await;
            }
            return;
        }
        loop {
            sleep(CHECK_EVERY).await;
            let Ok(cached) = inspect(errands, "", Vec::new()).await else { continue };
            if shown == Some(cached.catalog_version) {
                continue;
            }
            let began = Instant::now();
            let files = schemas(errands).await;
            let pause = (began.elapsed() * TIME_SHARE).min(PAUSE_MAX);
            let Some(files) = files else {
                sleep(RETRY_AFTER).await;
                continue;
            };
            let is_complete = files.values().all(Option::is_some);
            shown = (folder.update(files).await && is_complete).then_some(cached.catalog_version);
            sleep(if shown.is_some() { pause } else { pause.max(RETRY_AFTER) }).await;
        }
    }
}

/// Returns the files of all databases, or `None` if the node cannot list them now.
async fn schemas(errands: &mpsc::UnboundedSender<Errand>) -> Option<Files> {
    let list = |database| inspect(errands, database, vec![ApiStatement::plain(DATABASES)]);
    let listed = match list("postgres").await {
        Err(error) if error.state == sqlstate::INVALID_CATALOG_NAME => list("template1").await,
        other => other,
    };
    let mut files = Files::new();
    for [database, ..] in schema::rows(&listed.ok()?.results) {
        let name = schema::file_name(&database);
        let text = match inspect(errands, &database, schema::queries()).await {
            Ok(answer) => {
                tokio::task::spawn_blocking(move || schema::text(&answer.results)).await.ok()
            }
            // It was dropped meanwhile.
            Err(error) if error.state == sqlstate::INVALID_CATALOG_NAME => continue,
            Err(error) => {
                tracing::warn!(file = name, sqlstate = %error.state, "cannot mirror a schema");
                None
            }
        };
        files.insert(name, text);
    }
    Some(files)
}

/// Runs queries in one transaction, as the node itself.
async fn inspect(
    errands: &mpsc::UnboundedSender<Errand>,
    database: &str,
    queries: Vec<ApiStatement>,
) -> Result<ApiAnswer, SqlError> {
    let settings = SESSION_SETTINGS
        .into_iter()
        .chain([("default_transaction_read_only", "on"), ("statement_timeout", "10min")]);
    let options = CallOptions {
        database: database.to_owned(),
        settings: settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        ..CallOptions::default()
    };
    let origin = ClientOrigin::default();
    let call = ApiCall::Inspect(queries);
    let request = Box::new(ApiRequest { origin, credential: Credential::None, call, options });
    let (sender, mut events) = mpsc::unbounded_channel();
    // If the node has stopped, no answer follows.
    let _ = errands.send(Errand::Call(TOKEN, request, sender));
    match events.recv().await {
        Some(ApiEvent::Answer(answer)) => answer,
        _ => Err(SqlError::new(sqlstate::ADMIN_SHUTDOWN, "the node has stopped")), // only streams have other events
    }
}
