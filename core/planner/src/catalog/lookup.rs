//! Finds routines, types and the members of extensions by name.

use std::collections::BTreeSet;

use super::address::ObjectAddress;
use super::defined::{DefinedObject, ObjectSummary};
use super::operator::OperatorDescriptor;
use super::routine::RoutineDescriptor;
use super::snapshot::{Catalog, Relation, UserType};
use super::stored::MentionKind;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_value::functions::{self, FunctionDef, FunctionId};
use shardforge_value::types::DataType;
use std::cell::Cell;
use std::rc::Rc;

/// The words of the statements that change rows or may do so. A handler must undo notifications too.
#[rustfmt::skip]
const WRITING: [&str; 27] = [
    "insert", "update", "delete", "merge", "execute", "perform", "call", "truncate", "create",
    "alter", "drop", "refresh", "commit", "rollback", "do", "grant", "revoke",
    "analyze", "analyse", "cluster", "comment", "constraints", "lock", "reassign", "reindex",
    "notify", "pg_notify",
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

/// A schema of temporary objects that never exists. In a search path it takes the place of the session's.
pub const NO_TEMPORARY: &str = "pg_temp_none";

/// Returns how many schemas of a path precede `pg_catalog`, if the path does not name that. Only temporary objects do, unless it names `pg_temp`.
pub fn implicit_schemas(path: &[String]) -> usize {
    let is_named = path.last().is_some_and(|schema| schema == NO_TEMPORARY);
    usize::from(!is_named && path.first().is_some_and(|schema| schema.starts_with("pg_temp")))
}

/// Returns the extension that a built-in function, type or operator class belongs to.
pub fn extension_of(oid: u32) -> Option<&'static str> {
    Some(match oid {
        9100..=9101 | 15100..15150 => "uuid-ossp",
        9102..=9106 | 15000..15100 => "pgcrypto",
        14000..14200 => "citext",
        14200..14400 => "hstore",
        14400..14500 => "pg_trgm",
        14500..14600 => "unaccent",
        15150..15200 | 15600..15650 => "btree_gist",
        15200..15400 => "ltree",
        15400..15600 => "vector",
        15650..15700 => "btree_gin",
        15990..16000 => "bloom",
        _ => return None,
    })
}

impl<'a> CatalogScope<'a> {
    /// Returns the schemas in which a name is searched.
    fn schemas(self, name: &ObjectName) -> Vec<String> {
        match name.schema() {
            Some(schema) if schema.text == "pg_temp" => self
                .path
                .iter()
                .filter(|path_schema| path_schema.starts_with("pg_temp"))
                .cloned()
                .collect(),
            Some(schema) => vec![schema.text.clone()],
            None => self.path.to_vec(),
        }
    }

    /// Returns the routines with a name, without those that a routine or an extension in an earlier schema hides.
    pub fn routines(self, name: &ObjectName) -> Vec<&'a Rc<RoutineDescriptor>> {
        let mut found = self.callable(name);
        found.retain(|routine| {
            let hides = |def: &&FunctionDef| {
                self.extension_schema(def.oid).is_some()
                    && routine.declared_oids().eq(def.args.iter().copied())
                    && !self.before_built_in(def.oid).contains(&routine.schema)
            };
            name.schema().is_some() || !functions::candidates(&routine.name).iter().any(hides)
        });
        found
    }

    /// Also returns those that an extension hides. A call with defaults or named arguments can still mean them.
    pub fn callable(self, name: &ObjectName) -> Vec<&'a Rc<RoutineDescriptor>> {
        let all = self.catalog.present().routines(self.database);
        self.visible(name, all, |first, later| first.declared_oids().eq(later.declared_oids()))
    }

    /// Returns the schemas of the search path that precede that of a built-in function.
    pub fn before_built_in(self, oid: u32) -> &'a [String] {
        let home = self.extension_schema(oid).unwrap_or("pg_catalog");
        let unlisted = if home == "pg_catalog" { 0 } else { self.path.len() };
        &self.path[..self.path.iter().position(|schema| schema == home).unwrap_or(unlisted)]
    }

    /// Returns the operators with a name, without those that an earlier schema hides.
    pub fn operators(self, name: &ObjectName) -> Vec<&'a Rc<OperatorDescriptor>> {
        let all = self.catalog.operators(self.database);
        self.visible(name, all, |first, later| first.declared_oids().eq(later.declared_oids()))
    }

    /// Returns the collation or the object of text search that a user has defined under a name.
    pub(super) fn named<D: DefinedObject>(self, name: &ObjectName) -> Option<&'a Rc<D>> {
        self.visible(name, self.catalog.present().all_defined(self.database), |_, _| true).pop()
    }

    /// Returns the name of such an object. It has its schema unless `find` returns the object without it.
    pub(super) fn shown_unless_hidden(
        self,
        object: ObjectSummary<'_>,
        find: impl Fn(&ObjectName) -> Option<u32>,
    ) -> String {
        let bare_name = ObjectName { parts: vec![Name::new(object.name, true, 0)] };
        let is_visible = find(&bare_name) == Some(object.address.oid());
        Self { path: if is_visible { self.path } else { &[] }, ..self }
            .qualified(object.schema, object.name)
    }

    /// Returns the objects with a name in the order of their schemas. `hides` compares an earlier one with a later one.
    fn visible<D: DefinedObject>(
        self,
        name: &ObjectName,
        all: impl Iterator<Item = &'a Rc<D>>,
        hides: impl Fn(&D, &D) -> bool,
    ) -> Vec<&'a Rc<D>> {
        let text = &name.name().text;
        let named: Vec<_> = all.filter(|object| object.summary().name == text).collect();
        if named.is_empty() {
            return named;
        }
        let mut found: Vec<&Rc<D>> = Vec::new();
        // Any role can create temporary routines, so they must not replace others in a SECURITY DEFINER routine.
        let is_searched =
            |schema: &String| name.schema().is_some() || !schema.starts_with("pg_temp");
        for schema in self.schemas(name).into_iter().filter(is_searched) {
            for object in named.iter().filter(|object| object.summary().schema == schema) {
                if !found.iter().any(|first| hides(first, object)) {
                    found.push(object);
                }
            }
        }
        found
    }

    /// Returns the enum, domain or composite type with a name.
    pub fn user_type(self, name: &ObjectName) -> Option<&'a UserType> {
        let named = || self.catalog.types_named(self.database, &name.name().text);
        named().next()?;
        let schemas = self.schemas(name);
        let schema = self.type_schema(&schemas, &name.name().text)?;
        named().find(|known| known.descriptor.definition.schema == schema)
    }

    /// Returns the first of some schemas that has a type of any kind with a name. `_name` is the type of arrays of `name`.
    pub fn type_schema<'s>(self, schemas: &'s [String], name: &str) -> Option<&'s str> {
        let has = |schema: &str, name: &str| {
            let mut named = self.catalog.types_named(self.database, name);
            self.row_oid(schema, name).is_some()
                || named.any(|user_type| user_type.descriptor.definition.schema == schema)
                || self.has_extension_type(schema, name)
        };
        let mut all = schemas.iter().map(String::as_str);
        all.find(|schema| {
            has(schema, name)
                || name.strip_prefix('_').is_some_and(|element_name| has(schema, element_name))
        })
    }

    /// Returns the OID of the row type of a table or view.
    fn row_oid(self, schema: &str, name: &str) -> Option<u32> {
        match self.catalog.relation(self.database, &[], Some(schema), name) {
            Some(relation @ (Relation::Table(_) | Relation::View(_))) => Some(relation.oid()),
            _ => Some(super::system_views::view(schema, name)?.type_oid()),
        }
    }

    /// Returns the schemas that are searched for relations and types before `pg_catalog`.
    pub fn before_catalog(self) -> &'a [String] {
        let place = self.path.iter().position(|schema| schema == "pg_catalog");
        &self.path[..place.unwrap_or_else(|| implicit_schemas(self.path))]
    }

    /// Whether one of these schemas has a type with the name of a system view.
    pub fn hides_system_type(self, name: &str) -> bool {
        self.type_schema(self.before_catalog(), name).is_some()
    }

    /// Whether the search path finds another type or function than the member of an extension with an OID.
    pub fn hides_member(self, oid: u32) -> bool {
        if self.extension_schema(oid).is_none() {
            return false;
        }
        if let Some(ty) = DataType::from_oid(oid, -1) {
            return self
                .type_schema(self.before_built_in(oid), &ty.innermost().typname())
                .is_some();
        }
        functions::by_id(FunctionId(oid)).is_some_and(|def| {
            let all = self.routines(&ObjectName { parts: vec![Name::new(def.name, true, 0)] });
            all.iter().any(|routine| routine.declared_oids().eq(def.args.iter().copied()))
        })
    }

    /// Returns the name of an extension's member, with its schema unless the search path finds it.
    pub fn member_name(self, oid: u32, name: &str) -> Option<String> {
        let path = if self.hides_member(oid) { &[] } else { self.path };
        Some(Self { path, ..self }.qualified(self.extension_schema(oid)?, name))
    }

    /// Returns the type of the rows of the table or view with a name.
    pub fn row_type(self, name: &ObjectName) -> Option<DataType> {
        let text = &name.name().text;
        let schemas = self.schemas(name);
        let row_oid_in = |schema: &String| self.row_oid(schema, text);
        let first = self
            .row_oid("pg_catalog", text)
            .filter(|_| name.schema().is_none() && !self.hides_system_type(text));
        self.catalog.row_type(first.or_else(|| schemas.iter().find_map(row_oid_in))?)
    }

    /// Returns the schema of the extension that contains a built-in object, if the extension was created.
    pub fn extension_schema(self, oid: u32) -> Option<&'a str> {
        let name = extension_of(oid)?;
        self.catalog
            .extensions(self.database)
            .find(|known| known.name == name)
            .map(|known| known.schema.as_str())
    }

    /// Whether an extension in a schema has a type with this name.
    pub fn has_extension_type(self, schema: &str, name: &str) -> bool {
        DataType::from_sql_name(name, &[])
            .is_ok_and(|ty| self.extension_schema(ty.oid()) == Some(schema))
    }

    /// Returns the schema of the extension that has a function or type, if the search path lacks it.
    pub fn hidden_extension(self, oid: u32) -> Option<&'a str> {
        self.extension_schema(oid).filter(|schema| {
            *schema != "pg_catalog" && !self.path.iter().any(|path_schema| path_schema == schema)
        })
    }

    /// Whether the search path finds a built-in object. Returns `None` if its extension is missing.
    pub fn shows_built_in(self, oid: u32) -> Option<bool> {
        self.has_built_in(oid, None)
            .then(|| self.hidden_extension(oid).is_none() && !self.hides_member(oid))
    }

    /// Whether a built-in object exists, and is in the schema if one is given. Only members of extensions can be missing.
    pub fn has_built_in(self, oid: u32, schema: Option<&str>) -> bool {
        extension_of(oid).is_none()
            || self
                .extension_schema(oid)
                .is_some_and(|home_schema| schema.is_none_or(|given| given == home_schema))
    }

    /// Whether a routine may change rows: it is volatile, and its text contains such a statement or names a routine. A
    /// STABLE one may if its text leads to the name of such a routine.
    ///
    /// `searched_bytes` sums the work for one statement. Beyond a limit, each volatile routine counts as a writer.
    pub fn may_write(self, routine: &RoutineDescriptor, searched_bytes: &Cell<usize>) -> bool {
        const SEARCHED_BYTES_MAX: usize = 32 << 20;
        /// The search for words takes as long as so many searches for a name.
        const WORD_SEARCHES: usize = 16;
        let exceeds_limit = |searches: usize| {
            searched_bytes.update(|bytes| {
                bytes + searches * (routine.options.body.len() + size_of::<String>())
            });
            SEARCHED_BYTES_MAX < searched_bytes.get()
        };
        if routine.options.volatility != 'v' {
            let mut reached = vec![routine];
            let mut next = 0;
            while let Some(caller) = reached.get(next).filter(|_| routine.options.volatility == 's')
            {
                next += 1;
                let body = caller.options.body.to_lowercase();
                let words =
                    BTreeSet::from_iter(body.split(|c: char| !c.is_alphanumeric() && c != '_'));
                for called in self.catalog.present().routines(self.database) {
                    if exceeds_limit(0) {
                        return true;
                    }
                    searched_bytes.update(|bytes| bytes + called.name.len());
                    if !words.contains(&*called.name.to_lowercase())
                        || reached.iter().any(|known| known.oid == called.oid)
                    {
                        continue;
                    }
                    match called.options.volatility {
                        'v' if self.may_write(called, searched_bytes) => return true,
                        's' => reached.push(called),
                        _ => {} // calls no writer
                    }
                }
            }
            return false;
        }
        if exceeds_limit(WORD_SEARCHES) {
            return true;
        }
        let body = routine.options.body.to_lowercase();
        body.split(|c: char| !c.is_alphanumeric() && c != '_')
            .any(|word| WRITING.contains(&word) || word == "lowrite" || word.starts_with("lo_"))
            || routine
                .resolved
                .iter()
                .flat_map(|resolved| resolved.objects.keys())
                .any(|mention| mention.kind != MentionKind::Relation)
            || self.catalog.present().summaries(self.database).any(|other| {
                let runs_code = matches!(
                    other.address,
                    ObjectAddress::Routine(_) | ObjectAddress::Operator(_) | ObjectAddress::Cast(_)
                );
                exceeds_limit(1) || runs_code && body.contains(&other.name.to_lowercase())
            })
    }

    /// Returns a name with its schema, unless that is in the search path.
    pub fn qualified(self, schema: &str, name: &str) -> String {
        match self.path.iter().any(|path_schema| path_schema == schema) {
            true => quote_ident(name),
            false => format!("{}.{}", quote_ident(schema), quote_ident(name)),
        }
    }
}

/// Returns the name of a schema in a definition. That of a temporary one has no number.
pub fn shown_schema(schema: &str) -> String {
    if schema.starts_with("pg_temp_") { "pg_temp".to_owned() } else { quote_ident(schema) }
}
