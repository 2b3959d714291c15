//! `has_table_privilege` and its like.

use super::names;
use crate::context::execution::ExecContext;
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::{AclItem, SecuredKind};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// A list as PostgreSQL writes `aclitem[]`.
pub(super) fn shown(catalog: &Catalog, owner: u32, list: &[AclItem]) -> Datum {
    let name = |stored| match catalog.security.roles.get(&if stored == privilege::OWNER {
        owner
    } else {
        stored
    }) {
        Some(role) if role.name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') => {
            role.name.clone()
        }
        Some(role) => quote_ident(&role.name),
        None if stored == privilege::EVERY_ROLE => String::new(),
        None => stored.to_string(),
    };
    let item = |item: &AclItem| {
        let letters: String = privilege::each(item.rights)
            .flat_map(|(bit, letter, _)| {
                [letter].into_iter().chain((item.options & bit != 0).then_some('*'))
            })
            .collect();
        Datum::text(&format!("{}={letters}/{}", name(item.grantee), name(item.grantor)))
    };
    Datum::array(DataType::Text, list.iter().map(item).collect())
}

fn find(context: &ExecContext, kind: &str, given: &Datum) -> Result<u32, SqlError> {
    let found = match (kind, given.as_str()) {
        (_, None) => given.clone(),
        ("role", Some("public")) => Datum::Oid(privilege::EVERY_ROLE),
        ("role", Some(name)) => names::named(context, "regrolein", name)?,
        ("schema", Some(name)) => names::named(context, "regnamespacein", &quote_ident(name))?,
        ("type", Some(name)) => names::named(context, "regtypein", name)?,
        ("function", Some(name)) => names::named(context, "regprocedurein", name)?,
        ("database", Some(name)) => Datum::Oid(
            context
                .catalog()?
                .database(name)
                .ok_or_else(|| {
                    SqlError::new(
                        sqlstate::INVALID_CATALOG_NAME,
                        format!("database \"{name}\" does not exist"),
                    )
                })?
                .oid,
        ),
        ("table" | "sequence" | "column" | "any_column", Some(name)) => {
            names::regclass(context, name)?
        }
        _ => Datum::Oid(1), // languages and tablespaces have no lists
    };
    Ok(found.as_i64().and_then(|oid| oid.try_into().ok()).unwrap_or(0))
}

pub(super) fn call(context: &ExecContext, name: &str, args: &[Datum]) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;
    let mut authority = context.authority(&catalog);
    let kind = match name {
        "row_security_active" => {
            return Ok(Datum::Bool(
                authority.policies(find(context, "table", &args[0])?).is_some(),
            ));
        }
        "acldefault" => return default_acl(context, &catalog, args),
        "pg_has_role" => "role",
        _ => name
            .strip_prefix("has_")
            .and_then(|rest| rest.strip_suffix("_privilege"))
            .ok_or_else(|| SqlError::unsupported(format!("function {name}")))?,
    };
    let (role, args) = args.split_at(args.len() - if kind == "column" { 3 } else { 2 });
    if let [role] = role {
        authority.role = find(context, "role", role)?;
    }
    let oid = find(context, kind, &args[0])?;
    let (object, mut holds) = (catalog.secured(authority.database, oid), authority.is_superuser());
    for word in args[args.len() - 1].as_str().unwrap_or_default().split(',').map(str::trim) {
        let lower = word.to_lowercase();
        let plain =
            lower.trim_end_matches(" with grant option").trim_end_matches(" with admin option");
        let unknown = || {
            SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("unrecognized privilege type: \"{word}\""),
            )
        };
        if kind == "role" {
            let reach = match plain {
                "member" => Reach::Any,
                "usage" => Reach::Privileges,
                "set" => Reach::SetRole,
                _ => return Err(unknown()),
            };
            holds |= if plain == lower {
                authority.reaches(oid, reach)
            } else {
                authority.administers(oid)
            };
            continue;
        }
        let right = privilege::named(plain).ok_or_else(unknown)?;
        let operation = match (kind, args[1].as_str()) {
            ("any_column", _) => Operation::AnyColumn(right),
            ("column", Some(column)) if object.is_some() => {
                Operation::Column(right, catalog.column_number(oid, column)?)
            }
            ("column", _) => Operation::Column(right, args[1].as_i64().unwrap_or(0) as i16),
            _ => Operation::Whole(right),
        };
        if object.is_none() && FIRST_USER_OID <= oid {
            return Ok(Datum::Null);
        }
        holds |= if plain == lower {
            authority.authorize(operation, oid).is_ok()
        } else {
            object
                .as_ref()
                .is_some_and(|object| authority.holds(operation, object, |item| item.options))
        };
    }
    Ok(Datum::Bool(holds))
}

fn default_acl(
    context: &ExecContext,
    catalog: &Catalog,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let kinds = [
        ("r", SecuredKind::Table),
        ("s", SecuredKind::Sequence),
        ("f", SecuredKind::Routine),
        ("T", SecuredKind::Type),
        ("n", SecuredKind::Schema),
        ("d", SecuredKind::Database),
    ];
    let list = kinds
        .iter()
        .find(|(letter, _)| args[0].as_str() == Some(letter))
        .map_or(Vec::new(), |(_, kind)| kind.default_list());
    Ok(shown(catalog, find(context, "role", &args[1])?, &list))
}
