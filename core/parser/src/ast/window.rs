//! Syntax trees of windows.

use super::{Expr, Name, OrderItem};

/// `OVER name`, `OVER (…)`, `WINDOW name AS (…)`
#[derive(Clone, Debug)]
pub struct Window {
    /// The window that this one is based on.
    pub base: Option<Name>,
    /// Whether it is `OVER name`, without brackets.
    pub is_name: bool,
    /// `PARTITION BY …`
    pub partition_by: Vec<Expr>,
    /// `ORDER BY …`
    pub order_by: Vec<OrderItem>,
    /// `ROWS …`, `RANGE …` or `GROUPS …`
    pub frame: Option<WindowFrame>,
    /// Position in the query string.
    pub position: u32,
}

/// `ROWS | RANGE | GROUPS BETWEEN start AND end [EXCLUDE …]`
#[derive(Clone, Debug, PartialEq)]
pub struct WindowFrame {
    /// How the bounds are measured.
    pub unit: FrameUnit,
    /// The start.
    pub start: FrameBound,
    /// The end. It is the current row if the text has only one bound.
    pub end: FrameBound,
    /// Whether the text has BETWEEN and both bounds.
    pub has_end: bool,
    /// The rows that are omitted.
    pub exclusion: FrameExclusion,
}

/// How the bounds of a frame are measured.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FrameUnit {
    /// `ROWS`
    Rows,
    /// `RANGE`
    Range,
    /// `GROUPS`
    Groups,
}

/// One bound of a frame.
#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    /// `UNBOUNDED PRECEDING`
    UnboundedPreceding,
    /// `offset PRECEDING`
    Preceding(Box<Expr>),
    /// `CURRENT ROW`
    CurrentRow,
    /// `offset FOLLOWING`
    Following(Box<Expr>),
    /// `UNBOUNDED FOLLOWING`
    UnboundedFollowing,
}

/// The rows that a frame omits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FrameExclusion {
    /// `EXCLUDE NO OTHERS`
    Nothing,
    /// `EXCLUDE CURRENT ROW`
    CurrentRow,
    /// `EXCLUDE GROUP`
    Group,
    /// `EXCLUDE TIES`
    Ties,
}
