//! Descriptors of functions, procedures and triggers.

use super::defined::DeclaredType;
use super::objects::TypeRules;
use super::routine_form::RoutineForm;
use super::snapshot::Catalog;
use super::stored::{Resolutions, StoredSql};
use super::system_table::{Descriptor, SystemTable};
use shardforge_base::codec::is_default;
use shardforge_base::format;
use shardforge_base::format::Format;
use shardforge_base::key::Key;
use shardforge_parser::ast::{ParameterMode, RoutineOptions, TriggerClauses, TriggerKind};
use shardforge_value::functions::{self, FunctionId};
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::oid;
use std::sync::Arc;

/// The OID of the language PL/pgSQL.
pub const PLPGSQL: u32 = 13_546;

/// A parameter of a routine.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutineParameter {
    /// Its direction.
    pub mode: ParameterMode,
    /// Its name, or empty.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// Its default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub default: Option<StoredSql>,
    /// The OID of the domain, if `ty` is its base type.
    #[serde(default, skip_serializing_if = "is_default")]
    pub domain: Option<u32>,
}

impl RoutineParameter {
    /// Returns the OID of its domain, or else of its type.
    pub fn declared_oid(&self) -> u32 {
        self.domain.unwrap_or_else(|| self.ty.oid())
    }

    /// Returns its type with its domain.
    pub fn declared_type(&self) -> DeclaredType {
        DeclaredType { ty: self.ty.clone(), domain: self.domain }
    }

    /// Returns the type of each argument for a VARIADIC parameter. `None` for other parameters, and if it is no array.
    pub fn variadic_element(&self) -> Option<DataType> {
        match self.ty.oid() {
            _ if self.mode != ParameterMode::Variadic => None,
            oid::ANYARRAY => Some(DataType::AnyElement),
            oid::ANYCOMPATIBLEARRAY => DataType::from_oid(oid::ANYCOMPATIBLE, -1),
            _ => self.ty.element(),
        }
    }
}

/// A function, procedure or aggregate.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutineDescriptor {
    /// Its number.
    pub oid: u32,
    /// OID of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// OID of its owner.
    pub owner: u32,
    /// All parameters.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parameters: Vec<RoutineParameter>,
    /// The type of the result, or of its rows. `record` if it consists of output parameters.
    pub returns: DataType,
    /// The OID of the domain, if `returns` is its base type.
    #[serde(default, skip_serializing_if = "is_default")]
    pub domain: Option<u32>,
    /// Its code and other properties.
    pub options: RoutineOptions,
    /// The meaning of the names in a body that is no string.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resolved: Option<Box<Resolutions>>,
    /// What it is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub form: RoutineForm,
}

impl RoutineDescriptor {
    /// Returns the input parameters.
    pub fn inputs(&self) -> impl Iterator<Item = &RoutineParameter> {
        self.parameters.iter().filter(|parameter| parameter.mode.is_input())
    }

    /// Returns the base types of the input parameters.
    pub fn signature(&self) -> impl Iterator<Item = &DataType> {
        self.inputs().map(|parameter| &parameter.ty)
    }

    /// Returns the OIDs of their declared types, which distinguish routines of the same name.
    pub fn declared_oids(&self) -> impl Iterator<Item = u32> {
        self.inputs().map(RoutineParameter::declared_oid)
    }

    /// Returns the number of input parameters with a domain.
    pub fn count_domains(&self) -> usize {
        self.inputs().filter(|parameter| parameter.domain.is_some()).count()
    }

    /// Whether two routines of a database have the same schema, name and declared types.
    pub fn is_named_like(&self, other: &Self) -> bool {
        self.name == other.name
            && self.schema == other.schema
            && self.declared_oids().eq(other.declared_oids())
    }

    /// Whether a call has an argument for a parameter. CALL has one for output parameters too.
    pub fn takes(&self, parameter: &RoutineParameter) -> bool {
        self.options.is_procedure || parameter.mode.is_input()
    }

    /// Returns the type of the result with its fields.
    pub fn result(&self) -> DataType {
        let outputs = self.parameters.iter().filter(|parameter| parameter.mode.is_output());
        let field = |(output, number): (&RoutineParameter, u32)| {
            (
                if output.name.is_empty() {
                    format!("column{number}")
                } else {
                    output.name.clone()
                },
                output.ty.clone(),
            )
        };
        let fields: Vec<_> = outputs.clone().zip(1..).map(field).collect();
        if self.returns == DataType::Record && !fields.is_empty() {
            let rules = TypeRules::of_fields(
                outputs.map(|parameter| TypeRules::of_domain(parameter.domain)),
            );
            DataType::Row(Arc::new(RowType { rules, ..RowType::new(fields) }))
        } else {
            self.returns.clone()
        }
    }

    /// Returns the body if it is `RETURN …` or `BEGIN ATOMIC … END`.
    pub fn standard_body(&self) -> Option<StoredSql> {
        self.resolved
            .clone()
            .map(|resolved| StoredSql { text: self.options.body.clone(), resolved })
    }

    /// Returns the word for it in statements.
    pub fn kind(&self) -> &'static str {
        match self.form {
            RoutineForm::Code if self.options.is_procedure => "procedure",
            RoutineForm::Code | RoutineForm::Constructor => "function",
            RoutineForm::Aggregate(..) => "aggregate",
        }
    }
}

impl Descriptor for RoutineDescriptor {
    const TABLE: SystemTable = SystemTable::Routines;
    const FORMAT: Format = format::ROUTINE;
    crate::named_codec!();

    fn key(&self) -> Key {
        let types = Vec::from_iter(self.inputs().map(|input| input.declared_type().key()));
        Self::TABLE.key_in(self.database, &[&self.schema, &self.name, &types.join(",")])
    }
}

/// A trigger. It is part of its table's descriptor.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TriggerDescriptor {
    /// Its number.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Timing, level and events.
    pub kind: TriggerKind,
    /// Ids of the columns of `UPDATE OF`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<u16>,
    /// The condition in `WHEN`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub condition: Option<StoredSql>,
    /// Ids of the columns that the trigger names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uses: Vec<u16>,
    /// OID of the function.
    pub function: u32,
    /// The values of `TG_ARGV`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub arguments: Vec<String>,
    /// Whether it fires.
    #[serde(default, skip_serializing_if = "is_default")]
    pub enabled: bool,
    /// Its further clauses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clauses: TriggerClauses,
}

impl TriggerDescriptor {
    /// Returns its letter in `pg_trigger.tgenabled`.
    pub fn mode(&self) -> char {
        if self.enabled { self.clauses.mode.unwrap_or('O') } else { 'D' }
    }
}

/// The OIDs and names of the built-in trigger functions.
pub const TRIGGER_FUNCTIONS: [(u32, &str); 3] = [
    (1291, "suppress_redundant_updates_trigger"),
    (3752, "tsvector_update_trigger"),
    (3753, "tsvector_update_trigger_column"),
];

/// Returns the name of the variable that contains the rows of a transition table. No text can contain this name.
pub fn transition_variable(table: &str) -> String {
    format!("\0{table}")
}

impl Catalog {
    /// Whether a routine or a built-in function returns null for a null argument.
    pub fn is_strict(&self, oid: u32) -> bool {
        let built_in = || functions::by_id(FunctionId(oid)).is_some_and(|def| def.strict);
        self.routine(oid).map_or_else(built_in, |routine| routine.options.strict)
    }
}
