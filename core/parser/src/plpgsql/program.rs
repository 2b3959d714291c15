//! The parsed code of a routine. Variables and embedded statements are referred to by their numbers.

use crate::ast::{Name, Statement, TypeReference};
use shardforge_base::error::SqlState;

/// The number of an embedded statement. An expression is stored as a query with one column.
pub type SiteId = usize;

/// The code of a routine.
#[derive(Debug, Default)]
pub struct RoutineCode {
    /// The parameters come first.
    pub variables: Vec<CodeVariable>,
    pub sites: Vec<CodeSite>,
    pub steps: Vec<CodeStep>,
    pub precedence: NamePrecedence,
}

/// What a name means that is both a column and a variable.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum NamePrecedence {
    /// It is an error.
    #[default]
    Neither,
    /// The column.
    Column,
    /// The variable.
    Variable,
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
    /// The query of a bound cursor.
    pub query: Option<SiteId>,
    pub(crate) is_constant: bool,
    pub not_null: bool,
}

/// An embedded statement, with the last variable that is in scope.
#[derive(Debug)]
pub struct CodeSite {
    pub statement: Statement,
    pub scope: Option<usize>,
}

/// A variable, a field of it, or an element of either.
#[derive(Debug)]
pub struct AssignTarget {
    pub variable: usize,
    pub field: Option<String>,
    pub index: Option<SiteId>,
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
    Open(usize, CodeQuery),
    Fetch(usize, Vec<AssignTarget>),
    Close(usize),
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
    Count { variable: usize, reverse: bool, from: SiteId, to: SiteId, by: Option<SiteId> },
    Rows(Vec<AssignTarget>, CodeQuery),
    Elements(AssignTarget, SiteId),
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
