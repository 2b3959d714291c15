//! Syntax trees of DECLARE, FETCH and MOVE.

use super::{Name, Query};

/// Whether a cursor can move backwards.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scroll {
    /// Neither SCROLL nor NO SCROLL. The cursor can move backwards in short results.
    Unspecified,
    /// `SCROLL`
    Yes,
    /// `NO SCROLL`
    No,
}

/// `DECLARE name [BINARY] [[NO] SCROLL] CURSOR [WITH HOLD] FOR query`
#[derive(Clone, Debug, PartialEq)]
pub struct DeclareCursor {
    /// The name of the cursor.
    pub name: Name,
    /// `BINARY`: the rows are sent in binary format.
    pub binary: bool,
    /// `SCROLL`, `NO SCROLL`
    pub scroll: Scroll,
    /// `WITH HOLD`: the cursor remains open after its transaction.
    pub hold: bool,
    /// The query.
    pub query: Box<Query>,
}

/// The rows that FETCH returns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FetchDirection {
    /// The next rows. Negative: the previous rows, the nearest first. `i64::MAX` is ALL, and zero is the current row.
    Forward(i64),
    /// The row with this number, counted from the end if it is negative.
    Absolute(i64),
    /// The row at this distance from the current one.
    Relative(i64),
}

/// `FETCH direction FROM name`, `MOVE direction FROM name`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fetch {
    /// The name of the cursor.
    pub name: Name,
    /// The rows.
    pub direction: FetchDirection,
    /// Whether it is MOVE, which returns no rows.
    pub is_move: bool,
}
