//! `shardforge_lineage`, `view_table_usage` and `view_column_usage`: the relations and columns that the query of a
//! view, a materialized view or a copied table names.
//!
//! The catalog has only their numbers. So the rows have the present names, and a dropped source has no row.

use std::collections::BTreeSet;

use crate::rows::Source;
use crate::{definition, names, system, views};
use shardforge_base::auth::privilege::Rights;
use shardforge_base::budget;
use shardforge_planner::bind::{self, Names};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_value::datum::{Datum, Row};

/// OIDs of relations, each with 0 and with the `attnum` of each named column.
type Sources = BTreeSet<(u32, i16)>;

/// A relation that a query names, and the present names of its named columns.
struct Origin<'a> {
    oid: u32,
    schema: &'a str,
    name: &'a str,
    columns: Vec<&'a str>,
}

pub(crate) async fn rows(source: &Source<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    let is_standard = source.view.name != "shardforge_lineage";
    for relation in source.catalog.relations(source.database) {
        let (kind, sources) = match relation {
            _ if !is_standard && !is_visible(source, relation.oid()) => continue,
            Relation::View(view) => ("view", of_query(source, view)),
            Relation::Table(table) if !is_standard => {
                match (&table.materialized, source.catalog.lineage.get(&table.oid)) {
                    (Some(materialized), _) => {
                        ("materialized view", of_query(source, &materialized.view))
                    }
                    (None, Some(lineage)) => ("table", lineage.sources.iter().copied().collect()),
                    (None, None) => continue,
                }
            }
            Relation::Table(_) | Relation::Index(..) | Relation::Sequence(_) => continue,
        };
        source.context.tick(20 + sources.len()).await;
        let whole = sources.iter().filter(|(_, number)| *number == 0);
        for origin in whole.filter_map(|(oid, _)| origin(source, *oid, &sources)) {
            match is_standard {
                true => rows.extend(usage(source, relation, &origin)),
                false => rows.extend(lineage(source, relation, kind, &origin)),
            }
            source.context.tick(source.view.columns.len() * origin.columns.len()).await;
        }
    }
    rows
}

/// Whether the role owns a relation or has any privilege on it. `information_schema.tables` has the same rule.
fn is_visible(source: &Source<'_>, oid: u32) -> bool {
    let authority = source.context.authority(&source.catalog);
    let operations = [Operation::Own, Operation::AnyColumn(Rights::MAX)];
    operations.into_iter().any(|operation| authority.authorize(operation, oid).is_ok())
}

/// The descriptor has the columns of tables. The query is bound again for those of views.
pub(crate) fn of_query(source: &Source<'_>, view: &ViewDescriptor) -> Sources {
    let number = |column: Option<u16>| column.map_or(0, |id| id as i16 + 1);
    let mut sources: Sources =
        view.uses.iter().map(|column_use| (column_use.oid, number(column_use.column))).collect();
    let is_view = |oid: u32| source.catalog.table_by_oid(oid).is_none();
    if view.tables.iter().any(|table| is_view(table.oid)) {
        let names = WithSystemViews(names::scope(source.context, &source.catalog));
        definition::charge_query(view);
        // A view that cannot be bound keeps its relations, without the columns of views.
        let columns = budget::bounded(|| bind::named_columns(view, &names)).unwrap_or_default();
        sources.extend(columns.into_iter().filter(|(oid, _)| is_view(*oid)));
    }
    sources
}

/// Returns `None` unless the OID is that of a table or a view.
fn origin<'a>(source: &'a Source<'_>, oid: u32, sources: &Sources) -> Option<Origin<'a>> {
    let (schema, name, columns) = match source.catalog.relation_by_oid(oid) {
        Some(Relation::Index(..) | Relation::Sequence(_)) => return None,
        Some(relation) => (relation.schema(), relation.name(), source.catalog.column_names(oid)),
        None => {
            let system_view = views::by_oid(oid)?;
            (
                system_view.schema,
                system_view.name,
                (1..).zip(system_view.columns.iter().map(|(name, _)| *name)).collect(),
            )
        }
    };
    let named = columns.into_iter().filter(|(number, _)| sources.contains(&(oid, *number)));
    Some(Origin { oid, schema, name, columns: named.map(|(_, name)| name).collect() })
}

/// As in PostgreSQL, only the owner of a source has its rows. Materialized views and system tables have none.
fn usage(source: &Source<'_>, view: &Relation, origin: &Origin<'_>) -> Vec<Row> {
    let table = source.catalog.table_by_oid(origin.oid);
    if table.is_some_and(|table| table.materialized.is_some())
        || views::by_oid(origin.oid).is_some_and(system::is_table)
        || source.context.authority(&source.catalog).authorize(Operation::Own, origin.oid).is_err()
    {
        return Vec::new();
    }
    let database = &source.context.facts.database.name;
    let line = || {
        let line = source.line().text("view_catalog", database).text("table_catalog", database);
        let line = line.text("view_schema", view.schema()).text("view_name", view.name());
        line.text("table_schema", origin.schema).text("table_name", origin.name)
    };
    match source.view.name {
        "view_table_usage" => vec![line().done()],
        _ => origin.columns.iter().map(|name| line().text("column_name", name).done()).collect(), // of columns
    }
}

/// Returns a row for each column, or one row with NULL if the query names none.
fn lineage(source: &Source<'_>, made: &Relation, kind: &str, origin: &Origin<'_>) -> Vec<Row> {
    let line = |column: Datum| {
        let line = source.line().oid("relid", made.oid()).text("kind", kind);
        let line = line.text("schemaname", made.schema()).text("relname", made.name());
        let line = line.oid("source_relid", origin.oid).text("source_schema", origin.schema);
        line.text("source_name", origin.name).set("source_column", column).done()
    };
    match origin.columns.as_slice() {
        _ if !is_visible(source, origin.oid) => Vec::new(),
        [] => vec![line(Datum::Null)],
        columns => columns.iter().map(|name| line(Datum::text(name))).collect(),
    }
}

/// The names of stored definitions, with the sequences and system views that a query may read.
pub(crate) struct WithSystemViews<'a>(pub(crate) CatalogScope<'a>);

impl Names for WithSystemViews<'_> {
    fn relation(&self, schema: Option<&str>, name: &str) -> Option<bind::Relation> {
        let system = views::find_view(self.0, schema, name).map(views::View::for_binder);
        system.or_else(|| {
            self.relation_by_oid(
                self.0.catalog.relation(self.0.database, self.0.path, schema, name)?.oid(),
            )
        })
    }

    fn relation_by_oid(&self, oid: u32) -> Option<bind::Relation> {
        let sequence =
            || self.0.catalog.sequence_by_oid(oid).map(|_| bind::Relation::Sequence(oid));
        let system = || views::by_oid(oid).map(views::View::for_binder);
        self.0.relation_by_oid(oid).or_else(sequence).or_else(system)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.0.has_schema(schema)
    }

    fn database(&self) -> &str {
        self.0.database()
    }

    fn scope(&self) -> Option<CatalogScope<'_>> {
        Some(self.0)
    }
}
