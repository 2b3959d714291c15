//! The rows of `pg_depend` by which pg_dump sorts the objects of a database.

use super::relations::default_oid;
use super::rows::Source;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, FIRST_USER_OID, TableDescriptor};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_value::datum::Row;
use shardforge_value::search::dictionary::TextDictionary;
use shardforge_value::types::type_table::TYPES;
use std::collections::{BTreeMap, BTreeSet};

/// OIDs of `pg_type`,  `pg_class`, `pg_constraint` and `pg_attrdef`.
const TYPE: u32 = 1247;

const RELATION: u32 = 1259;
const CONSTRAINT: u32 = 2606;
const DEFAULT: u32 = 2604;
/// OIDs of `pg_ts_dict` and `pg_ts_template`.
const DICTIONARY: u32 = 3600;
const TEMPLATE: u32 = 3764;
/// OID of `pg_extension`.
const EXTENSION: u32 = 3079;
/// OID of `pg_rewrite`.
const RULE: u32 = 2618;
/// OID of `pg_policy`.
const POLICY: u32 = 3256;

pub(super) fn dependencies(source: &Source<'_>) -> Vec<Row> {
    let (catalog, database, mut rows) = (&source.catalog, source.database, Vec::new());
    // An array type has no row that leads to its element type.
    let definitions = catalog.types(database).map(|own| &own.descriptor.definition);
    let elements = BTreeMap::from_iter(definitions.map(|own| (own.array_oid, own.oid)));
    let mut add = |(class, oid): (u32, u32), used: BTreeSet<u32>| {
        let whole = catalog
            .range_of_part(oid)
            .map(|range| catalog.routine(oid).map_or(range, |own| own.returns.oid()));
        let kind =
            |used| if (class, oid) == (RELATION, used) || whole == Some(used) { "i" } else { "n" };
        let used = used.into_iter().map(|oid| elements.get(&oid).copied().unwrap_or(oid));
        let wanted = used.filter(|used| is_wanted(source, oid, *used));
        rows.extend(wanted.map(|used| edge(source, (class, oid), (used, 0), kind(used))));
    };
    catalog.types(database).for_each(|own| {
        add((TYPE, own.descriptor.definition.oid), own.descriptor.uses().into_iter().collect())
    });
    for routine in catalog.routines(database) {
        add((routine.form.class(), routine.oid), routine.uses().into_iter().collect());
    }
    for table in catalog.tables(database) {
        of_table(table, &mut add);
        of_partition(table, &mut add);
    }
    for view in catalog.queries(database) {
        rows.extend(of_rule(source, view));
    }
    rows.extend(of_policies(source));
    rows.extend(catalog.tables(database).flat_map(|table| of_foreign_keys(source, table)));
    for extension in catalog.extensions(database) {
        let all = TYPES.iter().map(|ty| (TYPE, ty.oid)).chain(super::vectors::members()).chain(
            TextDictionary::built_in()
                .flat_map(|own| [(DICTIONARY, own.oid), (TEMPLATE, own.template)]),
        );
        for (class, oid) in all.filter(|own| extension_of(own.1) == Some(&extension.name)) {
            rows.push(
                source
                    .line()
                    .oid("classid", class)
                    .oid("objid", oid)
                    .oid("refclassid", EXTENSION)
                    .oid("refobjid", extension.oid)
                    .text("deptype", "e")
                    .done(),
            );
        }
    }
    rows
}

fn is_wanted(source: &Source<'_>, user: u32, used: u32) -> bool {
    source.wants("objid", user) && source.wants("refobjid", used)
}

/// Returns the row for an object that uses another one, or the column with a number above 0.
fn edge(
    source: &Source<'_>,
    (class, oid): (u32, u32),
    (used, column): (u32, i16),
    kind: &str,
) -> Row {
    let catalog = &source.catalog;
    let index = catalog.relation_by_oid(used).and_then(Relation::index);
    let other = match (catalog.routine(used), catalog.type_by_oid(used)) {
        (Some(own), _) => own.form.class(),
        (_, Some(_)) => TYPE,
        (None, None) if index.is_some_and(|index| index.constraint) => CONSTRAINT,
        (None, None) => RELATION,
    };
    let line = source.line().oid("classid", class).oid("objid", oid).text("deptype", kind);
    line.oid("refclassid", other).oid("refobjid", used).int4("refobjsubid", column.into()).done()
}

/// Returns the rows for what a query uses. A relation has a row of its own only if none of its columns has one.
fn of_query(source: &Source<'_>, user: (u32, u32), view: &ViewDescriptor) -> Vec<Row> {
    let all = super::lineage::of_query(source, view);
    let has_columns = |oid: u32| all.range((oid, 1)..=(oid, i16::MAX)).next().is_some();
    let listed = all.iter().filter(|(oid, column)| *column != 0 || !has_columns(*oid));
    listed.map(|used| edge(source, user, *used, "n")).collect()
}

fn of_rule(source: &Source<'_>, view: &ViewDescriptor) -> Vec<Row> {
    let rule = (RULE, view.oid);
    let mut rows = of_query(source, rule, view);
    // GROUP BY may rely on primary keys, which pg_dump creates after the data.
    if view.query.text.to_lowercase().contains("group") {
        let keys = view
            .tables
            .iter()
            .filter_map(|own| Some(source.catalog.table_by_oid(own.oid)?.declared_key()?.oid));
        let unlisted = keys.filter(|key| view.uses.iter().all(|used| used.oid != *key));
        rows.extend(unlisted.map(|key| edge(source, rule, (key, 0), "n")));
    }
    rows.extend(["i", "n"].map(|kind| edge(source, rule, (view.oid, 0), kind)));
    rows
}

/// A foreign key uses the columns of both tables, and the index of the referenced ones.
fn of_foreign_keys(source: &Source<'_>, table: &TableDescriptor) -> Vec<Row> {
    let mut rows = Vec::new();
    for key in &table.foreign_keys {
        let own = key.columns.iter().map(|id| (table.oid, i32::from(*id) + 1, "a"));
        let referenced = key.referenced.iter().map(|id| (key.table, i32::from(*id) + 1, "n"));
        rows.extend(
            own.chain(referenced)
                .chain([(key.index, 0, "n")])
                .filter(|used| is_wanted(source, key.oid, used.0))
                .map(|(used, column, kind)| {
                    let line = source
                        .line()
                        .oid("classid", CONSTRAINT)
                        .oid("objid", key.oid)
                        .text("deptype", kind);
                    line.oid("refclassid", RELATION)
                        .oid("refobjid", used)
                        .int4("refobjsubid", column)
                        .done()
                }),
        );
    }
    rows
}

fn of_policies(source: &Source<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for own in
        source.catalog.security.protections.values().filter(|own| own.of.0 == source.database)
    {
        for policy in &own.policies {
            rows.push(edge(source, (POLICY, policy.oid), (own.of.1, 0), "a"));
            rows.extend(
                policy.views().flat_map(|view| of_query(source, (POLICY, policy.oid), view)),
            );
        }
    }
    rows
}

/// `pg_rewrite`: the rule of each view, which has the view's OID.
pub(super) fn rules(source: &Source<'_>) -> Vec<Row> {
    let line = |view: &ViewDescriptor| {
        source
            .line()
            .oid("oid", view.oid)
            .text("rulename", "_RETURN")
            .oid("ev_class", view.oid)
            .text("ev_type", "1")
            .text("ev_enabled", "O")
            .bool("is_instead", true)
            .done()
    };
    source.catalog.queries(source.database).map(line).collect()
}

/// Reports that a partition gets its keys from its table, so that pg_dump writes those of the table first.
fn of_partition(table: &TableDescriptor, add: &mut impl FnMut((u32, u32), BTreeSet<u32>)) {
    for own in table.indexes.iter().filter(|index| index.constraint) {
        add((CONSTRAINT, own.oid), table.original_of(own.oid).into_iter().collect());
    }
}

/// Reports what a table and its parts use.
fn of_table(table: &TableDescriptor, add: &mut impl FnMut((u32, u32), BTreeSet<u32>)) {
    add(
        (RELATION, table.oid),
        table
            .columns
            .iter()
            .filter_map(ColumnDescriptor::user_type)
            .chain(table.inheritance.parents.iter().copied())
            .chain(table.of_type)
            .chain(table.collations().filter(|oid| FIRST_USER_OID <= *oid))
            .collect(),
    );
    for index in &table.indexes {
        if index.constraint {
            add((RELATION, index.oid), [index.oid].into());
        }
        add((if index.constraint { CONSTRAINT } else { RELATION }, index.oid), [table.oid].into());
    }
    table.checks.iter().for_each(|check| add((CONSTRAINT, check.oid), check.expr.uses().collect()));

    for column in
        table.columns.iter().filter(|column| column.generated.is_none() || column.is_computed())
    {
        let Some(default) = &column.default else { continue };
        add((DEFAULT, default_oid(table, column.id)), default.uses().collect());
    }
}
