//! Parses LOCK.

use sqlparser::tokenizer::Token;

use crate::ast::{LockTables, LockedRelation, Statement, TableLockMode};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// The words between IN and MODE. A mode whose words begin with those of another one comes first.
const MODES: [(&[&str], TableLockMode); 8] = [
    (&["access", "share"], TableLockMode::AccessShare),
    (&["access", "exclusive"], TableLockMode::AccessExclusive),
    (&["row", "share"], TableLockMode::RowShare),
    (&["row", "exclusive"], TableLockMode::RowExclusive),
    (&["share", "update", "exclusive"], TableLockMode::ShareUpdateExclusive),
    (&["share", "row", "exclusive"], TableLockMode::ShareRowExclusive),
    (&["share"], TableLockMode::Share),
    (&["exclusive"], TableLockMode::Exclusive),
];

/// Parses `LOCK [TABLE] [ONLY] name [*], … [IN mode MODE] [NOWAIT]`.
pub(super) fn lock(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("lock")?;
    cursor.eat("table");
    let tables = cursor.list(|cursor| {
        let only = cursor.eat("only");
        let name = cursor.object_name()?;
        cursor.eat_token(&Token::Mul);
        Ok(LockedRelation { name, only })
    })?;
    let mut mode = TableLockMode::AccessExclusive;
    if cursor.eat("in") {
        let named = MODES.iter().find(|(words, _)| cursor.eat_all(words));
        mode = named.ok_or_else(|| cursor.unexpected())?.1;
        cursor.expect("mode")?;
    }
    let nowait = cursor.eat("nowait");
    Ok(Statement::Lock(LockTables { tables, mode, nowait }))
}
