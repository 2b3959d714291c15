//! Parses the changes of a domain's constraints and of a composite type's fields.

use super::create_table::table_constraint;
use crate::ast::{
    AttributeChange, DomainChange, Name, ObjectKind, ObjectName, ObjectStatement,
    TableConstraintKind,
};
use crate::cursor::Cursor;
use crate::error::syntax_error;
use shardforge_base::error::SqlError;

/// Parses the rest of ALTER after the name. Returns `None` and reads nothing for other changes.
pub(super) fn definition(
    cursor: &mut Cursor,
    kind: ObjectKind,
    name: &ObjectName,
) -> Result<Option<ObjectStatement>, SqlError> {
    Ok(match kind {
        ObjectKind::Domain => {
            domain(cursor)?.map(|change| ObjectStatement::AlterDomain(name.clone(), change))
        }
        ObjectKind::Type if cursor.peek_word_at(1).as_deref() == Some("attribute") => {
            Some(ObjectStatement::AlterComposite(name.clone(), cursor.list(attribute)?))
        }
        _ => None,
    })
}

fn domain(cursor: &mut Cursor) -> Result<Option<DomainChange>, SqlError> {
    Ok(Some(if cursor.eat_all(&["set", "default"]) {
        DomainChange::Default(Some(Box::new(cursor.source_expr()?)))
    } else if cursor.eat_all(&["drop", "default"]) {
        DomainChange::Default(None)
    } else if cursor.eat_all(&["set", "not", "null"]) {
        DomainChange::NotNull(true)
    } else if cursor.eat_all(&["drop", "not", "null"]) {
        DomainChange::NotNull(false)
    } else if cursor.eat("add") {
        let constraint = table_constraint(cursor)?;
        let TableConstraintKind::Check(clause) = constraint.kind else {
            return Err(syntax_error(
                "this constraint is not possible for domains",
                constraint.position,
            ));
        };
        DomainChange::Add(constraint.name, clause)
    } else if cursor.eat_all(&["drop", "constraint"]) {
        let if_exists = cursor.if_exists();
        let name = cursor.name()?;
        cursor.cascade(); // no object depends on a check
        DomainChange::Drop(name, if_exists)
    } else if cursor.eat_all(&["rename", "constraint"]) {
        let name = cursor.name()?;
        cursor.expect("to")?;
        DomainChange::Rename(name, cursor.name()?)
    } else if cursor.eat_all(&["validate", "constraint"]) {
        DomainChange::Validate(cursor.name()?)
    } else {
        return Ok(None);
    }))
}

fn attribute(cursor: &mut Cursor) -> Result<(Name, AttributeChange, bool), SqlError> {
    let verb = cursor.choose(&["add", "drop", "alter", "rename"].map(|word| (word, word)))?;
    cursor.expect("attribute")?;
    let if_exists = verb == "drop" && cursor.if_exists();
    let name = cursor.name()?;
    let change = match verb {
        "add" => AttributeChange::Add((cursor.type_name()?, cursor.collation()?)),
        "drop" => AttributeChange::Drop(if_exists),
        "alter" => {
            cursor.eat_all(&["set", "data"]);
            cursor.expect("type")?;
            AttributeChange::Retype((cursor.type_name()?, cursor.collation()?))
        }
        _ => {
            cursor.expect("to")?;
            AttributeChange::Rename(cursor.name()?)
        }
    };
    Ok((name, change, cursor.cascade()))
}
