//! Parses CREATE and ALTER for users and roles.

use super::object;
use crate::ast::{CreateRole, MemberChange, Statement};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses the rest of a CREATE or ALTER statement. `login` is the default of the LOGIN option; `None` for
/// ALTER.
pub(super) fn create_role(cursor: &mut Cursor, login: Option<bool>) -> Result<Statement, SqlError> {
    let mut role = CreateRole {
        name: if login.is_none() { object::role(cursor)? } else { cursor.unreserved_name()? },
        inherit: None,
        replication: None,
        bypasses_policies: None,
        connection_limit: None,
        valid_until: None,
        renamed: None,
        grants: Vec::new(),
        alter: login.is_none(),
        has_sysid: false,
        password: None,
        login,
        superuser: None,
        create_database: None,
        create_role: None,
    };
    cursor.eat("with");
    while !cursor.at_end() {
        option(cursor, &mut role)?;
    }
    Ok(Statement::CreateRole(Box::new(role)))
}

fn option(cursor: &mut Cursor, role: &mut CreateRole) -> Result<(), SqlError> {
    let grant = |roles, members, admin| MemberChange {
        is_grant: true,
        roles,
        members,
        options: [Some(admin), None, None],
        grantor: None,
    };
    cursor.refuse(&["UNENCRYPTED"])?;
    let named_role = vec![role.name.clone()];
    let is_admin = cursor.at_word("admin");
    if cursor.eat("password") || cursor.eat_all(&["encrypted", "password"]) {
        role.password = Some(if cursor.eat("null") { None } else { Some(cursor.string()?) });
    } else if cursor.eat_all(&["connection", "limit"]) {
        role.connection_limit = Some(cursor.integer()?);
    } else if !role.alter && cursor.eat("sysid") {
        role.has_sysid = cursor.integer().map(|_| true)?;
    } else if cursor.eat_all(&["valid", "until"]) {
        role.valid_until = Some(cursor.string()?);
    } else if role.alter && cursor.eat_all(&["rename", "to"]) {
        role.renamed = Some(cursor.name()?);
    } else if cursor.eat_all(&["in", "role"]) || cursor.eat_all(&["in", "group"]) {
        // IN ROLE makes this role a member of others. ROLE, USER and ADMIN make others its members.
        role.grants.push(grant(cursor.list(object::role)?, named_role, false));
    } else if cursor.eat("role") || cursor.eat("user") || cursor.eat("admin") {
        role.grants.push(grant(named_role, cursor.list(object::role)?, is_admin));
    } else {
        // The other options are flags, which the prefix NO turns off.
        let word = cursor.peek_word().unwrap_or_default();
        let attribute = match word.strip_prefix("no").unwrap_or(&word) {
            "login" => &mut role.login,
            "superuser" => &mut role.superuser,
            "createdb" => &mut role.create_database,
            "createrole" => &mut role.create_role,
            "inherit" => &mut role.inherit,
            "replication" => &mut role.replication,
            "bypassrls" => &mut role.bypasses_policies,
            _ => return Err(cursor.unexpected()),
        };
        *attribute = Some(!word.starts_with("no"));
        cursor.skip(1);
    }
    Ok(())
}
