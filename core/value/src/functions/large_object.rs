//! Functions of large objects. The crate `sql` implements them.

use super::registry::Implementation;

declarations! {
    #[sql(953 lo_close(INT4) -> INT4, Volatile)]
    #[sql(957 lo_creat(INT4) -> OID, Volatile)]
    #[sql(715 lo_create(OID) -> OID, Volatile)]
    #[sql(765 lo_export(OID, TEXT) -> INT4, Volatile)]
    #[sql(3457 lo_from_bytea(OID, BYTEA) -> OID, Volatile)]
    #[sql(3458 lo_get(OID) -> BYTEA, Volatile)]
    #[sql(3459 lo_get(OID, INT8, INT4) -> BYTEA, Volatile)]
    #[sql(764 lo_import(TEXT) -> OID, Volatile)]
    #[sql(767 lo_import(TEXT, OID) -> OID, Volatile)]
    #[sql(956 lo_lseek(INT4, INT4, INT4) -> INT4, Volatile)]
    #[sql(3170 lo_lseek64(INT4, INT8, INT4) -> INT8, Volatile)]
    #[sql(952 lo_open(OID, INT4) -> INT4, Volatile)]
    #[sql(3460 lo_put(OID, INT8, BYTEA) -> VOID, Volatile)]
    #[sql(958 lo_tell(INT4) -> INT4, Volatile)]
    #[sql(3171 lo_tell64(INT4) -> INT8, Volatile)]
    #[sql(1004 lo_truncate(INT4, INT4) -> INT4, Volatile)]
    #[sql(3172 lo_truncate64(INT4, INT8) -> INT4, Volatile)]
    #[sql(964 lo_unlink(OID) -> INT4, Volatile)]
    #[sql(954 loread(INT4, INT4) -> BYTEA, Volatile)]
    #[sql(955 lowrite(INT4, BYTEA) -> INT4, Volatile)]
    => Implementation::Session;
}
