//! The rows of `pg_opclass` and `pg_opfamily`.

use crate::rows::Source;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::operator_class::OperatorClass;
use shardforge_value::datum::Row;
use std::collections::BTreeSet;

/// Returns the classes of the database, with the OIDs of their access methods and schemas.
fn listed(source: &Source<'_>) -> impl Iterator<Item = (&'static OperatorClass, u32, u32)> {
    let scope = super::scope(source.context, &source.catalog);
    let methods = Vec::from_iter(super::index_methods(&source.catalog, source.database));
    OperatorClass::all().filter_map(move |class| {
        let (method, _) = methods.iter().find(|method| method.1 == class.method)?;
        Some((class, *method, source.namespace(scope.built_in_schema(class.oid)?)))
    })
}

/// Returns the OID of a key's class. Clients join it with `pg_opclass`, so that of `btree` stands in for one that is not listed.
pub(crate) fn of_key(
    source: &Source<'_>,
    method: &str,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    at: usize,
) -> u32 {
    let scope = super::scope(source.context, &source.catalog);
    let class =
        index.class_for(method, table, at).filter(|class| scope.has_built_in(class.oid, None));
    let ty = index.key_type(table, index.columns[at].column);
    class.or_else(|| OperatorClass::default_of("btree", ty)).map_or(0, |class| class.oid)
}

pub(crate) fn classes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(class, method, schema): (&OperatorClass, _, _)| {
        source
            .line()
            .oid("oid", class.oid)
            .oid("opcmethod", method)
            .text("opcname", class.name)
            .oid("opcnamespace", schema)
            .oid("opcowner", SUPERUSER_OID)
            .oid("opcfamily", class.family.0)
            .oid("opcintype", class.ty)
            .bool("opcdefault", class.is_default)
            .oid("opckeytype", class.stored)
            .done()
    };
    listed(source).filter(move |listed_class| source.wants("oid", listed_class.0.oid)).map(line)
}

pub(crate) fn families(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |((oid, name), method, schema)| {
        source
            .line()
            .oid("oid", oid)
            .oid("opfmethod", method)
            .text("opfname", name)
            .oid("opfnamespace", schema)
            .oid("opfowner", SUPERUSER_OID)
            .done()
    };
    let all = listed(source).map(|(class, method, schema)| (class.family, method, schema));
    BTreeSet::from_iter(all).into_iter().map(line)
}
