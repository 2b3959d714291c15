//! Prints operators, with the casts of their operands.

use super::layout::{Printed, unprintable};
use super::query::QueryPrinter;
use super::term::{Around, PrintedTerm, TermResult, TermShape, of_type};
use crate::bind::binder::Typed;
use crate::bind::operator::{
    comparison, comparison_type, has_no_overloads, names_catalog, without_catalog,
};
use crate::bind::registry::{Choice, choose_operator};
use crate::bind::reserved::reserved_operands;
use crate::catalog::lookup::extension_of;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{self, ExprKind};
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// The work of choosing among the overloads of an operator.
const OVERLOAD_STEPS: usize = 100;

/// The overload of an operator.
pub(super) struct UsedOperator {
    /// Its symbol, or `OPERATOR(schema.symbol)`.
    pub(super) name: String,
    /// The types to which the operands are cast.
    pub(super) operands: Vec<Typed>,
    pub(super) is_of_user: bool,
}

impl UsedOperator {
    pub(super) fn has_schema(&self) -> bool {
        self.name.ends_with(')')
    }
}

impl QueryPrinter<'_, '_> {
    /// Returns the overload that the binder has chosen for the operator at a position.
    pub(super) fn operator(
        &mut self,
        op: &str,
        given: &[&Typed],
        position: u32,
    ) -> Result<UsedOperator, SqlError> {
        budget::steps(OVERLOAD_STEPS);

        // A user-defined operator has its schema unless the bare name finds it.
        if let Some(operator) = self.binder.recorded_operator(op, given, position) {
            let name = match self.spelling.finds_operator(&operator) {
                true => operator.name.clone(),
                false => format!("OPERATOR({}.{})", quote_ident(&operator.schema), operator.name),
            };
            let declared = operator
                .operands
                .iter()
                .map(|operand| (operand.ty.clone(), operand.domain))
                .collect();
            return Ok(UsedOperator {
                name,
                operands: self.actual(declared, given),
                is_of_user: true,
            });
        }

        // Find the operand types of the built-in operator, and the OID that identifies its extension, if any.
        let op = self.binder.without_extension_schema(op);
        let types = Vec::from_iter(given.iter().map(|operand| operand.ty.clone()));
        let (member, operands) = match (given, choose_operator(op, &types, |_| true)) {
            ([left, right], _)
                if comparison(op).is_some() && !types.iter().any(DataType::is_geometric) =>
            {
                let both = self.compared(op, [left, right], position)?;
                (both[0].ty.element().map_or(both[0].ty.oid(), |_| 0), both)
            }
            _ if has_no_overloads(op, &types) => {
                let both = Self::matched(op, &types);
                (both[0].oid(), both.iter().map(of_type).collect())
            }
            (_, Choice::One(candidate)) => {
                (candidate.function.oid, self.parameters(&candidate, given))
            }
            // No single overload fits. Retry after the implicit casts that users have defined.
            _ => {
                let cast = self.binder.cast_operands(op, &types).ok_or_else(unprintable)?;
                let cast = Vec::from_iter(cast.iter().map(of_type));
                return self.operator(op, &Vec::from_iter(&cast), position);
            }
        };
        let symbol = without_catalog(op);
        let name =
            self.spelling.extension_operator(symbol, [member]).unwrap_or_else(|| symbol.into());
        Ok(UsedOperator { name, operands, is_of_user: false })
    }

    /// Returns the types of the operands of a comparison. PostgreSQL has operators for some pairs that the binder casts.
    fn compared(
        &mut self,
        op: &str,
        given: [&Typed; 2],
        position: u32,
    ) -> Result<Vec<Typed>, SqlError> {
        let [left, right] =
            given.map(|operand| Typed { position: operand.position, ..of_type(&operand.ty) });
        let types = [left.ty.clone(), right.ty.clone()];
        let is_member = |ty: &DataType| extension_of(ty.oid()).is_some();
        if !types.iter().any(is_member)
            && let Some(operand_types) = reserved_operands(op, &types)
        {
            return Ok(operand_types.iter().map(of_type).collect());
        }
        let is_row = |operand: &&Typed| matches!(operand.ty, DataType::Row(_));
        let (left, right) =
            match given.iter().any(is_row) && comparison_type(&left.ty, &right.ty).is_none() {
                true => (left, right),
                false => self.binder.comparable(op, left, right, position)?,
            };
        let is_kept = |cast: &Typed, operand: &Typed| cast.ty.oid() == operand.ty.oid();
        let chosen = |cast: Typed| {
            given
                .into_iter()
                .find(|operand| is_kept(&cast, operand))
                .map_or(cast, |operand| self.base_of(operand))
        };
        Ok(vec![chosen(left), chosen(right)])
    }

    /// Returns the types of the operands of a pattern operator.
    fn matched(op: &str, types: &[DataType]) -> [DataType; 2] {
        match &types[0] {
            left_type if left_type.oid() == oid::CITEXT && !names_catalog(op) => {
                let is_same = types[1] == *left_type || types[1] == DataType::Unknown;
                [left_type.clone(), if is_same { left_type.clone() } else { DataType::Text }]
            }
            left_type @ (DataType::Char(_) | DataType::Name) => [left_type.clone(), DataType::Text],
            _ => [DataType::Text, DataType::Text],
        }
    }

    pub(super) fn prefix(
        &mut self,
        op: &str,
        operand: &ast::Expr,
        position: u32,
        indent: usize,
    ) -> Printed {
        let operand = self.term(operand, indent)?;
        let used = self.operator(op, &[&operand.value], position)?;
        let operand = self.coerced(operand, &used.operands[0])?;
        Ok(self.grouped(format!("{} {}", used.name, self.operand(&operand, Around::Other))))
    }

    /// Prints `left op right`. The caller sets the type of the result.
    pub(super) fn binary(
        &mut self,
        op: &str,
        [left, right]: [&ast::Expr; 2],
        position: u32,
        indent: usize,
    ) -> TermResult {
        let op = self.binder.symbol(op, position);
        let first = self.term(left, indent)?;
        if let (TermShape::Row(_), ExprKind::ScalarQuery(query), Some(_)) =
            (&first.kind, &right.kind, comparison(op))
        {
            return self.with_query(op, "", first, query, position, indent);
        }
        let second = self.term(right, indent)?;
        self.operation(op, [first, second], position)
    }

    /// Does the same for printed operands. Two rows are compared by their fields.
    pub(super) fn operation(
        &mut self,
        op: &str,
        both: [PrintedTerm; 2],
        position: u32,
    ) -> TermResult {
        let (TermShape::Row(left), TermShape::Row(right), Some(_)) =
            (&both[0].kind, &both[1].kind, comparison(op))
        else {
            let used = self.operator(op, &[&both[0].value, &both[1].value], position)?;
            return self.infix(&used, both);
        };
        let mut tests = Vec::new();
        let mut sides = [Vec::new(), Vec::new()];
        let mut name = None;
        for (left, right) in left.iter().zip(right) {
            let used = self.operator(op, &[&left.value, &right.value], position)?;
            let pair = self.operands(&used, [left.clone(), right.clone()])?;
            tests.push(self.infix(&used, pair.clone())?);
            sides.iter_mut().zip(pair).for_each(|(all, field)| all.push(field));
            name.get_or_insert(used.name);
        }
        if matches!(without_catalog(op), "=" | "<>") || tests.len() == 1 {
            return Ok(self.connective(without_catalog(op) == "=", tests));
        }
        let [left, right] = sides.map(|fields| self.row(&fields));
        let name = name.unwrap_or_default();
        Ok(PrintedTerm::condition(format!("({left} {name} {right})"), TermShape::Open))
    }

    /// Casts the operands of an operator.
    pub(super) fn operands(
        &mut self,
        used: &UsedOperator,
        [left, right]: [PrintedTerm; 2],
    ) -> Result<[PrintedTerm; 2], SqlError> {
        Ok([self.coerced(left, &used.operands[0])?, self.coerced(right, &used.operands[1])?])
    }

    pub(super) fn infix(&mut self, used: &UsedOperator, both: [PrintedTerm; 2]) -> TermResult {
        let [left, right] = self.operands(used, both)?;
        let level = match used.name.as_str() {
            "+" | "-" => Some(1),
            "*" | "/" | "%" => Some(2),
            _ => None, // parentheses make the order visible
        };
        let [left, right] = [(left, 0), (right, 1)].map(|(term, more)| {
            self.operand(
                &term,
                level.map_or(Around::Other, |precedence| Around::Arithmetic(precedence + more)),
            )
        });
        let text = self.grouped(format!("{left} {} {right}", used.name));
        Ok(PrintedTerm::condition(text, TermShape::Operator(level)))
    }
}
