//! Merges the columns and CHECK constraints of a new table with those of its parents.

use std::rc::Rc;

use crate::common::names::notice;
use crate::table::draft::Draft;
use crate::table::{check, partition_rules};
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::limit;
use shardforge_execute::planned::PlanFacts;
use shardforge_planner::catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, Generated, TableDescriptor,
};
use shardforge_planner::catalog::security::SYSTEM_COLUMNS;
use shardforge_planner::catalog::snapshot::Catalog;

const INVALID_COLUMN_DEFINITION: SqlState = SqlState::new("42611");

/// Combines two definitions of a column, except for their defaults. `what` is its description in errors.
fn merge(
    column: &mut ColumnDescriptor,
    other: &ColumnDescriptor,
    what: &str,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    if (&column.ty, column.rules) != (&other.ty, other.rules) {
        let message = format!("{what} \"{}\" has a type conflict", column.name);
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
            .detail(format!("{} versus {}", column.ty, other.ty)));
    }
    if column.tuning.collation != other.tuning.collation {
        let [one, two] = [column.tuning.collation, other.tuning.collation]
            .map(|oid| catalog.collation_name(oid));
        let message = format!("{what} \"{}\" has a collation conflict", column.name);
        return Err(SqlError::new(sqlstate::COLLATION_MISMATCH, message)
            .detail(format!("\"{one}\" versus \"{two}\"")));
    }
    for (own_value, value, setting) in [
        (&mut column.tuning.storage, other.tuning.storage, "storage parameter"),
        (&mut column.tuning.compression, other.tuning.compression, "compression method"),
    ] {
        if value.is_some_and(|value| *own_value.get_or_insert(value) != value) {
            return Err(SqlError::new(
                sqlstate::DATATYPE_MISMATCH,
                format!("{what} \"{}\" has a {setting} conflict", column.name),
            ));
        }
    }
    column.nullable &= other.nullable;
    Ok(())
}

/// Fails with 42701 for the name of a system column.
pub(crate) fn check_name(name: &str) -> Result<(), SqlError> {
    if SYSTEM_COLUMNS.iter().any(|(_, system_name)| *system_name == name) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_COLUMN,
            format!("column name \"{name}\" conflicts with a system column name"),
        ));
    }
    Ok(())
}

impl Draft<'_> {
    /// Adds the columns and CHECK constraints of a locked parent.
    pub(crate) async fn inherit(&mut self, parent: &TableDescriptor) -> Result<(), SqlError> {
        let mut defaults = Vec::new();

        // Add each column, or merge it with the column of the same name from an earlier parent.
        for mut column in parent.columns.iter().map(ColumnDescriptor::without_identity) {
            self.context.tick(1).await;
            let (at, id) = self.place_column(&column.name)?;
            defaults.extend(column.default.take().map(|default| (at, default)));
            self.table.inheritance.columns.insert(id);
            let Some(merged_column) = self.table.columns.get_mut(at) else {
                self.table.columns.push(ColumnDescriptor {
                    id,
                    missing: None,
                    tuning: column.tuning.inherited(),
                    ..column
                });
                continue;
            };
            notice(
                self.context,
                format!(
                    "merging multiple inherited definitions of column \"{}\"",
                    merged_column.name
                ),
            );
            merge(merged_column, &column, "inherited column", self.catalog)?;
            if merged_column.generated != column.generated {
                return Err(SqlError::new(
                    sqlstate::DATATYPE_MISMATCH,
                    format!(
                        "inherited column \"{}\" has a generation conflict",
                        merged_column.name
                    ),
                ));
            }
        }

        // Defaults are added when all columns have their ids. Different defaults of two parents are ambiguous.
        for (at, mut default) in defaults {
            default.move_columns(|id| parent.id_in(&self.table, id));
            if *self.table.columns[at].default.get_or_insert_with(|| default.clone()) != default {
                self.ambiguous.push(at);
            }
        }

        // Copy the checks. Those with the same name must have the same expression.
        let table = Rc::new(self.table.clone());
        let facts = PlanFacts::of(self.context).await?;
        for wanted in parent
            .checks
            .iter()
            .filter(|check| !check.no_inherit)
            .map(|check| parent.check_in(&table, check))
        {
            if !table.passes_check(&wanted.name) {
                let oid = self.context.new_number().await?;
                self.table.inheritance.checks.insert(oid);
                self.table.checks.push(CheckDescriptor { oid, valid: true, ..wanted });
            } else if partition_rules::same_check(&table, &wanted, &facts).is_none() {
                let message = format!(
                    "check constraint name \"{}\" appears multiple times but with different expressions",
                    wanted.name
                );
                return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
            }
        }
        Ok(())
    }

    /// Returns the ordinal and the id for the definition of a column: those of an inherited column with its name, or new ones.
    pub(crate) fn place_column(&self, name: &str) -> Result<(usize, u16), SqlError> {
        let table = &self.table;
        match table.ordinal(name).map(|at| (at, table.columns[at].id)) {
            Some((at, id)) if table.inheritance.columns.contains(&id) => Ok((at, id)),
            Some(_) => Err(SqlError::new(
                sqlstate::DUPLICATE_COLUMN,
                format!("column \"{name}\" specified more than once"),
            )),
            None if limit::COLUMNS_MAX <= usize::from(table.next_column()) => Err(SqlError::new(
                sqlstate::TOO_MANY_COLUMNS,
                format!("tables can have at most {} columns", limit::COLUMNS_MAX),
            )),
            None => Ok((table.columns.len(), table.next_column())),
        }
    }

    /// Stores a column at the place from [`Self::place_column`]. With `has_default`, its default replaces an inherited one.
    pub(crate) fn put_column(
        &mut self,
        at: usize,
        column: ColumnDescriptor,
        has_default: bool,
    ) -> Result<(), SqlError> {
        self.size.add_column(&column)?;
        let local_count = self.table.columns.len() - self.table.inheritance.columns.len();
        let Some(inherited_column) = self.table.columns.get_mut(at) else {
            self.table.columns.push(column);
            return Ok(());
        };

        // The column is also inherited. Merge both definitions, and mark the column as local.
        let name = &column.name;
        let merging = format!("merging column \"{name}\" with inherited definition");
        if at == local_count {
            notice(self.context, merging);
        } else {
            let moved = SqlError::new(sqlstate::SUCCESS, format!("moving and {merging}"))
                .detail("User-specified column moved to the position of the inherited column.");
            self.context.notice(shardforge_sql::protocol::NoticeSeverity::Notice, moved);
        }
        merge(inherited_column, &column, "column", self.catalog)?;
        self.table.inheritance.columns.remove(&inherited_column.id);

        // An inherited generation expression cannot be replaced. An inherited default can.
        if has_default && inherited_column.is_computed() {
            let specifies = |what: &str| {
                SqlError::new(
                    INVALID_COLUMN_DEFINITION,
                    format!(
                        "column \"{name}\" inherits from generated column but specifies {what}"
                    ),
                )
            };
            let hint = "Omit the generation expression in the definition of the child table column to inherit the generation expression from the parent table.";
            return Err(match column.generated {
                Some(Generated::Stored) => SqlError::new(
                    INVALID_COLUMN_DEFINITION,
                    format!("child column \"{name}\" specifies generation expression"),
                )
                .hint(hint),
                Some(Generated::Always | Generated::ByDefault) => specifies("identity"),
                None => specifies("default"),
            });
        } else if has_default {
            inherited_column.repeats_default = column.repeats_default;
            (inherited_column.default, inherited_column.generated) =
                (column.default, column.generated);
            self.ambiguous.retain(|other| *other != at);
        }
        Ok(())
    }

    /// Fails with 42611 if parents have different defaults for a column, and the table has none of its own.
    pub(crate) fn check_defaults(&self) -> Result<(), SqlError> {
        let Some(column) = self.ambiguous.first().map(|at| &self.table.columns[*at]) else {
            return Ok(());
        };
        let conflict = |what: &str| {
            SqlError::new(
                INVALID_COLUMN_DEFINITION,
                format!("column \"{}\" inherits conflicting {what}", column.name),
            )
        };
        Err(if column.is_computed() {
            conflict("generation expressions")
        } else {
            conflict("default values")
                .hint("To resolve the conflict, specify a default explicitly.")
        })
    }

    /// Adds a CHECK constraint, or merges it with one that only parents define.
    pub(crate) async fn add_check(&mut self, new: CheckDescriptor) -> Result<(), SqlError> {
        let table = &mut self.table;
        if table
            .checks
            .iter()
            .any(|check| check.name == new.name && table.inheritance.checks.remove(&check.oid))
        {
            return check::merge(table, &new, self.context).await;
        }
        check::check_unused(table, &new.name)?;
        table.checks.push(new);
        Ok(())
    }
}
