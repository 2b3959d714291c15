//! CREATE ROLE, ALTER ROLE, and memberships.

use crate::common::{lock, names};
use shardforge_base::auth::principal::{Principal, RoleGrant, SUPERUSER, SUPERUSER_OID};
use shardforge_base::auth::scram;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::evaluator::Evaluator;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{CreateRole, MemberChange, Name};
use shardforge_planner::catalog::authorize::{Authority, Reach};
use shardforge_planner::catalog::snapshot::{Catalog, DATABASE_OWNER};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows::{self, Locked};
use shardforge_value::codec::text::parse_text;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

fn check_name(name: &str) -> Result<(), SqlError> {
    if name.starts_with("pg_")
        || matches!(name, "public" | "none" | "current_user" | "current_role" | "session_user")
    {
        let message = format!("role name \"{name}\" is reserved");
        return Err(SqlError::new(sqlstate::RESERVED_NAME, message));
    }
    Ok(())
}

async fn locked(name: &Name, context: &ExecContext) -> Result<Locked<Principal>, SqlError> {
    let find = |catalog: &Catalog| {
        let role = names::role(context, catalog, name)?;
        check_name(&role.name).map(|()| catalog.security.roles.get(&role.oid).cloned())
    };
    lock::bind(context, find).await?.ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
    })
}

pub(crate) async fn define(role: &CreateRole, context: &ExecContext) -> Result<(), SqlError> {
    let txn = &context.open.txn;

    // Begin with the locked role for ALTER, or with a plain one for CREATE.
    let old = if role.alter { Some(locked(&role.name, context).await?) } else { None };
    let mut new = match &old {
        Some(old) => Principal::clone(&old.value),
        None => Principal::plain(context.new_number().await?, &role.name.text),
    };
    if role.has_sysid {
        names::notice(context, "SYSID can no longer be specified".to_owned());
    }
    apply(role, &mut new, context).await?;
    if new.oid == SUPERUSER_OID && (!new.superuser || new.name != SUPERUSER) {
        return Err(SqlError::unsupported("this change of the first superuser"));
    }
    context.open.change_catalog()?;

    // The name is the key of the row, so a renamed role needs a new row.
    match old {
        Some(old) if old.value.name == new.name => rows::replace(txn, &old, &new).await?,
        old => {
            check_name(&new.name)?;
            if let Some(old) = old {
                rows::delete(txn, &old).await?;
            }
            match rows::insert_described(txn, &new).await {
                Err(TxnError::Duplicate { .. }) => {
                    let message = format!("role \"{}\" already exists", new.name);
                    return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
                }
                other => other?,
            }
        }
    }
    context.open.catalog_changed();

    // Apply the memberships that the statement lists.
    for change in &role.grants {
        change_members(change, context).await?;
    }
    Ok(())
}

async fn apply(
    role: &CreateRole,
    new: &mut Principal,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let options = &mut new.options;

    // An attribute that the statement omits keeps its value.
    for (value, given) in [
        (&mut new.superuser, role.superuser),
        (&mut new.login, role.login),
        (&mut new.create_database, role.create_database),
        (&mut new.create_role, role.create_role),
        (&mut options.no_inherit, role.inherit.map(|inherit| !inherit)),
        (&mut options.replication, role.replication),
        (&mut options.bypasses_policies, role.bypasses_policies),
    ] {
        *value = given.unwrap_or(*value);
    }
    if let Some(name) = &role.renamed {
        new.name.clone_from(&name.text);
    }
    if let Some(limit) = role.connection_limit {
        if !(-1..=i32::MAX.into()).contains(&limit) {
            let message = format!("invalid connection limit: {limit}");
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        options.connection_limit = limit.try_into().ok();
    }
    if let Some(text) = &role.valid_until
        && let Datum::Timestamptz(end) = Evaluator::of(context)
            .with(|context| parse_text(&DataType::Timestamptz, text, &context.moment()))?
    {
        options.valid_until = Some(end);
    }
    let Some(password) = &role.password else { return Ok(()) };
    if password.as_deref() == Some("") {
        let message = "empty string is not a valid password, clearing password";
        context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
    }

    // An empty password removes the verifier. A SCRAM hash is stored as it is, and an MD5 hash is refused.
    new.verifier = match password.as_deref().unwrap_or_default() {
        "" => None,
        text if text.starts_with("SCRAM-SHA-256$")
            || text.strip_prefix("md5").is_some_and(|rest| {
                rest.len() == 32 && rest.bytes().all(|byte| byte.is_ascii_hexdigit())
            }) =>
        {
            Some(
                scram::parse(text)
                    .ok_or_else(|| SqlError::unsupported("this hash of a password"))?,
            )
        }
        text => {
            let salt = [context.services.random(), context.services.random()]
                .map(u64::to_be_bytes)
                .concat();
            Some(scram::derive(text, salt.into(), async || context.tick(4).await).await)
        }
    };
    Ok(())
}

pub(crate) async fn change_members(
    change: &MemberChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let [admin, inherit, set] = change.options;
    let grantor = grantor(change, context).await?;
    for name in &change.members {
        // Memberships are stored in the member.
        let old = locked(name, context).await?;
        let catalog = context.open.catalog().await?;
        let mut new = Principal::clone(&old.value);
        for granted in &change.roles {
            let role = names::role(context, &catalog, granted)?.oid;
            let grants = &mut new.options.member_of;
            // Add or remove the membership. It must not be circular. A REVOKE with options keeps the membership.
            match (change.is_grant, grants.iter().any(|grant| grant.role == role)) {
                (true, false) if role == DATABASE_OWNER => {
                    let message = format!("role \"{granted}\" cannot have explicit members");
                    return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
                }
                (true, false)
                    if (Authority { role, ..context.authority(&catalog) })
                        .roles(Reach::Any)
                        .contains(&new.oid) =>
                {
                    let message = format!("role \"{granted}\" is a member of role \"{name}\"");
                    return Err(SqlError::new(sqlstate::INVALID_GRANT_OPERATION, message));
                }
                (true, false) => {
                    grants.push(RoleGrant { role, grantor, admin: false, inherit: None, set: true })
                }
                (false, false) => context.notice(
                    NoticeSeverity::Warning,
                    SqlError::new(
                        sqlstate::WARNING,
                        format!("role \"{name}\" is not a member of role \"{granted}\""),
                    ),
                ),
                (false, true) if change.options == [None; 3] => {
                    grants.retain(|grant| grant.role != role)
                }
                (true, true) if change.options == [None; 3] => {
                    let message =
                        format!("role \"{name}\" is already a member of role \"{granted}\"");
                    context
                        .notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
                }
                (_, true) => {}
            }
            // Apply the options that the statement names.
            for grant in grants.iter_mut().filter(|grant| grant.role == role) {
                (grant.admin, grant.inherit, grant.set) = (
                    admin.unwrap_or(grant.admin),
                    inherit.or(grant.inherit),
                    set.unwrap_or(grant.set),
                );
            }
        }
        rows::replace(&context.open.txn, &old, &new).await?;
        context.open.catalog_changed();
    }
    Ok(())
}

/// Returns the role of GRANTED BY, or the current one. Only a superuser may name another role.
async fn grantor(change: &MemberChange, context: &ExecContext) -> Result<u32, SqlError> {
    let Some(name) = change.grantor.as_ref().filter(|_| change.is_grant) else {
        return Ok(context.facts.user.oid);
    };
    let catalog = context.open.catalog().await?;
    let role = names::role(context, &catalog, name)?.oid;
    let is_permitted = context.authority(&catalog).has(|principal| principal.oid == role);
    if is_permitted { Ok(role) } else { Err(context.denied("must be superuser to set grantor")) }
}
