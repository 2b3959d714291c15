//! Finds the domain and the precision of a query's column. Expressions have only base types, so it follows the plan.

use super::binder::Binder;
use crate::catalog::objects::TypeRules;
use crate::plan::{LogicalPlan, ScanSource};
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;

/// Returns the rules of the column at a position. Returns `None` unless it comes from tables or casts with the same rules.
pub(super) fn of_column(plan: &LogicalPlan, at: usize, ctes: &[LogicalPlan]) -> Option<TypeRules> {
    budget::step();
    match plan {
        LogicalPlan::Scan { source: ScanSource::Table(table), .. } => {
            Some(table.columns.get(at)?.rules)
        }
        LogicalPlan::Cte { number, .. } => of_column(ctes.get(*number)?, at, ctes),
        LogicalPlan::Project { input, exprs }
        | LogicalPlan::Aggregate { input, keys: exprs, .. } => match exprs.get(at)? {
            Expr::Column(below) => of_column(input, *below, ctes),
            other => of_cast(other),
        },
        LogicalPlan::Values { rows, .. } => common(rows.iter().map(|row| of_cast(row.get(at)?))),
        LogicalPlan::Append { .. } | LogicalPlan::SetOperation { .. } => {
            common(plan.inputs().into_iter().map(|input| of_column(input, at, ctes)))
        }
        LogicalPlan::Join { left, right, .. } => match at.checked_sub(left.width()) {
            Some(at) => of_column(right, at, ctes),
            None => of_column(left, at, ctes),
        },
        // The other nodes begin with the columns of their first input, if they have one.
        _ => of_column(plan.inputs().first().filter(|input| at < input.width())?, at, ctes),
    }
}

fn of_cast(expr: &Expr) -> Option<TypeRules> {
    let Expr::Call { function, args, .. } = expr else { return None };
    match (*function, &args[..]) {
        (FunctionId::CHECK_DOMAIN, [Expr::Const(Datum::Oid(oid), _), _]) => {
            Some(TypeRules { precision: None, domain: Some(*oid) })
        }
        (FunctionId::ROUND_TIME, [_, Expr::Const(Datum::Int4(digits), _)]) => {
            Some(TypeRules { precision: u8::try_from(*digits).ok(), domain: None })
        }
        _ => None,
    }
}

fn common(mut all: impl Iterator<Item = Option<TypeRules>>) -> Option<TypeRules> {
    all.next()?.filter(|first| all.all(|other| other == Some(*first)))
}

impl Binder<'_> {
    /// Whether an expression is a cast with rules, or a column that is not known to have none.
    pub(super) fn may_have_domain(&mut self, expr: &Expr) -> bool {
        let Expr::Column(at) = expr else { return of_cast(expr).is_some() };
        let scope = self.names.scope();
        let stored =
            self.level().scope.columns.iter().find(|own| own.index == *at).and_then(|own| {
                scope?
                    .catalog
                    .table_by_oid(own.table_oid)?
                    .column_by_id(u16::try_from(own.attnum - 1).ok()?)
            });
        stored.is_none_or(|own| own.rules != TypeRules::default())
    }
}
