//! Prints a query or an expression, and checks that the text has its plan. So a dump never changes a definition.

use std::rc::Rc;

use super::layout::{Printed, in_lines};
use super::query::{QueryPrinter, ResultForm};
use super::term::{PrintedTerm, TermShape, of_type};
use crate::bind::binder::Binder;
use crate::bind::comparable::comparable;
use crate::bind::deparse::Spelling;
use crate::bind::resolution::{Definer, NameResolver};
use crate::bind::statement::{BoundChange, BoundRoot};
use crate::bind::stored::StoredKind;
use crate::catalog::objects::ViewDescriptor;
use crate::catalog::stored::StoredSql;
use crate::plan::{Field, LogicalPlan, Subquery};
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{Query, Statement};
use shardforge_parser::{parse_expression, parse_query};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// The text of a stored expression.
pub struct PrintedExpression {
    pub text: String,
    /// If a COLLATE clause is around the whole expression: the text of its operand, and the name of the collation.
    pub collated: Option<(String, String)>,
}

/// Returns a stored expression, or `None` if it has a part that cannot be printed. With `pretty` it has only the
/// necessary parentheses.
pub fn printed_expression(
    stored: &StoredSql,
    kind: StoredKind<'_>,
    pretty: bool,
    spelling: Spelling<'_>,
    definer: Definer<'_>,
) -> Option<PrintedExpression> {
    let printed = budget::bounded(|| {
        let node = parse_expression(&stored.text)?;
        let mut binder = Binder::for_printing(definer.names);
        binder.resolver = NameResolver::of(stored);
        let (old, ty) = binder.of_kind(&node, kind)?;
        let mut printer = QueryPrinter::new(binder, spelling, pretty);
        printer.enter_scope(kind.scope());
        printer.bare_depth = (!matches!(kind, StoredKind::Trigger(_))).then_some(1);
        let to = if let StoredKind::Value(stored_type) = kind { stored_type } else { &ty };
        let term = printer.term(&node, 0)?;
        let PrintedTerm { text, kind: outermost, .. } = printer.stored_as(term, &of_type(to))?;
        let text = in_lines(&text);
        // Most defaults are constants that are stored as they are printed.
        if !matches!(outermost, TermShape::Constant(_)) || text != stored.text {
            let mut binder = Binder::for_printing(definer.names);
            binder.resolver =
                NameResolver::New { resolved: Box::default(), definer, has_table: true };
            let (new, new_ty) = binder.of_kind(&parse_expression(&text)?, kind)?;
            if !is_same_type(&new_ty, &ty) || new != old && comparable(&new) != comparable(&old) {
                return Ok(None);
            }
        }
        let collated = match outermost {
            TermShape::Collated(operand, name) => Some((in_lines(&operand.text), name)),
            _ => None,
        };
        Ok(Some(PrintedExpression { text, collated }))
    });
    printed.ok().flatten()
}

/// Whether two types are equal. The fields of rows without a name are compared as a part of the plans.
pub(super) fn is_same_type(one: &DataType, other: &DataType) -> bool {
    (one.oid(), one.typmod()) == (other.oid(), other.typmod())
}

/// Returns the query of a view, or `None` if it has a part that cannot be printed.
pub fn printed_view(
    view: &ViewDescriptor,
    pretty: bool,
    spelling: Spelling<'_>,
    definer: Definer<'_>,
) -> Option<String> {
    let form = ResultForm { columns: &view.columns, has_names: true, ..ResultForm::default() };
    verified(view, definer, &mut |binder, query| {
        // The rule of a view has these names in PostgreSQL 15.
        let tables = ["old", "new"].map(String::from).into();
        QueryPrinter { tables, ..QueryPrinter::new(binder, spelling, pretty) }.query(query, form, 0)
    })
}

/// Does the same for the condition of a policy, which is stored as a view.
pub fn printed_policy(
    view: &ViewDescriptor,
    spelling: Spelling<'_>,
    definer: Definer<'_>,
) -> Option<String> {
    let name = quote_ident(&view.columns.first()?.name);
    let mut printed = None;
    verified(view, definer, &mut |binder, query| {
        let [from, condition] = QueryPrinter::new(binder, spelling, false).policy(query)?;
        Ok(format!(
            "SELECT true AS {name} FROM {from} WHERE {}",
            printed.insert(in_lines(&condition))
        ))
    })?;
    printed
}

/// Returns the result of `print` if it has the plan and the columns of the view.
fn verified(
    view: &ViewDescriptor,
    definer: Definer<'_>,
    print: &mut dyn FnMut(Binder<'_>, &Query) -> Printed,
) -> Option<String> {
    let binder = |resolver, within| {
        let mut binder = Binder::for_printing(definer.names);
        (binder.resolver, binder.views.within) = (resolver, within);

        binder
    };
    let shared = Rc::new(view.clone());
    let stored = || binder(NameResolver::of(&view.query), Some(Rc::clone(&shared)));
    let printed = budget::bounded(|| {
        let query = parse_query(&view.query.text)?;
        let text = in_lines(&print(stored(), &query)?);
        let resolver = NameResolver::New { resolved: Box::default(), definer, has_table: false };
        let (plans, fields) =
            bound(binder(resolver, None), &Statement::Query(parse_query(&text)?.into()))?;
        let columns = view.columns.iter().map(|column| (&column.name, &column.ty));
        let (own_plans, own_fields) = bound(stored(), &Statement::Query(query.into()))?;
        let is_same = fields.iter().map(|field| (&field.name, &field.ty)).eq(columns)
            && are_equivalent(plans, own_plans)
            && fields.iter().zip(&own_fields).all(|(one, other)| one.rules == other.rules);
        Ok(is_same.then_some(text))
    });
    printed.ok().flatten()
}

/// Returns the plans of a statement and of its separate parts, and its columns.
pub(super) fn bound(
    mut binder: Binder<'_>,
    statement: &Statement,
) -> Result<(Vec<LogicalPlan>, Vec<Field>), SqlError> {
    let ((root, fields), _) = binder.nested(|binder| binder.statement(statement))?;
    let mut plans = binder.ctes;
    plans.push(holder(binder.detached, []));
    binder
        .changes
        .into_iter()
        .map(|change| change.1)
        .chain([root])
        .for_each(|root| add_plans(root, &mut plans));
    Ok((plans, fields))
}

/// Whether two results of [`bound`] have the same meaning.
pub(super) fn are_equivalent(mut one: Vec<LogicalPlan>, mut other: Vec<LogicalPlan>) -> bool {
    if one == other {
        return true;
    }
    let mut open = Vec::from_iter(one.iter_mut().chain(&mut other));
    while let Some(node) = open.pop() {
        if let LogicalPlan::Scan { alias, .. } = node {
            *alias = None;
        }
        node.exprs_mut().into_iter().for_each(|expr| *expr = comparable(expr));
        open.extend(node.inputs_mut());
    }
    one == other
}

/// Returns a plan that only holds subqueries and expressions for a comparison.
fn holder(
    subqueries: Vec<Subquery<LogicalPlan>>,
    exprs: impl IntoIterator<Item = Expr>,
) -> LogicalPlan {
    let input = Box::new(LogicalPlan::Values { rows: vec![exprs.into_iter().collect()], width: 0 });
    LogicalPlan::Apply { input, subqueries }
}

/// Adds all that decides the effect of a statement, as plans.
fn add_plans(root: BoundRoot, plans: &mut Vec<LogicalPlan>) {
    // Expressions outside a plan are wrapped in one. An assignment becomes its column and its value.
    let assigned =
        |all: Vec<(usize, Expr)>| all.into_iter().flat_map(|(at, value)| [Expr::Column(at), value]);
    let rows = |source| match source {
        BoundChange::Scan(scan) => holder(scan.subqueries, scan.filter),
        BoundChange::Join(join) => join.plan,
    };

    // Add the parts that are specific to the statement, and then its rows and RETURNING.
    let (plan, returning) =
        match root {
            BoundRoot::Query(plan) => (plan, None),
            BoundRoot::Merge(join, actions, returning) => {
                plans.extend(actions.into_iter().map(|action| {
                    holder(Vec::new(), assigned(action.values).chain(action.condition))
                }));
                (join.plan, returning)
            }
            BoundRoot::Insert { source, conflict, returning, .. } => {
                if let Some(conflict) = conflict {
                    plans.push(holder(Vec::new(), conflict.indexes.into_iter().map(Expr::Column)));
                    plans.extend(conflict.update.map(|update| {
                        holder(update.subqueries, assigned(update.assignments).chain(update.filter))
                    }));
                }
                (source, returning)
            }
            BoundRoot::Update { source, assignments, returning } => {
                plans.push(holder(Vec::new(), assigned(assignments)));
                (rows(source), returning)
            }
            BoundRoot::Delete { source, returning } => (rows(source), returning),
        };
    plans.extend([
        plan,
        holder(Vec::new(), returning.and_then(|output| output.values).unwrap_or_default()),
    ]);
}
