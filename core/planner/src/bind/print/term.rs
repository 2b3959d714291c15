//! A printed expression, and the parentheses that it needs within another one.

use super::layout::enclosed;
use super::query::QueryPrinter;
use crate::bind::binder::Typed;
use crate::catalog::objects::TypeRules;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// A printed expression.
pub(super) struct PrintedTerm {
    pub(super) text: String,
    pub(super) kind: TermShape,
    /// Its type. The expression has a meaning only for a constant.
    pub(super) value: Typed,
}

/// The steps for each byte of a copy. BETWEEN and IN repeat their operand, so the text can double at each level. It is parsed later.
const COPY_STEPS: usize = 16;

impl Clone for PrintedTerm {
    fn clone(&self) -> Self {
        budget::steps(COPY_STEPS * self.text.len());
        Self { text: self.text.clone(), kind: self.kind.clone(), value: self.value.clone() }
    }
}

pub(super) type TermResult = Result<PrintedTerm, SqlError>;

/// The outermost node of a [`PrintedTerm`].
#[derive(Clone)]
pub(super) enum TermShape {
    /// A column with this name.
    Column(String),
    WholeRow,
    /// A constant, with its text before `::`.
    Constant(String),
    /// A call, or a cast that calls a function.
    Call,
    Field,
    Subscript,
    /// `ROW(…)` with these fields.
    Row(Vec<PrintedTerm>),
    /// Another node that never needs parentheses, such as CASE.
    Closed,
    /// An operator, with its level if it is arithmetic. Also a test, EXISTS and ARRAY with a query.
    Operator(Option<u8>),
    /// A query with one value.
    Subquery,
    And,
    Or,
    Not,
    /// An operand with the name of its collation.
    Collated(Box<PrintedTerm>, String),
    /// Another node that always needs parentheses, such as ANY.
    Open,
}

/// The node around an operand.
#[derive(Clone, Copy)]
pub(super) enum Around {
    /// An arithmetic operator. Its operand needs no parentheses from this level on.
    Arithmetic(u8),
    And,
    Or,
    Not,
    Other,
}

impl PrintedTerm {
    pub(super) fn new(text: String, kind: TermShape, value: Typed) -> Self {
        budget::build(text.len() / 4);
        Self { text, kind, value }
    }

    pub(super) fn condition(text: String, kind: TermShape) -> Self {
        Self::new(text, kind, of_type(&DataType::Bool))
    }

    /// Whether it needs no parentheses in the short form.
    pub(super) fn is_simple(&self, around: Around) -> bool {
        match (&self.kind, around) {
            (TermShape::Operator(Some(level)), Around::Arithmetic(least)) => least <= *level,
            (TermShape::Operator(_) | TermShape::Subquery, _) => {
                matches!(around, Around::And | Around::Or | Around::Not)
            }
            (TermShape::And | TermShape::Not, _) => matches!(around, Around::And | Around::Or),
            (TermShape::Or, _) => matches!(around, Around::Or),
            (kind, _) => !matches!(kind, TermShape::Collated(..) | TermShape::Open),
        }
    }
}

/// Returns a value that only has a type.
pub(super) fn of_type(ty: &DataType) -> Typed {
    Typed::new(Expr::Column(0), ty.clone(), 0)
}

/// Returns the type and the domain of a value, without a modifier or a precision.
pub(super) fn unlimited(value: &Typed) -> Typed {
    of_type(&value.ty.without_modifier()).ruled(TypeRules::of_domain(value.rules.domain))
}

/// Returns the texts of terms with commas between them.
pub(super) fn joined(terms: &[PrintedTerm]) -> String {
    Vec::from_iter(terms.iter().map(|term| term.text.as_str())).join(", ")
}

impl QueryPrinter<'_, '_> {
    /// Returns the text of an operand. In the long form each operator has its own parentheses.
    pub(super) fn operand(&self, term: &PrintedTerm, around: Around) -> String {
        enclosed(term.text.clone(), self.pretty && !term.is_simple(around))
    }

    /// Returns the text for a list in which `table.*` stands for columns. A cast keeps it a row.
    pub(super) fn in_list_of_values(&self, term: &PrintedTerm) -> String {
        match term.kind {
            TermShape::WholeRow => format!("{}::{}", term.text, self.type_name(&term.value)),
            _ => term.text.clone(),
        }
    }

    /// Returns `ROW(…)`.
    pub(super) fn row(&self, fields: &[PrintedTerm]) -> String {
        let texts = Vec::from_iter(fields.iter().map(|field| self.in_list_of_values(field)));
        format!("ROW({})", texts.join(", "))
    }

    /// Adds the parentheses that the short form omits.
    pub(super) fn grouped(&self, text: String) -> String {
        enclosed(text, !self.pretty)
    }

    /// Joins conditions by AND, or else by OR.
    pub(super) fn connective(&self, is_and: bool, mut parts: Vec<PrintedTerm>) -> PrintedTerm {
        if parts.len() == 1 {
            return parts.remove(0);
        }
        let (word, around, kind) = match is_and {
            true => (" AND ", Around::And, TermShape::And),
            false => (" OR ", Around::Or, TermShape::Or),
        };
        let texts = Vec::from_iter(parts.iter().map(|part| self.operand(part, around)));
        PrintedTerm::condition(self.grouped(texts.join(word)), kind)
    }

    /// Returns the opposite of a condition if `negated` is set.
    pub(super) fn signed(&self, term: PrintedTerm, negated: bool) -> PrintedTerm {
        if !negated {
            return term;
        }
        let text = format!("NOT {}", self.operand(&term, Around::Not));
        PrintedTerm::condition(self.grouped(text), TermShape::Not)
    }

    pub(super) fn collated(&self, term: PrintedTerm, name: String) -> PrintedTerm {
        let text = self.grouped(format!("{} COLLATE {name}", self.operand(&term, Around::Other)));
        let value = term.value.clone();
        PrintedTerm::new(text, TermShape::Collated(Box::new(term), name), value)
    }
}
