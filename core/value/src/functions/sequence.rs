//! Functions of sequences. The crate `sql` implements them.

use super::registry::Implementation;

declarations! {
    #[sql(9205 sequence(OID) -> RECORD, Volatile, internal)]
    #[sql(1575 currval(REGCLASS) -> INT8, Volatile)]
    #[sql(2559 lastval() -> INT8, Volatile)]
    #[sql(1574 nextval(REGCLASS) -> INT8, Volatile)]
    #[sql(4032 pg_sequence_last_value(REGCLASS) -> INT8, Volatile)]
    #[sql(1576 setval(REGCLASS, INT8) -> INT8, Volatile)]
    #[sql(1765 setval(REGCLASS, INT8, BOOL) -> INT8, Volatile)]
    => Implementation::Session;
}
