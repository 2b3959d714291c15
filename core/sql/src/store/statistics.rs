//! Reads and writes the statistics of tables.

use super::rows;
use shardforge_base::key::HashRange;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{CommandNumber, WriteKind};
use shardforge_planner::catalog::statistics::{StatisticsCache, TableStatistics};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};

/// Writes statistics without a lock. The last commit wins.
pub async fn save_statistics(new: &TableStatistics, txn: &Transaction) -> Result<(), TxnError> {
    rows::write(txn, SystemTable::Statistics, new.key(), WriteKind::Put(new.encode()), None).await
}

/// Reads the statistics that were stored since the last call.
pub async fn load_statistics(cache: &StatisticsCache, txn: &Transaction) -> Result<(), TxnError> {
    let table = SystemTable::Statistics;
    let since = cache.loaded_at.get();
    let span = table.span();
    if since == Timestamp::ZERO
        || !txn
            .write_times(table.index_ref(), &span, HashRange::ALL, CommandNumber::NEWEST)
            .await?
            .is_unchanged(&span, HashRange::ALL, since)
    {
        for found in
            rows::rows_of(txn, table).await?.iter().filter(|found| Some(since) < found.version)
        {
            let new = TableStatistics::decode(&found.row).map_err(rows::corrupted)?;
            let version = found.version.unwrap_or_default();
            if cache.lacks(&new, version) {
                cache.put(new, version);
            }
        }
    }
    cache.loaded_at.replace(txn.read_timestamp());
    Ok(())
}
