//! Reads the rows of a table for a schema change: checks them, and fills a rewritten table or new indexes.
//!
//! Rows are read in batches and written as a bulk load, so the memory used does not depend on the table's size.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_base::key::{HashRange, Span};
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_execute::columnar::portable::is_portable;
use shardforge_execute::columnar::row_search::first_row;
use shardforge_execute::constraints;
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::exclusion::check_entries;
use shardforge_execute::write::TableWriter;
use shardforge_execute::write::encode::BatchEncoder;
use shardforge_kv::txn::block::StoredBlock;
use shardforge_kv::txn::types::{CommandNumber, Found, ScanRequest};
use shardforge_parser::ast::IsolationLevel;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::index::BuildPhase;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::progress::{LongOperation, ProgressReport};
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// What to do with the rows of a table.
#[derive(Debug, Default)]
pub(crate) struct Filling {
    /// The value of each new column over a row with the old ones. `None` if all columns keep their values.
    pub(crate) values: Option<Vec<Expr>>,
    /// Ordinals of columns in which no row may have NULL.
    pub(crate) not_null: Vec<usize>,
    /// Positions of the CHECK constraints that all rows must satisfy.
    pub(crate) checks: Vec<usize>,
    /// Positions of the new indexes. A rewritten table gets all indexes.
    pub(crate) indexes: Vec<usize>,
}

impl Filling {
    /// Whether the rows of a table that is not rewritten have to be read.
    pub(crate) fn reads_rows(&self) -> bool {
        !(self.not_null.is_empty() && self.checks.is_empty() && self.indexes.is_empty())
    }

    /// Returns the kind of work that the views of progress show for this filling.
    fn operation(&self, old: &TableDescriptor, new: &TableDescriptor) -> LongOperation {
        if old.id != new.id {
            return LongOperation::Rewrite;
        }
        let Some(first) = self.indexes.first() else { return LongOperation::Validate };
        let oid = new.indexes[*first].oid;
        match old.indexes.iter().find(|index| index.oid == oid).map(|index| index.options.build) {
            None => LongOperation::CreateIndex,
            Some(Some(build)) if build.phase != BuildPhase::Failed => {
                LongOperation::OnlineIndex(oid)
            }
            Some(_) => LongOperation::Reindex(oid),
        }
    }
}

/// Reads all rows with the old descriptor. Writes them to the storage of the new descriptor if that has another id,
/// otherwise the entries of new indexes.
pub(crate) async fn table(
    context: &ExecContext,
    old: &Rc<TableDescriptor>,
    new: &TableDescriptor,
    filling: &Filling,
) -> Result<(), SqlError> {
    let owner = owner_of(old, context).await?;
    // Workers search the columns for a violation. The row that they find gives the error.
    if filling.operation(old, new) == LongOperation::Validate {
        let target = Rc::new(TableAccess::new(Rc::new(new.clone())));
        let condition = violation(&target, filling, &owner)?;
        if is_portable(&condition) {
            let report = context.report_progress(LongOperation::Validate, old.oid);
            let found = Box::pin(first_row(Rc::clone(&target), condition, report, &owner)).await?;
            let Some(row) = found else { return Ok(()) };
            verify(&owner, &target, filling, &row).await?;
        }
    }
    fill_rows(context, &owner, old, new, filling).await.map(drop)
}

/// Returns a context in which the code of a table runs with the rights of its owner.
pub(crate) async fn owner_of(
    table: &TableDescriptor,
    context: &ExecContext,
) -> Result<Rc<ExecContext>, SqlError> {
    let owner = Rc::new(context.as_owner(&*context.open.catalog().await?, table.owner));
    owner.nesting.allows_writes.set(context.nesting.allows_writes.get());
    Ok(owner)
}

/// Returns a condition that is true for a row which violates a new constraint. It has the order of [`verify`].
fn violation(
    target: &TableAccess,
    filling: &Filling,
    context: &ExecContext,
) -> Result<Expr, SqlError> {
    let is_null = |at: &usize| Expr::IsNull { expr: Box::new(Expr::Column(*at)), negated: false };
    let mut violations = Vec::from_iter(filling.not_null.iter().map(is_null));
    for at in &filling.checks {
        let check = constraints::rules(target, context)?.checks[*at].clone();
        violations.push(Expr::Not(Box::new(check)));
    }
    Ok(Expr::Or(violations))
}

/// Begins a further transaction that only reads. Its reads cannot conflict with writers.
pub(crate) async fn begin_snapshot(context: &ExecContext) -> Result<Rc<OpenTransaction>, SqlError> {
    let modes = Modes {
        level: IsolationLevel::RepeatableRead,
        read_only: true,
        deferrable: false,
        allows_stale: false,
    };
    let open = Rc::new(OpenTransaction::begin(&context.services, modes, false, Vec::new(), 0));
    open.begin_statement(&context.services).await?;
    Ok(open)
}

/// Returns a context of the same session for a transaction of [`begin_snapshot`].
pub(crate) fn reader_of(snapshot: &Rc<OpenTransaction>, context: &ExecContext) -> ExecContext {
    let services = Rc::clone(&context.services);
    ExecContext::new(services, Rc::clone(snapshot), Rc::from([]), context.facts.clone())
}

/// Does the work of [`table`] row by row, for the rows that the transaction of `reader` finds. Returns their number.
pub(crate) async fn fill_rows(
    reader: &ExecContext,
    context: &ExecContext,
    old: &Rc<TableDescriptor>,
    new: &TableDescriptor,
    filling: &Filling,
) -> Result<u64, SqlError> {
    let rewrites = old.id != new.id;
    let source = TableAccess::new(Rc::clone(old));
    let target = Rc::new(TableAccess::new(Rc::new(new.clone())));
    let mut writer = match rewrites {
        true => TableWriter::new(context, Rc::clone(&target)),
        false => TableWriter::for_new_index(context, Rc::clone(&target)),
    };
    // A condition may read any column.
    let wanted = match filling.checks.is_empty() {
        true => [target.key_columns(), filling.not_null.clone()].concat(),
        false => (0..new.columns.len()).collect(),
    };
    let wanted: Vec<usize> =
        wanted.into_iter().collect::<std::collections::BTreeSet<_>>().into_iter().collect();
    let mut is_plain = filling.values.is_none()
        && filling.checks.is_empty()
        && filled_indexes(old, new, filling).all(|at| BatchEncoder::supports(&new.indexes[at]));
    let report = context.report_progress(filling.operation(old, new), old.oid);
    let mut rows = Rows::new(&source, &report);

    // Convert and verify each row. Write it to the new storage, or write only its entries in the new indexes.
    while let Some(batch) = rows.next(reader).await? {
        let is_first = std::mem::take(&mut is_plain);
        for found in batch {
            let row = match &filling.values {
                // The stored form is valid for both descriptors.
                None => target.decode_some(&found.row, &wanted)?,
                Some(values) => {
                    let old_row = source.decode(&found.row)?;
                    converted(context, &target, values, &old_row).await?
                }
            };
            verify(context, &target, filling, &row).await?;
            let written = match (rewrites, &filling.values) {
                (true, None) => writer.insert_again(&row, &found.row).await,
                (true, Some(_)) => writer.insert_unchecked(&row).await,
                (false, _) => fill_entries(&mut writer, filling, &row, &found).await,
            };
            written.map_err(|error| could_not_create(error, new))?;
        }
        // Without conversions and checks, workers take over after the first batch.
        if is_first {
            Box::pin(fill_by_workers(reader, &mut rows, new, filling, &wanted, &mut writer))
                .await
                .map_err(|error| could_not_create(error, new))?;
        }
    }
    writer.finish().await.map_err(|error| could_not_create(error, new))?;
    context.references.borrow_mut().entries.clear();

    // Exclusion constraints and deferrable keys are checked when all entries exist.
    for index in filled_indexes(old, new, filling).map(|at| &new.indexes[at]) {
        if index.options.is_checked_later() {
            check_entries(&target, index, context)
                .await
                .map_err(|error| could_not_create(error, new))?;
        }
    }
    Ok(report.rows())
}

/// Returns the positions of the indexes that get entries.
fn filled_indexes<'a>(
    old: &TableDescriptor,
    new: &TableDescriptor,
    filling: &'a Filling,
) -> impl Iterator<Item = usize> + use<'a> {
    let rewrites = old.id != new.id;
    (0..new.indexes.len()).filter(move |at| rewrites || filling.indexes.contains(at))
}

async fn converted(
    context: &ExecContext,
    target: &TableAccess,
    values: &[Expr],
    old: &[Datum],
) -> Result<Row, SqlError> {
    let mut row = Evaluator::of(context).values(values.iter(), old).await?;
    constraints::compute(target, context, &mut row, None).await?;
    Ok(row)
}

async fn fill_entries(
    writer: &mut TableWriter<'_>,
    filling: &Filling,
    row: &[Datum],
    found: &Found,
) -> Result<(), SqlError> {
    for at in &filling.indexes {
        writer.fill_entry(*at, row, &found.key).await?;
    }
    Ok(())
}

/// Fails if an existing row violates a new constraint.
async fn verify(
    context: &ExecContext,
    target: &TableAccess,
    filling: &Filling,
    row: &[Datum],
) -> Result<(), SqlError> {
    let table = &target.descriptor;
    if let Some(column) = filling.not_null.iter().find(|at| row[**at].is_null()) {
        let column = &table.columns[*column].name;
        let message =
            format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
        return Err(table
            .violation(sqlstate::NOT_NULL_VIOLATION, message)
            .column(&table.name, column));
    }
    for at in &filling.checks {
        if !constraints::passes(target, context, *at, row).await? {
            let name = &table.checks[*at].name;
            let message = format!(
                "check constraint \"{name}\" of relation \"{}\" is violated by some row",
                table.name
            );
            return Err(table
                .violation(sqlstate::CHECK_VIOLATION, message)
                .constraint(&table.name, name));
        }
    }
    Ok(())
}

/// Changes the message for a duplicate key to PostgreSQL's message for a failed index build.
pub(crate) fn could_not_create(mut error: SqlError, table: &TableDescriptor) -> SqlError {
    if error.state == sqlstate::UNIQUE_VIOLATION {
        let name = error.constraint.clone().unwrap_or_else(|| table.name.clone());
        error.message = format!("could not create unique index \"{name}\"");
        let detail = error.detail.take().map(|d| d.replace(" already exists.", " is duplicated."));
        error.detail = detail;
    } else if let (sqlstate::EXCLUSION_VIOLATION, Some(name)) = (error.state, &error.constraint) {
        error.message = format!("could not create exclusion constraint \"{name}\"");
        error.detail = error.detail.take().map(|detail| {
            detail.replacen(") conflicts with existing key (", ") conflicts with key (", 1)
        });
    }
    error
}

/// Reads a table in batches, with its large values.
pub struct Rows<'a> {
    index: IndexId,
    access: &'a TableAccess,
    left: Option<shardforge_base::key::Span>,
    /// Rows whose large values are not restored yet.
    waiting: Vec<Found>,
    /// It counts the rows that were read. The entries of an index have none.
    report: Option<&'a ProgressReport>,
}

impl<'a> Rows<'a> {
    pub fn new(access: &'a TableAccess, report: &'a ProgressReport) -> Self {
        Self { report: Some(report), ..Self::of_index(access, IndexId(0)) }
    }

    pub fn of_index(access: &'a TableAccess, index: IndexId) -> Self {
        Self { access, index, waiting: Vec::new(), report: None, left: Some(access.span(index)) }
    }

    /// Returns the next rows, or `None` at the end.
    pub async fn next(&mut self, context: &ExecContext) -> Result<Option<Vec<Found>>, SqlError> {
        if self.waiting.is_empty() {
            let Some(span) = self.left.take() else { return Ok(None) };
            self.waiting = self.read(span, context).await?;
        }
        let count = match self.index {
            IndexId(0) => {
                shardforge_execute::large::restore(
                    self.access,
                    &mut self.waiting,
                    &[],
                    context.reader(CommandNumber::NEWEST),
                )
                .await?
            }
            _ => self.waiting.len(),
        };
        Ok(Some(self.waiting.drain(..count).collect()))
    }

    fn note_read(&self, rows: usize) {
        if let Some(report) = self.report {
            report.add_rows(rows);
        }
    }

    async fn read(&mut self, span: Span, context: &ExecContext) -> Result<Vec<Found>, SqlError> {
        let request = ScanRequest {
            index_ref: self.access.index_ref(self.index),
            route: Route::All,
            span,
            reverse: false,
            rows_max: limit::SCAN_ROWS_MAX,
        };
        let batch = context.open.txn.scan(request).await?;
        self.left = batch.resume;
        self.note_read(batch.rows.len());
        context.tick(batch.rows.len()).await;
        Ok(batch.rows)
    }
}

/// Writes the remaining rows or their entries, which workers read and encode. Stops before a block with an invalid
/// row.
async fn fill_by_workers(
    context: &ExecContext,
    rows: &mut Rows<'_>,
    new: &TableDescriptor,
    filling: &Filling,
    wanted: &[usize],
    writer: &mut TableWriter<'_>,
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let index_ref = rows.access.rows();
    let rewrites = index_ref.table != new.id;

    // A rewrite of a table with hidden row ids is left to the caller.
    let Some(mut span) = rows.left.take_if(|_| !(rewrites && new.hidden_rowid)) else {
        return Ok(());
    };
    txn.write_times(index_ref, &span, HashRange::ALL, CommandNumber::NEWEST).await?;
    let table = new.clone();
    let not_null = filling.not_null.clone();
    let wanted = wanted.to_vec();
    let indexes = Vec::from_iter(filled_indexes(&rows.access.descriptor, new, filling));

    // A worker encodes one block. It returns `None` if a row is invalid.
    let encode = Arc::new(move |block: StoredBlock| {
        let mut encoder = BatchEncoder::new(&table, indexes.iter().copied());
        let mut count = 0;
        for pair in block.keyed_rows() {
            count += 1;
            let (key, stored) = pair.ok()?;
            let row = encoder
                .access
                .decode_some(stored, &wanted)
                .ok()
                .filter(|row| !not_null.iter().any(|at| row[*at].is_null()))?;
            if rewrites {
                encoder.add_row(&row, stored, (0, 0))
            } else {
                encoder.add_entries(&row, &key.to_vec().into())
            }?;
        }
        Some((count, encoder.finish()))
    });

    // Keep up to three blocks in progress, and write the results in the order of their keys.
    let mut jobs = VecDeque::new();
    loop {
        while jobs.len() < 3 && !span.is_empty() {
            let block = txn
                .read_block(index_ref, span.clone(), limit::SCAN_ROWS_MAX, CommandNumber::NEWEST)
                .await?;
            let encode = Arc::clone(&encode);
            jobs.push_back((
                std::mem::replace(&mut span.start, block.end.clone()),
                context.services.compute(move || Ok(encode(block))),
            ));
        }
        let Some((start, job)) = jobs.pop_front() else { return Ok(()) };
        let Some((count, encoded)) = job.await? else {
            // The caller continues at this block, row by row.
            rows.left = Some(Span { start, ..span });
            return Ok(());
        };
        rows.note_read(count);
        writer.put_encoded(encoded).await?;
    }
}
