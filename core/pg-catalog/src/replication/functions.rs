//! The SQL functions of replication slots. As in PostgreSQL, a rollback does not undo them.

use super::creation;
use super::slots::{self, SlotHold};
use super::stream::ChangeStream;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::map::stable_hash;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::services::Services;
use shardforge_sql::store::history;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::position;
use shardforge_value::types::type_table::oid::PG_LSN;

/// A function of replication slots.
#[derive(Clone, Copy)]
pub enum SlotCall {
    Position,
    Create,
    CreateForBackup,
    Export,
    System,
    ClockHistory,
    Drop,
    Advance,
    Read { confirms: bool },
}

/// Returns a position as a `pg_lsn`.
pub fn lsn(at: Timestamp) -> Datum {
    position::datum(PG_LSN, at.0)
}

fn timestamp(lsn: &Datum) -> Result<Timestamp, SqlError> {
    Ok(Timestamp(position::of(lsn.get()?)))
}

/// Returns the result of a call. Rows are returned as one array of their values.
pub async fn perform(
    call: SlotCall,
    args: &[Datum],
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    context.begin_unrepeatable_wait().await;
    if !matches!(
        call,
        SlotCall::Position
            | SlotCall::System
            | SlotCall::ClockHistory
            | SlotCall::Export
            | SlotCall::Read { confirms: false }
    ) {
        context.facts.objects.cursor_uses.update(|count| count + 1);
    }
    let name = args.first().and_then(Datum::as_str).unwrap_or_default();
    let values = match call {
        SlotCall::Position if context.open.txn.is_stale() => {
            return Ok(lsn(context.open.txn.read_timestamp()));
        }
        SlotCall::Position => {
            return Ok(lsn(slots::begin(&context.services).await?.read_timestamp()));
        }
        SlotCall::Export => return export(timestamp(&args[0])?, args[1].get()?, context).await,
        SlotCall::ClockHistory => return clock_history(context).await,
        SlotCall::System => vec![
            Datum::Null,
            Datum::Null,
            Datum::Int8(system_identifier(&context.services).into()),
            Datum::Null,
        ],
        SlotCall::CreateForBackup => {
            vec![Datum::text(name), lsn(creation::create_for_backup(context, name).await?)]
        }
        SlotCall::Drop => {
            return creation::remove(context, name, false).await.map(|()| Datum::text(""));
        }
        SlotCall::Create if args[3].get()? => return Err(creation::two_phase()),
        SlotCall::Create => {
            let snapshot =
                creation::create(context, [name, args[1].get()?], args[2].get()?).await?;
            vec![Datum::text(name), lsn(snapshot.read_timestamp())]
        }
        SlotCall::Advance => {
            let hold = SlotHold::acquire(context, "advance", name, false).await?;
            let to = timestamp(&args[1])?;
            let reached = hold.confirm(to).await?;
            hold.release(false).await?;
            if to < reached {
                return Err(SqlError::new(
                    sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "cannot move a replication slot backwards",
                ));
            }
            vec![Datum::text(name), lsn(reached)]
        }
        SlotCall::Read { confirms } => read(name, args, confirms, context).await?,
    };
    Ok(Datum::array(DataType::Unknown, values))
}

/// Returns a number that differs between clusters.
pub fn system_identifier(services: &Services) -> u32 {
    stable_hash(&(services.config.cluster.0 as u64).to_be_bytes()) as u32
}

/// Returns the clock history as text. A stale transaction gets null if the system shard does not answer soon.
async fn clock_history(context: &ExecContext) -> Result<Datum, SqlError> {
    let request = context.services.source.clock_history();
    let history = if context.open.txn.is_stale() {
        context
            .services
            .clock
            .timeout(knob::attempt_timeout(), request)
            .await
            .ok()
            .and_then(Result::ok)
    } else {
        Some(request.await?)
    };
    Ok(history.map_or(Datum::Null, |history| Datum::text(history.to_text().as_str())))
}

async fn export(after: Timestamp, last: &[u8], context: &ExecContext) -> Result<Datum, SqlError> {
    context.authorize_built_in("shardforge_export_changes")?;
    let services = &context.services;
    let block = history::export(
        &services.source,
        &context.open.txn,
        &context.catalog()?.of_snapshot(),
        after,
        last,
    )
    .await?;
    if block.is_empty() {
        return Ok(Datum::Null);
    }
    context.audit(
        "backup",
        AuditRecord { detail: "one block of changes".to_owned(), ..AuditRecord::default() },
    );
    Ok(Datum::Bytea(block.0.into()))
}

async fn read(
    slot: &str,
    args: &[Datum],
    confirms: bool,
    context: &ExecContext,
) -> Result<Vec<Datum>, SqlError> {
    // The options are pairs of a name and a value, passed as one array or as separate arguments.
    let words = match &args[3..] {
        [Datum::Array(all)] => &all.items[..],
        all => all,
    };
    let option = |pair: &[Datum]| {
        Some((pair[0].as_str()?.to_owned(), Some(pair.get(1)?.as_str()?.to_owned())))
    };
    let options = words.chunks(2).map(option).collect::<Option<_>>();
    let options = options.ok_or_else(|| {
        SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "options must be pairs of a name and a value",
        )
    })?;
    let mut stream = ChangeStream::open(context, slot, Timestamp::ZERO, &options).await?;

    // The caller can limit the position and the number of rows.
    let now = slots::begin(&context.services).await?.read_timestamp();
    let up_to = if args[1].is_null() { now } else { timestamp(&args[1])?.min(now) };
    let rows_max =
        args[2].as_i64().filter(|count| 0 < *count).map_or(usize::MAX, |count| count as usize);
    let mut messages = Vec::new();
    let mut has_more = true;
    let before = context.memory_bytes();

    // Read whole transactions, even beyond the limit of rows.
    while (messages.len() < rows_max || stream.is_in_transaction())
        && (has_more || !stream.needs_fetch())
    {
        if stream.needs_fetch() {
            has_more = stream.fetch(context.facts.database.oid, up_to).await?;
        }
        let first = messages.len();
        stream.step(context, &mut messages).await?;
        // All messages of one step get the position of its last one.
        let position = messages.last().map(|last| last.position).unwrap_or_default();
        for message in &mut messages[first..] {
            message.position = position;
            context.charge(message.bytes.len() + 256)?;
        }
    }

    // Advance the slot, unless the call only peeks.
    if confirms {
        stream.hold.confirm(stream.resolved()).await?;
    }
    // An error now would lose the confirmed changes.
    let _ = stream.hold.release(false).await;
    context.release_to(before);
    Ok(messages
        .into_iter()
        .flat_map(|message| {
            [
                lsn(message.position),
                Datum::Oid(message.transaction),
                Datum::Bytea(message.bytes.to_vec().into()),
            ]
        })
        .collect())
}
