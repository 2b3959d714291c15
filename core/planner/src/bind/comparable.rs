//! A form of bound expressions in which a text equals the one that a dump has for it.
//!
//! # Invariants
//!
//! * Expressions with the same form have the same value, unless the check of a domain fails. The form is only compared, and never evaluated.

use std::mem::{replace, take};

use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{self, CompareOp, EvalContext, Expr};
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;

/// The OID of `like_escape(text, text)`.
pub(super) const LIKE_ESCAPE: FunctionId = FunctionId(1637);

/// Returns the form of an expression. [`Expr::implies`] accepts it.
pub(super) fn comparable(expr: &Expr) -> Expr {
    if let Expr::Column(_) = expr {
        return expr.clone();
    }
    let mut form = expr.with_copied_locals().unwrap_or_else(|_| expr.clone());
    // A rule can make constants, and a constant array can need a rule.
    for _ in 0..2 {
        rewrite(&mut form);
        form = form.normalized();
    }
    form
}

/// Moves an expression out, and leaves a placeholder without a meaning.
fn taken(expr: &mut Expr) -> Expr {
    replace(expr, Expr::Column(0))
}

fn rewrite(expr: &mut Expr) {
    budget::step();
    expr.children_mut().into_iter().for_each(rewrite);
    *expr = rewritten(taken(expr));
}

/// Rewrites a node whose operands have their form.
fn rewritten(mut node: Expr) -> Expr {
    let is_null = |expr: &Expr| matches!(expr, Expr::Const(Datum::Null, _));
    match &mut node {
        Expr::Call { function: FunctionId::CHECK_DOMAIN, args, .. } => return taken(&mut args[1]),
        Expr::Const(Datum::Null, ty) => *ty = DataType::Unknown,
        Expr::Const(_, ty) if ty.names_objects() => *ty = DataType::Oid,
        Expr::Const(_, ty) | Expr::Array { element: ty, .. } | Expr::Call { ty, .. } => {
            *ty = plain(ty)
        }
        Expr::Cast { expr, from, to, explicit } => return cast(taken(expr), from, to, *explicit),
        Expr::Field { .. } => simplify_field(&mut node),
        Expr::And(parts) => return connective(true, take(parts)),
        Expr::Or(parts) => return connective(false, take(parts)),
        Expr::Not(inner) => return opposite(taken(inner)),
        Expr::Compare { op, left, right } => return compare(*op, taken(left), taken(right)),
        Expr::Case { otherwise, .. } => drop(otherwise.take_if(|branch| is_null(branch))),
        // `a IN (x, y)` becomes `a = x OR a = y`. ANY and ALL over listed elements are expanded likewise.
        Expr::InList { expr, list, negated } => {
            let op = if *negated { CompareOp::Ne } else { CompareOp::Eq };
            return with_each(op, expr, take(list), *negated);
        }
        Expr::AnyAll { op, left, array, all } if let Some(items) = elements(array) => {
            return with_each(*op, left, items, *all);
        }
        Expr::AnyAll { array, .. } => {
            if let Expr::Cast {
                expr,
                from: from @ (DataType::Int2Vector | DataType::OidVector),
                to,
                ..
            } = &mut **array
                && from.element() == to.element()
            {
                **array = taken(expr);
            }
        }
        Expr::Quantified { test, left, array, all } if let Some(items) = elements(array) => {
            let one = |item| {
                comparable(&Expr::Let { values: vec![(**left).clone(), item], body: test.clone() })
            };
            return connective(*all, items.into_iter().map(one).collect());
        }
        Expr::Quantified { test, .. } => rewrite(test),
        // `a LIKE p ESCAPE e` becomes `a LIKE like_escape(p, e)`.
        Expr::Like { pattern, escape, .. } if let Some(escape_char) = escape.as_deref() => {
            let args = vec![taken(pattern), escape_char.clone()];
            (**pattern, *escape) =
                (Expr::Call { function: LIKE_ESCAPE, args, ty: DataType::Text }, None);
        }
        Expr::IsDistinct { left, right, negated } => match (&mut **left, &mut **right) {
            // `a IS DISTINCT FROM NULL` becomes `a IS NOT NULL`.
            (operand, null) | (null, operand) if is_null(null) => {
                return Expr::IsNull { expr: Box::new(taken(operand)), negated: !*negated };
            }
            // Two row constructors are compared field by field.
            (
                Expr::Row { items, is_whole: false, .. },
                Expr::Row { items: others, is_whole: false, .. },
            ) => {
                let pairs = take(items)
                    .into_iter()
                    .map(Box::new)
                    .zip(take(others).into_iter().map(Box::new));
                let one =
                    |(left, right)| rewritten(Expr::IsDistinct { left, right, negated: *negated });
                return connective(*negated, pairs.map(one).collect());
            }
            _ => {} // has no other spelling
        },
        _ => {} // has no other spelling
    }
    node
}

/// Returns a type without its modifier. Values of `varchar` are those of `text`.
fn plain(ty: &DataType) -> DataType {
    match ty {
        DataType::Varchar(_) => DataType::Text,
        DataType::Array(element) => DataType::array_of(plain(element)),
        _ => ty.without_modifier(),
    }
}

/// Returns a cast. That of a constructor applies to its items, and a modifier is a step of its own.
fn cast(mut expr: Expr, from: &DataType, to: &DataType, explicit: bool) -> Expr {
    budget::step();
    match (&mut expr, to) {
        (Expr::Const(Datum::Null, _), _) => return expr,
        (Expr::Const(value, _), _)
            if let Some(constant) = converted(value, [from, to], explicit) =>
        {
            return constant;
        }
        (Expr::Array { element, items }, DataType::Array(inner)) if !to.is_nested() => {
            let to = if element.element().is_some() { to } else { inner };
            let items = take(items)
                .into_iter()
                .map(|element_expr| cast(element_expr, element, to, explicit));
            return Expr::Array { items: items.collect(), element: plain(to) };
        }
        (Expr::Row { ty, items, is_whole: false }, DataType::Row(row))
            if items.len() == row.fields.len() =>
        {
            let all = take(items).into_iter().zip(ty.types().zip(row.types()));
            let items = all.map(|(field, (from, to))| cast(field, from, to, explicit)).collect();
            return Expr::Row { ty: row.clone(), items, is_whole: true };
        }
        (_, DataType::Oid) if from.names_objects() => return expr,
        (Expr::Cast { to: same, .. }, _) if same == to => return expr,
        _ => {} // is one value
    }
    let has_modifier = to.typmod() != -1;
    let mut from = plain(from);
    let step = plain(to);
    // The length of a bit string decides which bits of a number it gets.
    if from != step
        && !(has_modifier
            && to.innermost().category() == b'V'
            && from.innermost().category() == b'N')
    {
        expr = Expr::Cast { expr: Box::new(expr), from, to: step.clone(), explicit: true };
        from = step;
    }
    if has_modifier {
        Expr::Cast { expr: Box::new(expr), from, to: to.clone(), explicit }
    } else {
        expr
    }
}

/// Returns the cast of a constant that the binder has left to the execution. Returns `None` if it depends on the time or on names.
fn converted(value: &Datum, [from, to]: [&DataType; 2], explicit: bool) -> Option<Expr> {
    let varies =
        |ty: &DataType| ty.innermost().category() == b'D' || ty.innermost().names_objects();
    if varies(from) || varies(to) {
        return None;
    }
    budget::build(value.size_bytes());
    let cast_value =
        expr::cast(value, from, to, explicit, &EvalContext::new(&Zone::default())).ok()?;
    budget::build(cast_value.size_bytes());
    Some(Expr::Const(cast_value, plain(to)))
}

/// Replaces the field of a table's row on the optional side of a join by its column. That is null without the row.
pub(super) fn simplify_field(expr: &mut Expr) {
    if let Expr::Field { record, at } = expr
        && let Expr::Case { operand: None, branches, otherwise: None } = &mut **record
        && let [
            (Expr::IsNull { expr: tested, negated: true }, Expr::Row { items, is_whole: true, .. }),
        ] = &mut branches[..]
        && items.contains(tested)
        && let Some(field) = items.get_mut(*at)
    {
        *expr = taken(field);
    }
}

/// Returns the elements of an array with one dimension, if the expression lists any.
fn elements(array: &Expr) -> Option<Vec<Expr>> {
    let all = match array {
        Expr::Array { element, items } if element.element().is_none() => items.clone(),
        Expr::Const(Datum::Array(constant), _) => constant
            .items
            .iter()
            .map(|item| rewritten(Expr::Const(item.clone(), constant.element.clone())))
            .collect(),
        _ => return None,
    };
    (!all.is_empty()).then_some(all)
}

/// Returns `left op item` for all items, joined by AND if `all` is set and by OR otherwise.
fn with_each(op: CompareOp, left: &Expr, items: Vec<Expr>, all: bool) -> Expr {
    connective(all, items.into_iter().map(|right| compare(op, left.clone(), right)).collect())
}

/// Returns a comparison. Integers of all widths are compared alike.
fn compare(op: CompareOp, left: Expr, right: Expr) -> Expr {
    use DataType::{Int2, Int4, Int8};
    let [left, right] = [left, right].map(|mut operand| match &mut operand {
        Expr::Cast { expr, from: Int2, to: Int4, .. }
        | Expr::Cast { expr, from: Int2 | Int4, to: Int8, .. } => taken(expr),
        Expr::Const(value, Int2 | Int4) if let Some(integer) = value.as_i64() => {
            Expr::constant(Datum::Int8(integer))
        }
        _ => operand,
    });
    Expr::compare(op, left, right)
}

/// Returns a flat AND or OR. Comparisons with values that read no column come first, as they do in a printed IN.
fn connective(is_and: bool, parts: Vec<Expr>) -> Expr {
    let mut all = Vec::new();
    for mut part in parts {
        match (&mut part, is_and) {
            (Expr::And(inner), true) | (Expr::Or(inner), false) => all.append(inner),
            _ => all.push(part),
        }
    }
    budget::steps(all.len());
    all.sort_by_cached_key(
        |part| !matches!(part, Expr::Compare { right, .. } if right.columns().is_empty()),
    );
    match all.len() {
        1 => all.remove(0),
        _ if is_and => Expr::And(all),
        _ => Expr::Or(all),
    }
}

/// Returns the negation of a condition, without NOT if that is possible.
fn opposite(mut expr: Expr) -> Expr {
    use CompareOp::{Eq, Ge, Gt, Le, Lt, Ne};
    budget::step();
    match &mut expr {
        Expr::Not(inner) => return taken(inner),
        Expr::And(parts) => {
            return connective(false, take(parts).into_iter().map(opposite).collect());
        }
        Expr::Or(parts) => {
            return connective(true, take(parts).into_iter().map(opposite).collect());
        }
        Expr::IsDistinct { negated, .. } | Expr::IsNull { negated, .. } => *negated = !*negated,
        Expr::Compare { op, .. } => {
            *op = match op {
                Eq => Ne,
                Ne => Eq,
                Lt => Ge,
                Ge => Lt,
                Gt => Le,
                Le => Gt,
            }
        }
        _ => return Expr::Not(Box::new(expr)),
    }
    expr
}
