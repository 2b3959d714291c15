//! Binds literals.

use super::binder::Typed;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::Literal;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::numeric::Numeric;

/// Returns the value of a literal. An integer has the first type that can hold it: int4, int8 or numeric.
/// Strings and NULL have no type yet.
pub(super) fn literal(literal: &Literal, position: u32) -> Result<Typed, SqlError> {
    let (datum, ty) = match literal {
        Literal::Null => (Datum::Null, DataType::Unknown),
        Literal::Bool(value) => (Datum::Bool(*value), DataType::Bool),
        Literal::String(text) => {
            // The literal of a view is not in the text of the statement, but each plan has a copy.
            budget::cover_text(text.len());
            budget::build(text.len());
            (Datum::text(text), DataType::Unknown)
        }
        Literal::Number(digits) => return number(digits, position),
    };
    Ok(Typed::new(Expr::Const(datum, ty.clone()), ty, position))
}

fn number(digits: &str, position: u32) -> Result<Typed, SqlError> {
    let (datum, ty) = if let Ok(small) = digits.parse::<i32>() {
        (Datum::Int4(small), DataType::Int4)
    } else if let Ok(large) = digits.parse::<i64>() {
        (Datum::Int8(large), DataType::Int8)
    } else {
        let numeric = Numeric::parse(digits).map_err(|error| error.at(position))?;
        (Datum::Numeric(numeric), DataType::NUMERIC)
    };
    Ok(Typed::new(Expr::Const(datum, ty.clone()), ty, position))
}
