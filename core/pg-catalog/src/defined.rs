//! The rows of `pg_aggregate`, `pg_operator` and `pg_cast` for the definitions of users.

use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::routine_form::{AggregateSteps, OperatorHints, RoutineForm};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::functions::FunctionId;

/// Returns the rows of the routines of a kind.
pub(crate) fn rows(source: &Source<'_>, kind: &str) -> Vec<Row> {
    let all = source.catalog.routines(source.database).filter(|routine| routine.kind() == kind);
    all.filter_map(|routine| {
        Some(match &routine.form {
            RoutineForm::Code
            | RoutineForm::Constructor
            | RoutineForm::Collation(_)
            | RoutineForm::Configuration(_)
            | RoutineForm::Dictionary(..) => return None,

            RoutineForm::Aggregate(plain, moving) => {
                let clauses = &plain.clauses;
                let kind =
                    if clauses.is_hypothetical { "h" } else { clauses.direct.map_or("n", |_| "o") };
                let line = source
                    .line()
                    .oid("aggfnoid", routine.oid)
                    .text("aggkind", kind)
                    .int2("aggnumdirectargs", clauses.direct.unwrap_or(0))
                    .oid("aggsortop", clauses.sort_operator.unwrap_or(0))
                    .text("aggmfinalmodify", if kind == "n" { "r" } else { "w" });
                moving.iter().fold(steps(line, "agg", "combinefn", plain), |line, moving_steps| {
                    steps(line, "aggm", "invtransfn", moving_steps)
                })
            }
            RoutineForm::Operator(function, hints) => {
                operator(source, routine, hints).oid("oprcode", *function)
            }
            RoutineForm::Cast(function, context) => source
                .line()
                .oid("oid", routine.oid)
                .oid("castsource", routine.declared_oids().next()?)
                .oid("casttarget", routine.declared_oids().last()?)
                .oid("castfunc", function.filter(|oid| *oid != FunctionId::RELABEL.0).unwrap_or(0))
                .text("castcontext", ["i", "a", "e"][*context as usize])
                .text(
                    "castmethod",
                    function
                        .map_or("i", |oid| if oid == FunctionId::RELABEL.0 { "b" } else { "f" }),
                ),
        })
    })
    .map(RowBuilder::done)
    .collect()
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

fn operator(source: &Source<'_>, routine: &RoutineDescriptor, hints: &OperatorHints) -> RowBuilder {
    let operands = |descriptor: &RoutineDescriptor| {
        descriptor.declared_oids().fold([0, 0], |[_, left], right| [left, right])
    };
    let [left, right] = operands(routine);
    let related = |at: usize, types: [u32; 2]| {
        let mut all = source.catalog.operators(source.database);
        all.find(|other| {
            Some(&other.name) == hints.related[at].as_ref() && operands(other) == types
        })
        .map_or(0, |other| other.oid)
    };
    source
        .line()
        .oid("oid", routine.oid)
        .text("oprname", &routine.name)
        .oid("oprnamespace", source.namespace(&routine.schema))
        .oid("oprowner", routine.owner)
        .text("oprkind", if left == 0 { "l" } else { "b" })
        .bool("oprcanhash", hints.joins[0])
        .bool("oprcanmerge", hints.joins[1])
        .oid("oprleft", left)
        .oid("oprright", right)
        .oid("oprresult", routine.domain.unwrap_or(routine.returns.oid()))
        .oid("oprcom", related(0, [right, left]))
        .oid("oprnegate", related(1, [left, right]))
        .oid("oprrest", hints.estimators[0])
        .oid("oprjoin", hints.estimators[1])
}
