//! Descriptors of schemas, user-defined types and views.
//!
//! They are stored as rows of system tables, like those of tables (`descriptor.rs`).

use serde::{Deserialize, Serialize};

use super::descriptor::{CheckDescriptor, ColumnDescriptor, TableDescriptor};
use super::stored::StoredSql;
use super::view_settings::ViewSettings;
use shardforge_base::codec::is_default;
use shardforge_value::codec::FieldGaps;
use shardforge_value::types::DataType;
use shardforge_value::types::enums::EnumType;
pub use shardforge_value::types::record::TypeRules;

/// A schema.
///
/// Every database has the schema `public`. It needs a row only after it was changed.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaDescriptor {
    /// Its number.
    pub oid: u32,
    /// Number of its database.
    pub database: u32,
    /// Its name.
    pub name: String,
    /// The role that owns it.
    pub owner: u32,
    /// Whether it exists. Only the row of a dropped `public` contains false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exists: bool,
}

/// A user-defined type.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TypeDescriptor {
    /// Number of its database.
    pub database: u32,
    /// The role that owns it.
    pub owner: u32,
    /// Its names, numbers and labels.
    pub definition: EnumType,
    /// The kind of type. For domains and composite types, `definition` contains only numbers and names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shape: TypeShape,
    /// The rules of the fields of a composite type, as in a row type, and their collations.
    #[serde(default, skip_serializing_if = "is_default", with = "collated_rules")]
    pub field_rules: Vec<TypeRules>,
    /// The fields of a composite type that were dropped while other objects had that type.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gaps: FieldGaps,
}

/// Stores rules together with their collations, which the serialized form of [`TypeRules`] lacks.
mod collated_rules {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::TypeRules;

    pub(super) fn serialize<S: Serializer>(all: &[TypeRules], out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(all.iter().map(|rules| (rules, rules.collation)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        input: D,
    ) -> Result<Vec<TypeRules>, D::Error> {
        let pairs = Vec::<(TypeRules, Option<u32>)>::deserialize(input)?;
        Ok(pairs.into_iter().map(|(rules, collation)| TypeRules { collation, ..rules }).collect())
    }
}

/// Compares all fields, also the labels.
impl PartialEq for TypeDescriptor {
    fn eq(&self, other: &Self) -> bool {
        let names = |ty: &Self| (ty.definition.schema.clone(), ty.definition.name.clone());
        self.definition == other.definition
            && self.definition.labels == other.definition.labels
            && names(self) == names(other)
            && self.gaps == other.gaps
            && (&self.shape, &self.field_rules) == (&other.shape, &other.field_rules)
            && (self.database, self.owner) == (other.database, other.owner)
    }
}

/// A comment on an object.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommentDescriptor {
    /// The system table of the object, such as `pg_class`, by its number.
    pub class: u32,
    /// The number of the object.
    pub object: u32,
    /// For a column, its [`super::descriptor::ColumnDescriptor::id`] plus one; otherwise 0.
    pub part: u32,
    /// The text.
    pub text: String,
    /// The role that has written it, and for whose quota it counts. That role may have been dropped.
    pub author: u32,
}

/// An extension that was created in a database.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExtensionDescriptor {
    /// Its number.
    pub oid: u32,
    /// Number of its database.
    pub database: u32,
    /// Its name.
    pub name: String,
    /// Its schema.
    pub schema: String,
    /// The OIDs of the objects with DEPENDS ON EXTENSION. They may have been dropped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dependents: Vec<u32>,
    /// The OIDs of the objects that ALTER EXTENSION has added, in ascending order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub members: Vec<u32>,
}

/// A column of a view.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewField {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: DataType,
}

/// A table or view in the FROM clause of a view's query, as it was when the view was created.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewTable {
    /// The number of the table or view.
    pub oid: u32,
    /// The name that expressions use for it: its alias or its own name.
    pub name: String,
    /// Its schema, if it has no alias. Expressions may then contain `schema.table.column`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub schema: Option<String>,
    /// The columns that expressions can name: [`super::descriptor::ColumnDescriptor::id`], or the position in a view,
    /// and the name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<(u16, String)>,
}

/// A column or a whole object that a view uses.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewUse {
    /// The number of the table, view, sequence or type.
    pub oid: u32,
    /// [`super::descriptor::ColumnDescriptor::id`] of a table's column.
    #[serde(default, skip_serializing_if = "is_default")]
    pub column: Option<u16>,
}

/// A view.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewDescriptor {
    /// Its number.
    pub oid: u32,
    /// Number of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The role that owns it.
    pub owner: u32,
    /// Its columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<ViewField>,
    /// Its query.
    pub query: StoredSql,
    /// The tables of the query.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tables: Vec<ViewTable>,
    /// What the query uses, in ascending order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uses: Vec<ViewUse>,
    /// Its options, defaults and triggers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub settings: ViewSettings,
}

impl ViewDescriptor {
    /// Returns a table with the view's number, names, columns, defaults and triggers. It stores no rows.
    pub fn as_table(&self) -> TableDescriptor {
        let mut table =
            TableDescriptor::new(self.oid, self.database, &self.schema, &self.name, self.owner);
        for (column, id) in self.columns.iter().zip(0..) {
            let default = self.settings.defaults.get(&table.columns.len()).cloned();
            table.columns.push(ColumnDescriptor {
                default,
                ..ColumnDescriptor::new(id, &column.name, column.ty.clone())
            });
        }
        for (at, column) in table.columns.iter_mut().enumerate() {
            column.tuning.collation = self.settings.collations.get(&at).copied();
        }
        table.triggers.clone_from(&self.settings.triggers);
        table
    }

    /// Returns the role that needs the privileges for its query. `None` stands for the current role.
    pub fn reader(&self) -> Option<u32> {
        (!self.settings.is_on("security_invoker")).then_some(self.owner)
    }
}

/// The kinds of user-defined types.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum TypeShape {
    /// An enumerated type.
    #[default]
    Enum,
    /// A domain. Values have its base type.
    Domain(DomainDefinition),
    /// A composite type, with its fields.
    Composite(Vec<(String, DataType)>),
    /// A range type or a multirange type.
    Range(RangeDefinition),
}

/// A range type or a multirange type. They are created and dropped as a pair.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RangeDefinition {
    /// The type of the bounds.
    pub bound: DataType,
    /// The OID of their domain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub domain: Option<u32>,
    /// Whether it is the multirange type.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_multirange: bool,
    /// The OID of the other type of the pair.
    pub partner: u32,
    /// The OID of a collation with the order of bytes, or 0.
    pub collation: u32,
    /// The OID of SUBTYPE_DIFF, or 0. It is only shown.
    pub difference: u32,
}

/// A domain.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DomainDefinition {
    /// The base type.
    pub base: DataType,
    /// The precision of the base type, or the domain that this one restricts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rules: TypeRules,
    /// `NOT NULL`
    #[serde(default, skip_serializing_if = "is_default")]
    pub not_null: bool,
    /// The OID of its collation, unless it is the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub collation: Option<u32>,
    /// Its default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub default: Option<StoredSql>,
    /// Conditions on the column `value`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checks: Vec<CheckDescriptor>,
}

impl DomainDefinition {
    /// Returns a table whose only column is the `value` of the domain's conditions. As in PostgreSQL, that has the collation of the base type.
    pub fn table_for(name: &str, base: &DataType, collation: Option<u32>) -> TableDescriptor {
        let mut columns = vec![ColumnDescriptor::new(0, "value", base.clone())];
        columns[0].tuning.collation = collation;
        TableDescriptor { columns, ..TableDescriptor::new(0, 0, "", name, 0) }
    }
}

/// The definition of a materialized view.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MaterializedView {
    /// Its query.
    pub view: ViewDescriptor,
    /// False after `WITH NO DATA`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_populated: bool,
}

impl CommentDescriptor {
    /// The first schema `public` has this OID in all databases. So the part of its comment is the OID of the database.
    pub const PUBLIC: u32 = 2200;
}

/// The value that a setting has when a session begins.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DefaultSetting {
    /// OID of the role, 0 for all, [`Self::SYSTEM`] or [`Self::CLUSTER`].
    pub role: u32,
    /// OID of the database, or 0 for all.
    pub database: u32,
    /// The setting.
    pub name: String,
    /// Its value.
    pub value: String,
}

impl DefaultSetting {
    /// Stands for the role in a value of ALTER SYSTEM. No role has this OID.
    pub const SYSTEM: u32 = 1;
    /// Stands for the role in a default that the cluster has got at its creation. No statement changes it.
    pub const CLUSTER: u32 = 2;

    /// Returns the row that makes READ COMMITTED the default of a cluster. Without it the default is SERIALIZABLE.
    pub fn read_committed() -> Self {
        let name = "default_transaction_isolation".into();
        let value = "read committed".into();
        Self { role: Self::CLUSTER, database: 0, name, value }
    }

    /// Whether ALTER SYSTEM has set it.
    pub fn is_of_system(&self) -> bool {
        self.role == Self::SYSTEM
    }
}

/// The sources of a table of CREATE TABLE AS or SELECT INTO. They may have been dropped since.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableLineage {
    /// The OID of the table.
    pub table: u32,
    /// The OID of each relation that its query names, with 0 and with the `attnum` of each named column.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sources: Vec<(u32, i16)>,
}
