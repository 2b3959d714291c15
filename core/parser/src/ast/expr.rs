//! Syntax trees of expressions.

use super::{FormCall, Name, ObjectName, OrderItem, Query, TypeName, Window};

/// An expression. Errors refer to its position, which is that of the operator if there is one, otherwise that
/// of the first character.
#[derive(Clone, Debug)]
pub struct Expr {
    /// The kind of expression and its parts.
    pub kind: ExprKind,
    /// Position in the query string: one-based, in characters.
    pub position: u32,
}

/// A constant.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Literal {
    /// `NULL`
    Null,
    /// `TRUE`, `FALSE`
    Bool(bool),
    /// An unsigned number as text. The binder gives it type int4, int8 or numeric.
    Number(String),
    /// A string, still without a type.
    String(String),
}

/// The pattern language of a match.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LikeKind {
    /// `LIKE`
    Like,
    /// `ILIKE`
    ILike,
    /// `SIMILAR TO`
    SimilarTo,
}

impl LikeKind {
    /// Returns the symbol of the operator for which the keywords stand.
    pub fn operator(self, negated: bool) -> &'static str {
        let symbol = match self {
            Self::Like => "!~~",
            Self::ILike => "!~~*",
            Self::SimilarTo => "!~",
        };
        &symbol[usize::from(!negated)..]
    }
}

/// `WHEN condition THEN result`
#[derive(Clone, Debug, PartialEq)]
pub struct CaseBranch {
    /// The condition, or the value that the operand is compared with.
    pub when: Expr,
    /// The result.
    pub then: Expr,
}

/// Grouping sets with a syntax of their own.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum GroupingKind {
    /// `GROUPING SETS (…)`: these sets.
    Sets,
    /// `ROLLUP (…)`: all items, then always one less from the end.
    Rollup,
    /// `CUBE (…)`: all subsets of the items.
    Cube,
    /// `GROUP BY DISTINCT …`: the sets of these items of GROUP BY, without duplicates.
    Distinct,
}

/// `name([DISTINCT] args [ORDER BY …]) [WITHIN GROUP (…)] [FILTER (WHERE …)] [OVER …]`
#[derive(Clone, Debug, PartialEq)]
pub struct FunctionCall {
    /// The last argument has VARIADIC.
    pub variadic: bool,
    /// The function's name. Expressions with a syntax of their own, such as `coalesce`, `nullif`, `greatest`,
    /// `least`, `extract`, `position`, `substring` and `btrim`, are also represented as function calls.
    pub name: ObjectName,
    /// The arguments.
    pub args: Vec<Expr>,
    /// `name(*)`
    pub star: bool,
    /// `name(DISTINCT …)`
    pub distinct: bool,
    /// `name(… ORDER BY …)`
    pub order_by: Vec<OrderItem>,
    /// `WITHIN GROUP (ORDER BY …)`
    pub within_group: Vec<OrderItem>,
    /// `FILTER (WHERE …)`
    pub filter: Option<Box<Expr>>,
    /// `OVER …`
    pub over: Option<Box<Window>>,
    /// Whether there are no parentheses, as in `current_date` and `current_user`.
    pub bare: bool,
    /// Whether the name comes from the grammar, as in `COALESCE(…)` and `AT TIME ZONE`. No routine can take such a call.
    pub is_keyword: bool,
}

impl FunctionCall {
    /// Creates a call without clauses.
    pub fn plain(name: ObjectName, args: Vec<Expr>) -> Self {
        let (variadic, star, distinct, order_by, within_group, filter, over, bare, is_keyword) =
            Default::default();
        Self {
            name,
            args,
            variadic,
            star,
            distinct,
            order_by,
            within_group,
            filter,
            over,
            bare,
            is_keyword,
        }
    }
}

impl ExprKind {
    /// Returns the call of a function, or that of a form which begins with its name.
    pub fn call(&self) -> Option<&FunctionCall> {
        match self {
            Self::Function(call) => Some(call),
            Self::Form(form) if !form.kind.is_test() => Some(&form.call),
            _ => None, // no call
        }
    }
}

/// Kinds of expressions.
#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    /// A constant.
    Literal(Literal),
    /// A parameter: `$1` is `Param(1)`.
    Param(u32),
    /// `column`, `table.column` or `schema.table.column`, with the schema first.
    Column(Vec<Name>),
    /// A prefix operator such as `-`, `+`, `~`, `@` or `|/`.
    Unary {
        /// The operator.
        op: String,
        /// Its operand.
        operand: Box<Expr>,
    },
    /// An operator with two operands. Comparisons belong here, too. `!=` is stored as `<>`.
    Binary {
        /// The operator.
        op: String,
        /// Left operand.
        left: Box<Expr>,
        /// Right operand.
        right: Box<Expr>,
    },
    /// Two or more conditions joined by AND. They are a flat list, so that a long chain needs no deep
    /// recursion.
    And(Vec<Expr>),
    /// Two or more conditions joined by OR.
    Or(Vec<Expr>),
    /// `NOT …`
    Not(Box<Expr>),
    /// `IS [NOT] NULL`
    IsNull {
        /// The operand.
        operand: Box<Expr>,
        /// Whether it is negated with NOT.
        negated: bool,
    },
    /// `IS [NOT] TRUE | FALSE | UNKNOWN`
    IsBool {
        /// The operand.
        operand: Box<Expr>,
        /// The truth value; `None` for UNKNOWN.
        value: Option<bool>,
        /// Whether it is negated with NOT.
        negated: bool,
    },
    /// `IS [NOT] DISTINCT FROM`
    IsDistinct {
        /// Left operand.
        left: Box<Expr>,
        /// Right operand.
        right: Box<Expr>,
        /// Whether it is negated with NOT.
        negated: bool,
    },
    /// `[NOT] IN (a, b, …)`
    InList {
        /// The operand.
        operand: Box<Expr>,
        /// The list.
        list: Vec<Expr>,
        /// Whether it is negated with NOT.
        negated: bool,
    },
    /// `[NOT] IN (SELECT …)`
    InQuery {
        /// The operand.
        operand: Box<Expr>,
        /// The subquery.
        query: Box<Query>,
        /// Whether it is negated with NOT.
        negated: bool,
    },
    /// `[NOT] BETWEEN low AND high`
    Between {
        /// `SYMMETRIC`
        is_symmetric: bool,
        /// The operand.
        operand: Box<Expr>,
        /// Lower bound, inclusive.
        low: Box<Expr>,
        /// Upper bound, inclusive.
        high: Box<Expr>,
        /// Whether it is negated with NOT.
        negated: bool,
    },
    /// `[NOT] LIKE | ILIKE | SIMILAR TO`
    Like {
        /// The pattern language.
        kind: LikeKind,
        /// The text to match.
        operand: Box<Expr>,
        /// The pattern.
        pattern: Box<Expr>,
        /// `ESCAPE …`
        escape: Option<Box<Expr>>,
        /// Whether it is negated with NOT.
        negated: bool,
    },
    /// `left op ANY | ALL (array)`
    AnyAll {
        /// The operator.
        op: String,
        /// ALL if true, ANY otherwise.
        all: bool,
        /// Left operand.
        left: Box<Expr>,
        /// The array.
        right: Box<Expr>,
    },
    /// `left op ANY | ALL (SELECT …)`
    AnyAllQuery {
        /// The operator.
        op: String,
        /// ALL if true, ANY otherwise.
        all: bool,
        /// Left operand.
        left: Box<Expr>,
        /// The subquery.
        query: Box<Query>,
    },
    /// `expr::type`, `CAST(expr AS type)`, `type 'text'`
    Cast {
        /// The operand.
        operand: Box<Expr>,
        /// The target type.
        ty: TypeName,
    },
    /// A function or aggregate call.
    Function(FunctionCall),
    /// An expression of SQL/JSON or SQL/XML.
    Form(Box<FormCall>),
    /// `CASE [operand] WHEN … THEN … [ELSE …] END`
    Case {
        /// The operand, if the branches compare it with values.
        operand: Option<Box<Expr>>,
        /// The branches.
        branches: Vec<CaseBranch>,
        /// `ELSE …`
        otherwise: Option<Box<Expr>>,
    },
    /// `EXISTS (SELECT …)`
    Exists(Box<Query>),
    /// `(SELECT …)` as a single value.
    ScalarQuery(Box<Query>),
    /// `ARRAY(SELECT …)`
    ArrayQuery(Box<Query>),
    /// `ARRAY[…]`
    Array(Vec<Expr>),
    /// `(a, b)`, `ROW(a, b)`
    Row(Vec<Expr>),
    /// `expr[index]`
    Subscript {
        /// The array.
        operand: Box<Expr>,
        /// The index.
        index: Box<Expr>,
    },
    /// `expr[low:high]`
    Slice {
        /// The array.
        operand: Box<Expr>,
        /// The first index. `None` for the first element.
        low: Option<Box<Expr>>,
        /// The last index. `None` for the last element.
        high: Option<Box<Expr>>,
    },
    /// `GROUPING SETS`, `ROLLUP` or `CUBE`, which are only valid in GROUP BY.
    GroupingSets {
        /// How the items form sets.
        kind: GroupingKind,
        /// The items. A row is a list of expressions.
        items: Vec<Expr>,
    },
    /// `name => value`, which is only valid as an argument.
    Named {
        /// The name of the argument.
        name: Name,
        /// Its value.
        value: Box<Expr>,
    },
    /// `(expr).field`
    Field {
        /// The composite value.
        operand: Box<Expr>,
        /// The field.
        field: Name,
    },
    /// `expr COLLATE name`
    Collate {
        /// The operand.
        operand: Box<Expr>,
        /// The collation.
        collation: ObjectName,
    },
    /// `DEFAULT`, which is only valid as a value of INSERT or UPDATE.
    Default,
}
