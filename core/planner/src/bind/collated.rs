//! Applies collations to comparisons, sorts and groups: each value is replaced by its sort key.
//!
//! So the optimizer and the executor only compare bytes. Equality needs keys only in a nondeterministic collation.

use super::binder::{Binder, Typed};
use super::collation::{of_field, oid_of, outside, scalar, takes_default_collation};
use super::operator::{is_textual, without_catalog};
use crate::catalog::collation::{C_COLLATION, Collation};
use crate::plan::{Field, JoinType, LogicalPlan};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, Cte, SelectItem, SetBody, SetOperation, SetOperator};
use shardforge_value::collation::{SHORTER_FIRST, key_type, row_of, string_rule, unnamed_row};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

/// What a key decides.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum KeyUse {
    Equality,
    Order,
}

impl KeyUse {
    pub(super) fn of(op: &str) -> Self {
        if matches!(without_catalog(op), "=" | "<>" | "!=") { Self::Equality } else { Self::Order }
    }
}

/// A rule of [`shardforge_value::collation`] with the type of its values. With `None`, a value is its own key.
pub(super) struct KeyRule(pub(super) Option<Box<(Datum, DataType)>>);

impl KeyRule {
    /// Returns the key of a value.
    #[inline]
    pub(super) fn key(&self, value: Expr) -> Expr {
        let Some((rule, ty)) = self.0.as_deref() else { return value };
        let args = vec![value, Expr::constant(rule.clone())];
        Expr::Call { function: FunctionId::SORT_KEY, args, ty: key_type(ty, rule) }
    }

    /// Replaces a value by its key.
    pub(super) fn apply(&self, value: &mut Typed) {
        if let Some((rule, ty)) = self.0.as_deref() {
            let expr = self.key(std::mem::replace(&mut value.expr, Expr::Column(0)));
            *value = Typed::new(expr, key_type(ty, rule), value.position);
        }
    }

    /// Returns a row of the key and the value, or NULL for NULL. The least row contains the least value.
    pub(super) fn pair(&self, value: Expr) -> Typed {
        let (rule, ty) = self.0.as_deref().cloned().unwrap_or((Datum::Null, DataType::Unknown));
        let ty = DataType::Row(unnamed_row(vec![key_type(&ty, &rule), ty]));
        Typed::new(
            Expr::Call {
                function: FunctionId::WITH_KEY,
                args: vec![value, Expr::constant(rule)],
                ty: ty.clone(),
            },
            ty,
            0,
        )
    }
}

/// Whether a type is `oidvector` or that of its arrays.
fn is_shorter_first(ty: &DataType) -> bool {
    matches!(if let DataType::Array(element) = ty { &**element } else { ty }, DataType::OidVector)
}

/// Returns the error for an operation that cannot use a nondeterministic collation.
pub(super) fn nondeterministic(what: &str) -> SqlError {
    SqlError::new(
        sqlstate::FEATURE_NOT_SUPPORTED,
        format!("nondeterministic collations are not supported for {what}"),
    )
}

impl Binder<'_> {
    /// Returns the rule for values of a type. Fails with 42P22 if their collations conflict.
    #[inline]
    pub(super) fn key_rule(
        &self,
        collation: &Collation,
        ty: &DataType,
        purpose: KeyUse,
    ) -> Result<KeyRule, SqlError> {
        if is_shorter_first(ty) && purpose == KeyUse::Order {
            return Ok(KeyRule(Some(Box::new((SHORTER_FIRST, ty.clone())))));
        } else if !self.is_collated(collation, [ty]) {
            return Ok(KeyRule(None));
        }
        let rule = self.rule(collation, ty, purpose)?;
        Ok(KeyRule((!rule.is_null()).then(|| Box::new((rule, ty.clone())))))
    }

    /// Returns the argument of `SORT_KEY` for a type: a text for strings, or a row with the rule of each field.
    /// Returns NULL if the values can be compared without a key.
    fn rule(
        &self,
        collation: &Collation,
        ty: &DataType,
        purpose: KeyUse,
    ) -> Result<Datum, SqlError> {
        budget::step();
        if let DataType::Row(row) = scalar(ty) {
            let rules = row
                .types()
                .enumerate()
                .map(|(at, ty)| self.rule(&of_field(collation, at), ty, purpose));
            let rules = rules.collect::<Result<Vec<_>, _>>()?;
            return Ok(if rules.iter().all(Datum::is_null) { Datum::Null } else { row_of(rules) });
        }
        // The strings within `jsonb` always have the collation of the database.
        let is_json = *scalar(ty) == DataType::Jsonb;
        let collation = if is_json { &None } else { collation };
        let has_order =
            is_json || takes_default_collation(ty) || collation.is_some() && is_textual(scalar(ty));
        let Some(locale) = self.locale(collation, "string comparison")?.filter(|_| has_order)
        else {
            return Ok(Datum::Null);
        };
        // The equality of `citext` ignores collations.
        let is_deterministic = locale.is_deterministic || !scalar(ty).is_string();
        let tag = locale.tag.as_ref().filter(|_| purpose == KeyUse::Order || !is_deterministic);
        Ok(tag.map_or(Datum::Null, |tag| Datum::text(&string_rule(tag, is_deterministic))))
    }

    /// Returns the rule for a key of a clause such as ORDER BY or GROUP BY.
    pub(super) fn clause_rule(&self, value: &Typed, purpose: KeyUse) -> Result<KeyRule, SqlError> {
        self.check_agreement(&value.collation)?;
        self.key_rule(&value.collation, &value.ty, purpose)
    }

    /// Binds a key of such a clause, and returns its sort key.
    pub(super) fn clause_key(
        &mut self,
        expr: &ast::Expr,
        purpose: KeyUse,
    ) -> Result<Typed, SqlError> {
        let mut value = self.value(expr)?;
        if purpose == KeyUse::Order {
            self.check_sortable(&value.ty, "ordering", expr.position)?;
        }
        self.clause_rule(&value, purpose)?.apply(&mut value);
        Ok(value)
    }

    /// Replaces the operands of a comparison by their keys.
    #[inline]
    pub(super) fn collate_pair(&self, op: &str, both: [&mut Typed; 2]) -> Result<(), SqlError> {
        if both[0].collation.is_some()
            || is_shorter_first(&both[0].ty)
            || self.is_collated(&both[1].collation, [&both[0].ty, &both[1].ty])
        {
            let collation = self.merged(&both[0].collation, &both[1].collation, 0)?;
            for operand in both {
                self.key_rule(&collation, &operand.ty, KeyUse::of(op))?.apply(operand);
            }
        }
        Ok(())
    }

    /// Returns the keys by which rows are equal, or `None` if these are their columns.
    pub(super) fn row_keys(&self, fields: &[Field]) -> Result<Option<Vec<Expr>>, SqlError> {
        if fields.iter().all(|field| field.collation.is_none()) {
            return Ok(None);
        }
        let mut keys = Vec::new();
        for (at, field) in fields.iter().enumerate() {
            self.check_agreement(&field.collation)?;
            keys.push(
                self.key_rule(&field.collation, &field.ty, KeyUse::Equality)?.key(Expr::Column(at)),
            );
        }
        Ok(keys.iter().any(|key| !matches!(key, Expr::Column(_))).then_some(keys))
    }

    /// Returns the collation of column `at` of a set operation.
    pub(super) fn set_collation(
        &self,
        operation: &SetOperation,
        at: usize,
        [left, right]: [&Field; 2],
    ) -> Result<Collation, SqlError> {
        let item = if let SetBody::Select(select) = &operation.right {
            select.items.get(at)
        } else {
            None
        };
        let position =
            if let Some(SelectItem::Expr { expr, .. }) = item { expr.position } else { 1 };
        let collation = self.merged(&left.collation, &right.collation, position)?;
        if !operation.all || operation.op != SetOperator::Union {
            self.check_agreement(&collation)?;
        }
        Ok(outside(&collation))
    }

    /// Fails with 42P21 if the second term of a recursive query changes a collation.
    /// `all` means UNION ALL. Without it, a nondeterministic collation fails with 0A000.
    pub(super) fn check_recursive_collations(
        &self,
        cte: &Cte,
        all: bool,
        [first, second]: [&[Field]; 2],
    ) -> Result<(), SqlError> {
        for ((left, right), number) in first.iter().zip(second).zip(1..) {
            let both = [&left.collation, &self.merged(&left.collation, &right.collation, 0)?]
                .map(|collation| oid_of(&outside(collation)));
            // If the default order is that of "C", the binder does not record that a `name` has this collation.
            let may_be_name = self.default_collation.is_none() && both == [None, Some(C_COLLATION)];
            if both[0] != both[1] && !may_be_name && !self.resolver.is_stored() {
                let name = &cte.name;
                let [one, other] = both.map(|oid| self.collation_name(oid));
                let message = format!(
                    "recursive query \"{name}\" column {number} has collation \"{one}\" in non-recursive term but collation \"{other}\" overall"
                );
                return Err(SqlError::new(sqlstate::COLLATION_MISMATCH, message).hint(
                    "Use the COLLATE clause to set the collation of the non-recursive term.",
                ));
            }
        }
        if !all && self.row_keys(first)?.is_some() {
            return Err(nondeterministic("a recursive UNION"));
        }
        Ok(())
    }
}

/// Returns INTERSECT or EXCEPT of rows that are equal if their `keys` are.
pub(super) fn set_by_keys(
    intersect: bool,
    [left, right]: [LogicalPlan; 2],
    keys: Vec<Expr>,
    fields: &[Field],
) -> LogicalPlan {
    let types = keys.iter().zip(fields).map(|(key, field)| {
        if let Expr::Call { ty, .. } = key { ty.clone() } else { field.ty.clone() }
    });
    // Null fields of rows are equal.
    let row = Expr::Row { ty: unnamed_row(types.collect()), items: keys.clone(), is_whole: true };
    let input = Box::new(LogicalPlan::Join {
        kind: if intersect { JoinType::Semi } else { JoinType::Anti },
        left: Box::new(left),
        right: Box::new(LogicalPlan::Project { input: Box::new(right), exprs: vec![row.clone()] }),
        on: Some(Expr::compare(CompareOp::Eq, row, Expr::Column(keys.len()))),
        lateral: Vec::new(),
    });
    LogicalPlan::Distinct { input, on: Some(keys) }
}
