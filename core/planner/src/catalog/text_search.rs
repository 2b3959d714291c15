//! Finds text search configurations and dictionaries. A parameter `ty` is the OID of `regconfig` or of `regdictionary`.

use std::collections::BTreeMap;

use super::lookup::CatalogScope;
use super::routine_form::RoutineForm;
use super::snapshot::PG_CATALOG;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{ObjectName, RoutineKind};
use shardforge_value::search::configuration::{CLASSES, built_in_objects, missing_object};
use shardforge_value::search::dictionary::TextDictionary;
use shardforge_value::types::type_table::oid::{REGCONFIG, REGDICTIONARY};

/// The OIDs of the dictionaries of a configuration, by the number of a class of tokens.
pub type StoredMapping = BTreeMap<u8, Vec<u32>>;

fn kind_of(ty: u32) -> RoutineKind {
    if ty == REGCONFIG { RoutineKind::Configuration } else { RoutineKind::Dictionary }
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

    /// Returns the OID of the object with a name.
    ///
    /// # Errors
    ///
    /// 42704 if there is none.
    pub fn search_object(self, ty: u32, name: &ObjectName) -> Result<u32, SqlError> {
        let built_in = built_in_objects(ty)
            .find(|object| self.is_built_in(name, object.0, &object.1))
            .map(|object| object.0);
        built_in
            .or_else(|| Some(self.linguistic(kind_of(ty), name)?.oid))
            .ok_or_else(|| missing_object(ty, &name.to_string()))
    }

    /// Returns the name by which the session finds an object.
    pub fn shown_search_object(self, ty: u32, oid: u32) -> Option<String> {
        if let Some((_, name)) = built_in_objects(ty).find(|object| object.0 == oid) {
            return Some(
                self.extension_schema(oid)
                    .map_or(name.clone(), |schema| self.qualified(schema, &name)),
            );
        }
        self.form(oid).filter(|form| form.linguistic_kind() == Some(kind_of(ty)))?;
        Some(self.shown_unless_hidden(self.catalog.routine(oid)?, |name| {
            self.search_object(ty, name).ok()
        }))
    }

    fn form(self, oid: u32) -> Option<&'a RoutineForm> {
        self.catalog
            .routine(oid)
            .filter(|routine| routine.database == self.database)
            .map(|routine| &routine.form)
    }

    /// Returns the mapping of a configuration.
    ///
    /// # Errors
    ///
    /// 42704 if there is none with this OID.
    pub fn mapping(self, oid: u32) -> Result<StoredMapping, SqlError> {
        if let Some(RoutineForm::Configuration(mapping)) = self.form(oid) {
            return Ok(mapping.clone());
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
        if let Some(RoutineForm::Dictionary(template, options)) = self.form(oid) {
            return TextDictionary::new(oid, *template, options);
        }
        TextDictionary::built_in()
            .find(|dictionary| dictionary.oid == oid)
            .ok_or_else(|| missing_object(REGDICTIONARY, &oid.to_string()))
    }
}
