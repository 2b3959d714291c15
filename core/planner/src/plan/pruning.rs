//! The scan of a partitioned table, and the choice of the partitions that can have its rows.
//!
//! The conditions on the partition key have the form of an access to an index. The optimizer prunes by constants, and the
//! executor prunes again once it has the other values.

use std::collections::BTreeSet;
use std::rc::Rc;

use shardforge_base::work;
use shardforge_parser::ast::{PartitionBound, PartitionStrategy, RangeEnd};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

use super::{Access, RangeBound, SortKey, TableScan};
use crate::catalog::partition::Partitioning;

/// A list of keys does not prune if its length times the number of partitions is larger.
const STEPS_MAX: usize = 100_000;

/// The scans of the partitions of one table.
#[derive(Clone, Debug)]
pub struct PartitionScans {
    /// In the order in which they run.
    pub scans: Vec<Rc<TableScan>>,
    /// The conditions on the partition key, if they contain values that are no constants. Otherwise `Full`.
    pub keys: Access,
    /// The order of the result.
    pub order: Vec<SortKey>,
    /// Whether the rows of the scans must be merged for that order.
    pub merges: bool,
}

fn constant(expr: &Expr) -> Option<Datum> {
    if let Expr::Const(value, _) = expr { Some(value.clone()) } else { None }
}

impl Partitioning {
    /// Returns the OIDs of the partitions that may have some keys. Returns `None` if all may. Only constants have an effect.
    pub fn select(&self, keys: &Access) -> Option<BTreeSet<u32>> {
        let mut found = BTreeSet::new();
        let constants = |exprs: &[Expr]| exprs.iter().map(constant).collect::<Option<Vec<_>>>();
        match keys {
            Access::Full | Access::Search { .. } | Access::Nearest { .. } => return None,
            Access::Prefixes { prefixes, .. } if STEPS_MAX < prefixes.len() * self.parts.len() => {
                // Pruning would take too many steps, so all partitions are read.
                return None;
            }
            Access::Points { keys, .. } | Access::Prefixes { prefixes: keys, .. } => {
                for key in keys {
                    self.add_between(&constants(key)?, [None; 2], &mut found)?;
                }
            }
            Access::AnyOf { prefix, array, .. } => {
                // Each element of the array must complete a key.
                let Datum::Array(array) = constant(array)? else { return None };
                if prefix.len() + 1 < self.key.columns.len()
                    || STEPS_MAX < array.items.len() * self.parts.len()
                {
                    return None;
                }
                for item in &array.items {
                    found.extend(self.find(&[constants(prefix)?, vec![item.clone()]].concat()));
                }
            }
            Access::Range(range) => self.add_between(
                &constants(&range.prefix)?,
                [range.low.as_ref(), range.high.as_ref()],
                &mut found,
            )?,
        }
        Some(found)
    }

    /// Adds the partitions of the keys that begin with `prefix`, and whose next column is between two bounds.
    fn add_between(
        &self,
        prefix: &[Datum],
        [low, high]: [Option<&RangeBound>; 2],
        found: &mut BTreeSet<u32>,
    ) -> Option<()> {
        // A whole key has at most one partition. A part of a key does not determine a hash.
        let width = self.key.columns.len();
        if width <= prefix.len() {
            found.extend(self.find(prefix));
            return Some(());
        } else if self.strategy == PartitionStrategy::Hash {
            return None;
        }
        // An end has one column more than a key, so it lies between two keys.
        let end = |values: &[RangeEnd<Datum>], rest| {
            let mut all = values.to_vec();
            all.resize(width + 1, rest);
            all
        };

        // Convert the bounds to two ends. A bound that is missing or not constant does not restrict the keys.
        let side = |bound: Option<&RangeBound>, outer, inner| {
            let known = bound.and_then(|bound| {
                Some((constant(&bound.value)?, bound.inclusive || !bound.tail.is_empty()))
            });
            let rest = if matches!(known, Some((_, false))) { inner } else { outer };
            end(
                &Vec::from_iter(
                    prefix
                        .iter()
                        .cloned()
                        .chain(known.map(|known_bound| known_bound.0))
                        .map(RangeEnd::Value),
                ),
                rest,
            )
        };
        let first = side(low, RangeEnd::Min, RangeEnd::Max);
        let last = side(high, RangeEnd::Max, RangeEnd::Min);

        // Add each partition that overlaps the range. `covered` is the end up to which the partitions leave no gap.
        let mut covered = first.clone();
        for part in &self.parts {
            work::charge(work::ROW);
            let overlaps = match &part.bound {
                PartitionBound::Range(from, to) => {
                    let from = end(from, RangeEnd::Min);
                    let to = end(to, RangeEnd::Min);
                    let overlaps = from < last && first < to;
                    if overlaps && from <= covered {
                        covered = to;
                    }
                    overlaps
                }
                PartitionBound::List(values) => values.iter().any(|value| {
                    work::charge(work::ROW);
                    let key = end(&[RangeEnd::Value(value.clone())], RangeEnd::Min);
                    first <= key && key < last
                }),
                // It also has each key with a NULL.
                PartitionBound::Default | PartitionBound::Hash(..) => {
                    covered < last || 1 < width || low.or(high).is_none()
                }
            };
            found.extend(overlaps.then_some(part.oid));
        }
        Some(())
    }
}
