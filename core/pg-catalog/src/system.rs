//! Rows of `pg_class` and `pg_attribute` for the system views themselves.

use crate::relations::{Attribute, attribute};
use crate::rows::Source;
use crate::views::{self, View};
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_value::datum::{Datum, Row};

/// PostgreSQL's catalogs with a fixed OID are tables. Its views have larger ones.
const TABLES_END: u32 = 10_000;

/// Whether PostgreSQL has this view as a table.
pub(crate) fn is_table(view: &View) -> bool {
    view.oid < TABLES_END
}

pub(crate) fn classes<'a>(source: &'a Source<'_>) -> impl Iterator<Item = Row> + 'a {
    let wanted = views::all().iter().filter(|view| {
        source.wants("oid", view.oid)
            && source.wants_name("relname", view.name)
            && source.wants("reltype", view.type_oid())
    });
    wanted.map(|view| {
        source
            .line()
            .oid("oid", view.oid)
            .text("relname", view.name)
            .oid("relnamespace", source.namespace(view.schema))
            .oid("reltype", view.type_oid())
            .oid("relowner", SUPERUSER_OID)
            .oid("relam", if is_table(view) { 2 } else { 0 })
            .oid("relfilenode", if is_table(view) { view.oid } else { 0 })
            .text("relpersistence", "p")
            .text("relkind", if is_table(view) { "r" } else { "v" })
            .text("relreplident", "n")
            .int2("relnatts", view.columns.len())
            .set("reltuples", Datum::Float4(-1.0))
            .bool("relhasrules", !is_table(view))
            .bool("relispopulated", true)
            .done()
    })
}

pub(crate) fn attributes<'a>(source: &'a Source<'_>) -> impl Iterator<Item = Row> + 'a {
    let wanted = views::all().iter().filter(|view| source.wants("attrelid", view.oid));
    wanted.flat_map(|view| {
        view.columns.iter().enumerate().map(|(at, (name, ty))| {
            let column = Attribute {
                relation: view.oid,
                number: at + 1,
                name,
                ty,
                not_null: false,
                has_default: false,
                generated: None,
            };
            let collation = source.catalog.domain_collation(view.domains[at]);
            let (ty, modifier) = view.domains[at].map_or((ty.oid(), ty.typmod()), |oid| (oid, -1));
            attribute(source, &column)
                .oid("atttypid", ty)
                .int4("atttypmod", modifier)
                .collated(collation)
                .done()
        })
    })
}
