//! Prints bound expressions as SQL text, in the form of `pg_get_expr` and `pg_get_constraintdef`.
//!
//! # Source
//!
//! PostgreSQL 15, `ruleutils.c`: `get_rule_expr`, `get_const_expr`, `isSimpleNode`.

use super::deparse::{Spelling, quoted};
use super::extension_operator::{type_oid, unmarked};
use super::parentheses::{Around, is_simple};
use super::types::with_precision;
pub use super::written::collated_operand;
use super::written::{
    compared, has_added_argument, is_now, keyword_parts, system_name, written_arguments,
};
use crate::catalog::descriptor::ColumnDescriptor;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_base::stack;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::{self, FunctionId};
use shardforge_value::types::DataType;
use shardforge_value::types::precision::TimePrecision;

/// Returns the text of an expression over these columns. With `pretty`, only necessary parentheses are printed.
///
/// # Errors
///
/// 0A000 for a subquery or a parameter.
pub fn printed(
    expr: &Expr,
    columns: &[ColumnDescriptor],
    pretty: bool,
    spelling: Spelling<'_>,
) -> Result<String, SqlError> {
    printed_with(expr, (pretty, 0), spelling, &mut |part, _| {
        let Expr::Column(at) = part else { return system_name(part).map(|own| Ok(own.1.into())) };
        Some(Ok(quote_ident(columns.get(*at).map_or("?", |column| column.name.as_str()))))
    })
}

/// Returns the text of a part at an indentation, or `None` to print it in the usual way.
type PartPrinter<'a> = &'a mut dyn FnMut(&Expr, usize) -> Option<Result<String, SqlError>>;

/// Does the same for an expression whose columns and subqueries `own` prints.
///
/// # Errors
///
/// As [`printed`].
pub fn printed_with(
    expr: &Expr,
    (pretty, indent): (bool, usize),
    spelling: Spelling<'_>,
    own: PartPrinter<'_>,
) -> Result<String, SqlError> {
    let mut printer = Printer { own, indent, pretty, spelling, out: String::new() };
    printer.put(expr)?;
    Ok(printer.out)
}

struct Printer<'a> {
    own: PartPrinter<'a>,
    indent: usize,
    pretty: bool,
    spelling: Spelling<'a>,
    out: String,
}

impl Printer<'_> {
    fn put(&mut self, expr: &Expr) -> Result<(), SqlError> {
        stack::check()?;
        match (self.own)(expr, self.indent) {
            Some(text) => text.map(|text| self.out.push_str(&text)),
            None => self.level(expr),
        }
    }

    fn new_line(&mut self, words: &str) {
        self.out.truncate(self.out.trim_end_matches(' ').len());
        self.out.extend(["\n", &" ".repeat(self.indent), words]);
    }

    fn operand(&mut self, expr: &Expr, around: Around) -> Result<(), SqlError> {
        let wraps = self.pretty && !is_simple(expr, around);
        self.out.push_str(if wraps { "(" } else { "" });
        self.put(expr)?;
        self.out.push_str(if wraps { ")" } else { "" });
        Ok(())
    }

    /// Prints parentheses that the short form omits.
    fn grouped(
        &mut self,
        inner: impl FnOnce(&mut Self) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let (open, close) = if self.pretty { ("", "") } else { ("(", ")") };
        self.out.push_str(open);
        inner(self)?;
        self.out.push_str(close);
        Ok(())
    }

    fn level(&mut self, expr: &Expr) -> Result<(), SqlError> {
        match expr {
            // Only its domain gives this type a name.
            Expr::Const(_, ty) | Expr::Cast { to: ty, .. } if ty.is_nested() => {
                return Err(SqlError::unsupported("an array of arrays in the catalog"));
            }
            Expr::Const(value, ty) => self.out += &self.spelling.constant(value, ty, self.pretty),
            Expr::Let { .. } => self.put(&expr.with_copied_locals()?)?,
            Expr::Column(_)
            | Expr::Local(_)
            | Expr::Param(_)
            | Expr::Subquery(_)
            | Expr::Deferred { .. }
            | Expr::Error(_)
            | Expr::Row { .. }
            | Expr::Field { .. } => {
                return Err(SqlError::unsupported("this kind of expression in the catalog"));
            }
            Expr::Call { args, .. } => self.call(expr, args)?,
            Expr::Compare { op, left, right } => {
                let oids = [left, right].map(|own| type_oid(own));
                let shown = self.spelling.extension_operator(op.sign(), oids.into_iter().flatten());
                self.infix((op.sign(), shown), compared(left), compared(right))?
            }
            Expr::And(parts) => self.connective(parts, " AND ", Around::And)?,
            Expr::Or(parts) => self.connective(parts, " OR ", Around::Or)?,
            Expr::Not(inner) => self.not(inner)?,
            Expr::Case { operand, branches, otherwise } => {
                self.case(operand.as_deref(), branches, otherwise.as_deref())?
            }
            Expr::Coalesce(args) => self.listed("COALESCE", args)?,
            Expr::NullIf(left, right) => {
                self.out.push_str("NULLIF(");
                self.put(left)?;
                self.out.push_str(", ");
                self.put(right)?;
                self.out.push(')');
            }
            Expr::MinMax { greatest, args } => {
                self.listed(if *greatest { "GREATEST" } else { "LEAST" }, args)?;
            }
            Expr::Cast { .. } if !std::ptr::eq(unmarked(expr), expr) => {
                self.operand(unmarked(expr), Around::Other)?
            }
            Expr::Cast { expr, from, to, .. } => self.cast(expr, from, to)?,
            Expr::InList { expr, list, negated } => self.in_list(expr, list, *negated)?,
            Expr::Like { .. } | Expr::Regex { .. } => self.pattern(expr)?,
            Expr::IsNull { .. } | Expr::IsBool { .. } | Expr::IsDistinct { .. } => {
                self.test(expr)?;
            }
            Expr::AnyAll { left, array, all, .. } | Expr::Quantified { left, array, all, .. } => {
                self.any_all(expr, [left, array], *all)?
            }
            Expr::Array { element, items } => self.array(element, items)?,
            Expr::Subscript { array, index, .. } => {
                self.subscripted(array)?;
                self.bracketed(&[Some(&**index)])?;
            }
            Expr::Slice { array, low, high } => {
                self.subscripted(array)?;
                self.bracketed(&[low.as_deref(), high.as_deref()])?;
            }
        }
        Ok(())
    }

    fn binary(&mut self, name: &'static str, left: &Expr, right: &Expr) -> Result<(), SqlError> {
        self.infix((name, None), left, right)
    }

    /// Prints an operator. `qualified` is its name with a schema, which has another precedence.
    fn infix(
        &mut self,
        (name, qualified): (&'static str, Option<String>),
        left: &Expr,
        right: &Expr,
    ) -> Result<(), SqlError> {
        let around = |first| {
            if qualified.is_some() { Around::Other } else { Around::Operator { name, first } }
        };
        self.grouped(|this| {
            this.operand(unmarked(left), around(true))?;
            this.out.push_str(&format!(" {} ", qualified.as_deref().unwrap_or(name)));
            this.operand(right, around(false))
        })
    }

    fn call(&mut self, call: &Expr, args: &[Expr]) -> Result<(), SqlError> {
        let Expr::Call { function, ty, .. } = call else { return Ok(()) };
        let spelling = self.spelling;
        let mut cast = |value: &Expr, name: String| {
            self.grouped(|this| this.operand(value, Around::Other))?;
            self.out.push_str(&format!("::{name}"));
            Ok(())
        };
        match (*function, args) {
            (FunctionId::ROUND_TIME, [value, Expr::Const(Datum::Int4(digits), _)]) => {
                let most = if ty.category() == b'D' { 6 } else { 255 };
                return cast(
                    value,
                    with_precision(ty, TimePrecision((*digits).clamp(0, most) as u8)),
                );
            }
            (FunctionId::KEYWORDS, [inner]) => return self.with_keywords(inner),
            (FunctionId::COLLATE, [value, Expr::Const(Datum::Oid(oid), _)]) => {
                return self.collated(value, *oid);
            }
            (FunctionId::SORT_KEY | FunctionId::CHANGE_CASE | FunctionId::SYSTEM_COLUMN, _) => {
                return Err(SqlError::unsupported("this kind of expression in the catalog"));
            }
            (FunctionId::ASCII_CASE, [_, Expr::Const(Datum::Oid(oid), _)]) => {
                return self.listed(
                    functions::by_id(FunctionId(*oid)).map_or("?", |def| def.name),
                    &args[..1],
                );
            }
            (FunctionId::RELABEL, [value, ..]) => return cast(value, spelling.type_name(ty)),
            (FunctionId::QUERY_ROWS, [text]) => return self.put(text),
            (FunctionId::CHECK_DOMAIN, [Expr::Const(Datum::Oid(oid), _), value]) => {
                if *oid == DataType::Record.oid() {
                    return self.operand(value, Around::Other);
                }
                return cast(value, spelling.defined_type(*oid));
            }
            (_, [Expr::Const(Datum::Oid(oid), _), args @ ..]) if function.is_routine() => {
                if !spelling.scope.catalog.routine(*oid).is_some_and(|own| {
                    super::polymorphic::has_plain_calls(own)
                        && args.len() == own.signature().count()
                }) {
                    return Err(SqlError::unsupported("this kind of call in the catalog"));
                }
                return self.listed(&spelling.routine_name(*oid), args);
            }
            _ if functions::FormFunction::includes(*function) => {
                return Err(SqlError::unsupported("SQL/JSON or SQL/XML in the catalog"));
            }
            _ if has_added_argument(*function) => {
                return Err(SqlError::unsupported("this kind of call in the catalog"));
            }
            _ => {} // a built-in function
        }
        self.built_in(call, *function, args)
    }

    /// Prints a built-in operator or function.
    fn built_in(
        &mut self,
        call: &Expr,
        function: FunctionId,
        args: &[Expr],
    ) -> Result<(), SqlError> {
        let spelling = self.spelling;
        let args = &*written_arguments(function, args);
        match (call.operator(), args) {
            (Some(name), [left, right]) => {
                return self.infix(
                    (name, spelling.extension_operator(name, [function.0])),
                    left,
                    right,
                );
            }
            (Some(name), [operand]) => {
                let shown = spelling.extension_operator(name, [function.0]);
                return self.grouped(|this| {
                    this.out.extend([shown.as_deref().unwrap_or(name), " "]);
                    this.operand(operand, Around::Operator { name, first: false })
                });
            }
            _ => {} // a function
        }
        self.named_call(function, args)
    }

    fn with_keywords(&mut self, call: &Expr) -> Result<(), SqlError> {
        let Some(parts) = keyword_parts(call) else { return self.put(call) };
        parts.into_iter().try_for_each(|(words, arg)| {
            self.out.push_str(words);
            arg.map_or(Ok(()), |own| self.put(own))
        })
    }

    fn collated(&mut self, value: &Expr, oid: u32) -> Result<(), SqlError> {
        let name = self.spelling.scope.shown_collation(oid);
        let name = name.ok_or_else(|| SqlError::unsupported("this collation in the catalog"))?;
        self.grouped(|this| {
            this.operand(value, Around::Other)?;
            this.out.extend([" COLLATE ", &name]);
            Ok(())
        })
    }

    fn named_call(&mut self, function: FunctionId, args: &[Expr]) -> Result<(), SqlError> {
        let name = functions::by_id(function).map_or("?", |def| def.name);
        if let ("extract", [Expr::Const(field, _), from]) = (name, args) {
            let field = field.as_str().unwrap_or_default();
            self.out.push_str(&format!("EXTRACT({field} FROM "));
            self.put(from)?;
            self.out.push(')');
            return Ok(());
        }
        if let ("timezone", [zone, time]) = (name, args) {
            self.out.push('(');
            self.operand(time, Around::Other)?;
            self.out.push_str(" AT TIME ZONE ");
            self.operand(zone, Around::Other)?;
            self.out.push(')');
            return Ok(());
        }
        let member = self.spelling.extension_member(function.0, name);
        self.listed(&member.unwrap_or_else(|| quote_ident(name)), args)
    }

    /// Prints `name(args)`.
    fn listed(&mut self, name: &str, args: &[Expr]) -> Result<(), SqlError> {
        self.out.push_str(name);
        self.out.push('(');
        self.items(args)?;
        self.out.push(')');
        Ok(())
    }

    fn items(&mut self, items: &[Expr]) -> Result<(), SqlError> {
        for (at, item) in items.iter().enumerate() {
            self.out.push_str(if 0 < at { ", " } else { "" });
            self.put(item)?;
        }
        Ok(())
    }

    fn connective(&mut self, parts: &[Expr], word: &str, around: Around) -> Result<(), SqlError> {
        self.grouped(|this| {
            for (at, part) in parts.iter().enumerate() {
                this.out.push_str(if 0 < at { word } else { "" });
                this.operand(part, around)?;
            }
            Ok(())
        })
    }

    fn not(&mut self, inner: &Expr) -> Result<(), SqlError> {
        // `NOT BETWEEN` is stored as the opposite of two comparisons.
        if let Expr::And(parts) = inner
            && let [
                Expr::Compare { op: CompareOp::Ge, left, right: low },
                Expr::Compare { op: CompareOp::Le, left: again, right: high },
            ] = parts.as_slice()
            && left == again
        {
            let below = Expr::compare(CompareOp::Lt, (**left).clone(), (**low).clone());
            let above = Expr::compare(CompareOp::Gt, (**left).clone(), (**high).clone());
            return self.connective(&[below, above], " OR ", Around::Or);
        }
        self.grouped(|this| {
            this.out.push_str("NOT ");
            this.operand(inner, Around::Not)
        })
    }

    fn case(
        &mut self,
        operand: Option<&Expr>,
        branches: &[(Expr, Expr)],
        otherwise: Option<&Expr>,
    ) -> Result<(), SqlError> {
        self.new_line(if operand.is_some() { "CASE " } else { "CASE" });
        operand.into_iter().try_for_each(|own| self.put(own))?;
        self.indent += 4;
        for (when, then) in branches {
            self.new_line("WHEN ");
            self.put(when)?;
            self.out.push_str(" THEN ");
            self.put(then)?;
        }
        self.new_line("ELSE ");
        match otherwise {
            Some(otherwise) => self.put(otherwise)?,
            None => match branches.first().map(|own| &own.1) {
                Some(Expr::Const(_, ty) | Expr::Call { ty, .. })
                    if ty.typmod() == -1 && !ty.is_pseudo() =>
                {
                    self.put(&Expr::Const(Datum::Null, ty.clone()))?
                }
                _ => self.out.push_str("NULL"),
            },
        }
        self.indent -= 4;
        self.new_line("END");
        Ok(())
    }

    fn cast(&mut self, expr: &Expr, from: &DataType, to: &DataType) -> Result<(), SqlError> {
        if let (Expr::Call { .. }, DataType::Timestamptz, DataType::Date) = (expr, from, to)
            && is_now(expr)
        {
            self.out.push_str("CURRENT_DATE");
            return Ok(());
        }
        if let Expr::Const(value, DataType::Unknown) = expr {
            let text = value.as_str().unwrap_or_default();
            self.out.push_str(&format!("{}::{}", quoted(text), self.spelling.type_name(to)));
            return Ok(());
        }
        self.grouped(|this| this.operand(expr, Around::Other))?;
        self.out.push_str(&format!("::{}", self.spelling.type_name(to)));
        Ok(())
    }

    fn in_list(&mut self, expr: &Expr, list: &[Expr], negated: bool) -> Result<(), SqlError> {
        let (sign, word) = if negated { ("<>", "ALL") } else { ("=", "ANY") };
        // Values of type `varchar` are compared as text.
        let is_varchar = |item: &Expr| matches!(item, Expr::Const(_, DataType::Varchar(_)));
        let as_text = list.iter().any(is_varchar);
        self.grouped(|this| {
            if as_text {
                this.grouped(|this| this.operand(expr, Around::Other))?;
                this.out.push_str("::text");
            } else {
                this.operand(expr, Around::Operator { name: sign, first: true })?;
            }
            let shown = this.spelling.extension_operator(sign, type_oid(expr));
            this.out.push_str(&format!(" {} {word} (", shown.as_deref().unwrap_or(sign)));
            let (open, close) = match (as_text, this.pretty) {
                (true, false) => ("(ARRAY[", "])::text[]"),
                (true, true) => ("ARRAY[", "]::text[]"),
                (false, _) => ("ARRAY[", "]"),
            };
            this.out.push_str(open);
            this.items(list)?;
            this.out.push_str(&format!("{close})"));
            Ok(())
        })
    }

    fn any_all(
        &mut self,
        whole: &Expr,
        [left, array]: [&Expr; 2],
        all: bool,
    ) -> Result<(), SqlError> {
        let name =
            whole.operator().ok_or_else(|| SqlError::unsupported("this ANY in the catalog"))?;
        let member = match whole {
            Expr::Quantified { test, .. } if let Expr::Call { function, .. } = **test => {
                Some(function.0)
            }
            Expr::Quantified { .. } => None, // a pattern is matched against text
            _ => type_oid(left),
        };
        let word = if all { "ALL" } else { "ANY" };
        self.grouped(|this| {
            this.operand(left, Around::Operator { name, first: true })?;
            let shown = this.spelling.extension_operator(name, member);
            this.out.push_str(&format!(" {} {word} (", shown.as_deref().unwrap_or(name)));
            this.put(array)?;
            this.out.push(')');
            Ok(())
        })
    }

    fn pattern(&mut self, expr: &Expr) -> Result<(), SqlError> {
        let name = expr.operator().unwrap_or_default();
        let (text, pattern, escape) = match expr {
            Expr::Like { expr, pattern, escape, .. } => (expr, pattern, escape.as_deref()),
            Expr::Regex { expr, pattern, .. } => (expr, pattern, None),
            _ => return Ok(()), // the caller passes only patterns
        };
        let Some(escape) = escape else { return self.binary(name, text, pattern) };
        self.grouped(|this| {
            this.operand(text, Around::Operator { name, first: true })?;
            this.out.push_str(&format!(" {name} like_escape("));
            this.put(pattern)?;
            this.out.push_str(", ");
            this.put(escape)?;
            this.out.push(')');
            Ok(())
        })
    }

    fn test(&mut self, expr: &Expr) -> Result<(), SqlError> {
        let not = |negated: &bool| if *negated { "NOT " } else { "" };
        let (operand, word) = match expr {
            Expr::IsNull { expr, negated } => (expr, format!(" IS {}NULL", not(negated))),
            Expr::IsBool { expr, value, negated } => {
                let value = match value {
                    Some(true) => "TRUE",
                    Some(false) => "FALSE",
                    None => "UNKNOWN",
                };
                (expr, format!(" IS {}{value}", not(negated)))
            }
            Expr::IsDistinct { left, right, negated: false } => {
                return self.binary("IS DISTINCT FROM", left, right);
            }
            Expr::IsDistinct { left, right, negated: true } => {
                return self.grouped(|this| {
                    this.out.push_str("NOT ");
                    this.binary("IS DISTINCT FROM", left, right)
                });
            }
            _ => return Ok(()), // the caller passes only tests
        };
        self.grouped(|this| {
            this.operand(operand, Around::Other)?;
            this.out.push_str(&word);
            Ok(())
        })
    }

    fn array(&mut self, element: &DataType, items: &[Expr]) -> Result<(), SqlError> {
        self.out.push_str("ARRAY[");
        self.items(items)?;
        self.out.push(']');
        if items.is_empty() {
            self.out.push_str(&format!("::{}[]", self.spelling.type_name(element)));
        }
        Ok(())
    }

    /// Prints the value before a subscript. A call or a cast is not valid there without parentheses.
    fn subscripted(&mut self, value: &Expr) -> Result<(), SqlError> {
        match value {
            Expr::Column(_) => self.put(value),
            _ => self.listed("", std::slice::from_ref(value)),
        }
    }

    fn bracketed(&mut self, bounds: &[Option<&Expr>]) -> Result<(), SqlError> {
        if let Some(Some(Expr::Array { items, .. })) = bounds.first() {
            for at in 0..items.len() {
                let own: Vec<_> = bounds
                    .iter()
                    .map(|bound| bound.and_then(|all| all.children().get(at).copied()))
                    .collect();
                self.bracketed(&own)?;
            }
            return Ok(());
        }
        self.out.push('[');
        for (at, bound) in bounds.iter().enumerate() {
            self.out.push_str(if 0 < at { ":" } else { "" });
            if let Some(bound) = bound {
                self.put(bound)?;
            }
        }
        self.out.push(']');
        Ok(())
    }
}
