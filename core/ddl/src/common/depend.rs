//! What DROP must remove with an object, and the messages about it. The catalog has the graph of the dependencies.
//!
//! # Source
//!
//! PostgreSQL 15, `dependency.c`: `findDependentObjects` and `reportDependentObjects`. The order of the lines in messages
//! follows from the order in which objects are found.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{comment_rows, extension_uses, names};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_pg_catalog::{routine_signature, scope};
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::cast::CastDescriptor;
use shardforge_planner::catalog::dependency::{Dependency, DependencyKind, Referenced};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid::REGOPERATOR;

/// Maximum number of objects in a message.
const REPORTED_MAX: usize = 100;
/// The longest chain of internal dependencies: from the expression of a column to the column, and to its table.
const OWNERS_MAX: usize = 2;

/// The order in which PostgreSQL finds dependent objects is the reverse of this one.
fn order(object: ObjectAddress) -> (u32, u16) {
    match object {
        ObjectAddress::RowOf(oid) | ObjectAddress::ArrayOf(oid) => (oid + 1, 0),
        ObjectAddress::Column(oid, at)
        | ObjectAddress::Field(oid, at)
        | ObjectAddress::Default(oid, at) => (oid, at + 1),
        _ => (object.oid(), 0),
    }
}

/// An object to be removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Target {
    pub(crate) object: ObjectAddress,
    /// The object on which it depends. `None` if the statement names it.
    because: Option<ObjectAddress>,
    /// Whether it is a part of another object, and is removed without a message.
    is_part: bool,
}

/// Returns the objects to be removed. An object follows those that depend on it.
pub(crate) fn targets(catalog: &Catalog, database: u32, roots: &[ObjectAddress]) -> Vec<Target> {
    let mut search = Search::new(catalog, database, roots);
    for root in roots {
        search.visit(Target { object: *root, because: None, is_part: false });
    }
    let mut found = std::mem::take(&mut search.found);
    found.retain(|target| !search.goes_with_whole(target.object));
    for target in &mut found {
        target.is_part |= search.needs_removed_column(target.object);
    }
    found
}

/// Returns the objects whose expressions, queries or signatures name a type, a sequence or an object of text search.
pub(crate) fn users(catalog: &Catalog, database: u32, object: ObjectAddress) -> Vec<ObjectAddress> {
    let oid = object.oid();
    let mut search = Search::new(catalog, database, &[]);
    let mut edges = catalog.dependents(database, object);
    edges.extend(catalog.dependents(database, ObjectAddress::ArrayOf(oid)));
    edges.retain(|edge| {
        edge.kind == DependencyKind::Normal && is_removed_alone(catalog, edge.dependent)
    });

    // Columns, their defaults and typed tables have a type without naming it.
    let user = |edge: Dependency| match edge.dependent {
        ObjectAddress::Column(..) => None,
        ObjectAddress::Relation(table) => {
            (catalog.table_by_oid(table)?.of_type != Some(oid)).then_some(edge.dependent)
        }
        ObjectAddress::Default(table, id) => {
            let column = catalog.table_or_view(table)?.column_by_id(id)?;
            let user = search.owner(edge.dependent).unwrap_or(edge.dependent);
            (column.user_type() != Some(oid) && !is_column_of_partition(catalog, user))
                .then_some(user)
        }
        ObjectAddress::Rule(view) => Some(ObjectAddress::Relation(view)),
        other => Some(other),
    };
    let mut all = Vec::from_iter(edges.into_iter().filter_map(user));
    all.sort_by_key(|object| (order(*object), *object));
    all.dedup();
    all
}

/// False for the dependent objects that DROP leaves to others. The copy in a partition is removed with its original. A policy is
/// removed after the statement (`policy::remove_unused`), and a publication ignores a dropped schema.
fn is_removed_alone(catalog: &Catalog, object: ObjectAddress) -> bool {
    match object {
        ObjectAddress::Part(_, PartKind::Policy, _) | ObjectAddress::PublishedSchema(..) => false,
        ObjectAddress::Part(table, _, oid) => {
            catalog.table_by_oid(table).is_none_or(|table| table.original_of(oid).is_none())
        }
        _ => true,
    }
}

fn is_column_of_partition(catalog: &Catalog, object: ObjectAddress) -> bool {
    let ObjectAddress::Column(table, _) = object else { return false };
    catalog.table_by_oid(table).is_some_and(|table| table.parent.is_some())
}

struct Search<'a> {
    catalog: &'a Catalog,
    database: u32,
    /// The extension of each object that ALTER EXTENSION has added.
    members: BTreeMap<ObjectAddress, ObjectAddress>,
    /// The results of [`Catalog::stated_by`] so far, ordered by their dependent objects.
    stated: BTreeMap<u32, Vec<Dependency>>,
    found: Vec<Target>,
    /// The position of each object in `found`.
    positions: BTreeMap<ObjectAddress, usize>,
    /// Objects whose dependent objects are being searched, and those that the statement names.
    open: BTreeSet<ObjectAddress>,
}

impl<'a> Search<'a> {
    fn new(catalog: &'a Catalog, database: u32, roots: &[ObjectAddress]) -> Self {
        let mut members = BTreeMap::new();
        for extension in catalog.extensions(database) {
            let added = catalog.added_to(extension).into_iter();
            let added = added.filter(|edge| edge.kind == DependencyKind::Member);
            members.extend(
                added.map(|edge| (edge.dependent, ObjectAddress::Extension(extension.oid))),
            );
        }
        Self {
            catalog,
            database,
            members,
            stated: BTreeMap::new(),
            found: Vec::new(),
            positions: BTreeMap::new(),
            open: roots.iter().copied().collect(),
        }
    }

    /// Returns the objects on which an object has a dependency of one kind.
    fn referenced(&mut self, object: ObjectAddress, kind: DependencyKind) -> Vec<ObjectAddress> {
        let catalog = self.catalog;
        let stated = self.stated.entry(object.whole_oid()).or_insert_with(|| {
            let mut all = catalog.stated_by(object.whole_oid());
            all.sort_by_key(|edge| edge.dependent);
            all
        });
        let later = &stated[stated.partition_point(|edge| edge.dependent < object)..];
        let edges = later.iter().take_while(|edge| edge.dependent == object);
        let address = |edge: &Dependency| match edge.referenced {
            Referenced::Address(address) if edge.kind == kind => Some(address),
            _ => None,
        };
        edges.filter_map(address).collect()
    }

    /// Returns the object without which an object cannot be dropped.
    fn owner(&mut self, object: ObjectAddress) -> Option<ObjectAddress> {
        match object {
            ObjectAddress::Relation(_) => None,
            // The query of a materialized view needs all its columns.
            ObjectAddress::Column(oid, _) if self.catalog.query_of(oid).is_some() => {
                Some(ObjectAddress::Relation(oid))
            }
            _ => self.referenced(object, DependencyKind::Internal).pop(),
        }
    }

    /// Returns the last of the chain of its owners, or the object itself.
    fn outermost(&mut self, object: ObjectAddress) -> ObjectAddress {
        (0..OWNERS_MAX).fold(object, |inner, _| self.owner(inner).unwrap_or(inner))
    }

    /// Whether the removal of a table or type also removes a found part. A partition loses a column with its table.
    fn goes_with_whole(&self, object: ObjectAddress) -> bool {
        let whole = match object {
            ObjectAddress::Field(oid, _) | ObjectAddress::DomainCheck(oid, _) => {
                Some(ObjectAddress::Type(oid))
            }
            _ => object.table().map(ObjectAddress::Relation),
        };
        whole.is_some_and(|whole| self.positions.contains_key(&whole))
            || is_column_of_partition(self.catalog, object)
    }

    /// Whether an object is a default, an index or a constraint of a column that is removed.
    fn needs_removed_column(&mut self, object: ObjectAddress) -> bool {
        object.table().is_some()
            && (self.referenced(object, DependencyKind::Automatic).iter())
                .any(|column| self.positions.contains_key(column))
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
        let mut edges = self.dependents(target.object);
        edges.sort_by_key(|edge| std::cmp::Reverse(order(edge.dependent)));
        for edge in edges {
            // An internal part is removed only with its owner.
            let is_part = edge.kind != DependencyKind::Normal;
            let object = if is_part { edge.dependent } else { self.outermost(edge.dependent) };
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

    /// Returns the dependencies that a DROP of an object follows.
    fn dependents(&self, object: ObjectAddress) -> Vec<Dependency> {
        let catalog = self.catalog;
        let mut edges = catalog.dependents(self.database, object);
        match object {
            // A foreign key that refers to a partitioned table needs all its partitions.
            ObjectAddress::Relation(oid) => {
                let tables = catalog.table_by_oid(oid).into_iter();
                let ancestors = tables.flat_map(|table| catalog.ancestors(table).skip(1));
                for ancestor in ancestors.map(|table| ObjectAddress::Relation(table.oid)) {
                    if !self.open.contains(&ancestor) {
                        let keys =
                            catalog.references_to(ancestor.oid()).iter().map(|(table, at)| {
                                ObjectAddress::Part(
                                    table.oid,
                                    PartKind::ForeignKey,
                                    table.foreign_keys[*at].oid,
                                )
                            });
                        edges.extend(
                            keys.map(|key| Dependency::new(key, DependencyKind::Normal, object)),
                        );
                    }
                }
            }
            ObjectAddress::Extension(oid) => {
                let users = extension_uses::users_in_texts(catalog, self.database, oid).into_iter();
                edges.extend(
                    users.map(|user| Dependency::new(user, DependencyKind::Normal, object)),
                );
            }
            _ => {} // the graph has all
        }
        edges.retain(|edge| is_removed_alone(catalog, edge.dependent));
        edges
    }
}

/// Returns the name of a constraint or trigger.
fn part_name(table: &TableDescriptor, oid: u32) -> Option<&str> {
    let mut all = (table.checks.iter().map(|check| (check.oid, &check.name)))
        .chain(table.indexes.iter().map(|index| (index.oid, &index.name)))
        .chain(table.foreign_keys.iter().map(|key| (key.oid, &key.name)))
        .chain(table.triggers.iter().map(|trigger| (trigger.oid, &trigger.name)));
    all.find(|(part, _)| *part == oid).map(|(_, name)| name.as_str())
}

/// Returns what PostgreSQL calls an object in messages.
pub(crate) fn describe(context: &ExecContext, catalog: &Catalog, object: ObjectAddress) -> String {
    // Names are shown as by a cast to `regclass` or `regtype`, or as the OID if there is none.
    let name = |ty: &DataType, oid: u32| {
        let shown = shardforge_pg_catalog::name_of(context, ty, oid);
        shown.unwrap_or_else(|| oid.to_string())
    };
    let relation = |oid: u32| {
        let kind = catalog.relation_by_oid(oid).map_or("relation", names::kind_of);
        format!("{kind} {}", name(&DataType::Regclass, oid))
    };
    let column = |table: u32, id: u16| {
        let column = catalog.table_or_view(table).and_then(|table| table.column_by_id(id));
        format!("column {} of {}", column.map_or("", |column| &column.name), relation(table))
    };
    match object {
        ObjectAddress::Schema(oid) => format!("schema {}", name(&DataType::Regnamespace, oid)),
        ObjectAddress::Extension(oid) => {
            let extension = catalog
                .extensions(context.facts.database.oid)
                .find(|extension| extension.oid == oid);
            format!("extension {}", extension.map_or("", |extension| &extension.name))
        }
        ObjectAddress::Relation(oid)
        | ObjectAddress::Rule(oid)
        | ObjectAddress::Part(_, PartKind::Index, oid) => relation(oid),
        ObjectAddress::Column(table, id) => column(table, id),
        ObjectAddress::Default(table, id) => format!("default value for {}", column(table, id)),
        ObjectAddress::Part(_, PartKind::Statistics, oid) => shown(scope(context, catalog), oid),
        ObjectAddress::Part(table, kind, oid) => {
            let word = if kind == PartKind::Trigger { "trigger" } else { "constraint" };
            let part = catalog.table_or_view(table).and_then(|table| part_name(table, oid));
            format!("{word} {} on {}", part.unwrap_or_default(), relation(table))
        }
        ObjectAddress::RowOf(oid) | ObjectAddress::Type(oid) => {
            format!("type {}", name(&DataType::Regtype, oid))
        }
        ObjectAddress::ArrayOf(oid) => format!("type {}[]", name(&DataType::Regtype, oid)),
        ObjectAddress::Field(oid, at) => {
            let field = field_name(catalog, oid, at).map(|names| names.1.text).unwrap_or_default();
            format!("column {field} of composite type {}", name(&DataType::Regtype, oid))
        }
        ObjectAddress::DomainCheck(domain, oid) => {
            let check = check_name(catalog, domain, oid).map(|names| names.1.text);
            format!("constraint {}", check.unwrap_or_default())
        }
        ObjectAddress::Routine(oid) => {
            let signature = catalog.routine(oid).map(|routine| routine_signature(context, routine));
            format!("function {}", signature.unwrap_or_default())
        }
        ObjectAddress::Operator(oid) => {
            format!("operator {}", name(&DataType::Reg(REGOPERATOR), oid))
        }
        ObjectAddress::Cast(oid) => {
            let types = catalog.defined::<CastDescriptor>(oid).map(|cast| cast.declared_oids());
            let [from, to] = types.unwrap_or_default().map(|ty| name(&DataType::Regtype, ty));
            format!("cast from {from} to {to}")
        }
        ObjectAddress::Collation(oid)
        | ObjectAddress::Configuration(oid)
        | ObjectAddress::Dictionary(oid) => {
            catalog.summary(oid).map_or_else(String::new, |summary| {
                let name = scope(context, catalog).qualified(summary.schema, summary.name);
                format!("{} {name}", summary.word)
            })
        }
        // DROP neither finds nor names these.
        ObjectAddress::Publication(_)
        | ObjectAddress::PublishedSchema(..)
        | ObjectAddress::BuiltIn { .. } => {
            format!("object {}", object.oid())
        }
    }
}

/// Fails with 2BP01 if a statement names a part of a range type or a member of an extension without the whole.
pub(crate) fn check_whole(
    context: &ExecContext,
    catalog: &Catalog,
    roots: &[ObjectAddress],
) -> Result<(), SqlError> {
    let mut search = Search::new(catalog, context.facts.database.oid, roots);
    for root in roots {
        let owner = match root {
            ObjectAddress::Type(_) | ObjectAddress::Routine(_) => Some(search.outermost(*root)),
            _ => None,
        };
        let whole = owner.filter(|owner| owner != root).or(search.members.get(root).copied());
        if let Some(whole) = whole.filter(|whole| !search.open.contains(whole)) {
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
    let check = comment_rows::checks_of(catalog, domain).iter().find(|check| check.oid == oid)?;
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
                let member = extension_uses::used_member(context, catalog, target.object, because);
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

/// Returns the description of a statistics object in messages.
pub(crate) fn shown(scope: CatalogScope<'_>, oid: u32) -> String {
    let found =
        scope.catalog.statistics_objects(scope.database).find(|statistics| statistics.1.oid == oid);
    let name = found.map(|(table, statistics)| {
        scope.qualified(&statistics.schema_in(table, scope.catalog), &statistics.name)
    });
    format!("statistics object {}", name.unwrap_or_default())
}
