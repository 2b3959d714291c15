//! Parses the clauses of triggers, and the statements that change a trigger.

use crate::ast::{AlterTableAction, ObjectStatement, TriggerChoice, TriggerClauses};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Parses the clauses between the table and FOR EACH.
pub(super) fn clauses(
    cursor: &mut Cursor,
    is_constraint: bool,
) -> Result<TriggerClauses, SqlError> {
    let mut all = TriggerClauses { is_constraint, ..TriggerClauses::default() };
    if is_constraint {
        all.deferred = super::reference::timing(cursor)?;
    } else if cursor.eat("referencing") {
        while all.tables == [None, None] || matches!(cursor.keyword(), "old" | "new") {
            let (at, word) = cursor.choose(&[("old", (0_usize, "OLD")), ("new", (1, "NEW"))])?;
            cursor.refuse(&["ROW"])?;
            cursor.expect("table")?;
            cursor.eat("as");
            if all.tables[at].replace(cursor.name()?.text).is_some() {
                return Err(SqlError::new(
                    sqlstate::INVALID_OBJECT_DEFINITION,
                    format!("{word} TABLE cannot be specified multiple times"),
                ));
            }
        }
    }
    Ok(all)
}

/// Parses the rest of ALTER TRIGGER.
pub(super) fn rename(cursor: &mut Cursor) -> Result<ObjectStatement, SqlError> {
    let name = cursor.name()?;
    cursor.expect("on")?;
    let table = cursor.object_name()?;
    cursor.expect("rename")?;
    cursor.expect("to")?;
    Ok(ObjectStatement::RenameTrigger(name, table, cursor.name()?))
}

/// Parses ENABLE TRIGGER or DISABLE TRIGGER, if it follows.
pub(super) fn enable(cursor: &mut Cursor) -> Result<Option<AlterTableAction>, SqlError> {
    let forms: [(&[&str], char); 4] = [
        (&["enable", "trigger"], 'O'),
        (&["disable", "trigger"], 'D'),
        (&["enable", "replica", "trigger"], 'R'),
        (&["enable", "always", "trigger"], 'A'),
    ];
    let Some((_, mode)) = forms.into_iter().find(|(words, _)| cursor.eat_all(words)) else {
        return Ok(None);
    };
    let choice = match mode {
        'O' | 'D' if cursor.eat("all") => TriggerChoice::All,
        'O' | 'D' if cursor.eat("user") => TriggerChoice::User,
        _ => TriggerChoice::Named(cursor.name()?),
    };
    Ok(Some(AlterTableAction::EnableTrigger(choice, mode)))
}
