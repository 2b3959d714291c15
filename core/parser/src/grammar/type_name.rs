//! Parses type names, and converts SQL's names to PostgreSQL's internal ones.

use sqlparser::tokenizer::Token;

use crate::ast::{INTERVAL_FIELDS, Name, ObjectName, TypeName};
use crate::cursor::Cursor;

use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;

impl Cursor<'_, '_> {
    /// Reads a type name.
    pub(crate) fn type_name(&mut self) -> Result<TypeName, SqlError> {
        self.refuse(&["SETOF"])?;
        let is_qualified = self.peek_at(1) == Some(&Token::Period);
        let position = self.position();
        let word = self.peek_word().filter(|_| !is_qualified).unwrap_or_default();
        let (name, mut modifiers) = match standard(self, &word)? {
            Some((text, modifiers)) => {
                (ObjectName { parts: vec![Name { text, position }] }, modifiers)
            }
            None => (self.function_name()?, modifiers(self)?),
        };
        if word == "interval" && modifiers.is_empty() {
            modifiers = interval_fields(self)?;
        }
        // As in PostgreSQL, the number of dimensions is not part of the type.
        let mut array = self.eat("array");
        while self.eat_token(&Token::LBracket) {
            if let Some(Token::Number(..)) = self.peek() {
                self.integer()?;
            }
            self.expect_token(&Token::RBracket)?;
            array = true;
        }
        Ok(TypeName { name, modifiers, array, position })
    }
}

/// Reads fields such as `DAY TO SECOND(3)` if they are next. Returns the modifiers that [`INTERVAL_FIELDS`] describes.
pub(super) fn interval_fields(cursor: &mut Cursor) -> Result<Vec<i64>, SqlError> {
    let Some(first) = INTERVAL_FIELDS.iter().position(|field| cursor.eat(field)) else {
        return Ok(Vec::new());
    };
    // Years and months cannot be combined with the smaller fields.
    let mut later = first + 1..if first < 2 { 2 } else { INTERVAL_FIELDS.len() };
    let last = match !later.is_empty() && cursor.eat("to") {
        true => {
            later.find(|at| cursor.eat(INTERVAL_FIELDS[*at])).ok_or_else(|| cursor.unexpected())?
        }
        false => first,
    };
    let has_digits = cursor.peek_is_open() && INTERVAL_FIELDS[last] == "second";
    let digits = if has_digits { cursor.enclosed(Cursor::integer)? } else { -1 };
    Ok(vec![digits, first as i64, last as i64])
}

/// Reads `(integers)` if it is next.
pub(super) fn modifiers(cursor: &mut Cursor) -> Result<Vec<i64>, SqlError> {
    if cursor.peek_is_open() { cursor.parens(Cursor::integer) } else { Ok(Vec::new()) }
}

/// Reads a type name with a syntax of its own, such as `double precision`. Returns `None` and reads nothing
/// if it is another name.
fn standard(cursor: &mut Cursor, word: &str) -> Result<Option<(String, Vec<i64>)>, SqlError> {
    let plain = |name: &str, modifiers: Vec<i64>| Ok(Some((name.to_owned(), modifiers)));

    // These names are plain synonyms without modifiers.
    let short = match word {
        "int" | "integer" => "int4",
        "smallint" => "int2",
        "bigint" => "int8",
        "real" => "float4",
        "boolean" => "bool",
        "serial2" => "smallserial",
        "serial4" => "serial",
        "serial8" => "bigserial",
        _ => "",
    };
    if !short.is_empty() {
        cursor.skip(1);
        return plain(short, Vec::new());
    }
    match word {
        "double" if cursor.eat_all(&["double", "precision"]) => plain("float8", Vec::new()),
        "national" if matches!(cursor.keyword_at(1), "char" | "character") => {
            cursor.skip(1);
            standard(cursor, "nchar")
        }
        "float" => {
            cursor.skip(1);
            float(cursor)
        }
        "decimal" | "dec" | "numeric" => {
            cursor.skip(1);
            let modifiers = modifiers(cursor)?;
            plain("numeric", modifiers)
        }
        "varchar" => {
            cursor.skip(1);
            let modifiers = modifiers(cursor)?;
            plain("varchar", modifiers)
        }
        "char" | "character" | "nchar" | "bit" => {
            cursor.skip(1);
            let [fixed, varying] =
                if word == "bit" { ["bit", "varbit"] } else { ["bpchar", "varchar"] };
            let name = if cursor.eat("varying") { varying } else { fixed };
            let mut modifiers = modifiers(cursor)?;
            // Without a length, `char` and `bit` have length 1.
            if name == fixed && modifiers.is_empty() {
                modifiers.push(1);
            }
            plain(name, modifiers)
        }
        "timestamp" | "time" => {
            cursor.skip(1);
            let modifiers = modifiers(cursor)?;
            let zoned = cursor.eat_all(&["with", "time", "zone"]);
            if !zoned {
                cursor.eat_all(&["without", "time", "zone"]);
            }
            plain(&format!("{word}{}", if zoned { "tz" } else { "" }), modifiers)
        }
        _ => Ok(None),
    }
}

/// Reads the rest of `float(n)`: up to 24 bits are float4, more are float8.
fn float(cursor: &mut Cursor) -> Result<Option<(String, Vec<i64>)>, SqlError> {
    let position = cursor.position();
    let name = match modifiers(cursor)?.first() {
        None => "float8",
        Some(1..=24) => "float4",
        Some(25..=53) => "float8",
        Some(bits) => {
            let bound = if *bits < 1 { "at least 1 bit" } else { "less than 54 bits" };
            let message = format!("precision for type float must be {bound}");
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message).at(position));
        }
    };
    Ok(Some((name.to_owned(), Vec::new())))
}
