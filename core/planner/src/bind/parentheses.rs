//! Decides which operands of a printed expression need parentheses.

use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;

/// The expression around an operand, as far as it decides about parentheses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Around {
    /// An operator. `first` is set for its left operand.
    Operator {
        name: &'static str,
        first: bool,
    },
    And,
    Or,
    Not,
    /// A cast or a test such as `IS NULL`.
    Other,
}

/// Whether an operand needs no parentheses in the short form.
pub(super) fn is_simple(expr: &Expr, around: Around) -> bool {
    let is_connective = matches!(around, Around::And | Around::Or | Around::Not);
    match expr {
        Expr::Const(..)
        | Expr::Column(_)
        | Expr::Param(_)
        | Expr::Subquery(_)
        | Expr::Deferred { .. }
        | Expr::Error(_)
        | Expr::Row { .. }
        | Expr::Field { .. }
        | Expr::Case { .. }
        | Expr::Coalesce(_)
        | Expr::NullIf(..)
        | Expr::MinMax { .. }
        | Expr::Cast { .. }
        | Expr::Array { .. }
        | Expr::Subscript { .. }
        | Expr::Slice { .. } => true,
        Expr::Call { function: FunctionId::COLLATE, .. } => false,
        Expr::Call { .. } => match (expr.operator(), around) {
            (None, _) => true,
            (Some(name), Around::Operator { name: outer, first }) => binds(name, outer, first),
            (Some(_), _) => is_connective,
        },
        Expr::Compare { .. }
        | Expr::Like { .. }
        | Expr::Regex { .. }
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::IsDistinct { .. } => is_connective,
        Expr::And(_) => matches!(around, Around::And | Around::Or),
        Expr::Or(_) => matches!(around, Around::Or),
        Expr::Not(_) => matches!(around, Around::And | Around::Or),
        Expr::InList { .. } | Expr::AnyAll { .. } | Expr::Quantified { .. } => false,
        Expr::Local(_) => true,
        Expr::Let { body, .. } => is_simple(body, around),
    }
}

/// Whether an arithmetic operator binds its operands before the operator around it.
fn binds(name: &str, outer: &str, first: bool) -> bool {
    let rank = |name: &str| match name {
        "+" | "-" => Some(1),
        "*" | "/" | "%" => Some(2),
        _ => None, // not arithmetic
    };
    match (rank(name), rank(outer)) {
        (Some(inner), Some(outer)) => outer < inner || outer == inner && first,
        _ => false, // parentheses make the order visible
    }
}
