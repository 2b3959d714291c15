//! CREATE TABLE AS and SELECT INTO.

use std::rc::Rc;

use crate::common::lock::BINDS_MAX;
use crate::common::{names, temporary};
use crate::table::draft::Draft;
use crate::table::storage_options;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::cursor::{Cursor, Fetched};
use shardforge_execute::planned::{self, PlanFacts, Planned};
use shardforge_execute::write::TableWriter;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{CreateTableAs, Query, Statement};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::domain_default::default_of;
use shardforge_planner::catalog::objects::TableLineage;
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::types::DataType;

/// Creates a table with the columns and rows of a query. Returns the command tag.
pub(crate) async fn create(
    create: &CreateTableAs,
    context: &Rc<ExecContext>,
) -> Result<String, SqlError> {
    let count = create_from(create, &plan(&create.query, context).await?, context).await?;
    Ok(count.map_or_else(|| "CREATE TABLE AS".to_owned(), |count| format!("SELECT {count}")))
}

/// Creates the table for a planned query. Returns the number of rows, if the query has run.
pub async fn create_from(
    create: &CreateTableAs,
    planned: &Rc<Planned>,
    context: &Rc<ExecContext>,
) -> Result<Option<u64>, SqlError> {
    context.require_role()?;
    context.note_definition(&context.open.catalog().await?);
    let fields = planned.fields.as_deref().unwrap_or_default();
    let Some(oid) = table(create, fields, sources(planned), context).await? else {
        return Ok(None);
    };
    let catalog = context.open.catalog().await?;
    let (true, Some(table)) = (create.with_data, catalog.table_by_oid(oid)) else {
        return Ok(None);
    };
    fill(table, planned, context).await.map(Some)
}

/// Returns the relations and columns that a query names. Those behind a view are read with the role of its owner.
fn sources(planned: &Planned) -> Vec<(u32, i16)> {
    let caller_requirements =
        planned.needs.requirements.iter().filter(|needed| needed.role.is_none());
    let read = caller_requirements.filter_map(|needed| match needed.operation {
        Operation::AnyColumn(privilege::SELECT) => Some((needed.object, 0)),
        Operation::Column(privilege::SELECT, number) => Some((needed.object, number)),
        _ => None, // reads no rows
    });
    read.collect()
}

/// Inserts the result of a query into an empty table. Returns the number of rows.
pub(crate) async fn fill(
    table: &Rc<TableDescriptor>,
    planned: &Rc<Planned>,
    context: &Rc<ExecContext>,
) -> Result<u64, SqlError> {
    let access = Rc::new(TableAccess::new(Rc::clone(table)));
    // A routine of the query must not change the definition of the table that is being filled.
    context.nesting.tables.borrow_mut().push(table.id);
    let report = context.report_progress(LongOperation::Fill, table.oid);
    let mut cursor = Cursor::start(planned, context).await?;
    let mut writer = TableWriter::new(context, access);
    while let Fetched::Rows(rows) = cursor.next(u64::MAX).await? {
        for row in &rows {
            writer.insert(row).await?;
        }
        report.add_rows(rows.len());
    }
    writer.finish().await?;
    context.nesting.tables.borrow_mut().retain(|id| *id != table.id);
    Ok(report.rows())
}

/// Plans the query, and registers its tables so that schema changes wait for this transaction.
pub(crate) async fn plan(
    query: &Query,
    context: &Rc<ExecContext>,
) -> Result<Rc<Planned>, SqlError> {
    let query = Statement::Query(Box::new(query.clone()));
    for _ in 0..BINDS_MAX {
        let planned = planned::plan(&query, &[], &PlanFacts::of(context).await?)?;
        if !planned.parameters.is_empty() {
            return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, "there is no parameter $1"));
        }
        match context.open.use_tables(&planned.tables, false) {
            None => return Ok(Rc::new(planned)),
            Some(table) => {
                context
                    .open
                    .await_tables(table, &planned.tables, context.facts.wait, &context.services)
                    .await?;
            }
        }
    }
    Err(TxnError::Serialization("other transactions changed the tables too often").into())
}

/// Creates the table and returns its number. Returns `None` if it exists already, and the statement allows that.
async fn table(
    create: &CreateTableAs,
    fields: &[Field],
    sources: Vec<(u32, i16)>,
    context: &ExecContext,
) -> Result<Option<u32>, SqlError> {
    let name = &create.name.name().text;

    // Choose the schema, and check that the name is free in it.
    let temporary = temporary::action(&create.name, create.temporary);
    let schema = match temporary {
        Some(_) => temporary::schema_for(context, &create.name).await?,
        None => names::schema_for_new(context, &*context.open.catalog().await?, &create.name)?,
    };
    let catalog = context.open.catalog().await?;
    if catalog.relation(context.facts.database.oid, &[], Some(&schema), name).is_some() {
        let exists = names::exists_already(name);
        if !create.if_not_exists {
            return Err(exists);
        }
        let notice = SqlError::new(exists.state, format!("{}, skipping", exists.message));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(None);
    }
    names::check_no_type(context, &catalog, &schema, name)?;
    if fields.len() < create.columns.len() {
        let message = "too many column names were specified";
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
    }
    let mut draft = Draft::new(context, &catalog, &schema, name).await?;
    draft.table.tuning.is_unlogged = create.is_unlogged;
    storage_options::set_parameters(&mut draft.table, &create.options)?;

    // Create a column for each field of the query. Listed names replace those of the first fields.
    for (at, field) in fields.iter().enumerate() {
        let name = create.columns.get(at).map_or(&field.name, |name| &name.text).clone();
        if draft.table.ordinal(&name).is_some() {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
        }
        if field.ty.is_transient() && field.ty != DataType::Unknown {
            let message = format!("column \"{name}\" has pseudo-type {}", field.ty.name());
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
        if field.ty.is_nested() && field.rules.domain.is_none() {
            return Err(SqlError::unsupported("a column of arrays of arrays without a domain")
                .hint("Cast the value to the array type of its domain."));
        }
        let id = u16::try_from(at).unwrap_or(u16::MAX);
        let mut column = ColumnDescriptor::new(id, &name, field.ty.clone());
        (column.rules, column.default) = (field.rules, default_of(field.rules, &catalog));
        column.tuning.collation = shardforge_planner::bind::column_collation(field)?;
        draft.size.add_column(&column)?;
        draft.table.columns.push(column);
    }
    let oid = draft.table.oid;

    // Record the columns from which the rows come, and store the table.
    if !sources.is_empty() {
        rows::insert_described(&context.open.txn, &TableLineage { table: oid, sources }).await?;
    }
    draft.write().await?;
    if let Some(action) = temporary {
        context.facts.temporary.at_commit(oid, action);
    }
    Ok(Some(oid))
}
