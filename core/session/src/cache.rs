//! Plan cache for the simple query protocol. Its key is the statement's text without the literals.
//! Calls of the API use it too, because their sessions end too soon to keep a plan.
//!
//! All sessions of a node share the cache. An entry belongs to one database and search path, and its plan to one
//! version of the catalog (`Planned`).

use std::collections::VecDeque;
use std::rc::Rc;

use crate::prepared::{Prepared, Work};
use crate::run::Request;
use crate::session::Session;
use shardforge_base::error::SqlError;
use shardforge_base::map::KeyedMap;
use shardforge_kv::knob;
use shardforge_parser::ast::{Runner, Statement};
use shardforge_parser::{NormalizedText, TextLiteral, TextLiteralKind};
use shardforge_sql::context::objects::path_bytes;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::numeric::Numeric;

#[derive(Debug)]
struct Entry {
    database: u32,
    path: Rc<[String]>,
    /// `None` if the statement cannot be planned without its literals.
    prepared: Option<Rc<Prepared>>,
}

/// Cached plans by normalized text.
#[derive(Debug, Default)]
pub(crate) struct PlanCache {
    entries: KeyedMap<String, Entry>,
    order: VecDeque<String>,
    scratch: NormalizedText,
}

/// A cached statement, and the literals of the new text as its parameters.
pub(crate) struct Hit {
    prepared: Rc<Prepared>,
    parameters: Rc<[Datum]>,
}

/// What the cache has for a text.
pub(crate) enum Lookup {
    Hit(Hit),
    /// The statement with this key could not be planned. If the text itself runs, it needs its literals.
    Failed(String),
    /// The text must be parsed.
    Excluded,
}

impl PlanCache {
    /// Removes a statement, so that its next run plans it again.
    fn remove(&mut self, sql: &str) {
        let mut scratch = std::mem::take(&mut self.scratch);
        if shardforge_parser::normalize(sql, &mut scratch)
            && self.entries.remove(scratch.key()).is_some()
        {
            self.order.retain(|key| key != scratch.key());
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
    /// Returns the cached statement for a text, whose literals become parameters. It plans a new statement in that form, so
    /// the text itself is not parsed.
    pub(crate) fn cached_statement(&self, sql: &str) -> Lookup {
        let mut text = std::mem::take(&mut self.instance.plans.borrow_mut().scratch);
        let found = if shardforge_parser::normalize(sql, &mut text) {
            self.find_normalized(sql, &text)
        } else {
            Lookup::Excluded
        };
        self.instance.plans.borrow_mut().scratch = text;
        found
    }

    fn find_normalized(&self, sql: &str, text: &NormalizedText) -> Lookup {
        let is_own = |entry: &&Entry| {
            entry.database == self.database.oid && *entry.path == *self.settings.security().path
        };
        let known = self
            .instance
            .plans
            .borrow()
            .entries
            .get(text.key())
            .filter(is_own)
            .map(|entry| entry.prepared.clone());
        let prepared = match known {
            Some(Some(prepared)) => prepared,
            None if self.shares_catalog() => {
                let Some(prepared) = self.prepare_normalized(sql, text) else {
                    return Lookup::Failed(text.key().to_owned());
                };
                self.add_to_cache(text.key().to_owned(), Some(Rc::clone(&prepared)));
                prepared
            }
            Some(None) | None => return Lookup::Excluded,
        };
        values(sql, text.literals(), &prepared.parameters)
            .map_or(Lookup::Excluded, |parameters| Lookup::Hit(Hit { prepared, parameters }))
    }

    fn shares_catalog(&self) -> bool {
        self.transactions.open.as_ref().is_none_or(|open| !open.has_own_catalog())
    }

    /// Runs a cached statement. Returns `None` if the caller must run the text itself. This is so after an error with
    /// a position, because the position would refer to the text without literals, and if the types of literals or results have changed.
    pub(crate) async fn run_cached(&mut self, sql: &str, hit: Hit) -> Option<Result<(), SqlError>> {
        let Hit { prepared, parameters } = hit;
        let request = Request { prepared, parameters, formats: None, autocommit: true };
        match self.run_retried(&request).await {
            Ok(completion) => {
                self.complete(&request.prepared, completion);
                Some(Ok(()))
            }
            Err(error)
                if error.position.is_some() || super::prepared::is_result_changed(&error) =>
            {
                self.instance.plans.borrow_mut().remove(sql);
                None
            }
            Err(error) => Some(Err(error)),
        }
    }

    /// Adds a statement, or with `None` the fact that it needs its literals.
    pub(crate) fn add_to_cache(&self, key: String, prepared: Option<Rc<Prepared>>) {
        let entry = Entry { database: self.database.oid, path: self.search_path(), prepared };
        if knob::plan_bytes_max() < path_bytes(&entry.path) {
            return;
        }
        self.instance.plans.borrow_mut().put(key, entry, self.services.server.borrow().plans_max);
    }

    /// Prepares a statement of the API, or takes it from the cache.
    pub(crate) async fn prepare_for_call(&mut self, sql: &str) -> Result<Rc<Prepared>, SqlError> {
        self.services.catalog.follow(&self.services.source).await;
        let is_shared = self.shares_catalog();
        let database = self.database.oid;
        let path = self.search_path();
        let version = self.last_catalog().version();
        // The types of parameters and the names of columns belong to one catalog.
        let key = format!("\0{database} {} {version} {sql}", self.policy_role());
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
            && prepared.size_bytes() <= knob::plan_bytes_max()
        {
            self.add_to_cache(key, Some(Rc::clone(&prepared)));
        }
        Ok(prepared)
    }

    fn prepare_normalized(&self, sql: &str, text: &NormalizedText) -> Option<Rc<Prepared>> {
        let statement = Rc::new(shardforge_parser::parse_one(text.statement()).ok()??.statement);
        let mut prepared = Prepared::raw(Rc::from(text.statement()), Rc::clone(&statement));
        // BEGIN, COMMIT and ROLLBACK need no plan. They are half of the statements of a client with transactions.
        let runner = statement.properties().runner;
        if runner != Runner::Plan {
            return (runner == Runner::Block).then(|| Rc::new(prepared));
        }
        let hints: Vec<_> = text.literals().iter().map(|literal| type_of(literal.kind)).collect();
        let plan = self.plan(&statement, (&hints, &[]), self.services.catalog.newest()?).ok()?;
        if plan.parameters.len() != hints.len() || knob::plan_bytes_max() < plan.bytes {
            return None;
        }
        (prepared.parameters, prepared.literals) = (plan.parameters.clone(), Some(hints));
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
