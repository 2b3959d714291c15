//! The functions that may wait, by their OIDs: routines, sequences, advisory locks, pauses and maintenance.

use std::time::Duration;

use shardforge_base::error::SqlError;
use shardforge_kv::txn::advisory::AdvisoryKind;
use shardforge_pg_catalog::replication::functions::{self as slots, SlotCall};
use shardforge_sql::context::advisory::{self, AdvisoryCall};
use shardforge_sql::context::blocking;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::large_object_calls;
use shardforge_sql::context::routines::Maintenance;
use shardforge_sql::context::sequence::{self, SequenceCall};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::functions::{FunctionDef, FunctionId, cipher_convert, crypt, pgp_convert};

/// Maximum duration of `pg_sleep`.
const SLEEP_SECONDS_MAX: f64 = 86_400.0 * 365.0;
/// A worker encrypts or decrypts longer data.
const INLINE_CIPHER_BYTES_MAX: usize = 2 << 10;

/// A call for an advisory lock costs as much as so many rows.
const ADVISORY_CALL_ROWS: usize = 32;

/// What a function does that may wait.
#[derive(Clone, Copy)]
pub enum WaitingCall {
    Routine,
    Sleep,
    Crypt,
    Cipher,
    Query,
    Pgp,
    Blockers,
    CurrentOf,
    LargeObject,
    Sequence(SequenceCall),
    Advisory(AdvisoryCall),
    Slot(SlotCall),
    Maintenance(Maintenance),
}

/// Returns what the function with this OID does, or `None` if it never waits. A function here must be declared as a
/// volatile function of the session, unless it calls a routine, finds the row of a cursor or belongs to `pgcrypto`.
pub fn implementation(oid: u32) -> Option<WaitingCall> {
    let session = |shared| AdvisoryKind { shared, in_transaction: false };
    let transaction = |shared| AdvisoryKind { shared, in_transaction: true };
    Some(match oid {
        1574 => WaitingCall::Sequence(SequenceCall::Nextval),
        1575 => WaitingCall::Sequence(SequenceCall::Currval),
        1576 | 1765 => WaitingCall::Sequence(SequenceCall::Setval),
        2559 => WaitingCall::Sequence(SequenceCall::Lastval),
        4032 => WaitingCall::Sequence(SequenceCall::LastUsed),
        2561 | 3378 => WaitingCall::Blockers,
        715 | 764 | 765 | 767 | 952..=958 | 964 | 1004 | 3170..=3172 | 3457..=3460 => {
            WaitingCall::LargeObject
        }
        2626 | 3935 => WaitingCall::Sleep,
        2880 | 2886 => WaitingCall::Advisory(AdvisoryCall::Lock(session(false))),
        2881 | 2887 => WaitingCall::Advisory(AdvisoryCall::Lock(session(true))),
        2882 | 2888 => WaitingCall::Advisory(AdvisoryCall::TryLock(session(false))),
        2883 | 2889 => WaitingCall::Advisory(AdvisoryCall::TryLock(session(true))),
        2884 | 2890 => WaitingCall::Advisory(AdvisoryCall::Unlock { shared: false }),
        2885 | 2891 => WaitingCall::Advisory(AdvisoryCall::Unlock { shared: true }),
        2892 => WaitingCall::Advisory(AdvisoryCall::UnlockAll),
        3089 | 3093 => WaitingCall::Advisory(AdvisoryCall::Lock(transaction(false))),
        3090 | 3094 => WaitingCall::Advisory(AdvisoryCall::Lock(transaction(true))),
        3091 | 3095 => WaitingCall::Advisory(AdvisoryCall::TryLock(transaction(false))),
        3092 | 3096 => WaitingCall::Advisory(AdvisoryCall::TryLock(transaction(true))),
        2849 | 2852 | 3330 => WaitingCall::Slot(SlotCall::Position),
        3441 => WaitingCall::Slot(SlotCall::System),
        14605 => WaitingCall::Slot(SlotCall::Export),
        14607 => WaitingCall::Slot(SlotCall::CreateForBackup),
        14640 => WaitingCall::Slot(SlotCall::ClockHistory),
        3780 => WaitingCall::Slot(SlotCall::Drop),
        3783 | 3785 => WaitingCall::Slot(SlotCall::Read { confirms: oid == 3783 }),
        3786 => WaitingCall::Slot(SlotCall::Create),
        3878 => WaitingCall::Slot(SlotCall::Advance),
        2096 => WaitingCall::Maintenance(Maintenance::Interrupt { terminates: true }),
        2171 => WaitingCall::Maintenance(Maintenance::Interrupt { terminates: false }),
        2274 => WaitingCall::Maintenance(Maintenance::ResetCounters),
        2621 => WaitingCall::Maintenance(Maintenance::Reload),
        14600 => WaitingCall::Maintenance(Maintenance::Export),
        14601 => WaitingCall::Maintenance(Maintenance::Import),
        14602 => WaitingCall::Maintenance(Maintenance::CheckTable),
        14603 => WaitingCall::Maintenance(Maintenance::CheckReplicas),
        14604 => WaitingCall::Maintenance(Maintenance::ResetStatements),
        _ if FunctionId(oid) == FunctionId::SEQUENCE_STATE => {
            WaitingCall::Sequence(SequenceCall::State)
        }
        _ if FunctionId(oid) == FunctionId::CURRENT_OF => WaitingCall::CurrentOf,
        _ if FunctionId(oid) == FunctionId::QUERY_ROWS => WaitingCall::Query,
        _ if FunctionId(oid) == FunctionId::CRYPT => WaitingCall::Crypt,
        _ if FunctionId(oid).is_cipher() => WaitingCall::Cipher,
        _ if FunctionId(oid).is_pgp() => WaitingCall::Pgp,
        _ if FunctionId(oid).is_routine() => WaitingCall::Routine,
        _ => return None,
    })
}

impl WaitingCall {
    /// Returns the result of a call of `function`. The values that the caller holds count towards the memory of a routine.
    pub(crate) async fn call(
        self,
        function: &FunctionDef,
        mut args: Row,
        held_bytes: usize,
        context: &ExecContext,
    ) -> Result<Datum, SqlError> {
        // A stored expression is bound once for all roles. Routines and sequences check their own privileges.
        if !matches!(self, Self::Routine | Self::Sequence(_) | Self::CurrentOf) {
            let catalog = Box::pin(context.open.catalog()).await?;
            context.authorize_call(&catalog, function.oid)?;
        }
        let name = function.name;
        let routines = &context.services.routines;
        match self {
            Self::Routine => {
                let oid = args.remove(0).as_i64().and_then(|oid| oid.try_into().ok());
                context.holding(held_bytes, routines.call(oid.unwrap_or(0), args, context)).await
            }
            Self::Query => {
                context.holding(held_bytes, routines.query_rows(args[0].get()?, context)).await
            }
            Self::CurrentOf => Box::pin(crate::current_of::address(&args, context)).await,
            Self::Blockers => Box::pin(blocking::processes(&args, context)).await,
            Self::Crypt => {
                context.services.compute(move || crypt(args[0].get()?, args[1].get()?)).await
            }
            Self::Cipher if args[0].size_bytes() <= INLINE_CIPHER_BYTES_MAX => {
                context.pause_if_spent().await;
                cipher_convert(name, &args)
            }
            Self::Cipher => {
                let name = name.to_owned();
                context.services.compute(move || cipher_convert(&name, &args)).await
            }
            Self::LargeObject => Box::pin(large_object_calls::perform(name, &args, context)).await,
            Self::Pgp => {
                let mut rng = Box::new(context.services.rng.borrow_mut().fork());
                let name = name.to_owned();
                context.services.compute(move || pgp_convert(&name, &args, &mut rng)).await
            }
            Self::Slot(call) => Box::pin(slots::perform(call, &args, context)).await,
            Self::Sleep => Ok(sleep(&args, context).await),
            Self::Sequence(call) => sequence::perform(context, call, &args).await,
            Self::Advisory(call) => {
                // A leader on this node answers at once, so the statement would otherwise keep its cell.
                context.tick(ADVISORY_CALL_ROWS).await;
                Box::pin(advisory::perform(context, call, &args)).await
            }
            Self::Maintenance(call) => {
                let argument = args.into_iter().next().unwrap_or(Datum::Null);
                routines.call_maintenance(call, name, argument, context).await
            }
        }
    }
}

async fn sleep(args: &[Datum], context: &ExecContext) -> Datum {
    let seconds = match args {
        [Datum::Float8(seconds)] => *seconds,
        [Datum::Interval(time)] => time.span() as f64 / 1e6,
        _ => 0.0, // the binder has cast the argument
    };
    if 0.0 < seconds {
        context.begin_unrepeatable_wait().await;
        let clock = &context.services.clock;
        clock
            .sleep_until(clock.now().mono + Duration::from_secs_f64(seconds.min(SLEEP_SECONDS_MAX)))
            .await;
    }
    Datum::text("")
}

#[cfg(test)]
mod tests {
    use shardforge_value::functions::{self, FunctionId, Implementation};

    #[test]
    fn each_session_function_has_exactly_one_implementation() {
        for oid in 0..=functions::all().last().unwrap().oid {
            let declared = functions::by_id(FunctionId(oid)).filter(|def| {
                matches!(def.implementation, Implementation::Session | Implementation::SessionSet)
            });
            let name = shardforge_pg_catalog::implementation(oid).map(|(name, _)| name);
            if super::implementation(oid).is_some() {
                assert!(declared.is_some() && name.is_none(), "{oid}");
            } else {
                assert_eq!(name, declared.map(|def| def.name), "{oid}");
            }
        }
    }
}
