//! Reads the rows of a query in a routine: all of them, only the first ones, or as a loop or a cursor needs them.

use std::cell::Cell;
use std::rc::Rc;

use super::frame::ResultRows;
use super::query::{check_parameters, row_type};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::cursor::{Cursor, Fetched};
use shardforge_execute::planned::Planned;
use shardforge_execute::run::{Pending, StackChecked, bytes_of};
use shardforge_sql::context::current_row::CursorTracking;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::objects::KeptMemory;
use shardforge_sql::context::routine_state::OpenQuery;
use shardforge_value::datum::Row;

/// Which rows of a query a routine needs. A statement that changes rows always runs to its end.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum RowDemand {
    /// The query runs to its end, and so many of its first rows are kept.
    All(usize),
    /// The query ends after so many rows.
    First(usize),
    /// So many rows are read now, and the query stays open for a loop.
    Loop(usize),
    /// The query stays open for a cursor.
    Cursor,
}

impl RowDemand {
    /// Returns the most rows that the result contains.
    pub(super) fn rows_max(self) -> usize {
        match self {
            Self::All(count) | Self::First(count) => count,
            Self::Loop(_) | Self::Cursor => usize::MAX,
        }
    }
}

/// Starts a plan, and reads the rows that are needed now.
pub(super) async fn rows(
    planned: &Rc<Planned>,
    context: &Rc<ExecContext>,
    keep: RowDemand,
) -> Result<ResultRows, SqlError> {
    check_parameters(planned, context)?;
    // The cursor of confined code would outlive its confinement, and could fail a later statement of another role.
    let is_complete = keep == RowDemand::Cursor && context.facts.is_confined();
    let outer_bytes = context.memory_bytes();
    let mut cursor = Cursor::start_as(planned, context, !matches!(keep, RowDemand::All(_))).await?;
    let mut result = ResultRows { ty: cursor.fields().map(row_type), ..ResultRows::default() };
    let wanted = match keep {
        _ if is_complete => usize::MAX,
        RowDemand::All(_) => usize::MAX,
        RowDemand::First(count) | RowDemand::Loop(count) => count,
        RowDemand::Cursor => 0,
    };
    while result.rows.len() < wanted {
        cursor.expect_rows(wanted - result.rows.len());
        let Fetched::Rows(mut batch) = cursor.next(u64::MAX).await? else { break };
        batch.truncate(keep.rows_max() - result.rows.len());
        context.charge(bytes_of(&batch))?;
        result.rows.extend(batch);
    }
    result.count = Some(cursor.count());
    if keep == RowDemand::Cursor && !planned.tables.is_empty() {
        let tracking = CursorTracking::begin(&planned.plan.fields, &planned.tables, context)?;
        result.tracking = Some(Box::new(tracking));
    }

    // The rows of a bulk load have no command number, so an open query would find later ones.
    if matches!(keep, RowDemand::Loop(_) | RowDemand::Cursor) && wanted <= result.rows.len() {
        planned.tables.iter().for_each(|(table, _)| context.open.end_bulk_load(*table));
        context.release(bytes_of(result.rows.make_contiguous()));
        let mut memory = KeptMemory::new(&context.facts.objects);
        memory.add(cursor.size_bytes().saturating_sub(outer_bytes))?;
        let mut context_memory = KeptMemory::new(&context.facts.objects);
        context_memory.add(context.kept_bytes() + planned.bytes)?;
        let source = Some((cursor, Rc::clone(context), context_memory));
        let state = QueryState { source, rows: Vec::new(), memory, outer_bytes };
        let query: Rc<dyn OpenQuery> = Rc::new(RunningQuery(Cell::new(Some(state))));
        context.open.routines.borrow_mut().add_query(&query);
        result.rest = Some(query);
    }
    Ok(result)
}

/// A query with further rows. Its state is absent while it runs, and after it has failed.
struct RunningQuery(Cell<Option<QueryState>>);

struct QueryState {
    /// The plan, the context of its statement and the memory of both, until it ends.
    source: Option<(Cursor, Rc<ExecContext>, KeptMemory)>,
    /// The rows that are computed and not returned yet.
    rows: Vec<Row>,
    /// Accounts for these rows and for the operators.
    memory: KeptMemory,
    /// The memory of the statements around the query when it began, in bytes.
    outer_bytes: usize,
}

impl QueryState {
    /// Computes rows until there are `count`, or to the end. `None` means that the reader needs no rows, but only that end.
    async fn fill(&mut self, count: Option<usize>, reader: &ExecContext) -> Result<(), SqlError> {
        let mut row_bytes = 0;
        while count.is_none_or(|count| self.rows.len() < count)
            && let Some((cursor, context, _)) = &mut self.source
        {
            context.open.catalog().await?;
            cursor.expect_rows(count.unwrap_or(usize::MAX) - self.rows.len());
            let fetched = cursor.next(u64::MAX).await;
            // The query must not choose the search path of another role, or of code that has not asked for its rows.
            if count.is_some() && reader.facts.user.oid == context.facts.user.oid {
                reader.absorb(context)?;
            } else {
                context.take_setting_changes();
            }
            let operator_bytes = cursor.size_bytes().saturating_sub(self.outer_bytes);
            match fetched? {
                Fetched::Rows(rows) => {
                    row_bytes += bytes_of(&rows);
                    self.rows.extend(rows);
                }
                Fetched::Finished(_) => self.source = None,
            }
            self.memory.remove(self.memory.bytes());
            self.memory.add(operator_bytes + row_bytes)?;
        }
        Ok(())
    }
}

impl OpenQuery for RunningQuery {
    fn read<'a>(&'a self, count: usize, reader: &'a ExecContext) -> Pending<'a, Vec<Row>> {
        Box::pin(StackChecked(Box::pin(async move {
            let Some(mut state) = self.0.take() else {
                let message = "cursor cannot be run";
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            };
            state.fill(Some(count), reader).await?;
            let rows = std::mem::take(&mut state.rows);
            self.0.set(Some(state));
            Ok(rows)
        })))
    }

    fn finish_reading<'a>(&'a self, reader: &'a ExecContext) -> Pending<'a, ()> {
        Box::pin(async move {
            if let Some(mut state) = self.0.take() {
                state.fill(None, reader).await?;
                self.0.set(Some(state));
            }
            Ok(())
        })
    }
}
