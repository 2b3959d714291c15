//! Names of objects and types.

use std::fmt;

/// Maximum length of a name in bytes: PostgreSQL's `NAMEDATALEN` - 1. Longer names are truncated.
pub(super) const NAME_BYTES_MAX: usize = 63;

/// One identifier.
#[derive(Clone, Debug, Eq)]
pub struct Name {
    /// The name, folded to lower case unless it was quoted. At most `NAME_BYTES_MAX` bytes.
    pub text: String,
    /// Position in the query string.
    pub position: u32,
}

impl Name {
    /// Creates a name from its text. Folds it to lower case unless it is `quoted`, and truncates it to
    /// `NAME_BYTES_MAX` bytes.
    pub fn new(text: &str, quoted: bool, position: u32) -> Self {
        let mut text = if quoted { text.to_owned() } else { text.to_ascii_lowercase() };
        if NAME_BYTES_MAX < text.len() {
            let end = (0..=NAME_BYTES_MAX).rev().find(|at| text.is_char_boundary(*at));
            text.truncate(end.unwrap_or(0));
        }
        Self { text, position }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A possibly qualified name: `table`, `schema.table`, `database.schema.table`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ObjectName {
    /// One to three parts, ending with the object's own name.
    pub parts: Vec<Name>,
}

impl ObjectName {
    /// Returns the last part, which is the object's own name.
    ///
    /// # Panics
    ///
    /// If there is no part. The parser never creates such a name.
    pub fn name(&self) -> &Name {
        assert!(!self.parts.is_empty(), "a name without a part");
        &self.parts[self.parts.len() - 1]
    }

    /// Returns the schema, if the name has one.
    pub fn schema(&self) -> Option<&Name> {
        self.parts.len().checked_sub(2).and_then(|at| self.parts.get(at))
    }

    /// Returns the database, if the name has one.
    pub fn database(&self) -> Option<&Name> {
        self.parts.len().checked_sub(3).and_then(|at| self.parts.get(at))
    }

    /// Returns the position of the first part.
    pub fn position(&self) -> u32 {
        self.parts.first().map_or(0, |part| part.position)
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, part) in self.parts.iter().enumerate() {
            if 0 < at {
                f.write_str(".")?;
            }
            f.write_str(&part.text)?;
        }
        Ok(())
    }
}

/// A type name such as `numeric(10,2)`, `timestamp with time zone` or `int[]`.
#[derive(Clone, Debug, Eq)]
pub struct TypeName {
    /// PostgreSQL's internal name of the type: `int4`, `float8`, `bpchar`, `timestamptz`. `serial`,
    /// `bigserial` and `smallserial` are kept.
    pub name: ObjectName,
    /// Numbers in parentheses: a length, or precision and scale.
    pub modifiers: Vec<i64>,
    /// Whether it is an array of that type.
    pub array: bool,
    /// Position in the query string.
    pub position: u32,
}

/// The fields of an interval. A type with fields has three modifiers: the digits of its seconds or -1, and the positions of its first and last field.
pub const INTERVAL_FIELDS: [&str; 6] = ["year", "month", "day", "hour", "minute", "second"];
