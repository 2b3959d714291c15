//! Finds the definitions that contain an OID. One pass over a database serves all objects of a DROP.

use std::collections::BTreeMap;

use shardforge_planner::catalog::descriptor::{FIRST_USER_OID, TableDescriptor};
use shardforge_planner::catalog::objects::{TypeDescriptor, TypeShape};
use shardforge_planner::catalog::snapshot::Catalog;

/// The definitions that contain one OID.
#[derive(Default)]
pub(crate) struct Mentions<'a> {
    /// The OIDs of views and materialized views.
    pub(crate) queries: Vec<u32>,
    /// The OIDs of routines.
    pub(crate) routines: Vec<u32>,
    pub(crate) types: Vec<&'a TypeDescriptor>,
    /// Tables, and views with defaults or triggers.
    pub(crate) tables: Vec<&'a TableDescriptor>,
}

/// Returns the OIDs of user-defined objects, each once.
fn distinct(oids: impl IntoIterator<Item = u32>) -> Vec<u32> {
    let mut all = Vec::from_iter(oids.into_iter().filter(|oid| FIRST_USER_OID <= *oid));
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the OIDs in the partition key of a table.
pub(crate) fn of_partition_key(table: &TableDescriptor) -> impl Iterator<Item = u32> {
    table.partitioning.iter().map(|partitioning| &partitioning.key.options).flat_map(|options| {
        options
            .stored()
            .flat_map(|text| text.uses())
            .chain(options.tuning.collations.values().copied())
    })
}

fn of_table(table: &TableDescriptor) -> Vec<u32> {
    let of_columns = table.columns.iter().flat_map(|column| {
        let of_default = column.default.iter().flat_map(|text| text.uses());
        of_default.chain(column.user_type()).chain(column.tuning.collation)
    });
    let of_parts = table.parts().flat_map(|part| part.3);
    distinct(of_columns.chain(of_parts).chain(of_partition_key(table)).chain(table.of_type))
}

fn of_type(ty: &TypeDescriptor) -> Vec<u32> {
    let fields = if let TypeShape::Composite(fields) = &ty.shape { &fields[..] } else { &[] };
    distinct(ty.uses().into_iter().chain(fields.iter().filter_map(|field| field.1.user_oid())))
}

/// Returns the mentions of each user-defined object in a database.
pub(crate) fn all(catalog: &Catalog, database: u32) -> BTreeMap<u32, Mentions<'_>> {
    let mut all = BTreeMap::<u32, Mentions<'_>>::new();
    for view in catalog.queries(database) {
        let of_literals = view.query.resolved.literals.keys().map(|(_, ty, _)| *ty);
        for oid in distinct(view.uses.iter().map(|used| used.oid).chain(of_literals)) {
            all.entry(oid).or_default().queries.push(view.oid);
        }
    }
    for routine in catalog.routines(database) {
        for oid in distinct(routine.uses()) {
            all.entry(oid).or_default().routines.push(routine.oid);
        }
    }
    for ty in catalog.types(database).map(|user_type| &*user_type.descriptor) {
        of_type(ty).into_iter().for_each(|oid| all.entry(oid).or_default().types.push(ty));
    }
    for table in catalog.tables_and_views(database) {
        of_table(table).into_iter().for_each(|oid| all.entry(oid).or_default().tables.push(table));
    }
    all
}
