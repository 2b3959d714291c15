//! The functions of advisory locks: `pg_advisory_lock` and its variants.
//!
//! # Source
//!
//! PostgreSQL 15: `lockfuncs.c`, and the manual's page on explicit locking.

use crate::context::advisory::AdvisoryCall;
use crate::context::execution::{ExecContext, Need};
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_kv::replica::advisory::ADVISORY_PREFIX;
use shardforge_kv::txn::advisory::AdvisoryKind;
use shardforge_value::datum::Datum;

/// Returns the lock's key: the database, then one number or two.
fn key_of(database: u32, args: &[Datum]) -> Key {
    let mut key = [ADVISORY_PREFIX, &database.to_be_bytes()].concat();
    for arg in args {
        match arg {
            Datum::Int4(number) => key.extend(number.to_be_bytes()),
            other => key.extend(other.as_i64().unwrap_or_default().to_be_bytes()),
        }
    }
    key.push(u8::try_from(args.len()).unwrap_or(u8::MAX));
    key.into()
}

/// Returns the call that a function name stands for. Returns `None` for other functions.
fn parse(context: &ExecContext, name: &str, args: &[Datum]) -> Option<AdvisoryCall> {
    let (is_try, name) = match name.strip_prefix("pg_try_advisory_") {
        Some(rest) => (true, rest),
        None => (false, name.strip_prefix("pg_advisory_")?),
    };
    let (in_transaction, name) = match name.strip_prefix("xact_") {
        Some(rest) => (true, rest),
        None => (false, name),
    };
    let key = key_of(context.facts.database.oid, args);
    let lock = |shared| {
        let kind = AdvisoryKind { shared, in_transaction };
        AdvisoryCall::Lock { key: key.clone(), kind, is_try }
    };
    Some(match name {
        "lock" => lock(false),
        "lock_shared" => lock(true),
        "unlock" => AdvisoryCall::Unlock { key, shared: false },
        "unlock_shared" => AdvisoryCall::Unlock { key, shared: true },
        "unlock_all" => AdvisoryCall::UnlockAll,
        _ => return None,
    })
}

/// Calls a function of advisory locks.
pub(super) fn call(context: &ExecContext, name: &str, args: &[Datum]) -> Result<Datum, SqlError> {
    let Some(call) = parse(context, name, args) else {
        return Err(SqlError::unsupported(format!("function {name}")));
    };
    let returns_nothing = match &call {
        AdvisoryCall::Lock { is_try, .. } => !is_try,
        AdvisoryCall::Unlock { .. } => false,
        AdvisoryCall::UnlockAll => true,
    };
    match context.take_met() {
        Some(_) if returns_nothing => Ok(Datum::text("")),
        Some(result) => Ok(Datum::Bool(result)),
        None => Err(context.ask(Need::Advisory(call))),
    }
}
