//! COPY FROM STDIN: parses records and inserts them as rows.

use std::borrow::Cow;
use std::rc::Rc;

use bytes::Bytes;

use super::binary::{self, RowReader, TextColumns};
use super::format::{self, Fields, Splitter};
use super::parallel::{ParallelRecords, field_value};
use crate::constraints::restrict_for_triggers;
use crate::evaluator::Evaluator;
use crate::foreign_key;
use crate::planned::PlanFacts;
use crate::planned::{self, DefaultValues};
use crate::trigger;
use crate::write::TableWriter;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, CopyFormat, CopyOptions, Name, TriggerKind};
use shardforge_planner::bind::{StoredKind, bind_written};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::counters::RowEvent;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::Field;
use shardforge_sql::context::command::RunningCommand;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::{LongOperation, ProgressReport};
use shardforge_sql::context::wire::moment_micros;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::encoding::Encoding;
use shardforge_value::codec::recoding::Recoding;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::InputSize;
use shardforge_value::types::datetime::Moment;

/// So many bytes in another encoding are converted at once.
const DECODED_BYTES_MAX: usize = 64 << 10;

/// A running COPY FROM.
pub struct CopyIn<'a> {
    context: &'a Rc<ExecContext>,
    table: Rc<TableDescriptor>,
    /// Set if `table` stands for a view with an INSTEAD OF trigger.
    view: Option<Rc<TableAccess>>,
    /// Ordinals of the columns, in the order of the fields.
    columns: Vec<usize>,
    defaults: DefaultValues,
    options: CopyOptions,
    /// `WHERE`
    filter: Option<Expr>,
    splitter: Splitter,
    encoding: Encoding,
    /// The bytes of a character that the next piece completes.
    undecoded: Vec<u8>,
    /// Reads the rows if the format is binary.
    binary: Option<RowReader>,
    writer: TableWriter<'a>,
    skip_header: bool,
    /// It counts the inserted rows.
    report: ProgressReport,
    /// Set if workers can convert the records.
    parallel: Option<ParallelRecords>,
    _command: RunningCommand,
}

impl<'a> CopyIn<'a> {
    pub async fn new(
        context: &'a Rc<ExecContext>,
        table: Rc<TableDescriptor>,
        names: &[Name],
        copy: &ast::Copy,
    ) -> Result<Self, SqlError> {
        context.open.check_writable_in(&table.schema, "COPY FROM")?;

        // Resolve the columns and options, and bind the WHERE condition and the defaults of omitted columns.
        let columns = columns(&table, names)?;
        let facts = PlanFacts::of(context).await?;
        let options = &options_for(
            copy,
            &Vec::from_iter(columns.iter().map(|at| &*table.columns[*at].name)),
        )?;
        let encoding = format::encoding(options, context.facts.style.encoding)?;
        let filter = copy
            .filter
            .as_ref()
            .map(|condition| bind_filter(condition, &table, &facts, context))
            .transpose()?;
        let absent = (0..table.columns.len()).filter(|at| !columns.contains(at));
        let defaults = planned::default_values(&table, absent, &facts, context)?;
        let access = Rc::new(TableAccess::new(Rc::clone(&table)));
        if table.materialized.is_some() {
            let message = format!("cannot copy to materialized view \"{}\"", table.name);
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        }

        // A default may read the target table, so a bulk load of that table must end.
        if defaults.may_read_tables() {
            context.open.end_bulk_load(table.id);
        }

        // Begin the command, and fire the BEFORE statement triggers.
        let command = RunningCommand::begin(context);
        trigger::fire_statement(
            &table,
            TriggerKind::BEFORE,
            &[(TriggerKind::INSERT, &[])],
            context,
        )
        .await?;
        let is_view = table.triggers.iter().any(|trigger| trigger.kind.has(TriggerKind::INSTEAD));
        let view = is_view.then(|| Rc::clone(&access));
        let writer = TableWriter::for_insert(context, access).for_many_rows();
        let splitter = Splitter::new(options.clone());
        let skip_header = options.header;
        let binary = (options.format == CopyFormat::Binary).then(RowReader::default);
        let options = options.clone();

        // Workers can parse and encode the records only if no default or condition must be evaluated.
        let parallel = (writer.accepts_encoded() && defaults.is_empty() && filter.is_none())
            .then(|| ParallelRecords::new(&table, &columns, &options, context));
        let report = context.report_progress(LongOperation::CopyFrom, table.oid);
        Ok(Self {
            context,
            table,
            view,
            columns,
            defaults,
            options,
            filter,
            splitter,
            encoding,
            undecoded: Vec::new(),
            binary,
            writer,
            skip_header,
            report,
            parallel,
            _command: command,
        })
    }

    /// Returns the number of columns in a record.
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// Returns the columns of a record.
    pub fn fields(&self) -> Vec<Field> {
        let columns = self.columns.iter().map(|at| &self.table.columns[*at]);
        let field = |name: &str, ty| Field {
            name: name.to_owned(),
            ty,
            collation: None,
            table_oid: 0,
            column: 0,
            rules: Default::default(),
        };
        columns.map(|column| field(&column.name, column.ty.clone())).collect()
    }

    /// Uses the formats of a load: a binary header may mark columns in text form, and no line ends CSV.
    pub fn use_load_formats(&mut self) {
        self.splitter.has_end_marker = false;
        if let Some(reader) = &mut self.binary {
            reader.allows_text = true;
        }
    }

    /// Inserts the records that this piece of the stream completes.
    pub async fn piece(&mut self, bytes: &[u8]) -> Result<(), SqlError> {
        self.report.change(|progress| progress.bytes += bytes.len() as u64);
        match &mut self.binary {
            Some(reader) => reader.push(bytes)?,
            None if self.encoding.converts() => return Box::pin(self.encoded_piece(bytes)).await,
            None => self.splitter.push(bytes)?,
        }
        self.records(false).await
    }

    /// Does the same for text in another encoding. It is converted first, because a later byte of a character can equal a delimiter.
    async fn encoded_piece(&mut self, bytes: &[u8]) -> Result<(), SqlError> {
        for part in bytes.chunks(DECODED_BYTES_MAX) {
            let all = [&self.undecoded, part].concat();
            let mut text = Vec::new();
            self.undecoded = self.encoding.decode_start(&all, &mut text).to_vec();
            self.splitter.push(&text)?;
            self.records(false).await?;
            let length = self.undecoded.first().map(|first| self.encoding.length(*first));
            if length.is_some_and(|length| length <= self.undecoded.len()) {
                self.check_decoded()?;
            }
            self.context.pause_if_spent().await;
        }
        Ok(())
    }

    /// Fails if bytes before the end marker are not decoded.
    fn check_decoded(&mut self) -> Result<(), SqlError> {
        let rest = std::mem::take(&mut self.undecoded);
        if rest.is_empty() || self.splitter.is_finished() {
            return Ok(());
        }
        Err(in_line(self.encoding.undecodable(&rest), &self.table.name, self.line() + 1, None))
    }

    /// Inserts the rest of the stream. Returns the total number of rows.
    pub async fn finish(mut self) -> Result<u64, SqlError> {
        self.check_decoded()?;
        self.records(true).await?;
        let line = self.line();
        let finished = self.writer.finish().await;
        finished.map_err(|error| in_line(error, &self.table.name, line, None))?;
        trigger::fire_statement(&self.table, 0, &[(TriggerKind::INSERT, &[])], self.context)
            .await?;
        match foreign_key::finish_statement(self.context).await {
            Ok(()) => Ok(self.report.rows()),
            Err(error) => Err(Box::pin(self.context.first_error(error)).await),
        }
    }

    async fn records(&mut self, at_end: bool) -> Result<(), SqlError> {
        while let Some(record) = self.next_record(at_end)? {
            if std::mem::take(&mut self.skip_header) {
                let shown = String::from_utf8_lossy(&record[..record.len().min(100)]);
                self.check_header(&record)
                    .map_err(|error| in_line(error, &self.table.name, 1, Some(&shown)))?;
                continue;
            }
            let line = self.line();
            match &mut self.parallel {
                Some(parallel)
                    if self.context.services.analytic().large_rows as u64 <= self.report.rows() =>
                {
                    if parallel.push(line, &record) {
                        Box::pin(self.write_converted(false)).await?;
                    }
                }
                _ => Box::pin(self.insert_record(line, &record)).await?,
            }
        }
        if at_end {
            Box::pin(self.write_converted(true)).await?;
        }
        Ok(())
    }

    /// With HEADER MATCH, fails with 22P04 unless a record has the names of the columns.
    fn check_header(&self, record: &[u8]) -> Result<(), SqlError> {
        if !self.options.checks_header {
            return Ok(());
        }
        let bad = |message: String| Err(SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message));
        let fields = format::fields(record, &self.options)?;
        let count = self.columns.len();
        if fields.len() != count {
            return bad(format!(
                "wrong number of fields in header line: got {}, expected {count}",
                fields.len()
            ));
        }
        for ((field, at), number) in fields.iter().zip(&self.columns).zip(1..) {
            let name = &self.table.columns[*at].name;
            let got = match field.as_deref() {
                Some(header_name) if header_name == name => continue,
                Some(header_name) => format!("\"{header_name}\""),
                None => format!("null value (\"{}\")", self.options.null),
            };
            return bad(format!(
                "column name mismatch in header line field {number}: got {got}, expected \"{name}\""
            ));
        }
        Ok(())
    }

    async fn is_wanted(&self, row: &[Datum]) -> Result<bool, SqlError> {
        let Some(filter) = &self.filter else { return Ok(true) };
        self.context.tick(1).await;
        let is_wanted = Evaluator::of(self.context).value(filter, row).await? == Datum::Bool(true);
        self.report.change(|progress| progress.excluded_rows += u64::from(!is_wanted));
        Ok(is_wanted)
    }

    fn next_record(&mut self, at_end: bool) -> Result<Option<Bytes>, SqlError> {
        let Some(reader) = &mut self.binary else { return Ok(self.splitter.next(at_end)) };
        let mut next = reader.next(self.columns.len(), at_end);
        if self.encoding.converts()
            && let Ok(Some(record)) = &next
        {
            let types = self.columns.iter().map(|at| Some(&self.table.columns[*at].ty));
            let mut out = Vec::new();
            next = Recoding::From(self.encoding)
                .sized(types, record, &mut out)
                .map(|()| Some(out.into()));
        }
        next.map_err(|error| in_line(error, &self.table.name, reader.line() + 1, None))
    }

    /// Returns the number of the last record.
    fn line(&self) -> u64 {
        self.binary.as_ref().map_or_else(|| self.splitter.line(), RowReader::line)
    }

    fn moment(&self) -> Moment<'a> {
        let context: &'a Rc<ExecContext> = self.context;
        let facts = &context.facts;
        Moment { now: moment_micros(context.open.began), zone: &facts.zone, style: facts.style }
    }

    /// Starts a job for the collected records, and writes the results of earlier jobs.
    async fn write_converted(&mut self, at_end: bool) -> Result<(), SqlError> {
        let texts = self.binary.as_ref().map(|reader| reader.texts.clone()).unwrap_or_default();
        while let Some(job) = self
            .parallel
            .as_mut()
            .and_then(|parallel| parallel.next_job(self.context, texts.clone(), at_end))
        {
            match job.await? {
                (records, Some(rows)) => {
                    self.writer.put_encoded(rows).await?;
                    let count = records.iter().count();
                    self.report.add_rows(count);
                    self.context.open.count_rows(self.table.oid, RowEvent::Inserted, count as u64);
                }
                (records, None) => {
                    for (line, record) in records.iter() {
                        self.insert_record(line, record).await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn insert_record(&mut self, line: u64, record: &[u8]) -> Result<(), SqlError> {
        if let Some(reader) = &self.binary {
            let mut row = self.binary_row(&reader.texts, line, record)?;
            self.defaults.fill(&mut row).await?;
            if self.is_wanted(&row).await? && self.complete(&mut row).await? {
                let inserted = self.writer.insert(&row).await;
                inserted.map_err(|error| in_line(error, &self.table.name, line, None))?;
                self.report.add_rows(1);
            }
            return Ok(());
        }
        let shown = || String::from_utf8_lossy(&record[..record.len().min(100)]).into_owned();
        let fields = format::fields(record, &self.options)
            .map_err(|error| in_line(error, &self.table.name, line, None))?;
        let mut row = self.row(fields, line, &shown).await?;
        if self.is_wanted(&row).await? && self.complete(&mut row).await? {
            self.writer
                .insert(&row)
                .await
                .map_err(|error| in_line(error, &self.table.name, line, Some(&shown())))?;
            self.report.add_rows(1);
        }
        Ok(())
    }

    /// Prepares a row for the writer. Returns false if a trigger skips it, or inserts it in the place of a view.
    async fn complete(&mut self, row: &mut [Datum]) -> Result<bool, SqlError> {
        let Some(view) = &self.view else { return self.writer.complete(row).await };
        Box::pin(restrict_for_triggers(view, self.context, row, None)).await?;
        let kind = TriggerKind::INSERT | TriggerKind::ROW;
        let is_counted =
            trigger::fire(&self.table, kind, &[], None, Some(row), self.context).await?;
        self.report.add_rows(is_counted.into());
        Ok(false)
    }

    fn binary_row(
        &self,
        texts: &TextColumns,
        line: u64,
        record: &[u8],
    ) -> Result<Vec<Datum>, SqlError> {
        let table = &self.table;
        let moment = self.moment();
        let mut row = vec![Datum::Null; table.columns.len()];
        let mut size = InputSize::default();
        for (number, (field, ordinal)) in binary::fields(record).zip(&self.columns).enumerate() {
            let Some(bytes) = field else { continue };
            let column = &table.columns[*ordinal];
            let value = texts.value(number, &column.ty, bytes, &moment);
            row[*ordinal] = value.and_then(|value| size.counted(value)).map_err(|error| {
                let place = format!("COPY {}, line {line}, column {}", table.name, column.name);
                error.context(&place)
            })?;
        }
        Ok(row)
    }

    async fn row(
        &self,
        mut fields: Fields<'_>,
        line: u64,
        shown: &dyn Fn() -> String,
    ) -> Result<Vec<Datum>, SqlError> {
        let bad = |message: String| {
            let error = SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message);
            in_line(error, &self.table.name, line, Some(&shown()))
        };
        // An empty line is one empty field, or a row without columns.
        let is_empty = |field: &Option<Cow<'_, str>>| field.as_deref().is_none_or(str::is_empty);
        if self.columns.is_empty() && fields.len() == 1 && is_empty(&fields[0]) {
            fields.clear();
        }
        if self.columns.len() < fields.len() {
            return Err(bad("extra data after last expected column".to_owned()));
        }
        if fields.len() < self.columns.len() {
            let column = &self.table.columns[self.columns[fields.len()]].name;
            return Err(bad(format!("missing data for column \"{column}\"")));
        }

        // Convert each field to the type of its column. An error names the line and the column.
        let moment = self.moment();
        let mut row = vec![Datum::Null; self.table.columns.len()];
        let mut size = InputSize::default();
        for (field, ordinal) in fields.into_iter().zip(&self.columns) {
            let Some(text) = field else { continue };
            let column = &self.table.columns[*ordinal];
            let precision = matches!(column.ty, DataType::Interval)
                .then(|| self.context.catalog().ok()?.precision_of(column.rules));
            let value = precision
                .and_then(|precision| precision?.read(&column.ty, &text, moment.style.interval))
                .unwrap_or_else(|| field_value(&column.ty, &text, &moment))
                .or_else(|error| self.named_object(&column.ty, &text).unwrap_or(Err(error)))
                .and_then(|value| size.counted(value));
            row[*ordinal] = value.map_err(|error| {
                let place = format!("{line}, column {}: \"{text}\"", column.name);
                error.context(&format!("COPY {}, line {place}", self.table.name))
            })?;
        }

        // The columns that the statement omits get their defaults.
        self.defaults.fill(&mut row).await?;
        Ok(row)
    }

    /// Converts a field with the help of the catalog, if its type is one like `regclass`.
    fn named_object(&self, ty: &DataType, text: &str) -> Option<Result<Datum, SqlError>> {
        ty.contains_names()
            .then(|| planned::assign(&Datum::text(text), &DataType::Text, ty, self.context))
    }
}

/// Returns the ordinals of the named columns, or of all columns if there are no names.
pub fn columns(table: &TableDescriptor, names: &[Name]) -> Result<Vec<usize>, SqlError> {
    if names.is_empty() {
        let columns = table.columns.iter().enumerate();
        return Ok(columns.filter(|(_, column)| !column.is_computed()).map(|(at, _)| at).collect());
    }
    let mut columns = Vec::with_capacity(names.len());
    for name in names {
        let Some(at) = table.ordinal(&name.text) else {
            let message =
                format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
            return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
        };
        if table.columns[at].is_computed() {
            let message = format!("column \"{name}\" is a generated column");
            return Err(SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message)
                .detail("Generated columns cannot be used in COPY."));
        }
        if columns.contains(&at) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
        }
        columns.push(at);
    }
    Ok(columns)
}

fn in_line(error: SqlError, table: &str, line: u64, shown: Option<&str>) -> SqlError {
    let context = match shown {
        Some(shown) => format!("COPY {table}, line {line}: \"{shown}\""),
        None => format!("COPY {table}, line {line}"),
    };
    error.context(&context)
}

/// Returns the options of a COPY whose fields have these names.
pub fn options_for(copy: &ast::Copy, fields: &[&str]) -> Result<CopyOptions, SqlError> {
    let mut options = copy.options.clone();
    for (kind, names) in &copy.forced {
        options.forced.extend((0..fields.len()).filter(|_| names.is_empty()).map(|at| (*kind, at)));
        for name in names {
            let Some(at) = fields.iter().position(|field| *field == name.text) else {
                let option = kind.words().to_uppercase().replace(' ', "_");
                return Err(SqlError::new(
                    sqlstate::INVALID_COLUMN_REFERENCE,
                    format!("{option} column \"{name}\" not referenced by COPY"),
                ));
            };
            if !options.forced.insert((*kind, at)) {
                return Err(SqlError::new(
                    sqlstate::DUPLICATE_COLUMN,
                    format!("column \"{name}\" specified more than once"),
                ));
            }
        }
    }
    Ok(options)
}

/// Binds WHERE, which needs SELECT on its columns. It is evaluated before triggers run and columns are computed.
fn bind_filter(
    filter: &ast::Expr,
    table: &Rc<TableDescriptor>,
    facts: &PlanFacts,
    context: &Rc<ExecContext>,
) -> Result<Expr, SqlError> {
    let refused = |message: &str| SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
    if let Some(position) = filter.subquery_position() {
        return Err(refused("cannot use subquery in COPY FROM WHERE condition").at(position));
    }
    let (bound, _) = bind_written(filter, StoredKind::Predicate(table), facts)?;
    let catalog = context.catalog()?;
    // A system column can be a constant by now. It needs the privilege for the whole table.
    let is_system =
        |name: &ast::Name| table.ordinal(&name.text).is_none() && name.text != table.name;
    if filter.column_references().iter().filter_map(|names| names.last()).any(is_system) {
        context.authorize(&catalog, Operation::Whole(privilege::SELECT), table.oid)?;
    }
    for at in bound.columns() {
        let read = Operation::Column(privilege::SELECT, table.columns[at].id as i16 + 1);
        context.authorize(&catalog, read, table.oid)?;
    }
    let computed = bound
        .columns()
        .into_iter()
        .map(|at| &table.columns[at])
        .find(|column| column.is_computed());
    let Some(column) = computed else { return Ok(bound) };
    Err(refused("generated columns are not supported in COPY FROM WHERE conditions")
        .detail(format!("Column \"{}\" is a generated column.", column.name)))
}

/// Fails unless COPY FREEZE is possible for a table.
pub fn check_freeze(table: &TableDescriptor, context: &ExecContext) -> Result<(), SqlError> {
    if table.partitioning.is_some() {
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "cannot perform COPY FREEZE on a partitioned table",
        ));
    } else if !context.open.is_new(table.id) {
        let message = "cannot perform COPY FREEZE because the table was not created or truncated in the current subtransaction";
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    Ok(())
}
