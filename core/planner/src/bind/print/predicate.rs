//! Prints predicates. IN, BETWEEN and LIKE become the operators for which they stand.

use super::layout::{enclosed, unprintable, when};
use super::operator::UsedOperator;
use super::query::QueryPrinter;
use super::term::{Around, PrintedTerm, TermResult, TermShape, joined, of_type, unlimited};
use crate::bind::domain::common_rules;
use crate::bind::types::common;
use shardforge_parser::ast::{self, ExprKind, LikeKind, Query};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

fn quantifier(all: bool) -> &'static str {
    if all { " ALL" } else { " ANY" }
}

impl QueryPrinter<'_, '_> {
    pub(super) fn predicate(&mut self, node: &ast::Expr, indent: usize) -> TermResult {
        let position = node.position;
        let truth = &DataType::Bool;
        Ok(match &node.kind {
            ExprKind::And(items) | ExprKind::Or(items) => {
                let parts = items.iter().map(|part| self.value_as(part, truth, indent));
                let parts = parts.collect::<Result<_, _>>()?;
                self.connective(matches!(node.kind, ExprKind::And(_)), parts)
            }
            ExprKind::Not(operand) => {
                self.value_as(operand, truth, indent).map(|term| self.signed(term, true))?
            }
            ExprKind::IsNull { operand, negated } => {
                self.term(operand, indent).map(|term| self.test(&term, *negated, "NULL"))?
            }
            ExprKind::IsBool { operand, value, negated } => {
                let word =
                    value.map_or("UNKNOWN", |is_true| if is_true { "TRUE" } else { "FALSE" });
                self.value_as(operand, truth, indent)
                    .map(|term| self.test(&term, *negated, word))?
            }
            ExprKind::IsDistinct { left, right, negated } => {
                let both = [self.term(left, indent)?, self.term(right, indent)?];
                self.is_distinct(both, *negated, position)?
            }
            ExprKind::InList { operand, list, negated } => {
                self.in_list(operand, list, *negated, position, indent)?
            }
            ExprKind::InQuery { operand, query, negated } => {
                let left = self.term(operand, indent)?;
                let test =
                    self.with_query("=", quantifier(false), left, query, position, indent)?;
                self.signed(test, *negated)
            }
            ExprKind::Between { operand, low, high, negated, is_symmetric } => {
                let [value, low, high] = [operand, low, high].map(|expr| self.term(expr, indent));
                self.between([value?, low?, high?], *negated, *is_symmetric, position)?
            }
            ExprKind::Like { kind, operand, pattern, escape, negated } => {
                let value = self.term(operand, indent)?;
                let pattern = self.pattern(*kind, pattern, escape.as_deref(), indent)?;
                self.operation(kind.operator(*negated), [value, pattern], position)?
            }
            ExprKind::AnyAll { op, all, left, right } => {
                let both = [self.term(left, indent)?, self.term(right, indent)?];
                self.with_array(self.binder.symbol(op, position), *all, both, position)?
            }
            ExprKind::AnyAllQuery { op, all, left, query } => {
                let symbol = self.binder.symbol(op, position);
                let left = self.term(left, indent)?;
                self.with_query(symbol, quantifier(*all), left, query, position, indent)?
            }
            _ => return Err(unprintable()), // is only valid in a clause that prints it
        })
    }

    /// Prints `operand IS [NOT] words`.
    pub(super) fn test(&self, operand: &PrintedTerm, negated: bool, words: &str) -> PrintedTerm {
        let operand = self.operand(operand, Around::Other);
        let text = format!("{operand} IS {}{words}", when(negated, "NOT "));
        PrintedTerm::condition(self.grouped(text), TermShape::Operator(None))
    }

    fn is_distinct(&mut self, both: [PrintedTerm; 2], negated: bool, position: u32) -> TermResult {
        let is_null =
            |term: &PrintedTerm| term.value.expr == Expr::Const(Datum::Null, DataType::Unknown);
        if let Some(at) = both.iter().rposition(is_null) {
            return Ok(match &both[1 - at] {
                row if matches!(row.value.ty, DataType::Row(_)) => {
                    self.test(row, negated, "DISTINCT FROM NULL")
                }
                other => self.test(other, !negated, "NULL"),
            });
        }
        let pairs = match (&both[0].kind, &both[1].kind) {
            (TermShape::Row(left), TermShape::Row(right)) => {
                left.iter().zip(right).map(|(one, other)| [one.clone(), other.clone()]).collect()
            }
            _ => vec![both],
        };
        let tests = pairs.into_iter().map(|pair| self.differs(pair, position));
        let tests = tests.collect::<Result<_, _>>()?;
        Ok(self.signed(self.chained(false, tests)?, negated))
    }

    /// Prints IS DISTINCT FROM. It cannot name the schema of a user's operator, so CASE does.
    fn differs(&mut self, both: [PrintedTerm; 2], position: u32) -> TermResult {
        let used = self.operator("=", &[&both[0].value, &both[1].value], position)?;
        if !(used.is_of_user && used.has_schema()) {
            return self.infix(&UsedOperator { name: "IS DISTINCT FROM".into(), ..used }, both);
        }
        let [one, other] = both.each_ref().map(|term| self.test(term, false, "NULL").text);
        let equal = self.infix(&used, both)?.text;
        let text = format!("CASE WHEN {one} THEN {other} WHEN {other} THEN false ELSE {equal} END");
        Ok(self.signed(PrintedTerm::condition(text, TermShape::Closed), true))
    }

    /// Joins conditions in pairs from the left.
    fn chained(&self, is_and: bool, tests: Vec<PrintedTerm>) -> TermResult {
        let all = tests.into_iter().reduce(|one, other| self.connective(is_and, vec![one, other]));
        all.ok_or_else(unprintable)
    }

    fn between(
        &mut self,
        [value, low, high]: [PrintedTerm; 3],
        negated: bool,
        is_symmetric: bool,
        position: u32,
    ) -> TermResult {
        let symbols = if negated { ["<", ">"] } else { [">=", "<="] };
        let mut all = Vec::new();
        for [low, high] in
            [[&low, &high], [&high, &low]].into_iter().take(1 + usize::from(is_symmetric))
        {
            let both = vec![
                self.operation(symbols[0], [value.clone(), low.clone()], position)?,
                self.operation(symbols[1], [value.clone(), high.clone()], position)?,
            ];
            all.push(self.connective(!negated, both));
        }
        Ok(self.connective(negated, all))
    }

    fn pattern(
        &mut self,
        kind: LikeKind,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        indent: usize,
    ) -> TermResult {
        let name = match (kind, escape) {
            (LikeKind::SimilarTo, _) => "similar_to_escape",
            (_, Some(_)) => "like_escape",
            (_, None) => return self.term(pattern, indent),
        };
        let text = of_type(&DataType::Text);
        let mut args = Vec::new();
        for expr in [pattern].into_iter().chain(escape) {
            args.push(self.all_as(std::slice::from_ref(expr), &text, indent)?);
        }
        Ok(PrintedTerm::new(format!("{name}({})", args.join(", ")), TermShape::Call, text))
    }

    /// Prints IN. Two or more items that read no column become an array. The others are compared one by one.
    fn in_list(
        &mut self,
        operand: &ast::Expr,
        list: &[ast::Expr],
        negated: bool,
        position: u32,
        indent: usize,
    ) -> TermResult {
        let op = if negated { "<>" } else { "=" };
        let operand = self.term(operand, indent)?;
        let mut items = Vec::new();
        let mut fixed = vec![operand.value.clone()];
        let mut tests = Vec::new();
        for item in list {
            let is_fixed = item.column_references().is_empty()
                || self.binder.expr(item)?.expr.columns().is_empty();
            let term = self.term(item, indent)?;
            fixed.extend(is_fixed.then(|| term.value.clone()));
            items.push((term, is_fixed));
        }
        if let Ok(ty) = common(fixed.iter().map(|value| &value.ty))
            && 2 < fixed.len()
            && !matches!(ty, DataType::Array(_))
            && !ty.is_pseudo()
            && items.iter().all(|entry| !matches!(entry.0.kind, TermShape::Row(_)))
        {
            let element = unlimited(&of_type(&ty).ruled(common_rules(&fixed)));
            let all =
                items.extract_if(.., |entry| entry.1).map(|entry| self.coerced(entry.0, &element));
            let text = format!("ARRAY[{}]", joined(&all.collect::<Result<Vec<_>, _>>()?));
            let array = PrintedTerm::new(text, TermShape::Closed, self.array_of(&element));
            tests.push(self.with_array(op, negated, [operand.clone(), array], position)?);
        }
        for (item, _) in items {
            tests.push(self.operation(op, [operand.clone(), item], position)?);
        }
        self.chained(negated, tests)
    }

    /// Prints `left op ANY (array)`.
    fn with_array(
        &mut self,
        op: &str,
        all: bool,
        [left, array]: [PrintedTerm; 2],
        position: u32,
    ) -> TermResult {
        let element = self.element_of(&array.value).unwrap_or_else(|_| of_type(&DataType::Unknown));
        let mut used = self.operator(op, &[&left.value, &element], position)?;
        used.operands[1] = self.array_of(&used.operands[1]);
        let [left, mut array] = self.operands(&used, [left, array])?;
        if matches!(array.value.ty, DataType::Int2Vector | DataType::OidVector) {
            array = self.cast(array, &used.operands[1])?;
        }
        let mut text = self.operand(&array, Around::Other);
        // Without a cast, a subquery would be that of ANY.
        if let TermShape::Subquery = array.kind {
            text.extend(["::", &self.type_name(&array.value)]);
        }
        let left = self.operand(&left, Around::Other);
        let text = format!("{left} {}{} ({text})", used.name, quantifier(all));
        Ok(PrintedTerm::condition(self.grouped(text), TermShape::Open))
    }

    /// Prints a comparison with a subquery. `word` is its quantifier, or empty.
    pub(super) fn with_query(
        &mut self,
        op: &str,
        word: &str,
        left: PrintedTerm,
        query: &Query,
        position: u32,
        indent: usize,
    ) -> TermResult {
        let columns = self.binder.nested_query(query)?.0.fields;
        let fields = match &left.kind {
            TermShape::Row(row_fields) if row_fields.len() == columns.len() => row_fields.clone(),
            _ => vec![left],
        };
        let mut all = Vec::new();
        let mut name = None;
        for (field, column) in fields.into_iter().zip(&columns) {
            let used = self.operator(
                op,
                &[&field.value, &of_type(&column.ty).ruled(column.rules)],
                position,
            )?;
            let field = self.coerced(field, &used.operands[0])?;
            let is_loose = matches!(field.kind, TermShape::And | TermShape::Or | TermShape::Not);
            all.push(enclosed(field.text, self.pretty && is_loose));
            name.get_or_insert(used.name);
        }
        let words = name.unwrap_or_default() + word;
        let words = if words == "= ANY" { "IN" } else { &words };
        let left = enclosed(all.join(", "), 1 < all.len());
        let text = format!("({left} {words} {})", self.subquery(query, indent)?);
        Ok(PrintedTerm::condition(text, TermShape::Operator(None)))
    }
}
