//! The parsed code of a routine. Variables and embedded statements are referred to by their numbers.

use crate::ast::{FetchDirection, Name, Scroll, Statement, TypeReference};
use shardforge_base::error::SqlState;
use std::sync::Arc;

/// The number of an embedded statement. An expression is stored as a query with one column.
pub type SiteId = usize;

/// The code of a routine.
#[derive(Debug, Default)]
pub struct RoutineCode {
    /// The parameters come first.
    pub variables: Vec<CodeVariable>,
    pub sites: Vec<CodeSite>,
    pub steps: Vec<CodeStep>,
    /// `None` if the setting `plpgsql.variable_conflict` applies.
    pub precedence: Option<NamePrecedence>,
    /// The value of `#print_strict_params`.
    pub prints_parameters: Option<bool>,
    /// The declared names that hide another variable.
    pub shadowing: Vec<Name>,
    /// Each RETURN and RETURN NEXT.
    pub returns: Vec<ReturnSite>,
}

/// A RETURN or RETURN NEXT in the code.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReturnSite {
    /// Whether it has NEXT.
    pub is_next: bool,
    /// Whether it has a value.
    pub has_value: bool,
    /// The position after the words.
    pub position: u32,
}

/// What a name means that is both a column and a variable.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NamePrecedence {
    /// It is an error.
    Neither,
    /// The column.
    Column,
    /// The variable.
    Variable,
}

impl NamePrecedence {
    /// Returns the precedence for a value of `variable_conflict`.
    pub fn of_option(value: &str) -> Self {
        match value {
            "use_column" => Self::Column,
            "use_variable" => Self::Variable,
            _ => Self::Neither, // `error`
        }
    }
}

#[derive(Debug, Default)]
pub struct CodeVariable {
    pub name: String,
    /// The label of its block, or the routine's name.
    pub label: String,
    /// The previous variable in its scope.
    pub outer: Option<usize>,
    /// The variable of `ALIAS FOR`.
    pub alias: Option<usize>,
    pub cursor: Option<BoundCursor>,
    pub is_constant: bool,
    pub not_null: bool,
}

/// The declaration of a cursor with a query.
#[derive(Clone, Debug)]
pub struct BoundCursor {
    pub(crate) query: SiteId,
    pub(crate) scroll: Scroll,
    /// The variables for its arguments.
    pub(crate) arguments: Vec<usize>,
}

/// The text of an embedded statement, for errors.
#[derive(Clone, Debug, Default)]
pub struct SiteSource {
    pub text: Arc<str>,
    /// The number of characters of the code before it.
    pub offset: u32,
    /// Its name in CONTEXT. It is empty if CONTEXT has no line for it.
    pub kind: &'static str,
}

impl SiteSource {
    /// Returns the source of a statement.
    pub fn statement(text: &str, offset: u32) -> Self {
        Self { text: text.into(), offset, kind: "SQL statement" }
    }
}

/// FETCH, or MOVE if it has no targets.
#[derive(Debug)]
pub struct FetchStep {
    pub cursor: usize,
    pub direction: FetchDirection,
    /// A factor for the number in `direction`.
    pub count: Option<SiteId>,
    pub targets: Vec<AssignTarget>,
}

/// An embedded statement, with the last variable that is in scope.
#[derive(Debug)]
pub struct CodeSite {
    pub statement: Statement,
    pub source: SiteSource,
    pub scope: Option<usize>,
}

/// A variable, a field of it, or a part of either.
#[derive(Debug)]
pub struct AssignTarget {
    pub variable: usize,
    pub field: Option<String>,
    pub subscripts: Vec<TargetStep>,
}

/// A step from a value to one of its parts.
#[derive(Debug)]
pub enum TargetStep {
    /// `[index]`
    Index(SiteId),
    /// `[low:high]`
    Slice([Option<SiteId>; 2]),
    /// `.field`
    Field(String),
}

impl AssignTarget {
    /// Returns the target for a whole variable.
    pub fn whole(variable: usize) -> Self {
        Self { variable, field: None, subscripts: Vec::new() }
    }
}

/// A statement that is run for its rows or its effects.
#[derive(Debug)]
pub enum CodeQuery {
    Static(SiteId),
    /// `EXECUTE text USING values`
    Dynamic(SiteId, Vec<SiteId>),
}

#[derive(Debug)]
pub enum CodeStep {
    /// The line and the description of the following steps, for CONTEXT. In SQL it has the number of the statement.
    At(u32, &'static str),
    Block(CodeBlock),
    Declare(usize, TypeReference, Option<SiteId>),
    Assign(AssignTarget, SiteId),
    /// IF and CASE: the steps after the first true condition, or else the last ones. Without these it is an error.
    Branch(Vec<(SiteId, Vec<CodeStep>)>, Option<Vec<CodeStep>>),
    Loop(String, LoopKind, Vec<CodeStep>),
    Leave {
        continues: bool,
        label: String,
        condition: Option<SiteId>,
    },
    Return(Option<SiteId>),
    ReturnNext(Option<SiteId>),
    ReturnQuery(CodeQuery),
    /// The last statement of a routine in SQL.
    Result(SiteId),
    Raise(RaiseStep),
    /// RAISE without arguments.
    RaiseAgain,
    Assert(SiteId, Option<SiteId>),
    Perform(SiteId),
    Run {
        query: CodeQuery,
        into: Vec<AssignTarget>,
        strict: bool,
    },
    Diagnostics(Vec<(AssignTarget, String)>),
    Open(usize, CodeQuery, Scroll),
    Fetch(FetchStep),
    Close(usize),
    /// COMMIT or ROLLBACK.
    EndTransaction {
        commits: bool,
        /// `AND CHAIN`
        chain: bool,
    },
}

#[derive(Debug, Default)]
pub struct CodeBlock {
    pub label: String,
    pub declarations: Vec<CodeStep>,
    pub steps: Vec<CodeStep>,
    /// The conditions and steps of each handler. `None` is OTHERS.
    pub handlers: Vec<(Vec<Option<SqlState>>, Vec<CodeStep>)>,
    /// The variable SQLSTATE. SQLERRM is the next one.
    pub state: usize,
}

#[derive(Debug)]
pub enum LoopKind {
    While(Option<SiteId>),
    Count {
        variable: usize,
        reverse: bool,
        from: SiteId,
        to: SiteId,
        by: Option<SiteId>,
    },
    Rows(Vec<AssignTarget>, CodeQuery),
    /// FOR over a bound cursor: its query, and the step that reads a row.
    Cursor(SiteId, FetchStep),
    /// FOREACH, with the dimensions of SLICE.
    Elements(Vec<AssignTarget>, usize, SiteId),
}

#[derive(Debug, Default)]
pub struct RaiseStep {
    /// The word after RAISE, in lower case.
    pub level: String,
    pub condition: Option<String>,
    /// The parts of the message between its arguments.
    pub format: Vec<String>,
    pub arguments: Vec<SiteId>,
    pub options: Vec<(String, SiteId)>,
}

impl RoutineCode {
    /// Finds the variable with which a name begins. Returns it and the number of the name's parts that it takes.
    pub fn variable(&self, scope: Option<usize>, names: &[Name]) -> Option<(usize, usize)> {
        std::iter::successors(scope, |at| self.variables[*at].outer).find_map(|at| {
            let variable = &self.variables[at];
            let parts = match names {
                [first, second, ..]
                    if first.text == variable.label && second.text == variable.name =>
                {
                    2
                }
                [first, ..] if first.text == variable.name => 1,
                _ => return None,
            };
            Some((variable.alias.unwrap_or(at), parts))
        })
    }
}
