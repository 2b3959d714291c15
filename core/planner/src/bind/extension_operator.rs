//! The schema of an extension's operators, in statements and in printed definitions.
//!
//! These operators are built in, and exist whatever the search path is. In PostgreSQL they belong to the schema of their
//! extension. A dump names that schema, because a restore would otherwise compare `citext` as `text`.

use super::binder::Binder;
use super::deparse::Spelling;
use super::operator::{comparison, pattern_flags};
use crate::catalog::lookup::extension_of;
use crate::catalog::operator::OperatorDescriptor;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::identifier::quote_ident;
use shardforge_value::functions::{self, FunctionDef};
use shardforge_value::types::type_table::oid;

/// Returns the extension that has a function. One function is in `pg_catalog` too.
pub(super) fn extension_with(function: &FunctionDef) -> Option<&'static str> {
    extension_of(function.oid).or((function.name == "gen_random_uuid").then_some("pgcrypto"))
}

fn is_member_with(function: &FunctionDef, extension: &str, types: &[u32]) -> bool {
    extension_with(function) == Some(extension) && function.args == types
}

/// Whether an extension has a function with the name and the argument types of a routine.
pub fn repeats_function(routine: &RoutineDescriptor, extension: &str) -> bool {
    let types = Vec::from_iter(routine.declared_oids());
    functions::candidates(&routine.name).iter().any(|def| is_member_with(def, extension, &types))
}

/// Whether an extension has an operator with the name and the operand types of that of a user.
pub fn repeats_operator(operator: &OperatorDescriptor, extension: &str) -> bool {
    let name = operator.name.as_str();
    let types = Vec::from_iter(operator.declared_oids());
    // Comparisons and patterns have no overloads.
    let is_special = match types[..] {
        [oid::CITEXT, oid::CITEXT | oid::TEXT] if pattern_flags(name).is_some() => true,
        [left, right] => left == right && comparison(name).is_some(),
        _ => false,
    };
    is_special && extension_of(types[0]) == Some(extension)
        || functions::operators(name)
            .iter()
            .any(|def| is_member_with(def.function, extension, &types))
}

impl Binder<'_> {
    /// Removes the schema from the name of an operator, if an extension is in it. That schema may have changed since a definition.
    pub(super) fn without_extension_schema<'o>(&self, op: &'o str) -> &'o str {
        let (Some((schema, symbol)), Some(scope)) = (op.rsplit_once('.'), self.names.scope())
        else {
            return op;
        };
        let has_extension =
            scope.catalog.extensions(scope.database).any(|extension| extension.schema == schema);
        if has_extension || self.resolver.is_stored() && schema != "pg_catalog" {
            symbol
        } else {
            op
        }
    }
}

impl Spelling<'_> {
    /// Returns `OPERATOR(schema.name)` if one of some functions or types belongs to an extension outside of the search path.
    pub fn extension_operator(
        self,
        name: &str,
        oids: impl IntoIterator<Item = u32>,
    ) -> Option<String> {
        let schema = oids.into_iter().find_map(|oid| self.scope.hidden_extension(oid))?;
        Some(format!("OPERATOR({}.{name})", quote_ident(schema)))
    }
}
