//! Types that logical and physical plans share.

use shardforge_value::aggregate::AggregateKind;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::{self, FunctionId, Volatility};
use shardforge_value::types::DataType;

/// Which rows a join returns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum JoinType {
    /// Pairs that match.
    Inner,
    /// Pairs that match, and left rows without a match.
    Left,
    /// Pairs that match, and right rows without a match.
    Right,
    /// Pairs that match, and rows of both sides without a match.
    Full,
    /// Left rows with a match. The right row is not part of the result.
    Semi,
    /// Left rows without a match. The right row is not part of the result.
    Anti,
}

/// One key of a sort.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SortKey {
    /// The value to sort by.
    pub expr: Expr,
    /// Whether the largest value comes first.
    pub descending: bool,
    /// Whether nulls come first.
    pub nulls_first: bool,
}

/// A call of a function that returns rows. Any other function gives one row with its value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SetCall {
    /// The function. `None` if the only argument is an expression whose value is the only row.
    pub function: Option<FunctionId>,
    /// Its arguments.
    pub args: Vec<Expr>,
    /// Number of columns of its rows. A column beyond those of the function is true in each of them.
    pub width: usize,
}

impl SetCall {
    /// Whether the function or one of its arguments is volatile.
    pub fn is_volatile(&self) -> bool {
        self.function
            .and_then(functions::by_id)
            .is_some_and(|def| def.volatility == Volatility::Volatile)
            || self.args.iter().any(Expr::is_volatile)
    }
}

/// One aggregate function in a grouping.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Aggregate {
    /// The function.
    pub kind: AggregateKind,
    /// The name under which the query called it.
    pub name: String,
    /// Its arguments, computed from the input row. Empty for `count(*)`.
    pub args: Vec<Expr>,
    /// Types of the arguments.
    pub arg_types: Vec<DataType>,
    /// Whether equal arguments count once (DISTINCT).
    pub distinct: bool,
    /// Only rows for which this is true are aggregated (FILTER).
    pub filter: Option<Expr>,
    /// The order in which rows are aggregated (ORDER BY).
    pub order_by: Vec<SortKey>,
    /// The type of the result.
    pub ty: DataType,
}

impl Aggregate {
    /// Returns `count` of a value, or `count(*)`.
    pub fn count(value: Option<Expr>) -> Self {
        Self {
            kind: if value.is_some() { AggregateKind::Count } else { AggregateKind::CountStar },
            name: "count".to_owned(),
            arg_types: value.iter().map(|_| DataType::Unknown).collect(),
            args: value.into_iter().collect(),
            distinct: false,
            filter: None,
            order_by: Vec::new(),
            ty: DataType::Int8,
        }
    }

    /// Returns the expressions that are computed from each input row.
    pub fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let keys = self.order_by.iter_mut().map(|key| &mut key.expr);
        self.args.iter_mut().chain(&mut self.filter).chain(keys)
    }
}

/// What the value of a subquery in an expression is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum SubqueryKind {
    /// The value of its only row. Null if there is no row, error 21000 if there are several.
    Scalar,
    /// Whether it returns a row (EXISTS).
    Exists,
    /// `left op ANY (subquery)` or `left op ALL (subquery)`, with SQL's rules for null. IN is `= ANY`.
    Compare {
        /// The left operand, computed from the outer row.
        left: Expr,
        /// The comparison operator.
        op: CompareOp,
        /// ALL if true, ANY otherwise.
        all: bool,
        /// Whether the operand is `ROW(…)` and the subquery returns its columns as such a row. A null field then makes a
        /// comparison null. In other composite values, null fields are equal.
        by_fields: bool,
    },
    /// All its values as an array of this element type.
    Array(DataType),
    /// The same for arrays that stay elements, and add no dimension.
    Nested(DataType),
}

/// A subquery whose value is appended to each row as another column.
#[derive(Clone, Debug, PartialEq)]
pub struct Subquery<P> {
    /// How its value is computed.
    pub kind: SubqueryKind,
    /// The plan that returns its rows.
    pub plan: P,
    /// Values of the outer row that the subquery reads as parameters: (parameter, value). If this is empty,
    /// the value is the same for every row, and the subquery runs once.
    pub outer: Vec<(usize, Expr)>,
    /// Its number in the statement.
    pub number: usize,
    /// Whether it runs only when an [`Expr::Deferred`] is evaluated. Its column then has a number for each row.
    pub is_deferred: bool,
    /// The type of the value of a scalar subquery.
    pub ty: DataType,
    /// If set, it runs before the input of its operator, which reads this parameter. The parameter gets its value, or for
    /// IN an array of the values of its first column. `outer` reads no column then.
    pub slot: Option<usize>,
    /// Whether it has the same rows for the same parameters, so that they can be kept.
    pub memoizes: bool,
}
