//! Plan cache for the simple query protocol. Its key is the statement's text without the literals.
//! Calls of the API use it too, because their sessions end too soon to keep a plan.
//!
//! All sessions of a node share the cache. An entry belongs to one database and search path, and its plan to one
//! version of the catalog (`Planned`).

use std::collections::VecDeque;
use std::rc::Rc;

use super::prepared::{Prepared, Work};
use super::run::Request;
use super::session::Session;
use shardforge_base::error::{RESULT_CHANGED, SqlError};
use shardforge_base::map::FixedMap;
use shardforge_parser::ast::{Runner, Statement};
use shardforge_parser::{NormalizedText, TextLiteral, TextLiteralKind};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::numeric::Numeric;

/// A statement with a larger plan is not cached.
const PLAN_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
struct Entry {
    database: u32,
    path: Rc<[String]>,
    /// `None` if the statement cannot be planned without its literals.
    prepared: Option<Rc<Prepared>>,
}

/// Cached plans by normalized text.
#[derive(Debug, Default)]
pub(super) struct PlanCache {
    entries: FixedMap<String, Entry>,
    order: VecDeque<String>,
    scratch: NormalizedText,
}

/// A cached statement, and the literals of the new text as its parameters.
pub(super) struct Hit {
    prepared: Rc<Prepared>,
    parameters: Rc<[Datum]>,
}

impl PlanCache {
    fn remove(&mut self, sql: &str) {
        let mut scratch = std::mem::take(&mut self.scratch);
        if shardforge_parser::normalize(sql, &mut scratch)
            && let Some(entry) = self.entries.get_mut(scratch.key())
        {
            entry.prepared = None;
        }
        self.scratch = scratch;
    }

    fn put(&mut self, key: String, entry: Entry, entries_max: usize) {
        while entries_max <= self.order.len()
            && let Some(oldest) = self.order.pop_front()
        {
            self.entries.remove(&oldest);
        }
        if self.entries.insert(key.clone(), entry).is_none() {
            self.order.push_back(key);
        }
    }
}

impl Session {
    /// Returns the cached statement for a text. Its literals become parameters.
    pub(super) fn cached_statement(&self, sql: &str) -> Option<Hit> {
        let mut cache = self.instance.plans.borrow_mut();
        let mut scratch = std::mem::take(&mut cache.scratch);
        let hit = shardforge_parser::normalize(sql, &mut scratch)
            .then(|| cache.entries.get(scratch.key()))
            .flatten()
            .filter(|entry| entry.database == self.database.oid)
            .filter(|entry| *entry.path == *self.settings.hot().search_path)
            .and_then(|entry| entry.prepared.clone())
            .and_then(|prepared| {
                let types = &prepared.parameters;
                let parameters = values(sql, scratch.literals(), types)?;
                Some(Hit { prepared, parameters })
            });
        cache.scratch = scratch;
        hit
    }

    /// Runs a cached statement. Returns `None` if the caller must run the text itself. This is so after an error with
    /// a position, because the position would refer to the text without literals, and if the result has other columns.
    pub(super) async fn run_cached(&mut self, sql: &str, hit: Hit) -> Option<Result<(), SqlError>> {
        let Hit { prepared, parameters } = hit;
        let request = Request { prepared, parameters, formats: None, autocommit: true };
        match self.run_retried(&request).await {
            Ok(completion) => {
                self.complete(&request.prepared, completion);
                Some(Ok(()))
            }
            Err(error) if error.position.is_some() || error.message == RESULT_CHANGED => {
                self.instance.plans.borrow_mut().remove(sql);
                None
            }
            Err(error) => Some(Err(error)),
        }
    }

    /// Adds a statement to the cache, after it was run from its text.
    pub(super) fn remember_statement(&self, sql: &str, original: &Prepared) {
        let mut scratch = NormalizedText::default();
        if !shardforge_parser::normalize(sql, &mut scratch) {
            return;
        }
        let path = self.search_path();
        let known = |entry: &Entry| entry.database == self.database.oid && entry.path == path;
        if self.instance.plans.borrow().entries.get(scratch.key()).is_some_and(known) {
            return;
        }
        let prepared = self.prepare_normalized(sql, &scratch, original);
        let entry = Entry { database: self.database.oid, path, prepared };
        self.instance.plans.borrow_mut().put(
            scratch.key().to_owned(),
            entry,
            self.services.server.borrow().plans_max,
        );
    }

    /// Prepares a statement of the API, or takes it from the cache.
    pub(super) async fn prepare_for_call(&mut self, sql: &str) -> Result<Rc<Prepared>, SqlError> {
        let is_shared = self.transactions.open.as_ref().is_none_or(|open| !open.has_own_catalog());
        let (database, path, version) =
            (self.database.oid, self.search_path(), self.last_catalog().version());
        // The types of parameters and the names of columns belong to one catalog.
        let key = format!("\0{database} {} {version} {sql}", self.role().oid);
        if let Some(entry) = self.instance.plans.borrow().entries.get(&key)
            && let Some(prepared) =
                entry.prepared.as_ref().filter(|_| is_shared && entry.path == path)
        {
            return Ok(Rc::clone(prepared));
        }
        let prepared = Rc::new(self.prepare(sql, &[]).await?);
        prepared.statement.as_deref().map_or(Ok(()), check_for_call)?;
        if let Work::Planned(plan) = &prepared.work
            && plan.borrow().as_ref().is_some_and(|plan| plan.catalog_version == version)
            && prepared.size_bytes() <= PLAN_BYTES_MAX
        {
            let entry = Entry { database, path, prepared: Some(Rc::clone(&prepared)) };
            self.instance.plans.borrow_mut().put(
                key,
                entry,
                self.services.server.borrow().plans_max,
            );
        }
        Ok(prepared)
    }

    fn prepare_normalized(
        &self,
        sql: &str,
        text: &NormalizedText,
        original: &Prepared,
    ) -> Option<Rc<Prepared>> {
        let statement = match text.literals().is_empty() {
            true => original.statement.clone()?,
            false => Rc::new(shardforge_parser::parse_one(text.statement()).ok()??.statement),
        };
        let mut prepared = Prepared::raw(Rc::from(text.statement()), Rc::clone(&statement));
        // BEGIN, COMMIT and ROLLBACK need no plan. They are half of the statements of a client with transactions.
        if statement.properties().runner == Runner::Block {
            return Some(Rc::new(prepared));
        }
        let hints: Vec<_> = text.literals().iter().map(|literal| type_of(literal.kind)).collect();
        let plan = self.plan(&statement, &hints, self.services.catalog.newest()?).ok()?;
        if plan.parameters.len() != hints.len() || PLAN_BYTES_MAX < plan.bytes {
            return None;
        }
        prepared.parameters = plan.parameters.clone();
        prepared.fields = plan.fields.clone();
        values(sql, text.literals(), &prepared.parameters)?;
        prepared.keep_plan(plan);
        Some(Rc::new(prepared))
    }
}

/// Refuses the statements that would break the transaction of a call, or that need a connection.
fn check_for_call(statement: &Statement) -> Result<(), SqlError> {
    let hint = match statement {
        Statement::Begin { .. }
        | Statement::Commit { .. }
        | Statement::Rollback { .. }
        | Statement::PrepareTransaction(_) => {
            "Send a batch, or use the calls that begin and end a transaction."
        }
        Statement::DeclareCursor(cursor) if cursor.binary => "Declare the cursor without BINARY.",
        Statement::Copy(_) => "Use an export or a load, or a PostgreSQL connection.",
        Statement::Listen(_) => "Use a PostgreSQL connection.",
        _ => return Ok(()),
    };
    Err(SqlError::unsupported(format!("{} in a call of the API", statement.properties().tag))
        .hint(hint))
}

fn type_of(kind: TextLiteralKind) -> Option<DataType> {
    match kind {
        TextLiteralKind::Int4 => Some(DataType::Int4),
        TextLiteralKind::Int8 => Some(DataType::Int8),
        TextLiteralKind::Numeric => Some(DataType::NUMERIC),
        TextLiteralKind::String => None,
    }
}

/// Converts the literals to the types of the parameters. Returns `None` if a literal needs the whole statement to be
/// interpreted.
fn values(sql: &str, literals: &[TextLiteral], types: &[DataType]) -> Option<Rc<[Datum]>> {
    literals.iter().zip(types).map(|(literal, ty)| value(sql, literal, ty)).collect()
}

fn value(sql: &str, literal: &TextLiteral, ty: &DataType) -> Option<Datum> {
    match literal.kind {
        TextLiteralKind::Int4 => i32::try_from(literal.integer).ok().map(Datum::Int4),
        TextLiteralKind::Int8 => Some(Datum::Int8(literal.integer)),
        TextLiteralKind::Numeric => Numeric::parse(&literal.text(sql)).ok().map(Datum::Numeric),
        TextLiteralKind::String => match ty {
            DataType::Text | DataType::Varchar(None) => Some(Datum::text(&literal.text(sql))),
            DataType::Char(None) => Some(Datum::bpchar(&literal.text(sql))),
            _ => None, // for dates and other types, errors need the literal's position
        },
    }
}
