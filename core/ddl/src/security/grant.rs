//! GRANT, REVOKE and default privileges.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::common::{comment_rows, lock, names, object_locks};
use crate::routine::function;
use crate::security::authorizer;
use shardforge_base::auth::privilege::{self, AclItem, Rights, SecuredKind};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{
    GrantTarget, Name, ObjectName, PrivilegeChange, RoutineKind, RoutineName, TypeReference,
};
use shardforge_planner::bind::resolve_reference;
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::objects::TypeShape;
use shardforge_planner::catalog::security::{AccessControl, AccessControlKey, Secured};
use shardforge_planner::catalog::snapshot::{Catalog, PG_CATALOG, Relation};
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;
use shardforge_value::functions::{FunctionDef, candidates};

/// The least size of one stored privilege. All those of an object share a row of the catalog.
const ITEM_BYTES: usize = 36;

/// Locks the protection of an object and changes it.
pub(crate) async fn edit(
    of: AccessControlKey,
    context: &ExecContext,
    change: impl FnOnce(&mut AccessControl) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let empty = AccessControl { of, ..AccessControl::default() };
    context.open.change_catalog()?;
    let old = rows::lock::<AccessControl>(txn, empty.key(), context.facts.wait).await?;
    let mut new = old.as_ref().map_or(&empty, |old| &old.value).clone();
    change(&mut new)?;
    let mut lost = Vec::from_iter(
        old.iter().flat_map(|locked| &locked.value.policies).map(|policy| policy.oid),
    );
    lost.retain(|oid| new.policies.iter().all(|policy| policy.oid != *oid));
    Box::pin(comment_rows::remove_on_each(context, lost)).await?;
    match old {
        Some(old) if new == empty => rows::delete(txn, &old).await?,
        Some(old) => rows::replace(txn, &old, &new).await?,
        None if new == empty => {}
        None => rows::insert_described(txn, &new).await?,
    }
    context.open.catalog_changed();
    context.tick(10).await;
    Ok(())
}

/// The numbers of roles. `public` is every role.
pub(crate) fn grantees(
    names: &[Name],
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Vec<u32>, SqlError> {
    names
        .iter()
        .map(|name| {
            if name.text == "public" {
                Ok(privilege::EVERY_ROLE)
            } else {
                names::role(context, catalog, name).map(|role| role.oid)
            }
        })
        .collect()
}

pub(crate) fn database(catalog: &Catalog, name: &Name) -> Result<u32, SqlError> {
    catalog.database(&name.text).map(|found| found.oid).ok_or_else(|| {
        SqlError::new(sqlstate::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
    })
}

/// What a statement names.
struct Targets<'a> {
    objects: Vec<Secured>,
    /// The functions that have no privileges of their own.
    skipped: Vec<&'a ObjectName>,
}

fn targets<'a>(
    change @ PrivilegeChange { kind, target, .. }: &'a PrivilegeChange,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Targets<'a>, SqlError> {
    let mut skipped = Vec::new();
    let here = context.facts.database.oid;
    let schema = |name: &Name| {
        catalog
            .schema(here, &name.text)
            .map(|found| found.oid)
            .ok_or_else(|| names::no_schema(&name.text))
    };
    let named = |name: &ObjectName| match kind {
        SecuredKind::Database => database(catalog, name.name()),
        SecuredKind::Schema => schema(name.name()),
        SecuredKind::Type => names::find_type(context, catalog, name)?
            .map(|found| found.definition.oid)
            .ok_or_else(|| {
                SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
            }),
        _ => relation(name, *kind, context, catalog),
    };
    let oids: Result<Vec<u32>, SqlError> = match target {
        GrantTarget::Named(names) => names.iter().map(named).collect(),
        GrantTarget::LargeObjects(_) => Ok(Vec::new()), // the catalog does not contain them
        GrantTarget::Routines(names) => names
            .iter()
            .filter_map(|name| {
                let found = routine(name, change, context, catalog).transpose();
                skipped.extend(found.is_none().then_some(&name.name));
                found
            })
            .collect(),
        // ALL … IN SCHEMA selects the existing objects of the statement's kind.
        GrantTarget::InSchemas(schemas, word) => {
            schemas.iter().try_for_each(|name| schema(name).map(drop))?;
            let relations = catalog
                .relations(here)
                .filter(|relation| relation.index().is_none())
                .map(|relation| (relation.schema(), relation.oid()));
            let routines = catalog
                .routines(here)
                .filter(|routine| includes(word, routine.kind()))
                .map(|routine| (routine.schema.as_str(), routine.oid));
            let within = relations
                .chain(routines)
                .filter(|(schema_name, _)| schemas.iter().any(|name| name.text == *schema_name));
            let objects = within
                .filter_map(|(_, oid)| catalog.secured(here, oid))
                .filter(|object| object.kind == *kind)
                .collect();
            return Ok(Targets { objects, skipped });
        }
        // Default privileges have one object for each role and schema. The schema 0 stands for all.
        GrantTarget::Defaults(roles, schemas) => {
            let role = |name| Ok(names::role(context, catalog, name)?.oid);
            let roles = if roles.is_empty() {
                vec![context.facts.user.oid]
            } else {
                roles.iter().map(role).collect::<Result<_, SqlError>>()?
            };
            let schemas = if schemas.is_empty() {
                vec![0]
            } else {
                schemas.iter().map(schema).collect::<Result<_, SqlError>>()?
            };
            let future = |owner, schema| Secured {
                of: (here, owner, Some((schema, *kind))),
                kind: *kind,
                word: "default privileges",
                name: String::new(),
                owner,
            };
            let objects = roles
                .iter()
                .flat_map(|role| schemas.iter().map(|schema| future(*role, *schema)))
                .collect();
            return Ok(Targets { objects, skipped });
        }
    };
    let objects = oids?.into_iter().filter_map(|oid| catalog.secured(here, oid)).collect();
    Ok(Targets { objects, skipped })
}

/// Whether ALL FUNCTIONS, PROCEDURES or ROUTINES includes a kind of routines.
fn includes(word: &str, kind: &str) -> bool {
    word == "routine" || word == kind || (word, kind) == ("function", "aggregate")
}

/// The privileges of a statement by column.
fn wanted(
    change: &PrivilegeChange,
    object: &Secured,
    catalog: &Catalog,
) -> Result<BTreeMap<i16, Rights>, SqlError> {
    let mut wanted = BTreeMap::new();
    for (given, columns) in &change.rights {
        let (valid, what) = if columns.is_empty() {
            (object.kind.all(), object.word)
        } else {
            (privilege::OF_COLUMNS, "column")
        };
        if let Some((.., word)) = privilege::each(given.unwrap_or(0) & !valid).next() {
            let message = format!("invalid privilege type {word} for {what}");
            return Err(SqlError::new(sqlstate::INVALID_GRANT_OPERATION, message));
        }
        for column in columns
            .iter()
            .map(|name| catalog.column_number(object.of.1, &name.text))
            .chain(columns.is_empty().then_some(Ok(0)))
        {
            let column = column?;
            // `pg_attribute` could not show it, so a dump would lose it.
            if column < 0 {
                return Err(SqlError::unsupported("a privilege on a system column"));
            }
            *wanted.entry(column).or_default() |= given.unwrap_or(valid);
        }
    }
    Ok(wanted)
}

/// Runs GRANT or REVOKE. It waits for an open DROP of its objects, and for ACCESS EXCLUSIVE on a relation.
pub(crate) async fn change(
    change: &PrivilegeChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let grantees = checked_grantees(change, context, &*context.open.catalog().await?)?;
    let catalog = lock_targets(change, context).await?;
    let columns: usize = change.rights.iter().map(|(_, columns)| columns.len()).sum();
    let Targets { objects, skipped } = targets(change, context, &catalog)?;
    for name in skipped {
        names::notice(context, format!("function {name} has no privileges of its own, skipping"));
    }
    for object in objects {
        let wanted = wanted(change, &object, &catalog)?;
        let item_count = wanted.len() * grantees.len();
        if change.is_grant && limit::ROW_BYTES_MAX < item_count * ITEM_BYTES {
            let message = format!("too many privileges on {} \"{}\"", object.word, object.name);
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        context.tick(columns + item_count).await;
        edit(object.of, context, |access_control| {
            change_lists(change, &grantees, &object, access_control, context, &catalog)
        })
        .await?;
    }
    Ok(())
}

/// Locks the objects of a statement and their privileges. Returns the catalog after these locks, because their former holders may
/// have changed an owner or a grant option.
async fn lock_targets(
    change: &PrivilegeChange,
    context: &ExecContext,
) -> Result<Rc<Catalog>, SqlError> {
    let open = &context.open;
    let named = |catalog: &Catalog| locked_oids(change, context, catalog);
    let mut locked = BTreeSet::new();
    for _ in 0..lock::BINDS_MAX {
        object_locks::hold(context, TableLockMode::AccessShare, &named).await?;
        let catalog = open.catalog().await?;
        let oids = named(&catalog)?.into_iter().filter(|oid| locked.insert(*oid));
        let objects = oids.filter_map(|oid| catalog.secured(context.facts.database.oid, oid));
        let key = |object: Secured| AccessControl { of: object.of, ..Default::default() }.key();
        let keys = Vec::from_iter(objects.map(key));
        if keys.is_empty() || matches!(change.target, GrantTarget::Defaults(..)) {
            return Ok(catalog);
        }
        drop(catalog);
        open.change_catalog()?;
        rows::lock_all::<AccessControl>(&open.txn, &keys, context.facts.wait).await?;
        lock::see_dependents(context).await?;
    }
    Err(lock::changed_too_often())
}

/// Returns the OIDs of the objects that a statement locks. Default privileges lock their schema.
/// A role locks no object for which it has no privilege, because others would wait for it. The statement fails then.
fn locked_oids(
    change: &PrivilegeChange,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Vec<u32>, SqlError> {
    let authority = context.authority(catalog);
    let locked = |object: Secured| match object.of {
        (.., Some((schema, _))) => Some(schema),
        (_, oid, None) => [Operation::Own, Operation::AnyColumn(object.kind.all())]
            .into_iter()
            .any(|operation| authority.authorize(operation, oid).is_ok())
            .then_some(oid),
    };
    Ok(targets(change, context, catalog)?.objects.into_iter().filter_map(locked).collect())
}

/// Returns the distinct roles of a statement, after [`check_clauses`].
pub(crate) fn checked_grantees(
    change: &PrivilegeChange,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Vec<u32>, SqlError> {
    let mut all = grantees(&change.grantees, context, catalog)?;
    let mut seen = BTreeSet::new();
    all.retain(|role| seen.insert(*role));
    check_clauses(change, &all, context, catalog).map(|()| all)
}

/// Applies a statement to the lists of one object.
pub(crate) fn change_lists(
    change: &PrivilegeChange,
    grantees: &[u32],
    object: &Secured,
    access_control: &mut AccessControl,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    normalize(object, access_control);

    // Column 0 stands for the whole object. The statement applies only the privileges that its grantor may grant.
    for (column, rights) in wanted(change, object, catalog)? {
        let (grantor, permitted) =
            grantor(object, access_control, column, rights, context, catalog)?;
        if permitted != rights {
            let (state, verb) = if change.is_grant {
                (sqlstate::PRIVILEGE_NOT_GRANTED, "were granted")
            } else {
                (sqlstate::PRIVILEGE_NOT_REVOKED, "could be revoked")
            };
            context.notice(
                NoticeSeverity::Warning,
                SqlError::new(
                    state,
                    format!(
                        "{} privileges {verb} for \"{}\"",
                        if permitted == 0 { "no" } else { "not all" },
                        object.name
                    ),
                ),
            );
        }
        let options = if change.option { permitted } else { 0 };
        let item = |grantee: &u32| AclItem {
            grantee: object.stored(*grantee),
            grantor,
            rights: permitted,
            options,
        };
        apply(change, object, access_control, column, &Vec::from_iter(grantees.iter().map(item)));
    }

    // Privileges that have lost their grant option are removed, which needs CASCADE.
    if remove_unfounded(access_control) && !change.cascade {
        let message = "dependent privileges exist";
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .hint("Use CASCADE to revoke them too."));
    }

    // Store no list that equals the default, except the one of an existing object as a whole.
    access_control.lists.retain(|column, list| {
        *column == 0 && object.of.2.is_none() || *list != object.list(None, *column)
    });
    Ok(())
}

/// Fails if the clauses of a statement contradict each other or the current role.
fn check_clauses(
    change: &PrivilegeChange,
    grantees: &[u32],
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    let invalid = |message: &str| Err(SqlError::new(sqlstate::INVALID_GRANT_OPERATION, message));

    // GRANTED BY can name only the current role.
    if let Some(name) = &change.grantor
        && names::role(context, catalog, name)?.oid != context.facts.user.oid
    {
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, "grantor must be current user"));
    }
    match &change.target {
        _ if change.is_grant && change.option && grantees.contains(&privilege::EVERY_ROLE) => {
            invalid("grant options can only be granted to roles")
        }
        GrantTarget::Defaults(_, schemas)
            if change.kind == SecuredKind::Schema && !schemas.is_empty() =>
        {
            invalid("cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS")
        }
        GrantTarget::InSchemas(schemas, _)
            if !change.is_grant
                && grantees.contains(&privilege::EVERY_ROLE)
                && schemas.iter().any(|schema| schema.text == PG_CATALOG) =>
        {
            Err(SqlError::unsupported("REVOKE FROM PUBLIC on all built-in objects"))
        }
        // ON DOMAIN accepts no other type.
        GrantTarget::Named(types) if change.is_of_domains => types.iter().try_for_each(|name| {
            let found = names::find_type(context, catalog, name)?;
            if found.is_none_or(|descriptor| matches!(descriptor.shape, TypeShape::Domain(_))) {
                return Ok(());
            }
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a domain")))
        }),
        _ => Ok(()), // has no such clause
    }
}

/// The role in whose name the current one grants, and which of the privileges it may grant.
fn grantor(
    object: &Secured,
    access_control: &AccessControl,
    column: i16,
    rights: Rights,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<(u32, Rights), SqlError> {
    let authority = context.authority(catalog);
    let is_large = object.kind == SecuredKind::LargeObject;

    // The owner may grant all privileges.
    let is_owner = match is_large {
        true => authority.reaches(object.owner, Reach::Privileges),
        false => object.of.2.is_some() || authority.authorize(Operation::Own, object.of.1).is_ok(),
    };
    if is_owner {
        return Ok((privilege::OWNER, rights));
    }

    // Any other role needs at least one privilege on the object.
    let items =
        [object.list(Some(access_control), 0), object.list(Some(access_control), column)].concat();
    if !is_large {
        context.authorize(catalog, Operation::Column(object.kind.all(), column), object.of.1)?;
    } else if !items.iter().any(|item| authority.reaches(item.grantee, Reach::Privileges)) {
        return Err(context.denied(format!("permission denied for {}", object.name)));
    }

    // Choose the role with the most of the needed grant options. The current role wins a tie.
    let options = |role: u32| {
        (
            role,
            items
                .iter()
                .filter(|item| item.grantee == role)
                .fold(0, |all, item| all | item.options)
                & rights,
        )
    };
    Ok(authority
        .roles(Reach::Privileges)
        .into_iter()
        .map(options)
        .max_by_key(|(role, options)| (options.count_ones(), *role == authority.role))
        .unwrap_or_default())
}

/// Writes the present owner as such in all lists. The role may have been a grantee or a grantor before.
fn normalize(object: &Secured, access_control: &mut AccessControl) {
    let columns: Vec<i16> = access_control.lists.keys().copied().collect();
    for column in columns {
        let list = object.list(Some(&*access_control), column);
        access_control.lists.insert(column, list);
    }
}

/// Adds or removes the items of one column. REVOKE on a table applies to its columns too.
fn apply(
    change: &PrivilegeChange,
    object: &Secured,
    access_control: &mut AccessControl,
    column: i16,
    items: &[AclItem],
) {
    let mut columns = BTreeSet::from([column]);
    if column == 0 && !change.is_grant {
        columns.extend(access_control.lists.keys().copied());
    }
    let by_roles =
        BTreeMap::from_iter(items.iter().map(|item| ((item.grantee, item.grantor), item)));
    for affected_column in columns {
        let mut list = object.list(Some(access_control), affected_column);
        if change.is_grant {
            list.extend(items);
        } else {
            for old in &mut list {
                let Some(item) = by_roles.get(&(old.grantee, old.grantor)) else { continue };
                old.options &= !item.rights;
                old.rights &= !item.rights | item.options;
            }
        }
        access_control.lists.insert(affected_column, privilege::merged(list));
    }
}

/// Removes the privileges that no chain of grant options leads to from the owner. Returns whether there were any.
pub(crate) fn remove_unfounded(access_control: &mut AccessControl) -> bool {
    let mut of_whole = BTreeMap::from([(privilege::OWNER, Rights::MAX)]);
    let mut has_removed = false;
    for (column, list) in &mut access_control.lists {
        let mut options = of_whole.clone();
        let of = |options: &BTreeMap<u32, Rights>, role| options.get(&role).copied().unwrap_or(0);
        while let Some(item) = list.iter().find(|item| {
            item.options & of(&options, item.grantor) & !of(&options, item.grantee) != 0
        }) {
            *options.entry(item.grantee).or_default() |= item.options & of(&options, item.grantor);
        }
        list.retain_mut(|item| {
            let founded = of(&options, item.grantor);
            has_removed |= item.rights & !founded != 0;
            (item.rights, item.options) = (item.rights & founded, item.options & founded);
            item.rights != 0
        });
        if *column == 0 {
            of_whole = options;
        }
    }
    has_removed
}

/// Gives the objects that a statement has created the default privileges of their owners.
pub async fn apply_defaults(context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let here = context.facts.database.oid;

    // The new objects are found by the OIDs that the statement has taken.
    for object in context
        .nesting
        .new_numbers
        .take()
        .into_iter()
        .filter_map(|oid| catalog.secured(here, oid))
        .filter(|object| object.word != "index")
        .filter(|object| catalog.takes_privileges(object.of.1))
    {
        let stored = |schema| {
            catalog
                .security
                .access_controls
                .get(&(here, object.owner, Some((schema, object.kind))))?
                .lists
                .get(&0)
                .cloned()
        };
        // The defaults for all schemas replace the built-in list. Those for the object's schema add to it.
        let global = stored(0);
        let local =
            catalog.schema_of(object.of.1).and_then(|name| stored(catalog.schema(here, name)?.oid));
        if global.is_some() || local.is_some() {
            let mut list = privilege::merged(
                [global.unwrap_or(object.kind.default_list()), local.unwrap_or_default()].concat(),
            );
            list.sort_by_key(|item| object.role(item.grantee));
            edit(object.of, context, |access_control| {
                access_control.lists.insert(0, list);
                Ok(())
            })
            .await?;
        }
    }
    context.open.catalog().await.map(drop)
}

fn relation(
    name: &ObjectName,
    kind: SecuredKind,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<u32, SqlError> {
    match names::find(context, catalog, name)? {
        None => Err(names::undefined(name).without_position()),
        Some(Relation::Index(..)) => {
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is an index")))
        }
        Some(Relation::Table(_) | Relation::View(_)) if kind == SecuredKind::Sequence => {
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence")))
        }
        Some(found) => {
            authorizer::authorize_schema(context, catalog, found.schema(), privilege::USAGE)
                .map(|()| found.oid())
        }
    }
}

/// Returns the OID of a routine, or `None` for a privilege that every role has, and that the cluster cannot store yet.
fn routine(
    name: &RoutineName,
    change: &PrivilegeChange,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Option<u32>, SqlError> {
    let function = match function::find(name, context, catalog) {
        Err(_) if is_unlisted_member(name, change.is_grant, context, catalog) => return Ok(None),
        Err(error)
            if [sqlstate::UNDEFINED_FUNCTION, sqlstate::FEATURE_NOT_SUPPORTED]
                .contains(&error.state) =>
        {
            built_in(name, context, catalog).ok_or(error)?
        }
        found => return found.map(|routine| Some(routine.oid)),
    };
    let is_of_all = change.grantees.iter().any(|grantee| grantee.text == "public");
    if !change.is_grant && is_of_all && !function.operators.is_empty() {
        return Err(SqlError::unsupported(
            "REVOKE FROM PUBLIC on the function of a built-in operator",
        ));
    }
    Ok(Some(function.oid))
}

/// Whether a function is a member of an extension only in PostgreSQL. Dumps name these after GRANT ON ALL FUNCTIONS.
fn is_unlisted_member(
    name: &RoutineName,
    is_grant: bool,
    context: &ExecContext,
    catalog: &Catalog,
) -> bool {
    /// No statement can call a function with one of these types, or with a key of `btree_gist`.
    const C_TYPES: [&str; 5] = ["cstring", "ghstore", "gtrgm", "internal", "ltree_gist"];
    /// All roles can use these as casts or as functions of `pg_catalog`, so a REVOKE must fail.
    const PUBLIC: [&str; 2] = ["citext", "gen_random_uuid"];
    let has_c_type = name.parameters.iter().flatten().any(|parameter| {
        let TypeReference::Named(ty) = &parameter.ty else { return false };
        let ty = ty.name.name().text.as_str();
        C_TYPES.contains(&ty) || ty.starts_with("gbtreekey")
    });
    let text = name.name.name().text.as_str();
    let schema = name.name.schema().map(|schema| &schema.text);
    // An input function exists here with `text`.
    (has_c_type && (is_grant || candidates(text).is_empty())
        || text == "hstore_version_diag"
        || is_grant && PUBLIC.contains(&text))
        && catalog
            .extensions(context.facts.database.oid)
            .any(|extension| Some(&extension.schema) == schema && extension.schema != PG_CATALOG)
}

/// Returns the only built-in function that has a name and its types.
pub(crate) fn built_in(
    name: &RoutineName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Option<&'static FunctionDef> {
    let scope = shardforge_pg_catalog::scope(context, catalog);
    let schema = name.name.schema().map(|schema| schema.text.as_str());
    let inputs = name.parameters.iter().flatten().filter(|parameter| parameter.mode.is_input());
    let types: Vec<u32> = inputs
        .map(|parameter| Some(resolve_reference(&parameter.ty, &scope).ok()?.oid()))
        .collect::<Option<_>>()?;
    let mut found = candidates(&name.name.name().text).iter().filter(|function| {
        scope.has_built_in(function.oid, None)
            && schema.is_none_or(|given| {
                given == PG_CATALOG || Some(given) == scope.extension_schema(function.oid)
            })
            && (name.parameters.is_none() || function.args == types)
    });
    let first: &'static FunctionDef = found.next()?;
    (name.kind != RoutineKind::Procedure && found.next().is_none()).then_some(first)
}
