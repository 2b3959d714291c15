//! Parses GRANT, REVOKE, default privileges, policies, and changes of ownership.

use sqlparser::tokenizer::Token;

use super::object::role;
use crate::ast::{
    GrantTarget, MemberChange, Name, NewPolicy, PolicyChange, PolicyDefinition, PrivilegeChange,
    SecurityStatement, StorageOption,
};
use crate::cursor::Cursor;
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::{Rights, SecuredKind};
use shardforge_base::error::{SqlError, sqlstate};

/// Returns nothing, and consumes nothing, for other statements.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<SecurityStatement>, SqlError> {
    let start = cursor.index();
    let verb = cursor.peek_word().unwrap_or_default();
    let found = if matches!(verb.as_str(), "grant" | "revoke") {
        // With ON, the statement concerns privileges on objects. Without it, it concerns membership in roles.
        let has_objects = (0..)
            .take_while(|ahead| cursor.peek_at(*ahead).is_some())
            .any(|ahead| cursor.keyword_at(ahead) == "on");
        Some(if has_objects { privileges(cursor, None)? } else { members(cursor)? })
    } else if cursor.eat_all(&["alter", "default", "privileges"]) {
        let mut roles = Vec::new();
        let mut schemas = Vec::new();
        // FOR ROLE and IN SCHEMA may come in either order.
        for _ in 0..2 {
            if cursor.eat_all(&["for", "role"]) || cursor.eat_all(&["for", "user"]) {
                roles = cursor.list(role)?;
            } else if cursor.eat_all(&["in", "schema"]) {
                schemas = cursor.list(Cursor::name)?;
            }
        }
        Some(privileges(cursor, Some(GrantTarget::Defaults(roles, schemas)))?)
    } else if matches!(cursor.keyword_at(3), "add" | "drop") && cursor.eat_all(&["alter", "group"])
    {
        let roles = vec![role(cursor)?];
        let is_grant = cursor.choose(&[("add", true), ("drop", false)])?;
        let members = cursor.expect("user").and_then(|()| cursor.list(role))?;
        Some(SecurityStatement::Group(MemberChange {
            is_grant,
            roles,
            members,
            options: [None; 3],
            grantor: None,
        }))
    } else if cursor.eat_all(&["alter", "large", "object"]) {
        let oid = large_object(cursor)?;
        cursor.expect("owner").and_then(|()| cursor.expect("to"))?;
        Some(SecurityStatement::LargeObjectOwner(oid, role(cursor)?))
    } else if cursor.eat_all(&["comment", "on", "large", "object"]) {
        let oid = large_object(cursor)?;
        cursor.expect("is")?;
        let text = if cursor.eat("null") { String::new() } else { cursor.string()? };
        Some(SecurityStatement::LargeObjectComment(oid, text))
    } else if cursor.eat_all(&["reassign", "owned", "by"]) {
        Some(SecurityStatement::Reassign(
            cursor.list(role)?,
            cursor.expect("to").and_then(|()| role(cursor))?,
        ))
    } else if cursor.eat_all(&["drop", "owned", "by"]) {
        Some(SecurityStatement::DropOwned(cursor.list(role)?, cursor.cascade()))
    } else if matches!(verb.as_str(), "create" | "alter" | "drop")
        && cursor.eat_all(&[&verb, "policy"])
    {
        Some(policy(cursor, &verb)?)
    } else if cursor.eat_all(&["alter", "database"])
        && let Ok(name) = cursor.name()
        && (cursor.keyword_at(1) == "tablespace" && cursor.eat("set")
            || !matches!(cursor.keyword(), "set" | "reset"))
    {
        Some(database(cursor, name)?)
    } else {
        None
    };
    if found.is_none() {
        cursor.seek(start);
    }
    Ok(found)
}

/// Parses the rest of ALTER DATABASE.
fn database(cursor: &mut Cursor, name: Name) -> Result<SecurityStatement, SqlError> {
    Ok(if cursor.eat_all(&["owner", "to"]) {
        SecurityStatement::DatabaseOwner(name, role(cursor)?)
    } else if cursor.eat_all(&["refresh", "collation", "version"]) {
        let refresh = StorageOption { name: Name::new("refresh", true, 0), value: None };
        SecurityStatement::AlterDatabase(name, None, vec![refresh])
    } else if cursor.eat_all(&["rename", "to"]) {
        SecurityStatement::AlterDatabase(name, Some(cursor.name()?), Vec::new())
    } else {
        SecurityStatement::AlterDatabase(name, None, database_options(cursor)?)
    })
}

/// Parses the options of CREATE DATABASE or ALTER DATABASE.
pub(super) fn database_options(cursor: &mut Cursor) -> Result<Vec<StorageOption>, SqlError> {
    cursor.eat("with");
    let mut options = Vec::new();
    while !cursor.at_end() {
        let mut name = cursor.name()?;
        if name.text == "connection" && cursor.eat("limit") {
            name.text.push_str("_limit");
        }
        cursor.eat_token(&Token::Eq);
        options.push(StorageOption { name, value: Some(cursor.option_value()?) });
    }
    Ok(options)
}

fn right(cursor: &mut Cursor) -> Result<Rights, SqlError> {
    let word =
        cursor.peek_word().filter(|word| word != "all").ok_or_else(|| cursor.unexpected())?;
    cursor.skip(1);
    privilege::named(&word).ok_or_else(|| {
        SqlError::new(sqlstate::SYNTAX_ERROR, format!("unrecognized privilege type \"{word}\""))
    })
}

fn grantees(cursor: &mut Cursor, is_grant: bool) -> Result<Vec<Name>, SqlError> {
    cursor.expect(if is_grant { "to" } else { "from" })?;
    cursor.list(|cursor| {
        cursor.eat("group");
        role(cursor)
    })
}

fn granted_by(cursor: &mut Cursor) -> Result<Option<Name>, SqlError> {
    cursor.eat_all(&["granted", "by"]).then(|| role(cursor)).transpose()
}

fn privileges(
    cursor: &mut Cursor,
    defaults: Option<GrantTarget>,
) -> Result<SecurityStatement, SqlError> {
    let is_grant = cursor.eat("grant") || cursor.expect("revoke").map(|()| false)?;
    let only_option = !is_grant && cursor.eat_all(&["grant", "option", "for"]);
    // ALL cannot be a part of a list.
    let rights = if cursor.eat("all") {
        cursor.eat("privileges");
        vec![(None, cursor.column_names()?)]
    } else {
        cursor.list(|cursor| Ok((Some(right(cursor)?), cursor.column_names()?)))?
    };
    cursor.expect("on")?;

    // Find the kind of the objects. It is a plural after ALL and in default privileges.
    // A word before TO, FROM, a period or a comma is a name, and the default kind is TABLE.
    let is_plural = defaults.is_some() || cursor.eat("all");
    let is_name = !is_plural
        && (matches!(cursor.peek_word_at(1).as_deref(), Some("to" | "from"))
            || matches!(cursor.peek_at(1), Some(Token::Period | Token::Comma)));
    let word = cursor.peek_word().filter(|_| !is_name).unwrap_or_default();
    let word = if is_plural { word.strip_suffix('s').unwrap_or_default() } else { &word };
    let named = match word {
        "table" => Some(SecuredKind::Table),
        "sequence" => Some(SecuredKind::Sequence),
        "function" | "procedure" | "routine" => Some(SecuredKind::Routine),
        "type" | "domain" => Some(SecuredKind::Type),
        "schema" => Some(SecuredKind::Schema),
        _ if is_plural => return Err(cursor.unexpected()),
        "database" => Some(SecuredKind::Database),
        "large" => Some(SecuredKind::LargeObject),
        "foreign" | "language" | "parameter" | "tablespace" => {
            return Err(cursor.unsupported("a privilege on this kind of object"));
        }
        _ => None,
    };
    cursor.skip(usize::from(named.is_some()));
    let kind = named.unwrap_or(SecuredKind::Table);

    // Parse the objects.
    let target = match defaults {
        Some(defaults) => defaults,
        None if is_plural => {
            cursor.expect("in")?;
            cursor.expect("schema")?;
            GrantTarget::InSchemas(cursor.list(Cursor::name)?, word.to_owned())
        }
        None if kind == SecuredKind::Routine => {
            GrantTarget::Routines(cursor.list(|cursor| super::routine::name(cursor, word))?)
        }
        None if kind == SecuredKind::LargeObject => {
            cursor.expect("object")?;
            GrantTarget::LargeObjects(cursor.list(large_object)?)
        }
        None => GrantTarget::Named(cursor.list(Cursor::object_name)?),
    };
    let grantees = grantees(cursor, is_grant)?;
    let option = only_option || is_grant && cursor.eat_all(&["with", "grant", "option"]);
    Ok(SecurityStatement::Privileges(PrivilegeChange {
        is_grant,
        rights,
        kind,
        target,
        grantees,
        option,
        grantor: granted_by(cursor)?,
        is_of_domains: word == "domain",
        cascade: !is_grant && cursor.cascade(),
    }))
}

fn members(cursor: &mut Cursor) -> Result<SecurityStatement, SqlError> {
    const OPTIONS: [&str; 3] = ["admin", "inherit", "set"];
    let is_grant = cursor.eat("grant") || !cursor.eat("revoke");
    let mut options = OPTIONS
        .map(|word| (!is_grant && cursor.eat_all(&[word, "option", "for"])).then_some(false));
    let roles = cursor.list(role)?;
    let members = grantees(cursor, is_grant)?;
    if is_grant && cursor.eat("with") {
        cursor.list(|cursor| {
            let at = OPTIONS
                .iter()
                .position(|word| cursor.eat(word))
                .ok_or_else(|| cursor.unexpected())?;
            options[at] = Some(
                cursor.eat("option")
                    || cursor.eat("true")
                    || cursor.expect("false").map(|()| false)?,
            );
            Ok(())
        })?;
    }
    let grantor = granted_by(cursor)?;
    cursor.cascade();
    Ok(SecurityStatement::Members(MemberChange { is_grant, roles, members, options, grantor }))
}

fn policy(cursor: &mut Cursor, verb: &str) -> Result<SecurityStatement, SqlError> {
    let if_exists = verb == "drop" && cursor.if_exists();
    let name = cursor.name()?;
    let table = cursor.expect("on").and_then(|()| cursor.object_name())?;
    if verb == "drop" {
        cursor.cascade();
        return Ok(SecurityStatement::Policies(table, vec![PolicyChange::Drop(name, if_exists)]));
    }
    let mut policy =
        PolicyDefinition { new: None, renamed: None, roles: Vec::new(), conditions: [None, None] };

    // Only CREATE sets the kind and the command of a policy. Only ALTER can rename it.
    if verb == "create" {
        let is_restrictive =
            !cursor.eat_all(&["as", "permissive"]) && cursor.eat_all(&["as", "restrictive"]);
        let is_for_one = cursor.eat("for") && !cursor.eat("all");
        let command = is_for_one.then(|| right(cursor)).transpose()?;
        if Some(privilege::DELETE) < command {
            return Err(cursor.unexpected());
        }
        policy.new = Some(NewPolicy { commands: command.unwrap_or(Rights::MAX), is_restrictive });
    } else if cursor.eat_all(&["rename", "to"]) {
        policy.renamed = Some(cursor.name()?);
    }

    // CREATE and ALTER share the roles and the two conditions.
    if cursor.eat("to") {
        policy.roles = cursor.list(role)?;
    }
    for (words, condition) in
        [&["using"][..], &["with", "check"]].into_iter().zip(&mut policy.conditions)
    {
        if cursor.eat_all(words) {
            cursor.expect_token(&Token::LParen)?;
            *condition = Some(cursor.source_expr()?);
            cursor.expect_token(&Token::RParen)?;
        }
    }
    Ok(SecurityStatement::Policies(table, vec![PolicyChange::Define(name, Box::new(policy))]))
}

/// Reads the OID of a large object.
fn large_object(cursor: &mut Cursor) -> Result<u32, SqlError> {
    let number = cursor.integer()?;
    u32::try_from(number).map_err(|_| {
        let message = format!("value \"{number}\" is out of range for type oid");
        SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}
