//! The functions that call user-defined routines and check domains. The crate `sql` implements them.

use super::registry::Implementation;

declarations! {
    #[sql(9204 domain(OID, ANYELEMENT) -> ANYELEMENT, Immutable, lax, internal)]
    #[sql(9343 query_rows(TEXT) -> ANY, Volatile, internal)]
    #[sql(9200 routine(OID) -> ANY, Immutable, lax, internal)]
    #[sql(9201 routine(OID) -> ANY, Stable, lax, internal)]
    #[sql(9202 routine(OID) -> ANY, Volatile, lax, internal)]
    => Implementation::Session;
}
