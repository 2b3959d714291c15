//! Converts Arrow batches to the binary rows of a load.

use arrow_array::{RecordBatch, new_empty_array};
use arrow_schema::Schema;
use bytes::BufMut;
use shardforge_core::api::bulk::binary_header;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::limit;
use shardforge_core::sql::protocol::FieldDescription;
use shardforge_core::value::types::DataType;

use crate::value::ValueWriter;
use crate::{malformed, placed};

/// Writes the rows of one batch after the other, in steps.
pub struct RowEncoder {
    /// The name and the type of each column of the table. A type that a user has defined is `Unknown`.
    targets: Vec<(String, DataType)>,
    writers: Vec<ValueWriter>,
    /// The rows of the batch that are not written yet.
    left: std::ops::Range<usize>,
    rows: u64,
}

impl RowEncoder {
    /// Creates an encoder for a stream and the columns of its load. Appends the header to `out`.
    ///
    /// # Errors
    ///
    /// 42804 if a column cannot take the type that the stream has for it.
    pub fn new(
        schema: &Schema,
        columns: &[FieldDescription],
        out: &mut Vec<u8>,
    ) -> Result<Self, SqlError> {
        let targets = columns.iter().map(|column| {
            let ty = DataType::from_oid(column.type_oid, column.type_modifier);
            (column.name.clone(), ty.unwrap_or(DataType::Unknown))
        });
        let mut encoder =
            Self { targets: targets.collect(), writers: Vec::new(), left: 0..0, rows: 0 };
        let empty =
            Vec::from_iter(schema.fields().iter().map(|field| new_empty_array(field.data_type())));
        encoder.choose_writers(&empty)?;
        out.extend(binary_header(&Vec::from_iter(
            encoder.writers.iter().map(|writer| writer.is_text),
        )));
        Ok(encoder)
    }

    /// Begins the next batch. It must have the schema of the stream.
    ///
    /// # Errors
    ///
    /// As [`Self::new`].
    pub fn begin(&mut self, batch: &RecordBatch) -> Result<(), SqlError> {
        self.left = 0..batch.num_rows();
        self.choose_writers(batch.columns())
    }

    fn choose_writers(&mut self, arrays: &[arrow_array::ArrayRef]) -> Result<(), SqlError> {
        if arrays.len() != self.targets.len() {
            return Err(malformed("the stream and the load have different numbers of columns"));
        }
        let writers = arrays.iter().zip(&self.targets).map(|(array, (name, ty))| {
            ValueWriter::new(array.as_ref(), ty).ok_or_else(|| {
                let message =
                    format!("column \"{name}\" cannot take Arrow's type {}", array.data_type());
                SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
                    .hint("Send the values as strings.")
            })
        });
        self.writers = writers.collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Appends rows until `out` has `bytes` bytes. Returns whether the batch has ended, and frees it then.
    ///
    /// # Errors
    ///
    /// 22003 for a value outside of the range of its column, and 54000 for a row that is too long. The detail names the place.
    pub fn write(&mut self, out: &mut Vec<u8>, bytes: usize) -> Result<bool, SqlError> {
        while out.len() < bytes {
            let Some(row) = self.left.next() else {
                self.writers.clear();
                return Ok(true);
            };
            self.rows += 1;
            let end_max = out.len() + limit::CLIENT_MESSAGE_BYTES_MAX;
            out.put_u16(self.writers.len() as u16);
            for (writer, (name, ty)) in self.writers.iter().zip(&self.targets) {
                let (state, message) = match writer.write(row, out) {
                    Some(()) if out.len() <= end_max => continue,
                    Some(()) => (sqlstate::PROGRAM_LIMIT_EXCEEDED, "a row is too long".to_owned()),
                    None => (
                        sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                        format!("a value does not fit into type {ty}"),
                    ),
                };
                return Err(placed(SqlError::new(state, message), self.rows, name));
            }
        }
        Ok(false)
    }
}
