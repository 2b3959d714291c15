//! Decides which expressions a worker can evaluate, and computes in advance what does not depend on the row.

use crate::run::PlanState;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, Implementation, Volatility};
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// Deeper expressions are evaluated row by row.
const DEPTH_MAX: usize = 48;

#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
enum Dependence {
    Statement,
    Row,
}

/// Whether values of a type are converted without the catalog.
fn is_self_contained(ty: &DataType) -> bool {
    match ty {
        DataType::Array(element) => is_self_contained(element),
        _ if ty.names_search_objects() => false,
        _ => !matches!(
            ty,
            DataType::Regclass
                | DataType::Regtype
                | DataType::Regproc
                | DataType::Reg(_)
                | DataType::Regnamespace
                | DataType::Regrole
                | DataType::Row(_)
                | DataType::Record
        ),
    }
}

/// Returns what the value depends on, or `None` if only the node's thread can compute it for a row.
fn dependence(expr: &Expr, depth: usize) -> Option<Dependence> {
    let of_children =
        expr.children().into_iter().try_fold(Dependence::Statement, |most, child| {
            Some(most.max(dependence(child, depth.checked_sub(1)?)?))
        })?;
    let needs_no_session = match expr {
        Expr::Column(_) => return Some(Dependence::Row),
        Expr::Deferred { .. } | Expr::Local(_) => return None,
        Expr::Cast { from, to, .. } => is_self_contained(from) && is_self_contained(to),
        Expr::Quantified { test, .. } if test.calls_routine() => return None,
        Expr::Quantified { test, .. } => test.is_indexable(),
        Expr::Call { function, args, .. } => {
            let def = functions::by_id(*function)
                .filter(|def| def.volatility != Volatility::Volatile && !function.is_routine())?;
            // Stable functions of times need only the time zone and the formats.
            let is_of_time = [DataType::Timestamp, DataType::Timestamptz, DataType::Interval]
                .iter()
                .any(|ty| def.args.contains(&ty.oid()));
            // A configuration or a dictionary of a user is in the catalog.
            let is_built_in = !matches!(
                def.args.first(),
                Some(&(oid::REGCONFIG | oid::REGDICTIONARY))
            ) || matches!(&args[0], Expr::Const(Datum::Compound(search_object), _) if search_object.text().parse::<u32>().is_err());
            is_built_in
                && !matches!(def.implementation, Implementation::Session)
                && (def.volatility == Volatility::Immutable || is_of_time)
        }
        _ => true,
    };
    (needs_no_session || of_children == Dependence::Statement).then_some(of_children)
}

/// Whether a worker can evaluate the expression.
pub fn is_portable(expr: &Expr) -> bool {
    dependence(expr, DEPTH_MAX).is_some()
}

/// Replaces parameters and other operands that are the same for all rows by their values.
pub(super) async fn specialize(expr: &mut Expr, run: &PlanState) {
    let mut open = vec![expr];
    while let Some(part) = open.pop() {
        if matches!(part, Expr::Const(..))
            || dependence(part, DEPTH_MAX) != Some(Dependence::Statement)
        {
            open.extend(part.children_mut());
            continue;
        }
        *part = run.value(part).await.map_or_else(Expr::Error, Expr::constant);
    }
}
