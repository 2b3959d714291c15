//! EXPLAIN and EXPLAIN ANALYZE.

use std::rc::Rc;

use super::counted::fresh_time;
use super::cursor::{Cursor, Fetched};
use super::planned::Planned;
use crate::context::execution::ExecContext;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::time::Mono;
use shardforge_parser::ast::Explain;
use shardforge_parser::ast::ExplainFormat;
use shardforge_planner::optimize;

use super::run::Pending;
use shardforge_parser::ast::Statement;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::Compound;
use shardforge_value::types::type_table::oid;

/// Runs CREATE TABLE AS with the plan of its query.
type PlanConsumer =
    for<'a> fn(&'a Statement, &'a Rc<Planned>, &'a Rc<ExecContext>) -> Pending<'a, String>;

/// Returns the values of the result of EXPLAIN. With ANALYZE the plan is executed first. Its planning began at `began`.
pub(crate) async fn explain(
    wanted: &Explain,
    mut planned: Rc<Planned>,
    began: Mono,
    create: PlanConsumer,
    context: &Rc<ExecContext>,
) -> Result<Vec<Datum>, SqlError> {
    context.authorize_plan(&planned.needs, planned.catalog_version)?;
    let has_summary = wanted.summary.unwrap_or(wanted.analyze && wanted.timing);
    let planned_at = if has_summary { fresh_time(context).await } else { began };
    let mut times = vec![("Planning Time", planned_at.since(began))];
    if wanted.analyze {
        if let Some(plan) = Rc::get_mut(&mut planned).and_then(|own| Rc::get_mut(&mut own.plan)) {
            budget::bounded(|| {
                plan.add_counters(wanted.timing);
                Ok(())
            })?;
        }
        if let Some(statement) = &wanted.create {
            create(statement, &planned, context).await?;
        } else {
            let mut cursor = Cursor::start(&planned, context).await?;
            while let Fetched::Rows(_) = cursor.next(u64::MAX).await? {}
        }
        times.push(("Execution Time", fresh_time(context).await.since(planned_at)));
    }
    let written = context.temporary_bytes.get().div_ceil(1_024);
    let times = times
        .into_iter()
        .filter(|_| has_summary)
        .map(|(name, time)| (name, format!("{:.3}", time.as_secs_f64() * 1e3), "ms"));
    let totals = (0 < written)
        .then(|| ("Temporary Files", written.to_string(), "kB"))
        .into_iter()
        .chain(times);
    budget::bounded(|| {
        let plan = optimize::explain(&planned.plan, wanted.costs);
        if wanted.format != ExplainFormat::Text {
            let totals = totals.map(|(name, value, _)| (name.to_owned(), value)).collect();
            let text = plan.document(wanted.format, totals);
            return Ok(vec![match wanted.format {
                ExplainFormat::Json => Datum::Json(text.into()),
                ExplainFormat::Xml => Compound::datum(oid::XML, vec![Datum::text(&text)]),
                ExplainFormat::Text | ExplainFormat::Yaml => Datum::text(&text),
            }]);
        }
        let totals = totals.map(|(name, value, unit)| format!("{name}: {value} {unit}"));
        Ok(plan.text().into_iter().chain(totals).map(|line| Datum::text(&line)).collect())
    })
}

/// Returns the type of the values of EXPLAIN.
pub(crate) fn result_type(wanted: &Explain) -> DataType {
    match wanted.format {
        ExplainFormat::Json => DataType::Json,
        ExplainFormat::Xml => DataType::compound(oid::XML),
        ExplainFormat::Text | ExplainFormat::Yaml => DataType::Text,
    }
}
