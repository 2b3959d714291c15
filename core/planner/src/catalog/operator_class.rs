//! The operator classes, and the class of each key of an index.
//!
//! # Source
//!
//! `pg_opclass` of PostgreSQL 15 with the extensions that exist here. `scripts/reserved-signatures.sh` writes
//! `operator_classes.txt` from it. A line has the fields of an [`OperatorClass`].

use super::descriptor::{IndexDescriptor, TableDescriptor};
use super::index::{FIRST_EXPRESSION, IndexOptions};
use super::lookup::CatalogScope;
use super::stored::StoredSql;
use super::vector_index::VectorClass;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::ExprKind;
use shardforge_parser::parse_expression;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;
use std::sync::LazyLock;

/// A row of `pg_opclass`.
#[derive(Debug, Eq, PartialEq)]
pub struct OperatorClass {
    /// Its OID. [`super::lookup::extension_of`] gives its extension.
    pub oid: u32,
    /// The name of its access method.
    pub method: &'static str,
    /// Its name, which is unique for the method.
    pub name: &'static str,
    /// The OID and the name of its family.
    pub family: (u32, &'static str),
    /// The OID of the type that it takes.
    pub ty: u32,
    /// The OID of the type that PostgreSQL stores instead, or 0.
    pub stored: u32,
    /// Whether a key without a class gets it.
    pub is_default: bool,
}

static CLASSES: LazyLock<Vec<OperatorClass>> = LazyLock::new(|| {
    let of_vectors =
        VectorClass::all().map(|VectorClass { oid, method, name, ty, is_default, .. }| {
            let method = method.1;
            let family = (oid, name);
            OperatorClass { oid, method, name, family, ty, stored: 0, is_default }
        });
    include_str!("operator_classes.txt").lines().filter_map(parse).chain(of_vectors).collect()
});

fn parse(line: &'static str) -> Option<OperatorClass> {
    let mut words = line.split(' ');
    Some(OperatorClass {
        oid: words.next()?.parse().ok()?,
        method: words.next()?,
        name: words.next()?,
        family: (words.next()?.parse().ok()?, words.next()?),
        ty: words.next()?.parse().ok()?,
        stored: words.next()?.parse().ok()?,
        is_default: words.next()? == "t",
    })
}

/// Returns the types whose classes take a key. The default class of an earlier one has precedence.
fn input_types(key: &DataType) -> impl Iterator<Item = u32> {
    let others: &[u32] = match (key, key.oid()) {
        (DataType::Array(_) | DataType::Int2Vector | DataType::OidVector, _) => &[oid::ANYARRAY],
        (DataType::Enum(_), _) => &[oid::ANYENUM],
        (DataType::Row(_), _) => &[oid::RECORD],
        (_, oid::TEXT | oid::VARCHAR) => &[oid::TEXT, oid::VARCHAR, oid::BPCHAR],
        (_, oid::CITEXT) => &[oid::TEXT, oid::VARCHAR],
        (_, oid::BIT | oid::VARBIT) => &[oid::VARBIT, oid::BIT],
        (_, oid::CIDR) => &[oid::INET],
        (_, key_oid) if key_oid == oid::INT4 || key.names_objects() => &[oid::OID],
        _ => &[], // has the representation of no other type
    };
    [key.oid()].into_iter().chain(key.range_kind()).chain(others.iter().copied())
}

impl OperatorClass {
    /// Returns all classes, including those of extensions.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        CLASSES.iter()
    }

    /// Returns the class of an access method with a name.
    pub fn find(method: &str, name: &str) -> Option<&'static Self> {
        Self::all().find(|class| class.name == name && class.method == method)
    }

    /// Returns the class of a key that names none. Those of `btree_gin` and `btree_gist` count without their extension.
    pub fn default_of(method: &str, key: &DataType) -> Option<&'static Self> {
        input_types(key).find_map(|ty| {
            Self::all().find(|class| class.ty == ty && class.is_default && class.method == method)
        })
    }

    /// Checks it for a key. Returns the type as which it compares the key, if other values are equal in that type.
    ///
    /// # Errors
    ///
    /// 42804 if it does not take the key; 42883 for `gin` if the elements have no order.
    pub fn check(&self, key: &DataType) -> Result<Option<&'static str>, SqlError> {
        if !input_types(key).any(|ty| ty == self.ty) {
            let name = self.name;
            let ty = key.base_name();
            let message = format!("operator class \"{name}\" does not accept data type {ty}");
            return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
        }
        if let Some(element) =
            key.element().filter(|element| self.method == "gin" && !element.is_sortable())
        {
            let message = format!("could not identify a comparison function for type {element}");
            return Err(SqlError::new(sqlstate::UNDEFINED_FUNCTION, message));
        }
        Ok(match (self.ty, key.oid()) {
            (oid::TEXT, oid::CITEXT) => Some("text"),
            (oid::BPCHAR, oid::TEXT | oid::VARCHAR) => Some("bpchar"),
            _ => None, // has the equality of the key
        })
    }

    /// Whether a key has it without naming it. Definitions do not show it then.
    pub fn is_default_of(&self, key: &DataType) -> bool {
        Self::default_of(self.method, key) == Some(self)
    }
}

impl CatalogScope<'_> {
    /// Returns the words for an operator class in messages.
    pub fn described_class(self, OperatorClass { method, name, .. }: &OperatorClass) -> String {
        format!("operator class {} for access method {method}", self.shown_class(method, name))
    }

    /// Returns the name of an operator class, with its schema unless that is in the search path.
    pub fn shown_class(self, method: &str, name: &str) -> String {
        let class = OperatorClass::find(method, name);
        let schema = class.and_then(|class| self.extension_schema(class.oid));
        schema.map_or_else(|| quote_ident(name), |schema| self.qualified(schema, name))
    }
}

/// Returns the expression that a constraint stores for a key if [`OperatorClass::check`] returns a type.
pub fn compared_as(key: &str, ty: &str) -> String {
    format!("({key})::pg_catalog.{ty}")
}

impl IndexOptions {
    /// Returns the name of the access method.
    pub fn method_name(&self) -> &str {
        self.method.as_deref().unwrap_or("btree")
    }

    /// Returns the key at a position as it was declared: the ordinal of its column if `key` is the cast of [`compared_as`], or else `key`.
    pub fn declared_key(&self, table: &TableDescriptor, at: usize, key: u16) -> u16 {
        let column = || {
            let (stored, _) = &self.expressions[usize::from(key.checked_sub(FIRST_EXPRESSION)?)];
            let id = stored.resolved.columns.values().next().copied()??;
            let ordinal = table.columns.iter().position(|column| column.id == id)?;
            let (name, _) = stored.text.strip_prefix('(')?.rsplit_once(')')?;
            let class = match self.classes.get(at) {
                Some(Some(class_name)) => OperatorClass::find(self.method_name(), class_name),
                _ => OperatorClass::default_of(self.method_name(), &table.columns[ordinal].ty),
            };
            let ty = class?.check(&table.columns[ordinal].ty).ok()??;
            (stored.text == compared_as(name, ty)
                && matches!(parse_expression(name).ok()?.kind, ExprKind::Column(_)))
            .then_some(ordinal as u16)
        };
        column().unwrap_or(key)
    }
}

impl IndexDescriptor {
    /// Returns [`IndexOptions::declared_key`] for the key at a position.
    pub fn declared_at(&self, table: &TableDescriptor, at: usize) -> u16 {
        self.options.declared_key(table, at, self.columns[at].column)
    }

    /// Returns [`IndexOptions::declared_key`] for each key.
    pub fn declared_keys(&self, table: &TableDescriptor) -> impl Iterator<Item = u16> {
        (0..self.columns.len()).map(move |at| self.declared_at(table, at))
    }

    /// Returns the expressions that were declared as keys.
    pub fn declared_expressions(
        &self,
        table: &TableDescriptor,
    ) -> impl Iterator<Item = &StoredSql> {
        let places = self.declared_keys(table).filter_map(|key| key.checked_sub(FIRST_EXPRESSION));
        places.map(|at| &self.options.expressions[usize::from(at)].0)
    }

    /// Returns the class of the key at a position. Returns `None` if its type has no class for the method.
    pub fn class(&self, table: &TableDescriptor, at: usize) -> Option<&'static OperatorClass> {
        self.class_for(self.options.method_name(), table, at)
    }

    /// As [`Self::class`], for a partition key, whose strategy decides the method.
    pub fn class_for(
        &self,
        method: &str,
        table: &TableDescriptor,
        at: usize,
    ) -> Option<&'static OperatorClass> {
        match self.options.classes.get(at) {
            Some(Some(name)) => OperatorClass::find(method, name),
            _ => OperatorClass::default_of(method, self.key_type(table, self.columns[at].column)),
        }
    }

    /// Returns the classes of its keys.
    pub fn classes(&self, table: &TableDescriptor) -> impl Iterator<Item = &'static OperatorClass> {
        (0..self.columns.len()).filter_map(move |at| self.class(table, at))
    }
}
