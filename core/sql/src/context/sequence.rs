//! Performs the calls of sequence functions, which may have to wait.

use std::rc::Rc;
use std::sync::Arc;

use super::execution::ExecContext;
use super::temporary::is_temporary;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_base::table_lock::TableLockMode;
use shardforge_planner::catalog::authorize::{Operation, Requirement};
use shardforge_planner::catalog::descriptor::SequenceDescriptor;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::record::{Record, RowType};

type Outcome = Result<Datum, SqlError>;

/// A call of a sequence function.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SequenceCall {
    Nextval,
    Currval,
    Lastval,
    Setval,
    /// `pg_sequence_last_value`.
    LastUsed,
    /// Returns the last value and whether it was used, as a record.
    State,
}

/// Performs a call and returns its result.
pub async fn perform(context: &ExecContext, call: SequenceCall, args: &[Datum]) -> Outcome {
    let memory = &context.facts.sequences;
    let not_yet = |what: &str| {
        let message = format!("{what} is not yet defined in this session");
        SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    };

    // Resolve and authorize the sequence of the first argument. `lastval` has no argument.
    let named = || {
        let sequence = sequence_of(context, args)?;
        authorize(context, call, &sequence)?;
        if is_temporary(&sequence.schema)
            && matches!(call, SequenceCall::Nextval | SequenceCall::Setval)
        {
            context.check_session(&*context.catalog()?, sequence.oid)?;
        }
        Ok::<_, SqlError>(sequence)
    };
    match call {
        SequenceCall::Nextval | SequenceCall::Setval => {
            let mut sequence = named()?;
            if !context.open.use_sequence(sequence.oid) {
                Box::pin(await_change(context, sequence.oid)).await?;
                sequence = named()?;
            }
            match call {
                SequenceCall::Nextval => next_value(context, &sequence).await,
                _ => Box::pin(set_value(context, &sequence, args)).await, // setval
            }
        }
        SequenceCall::LastUsed | SequenceCall::State => {
            Box::pin(state(context, call, &named()?)).await
        }
        SequenceCall::Currval => {
            let sequence = named()?;
            let value = memory.values.borrow().get(&sequence.oid).copied().map(Datum::Int8);
            value.ok_or_else(|| not_yet(&format!("currval of sequence \"{}\"", sequence.name)))
        }
        SequenceCall::Lastval => {
            let catalog = context.catalog()?;
            let last = memory.last.get();
            let last = last.and_then(|(oid, value)| Some((catalog.sequence_by_oid(oid)?, value)));
            let (sequence, value) = last.ok_or_else(|| not_yet("lastval"))?;
            authorize(context, call, sequence).map(|()| Datum::Int8(value))
        }
    }
}

/// Waits for a transaction that changes a sequence, and reads the new catalog.
async fn await_change(context: &ExecContext, oid: u32) -> Result<(), SqlError> {
    context.begin_wait().await;
    context
        .open
        .txn
        .take_table_lock(TableId(oid), TableLockMode::RowExclusive, context.facts.wait)
        .await?;
    context.open.renew_within_statement(&context.services).await
}

async fn next_value(context: &ExecContext, sequence: &Rc<SequenceDescriptor>) -> Outcome {
    let open = &context.open;
    let services = &context.services;
    open.check_writable_in(&sequence.schema, "nextval()")?;
    let numbers = &services.common.numbers;
    let drawn = open.draw_restarted(sequence.oid).transpose()?;
    let repeated = drawn.is_none().then(|| open.volatile.draw_again(sequence.oid)).flatten();
    let now = || services.clock.now().mono;
    let value = match drawn.or(repeated).or_else(|| numbers.try_sequence(sequence, now())) {
        Some(value) => value,
        None => {
            context.begin_wait().await;
            let version = context.catalog()?.version();
            Box::pin(numbers.refill(&services.source, sequence, version, now)).await?
        }
    };
    open.volatile.drawn(&context.facts.sequences, sequence.oid, value, repeated.is_some());
    Ok(Datum::Int8(value))
}

async fn set_value(
    context: &ExecContext,
    sequence: &Rc<SequenceDescriptor>,
    args: &[Datum],
) -> Outcome {
    let open = &context.open;
    let services = &context.services;
    let memory = &context.facts.sequences;
    open.check_writable_in(&sequence.schema, "setval()")?;
    let value = args.get(1).and_then(Datum::as_i64).unwrap_or(0);
    let called = args.get(2).and_then(Datum::as_bool).unwrap_or(true);
    if !(sequence.min..=sequence.max).contains(&value) {
        let message = format!(
            "setval: value {value} is out of bounds for sequence \"{}\" ({}..{})",
            sequence.name, sequence.min, sequence.max
        );
        return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }

    // Store the value in the transaction if it has restarted or altered the sequence. Otherwise store it at once.
    if !open.set_restarted(sequence.oid, value, called) {
        context.begin_unrepeatable_wait().await;
        if open.restart_if_altered(services, sequence, context.facts.wait).await? {
            // The value takes effect with the commit of this transaction.
            open.set_restarted(sequence.oid, value, called);
        } else {
            let is_new = open.is_new_sequence(sequence.oid);
            services
                .common
                .numbers
                .set_sequence(&services.source, sequence, value, called, is_new)
                .await?;
        }
    }

    // Update the results of `currval` and `lastval`.
    if called {
        memory.values.borrow_mut().insert(sequence.oid, value);
        if memory.last.get().is_some_and(|(oid, _)| oid == sequence.oid) {
            memory.last.set(Some((sequence.oid, value)));
        }
    }
    Ok(Datum::Int8(value))
}

async fn state(
    context: &ExecContext,
    call: SequenceCall,
    sequence: &Rc<SequenceDescriptor>,
) -> Outcome {
    context.begin_unrepeatable_wait().await;
    let services = &context.services;
    let txn = &context.open.txn;
    let (last, is_called) = match context.open.restarted_state(sequence.oid) {
        Some(state) => state,
        None => services.common.numbers.state(&services.source, txn, sequence).await?,
    };
    if call == SequenceCall::LastUsed {
        return Ok(if is_called { Datum::Int8(last) } else { Datum::Null });
    }
    let ty = RowType::new(vec![(String::new(), DataType::Int8), (String::new(), DataType::Bool)]);
    Ok(Record::datum(&Arc::new(ty), vec![Datum::Int8(last), Datum::Bool(is_called)]))
}

fn sequence_of(context: &ExecContext, args: &[Datum]) -> Result<Rc<SequenceDescriptor>, SqlError> {
    let oid = args.first().and_then(Datum::as_i64).and_then(|oid| u32::try_from(oid).ok());
    let catalog = context.catalog()?;
    let relation = oid.and_then(|oid| catalog.relation_by_oid(oid));
    match relation.filter(|relation| relation.database() == context.facts.database.oid) {
        Some(Relation::Sequence(sequence)) => Ok(Rc::clone(sequence)),
        Some(other) => {
            let message = format!("\"{}\" is not a sequence", other.name());
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        None => {
            let message = format!("could not open relation with OID {}", oid.unwrap_or(0));
            Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message))
        }
    }
}

/// Authorizes a function of a sequence. That of an identity column serves each statement that may write its table.
fn authorize(
    context: &ExecContext,
    call: SequenceCall,
    sequence: &SequenceDescriptor,
) -> Result<(), SqlError> {
    let catalog = context.catalog()?;

    // The table of an identity column is writable by the role, or by the plan of the running statement.
    let is_written = |(table, column): (u32, u16)| {
        let writes = |needed: &Requirement| {
            needed.object == table && needed.operation == Operation::Whole(privilege::INSERT)
        };
        catalog
            .table_by_oid(table)
            .and_then(|table| table.column_by_id(column))
            .is_some_and(|column| column.generated.is_some())
            && (context
                .authority(&catalog)
                .authorize(Operation::AnyColumn(privilege::INSERT | privilege::UPDATE), table)
                .is_ok()
                || context
                    .nesting
                    .access
                    .borrow()
                    .as_ref()
                    .is_some_and(|needs| needs.requirements.iter().any(writes)))
    };
    // A view reads the sequence with the privileges of its owner.
    let is_read = || {
        let reads = |needed: &Requirement| {
            (needed.object, needed.operation)
                == (sequence.oid, Operation::AnyColumn(privilege::SELECT))
        };
        context
            .nesting
            .access
            .borrow()
            .as_ref()
            .is_some_and(|needs| needs.requirements.iter().any(reads))
    };

    // Otherwise the role needs one of the privileges for the function.
    let rights = match call {
        SequenceCall::State if is_read() => return Ok(()),
        SequenceCall::State => privilege::SELECT,
        SequenceCall::Nextval if sequence.owned_by.is_some_and(is_written) => return Ok(()),
        SequenceCall::Nextval => privilege::USAGE | privilege::UPDATE,
        SequenceCall::Setval => privilege::UPDATE,
        SequenceCall::Currval | SequenceCall::Lastval | SequenceCall::LastUsed => {
            privilege::USAGE | privilege::SELECT
        }
    };
    context.authorize(&catalog, Operation::Whole(rights), sequence.oid)
}
