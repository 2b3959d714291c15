//! What routines, operators, casts, collations and the objects of text search have in common.
//!
//! Each has one descriptor and no stored data. So one implementation renames, moves, transfers and drops all of them.

use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::address::ObjectAddress;
use super::cast::CastDescriptor;
use super::collation::CollationDescriptor;
use super::operator::OperatorDescriptor;
use super::routine::RoutineDescriptor;
use super::snapshot::{Catalog, PG_CATALOG};
use super::system_table::{Descriptor, SystemTable};
use super::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use shardforge_base::codec::is_default;
use shardforge_base::key::Key;
use shardforge_base::shared_map::SharedMap;
use shardforge_value::types::DataType;

/// The type of an operand or a result, as it was declared.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeclaredType {
    /// The type of the values.
    pub ty: DataType,
    /// The OID of the domain, if `ty` is its base type.
    #[serde(default, skip_serializing_if = "is_default")]
    pub domain: Option<u32>,
}

impl DeclaredType {
    /// Returns the OID of the domain, or else of the type.
    pub fn oid(&self) -> u32 {
        self.domain.unwrap_or_else(|| self.ty.oid())
    }

    /// Returns its text in the key of a row.
    pub(super) fn key(&self) -> String {
        // A stored type of a user has only the OID of its elements, so the key cannot contain that of its arrays.
        match (self.domain, &self.ty, self.ty.user_oid()) {
            (None, ty, Some(element)) if ty.is_nested() => format!("{element}[][]"),
            (None, DataType::Array(_), Some(element)) => format!("{element}[]"),
            _ => self.oid().to_string(), // is no array of a user's type
        }
    }
}

/// The names and the owner of a [`DefinedObject`].
#[derive(Clone, Copy, Debug)]
pub struct ObjectSummary<'a> {
    /// Its kind and its OID.
    pub address: ObjectAddress,
    /// The word for its kind in messages.
    pub word: &'static str,
    /// The OID of its database.
    pub database: u32,
    /// Its schema.
    pub schema: &'a str,
    /// Its name.
    pub name: &'a str,
    /// The OID of its owner.
    pub owner: u32,
}

/// A change that applies to each kind of [`DefinedObject`].
#[derive(Clone, Copy, Debug)]
pub enum SummaryChange<'a> {
    /// RENAME TO
    Name(&'a str),
    /// SET SCHEMA
    Schema(&'a str),
    /// OWNER TO
    Owner(u32),
}

/// The descriptor of a routine, an operator, a cast, a collation, or an object of text search.
pub trait DefinedObject: Descriptor + 'static {
    /// Returns the objects of this kind in all databases, by their OIDs.
    fn all_in(catalog: &Catalog) -> &SharedMap<u32, Rc<Self>>;
    /// Returns its names and its owner.
    fn summary(&self) -> ObjectSummary<'_>;
    /// Changes a name or the owner.
    fn change(&mut self, change: SummaryChange<'_>);
}

/// Implements [`DefinedObject`] for descriptors with a schema and a name.
macro_rules! named_objects {
    ($($descriptor:ty: $map:ident, $address:ident, $word:expr;)+) => {$(
        impl DefinedObject for $descriptor {
            fn all_in(catalog: &Catalog) -> &SharedMap<u32, Rc<Self>> {
                &catalog.$map
            }

            fn summary(&self) -> ObjectSummary<'_> {
                let word: fn(&Self) -> &'static str = $word;
                ObjectSummary {
                    address: ObjectAddress::$address(self.oid),
                    word: word(self),
                    database: self.database,
                    schema: &self.schema,
                    name: &self.name,
                    owner: self.owner,
                }
            }

            fn change(&mut self, change: SummaryChange<'_>) {
                match change {
                    SummaryChange::Name(name) => name.clone_into(&mut self.name),
                    SummaryChange::Schema(schema) => schema.clone_into(&mut self.schema),
                    SummaryChange::Owner(owner) => self.owner = owner,
                }
            }
        }
    )+};
}

named_objects! {
    RoutineDescriptor: routines, Routine, Self::kind;
    OperatorDescriptor: operators, Operator, |_| "operator";
    CollationDescriptor: collations, Collation, |_| "collation";
    ConfigurationDescriptor: configurations, Configuration, |_| "text search configuration";
    DictionaryDescriptor: dictionaries, Dictionary, |_| "text search dictionary";
}

/// A cast has no schema and no name. Its summary has fixed ones.
impl DefinedObject for CastDescriptor {
    fn all_in(catalog: &Catalog) -> &SharedMap<u32, Rc<Self>> {
        &catalog.casts
    }

    fn summary(&self) -> ObjectSummary<'_> {
        ObjectSummary {
            address: ObjectAddress::Cast(self.oid),
            word: "cast",
            database: self.database,
            schema: PG_CATALOG,
            name: "cast",
            owner: self.owner,
        }
    }

    fn change(&mut self, change: SummaryChange<'_>) {
        if let SummaryChange::Owner(owner) = change {
            self.owner = owner;
        }
    }
}

impl Catalog {
    /// Returns an object of one kind by its OID.
    pub fn defined<D: DefinedObject>(&self, oid: u32) -> Option<&Rc<D>> {
        let newer = self.present.as_ref().and_then(|now| now.defined(oid));
        newer.or_else(|| D::all_in(self).get(&oid))
    }

    /// Returns the objects of one kind in a database, ordered by OID.
    pub fn all_defined<D: DefinedObject>(&self, database: u32) -> impl Iterator<Item = &Rc<D>> {
        D::all_in(self).values().filter(move |object| object.summary().database == database)
    }

    /// Returns the summary of the [`DefinedObject`] with an OID.
    pub fn summary(&self, oid: u32) -> Option<ObjectSummary<'_>> {
        fn of<D: DefinedObject>(catalog: &Catalog, oid: u32) -> Option<ObjectSummary<'_>> {
            Some(catalog.defined::<D>(oid)?.summary())
        }
        of::<RoutineDescriptor>(self, oid)
            .or_else(|| of::<OperatorDescriptor>(self, oid))
            .or_else(|| of::<CastDescriptor>(self, oid))
            .or_else(|| of::<CollationDescriptor>(self, oid))
            .or_else(|| of::<ConfigurationDescriptor>(self, oid))
            .or_else(|| of::<DictionaryDescriptor>(self, oid))
    }

    /// Returns the summary of each [`DefinedObject`] of a database.
    pub fn summaries(&self, database: u32) -> impl Iterator<Item = ObjectSummary<'_>> {
        fn of<D: DefinedObject>(
            catalog: &Catalog,
            database: u32,
        ) -> impl Iterator<Item = ObjectSummary<'_>> {
            catalog.all_defined::<D>(database).map(|object| object.summary())
        }
        of::<RoutineDescriptor>(self, database)
            .chain(of::<OperatorDescriptor>(self, database))
            .chain(of::<CastDescriptor>(self, database))
            .chain(of::<CollationDescriptor>(self, database))
            .chain(of::<ConfigurationDescriptor>(self, database))
            .chain(of::<DictionaryDescriptor>(self, database))
    }

    /// Returns the system table and the key of the row of a [`DefinedObject`].
    pub fn row_of(&self, address: ObjectAddress) -> Option<(SystemTable, Key)> {
        fn of<D: DefinedObject>(catalog: &Catalog, oid: u32) -> Option<(SystemTable, Key)> {
            Some((D::TABLE, catalog.defined::<D>(oid)?.key()))
        }
        match address {
            ObjectAddress::Routine(oid) => of::<RoutineDescriptor>(self, oid),
            ObjectAddress::Operator(oid) => of::<OperatorDescriptor>(self, oid),
            ObjectAddress::Cast(oid) => of::<CastDescriptor>(self, oid),
            ObjectAddress::Collation(oid) => of::<CollationDescriptor>(self, oid),
            ObjectAddress::Configuration(oid) => of::<ConfigurationDescriptor>(self, oid),
            ObjectAddress::Dictionary(oid) => of::<DictionaryDescriptor>(self, oid),
            _ => None,
        }
    }

    /// Whether GRANT applies to an object with an owner. Of the kinds of [`DefinedObject`], it applies only to routines.
    pub fn takes_privileges(&self, oid: u32) -> bool {
        self.summary(oid).is_none_or(|summary| summary.address == ObjectAddress::Routine(oid))
    }
}
