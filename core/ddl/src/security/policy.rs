//! Policies of row-level security.

use crate::common::{depend, lock, names};
use crate::security::grant;
use crate::table::view;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    AlterTableAction, CreateView, DropOptions, Name, NewPolicy, ObjectName, ObjectStatement,
    PolicyChange, SecurityStatement, SourceExpr, Statement,
};
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::objects::{ViewDescriptor, ViewUse};
use shardforge_planner::catalog::security::{AccessControl, PolicyCondition, RowPolicy};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;

async fn condition(
    source: Option<&SourceExpr>,
    table: &TableDescriptor,
    context: &ExecContext,
) -> Result<Option<PolicyCondition>, SqlError> {
    let Some(source) = source else { return Ok(None) };
    // The condition gets only the columns of a row.
    let mut named =
        source.expr.column_references().into_iter().filter_map(|names| names.last().cloned());
    if let Some(name) = named.find(|name| ["tableoid", "ctid", "xmin"].contains(&&*name.text)) {
        return Err(SqlError::unsupported(format!("system column \"{name}\" in a policy")));
    }
    drop(named);
    let query = format!(
        "SELECT true FROM {}.{} WHERE ({})",
        quote_ident(&table.schema),
        quote_ident(&table.name),
        source.text
    );
    let create = CreateView {
        options: Vec::new(),
        name: names::single(&table.name),
        columns: Vec::new(),
        or_replace: false,
        temporary: false,
        query,
        position: 1,
    };
    let query = view::query(&create, true, context).await.map_err(SqlError::without_position)?;
    let view = ViewDescriptor {
        oid: context.new_number().await?,
        ..view::describe(&create, query, String::new(), context)?
    };
    Ok(Some(PolicyCondition { has_subquery: source.expr.subquery_position().is_some(), view }))
}

pub(crate) async fn change(
    name: &ObjectName,
    changes: &[PolicyChange],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    if matches!(changes, [PolicyChange::Drop(_, true)])
        && names::find(context, &catalog, name)?.is_none()
    {
        names::skipped(context, name);
        return Ok(());
    }
    let table = names::table(context, &catalog, name)?;
    if table.materialized.is_some() {
        let message = format!("\"{name}\" is not a table");
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    // The lock waits for transactions that have used the table with its old policies.
    lock::table(context, table.oid).await?;
    for change in changes {
        // Resolve the roles and conditions of a new or altered policy first, because the edit cannot wait.
        let given = match change {
            PolicyChange::Define(name, policy) => {
                let [using, check] = &policy.conditions;
                let NewPolicy { commands, is_restrictive } = policy.new.unwrap_or_default();
                Some(RowPolicy {
                    oid: context.new_number().await?,
                    name: policy.renamed.as_ref().unwrap_or(name).text.clone(),
                    commands,
                    is_restrictive,
                    roles: grant::grantees(&policy.roles, context, &catalog)?,
                    using: condition(using.as_ref(), &table, context).await?,
                    check: condition(check.as_ref(), &table, context).await?,
                })
            }
            _ => None,
        };
        grant::edit((table.database, table.oid, None), context, |access_control| {
            let mut take = |name: &Name| {
                access_control
                    .policies
                    .extract_if(.., |policy| policy.name == name.text)
                    .next()
                    .ok_or_else(|| missing(name, &table))
            };
            let mut old = None;
            // ALTER POLICY takes the old policy out of the list, and `add` combines it with the given clauses.
            match change {
                PolicyChange::Enable(is_on) => access_control.row_security = *is_on,
                PolicyChange::Force(is_on) => access_control.is_forced = *is_on,
                PolicyChange::Drop(name, if_exists) => take(name)
                    .map(drop)
                    .or_else(|error| names::skip_or_fail(context, error, *if_exists))?,
                PolicyChange::Define(name, policy) => {
                    old = policy.new.is_none().then(|| take(name)).transpose()?
                }
            }
            given.map_or(Ok(()), |given| add(&mut access_control.policies, given, old, &table.name))
        })
        .await?;
    }
    Ok(())
}

/// Returns the OID of a policy.
pub(crate) fn find(
    name: &Name,
    table: &ObjectName,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<u32, SqlError> {
    let table = names::table(context, catalog, table)?;
    let access_control =
        catalog.present().security.access_controls.get(&(table.database, table.oid, None));
    let found =
        access_control.and_then(|all| all.policies.iter().find(|policy| policy.name == name.text));
    found.map(|policy| policy.oid).ok_or_else(|| missing(name, &table))
}

fn missing(name: &Name, table: &TableDescriptor) -> SqlError {
    let message = format!("policy \"{name}\" for table \"{}\" does not exist", table.name);
    SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
}

fn add(
    policies: &mut Vec<RowPolicy>,
    mut new: RowPolicy,
    old: Option<RowPolicy>,
    table: &str,
) -> Result<(), SqlError> {
    if new.roles.is_empty() {
        new.roles = old.as_ref().map_or(vec![privilege::EVERY_ROLE], |old| old.roles.clone());
    }
    if let Some(old) = old {
        new = RowPolicy {
            name: new.name,
            roles: new.roles,
            using: new.using.or(old.using),
            check: new.check.or(old.check),
            ..old
        };
    }
    if new.commands == privilege::INSERT && new.using.is_some() {
        let message = "only WITH CHECK expression allowed for INSERT";
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
    }
    if matches!(new.commands, privilege::SELECT | privilege::DELETE) && new.check.is_some() {
        let message = "WITH CHECK cannot be applied to SELECT or DELETE";
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
    }
    if policies.iter().any(|policy| policy.name == new.name) {
        let message = format!("policy \"{}\" for table \"{table}\" already exists", new.name);
        return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
    }
    policies.push(new);
    Ok(())
}

/// Removes the privileges of what a statement has dropped. A policy that has lost an object needs CASCADE.
pub(crate) async fn remove_unused(
    statement: &Statement,
    before: &Catalog,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // Only these statements can drop an object or a column.
    let cascade = match statement {
        Statement::Drop(dropped) => dropped.cascade,
        Statement::AlterTable(alter) => alter
            .actions
            .iter()
            .any(|action| matches!(action, AlterTableAction::DropColumn { cascade: true, .. })),
        Statement::Object(object_statement) => match &**object_statement {
            ObjectStatement::AlterComposite(..) => true,
            ObjectStatement::DropRoutines(_, DropOptions { cascade, .. })
            | ObjectStatement::Security(SecurityStatement::DropOwned(_, cascade)) => *cascade,
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    let now = context.open.catalog().await?;
    for old in now.security.access_controls.values() {
        let (database, oid, defaults) = old.of;
        // An object or a column is lost if it existed before the statement, and does not now.
        let exists =
            |catalog: &Catalog, used: &ViewUse| match (catalog.table_by_oid(used.oid), used.column)
            {
                (Some(table), Some(id)) => table.column_by_id(id).is_some(),
                _ => catalog.secured(database, used.oid).is_some(),
            };
        let is_lost = |used: &ViewUse| !exists(&now, used) && exists(before, used);
        let is_broken =
            |policy: &RowPolicy| policy.views().flat_map(|view| &view.uses).any(is_lost);
        let is_dropped = |column: &i16| {
            *column != 0 && is_lost(&ViewUse { oid, column: Some(*column as u16 - 1) })
        };
        // Clear the whole entry of a dropped object. Otherwise, remove only broken policies and dropped columns.
        if [database, defaults.map_or(oid, |(schema, _)| schema)]
            .iter()
            .any(|oid| *oid != 0 && now.secured(database, *oid).is_none())
        {
            grant::edit(old.of, context, |access_control| {
                *access_control =
                    AccessControl { of: access_control.of, ..AccessControl::default() };
                Ok(())
            })
            .await?;
        } else if let Some(policy) =
            old.policies.iter().find(|policy| !cascade && is_broken(policy))
        {
            let message =
                format!("cannot drop the object because policy {} depends on it", policy.name);
            return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .hint("Use DROP ... CASCADE to drop the dependent objects too."));
        } else if old.policies.iter().any(is_broken) || old.lists.keys().any(is_dropped) {
            for policy in old.policies.iter().filter(|policy| is_broken(policy)) {
                let table = depend::describe(context, &now, ObjectAddress::Relation(oid));
                let message = format!("drop cascades to policy {} on {table}", policy.name);
                names::notice(context, message);
            }
            grant::edit(old.of, context, |access_control| {
                access_control.policies.retain(|policy| !is_broken(policy));
                access_control.lists.retain(|column, _| !is_dropped(column));
                Ok(())
            })
            .await?;
        }
    }
    Ok(())
}

/// Turns row-level security on or off, as an action of ALTER TABLE.
pub(crate) async fn switch(
    table: &TableDescriptor,
    policy_change: &PolicyChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let parts = [&table.schema, &table.name]
        .map(|text| shardforge_parser::ast::Name::new(text, true, 0))
        .into();
    Box::pin(change(&ObjectName { parts }, std::slice::from_ref(policy_change), context)).await
}
