//! Rows of the catalog as the audit log describes them: items with a name, a role and facts.
//!
//! # Invariants
//!
//! * Only names and keywords become text. Expressions, code, comments, labels, values and verifiers are only compared.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;

use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege::{self, SecuredKind};
use shardforge_base::codec::{CodecError, to_named};
use shardforge_base::format;
use shardforge_base::id::TableId;
use shardforge_base::identifier::quote_ident;
use shardforge_base::key::Key;
use shardforge_planner::catalog::descriptor::{
    DatabaseDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::index::IndexOptions;
use shardforge_planner::catalog::objects::{
    CommentDescriptor, DefaultSetting, ExtensionDescriptor, SchemaDescriptor, TypeDescriptor,
    ViewDescriptor,
};
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::security::{Protection, ProtectionKey, Secured};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::Described;

/// `pg_constraint` and `pg_trigger`, as classes of comments.
const PARTS_OF_TABLES: [u32; 2] = [2606, 2620];

/// A decoded row of the catalog.
pub(super) enum Definition {
    Database(DatabaseDescriptor),
    Role(Principal),
    Schema(SchemaDescriptor),
    Extension(ExtensionDescriptor),
    Type(Box<TypeDescriptor>),
    Routine(Box<RoutineDescriptor>),
    Table(Box<TableDescriptor>),
    View(Box<ViewDescriptor>),
    Sequence(SequenceDescriptor),
    Comment(CommentDescriptor),
    Setting(DefaultSetting),
    Protection(Protection),
}

/// An object, or a part of one.
pub(super) struct Item {
    /// Its kind and its full name.
    pub(super) object: String,
    /// The name that RENAME or SET SCHEMA changes.
    pub(super) name: String,
    /// The actions that make it appear and disappear.
    pub(super) actions: (&'static str, &'static str),
    /// Its owner, or the role to which it applies.
    pub(super) grantee: Option<u32>,
    /// Each is a keyword, or the name of a value with the bytes by which the value is compared.
    pub(super) facts: Vec<(&'static str, Option<Bytes>)>,
}

/// The items of a row, by the kind and the numbers of the part. The whole object comes first.
type Items = BTreeMap<(&'static str, u32, u32), Item>;

impl Item {
    fn new(object: String, actions: (&'static str, &'static str), grantee: Option<u32>) -> Self {
        Self { object, name: String::new(), actions, grantee, facts: Vec::new() }
    }

    fn named(object: String, name: String, owner: Option<u32>) -> Self {
        Self { name, ..Self::new(object, ("create", "drop"), owner) }
    }

    fn part(word: &str, name: &str, whole: &str) -> Self {
        let name = quote_ident(name);
        Self::named(format!("{word} {name} of {whole}"), name, None)
    }

    fn flag(mut self, is_set: bool, set: &'static str, unset: &'static str) -> Self {
        self.facts.push((if is_set { set } else { unset }, None));
        self
    }

    fn value(mut self, name: &'static str, value: &impl Serialize) -> Self {
        self.facts.push((name, Some(to_named(format::TABLE, value))));
        self
    }

    /// Returns its keywords.
    pub(super) fn attributes(&self) -> String {
        let keywords = self.facts.iter().filter(|(_, value)| value.is_none());
        keywords.map(|(word, _)| *word).collect::<Vec<_>>().join(", ")
    }

    /// Returns the keywords and the names of the values in which it differs from its earlier state.
    pub(super) fn changed_from(&self, was: &Self) -> String {
        let changed = self.facts.iter().zip(&was.facts).filter(|(new, old)| new != old);
        changed.map(|((word, _), _)| *word).collect::<Vec<_>>().join(", ")
    }
}

impl Definition {
    /// Decodes a row. Returns `None` for the system tables that define nothing, such as the values of sequences.
    pub(super) fn decode(table: TableId, row: &[u8]) -> Option<Result<Self, CodecError>> {
        fn of<D: Described>(
            stored: (TableId, &[u8]),
            wrap: fn(D) -> Definition,
        ) -> Option<Result<Definition, CodecError>> {
            let (table, row) = stored;
            (D::TABLE.index_ref().table == table).then(|| D::decode(row).map(wrap))
        }
        let row = (table, row);
        of(row, Self::Database)
            .or_else(|| of(row, Self::Role))
            .or_else(|| of(row, Self::Schema))
            .or_else(|| of(row, Self::Extension))
            .or_else(|| of(row, |own| Self::Type(Box::new(own))))
            .or_else(|| of(row, |own| Self::Routine(Box::new(own))))
            .or_else(|| of(row, |own| Self::Table(Box::new(own))))
            .or_else(|| of(row, |own| Self::View(Box::new(own))))
            .or_else(|| of(row, Self::Sequence))
            .or_else(|| of(row, Self::Comment))
            .or_else(|| of(row, Self::Setting))
            .or_else(|| of(row, Self::Protection))
    }

    /// False for the row that marks a built-in schema as dropped.
    pub(super) fn exists(&self) -> bool {
        !matches!(self, Self::Schema(schema) if !schema.exists)
    }

    /// Returns what identifies the object across a renaming, or `None` if the key of its row does that.
    pub(super) fn identity(&self) -> Option<Key> {
        let numbers = match self {
            Self::Database(own) => [0, own.oid],
            Self::Role(own) => [0, own.oid],
            Self::Schema(own) => [own.database, own.oid],
            Self::Type(own) => [own.database, own.definition.oid],
            Self::Routine(own) => [own.database, own.oid],
            Self::Extension(_) | Self::Table(_) | Self::View(_) | Self::Sequence(_) => return None,
            Self::Comment(_) | Self::Setting(_) | Self::Protection(_) => return None,
        };
        Some(Key::from(numbers.map(u32::to_be_bytes).concat()))
    }

    /// Whether it refers to objects that the same statement may have created or dropped.
    pub(super) fn is_attached(&self) -> bool {
        matches!(self, Self::Role(_) | Self::Comment(_) | Self::Setting(_) | Self::Protection(_))
    }

    /// Returns its items. The parts of a table are left out unless the table exists before and after the statement.
    pub(super) fn items(&self, names: &ItemNames<'_>, stays: bool) -> Items {
        let whole = match self {
            Self::Role(own) => return role_items(own, names),
            Self::Table(own) => return table_items(own, names, stays),
            Self::Protection(own) => return policy_items(own, names),
            Self::Database(own) => return database_items(own, names),
            Self::Schema(own) => {
                Some(names.item("schema", own.database, &[&own.name], Some(own.owner)))
            }
            Self::Extension(own) => {
                Some(names.item("extension", own.database, &[&own.schema, &own.name], None))
            }
            Self::Type(own) => {
                let name = [&*own.definition.schema, &own.definition.name];
                let item = names.item("type", own.database, &name, Some(own.owner));
                Some(item.value("labels", &own.definition.labels).value("definition", &own.shape))
            }
            Self::Routine(own) => Some(routine_item(own, names)),
            Self::View(own) => {
                let name = [&*own.schema, &own.name];
                let item = names.item("view", own.database, &name, Some(own.owner));
                let item = if own.settings == Default::default() {
                    item
                } else {
                    item.value(
                        "settings",
                        &(&own.settings.options, &own.settings.defaults, &own.settings.triggers),
                    )
                };
                Some(item.value("columns", &own.columns).value("query", &(&own.query, &own.uses)))
            }
            Self::Sequence(own) => {
                let name = [&*own.schema, &own.name];
                let (schema, unnamed) = Default::default();
                let rest =
                    SequenceDescriptor { schema, name: unnamed, owner: 0, sets: 0, ..own.clone() };
                let item = names.item("sequence", own.database, &name, Some(own.owner));
                Some(item.value("definition", &rest).value("restart", &own.sets))
            }
            Self::Comment(own) => names.commented(own).map(|object| {
                Item::new(object, ("comment", "remove comment"), None).value("comment", &own.text)
            }),
            Self::Setting(own) => {
                let mut object = format!("parameter {}", quote_ident(&own.name));
                if own.database != 0 {
                    object += &format!(" in database {}", names.database(own.database));
                }
                let role = (!own.is_of_system()).then_some(own.role);
                Some(Item::new(object, ("set", "reset"), role).value("value", &own.value))
            }
        };
        whole.into_iter().map(|item| (("", 0, 0), item)).collect()
    }
}

fn database_items(database: &DatabaseDescriptor, names: &ItemNames<'_>) -> Items {
    let whole = names
        .item("database", database.oid, &[&database.name], Some(database.owner))
        .value("connection limit", &database.connection_limit)
        .value("closed", &database.is_closed);
    let publications = database.publications.iter().map(|own| {
        let item = names.item("publication", database.oid, &[&own.name], Some(own.owner)).flag(
            own.has_all_tables,
            "ALL TABLES",
            "LISTED TABLES",
        );
        (
            ("publication", own.oid, 0),
            item.value("schemas", &own.schemas).value("options", &(own.actions, own.is_via_root)),
        )
    });
    let subscriptions = database.subscriptions.iter().map(|own| {
        let item = names.item("subscription", database.oid, &[&own.name], Some(own.owner));
        (
            ("subscription", own.oid, 0),
            item.flag(own.is_enabled, "ENABLE", "DISABLE").value("definition", &own.revision),
        )
    });
    publications.chain(subscriptions).chain([(("", 0, 0), whole)]).collect()
}

fn role_items(role: &Principal, names: &ItemNames<'_>) -> Items {
    let (name, options) = (quote_ident(&role.name), &role.options);
    let whole = Item::named(format!("role {name}"), name, None)
        .flag(role.superuser, "SUPERUSER", "NOSUPERUSER")
        .flag(role.login, "LOGIN", "NOLOGIN")
        .flag(role.create_database, "CREATEDB", "NOCREATEDB")
        .flag(role.create_role, "CREATEROLE", "NOCREATEROLE")
        .flag(options.no_inherit, "NOINHERIT", "INHERIT")
        .flag(options.replication, "REPLICATION", "NOREPLICATION")
        .flag(options.bypasses_policies, "BYPASSRLS", "NOBYPASSRLS")
        .flag(role.verifier.is_some(), "PASSWORD", "NOPASSWORD")
        .value("verifier", &role.verifier)
        .value("connection limit", &options.connection_limit)
        .value("expiry", &options.valid_until);
    let memberships = options.member_of.iter().map(|grant| {
        let object = format!("role {}", quote_ident(&names.role(grant.role)));
        let item = Item::new(object, ("grant", "revoke"), Some(role.oid))
            .flag(grant.admin, "ADMIN", "NOADMIN")
            .flag(grant.set, "SET", "NOSET")
            .value("inheritance", &grant.inherit);
        (("member", grant.role, 0), item)
    });
    memberships.chain([(("", 0, 0), whole)]).collect()
}

fn routine_item(routine: &RoutineDescriptor, names: &ItemNames<'_>) -> Item {
    let name = [&*routine.schema, &routine.name];
    let mut item = names.item(routine.kind(), routine.database, &name, Some(routine.owner));
    item.object += &names.signature(routine);
    let mut rest = routine.options.clone();
    let code = std::mem::take(&mut rest.body);
    item.flag(std::mem::take(&mut rest.security_definer), "SECURITY DEFINER", "SECURITY INVOKER")
        .value("code", &(&code, &routine.form))
        .value("clauses", &std::mem::take(&mut rest.clauses))
        .value("search path", &rest.search_path.take())
        .value("definition", &(rest, &routine.parameters, &routine.returns))
}

fn table_items(table: &TableDescriptor, names: &ItemNames<'_>, with_parts: bool) -> Items {
    let word = if table.materialized.is_some() { "materialized view" } else { "table" };
    let whole = names
        .item(word, table.database, &[&table.schema, &table.name], Some(table.owner))
        .value("storage", &table.id)
        .value("publications", &table.published)
        .value("parents", &table.inheritance.parents)
        .value("settings", &(&table.tuning, table.of_type))
        .value("checks of foreign keys", &table.skips_references)
        .value("query", &table.materialized.as_ref().map(|own| &own.view.query));
    let of = whole.object.clone();
    let mut items = Items::from([(("", 0, 0), whole)]);
    if !with_parts {
        return items;
    }
    for own in &table.columns {
        let item = Item::part("column", &own.name, &of)
            .flag(own.nullable, "NULL", "NOT NULL")
            .value("type", &(&own.ty, own.rules))
            .value("default", &(&own.default, own.generated));
        items.insert(("column", own.id.into(), 0), item);
    }
    for own in &table.indexes {
        // The phases of a build are no changes of the definition.
        let options = IndexOptions { build: None, ..own.options.clone() };
        let item = Item::part("index", &own.name, &of).value("definition", &options);
        items.insert(("index", own.oid, 0), item.flag(own.is_key(), "UNIQUE", "NOT UNIQUE"));
    }
    let checks = table.checks.iter().map(|own| (own.oid, &own.name, own.valid));
    let keys = table.foreign_keys.iter().map(|own| (own.oid, &own.name, own.valid));
    for (oid, name, is_valid) in checks.chain(keys) {
        let item = Item::part("constraint", name, &of).flag(is_valid, "VALID", "NOT VALID");
        items.insert(("constraint", oid, 0), item);
    }
    for own in &table.triggers {
        let item = Item::part("trigger", &own.name, &of)
            .flag(own.enabled, "ENABLED", "DISABLED")
            .value("function", &(own.function, &own.arguments))
            .value("definition", &(&own.kind, &own.columns, &own.condition, &own.clauses));
        items.insert(("trigger", own.oid, 0), item);
    }
    for own in table.partitions() {
        let name = names
            .find(|catalog| {
                catalog.table_by_oid(own.oid).map(|own| qualified(&[&own.schema, &own.name]))
            })
            .unwrap_or_default();
        let object = format!("partition {name} of {of}");
        let item = Item { name, ..Item::new(object, ("attach", "detach"), None) };
        items.insert(("partition", own.oid, 0), item);
    }
    items
}

fn policy_items(protection: &Protection, names: &ItemNames<'_>) -> Items {
    let mut items = Items::new();
    let Some((_, of)) = names.protected(protection.of) else { return items };
    for (is_set, actions) in [
        (protection.row_security, ("enable row level security", "disable row level security")),
        (protection.is_forced, ("force row level security", "no force row level security")),
    ] {
        items.extend(is_set.then(|| ((actions.0, 0, 0), Item::new(of.clone(), actions, None))));
    }
    for own in &protection.policies {
        let item = Item::part("policy", &own.name, &of)
            .flag(own.is_restrictive, "RESTRICTIVE", "PERMISSIVE")
            .value("commands", &own.commands)
            .value("USING", &own.using)
            .value("WITH CHECK", &own.check);
        for role in &own.roles {
            let applies = Item::new(item.object.clone(), ("add role", "remove role"), Some(*role));
            items.insert(("role", own.oid, *role), applies);
        }
        items.insert(("policy", own.oid, 0), item);
    }
    items
}

fn qualified(parts: &[&str]) -> String {
    parts.iter().map(|part| quote_ident(part)).collect::<Vec<_>>().join(".")
}

/// Finds the names of the numbers in rows.
pub struct ItemNames<'a> {
    /// The database of the session. Objects of other databases have the name of theirs.
    pub database: u32,
    pub before: &'a Catalog,
    pub after: &'a Catalog,
}

impl ItemNames<'_> {
    fn find<T>(&self, find: impl Fn(&Catalog) -> Option<T>) -> Option<T> {
        find(self.after).or_else(|| find(self.before))
    }

    /// Returns the name of a role. No role can have the name `public`, which stands for all roles.
    pub(super) fn role(&self, oid: u32) -> String {
        if oid == privilege::EVERY_ROLE {
            return "public".to_owned();
        }
        let found = self.find(|catalog| Some(catalog.security.roles.get(&oid)?.name.clone()));
        found.unwrap_or_else(|| oid.to_string())
    }

    fn database(&self, oid: u32) -> String {
        let find = |catalog: &Catalog| {
            catalog.databases().find(|own| own.oid == oid).map(|own| quote_ident(&own.name))
        };
        self.find(find).unwrap_or_else(|| oid.to_string())
    }

    fn item(&self, word: &str, database: u32, name: &[&str], owner: Option<u32>) -> Item {
        let name = qualified(name);
        let object = match database == self.database || word == "database" {
            true => format!("{word} {name}"),
            false => format!("{word} {}.{name}", self.database(database)),
        };
        Item::named(object, name, owner)
    }

    fn signature(&self, routine: &RoutineDescriptor) -> String {
        let types = routine.signature().map(|ty| {
            let found = self.find(|catalog| catalog.data_type(ty.oid(), -1));
            found.map_or_else(|| ty.oid().to_string(), |ty| ty.name())
        });
        format!("({})", types.collect::<Vec<_>>().join(", "))
    }

    /// Returns what a row of privileges protects, and its text. Returns `None` if the object was dropped.
    pub(super) fn protected(&self, of: ProtectionKey) -> Option<(Secured, String)> {
        let (database, oid, defaults) = of;
        let Some((schema, kind)) = defaults else {
            let secured = self.after.secured(database, oid)?;
            let name: Vec<_> =
                self.after.schema_of(oid).into_iter().chain([&*secured.name]).collect();
            let mut object = self.item(secured.word, database, &name, None).object;
            object.extend(self.after.routine(oid).map(|routine| self.signature(routine)));
            return Some((secured, object));
        };
        let word = match kind {
            SecuredKind::Table => "tables",
            SecuredKind::Sequence => "sequences",
            SecuredKind::Routine => "routines",
            SecuredKind::Type => "types",
            SecuredKind::Schema => "schemas",
            SecuredKind::Database => "databases",
            SecuredKind::LargeObject => "large objects",
        };
        let mut object = format!("future {word} of role {}", quote_ident(&self.role(oid)));
        if schema != 0 {
            object += &format!(" in {}", self.protected((database, schema, None))?.1);
        }
        Some((Secured { of, kind, word, name: String::new(), owner: oid }, object))
    }

    /// Returns the text of the column with an `attnum`. Zero stands for the whole object, whose text is `whole`.
    pub(super) fn column(&self, oid: u32, number: i16, whole: &str) -> String {
        if number == 0 {
            return whole.to_owned();
        }
        let find = |catalog: &Catalog| {
            let columns = catalog.column_names(oid);
            columns.iter().find(|(own, _)| *own == number).map(|(_, name)| quote_ident(name))
        };
        format!("column {} of {whole}", self.find(find).unwrap_or_else(|| number.to_string()))
    }

    /// Returns the text of the object of a comment, or `None` if the object was dropped.
    fn commented(&self, comment: &CommentDescriptor) -> Option<String> {
        let (catalog, oid) = (self.after, comment.object);
        if PARTS_OF_TABLES.contains(&comment.class) {
            let has_it = |table: &&std::rc::Rc<TableDescriptor>| {
                let oids = table.indexes.iter().map(|own| own.oid);
                oids.chain(table.checks.iter().map(|own| own.oid))
                    .chain(table.foreign_keys.iter().map(|own| own.oid))
                    .chain(table.triggers.iter().map(|own| own.oid))
                    .any(|own| own == oid)
            };
            let items = table_items(catalog.tables(self.database).find(has_it)?, self, true);
            let mut found = items.into_iter().filter(|((_, own, _), _)| *own == oid);
            return found.next_back().map(|(_, item)| item.object);
        }
        if let Some((_, object)) = self.protected((self.database, oid, None)) {
            let part = if oid == CommentDescriptor::PUBLIC { 0 } else { comment.part };
            return Some(self.column(oid, i16::try_from(part).ok()?, &object));
        }
        let role = catalog.security.roles.get(&oid).map(|own| ("role", &own.name));
        let extension = catalog.extensions(self.database).find(|own| own.oid == oid);
        let (word, name) = role.or(extension.map(|own| ("extension", &own.name)))?;
        Some(format!("{word} {}", quote_ident(name)))
    }
}
