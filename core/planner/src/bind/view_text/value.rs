//! Prints the expressions of a query. The parts for which a bound expression has only a number come from the syntax tree.

use super::from::PrintedColumn;
use super::query::{Printed, QueryPrinter, ResultForm, listed, unprintable};
use crate::bind::binder::SET_BASE;
use crate::bind::extension_operator::{type_oid, unmarked};
use crate::bind::print::printed_with;
use crate::bind::written::system_name;
use crate::plan::SubqueryKind;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    self, ExprKind, FrameBound, FrameExclusion, FrameUnit, FunctionCall, Window,
};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, BindHook};
use shardforge_value::types::DataType;

impl QueryPrinter<'_, '_> {
    pub(super) fn value(&mut self, source: &ast::Expr, indent: usize) -> Printed {
        let value = self.binder.value(source)?.expr;
        self.bound(&value, Some(source), indent)
    }

    /// Prints the expression that the binder has just returned for `source`.
    pub(super) fn bound(
        &mut self,
        value: &Expr,
        source: Option<&ast::Expr>,
        indent: usize,
    ) -> Printed {
        let mut written = Vec::new();
        for part in source.into_iter().flat_map(ast::Expr::parts) {
            if let Some(query) = part.subquery() {
                let all = &self.binder.level().subquery_sources;
                budget::search(all.len());
                let own = all.iter().filter(|own| std::ptr::eq(own.1, query));
                written.extend(own.map(|own| (Expr::Subquery(own.0), part)));
            } else if self.needs_syntax(part)? {
                written.push((self.binder.expr(part)?.expr, part));
            }
        }
        self.with_written(value, &written, indent)
    }

    /// Whether the bound form of an expression differs from its text. Fails if the binder would compute its value.
    fn needs_syntax(&self, part: &ast::Expr) -> Result<bool, SqlError> {
        match &part.kind {
            ExprKind::Function(call) => {
                let (name, routines) = (&call.name.name().text, self.binder.routines_for(call)?);
                let built_in = functions::candidates(name);
                if built_in.iter().any(|def| {
                    matches!(
                        def.hook,
                        Some(
                            BindHook::TypeOf
                                | BindHook::EnumFirst
                                | BindHook::EnumLast
                                | BindHook::EnumRange
                        )
                    )
                }) || routines.iter().any(|own| call.args.len() < own.signature().count())
                {
                    return Err(unprintable());
                }
                Ok(call.bare
                    || name == "grouping"
                    || built_in.iter().any(|def| def.combines_rows())
                    || routines.iter().any(|own| own.form.is_aggregate()))
            }
            ExprKind::Row(_) => Ok(true),
            ExprKind::Field { .. } => Ok(!part.is_all_fields()),
            _ => Ok(false),
        }
    }

    fn with_written(
        &mut self,
        value: &Expr,
        written: &[(Expr, &ast::Expr)],
        indent: usize,
    ) -> Printed {
        let text =
            printed_with(value, (self.pretty, indent), self.spelling, &mut |part, indent| {
                budget::search(written.len());
                if let Some((table, name)) = self.column_name(part) {
                    let table = table.filter(|_| self.bare_depth != Some(self.binder.levels.len()));
                    let names = table.into_iter().chain([name]).map(quote_ident);
                    return Some(Ok(Vec::from_iter(names).join(".")));
                } else if let Some((_, source)) = written.iter().find(|own| own.0 == *part) {
                    return Some(self.syntax(source, indent));
                }
                match part {
                    Expr::Row { items, is_whole: true, .. } => {
                        Some(Ok(quote_ident(self.column(items.first()?)?.table.as_ref()?) + ".*"))
                    }
                    Expr::Param(at) => self.parameter(*at).map(Ok),
                    Expr::Column(at) => Some(
                        self.set_call(*at)
                            .ok_or_else(unprintable)
                            .and_then(|call| self.with_written(&call, written, indent)),
                    ),
                    _ => None,
                }
            })?;
        budget::build(text.len());
        Ok(text)
    }

    /// Prints a parameter of a routine. Beside a table, its name follows that of the routine.
    fn parameter(&self, at: usize) -> Option<String> {
        let routine = &self.binder.inlined.as_ref()?.routine;
        Some(match routine.inputs().nth(at)?.name.as_str() {
            "" => format!("${}", at + 1),
            name if self.tables.is_empty() => quote_ident(name),
            name => format!("{}.{}", quote_ident(&routine.name), quote_ident(name)),
        })
    }

    /// Returns the item of FROM and the name of the column or system column that an expression consists of.
    pub(super) fn column_name<'e>(&'e self, value: &'e Expr) -> Option<(Option<&'e str>, &'e str)> {
        let system = system_name(value);
        let own = self.column(system.map_or(value, |own| own.0))?;
        Some((own.table.as_deref(), system.map_or(&own.name, |own| own.1)))
    }

    /// Returns the column that an expression consists of.
    pub(super) fn column(&self, value: &Expr) -> Option<&PrintedColumn> {
        let mut captures = self.binder.levels.iter().flat_map(|level| &level.captures);
        let value = if let Expr::Param(slot) = value {
            &captures.find(|own| own.0 == *slot)?.1
        } else {
            value
        };
        let Expr::Column(at) = value else { return None };
        std::iter::successors(self.columns.get(*at), |own| self.columns.get(own.same?)).last()
    }

    /// Returns the call of the set-returning function for which a column stands.
    fn set_call(&self, column: usize) -> Option<Expr> {
        let call =
            &self.binder.levels.last()?.sets.get(column.checked_sub(SET_BASE)?)?.as_ref()?.call;
        if let [inner @ Expr::Call { function, args, .. }] = &call.args[..]
            && let (true, Some(Expr::Const(Datum::Oid(oid), _))) =
                (function.is_routine(), args.first())
            && self.spelling.scope.catalog.routine(*oid)?.options.returns_set
        {
            return Some(inner.clone());
        }
        Some(Expr::Call {
            function: call.function?,
            args: call.args.clone(),
            ty: DataType::Unknown,
        })
    }

    fn syntax(&mut self, source: &ast::Expr, indent: usize) -> Printed {
        let qualified = source.subquery().and_then(|own| self.extension_comparison(own));
        let query = source.subquery().map(|own| self.query(own, ResultForm::default(), indent));
        let query = query.transpose()?.unwrap_or_default();
        Ok(match &source.kind {
            ExprKind::InQuery { operand: left, .. } | ExprKind::AnyAllQuery { left, .. }
                if let Some((bound, words)) = qualified =>
            {
                format!("({} {words} ({query}))", self.bound(&bound, Some(&**left), indent)?)
            }
            ExprKind::ScalarQuery(_) => format!("({query})"),
            ExprKind::ArrayQuery(_) => format!("ARRAY({query})"),
            ExprKind::Exists(_) => format!("(EXISTS ({query}))"),
            // The bound expression has the NOT.
            ExprKind::InQuery { operand, .. } => {
                format!("({} IN ({query}))", self.value(operand, indent)?)
            }
            ExprKind::AnyAllQuery { op, all, left, .. } => format!(
                "({} {op} {} ({query}))",
                self.value(left, indent)?,
                if *all { "ALL" } else { "ANY" }
            ),
            ExprKind::Row(items) => {
                format!("ROW({})", listed(items, &mut |own| self.value(own, indent))?)
            }
            ExprKind::Field { operand, field } => {
                let row = self.binder.value(operand)?;
                let DataType::Row(ty) = &row.ty else { return Err(unprintable()) };
                let at = self.binder.field_position(ty, &field.text);
                let name = at.and_then(|at| ty.fields.get(at)).map_or(&field.text, |own| &own.0);
                format!(
                    "({}).{}",
                    self.bound(&row.expr, Some(&**operand), indent)?,
                    quote_ident(name)
                )
            }
            ExprKind::Function(call) if call.bare => call.name.name().text.to_uppercase(),
            ExprKind::Function(call) => self.call(call, indent)?,
            _ => return Err(unprintable()),
        })
    }

    /// Returns the left operand and the words of a comparison with a subquery, if its operator needs the schema of an extension.
    fn extension_comparison(&self, query: &ast::Query) -> Option<(Expr, String)> {
        let level = self.binder.levels.last()?;
        let (number, _) = level.subquery_sources.iter().rfind(|own| std::ptr::eq(own.1, query))?;
        let SubqueryKind::Compare { left, op, all, .. } =
            &level.subqueries.get(*number)?.as_ref()?.kind
        else {
            return None;
        };
        let operator = self.spelling.extension_operator(op.sign(), type_oid(left))?;
        Some((unmarked(left).clone(), format!("{operator} {}", if *all { "ALL" } else { "ANY" })))
    }

    /// Returns the name of a built-in aggregate. An overload of an extension may need its schema.
    fn aggregate_name(&mut self, name: &str, args: &[ast::Expr]) -> Printed {
        for def in functions::candidates(name) {
            if let (Some(shown), [arg]) = (self.spelling.extension_member(def.oid, name), args)
                && def.args == [self.binder.value(arg)?.ty.oid()]
            {
                return Ok(shown);
            }
        }
        Ok(quote_ident(name))
    }

    fn call(&mut self, call: &FunctionCall, indent: usize) -> Printed {
        let mut out =
            match (self.binder.resolved_routine(&call.name), call.name.name().text.as_str()) {
                (Some(oid), _) => self.spelling.routine_name(oid),
                (None, "grouping") => "GROUPING".to_owned(),
                (None, name) => self.aggregate_name(name, &call.args)?,
            };
        out += if call.distinct {
            "(DISTINCT "
        } else if call.star {
            "(*"
        } else {
            "("
        };
        out += &listed(&call.args, &mut |own| self.value(own, indent))?;
        for (words, text) in [
            (" ORDER BY ", self.order(&call.order_by, &[], indent)?),
            (") WITHIN GROUP (ORDER BY ", self.order(&call.within_group, &[], indent)?),
            (
                ") FILTER (WHERE ",
                listed(call.filter.as_slice(), &mut |own| self.value(own, indent))?,
            ),
        ] {
            out.extend((!text.is_empty()).then(|| format!("{words}{text}")));
        }
        match &call.over {
            Some(window) => Ok(format!("{out}) OVER {}", self.window(window, indent)?)),
            None => Ok(out + ")"),
        }
    }

    pub(super) fn window(&mut self, window: &Window, indent: usize) -> Printed {
        let mut parts = Vec::from_iter(window.base.iter().map(|name| quote_ident(&name.text)));
        if window.is_name {
            return Ok(parts.concat());
        }
        let keys = listed(&window.partition_by, &mut |own| self.key(own, &[], indent))?;
        for (words, text) in
            [("PARTITION BY", keys), ("ORDER BY", self.order(&window.order_by, &[], indent)?)]
        {
            parts.extend((!text.is_empty()).then(|| format!("{words} {text}")));
        }
        if let Some(frame) = &window.frame {
            let unit = match frame.unit {
                FrameUnit::Rows => "ROWS",
                FrameUnit::Range => "RANGE",
                FrameUnit::Groups => "GROUPS",
            };
            let without = match frame.exclusion {
                FrameExclusion::Nothing => "",
                FrameExclusion::CurrentRow => " EXCLUDE CURRENT ROW",
                FrameExclusion::Group => " EXCLUDE GROUP",
                FrameExclusion::Ties => " EXCLUDE TIES",
            };
            let (start, end) =
                (self.frame_end(&frame.start, indent)?, self.frame_end(&frame.end, indent)?);
            parts.push(format!("{unit} BETWEEN {start} AND {end}{without}"));
        }
        Ok(format!("({})", parts.join(" ")))
    }

    fn frame_end(&mut self, end: &FrameBound, indent: usize) -> Printed {
        Ok(match end {
            FrameBound::UnboundedPreceding => "UNBOUNDED PRECEDING".to_owned(),
            FrameBound::Preceding(offset) => self.value(offset, indent)? + " PRECEDING",
            FrameBound::CurrentRow => "CURRENT ROW".to_owned(),
            FrameBound::Following(offset) => self.value(offset, indent)? + " FOLLOWING",
            FrameBound::UnboundedFollowing => "UNBOUNDED FOLLOWING".to_owned(),
        })
    }
}
