//! Walks over the parts of an expression.

use super::{Expr, ExprKind, JsonBehavior, Name, Query};

impl Expr {
    /// Creates a reference to a column.
    pub fn column(names: Vec<Name>) -> Self {
        Self {
            position: names.first().map_or(0, |name| name.position),
            kind: ExprKind::Column(names),
        }
    }

    /// Creates `(self).*`. Its field has an empty name.
    pub fn all_fields(self, star: u32) -> Self {
        let position = self.position;
        Self {
            kind: ExprKind::Field { operand: Box::new(self), field: Name::new("", true, star) },
            position,
        }
    }

    /// Whether this is `(value).*` or `name.*`.
    pub fn is_all_fields(&self) -> bool {
        matches!(&self.kind, ExprKind::Field { field, .. } if field.text.is_empty())
    }

    /// Returns the direct operands. Subqueries and aggregate clauses are not included.
    fn operands(&self) -> Vec<&Self> {
        match &self.kind {
            ExprKind::Literal(_)
            | ExprKind::Param(_)
            | ExprKind::Column(_)
            | ExprKind::Exists(_)
            | ExprKind::ScalarQuery(_)
            | ExprKind::ArrayQuery(_)
            | ExprKind::Default => Vec::new(),
            ExprKind::Unary { operand, .. }
            | ExprKind::Not(operand)
            | ExprKind::IsNull { operand, .. }
            | ExprKind::IsBool { operand, .. }
            | ExprKind::InQuery { operand, .. }
            | ExprKind::AnyAllQuery { left: operand, .. }
            | ExprKind::Cast { operand, .. }
            | ExprKind::Field { operand, .. }
            | ExprKind::Named { value: operand, .. }
            | ExprKind::Collate { operand, .. } => vec![operand],
            ExprKind::Binary { left, right, .. }
            | ExprKind::IsDistinct { left, right, .. }
            | ExprKind::AnyAll { left, right, .. }
            | ExprKind::Subscript { operand: left, index: right } => vec![left, right],
            ExprKind::And(items)
            | ExprKind::Or(items)
            | ExprKind::Array(items)
            | ExprKind::GroupingSets { items, .. }
            | ExprKind::Row(items) => items.iter().collect(),
            ExprKind::Slice { operand, low, high } => {
                std::iter::once(&**operand).chain(low.as_deref()).chain(high.as_deref()).collect()
            }
            ExprKind::InList { operand, list, .. } => {
                std::iter::once(&**operand).chain(list).collect()
            }
            ExprKind::Between { operand, low, high, .. } => vec![operand, low, high],
            ExprKind::Like { operand, pattern, escape, .. } => {
                [&**operand, &**pattern].into_iter().chain(escape.as_deref()).collect()
            }
            ExprKind::Function(call) => call.args.iter().chain(call.filter.as_deref()).collect(),
            ExprKind::Form(form) => {
                let defaults =
                    form.clauses.behaviors.iter().filter_map(|behavior| match behavior {
                        Some(JsonBehavior::Default(value)) => Some(value),
                        _ => None, // has only keywords
                    });
                form.call.args.iter().chain(form.call.filter.as_deref()).chain(defaults).collect()
            }
            ExprKind::Case { operand, branches, otherwise } => operand
                .as_deref()
                .into_iter()
                .chain(branches.iter().flat_map(|branch| [&branch.when, &branch.then]))
                .chain(otherwise.as_deref())
                .collect(),
        }
    }

    /// Returns the expression and all expressions within it, except for those of subqueries.
    pub fn parts(&self) -> Vec<&Self> {
        // A list instead of recursion, because a chain of operators is as deep as it is long.
        let mut parts = vec![self];
        let mut at = 0;
        while let Some(part) = parts.get(at) {
            parts.extend(part.operands());
            at += 1;
        }
        parts
    }

    /// Returns the references to columns, except for those in subqueries.
    pub fn column_references(&self) -> Vec<&[Name]> {
        let mut references = Vec::new();
        for part in self.parts() {
            if let ExprKind::Column(names) = &part.kind {
                references.push(names.as_slice());
            }
        }
        references
    }

    /// Returns the query of this node, such as that of EXISTS or IN.
    pub fn subquery(&self) -> Option<&Query> {
        match &self.kind {
            ExprKind::Exists(query)
            | ExprKind::ScalarQuery(query)
            | ExprKind::ArrayQuery(query)
            | ExprKind::InQuery { query, .. }
            | ExprKind::AnyAllQuery { query, .. } => Some(query),
            _ => None, // its operands may have one
        }
    }

    /// Returns the position of a subquery, or `None` if the expression has none.
    pub fn subquery_position(&self) -> Option<u32> {
        self.parts().iter().find(|part| part.subquery().is_some()).map(|part| part.position)
    }
}
