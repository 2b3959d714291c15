//! The rows of `pg_depend` by which pg_dump sorts the objects of a database.

use super::relations::default_oid;
use super::rows::Source;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_value::datum::Row;
use shardforge_value::types::type_table::TYPES;
use std::collections::BTreeSet;

/// OIDs of `pg_type`, `pg_proc`, `pg_class`, `pg_constraint` and `pg_attrdef`.
const TYPE: u32 = 1247;
const ROUTINE: u32 = 1255;
const RELATION: u32 = 1259;
const CONSTRAINT: u32 = 2606;
const DEFAULT: u32 = 2604;
/// OID of `pg_extension`.
const EXTENSION: u32 = 3079;
/// OID of `pg_rewrite`.
const RULE: u32 = 2618;

pub(super) fn dependencies(source: &Source<'_>) -> Vec<Row> {
    let (catalog, database, mut rows) = (&source.catalog, source.database, Vec::new());
    let mut add = |(class, oid): (u32, u32), used: BTreeSet<u32>| {
        for used in used {
            let other = match (catalog.routine(used), catalog.type_by_oid(used)) {
                (Some(_), _) => ROUTINE,
                (_, Some(_)) => TYPE,
                (None, None)
                    if catalog
                        .relation_by_oid(used)
                        .and_then(Relation::index)
                        .is_some_and(|index| index.constraint) =>
                {
                    CONSTRAINT
                }
                (None, None) => RELATION,
            };
            rows.push(
                source
                    .line()
                    .oid("classid", class)
                    .oid("objid", oid)
                    .oid("refclassid", other)
                    .oid("refobjid", used)
                    .text("deptype", if (class, oid) == (RELATION, used) { "i" } else { "n" })
                    .done(),
            );
        }
    };
    for view in catalog.queries(database) {
        // GROUP BY may rely on primary keys, which pg_dump creates after the data.
        let (used, groups) = (
            view.uses.iter().map(|used| used.oid),
            view.query.text.to_lowercase().contains("group"),
        );
        let keys = used
            .clone()
            .filter(|_| groups)
            .filter_map(|oid| Some(catalog.table_by_oid(oid)?.declared_key()?.oid));
        add((RULE, view.oid), used.chain(keys).chain([view.oid]).collect());
    }
    catalog.types(database).for_each(|own| {
        add((TYPE, own.descriptor.definition.oid), own.descriptor.uses().into_iter().collect())
    });
    for routine in catalog.routines(database) {
        add((ROUTINE, routine.oid), routine.uses().into_iter().collect());
    }
    for table in catalog.tables(database) {
        of_table(table, &mut add);
        of_partition(table, &mut add);
    }
    for extension in catalog.extensions(database) {
        for ty in TYPES.iter().filter(|ty| extension_of(ty.oid) == Some(&extension.name)) {
            rows.push(
                source
                    .line()
                    .oid("classid", TYPE)
                    .oid("objid", ty.oid)
                    .oid("refclassid", EXTENSION)
                    .oid("refobjid", extension.oid)
                    .text("deptype", "e")
                    .done(),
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
        table.columns.iter().filter_map(ColumnDescriptor::user_type).collect(),
    );
    for index in &table.indexes {
        if index.constraint {
            add((RELATION, index.oid), [index.oid].into());
        }
        add((if index.constraint { CONSTRAINT } else { RELATION }, index.oid), [table.oid].into());
    }
    table.checks.iter().for_each(|check| add((CONSTRAINT, check.oid), check.expr.uses().collect()));
    table
        .foreign_keys
        .iter()
        .for_each(|key| add((CONSTRAINT, key.oid), [table.oid, key.table, key.index].into()));
    for column in
        table.columns.iter().filter(|column| column.generated.is_none() || column.is_computed())
    {
        let Some(default) = &column.default else { continue };
        add((DEFAULT, default_oid(table, column.id)), default.uses().collect());
    }
}
