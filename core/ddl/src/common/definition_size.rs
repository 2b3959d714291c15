//! Limits the definition of a table while a statement builds it.
//!
//! A short statement can copy a long default or constraint many times. The write of the descriptor would refuse it too late.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, work};
use shardforge_planner::catalog::descriptor::ColumnDescriptor;
use shardforge_planner::catalog::stored::StoredSql;

/// The least size that counts for a part. Its memory is far larger than its encoding.
const PART_BYTES: usize = 64;

/// The bytes that were copied or computed for one descriptor.
#[derive(Default)]
pub(crate) struct DefinitionSize(usize);

impl DefinitionSize {
    /// Counts bytes. Fails with 54000 if the descriptor no longer fits into a row.
    fn add(&mut self, bytes: usize) -> Result<(), SqlError> {
        work::charge_bytes(bytes);
        self.0 += bytes;
        if limit::ROW_BYTES_MAX < self.0 {
            let message = format!(
                "the definition of the table is longer than {} bytes",
                limit::ROW_BYTES_MAX
            );
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Counts a constraint, an index or a statistics object.
    pub(crate) fn add_part<'a>(
        &mut self,
        name: &str,
        texts: impl IntoIterator<Item = &'a StoredSql>,
    ) -> Result<(), SqlError> {
        self.add(
            PART_BYTES + name.len() + texts.into_iter().map(StoredSql::size_bytes).sum::<usize>(),
        )
    }

    /// Counts the default of a column, and its value in earlier rows.
    pub(crate) fn add_column(&mut self, column: &ColumnDescriptor) -> Result<(), SqlError> {
        let default_bytes = column.default.as_ref().map_or(0, StoredSql::size_bytes);
        self.add(default_bytes + column.missing.as_ref().map_or(0, Vec::len))
    }
}
