//! The rows of `pg_aggregate`, `pg_operator` and `pg_cast` for the definitions of users.

use super::line::Line;
use super::rows::Source;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::routine_form::{AggregateSteps, OperatorHints, RoutineForm};
use shardforge_value::datum::{Datum, Row};

/// Returns the rows of the routines of a kind.
pub(super) fn rows(source: &Source<'_>, kind: &str) -> Vec<Row> {
    let all = source.catalog.routines(source.database).filter(|own| own.kind() == kind);
    all.filter_map(|own| {
        Some(match &own.form {
            RoutineForm::Code
            | RoutineForm::Constructor
            | RoutineForm::Collation(_)
            | RoutineForm::Configuration(_)
            | RoutineForm::Dictionary(..) => return None,

            RoutineForm::Aggregate(plain, moving) => {
                let line = source
                    .line()
                    .oid("aggfnoid", own.oid)
                    .text("aggkind", "n")
                    .text("aggmfinalmodify", "r");
                moving.iter().fold(steps(line, "agg", "combinefn", plain), |line, own| {
                    steps(line, "aggm", "invtransfn", own)
                })
            }
            RoutineForm::Operator(function, hints) => {
                operator(source, own, hints).oid("oprcode", *function)
            }
            RoutineForm::Cast(function, context) => source
                .line()
                .oid("oid", own.oid)
                .oid("castsource", own.signature().next()?.oid())
                .oid("casttarget", own.returns.oid())
                .oid("castfunc", function.unwrap_or(0))
                .text("castcontext", ["i", "a", "e"][*context as usize])
                .text("castmethod", if function.is_some() { "f" } else { "i" }),
        })
    })
    .map(Line::done)
    .collect()
}

fn steps(line: Line, prefix: &str, shortcut: &str, own: &AggregateSteps) -> Line {
    let column = |name: &str| format!("{prefix}{name}");
    line.oid(&column("transfn"), own.transition)
        .oid(&column("finalfn"), own.finish.unwrap_or(0))
        .oid(&column(shortcut), own.shortcut.unwrap_or(0))
        .bool(&column("finalextra"), own.has_extra)
        .text(&column("finalmodify"), &own.hints.0.to_string())
        .oid(&column("transtype"), own.state)
        .int4(&column("transspace"), own.hints.1)
        .set(&column("initval"), own.initial.as_deref().map_or(Datum::Null, Datum::text))
}

fn operator(source: &Source<'_>, own: &RoutineDescriptor, hints: &OperatorHints) -> Line {
    let operands = |own: &RoutineDescriptor| {
        own.declared_oids().fold([0, 0], |[_, left], right| [left, right])
    };
    let [left, right] = operands(own);
    let related = |at: usize, types: [u32; 2]| {
        let mut all = source.catalog.operators(source.database);
        all.find(|other| {
            Some(&other.name) == hints.related[at].as_ref() && operands(other) == types
        })
        .map_or(0, |other| other.oid)
    };
    source
        .line()
        .oid("oid", own.oid)
        .text("oprname", &own.name)
        .oid("oprnamespace", source.namespace(&own.schema))
        .oid("oprowner", own.owner)
        .text("oprkind", if left == 0 { "l" } else { "b" })
        .bool("oprcanhash", hints.joins[0])
        .bool("oprcanmerge", hints.joins[1])
        .oid("oprleft", left)
        .oid("oprright", right)
        .oid("oprresult", own.domain.unwrap_or(own.returns.oid()))
        .oid("oprcom", related(0, [right, left]))
        .oid("oprnegate", related(1, [left, right]))
        .oid("oprrest", hints.estimators[0])
        .oid("oprjoin", hints.estimators[1])
}
