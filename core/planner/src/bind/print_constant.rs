//! Prints constants, as `get_const_expr` of PostgreSQL 15 does.

use super::deparse::{Spelling, quoted};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

impl Spelling<'_> {
    /// Returns the text of a constant. With `pretty` a cast has no parentheses.
    pub(super) fn constant(self, value: &Datum, ty: &DataType, pretty: bool) -> String {
        let text = || value.to_text(ty, &self.options);
        let typed = |text: &str, ty: &DataType| format!("{}::{}", quoted(text), self.type_name(ty));
        let (open, close) = if pretty { ("", "") } else { ("(", ")") };
        let casted =
            |text: &str, ty: &DataType| format!("{open}{text}{close}::{}", self.type_name(ty));
        match (value, ty) {
            (Datum::Null, _) => format!("NULL::{}", self.type_name(ty)),
            (Datum::Bool(value), _) => value.to_string(),
            (Datum::Int4(value), DataType::Int4) => integer(i64::from(*value)),
            // The binder has computed the cast of an integer literal.
            (Datum::Int2(_) | Datum::Int8(_), _) => {
                let value = value.as_i64().unwrap_or(0);
                match i32::try_from(value) {
                    Ok(_) => casted(&integer(value), ty),
                    Err(_) => typed(&value.to_string(), ty),
                }
            }
            (Datum::Oid(value @ ..0x8000_0000), DataType::Oid) => casted(&value.to_string(), ty),
            (Datum::Numeric(_), DataType::Numeric { .. }) => {
                let text = text();
                match text.parse::<i32>() {
                    Ok(value) => casted(&integer(i64::from(value)), ty),
                    Err(_) if text.starts_with(|c: char| c.is_ascii_digit()) => text,
                    Err(_) => typed(&text, ty),
                }
            }
            (Datum::Float4(_) | Datum::Float8(_), _) => {
                let text = text();
                let is_plain = text.chars().all(|c| c.is_ascii_digit() || c == '.');
                if is_plain { casted(&text, ty) } else { typed(&text, ty) }
            }
            _ => typed(&text(), ty), // a string with its type
        }
    }
}

fn integer(value: i64) -> String {
    if value < 0 { format!("'{value}'::integer") } else { value.to_string() }
}
