//! Writes and removes the large values of rows.

use super::TableWriter;
use crate::row_id::OldRow;
use bytes::Bytes;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_kv::txn::types::Found;
use shardforge_kv::txn::types::WriteKind;
use shardforge_sql::store::table_access::corrupted;
use shardforge_value::codec::{LARGE_BYTES, LargeField, LargeReference};
use shardforge_value::datum::Datum;

impl TableWriter<'_> {
    /// Writes the large values of an encoded row, and returns the row with references in their place.
    #[inline]
    pub(super) fn put_large(
        &mut self,
        key: &Key,
        hash: u16,
        row: Bytes,
    ) -> Result<Bytes, SqlError> {
        if row.len() <= LARGE_BYTES {
            return Ok(row);
        }
        let mut values = Vec::new();
        let rest = self.access.decoder.replace_large(&row, |at, field| match field {
            LargeField::Value(bytes) if LARGE_BYTES < bytes.len() => {
                values.push((at, row.slice_ref(bytes)));
                LargeField::Reference(LargeReference::of(bytes))
            }
            LargeField::Value(_) | LargeField::Reference(_) => field,
        });
        for (at, value) in values {
            let (index_ref, key) = self.access.large_key(at, key);
            if self.is_bulk {
                self.bulk_put(0, index_ref.index, key, hash, value)?;
            } else {
                self.push(index_ref, hash, key, WriteKind::Put(value), None, self.tags[0]);
            }
        }
        rest.map(Bytes::from).map_err(corrupted)
    }

    /// Removes the large values of a row, except those to which its `new` form still refers.
    #[inline]
    pub(super) fn remove_large(&mut self, old: &OldRow, new: &[Datum]) -> Result<(), SqlError> {
        for (at, value) in old.values.iter().enumerate() {
            let ty = &self.access.descriptor.columns[at].ty;
            let is_reference = |value| LargeReference::in_column(value, ty).is_some();
            // A value takes more memory than its stored form. The deletion of a key that does not exist has no effect.
            if ty.may_be_large()
                && (is_reference(value) || LARGE_BYTES < value.size_bytes())
                && !new.get(at).is_some_and(is_reference)
            {
                let (index_ref, key) = self.access.large_key(at, &old.key);
                self.push(
                    index_ref,
                    self.access.hash_of(&old.values, &old.key)?,
                    key,
                    WriteKind::Delete,
                    None,
                    self.tags[0],
                );
            }
        }
        Ok(())
    }

    /// Whether a stored row has the values of an old one, in which some large values may be references.
    pub(super) async fn has_values(
        &self,
        now: Option<Found>,
        old: &OldRow,
    ) -> Result<bool, SqlError> {
        let Some(mut now) = now else { return Ok(false) };
        let needed = Vec::from_iter(
            old.values
                .iter()
                .zip(&self.access.descriptor.columns)
                .map(|(value, column)| LargeReference::in_column(value, &column.ty).is_none()),
        );
        crate::large::restore_one(
            &self.access,
            &mut now,
            (&needed, CommandNumber::NEWEST),
            self.context,
        )
        .await?;
        Ok(self.access.decode_lazily(&now.row)? == old.values)
    }
}
