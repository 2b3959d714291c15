//! Text search configurations and dictionaries. A parameter `ty` is the OID of `regconfig` or of `regdictionary`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::defined::DefinedObject;
use super::lookup::CatalogScope;
use super::snapshot::PG_CATALOG;
use super::system_table::{Descriptor, SystemTable};
use shardforge_base::codec::is_default;
use shardforge_base::error::SqlError;
use shardforge_base::format::{self, Format};
use shardforge_base::key::Key;
use shardforge_parser::ast::ObjectName;
use shardforge_value::search::configuration::{CLASSES, built_in_objects, missing_object};
use shardforge_value::search::dictionary::TextDictionary;
use shardforge_value::types::type_table::oid::{REGCONFIG, REGDICTIONARY};

/// The OIDs of the dictionaries of a configuration, by the number of a class of tokens.
pub type StoredMapping = BTreeMap<u8, Vec<u32>>;

/// A text search configuration of a user.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigurationDescriptor {
    /// Its number.
    pub oid: u32,
    /// The OID of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The OID of its owner.
    pub owner: u32,
    /// Its dictionaries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mapping: StoredMapping,
}

impl Descriptor for ConfigurationDescriptor {
    const TABLE: SystemTable = SystemTable::TextConfigurations;
    const FORMAT: Format = format::TEXT_CONFIGURATION;
    crate::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_in(self.database, &[&self.schema, &self.name])
    }
}

/// A text search dictionary of a user.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DictionaryDescriptor {
    /// Its number.
    pub oid: u32,
    /// The OID of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The OID of its owner.
    pub owner: u32,
    /// The OID of its template.
    pub template: u32,
    /// The names and values of its options.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: Vec<(String, String)>,
}

impl Descriptor for DictionaryDescriptor {
    const TABLE: SystemTable = SystemTable::TextDictionaries;
    const FORMAT: Format = format::TEXT_DICTIONARY;
    crate::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_in(self.database, &[&self.schema, &self.name])
    }
}

impl<'a> CatalogScope<'a> {
    /// Returns the schema of a built-in object, or `None` if its extension is missing.
    pub fn built_in_schema(self, oid: u32) -> Option<&'a str> {
        self.has_built_in(oid, None).then(|| self.extension_schema(oid).unwrap_or(PG_CATALOG))
    }

    /// Whether a name refers to a built-in object.
    pub fn is_built_in(self, name: &ObjectName, oid: u32, built_in_name: &str) -> bool {
        name.name().text == built_in_name
            && self
                .built_in_schema(oid)
                .is_some_and(|schema| name.schema().is_none_or(|given| given.text == schema))
    }

    /// Returns the OID of the object with a name, or `None` if there is none.
    pub fn find_search_object(self, ty: u32, name: &ObjectName) -> Option<u32> {
        match built_in_objects(ty).find(|object| self.is_built_in(name, object.0, &object.1)) {
            Some((oid, _)) => Some(oid),
            None if ty == REGCONFIG => Some(self.named::<ConfigurationDescriptor>(name)?.oid),
            None => Some(self.named::<DictionaryDescriptor>(name)?.oid),
        }
    }

    /// Returns the OID of the object with a name.
    ///
    /// # Errors
    ///
    /// 42704 if there is none.
    pub fn search_object(self, ty: u32, name: &ObjectName) -> Result<u32, SqlError> {
        self.find_search_object(ty, name).ok_or_else(|| missing_object(ty, &name.to_string()))
    }

    /// Returns the name by which the session finds an object.
    pub fn shown_search_object(self, ty: u32, oid: u32) -> Option<String> {
        if let Some((_, name)) = built_in_objects(ty).find(|object| object.0 == oid) {
            return Some(
                self.extension_schema(oid)
                    .map_or(name.clone(), |schema| self.qualified(schema, &name)),
            );
        }
        let summary = match ty {
            REGCONFIG => self.in_database::<ConfigurationDescriptor>(oid)?.summary(),
            _ => self.in_database::<DictionaryDescriptor>(oid)?.summary(),
        };
        Some(self.shown_unless_hidden(summary, |name| self.find_search_object(ty, name)))
    }

    fn in_database<D: DefinedObject>(self, oid: u32) -> Option<&'a D> {
        let object: &D = self.catalog.defined::<D>(oid)?;
        (object.summary().database == self.database).then_some(object)
    }

    /// Returns the mapping of a configuration.
    ///
    /// # Errors
    ///
    /// 42704 if there is none with this OID.
    pub fn mapping(self, oid: u32) -> Result<StoredMapping, SqlError> {
        if let Some(configuration) = self.in_database::<ConfigurationDescriptor>(oid) {
            return Ok(configuration.mapping.clone());
        }
        let dictionary =
            TextDictionary::built_in().find(|dictionary| dictionary.configuration() == Some(oid));
        let dictionary = dictionary.ok_or_else(|| missing_object(REGCONFIG, &oid.to_string()))?;
        Ok((1..=CLASSES.len() as u8)
            .filter_map(|class| Some((class, vec![dictionary.for_class(class)?.oid])))
            .collect())
    }

    /// Returns a dictionary.
    ///
    /// # Errors
    ///
    /// 42704 if there is none with this OID.
    pub fn dictionary(self, oid: u32) -> Result<TextDictionary, SqlError> {
        if let Some(dictionary) = self.in_database::<DictionaryDescriptor>(oid) {
            return TextDictionary::new(oid, dictionary.template, &dictionary.options);
        }
        TextDictionary::built_in()
            .find(|dictionary| dictionary.oid == oid)
            .ok_or_else(|| missing_object(REGDICTIONARY, &oid.to_string()))
    }
}
