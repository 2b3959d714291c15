//! Prints expressions: dispatches by kind.

use super::layout::{Printed, enclosed, line, unprintable};
use super::query::{QueryPrinter, ResultForm};
use super::term::{PrintedTerm, TermResult, TermShape, joined, of_type};
use crate::bind::binder::Typed;
use crate::bind::constant::literal;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{self, CaseBranch, ExprKind, Literal, Query};
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// Returns the digits of a number with the signs before it.
fn signed_number(mut node: &ast::Expr) -> Option<String> {
    let mut sign = "";
    loop {
        budget::step();
        match &node.kind {
            ExprKind::Literal(Literal::Number(digits)) => return Some(format!("{sign}{digits}")),
            ExprKind::Unary { op, operand } if op == "-" => {
                (sign, node) = (if sign.is_empty() { "-" } else { "" }, operand)
            }
            _ => return None,
        }
    }
}

impl QueryPrinter<'_, '_> {
    /// Prints an expression. A literal without a type becomes text.
    pub(super) fn value(&mut self, node: &ast::Expr, indent: usize) -> TermResult {
        self.value_as(node, &DataType::Text, indent)
    }

    /// Prints an expression for a place that has a type, and that shows no cast to it.
    pub(super) fn value_as(
        &mut self,
        node: &ast::Expr,
        ty: &DataType,
        indent: usize,
    ) -> TermResult {
        self.term(node, indent).and_then(|term| self.typed(term, &of_type(ty)))
    }

    /// Does the same for a value that is stored or counted.
    pub(super) fn hidden_cast(&mut self, node: &ast::Expr, to: &Typed, indent: usize) -> Printed {
        Ok(self.term(node, indent).and_then(|term| self.stored_as(term, to))?.text)
    }

    /// Prints a condition. Returns an empty text without one.
    pub(super) fn filter(&mut self, node: Option<&ast::Expr>, indent: usize) -> Printed {
        let Some(node) = node else { return Ok(String::new()) };
        Ok(self.value_as(node, &DataType::Bool, indent)?.text)
    }

    /// Prints expressions with their casts to one type.
    pub(super) fn all_as(&mut self, nodes: &[ast::Expr], to: &Typed, indent: usize) -> Printed {
        let all = nodes
            .iter()
            .map(|node| self.term(node, indent).and_then(|term| self.coerced(term, to)));
        Ok(joined(&all.collect::<Result<Vec<_>, _>>()?))
    }

    /// Prints an expression. A literal stays without a type.
    pub(super) fn term(&mut self, node: &ast::Expr, indent: usize) -> TermResult {
        budget::step();

        // Signed numbers, columns, parameters and DEFAULT have no operands to print.
        if let Some(digits) = signed_number(node) {
            return self.constant(literal(&Literal::Number(digits), node.position)?);
        } else if let ExprKind::Column(_) | ExprKind::Param(_) = node.kind {
            return self.binder.expr(node).and_then(|value| self.reference(&value));
        } else if node.kind == ExprKind::Default {
            return Ok(PrintedTerm::new(
                "DEFAULT".to_owned(),
                TermShape::Closed,
                of_type(&DataType::Unknown),
            ));
        }

        // Every other node is printed with the type that the binder has given it.
        let value = self.binder.type_of(node)?;
        let of = |text, kind| PrintedTerm::new(text, kind, value.clone());
        let mut term = match &node.kind {
            ExprKind::Literal(_) => self.constant(value.clone())?,
            ExprKind::Unary { op, operand } => {
                of(self.prefix(op, operand, node.position, indent)?, TermShape::Operator(None))
            }
            ExprKind::Binary { op, left, right } => {
                let operation = self.binary(op, [left, right], node.position, indent)?;
                of(operation.text, operation.kind)
            }
            ExprKind::Cast { operand, .. } => self.written_cast(operand, &value, indent)?,
            ExprKind::Function(call) => self.call(call, &value, indent)?,
            ExprKind::Form(form) => {
                self.form(form.kind, &form.call, &form.clauses, &value, indent)?
            }
            ExprKind::Case { operand, branches, otherwise } => {
                let ends = [operand.as_deref(), otherwise.as_deref()];
                of(self.case(ends, branches, &value, indent)?, TermShape::Closed)
            }
            ExprKind::Exists(query) => {
                of(format!("(EXISTS {})", self.subquery(query, indent)?), TermShape::Operator(None))
            }
            ExprKind::ScalarQuery(query) => of(self.subquery(query, indent)?, TermShape::Subquery),
            ExprKind::ArrayQuery(query) => {
                of(format!("ARRAY{}", self.subquery(query, indent)?), TermShape::Operator(None))
            }
            ExprKind::Array(items) => of(self.array(items, &value, indent)?, TermShape::Closed),
            ExprKind::Row(items) => {
                let fields = self.expanded(items, indent)?;
                of(self.row(&fields), TermShape::Row(fields))
            }
            ExprKind::Field { operand, field } => self.field(node, operand, field, indent)?,
            ExprKind::Subscript { .. } | ExprKind::Slice { .. } => {
                of(self.subscripts(node, indent)?, TermShape::Subscript)
            }
            ExprKind::Collate { operand, collation } => {
                let name = self.collation(collation)?;
                self.term(operand, indent).map(|term| self.collated(term, name))?
            }
            _ => self.predicate(node, indent)?,
        };
        term.value.position = value.position;
        Ok(term)
    }

    pub(super) fn collation(&self, name: &ast::ObjectName) -> Printed {
        let oid = self.binder.stored_collation(name);
        oid.and_then(|oid| self.spelling.scope.shown_collation(oid)).ok_or_else(unprintable)
    }

    pub(super) fn subquery(&mut self, query: &Query, indent: usize) -> Printed {
        Ok(format!("({})", self.query(query, ResultForm::default(), indent)?))
    }

    fn array(&mut self, items: &[ast::Expr], array: &Typed, indent: usize) -> Printed {
        let mut to = self.element_of(array)?;
        for item in items {
            if matches!(self.binder.type_of(item)?.ty, DataType::Array(_)) && !array.ty.is_nested()
            {
                to = array.clone();
            }
        }
        Ok(format!("ARRAY[{}]", self.all_as(items, &to, indent)?))
    }

    /// Returns the type and the domain of the elements of an array.
    pub(super) fn element_of(&self, array: &Typed) -> Result<Typed, SqlError> {
        let element = array.ty.element().ok_or_else(unprintable)?;
        Ok(of_type(&element).ruled(self.binder.element_rules(array.rules)))
    }

    fn case(
        &mut self,
        [operand, otherwise]: [Option<&ast::Expr>; 2],
        branches: &[CaseBranch],
        to: &Typed,
        indent: usize,
    ) -> Printed {
        let inner = indent + 4;
        let operand = operand.map(|expr| self.value(expr, inner)).transpose()?;
        // Each branch has a whole condition, and the value after WHEN if its operator needs no schema.
        let mut tests = Vec::new();
        for CaseBranch { when, .. } in branches {
            let Some(operand) = &operand else {
                tests.push((self.filter(Some(when), inner)?, None));
                continue;
            };
            let value = self.term(when, inner)?;
            let used = self.operator("=", &[&operand.value, &value.value], value.value.position)?;
            let short = self.typed(value.clone(), &used.operands[1])?.text;
            let whole = self.infix(&used, [operand.clone(), value])?.text;
            tests.push((whole, (!used.has_schema()).then_some(short)));
        }
        let operand = operand.filter(|_| tests.iter().all(|test| test.1.is_some()));
        let mut out = line(indent, "CASE ") + operand.as_ref().map_or("", |term| &term.text);
        for ((whole, short), branch) in tests.into_iter().zip(branches) {
            let test = short.filter(|_| operand.is_some()).unwrap_or(whole);
            let result = self.all_as(std::slice::from_ref(&branch.then), to, inner)?;
            out += &line(inner, &format!("WHEN {test} THEN {result}"));
        }
        let last = match otherwise {
            Some(default) => self.all_as(std::slice::from_ref(default), to, inner)?,
            None => self.null(to)?.text,
        };
        Ok(out + &line(inner, "ELSE ") + &last + &line(indent, "END"))
    }

    /// Prints a value with all brackets that follow it.
    fn subscripts(&mut self, node: &ast::Expr, indent: usize) -> Printed {
        let mut inner = node;
        let mut brackets = Vec::new();
        while inner.position == node.position {
            let (operand, bracket) = match &inner.kind {
                ExprKind::Subscript { operand, index } => (operand, (None, Some(&**index))),
                ExprKind::Slice { operand, low, high } => {
                    (operand, (Some(low.as_deref()), high.as_deref()))
                }
                _ => break,
            };
            brackets.push(bracket);
            inner = operand;
        }
        brackets.reverse();
        let PrintedTerm { text, kind, value } = self.value(inner, indent)?;
        let text = enclosed(text, !matches!(kind, TermShape::Column(_) | TermShape::Field));
        Ok(text + &self.brackets(&brackets, &value.ty, indent)?)
    }

    /// Prints the subscripts of a value of a type. Beside a slice, a single index is a slice from 1.
    pub(super) fn brackets(
        &mut self,
        all: &[Bracket<'_>],
        of: &DataType,
        indent: usize,
    ) -> Printed {
        let has_keys = *of == DataType::Jsonb || of.oid() == oid::HSTORE;
        let ty = if has_keys { DataType::Text } else { DataType::Int4 };
        let mut bound = |subscript: Option<&ast::Expr>| -> Printed {
            subscript.map_or(Ok(String::new()), |expr| Ok(self.value_as(expr, &ty, indent)?.text))
        };
        let mut out = String::new();
        let is_slice = all.iter().any(|bracket| bracket.0.is_some());
        for (low, high) in all {
            let low = match low {
                Some(lower_bound) => bound(*lower_bound)? + ":",
                None if is_slice => "1:".to_owned(),
                None => String::new(),
            };
            out += &format!("[{low}{}]", bound(*high)?);
        }
        Ok(out)
    }
}

/// The optional lower bound if a subscript is a slice, and its upper bound or index.
pub(super) type Bracket<'e> = (Option<Option<&'e ast::Expr>>, Option<&'e ast::Expr>);
