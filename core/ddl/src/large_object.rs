//! GRANT, ALTER and COMMENT for large objects, and their dependencies on roles and databases.

use crate::common::names;
use crate::security::grant;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::auth::privilege::{self, SecuredKind};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::types::CommandNumber;
use shardforge_parser::ast::{Name, PrivilegeChange};
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::security::{AccessControl, Secured};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::large_object::{LockedLargeObject, find};
use shardforge_sql::store::large_object::{LargeObject, LargeObjectId, LargeObjectScan, OBJECTS};

/// Describes an object as the catalog describes others.
fn secured(id: LargeObjectId, object: &LargeObject) -> (Secured, AccessControl) {
    let of = (id.database, id.oid, None);
    let name = format!("large object {}", id.oid);
    let lists = object.list.iter().map(|list| (0, list.clone())).collect();
    let kind = SecuredKind::LargeObject;
    let owner = object.owner;
    (
        Secured { of, kind, word: "large object", name, owner },
        AccessControl { of, lists, ..AccessControl::default() },
    )
}

/// Stores a new owner or new privileges, and writes them to the audit log.
async fn store(
    mut locked: LockedLargeObject<'_>,
    command: &'static str,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (object, access_control) = secured(locked.id, &locked.object);
    let catalog = context.open.catalog().await?;
    let list = object.list(Some(&access_control), 0);
    let name = |role| {
        catalog.security.roles.get(&object.role(role)).map_or("public", |principal| &principal.name)
    };
    let mut detail = format!("owner {}", name(object.owner));
    for item in &list {
        detail.extend([", ", name(item.grantee), "="]);
        detail.extend(privilege::each(item.rights).map(|privilege| privilege.1));
    }
    locked.object.list = locked.object.list.is_some().then_some(list);
    locked.store().await?;
    context
        .audit_changes(
            command,
            vec![AuditRecord {
                action: "alter",
                object: object.name,
                detail,
                ..AuditRecord::default()
            }],
            &catalog,
        )
        .await
}

/// Runs GRANT or REVOKE.
pub(crate) async fn grant(
    oids: &[u32],
    change: &PrivilegeChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if change.rights.iter().any(|(_, columns)| !columns.is_empty()) {
        return Err(SqlError::new(
            sqlstate::INVALID_GRANT_OPERATION,
            "column privileges are only valid for relations",
        ));
    }
    let catalog = context.open.catalog().await?;
    let grantees = grant::checked_grantees(change, context, &catalog)?;
    for id in oids.iter().map(|oid| context.large_object(*oid)) {
        context.tick(10 + grantees.len()).await;
        let changed = |old: &LargeObject| {
            let (object, mut access_control) = secured(id, old);
            grant::change_lists(change, &grantees, &object, &mut access_control, context, &catalog)
                .map(|()| access_control.lists.remove(&0))
        };
        // A role that can change nothing gets no lock.
        let old = find(id, CommandNumber::NEWEST, context).await?;
        let list = changed(&old)?;
        if list != old.list {
            let mut locked = LockedLargeObject::new(id, context).await?;
            locked.object.list = if locked.object == old { list } else { changed(&locked.object)? };
            store(locked, if change.is_grant { "GRANT" } else { "REVOKE" }, context).await?;
        }
    }
    Ok(())
}

pub(crate) async fn set_owner(oid: u32, to: &Name, context: &ExecContext) -> Result<(), SqlError> {
    let owner = names::role(context, &*context.open.catalog().await?, to)?.oid;
    let mut locked = LockedLargeObject::owned(oid, false, context).await?;
    locked.object.owner = owner;
    store(locked, "ALTER LARGE OBJECT", context).await
}

pub(crate) async fn comment(oid: u32, text: &str, context: &ExecContext) -> Result<(), SqlError> {
    let mut locked =
        LockedLargeObject::owned(oid, context.trusts_with_large_objects(), context).await?;
    locked.set_comment(text.to_owned()).await?;
    locked.store().await
}

fn has_grantee(object: &LargeObject, roles: &[u32]) -> bool {
    object.list.iter().flatten().any(|item| roles.contains(&item.grantee))
}

/// A statement that applies to all objects of a database.
#[derive(Clone, Copy)]
pub(crate) enum Sweep<'a> {
    DropDatabase,
    DropOwned(&'a [u32]),
    /// The former owners and the new one.
    Reassign(&'a [u32], u32),
}

/// Reads all objects of a database, and changes or removes those to which a statement applies.
pub(crate) async fn sweep(
    database: u32,
    what: Sweep<'_>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut scan = LargeObjectScan::new(OBJECTS, &[database]);
    let catalog = context.open.catalog().await?;
    // Returns `None` for an object to remove.
    let changed = |id, old: &LargeObject| match what {
        Sweep::DropDatabase => None,
        Sweep::DropOwned(roles) if roles.contains(&old.owner) => None,
        Sweep::DropOwned(roles) if has_grantee(old, roles) => {
            let (object, mut access_control) = secured(id, old);
            let may_revoke = |grantor| {
                [old.owner, object.role(grantor)]
                    .into_iter()
                    .any(|role| context.authority(&catalog).reaches(role, Reach::Privileges))
            };
            access_control
                .lists
                .entry(0)
                .or_default()
                .retain(|item| !roles.contains(&item.grantee) || !may_revoke(item.grantor));
            grant::remove_unfounded(&mut access_control);
            Some(LargeObject { list: access_control.lists.remove(&0), ..*old })
        }
        Sweep::Reassign(from, owner) if from.contains(&old.owner) => {
            Some(LargeObject { owner, ..old.clone() })
        }
        Sweep::DropOwned(_) | Sweep::Reassign(..) => Some(old.clone()),
    };
    let command = if let Sweep::Reassign(..) = what { "REASSIGN OWNED" } else { "DROP OWNED" };
    while let Some(batch) = scan.next(&context.open.txn, CommandNumber::NEWEST).await? {
        for found in batch {
            context.tick(2).await;
            let id = LargeObjectId::of_key(&found.key).0;
            let old = LargeObject::decode(&found)?;
            if changed(id, &old) == Some(old) {
                continue;
            }
            let mut locked = LockedLargeObject::new(id, context).await?;
            match changed(id, &locked.object) {
                Some(new) => {
                    locked.object = new;
                    store(locked, command, context).await?;
                }
                None => locked.remove().await?,
            }
        }
    }
    Ok(())
}

/// Describes the first objects of any database that depend on a role. The caller must have locked the role.
pub(crate) async fn uses_of(role: u32, context: &ExecContext) -> Result<Vec<String>, SqlError> {
    let txn = &context.open.txn;
    let mut scan = LargeObjectScan::new(OBJECTS, &[]);
    let mut uses = Vec::new();
    let _view = txn.view_newest().await?;
    while uses.is_empty()
        && let Some(batch) = scan.next(txn, CommandNumber::NEWEST).await?
    {
        context.tick(batch.len()).await;
        for found in batch {
            let oid = LargeObjectId::of_key(&found.key).0.oid;
            let object = LargeObject::decode(&found)?;
            if object.owner == role {
                uses.push(format!("owner of large object {oid}"));
            } else if has_grantee(&object, &[role]) {
                uses.push(format!("privileges for large object {oid}"));
            }
        }
    }
    Ok(uses)
}
