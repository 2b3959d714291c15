//! Prints keys, windows, and the clauses at the end of a query.

use super::from::FromItem;
use super::layout::{Printed, STEP, after, enclosed, line, listed};
use super::query::{Output, QueryPrinter};
use super::term::{PrintedTerm, TermShape, of_type};
use crate::bind::query::ordinal;
use shardforge_base::budget;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    self, ExprKind, FrameBound, FrameExclusion, FrameUnit, GroupingKind, LockWait, OrderItem,
    Query, Window, WindowFrame,
};
use shardforge_value::types::DataType;

/// Returns the words after a sort key.
pub(super) fn direction(item: &OrderItem) -> &'static str {
    match (item.descending, item.nulls_first) {
        (false, Some(true)) => " NULLS FIRST",
        (false, _) => "",
        (true, Some(false)) => " DESC NULLS LAST",
        (true, _) => " DESC",
    }
}

/// Adds the keys in items of GROUP BY to a list. Returns false unless the items stand for one set.
fn add_keys<'e>(items: &'e [ast::Expr], keys: &mut Vec<&'e ast::Expr>) -> bool {
    budget::step();
    items.iter().all(|expr| match &expr.kind {
        ExprKind::GroupingSets { kind, items } => {
            *kind == GroupingKind::Sets && items.len() == 1 && add_keys(items, keys)
        }
        ExprKind::Row(items) => add_keys(items, keys),
        _ => {
            keys.push(expr);
            true
        }
    })
}

/// Joins the texts of keys, each once.
fn distinct(keys: impl Iterator<Item = Printed>) -> Printed {
    let mut all = keys.collect::<Result<Vec<_>, _>>()?;
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|key| seen.insert(key.clone()));
    Ok(all.join(", "))
}

impl QueryPrinter<'_, '_> {
    /// Returns the text of a key. A constant gets its type, because a number would be that of an output.
    pub(super) fn as_key(&self, term: PrintedTerm) -> String {
        match &term.kind {
            TermShape::Constant(bare) => format!("{bare}::{}", self.type_name(&term.value)),
            TermShape::Column(_) | TermShape::WholeRow => term.text,
            kind => enclosed(term.text, self.pretty || matches!(kind, TermShape::Call)),
        }
    }

    /// Prints a key, which may be the number or the name of an output.
    pub(super) fn key(&mut self, key: &ast::Expr, outputs: &[Output], indent: usize) -> Printed {
        budget::search(outputs.len());
        let at = match &key.kind {
            ExprKind::Column(name) if name.len() == 1 => {
                outputs.iter().position(|output| output.0 == name[0].text)
            }
            _ if outputs.is_empty() => None,
            _ => ordinal(key, outputs.len(), "ORDER BY")?,
        };
        if let Some(at) = at {
            budget::build(outputs[at].1.len());
            return Ok(outputs[at].1.clone());
        }
        self.value(key, indent).map(|term| self.as_key(term))
    }

    /// Prints the items of GROUP BY. A list in parentheses is one item only within grouping sets.
    pub(super) fn groups(
        &mut self,
        keys: &[ast::Expr],
        outputs: &[Output],
        indent: usize,
    ) -> Printed {
        let mut plain = Vec::new();
        if add_keys(keys, &mut plain) && !plain.is_empty() {
            return distinct(plain.into_iter().map(|key| self.group(key, outputs, indent)));
        }
        listed(keys, &mut |key| match &key.kind {
            ExprKind::Row(items) if !items.is_empty() => self.groups(items, outputs, indent),
            ExprKind::GroupingSets { kind: GroupingKind::Distinct, items } => {
                Ok(format!("DISTINCT {}", self.groups(items, outputs, indent)?))
            }
            _ => self.group(key, outputs, indent),
        })
    }

    fn group(&mut self, key: &ast::Expr, outputs: &[Output], indent: usize) -> Printed {
        budget::step();
        match &key.kind {
            ExprKind::GroupingSets { kind: GroupingKind::Sets, items } => {
                Ok(format!("GROUPING SETS ({})", self.sets(items, outputs, indent)?))
            }
            ExprKind::GroupingSets { kind, items } => {
                let word = if *kind == GroupingKind::Cube { "CUBE" } else { "ROLLUP" };
                Ok(format!(
                    "{word}({})",
                    listed(items, &mut |part| self.group(part, outputs, indent))?
                ))
            }
            ExprKind::Row(items) => {
                Ok(enclosed(self.groups(items, outputs, indent)?, items.len() != 1))
            }
            // A column of FROM hides an output.
            ExprKind::Column(_) if self.binder.expr(key).is_ok() => self.key(key, &[], indent),
            _ => self.key(key, outputs, indent),
        }
    }

    /// Prints the items of GROUPING SETS. Each set has parentheses.
    fn sets(&mut self, items: &[ast::Expr], outputs: &[Output], indent: usize) -> Printed {
        listed(items, &mut |set| match &set.kind {
            ExprKind::GroupingSets { kind: GroupingKind::Sets, items } => {
                self.sets(items, outputs, indent)
            }
            ExprKind::GroupingSets { .. } => self.group(set, outputs, indent),
            ExprKind::Row(items) => Ok(format!("({})", self.groups(items, outputs, indent)?)),
            _ => Ok(format!("({})", self.group(set, outputs, indent)?)),
        })
    }

    pub(super) fn order(
        &mut self,
        items: &[OrderItem],
        outputs: &[Output],
        indent: usize,
    ) -> Printed {
        listed(items, &mut |item| Ok(self.key(&item.expr, outputs, indent)? + direction(item)))
    }

    /// Prints a window after OVER. One that equals a window of the clause WINDOW gets its name.
    pub(super) fn over(&mut self, window: &Window, indent: usize) -> Printed {
        let named = &self.binder.level().named_windows;
        match named.iter().find(|named_window| named_window.1 == *window) {
            Some((name, _)) => Ok(quote_ident(name)),
            None => self.window(window, indent),
        }
    }

    pub(super) fn window(&mut self, window: &Window, indent: usize) -> Printed {
        let base = window.base.as_ref().map(|name| quote_ident(&name.text)).unwrap_or_default();
        if window.is_name {
            return Ok(base);
        }
        let keys = distinct(window.partition_by.iter().map(|key| self.key(key, &[], indent)))?;
        let parts = [
            base,
            after("PARTITION BY ", &keys),
            after("ORDER BY ", &self.order(&window.order_by, &[], indent)?),
            listed(window.frame.as_slice(), &mut |frame| self.frame(frame, window, indent))?,
        ];
        Ok(format!(
            "({})",
            Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" ")
        ))
    }

    fn frame(&mut self, frame: &WindowFrame, window: &Window, indent: usize) -> Printed {
        let key = window
            .order_by
            .first()
            .map(|order_item| self.binder.type_of(&order_item.expr))
            .transpose()?;
        // The type is that of a string as an offset.
        let (unit, ty) = match (frame.unit, key.map(|key| key.ty)) {
            (FrameUnit::Rows, _) => ("ROWS", DataType::Int8),
            (FrameUnit::Groups, _) => ("GROUPS", DataType::Int8),
            (FrameUnit::Range, Some(DataType::Float4)) => ("RANGE", DataType::Float8),
            (FrameUnit::Range, Some(ty)) if ty.category() == b'N' => ("RANGE", ty),
            (FrameUnit::Range, _) => ("RANGE", DataType::Interval),
        };
        let without = match frame.exclusion {
            FrameExclusion::Nothing => "",
            FrameExclusion::CurrentRow => " EXCLUDE CURRENT ROW",
            FrameExclusion::Group => " EXCLUDE GROUP",
            FrameExclusion::Ties => " EXCLUDE TIES",
        };
        let mut bound = |frame_bound: &FrameBound| -> Printed {
            Ok(match frame_bound {
                FrameBound::UnboundedPreceding => "UNBOUNDED PRECEDING".to_owned(),
                FrameBound::Preceding(offset) => {
                    self.value_as(offset, &ty, indent)?.text + " PRECEDING"
                }
                FrameBound::CurrentRow => "CURRENT ROW".to_owned(),
                FrameBound::Following(offset) => {
                    self.value_as(offset, &ty, indent)?.text + " FOLLOWING"
                }
                FrameBound::UnboundedFollowing => "UNBOUNDED FOLLOWING".to_owned(),
            })
        };
        Ok(match (bound(&frame.start)?, frame.has_end) {
            (start, true) => format!("{unit} BETWEEN {start} AND {}{without}", bound(&frame.end)?),
            (start, false) => format!("{unit} {start}{without}"),
        })
    }

    /// Prints ORDER BY, OFFSET, LIMIT and the locks.
    pub(super) fn last_clauses(
        &mut self,
        query: &Query,
        outputs: &[Output],
        from: &[FromItem<'_>],
        indent: usize,
    ) -> Printed {
        let inner = indent + STEP;
        let mut out =
            after(&line(indent, "  ORDER BY "), &self.order(&query.order_by, outputs, inner)?);
        if let Some(count) = &query.offset {
            out += &(line(indent, " OFFSET ")
                + &self.hidden_cast(count, &of_type(&DataType::Int8), inner)?);
        }
        if let Some(count) = &query.limit {
            let text = self.hidden_cast(count, &of_type(&DataType::Int8), inner)?;
            out += &line(
                indent,
                &match count.kind {
                    _ if query.with_ties => format!(" FETCH FIRST ({text}) ROWS WITH TIES"),
                    ExprKind::Literal(ast::Literal::Null) => " LIMIT ALL".to_owned(),
                    _ => format!(" LIMIT {text}"),
                },
            );
        }

        // Print a locking clause for each table that a lock names, or for all tables if it names none.
        let mut tables = Vec::new();
        from.iter()
            .filter(|_| !query.locking.is_empty())
            .for_each(|from_item| from_item.lockable(&mut tables));
        for lock in &query.locking {
            budget::steps(tables.len() * (1 + lock.of.len()));
            let wait = match lock.wait {
                LockWait::Wait => "",
                LockWait::NoWait => " NOWAIT",
                LockWait::SkipLocked => " SKIP LOCKED",
            };
            let named =
                lock.of.iter().filter_map(|name| tables.iter().find(|table| table.0 == name));
            for (_, name) in named.chain(tables.iter().filter(|_| lock.of.is_empty())) {
                out += &line(
                    indent,
                    &format!(" {} OF {}{wait}", lock.strength.clause(), quote_ident(name)),
                );
            }
        }
        Ok(out)
    }
}
