//! Window functions in plans.

use shardforge_parser::ast::{FrameExclusion, FrameUnit};
use shardforge_value::expr::Expr;
use shardforge_value::functions::WindowFunction;

/// One end of a frame.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum FrameEnd {
    /// The end of the partition.
    Unbounded,
    /// So far before the current row. The offset reads no column.
    Preceding(Expr),
    /// The current row. With `RANGE` and `GROUPS`, also the rows with equal sort keys.
    CurrentRow,
    /// So far after the current row.
    Following(Expr),
}

/// The rows of the partition that a function reads.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Frame {
    /// How the bounds are measured.
    pub unit: FrameUnit,
    /// The first row.
    pub start: FrameEnd,
    /// The last row.
    pub end: FrameEnd,
    /// The rows that are omitted.
    pub exclusion: FrameExclusion,
}

/// A call of a window function.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WindowCall {
    /// The function.
    pub function: WindowFunction,
    /// Its arguments.
    pub args: Vec<Expr>,
    /// Only rows for which this is true are aggregated (FILTER).
    pub filter: Option<Expr>,
    /// The frame.
    pub frame: Frame,
}

impl WindowCall {
    /// Returns all expressions of the call.
    pub fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        fn offset(end: &mut FrameEnd) -> Option<&mut Expr> {
            match end {
                FrameEnd::Preceding(offset) | FrameEnd::Following(offset) => Some(offset),
                FrameEnd::Unbounded | FrameEnd::CurrentRow => None,
            }
        }
        let Frame { start, end, .. } = &mut self.frame;
        let offsets = offset(start).into_iter().chain(offset(end));
        self.args.iter_mut().chain(&mut self.filter).chain(offsets)
    }
}
