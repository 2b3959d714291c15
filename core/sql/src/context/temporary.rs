//! Temporary tables of a session.
//!
//! They belong to a schema of their own, `pg_temp_` and the number of the session's process. The schema comes first in
//! the search path of the session, so other sessions do not find its tables. It is removed when the session ends.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use shardforge_parser::ast::OnCommit;
pub(super) use shardforge_planner::catalog::lookup::NO_TEMPORARY;

/// The name that a session uses for its schema of temporary objects.
pub const PG_TEMP: &str = "pg_temp";
/// Begins the names of the schemas of temporary objects.
const PREFIX: &str = "pg_temp_";

/// Whether a schema contains temporary objects.
pub fn is_temporary(schema: &str) -> bool {
    schema.starts_with(PREFIX)
}

/// Returns the name of the schema for the temporary objects of a process.
pub fn schema_of(process: u32) -> String {
    format!("{PREFIX}{process}")
}

/// Returns the number of the process that a schema of temporary objects belongs to.
pub fn process_of(schema: &str) -> Option<u32> {
    schema.strip_prefix(PREFIX)?.parse().ok()
}

/// A search path of the settings, and the same with the schema of temporary objects.
type Extended = (Rc<[String]>, Rc<[String]>);

/// The temporary objects of a session.
#[derive(Debug, Default)]
pub struct TemporaryObjects {
    process: Cell<u32>,
    /// Whether the session has created a temporary object.
    in_use: Cell<bool>,
    path: RefCell<Option<Extended>>,
    /// What happens to tables at the end of each transaction, by their numbers.
    on_commit: RefCell<BTreeMap<u32, OnCommit>>,
}

impl TemporaryObjects {
    /// Sets the number of the session's process.
    pub fn belong_to(&self, process: u32) {
        self.process.set(process);
    }

    /// Returns the name of the schema.
    pub fn schema(&self) -> String {
        schema_of(self.process.get())
    }

    /// Whether the session has created a temporary object.
    pub fn in_use(&self) -> bool {
        self.in_use.get()
    }

    /// Adds the schema to the search path of the session.
    pub fn begin(&self) {
        self.in_use.set(true);
    }

    /// Call this after all temporary objects were removed.
    pub fn end(&self) {
        self.in_use.set(false);
        self.on_commit.borrow_mut().clear();
    }

    /// Returns the search path with the schema of temporary objects. It comes first, unless `path` contains `pg_temp`.
    /// In that case [`NO_TEMPORARY`] marks the end. A path with that mark stays as it is.
    pub fn extend(&self, path: &Rc<[String]>) -> Rc<[String]> {
        if !self.in_use.get() || path.last().is_some_and(|schema| schema == NO_TEMPORARY) {
            return Rc::clone(path);
        }
        let mut cached = self.path.borrow_mut();
        if let Some((known, extended)) = &*cached
            && Rc::ptr_eq(known, path)
        {
            return Rc::clone(extended);
        }
        let temporary_schema = self.schema();
        let is_named = path.iter().any(|schema| schema == PG_TEMP);
        let first = (!is_named).then(|| temporary_schema.clone());
        let named =
            path.iter().map(|schema| if schema == PG_TEMP { &temporary_schema } else { schema });
        let last = is_named.then(|| NO_TEMPORARY.to_owned());
        let extended: Rc<[String]> = first.into_iter().chain(named.cloned()).chain(last).collect();
        *cached = Some((Rc::clone(path), Rc::clone(&extended)));
        extended
    }

    /// Records what happens to a table at the end of each transaction.
    pub fn at_commit(&self, table: u32, action: OnCommit) {
        if action != OnCommit::PreserveRows {
            self.on_commit.borrow_mut().insert(table, action);
        }
    }

    /// Returns the tables that change at the end of a transaction.
    pub fn due(&self) -> Vec<(u32, OnCommit)> {
        self.on_commit.borrow().iter().map(|(table, action)| (*table, *action)).collect()
    }

    /// Removes a table that does not exist any more.
    pub fn drop_table(&self, table: u32) {
        self.on_commit.borrow_mut().remove(&table);
    }
}
