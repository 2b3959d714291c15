//! Counts the depth of a tree while it is built.
//!
//! A loop builds `1 + 2 + 3 …` without recursion, but the tree is as deep as the chain is long. Copying and dropping it
//! recurse without a check of the stack. So the grammar reports each level that it adds.

use shardforge_base::error::SqlError;
use shardforge_base::{budget, limit};

use crate::cursor::Cursor;
use crate::error::too_complex;

/// Maximum number of operators in one chain. AND and OR do not count, because the tree represents them as flat lists.
pub(crate) const OPERATOR_DEPTH_MAX: usize = limit::OPERATOR_CHAIN_MAX;
/// Maximum number of levels of a tree.
const HEIGHT_MAX: usize = 8 * OPERATOR_DEPTH_MAX;
/// Maximum number of subtrees within each other. A subquery takes up to four.
pub(crate) const RECURSION_MAX: usize = 5 * limit::NESTING_MAX;

/// The counts of the innermost subtree that is being built.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Depth {
    enclosing: usize,
    height: usize,
    operators: usize,
}

impl Cursor<'_, '_> {
    /// Parses a subtree, which begins a new chain. Every recursion of the grammar passes this function.
    pub(crate) fn subtree<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        budget::steps(4);
        let outer = self.dialect.depth.get();
        self.set_depth(Depth { enclosing: outer.enclosing + 1, ..Depth::default() })?;
        let tree = parse(self);
        let height = outer.height.max(self.dialect.depth.get().height + 1);
        self.dialect.depth.set(Depth { height, ..outer });
        tree
    }

    /// Counts a node that takes the chain so far as its operand.
    pub(crate) fn count_operator(&self) -> Result<(), SqlError> {
        let depth = self.dialect.depth.get();
        self.set_depth(Depth { height: depth.height + 1, operators: depth.operators + 1, ..depth })
    }

    /// Counts a join or a set operation. Only the height of the tree limits their chains.
    pub(crate) fn count_relation(&self) -> Result<(), SqlError> {
        let depth = self.dialect.depth.get();
        self.set_depth(Depth { height: depth.height + 1, ..depth })
    }

    fn set_depth(&self, depth: Depth) -> Result<(), SqlError> {
        if RECURSION_MAX < depth.enclosing
            || HEIGHT_MAX < depth.height
            || OPERATOR_DEPTH_MAX < depth.operators
        {
            return Err(too_complex(self.position()));
        }
        self.dialect.depth.set(depth);
        Ok(())
    }
}
