//! Dependencies between objects: what DROP must remove with an object, and the messages about it.
//!
//! Indexes and constraints belong to their table, and are removed with it.
//!
//! # Source
//!
//! PostgreSQL 15, `dependency.c`: `findDependentObjects` and `reportDependentObjects`. The order of the lines in messages
//! follows from the order in which objects are found.

use std::collections::{BTreeMap, BTreeSet};

use crate::mentions::{self, Mentions};
use crate::names;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_pg_catalog::routine_signature;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::objects::TypeShape;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_value::types::DataType;

/// Maximum number of objects in a message.
const REPORTED_MAX: usize = 100;

/// An object that DROP can remove, by its number.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Object {
    Schema(u32),
    Extension(u32),
    /// A table, view or sequence.
    Relation(u32),
    Type(u32),
    /// The type of arrays of a type. It has no descriptor of its own.
    ArrayOf(u32),
    /// The type of the rows of a table.
    RowOf(u32),
    /// A field: the composite type and the position.
    Field(u32, u16),
    /// A constraint of a domain: the OIDs of the domain and of itself.
    DomainCheck(u32, u32),
    /// A column: the table and the ordinal.
    Column(u32, u16),
    /// The default of a column.
    Default(u32, u16),
    /// A foreign key: its table, and its own number.
    ForeignKey(u32, u32),
    Routine(u32),
    /// A check, index or trigger: the OIDs of its table and of itself.
    Part(u32, u32),
}

impl Object {
    /// Returns the OID by which definitions name the object.
    pub(crate) fn oid(self) -> Option<u32> {
        match self {
            Self::Relation(oid) | Self::Type(oid) | Self::Routine(oid) => Some(oid),
            _ => None,
        }
    }

    /// Returns the OID of the table that the object is a part of.
    pub(crate) fn table(self) -> Option<u32> {
        match self {
            Self::Column(table, _)
            | Self::Default(table, _)
            | Self::ForeignKey(table, _)
            | Self::Part(table, _) => Some(table),
            _ => None,
        }
    }

    /// The order in which PostgreSQL finds dependent objects is the reverse of this one.
    fn order(self) -> (u32, u16) {
        match self {
            Self::Schema(oid)
            | Self::Extension(oid)
            | Self::Relation(oid)
            | Self::Type(oid)
            | Self::ForeignKey(_, oid)
            | Self::DomainCheck(_, oid)
            | Self::Routine(oid)
            | Self::Part(_, oid) => (oid, 0),
            Self::RowOf(oid) | Self::ArrayOf(oid) => (oid + 1, 0),
            Self::Column(oid, at) | Self::Field(oid, at) | Self::Default(oid, at) => (oid, at + 1),
        }
    }
}

/// An object to be removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Target {
    pub(crate) object: Object,
    /// The object on which it depends. `None` if the statement names it.
    because: Option<Object>,
    /// Whether it is a part of another object, and is removed without a message.
    is_part: bool,
}

/// Returns the objects to be removed. An object follows those that depend on it.
pub(crate) fn targets(catalog: &Catalog, database: u32, roots: &[Object]) -> Vec<Target> {
    let mut search = Search::new(catalog, database, roots);
    for root in roots {
        search.visit(Target { object: *root, because: None, is_part: false });
    }
    let Search { mut found, positions, .. } = search;
    // The columns of a removed table are removed with it.
    found.retain(|target| match target.object {
        Object::Field(oid, _) | Object::DomainCheck(oid, _) => {
            !positions.contains_key(&Object::Type(oid))
        }
        other => other.table().is_none_or(|oid| !positions.contains_key(&Object::Relation(oid))),
    });
    found
}

/// Returns the objects whose definitions name an object.
pub(crate) fn users(catalog: &Catalog, database: u32, oid: u32) -> Vec<Object> {
    let search = Search::new(catalog, database, &[]);
    let mut all = Vec::from_iter(search.users_of(oid).into_iter().map(|(object, _)| object));
    all.sort_by_key(|object| object.order());
    all
}

struct Search<'a> {
    catalog: &'a Catalog,
    database: u32,
    mentions: BTreeMap<u32, Mentions<'a>>,
    /// The extension of each object that ALTER EXTENSION has added.
    members: BTreeMap<Object, Object>,
    found: Vec<Target>,
    /// The position of each object in `found`.
    positions: BTreeMap<Object, usize>,
    /// Objects whose dependent objects are being searched, and those that the statement names.
    open: BTreeSet<Object>,
}

impl<'a> Search<'a> {
    fn new(catalog: &'a Catalog, database: u32, roots: &[Object]) -> Self {
        Self {
            catalog,
            database,
            mentions: mentions::all(catalog, database),
            members: super::extension::members(catalog, database),
            found: Vec::new(),
            positions: BTreeMap::new(),
            open: roots.iter().copied().collect(),
        }
    }

    /// Returns the tables whose definitions contain an OID.
    fn tables_with(&self, oid: u32) -> impl Iterator<Item = &'a TableDescriptor> {
        self.mentions.get(&oid).into_iter().flat_map(|mentions| mentions.tables.iter().copied())
    }

    /// Adds an object after its dependent objects. The depth of the recursion is that of the search for views on views,
    /// which the binder limits.
    fn visit(&mut self, target: Target) {
        if let Some(at) = self.positions.get(&target.object) {
            self.found[*at].is_part |= target.is_part;
            return;
        }
        if !self.open.insert(target.object) && target.because.is_some() {
            return;
        }
        let mut dependent = self.dependent(target.object);
        dependent.sort_by_key(|(object, _)| std::cmp::Reverse(object.order()));
        for (object, is_part) in dependent {
            // A part of a range type is removed only with that type.
            let whole =
                object.oid().and_then(|oid| self.catalog.range_of_part(oid)).filter(|_| !is_part);
            let object = whole.map_or(object, Object::Type);
            // So is a member of an extension.
            let extension =
                self.members.get(&object).filter(|extension| !self.open.contains(extension));
            let (object, is_part) =
                extension.map_or((object, is_part), |extension| (*extension, false));
            self.visit(Target { object, because: Some(target.object), is_part });
        }
        if target.because.is_some() {
            self.open.remove(&target.object);
        }
        self.positions.insert(target.object, self.found.len());
        self.found.push(target);
    }

    /// Returns the objects that depend directly on an object, and whether each is a part of it.
    fn dependent(&self, object: Object) -> Vec<(Object, bool)> {
        match object {
            Object::Schema(oid) => self.in_schema(oid),
            Object::Extension(oid) => self.of_extension(oid),
            Object::Relation(oid) => {
                // Begin with the users. A constraint trigger that names the relation in FROM is a part of it, as are partitions.
                let mut found = self.users_of(oid);
                found
                    .iter_mut()
                    .for_each(|(user, is_part)| *is_part |= self.is_trigger_from(*user, oid));
                found.extend(
                    self.catalog
                        .table_by_oid(oid)
                        .into_iter()
                        .flat_map(|table| table.partitions())
                        .map(|part| (Object::Relation(part.oid), true)),
                );
                // The types and fields that contain a stored row type depend on that type, not on the relation.
                found.retain(|dependent| {
                    !matches!(dependent.0, Object::Field(..) | Object::Type(_))
                        || !self.catalog.is_stored_type(oid)
                });
                found
                    .extend(self.catalog.is_stored_type(oid).then_some((Object::RowOf(oid), true)));
                // Add the children, the foreign keys that refer to the table or its ancestors, and the owned sequences.
                found.extend(
                    self.catalog.child_tables(oid).map(|child| (Object::Relation(child), false)),
                );
                let above = self
                    .catalog
                    .table_by_oid(oid)
                    .into_iter()
                    .flat_map(|table| self.catalog.ancestors(table));
                let others = above
                    .filter(|ancestor| {
                        ancestor.oid == oid || !self.open.contains(&Object::Relation(ancestor.oid))
                    })
                    .flat_map(|ancestor| self.catalog.references_to(ancestor.oid));
                found.extend(others.filter(|(table, _)| table.oid != oid).map(|(table, at)| {
                    (Object::ForeignKey(table.oid, table.foreign_keys[*at].oid), false)
                }));
                found.extend(
                    self.catalog
                        .sequences_of(oid)
                        .map(|sequence| (Object::Relation(sequence.oid), true)),
                );
                found
            }
            Object::Type(oid) => {
                let mut found = self.users_of(oid);
                // A range type, its multirange type and their constructors are parts of each other.
                let whole = self.catalog.range_of_part(oid).unwrap_or(oid);
                for (user, is_part) in &mut found {
                    *is_part |=
                        user.oid().and_then(|oid| self.catalog.range_of_part(oid)) == Some(whole);
                }
                found.push((Object::ArrayOf(oid), true));
                let typed = self.tables_with(oid).filter(|table| table.of_type == Some(oid));
                found.extend(typed.map(|table| (Object::Relation(table.oid), false)));
                found.extend(self.columns_of(oid, false));
                found
            }
            Object::ArrayOf(oid) => self.columns_of(oid, true),
            Object::RowOf(oid) => {
                let types = self.types_with(oid).into_iter().map(|user_type| (user_type, false));
                types
                    .chain(self.columns_of(oid, false))
                    .chain([(Object::ArrayOf(oid), true)])
                    .collect()
            }
            Object::Routine(oid) => [self.users_of(oid), self.columns_of(oid, false)].concat(),
            Object::Part(table, oid) => self.keys_on(table, oid),
            Object::Field(..)
            | Object::DomainCheck(..)
            | Object::Column(..)
            | Object::Default(..)
            | Object::ForeignKey(..) => Vec::new(),
        }
    }

    /// Whether an object is a constraint trigger with a table in FROM. It is removed with that table.
    fn is_trigger_from(&self, object: Object, from: u32) -> bool {
        let Object::Part(table, oid) = object else { return false };
        let mut triggers = self
            .catalog
            .table_by_oid(table)
            .into_iter()
            .flat_map(|descriptor| &descriptor.triggers);
        triggers.any(|trigger| trigger.oid == oid && trigger.clauses.referenced == Some(from))
    }

    /// Returns the foreign keys that need an index of a table.
    fn keys_on(&self, table: u32, index: u32) -> Vec<(Object, bool)> {
        let keys =
            self.catalog.references_to(table).iter().map(|(referring_table, at)| {
                (referring_table.oid, &referring_table.foreign_keys[*at])
            });
        keys.filter(|reference| reference.1.index == index)
            .map(|(referring_oid, key)| (Object::ForeignKey(referring_oid, key.oid), false))
            .collect()
    }

    fn of_extension(&self, oid: u32) -> Vec<(Object, bool)> {
        let Some(extension) =
            self.catalog.extensions(self.database).find(|extension| extension.oid == oid)
        else {
            return Vec::new();
        };
        let declared = extension
            .dependents
            .iter()
            .filter_map(|oid| super::extension::declared(self.catalog, self.database, *oid));
        let members =
            self.members.iter().filter(|membership| *membership.1 == Object::Extension(oid));
        let declared = declared.chain(members.map(|membership| *membership.0));
        let users = super::extension::dependents(self.catalog, extension).into_iter();
        users.map(|user| (user, false)).chain(declared.map(|user| (user, true))).collect()
    }

    fn in_schema(&self, oid: u32) -> Vec<(Object, bool)> {
        let mut schemas = self.catalog.schemas(self.database);
        let Some(schema) = schemas.find(|schema| schema.oid == oid) else { return Vec::new() };
        let relations = self.catalog.relations(self.database).filter(|relation| {
            relation.schema() == schema.name && !matches!(relation, Relation::Index(..))
        });
        let types = self.catalog.types(self.database).map(|known| &known.descriptor.definition);
        let types = types.filter(|definition| definition.schema == schema.name);
        let relations = relations.map(|relation| (Object::Relation(relation.oid()), false));
        let routines = self
            .catalog
            .routines(self.database)
            .filter(|routine| routine.schema == schema.name)
            .map(|routine| (Object::Routine(routine.oid), false));
        let statistics = self
            .catalog
            .statistics_objects(self.database)
            .filter(|statistics| statistics.1.schema == Some(oid));
        let extensions = self.catalog.extensions(self.database);
        let extensions = extensions.filter(|extension| extension.schema == schema.name);
        relations
            .chain(extensions.map(|extension| (Object::Extension(extension.oid), false)))
            .chain(routines)
            .chain(
                statistics
                    .map(|(table, statistics)| (Object::Part(table.oid, statistics.oid), false)),
            )
            .chain(types.map(|definition| (Object::Type(definition.oid), false)))
            .collect()
    }

    /// Returns the objects whose definitions name an object.
    fn users_of(&self, oid: u32) -> Vec<(Object, bool)> {
        let mut found = Vec::new();

        // Collect the views, routines and types.
        if let Some(mentions) = self.mentions.get(&oid) {
            found.extend(mentions.queries.iter().copied().map(Object::Relation));
            found.extend(mentions.routines.iter().copied().map(Object::Routine));
        }
        found.extend(self.types_with(oid));
        for table in self.tables_with(oid).filter(|table| table.oid != oid) {
            // The parts and the default of a column of a dropped type are removed with the column.
            for (at, column) in table.columns.iter().enumerate().filter(|(_, column)| {
                column.user_type() != Some(oid) && !(column.is_computed() && table.parent.is_some())
            }) {
                if column.default.iter().flat_map(|default| default.uses()).any(|used| used == oid)
                {
                    found.push(if column.is_computed() {
                        Object::Column(table.oid, ordinal(at))
                    } else {
                        Object::Default(table.oid, ordinal(at))
                    });
                }
            }
            found.extend(
                table
                    .parts()
                    .filter(|(part_oid, .., uses)| {
                        uses.contains(&oid) && table.original_of(*part_oid).is_none()
                    })
                    .map(|part| Object::Part(table.oid, part.0)),
            );
            let mut of_key = mentions::of_partition_key(table);
            found.extend(of_key.any(|used| used == oid).then_some(Object::Relation(table.oid)));
        }

        // The users of an array type also depend on its element type.
        let of_array = self.array_of(oid).map(|array| self.users_of(array)).unwrap_or_default();
        found.into_iter().map(|object| (object, false)).chain(of_array).collect()
    }

    /// Returns the types that name an object. Of a composite type it returns the fields, and of a domain the constraints.
    fn types_with(&self, oid: u32) -> Vec<Object> {
        let mut found = Vec::new();
        for descriptor in self.mentions.get(&oid).into_iter().flat_map(|mentions| &mentions.types) {
            let TypeShape::Composite(fields) = &descriptor.shape else {
                let mut bare = (*descriptor).clone();
                let mut checks = Vec::new();
                if let TypeShape::Domain(domain) = &mut bare.shape {
                    checks = std::mem::take(&mut domain.checks);
                }
                checks.retain(|check| check.expr.uses().any(|used| used == oid));
                found.extend(
                    checks
                        .iter()
                        .map(|check| Object::DomainCheck(descriptor.definition.oid, check.oid)),
                );
                found.extend(
                    bare.uses().contains(&oid).then_some(Object::Type(descriptor.definition.oid)),
                );
                continue;
            };
            for (at, (_, ty)) in fields.iter().enumerate() {
                let rules = descriptor.field_rules.get(at).copied().unwrap_or_default();
                if [rules.domain.or(ty.user_oid()), rules.collation].contains(&Some(oid)) {
                    found.push(Object::Field(descriptor.definition.oid, ordinal(at)));
                }
            }
        }
        found
    }

    /// Returns the OID of a type's arrays. Definitions contain it for an array of a domain.
    fn array_of(&self, oid: u32) -> Option<u32> {
        Some(self.catalog.type_by_oid(oid)?.descriptor.definition.array_oid)
            .filter(|array_oid| *array_oid != oid)
    }

    fn columns_of(&self, oid: u32, is_array: bool) -> Vec<(Object, bool)> {
        let array = self.array_of(oid).filter(|_| is_array);
        let mut found = Vec::new();
        let tables = [oid].into_iter().chain(array).flat_map(|type_oid| self.tables_with(type_oid));
        let is_table = |oid| self.catalog.table_by_oid(oid).is_some();
        for table in tables.filter(|table| table.parent.is_none() && is_table(table.oid)) {
            let columns = table.columns.iter().enumerate().filter(|(_, column)| {
                !is_array && column.tuning.collation == Some(oid)
                    || column.user_type() == Some(oid)
                        && is_array
                            == (column.rules.domain.is_none() && column.ty.element().is_some())
                    || array.is_some() && column.rules.domain == array
            });
            let is_key = |at| {
                table
                    .partitioning
                    .iter()
                    .any(|partitioning| partitioning.key.ordinals(table).any(|key| key == at))
            };
            found.extend(columns.map(|(at, _)| {
                (
                    if is_key(at)
                        || table.materialized.is_some() && self.catalog.routine(oid).is_some()
                    {
                        Object::Relation(table.oid)
                    } else {
                        Object::Column(table.oid, ordinal(at))
                    },
                    false,
                )
            }));
        }
        found
    }
}

fn ordinal(at: usize) -> u16 {
    u16::try_from(at).unwrap_or(u16::MAX)
}

/// Returns what PostgreSQL calls an object in messages.
pub(crate) fn describe(context: &ExecContext, catalog: &Catalog, object: Object) -> String {
    // Names are shown as by a cast to `regclass` or `regtype`, or as the OID if there is none.
    let name = |ty: &DataType, oid: u32| {
        let shown = shardforge_pg_catalog::name_of(context, ty, oid);
        shown.unwrap_or_else(|| oid.to_string())
    };
    let word = |oid: u32| if catalog.view_by_oid(oid).is_some() { "view" } else { "table" };
    let column = |table: u32, at: u16| {
        let column = catalog.table_or_view(table).and_then(|t| t.columns.get(usize::from(at)));
        let column = column.map_or("", |column| column.name.as_str());
        format!("column {column} of {} {}", word(table), name(&DataType::Regclass, table))
    };
    match object {
        Object::Schema(oid) => format!("schema {}", name(&DataType::Regnamespace, oid)),
        Object::Extension(oid) => {
            let extension = catalog
                .extensions(context.facts.database.oid)
                .find(|extension| extension.oid == oid);
            format!("extension {}", extension.map_or("", |extension| &extension.name))
        }
        Object::Field(oid, at) => {
            let field = field_name(catalog, oid, at).map(|names| names.1.text).unwrap_or_default();
            format!("column {field} of composite type {}", name(&DataType::Regtype, oid))
        }
        Object::DomainCheck(domain, oid) => {
            format!(
                "constraint {}",
                check_name(catalog, domain, oid).map(|names| names.1.text).unwrap_or_default()
            )
        }
        Object::RowOf(oid) | Object::Type(oid) => format!("type {}", name(&DataType::Regtype, oid)),
        Object::ArrayOf(oid) => format!("type {}[]", name(&DataType::Regtype, oid)),
        Object::Column(table, at) => column(table, at),
        Object::Routine(oid) => catalog
            .routine(oid)
            .map(|routine| match (routine.kind(), &routine.parameters[..]) {
                ("cast", [from, to]) => format!("cast from {} to {}", from.ty, to.ty),
                ("operator", _) => {
                    format!("operator {}", routine_signature(context, routine).replacen('"', "", 2))
                }
                (kind, _) if routine.form.linguistic_kind().is_some() => format!(
                    "{kind} {}",
                    shardforge_pg_catalog::scope(context, catalog)
                        .qualified(&routine.schema, &routine.name)
                ),
                _ => format!("function {}", routine_signature(context, routine)),
            })
            .unwrap_or_default(),
        Object::Part(table, oid) => match catalog
            .table_or_view(table)
            .and_then(|table| table.parts().find(|part| part.0 == oid))
        {
            Some((_, "statistics object", ..)) => {
                super::statistics::shown(shardforge_pg_catalog::scope(context, catalog), oid)
            }
            Some((_, kind, part_name, _)) if kind != "index" => {
                format!(
                    "{kind} {part_name} on {} {}",
                    word(table),
                    name(&DataType::Regclass, table)
                )
            }
            _ => format!("index {}", name(&DataType::Regclass, oid)),
        },
        Object::Default(table, at) => format!("default value for {}", column(table, at)),
        Object::ForeignKey(table, oid) => {
            let keys =
                catalog.table_by_oid(table).map_or(&[][..], |table| table.foreign_keys.as_slice());
            let key = keys.iter().find(|key| key.oid == oid).map_or("", |key| key.name.as_str());
            format!("constraint {key} on table {}", name(&DataType::Regclass, table))
        }
        Object::Relation(oid) => {
            let kind = catalog.relation_by_oid(oid).map_or("relation", names::kind_of);
            format!("{kind} {}", name(&DataType::Regclass, oid))
        }
    }
}

/// Fails with 2BP01 if a statement names a part of a range type or a member of an extension without the whole.
pub(crate) fn check_whole(
    context: &ExecContext,
    catalog: &Catalog,
    roots: &[Object],
) -> Result<(), SqlError> {
    let members = super::extension::members(catalog, context.facts.database.oid);
    for root in roots {
        let whole = root.oid().and_then(|oid| catalog.range_of_part(oid)).map(Object::Type);
        let whole = whole.or(members.get(root).copied());
        if let Some(whole) = whole.filter(|whole| !roots.contains(whole)) {
            let [part, whole] = [*root, whole].map(|object| describe(context, catalog, object));
            let message = format!("cannot drop {part} because {whole} requires it");
            return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .hint(format!("You can drop {whole} instead.")));
        }
    }
    Ok(())
}

/// Returns the names of a composite type and of its field at a position.
pub(crate) fn field_name(catalog: &Catalog, oid: u32, at: u16) -> Option<(ObjectName, Name)> {
    let DataType::Row(row) = &catalog.type_by_oid(oid)?.ty else { return None };
    let [schema, ty, field] = [&row.schema, &row.name, &row.fields.get(usize::from(at))?.0]
        .map(|text| Name::new(text, true, 0));
    Some((ObjectName { parts: vec![schema, ty] }, field))
}

/// Returns the names of a domain and of its constraint with an OID.
pub(crate) fn check_name(catalog: &Catalog, domain: u32, oid: u32) -> Option<(ObjectName, Name)> {
    let definition = &catalog.type_by_oid(domain)?.descriptor.definition;
    let check = super::comment::checks_of(catalog, domain).iter().find(|check| check.oid == oid)?;
    let [schema, ty, check] =
        [&definition.schema, &definition.name, &check.name].map(|text| Name::new(text, true, 0));
    Some((ObjectName { parts: vec![schema, ty] }, check))
}

/// Reports the dependent objects among `targets`.
///
/// # Errors
///
/// 2BP01 if there are any, unless `cascade` is set. Then a notice lists them.
pub(crate) fn report(
    context: &ExecContext,
    catalog: &Catalog,
    targets: &[Target],
    cascade: bool,
) -> Result<(), SqlError> {
    // Parts are dropped silently. Each other dependent object gets one line, up to a limit.
    let reported: Vec<&Target> =
        targets.iter().rev().filter(|t| t.because.is_some() && !t.is_part).collect();
    let Some(first) = reported.first() else { return Ok(()) };
    let line = |target: &&&Target| {
        let object = describe(context, catalog, target.object);
        match target.because {
            Some(because) if !cascade => {
                let member =
                    super::extension::used_member(context, catalog, target.object, because);
                let used = member.unwrap_or_else(|| describe(context, catalog, because));
                format!("{object} depends on {used}")
            }
            _ => format!("drop cascades to {object}"),
        }
    };
    let mut lines: Vec<String> = reported.iter().take(REPORTED_MAX).map(|t| line(&t)).collect();
    if lines.len() < reported.len() {
        let left = reported.len() - lines.len();
        let objects = if left == 1 { "object" } else { "objects" };
        lines.push(format!("and {left} other {objects} (see server log for list)"));
    }
    let detail = lines.join("\n");

    // With CASCADE the lines form a notice, and otherwise the detail of an error.
    if cascade {
        let notice = match reported.len() {
            1 => SqlError::new(sqlstate::SUCCESS, line(&first)),
            count => {
                let message = format!("drop cascades to {count} other objects");
                SqlError::new(sqlstate::SUCCESS, message).detail(detail)
            }
        };
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    let mut named = targets.iter().filter(|target| target.because.is_none());
    let message = match (named.next(), named.next()) {
        (Some(one), None) => {
            let object = describe(context, catalog, one.object);
            format!("cannot drop {object} because other objects depend on it")
        }
        _ => "cannot drop desired object(s) because other objects depend on them".to_owned(),
    };
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .detail(detail)
        .hint("Use DROP ... CASCADE to drop the dependent objects too."))
}
