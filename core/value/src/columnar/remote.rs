//! Chooses the stages that another node runs, and combines their output there.

use super::batch::{BatchBuilder, ColumnBatch};
use super::fragment::{Fragment, Stage};
use super::group::{GroupTable, RefusedRows};
use super::sort::sort_batch;
use super::wire::to_wire;
use crate::expr::Expr;
use shardforge_base::codec::CodecError;
use shardforge_base::limit;

/// Returns the approximate size of expressions with their constants, in bytes.
fn expr_bytes<'a>(exprs: impl IntoIterator<Item = &'a Expr>) -> usize {
    let mut open = Vec::from_iter(exprs);
    let mut bytes = 0;
    while let Some(expr) = open.pop() {
        bytes += size_of::<Expr>();
        match expr {
            Expr::Const(value, _) => bytes += value.size_bytes(),
            _ => open.extend(expr.children()),
        }
    }
    bytes
}

impl Stage {
    /// Whether it may return fewer rows than it gets.
    pub fn may_reduce(&self) -> bool {
        !matches!(self, Self::Project(_) | Self::Count(_))
    }

    /// Whether its output is used only after the end of its input.
    pub fn is_blocking(&self) -> bool {
        matches!(self, Self::Top(..) | Self::Group(..))
    }

    /// Whether another node can run it. It cannot if the stage changes state that the statement reads later.
    pub fn can_travel(&self, join_rows_max: usize) -> bool {
        match self {
            Self::Probe(table, _) => {
                table.spec.remainder.is_none() && table.rows() <= join_rows_max
            }
            Self::Count(_) => false,
            Self::Filter(_) | Self::Project(_) | Self::Top(..) | Self::Group(..) => true,
        }
    }

    fn unshared_bytes(&self) -> usize {
        match self {
            Self::Filter(condition) => expr_bytes([condition]),
            Self::Project(exprs) => expr_bytes(exprs),
            Self::Probe(table, residual) => table.input().unshared_bytes() + expr_bytes(residual),
            Self::Top(..) | Self::Group(..) | Self::Count(_) => 0,
        }
    }
}

impl Fragment {
    /// Keeps the first stages that can be encoded in about `bytes_max` bytes.
    pub fn keep_encodable(&mut self, bytes_max: usize) {
        let mut left = bytes_max;
        let fits = |stage: &&Stage| {
            let encoded = (stage.unshared_bytes() <= left).then(|| to_wire(*stage)).flatten();
            encoded
                .and_then(|bytes| left.checked_sub(bytes.len()))
                .map(|rest| left = rest)
                .is_some()
        };
        self.stages.truncate(self.stages.iter().take_while(fits).count());
    }
}

/// The output of a fragment for consecutive blocks. It has one row for each group, or only the top rows of all blocks.
#[derive(Debug, Default)]
pub struct CombinedOutput {
    rows: BatchBuilder,
    row_bytes: usize,
    groups: Option<GroupTable>,
}

const TOO_LARGE: CodecError = CodecError::Malformed("the output of a fragment is too large");

impl CombinedOutput {
    /// Adds the next output of a fragment.
    ///
    /// # Errors
    ///
    /// If the output exceeds [`limit::SCAN_BYTES_MAX`], or a sum overflows.
    pub fn add(&mut self, batch: ColumnBatch, fragment: &Fragment) -> Result<(), CodecError> {
        let bytes = batch.unshared_bytes();
        if limit::SCAN_BYTES_MAX < self.size_bytes() + bytes {
            return Err(TOO_LARGE);
        }
        if let Some(Stage::Group(keys, aggregates)) = fragment.stages.last() {
            let groups = self.groups.get_or_insert_with(|| GroupTable::new(*keys, aggregates));
            return groups.add(batch, true, &mut RefusedRows::default()).map_err(|_| TOO_LARGE);
        }
        self.rows.append(&batch);
        self.row_bytes += bytes;
        if let Some(Stage::Top(keys, count)) = fragment.stages.last() {
            let first = sort_batch(&std::mem::take(&mut self.rows).finish(), keys, *count);
            self.rows.append(&first);
            self.row_bytes = first.unshared_bytes();
        }
        Ok(())
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.groups.as_ref().map_or(self.rows.rows(), GroupTable::groups)
    }

    /// Returns the approximate size of the rows in bytes.
    pub fn size_bytes(&self) -> usize {
        self.groups.as_ref().map_or(self.row_bytes, GroupTable::size_bytes)
    }

    /// Returns the encoded batch, or no bytes if it has no rows. Returns `None` if it cannot be sent.
    pub fn encode(self) -> Option<Vec<u8>> {
        let batch = match self.groups {
            Some(groups) => groups.into_partial().ok()?,
            None => self.rows.finish(),
        };
        match batch.len {
            0 => Some(Vec::new()),
            _ => to_wire(&batch).filter(|bytes| bytes.len() <= limit::SCAN_BYTES_MAX),
        }
    }
}
