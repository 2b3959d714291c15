//! Converts the records of COPY FROM to stored rows on worker threads.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::binary::{self, TextColumns};
use super::format;
use crate::run::Pending;
use crate::write::encode::{BatchEncoder, EncodedRows};
use shardforge_base::error::SqlError;
use shardforge_base::work;
use shardforge_parser::ast::{CopyFormat, CopyOptions};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::moment_micros;
use shardforge_value::codec::RowStamp;
use shardforge_value::codec::style::TextStyle;
use shardforge_value::codec::text::parse_text;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::InputSize;
use shardforge_value::types::datetime::{Moment, Zone};

/// Limits of one job: bytes and records.
const JOB_SIZE: (usize, usize) = (256 << 10, 4_096);
/// Jobs that run while the statement writes earlier rows.
const JOBS_AHEAD: usize = 8;

/// Converts a field to a value.
pub(super) fn field_value(
    ty: &DataType,
    text: &str,
    moment: &Moment<'_>,
) -> Result<Datum, SqlError> {
    let integer = match ty {
        DataType::Int4 => text.parse().ok().map(Datum::Int4),
        DataType::Int8 => text.parse().ok().map(Datum::Int8),
        _ => None,
    };
    integer.map_or_else(|| parse_text(ty, text, moment), Ok)
}

/// Records in one block of memory, each with its line number.
#[derive(Debug, Default)]
pub(super) struct RecordBlock {
    bytes: Vec<u8>,
    records: Vec<(u64, Range<usize>)>,
}

impl RecordBlock {
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.records.iter().map(|(line, range)| (*line, &self.bytes[range.clone()]))
    }
}

struct RecordConverter {
    table: TableDescriptor,
    columns: Vec<usize>,
    options: CopyOptions,
    zone: Zone,
    style: TextStyle,
    now: i64,
    stamp: RowStamp,
}

impl RecordConverter {
    fn convert(
        &self,
        records: &RecordBlock,
        texts: &TextColumns,
        rowid_high: i64,
        first_rowid_low: i64,
    ) -> Option<EncodedRows> {
        let table = &self.table;
        let moment = Moment { now: self.now, zone: &self.zone, style: self.style };
        let mut encoder = BatchEncoder::new(table, 0..table.indexes.len());
        let mut row = vec![Datum::Null; table.columns.len()];
        let mut size = InputSize::default();
        for (low, (_, record)) in (first_rowid_low..).zip(records.iter()) {
            self.fill(&mut row, record, texts, &moment, &mut size)?;
            if table
                .columns
                .iter()
                .zip(&row)
                .any(|(column, value)| !column.nullable && value.is_null())
            {
                return None;
            }
            let bytes = encoder.access.encode(self.stamp, &row).ok()?;
            encoder.add_row(&row, &bytes, (rowid_high, low))?;
        }
        Some(encoder.finish())
    }

    /// Writes the values of a record into a row. Returns `None` if the record is invalid.
    fn fill(
        &self,
        row: &mut [Datum],
        record: &[u8],
        texts: &TextColumns,
        moment: &Moment<'_>,
        size: &mut InputSize,
    ) -> Option<()> {
        let ty = |at: usize| &self.table.columns[at].ty;
        if self.options.format == CopyFormat::Binary {
            for (number, (field, at)) in binary::fields(record).zip(&self.columns).enumerate() {
                row[*at] = match field {
                    Some(bytes) => {
                        size.counted(texts.value(number, ty(*at), bytes, moment).ok()?).ok()?
                    }
                    None => Datum::Null,
                };
            }
            return Some(());
        }
        let fields = format::fields(record, &self.options)
            .ok()
            .filter(|fields| fields.len() == self.columns.len())?;
        for (field, at) in fields.iter().zip(&self.columns) {
            row[*at] = match field {
                Some(text) => size.counted(field_value(ty(*at), text, moment).ok()?).ok()?,
                None => Datum::Null,
            };
        }
        Some(())
    }
}

/// Returns its records, and their rows unless one of them is invalid.
type ConversionJob = Pending<'static, (RecordBlock, Option<EncodedRows>)>;

pub(super) struct ParallelRecords {
    converter: Arc<RecordConverter>,
    block: RecordBlock,
    jobs: VecDeque<ConversionJob>,
}

impl ParallelRecords {
    pub(super) fn new(
        table: &TableDescriptor,
        columns: &[usize],
        options: &CopyOptions,
        context: &ExecContext,
    ) -> Self {
        let converter = RecordConverter {
            table: table.clone(),
            columns: columns.to_vec(),
            options: options.clone(),
            zone: Zone::clone(&context.facts.zone),
            style: context.facts.style,
            now: moment_micros(context.open.began),
            stamp: context.first_stamp(),
        };
        Self {
            converter: Arc::new(converter),
            block: RecordBlock::default(),
            jobs: VecDeque::new(),
        }
    }

    /// Adds a record. Returns whether there are enough for a job.
    pub(super) fn push(&mut self, line: u64, record: &[u8]) -> bool {
        let RecordBlock { bytes, records } = &mut self.block;
        work::charge(1);
        records.push((line, bytes.len()..bytes.len() + record.len()));
        bytes.extend_from_slice(record);
        JOB_SIZE.0 <= bytes.len() || JOB_SIZE.1 <= records.len()
    }

    /// Starts a job for the added records. Returns the oldest job if enough others run, or if the input has ended.
    pub(super) fn next_job(
        &mut self,
        context: &ExecContext,
        texts: TextColumns,
        at_end: bool,
    ) -> Option<ConversionJob> {
        if !self.block.records.is_empty() {
            let block = std::mem::take(&mut self.block);
            let converter = Arc::clone(&self.converter);
            let (high, low) = context.services.next_rowids(block.records.len());
            self.jobs.push_back(context.services.compute(move || {
                let rows = converter.convert(&block, &texts, high, low);
                Ok((block, rows))
            }));
        }
        if at_end || JOBS_AHEAD < self.jobs.len() { self.jobs.pop_front() } else { None }
    }
}
