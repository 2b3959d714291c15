//! The SQL functions of large objects. See PostgreSQL 15, chapter 35.

use std::rc::Rc;

use super::execution::ExecContext;
use super::large_object::{LockedLargeObject, authorize, create, find, read};
use super::routine_state::OpenLargeObject;
use crate::store::large_object::OBJECT_BYTES_MAX;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::types::CommandNumber;
use shardforge_value::datum::Datum;

/// The bits of the mode of `lo_open`.
const MODE_WRITE: i64 = 0x20000;
const MODE_READ: i64 = 0x40000;
/// Maximum number of open descriptors in a transaction.
const DESCRIPTORS_MAX: usize = 32_768;

type Outcome = Result<Datum, SqlError>;

/// Returns the result of the function with this name. No argument is null.
pub async fn perform(name: &str, args: &[Datum], context: &ExecContext) -> Outcome {
    context.tick(10).await;
    let check_writable = || context.open.check_writable(&format!("{name}()"));
    match name {
        "lo_creat" | "lo_create" | "lo_from_bytea" => {
            check_writable()?;
            let id = create(if name == "lo_creat" { 0 } else { args[0].get()? }, context).await?;
            if let Some(bytes) = args.get(1) {
                LockedLargeObject::new(id, context).await?.write(0, bytes.get()?).await?;
            }
            Ok(Datum::Oid(id.oid))
        }
        "lo_get" => {
            let id = context.large_object(args[0].get()?);
            let command = context.nesting.command.get();
            authorize(id, privilege::SELECT, command, context).await?;
            let (start, count) = match args {
                [_, start, count] => {
                    let count = u64::try_from(count.get::<i64>()?)
                        .map_err(|_| invalid("requested length cannot be negative".into()))?;
                    (checked(start.get()?, "seek")?, count)
                }
                _ => (0, u64::MAX), // the whole object
            };
            Ok(Datum::Bytea(read(id, start, count, command, context).await?.into()))
        }
        "lo_put" => {
            check_writable()?;
            let id = context.large_object(args[0].get()?);
            authorize(id, privilege::SELECT | privilege::UPDATE, CommandNumber::NEWEST, context)
                .await?;
            let start = checked(args[1].get()?, "seek")?;
            LockedLargeObject::new(id, context).await?.write(start, args[2].get()?).await?;
            Ok(Datum::text(""))
        }
        "lo_unlink" => {
            check_writable()?;
            let oid = args[0].get()?;
            LockedLargeObject::owned(oid, context.trusts_with_large_objects(), context)
                .await?
                .remove()
                .await?;
            // Close the descriptors of the removed object.
            context
                .open
                .routines
                .borrow_mut()
                .large_objects()
                .retain(|_, (object, _)| object.oid != oid);
            Ok(Datum::Int4(1))
        }
        "lo_open" => open(args[0].get()?, args[1].get()?, context).await,
        "lo_import" | "lo_export" if context.authority(&*context.catalog()?).is_superuser() => {
            Err(SqlError::unsupported("access to files of the server")
                .hint(format!("Use psql's \\{name}.")))
        }
        "lo_import" | "lo_export" => {
            Err(context.denied(format!("permission denied for function {name}")))
        }
        _ => Box::pin(with_descriptor(name, args, context)).await,
    }
}

fn invalid(message: String) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// Returns a position. Fails with 22023 if no object can have it.
fn checked(position: i64, action: &str) -> Result<u64, SqlError> {
    let valid = u64::try_from(position).ok().filter(|offset| *offset <= OBJECT_BYTES_MAX);
    valid.ok_or_else(|| invalid(format!("invalid large object {action} target: {position}")))
}

/// Returns a new descriptor. It has the lowest free number; the scripts of pg_dump rely on that.
async fn open(oid: u32, mode: i64, context: &ExecContext) -> Outcome {
    if mode & (MODE_READ | MODE_WRITE) == 0 {
        return Err(invalid(format!("invalid flags for opening a large object: {mode}")));
    }

    // Every descriptor can read, so each mode needs the privilege SELECT.
    let writes = mode & MODE_WRITE != 0;
    let rights = privilege::SELECT | if writes { privilege::UPDATE } else { 0 };
    authorize(context.large_object(oid), rights, CommandNumber::NEWEST, context).await?;
    let mut state = context.open.routines.borrow_mut();
    let serial = state.next_serial();
    let all = state.large_objects();
    if DESCRIPTORS_MAX <= all.len() {
        return Err(SqlError::new(
            sqlstate::CONFIGURATION_LIMIT_EXCEEDED,
            "too many open large objects",
        ));
    }
    let number = (0..).zip(all.keys()).take_while(|(at, used)| at == *used).count() as i32;
    let txn = Rc::clone(&context.open.txn);

    // A descriptor that only reads does not find later writes of the transaction.
    let command = if writes { CommandNumber::NEWEST } else { txn.begin_command() };
    all.insert(
        number,
        (
            Rc::new(OpenLargeObject {
                serial,
                oid,
                compartment: context.facts.compartment,
                command,
                txn,
            }),
            0,
        ),
    );
    Ok(Datum::Int4(number))
}

/// Returns the result of a function whose first argument is a descriptor.
async fn with_descriptor(name: &str, args: &[Datum], context: &ExecContext) -> Outcome {
    let number = args[0].get::<i64>()? as i32;
    let state = &context.open.routines;

    // A descriptor is valid only in the compartment that has opened it.
    let found = state.borrow_mut().large_objects().get(&number).cloned();
    let Some((descriptor, mut position)) =
        found.filter(|(object, _)| object.compartment == context.facts.compartment)
    else {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("invalid large-object descriptor: {number}"),
        ));
    };
    let id = context.large_object(descriptor.oid);

    // The functions that write need a writable descriptor, and lock the object.
    let lock = async || {
        if descriptor.command != CommandNumber::NEWEST {
            let message = format!("large object descriptor {number} was not opened for writing");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        context.open.check_writable(&format!("{name}()"))?;
        LockedLargeObject::new(id, context).await
    };
    let result = match name {
        "lo_close" => {
            state.borrow_mut().large_objects().remove(&number);
            return Ok(Datum::Int4(0));
        }
        "loread" => {
            let count = args[1].get::<i64>()?.max(0).cast_unsigned();
            let bytes = read(id, position, count, descriptor.command, context).await?;
            position += bytes.len() as u64;
            Datum::Bytea(bytes.into())
        }
        "lowrite" => {
            let bytes: &[u8] = args[1].get()?;
            lock().await?.write(position, bytes).await?;
            position += bytes.len() as u64;
            Datum::Int4(bytes.len() as i32)
        }
        "lo_truncate" | "lo_truncate64" => {
            let mut locked = lock().await?;
            locked.resize(checked(args[1].get()?, "truncation")?).await?;
            locked.store().await.map(|()| Datum::Int4(0))?
        }
        "lo_lseek" | "lo_lseek64" => {
            // The offset counts from the start, the present position or the end.
            let base = match args[2].get::<i64>()? {
                0 => 0,
                1 => position,
                2 => find(id, descriptor.command, context).await?.size,
                other => return Err(invalid(format!("invalid whence setting: {other}"))),
            };
            position = checked(base.cast_signed().wrapping_add(args[1].get()?), "seek")?;
            shown(position, name, number)?
        }
        _ => shown(position, name, number)?, // `lo_tell` and `lo_tell64`
    };

    // Store the new position.
    state.borrow_mut().large_objects().insert(number, (descriptor, position));
    Ok(result)
}

/// Converts a position to the result of a function. Fails with 22003 if it does not fit.
fn shown(position: u64, name: &str, descriptor: i32) -> Outcome {
    if name.ends_with("64") {
        return Ok(Datum::Int8(position.cast_signed()));
    }
    i32::try_from(position).map(Datum::Int4).map_err(|_| {
        let message =
            format!("{name} result out of range for large-object descriptor {descriptor}");
        SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}
