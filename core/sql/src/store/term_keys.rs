//! The entries of inverted indexes.
//!
//! ```text
//! table id · index id · position of the key · head of the term · its position · key columns of the row  ->  key columns of the row
//! ```

use super::table_access::{IndexEntry, PREFIX_BYTES, TableAccess, checked};
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::Route;
use shardforge_value::codec::{encode_key_column, hash16};
use shardforge_value::datum::Datum;
use shardforge_value::inverted::Term;

impl TableAccess {
    /// Returns the start of all keys with a term, and their hash.
    fn term_prefix(&self, index: IndexId, key: usize, term: &Term) -> (Vec<u8>, u16) {
        let mut prefix = self.prefix(index);
        let head = Datum::Bytea(term.head.clone().into());
        prefix.push(key as u8);
        encode_key_column(&mut prefix, &head, false);
        prefix.extend(term.position.to_be_bytes());
        (prefix, hash16(&[head]))
    }

    /// Returns the entry of a row for one term of the key at a position in an index.
    pub fn term_entry(
        &self,
        index: IndexId,
        key: usize,
        term: &Term,
        row_key: &Key,
    ) -> Result<IndexEntry, SqlError> {
        let (mut key, hash) = self.term_prefix(index, key, term);
        let row = row_key.0.slice(PREFIX_BYTES..);
        key.extend_from_slice(&row);
        Ok(IndexEntry { key: checked(key, "index row")?, hash, row })
    }

    /// Returns the entries of the terms from `first` to `last`.
    pub fn term_span(
        &self,
        index: IndexId,
        key: usize,
        first: &Term,
        last: &Term,
    ) -> (Span, Route) {
        let (start, hash) = self.term_prefix(index, key, first);
        let (end, _) = self.term_prefix(index, key, last);
        (
            Span { start: start.into(), end: Span::prefix(end.into()).end },
            if first.head == last.head { Route::Hash(hash) } else { Route::All },
        )
    }
}
