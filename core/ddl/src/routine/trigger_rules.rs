//! Checks that the clauses of a new trigger fit together.

use crate::table::merge_columns;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{CreateTrigger, Name, TriggerKind};
use shardforge_planner::catalog::descriptor::TableDescriptor;

pub(crate) fn check(create: &CreateTrigger, table: &TableDescriptor) -> Result<(), SqlError> {
    let has = |bit| create.kind.has(bit);
    if has(TriggerKind::INSTEAD) {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("\"{}\" is a table", table.name),
        )
        .detail("Tables cannot have INSTEAD OF triggers."));
    }
    if create.clauses.is_constraint && (has(TriggerKind::BEFORE) || !has(TriggerKind::ROW)) {
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            "a constraint trigger must fire AFTER each ROW",
        ));
    }
    if create.clauses.is_constraint && create.or_replace {
        return Err(SqlError::unsupported("CREATE OR REPLACE CONSTRAINT TRIGGER"));
    }

    // UPDATE OF can name each column only once.
    let mut names = std::collections::BTreeSet::new();
    if let Some(name) = create.columns.iter().find(|name| !names.insert(&name.text)) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_COLUMN,
            format!("column \"{name}\" specified more than once"),
        ));
    }

    // WHEN can refer only to the row versions that the event has.
    for names in create.condition.iter().flat_map(|condition| condition.expr.column_references()) {
        let message = match names[0].text.as_str() {
            "old" | "new" if !has(TriggerKind::ROW) => {
                "statement trigger's WHEN condition cannot reference column values"
            }
            "old" if has(TriggerKind::INSERT) => {
                "INSERT trigger's WHEN condition cannot reference OLD values"
            }
            "new" if has(TriggerKind::DELETE) => {
                "DELETE trigger's WHEN condition cannot reference NEW values"
            }
            "new" if has(TriggerKind::BEFORE) => {
                check_early(names.get(1), table).map_err(|error| error.at(names[0].position))?;
                continue;
            }
            _ => continue,
        };
        return Err(
            SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message).at(names[0].position)
        );
    }
    check_transitions(create, table)
}

/// Fails if a column of the new row, or the whole row, has no value before the change.
fn check_early(column: Option<&Name>, table: &TableDescriptor) -> Result<(), SqlError> {
    let error = |kind: &str| {
        let message =
            format!("BEFORE trigger's WHEN condition cannot reference NEW {kind} columns");
        SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message)
    };
    let mut computed = table.columns.iter().filter(|table_column| table_column.is_computed());
    let detail = match column {
        Some(name) if merge_columns::check_name(&name.text).is_err() => {
            return Err(error("system"));
        }
        Some(name) if computed.any(|computed_column| computed_column.name == name.text) => {
            format!("Column \"{name}\" is a generated column.")
        }
        None if computed.next().is_some() => {
            "A whole-row reference is used and the table contains generated columns.".to_owned()
        }
        _ => return Ok(()),
    };
    Err(error("generated").detail(detail))
}

fn check_transitions(create: &CreateTrigger, table: &TableDescriptor) -> Result<(), SqlError> {
    let has = |bit| create.kind.has(bit);
    let invalid = sqlstate::INVALID_OBJECT_DEFINITION;
    let refused = sqlstate::FEATURE_NOT_SUPPORTED;

    // Transition tables need an AFTER trigger with one event and no column list.
    let (state, message) = match &create.clauses.tables {
        [None, None] => return Ok(()),
        _ if has(TriggerKind::ROW) && table.partitioning.is_some() => {
            return Err(SqlError::new(
                refused,
                format!("\"{}\" is a partitioned table", table.name),
            )
            .detail(
                "ROW triggers with transition tables are not supported on partitioned tables.",
            ));
        }
        _ if has(TriggerKind::ROW) && table.parent.is_some() => {
            (refused, "ROW triggers with transition tables are not supported on partitions")
        }
        _ if has(TriggerKind::ROW) && !table.inheritance.parents.is_empty() => (
            refused,
            "ROW triggers with transition tables are not supported on inheritance children",
        ),
        _ if has(TriggerKind::BEFORE) => {
            (invalid, "transition table name can only be specified for an AFTER trigger")
        }
        _ if has(TriggerKind::TRUNCATE) => {
            (refused, "TRUNCATE triggers with transition tables are not supported")
        }
        _ if 1 < create.kind.events().count() => {
            (refused, "transition tables cannot be specified for triggers with more than one event")
        }
        _ if !create.columns.is_empty() => {
            (refused, "transition tables cannot be specified for triggers with column lists")
        }
        [Some(_), _] if has(TriggerKind::INSERT) => {
            (invalid, "OLD TABLE can only be specified for a DELETE or UPDATE trigger")
        }
        [_, Some(_)] if has(TriggerKind::DELETE) => {
            (invalid, "NEW TABLE can only be specified for an INSERT or UPDATE trigger")
        }
        [old, new] if old == new => {
            (invalid, "OLD TABLE name and NEW TABLE name cannot be the same")
        }
        _ => return Ok(()),
    };
    Err(SqlError::new(state, message))
}

/// Fails with 0A000 if a new partition or child has a row trigger with transition tables.
pub(crate) fn check_child(table: &TableDescriptor) -> Result<(), SqlError> {
    let found = table.triggers.iter().find(|trigger| {
        trigger.kind.has(TriggerKind::ROW) && trigger.clauses.tables != [None, None]
    });
    let Some(trigger) = found else { return Ok(()) };
    let (kind, place) = match table.inheritance.parents.is_empty() {
        true => ("a partition", "on partitions"),
        false => ("an inheritance child", "in inheritance hierarchies"),
    };
    let message = format!(
        "trigger \"{}\" prevents table \"{}\" from becoming {kind}",
        trigger.name, table.name
    );
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .detail(format!("ROW triggers with transition tables are not supported {place}.")))
}
