//! Upgrades the catalog to version 3: resolves the expressions and queries that an earlier program has stored as texts.
//!
//! Such a text has a zero character and a number, in double quotes, in place of each table of a view and of most
//! user-defined functions and types. The upgrade writes names for them, and binds the result once. It reads literals
//! with the default TimeZone and DateStyle of their database.
//!
//! # Invariants
//!
//! * All rows change in one transaction, together with the version number.
//! * A text that cannot be bound does not stop the upgrade. It fails at each use, as it did before.

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use crate::planned::relation_for_binder;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_base::{format, limit};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{LockWait, TxnOptions};
use shardforge_parser::parse_type_name;
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::bind::deparse::split_name;
use shardforge_planner::bind::{self, Definer, LiteralReader, Names, StoredKind};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::objects::{
    DomainDefinition, TypeShape, ViewDescriptor, ViewTable,
};
use shardforge_planner::catalog::snapshot::{Catalog, PG_CATALOG, PUBLIC};
use shardforge_planner::catalog::stored::{HasStoredSql, StoredSql};
use shardforge_planner::catalog::system_table::Described;
use shardforge_sql::store::load::load_catalog;
use shardforge_sql::store::rows;
use shardforge_sql::store::upgrade;
use shardforge_value::codec::style::{DateOrder, TextStyle};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, eval};
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;

/// Maximum number of rounds. A round resolves the texts that need only resolved ones: defaults of parameters, then
/// indexes, then one level of views.
const ROUNDS_MAX: usize = limit::NESTING_MAX + 8;

/// Resolves the texts of a catalog that is older than this program.
///
/// # Errors
///
/// Those of the transaction. Another node may be upgrading the catalog, so call the function again.
pub fn upgrade_definitions(source: &Rc<TxnSource>) -> LocalBoxFuture<'_, Result<(), TxnError>> {
    Box::pin(async move {
        let txn = source.begin(TxnOptions::default());
        txn.begin_statement().await?;
        if upgrade::version(&txn).await? == Some(format::CATALOG.version.into()) {
            return txn.rollback().await;
        }
        resolve_all(&txn).await?;
        txn.commit().await.map(drop)
    })
}

/// Resolves all texts of earlier programs that a transaction sees.
///
/// # Errors
///
/// Those of the reads and writes.
pub async fn resolve_all(txn: &Transaction) -> Result<(), TxnError> {
    txn.changes_catalog();
    upgrade::finish(txn).await?;
    for _ in 0..ROUNDS_MAX {
        let (catalog, mut is_changed) = (load_catalog(txn, 0, None).await?, false);
        for database in catalog.databases() {
            is_changed |= round(txn, Earlier::new(&catalog, database.oid, &[])).await?;
        }
        if !is_changed {
            break;
        }
    }
    Ok(())
}

/// Resolves what can be resolved in one database. Returns whether a row has changed.
async fn round(txn: &Transaction, all: Earlier<'_>) -> Result<bool, TxnError> {
    let (CatalogScope { catalog, database, .. }, mut is_changed) = (all.scope, false);
    for old in catalog.routines(database) {
        is_changed |= rewrite(txn, &**old, |new| {
            for own in &mut new.parameters {
                let kind = StoredKind::Default(&own.ty, &own.name);
                own.default.iter_mut().for_each(|text| all.expression(text, kind, &old.schema));
            }
        })
        .await?;
    }
    for old in catalog.types(database).map(|known| &*known.descriptor) {
        is_changed |= rewrite(txn, old, |new| {
            let TypeShape::Domain(DomainDefinition { base, default, checks, .. }) = &mut new.shape
            else {
                return;
            };
            let (schema, table) =
                (&old.definition.schema, Rc::new(DomainDefinition::table_for("", base, None)));
            default
                .iter_mut()
                .for_each(|text| all.expression(text, StoredKind::Default(base, ""), schema));
            for check in checks {
                all.expression(&mut check.expr, StoredKind::Check(&table), schema);
            }
        })
        .await?;
    }
    for old in catalog.tables(database).filter(|table| !table.is_inline()) {
        is_changed |= rewrite(txn, &**old, |new| all.table(new, old)).await?;
    }
    for old in catalog.views(database) {
        is_changed |= rewrite(txn, &**old, |new| all.view(new)).await?;
    }
    for old in catalog.security.protections.values().filter(|own| own.of.0 == database) {
        is_changed |= rewrite(txn, old, |new| {
            let policies = new.policies.iter_mut();
            let conditions = policies.flat_map(|own| own.using.iter_mut().chain(&mut own.check));
            conditions.for_each(|condition| all.view(&mut condition.view));
        })
        .await?;
    }
    Ok(is_changed)
}

/// Stores a descriptor again if `resolve` resolves any of its texts. Returns whether it has.
async fn rewrite<D: Described + HasStoredSql>(
    txn: &Transaction,
    old: &D,
    resolve: impl FnOnce(&mut D),
) -> Result<bool, TxnError> {
    let pending =
        |own: &mut D| own.stored_mut().iter().filter(|own| own.resolved.pending.is_some()).count();
    let mut new = old.clone();
    let before = pending(&mut new);
    resolve(&mut new);
    if pending(&mut new) == before {
        return Ok(false);
    }
    rows::put(txn, D::TABLE, new.key(), new.encode(), LockWait::Forever).await.map(|()| true)
}

/// The names and settings with which a text of an earlier program is read.
#[derive(Clone, Copy)]
struct Earlier<'a> {
    scope: CatalogScope<'a>,
}

impl<'a> Earlier<'a> {
    fn new(catalog: &'a Catalog, database: u32, path: &'a [String]) -> Self {
        Self { scope: CatalogScope { catalog, database, path } }
    }

    fn table(self, new: &mut TableDescriptor, old: &Rc<TableDescriptor>) {
        let resolve =
            |text: &mut StoredSql, kind: StoredKind<'_>| self.expression(text, kind, &old.schema);
        for (at, column) in new.columns.iter_mut().enumerate() {
            let kind = match column.is_computed() {
                true => StoredKind::Computed(old, at),
                false => StoredKind::Default(&old.columns[at].ty, &old.columns[at].name),
            };
            column.default.iter_mut().for_each(|text| resolve(text, kind));
        }
        new.checks.iter_mut().for_each(|check| resolve(&mut check.expr, StoredKind::Check(old)));
        for options in new.indexes.iter_mut().map(|index| &mut index.options) {
            options
                .expressions
                .iter_mut()
                .for_each(|(text, _)| resolve(text, StoredKind::Key(old)));
            options.predicate.iter_mut().for_each(|text| resolve(text, StoredKind::Predicate(old)));
        }
        let conditions = new.triggers.iter_mut().flat_map(|trigger| &mut trigger.condition);
        conditions.for_each(|text| resolve(text, StoredKind::Trigger(old)));
        new.materialized.iter_mut().for_each(|own| self.view(&mut own.view));
    }

    /// Resolves an expression of an object in `schema`. A name without a number and a schema is built in if possible.
    fn expression(self, stored: &mut StoredSql, kind: StoredKind<'_>, schema: &str) {
        if stored.resolved.pending.is_none() {
            return;
        }
        let path = [schema.to_owned(), PUBLIC.to_owned()];
        let near = Earlier::new(self.scope.catalog, self.scope.database, &path);
        let attempt = |names: &dyn Names| {
            let mut new = self.with_names(&stored.text, None);
            let outcome = bind::define_into(&mut new, kind, Definer::new(names, &near));
            (new, outcome.map(drop))
        };
        let (new, outcome) = match attempt(&self) {
            (_, Err(error)) if !must_wait(&error) => attempt(&near),
            first => first,
        };
        if !outcome.is_err_and(|error| must_wait(&error)) {
            *stored = new;
        }
    }

    /// Resolves the query of a view or policy with its search path. It calls only the routines that it has used so far.
    fn view(self, view: &mut ViewDescriptor) {
        let Some(path) = &view.query.resolved.pending else { return };
        let names = Earlier::new(self.scope.catalog, self.scope.database, path);
        let routines: Vec<_> = view.uses.iter().map(|used| used.oid).collect();
        let query = self.with_names(&view.query.text, Some(&view.tables));
        let mut new = ViewDescriptor { query, ..view.clone() };
        let definer = Definer {
            routines: Some(&routines),
            nests_arrays: false,
            ..Definer::new(&names, &names)
        };
        if !bind::resolve_view(&mut new, definer).is_err_and(|error| must_wait(&error)) {
            *view = new;
        }
    }

    /// Returns a text with names in place of its numbers. Those of a view count its `tables`; all others are OIDs.
    fn with_names(self, text: &str, tables: Option<&[ViewTable]>) -> StoredSql {
        let (mut parts, catalog) = (text.split("\"\0"), self.scope.catalog);
        let mut new = StoredSql::from(parts.next().unwrap_or_default());
        let qualified =
            |schema, name| CatalogScope { path: &[], ..self.scope }.qualified(schema, name);
        for part in parts {
            let (number, rest) = part.split_once('"').unwrap_or((part, ""));
            let (number, position) =
                (number.parse().unwrap_or(0), new.text.chars().count() as u32 + 1);
            if let Some(table) = tables.and_then(|tables| tables.get(number as usize)) {
                new.text += &format!("\"{}\"", table.name.replace('"', "\"\""));
                new.resolved.tables.insert(position, (number as usize, new.text.len()));
            } else if let Some(routine) = catalog.routine(number) {
                new.text += &qualified(&routine.schema, &routine.name);
                new.resolved.routines.insert((position, routine.name.clone()), number);
            } else if let Some(known) = catalog.type_by_oid(number) {
                let own = &known.descriptor.definition;
                new.text += &qualified(&own.schema, &own.name);
            } else if let Some(relation) = catalog.relation_by_oid(number) {
                new.text += &qualified(relation.schema(), relation.name());
            } else {
                new.text += &quote_ident(&number.to_string());
            }
            new.text += rest;
        }
        new
    }

    /// Returns the default of a setting in the database.
    fn setting(self, name: &str) -> Option<&'a str> {
        let CatalogScope { catalog, database, .. } = self.scope;
        let all = catalog
            .settings
            .values()
            .filter(|own| own.role == 0 && own.name.eq_ignore_ascii_case(name));
        let own = all.filter(|own| own.database == 0 || own.database == database);
        own.max_by_key(|own| own.database).map(|own| own.value.as_str())
    }

    /// Returns the OID of the object that a literal of a type such as `regclass` names.
    fn object(self, ty: &DataType, text: &str) -> Option<u32> {
        let CatalogScope { catalog, database, path } = self.scope;
        let parts = split_name(text);
        let (name, before) = parts.split_last()?;
        let schema = before.last().map(String::as_str);
        match ty {
            DataType::Regclass => {
                let own = catalog.relation(database, path, schema, name).map(|own| own.oid());
                own.or_else(|| Some(pg_catalog::view(schema.unwrap_or(PG_CATALOG), name)?.oid))
            }
            DataType::Regtype => {
                let name = parse_type_name(text).ok()?;
                let domain = bind::rules_in(&name, &self).domain;
                domain.or_else(|| Some(bind::resolve_type(&name, &self).ok()?.oid()))
            }
            DataType::Regnamespace => catalog.schema(database, name).map(|own| own.oid),
            DataType::Regrole => catalog.principal(name).map(|own| own.oid),
            _ => None, // names no object, or a function
        }
    }
}

/// Whether binding has failed because it needs another text that is not resolved yet.
fn must_wait(error: &SqlError) -> bool {
    error.state == sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE
}

impl LiteralReader for Earlier<'_> {
    /// Literals such as `'now'` had another value at each use, and keep this behaviour.
    fn read(&self, cast: &Expr) -> Result<Option<Datum>, SqlError> {
        let zone =
            self.setting("timezone").and_then(|name| Zone::parse(name).ok()).unwrap_or_default();
        let order = match self.setting("datestyle").unwrap_or_default().to_uppercase() {
            text if text.contains("DMY") => DateOrder::Dmy,
            text if text.contains("YMD") => DateOrder::Ymd,
            _ => DateOrder::default(),
        };
        let style = TextStyle { order, ..TextStyle::default() };
        let [first, later] = [0, 1 << 40].map(|transaction_time| {
            eval(cast, &[], &EvalContext { transaction_time, style, ..EvalContext::new(&zone) })
                .ok()
        });
        let named = || {
            let Expr::Cast { expr, to, .. } = cast else { return None };
            let Expr::Const(text, _) = &**expr else { return None };
            self.object(to, text.as_str()?).map(Datum::Oid)
        };
        Ok(first.filter(|first| later.as_ref() == Some(first)).or_else(named))
    }
}

impl Names for Earlier<'_> {
    fn relation(&self, _: Option<&str>, _: &str) -> Option<bind::Relation> {
        None
    }

    fn relation_by_oid(&self, oid: u32) -> Option<bind::Relation> {
        let own = self.scope.catalog.relation_by_oid(oid).map(relation_for_binder);
        own.or_else(|| pg_catalog::view_by_oid(oid).map(pg_catalog::View::for_binder))
    }

    fn user_type(&self, schema: Option<&str>, name: &str) -> Option<DataType> {
        self.scope.catalog.user_type(self.scope.database, self.scope.path, schema, name)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.scope.has_schema(schema)
    }

    fn database(&self) -> &str {
        self.scope.database()
    }

    fn scope(&self) -> Option<CatalogScope<'_>> {
        Some(self.scope)
    }
}
