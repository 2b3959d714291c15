//! System views of databases, schemas, roles and settings.

use std::rc::Rc;

use crate::fixed::{BTREE, HASH};
use crate::routines::SQL;
use crate::rows::Source;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_planner::catalog::objects::{DefaultSetting, SchemaDescriptor};
use shardforge_planner::catalog::routine::PLPGSQL;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::vector_index::VECTOR_METHODS;
use shardforge_sql::context::server::{ConfiguredKey, OVERRIDDEN};
use shardforge_sql::context::settings::SettingLine;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

/// PostgreSQL's number for the encoding UTF8.
pub(crate) const UTF8: i32 = 6;

pub(crate) fn namespaces(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |schema: Rc<SchemaDescriptor>| {
        source
            .line()
            .oid("oid", schema.oid)
            .text("nspname", &schema.name)
            .oid("nspowner", schema.owner)
            .done()
    };
    source.catalog.schemas(source.database).map(line)
}

pub(crate) fn databases(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |database: &std::rc::Rc<
        shardforge_planner::catalog::descriptor::DatabaseDescriptor,
    >| {
        let icu = database.collation.as_ref().filter(|collation| collation.is_icu);
        icu.into_iter()
            .fold(source.line(), |line, collation| line.text("daticulocale", &collation.locales[0]))
            .oid("oid", database.oid)
            .text("datname", &database.name)
            .oid("datdba", database.owner)
            .int4("encoding", UTF8)
            .text("datlocprovider", if icu.is_some() { "i" } else { "c" })
            .bool("datistemplate", database.is_template)
            .bool("datallowconn", !database.is_closed)
            .int4("datconnlimit", database.connection_limit.map_or(-1, u32::cast_signed))
            .oid("dattablespace", 1663)
            .text("datcollate", database.locales[0].as_deref().unwrap_or("C.UTF-8"))
            .text("datctype", database.locales[1].as_deref().unwrap_or("C.UTF-8"))
            .done()
    };
    source.catalog.databases().map(line)
}

pub(crate) fn access_methods(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(oid, name, kind): (u32, &str, &str)| {
        source.line().oid("oid", oid).text("amname", name).text("amtype", kind).done()
    };
    [(2, "heap", "t")]
        .into_iter()
        .chain(index_methods(&source.catalog, source.database).map(|(oid, name)| (oid, name, "i")))
        .map(line)
}

pub(crate) fn settings(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let optional = |text: &str| if text.is_empty() { Datum::Null } else { Datum::text(text) };
    let line = |line: SettingLine| {
        let (min, max) = line.range.unwrap_or_default();
        let choices = line.choices.map_or(Datum::Null, |choices| {
            Datum::array(DataType::Text, choices.into_iter().map(Datum::text).collect())
        });
        let origin = match line.is_of_system {
            true => OVERRIDDEN,
            false if line.value == line.default => "default",
            false => "session",
        };
        source
            .line()
            .text("name", line.name)
            .text("setting", &line.value)
            .set("unit", optional(line.unit))
            .text("category", line.category)
            .text("short_desc", line.about)
            .text("context", line.context)
            .text("vartype", line.kind)
            .text("source", origin)
            .set("min_val", optional(min))
            .set("max_val", optional(max))
            .set("enumvals", choices)
            .text("boot_val", line.default)
            .text("reset_val", &line.reset)
            .set("sourceline", Datum::Null)
            .done()
    };

    // The keys of the configuration file follow the session's parameters. Only superusers get them.
    let configured = |key: &ConfiguredKey| {
        source
            .line()
            .text("name", &key.name)
            .text("setting", &key.value)
            .text("category", "Configuration File")
            .text("vartype", "string")
            .text("context", if key.needs_restart { "postmaster" } else { "sighup" })
            .text("source", &key.source)
            .set("pending_restart", Datum::Bool(key.pending.is_some()))
            .set("sourceline", Datum::Null)
            .done()
    };
    // The rows are collected, because the keys can change during a pause.
    let server = source.context.services.server.borrow();
    let is_superuser = source.context.authority(&source.catalog).is_superuser();
    let keys = server.keys.iter().filter(|_| is_superuser);
    source
        .context
        .settings()
        .all()
        .into_iter()
        .map(line)
        .chain(keys.map(configured))
        .collect::<Vec<_>>()
        .into_iter()
}

pub(crate) fn tablespaces(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(oid, name): (u32, &str)| {
        source.line().oid("oid", oid).text("spcname", name).oid("spcowner", SUPERUSER_OID).done()
    };
    [(1663, "pg_default"), (1664, "pg_global")].into_iter().map(line)
}

pub(crate) fn languages(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(oid, name): (u32, &str)| {
        source
            .line()
            .oid("oid", oid)
            .text("lanname", name)
            .oid("lanowner", SUPERUSER_OID)
            .bool("lanispl", oid == PLPGSQL)
            .bool("lanpltrusted", SQL <= oid)
            .done()
    };
    [(12, "internal"), (13, "c"), (SQL, "sql"), (PLPGSQL, "plpgsql")].into_iter().map(line)
}

/// Returns the OIDs and names of the access methods of indexes in a database.
pub fn index_methods(
    catalog: &Catalog,
    database: u32,
) -> impl Iterator<Item = (u32, &'static str)> {
    let has = |name: &str| catalog.extensions(database).any(|extension| extension.name == name);
    let vectors = has("vector").then_some(VECTOR_METHODS).into_iter().flatten();
    ACCESS_METHODS.into_iter().chain(vectors).chain(has("bloom").then_some((15_990, "bloom")))
}

const ACCESS_METHODS: [(u32, &str); 6] = [
    (BTREE, "btree"),
    (HASH, "hash"),
    (783, "gist"),
    (2742, "gin"),
    (3580, "brin"),
    (4000, "spgist"),
];

/// `pg_db_role_setting`
pub(crate) fn default_settings(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |all: &[&DefaultSetting]| {
        let values =
            all.iter().map(|setting| Datum::text(&format!("{}={}", setting.name, setting.value)));
        source
            .line()
            .oid("setdatabase", all[0].database)
            .oid("setrole", all[0].role)
            .set("setconfig", Datum::array(DataType::Text, values.collect()))
            .done()
    };
    let is_shown = |setting: &&DefaultSetting| {
        !setting.is_of_system() && setting.role != DefaultSetting::CLUSTER
    };
    let mut settings = source.catalog.settings.values().filter(is_shown).peekable();
    std::iter::from_fn(move || {
        let first = settings.next()?;
        let is_alike =
            |next: &&DefaultSetting| (next.role, next.database) == (first.role, first.database);
        let mut all = vec![first];
        all.extend(std::iter::from_fn(|| settings.next_if(is_alike)));
        Some(line(&all))
    })
}
