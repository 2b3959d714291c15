//! UPDATE of the estimated sizes in `pg_class`. No other change of a system view is possible.

use std::rc::Rc;

use crate::operator::BoxOperator;
use crate::planned;
use crate::run::PlanState;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{
    Expr, ExprKind, Name, Query, SelectItem, SetBody, Statement, TableRef, Update,
};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::statistics::TableStatistics;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::statistics::save_statistics;
use shardforge_value::datum::Row;
use shardforge_value::types::DataType;

const COLUMNS: [&str; 2] = ["reltuples", "relpages"];

/// Returns a query for the OIDs and both new values, or `None` for any other UPDATE.
pub(crate) fn query(own: &Update, scope: CatalogScope<'_>) -> Option<Statement> {
    let is_plain = own
        .assignments
        .iter()
        .all(|it| COLUMNS.contains(&&*it.column.text) && it.subscripts.is_empty())
        && own.from.is_empty()
        && own.returning.is_empty()
        && own.current_of.is_none();
    if !is_plain || pg_catalog::named_view(scope, &own.table)?.name != "pg_class" {
        return None;
    }
    let item = |name: &str| {
        let old = Expr { kind: ExprKind::Column(vec![Name::new(name, false, 0)]), position: 0 };
        let new = own.assignments.iter().find(|it| it.column.text == name);
        SelectItem::Expr { expr: new.map_or(old, |it| it.value.clone()), alias: None }
    };
    let table = TableRef::Table { only: false, name: own.table.clone(), alias: own.alias.clone() };
    let mut query = Query::selecting(item("oid"), vec![table]);
    if let SetBody::Select(select) = &mut query.body {
        select.items.extend(COLUMNS.map(item));
        select.filter.clone_from(&own.filter);
    }
    Some(Statement::Query(Box::new(query)))
}

/// Replaces the estimates until the next analysis, with the rows of [`query`]. Returns their number.
pub(crate) async fn replace(mut rows: BoxOperator, run: &PlanState) -> Result<u64, SqlError> {
    let (context, mut count) = (&run.context, 0);
    if !context.authority(&*context.catalog()?).is_superuser() {
        return Err(context.denied("permission denied for table pg_class"));
    }
    context.open.check_writable("UPDATE")?;
    context.open.volatile.forbid_repeat();
    while let Some(batch) = rows.next(run).await? {
        for row in &batch {
            let statistics = changed(row, context)?;
            save_statistics(&statistics, &context.open.txn).await?;
            context.services.common.statistics.put(statistics);
            context.tick(10).await;
            count += 1;
        }
    }
    Ok(count)
}

fn changed(row: &Row, context: &Rc<ExecContext>) -> Result<TableStatistics, SqlError> {
    let number = |at: usize| {
        let value = planned::assign(&row[at], &row[at].natural_type(), &DataType::Float4, context)?;
        Ok::<_, SqlError>(value.get::<f64>().ok().filter(|own| (0.0..1e15).contains(own)))
    };
    let table = context.catalog()?.table_by_oid(row[0].get()?).map(|own| own.oid);
    let (Some(table), Some(rows), Some(pages)) = (table, number(1)?, number(2)?) else {
        return Err(SqlError::unsupported("this estimate in pg_class"));
    };
    let known = context.services.common.statistics.analyzed(table).filter(|_| 1.0 <= rows);
    let columns = known.map(|own| own.columns.clone()).unwrap_or_default();
    Ok(TableStatistics { table, rows, bytes: pg_catalog::bytes_of_pages(rows, pages), columns })
}
