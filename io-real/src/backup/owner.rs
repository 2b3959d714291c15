//! The cluster that a target belongs to, and the removal of that cluster's old backups.

use std::collections::BTreeSet;
use std::time::Duration;

use object_store::ObjectStoreExt;

use super::target::{ALL_KINDS, Manifest, Target, name_in};
use crate::security::{Fallible, sha256};

/// It is never encrypted, so that a cluster with other keys can read it.
const OWNER_FILE: &str = "cluster";
const OWNER_BYTES_MAX: u64 = 1_024;

fn owner_text(cluster: i64) -> String {
    format!("{cluster}\n{}\n", sha256(cluster.to_string().as_bytes()))
}

impl Target {
    /// Returns the cluster in the owner file, or `None` if that is missing or damaged.
    async fn recorded_owner(&self) -> Fallible<Option<i64>> {
        let found = match self.store.get(&OWNER_FILE.into()).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Ok(found) if OWNER_BYTES_MAX < found.meta.size => return Ok(None),
            found => found?,
        };
        let file = found.bytes().await?;
        let text = String::from_utf8_lossy(&file);
        let cluster = text.lines().next().and_then(|line| line.parse().ok());
        Ok(cluster.filter(|cluster| owner_text(*cluster) == text))
    }

    /// Returns the cluster of the owner file, or else that of the newest full backup. Returns `None` for a new target.
    async fn owner(&self) -> Fallible<Option<i64>> {
        if let Some(owner) = self.recorded_owner().await? {
            return Ok(Some(owner));
        }
        for folder in self.folders(&["full"]).await?.iter().rev() {
            if self.has(folder).await? {
                return Ok(self.manifest(folder).await?.cluster);
            }
        }
        Ok(None)
    }

    /// Restricts searches to the backups of a cluster. The default is the owner.
    pub async fn of_cluster(self, cluster: Option<i64>) -> Fallible<Self> {
        let cluster = if cluster.is_some() { cluster } else { self.owner().await? };
        Ok(Self { cluster, ..self })
    }

    /// Returns the clusters whose full backups the searches skip.
    pub async fn skipped_clusters(&self) -> Fallible<BTreeSet<i64>> {
        let mut clusters = BTreeSet::new();
        for folder in self.folders(&["full"]).await? {
            let cluster = self.manifest(&folder).await.ok().and_then(|manifest| manifest.cluster);
            clusters.extend(cluster.filter(|_| cluster != self.cluster));
        }
        Ok(clusters)
    }

    /// Makes a cluster the owner. Fails if the target belongs to another one than `former`, or has backups of another format.
    pub async fn claim(self, cluster: i64, former: Option<i64>) -> Fallible<Self> {
        self.check_newest_format().await?;
        if self.owner().await? != former {
            self.check_owner(cluster).await?;
        }
        if self.recorded_owner().await? != Some(cluster) {
            self.store.put(&OWNER_FILE.into(), owner_text(cluster).into()).await?;
        }
        self.of_cluster(Some(cluster)).await
    }

    /// Fails if the target belongs to another cluster, or if this command has begun with another one.
    pub(super) async fn check_owner(&self, cluster: i64) -> Fallible<()> {
        match self.owner().await?.into_iter().chain(self.cluster).find(|owner| *owner != cluster) {
            Some(owner) => Err(format!(
                "the target belongs to cluster {owner}, and this is cluster {cluster}: choose another target. \
                If cluster {owner} is gone, make a full backup with --take-over {owner}"
            )
            .into()),
            None => Ok(()),
        }
    }

    /// Removes and prints the backups of this cluster that no state within `kept` of uptime before `newest` needs. Fails without a
    /// removal if the oldest full backup that remains is damaged.
    pub async fn expire(&self, newest: &Manifest, kept: Duration) -> Fallible<()> {
        let Some(history) = newest.history() else {
            eprintln!(
                "shardforge: nothing is removed, because only a majority can confirm the age of a backup"
            );
            return Ok(());
        };
        let is_expired = |manifest: &Manifest| {
            let uptime_ms =
                manifest.history().as_ref().unwrap_or(&history).uptime_ms(manifest.at());
            let age_ms = history.uptime_ms(newest.at()).saturating_sub(uptime_ms);
            manifest.at() <= newest.at() && kept <= Duration::from_millis(age_ms)
        };

        // Find the newest full backup that is older than `kept`. It remains, and the backups before it can go.
        let mut base = None;
        let mut is_shared = false;
        for folder in self.folders(&["full"]).await? {
            if self.has(&folder).await? {
                let manifest = self
                    .manifest(&folder)
                    .await
                    .ok()
                    .filter(|manifest| manifest.cluster == newest.cluster);
                is_shared |= manifest.is_none();
                base = manifest.filter(is_expired).or(base);
            }
        }
        let Some(base) = base else { return Ok(()) };
        let old = self.folders_before(&base, is_shared).await?;
        // An incremental backup can begin before a full one is complete.
        for folder in self.folders(&["incremental"]).await? {
            if name_in(&base.folder) <= name_in(&folder)
                && let Some(manifest) = self.complete(&folder).await?
                && manifest.base.is_some_and(|continued| old.contains(&continued))
            {
                return Ok(());
            }
        }

        // Verify the remaining full backup before anything is removed.
        if !old.is_empty() {
            self.verify(&[base]).await.map_err(|error| {
                format!("the new backup is complete, but --keep removes nothing, because the oldest backup that must remain cannot be verified: {error}")
            })?;
        }
        for folder in old {
            self.remove(&folder).await?;
            println!("shardforge removed backup={folder}");
        }
        Ok(())
    }

    /// Returns the older folders of a backup's cluster. In a shared target, an unfinished folder may belong to any cluster.
    async fn folders_before(&self, base: &Manifest, is_shared: bool) -> Fallible<Vec<String>> {
        let mut old = Vec::new();
        let folders = self.folders(&ALL_KINDS).await?;
        for folder in folders.into_iter().filter(|folder| name_in(folder) < name_in(&base.folder)) {
            if !self.has(&folder).await? {
                old.extend((!is_shared).then_some(folder));
                continue;
            }
            match self.manifest(&folder).await {
                Ok(manifest) => old.extend((manifest.cluster == base.cluster).then_some(folder)),
                Err(error) => eprintln!(
                    "shardforge: {folder} is kept, because it may belong to another cluster: {error}"
                ),
            }
        }
        Ok(old)
    }
}
