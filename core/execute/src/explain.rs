//! EXPLAIN and EXPLAIN ANALYZE.

use std::rc::Rc;

use crate::counted::fresh_time;
use crate::cursor::{Cursor, Fetched};
use crate::planned::Planned;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Mono;
use shardforge_parser::ast::Explain;
use shardforge_parser::ast::ExplainFormat;
use shardforge_planner::optimize::{self, ExplainedParts};
use shardforge_sql::context::execution::ExecContext;

use crate::run::Pending;
use shardforge_parser::ast::Statement;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::Compound;
use shardforge_value::types::type_table::oid;

/// Runs CREATE TABLE AS or CREATE MATERIALIZED VIEW with the plan of its query.
type PlanConsumer =
    for<'a> fn(&'a Statement, &'a Rc<Planned>, &'a Rc<ExecContext>) -> Pending<'a, String>;

/// Returns the values of the result of EXPLAIN. With ANALYZE the plan is executed first. Its planning began at `began`.
pub async fn explain(
    wanted: &Explain,
    mut planned: Rc<Planned>,
    began: Mono,
    create: PlanConsumer,
    context: &Rc<ExecContext>,
) -> Result<Vec<Datum>, SqlError> {
    context.authorize_plan(&planned.needs, planned.catalog_version)?;
    if wanted.wal {
        check_log(wanted, &planned)?;
    }
    if !wanted.has_plan {
        return Ok(vec![value(wanted.format, optimize::without_plan(wanted.format))]);
    }
    let has_summary = wanted.summary.unwrap_or(wanted.analyze && wanted.timing);
    let planned_at = if has_summary { fresh_time(context).await } else { began };
    let mut times = vec![("Planning Time", planned_at.since(began))];

    // Run the statement with counters in its plan, and discard its rows.
    if wanted.analyze {
        if let Some(plan) =
            Rc::get_mut(&mut planned).and_then(|planned| Rc::get_mut(&mut planned.plan))
        {
            budget::bounded(|| {
                plan.add_counters(wanted.timing || wanted.buffers);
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

    // Collect the totals that follow the plan.
    let written = context.temporary_bytes.get().div_ceil(1_024);
    let times = times
        .into_iter()
        .filter(|_| has_summary)
        .map(|(name, time)| (name, format!("{:.3}", time.as_secs_f64() * 1e3), "ms"));
    let totals = (0 < written)
        .then(|| ("Temporary Files", written.to_string(), "kB"))
        .into_iter()
        .chain(times);
    let settings = wanted.settings.then(|| changed_settings(context));
    let Explain { costs, verbose, timing, buffers, .. } = *wanted;

    // Render the plan as one document, or as one row for each line of text.
    budget::bounded(|| {
        let plan = optimize::explain_with(
            &planned.plan,
            ExplainedParts { costs, verbose, timing, buffers },
        );
        if wanted.format != ExplainFormat::Text {
            let totals = totals.map(|(name, value, _)| (name.to_owned(), value)).collect();
            let text = plan.document(wanted.format, settings.as_deref(), totals);
            return Ok(vec![value(wanted.format, text)]);
        }
        let totals = totals.map(|(name, value, unit)| format!("{name}: {value} {unit}"));
        let listed = Vec::from_iter(
            settings
                .iter()
                .flatten()
                .map(|(name, setting_value)| format!("{name} = '{setting_value}'")),
        );
        let settings = (!listed.is_empty()).then(|| format!("Settings: {}", listed.join(", ")));
        Ok(plan
            .text()
            .into_iter()
            .chain(settings)
            .chain(totals)
            .map(|line| Datum::text(&line))
            .collect())
    })
}

fn value(format: ExplainFormat, text: String) -> Datum {
    match format {
        ExplainFormat::Json => Datum::Json(text.into()),
        ExplainFormat::Xml => Compound::datum(oid::XML, vec![Datum::text(&text)]),
        ExplainFormat::Text | ExplainFormat::Yaml => Datum::text(&text),
    }
}

/// Checks the option WAL. A query has no records to show, and those of a change belong to its commit.
fn check_log(wanted: &Explain, planned: &Planned) -> Result<(), SqlError> {
    if !wanted.analyze {
        return Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            "EXPLAIN option WAL requires ANALYZE",
        ));
    }
    if wanted.create.is_some()
        || planned.plan.root.target().is_some()
        || !planned.plan.changes.is_empty()
    {
        return Err(SqlError::unsupported("the option WAL for a change")
            .hint("The commit writes the log. Omit the option."));
    }
    Ok(())
}

/// Returns the parameters that affect plans and differ from their defaults.
fn changed_settings(context: &ExecContext) -> Vec<(&'static str, String)> {
    let changed =
        context.settings().all().into_iter().filter(|setting| setting.value != setting.default);
    changed
        .filter(|setting| {
            setting.category.starts_with("Query Tuning")
                || matches!(setting.name, "search_path" | "work_mem")
        })
        .map(|setting| (setting.name, setting.shown))
        .collect()
}

/// Returns the type of the values of EXPLAIN.
pub fn result_type(wanted: &Explain) -> DataType {
    match wanted.format {
        ExplainFormat::Json => DataType::Json,
        ExplainFormat::Xml => DataType::compound(oid::XML),
        ExplainFormat::Text | ExplainFormat::Yaml => DataType::Text,
    }
}
