//! What the optimizer uses besides the statement: statistics and settings.

use std::rc::Rc;
use std::sync::Arc;

use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::statistics::TableStatistics;
use crate::plan::{LogicalPlan, ScanSource};
use shardforge_value::datum::Datum;

/// The methods that a session has turned off, with `enable_hashjoin` and the like.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DisabledMethods {
    /// Hash joins.
    pub hash_join: bool,
    /// Merge joins.
    pub merge_join: bool,
    /// Joins with index look-ups.
    pub nested_loop: bool,
    /// Scans of indexes.
    pub index_scan: bool,
    /// Scans of whole tables where an index applies.
    pub full_scan: bool,
    /// Unions and intersections of indexes.
    pub bitmap_scan: bool,
    /// Sorts of only the first rows of a partly sorted input.
    pub incremental_sort: bool,
    /// Keeping the results of subqueries for their parameters.
    pub memoize: bool,
    /// Stages on other nodes.
    pub fragments: bool,
    /// Plans for the values of parameters, by `plan_cache_mode`.
    pub custom_plan: bool,
    /// Plans for all values of parameters.
    pub generic_plan: bool,
}

/// The inputs of the optimizer.
#[derive(Clone, Copy)]
pub struct Planning<'a> {
    /// Returns the partition with an OID.
    pub table: &'a dyn Fn(u32) -> Option<Rc<TableDescriptor>>,
    /// Returns the statistics of a table.
    pub statistics: &'a dyn Fn(&TableDescriptor) -> Option<Arc<TableStatistics>>,
    /// Whether policies hide rows of a table. The time of a search in an index of computed values would reveal them.
    pub hides_rows: &'a dyn Fn(&TableDescriptor) -> bool,
    /// Methods to avoid.
    pub disabled: DisabledMethods,
    /// The number of rows from which on a table is planned by cost. Smaller ones use an index wherever one applies.
    pub large_rows: f64,
    /// The value of `now()` for estimates, in microseconds since 2000.
    pub now: i64,
    /// The values of the parameters, if the plan runs only with these.
    pub values: &'a [Datum],
}

impl Default for Planning<'_> {
    fn default() -> Self {
        Self {
            table: &|_| None,
            statistics: &|_| None,
            hides_rows: &|_| false,
            disabled: DisabledMethods::default(),
            large_rows: f64::MAX,
            now: 0,
            values: &[],
        }
    }
}

impl std::fmt::Debug for Planning<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Planning({:?})", self.disabled)
    }
}

impl Planning<'_> {
    /// Returns the rows of each analyzed table that a plan reads.
    pub(super) fn table_rows(&self, plan: &LogicalPlan) -> impl Iterator<Item = f64> {
        plan.nodes().filter_map(|node| match node {
            LogicalPlan::Scan { source: ScanSource::Table(table), .. } => {
                Some(self.statistics_of(table)?.rows)
            }
            _ => None,
        })
    }

    pub(super) fn is_large(&self, plan: &LogicalPlan) -> bool {
        self.table_rows(plan).any(|rows| self.large_rows <= rows)
    }
}
