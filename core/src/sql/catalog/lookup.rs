//! Finds routines, types and the members of extensions by name.
//!
//! A stored expression contains the OIDs of user-defined functions and types instead of their names. So it does not depend
//! on the search path, and remains valid if they are renamed.

use super::routine::RoutineDescriptor;
use super::snapshot::{Catalog, UserType};
use crate::row::functions;
use crate::row::functions::quote_ident;
use crate::row::types::DataType;
use crate::sql::parse::ast::ObjectName;
use crate::sql::parse::{NameUse, replace_names};
use std::rc::Rc;

/// The first character of a name that is an OID. A client cannot send it.
pub(crate) const NUMBERED: char = '\0';

/// The words of the statements that change rows or may do so.
const WRITING: [&str; 12] = [
    "insert", "update", "delete", "merge", "execute", "perform", "call", "truncate", "create",
    "alter", "drop", "refresh",
];

/// The catalog of one database with a search path.
#[derive(Clone, Copy)]
pub struct CatalogScope<'a> {
    /// The catalog.
    pub catalog: &'a Catalog,
    /// OID of the database.
    pub database: u32,
    /// The search path.
    pub path: &'a [String],
}

/// Returns the OID that a name of a stored expression contains.
pub(crate) fn number_of(name: &str) -> Option<u32> {
    name.strip_prefix(NUMBERED)?.parse().ok()
}

/// Returns the OIDs of the functions and types of a stored expression.
pub(crate) fn numbers_in(text: &str) -> impl Iterator<Item = u32> {
    text.split(NUMBERED).skip(1).filter_map(|rest| rest.split('"').next()?.parse().ok())
}

/// Returns the extension that a built-in function, type or operator class belongs to.
pub(crate) fn extension_of(oid: u32) -> Option<&'static str> {
    Some(match oid {
        9100..=9101 => "uuid-ossp",
        9102..=9106 => "pgcrypto",
        14000..14200 => "citext",
        14200..14400 => "hstore",
        14400..14600 => "pg_trgm",
        _ => return None,
    })
}

impl<'a> CatalogScope<'a> {
    /// Returns the schemas in which a name is searched.
    fn schemas(self, name: &ObjectName) -> Vec<String> {
        match name.schema() {
            Some(schema) if schema.text == "pg_temp" => {
                self.path.iter().filter(|own| own.starts_with("pg_temp")).cloned().collect()
            }
            Some(schema) => vec![schema.text.clone()],
            None => self.path.to_vec(),
        }
    }

    /// Returns the routines with a name, without those that an earlier schema hides.
    pub(crate) fn routines(self, name: &ObjectName) -> Vec<&'a Rc<RoutineDescriptor>> {
        let text = &name.name().text;
        if let Some(oid) = number_of(text) {
            return self.catalog.routine(oid).into_iter().collect();
        }
        let named: Vec<_> =
            self.catalog.routines(self.database).filter(|routine| routine.name == *text).collect();
        if named.is_empty() {
            return named;
        }
        let mut found: Vec<&Rc<RoutineDescriptor>> = Vec::new();
        // Any role can create temporary routines, so they must not replace others in a SECURITY DEFINER routine.
        let is_searched =
            |schema: &String| name.schema().is_some() || !schema.starts_with("pg_temp");
        for schema in self.schemas(name).into_iter().filter(is_searched) {
            for routine in named.iter().filter(|routine| routine.schema == schema) {
                if !found.iter().any(|first| first.signature().eq(routine.signature())) {
                    found.push(routine);
                }
            }
        }
        found
    }

    /// Returns the enum, domain or composite type with a name.
    pub(crate) fn user_type(self, name: &ObjectName) -> Option<&'a UserType> {
        let text = &name.name().text;
        if let Some(oid) = number_of(text) {
            return self.catalog.type_by_oid(oid);
        }
        let named = || {
            self.catalog
                .types(self.database)
                .filter(|known| known.descriptor.definition.name == *text)
        };
        named().next()?;
        self.schemas(name)
            .iter()
            .find_map(|schema| named().find(|known| known.descriptor.definition.schema == *schema))
    }

    /// Returns the type of the rows of the table or view with a name.
    pub(crate) fn row_type(self, name: &ObjectName) -> Option<DataType> {
        self.catalog.row_type(
            self.catalog
                .relation(self.database, &self.schemas(name), None, &name.name().text)?
                .oid(),
        )
    }

    /// Returns the schema of the extension that contains a built-in object, if the extension was created.
    pub(crate) fn extension_schema(self, oid: u32) -> Option<&'a str> {
        let name = extension_of(oid)?;
        self.catalog
            .extensions(self.database)
            .find(|known| known.name == name)
            .map(|known| known.schema.as_str())
    }

    /// Whether a routine may change rows: it is volatile, and its text contains such a statement or names a routine.
    pub(crate) fn may_write(self, routine: &RoutineDescriptor) -> bool {
        if routine.options.volatility != 'v' {
            return false;
        }
        let body = routine.options.body.to_lowercase();
        body.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| WRITING.contains(&word))
            || self
                .catalog
                .routines(self.database)
                .any(|other| body.contains(&other.name.to_lowercase()))
    }

    /// Returns a name with its schema, unless that is in the search path.
    pub(crate) fn qualified(self, schema: &str, name: &str) -> String {
        match self.path.iter().any(|own| own == schema) {
            true => quote_ident(name),
            false => format!("{}.{}", quote_ident(schema), quote_ident(name)),
        }
    }

    /// Returns a stored expression or query with the names that are valid in this scope. `path` resolves its plain names.
    pub(crate) fn shown(self, text: &str, path: &[String]) -> String {
        let origin = CatalogScope { catalog: self.catalog, database: self.database, path };
        let replace = |what, name: &ObjectName| {
            let text = &name.name().text;
            let (built_in, own) = match what {
                NameUse::Function => (
                    functions::candidates(text).first().map(|def| def.oid),
                    origin.routines(name).first().map(|own| (&own.schema, &own.name)),
                ),
                NameUse::Type => (
                    DataType::from_sql_name(text, &[]).ok().map(|ty| ty.oid()),
                    origin
                        .user_type(name)
                        .map(|known| &known.descriptor.definition)
                        .map(|own| (&own.schema, &own.name)),
                ),
                NameUse::Other => return None,
            };
            match built_in {
                Some(oid) => Some(self.qualified(self.extension_schema(oid)?, text)),
                None => own.map(|(schema, name)| self.qualified(schema, name)),
            }
        };
        replace_names(text, replace).unwrap_or_else(|_| text.to_owned())
    }
}
