//! Gives the objects of a database new numbers, for a copy of it. See `docs/decisions/1040-templates.md`.
//!
//! Each descriptor is visited twice. The first visit finds the numbers that it defines, and the second replaces all numbers.

mod fields;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::cast::CastDescriptor;
use super::collation::CollationDescriptor;
use super::defined::DefinedObject;
use super::descriptor::FIRST_USER_OID;
use super::objects::CommentDescriptor;
use super::operator::OperatorDescriptor;
use super::routine::RoutineDescriptor;
use super::security::AccessControl;
use super::snapshot::{Catalog, Relation};
use super::system_table::{Descriptor, SystemTable};
use super::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use fields::HasOids;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::work;
use shardforge_value::datum::Datum;
use shardforge_value::search::configuration::object_value;
use shardforge_value::types::record::RELATION_ARRAYS;
use shardforge_value::types::{DataType, NESTED_ARRAYS};

/// The OID of `pg_largeobject`.
const LARGE_OBJECTS: u32 = 2613;

/// The numbers of the objects in a template and in its copy.
#[derive(Debug)]
pub struct Renumbering<'a> {
    catalog: &'a Catalog,
    /// The OIDs of the template and of the copy.
    databases: (u32, u32),
    /// The new number for each old one. Both are equal until [`Self::assign`].
    numbers: BTreeMap<u32, u32>,
    is_assigned: bool,
    /// The first thing that cannot be copied.
    obstacle: Option<String>,
    /// The roles that the objects name.
    pub roles: BTreeSet<u32>,
    /// The values of the type `oid` that equal an old number. They were not changed.
    pub ambiguous: BTreeSet<u32>,
}

/// A descriptor of a template.
pub trait TemplateObject {
    /// Records the numbers that it defines.
    fn define(&self, map: &mut Renumbering<'_>);
    /// Returns the row of its copy.
    fn copy(&self, map: &mut Renumbering<'_>) -> (SystemTable, Key, Bytes);
}

impl<D: Descriptor + HasOids> TemplateObject for D {
    fn define(&self, map: &mut Renumbering<'_>) {
        self.clone().renumber(map);
    }

    fn copy(&self, map: &mut Renumbering<'_>) -> (SystemTable, Key, Bytes) {
        let mut new = self.clone();
        new.renumber(map);
        (D::TABLE, new.key(), new.encode())
    }
}

/// Whether the values of a type can contain the OID of an object of a database.
pub fn contains_oids(ty: &DataType) -> bool {
    fn is_oid(ty: &DataType) -> bool {
        match ty {
            DataType::Array(element) => is_oid(element),
            DataType::Range(range) => is_oid(&range.bound),
            DataType::Oid | DataType::OidVector => true,
            DataType::Regrole => false,
            _ => ty.names_objects() || ty.names_search_objects(),
        }
    }
    is_oid(ty) || ty.has_row(&|row| row.types().any(is_oid))
}

/// Whether the objects of a schema are copied. Those of temporary schemas are not.
fn lasts(schema: &str) -> bool {
    !schema.starts_with("pg_temp_")
}

fn listed<'a, D: TemplateObject + 'a>(
    all: impl Iterator<Item = &'a D>,
    is_copied: impl Fn(&D) -> bool,
) -> Vec<&'a dyn TemplateObject> {
    all.filter(|descriptor| is_copied(descriptor))
        .map(|descriptor| -> &dyn TemplateObject { descriptor })
        .collect()
}

impl<'a> Renumbering<'a> {
    /// The system tables with objects to copy. A row that only describes an object follows that object.
    pub fn tables() -> impl Iterator<Item = SystemTable> {
        let last = [SystemTable::AccessControls, SystemTable::Comments, SystemTable::Lineage];
        super::system_table::TABLES
            .into_iter()
            .filter(move |table| !last.contains(table))
            .chain(last)
    }

    /// Begins a copy between the databases with two OIDs.
    pub fn new(catalog: &'a Catalog, databases: (u32, u32)) -> Self {
        let (numbers, roles, ambiguous) = Default::default();
        Self { catalog, databases, numbers, is_assigned: false, obstacle: None, roles, ambiguous }
    }

    /// Returns the descriptors to copy from one of [`Self::tables`]. Those of the earlier tables must be defined.
    pub fn objects(&self, table: SystemTable) -> Vec<&'a dyn TemplateObject> {
        let catalog = self.catalog;
        let from = self.databases.0;
        match table {
            SystemTable::Schemas => {
                listed(catalog.schemas.values().map(|schema| &**schema), |schema| {
                    schema.database == from && lasts(&schema.name)
                })
            }
            SystemTable::Types => {
                listed(catalog.types(from).map(|user_type| &*user_type.descriptor), |descriptor| {
                    lasts(&descriptor.definition.schema)
                })
            }
            SystemTable::Tables => {
                listed(catalog.tables(from).map(|table| &**table), |table| lasts(&table.schema))
            }
            SystemTable::Views => {
                listed(catalog.views(from).map(|view| &**view), |view| lasts(&view.schema))
            }
            SystemTable::Routines => self.defined::<RoutineDescriptor>(),
            SystemTable::Operators => self.defined::<OperatorDescriptor>(),
            SystemTable::Casts => self.defined::<CastDescriptor>(),
            SystemTable::Collations => self.defined::<CollationDescriptor>(),
            SystemTable::TextConfigurations => self.defined::<ConfigurationDescriptor>(),
            SystemTable::TextDictionaries => self.defined::<DictionaryDescriptor>(),
            SystemTable::Extensions => {
                listed(catalog.extensions(from).map(|extension| &**extension), |extension| {
                    lasts(&extension.schema)
                })
            }
            SystemTable::Sequences => {
                let all = catalog
                    .relations(from)
                    .map(Relation::oid)
                    .filter_map(|oid| catalog.sequence_by_oid(oid));
                listed(all.map(|sequence| &**sequence), |sequence| lasts(&sequence.schema))
            }
            SystemTable::AccessControls => {
                listed(catalog.security.access_controls.values(), |access_control| {
                    self.has_access_control(access_control)
                })
            }
            SystemTable::Comments => {
                listed(catalog.comments().map(|comment| &**comment), |comment| {
                    match comment.object {
                        object if comment.class == LARGE_OBJECTS => object == from,
                        CommentDescriptor::PUBLIC => comment.part == from,
                        object => self.number(object).is_some(),
                    }
                })
            }
            SystemTable::Lineage => {
                listed(catalog.lineage.values().map(|lineage| &**lineage), |lineage| {
                    self.number(lineage.table).is_some()
                })
            }
            // The caller writes the first two. The others do not belong to a copy.
            SystemTable::RelationNames
            | SystemTable::SequenceValues
            | SystemTable::Databases
            | SystemTable::Principals
            | SystemTable::Counters
            | SystemTable::Publications
            | SystemTable::Slots
            | SystemTable::Subscriptions
            | SystemTable::PreparedTransactions
            | SystemTable::DefaultSettings
            | SystemTable::Statistics => Vec::new(),
        }
    }

    fn defined<D: DefinedObject + TemplateObject>(&self) -> Vec<&'a dyn TemplateObject> {
        let all = self.catalog.all_defined::<D>(self.databases.0).map(|object| &**object);
        listed(all, |object| lasts(object.summary().schema))
    }

    /// As in PostgreSQL, the privileges on the database itself are not copied.
    fn has_access_control(&self, access_control: &AccessControl) -> bool {
        let (database, object, defaults) = access_control.of;
        let object = defaults.map_or(object, |(schema, _)| schema);
        database == self.databases.0
            && object != database
            && (object < FIRST_USER_OID || self.number(object).is_some())
    }

    /// Returns how many numbers are defined.
    pub fn count(&self) -> usize {
        self.numbers.len()
    }

    /// Takes [`Self::count`] new numbers. The objects keep their order, which decides that of constraints and of dumps.
    pub fn assign(&mut self, new: BTreeSet<u32>) {
        self.numbers.values_mut().zip(new).for_each(|(number, new)| *number = new);
        self.is_assigned = true;
    }

    /// Returns the number of an object's copy, or `None` if it has no copy.
    pub fn number(&self, old: u32) -> Option<u32> {
        let marks = old & (RELATION_ARRAYS | NESTED_ARRAYS);
        let of_array = || Some(self.numbers.get(&(old - marks))? | marks);
        self.numbers.get(&old).copied().or_else(of_array)
    }

    /// Checks the descriptors and values so far.
    ///
    /// # Errors
    ///
    /// 0A000 if one of them has no exact copy.
    pub fn check(&self) -> Result<(), SqlError> {
        self.obstacle.as_ref().map_or(Ok(()), |what| {
            Err(SqlError::unsupported(format!("a template with {what}"))
                .hint("Copy the database with pg_dump."))
        })
    }

    /// Makes [`Self::check`] fail.
    pub fn refuse(&mut self, what: &str) {
        self.obstacle.get_or_insert_with(|| what.to_owned());
    }

    /// Makes a value name the copies of its objects. The recursion is as deep as that of its decoder.
    pub fn value(&mut self, value: &mut Datum, ty: &DataType) {
        work::charge(1);
        match (&mut *value, ty) {
            (Datum::Oid(oid), DataType::Oid) => {
                self.ambiguous.extend(self.number(*oid).map(|_| *oid))
            }
            (Datum::Oid(oid), _) if contains_oids(ty) => *oid = self.number(*oid).unwrap_or(*oid),
            (Datum::Array(array), _) => {
                let array = Arc::make_mut(array);
                array.items.iter_mut().for_each(|item| self.value(item, &array.element));
            }
            (Datum::Record(record), DataType::Row(row)) => {
                let fields = Arc::make_mut(record).values.iter_mut().zip(row.types());
                fields.for_each(|(field, ty)| self.value(field, ty));
            }
            (Datum::Compound(compound), _) if ty.names_search_objects() => {
                if let Some(new) = compound.text().parse().ok().and_then(|oid| self.number(oid)) {
                    *value = object_value(ty.oid(), new);
                }
            }
            (Datum::Compound(_), _) if contains_oids(ty) => self.refuse("a range of OIDs"),
            _ => {} // names no object
        }
    }
}
