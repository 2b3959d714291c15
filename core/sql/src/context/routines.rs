//! The calls from the executor and from schema changes to the layers above them.
//!
//! A statement calls routines, and a routine runs statements. Only the second direction is an import.

use futures_util::future::LocalBoxFuture;

use super::catalog_functions::CatalogFunctions;
use super::execution::ExecContext;
use super::modes::Modes;
use super::nesting::TriggerEvent;
use shardforge_base::error::SqlError;
use shardforge_parser::plpgsql::program::RoutineCode;
use shardforge_planner::bind::LiteralReader;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::plan::Field;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use std::cell::Cell;
use std::rc::Rc;

type Pending<'a, T> = LocalBoxFuture<'a, Result<T, SqlError>>;

/// A function for backups, checks or signals.
#[derive(Clone, Copy)]
pub enum Maintenance {
    Interrupt { terminates: bool },
    Reload,
    ResetCounters,
    ResetStatements,
    Export,
    Import,
    CheckTable,
    CheckReplicas,
}

/// Runs routines for a statement. Each call fails with the errors of the code that it runs.
pub trait Routines {
    /// Returns the functions that read the catalog or the session.
    fn catalog_functions(&self) -> &'static CatalogFunctions;

    /// Evaluates an expression that reads no row and does not wait.
    fn evaluate_constant(&self, expr: &Expr, context: &ExecContext) -> Result<Datum, SqlError>;

    /// Returns the result of a routine, or checks a value of a domain.
    fn call<'a>(&self, oid: u32, args: Vec<Datum>, context: &'a ExecContext) -> Pending<'a, Datum>;

    /// Returns the result of a function for backups, checks or signals. Its name is for messages.
    fn call_maintenance<'a>(
        &self,
        function: Maintenance,
        name: &'a str,
        argument: Datum,
        context: &'a ExecContext,
    ) -> Pending<'a, Datum>;

    /// Whether the WHEN of a trigger is true.
    fn trigger_applies<'a>(
        &self,
        due: &'a TriggerEvent,
        context: &'a ExecContext,
    ) -> Pending<'a, bool>;

    /// Calls the function of a trigger and returns its result.
    fn run_trigger<'a>(
        &self,
        due: &'a TriggerEvent,
        context: &'a ExecContext,
    ) -> Pending<'a, Datum>;

    /// Runs a query over system views. Returns its columns and its rows.
    fn query_catalog<'a>(
        &self,
        sql: &'a str,
        context: &'a ExecContext,
    ) -> Pending<'a, (Vec<Field>, Vec<Vec<Datum>>)>;

    /// Runs a query of the user as a STABLE function does, and returns an array of its rows.
    fn query_rows<'a>(&self, sql: &'a str, context: &'a ExecContext) -> Pending<'a, Datum>;

    /// Runs the code of a DO block.
    fn run_block<'a>(&self, code: &'a str, context: &'a ExecContext) -> Pending<'a, ()>;

    /// Parses the body of a routine. Fails with the errors of the parser.
    fn parse_body<'a>(
        &self,
        routine: &'a RoutineDescriptor,
        context: &'a ExecContext,
    ) -> Pending<'a, RoutineCode>;
}

/// Connects a procedure or DO block with the session that polls it. See `docs/decisions/0900-procedures-that-commit.md`.
#[derive(Default)]
pub struct TransactionControl {
    /// A context with the changes of settings so far, and the request.
    pub request: Cell<Option<(Box<ExecContext>, TransactionRequest)>>,
    /// A context with the transaction and the settings after the request.
    pub reply: Cell<Option<Rc<ExecContext>>>,
}

/// What the session does with the transaction of a procedure.
#[derive(Clone, Copy)]
pub enum TransactionRequest {
    Continue,
    /// COMMIT or ROLLBACK. With `chain` the next transaction has the same modes.
    End {
        commits: bool,
        chain: bool,
    },
    /// SET TRANSACTION, with modes that were checked.
    Set(Modes),
}

impl LiteralReader for ExecContext {
    fn read(&self, cast: &Expr) -> Result<Option<Datum>, SqlError> {
        self.services.routines.evaluate_constant(cast, self).map(Some)
    }
}
