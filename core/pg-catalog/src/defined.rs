//! The rows of `pg_aggregate`, `pg_operator` and `pg_cast` for the definitions of users.

use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_planner::catalog::cast::{CastDescriptor, CastMethod};
use shardforge_planner::catalog::operator::OperatorDescriptor;
use shardforge_planner::catalog::routine_form::{AggregateSteps, RoutineForm};
use shardforge_value::datum::{Datum, Row};

pub(crate) fn aggregates(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let rows = source.catalog.routines(source.database).filter_map(move |routine| {
        let RoutineForm::Aggregate(plain, moving) = &routine.form else { return None };
        let clauses = &plain.clauses;
        let kind = if clauses.is_hypothetical { "h" } else { clauses.direct.map_or("n", |_| "o") };
        let line = source
            .line()
            .oid("aggfnoid", routine.oid)
            .text("aggkind", kind)
            .int2("aggnumdirectargs", clauses.direct.unwrap_or(0))
            .oid("aggsortop", clauses.sort_operator.unwrap_or(0))
            .text("aggmfinalmodify", if kind == "n" { "r" } else { "w" });
        Some(moving.iter().fold(steps(line, "agg", "combinefn", plain), |line, moving_steps| {
            steps(line, "aggm", "invtransfn", moving_steps)
        }))
    });
    rows.map(RowBuilder::done)
}

pub(crate) fn casts(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let rows = source.catalog.all_defined::<CastDescriptor>(source.database).map(move |cast| {
        let (method, function) = match cast.method {
            CastMethod::Function(oid) => ("f", oid),
            CastMethod::Binary => ("b", 0),
            CastMethod::Text => ("i", 0),
        };
        source
            .line()
            .oid("oid", cast.oid)
            .oid("castsource", cast.source.oid())
            .oid("casttarget", cast.target.oid())
            .oid("castfunc", function)
            .text("castcontext", ["i", "a", "e"][cast.context as usize])
            .text("castmethod", method)
    });
    rows.map(RowBuilder::done)
}

pub(crate) fn operators(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let all = source.catalog.all_defined::<OperatorDescriptor>(source.database);
    all.map(move |operator| operator_row(source, operator).done())
}

fn steps(
    line: RowBuilder,
    prefix: &str,
    shortcut: &str,
    aggregate_steps: &AggregateSteps,
) -> RowBuilder {
    let column = |name: &str| format!("{prefix}{name}");
    line.oid(&column("transfn"), aggregate_steps.transition)
        .oid(&column("finalfn"), aggregate_steps.finish.unwrap_or(0))
        .oid(&column(shortcut), aggregate_steps.shortcut.unwrap_or(0))
        .bool(&column("finalextra"), aggregate_steps.has_extra)
        .text(&column("finalmodify"), &aggregate_steps.hints.0.to_string())
        .oid(
            &column("transtype"),
            aggregate_steps.clauses.state_domain.unwrap_or(aggregate_steps.state),
        )
        .int4(&column("transspace"), aggregate_steps.hints.1)
        .set(
            &column("initval"),
            aggregate_steps.initial.as_deref().map_or(Datum::Null, Datum::text),
        )
}

fn operator_row(source: &Source<'_>, operator: &OperatorDescriptor) -> RowBuilder {
    let hints = &operator.hints;
    let [left, right] = operator.left_and_right();
    let related = |at: usize, types: [u32; 2]| {
        let mut all = source.catalog.operators(source.database);
        all.find(|other| {
            Some(&other.name) == hints.related[at].as_ref() && other.left_and_right() == types
        })
        .map_or(0, |other| other.oid)
    };
    source
        .line()
        .oid("oid", operator.oid)
        .text("oprname", &operator.name)
        .oid("oprnamespace", source.namespace(&operator.schema))
        .oid("oprowner", operator.owner)
        .text("oprkind", if left == 0 { "l" } else { "b" })
        .bool("oprcanhash", hints.joins[0])
        .bool("oprcanmerge", hints.joins[1])
        .oid("oprleft", left)
        .oid("oprright", right)
        .oid("oprresult", operator.result.oid())
        .oid("oprcode", operator.function)
        .oid("oprcom", related(0, [right, left]))
        .oid("oprnegate", related(1, [left, right]))
        .oid("oprrest", hints.estimators[0])
        .oid("oprjoin", hints.estimators[1])
}
