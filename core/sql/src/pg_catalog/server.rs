//! Functions for the server, the session and its transaction.

use shardforge_value::datum::Datum;
use shardforge_value::functions::{FunctionDef, transaction_datum};
use shardforge_value::types::DataType;

use super::functions::Outcome;
use crate::context::SERVER_VERSION;
use crate::context::execution::ExecContext;
use crate::context::transaction::write_without_majority;

/// The names of PostgreSQL's encodings, in the order of their numbers.
const ENCODINGS: &str = "SQL_ASCII EUC_JP EUC_CN EUC_KR EUC_TW EUC_JIS_2004 UTF8 MULE_INTERNAL LATIN1 LATIN2 LATIN3 LATIN4 \
    LATIN5 LATIN6 LATIN7 LATIN8 LATIN9 LATIN10 WIN1256 WIN1258 WIN866 WIN874 KOI8R WIN1251 WIN1252 \
    ISO_8859_5 ISO_8859_6 ISO_8859_7 ISO_8859_8 WIN1250 WIN1253 WIN1254 WIN1255 WIN1257 KOI8U SJIS BIG5 \
    GBK UHC GB18030 JOHAB SHIFT_JIS_2004";

pub(super) fn version(_: &ExecContext) -> Outcome {
    // As in PostgreSQL, the text names the platform.
    let platform =
        if cfg!(all(target_os = "linux", target_env = "gnu")) { " on linux-gnu" } else { "" };
    Ok(Datum::text(&format!("PostgreSQL {SERVER_VERSION}{platform}, compatible")))
}

pub(super) fn start_time(context: &ExecContext) -> Outcome {
    Ok(super::counters::moment(Some(context.services.started)))
}

/// Every node accepts writes, and no node compiles queries.
pub(super) fn never(_: &ExecContext) -> Outcome {
    Ok(Datum::Bool(false))
}

pub(super) fn encoding_name(_: &ExecContext, number: i64) -> Outcome {
    let name = usize::try_from(number).ok().and_then(|at| ENCODINGS.split(' ').nth(at));
    Ok(Datum::text(name.unwrap_or_default()))
}

pub(super) fn encoding_number(_: &ExecContext, name: &str) -> Outcome {
    let plain = |name: &str| name.replace(['-', '_'], "").to_ascii_uppercase();
    let found = ENCODINGS.split(' ').position(|known| plain(known) == plain(name));
    Ok(Datum::Int4(found.map_or(-1, |at| at as i32)))
}

pub(super) fn trigger_depth(context: &ExecContext) -> Outcome {
    Ok(Datum::Int4(context.nesting.triggers as i32))
}

/// Returns the number of the transaction. Without `assigns` it is null until the transaction has written or has got one.
pub(super) fn transaction_number(
    context: &ExecContext,
    assigns: bool,
    function: &FunctionDef,
) -> Outcome {
    let number = &context.open.volatile.number;
    if number.get().is_none() && (assigns || context.open.txn.has_writes()) {
        number.set(Some(context.services.next_transaction_number()));
    }
    Ok(number.get().map_or(Datum::Null, |own| transaction_datum(own, function.returns)))
}

pub(super) fn export_snapshot(context: &ExecContext) -> Outcome {
    Ok(Datum::text(&format!("{:016X}", context.open.txn.read_timestamp().0)))
}

pub(super) fn listening_channels(context: &ExecContext) -> Outcome {
    let channels = context.facts.listener.channels();
    Ok(Datum::array(DataType::Text, channels.iter().map(|name| Datum::text(name)).collect()))
}

pub(super) fn notify(
    context: &ExecContext,
    channel: Option<&str>,
    payload: Option<&str>,
) -> Outcome {
    if context.services.source.lacks_majority() {
        return Err(write_without_majority("pg_notify"));
    }
    let (channel, payload) = (channel.unwrap_or_default(), payload.unwrap_or_default());
    context.open.notifications().borrow_mut().notify(channel, payload)?;
    Ok(Datum::text(""))
}
