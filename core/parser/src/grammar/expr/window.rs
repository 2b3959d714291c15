//! Parses windows and their frames.

use shardforge_base::error::{SqlError, sqlstate};

use crate::ast::{FrameBound, FrameExclusion, FrameUnit, Window, WindowFrame};
use crate::cursor::Cursor;
use crate::grammar::query::order_by;

const UNITS: [(&str, FrameUnit); 3] =
    [("rows", FrameUnit::Rows), ("range", FrameUnit::Range), ("groups", FrameUnit::Groups)];

/// Parses `OVER name` or `OVER (…)`, if it is next.
pub(super) fn over(cursor: &mut Cursor) -> Result<Option<Window>, SqlError> {
    if !cursor.eat("over") {
        return Ok(None);
    }
    if cursor.peek_is_open() {
        return window(cursor).map(Some);
    }
    let position = cursor.position();
    let base = Some(cursor.name()?);
    let (partition_by, order_by, frame) = Default::default();
    Ok(Some(Window { base, is_name: true, partition_by, order_by, frame, position }))
}

/// Parses `([base] [PARTITION BY …] [ORDER BY …] [frame])`.
pub(crate) fn window(cursor: &mut Cursor) -> Result<Window, SqlError> {
    let position = cursor.position();
    let at_frame = |cursor: &Cursor| UNITS.iter().any(|(word, _)| cursor.at_word(word));
    cursor.enclosed(|cursor| {
        let has_base = cursor.at_name() && !cursor.at_word("partition") && !at_frame(cursor);
        Ok(Window {
            base: has_base.then(|| cursor.name()).transpose()?,
            is_name: false,
            partition_by: cursor.list_after(&["partition", "by"], Cursor::expr)?,
            order_by: order_by(cursor)?,
            frame: at_frame(cursor).then(|| frame(cursor)).transpose()?,
            position,
        })
    })
}

fn frame(cursor: &mut Cursor) -> Result<WindowFrame, SqlError> {
    let unit = cursor.choose(&UNITS)?;
    let has_end = cursor.eat("between");
    let start_position = cursor.position();
    let start = bound(cursor)?;
    if has_end {
        cursor.expect("and")?;
    }
    let end_position = cursor.position();
    let end = has_end.then(|| bound(cursor)).transpose()?;
    check_bounds(&start, end.as_ref(), start_position, end_position)?;
    let exclusion = if !cursor.eat("exclude") || cursor.eat_all(&["no", "others"]) {
        FrameExclusion::Nothing
    } else if cursor.eat_all(&["current", "row"]) {
        FrameExclusion::CurrentRow
    } else {
        cursor.choose(&[("group", FrameExclusion::Group), ("ties", FrameExclusion::Ties)])?
    };
    Ok(WindowFrame { unit, start, end: end.unwrap_or(FrameBound::CurrentRow), has_end, exclusion })
}

fn bound(cursor: &mut Cursor) -> Result<FrameBound, SqlError> {
    if cursor.eat_all(&["current", "row"]) {
        Ok(FrameBound::CurrentRow)
    } else if cursor.eat_all(&["unbounded", "preceding"]) {
        Ok(FrameBound::UnboundedPreceding)
    } else if cursor.eat_all(&["unbounded", "following"]) {
        Ok(FrameBound::UnboundedFollowing)
    } else {
        match Box::new(cursor.expr()?) {
            offset if cursor.eat("preceding") => Ok(FrameBound::Preceding(offset)),
            offset => cursor.expect("following").map(|()| FrameBound::Following(offset)),
        }
    }
}

/// Returns PostgreSQL's error if a frame cannot have these bounds. `end` is `None` if the text has only one.
fn check_bounds(
    start: &FrameBound,
    end: Option<&FrameBound>,
    start_position: u32,
    end_position: u32,
) -> Result<(), SqlError> {
    let (message, position) = match (start, end) {
        (FrameBound::UnboundedFollowing, _) => {
            ("frame start cannot be UNBOUNDED FOLLOWING", start_position)
        }
        (_, Some(FrameBound::UnboundedPreceding)) => {
            ("frame end cannot be UNBOUNDED PRECEDING", end_position)
        }
        (FrameBound::Following(_), None) => {
            ("frame starting from following row cannot end with current row", start_position)
        }
        (FrameBound::CurrentRow, Some(FrameBound::Preceding(_))) => {
            ("frame starting from current row cannot have preceding rows", end_position)
        }
        (FrameBound::Following(_), Some(FrameBound::Preceding(_) | FrameBound::CurrentRow)) => {
            ("frame starting from following row cannot have preceding rows", end_position)
        }
        _ => return Ok(()),
    };
    Err(SqlError::new(sqlstate::WINDOWING_ERROR, message).at(position))
}
