//! ADD CONSTRAINT … USING INDEX.

use crate::common::names::notice;
use crate::index::keys;
use crate::table::change::{self, TableChange};
use crate::table::{check, rename};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, TableConstraint, TableConstraintKind};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;

/// ADD CONSTRAINT … USING INDEX. The index gets the name of the constraint.
pub(crate) async fn adopt_index(
    change: &mut TableChange<'_>,
    constraint: &TableConstraint,
    name: &Name,
) -> Result<(), SqlError> {
    if change.new.routing().is_some() {
        let message =
            "ALTER TABLE / ADD CONSTRAINT USING INDEX is not supported on partitioned tables";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }

    // Find the index, and check that its columns can form a key.
    let catalog = change.context.open.catalog().await?;
    let at = adoptable(&change.new, &name.text, &catalog)
        .map_err(|error| error.at(constraint.position))?;
    if let Some(is_deferred) = constraint.key.deferred {
        change.defer_index(at, is_deferred).await?;
    }
    let index = &change.new.indexes[at];
    let columns = index
        .columns
        .iter()
        .map(|key| Name::new(&index.key_name(&change.new, key.column), true, name.position));
    keys::key_columns(&change.new, &Vec::from_iter(columns))?;

    // Turn the index into the constraint.
    let name = &constraint.name.as_ref().unwrap_or(name).text;
    if constraint.kind == TableConstraintKind::PrimaryKey {
        adopt_primary_key(change, at)?;
    }
    check::check_unused(&change.new, name)?;
    change.new.indexes[at].constraint = true;

    // Rename the index if the constraint has another name.
    if change.new.indexes[at].name == *name {
        return Ok(());
    }
    let old = &change.new.indexes[at].name;
    notice(
        change.context,
        format!(
            "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{old}\" to \"{name}\""
        ),
    );
    rename::rename_index_at(&mut change.new, at, name, change.context).await
}

/// Makes the unique index at a position the primary key. The rows keep their place, and are read only to exclude NULL.
fn adopt_primary_key(change: &mut TableChange<'_>, at: usize) -> Result<(), SqlError> {
    if change.new.declared_key().is_some() {
        return Err(change::second_primary_key(&change.new));
    }
    change.new.indexes[at].options.is_adopted_key = true;
    keys::omits_weights(&change.new, &change.new.indexes[at])?;
    for key in &change.new.indexes[at].columns {
        let column = &mut change.new.columns[usize::from(key.column)];
        if std::mem::take(&mut column.nullable) {
            change.not_null.insert(column.id);
        }
    }
    Ok(())
}

/// Returns the position of an index that can become a constraint.
fn adoptable(table: &TableDescriptor, name: &str, catalog: &Catalog) -> Result<usize, SqlError> {
    let fails =
        |state, problem: &str| Err(SqlError::new(state, format!("index \"{name}\" {problem}")));
    let unready = sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;

    // The index must belong to this table.
    let Some(at) = table.indexes.iter().position(|index| index.name == name) else {
        return match catalog.relation(table.database, &[], Some(&table.schema), name) {
            Some(_) => fails(unready, &format!("does not belong to table \"{}\"", table.name)),
            None => fails(sqlstate::UNDEFINED_OBJECT, "does not exist"),
        };
    };
    let index = &table.indexes[at];

    // The key of a constraint has the default collation, order and operator class.
    let is_special = |at: &usize| {
        index.options.tuning.collations.contains_key(at)
            || index.columns[*at].descending
            || index.columns[*at].nulls_first
            || index.class(table, *at).is_some_and(|class| {
                !class.is_default_of(index.key_type(table, index.declared_at(table, *at)))
            })
    };

    // Only a valid unique index on plain columns, without a predicate or a constraint, qualifies.
    let message = if index.constraint {
        return fails(unready, "is already associated with a constraint");
    } else if index.options.build.is_some() {
        return fails(unready, "is not valid");
    } else if !index.unique {
        format!("\"{name}\" is not a unique index")
    } else if index.declared_expressions(table).next().is_some() {
        format!("index \"{name}\" contains expressions")
    } else if index.options.predicate.is_some() {
        format!("\"{name}\" is a partial index")
    } else if let Some(key) = (0..index.columns.len()).find(is_special) {
        format!("index \"{name}\" column number {} does not have default sorting behavior", key + 1)
    } else {
        return Ok(at);
    };
    Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
        .detail("Cannot create a primary key or unique constraint using such an index."))
}
