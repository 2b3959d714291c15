//! REASSIGN OWNED, DROP OWNED, and the check that a dropped role is not used.

use std::rc::Rc;

use crate::common::lock::{self, Lockable};
use crate::common::{defined, drop, names};
use crate::large_object::{Sweep, sweep};
use crate::security::grant;
use crate::table::change::TableChange;
use crate::table::statistics;
use crate::{publication, schema, subscription};
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege::SecuredKind;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, ObjectChange};
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::defined::SummaryChange;
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::security::{AccessControl, Secured};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;
use shardforge_value::functions::{FunctionId, by_id};

async fn replace<D: Lockable + Clone>(
    context: &ExecContext,
    find: impl Fn(&Catalog) -> Option<&Rc<D>>,
    change: impl FnOnce(&mut D),
) -> Result<(), SqlError> {
    let Some(old) = lock::bind(context, |catalog| Ok(find(catalog).cloned())).await? else {
        return Ok(());
    };
    let mut new = D::clone(&old.value);
    change(&mut new);
    rows::replace(&context.open.txn, &old, &new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Changes the owner of an object of any kind but a schema.
pub(crate) async fn set_owner(oid: u32, owner: u32, context: &ExecContext) -> Result<(), SqlError> {
    if let Some(locked) = lock::table(context, oid).await? {
        let mut change = TableChange::new(context, locked);
        change.new.owner = owner;
        return change.finish().await;
    }
    replace(context, |catalog| catalog.view_by_oid(oid), |new| new.owner = owner).await?;
    replace(context, |catalog| catalog.sequence_by_oid(oid), |new| new.owner = owner).await?;
    if let Some(address) = context.open.catalog().await?.summary(oid).map(|object| object.address) {
        return defined::change(address, SummaryChange::Owner(owner), context).await;
    }
    replace(
        context,
        |catalog| catalog.type_by_oid(oid).map(|user_type| &user_type.descriptor),
        |new| new.owner = owner,
    )
    .await?;
    replace(
        context,
        |catalog| catalog.databases().find(|database| database.oid == oid),
        |new| new.owner = owner,
    )
    .await
}

fn owners(names: &[Name], context: &ExecContext, catalog: &Catalog) -> Result<Vec<u32>, SqlError> {
    names
        .iter()
        .map(|name| match names::role(context, catalog, name)?.oid {
            ..FIRST_USER_OID => Err(SqlError::new(
                sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("the objects of role {name} are required by the database system"),
            )),
            oid => Ok(oid),
        })
        .collect()
}

pub(crate) async fn reassign(
    from: &[Name],
    to: &Name,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let here = context.facts.database.oid;
    let from = owners(from, context, &catalog)?;
    let owner = names::role(context, &catalog, to)?.oid;
    Box::pin(sweep(here, Sweep::Reassign(&from, owner), context)).await?;
    Box::pin(publication::reassign(&from, Some(owner), context)).await?;
    Box::pin(subscription::reassign(&from, owner, context)).await?;
    Box::pin(statistics::reassign(&from, owner, context)).await?;
    let others = catalog
        .databases()
        .filter(|database| database.oid != here)
        .filter_map(|database| catalog.secured(here, database.oid));
    for object in
        catalog.all_secured(here).chain(others).filter(|object| from.contains(&object.owner))
    {
        match object.kind {
            SecuredKind::Schema => {
                schema::alter(
                    &Name::new(&object.name, true, 0),
                    &ObjectChange::Owner(to.clone()),
                    context,
                )
                .await?
            }
            _ => set_owner(object.of.1, owner, context).await?,
        }
    }
    Ok(())
}

fn mentions(access_control: &AccessControl, role: u32) -> bool {
    access_control.of.1 == role
        || access_control.lists.values().flatten().any(|item| item.grantee == role)
        || access_control.policies.iter().any(|policy| policy.roles.contains(&role))
}

pub(crate) async fn remove(
    roles: &[Name],
    cascade: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let here = context.facts.database.oid;
    let roles = owners(roles, context, &catalog)?;

    // Large objects and publications are handled separately.
    Box::pin(sweep(here, Sweep::DropOwned(&roles), context)).await?;
    Box::pin(publication::reassign(&roles, None, context)).await?;

    // Remove the roles from the privileges and policies of this database's objects, and of all databases.
    for access_control in catalog.security.access_controls.values().filter(|access_control| {
        [here, access_control.of.1].contains(&access_control.of.0)
            && roles.iter().any(|role| mentions(access_control, *role))
    }) {
        // Without this, a role could remove a restrictive policy that applies to it.
        let authority = context.authority(&catalog);
        let is_owner = authority.authorize(Operation::Own, access_control.of.1).is_ok();
        // As with REVOKE, a privilege on an object of another role needs its grantor.
        let may_revoke = |grantor: u32| {
            is_owner
                || access_control.of.2.is_some()
                || authority.reaches(grantor, Reach::Privileges)
        };
        grant::edit(access_control.of, context, |access_control| {
            access_control.lists.retain(|_, list| {
                list.retain(|item| !roles.contains(&item.grantee) || !may_revoke(item.grantor));
                !roles.contains(&access_control.of.1)
            });
            access_control.policies.retain_mut(|policy| {
                policy.roles.retain(|role| !is_owner || !roles.contains(role));
                !policy.roles.is_empty()
            });
            grant::remove_unfounded(access_control);
            access_control.lists.retain(|column, list| {
                !list.is_empty() || *column == 0 && access_control.of.2.is_none()
            });
            Ok(())
        })
        .await?;
    }

    // Drop the objects that the roles own in this database, with their dependents.
    let root = |catalog: &Catalog, Secured { of: (_, oid, _), kind, .. }| match kind {
        SecuredKind::Table | SecuredKind::Sequence => Some(ObjectAddress::Relation(oid)),
        SecuredKind::Routine => catalog.address(oid),
        SecuredKind::Type => Some(ObjectAddress::Type(oid)),
        SecuredKind::Schema => Some(ObjectAddress::Schema(oid)),
        SecuredKind::Database | SecuredKind::LargeObject => None,
    };
    let locate = |catalog: &Catalog| {
        let statistics = catalog
            .statistics_objects(here)
            .filter(|statistics| statistics.1.owner.is_some_and(|owner| roles.contains(&owner)));
        Ok((
            catalog
                .all_secured(here)
                .filter(|object| roles.contains(&object.owner))
                .filter_map(|object| root(catalog, object))
                .chain(statistics.map(|(table, statistics)| {
                    ObjectAddress::Part(table.oid, PartKind::Statistics, statistics.oid)
                }))
                .collect(),
            Vec::new(),
        ))
    };
    drop::drop_objects(&locate, cascade, context).await
}

/// Fails with 2BP01 if a role owns an object or has privileges on one.
pub(crate) fn check_unused(catalog: &Catalog, role: &Principal) -> Result<(), SqlError> {
    let owned = catalog
        .databases()
        .flat_map(|database| catalog.all_secured(database.oid))
        .filter(|object| object.owner == role.oid)
        .map(|object| format!("owner of {}", described(catalog, &object)));
    let granted = catalog
        .security
        .access_controls
        .values()
        .filter(|access_control| mentions(access_control, role.oid))
        .filter_map(|access_control| match access_control.of {
            (_, _, Some(_)) => Some("default privileges".to_owned()),
            (database, oid, None) => catalog
                .secured(database, oid)
                .map(|object| format!("privileges for {}", described(catalog, &object))),
        });
    let statistics = catalog
        .databases()
        .flat_map(|database| catalog.statistics_objects(database.oid))
        .filter(|statistics| statistics.1.owner == Some(role.oid));
    let owned = owned.chain(statistics.map(|(table, statistics)| {
        format!(
            "owner of statistics object {}.{}",
            statistics.schema_in(table, catalog),
            statistics.name
        )
    }));
    let publications = catalog
        .databases()
        .flat_map(|database| catalog.publications(database.oid))
        .filter(|publication| publication.owner == role.oid);
    let owned = owned.chain(
        publications.map(|publication| format!("owner of publication {}", publication.name)),
    );
    let subscriptions = catalog
        .databases()
        .flat_map(|database| &database.subscriptions)
        .filter(|subscription| subscription.owner == role.oid);
    let owned = owned.chain(
        subscriptions.map(|subscription| format!("owner of subscription {}", subscription.name)),
    );
    refuse_drop(role, &Vec::from_iter(owned.chain(granted).take(100)))
}

/// Returns the kind and the name of an object. A function has the types of its parameters.
fn described(catalog: &Catalog, object: &Secured) -> String {
    let oids: Vec<u32> = match (catalog.routine(object.of.1), by_id(FunctionId(object.of.1))) {
        (Some(routine), _) => routine.declared_oids().collect(),
        (_, Some(function)) => function.args.to_vec(),
        _ => return format!("{} {}", object.word, object.name),
    };
    let types = oids
        .into_iter()
        .filter_map(|oid| Some(catalog.data_type(oid, -1)?.base_name().into_owned()));
    format!("function {}({})", object.name, Vec::from_iter(types).join(","))
}

/// Fails with 2BP01 if there are descriptions of objects that depend on a role.
pub(crate) fn refuse_drop(role: &Principal, uses: &[String]) -> Result<(), SqlError> {
    if uses.is_empty() {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
        format!("role \"{}\" cannot be dropped because some objects depend on it", role.name),
    )
    .detail(uses.join("\n")))
}
