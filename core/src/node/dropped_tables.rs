//! Removes the rows of dropped and truncated tables, of dropped indexes, and of tables and indexes whose creation has
//! failed.
//!
//! The leader of a shard compares the tables and indexes that have rows in its store with the catalog. A missing one may
//! still be read by transactions that began before it was dropped. Or it may be new, and its transaction not committed
//! yet. Both kinds of transactions have ended, or cannot commit any more, once the thresholds of the shard and of the
//! system shard have passed the time of the comparison. If the place is missing then, too, its rows are removed.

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
use shardforge_kv::txn::error::TxnError;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::store::large_object::LARGE_OBJECT_TABLES;

/// A table or index in a shard.
type Place = (ShardId, TableId, IndexId);
type Places = BTreeMap<Place, Rc<ShardHost>>;

/// Tables and indexes of the shards led by this node that the catalog does not contain, and since when.
#[derive(Default)]
pub(super) struct MissingPlaces {
    last: Cell<Mono>,
    since: RefCell<BTreeMap<Place, Timestamp>>,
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
        let every = if shared.recovery.needs_space.get() {
            knob::dropped_every_min()
        } else {
            shared.config.versions_ttl.clamp(knob::dropped_every_min(), knob::dropped_every_max())
        };
        if now.since(self.last.get()) < every || !shared.serving.get() {
            return Ok(());
        }
        self.last.set(now);
        let mut places = Places::new();
        for host in shared.all_hosts() {
            if host.shard != SYSTEM_SHARD && host.replica.is_serving() {
                // If the store does not answer, the next comparison includes the shard.
                let found = places_of(&host).await.unwrap_or_default();
                places.extend(found.into_iter().map(|place| (place, Rc::clone(&host))));
            }
        }
        self.since.borrow_mut().retain(|place, _| places.contains_key(place));
        self.compare(shared, &places).await?;
        places.retain(|place, _| self.since.borrow().get(place).is_some_and(|at| *at <= expired));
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
        self.compare(shared, places).await?;
        for (place, host) in places {
            let is_missing = self.since.borrow().contains_key(place);
            // If this node does not lead the shard any more, the new leader removes them.
            if is_missing && host.replica.remove_place(place.1, place.2).await.is_ok() {
                self.since.borrow_mut().remove(place);
            }
        }
        Ok(())
    }

    /// Adds the places that the catalog does not contain, with the time of this comparison, and drops those that it
    /// contains.
    async fn compare(&self, shared: &Shared, places: &Places) -> Result<(), TxnError> {
        let Some(instance) = shared.instance.borrow().clone() else { return Ok(()) };
        let services = &instance.services;
        let catalog = services.catalog.refresh(&services.source).await?;
        // At or above the timestamp at which the catalog was read.
        let now = services.source.report_horizon().await?.granted;
        let mut since = self.since.borrow_mut();
        for place in places.keys() {
            if exists(&catalog, *place) {
                since.remove(place);
            } else {
                since.entry(*place).or_insert(now);
            }
        }
        Ok(())
    }
}

fn exists(catalog: &Catalog, (_, table, index): Place) -> bool {
    catalog
        .table_of_rows(table)
        .is_some_and(|table| table.stored_indexes().any(|known| known == index))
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
            let (table, index) = (u32::from_be_bytes(*table), u32::from_be_bytes(*index));
            if LARGE_OBJECT_TABLES.iter().chain([&MARKERS]).all(|own| own.table.0 != table) {
                places.push((host.shard, TableId(table), IndexId(index)));
            }
            let Some(next) = Key(key.slice(..8)).prefix_end() else { break };
            start = next;
        }
    }
    Ok(places)
}
