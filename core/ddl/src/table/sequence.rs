//! ALTER SEQUENCE, and the sequences of SERIAL and identity columns.

use std::rc::Rc;

use crate::common::{lock, names, object_locks};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::planned;
use shardforge_parser::ast::{AlterSequence, ObjectName, SequenceOptions};
use shardforge_planner::catalog::descriptor::SequenceDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows::{self, Locked};
use shardforge_value::types::DataType;

/// Applies the options of a statement to a sequence.
///
/// # Source
///
/// PostgreSQL 15, `init_params`.
pub(crate) async fn apply(
    options: &SequenceOptions,
    made: &mut SequenceDescriptor,
    is_new: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut resets_min = is_new;
    let mut resets_max = is_new;
    if let Some(ty) = &options.ty {
        let ty = planned::data_type(ty, context).await?;
        if !matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8) {
            let message = "sequence type must be smallint, integer, or bigint";
            return Err(invalid(message.to_owned()));
        }
        // The limits of the old type become those of the new one.
        resets_min |= made.min == least(&made.ty);
        resets_max |= made.max == largest(&made.ty);
        made.ty = ty;
    }
    made.increment = options.increment.unwrap_or(made.increment);
    if made.increment == 0 {
        return Err(invalid("INCREMENT must not be zero".to_owned()));
    }
    made.is_unlogged = options.is_unlogged.unwrap_or(made.is_unlogged);
    made.cycle = options.cycle.unwrap_or(made.cycle);

    // Set the bounds. NO MAXVALUE and NO MINVALUE choose the default for the direction.
    let ascends = 0 < made.increment;
    match options.max {
        Some(Some(max)) => made.max = max,
        Some(None) => made.max = if ascends { largest(&made.ty) } else { -1 },
        None if resets_max => made.max = if ascends || !is_new { largest(&made.ty) } else { -1 },
        None => {}
    }
    match options.min {
        Some(Some(min)) => made.min = min,
        Some(None) => made.min = if ascends { 1 } else { least(&made.ty) },
        None if resets_min => made.min = if ascends && is_new { 1 } else { least(&made.ty) },
        None => {}
    }

    // Both bounds must fit the type.
    for (name, value) in [("MAXVALUE", made.max), ("MINVALUE", made.min)] {
        if value < least(&made.ty) || largest(&made.ty) < value {
            let ty = made.ty.base_name();
            let message = format!("{name} ({value}) is out of range for sequence data type {ty}");
            return Err(invalid(message));
        }
    }

    // By default, a new sequence starts at the bound from which it moves away.
    let first = if ascends { made.min } else { made.max };
    made.start = options.start.unwrap_or(if is_new { first } else { made.start });
    made.cache = options.cache.unwrap_or(made.cache);
    check(made)
}

/// Runs ALTER SEQUENCE.
pub(crate) async fn alter(alter: &AlterSequence, context: &ExecContext) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| match names::find(context, catalog, &alter.name)? {
        Some(Relation::Sequence(sequence)) => Ok(Some(Rc::clone(sequence))),
        Some(other) => {
            let message = format!("\"{}\" is not a sequence", other.name());
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        None if alter.if_exists => Ok(None),
        None => Err(names::undefined(&alter.name)),
    };
    let mode = if alter.owner.is_some() {
        TableLockMode::AccessExclusive
    } else {
        TableLockMode::ShareRowExclusive
    };
    let Some(locked) = lock::bind_against(context, mode, find).await? else {
        names::skipped(context, &alter.name);
        return Ok(());
    };
    if let Some(owner) = &alter.owner {
        let owner = names::role(context, &*context.open.catalog().await?, owner)?.oid;
        return set_owner(&locked, owner, context).await;
    }
    change(&alter.options, &locked, context).await
}

/// Gives a locked sequence another owner.
pub(crate) async fn set_owner(
    locked: &Locked<SequenceDescriptor>,
    owner: u32,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let new = SequenceDescriptor { owner, ..(*locked.value).clone() };
    rows::replace(&context.open.txn, locked, &new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Changes the options of a locked sequence, and its position if the options contain RESTART.
pub(crate) async fn change(
    options: &SequenceOptions,
    locked: &Locked<SequenceDescriptor>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut new = (*locked.value).clone();
    apply(options, &mut new, false, context).await?;
    let old = &*locked.value;
    new.initial = old.initial.or(Some(old.start).filter(|start| *start != new.start));

    // OWNED BY cannot move the sequence of an identity column.
    if let Some(owner) = &options.owned_by {
        let catalog = context.open.catalog().await?;
        if let Some(table) = identity_owner(&catalog, &new) {
            let message = "cannot change ownership of identity sequence";
            let detail = format!("Sequence \"{}\" is linked to table \"{}\".", new.name, table);
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(detail));
        }
        new.owned_by = owner_column(owner.as_ref(), &new.schema, context).await?;
    }
    // The nodes stop drawing the values that they have reserved.
    new.sets = new.sets.wrapping_add(1);
    context.open.altered_sequence(new.oid, new.sets);
    let new = Rc::new(new);
    rows::replace(&context.open.txn, locked, &*new).await?;

    // RESTART without a value returns to the start value. An earlier one of this transaction gets the new options.
    let restart = options.restart.map(|value| (value.unwrap_or(new.start), false));
    if let Some((value, is_called)) = restart.or_else(|| context.open.restarted_state(new.oid)) {
        check_value(&new, value)?;
        context.open.restart_sequence(Rc::clone(&new));
        context.open.set_restarted(new.oid, value, is_called);
    } else if old.min < new.min || new.max < old.max {
        let services = &context.services;
        let (value, _) =
            services.common.numbers.state(&services.source, &context.open.txn, old).await?;
        check_value(&new, value)?;
    }
    context.open.catalog_changed();
    Ok(())
}

/// Fails with 22023 if the position of a sequence is outside of its bounds.
fn check_value(sequence: &SequenceDescriptor, value: i64) -> Result<(), SqlError> {
    let (word, name, bound) = match value {
        _ if value < sequence.min => ("less", "MINVALUE", sequence.min),
        _ if sequence.max < value => ("greater", "MAXVALUE", sequence.max),
        _ => return Ok(()),
    };
    Err(invalid(format!("RESTART value ({value}) cannot be {word} than {name} ({bound})")))
}

/// Returns the table with the identity column to which a sequence belongs.
pub(crate) fn identity_owner(catalog: &Catalog, sequence: &SequenceDescriptor) -> Option<String> {
    let (owner, column) = sequence.owned_by?;
    let Some(Relation::Table(table)) = catalog.relation_by_oid(owner) else { return None };
    let column = table.column_by_id(column)?;
    column.generated.is_some().then(|| table.name.clone())
}

/// Returns the column in `OWNED BY`, or `None` for `NONE`. Its table cannot change until the transaction ends.
pub(crate) async fn owner_column(
    name: Option<&ObjectName>,
    schema: &str,
    context: &ExecContext,
) -> Result<Option<(u32, u16)>, SqlError> {
    let Some(name) = name else { return Ok(None) };
    let Some((column, table)) = name.parts.split_last().filter(|(_, table)| !table.is_empty())
    else {
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "invalid OWNED BY option")
            .hint("Specify OWNED BY table.column or OWNED BY NONE."));
    };
    let name = ObjectName { parts: table.to_vec() };
    let oid = names::table(context, &*context.open.catalog().await?, &name)?.oid;
    object_locks::relation(context, oid).await?;
    let catalog = context.open.catalog().await?;
    let table = catalog.table_by_oid(oid).ok_or_else(|| names::undefined(&name))?;
    if table.schema != schema {
        let message = "sequence must be in same schema as table it is linked to";
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let Some(ordinal) = table.ordinal(&column.text) else {
        let message = format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
        return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
    };
    Ok(Some((table.oid, table.columns[ordinal].id)))
}

fn check(made: &SequenceDescriptor) -> Result<(), SqlError> {
    if made.max <= made.min {
        return Err(invalid(format!(
            "MINVALUE ({}) must be less than MAXVALUE ({})",
            made.min, made.max
        )));
    }
    if made.start < made.min {
        return Err(invalid(format!(
            "START value ({}) cannot be less than MINVALUE ({})",
            made.start, made.min
        )));
    }
    if made.max < made.start {
        return Err(invalid(format!(
            "START value ({}) cannot be greater than MAXVALUE ({})",
            made.start, made.max
        )));
    }
    if made.cache < 1 {
        return Err(invalid(format!("CACHE ({}) must be greater than zero", made.cache)));
    }
    Ok(())
}

fn invalid(message: String) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

fn least(ty: &DataType) -> i64 {
    match ty {
        DataType::Int2 => i64::from(i16::MIN),
        DataType::Int4 => i64::from(i32::MIN),
        _ => i64::MIN, // int8
    }
}

fn largest(ty: &DataType) -> i64 {
    match ty {
        DataType::Int2 => i64::from(i16::MAX),
        DataType::Int4 => i64::from(i32::MAX),
        _ => i64::MAX, // int8
    }
}

/// Returns a sequence that counts from 1 to the maximum of its type.
pub(crate) fn with_defaults(
    context: &ExecContext,
    oid: u32,
    schema: &str,
    name: &str,
    ty: &DataType,
) -> SequenceDescriptor {
    SequenceDescriptor {
        oid,
        database: context.facts.database.oid,
        schema: schema.to_owned(),
        name: name.to_owned(),
        owner: context.facts.user.oid,
        ty: ty.clone(),
        start: 1,
        initial: None,
        increment: 1,
        min: 1,
        max: largest(ty),
        cache: 1,
        cycle: false,
        owned_by: None,
        sets: 0,
        is_unlogged: false,
    }
}

/// Writes the name and the descriptor of a new sequence.
pub(crate) async fn write(
    context: &ExecContext,
    sequence: &SequenceDescriptor,
) -> Result<(), SqlError> {
    names::claim(context, &sequence.schema, &sequence.name, sequence.oid).await?;
    context.open.made_sequence(sequence.oid);
    Ok(rows::insert_described(&context.open.txn, sequence).await?)
}

/// SET LOGGED or SET UNLOGGED.
pub(crate) async fn set_unlogged(
    oid: u32,
    is_unlogged: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| Ok(catalog.sequence_by_oid(oid).cloned());
    let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
    rows::replace(
        &context.open.txn,
        &locked,
        &SequenceDescriptor { is_unlogged, ..(*locked.value).clone() },
    )
    .await?;
    context.open.catalog_changed();
    Ok(())
}
