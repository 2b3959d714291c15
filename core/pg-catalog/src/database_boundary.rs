//! Hides the objects of other databases from the functions, casts and parameters that take an OID.
//!
//! One catalog has the objects of all databases, and a client can name any OID. Such an object counts as missing, as in PostgreSQL.

use std::borrow::Cow;

use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::types::NESTED_ARRAYS;
use shardforge_value::types::record::RELATION_ARRAYS;

/// No object has this OID.
const MISSING: u32 = FIRST_USER_OID - 1;
/// The OID of `pg_largeobject`.
const LARGE_OBJECTS: u32 = 2613;

/// Returns the database of the object with an OID. The OID of an array type may be that of its element with a mark.
pub fn database_of(catalog: &Catalog, oid: u32) -> Option<u32> {
    let element = oid & !(NESTED_ARRAYS | RELATION_ARRAYS);
    if element < FIRST_USER_OID {
        return None;
    }
    let of_relation = catalog.relation_by_oid(element).map(Relation::database);
    of_relation
        .or_else(|| Some(catalog.summary(element)?.database))
        .or_else(|| Some(catalog.type_by_oid(element)?.descriptor.database))
}

/// Whether an OID is that of an object in another database than the session's.
pub(crate) fn is_beyond(oid: u32, context: &ExecContext) -> bool {
    let database = context.catalog().ok().and_then(|catalog| database_of(&catalog, oid));
    database.is_some_and(|database| database != context.facts.database.oid)
}

/// Returns the arguments of a function, with the OID of no object in the place of each one from another database.
pub(crate) fn hidden_from<'a>(
    function: &str,
    arguments: &'a [Datum],
    context: &ExecContext,
) -> Cow<'a, [Datum]> {
    // These calls find no object of another database, and need the true number. A large object can have any OID.
    let keeps_number = matches!(
        (function, arguments),
        ("obj_description" | "pg_get_userbyid", _)
            | ("pg_describe_object", [Datum::Oid(LARGE_OBJECTS), ..])
    );
    let is_hidden = |value: &Datum| matches!(value, Datum::Oid(oid) if is_beyond(*oid, context));
    if keeps_number || !arguments.iter().any(is_hidden) {
        return arguments.into();
    }
    let shown = |value: &Datum| if is_hidden(value) { Datum::Oid(MISSING) } else { value.clone() };
    arguments.iter().map(shown).collect()
}
