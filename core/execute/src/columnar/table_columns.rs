//! Reads some columns of a table for a statement without a plan, such as the validation of a constraint.

use std::rc::Rc;

use super::scan::{BlockScan, CACHED_BLOCKS_MAX};
use shardforge_base::error::SqlError;
use shardforge_base::key::HashRange;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::columnar::batch::ColumnBatch;

/// A scan in the order of the keys. Workers read and decode the rows. It uses no cache, because the descriptor may not be committed.
pub struct TableColumns {
    scan: BlockScan,
    ordinals: Vec<usize>,
}

impl TableColumns {
    /// Creates a scan whose batches have the columns with these ordinals, in this order.
    pub fn new(access: Rc<TableAccess>, ordinals: Vec<usize>) -> Self {
        let needed = (0..access.decoder.width()).map(|at| ordinals.contains(&at)).collect();
        Self { scan: BlockScan::new(access, needed, vec![HashRange::ALL]), ordinals }
    }

    /// Returns the next batches with all writes of the transaction, or `None` at the end.
    ///
    /// # Errors
    ///
    /// Those of a read.
    pub async fn next(
        &mut self,
        context: &ExecContext,
    ) -> Result<Option<Vec<ColumnBatch>>, SqlError> {
        let reader = context.reader(CommandNumber::NEWEST);
        let chosen = |batch: ColumnBatch| ColumnBatch {
            len: batch.len,
            columns: self.ordinals.iter().map(|at| batch.columns[*at].clone()).collect(),
        };
        let batches = self.scan.next_blocks(CACHED_BLOCKS_MAX, reader).await?;
        Ok(batches.map(|batches| batches.into_iter().map(chosen).collect()))
    }
}
