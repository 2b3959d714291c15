//! Parses LIKE in CREATE TABLE.

use crate::ast::{LikePart, TableLike};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

const ALL: &[LikePart] = &[
    LikePart::Comments,
    LikePart::Constraints,
    LikePart::Defaults,
    LikePart::Generated,
    LikePart::Identity,
    LikePart::Indexes,
    LikePart::Storage,
    LikePart::Compression,
    LikePart::Statistics,
];

/// Parses `LIKE table [INCLUDING | EXCLUDING …]`. `before` columns of the statement come before it.
pub(super) fn like(cursor: &mut Cursor, before: usize) -> Result<TableLike, SqlError> {
    cursor.expect("like")?;
    let source = cursor.object_name()?;
    let mut including: Vec<LikePart> = Vec::new();
    loop {
        let adds = cursor.eat("including");
        if !adds && !cursor.eat("excluding") {
            return Ok(TableLike { source, before, including });
        }
        let parts: &[LikePart] = match cursor.peek_word().as_deref() {
            Some("all") => ALL,
            Some("comments") => &[LikePart::Comments],
            Some("constraints") => &[LikePart::Constraints],
            Some("defaults") => &[LikePart::Defaults],
            Some("generated") => &[LikePart::Generated],
            Some("identity") => &[LikePart::Identity],
            Some("indexes") => &[LikePart::Indexes],
            Some("storage") => &[LikePart::Storage],
            Some("compression") => &[LikePart::Compression],
            Some("statistics") => &[LikePart::Statistics],
            _ => return Err(cursor.unexpected()),
        };
        cursor.skip(1);
        including.retain(|part| !parts.contains(part));
        if adds {
            including.extend(parts);
        }
    }
}
