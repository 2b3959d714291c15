//! Views: stores the query of a view, and binds it where the view is used.
//!
//! The view's descriptor defines the name and the columns of each table as they were when the view was created
//! ([`ViewTable`]). So other names and later columns do not change the query. `resolution` does the same for functions,
//! types and literals.
//!
//! # Source
//!
//! PostgreSQL stores a view as a tree in which relations, columns and types are numbers (`pg_rewrite.ev_action`).

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::rc::Rc;

use super::binder::Typed;
use super::binder::{Binder, BoundQuery};
use super::from::{lift_locks, locking_all, passes_locks};
use super::names::{Names, Relation};
use super::resolution::{Definer, NameResolver};
use super::scope::{Scope, ScopeColumn};
use super::table::relation_scope;
use crate::catalog::authorize::Operation;
use crate::catalog::objects::{ViewDescriptor, ViewTable, ViewUse};
use crate::catalog::stored::StoredSql;
use crate::plan::{Field, LogicalPlan, RowLock};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::TableMention;
use shardforge_parser::ast::{self, ObjectName, TableAlias};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::oid;

/// Length that each use of a view adds to that of its query, in bytes.
const VIEW_BYTES: usize = 256;
/// Total length of the queries of all views that a statement uses, in bytes. Views that use others twice can be very
/// large.
const VIEWS_BYTES_MAX: usize = 1 << 20;

/// The state of the binder that concerns views.
#[derive(Default)]
pub(super) struct ViewState {
    /// The view whose query is being bound.
    pub(super) within: Option<Rc<ViewDescriptor>>,
    /// Whether only fields are used of the name that is being bound.
    pub(super) takes_fields: bool,
    /// Whether other views are bound as tables. Such a plan can only be compared.
    pub(super) is_shallow: bool,
    /// Number of views around the query that is being bound.
    pub(super) depth: usize,
    /// Total length of the queries of all views so far, in bytes.
    bytes: usize,
    /// What the query of a new view refers to. `None` in other statements.
    mentions: Option<Mentions>,
}

/// What the query of a new view refers to.
#[derive(Default)]
struct Mentions {
    /// The tables by their positions in the query.
    tables: BTreeMap<u32, (TableMention, ViewTable)>,
    /// Columns of relations: (oid, number of the column from 1).
    columns: BTreeSet<(u32, i16)>,
    /// Columns that are read as fields of a table's row type.
    fields: BTreeSet<ViewUse>,
    /// The tables on whose primary keys a GROUP BY relies.
    keyed: BTreeSet<u32>,
}

impl ViewState {
    /// Records that a GROUP BY of a new view relies on the primary keys of tables.
    pub(super) fn note_primary_keys(&mut self, tables: Vec<u32>) {
        if let Some(mentions) = &mut self.mentions {
            mentions.keyed.extend(tables);
        }
    }

    /// Records that a new view reads a field of a table's row type, by the id of the column.
    pub(super) fn note_field(&mut self, oid: u32, column: u16) {
        if let Some(mentions) = &mut self.mentions {
            mentions.fields.insert(ViewUse { oid, column: Some(column) });
        }
    }
}

/// The query of a new view.
#[derive(Debug)]
pub struct ViewQuery {
    /// The query to store.
    pub query: StoredSql,
    /// Its tables.
    pub tables: Vec<ViewTable>,
    /// Its columns.
    pub fields: Vec<Field>,
    /// What it uses.
    pub uses: Vec<ViewUse>,
}

/// Converts the query of a new view to the form that the catalog stores. A policy's query reads the policy's table first.
///
/// # Errors
///
/// Errors of the query, with positions in `text`; 42P02 if it has parameters.
pub fn view_query(
    text: &str,
    is_policy: bool,
    definer: Definer<'_>,
) -> Result<ViewQuery, SqlError> {
    // Bind the query, and record the objects that it mentions.
    let parsed = shardforge_parser::parse_query(text)?;
    let names = definer.names;
    let mut binder = Binder::new(names, &[]);
    binder.views.mentions = Some(Mentions::default());
    binder.resolver = NameResolver::New { resolved: Box::default(), definer, has_table: is_policy };
    let (BoundQuery { fields, .. }, _) = binder.nested(|binder| binder.query(&parsed, None))?;
    if !binder.parameters.is_empty() {
        let message = "there is no parameter $1";
        return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, message));
    }

    // Store the text with its resolved names and the positions of its tables.
    let Mentions { tables, columns, fields: mut uses, keyed } =
        take(&mut binder.views.mentions).unwrap_or_default();
    let (mentions, tables): (Vec<_>, Vec<_>) = tables.into_values().unzip();
    let mut query = StoredSql::from(text);
    binder.resolver.finish(&mut query);
    let ends = shardforge_parser::table_ends(text, &mentions)?.into_iter().enumerate();
    query.resolved.tables =
        mentions.iter().map(|mention| mention.name.position()).zip(ends).collect();

    // List the dependencies: resolved objects, primary keys that GROUP BY relies on, tables and columns.
    let whole = |oid| ViewUse { oid, column: None };
    uses.extend(query.uses().map(whole));
    for oid in keyed {
        if let Some(Relation::Table(table)) = names.relation_by_oid(oid) {
            uses.extend(table.declared_key().map(|key| whole(key.oid)));
        }
    }
    uses.extend(tables.iter().map(|table| whole(table.oid)));
    for (oid, number) in columns {
        // Columns of subqueries in FROM have the numbers of the tables' columns too.
        if let Some(Relation::Table(table)) = names.relation_by_oid(oid)
            && let Some(at) = u16::try_from(number).ok().and_then(|number| number.checked_sub(1))
            && let Some(column) = table.column_by_id(at)
        {
            uses.insert(ViewUse { oid, column: Some(column.id) });
        }
    }
    Ok(ViewQuery { query, tables, fields, uses: uses.into_iter().collect() })
}

/// Whether a column of a view has another name than in its query. Returns false if the query cannot be bound.
pub fn renames_columns(view: &ViewDescriptor, names: &dyn Names) -> bool {
    let bound = Binder::new(names, &[])
        .within_view(&Rc::new(view.clone()), |binder, query| binder.query(query, None));
    bound.is_ok_and(|bound_query| {
        bound_query
            .fields
            .iter()
            .zip(&view.columns)
            .any(|(field, column)| field.name != column.name)
    })
}

/// Returns the columns that the query of a view names: the OID of a relation and the `attnum`. Unlike
/// [`ViewDescriptor::uses`], they include the columns of other views.
///
/// # Errors
///
/// Those of the query.
pub fn named_columns(
    view: &ViewDescriptor,
    names: &dyn Names,
) -> Result<BTreeSet<(u32, i16)>, SqlError> {
    mentions_of(view, names).map(|mentions| mentions.columns)
}

/// Binds the stored query of a view again, to collect what it refers to.
fn mentions_of(view: &ViewDescriptor, names: &dyn Names) -> Result<Mentions, SqlError> {
    let query = shardforge_parser::parse_query(&view.query.text)?;
    let mut binder = Binder::new(names, &[]);
    binder.views.within = Some(Rc::new(view.clone()));
    binder.views.mentions = Some(Mentions::default());
    binder.resolver = NameResolver::of(&view.query);
    binder.nested(|binder| binder.query(&query, None))?;
    Ok(take(&mut binder.views.mentions).unwrap_or_default())
}

impl Binder<'_> {
    /// Passes the query of a view to `bind`, in a level of its own and with the view's names and privileges.
    pub(super) fn within_view<R>(
        &mut self,
        view: &Rc<ViewDescriptor>,
        bind: impl FnOnce(&mut Self, &ast::Query) -> Result<R, SqlError>,
    ) -> Result<R, SqlError> {
        self.views.bytes += view.query.text.len() + VIEW_BYTES;
        if VIEWS_BYTES_MAX < self.views.bytes || limit::NESTING_MAX < self.views.depth {
            let message = "the views of the statement are too complex";
            return Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message));
        }
        let resolver = NameResolver::of(&view.query);
        let query = shardforge_parser::parse_query(&view.query.text)?;

        // The query cannot read names of the statement around it.
        let levels = take(&mut self.levels);
        let ctes = take(&mut self.visible_ctes);
        let within = self.views.within.replace(Rc::clone(view));
        let mentions = take(&mut self.views.mentions);
        let resolver = replace(&mut self.resolver, resolver);
        self.views.depth += 1;
        let bound = self.nested(|binder| bind(binder, &query));
        self.views.depth -= 1;
        self.resolver = resolver;
        (self.views.within, self.views.mentions) = (within, mentions);
        (self.levels, self.visible_ctes) = (levels, ctes);
        // Positions in the view's query mean nothing to the client.
        Ok(bound.map_err(SqlError::without_position)?.0)
    }

    /// Returns the plan of a view's query, and gives the view's columns in `scope` their rules.
    pub(super) fn user_view(
        &mut self,
        view: &Rc<ViewDescriptor>,
        lock: Option<RowLock>,
        scope: &mut Scope,
    ) -> Result<LogicalPlan, SqlError> {
        let mut lifts = false;
        let mut bound = self.within_view(view, |binder, query| {
            lifts = lock.is_some() && passes_locks(query);
            binder.query(lock.map(|lock| locking_all(query, lock)).as_ref().unwrap_or(query), None)
        })?;
        scope
            .columns
            .iter_mut()
            .zip(&bound.fields)
            .for_each(|(column, field)| column.rules = field.rules);
        if view.settings.is_on("security_barrier") {
            bound.plan = bound.plan.behind_barrier();
        }
        // A view that reads `f()` with the row type of a table does not prevent ALTER COLUMN TYPE there. It keeps its stored
        // types if the new ones are of the same family.
        let family = |ty: &DataType| match ty.oid() {
            _ if ty.is_string() => oid::TEXT,
            _ if ty.names_objects() => oid::OID,
            oid::CIDR => oid::INET,
            type_oid => type_oid,
        };
        let types = bound.fields.iter().map(|field| family(&field.ty));
        if !types.eq(view.columns.iter().map(|column| family(&column.ty))) {
            let message = format!("the columns of view \"{}\" have changed", view.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .hint("Create the view again."));
        }
        let stored = bound.fields.iter().zip(&view.columns);
        let fields: Vec<Field> = stored
            .map(|(field, column)| Field { ty: column.ty.clone(), ..field.clone() })
            .collect();
        let plan = self.retype(bound, &fields)?;
        Ok(if lifts { lift_locks(plan, scope) } else { plan })
    }

    /// Binds the query of a materialized view, or the condition of a policy.
    pub(super) fn stored_query(&mut self, oid: u32) -> Result<LogicalPlan, SqlError> {
        let view = self.names.scope().and_then(|scope| {
            let table = scope.catalog.table_by_oid(oid);
            let materialized = table.and_then(|table| Some(&table.materialized.as_ref()?.view));
            materialized.or_else(|| scope.catalog.present().security.condition(oid))
        });
        let Some(view) = view else {
            let message = format!("relation with OID {oid} does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
        };
        let relation = Relation::UserView(Rc::new(view.clone()));
        let mut scope = relation_scope(&relation, &view.name, false);
        // The columns need no privileges: a policy has none.
        scope.columns.iter_mut().for_each(|column| column.table_oid = 0);
        self.scan(&view.name, relation, scope, None)
    }

    /// Returns a table that the query of a view refers to, with its number. Returns `None` for other names.
    pub(super) fn view_table(&self, name: &ObjectName) -> Option<(usize, ViewTable)> {
        let (number, _) = *self.resolver.resolved()?.tables.get(&name.position())?;
        Some((number, self.views.within.as_ref()?.tables.get(number)?.clone()))
    }

    /// Binds a table in the query of a view.
    pub(super) fn table_of_view(
        &mut self,
        table: &ViewTable,
        lock: Option<RowLock>,
    ) -> Result<LogicalPlan, SqlError> {
        let (relation, scope) = self.former_scope(table)?;
        self.scan(&table.name, relation, scope, lock)
    }

    /// Returns a table in the query of a view, and its columns with the names that they had when the view was created.
    pub(super) fn former_scope(&self, table: &ViewTable) -> Result<(Relation, Scope), SqlError> {
        let Some(relation) = self.names.relation_by_oid(table.oid) else {
            let message = format!("relation \"{}\" does not exist", table.name);
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
        };
        let mut scope = relation_scope(&relation, &table.name, false);
        let names =
            BTreeMap::from_iter(table.columns.iter().map(|(id, name)| (i32::from(*id) + 1, name)));
        for column in &mut scope.columns {
            column.schema.clone_from(&table.schema);
            match names.get(&i32::from(column.attnum)) {
                Some(name) => column.name.clone_from(name),
                None => *column = column.unnamed(),
            }
        }
        if scope.columns.is_empty() {
            scope.columns.push(ScopeColumn::of_empty(&table.name));
        }
        Ok((relation, scope))
    }

    /// Records a table that the query of a new view refers to.
    /// It also records one of a routine's body, while the references of that body are collected.
    pub(super) fn note_table(
        &mut self,
        name: &ObjectName,
        alias: Option<&TableAlias>,
        relation: &Relation,
        scope: &Scope,
    ) {
        if self.views.mentions.is_none() && self.references().is_none() {
            return;
        }
        let id = |at: usize| match relation {
            Relation::Table(table) => table.columns[at].id,
            _ => u16::try_from(at).unwrap_or(u16::MAX),
        };
        let oid = relation.oid();
        let first = scope.columns.first();
        let named = alias.map_or(name.name(), |alias| &alias.name);
        let table = ViewTable {
            oid,
            name: named.text.clone(),
            schema: first.and_then(|column| column.schema.clone()),
            columns: scope
                .columns
                .iter()
                .filter(|c| !c.name.is_empty())
                .map(|c| (id(c.index), c.name.clone()))
                .collect(),
        };
        let mention = TableMention { name: name.clone(), alias: alias.cloned() };
        if let Some(mentions) = &mut self.views.mentions {
            mentions.tables.insert(name.position(), (mention, table));
        } else if let Some(mut all) = self.references() {
            all.tables.push((mention, table));
        }
    }

    /// Returns the name of each field in `(row).*`. In a view or body, a column that its relation got later has none.
    pub(super) fn expanded_names(&mut self, row: &RowType) -> Vec<Option<String>> {
        let ids = self.field_ids(row);
        if let (NameResolver::New { resolved, .. }, Some(scope)) =
            (&mut self.resolver, self.names.scope())
            && (self.inlined.is_some()
                || self.views.mentions.is_some() && scope.catalog.table_by_oid(row.oid).is_some())
        {
            resolved.record_columns(row.oid, scope.catalog);
            ids.iter().for_each(|id| self.views.note_field(row.oid, *id));
        }
        let names: Vec<_> =
            match self.resolver.resolved().and_then(|resolved| resolved.former_columns(row.oid)) {
                Some(mut former) => ids.iter().map(|id| former.remove(id).cloned()).collect(),
                None => row.fields.iter().map(|(name, _)| Some(name.clone())).collect(),
            };
        (0..names.len()).filter(|at| names[*at].is_some()).for_each(|at| self.trace_field(row, at));
        names
    }

    /// Binds the operand of `(operand).field`. A new view does not depend on the other columns of a table's whole row.
    pub(super) fn operand_of_field(&mut self, operand: &ast::Expr) -> Result<Typed, SqlError> {
        // Set the columns recorded so far aside, to find those that the operand adds.
        let earlier = self.views.mentions.as_mut().map(|mentions| take(&mut mentions.columns));
        let mut value = self.owner_of_fields(operand);
        // The columns of a missing row are null anyway.
        if let (Ok(value), ast::ExprKind::Column(names)) = (&mut value, &operand.kind)
            && self.levels.iter().any(|level| level.scope.has_table(None, &names[0].text))
            && let Expr::Case { branches, .. } = &value.expr
            && let [(_, row @ Expr::Row { is_whole: true, .. })] = branches.as_slice()
        {
            value.expr = row.clone();
        }
        if let (Some(mentions), Some(earlier)) = (&mut self.views.mentions, earlier) {
            let mut operand_columns = std::mem::replace(&mut mentions.columns, earlier);
            if let Ok(Typed { expr: Expr::Row { ty, is_whole: true, .. }, .. }) = &value {
                operand_columns.retain(|(table, _)| *table != ty.oid);
            }
            mentions.columns.extend(operand_columns);
        }
        value
    }

    /// Requires SELECT on a column, and records it as used by a new view or by a routine's body.
    /// `table` is the OID of its relation, and `number` counts from 1. If either is 0, no privilege is needed.
    pub(super) fn note_column(&mut self, table: u32, number: i16) {
        self.trace_column(table, number);
        if number != 0 {
            self.require(table, Operation::Column(privilege::SELECT, number));
        }
        if let Some(mentions) = &mut self.views.mentions
            && table != 0
        {
            mentions.columns.insert((table, number));
        }
    }
}
