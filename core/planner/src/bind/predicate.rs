//! Binds predicates (IS, IN, BETWEEN, ANY, ALL) and subqueries.

use super::binder::{Binder, Typed};
use super::coerce::cast_to;
use super::collated::KeyUse;
use super::collation::outside;
use super::expr::boolean;
use super::local::Locals;
use super::operator::comparison_type;
use super::registry::{self, Choice};
use super::row::is_constructor;
use super::types;
use crate::catalog::lookup::extension_of;
use crate::catalog::objects::TypeRules;
use crate::plan::{LogicalPlan, SubqueryKind};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ExprKind, Query};

use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::dimensions::stacked_type;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

/// Whether IN compares all items in their common type. As in PostgreSQL, this type counts only if at least two items read
/// no column, and only for these. Other items are compared as by `=`.
fn compares_in(common: &DataType, operand: &Typed, items: &[Typed]) -> bool {
    let is_fixed = |item: &&Typed| item.expr.columns().is_empty();
    // The other common types give the same results as `=`.
    let may_differ = matches!(common, DataType::Float4 | DataType::Varchar(_) | DataType::Char(_))
        || matches!(operand.ty, DataType::Char(_));
    if !may_differ {
        return !common.is_geometric();
    }
    let is_list = 1 < items.iter().filter(is_fixed).count();
    let compared_type = comparison_type(common, common);
    items.iter().all(|item| {
        is_list && is_fixed(&item) || comparison_type(&operand.ty, &item.ty) == compared_type
    })
}

/// Whether an item of IN that reads a column would turn the comparisons of `citext` with the others into those of `text`.
fn keeps_citext(common: &DataType, operand: &Typed, items: &[Typed]) -> bool {
    operand.ty.oid() == oid::CITEXT
        && common.oid() != oid::CITEXT
        && items.iter().any(|item| !item.expr.columns().is_empty())
}

impl Binder<'_> {
    /// Binds a predicate.
    pub(super) fn predicate(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        let position = expr.position;
        match &expr.kind {
            ExprKind::IsNull { operand, negated } => {
                let operand = self.value(operand)?;
                if let DataType::Row(_) = operand.ty {
                    let mut locals = Locals::default();
                    let test = self.row_is_null(&locals.once(operand), *negated, position);
                    return Ok(locals.around(test));
                }
                let expr = Box::new(operand.expr);
                Ok(boolean(Expr::IsNull { expr, negated: *negated }, position))
            }
            ExprKind::IsBool { operand, value, negated } => {
                let word = match value {
                    Some(true) => "IS TRUE",
                    Some(false) => "IS FALSE",
                    None => "IS UNKNOWN",
                };
                let expr = Box::new(self.condition(operand, word)?);
                Ok(boolean(Expr::IsBool { expr, value: *value, negated: *negated }, position))
            }
            ExprKind::IsDistinct { left, right, negated } => {
                let operands = [self.expr(left)?, self.expr(right)?];
                self.is_distinct(operands, *negated, position)
            }
            ExprKind::InList { operand, list, negated } => {
                self.in_list(operand, list, *negated, position)
            }
            ExprKind::InQuery { operand, query, negated } => {
                let value = self.compare_query("=", false, operand, query, position)?;
                let not = |value: Typed| boolean(Expr::Not(Box::new(value.expr)), position);
                Ok(if *negated { not(value) } else { value })
            }
            ExprKind::Between { operand, low, high, negated, is_symmetric } => {
                self.between([operand, low, high], *negated, *is_symmetric, position)
            }
            ExprKind::Like { kind, operand, pattern, escape, negated } => {
                let operands = [&**operand, pattern];
                let like = self.like(*kind, *negated, operands, escape.as_deref(), position)?;
                Ok(boolean(like, position))
            }
            ExprKind::AnyAll { op, all, left, right } => {
                self.any_all(self.symbol(op, position), *all, left, right, position)
            }
            ExprKind::AnyAllQuery { op, all, left, query } => {
                let op = self.symbol(op, position);
                self.compare_query(op, *all, left, query, position)
            }
            _ => Err(SqlError::unsupported("this predicate").at(position)), // the caller passes only predicates
        }
    }

    /// Binds `operand [NOT] BETWEEN [SYMMETRIC] low AND high`.
    fn between(
        &mut self,
        [operand, low, high]: [&ast::Expr; 3],
        negated: bool,
        is_symmetric: bool,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let mut locals = Locals::default();
        let value = locals.small(self.expr(operand)?);
        let low = self.expr(low)?;
        let high = self.expr(high)?;
        // Builds the test for one order of the bounds, without the NOT. Its comparisons have the numbers `first` and `first + 1`.
        // All comparisons share one position, so a definition records their operators by these numbers.
        let mut within = |first: usize, value: Typed, low: Typed, high: Typed| {
            // A user-defined `<` need not be the opposite of `>=`.
            let is_outside = negated
                && [("<", &low), (">=", &low), (">", &high), ("<=", &high)]
                    .into_iter()
                    .any(|(op, bound)| self.implies_operator(op, [&value, bound], position));
            let [(low_op, low_compare), (high_op, high_compare)] = match is_outside {
                true => [("<", CompareOp::Lt), (">", CompareOp::Gt)],
                false => [(">=", CompareOp::Ge), ("<=", CompareOp::Le)],
            };
            let symbols = if negated { ["<", ">"] } else { [">=", "<="] };
            self.trace_comparison((position, Some(first)), symbols[0], [&value.ty, &low.ty]);
            self.trace_comparison((position, Some(first + 1)), symbols[1], [&value.ty, &high.ty]);
            let both = vec![
                self.numbered_comparison(
                    first,
                    low_op,
                    low_compare,
                    [value.clone(), low],
                    position,
                )?,
                self.numbered_comparison(
                    first + 1,
                    high_op,
                    high_compare,
                    [value, high],
                    position,
                )?,
            ];
            Ok::<_, SqlError>(if is_outside {
                Expr::Not(Box::new(Expr::Or(both)))
            } else {
                Expr::And(both)
            })
        };

        // `a BETWEEN x AND y` becomes `a >= x AND a <= y`. SYMMETRIC also accepts the bounds in reverse order.
        let test = if is_symmetric {
            let low = locals.small(low);
            let high = locals.small(high);
            Expr::Or(vec![
                within(0, value.clone(), low.clone(), high.clone())?,
                within(2, value, high, low)?,
            ])
        } else {
            within(0, value, low, high)?
        };
        Ok(locals.around(boolean(if negated { Expr::Not(Box::new(test)) } else { test }, position)))
    }

    /// Binds `left IS DISTINCT FROM right`, or IS NOT DISTINCT FROM if `negated`.
    pub(super) fn is_distinct(
        &mut self,
        [left, right]: [Typed; 2],
        negated: bool,
        position: u32,
    ) -> Result<Typed, SqlError> {
        if let Some(test) = self.distinct_fields([&left, &right], negated, position) {
            return test;
        }
        // A literal NULL needs no operator of the type.
        let is_null =
            |operand: &Typed| matches!(operand.expr, Expr::Const(Datum::Null, DataType::Unknown));
        if !is_null(&left)
            && !is_null(&right)
            && self.implies_operator("=", [&left, &right], position)
        {
            return self.defined_distinct([left, right], negated, position);
        }
        let (mut left, mut right) = match (is_null(&left) || is_null(&right))
            && comparison_type(&left.ty, &right.ty).is_none()
        {
            true => (left, right),
            false => self.comparable("=", left, right, position)?,
        };
        self.collate_pair("=", [&mut left, &mut right])?;
        let left = Box::new(left.expr);
        let right = Box::new(right.expr);
        Ok(boolean(Expr::IsDistinct { left, right, negated }, position))
    }

    /// Binds IS DISTINCT FROM with a user-defined `=`, which gets no nulls.
    fn defined_distinct(
        &mut self,
        operands: [Typed; 2],
        negated: bool,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let mut locals = Locals::default();
        let [left, right] = operands.map(|operand| locals.once(operand));
        let [one, other] = [&left, &right]
            .map(|operand| Expr::IsNull { expr: Box::new(operand.expr.clone()), negated: false });
        let otherwise =
            Some(Box::new(self.compare_values("=", CompareOp::Eq, left, right, position)?.expr));
        let branches = vec![(one, other.clone()), (other, Expr::constant(Datum::Bool(false)))];
        let is_same = Expr::Case { operand: None, branches, otherwise };
        Ok(locals.around(boolean(
            if negated { is_same } else { Expr::Not(Box::new(is_same)) },
            position,
        )))
    }

    /// Binds `operand [NOT] IN (a, b)`. The result is one list in a common type where possible, and otherwise an OR of comparisons.
    fn in_list(
        &mut self,
        operand: &ast::Expr,
        list: &[ast::Expr],
        negated: bool,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let operand = self.expr(operand)?;
        let mut items = list.iter().map(|item| self.expr(item)).collect::<Result<Vec<_>, _>>()?;
        let op = if negated { "<>" } else { "=" };
        if self.has_operators() {
            self.unify_constants(op, &operand, &mut items, position)?;
        }
        let all = std::iter::once(&operand).chain(&items);
        let is_row = matches!(operand.ty, DataType::Row(_));
        let common = types::common(all.map(|item| &item.ty)).map(|ty| ty.without_modifier());
        // Whether a user-defined operator applies to an item.
        let is_defined = self.has_operators()
            && items
                .iter()
                .any(|list_item| self.implies_operator(op, [&operand, list_item], position));
        if let (false, Ok(ty)) = (is_row || is_defined, common)
            && compares_in(&ty, &operand, &items)
            && !keeps_citext(&ty, &operand, &items)
            && items.iter().all(|item| item.collation.is_none() || item.expr.columns().is_empty())
        {
            for at in (0..items.len()).filter(|_| extension_of(ty.oid()).is_some()) {
                self.trace_comparison((position, Some(at)), op, [&ty, &ty]);
            }
            let collation = self.common_collation([&operand].into_iter().chain(&items))?;
            let rule = self.key_rule(&collation, &ty, KeyUse::Equality)?;
            let operand = self.coerce(operand, &ty)?;
            let expr = Box::new(rule.key(operand.expr));
            let list = items
                .into_iter()
                .map(|item| Ok(rule.key(self.coerce(item, &ty)?.expr)))
                .collect::<Result<Vec<_>, SqlError>>()?;
            return Ok(boolean(Expr::InList { expr, list, negated }, position));
        }
        // Values without a common type may still be comparable in pairs, for example date and timestamp.
        // Otherwise the first pair that is not comparable causes the error.
        let mut locals = Locals::default();
        let operand = locals.small(operand);
        let mut tests = Vec::with_capacity(items.len());
        for (at, item) in items.into_iter().enumerate() {
            // A user-defined `<>` need not be the opposite of `=`.
            let differs =
                negated && (is_defined || self.implies_operator("=", [&operand, &item], position));
            let (symbol, compare) =
                if differs { (op, CompareOp::Ne) } else { ("=", CompareOp::Eq) };
            self.trace_comparison((position, Some(at)), op, [&operand.ty, &item.ty]);
            let test =
                self.numbered_comparison(at, symbol, compare, [operand.clone(), item], position)?;
            tests.push(if differs { Expr::Not(Box::new(test)) } else { test });
        }
        let any = Expr::Or(tests);
        Ok(locals.around(boolean(if negated { Expr::Not(Box::new(any)) } else { any }, position)))
    }

    /// Gives two or more items of IN that read no column their common type with the operand, if that decides about a user's operator.
    #[cold]
    fn unify_constants(
        &mut self,
        op: &str,
        operand: &Typed,
        items: &mut [Typed],
        position: u32,
    ) -> Result<(), SqlError> {
        let fixed = Vec::from_iter(
            items.iter_mut().filter(|list_item| list_item.expr.columns().is_empty()),
        );
        let all = || [operand].into_iter().chain(fixed.iter().map(|list_item| &**list_item));
        let (2.., Ok(ty)) = (fixed.len(), types::common(all().map(|value| &value.ty))) else {
            return Ok(());
        };
        let to = Typed::new(Expr::Column(0), ty.without_modifier(), position)
            .ruled(TypeRules::common(all().map(|value| value.rules)));
        let is_defined = |item: &Typed| self.implies_operator(op, [operand, item], position);
        if ty.is_pseudo() || !(is_defined(&to) || all().skip(1).any(is_defined)) {
            return Ok(());
        }
        for item in fixed {
            *item = self.coerce(item.clone(), &to.ty)?.ruled(to.rules);
        }
        Ok(())
    }

    /// Binds `left op ANY (right)` for an array `right`, or `left op ALL (right)` if `all` is set.
    fn any_all(
        &mut self,
        op: &str,
        all: bool,
        left: &ast::Expr,
        right: &ast::Expr,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let left = self.expr(left)?;
        let right = self.expr(right)?;

        // An operator other than a built-in comparison is bound as a test of one element.
        let Some(compare) = super::operator::comparison(op).filter(|_| !left.ty.is_geometric())
        else {
            return self.any_element(op, all, left, right, position);
        };
        let item =
            Typed::new(Expr::Column(0), right.ty.element().unwrap_or(left.ty.clone()), position)
                .ruled(self.element_rules(right.rules));
        if self.implied_operator(op, [&left, &item], position)?.is_some() {
            return self.any_element(op, all, left, right, position);
        }

        // Give the operand and the elements comparable types.
        let (mut left, mut array) = match right.ty.element() {
            Some(element)
                if element.oid() == left.ty.oid()
                    && !is_constructor(&left)
                    && !op.contains('.') =>
            {
                (left, right)
            }
            Some(element) if left.ty == DataType::Unknown || is_constructor(&left) => {
                (self.coerce(left, &element.without_modifier())?, right)
            }
            // The elements get the type that a comparison with one of them would have.
            Some(element) => {
                let item = Typed::new(Expr::Column(0), element, right.position);
                let (left, item) = self.comparable(op, left, item, position)?;
                if item.expr == Expr::Column(0) {
                    (left, right)
                } else {
                    let array = DataType::array_of(item.ty.without_modifier());
                    (left, cast_to(right, &array, CastContext::Explicit)?)
                }
            }
            None if right.ty == DataType::Unknown => {
                let left = self.decided(left)?;
                let array = DataType::array_of(left.ty.without_modifier());
                let right = self.coerce(right, &array)?;
                (left, right)
            }
            None => {
                let message = "op ANY/ALL (array) requires array on right side";
                return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).at(position));
            }
        };
        self.trace_comparison((position, None), op, [&left.ty, array.ty.innermost()]);
        self.collate_pair(op, [&mut left, &mut array])?;
        let left = Box::new(left.expr);
        let array = Box::new(array.expr);
        Ok(boolean(Expr::AnyAll { op: compare, left, array, all }, position))
    }

    /// Binds `left op ANY (array)` for an operator that is no built-in comparison.
    fn any_element(
        &mut self,
        op: &str,
        all: bool,
        left: Typed,
        array: Typed,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let mut left = self.decided(left)?;
        let mut array = array;

        // Infer the type of an untyped array from the left operand and the operator.
        if array.ty == DataType::Unknown {
            let element =
                match registry::choose_operator(op, &[left.ty.clone(), DataType::Unknown], |oid| {
                    self.sees(oid, None)
                }) {
                    _ if left.ty.is_string() => DataType::Text,
                    Choice::One(candidate)
                        if !candidate.args[1].is_pseudo()
                            && candidate.args[1].element().is_none() =>
                    {
                        candidate.args[1].clone()
                    }
                    _ => left.ty.without_modifier(),
                };
            array = self.coerce(array, &DataType::array_of(element))?;
        }
        let Some(element) = array.ty.element() else {
            let message = "op ANY/ALL (array) requires array on right side";
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).at(position));
        };

        // Bind the test of one element. Local 0 is the left operand, and local 1 is the element.
        let mut value = std::mem::replace(&mut left.expr, Expr::Local(0));
        let item =
            Typed::new(Expr::Local(1), element, position).ruled(self.element_rules(array.rules));
        let test = self.binary_typed(op, left, item.collated(array.collation), position)?;
        if test.ty != DataType::Bool {
            let message = "op ANY/ALL (array) requires operator to yield boolean";
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).at(position));
        }
        // The left operand is cast once, and not for each element.
        let mut test = Box::new(test.expr);
        if let Some(first) = test.children_mut().into_iter().next()
            && let Expr::Cast { expr, .. } = first
            && **expr == Expr::Local(0)
        {
            **expr = value;
            value = std::mem::replace(first, Expr::Local(0));
        }
        let expr =
            Expr::Quantified { test, left: Box::new(value), array: Box::new(array.expr), all };
        Ok(boolean(expr, position))
    }

    /// Binds `left op ANY (SELECT …)`, or ALL if `all` is set. `IN (SELECT …)` is `= ANY`.
    fn compare_query(
        &mut self,
        op: &str,
        all: bool,
        left: &ast::Expr,
        query: &Query,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let left = self.expr(left)?;
        let (mut bound, outer) = self.nested_query(query)?;

        // A row constructor is compared with all columns of the subquery, as one row.
        let by_fields = is_constructor(&left)
            && matches!(&left.ty, DataType::Row(row) if row.fields.len() == bound.fields.len());
        let left =
            if by_fields { self.row_of_query(left, &mut bound, op, position)? } else { left };
        let [field] = bound.fields.as_slice() else {
            let message = if bound.fields.is_empty() {
                "subquery has too few columns"
            } else {
                "subquery has too many columns"
            };
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        };
        let column = Typed::new(Expr::Column(0), field.ty.clone(), position)
            .collated(outside(&field.collation));

        // For a user-defined operator, `a op ANY (SELECT …)` becomes `a op ANY (ARRAY(SELECT …))`.
        let item = column.clone().ruled(field.rules);
        if self.implied_operator(op, [&left, &item], position)?.is_some() {
            if column.ty.element().is_some() {
                return Err(SqlError::unsupported(format!(
                    "a user-defined operator {op} for a subquery of arrays"
                ))
                .at(position));
            }
            let ty = stacked_type(&column.ty);
            let rules = self.array_rules(&column.ty, field.rules);
            let array =
                self.typed_subquery(SubqueryKind::Array(column.ty), bound.plan, outer, query, &ty);
            let array = Typed::new(array, ty, position).ruled(rules).collated(column.collation);
            return self.any_element(op, all, left, array, position);
        }
        let Some(compare) = super::operator::comparison(op) else {
            let what = format!("operator {op} with ANY or ALL");
            return Err(SqlError::unsupported(what).at(position));
        };

        // Cast both sides to one type. The cast of the column becomes a projection of the subquery.
        let (mut left, mut right) = self.comparable(op, left, column, position)?;
        self.trace_comparison((position, None), op, [&left.ty, &right.ty]);
        self.collate_pair(op, [&mut left, &mut right])?;
        let mut plan = bound.plan;
        if right.expr != Expr::Column(0) {
            plan = LogicalPlan::Project { input: Box::new(plan), exprs: vec![right.expr] };
        }
        let kind = SubqueryKind::Compare { left: left.expr, op: compare, all, by_fields };
        let expr = self.add_subquery(kind, plan, outer, Some(query));
        Ok(boolean(expr, position))
    }

    /// Binds `(a, b) op (SELECT x, y)`. The subquery may have one row at most.
    pub(super) fn compare_with_query(
        &mut self,
        op: &str,
        compare: CompareOp,
        left: Typed,
        query: &Query,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let (mut bound, outer) = self.nested_query(query)?;
        let width = super::row::parts(&left).len();
        // PostgreSQL refuses a single column of rows. Stored definitions may have one.
        if let [only] = bound.fields.as_slice()
            && matches!(only.ty, DataType::Row(_))
        {
            let value =
                self.typed_subquery(SubqueryKind::Scalar, bound.plan, outer, query, &only.ty);
            return self.binary_typed(
                op,
                left,
                Typed::new(value, only.ty.clone(), position),
                position,
            );
        }
        if bound.fields.len() != width {
            let message = format!(
                "subquery has too {} columns",
                if bound.fields.len() < width { "few" } else { "many" }
            );
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        }
        let left = self.row_of_query(left, &mut bound, op, position)?;
        let value = self.typed_subquery(SubqueryKind::Scalar, bound.plan, outer, query, &left.ty);
        self.compare_rows(
            op,
            compare,
            &left,
            &Typed::new(value, left.ty.clone(), position),
            position,
        )
    }

    /// Adds a subquery whose value has a type.
    /// Returns its placeholder. `outer` has the values of outer rows that `plan` reads.
    fn typed_subquery(
        &mut self,
        kind: SubqueryKind,
        plan: LogicalPlan,
        outer: Vec<(usize, Expr)>,
        query: &Query,
        ty: &DataType,
    ) -> Expr {
        let value = self.add_subquery(kind, plan, outer, Some(query));
        if let Expr::Subquery(number) = value
            && let Some(Some(added)) = self.level().subqueries.get_mut(number)
        {
            added.ty = ty.clone();
        }
        value
    }

    /// Binds EXISTS, a scalar subquery or ARRAY(…).
    pub(super) fn subquery(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        let position = expr.position;
        let query = match &expr.kind {
            ExprKind::Exists(query)
            | ExprKind::ScalarQuery(query)
            | ExprKind::ArrayQuery(query) => query,
            _ => return Err(SqlError::unsupported("this subquery").at(position)), // the caller passes only subqueries
        };
        let (bound, outer) = self.nested_query(query)?;
        if let ExprKind::Exists(_) = &expr.kind {
            let kind = SubqueryKind::Exists;
            let value = self.add_subquery(kind, bound.plan, outer, Some(query));
            return Ok(boolean(value, position));
        }
        let [field] = bound.fields.as_slice() else {
            let message = "subquery must return only one column";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        };
        let (kind, ty, rules) = match &expr.kind {
            ExprKind::ArrayQuery(_) => {
                let (ty, rules) = self.array_type(&field.ty, field.rules);
                let nests = ty.is_nested() && ty != field.ty;
                let kind = if nests { SubqueryKind::Nested } else { SubqueryKind::Array };
                (kind(field.ty.clone()), ty, rules)
            }
            _ => (SubqueryKind::Scalar, field.ty.clone(), field.rules),
        };
        let value = self.typed_subquery(kind, bound.plan, outer, query, &ty);
        Ok(Typed::new(value, ty, position).collated(outside(&field.collation)).ruled(rules))
    }
}
