//! The storage parameter `shard_key`: the column whose value selects the shard of a row and of its index entries.
//!
//! See `docs/decisions/1450-shard-keys.md`.

use std::num::NonZeroU16;

use crate::parameters::invalid;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::knob;
use shardforge_parser::ast::StorageOption;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::serial_routing::SerialRouting;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_planner::catalog::tuning::SHARD_KEY;
use shardforge_value::types::DataType;

/// Whether a list of parameters names the shard key.
pub(crate) fn is_among(options: &[StorageOption]) -> bool {
    options.iter().any(|option| option.name.text == SHARD_KEY)
}

/// Sets [`TableDescriptor::shard_key`] to the column of the parameter. The default is the first column of the primary key.
///
/// # Errors
///
/// 42703 if the column does not exist, 22023 if its type is not suitable, and 42P16 if the primary key lacks it.
pub(crate) fn choose(table: &mut TableDescriptor) -> Result<(), SqlError> {
    let ordinal = match table.tuning.shard_key() {
        Some(name) => Some(named_column(table, name)?),
        None => table.primary().map(|key| key.columns[0].column),
    };
    table.shard_key = Vec::from_iter(ordinal);
    Ok(())
}

/// As [`choose`], for a table that gets new storage. It also sets [`TableDescriptor::serial_routing`].
pub(crate) fn choose_for_new_storage(table: &mut TableDescriptor) -> Result<(), SqlError> {
    choose(table)?;
    let is_serial = match table.primary().map(|key| &key.columns[..]) {
        Some([key]) if !key.descending && table.named_shard_key().is_none() => {
            let column = &table.columns[usize::from(key.column)];
            matches!(column.ty, DataType::Int2 | DataType::Int4 | DataType::Int8)
                && column.default.as_ref().is_some_and(StoredSql::is_next_value)
        }
        _ => false,
    };
    let group_size = NonZeroU16::new(knob::serial_group_size()).filter(|_| is_serial);
    table.serial_routing = group_size
        .map(|group_size| SerialRouting { group_size, near_groups: knob::serial_groups_near() });
    Ok(())
}

fn named_column(table: &TableDescriptor, name: &str) -> Result<u16, SqlError> {
    let ordinal = table.ordinal(name).and_then(|ordinal| u16::try_from(ordinal).ok());
    let ordinal = ordinal.ok_or_else(|| {
        let message = format!("column \"{name}\" named in shard_key does not exist");
        SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
    })?;
    let column = &table.columns[usize::from(ordinal)];
    if !is_suitable(&column.ty) || column.is_computed() {
        return Err(invalid(format!("column \"{name}\" cannot be a shard key")).detail(
            "A shard key has an integer type, text, varchar or uuid, and is not generated.",
        ));
    }
    if table.declared_key().is_some_and(|key| key.declared_keys(table).all(|part| part != ordinal))
    {
        let message = format!(
            "primary key of table \"{}\" must include the shard key \"{name}\"",
            table.name
        );
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message)
            .hint("Add the column to the primary key, or reset the parameter shard_key."));
    }
    Ok(ordinal)
}

fn is_suitable(ty: &DataType) -> bool {
    use DataType::{Int2, Int4, Int8, Text, Uuid, Varchar};
    matches!(ty, Int2 | Int4 | Int8 | Text | Varchar(_) | Uuid)
}

/// Returns the id of the column that the parameter names. A table is rewritten if that changes.
pub(crate) fn column_id(table: &TableDescriptor) -> Option<u16> {
    table.named_shard_key().map(|ordinal| table.columns[usize::from(ordinal)].id)
}

/// Lets the parameter follow a column to its new name. Without a new name, it removes the parameter of that column.
pub(crate) fn follow_column(table: &mut TableDescriptor, old_name: &str, new_name: Option<&str>) {
    table.tuning.parameters.retain_mut(|(name, value)| {
        if name != SHARD_KEY || value != old_name {
            return true;
        }
        new_name.map(|new_name| new_name.clone_into(value)).is_some()
    });
}
