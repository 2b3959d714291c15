//! The graph of the dependencies between objects. DROP, `pg_depend` and the locks of definitions read it.
//!
//! No row stores the graph. Each descriptor states its dependencies (`references.rs`), and the snapshot keeps an index from
//! the referenced objects to them. A changed row replaces only its own entries. See
//! `docs/decisions/1250-one-graph-of-dependencies.md`.
//!
//! # Invariants
//!
//! * The dependencies of a descriptor follow from that descriptor alone.

use std::rc::Rc;

use super::address::{ObjectAddress, PartKind};
use super::cast::CastDescriptor;
use super::collation::CollationDescriptor;
use super::defined::DefinedObject;
use super::descriptor::FIRST_USER_OID;
use super::lookup::extension_of;
use super::objects::ExtensionDescriptor;
use super::operator::OperatorDescriptor;
use super::routine::RoutineDescriptor;
use super::snapshot::{Catalog, Relation};
use super::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use super::update::RowId;
use shardforge_base::shared_map::SharedMap;
use shardforge_base::work;

/// What a DROP of the referenced object does to the dependent one. The values are the letters in `pg_depend.deptype`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum DependencyKind {
    /// It needs CASCADE.
    Normal = b'n',
    /// It drops the dependent object without a message.
    Automatic = b'a',
    /// The same, and the dependent object cannot be dropped alone.
    Internal = b'i',
    /// As [`Self::Internal`], for a member of an extension.
    Member = b'e',
    /// As [`Self::Automatic`], for DEPENDS ON EXTENSION.
    Declared = b'x',
    /// The dependent object is a partition's copy of the referenced one.
    Copy = b'P',
    /// The dependent object is such a copy, and the referenced one is its partition.
    Partition = b'S',
}

/// The object on which another one depends, as a descriptor names it.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Referenced {
    /// A user-defined object that a definition names. [`Catalog::address`] finds its kind.
    Named(u32),
    /// An object whose kind follows from the descriptor.
    Address(ObjectAddress),
    /// A schema, by its name.
    Schema(Rc<str>),
}

impl Referenced {
    /// Returns [`ObjectAddress::oid`], or `None` for the name of a schema.
    pub fn oid(&self) -> Option<u32> {
        match self {
            Self::Named(oid) => Some(*oid),
            Self::Address(address) => Some(address.oid()),
            Self::Schema(_) => None,
        }
    }

    /// Returns the key under which the index has the object and its columns.
    fn index_key(&self) -> Self {
        self.oid().map_or_else(|| self.clone(), Self::Named)
    }
}

/// An edge of the graph.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Dependency {
    /// The object that depends on the other one.
    pub dependent: ObjectAddress,
    /// The other one.
    pub referenced: Referenced,
    /// What a DROP does.
    pub kind: DependencyKind,
}

impl Dependency {
    /// Returns a dependency between two addresses.
    pub fn new(dependent: ObjectAddress, kind: DependencyKind, referenced: ObjectAddress) -> Self {
        Self { dependent, referenced: Referenced::Address(referenced), kind }
    }

    /// Whether the index has it. Within one descriptor it has only the foreign keys, which can refer to their own table.
    fn is_indexed(&self) -> bool {
        let Referenced::Address(referenced) = self.referenced else { return true };
        referenced.whole_oid() != self.dependent.whole_oid()
            || matches!(self.dependent, ObjectAddress::Part(_, PartKind::ForeignKey, _))
    }

    /// Whether the referenced object is the type of the arrays of another one.
    fn is_on_array(&self) -> bool {
        matches!(self.referenced, Referenced::Address(ObjectAddress::ArrayOf(_)))
    }
}

/// A descriptor that refers to other objects.
pub trait HasReferences {
    /// Adds the dependencies of the object and of its parts.
    fn references(&self, out: &mut Vec<Dependency>);

    /// Returns them.
    fn dependencies(&self) -> Vec<Dependency> {
        let mut all = Vec::new();
        self.references(&mut all);
        all
    }
}

/// The reverse index of the dependencies.
#[derive(Clone, Debug, Default)]
pub(super) struct DependencyGraph {
    /// The dependencies by database and [`Referenced::index_key`].
    by_referenced: SharedMap<(u32, Referenced, Dependency), ()>,
    /// The database and the indexed dependencies of each row.
    by_row: SharedMap<RowId, (u32, Rc<[Dependency]>)>,
}

impl DependencyGraph {
    /// Replaces the dependencies of a row.
    pub(super) fn set(&mut self, row: &RowId, database: u32, mut new: Vec<Dependency>) {
        new.retain(Dependency::is_indexed);
        work::charge(work::WRITE * new.len() as u64);
        if let Some((database, old)) = self.by_row.get(row) {
            work::charge(work::WRITE * old.len() as u64);
            old.iter().for_each(|edge| self.by_referenced.set(Self::key(*database, edge), None));
        }
        new.iter().for_each(|edge| self.by_referenced.set(Self::key(database, edge), Some(())));
        self.by_row.set(row.clone(), (!new.is_empty()).then(|| (database, new.into())));
    }

    fn key(database: u32, edge: &Dependency) -> (u32, Referenced, Dependency) {
        (database, edge.referenced.index_key(), edge.clone())
    }

    /// Returns the dependencies whose keys are in a range that includes both ends.
    fn between(&self, database: u32, first: &Referenced, last: &Referenced) -> Vec<Dependency> {
        let later = self.by_referenced.after(|key| (key.0, &key.1) < (database, first));
        let within = later.take_while(|(key, ())| (key.0, &key.1) <= (database, last));
        within.map(|(key, ())| key.2.clone()).collect()
    }

    fn on(&self, database: u32, key: &Referenced) -> Vec<Dependency> {
        self.between(database, key, key)
    }
}

impl Catalog {
    /// Returns the dependencies on an object. Those on a relation include those on its columns. The parts of a relation or
    /// type are left out, except for foreign keys, row types and array types.
    pub fn dependents(&self, database: u32, object: ObjectAddress) -> Vec<Dependency> {
        let oid = object.oid();
        let mut all = self.graph.on(database, &Referenced::Named(oid));
        let internal = |part| Dependency::new(part, DependencyKind::Internal, object);
        // A relation, its row type and the arrays of that type have one OID.
        let is_on_rows = |edge: &Dependency| {
            use ObjectAddress::{Column, Field, Type};
            matches!(edge.dependent, Column(..) | Field(..) | Type(_))
        };
        match object {
            ObjectAddress::Schema(_) => {
                for schema in self.schemas(database).filter(|schema| schema.oid == oid) {
                    all.extend(self.graph.on(database, &Referenced::Schema((*schema.name).into())));
                }
            }
            ObjectAddress::Extension(_) => {
                for extension in self.extensions(database).filter(|known| known.oid == oid) {
                    all.extend(self.users_of_members(extension));
                    all.extend(self.added_to(extension));
                }
            }
            ObjectAddress::Relation(_) if self.is_stored_type(oid) => {
                all.retain(|edge| !is_on_rows(edge));
                all.push(internal(ObjectAddress::RowOf(oid)));
            }
            ObjectAddress::RowOf(_) => {
                all.retain(|edge| is_on_rows(edge) && !edge.is_on_array());
                all.push(internal(ObjectAddress::ArrayOf(oid)));
            }
            ObjectAddress::Type(_) => {
                all.retain(|edge| !edge.is_on_array());
                all.push(internal(ObjectAddress::ArrayOf(oid)));
            }
            ObjectAddress::ArrayOf(_) => {
                all.retain(Dependency::is_on_array);
                // A definition names the arrays of a domain by their OID.
                if let Some(element) = self.types.get(&oid) {
                    let array = Referenced::Named(element.descriptor.definition.array_oid);
                    all.extend(self.graph.on(database, &array));
                }
            }
            ObjectAddress::Column(..)
            | ObjectAddress::Default(..)
            | ObjectAddress::Rule(_)
            | ObjectAddress::Field(..) => {
                all.retain(|edge| edge.referenced == Referenced::Address(object))
            }
            _ => {} // has an OID of its own
        }
        all
    }

    /// Whether the definition of an object of `role` names the object `oid`.
    pub fn is_used_by(&self, database: u32, oid: u32, role: u32) -> bool {
        let edges = self.graph.on(database, &Referenced::Named(oid));
        let mut users =
            edges.iter().filter_map(|edge| self.secured(database, edge.dependent.whole_oid()));
        users.any(|user| user.owner == role)
    }

    /// Returns the dependencies on the built-in members of an extension.
    fn users_of_members(&self, extension: &ExtensionDescriptor) -> Vec<Dependency> {
        let [first, last] = [0, FIRST_USER_OID - 1].map(Referenced::Named);
        let mut all = self.graph.between(extension.database, &first, &last);
        all.retain(|edge| edge.referenced.oid().and_then(extension_of) == Some(&extension.name));
        all
    }

    /// Returns the dependencies that ALTER EXTENSION and DEPENDS ON EXTENSION have added, without those of dropped objects.
    pub fn added_to(&self, extension: &ExtensionDescriptor) -> Vec<Dependency> {
        let database = extension.database;
        let address = |oid: u32| {
            let schema = || self.schemas(database).find(|schema| schema.oid == oid);
            let table = || Some(self.table_of_part(database, oid)?.oid);
            self.address(oid)
                .or_else(|| schema().map(|_| ObjectAddress::Schema(oid)))
                .or_else(|| Some(ObjectAddress::Part(table()?, PartKind::Trigger, oid)))
        };
        let members = extension.members.iter().map(|oid| (*oid, DependencyKind::Member));
        let declared = extension.dependents.iter().map(|oid| (*oid, DependencyKind::Declared));
        let whole = ObjectAddress::Extension(extension.oid);
        let all = members.chain(declared);
        all.filter_map(|(oid, kind)| Some(Dependency::new(address(oid)?, kind, whole))).collect()
    }

    /// Returns the dependencies that the descriptor of a relation, a type or a routine states.
    pub fn stated_by(&self, oid: u32) -> Vec<Dependency> {
        let of_relation = self.relation_by_oid(oid).map(HasReferences::dependencies);
        of_relation
            .or_else(|| Some(self.routine(oid)?.dependencies()))
            .or_else(|| Some(self.types.get(&oid)?.descriptor.dependencies()))
            .unwrap_or_default()
    }

    /// Returns all dependencies in a database.
    pub fn dependencies(&self, database: u32) -> Vec<Dependency> {
        fn add<D: DefinedObject + HasReferences>(
            catalog: &Catalog,
            database: u32,
            out: &mut Vec<Dependency>,
        ) {
            catalog.all_defined::<D>(database).for_each(|object| object.references(out));
        }
        let mut all = Vec::new();
        self.relations(database).for_each(|relation| relation.references(&mut all));
        self.types(database).for_each(|known| known.descriptor.references(&mut all));
        add::<RoutineDescriptor>(self, database, &mut all);
        add::<OperatorDescriptor>(self, database, &mut all);
        add::<CastDescriptor>(self, database, &mut all);
        add::<CollationDescriptor>(self, database, &mut all);
        add::<ConfigurationDescriptor>(self, database, &mut all);
        add::<DictionaryDescriptor>(self, database, &mut all);
        self.publications(database).iter().for_each(|publication| publication.references(&mut all));
        for access_control in self.security.access_controls.values() {
            if access_control.of.0 == database {
                access_control.references(&mut all);
            }
        }
        for extension in self.extensions(database) {
            extension.references(&mut all);
            all.extend(self.added_to(extension));
        }
        all
    }

    /// Whether the index has a dependency in a database.
    pub fn has_dependency(&self, database: u32, edge: &Dependency) -> bool {
        self.graph.by_referenced.get(&DependencyGraph::key(database, edge)).is_some()
    }

    /// Returns the dependencies on named objects in the uncommitted rows, each with its database.
    /// Those that an uncommitted row of `before` has are left out.
    pub fn named_since(&self, before: &Self) -> Vec<(u32, &Dependency)> {
        let mut named = Vec::new();
        for row in &self.source.uncommitted {
            let Some((database, edges)) = self.graph.by_row.get(row) else { continue };
            let was_written = before.source.uncommitted.binary_search(row).is_ok();
            if was_written && before.graph.by_row.get(row).is_some_and(|(_, old)| old == edges) {
                continue;
            }
            let is_new = |edge: &&Dependency| {
                (matches!(edge.referenced, Referenced::Named(_)) || edge.is_on_array())
                    && !(was_written && before.has_dependency(*database, edge))
            };
            named.extend(edges.iter().filter(is_new).map(|edge| (*database, edge)));
        }
        named
    }
}

impl HasReferences for Relation {
    fn references(&self, out: &mut Vec<Dependency>) {
        match self {
            Self::Table(table) => table.references(out),
            Self::View(view) => view.references(out),
            Self::Sequence(sequence) => sequence.references(out),
            Self::Index(..) => {} // is a part of its table
        }
    }
}
