//! Reads Parquet files with Arrow types that keep their values and bound their memory.

use std::fs::File;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder,
};
use parquet::basic::Type as PhysicalType;
use parquet::errors::ParquetError;

const BATCH_ROWS: usize = 8_192;

/// Returns the batches of a file and its number of rows.
pub(crate) fn open(file: File) -> Result<(ParquetRecordBatchReader, u64), ParquetError> {
    let found = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new())?;
    let leaves = found.parquet_schema();
    let mut is_int96 = vec![false; found.schema().fields().len()];
    for (leaf, column) in leaves.columns().iter().enumerate() {
        if let Some(is_int96) = is_int96.get_mut(leaves.get_column_root_idx(leaf)) {
            *is_int96 = column.physical_type() == PhysicalType::INT96;
        }
    }
    let fields = found.schema().fields().iter().zip(is_int96);
    let fields = fields.map(|(field, is_int96)| match field.data_type() {
        // Spark and Hive write INT96. In nanoseconds, years before 1678 and after 2261 would wrap around.
        DataType::Timestamp(_, zone) if is_int96 => {
            retyped(field, DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))
        }
        DataType::Dictionary(..) if is_int96 => {
            retyped(field, DataType::Timestamp(TimeUnit::Microsecond, None))
        }
        // Views share the values of the file's dictionary. Other arrays hold a copy for each row.
        DataType::Utf8 | DataType::LargeUtf8 => retyped(field, DataType::Utf8View),
        DataType::Binary | DataType::LargeBinary => retyped(field, DataType::BinaryView),
        _ => Arc::clone(field), // the library's choice
    });
    let schema = Arc::new(Schema::new(Vec::from_iter(fields)));
    let options = ArrowReaderOptions::new().with_schema(schema);
    let chosen = ArrowReaderMetadata::try_new(Arc::clone(found.metadata()), options)?;
    let rows = chosen.metadata().file_metadata().num_rows().unsigned_abs();
    let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, chosen);
    Ok((builder.with_batch_size(BATCH_ROWS).build()?, rows))
}

fn retyped(field: &Field, ty: DataType) -> FieldRef {
    Arc::new(field.clone().with_data_type(ty))
}
