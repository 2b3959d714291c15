//! Parses REFERENCES.

use crate::ast::{ReferenceAction, References};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Parses a foreign key from the word REFERENCES on. `NOT VALID` is allowed only for a constraint of a table.
pub(super) fn references(cursor: &mut Cursor, of_table: bool) -> Result<References, SqlError> {
    cursor.expect("references")?;
    let table = cursor.object_name()?;
    let columns = cursor.column_names()?;
    let mut key = References {
        table,
        columns,
        match_full: false,
        on_delete: ReferenceAction::NoAction,
        on_update: ReferenceAction::NoAction,
        set_columns: Vec::new(),
        deferrable: false,
        deferred: false,
        not_valid: false,
    };
    if cursor.at_word("match") {
        if cursor.peek_word_at(1).as_deref() == Some("partial") {
            let message = "MATCH PARTIAL not yet implemented";
            let state = sqlstate::FEATURE_NOT_SUPPORTED;
            return Err(SqlError::new(state, message).at(cursor.position()));
        }
        key.match_full = cursor.eat_all(&["match", "full"]);
        if !key.match_full && !cursor.eat_all(&["match", "simple"]) {
            cursor.skip(1);
            return Err(cursor.unexpected());
        }
    }

    // ON DELETE and ON UPDATE may come in either order, each at most once.
    let mut seen = [false; 2];
    while cursor.at_word("on") {
        let is_delete = cursor.peek_word_at(1).as_deref() == Some("delete");
        if std::mem::replace(&mut seen[usize::from(is_delete)], true) {
            return Err(cursor.unexpected());
        }
        cursor.skip(1);
        if !cursor.eat("delete") {
            cursor.expect("update")?;
        }
        let action = action(cursor)?;
        let sets = matches!(action, ReferenceAction::SetNull | ReferenceAction::SetDefault);
        if is_delete {
            key.on_delete = action;
            if sets && cursor.peek_is_open() {
                key.set_columns = cursor.parens(Cursor::name)?;
            }
        } else if sets && cursor.peek_is_open() {
            return Err(cursor.unsupported("a list of columns in ON UPDATE"));
        } else {
            key.on_update = action;
        }
    }

    // The clauses for deferral may come before or after NOT VALID.
    let before = timing(cursor)?;
    key.not_valid = of_table && cursor.eat_all(&["not", "valid"]);
    let deferred = before.max(timing(cursor)?);
    (key.deferrable, key.deferred) = (deferred.is_some(), deferred == Some(true));
    Ok(key)
}

fn action(cursor: &mut Cursor) -> Result<ReferenceAction, SqlError> {
    let actions: [(&[&str], ReferenceAction); 5] = [
        (&["no", "action"], ReferenceAction::NoAction),
        (&["restrict"], ReferenceAction::Restrict),
        (&["cascade"], ReferenceAction::Cascade),
        (&["set", "null"], ReferenceAction::SetNull),
        (&["set", "default"], ReferenceAction::SetDefault),
    ];
    for (words, action) in actions {
        if cursor.eat_all(words) {
            return Ok(action);
        }
    }
    Err(cursor.unexpected())
}

/// Parses `DEFERRABLE` and `INITIALLY …` in any order. For a deferrable constraint, returns whether it is initially deferred.
pub(super) fn timing(cursor: &mut Cursor) -> Result<Option<bool>, SqlError> {
    let mut deferrable = None;
    let mut deferred = false;
    loop {
        let position = cursor.position();
        if cursor.eat("deferrable") {
            deferrable = Some(true);
        } else if cursor.eat_all(&["not", "deferrable"]) {
            deferrable = Some(false);
        } else if cursor.eat_all(&["initially", "deferred"]) {
            deferred = true;
        } else if cursor.eat_all(&["initially", "immediate"]) {
            deferred = false;
        } else {
            return Ok(deferrable.unwrap_or(deferred).then_some(deferred));
        }
        if deferred && deferrable == Some(false) {
            let message = "constraint declared INITIALLY DEFERRED must be DEFERRABLE";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        }
    }
}
