//! Cursor: runs a plan and returns its rows in batches.
//!
//! [`Cursor::start`] completes statements that write, and queries that read rows by their whole keys. All other
//! queries run as their rows are fetched.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::build::{build, build_for_cursor};
use crate::columnar::spill::buffered;
use crate::lock::RowCount;
use crate::operator::{BoxOperator, collect};
use crate::planned::Planned;
use crate::run::{PlanState, bytes_of};
use crate::{dml, foreign_key, point};
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_planner::plan::{Field, PlanRoot};
use shardforge_sql::context::command::RunningCommand;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::{Encoder, Formats};
use shardforge_sql::protocol::counted_tag;
use shardforge_value::datum::{Datum, Row};

/// The next rows, or the end of the result.
#[derive(Debug)]
pub enum Fetched {
    /// Rows. The batch may be empty.
    Rows(Vec<Row>),
    /// There are no more rows. Contains the command tag.
    Finished(String),
}

/// A running plan.
pub struct Cursor {
    planned: Rc<Planned>,
    run: PlanState,
    operator: Option<BoxOperator>,
    held: VecDeque<Row>,
    verb: &'static str,
    /// The number of rows returned, or written if the statement writes.
    count: u64,
    counts_rows: bool,
    /// The command of a query that runs as its rows are fetched.
    command: Option<RunningCommand>,
    /// The rows that the reader of a lazy query has announced.
    demand: Option<RowCount>,
}

impl Cursor {
    /// Starts a plan. A statement that writes is completed when this returns.
    pub fn start(
        planned: &Rc<Planned>,
        context: &Rc<ExecContext>,
    ) -> impl Future<Output = Result<Self, SqlError>> {
        Self::start_as(planned, context, false)
    }

    /// As [`Self::start`]. With `is_lazy`, a query locks rows and calls volatile functions only for the rows that are fetched,
    /// also if these functions write.
    pub async fn start_as(
        planned: &Rc<Planned>,
        context: &Rc<ExecContext>,
        is_lazy: bool,
    ) -> Result<Self, SqlError> {
        if context.open.has_own_catalog() {
            Box::pin(context.open.catalog()).await?;
        }

        // Check the privileges of the caller. The plan may then run with fewer rights.
        context.authorize_plan(&planned.needs, planned.catalog_version)?;
        let owner = context.for_plan(&planned.plan, &planned.needs)?;
        let context = owner.as_ref().unwrap_or(context);

        // Begin a command unless the caller has one.
        context.nesting.access.replace(Some(Rc::clone(&planned.needs)));
        let has_command = context.nesting.command.get() != CommandNumber::NEWEST;
        let command = (!has_command).then(|| RunningCommand::begin(context));
        context.nesting.goes_row_by_row.set(planned.calls_volatile);
        context.nesting.held.note_plan(planned.bytes);
        if context.nesting.held.is_nested() {
            budget::check_memory(context.memory_bytes())?;
        }
        if planned.may_read_target {
            planned.tables.iter().for_each(|(table, _)| context.open.end_bulk_load(*table));
        }

        // Prepare the state of the plan, with the subqueries that belong to no operator.
        let run = PlanState::new(&planned.plan, context);
        if let Some(all) = &planned.plan.detached {
            (0..all.len()).for_each(|at| super::subquery::register(all, at, &run));
        }
        let mut cursor = Self {
            planned: Rc::clone(planned),
            run,
            operator: None,
            held: VecDeque::new(),
            verb: "SELECT",
            count: 0,
            counts_rows: true,
            command: None,
            demand: None,
        };
        if planned.calls_writers {
            context.allow_nested_writes();
            let tables = planned.tables.iter().map(|(table, _)| *table);
            context.nesting.tables.borrow_mut().extend(tables);
        }
        let mut changed = match &planned.plan.root {
            _ if !planned.plan.changes.is_empty() => Box::pin(dml::change_all(&cursor.run)).await,
            // A query that only reads returns its rows on demand. A point lookup needs no operators.
            PlanRoot::Query(plan) if !planned.calls_writers || is_lazy => {
                let rows = match is_lazy && planned.calls_volatile {
                    true => None,
                    false => point::rows(plan, planned, &cursor.run).await?,
                };
                match rows {
                    Some(rows) => cursor.held = rows.into(),
                    None if is_lazy => {
                        context.nesting.held.begin_measuring();
                        let operator =
                            build_for_cursor(plan, cursor.demand.insert(RowCount::default()));
                        (cursor.operator, cursor.command) = (Some(operator), command);
                    }
                    None => (cursor.operator, cursor.command) = (Some(build(plan)), command),
                }
                return Ok(cursor);
            }
            // All changes of the routines belong to this statement, so it runs to its end.
            PlanRoot::Query(plan) => {
                Box::pin(buffered(build(plan), &cursor.run)).await.map(|rows| {
                    cursor.operator = Some(rows);
                    ("SELECT", dml::Changed::default())
                })
            }
            root => dml::change(root, planned.access.as_ref(), &cursor.run).await,
        };

        // Perform the actions and checks of foreign keys.
        if changed.is_ok() {
            context.nesting.access.take(); // policies do not apply to the actions of foreign keys
            changed = foreign_key::finish_statement(context).await.and(changed);
        }
        let (verb, changed) = match changed {
            Ok(changed) => changed,
            Err(error) => return Err(Box::pin(context.first_error(error)).await),
        };
        (cursor.verb, cursor.count) = (verb, changed.count);
        cursor.counts_rows = cursor.operator.is_some();
        cursor.held = changed.rows.into();
        Ok(cursor)
    }

    /// Announces that so many further rows will be read, so that one request can lock them.
    pub fn expect_rows(&self, count: usize) {
        self.demand.iter().for_each(|demand| demand.set(count));
    }

    /// Reads all remaining rows into memory, before a later statement changes the definitions of their tables.
    pub async fn finish_reading(&mut self) -> Result<(), SqlError> {
        self.expect_rows(usize::MAX);
        if let Some(operator) = self.operator.take() {
            self.operator = Some(buffered(operator, &self.run).await?);
        }
        self.command = None;
        Ok(())
    }

    /// Returns the context in which the plan runs.
    pub fn context(&self) -> &Rc<ExecContext> {
        &self.run.context
    }

    /// Returns the estimated memory of the operators and of the rows that are not fetched yet.
    pub fn size_bytes(&self) -> usize {
        let context = &self.run.context;
        let rows = self.held.as_slices();
        let held = &context.nesting.held;
        let batch_bytes = if held.is_nested() { held.bytes() } else { 0 };
        let row_bytes = bytes_of(rows.0) + bytes_of(rows.1);
        context.memory_bytes() + context.reserved_bytes.get() + batch_bytes + row_bytes
    }

    /// Returns the columns of the result.
    pub fn fields(&self) -> Option<&[Field]> {
        self.planned.fields.as_deref()
    }

    /// Returns the number of rows that the statement has changed or returned so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Lets the command tag count only the rows that are returned from now on, as that of one Execute does.
    pub fn restart_count(&mut self) {
        (self.count, self.counts_rows) = (0, true);
    }

    /// Returns the encoder that writes the rows for the client.
    pub fn encoder<'a>(&'a self, formats: Option<&'a Formats>) -> Encoder<'a> {
        let context = &*self.run.context;
        let facts = &context.facts;
        Encoder::new(formats, Rc::clone(&facts.zone), facts.style, Some(context))
    }

    /// Returns the next rows, at most `rows_max`.
    pub async fn next(&mut self, rows_max: u64) -> Result<Fetched, SqlError> {
        if self.held.is_empty() {
            let next = match &mut self.operator {
                Some(operator) => operator.next(&self.run).await?,
                None => None,
            };
            if next.is_none() {
                self.command = None;
            }
            match next {
                Some(rows) => self.held = rows.into(),
                None if self.planned.is_call => return Ok(Fetched::Finished("CALL".to_owned())),
                None => return Ok(Fetched::Finished(counted_tag(self.verb, self.count))),
            }
        }
        let wanted = usize::try_from(rows_max).unwrap_or(usize::MAX).min(self.held.len());
        let rows: Vec<_> = match wanted == self.held.len() {
            true => std::mem::take(&mut self.held).into(),
            false => self.held.drain(..wanted).collect(),
        };
        if self.counts_rows {
            self.count += rows.len() as u64;
        }
        Ok(Fetched::Rows(rows))
    }
}

/// Returns all rows of a query.
pub async fn all_rows(
    planned: &Rc<Planned>,
    context: &Rc<ExecContext>,
) -> Result<Vec<Row>, SqlError> {
    let mut cursor = Cursor::start(planned, context).await?;
    let mut all: Vec<Row> = std::mem::take(&mut cursor.held).into();
    if let Some(operator) = &mut cursor.operator {
        all.extend(collect(operator, &cursor.run).await?);
    }
    Ok(all)
}

/// Returns the first value of the first row, or NULL if there are no rows.
pub async fn one_value(
    planned: &Rc<Planned>,
    context: &Rc<ExecContext>,
) -> Result<Datum, SqlError> {
    let rows = all_rows(planned, context).await?;
    let value = rows.into_iter().next().and_then(|row| row.into_iter().next());
    Ok(value.unwrap_or(Datum::Null))
}
