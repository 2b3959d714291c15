//! Joins without an equality whose conditions give a range of an index for each left row, as in `b.x BETWEEN a.x AND a.y`.
//!
//! The right side becomes a lateral scan with the ends of the range as parameters.

use super::estimate::{KEYED_ROW, RANGE_ROW, SEEK};
use super::join_graph::{JoinGraph, RelationSet};
use super::lower::Lowering;
use super::restriction::column_of;
use super::{conjuncts, order};
use crate::catalog::descriptor::TableDescriptor;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

/// The expected share of a table in one range, as in PostgreSQL. Many ranges are expected not to overlap.
const RANGE_SHARE: f64 = 0.005;

/// One end of a range: `key op value`.
struct RangeEnd<'a> {
    key: &'a Expr,
    op: CompareOp,
    value: &'a Expr,
}

/// Both ends of a range of the first column of an index.
pub(super) struct JoinRange<'a> {
    ends: [RangeEnd<'a>; 2],
    ty: DataType,
    is_primary: bool,
}

impl<'a> JoinRange<'a> {
    /// Searches the conditions of the join of the relations `left` with the relation `at`, which reads `table`.
    pub(super) fn find(
        graph: &JoinGraph<'_>,
        conditions: &[&'a Expr],
        left: RelationSet,
        at: usize,
        table: &TableDescriptor,
    ) -> Option<Self> {
        // A bound compares the column with a value that depends only on the left row.
        let is_left = |value: &Expr| {
            let set = graph.set_of(value);
            set != 0 && set & !left == 0 && !value.is_volatile()
        };
        let end = |column: usize, ops: [CompareOp; 2]| {
            conditions.iter().find_map(|condition| {
                let Expr::Compare { op, left, right } = condition else { return None };
                [
                    RangeEnd { key: left, op: *op, value: right },
                    RangeEnd { key: right, op: op.flipped(), value: left },
                ]
                .into_iter()
                .find(|end| {
                    ops.contains(&end.op)
                        && column_of(end.key) == Some(column)
                        && is_left(end.value)
                })
            })
        };

        // Find the indexes whose first column has a lower and an upper bound. Prefer the primary key.
        let ranges = table
            .indexes
            .iter()
            .filter(|index| index.options.is_plain() && !index.options.is_hashed())
            .filter_map(|index| {
                let ordinal = usize::from(index.columns.first()?.column);
                let ty = table
                    .columns
                    .get(ordinal)
                    .map(|column| &column.ty)
                    .filter(|ty| order::sorts_like_key(ty))?;
                let column = graph.relations[at].columns.start + ordinal;
                let ends = [
                    end(column, [CompareOp::Gt, CompareOp::Ge])?,
                    end(column, [CompareOp::Lt, CompareOp::Le])?,
                ];
                Some(Self { ends, ty: ty.without_modifier(), is_primary: index.primary })
            });
        ranges.max_by_key(|range| range.is_primary)
    }

    /// Returns the cost of the scans for all left rows.
    pub(super) fn cost(&self, left_rows: f64, table_rows: f64) -> f64 {
        let found = table_rows * (left_rows * RANGE_SHARE).min(1.0);
        2.0 * left_rows * SEEK + found * if self.is_primary { RANGE_ROW } else { KEYED_ROW }
    }

    /// Returns for each end its parameter with the value, and the condition for a scan whose first column has the number
    /// `start` in the graph.
    pub(super) fn parameters(
        &self,
        start: usize,
        lowering: Lowering<'_>,
    ) -> [((usize, Expr), Expr); 2] {
        self.ends.each_ref().map(|RangeEnd { key, op, value }| {
            let (slot, value) = super::parameterized::compared_parameter(value, &self.ty, lowering);
            let key = conjuncts::renamed((*key).clone(), &|at| at - start);
            ((slot, value), Expr::compare(*op, key, Expr::Param(slot)))
        })
    }
}
