//! The command `backup`. See `docs/guides/backup.md`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use shardforge_core::base::identifier::escape_literal;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replication::subscriber::link::show_lsn;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::data::{last_row, perform};
use crate::duration;
use crate::exit::{Exit, fail};
use crate::explain::causes;
use crate::reach::Reach;
use shardforge_io_real::backup::target::{CHAIN_MAX, Manifest, Target};
use shardforge_io_real::backup::transfer;
use shardforge_io_real::security::{Fallible, sha256};

/// A continuous backup without changes records so often how far it reaches.
const IDLE_SEGMENT_MS: u64 = 60_000;
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The time for the last changes after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn report(
    what: &str,
    Manifest { folder, snapshot, rows, bytes, .. }: &Manifest,
) -> Exit {
    println!("shardforge {what} backup={folder} snapshot={snapshot} rows={rows} bytes={bytes}");
    Exit::Ok
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Extent {
    /// All rows.
    Full,
    /// The differences from the newest backup in the target.
    Incremental,
    /// All changes until the command is stopped, so that each point in time can be restored.
    Continuous,
}

#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// What is copied.
    extent: Extent,
    /// A folder, or s3://bucket/prefix.
    target: String,
    #[command(flatten)]
    cluster: Reach,
    /// The file with the keys of an encrypted backup.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Allows a backup without --key-file of a node that encrypts its files.
    #[arg(long, conflicts_with = "key_file")]
    unencrypted: bool,
    /// Reads a consistent state of some seconds ago. That also works without a majority.
    #[arg(long)]
    stale: bool,
    /// A slot in which the cluster keeps its changes for the next backup [default: one for the target if continuous, else none]
    #[arg(long, value_name = "NAME", conflicts_with = "stale")]
    slot: Option<String>,
    /// How often a continuous backup stores the changes [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    every: Option<Duration>,
    /// How often a continuous backup adds a full one [default: 1d]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    full_every: Option<Duration>,
    /// Removes the backups that no restore to a point within this uptime of the cluster needs, such as 14d [default: removes none]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    keep: Option<Duration>,
    /// Uses a target that belongs to the cluster with this number. The backups of that cluster remain.
    #[arg(long, value_name = "CLUSTER")]
    take_over: Option<i64>,
}

impl Backup {
    pub(crate) fn run(mut self) -> Exit {
        // Check that the flags fit the kind of backup. A continuous backup always has a slot.
        if self.extent == Extent::Continuous && self.stale {
            return fail(Exit::Usage, "a continuous backup cannot be --stale");
        } else if self.extent == Extent::Continuous {
            self.slot.get_or_insert_with(|| slot_of(&self.target));
        } else if self.every.or(self.full_every).is_some() {
            return fail(Exit::Usage, "--every and --full-every need `backup continuous`");
        } else if self.extent == Extent::Incremental && self.take_over.is_some() {
            return fail(Exit::Usage, "--take-over needs `backup full` or `backup continuous`");
        }
        perform(async {
            let client = self
                .cluster
                .connect_with(None, if self.stale { "bounded_staleness" } else { "strong" })
                .await?;
            let target = Target::open(
                &self.target,
                self.extent != Extent::Incremental,
                self.key_file.as_deref(),
            )?;
            // The backup of an encrypted node must be encrypted too, unless the operator waives that.
            if last_row(&client, "SHOW security.encryption_key_path").await? != [""]
                && self.key_file.is_none()
                && !self.unencrypted
            {
                return Err("the node encrypts its files: use --key-file or --unencrypted".into());
            }
            // Only the owner may access the files that are created from here on.
            rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
            let target = target.claim(transfer::cluster_of(&client).await?, self.take_over).await?;
            // An incremental backup continues the chain of earlier backups.
            let base = if self.extent == Extent::Incremental {
                target.chain(None).await?
            } else {
                Vec::new()
            };
            self.create_slot(&client).await?;
            match self.extent {
                Extent::Continuous => self.continuous(client, &target).await?,
                Extent::Full | Extent::Incremental => {
                    self.confirm(&client, &self.once(&client, &target, &base).await?).await?
                }
            }
            Ok(Exit::Ok)
        })
    }

    /// Writes a full backup, or one that continues a chain. Then it removes the expired ones.
    async fn once(
        &self,
        client: &Client,
        target: &Target,
        base: &[Manifest],
    ) -> Fallible<Manifest> {
        if CHAIN_MAX <= base.len() {
            return Err(
                format!("{CHAIN_MAX} backups continue each other: take a full backup").into()
            );
        }
        let mut written = None;
        if let Some(newest) = base.first().filter(|_| !self.stale) {
            written = transfer::changes(client, target, "incremental", newest).await?;
            if written.is_none() {
                eprintln!(
                    "shardforge: the cluster lacks the changes since {}, so all rows are compared; --slot keeps them",
                    newest.folder
                );
            }
        }
        let manifest = match written {
            Some(manifest) => target.put_manifest(&manifest).await.map(|()| manifest)?,
            None => transfer::backup(client, target, base).await?,
        };
        report("wrote", &manifest);
        if let Some(kept) = self.keep {
            target.expire(&manifest, kept).await?;
        }
        Ok(manifest)
    }

    /// Creates the slot if it is missing or lost.
    async fn create_slot(&self, client: &Client) -> Fallible<()> {
        let Some(name) = self.slot.as_deref().map(escape_literal) else { return Ok(()) };
        let [status] = last_row(client, &format!("SELECT wal_status FROM pg_replication_slots WHERE slot_name = {name} AND slot_type = 'physical'")).await?;
        if status == "lost" {
            client.batch_execute(&format!("SELECT pg_drop_replication_slot({name})")).await?;
        }
        if status != "reserved" {
            client.batch_execute(&format!("SELECT shardforge_create_backup_slot({name})")).await?;
        }
        Ok(())
    }

    /// Lets the cluster remove the row versions that a stored backup has.
    async fn confirm(&self, client: &Client, stored: &Manifest) -> Fallible<()> {
        let Some(name) = self.slot.as_deref().map(escape_literal) else { return Ok(()) };
        Ok(client
            .batch_execute(&format!(
                "SELECT pg_replication_slot_advance({name}, '{}')",
                show_lsn(stored.at().0)
            ))
            .await?)
    }

    /// Runs until a signal. Only an error of the first round ends it.
    async fn continuous(&self, client: Client, target: &Target) -> Fallible<()> {
        // Store the first segment. An error here ends the command.
        let mut last = target.newest(&["changes"], Timestamp::MAX).await?;
        self.add_segment(&client, target, &mut last, true).await?;
        println!("shardforge follows the changes: stop it with Ctrl-C");
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        drop(client);

        // Store further segments and full backups until a signal arrives. After an error, connect again.
        let mut attempts = 0_u64;
        let follow = async || {
            attempts += 1;
            let client = self.cluster.connect(None).await?;
            self.create_slot(&client).await?;
            loop {
                sleep(self.every.unwrap_or(Duration::from_secs(5))).await;
                self.add_segment(&client, target, &mut last, false).await?;
                if 1 < std::mem::replace(&mut attempts, 1) {
                    eprintln!("shardforge: the backup follows the changes again");
                }
            }
        };
        tokio::select! {
            () = repeat(follow) => {}
            () = repeat(async || self.add_full(target).await) => {}
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }

        // Store the last changes before the command ends.
        let end = async {
            self.add_segment(&self.cluster.connect(None).await?, target, &mut last, true).await
        };
        timeout(STOP_TIMEOUT, end)
            .await
            .map_err(|_| "the last changes were not stored: run the command again")??;
        last.inspect(|manifest| println!("shardforge stopped time={}", manifest.time()));
        eprintln!(
            "shardforge: the cluster keeps further changes for the next run, until pg_drop_replication_slot('{}')",
            self.slot.as_deref().unwrap_or_default()
        );
        Ok(())
    }

    /// Stores the changes since the last segment. If the cluster lacks them, it continues a later backup, or begins anew.
    async fn add_segment(
        &self,
        client: &Client,
        target: &Target,
        last: &mut Option<Manifest>,
        is_needed: bool,
    ) -> Fallible<()> {
        let since = async |base: Option<&Manifest>| match base {
            Some(base) => transfer::changes(client, target, "changes", base).await,
            None => Ok(None),
        };
        let mut next = since(last.as_ref()).await?;
        if next.is_none() {
            last.iter().for_each(|manifest| {
                eprintln!(
                    "shardforge: the cluster lacks the changes after {}, so the backup gets a gap",
                    manifest.time()
                )
            });
            // An earlier base would give segments that overlap the stored ones, whose changes the cluster may have lost.
            let base = target.newest(&["full", "incremental"], Timestamp::MAX).await?;
            let base = base.filter(|base| last.as_ref().is_none_or(|last| last.at() < base.at()));
            next = since(base.as_ref()).await?;
        }
        let stored = match next {
            Some(segment)
                if segment.rows == 0
                    && !is_needed
                    && segment.after.is_some_and(|after| {
                        segment.at().unix_ms() < after.unix_ms() + IDLE_SEGMENT_MS
                    }) =>
            {
                return Ok(());
            }
            Some(segment) => target.put_manifest(&segment).await.map(|()| segment)?,
            None => self.once(client, target, &[]).await?,
        };
        self.confirm(client, last.insert(stored)).await
    }

    /// Waits until a full backup is due, and writes it.
    async fn add_full(&self, target: &Target) -> Fallible<()> {
        let newest = target.newest(&["full"], Timestamp::MAX).await?.unwrap_or_default();
        let present = transfer::present(&self.cluster.connect(None).await?).await?;
        let uptime = |manifest: &Manifest| {
            Some(Duration::from_millis(manifest.history()?.uptime_ms(manifest.at())))
        };
        let age = uptime(&present)
            .zip(uptime(&newest))
            .map_or(Duration::MAX, |(now, then)| now.saturating_sub(then));
        sleep(self.full_every.unwrap_or(Duration::from_hours(24)).saturating_sub(age)).await;
        self.once(&self.cluster.connect(None).await?, target, &[]).await.map(drop)
    }
}

/// Returns the default slot of a target. A shared slot would leave gaps in the slower backup.
fn slot_of(target: &str) -> String {
    let path = std::path::absolute(target).ok().filter(|_| !target.contains("://"));
    let place = path.as_ref().map_or(target.into(), |path| path.to_string_lossy());
    format!("backup_{:.8}", sha256(place.trim_end_matches('/').as_bytes()))
}

/// Runs work again and again, and prints its errors.
async fn repeat(mut work: impl AsyncFnMut() -> Fallible<()>) {
    loop {
        if let Err(error) = work().await {
            eprintln!("shardforge: the backup tries again after this error: {}", causes(&*error));
        }
        sleep(RETRY_AFTER).await;
    }
}
