//! Checks literals that are converted when the statement runs, and binds casts to intervals with fields.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ExprKind, INTERVAL_FIELDS, Literal, TypeName};
use shardforge_value::codec::style::IntervalFormat;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, cast, const_fold};
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::{Zone, parse_interval_as};

use super::binder::{Binder, Typed};
use super::resolution::NameResolver;
use super::types::restricted;

impl Binder<'_> {
    /// Fails with the position of a literal whose conversion will fail. Errors that depend on the catalog or the time occur later.
    pub(super) fn check_literal(&self, value: &Typed) -> Result<(), SqlError> {
        let Expr::Cast { expr, from: from @ DataType::Unknown, to, explicit } = &value.expr else {
            return Ok(());
        };
        let (Expr::Const(text, _), Some(style)) = (&**expr, self.names.style()) else {
            return Ok(());
        };
        let zone = Zone::utc();
        let context = EvalContext { style, ..EvalContext::new(&zone) };
        let Err(error) = cast(text, from, to, *explicit, &context) else { return Ok(()) };
        let (expr, from) = (expr.clone(), DataType::Text);
        // The order of the bounds of a range can depend on the time and on its zone.
        let is_certain = Expr::Cast { expr, from, to: to.clone(), explicit: true }.is_lasting()
            || error.state.as_str().starts_with("22") && error.state != sqlstate::DATA_EXCEPTION;
        if is_certain { Err(located(error, text, to, value.position, &context)) } else { Ok(()) }
    }

    /// Binds a cast to a type such as `INTERVAL DAY TO HOUR`. Returns `None` for other types.
    pub(super) fn interval_cast(
        &mut self,
        operand: &ast::Expr,
        ty: &TypeName,
        position: u32,
    ) -> Result<Option<Typed>, SqlError> {
        let field = |at: i64| INTERVAL_FIELDS.get(at as usize).copied();
        let (&[digits, first, last], "interval", false) =
            (&ty.modifiers[..], &*ty.name.name().text, ty.array)
        else {
            return Ok(None);
        };
        let (Some(first), Some(last)) = (field(first), field(last)) else { return Ok(None) };
        let plain = TypeName { modifiers: vec![digits], ..ty.clone() };
        let constant = |value: Datum, ty| Typed::new(Expr::constant(value), ty, position);
        let mut value = if let ExprKind::Literal(Literal::String(text)) = &operand.kind {
            let read = |format| {
                let value = parse_interval_as(text, format, Some([first, last]));
                value.map(Datum::Interval).map_err(|error| error.at(operand.position))
            };
            let style = self.names.style().filter(|_| !self.resolver.is_stored());
            let value = read(style.unwrap_or_default().interval)?;
            if matches!(self.resolver, NameResolver::New { .. })
                && value != read(IntervalFormat::Postgres)?
            {
                return Err(SqlError::unsupported(
                    "a stored interval with fields whose sign depends on IntervalStyle",
                )
                .at(position));
            }
            constant(value, DataType::Interval)
        } else {
            self.cast(operand, &plain, position)?
        };
        if last != "second" {
            value = self.built_in_call(
                "date_trunc",
                vec![constant(Datum::text(last), DataType::Text), value],
                position,
            )?;
        }
        let expr = restricted(value.expr, &value.ty, self.type_rules(&plain));
        Ok(Some(Typed {
            expr: const_fold(expr, &EvalContext::new(&Zone::utc())),
            rules: Default::default(),
            ..value
        }))
    }
}

/// Gives the error of a conversion the position of its literal, unless only the modifier of the type causes it.
pub(super) fn located(
    error: SqlError,
    text: &Datum,
    to: &DataType,
    position: u32,
    context: &EvalContext<'_>,
) -> SqlError {
    let is_valid = to.typmod() != -1
        && cast(text, &DataType::Unknown, &to.without_modifier(), true, context).is_ok();
    if is_valid { error } else { error.at(position) }
}
