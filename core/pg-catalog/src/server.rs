//! Functions for the server, the session and its transaction.

use shardforge_value::datum::Datum;
use shardforge_value::functions::{FunctionDef, transaction_datum};
use shardforge_value::types::DataType;

use crate::functions::Outcome;
use shardforge_sql::context::SERVER_VERSION;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::transaction::write_without_majority;

pub(crate) fn version(_: &ExecContext) -> Outcome {
    // As in PostgreSQL, the text names the platform.
    let platform =
        if cfg!(all(target_os = "linux", target_env = "gnu")) { " on linux-gnu" } else { "" };
    Ok(Datum::text(&format!("PostgreSQL {SERVER_VERSION}{platform}, compatible")))
}

pub(crate) fn start_time(context: &ExecContext) -> Outcome {
    Ok(super::counters::moment(Some(context.services.common.started)))
}

/// Every node accepts writes, and no node compiles queries.
pub(crate) fn never(_: &ExecContext) -> Outcome {
    Ok(Datum::Bool(false))
}

pub(crate) fn trigger_depth(context: &ExecContext) -> Outcome {
    Ok(Datum::Int4(context.nesting.triggers as i32))
}

/// Returns the number of the transaction. Without `assigns` it is null until the transaction has written or has got one.
pub(crate) fn transaction_number(
    context: &ExecContext,
    assigns: bool,
    function: &FunctionDef,
) -> Outcome {
    let number = &context.open.volatile.number;
    if number.get().is_none() && (assigns || context.open.txn.has_writes()) {
        number.set(Some(context.services.next_transaction_number()));
    }
    Ok(number.get().map_or(Datum::Null, |number| transaction_datum(number, function.returns)))
}

pub(crate) fn export_snapshot(context: &ExecContext) -> Outcome {
    Ok(Datum::text(&format!("{:016X}", context.open.txn.read_timestamp().0)))
}

pub(crate) fn listening_channels(context: &ExecContext) -> Outcome {
    let channels = context.facts.listener.channels();
    Ok(Datum::array(DataType::Text, channels.iter().map(|name| Datum::text(name)).collect()))
}

/// Returns how full the fullest queue of a listener at this node is.
pub(crate) fn queue_usage(context: &ExecContext) -> Outcome {
    let sessions = context.services.common.sessions.lock();
    let queues = sessions.by_process.values().filter_map(|session| session.queue_usage.as_ref());
    Ok(Datum::Float8(queues.map(|usage| usage.fraction()).fold(0.0, f64::max)))
}

pub(crate) fn notify(
    context: &ExecContext,
    channel: Option<&str>,
    payload: Option<&str>,
) -> Outcome {
    if context.services.source.lacks_majority() {
        return Err(write_without_majority("pg_notify"));
    }
    let channel = channel.unwrap_or_default();
    let payload = payload.unwrap_or_default();
    context.open.notifications().borrow_mut().notify(channel, payload)?;
    Ok(Datum::text(""))
}
