//! Parses ALTER for tables, indexes and sequences.

use sqlparser::tokenizer::Token;

use super::partition::partition_bound;
use super::tuning;
use super::{create_table, object, sequence};
use crate::ast::{
    AlterSequence, AlterTable, AlterTableAction, ColumnChange, ObjectKind, ObjectName,
    ObjectStatement, PolicyChange, Rename, RenamedPart, Statement,
};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses the rest of `ALTER TABLE`.
pub(super) fn alter_table(cursor: &mut Cursor, kind: ObjectKind) -> Result<Statement, SqlError> {
    let if_exists = cursor.if_exists();
    let (name, only) = relation(cursor)?;
    if cursor.eat("rename") {
        let part = if cursor.at_word("to") {
            RenamedPart::Whole
        } else if cursor.eat("constraint") {
            RenamedPart::Constraint(cursor.name()?)
        } else {
            cursor.eat("column");
            RenamedPart::Column(cursor.name()?)
        };
        cursor.expect("to")?;
        let to = cursor.name()?;
        return Ok(Statement::Rename(Rename { kind, name, if_exists, only, part, to }));
    }
    let actions = if kind != ObjectKind::View && cursor.eat_all(&["attach", "partition"]) {
        vec![AlterTableAction::Attach(cursor.object_name()?, partition_bound(cursor)?)]
    } else if kind != ObjectKind::View && cursor.eat_all(&["detach", "partition"]) {
        let name = cursor.object_name()?;
        let concurrently = cursor.eat("concurrently");
        vec![AlterTableAction::Detach {
            name,
            concurrently,
            finalize: !concurrently && cursor.eat("finalize"),
        }]
    } else {
        cursor.list(action)?
    };
    Ok(Statement::AlterTable(Box::new(AlterTable { only, name, if_exists, actions, kind })))
}

/// Parses `[ONLY] name [*]` or `ONLY (name)`. Returns whether it has ONLY.
pub(super) fn relation(cursor: &mut Cursor) -> Result<(ObjectName, bool), SqlError> {
    let only = cursor.eat("only");
    let name = if only && cursor.peek_is_open() {
        cursor.enclosed(Cursor::object_name)?
    } else {
        cursor.object_name()?
    };
    cursor.eat_token(&Token::Mul);
    Ok((name, only))
}

/// Parses an action that turns row-level security or a trigger on or off, if one is next.
fn switch(cursor: &mut Cursor) -> Result<Option<AlterTableAction>, SqlError> {
    use PolicyChange::{Enable, Force};
    for (words, change) in [
        ("enable", Enable(true)),
        ("disable", Enable(false)),
        ("force", Force(true)),
        ("no force", Force(false)),
    ] {
        if cursor.eat_all(&Vec::from_iter(words.split(' ').chain(["row", "level", "security"]))) {
            return Ok(Some(AlterTableAction::RowSecurity(change)));
        }
    }
    let rules = ["ENABLE RULE", "DISABLE RULE", "ENABLE REPLICA RULE", "ENABLE ALWAYS RULE"];
    cursor.refuse(&rules).map_err(|error| error.hint("Use a view or a trigger."))?;
    super::trigger::enable(cursor)
}

/// Parses the rest of `ALTER INDEX`.
pub(super) fn alter_index(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let if_exists = cursor.if_exists();
    let name = cursor.object_name()?;
    if cursor.eat_all(&["attach", "partition"]) {
        return cursor.object_name().map(|partition_index| {
            Statement::Object(Box::new(ObjectStatement::AttachIndex(name, partition_index)))
        });
    }
    if !cursor.eat("rename") {
        let kind = ObjectKind::Index;
        let actions = cursor.list(action)?;
        return Ok(Statement::AlterTable(Box::new(AlterTable {
            only: false,
            name,
            if_exists,
            actions,
            kind,
        })));
    }
    cursor.expect("to")?;
    let kind = ObjectKind::Index;
    let part = RenamedPart::Whole;
    let to = cursor.name()?;
    Ok(Statement::Rename(Rename { kind, name, if_exists, only: false, part, to }))
}

/// Parses the rest of `ALTER SEQUENCE`.
pub(super) fn alter_sequence(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let if_exists = cursor.if_exists();
    let name = cursor.object_name()?;
    if cursor.eat("rename") {
        cursor.expect("to")?;
        let kind = ObjectKind::Sequence;
        let part = RenamedPart::Whole;
        let to = cursor.name()?;
        return Ok(Statement::Rename(Rename { kind, name, if_exists, only: false, part, to }));
    }
    if cursor.eat_all(&["owner", "to"]) {
        let options = Default::default();
        let owner = Some(object::role(cursor)?);
        let alter = AlterSequence { name, if_exists, options, owner };
        return Ok(Statement::AlterSequence(Box::new(alter)));
    }
    if cursor.at_word("set") {
        let kind = ObjectKind::Sequence;
        let actions = vec![action(cursor)?];
        return Ok(Statement::AlterTable(Box::new(AlterTable {
            only: false,
            name,
            if_exists,
            actions,
            kind,
        })));
    }
    let options = sequence::options(cursor, |cursor| cursor.at_end())?;
    let alter = AlterSequence { name, if_exists, options, owner: None };
    Ok(Statement::AlterSequence(Box::new(alter)))
}

/// Returns 0A000 with the next word, or a syntax error if there is none.
fn unknown(cursor: &Cursor, verb: &str) -> SqlError {
    match cursor.peek_word() {
        Some(word) => cursor.unsupported(&format!("{verb} … {}", word.to_ascii_uppercase())),
        None => cursor.unexpected(),
    }
}

fn action(cursor: &mut Cursor) -> Result<AlterTableAction, SqlError> {
    if cursor.eat("reset") {
        return cursor.storage_options().map(AlterTableAction::ResetOptions);
    }
    if let Some(setting) = tuning::table_setting(cursor)? {
        return Ok(AlterTableAction::Setting(setting));
    } else if cursor.eat_all(&["alter", "constraint"]) {
        return Ok(AlterTableAction::AlterConstraint(
            cursor.name()?,
            super::reference::timing(cursor)?,
        ));
    } else if cursor.eat("of") {
        return Ok(AlterTableAction::OfType(Some(cursor.type_name()?)));
    } else if cursor.eat_all(&["not", "of"]) {
        return Ok(AlterTableAction::OfType(None));
    } else if tuning::fixed_setting(cursor)? {
        return Ok(AlterTableAction::Options(Vec::new()));
    }
    if cursor.eat("add") {
        return add(cursor);
    }
    if cursor.eat("drop") {
        let is_constraint = cursor.eat("constraint");
        if !is_constraint {
            cursor.eat("column");
        }
        let if_exists = cursor.if_exists();
        let name = cursor.name()?;
        let cascade = cursor.cascade();
        return Ok(match is_constraint {
            true => AlterTableAction::DropConstraint { name, if_exists, cascade },
            false => AlterTableAction::DropColumn { name, if_exists, cascade },
        });
    }
    if let Some(action) = switch(cursor)? {
        return Ok(action);
    }
    let inherits = cursor.eat("inherit");
    if inherits || cursor.eat_all(&["no", "inherit"]) {
        return Ok(AlterTableAction::Inherit(cursor.object_name()?, inherits));
    }
    if cursor.eat_all(&["validate", "constraint"]) {
        return Ok(AlterTableAction::ValidateConstraint(cursor.name()?));
    }
    if cursor.eat_all(&["owner", "to"]) {
        return Ok(AlterTableAction::Owner(object::role(cursor)?));
    }
    if cursor.eat_all(&["set", "schema"]) {
        return Ok(AlterTableAction::Schema(cursor.name()?));
    }
    if cursor.at_word("set") && cursor.peek_word_at(1).is_none() {
        cursor.skip(1);
        return Ok(AlterTableAction::Options(cursor.storage_options()?));
    }
    if cursor.at_word("alter") && cursor.peek_word_at(1).as_deref() != Some("constraint") {
        cursor.skip(1);
        cursor.eat("column");
        let name = cursor.name()?;
        return Ok(AlterTableAction::AlterColumn { name, change: column_change(cursor)? });
    }
    cursor.refuse(&["OPTIONS"])?;
    Err(cursor.unexpected())
}

fn add(cursor: &mut Cursor) -> Result<AlterTableAction, SqlError> {
    if create_table::at_table_constraint(cursor) {
        return Ok(AlterTableAction::AddConstraint(create_table::table_constraint(cursor)?));
    }
    cursor.eat("column");
    let if_not_exists = cursor.if_not_exists();
    let column = create_table::column(cursor)?;
    Ok(AlterTableAction::AddColumn { column, if_not_exists })
}

fn column_change(cursor: &mut Cursor) -> Result<ColumnChange, SqlError> {
    if let Some(setting) = tuning::column_setting(cursor)? {
        return Ok(ColumnChange::Setting(setting));
    }
    if cursor.eat("type") || cursor.eat_all(&["set", "data", "type"]) {
        let ty = cursor.type_name()?;
        let collation = cursor.collation()?;
        let using = if cursor.eat("using") { Some(cursor.expr()?) } else { None };
        return Ok(ColumnChange::Type { ty, using, collation });
    }
    if cursor.eat_all(&["set", "default"]) {
        return cursor.source_expr().map(ColumnChange::Default);
    }
    if cursor.eat_all(&["drop", "default"]) {
        return Ok(ColumnChange::DropDefault);
    }
    if cursor.eat_all(&["set", "not", "null"]) {
        return Ok(ColumnChange::NotNull);
    }
    if cursor.eat_all(&["drop", "not", "null"]) {
        return Ok(ColumnChange::Nullable);
    }
    if cursor.eat_all(&["drop", "identity"]) {
        return Ok(ColumnChange::DropIdentity { if_exists: cursor.if_exists() });
    }
    if cursor.eat_all(&["drop", "expression"]) {
        return Ok(ColumnChange::DropExpression { if_exists: cursor.if_exists() });
    }
    if cursor.eat_all(&["add", "generated"]) {
        let always = create_table::always(cursor)?;
        cursor.expect("as")?;
        cursor.expect("identity")?;
        let options = sequence::options_in_parentheses(cursor)?;
        return Ok(ColumnChange::AddIdentity { always, options });
    }
    let is_identity = |word: Option<String>| {
        word.is_some_and(|word| {
            ["generated", "increment", "start", "restart", "cache", "cycle", "minvalue"]
                .contains(&word.as_str())
                || ["maxvalue", "no", "sequence"].contains(&word.as_str())
        })
    };
    if cursor.at_word("restart") || cursor.at_word("set") && is_identity(cursor.peek_word_at(1)) {
        return set_identity(cursor);
    }
    Err(unknown(cursor, "ALTER TABLE … ALTER COLUMN"))
}

/// Parses `SET GENERATED …`, `SET option` and `RESTART`, of which there may be several.
fn set_identity(cursor: &mut Cursor) -> Result<ColumnChange, SqlError> {
    let mut always = None;
    let mut options = Default::default();
    while cursor.at_word("set") || cursor.at_word("restart") {
        if cursor.eat_all(&["set", "generated"]) {
            always = Some(create_table::always(cursor)?);
        } else {
            cursor.eat("set");
            sequence::option(cursor, &mut options)?;
        }
    }
    Ok(ColumnChange::SetIdentity { always, options: Box::new(options) })
}
