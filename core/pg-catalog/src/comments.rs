//! Comments on objects, and extensions.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use crate::functions::Outcome;
use crate::rows::Source;
use crate::views;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::objects::{CommentDescriptor, TypeShape};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::large_object;
use shardforge_value::datum::{Datum, Row};

/// The extensions whose functions exist: names, versions in PostgreSQL 15, and descriptions.
pub const EXTENSIONS: &[(&str, &str, &str)] = &[
    ("bloom", "1.0", "definitions of Bloom indexes, which no query uses"),
    ("btree_gin", "1.3", "GIN indexes on simple types"),
    ("btree_gist", "1.7", "GiST indexes on simple types"),
    ("citext", "1.6", "strings that ignore case"),
    ("hstore", "1.8", "maps of strings"),
    ("ltree", "1.2", "paths of labels in a tree"),
    ("pg_stat_statements", "1.10", "statistics of the statements that a node has run"),
    ("pg_trgm", "1.6", "similarity of strings by trigrams"),
    ("pgcrypto", "1.3", "cryptographic functions"),
    ("plpgsql", "1.0", "PL/pgSQL procedural language"),
    ("unaccent", "1.1", "removal of accents"),
    ("uuid-ossp", "1.1", "generate universally unique identifiers (UUIDs)"),
    ("vector", "0.8.1", "vectors, their distances, and approximate indexes"),
];

/// Classes of objects that all databases share: databases and roles.
const SHARED: [u32; 2] = [1262, 1260];

/// Decides which objects belong to a database. A comment does not store its database.
struct DatabaseObjects<'a> {
    catalog: &'a Catalog,
    database: u32,
    /// The OIDs of the kinds of objects that the catalog cannot look up.
    listed: OnceCell<BTreeSet<u32>>,
}

impl DatabaseObjects<'_> {
    /// Whether the object of a comment exists in the database, or in all databases.
    fn have(&self, comment: &CommentDescriptor) -> bool {
        let catalog = self.catalog;
        let oid = comment.object;
        let of_relation = catalog.relation_by_oid(oid).map(Relation::database);
        match of_relation.or_else(|| Some(catalog.summary(oid)?.database)) {
            Some(object_database) => object_database == self.database,
            None if comment.class == large_object::CLASS => oid == self.database,
            None => {
                SHARED.contains(&comment.class)
                    || oid < FIRST_USER_OID
                    || catalog.table_of_part(self.database, oid).is_some()
                    || self.listed.get_or_init(|| self.list()).contains(&oid)
            }
        }
    }

    fn list(&self) -> BTreeSet<u32> {
        let catalog = self.catalog;
        let database = self.database;
        let mut all = BTreeSet::from_iter(catalog.schemas(database).map(|schema| schema.oid));
        all.extend(catalog.extensions(database).map(|extension| extension.oid));
        all.extend(
            catalog.statistics_objects(database).map(|table_statistics| table_statistics.1.oid),
        );
        let access_controls = catalog
            .security
            .access_controls
            .values()
            .filter(|access_control| access_control.of.0 == database);
        all.extend(
            access_controls
                .flat_map(|access_control| &access_control.policies)
                .map(|policy| policy.oid),
        );
        for descriptor in catalog.types(database).map(|user_type| &user_type.descriptor) {
            all.extend([descriptor.definition.oid, descriptor.definition.array_oid]);
            if let TypeShape::Domain(domain) = &descriptor.shape {
                all.extend(domain.checks.iter().map(|check| check.oid));
            }
        }
        all
    }
}

/// Returns the comment on a column of an object. The column 0 stands for the object.
pub(crate) fn description(
    context: &ExecContext,
    object: u32,
    class: Option<&str>,
    column: i64,
) -> Outcome {
    let catalog = context.catalog()?;
    let class = class.map(|class| views::view("pg_catalog", class).map_or(0, |view| view.oid));
    let (object, column) = match class {
        Some(large_object::CLASS) => (context.facts.database.oid, object.into()),
        _ => (object, column),
    };
    let is_it = |comment: &&std::rc::Rc<CommentDescriptor>| {
        let is_part = column == i64::from(comment.part);
        is_part
            && class.map_or(comment.class != large_object::CLASS, |class| class == comment.class)
    };
    let public = (object == CommentDescriptor::PUBLIC).then(|| on_public(context, &catalog));
    let found = match &public {
        Some(public_comment) => public_comment.iter().find(is_it),
        None => catalog.comments_on(object).find(is_it),
    };
    let database = context.facts.database.oid;
    let listed = OnceCell::new();
    let found = found
        .filter(|comment| DatabaseObjects { catalog: &catalog, database, listed }.have(comment));
    Ok(found.map_or(Datum::Null, |comment| Datum::text(&comment.text)))
}

/// Returns the comment on the first schema `public`. pg_dump expects PostgreSQL's text unless it was changed.
fn on_public(context: &ExecContext, catalog: &Catalog) -> Option<std::rc::Rc<CommentDescriptor>> {
    let object = CommentDescriptor::PUBLIC;
    let database = context.facts.database.oid;
    catalog.schemas(database).find(|schema| schema.oid == object)?;
    let stored = catalog.comments_on(object).find(|comment| comment.part == database);
    let text = stored.map_or("standard public schema", |comment| &comment.text).to_owned();
    let class = views::view("pg_catalog", "pg_namespace")?.oid;
    (!text.is_empty()).then(|| CommentDescriptor { class, object, part: 0, text, author: 0 }.into())
}

/// Returns the rows of `pg_description` or `pg_shdescription`.
pub(crate) fn descriptions(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let wants_shared = source.view.name == "pg_shdescription";
    let public = on_public(source.context, &source.catalog);
    let comments = source
        .catalog
        .comments()
        .filter(|comment| comment.object != CommentDescriptor::PUBLIC)
        .cloned()
        .chain(public);
    let line = move |comment: std::rc::Rc<CommentDescriptor>| {
        let line = source
            .line()
            .oid("objoid", comment.object)
            .oid("classoid", comment.class)
            .text("description", &comment.text);
        match wants_shared {
            true => line.done(),
            false if comment.class == large_object::CLASS => {
                line.oid("objoid", comment.part).done()
            }
            false => line.int4("objsubid", comment.part as i32).done(),
        }
    };
    let catalog = &*source.catalog;
    let database = source.database;
    let objects = DatabaseObjects { catalog, database, listed: OnceCell::new() };
    let is_wanted = move |comment: &std::rc::Rc<CommentDescriptor>| {
        SHARED.contains(&comment.class) == wants_shared
            && (comment.class == large_object::CLASS || source.wants("objoid", comment.object))
            && objects.have(comment)
    };
    comments.filter(is_wanted).map(line)
}

/// Returns the rows of `pg_extension`.
pub(crate) fn extensions(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |oid: u32, name: &str, schema: &str| {
        let version = EXTENSIONS.iter().find(|(known, ..)| *known == name);
        source
            .line()
            .oid("oid", oid)
            .text("extname", name)
            .oid("extowner", SUPERUSER_OID)
            .oid("extnamespace", source.namespace(schema))
            .text("extversion", version.map_or("", |(_, version, _)| version))
            .done()
    };
    let created = source.catalog.extensions(source.database);
    let created = created.map(move |known| line(known.oid, &known.name, &known.schema));
    [line(13_542, "plpgsql", "pg_catalog")].into_iter().chain(created)
}

/// Returns the rows of `pg_available_extensions`.
pub(crate) fn available_extensions(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let is_created = move |name: &str| {
        name == "plpgsql" || source.catalog.extensions(source.database).any(|e| e.name == name)
    };
    let line = move |(name, version, comment): &(&str, &str, &str)| {
        let line = source.line().text("name", name).text("default_version", version);
        let line = line.text("comment", comment);
        if is_created(name) { line.text("installed_version", version).done() } else { line.done() }
    };
    EXTENSIONS.iter().map(line)
}
