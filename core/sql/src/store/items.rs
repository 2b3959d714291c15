//! Rows of the catalog as the audit log describes them: items with a name, a role and facts.
//!
//! # Invariants
//!
//! * Only names and keywords become text. Expressions, code, comments, labels, values and verifiers are only compared.

use shardforge_value::types::DataType;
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
use shardforge_planner::catalog::address::class;
use shardforge_planner::catalog::cast::CastDescriptor;
use shardforge_planner::catalog::collation::CollationDescriptor;
use shardforge_planner::catalog::defined::{DefinedObject, ObjectSummary};
use shardforge_planner::catalog::descriptor::{
    DatabaseDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::index::IndexOptions;
use shardforge_planner::catalog::objects::{
    CommentDescriptor, DefaultSetting, ExtensionDescriptor, SchemaDescriptor, TypeDescriptor,
    ViewDescriptor,
};
use shardforge_planner::catalog::operator::OperatorDescriptor;
use shardforge_planner::catalog::publication::Publication;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::security::{AccessControl, AccessControlKey, Secured};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_planner::catalog::text_search::{ConfigurationDescriptor, DictionaryDescriptor};

/// A decoded row of the catalog.
pub(super) enum Definition {
    Database(DatabaseDescriptor),
    Role(Principal),
    Schema(SchemaDescriptor),
    Extension(ExtensionDescriptor),
    Type(Box<TypeDescriptor>),
    Routine(Box<RoutineDescriptor>),
    Operator(Box<OperatorDescriptor>),
    Cast(CastDescriptor),
    Collation(CollationDescriptor),
    Configuration(ConfigurationDescriptor),
    Dictionary(DictionaryDescriptor),
    Publication(Publication),
    Table(Box<TableDescriptor>),
    View(Box<ViewDescriptor>),
    Sequence(SequenceDescriptor),
    Comment(CommentDescriptor),
    Setting(DefaultSetting),
    AccessControl(AccessControl),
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
        fn of<D: Descriptor>(
            table: TableId,
            row: &[u8],
            wrap: fn(D) -> Definition,
        ) -> Option<Result<Definition, CodecError>> {
            (D::TABLE.index_ref().table == table).then(|| D::decode(row).map(wrap))
        }
        of(table, row, Self::Database)
            .or_else(|| of(table, row, Self::Role))
            .or_else(|| of(table, row, Self::Schema))
            .or_else(|| of(table, row, Self::Extension))
            .or_else(|| of(table, row, |descriptor| Self::Type(Box::new(descriptor))))
            .or_else(|| of(table, row, |routine| Self::Routine(Box::new(routine))))
            .or_else(|| of(table, row, |descriptor| Self::Table(Box::new(descriptor))))
            .or_else(|| of(table, row, |view| Self::View(Box::new(view))))
            .or_else(|| of(table, row, |operator| Self::Operator(Box::new(operator))))
            .or_else(|| of(table, row, Self::Cast))
            .or_else(|| of(table, row, Self::Collation))
            .or_else(|| of(table, row, Self::Configuration))
            .or_else(|| of(table, row, Self::Dictionary))
            .or_else(|| of(table, row, Self::Publication))
            .or_else(|| of(table, row, Self::Sequence))
            .or_else(|| of(table, row, Self::Comment))
            .or_else(|| of(table, row, Self::Setting))
            .or_else(|| of(table, row, Self::AccessControl))
    }

    /// False for the row that marks a built-in schema as dropped.
    pub(super) fn exists(&self) -> bool {
        !matches!(self, Self::Schema(schema) if !schema.exists)
    }

    /// Returns what identifies the object across a renaming, or `None` if the key of its row does that.
    pub(super) fn identity(&self) -> Option<Key> {
        let numbers = match self {
            Self::Database(database) => [0, database.oid],
            Self::Role(role) => [0, role.oid],
            Self::Schema(schema) => [schema.database, schema.oid],
            Self::Type(descriptor) => [descriptor.database, descriptor.definition.oid],
            Self::Routine(routine) => [routine.database, routine.oid],
            Self::Operator(operator) => [operator.database, operator.oid],
            Self::Cast(cast) => [cast.database, cast.oid],
            Self::Collation(collation) => [collation.database, collation.oid],
            Self::Configuration(configuration) => [configuration.database, configuration.oid],
            Self::Dictionary(dictionary) => [dictionary.database, dictionary.oid],
            Self::Publication(publication) => [publication.database, publication.oid],
            Self::Extension(_) | Self::Table(_) | Self::View(_) | Self::Sequence(_) => return None,
            Self::Comment(_) | Self::Setting(_) | Self::AccessControl(_) => return None,
        };
        Some(Key::from(numbers.map(u32::to_be_bytes).concat()))
    }

    /// Whether it refers to objects that the same statement may have created or dropped.
    pub(super) fn is_attached(&self) -> bool {
        matches!(self, Self::Role(_) | Self::Comment(_) | Self::Setting(_) | Self::AccessControl(_))
    }

    /// Returns its items. The parts of a table are left out unless the table exists before and after the statement.
    pub(super) fn items(&self, names: &ItemNames<'_>, stays: bool) -> Items {
        // Some objects have several items. All others have one.
        let whole = match self {
            Self::Role(role) => return role_items(role, names),
            Self::Table(table) => return table_items(table, names, stays),
            Self::AccessControl(access_control) => return policy_items(access_control, names),
            Self::Database(database) => return database_items(database, names),
            Self::Schema(schema) => {
                Some(names.item("schema", schema.database, &[&schema.name], Some(schema.owner)))
            }
            Self::Extension(extension) => Some(names.item(
                "extension",
                extension.database,
                &[&extension.schema, &extension.name],
                None,
            )),
            Self::Type(descriptor) => {
                let name = [&*descriptor.definition.schema, &descriptor.definition.name];
                let item = names.item("type", descriptor.database, &name, Some(descriptor.owner));
                Some(
                    item.value("labels", &descriptor.definition.labels)
                        .value("definition", &descriptor.shape),
                )
            }
            Self::Routine(routine) => Some(routine_item(routine, names)),
            Self::Operator(operator) => {
                let mut item = names.summarized(operator.summary());
                item.object += &names.types(operator.operands.iter().map(|operand| &operand.ty));
                Some(item.value("definition", &(operator.function, &operator.hints)))
            }
            Self::Cast(cast) => {
                let mut item = names.summarized(cast.summary());
                item.object += &names.types([&cast.source.ty, &cast.target.ty]);
                Some(item)
            }
            Self::Collation(collation) => Some(names.summarized(collation.summary())),
            Self::Configuration(configuration) => Some(
                names.summarized(configuration.summary()).value("mapping", &configuration.mapping),
            ),
            Self::Dictionary(dictionary) => {
                Some(names.summarized(dictionary.summary()).value("options", &dictionary.options))
            }
            Self::Publication(publication) => Some(publication_item(publication, names)),
            Self::View(view) => {
                let name = [&*view.schema, &view.name];
                let item = names.item("view", view.database, &name, Some(view.owner));
                let item = if view.settings == Default::default() {
                    item
                } else {
                    item.value(
                        "settings",
                        &(&view.settings.options, &view.settings.defaults, &view.settings.triggers),
                    )
                };
                Some(
                    item.value("columns", &view.columns).value("query", &(&view.query, &view.uses)),
                )
            }
            Self::Sequence(sequence) => {
                let name = [&*sequence.schema, &sequence.name];
                // The name and the owner are compared separately, so the definition leaves them out.
                let (schema, unnamed) = Default::default();
                let rest = SequenceDescriptor {
                    schema,
                    name: unnamed,
                    owner: 0,
                    sets: 0,
                    initial: None,
                    ..sequence.clone()
                };
                let item = names.item("sequence", sequence.database, &name, Some(sequence.owner));
                Some(item.value("definition", &rest).value("restart", &sequence.sets))
            }
            Self::Comment(comment) => names.commented(comment).map(|object| {
                Item::new(object, ("comment", "remove comment"), None)
                    .value("comment", &comment.text)
            }),
            Self::Setting(setting) => {
                let mut object = format!("parameter {}", quote_ident(&setting.name));
                if setting.database != 0 {
                    object += &format!(" in database {}", names.database(setting.database));
                }
                let role = (!setting.is_of_system()).then_some(setting.role);
                Some(Item::new(object, ("set", "reset"), role).value("value", &setting.value))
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
    let subscriptions = database.subscriptions.iter().map(|subscription| {
        let item = names.item(
            "subscription",
            database.oid,
            &[&subscription.name],
            Some(subscription.owner),
        );
        (
            ("subscription", subscription.oid, 0),
            item.flag(subscription.is_enabled, "ENABLE", "DISABLE")
                .value("definition", &subscription.revision),
        )
    });
    subscriptions.chain([(("", 0, 0), whole)]).collect()
}

fn publication_item(publication: &Publication, names: &ItemNames<'_>) -> Item {
    names
        .item("publication", publication.database, &[&publication.name], Some(publication.owner))
        .flag(publication.has_all_tables, "ALL TABLES", "LISTED TABLES")
        .value("schemas", &publication.schemas)
        .value("options", &(publication.actions, publication.is_via_root))
}

fn role_items(role: &Principal, names: &ItemNames<'_>) -> Items {
    let name = quote_ident(&role.name);
    let options = &role.options;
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
    let mut item = names.summarized(routine.summary());
    item.object += &names.types(routine.signature());
    let mut rest = routine.options.clone();
    let code = std::mem::take(&mut rest.body);
    item.flag(std::mem::take(&mut rest.security_definer), "SECURITY DEFINER", "SECURITY INVOKER")
        .value("code", &(&code, &routine.form))
        .value("clauses", &std::mem::take(&mut rest.clauses))
        .value("search path", &rest.search_path.take())
        .value("definition", &(rest, &routine.parameters, &routine.returns))
}

fn table_items(table: &TableDescriptor, names: &ItemNames<'_>, with_parts: bool) -> Items {
    // The first item is the table itself.
    let word = if table.materialized.is_some() { "materialized view" } else { "table" };
    let whole = names
        .item(word, table.database, &[&table.schema, &table.name], Some(table.owner))
        .value("storage", &table.id)
        .value("publications", &table.published)
        .value("parents", &table.inheritance.parents)
        .value("settings", &(&table.tuning, table.of_type))
        .value("checks of foreign keys", &table.skips_references)
        .value("query", &table.materialized.as_ref().map(|materialized| &materialized.view.query));
    let of = whole.object.clone();
    let mut items = Items::from([(("", 0, 0), whole)]);
    if !with_parts {
        return items;
    }

    // Add an item for each column, index, constraint, trigger and partition.
    for column in &table.columns {
        let item = Item::part("column", &column.name, &of)
            .flag(column.nullable, "NULL", "NOT NULL")
            .value("type", &(&column.ty, column.rules))
            .value("default", &(&column.default, column.generated));
        items.insert(("column", column.id.into(), 0), item);
    }
    for index in &table.indexes {
        // The phases of a build are no changes of the definition.
        let options = IndexOptions { build: None, ..index.options.clone() };
        let item = Item::part("index", &index.name, &of).value("definition", &options);
        items.insert(("index", index.oid, 0), item.flag(index.is_key(), "UNIQUE", "NOT UNIQUE"));
    }
    let checks = table.checks.iter().map(|check| (check.oid, &check.name, check.valid));
    let keys = table
        .foreign_keys
        .iter()
        .map(|foreign_key| (foreign_key.oid, &foreign_key.name, foreign_key.valid));
    for (oid, name, is_valid) in checks.chain(keys) {
        let item = Item::part("constraint", name, &of).flag(is_valid, "VALID", "NOT VALID");
        items.insert(("constraint", oid, 0), item);
    }
    for trigger in &table.triggers {
        let item = Item::part("trigger", &trigger.name, &of)
            .flag(trigger.enabled, "ENABLED", "DISABLED")
            .value("function", &(trigger.function, &trigger.arguments))
            .value(
                "definition",
                &(&trigger.kind, &trigger.columns, &trigger.condition, &trigger.clauses),
            );
        items.insert(("trigger", trigger.oid, 0), item);
    }
    for partition in table.partitions() {
        let name = names
            .find(|catalog| {
                catalog
                    .table_by_oid(partition.oid)
                    .map(|descriptor| qualified(&[&descriptor.schema, &descriptor.name]))
            })
            .unwrap_or_default();
        let object = format!("partition {name} of {of}");
        let item = Item { name, ..Item::new(object, ("attach", "detach"), None) };
        items.insert(("partition", partition.oid, 0), item);
    }
    items
}

fn policy_items(access_control: &AccessControl, names: &ItemNames<'_>) -> Items {
    let mut items = Items::new();
    let Some((_, of)) = names.protected(access_control.of) else { return items };
    for (is_set, actions) in [
        (access_control.row_security, ("enable row level security", "disable row level security")),
        (access_control.is_forced, ("force row level security", "no force row level security")),
    ] {
        items.extend(is_set.then(|| ((actions.0, 0, 0), Item::new(of.clone(), actions, None))));
    }
    for policy in &access_control.policies {
        let item = Item::part("policy", &policy.name, &of)
            .flag(policy.is_restrictive, "RESTRICTIVE", "PERMISSIVE")
            .value("commands", &policy.commands)
            .value("USING", &policy.using)
            .value("WITH CHECK", &policy.check);
        for role in &policy.roles {
            let applies = Item::new(item.object.clone(), ("add role", "remove role"), Some(*role));
            items.insert(("role", policy.oid, *role), applies);
        }
        items.insert(("policy", policy.oid, 0), item);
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
            catalog
                .databases()
                .find(|database| database.oid == oid)
                .map(|database| quote_ident(&database.name))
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

    fn summarized(&self, object: ObjectSummary<'_>) -> Item {
        self.item(object.word, object.database, &[object.schema, object.name], Some(object.owner))
    }

    fn types<'t>(&self, types: impl IntoIterator<Item = &'t DataType>) -> String {
        let types = types.into_iter().map(|ty| {
            let found = self.find(|catalog| catalog.data_type(ty.oid(), -1));
            found.map_or_else(|| ty.oid().to_string(), |ty| ty.name())
        });
        format!("({})", types.collect::<Vec<_>>().join(", "))
    }

    /// Returns what a row of privileges protects, and its text. Returns `None` if the object was dropped.
    pub(super) fn protected(&self, of: AccessControlKey) -> Option<(Secured, String)> {
        let (database, oid, defaults) = of;
        let Some((schema, kind)) = defaults else {
            let secured = self.after.secured(database, oid)?;
            let name: Vec<_> =
                self.after.schema_of(oid).into_iter().chain([&*secured.name]).collect();
            let mut object = self.item(secured.word, database, &name, None).object;
            object.extend(self.after.routine(oid).map(|routine| self.types(routine.signature())));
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
            columns
                .iter()
                .find(|(column_number, _)| *column_number == number)
                .map(|(_, name)| quote_ident(name))
        };
        format!("column {} of {whole}", self.find(find).unwrap_or_else(|| number.to_string()))
    }

    /// Returns the text of the object of a comment, or `None` if the object was dropped.
    fn commented(&self, comment: &CommentDescriptor) -> Option<String> {
        let catalog = self.after;
        let oid = comment.object;
        if matches!(comment.class, class::CONSTRAINT | class::TRIGGER) {
            let has_it = |table: &&std::rc::Rc<TableDescriptor>| {
                let oids = table.indexes.iter().map(|index| index.oid);
                oids.chain(table.checks.iter().map(|check| check.oid))
                    .chain(table.foreign_keys.iter().map(|foreign_key| foreign_key.oid))
                    .chain(table.triggers.iter().map(|trigger| trigger.oid))
                    .any(|part_oid| part_oid == oid)
            };
            let items = table_items(catalog.tables(self.database).find(has_it)?, self, true);
            let mut found = items.into_iter().filter(|((_, part_oid, _), _)| *part_oid == oid);
            return found.next_back().map(|(_, item)| item.object);
        }
        if let Some((_, object)) = self.protected((self.database, oid, None)) {
            let part = if oid == CommentDescriptor::PUBLIC { 0 } else { comment.part };
            return Some(self.column(oid, i16::try_from(part).ok()?, &object));
        }
        let role = catalog.security.roles.get(&oid).map(|role| ("role", &role.name));
        let extension = catalog.extensions(self.database).find(|extension| extension.oid == oid);
        let (word, name) = role.or(extension.map(|extension| ("extension", &extension.name)))?;
        Some(format!("{word} {}", quote_ident(name)))
    }
}
