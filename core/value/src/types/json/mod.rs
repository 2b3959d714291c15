//! JSON values. `json` keeps its original text, and `jsonb` is stored as the text that PostgreSQL prints.
//!
//! A `jsonb` datum is [`crate::datum::Datum::Json`] in canonical form. Objects have no duplicate keys,
//! keys are ordered by length and then by bytes, and one blank follows each colon and comma. Equal values
//! have equal text, except for trailing zeros of numbers.
//!
//! Most functions scan the text and copy parts of it. Only a few, such as containment, build a tree, which
//! borrows from the text. A tree of owned values would take fifty times the memory of a text such as
//! `[1,1,1]`.

mod canon;
mod diagnosis;
mod edit;
pub(crate) mod path;
pub(crate) mod path_text;
mod scan;
mod tree;

#[cfg(test)]
mod tests;

pub use canon::{canonical, hash};
pub(crate) use canon::{string_len, without_zeros};
pub(crate) use diagnosis::escape_error;
pub use edit::{Change, Entries, check_path, follow, pretty, without_nulls};
pub use scan::{JsonKind, JsonLiteral, OwnedParts, Parts, check, kind, parts, quote, scalar_text};
pub use tree::{Json, compare, parse};
