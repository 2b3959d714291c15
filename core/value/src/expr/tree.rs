//! Expression tree.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::datum::Datum;
use crate::functions::{self, FunctionDef, FunctionId, Implementation};
use crate::types::DataType;
use crate::types::record::RowType;
use shardforge_base::budget;
use shardforge_base::error::SqlError;

/// A comparison.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Hash, Serialize, Deserialize)]
pub enum CompareOp {
    /// `=`
    Eq,
    /// `<>`
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
}

impl CompareOp {
    /// Whether the comparison is true for operands that compare as `order`.
    pub fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Eq => order.is_eq(),
            Self::Ne => order.is_ne(),
            Self::Lt => order.is_lt(),
            Self::Le => order.is_le(),
            Self::Gt => order.is_gt(),
            Self::Ge => order.is_ge(),
        }
    }

    /// Returns the comparison that has the same result with exchanged operands.
    #[must_use]
    pub fn flipped(self) -> Self {
        match self {
            Self::Lt => Self::Gt,
            Self::Le => Self::Ge,
            Self::Gt => Self::Lt,
            Self::Ge => Self::Le,
            Self::Eq | Self::Ne => self,
        }
    }

    /// Returns the comparison that is also true for equal operands.
    #[must_use]
    pub fn or_equal(self) -> Self {
        match self {
            Self::Lt => Self::Le,
            Self::Gt => Self::Ge,
            Self::Le | Self::Ge | Self::Eq | Self::Ne => self,
        }
    }

    /// Returns the opposite comparison, for operands that are not null.
    #[must_use]
    pub fn negated(self) -> Self {
        match self {
            Self::Eq => Self::Ne,
            Self::Ne => Self::Eq,
            Self::Lt => Self::Ge,
            Self::Le => Self::Gt,
            Self::Gt => Self::Le,
            Self::Ge => Self::Lt,
        }
    }

    /// Returns the name of the operator.
    pub fn sign(self) -> &'static str {
        match self {
            Self::Eq => "=",
            Self::Ne => "<>",
            Self::Lt => "<",
            Self::Le => "<=",
            Self::Gt => ">",
            Self::Ge => ">=",
        }
    }
}

/// A scalar expression after binding.
#[derive(Debug, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub enum Expr {
    /// A constant and its type.
    Const(
        #[serde(with = "crate::columnar::wire")] Datum,
        #[serde(with = "crate::columnar::wire")] DataType,
    ),
    /// A column of the input row.
    Column(usize),
    /// A parameter of the statement. The first has number 0.
    Param(usize),
    /// A subquery that the binder has not placed in the plan yet, by its number in the query.
    Subquery(usize),
    /// A subquery that runs when a row needs its value. An `Apply` operator below has its plan.
    Deferred {
        /// Its number in the statement.
        number: usize,
        /// Whether its plan has a volatile expression.
        is_volatile: bool,
        /// Its column, the values that it reads from the outer row, and the left operand of ANY or ALL. The column
        /// identifies the row. If a join has replaced the subquery, the column has its value instead.
        operands: Vec<Expr>,
    },
    /// An operand that was evaluated in advance and has failed. A row that needs its value gets the error.
    Error(SqlError),
    /// A call of a function or operator. A strict function returns null if an argument is null.
    Call {
        /// The function.
        function: FunctionId,
        /// Its arguments, cast to the parameters' types.
        args: Vec<Expr>,
        /// The type of the result.
        #[serde(with = "crate::columnar::wire")]
        ty: DataType,
    },
    /// A comparison of two values of the same type, or of two integers.
    Compare {
        /// The comparison operator.
        op: CompareOp,
        /// Left operand.
        left: Box<Expr>,
        /// Right operand.
        right: Box<Expr>,
    },
    /// False if a part is false, otherwise null if a part is null, otherwise true.
    And(Vec<Expr>),
    /// True if a part is true, otherwise null if a part is null, otherwise false.
    Or(Vec<Expr>),
    /// The opposite of a boolean. Null for null.
    Not(Box<Expr>),
    /// `CASE`: the result of the first branch whose condition is true.
    Case {
        /// The operand in `CASE x WHEN …`. The branches are then values to compare it with.
        operand: Option<Box<Expr>>,
        /// (condition, result) of each branch.
        branches: Vec<(Expr, Expr)>,
        /// The result in `ELSE`. Null if there is none.
        otherwise: Option<Box<Expr>>,
    },
    /// The first value that is not null.
    Coalesce(Vec<Expr>),
    /// Null if both values are equal, otherwise the first.
    NullIf(Box<Expr>, Box<Expr>),
    /// `GREATEST` or `LEAST`. Nulls are ignored.
    MinMax {
        /// Whether it is `GREATEST`.
        greatest: bool,
        /// The values to compare.
        args: Vec<Expr>,
    },
    /// A cast to another type.
    Cast {
        /// The value.
        expr: Box<Expr>,
        /// The type of the value.
        #[serde(with = "crate::columnar::wire")]
        from: DataType,
        /// The type of the result with its modifier.
        #[serde(with = "crate::columnar::wire")]
        to: DataType,
        /// Whether the user wrote the cast. Strings that are too long are then truncated instead of refused.
        explicit: bool,
    },
    /// `x IN (a, b, …)`.
    InList {
        /// The value to search for.
        expr: Box<Expr>,
        /// The values to compare it with.
        list: Vec<Expr>,
        /// `NOT IN`.
        negated: bool,
    },
    /// `LIKE` and `ILIKE`.
    Like {
        /// The string.
        expr: Box<Expr>,
        /// The pattern.
        pattern: Box<Expr>,
        /// The character in `ESCAPE`. Without it, a backslash is used.
        escape: Option<Box<Expr>>,
        /// `NOT`.
        negated: bool,
        /// `ILIKE`.
        case_insensitive: bool,
    },
    /// `~`, `~*`, `!~` and `!~*`.
    Regex {
        /// The string.
        expr: Box<Expr>,
        /// The regular expression.
        pattern: Box<Expr>,
        /// `!~`.
        negated: bool,
        /// `~*`.
        case_insensitive: bool,
    },
    /// `IS [NOT] NULL`.
    IsNull {
        /// The value to test.
        expr: Box<Expr>,
        /// `NOT`.
        negated: bool,
    },
    /// `IS [NOT] TRUE`, `FALSE` or `UNKNOWN` (`None`).
    IsBool {
        /// The value to test.
        expr: Box<Expr>,
        /// The boolean in the test. `None` for UNKNOWN.
        value: Option<bool>,
        /// `NOT`.
        negated: bool,
    },
    /// `IS [NOT] DISTINCT FROM`: a comparison in which nulls are equal to each other.
    IsDistinct {
        /// Left operand.
        left: Box<Expr>,
        /// Right operand.
        right: Box<Expr>,
        /// `NOT`.
        negated: bool,
    },
    /// `x op ANY (array)` or `ALL`.
    AnyAll {
        /// The comparison.
        op: CompareOp,
        /// Left operand.
        left: Box<Expr>,
        /// The array.
        array: Box<Expr>,
        /// `ALL` if true, `ANY` otherwise.
        all: bool,
    },
    /// `x op ANY (array)` or `ALL`, for an operator that is no comparison.
    Quantified {
        /// The operator, applied to [`Expr::Local`] 0 for the left operand and 1 for an element. It reads nothing else, and
        /// is not among the operands.
        test: Box<Expr>,
        /// Left operand.
        left: Box<Expr>,
        /// The array.
        array: Box<Expr>,
        /// `ALL` if true, `ANY` otherwise.
        all: bool,
    },
    /// `ARRAY[…]`.
    Array {
        /// The type of its elements.
        #[serde(with = "crate::columnar::wire")]
        element: DataType,
        /// The elements.
        items: Vec<Expr>,
    },
    /// `array[i]`. Null if there is no such element.
    Subscript {
        /// The array.
        array: Box<Expr>,
        /// The index of the element.
        index: Box<Expr>,
        /// The index of the first element: 1, or 0 for `int2vector` and `oidvector`.
        base: i32,
    },
    /// `ROW(…)`, or the whole row of a table.
    #[serde(skip)]
    Row {
        /// The names and types of the fields.
        ty: Arc<RowType>,
        /// The values of the fields.
        items: Vec<Expr>,
        /// Whether it is the row of a table. Its comparisons are those of a composite value.
        is_whole: bool,
    },
    /// A field of a composite value.
    Field {
        /// The composite value.
        record: Box<Expr>,
        /// The position of the field.
        at: usize,
    },
    /// `array[low:high]`.
    Slice {
        /// The array.
        array: Box<Expr>,
        /// The first index. Without it, the slice starts at the first element.
        low: Option<Box<Expr>>,
        /// The last index. Without it, the slice ends at the last element.
        high: Option<Box<Expr>>,
    },
    /// Evaluates operands once, and then an expression that uses them several times.
    Let {
        /// The operands. An [`Expr::Local`] in them belongs to the next outer `Let`.
        values: Vec<Expr>,
        /// The result.
        body: Box<Expr>,
    },
    /// A value of the innermost [`Expr::Let`] whose body contains this node.
    Local(usize),
}

impl Expr {
    /// Creates a constant of the value's own type.
    pub fn constant(datum: Datum) -> Self {
        let ty = datum.natural_type();
        Self::Const(datum, ty)
    }

    /// Creates a call. A comparison function becomes [`Expr::Compare`].
    pub fn call(function: &FunctionDef, args: Vec<Self>, ty: DataType) -> Self {
        let args = match (function.implementation, <[Self; 2]>::try_from(args)) {
            (Implementation::Compare(op), Ok([left, right])) => {
                return Self::compare(op, left, right);
            }
            (_, Ok(pair)) => Vec::from(pair),
            (_, Err(args)) => args,
        };
        Self::Call { function: FunctionId(function.oid), args, ty }
    }

    /// Creates a comparison.
    pub fn compare(op: CompareOp, left: Self, right: Self) -> Self {
        Self::Compare { op, left: Box::new(left), right: Box::new(right) }
    }

    /// Whether the expression is the constant true.
    pub fn is_true(&self) -> bool {
        matches!(self, Self::Const(Datum::Bool(true), _))
    }

    /// Returns the name of the operator at the root, or `None` if there is none.
    pub fn operator(&self) -> Option<&'static str> {
        let of = |names: [_; 4], negated: bool, ignores_case: bool| {
            Some(names[2 * usize::from(negated) + usize::from(ignores_case)])
        };
        match *self {
            Self::Compare { op, .. } | Self::AnyAll { op, .. } => Some(op.sign()),
            Self::Quantified { ref test, .. } => test.operator(),
            Self::Like { negated, case_insensitive, .. } => {
                of(["~~", "~~*", "!~~", "!~~*"], negated, case_insensitive)
            }
            Self::Regex { negated, case_insensitive, .. } => {
                of(["~", "~*", "!~", "!~*"], negated, case_insensitive)
            }
            Self::Call { function, ref args, .. } => functions::operator_of(function, args.len()),
            _ => None, // has a syntax of its own
        }
    }

    /// Returns the direct operands in the order of evaluation.
    pub fn children(&self) -> Vec<&Self> {
        self.each_child().collect()
    }

    pub(super) fn each_child(&self) -> impl Iterator<Item = &Self> {
        budget::step();
        (0..).map_while(|at| self.child(at))
    }

    /// Returns the direct operand at a position in the order of evaluation, or `None` after the last one.
    #[inline]
    pub(super) fn child(&self, at: usize) -> Option<&Self> {
        match self {
            Self::Const(..)
            | Self::Column(_)
            | Self::Param(_)
            | Self::Subquery(_)
            | Self::Error(_)
            | Self::Local(_) => None,
            Self::Let { values, body } => values.iter().chain([&**body]).nth(at),
            Self::Call { args, .. }
            | Self::Deferred { operands: args, .. }
            | Self::And(args)
            | Self::Or(args)
            | Self::Coalesce(args)
            | Self::MinMax { args, .. }
            | Self::Row { items: args, .. }
            | Self::Array { items: args, .. } => args.get(at),
            Self::Compare { left, right, .. }
            | Self::NullIf(left, right)
            | Self::IsDistinct { left, right, .. }
            | Self::AnyAll { left, array: right, .. }
            | Self::Quantified { left, array: right, .. }
            | Self::Subscript { array: left, index: right, .. }
            | Self::Regex { expr: left, pattern: right, .. } => [&**left, right].get(at).copied(),
            Self::Not(expr)
            | Self::Field { record: expr, .. }
            | Self::Cast { expr, .. }
            | Self::IsNull { expr, .. }
            | Self::IsBool { expr, .. } => (at == 0).then_some(expr),
            Self::Case { operand: Some(operand), .. } if at == 0 => Some(operand),
            Self::Case { operand, branches, otherwise } => {
                let at = at - usize::from(operand.is_some());
                let in_branch = branches.get(at / 2).map(|(when, then)| [when, then][at % 2]);
                in_branch.or(otherwise.as_deref().filter(|_| at == 2 * branches.len()))
            }
            Self::InList { expr, list, .. } => std::iter::once(&**expr).chain(list).nth(at),
            Self::Like { expr, pattern, escape, .. } => {
                [&**expr, &**pattern].into_iter().chain(escape.as_deref()).nth(at)
            }
            Self::Slice { array, low, high } => {
                std::iter::once(&**array).chain(low.as_deref()).chain(high.as_deref()).nth(at)
            }
        }
    }

    /// Returns mutable references to the direct operands, in the order of evaluation.
    pub fn children_mut(&mut self) -> Vec<&mut Self> {
        budget::step();
        match self {
            Self::Const(..)
            | Self::Column(_)
            | Self::Param(_)
            | Self::Subquery(_)
            | Self::Error(_)
            | Self::Local(_) => Vec::new(),
            Self::Let { values, body } => values.iter_mut().chain([&mut **body]).collect(),
            Self::Call { args, .. }
            | Self::Deferred { operands: args, .. }
            | Self::And(args)
            | Self::Or(args)
            | Self::Coalesce(args)
            | Self::MinMax { args, .. }
            | Self::Row { items: args, .. }
            | Self::Array { items: args, .. } => args.iter_mut().collect(),
            Self::Compare { left, right, .. }
            | Self::NullIf(left, right)
            | Self::IsDistinct { left, right, .. }
            | Self::AnyAll { left, array: right, .. }
            | Self::Quantified { left, array: right, .. }
            | Self::Subscript { array: left, index: right, .. }
            | Self::Regex { expr: left, pattern: right, .. } => vec![left, right],
            Self::Not(expr)
            | Self::Field { record: expr, .. }
            | Self::Cast { expr, .. }
            | Self::IsNull { expr, .. }
            | Self::IsBool { expr, .. } => vec![expr],
            Self::Case { operand, branches, otherwise } => operand
                .as_deref_mut()
                .into_iter()
                .chain(branches.iter_mut().flat_map(|(when, then)| [when, then]))
                .chain(otherwise.as_deref_mut())
                .collect(),
            Self::InList { expr, list, .. } => {
                std::iter::once(&mut **expr).chain(list.iter_mut()).collect()
            }
            Self::Like { expr, pattern, escape, .. } => {
                [&mut **expr, &mut **pattern].into_iter().chain(escape.as_deref_mut()).collect()
            }
            Self::Slice { array, low, high } => std::iter::once(&mut **array)
                .chain(low.as_deref_mut())
                .chain(high.as_deref_mut())
                .collect(),
        }
    }

    /// Calls `visit` for this expression and then for all of its descendants.
    pub fn walk(&self, visit: &mut impl FnMut(&Self)) {
        visit(self);
        for child in self.each_child() {
            child.walk(visit);
        }
    }

    /// Returns the columns that the expression reads, in ascending order and without duplicates.
    pub fn columns(&self) -> Vec<usize> {
        let mut columns = Vec::new();
        self.walk(&mut |expr| {
            if let Self::Column(index) = expr {
                columns.push(*index);
            }
        });
        columns.sort_unstable();
        columns.dedup();
        columns
    }
}
