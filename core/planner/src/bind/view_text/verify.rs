//! Prints a query, and checks that the text has the plan of the view. So a dump never changes a view.

use std::rc::Rc;

use super::query::{Printed, QueryPrinter, ResultForm};
use crate::bind::binder::Binder;
use crate::bind::deparse::Spelling;
use crate::bind::resolution::{Definer, NameResolver};
use crate::catalog::objects::ViewDescriptor;
use crate::plan::{Field, LogicalPlan};
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::Query;
use shardforge_parser::parse_query;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

/// Words of the clauses that a syntax tree or a plan does not keep.
const LOST_WORDS: [&str; 2] = ["tablesample", "not materialized"];

/// Returns the query of a view, or `None` if it has a part that cannot be printed.
pub fn printed_view(
    view: &ViewDescriptor,
    pretty: bool,
    spelling: Spelling<'_>,
    definer: Definer<'_>,
) -> Option<String> {
    let form = ResultForm { columns: &view.columns, has_names: true, ..ResultForm::default() };
    verified(view, definer, &mut |binder, query| {
        QueryPrinter::new(binder, spelling, pretty).query(query, form, 0)
    })
}

/// Does the same for the condition of a policy, which is stored as a view.
pub fn printed_policy(
    view: &ViewDescriptor,
    spelling: Spelling<'_>,
    definer: Definer<'_>,
) -> Option<String> {
    let (name, mut printed) = (quote_ident(&view.columns.first()?.name), None);
    verified(view, definer, &mut |binder, query| {
        let [from, condition] = QueryPrinter::new(binder, spelling, false).policy(query)?;
        Ok(format!("SELECT true AS {name}{from} WHERE {}", printed.insert(condition)))
    })?;
    printed
}

/// Whether a text may have a clause that printing would lose.
pub(super) fn has_lost_word(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    LOST_WORDS.iter().any(|word| lower.contains(word))
}

/// Returns the result of `print` if it has the plan and the columns of the view.
fn verified(
    view: &ViewDescriptor,
    definer: Definer<'_>,
    print: &mut dyn FnMut(Binder<'_>, &Query) -> Printed,
) -> Option<String> {
    if has_lost_word(&view.query.text) {
        return None;
    }
    let binder = |resolver, within| {
        let mut binder = Binder::for_printing(definer.names);
        (binder.resolver, binder.views.within) = (resolver, within);
        binder.views.is_shallow = true;
        binder
    };
    let shared = Rc::new(view.clone());
    let stored = || NameResolver::of(&view.query).map(|own| binder(own, Some(Rc::clone(&shared))));
    let printed = budget::bounded(|| {
        let query = parse_query(&view.query.text)?;
        let text = print(stored()?, &query)?;
        let resolver = NameResolver::New { resolved: Box::default(), definer, has_table: false };
        let (plans, fields) = bound(binder(resolver, None), &parse_query(&text)?)?;
        let columns = view.columns.iter().map(|own| (&own.name, &own.ty));
        let (own_plans, own_fields) = bound(stored()?, &query)?;
        let is_same = fields.iter().map(|own| (&own.name, &own.ty)).eq(columns)
            && plans == own_plans
            && fields.iter().zip(&own_fields).all(|(one, other)| one.rules == other.rules);
        Ok(is_same.then_some(text))
    });
    printed.ok().flatten()
}

/// Returns the plans of a query and of its separate parts in a comparable form, and its columns.
pub(super) fn bound(
    mut binder: Binder<'_>,
    query: &Query,
) -> Result<(Vec<LogicalPlan>, Vec<Field>), SqlError> {
    let (own, _) = binder.nested(|binder| binder.query(query, None))?;
    let mut plans = binder.ctes;
    plans.push(LogicalPlan::Apply { input: Box::new(own.plan), subqueries: binder.detached });
    let mut open = Vec::from_iter(&mut plans);
    while let Some(node) = open.pop() {
        node.exprs_mut().into_iter().for_each(make_comparable);
        open.extend(node.inputs_mut());
    }
    Ok((plans, own.fields))
}

/// Removes differences between an expression and its printed form: casts without a modifier become explicit, and `ELSE NULL` goes.
pub fn make_comparable(expr: &mut Expr) {
    if let Some(short) = short_form(expr) {
        *expr = short;
    }
    if let Expr::InList { expr, list, .. } = expr {
        list.iter_mut().chain([&mut **expr]).for_each(varchar_as_text);
    }
    if let Expr::Cast { to, explicit, .. } = expr
        && to.typmod() == -1
    {
        *explicit = true;
    }
    if let Expr::Case { otherwise, .. } = expr {
        otherwise.take_if(|own| matches!(&**own, Expr::Const(value, _) if value.is_null()));
    }
    expr.children_mut().into_iter().for_each(make_comparable);
}

/// Returns IN, NOT BETWEEN or IS NOT DISTINCT FROM for the expression that is printed in its place.
fn short_form(expr: &Expr) -> Option<Expr> {
    match expr {
        Expr::AnyAll { op: CompareOp::Eq, left, array, all: all @ false }
        | Expr::AnyAll { op: CompareOp::Ne, left, array, all: all @ true } => {
            let array = match &**array {
                Expr::Cast { expr, from, to, .. }
                    if matches!(
                        (from.element(), to.element()),
                        (Some(DataType::Varchar(_)), Some(DataType::Text))
                    ) =>
                {
                    expr
                }
                _ => array,
            };
            let Expr::Array { items, .. } = &**array else { return None };
            Some(Expr::InList { expr: left.clone(), list: items.clone(), negated: *all })
        }
        Expr::Not(inner) => {
            let Expr::IsDistinct { left, right, negated } = &**inner else { return None };
            Some(Expr::IsDistinct { left: left.clone(), right: right.clone(), negated: !negated })
        }
        Expr::Or(parts) => {
            let [
                Expr::Compare { op: CompareOp::Lt, left, right: low },
                Expr::Compare { op: CompareOp::Gt, left: again, right: high },
            ] = parts.as_slice()
            else {
                return None;
            };
            let both = [(CompareOp::Ge, left, low), (CompareOp::Le, again, high)].map(
                |(op, left, right)| Expr::Compare { op, left: left.clone(), right: right.clone() },
            );
            Some(Expr::Not(Box::new(Expr::And(both.into()))))
        }
        _ => None,
    }
}

/// Removes the difference between `varchar` and `text` from an operand. They are compared in the same way.
fn varchar_as_text(operand: &mut Expr) {
    if let Expr::Cast { expr, from: DataType::Varchar(_), to: DataType::Text, .. } = operand {
        *operand = (**expr).clone();
    }
    if let Expr::Const(_, ty @ DataType::Varchar(_)) = operand {
        *ty = DataType::Text;
    }
}
