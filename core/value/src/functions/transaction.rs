//! Functions of the numbers of transactions and of snapshots. The older ones use `bigint` in the place of `xid8`.

use super::registry::{FunctionDef, Implementation, Outcome, SetOutcome};
use super::series::column;
use crate::datum::Datum;
use crate::types::compound::{Compound, position, snapshot};
use crate::types::type_table::oid;

/// Converts the number of a transaction to the type that a function returns.
pub fn transaction_datum(number: i64, returns: u32) -> Datum {
    if returns == oid::XID8 {
        position::datum(oid::XID8, number.cast_unsigned())
    } else {
        Datum::Int8(number)
    }
}

functions!(
    #[sql(2945 txid_snapshot_xmin(TXID_SNAPSHOT) -> INT8, Immutable)]
    #[sql(5062 pg_snapshot_xmin(PG_SNAPSHOT) -> XID8, Immutable)]
    fn low(value: &Compound, function: &FunctionDef) -> Outcome {
        Ok(transaction_datum(snapshot::numbers(value).next().unwrap_or(0), function.returns))
    }

    #[sql(2946 txid_snapshot_xmax(TXID_SNAPSHOT) -> INT8, Immutable)]
    #[sql(5063 pg_snapshot_xmax(PG_SNAPSHOT) -> XID8, Immutable)]
    fn high(value: &Compound, function: &FunctionDef) -> Outcome {
        Ok(transaction_datum(snapshot::numbers(value).nth(1).unwrap_or(0), function.returns))
    }

    #[sql(2947 txid_snapshot_xip(TXID_SNAPSHOT) -> INT8, Immutable)]
    #[sql(5064 pg_snapshot_xip(PG_SNAPSHOT) -> XID8, Immutable)]
    fn running(value: &Compound, function: &FunctionDef) -> SetOutcome {
        let all = Vec::from_iter(snapshot::numbers(value).skip(2));
        let returns = function.returns;
        column(all.into_iter().map(move |number| transaction_datum(number, returns)))
    }

    #[sql(2948 txid_visible_in_snapshot(INT8, TXID_SNAPSHOT) -> BOOL, Immutable)]
    #[sql(5065 pg_visible_in_snapshot(XID8, PG_SNAPSHOT) -> BOOL, Immutable)]
    fn is_visible(number: &Datum, value: &Compound) -> Outcome {
        let number = match number {
            Datum::Compound(xid) => position::of(xid),
            other => other.get::<i64>()?.cast_unsigned(),
        };
        // The numbers are `xmin`, `xmax`, and then the running transactions.
        let mut all = snapshot::numbers(value).map(i64::cast_unsigned);
        Ok(Datum::Bool(
            Some(number) < all.nth(1) && all.all(|running_number| running_number != number),
        ))
    }

    #[sql(5096 xid8cmp(XID8, XID8) -> INT4, Immutable)]
    fn compare(left: &Compound, right: &Compound) -> Outcome {
        Ok(Datum::Int4(position::of(left).cmp(&position::of(right)) as i32))
    }
);

declarations! {
    #[sql(5061 pg_current_snapshot() -> PG_SNAPSHOT, Stable)]
    #[sql(5059 pg_current_xact_id() -> XID8, Stable)]
    #[sql(5060 pg_current_xact_id_if_assigned() -> XID8, Stable)]
    #[sql(5066 pg_xact_status(XID8) -> TEXT, Volatile)]
    #[sql(2944 txid_current_snapshot() -> TXID_SNAPSHOT, Stable)]
    #[sql(3360 txid_status(INT8) -> TEXT, Volatile)]
    => Implementation::Session;
}
