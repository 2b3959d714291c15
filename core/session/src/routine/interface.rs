//! The entry points that lower layers call.

use std::rc::Rc;

use super::{call, trigger};
use shardforge_base::error::SqlError;
use shardforge_ddl::maintenance;
use shardforge_execute::cursor::all_rows;
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::planned::{PlanFacts, plan};
use shardforge_execute::run::Pending;
use shardforge_parser::ast::Statement;
use shardforge_parser::plpgsql::program::RoutineCode;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::plan::Field;
use shardforge_sql::context::catalog_functions::CatalogFunctions;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::nesting::TriggerEvent;
use shardforge_sql::context::routines::{Maintenance, Routines};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{Expr, eval};

/// The implementation of [`Routines`].
pub(crate) struct Interpreter;

impl Routines for Interpreter {
    fn catalog_functions(&self) -> &'static CatalogFunctions {
        &shardforge_pg_catalog::CATALOG_FUNCTIONS
    }

    fn evaluate_constant(&self, expr: &Expr, context: &ExecContext) -> Result<Datum, SqlError> {
        Evaluator::of(context).with(|context| eval(expr, &[], context))
    }

    fn call<'a>(&self, oid: u32, args: Vec<Datum>, context: &'a ExecContext) -> Pending<'a, Datum> {
        Box::pin(call::call(oid, args, context))
    }

    fn call_maintenance<'a>(
        &self,
        function: Maintenance,
        name: &'a str,
        argument: Datum,
        context: &'a ExecContext,
    ) -> Pending<'a, Datum> {
        Box::pin(maintenance::call(function, name, argument, context))
    }

    fn trigger_applies<'a>(
        &self,
        due: &'a TriggerEvent,
        context: &'a ExecContext,
    ) -> Pending<'a, bool> {
        Box::pin(trigger::applies(due, context))
    }

    fn run_trigger<'a>(
        &self,
        due: &'a TriggerEvent,
        context: &'a ExecContext,
    ) -> Pending<'a, Datum> {
        Box::pin(trigger::run(due, context))
    }

    fn query_catalog<'a>(
        &self,
        sql: &'a str,
        context: &'a ExecContext,
    ) -> Pending<'a, (Vec<Field>, Vec<Vec<Datum>>)> {
        Box::pin(async move {
            let child = Rc::new(context.child(Rc::from([])));
            // Without a search path, no object of a user can replace a built-in one.
            let facts = PlanFacts { search_path: Rc::from([]), ..PlanFacts::held(&child)? };
            let query = Statement::Query(Box::new(shardforge_parser::parse_query(sql)?));
            let planned = Rc::new(plan(&query, &[], &facts)?);
            Ok((planned.plan.fields.clone(), all_rows(&planned, &child).await?))
        })
    }

    fn query_rows<'a>(&self, sql: &'a str, context: &'a ExecContext) -> Pending<'a, Datum> {
        Box::pin(call::query_rows(sql, context))
    }

    fn run_block<'a>(&self, code: &'a str, context: &'a ExecContext) -> Pending<'a, ()> {
        Box::pin(call::anonymous(code, context))
    }

    fn parse_body<'a>(
        &self,
        routine: &'a RoutineDescriptor,
        context: &'a ExecContext,
    ) -> Pending<'a, RoutineCode> {
        Box::pin(call::parse(routine, Vec::new(), context))
    }
}
