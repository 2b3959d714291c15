//! The command `import`.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch, RecordBatchReader};
use arrow_ipc::reader::{FileReader, StreamReader};
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{ArrowError, DataType};
use clap::Args;
use indicatif::ProgressBar;
use shardforge_client::v1;

use crate::explain::unreadable;
use crate::transfer::{Api, FileFormat, Node, progress};
use shardforge_io_real::security::Fallible;

/// A larger batch is sent in parts, unless it has one row.
const BATCH_BYTES: usize = 1 << 20;
/// The libraries recurse over the schema of a file.
const STACK_BYTES: usize = 512 << 20;
const DAMAGED: &str = "it is damaged, or has another format";
const NO_END: &str = "the stream lacks its end marker";
/// pandas stores an index without a name in columns whose names begin so.
const PANDAS_INDEX: &str = "__index_level_";

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// The file to read
    file: PathBuf,
    /// The table, as in SQL. It must exist
    #[arg(long)]
    table: String,
    /// The columns of a CSV file, whose header is skipped [default: all, in the order of the table]
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    columns: Vec<String>,
    /// The format [default: that of the file's extension]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    #[command(flatten)]
    node: Node,
}

impl Import {
    /// Loads the file on a thread of its own, because the libraries panic on some damaged files.
    pub(crate) fn run(self) -> Fallible<String> {
        let damaged = cannot_read(&self.file, DAMAGED);
        std::panic::set_hook(Box::new(|_| {}));
        let load = move || self.open_and_import().map_err(|error| error.to_string());
        let loaded = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(load)?.join();
        Ok(loaded.map_err(|_| damaged)??)
    }

    fn open_and_import(self) -> Fallible<String> {
        let format = FileFormat::of(self.format, &self.file)?;
        let file = File::open(&self.file).map_err(|error| unreadable(&self.file, &error))?;
        self.node.with_api(|api| self.import(&file, format, api))
    }

    fn import(&self, file: &File, format: FileFormat, api: &Api<'_>) -> Fallible<String> {
        let Self { file: path, table, columns, .. } = self;
        let damaged = |error: &dyn std::fmt::Display| {
            cannot_read(path, if error.to_string().contains(NO_END) { NO_END } else { DAMAGED })
        };
        let bytes = Some(file.metadata()?)
            .filter(|metadata| metadata.is_file())
            .map(|metadata| metadata.len());
        let bar = progress(bytes, format == FileFormat::Parquet)?;

        // Open the file as Arrow batches. A CSV file has none, and its bytes are sent unchanged.
        let batches = batches(file, format, &bar).map_err(|error| damaged(&error))?;
        let request = v1::BulkRequest {
            table: table.clone(),
            columns: columns.clone(),
            csv: batches.is_none(),
            ..Default::default()
        };
        let mut load = api.call(request)?;
        let mut out = BufWriter::with_capacity(BATCH_BYTES, &mut load);
        if let Some(batches) = batches {
            // Send the batches without the index columns that pandas adds.
            let schema = batches.schema();
            let is_kept = |at: &usize| !schema.field(*at).name().starts_with(PANDAS_INDEX);
            let kept = Vec::from_iter((0..schema.fields().len()).filter(is_kept));
            let mut writer = StreamWriter::try_new(&mut out, &schema.project(&kept)?)?;
            writer.flush()?;
            for batch in batches {
                let batch = batch.map_err(|error| damaged(&error))?;
                send(&mut writer, &batch.project(&kept)?)?;
                bar.inc(if format == FileFormat::Parquet { batch.num_rows() as u64 } else { 0 });
            }
            writer.finish()?;
        } else {
            io::copy(&mut bar.wrap_read(file), &mut out)?;
        }

        // The rows are committed only after all of them are sent.
        out.flush()?;
        drop(out);
        Ok(format!("imported {} rows into {table}", load.commit()?))
    }
}

fn cannot_read(path: &Path, problem: &str) -> String {
    format!("cannot read {}, because {problem}: check the file and --format", path.display())
}

/// Opens the batches of a file. Returns `None` for CSV.
fn batches(
    file: &File,
    format: FileFormat,
    bar: &ProgressBar,
) -> Fallible<Option<Box<dyn RecordBatchReader>>> {
    let file = file.try_clone()?;
    Ok(Some(match format {
        FileFormat::Csv => return Ok(None),
        FileFormat::Arrow => {
            Box::new(FileReader::try_new(BufReader::new(bar.wrap_read(file)), None)?)
        }
        FileFormat::Arrows => Box::new(StreamReader::try_new(
            BufReader::new(Read::chain(bar.wrap_read(file), NoEnd)),
            None,
        )?),
        FileFormat::Parquet => {
            let (batches, rows) = super::parquet_file::open(file)?;
            bar.set_length(rows);
            Box::new(batches)
        }
    }))
}

/// Follows the bytes of a stream. Only a stream without its end marker reaches it, which the library would accept.
struct NoEnd;

impl Read for NoEnd {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other(NO_END))
    }
}

/// Writes a batch in parts. Each level of the recursion halves the rows at least.
fn send(writer: &mut StreamWriter<impl Write>, batch: &RecordBatch) -> Result<(), ArrowError> {
    let rows = batch.num_rows();
    let bytes = batch.columns().iter().map(size_bytes).sum::<usize>();
    if rows <= 1 || bytes <= BATCH_BYTES {
        let arrays = batch.columns().iter().map(compacted).collect();
        return writer.write(&RecordBatch::try_new(batch.schema(), arrays)?);
    }
    let step = (rows / bytes.div_ceil(BATCH_BYTES)).max(1);
    (0..rows).step_by(step).try_for_each(|at| send(writer, &batch.slice(at, step.min(rows - at))))
}

/// Returns the size of the rows of an array, without its dictionary.
fn size_bytes(array: &ArrayRef) -> usize {
    match array.data_type() {
        DataType::Utf8View => 16 * array.len() + array.as_string_view().total_buffer_bytes_used(),
        DataType::BinaryView => 16 * array.len() + array.as_binary_view().total_buffer_bytes_used(),
        DataType::Null | DataType::Dictionary(..) => 8 * array.len(),
        _ => array.to_data().get_slice_memory_size().unwrap_or_default(),
    }
}

/// A slice of views would be written with the text of all rows.
fn compacted(array: &ArrayRef) -> ArrayRef {
    match array.data_type() {
        DataType::Utf8View => Arc::new(array.as_string_view().gc()),
        DataType::BinaryView => Arc::new(array.as_binary_view().gc()),
        _ => Arc::clone(array),
    }
}
