//! Converts windows: OVER and WINDOW.

use std::ops::Range;

use sqlparser::ast as sp;
use sqlparser::tokenizer::Token;

use super::lower::Lower;
use crate::ast::{FrameBound, FrameExclusion, FrameUnit, Name, Window, WindowFrame};
use shardforge_base::error::{SqlError, sqlstate};

impl Lower<'_> {
    /// Converts the OVER clause of the call that begins at `position`.
    pub(super) fn over(self, over: sp::WindowType, position: u32) -> Result<Window, SqlError> {
        match over {
            sp::WindowType::NamedWindow(ident) => self.base_window(&ident, true),
            sp::WindowType::WindowSpec(spec) => self.window(spec, self.brackets(position, "over")),
        }
    }

    /// Converts `WINDOW name AS (…), …`.
    pub(super) fn windows(
        self,
        windows: Vec<sp::NamedWindowDefinition>,
    ) -> Result<Vec<(Name, Window)>, SqlError> {
        windows
            .into_iter()
            .map(|sp::NamedWindowDefinition(ident, window)| {
                let name = self.name(&ident)?;
                let window = match window {
                    sp::NamedWindowExpr::NamedWindow(base) => self.base_window(&base, false)?,
                    sp::NamedWindowExpr::WindowSpec(spec) => {
                        self.window(spec, self.brackets(name.position, "as"))?
                    }
                };
                Ok((name, window))
            })
            .collect()
    }

    fn base_window(self, ident: &sp::Ident, is_name: bool) -> Result<Window, SqlError> {
        let base = self.name(ident)?;
        let position = base.position;
        let (partition_by, order_by) = (Vec::new(), Vec::new());
        Ok(Window { base: Some(base), is_name, partition_by, order_by, frame: None, position })
    }

    /// Converts `(…)`. `tokens` are those between the brackets.
    fn window(self, spec: sp::WindowSpec, tokens: Range<usize>) -> Result<Window, SqlError> {
        let sp::WindowSpec { window_name, partition_by, order_by, window_frame } = spec;
        let position = self.scan.position(tokens.start.saturating_sub(1));
        let frame = window_frame.map(|frame| self.frame(frame, &self.outermost(tokens)));
        Ok(Window {
            base: window_name.map(|name| self.name(&name)).transpose()?,
            is_name: false,
            partition_by: self.exprs(partition_by)?,
            order_by: self.order_items(order_by)?,
            frame: frame.transpose()?,
            position,
        })
    }

    /// Converts a frame. `tokens` are those of the window that are in no other brackets.
    fn frame(self, frame: sp::WindowFrame, tokens: &[usize]) -> Result<WindowFrame, SqlError> {
        let sp::WindowFrame { units, start_bound, end_bound } = frame;
        let (unit, word) = match units {
            sp::WindowFrameUnits::Rows => (FrameUnit::Rows, "rows"),
            sp::WindowFrameUnits::Range => (FrameUnit::Range, "range"),
            sp::WindowFrameUnits::Groups => (FrameUnit::Groups, "groups"),
        };
        let is = |at: &usize, word: &str| self.scan.raw(*at).eq_ignore_ascii_case(word);
        let first = tokens.iter().rposition(|at| is(at, word)).unwrap_or(0);
        let after = |word: &str| {
            let found = tokens.iter().skip(first).position(|at| is(at, word))?;
            tokens.get(first + found + 1).copied()
        };
        let exclusion = match after("exclude").map(|at| self.scan.raw(at).to_ascii_lowercase()) {
            Some(word) if word == "current" => FrameExclusion::CurrentRow,
            Some(word) if word == "group" => FrameExclusion::Group,
            Some(word) if word == "ties" => FrameExclusion::Ties,
            _ => FrameExclusion::Nothing,
        };
        let (start, end) = (self.bound(start_bound)?, end_bound.map(|end| self.bound(end)));
        let end = end.transpose()?;
        let start_word = if end.is_some() { "between" } else { word };
        let place = |word: &str| after(word).map_or(0, |at| self.scan.position(at));
        check_bounds(&start, end.as_ref(), place(start_word), place("and"))?;
        let end = end.unwrap_or(FrameBound::CurrentRow);
        Ok(WindowFrame { unit, start, end, exclusion })
    }

    fn bound(self, bound: sp::WindowFrameBound) -> Result<FrameBound, SqlError> {
        Ok(match bound {
            sp::WindowFrameBound::CurrentRow => FrameBound::CurrentRow,
            sp::WindowFrameBound::Preceding(None) => FrameBound::UnboundedPreceding,
            sp::WindowFrameBound::Following(None) => FrameBound::UnboundedFollowing,
            sp::WindowFrameBound::Preceding(Some(offset)) => {
                FrameBound::Preceding(self.boxed(*offset)?)
            }
            sp::WindowFrameBound::Following(Some(offset)) => {
                FrameBound::Following(self.boxed(*offset)?)
            }
        })
    }

    /// Returns the tokens between the brackets that follow `word`. The search begins at `position` and skips other
    /// brackets.
    fn brackets(self, position: u32, word: &str) -> Range<usize> {
        let tokens = &self.scan.tokens;
        let (mut depth, mut start) = (0_usize, None);
        let first = self.scan.index_at(position).unwrap_or(tokens.len());
        for (at, token) in tokens.iter().enumerate().skip(first) {
            match &token.token {
                Token::LParen => {
                    if depth == 0 && 0 < at && self.scan.raw(at - 1).eq_ignore_ascii_case(word) {
                        start = Some(at + 1);
                    }
                    depth += 1;
                }
                Token::RParen => {
                    depth = depth.saturating_sub(1);
                    if let (0, Some(start)) = (depth, start) {
                        return start..at;
                    }
                }
                _ => {} // only brackets count
            }
        }
        0..0
    }

    /// Returns those of the tokens that are in no brackets.
    fn outermost(self, tokens: Range<usize>) -> Vec<usize> {
        let mut depth = 0_usize;
        let is_outermost = |at: &usize| {
            match self.scan.tokens.get(*at).map(|token| &token.token) {
                Some(Token::LParen) => depth += 1,
                Some(Token::RParen) => depth = depth.saturating_sub(1),
                _ => return depth == 0,
            }
            false
        };
        tokens.filter(is_outermost).collect()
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
