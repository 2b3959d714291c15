//! Checks literals that are converted when the statement runs, and reads those of intervals with fields.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::codec::style::IntervalFormat;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, cast};
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;
use shardforge_value::types::record::TypeRules;

use super::binder::{Binder, Typed};
use super::resolution::NameResolver;
use crate::catalog::descriptor::ColumnDescriptor;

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
        // Try the conversion in UTC. Its error counts if the cast depends on neither time nor session, or is a specific one of class 22.
        let Err(error) = cast(text, from, to, *explicit, &context) else { return Ok(()) };
        let expr = expr.clone();
        let from = DataType::Text;
        // The order of the bounds of a range can depend on the time and on its zone.
        let is_certain = Expr::Cast { expr, from, to: to.clone(), explicit: true }.is_lasting()
            || error.state.as_str().starts_with("22") && error.state != sqlstate::DATA_EXCEPTION;
        if is_certain { Err(located(error, text, to, value.position, &context)) } else { Ok(()) }
    }

    /// Converts a literal with dates or times to a constant, if it must not follow the settings of the session.
    /// Returns other values as they are, also words such as `today`.
    pub(super) fn with_read_literal(&self, value: Typed) -> Typed {
        let (Some(zone), Some(style)) = (self.names.literal_zone(), self.names.style()) else {
            return value;
        };
        let Expr::Cast { expr, from: from @ DataType::Unknown, to, explicit } = &value.expr else {
            return value;
        };
        let (Expr::Const(text, _), false) = (&**expr, to.contains_names()) else { return value };
        let read = |transaction_time| {
            let context = EvalContext { style, transaction_time, ..EvalContext::new(zone) };
            cast(text, from, to, *explicit, &context).ok()
        };
        // The second time is half a year later, so it also has another offset.
        let Some(datum) = read(0).filter(|datum| read(1 << 44).as_ref() == Some(datum)) else {
            return value;
        };
        shardforge_base::budget::build(datum.size_bytes());
        Typed { expr: Expr::Const(datum, to.clone()), ..value }
    }

    /// Reads a string for a type such as `INTERVAL DAY TO HOUR`. Returns other values as they are.
    pub(super) fn with_interval_fields(
        &self,
        value: Typed,
        ty: &DataType,
        rules: TypeRules,
    ) -> Result<Typed, SqlError> {
        let (Expr::Const(Datum::Text(text), _), DataType::Unknown) = (&value.expr, &value.ty)
        else {
            return Ok(value);
        };
        let precision = rules.precision.or_else(|| self.names.scope()?.catalog.precision_of(rules));
        let read = |format| {
            precision
                .and_then(|precision| precision.read(ty, text, format))
                .transpose()
                .map_err(|error| error.at(value.position))
        };
        let style = self.names.style().filter(|_| !self.resolver.is_stored());
        let interval = read(style.unwrap_or_default().interval)?;
        if matches!(self.resolver, NameResolver::New { .. })
            && interval != read(IntervalFormat::Postgres)?
        {
            let what = "a stored interval with fields whose sign depends on IntervalStyle";
            return Err(SqlError::unsupported(what).at(value.position));
        }
        Ok(interval
            .map(|datum| Typed::new(Expr::constant(datum), ty.clone(), value.position))
            .unwrap_or(value))
    }

    /// As [`Self::assign`], for the column of a table.
    #[inline]
    pub(super) fn assign_column(
        &mut self,
        mut value: Typed,
        column: &ColumnDescriptor,
    ) -> Result<Expr, SqlError> {
        if let DataType::Interval = column.ty {
            value = self.with_interval_fields(value, &column.ty, column.rules)?;
        }
        self.assign(value, &column.ty, &column.name)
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
