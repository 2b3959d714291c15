//! `has_table_privilege` and its like.

use crate::functions::Outcome;
use crate::names;
use crate::rows::fixed_rows;
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::{AclItem, SecuredKind};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// A list as PostgreSQL writes `aclitem[]`.
pub(crate) fn shown(catalog: &Catalog, owner: u32, list: &[AclItem]) -> Datum {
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

/// The kind of object whose privileges a function tests.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Inquired {
    Role,
    Table,
    Sequence,
    Column,
    AnyColumn,
    Database,
    Schema,
    Function,
    Type,
    Language,
    Tablespace,
    Server,
    ForeignDataWrapper,
}

impl Inquired {
    /// Returns the privileges that such an object can have.
    fn rights(self) -> privilege::Rights {
        match self {
            Self::Table => SecuredKind::Table.all(),
            Self::Sequence => SecuredKind::Sequence.all(),
            Self::Column | Self::AnyColumn => privilege::OF_COLUMNS,
            Self::Database => SecuredKind::Database.all(),
            Self::Schema => SecuredKind::Schema.all(),
            Self::Function => privilege::EXECUTE,
            Self::Tablespace => privilege::CREATE,
            Self::Role | Self::Type | Self::Language | Self::Server | Self::ForeignDataWrapper => {
                privilege::USAGE
            }
        }
    }
}

/// Returns `false` if a relation or the number of a column is unknown. Fails for a wrong kind of relation, or an unknown name of a column.
fn exists(
    context: &ExecContext,
    kind: Inquired,
    oid: u32,
    column: &Datum,
) -> Result<bool, SqlError> {
    if !matches!(
        kind,
        Inquired::Table | Inquired::Sequence | Inquired::Column | Inquired::AnyColumn
    ) {
        return Ok(true);
    }
    let catalog = context.catalog()?;
    let (name, columns): (&str, Vec<(i16, &str)>) =
        match (catalog.relation_by_oid(oid), super::views::by_oid(oid)) {
            (Some(Relation::Sequence(_)), _) => return Ok(true),
            (Some(relation), _) => (relation.name(), catalog.all_column_names(oid)),
            (None, Some(system_view)) => (
                system_view.name,
                (1..).zip(system_view.columns.iter().map(|(name, _)| *name)).collect(),
            ),
            (None, None) => return Ok(catalog.type_by_oid(oid).is_some()),
        };
    match (kind, column.as_str()) {
        (Inquired::Sequence, _) => {
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence")))
        }
        (Inquired::Column, Some(column))
            if columns.iter().all(|(_, column_name)| *column_name != column) =>
        {
            let message = format!("column \"{column}\" of relation \"{name}\" does not exist");
            Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message))
        }
        (Inquired::Column, None) => {
            Ok(columns.iter().any(|(number, _)| column.as_i64() == Some(i64::from(*number))))
        }
        _ => Ok(true), // needs no column
    }
}

/// Returns the OID of an object that is given by its name or its OID.
pub(crate) fn find(context: &ExecContext, kind: Inquired, given: &Datum) -> Result<u32, SqlError> {
    let Some(name) = given.as_str() else { return given.get() };
    let missing = |state, what| SqlError::new(state, format!("{what} \"{name}\" does not exist"));
    let listed = |table, what| {
        let row = fixed_rows(table, context)?.into_iter().find(|row| row[1] == *given);
        row.ok_or_else(|| missing(sqlstate::UNDEFINED_OBJECT, what))?[0].get()
    };
    match kind {
        Inquired::Role if name == "public" => Ok(privilege::EVERY_ROLE),
        Inquired::Role => names::named(context, &DataType::Regrole, &quote_ident(name))?.get(),
        Inquired::Sequence | Inquired::Table | Inquired::Column | Inquired::AnyColumn => {
            names::regclass(context, name)?.get()
        }
        Inquired::Database => {
            let found = context.catalog()?.database(name).map(|database| database.oid);
            found.ok_or_else(|| missing(sqlstate::INVALID_CATALOG_NAME, "database"))
        }
        Inquired::Schema => {
            names::named(context, &DataType::Regnamespace, &quote_ident(name))?.get()
        }
        Inquired::Function => names::named(context, &DataType::Reg(oid::REGPROCEDURE), name)?.get(),
        Inquired::Type => names::named(context, &DataType::Regtype, name)?.get(),
        Inquired::Language => listed("pg_language", "language"),
        Inquired::Tablespace => listed("pg_tablespace", "tablespace"),
        Inquired::Server => listed("pg_foreign_server", "server"),
        Inquired::ForeignDataWrapper => listed("pg_foreign_data_wrapper", "foreign-data wrapper"),
    }
}

pub(crate) fn row_security_active(context: &ExecContext, table: &Datum) -> Outcome {
    let catalog = context.catalog()?;
    let table = find(context, Inquired::Table, table)?;
    Ok(Datum::Bool(context.authority(&catalog).policies(table).is_some()))
}

/// Tests privileges. The arguments are an optional role, the object, a column for [`Inquired::Column`], and the privileges.
pub(crate) fn has(context: &ExecContext, kind: Inquired, args: &[Datum]) -> Outcome {
    let catalog = context.catalog()?;
    let mut authority = context.authority(&catalog);

    // Without a role in the arguments, the current role is tested.
    let (role, args) = args.split_at(args.len() - if kind == Inquired::Column { 3 } else { 2 });
    if let [role] = role {
        authority.role = find(context, Inquired::Role, role)?;
    }
    let oid = find(context, kind, &args[0])?;

    // The result is true if the role holds any of the listed privileges.
    let object = catalog.secured(authority.database, oid);
    let mut holds = kind == Inquired::Role && authority.is_superuser();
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
        if kind == Inquired::Role {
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
        if kind == Inquired::Table && plain == "rule" {
            continue;
        } // no role has this former privilege
        let right = privilege::named(plain)
            .filter(|right| right & kind.rights() != 0)
            .ok_or_else(unknown)?;
        // An object or a column that does not exist gives NULL.
        if !exists(context, kind, oid, &args[1])? {
            return Ok(Datum::Null);
        }
        let operation = match (kind, args[1].as_str()) {
            (Inquired::AnyColumn, _) => Operation::AnyColumn(right),
            (Inquired::Column, Some(column)) if object.is_some() => {
                Operation::Column(right, catalog.column_number(oid, column)?)
            }
            (Inquired::Column, _) => Operation::Column(right, args[1].as_i64().unwrap_or(0) as i16),
            _ => Operation::Whole(right),
        };
        if object.is_none() && FIRST_USER_OID <= oid {
            return Ok(Datum::Null);
        }
        // If `plain` differs from `lower`, the test is for the grant option.
        holds |= authority.is_superuser()
            || if plain == lower {
                authority.authorize(operation, oid).is_ok()
            } else {
                object
                    .as_ref()
                    .is_some_and(|object| authority.holds(operation, object, |item| item.options))
            };
    }
    Ok(Datum::Bool(holds))
}

pub(crate) fn default_acl(context: &ExecContext, kind: &str, owner: u32) -> Outcome {
    let kinds = [
        ("r", SecuredKind::Table),
        ("s", SecuredKind::Sequence),
        ("f", SecuredKind::Routine),
        ("T", SecuredKind::Type),
        ("n", SecuredKind::Schema),
        ("d", SecuredKind::Database),
        ("L", SecuredKind::LargeObject),
    ];
    let list = kinds
        .iter()
        .find(|(letter, _)| *letter == kind)
        .map_or(Vec::new(), |(_, kind)| kind.default_list());
    Ok(shown(&*context.catalog()?, owner, &list))
}
