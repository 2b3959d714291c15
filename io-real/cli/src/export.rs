//! The command `export`.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{IntervalMonthDayNano, IntervalMonthDayNanoType};
use arrow_array::{ArrayRef, RecordBatch, StringArray};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::FileWriter;
use arrow_schema::{ArrowError, SchemaRef};
use clap::Args;
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;
use shardforge_client::v1;
use shardforge_core::api::program_sql::with_catalog_names;
use shardforge_core::value::codec::text::RenderOptions;
use shardforge_core::value::datum::Datum;
use shardforge_core::value::types::DataType;
use shardforge_core::value::types::datetime::Zone;
use shardforge_core::value::types::interval::Interval;

use crate::transfer::{Api, FileFormat, Node, Transfer, progress};
use shardforge_io_real::security::Fallible;

/// Returns the query for the columns of a table that COPY takes.
const QUERY_OF_TABLE: &str = "SELECT format('SELECT %s FROM %s', string_agg(quote_ident(attname), ', ' ORDER BY attnum), \
    $1::text::regclass::text) FROM pg_attribute \
    WHERE attrelid = $1::text::regclass AND 0 < attnum AND NOT attisdropped AND attgenerated = ''";
/// A row group of Parquet stays in memory until it has this size.
const GROUP_BYTES: usize = 64 << 20;

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// The file to write. It is replaced only after all rows have arrived
    file: PathBuf,
    /// The table or view, as in SQL
    #[arg(long, required_unless_present = "query", conflicts_with = "query")]
    table: Option<String>,
    /// The query
    #[arg(long, value_name = "SQL")]
    query: Option<String>,
    /// The format [default: that of the file's extension]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    #[command(flatten)]
    node: Node,
}

impl Export {
    pub(crate) fn run(self) -> Fallible<String> {
        let format = FileFormat::of(self.format, &self.file)?;
        self.node.with_api(|api| self.export(format, api))
    }

    fn export(&self, format: FileFormat, api: &Api<'_>) -> Fallible<String> {
        let name = self.file.display();
        let existing = fs::symlink_metadata(&self.file).ok();
        if existing.as_ref().is_some_and(|metadata| !metadata.is_file()) {
            return Err(format!(
                "cannot replace {name}: it is no regular file; choose another path"
            )
            .into());
        }
        let sql = self.sql(api)?;
        let csv = format == FileFormat::Csv;
        let mut partial = self.file.clone().into_os_string();
        partial.push(format!(".{}.partial", std::process::id()));
        let file = File::create_new(&partial)
            .map_err(|error| format!("cannot write {name}: {error}; choose another path"))?;
        let complete = || -> Fallible<u64> {
            existing.map_or(Ok(()), |metadata| file.set_permissions(metadata.permissions()))?;
            let mut source = api.call(v1::BulkRequest { sql, csv, ..Default::default() })?;
            write(&mut source, format, &file)?;
            let rows = source.exported()?;
            file.sync_all()?;
            fs::rename(&partial, &self.file)?;
            Ok(rows)
        };
        // If the removal fails too, the name shows that the file is partial.
        let rows = complete().inspect_err(|_| drop(fs::remove_file(&partial)))?;
        Ok(format!("exported {rows} rows to {name}"))
    }

    fn sql(&self, api: &Api<'_>) -> Fallible<String> {
        let Some(table) = &self.table else { return Ok(self.query.clone().unwrap_or_default()) };
        let sql = with_catalog_names(QUERY_OF_TABLE);
        let parameters = vec![table.as_str().into()];
        let answer = api.call(v1::BulkRequest { sql, parameters, ..Default::default() })?;
        let batch = StreamReader::try_new(answer, None)?.next().transpose()?;
        let text = batch
            .as_ref()
            .and_then(|batch| batch.columns().first()?.as_string_opt::<i32>()?.iter().next()?);
        Ok(text.ok_or("the node has not described the table")?.to_owned())
    }
}

fn write(source: &mut Transfer<'_>, format: FileFormat, file: &File) -> Fallible<()> {
    let mut out = BufWriter::with_capacity(1 << 20, file);
    let bar = progress(None, matches!(format, FileFormat::Parquet | FileFormat::Arrow))?;
    let counted = |batch: Result<RecordBatch, ArrowError>| {
        batch.inspect(|batch| bar.inc(batch.num_rows() as u64))
    };
    match format {
        FileFormat::Csv | FileFormat::Arrows => _ = io::copy(&mut bar.wrap_read(source), &mut out)?,
        FileFormat::Arrow => {
            let batches = StreamReader::try_new(source, None)?;
            let mut writer = FileWriter::try_new(&mut out, &batches.schema())?;
            batches.map(counted).try_for_each(|batch| writer.write(&batch?))?;
            writer.finish()?;
        }
        FileFormat::Parquet => {
            let batches = StreamReader::try_new(source, None)?;
            write_parquet(batches.schema(), batches.map(counted), &mut out)?;
        }
    }
    Ok(out.flush()?)
}

fn write_parquet(
    schema: SchemaRef,
    batches: impl Iterator<Item = Result<RecordBatch, ArrowError>>,
    out: impl Write + Send,
) -> Fallible<()> {
    let schema = without_intervals(&RecordBatch::new_empty(schema))?.schema();
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(out, schema, Some(properties))?;
    for batch in batches {
        writer.write(&without_intervals(&batch?)?)?;
        if GROUP_BYTES <= writer.memory_size() {
            writer.flush()?;
        }
    }
    Ok(writer.close().map(drop)?)
}

/// Replaces intervals by their text. Those of Parquet have neither a sign nor microseconds.
fn without_intervals(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let zone = Zone::utc();
    let text = |arrow_interval: IntervalMonthDayNano| {
        let interval = Interval {
            months: arrow_interval.months,
            days: arrow_interval.days,
            micros: arrow_interval.nanoseconds / 1_000,
        };
        Datum::Interval(interval).to_brief_text(&DataType::Interval, &RenderOptions::new(&zone))
    };
    let mut fields = batch.schema().fields().to_vec();
    let mut arrays = batch.columns().to_vec();
    for (field, array) in fields.iter_mut().zip(&mut arrays) {
        if let Some(intervals) = array.as_primitive_opt::<IntervalMonthDayNanoType>() {
            *array = Arc::new(StringArray::from_iter(
                intervals.iter().map(|interval| interval.map(text)),
            )) as ArrayRef;
            *field = Arc::new((**field).clone().with_data_type(arrow_schema::DataType::Utf8));
        }
    }
    RecordBatch::try_new(Arc::new(arrow_schema::Schema::new(fields)), arrays)
}
