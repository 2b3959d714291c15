//! Removes the rows and fences of dropped and truncated tables, of dropped indexes, and of tables and indexes whose creation has
//! failed.
//!
//! The leader of a shard compares the tables and indexes in its store with the catalog. A missing one may be new, and its transaction
//! not committed yet. Or it may still be read by transactions that began before it was dropped. Each kind of transaction has ended, or
//! cannot commit any more, once the thresholds of the shard and of the system shard have passed the time of the comparison.
//!
//! A new table can be committed and dropped between two comparisons. So a place that no comparison has found in the catalog waits
//! twice: for its creator, and then for its readers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;

use super::host::ShardHost;
use super::shared::Shared;
use shardforge_base::id::{IndexId, SYSTEM_SHARD, ShardId, TableId};
use shardforge_base::key::{Key, Span};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::replica::ports::StoreHandle;
use shardforge_kv::replica::spill::MARKERS;
use shardforge_kv::storage::port::{Family, ReadReply, ReadRequest, StorageError};
use shardforge_kv::txn::change_log::{CHUNKS, COMMITS};
use shardforge_kv::txn::error::TxnError;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::store::large_object::LARGE_OBJECT_TABLES;

/// The rows of a table or index in a shard. Without an index it is the fence of the table.
type Place = (ShardId, TableId, Option<IndexId>);
type Places = BTreeMap<Place, Rc<ShardHost>>;

/// What the comparisons have shown about a place.
#[derive(Clone, Copy)]
enum Standing {
    Present,
    /// A transaction that began before this time may still commit it.
    Unseen(Timestamp),
    /// Only transactions that began before this time can read it.
    Dropped(Timestamp),
}

/// The places of the shards that this node leads.
#[derive(Default)]
pub(super) struct MissingPlaces {
    last: Cell<Mono>,
    standings: RefCell<BTreeMap<Place, Standing>>,
}

impl MissingPlaces {
    /// Compares all shards that this node leads with the catalog, if this is due. `expired` is a timestamp that no
    /// transaction needs.
    ///
    /// # Errors
    ///
    /// Those of the reads. The next call continues.
    pub(super) async fn check(&self, shared: &Shared, expired: Timestamp) -> Result<(), TxnError> {
        let now = shared.step.now().mono;

        // Check more often when disk space is short.
        let every = if shared.recovery.needs_space.get() {
            knob::dropped_every_min()
        } else {
            shared.config.versions_ttl.clamp(knob::dropped_every_min(), knob::dropped_every_max())
        };
        if now.since(self.last.get()) < every || !shared.serving.get() {
            return Ok(());
        }
        self.last.set(now);

        // Collect the tables, indexes and fences in the data shards that this node leads.
        let mut places = Places::new();
        for host in shared.all_hosts() {
            if host.shard != SYSTEM_SHARD && host.replica.is_serving() {
                // If the store does not answer, the next comparison includes the shard.
                let mut found = places_of(&host).await.unwrap_or_default();
                let fences = host.replica.machine().fences(|_, _| true);
                found.extend(fences.iter().map(|fence| (host.shard, fence.0, None)));
                places.extend(found.into_iter().map(|place| (place, Rc::clone(&host))));
            }
        }

        // Compare them with the catalog.
        self.standings.borrow_mut().retain(|place, _| places.contains_key(place));
        self.compare(shared, &places, false).await?;

        // Remove those that are not in the catalog, and that no transaction can still use.
        places.retain(|place, _| {
            matches!(self.standings.borrow().get(place), Some(Standing::Unseen(at) | Standing::Dropped(at)) if *at <= expired)
        });
        if !places.is_empty() {
            self.remove(shared, &places, expired).await?;
        }
        Ok(())
    }

    /// Removes the places that are still missing after the thresholds have risen.
    async fn remove(
        &self,
        shared: &Shared,
        places: &Places,
        expired: Timestamp,
    ) -> Result<(), TxnError> {
        let Some(source) = shared.txns.borrow().clone() else { return Ok(()) };
        let shards: BTreeSet<ShardId> = places.keys().map(|(shard, ..)| *shard).collect();
        for shard in shards.into_iter().chain([SYSTEM_SHARD]) {
            source.raise_threshold(shard, expired, false).await?;
        }
        // The transaction that has created a place may have committed since the first comparison. From now on it cannot.
        self.compare(shared, places, true).await?;
        let mut fences = BTreeMap::new();
        for (place @ &(shard, table, index), host) in places {
            if !matches!(self.standings.borrow().get(place), Some(Standing::Dropped(at)) if *at <= expired)
            {
                continue;
            }
            let Some(index) = index else {
                fences.entry(shard).or_insert((host, Vec::new())).1.push(table);
                continue;
            };
            // If this node does not lead the shard any more, the new leader removes them.
            if host.replica.remove_place(table, index).await.is_ok() {
                self.standings.borrow_mut().remove(place);
            }
        }
        for (host, tables) in fences.values() {
            // The next comparison finds those that remain.
            let _ = host.replica.remove_fences(tables).await;
        }
        Ok(())
    }

    /// Updates the standings of these places. With `is_final`, the transactions that have created them cannot commit any more.
    async fn compare(
        &self,
        shared: &Shared,
        places: &Places,
        is_final: bool,
    ) -> Result<(), TxnError> {
        let Some(instance) = shared.instance.borrow().clone() else { return Ok(()) };
        let services = &instance.services;
        let catalog = services.catalog.refresh(&services.source).await?;
        // At or above the timestamp at which the catalog was read.
        let now = services.source.report_horizon().await?.granted;
        let mut standings = self.standings.borrow_mut();
        for &(shard, table, index) in places.keys() {
            let standing = standings.entry((shard, table, index)).or_insert(Standing::Unseen(now));
            *standing = match *standing {
                _ if exists(&catalog, table, index) => Standing::Present,
                Standing::Present => Standing::Dropped(now),
                Standing::Unseen(_) if is_final => Standing::Dropped(now),
                unchanged => unchanged,
            };
        }
        Ok(())
    }
}

fn exists(catalog: &Catalog, table: TableId, index: Option<IndexId>) -> bool {
    catalog.table_of_rows(table).is_some_and(|table| {
        index.is_none_or(|index| table.stored_indexes().any(|stored_index| stored_index == index))
    })
}

/// Returns the tables and indexes that have rows in a store, with one short read for each.
async fn places_of(host: &ShardHost) -> Result<Vec<Place>, StorageError> {
    let mut places = Vec::new();
    for family in [Family::Data, Family::Index] {
        let mut start = Key::MIN;
        loop {
            let span = Span { start, end: Key(Bytes::from_static(&[0xff; 8])) };
            let request = ReadRequest::Scan { family, span, rows_max: 1, bytes_max: 1 };
            let ReadReply::Pairs { pairs, .. } = host.store.read(request).await? else { break };
            let Some((key, _)) = pairs.first() else { break };
            let Some((table, rest)) = key.split_first_chunk::<4>() else { break };
            let Some(index) = rest.first_chunk::<4>() else { break };
            let table = u32::from_be_bytes(*table);
            let index = u32::from_be_bytes(*index);
            if LARGE_OBJECT_TABLES
                .iter()
                .chain([&MARKERS, &COMMITS, &CHUNKS])
                .all(|index_ref| index_ref.table.0 != table)
            {
                places.push((host.shard, TableId(table), Some(IndexId(index))));
            }
            let Some(next) = Key(key.slice(..8)).prefix_end() else { break };
            start = next;
        }
    }
    Ok(places)
}
