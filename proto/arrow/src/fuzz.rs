//! The function of the fuzz target, which an ordinary test calls, too.

use shardforge_core::base::error::SqlError;
use shardforge_core::sql::protocol::FieldDescription;

use crate::{BatchReader, RowEncoder};

/// The types of the columns that are tried: `smallint`, `real`, `date`, `time`, `interval`, `bytea` and `text`.
const TYPE_OIDS: [u32; 7] = [21, 700, 1082, 1083, 1186, 17, 25];
const BYTES_MAX: usize = 1 << 16;

/// Converts a stream to rows. Neither the rows nor the error depend on where the stream is split.
pub fn load(data: &[u8]) {
    assert_eq!(rows(data, data.len().max(1)), rows(data, 7), "the pieces change the result");
}

/// Returns the first rows of each column of each batch, for each type that takes the column.
fn rows(data: &[u8], piece_bytes: usize) -> Result<Vec<u8>, SqlError> {
    let mut reader = BatchReader::new(BYTES_MAX);
    let mut out = Vec::new();
    for piece in data.chunks(piece_bytes) {
        reader.push(piece);
        while let Some(batch) = reader.next_batch()? {
            let single = (0..batch.num_columns()).filter_map(|at| batch.project(&[at]).ok());
            for (batch, type_oid) in
                single.flat_map(|projected| TYPE_OIDS.map(|oid| (projected.clone(), oid)))
            {
                let column = FieldDescription {
                    name: String::new(),
                    table_oid: 0,
                    column: 0,
                    type_oid,
                    type_len: -1,
                    type_modifier: -1,
                    format: 1,
                };
                let Ok(mut encoder) = RowEncoder::new(&batch.schema(), &[column], &mut out) else {
                    continue;
                };
                encoder.begin(&batch)?;
                let bytes = out.len() + 1_024;
                let is_written = encoder.write(&mut out, bytes).is_ok();
                out.push(u8::from(is_written));
            }
        }
    }
    reader.finish().map(|()| out)
}
