//! Binds hypothetical-set aggregates, such as `rank(3) WITHIN GROUP (ORDER BY a)`. They count the rows before the given one.

use super::binder::{Binder, Typed};
use super::call::{no_function, types_of};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{
    CaseBranch, Expr, ExprKind, FunctionCall, Literal, Name, ObjectName, OrderItem,
};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// Whether a call is that of such an aggregate.
pub(super) fn is_hypothetical(call: &FunctionCall) -> bool {
    !call.within_group.is_empty()
        && call.over.is_none()
        && !call.distinct
        && call.order_by.is_empty()
        && matches!(&*call.name.name().text, "rank" | "dense_rank" | "percent_rank" | "cume_dist")
}

impl Binder<'_> {
    /// Binds a hypothetical-set aggregate as arithmetic on `count(…) FILTER (WHERE …)`.
    pub(super) fn hypothetical(
        &mut self,
        call: &FunctionCall,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let name = call.name.name().text.as_str();
        let keys = Vec::from_iter(call.within_group.iter().map(|item| item.expr.clone()));
        self.check_hypothetical(call, &keys, position)?;

        // Count the rows that sort before the hypothetical row. `cume_dist` also counts its peers.
        let node = |kind| Expr { kind, position };
        let branches = call
            .within_group
            .iter()
            .zip(&call.args)
            .flat_map(|(key, value)| decisions(key, value))
            .collect();
        let otherwise = Some(Box::new(node(ExprKind::Literal(Literal::Bool(name == "cume_dist")))));
        let precedes = node(ExprKind::Case { operand: None, branches, otherwise });
        let filter = node(ExprKind::And(
            call.filter.as_deref().cloned().into_iter().chain([precedes]).collect(),
        ));
        let parts = ["pg_catalog", "count"].map(|part| Name::new(part, true, position)).into();
        let all = FunctionCall {
            name: ObjectName { parts },
            args: vec![node(ExprKind::Row(keys))],
            within_group: Vec::new(),
            ..call.clone()
        };
        let before = self.call(
            &FunctionCall {
                distinct: name == "dense_rank",
                filter: Some(Box::new(filter)),
                ..all.clone()
            },
            position,
        )?;

        // `cume_dist` is `(before + 1) / (all + 1)`, and `percent_rank` is `before / greatest(all, 1)`.
        // The ranks are `before + 1`.
        let one = Typed::new(
            shardforge_value::expr::Expr::constant(Datum::Int8(1)),
            DataType::Int8,
            position,
        );
        let (part, whole) = match name {
            "cume_dist" => {
                let all = self.call(&all, position)?;
                (
                    self.binary_typed("+", before, one.clone(), position)?,
                    self.binary_typed("+", all, one, position)?,
                )
            }
            "percent_rank" => {
                let args = [
                    node(ExprKind::Function(all)),
                    node(ExprKind::Literal(Literal::Number("1".to_owned()))),
                ];
                (before, self.grammar_function("greatest", &args, position)?.unwrap_or(one))
            }
            _ => return self.binary_typed("+", before, one, position),
        };
        let part = self.coerce(part, &DataType::Float8)?;
        self.binary_typed("/", part, whole, position)
    }

    /// Checks that each key has a value that is the same for all rows of a group. Both are evaluated several times.
    fn check_hypothetical(
        &mut self,
        call: &FunctionCall,
        keys: &[Expr],
        position: u32,
    ) -> Result<(), SqlError> {
        let all = self.within_call(true, false, |binder| {
            call.args
                .iter()
                .chain(keys)
                .map(|expr| binder.expr(expr))
                .collect::<Result<Vec<_>, _>>()
        })?;
        if call.args.len() != keys.len() {
            return Err(no_function(&call.name.to_string(), &types_of(&all), position));
        }
        for (value, key) in all.iter().zip(&all[keys.len()..]) {
            let varies = |argument: &Typed| {
                argument.expr.is_volatile() || super::apply::has_subquery(&argument.expr)
            };
            if varies(value) || varies(key) {
                return Err(SqlError::unsupported("this argument of a hypothetical-set aggregate")
                    .at(value.position));
            }
            self.note_direct_argument(value);
            self.unify("WITHIN GROUP", vec![key.clone(), value.clone()])?;
        }
        Ok(())
    }
}

/// Returns the branches that decide whether a row precedes a value in one key. None applies if they are equal.
fn decisions(key: &OrderItem, value: &Expr) -> [CaseBranch; 4] {
    let node = |kind| Expr { kind, position: value.position };
    let compared = |op: &str| ExprKind::Binary {
        op: op.to_owned(),
        left: Box::new(key.expr.clone()),
        right: Box::new(value.clone()),
    };
    let is_null = |operand: &Expr, negated| {
        node(ExprKind::IsNull { operand: Box::new(operand.clone()), negated })
    };
    let only_null =
        |one: &Expr, other: &Expr| ExprKind::And(vec![is_null(one, false), is_null(other, true)]);
    let nulls_first = key.nulls_first.unwrap_or(key.descending);
    [
        (compared("<"), !key.descending),
        (compared(">"), key.descending),
        (only_null(&key.expr, value), nulls_first),
        (only_null(value, &key.expr), !nulls_first),
    ]
    .map(|(when, precedes)| CaseBranch {
        when: node(when),
        then: node(ExprKind::Literal(Literal::Bool(precedes))),
    })
}
