//! ALTER TYPE for the fields of a composite type.
//!
//! No stored value or expression is converted. A value that lacks the last fields has nulls there.

use super::alter_domain::{in_use, lock_type, replace};
use super::depend::{self, Object};
use super::{domain, lock, names};
use crate::context::execution::ExecContext;
use crate::store::rows;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::ClusterVersion;
use shardforge_parser::ast::{AttributeChange, Name, ObjectName};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::objects::ViewUse;
use shardforge_planner::catalog::objects::{TypeRules, TypeShape};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::types::DataType;

pub(super) async fn alter(
    name: &ObjectName,
    changes: &[(Name, AttributeChange)],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let locked = lock_type(name, context).await?;
    let TypeShape::Composite(old) = &locked.value.shape else {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{name} is not a composite type"),
        ));
    };
    let (oid, mut fields, mut keeps_values) = (locked.value.definition.oid, old.clone(), true);
    let mut rules = locked.value.field_rules.clone();
    rules.resize(fields.len(), TypeRules::default());
    for (field, change) in changes {
        let find = |field: &Name| fields.iter().position(|(own, _)| *own == field.text);
        let about = |field: &Name| format!("column \"{field}\" of relation \"{}\"", name.name());
        let exists = |field: &Name| {
            SqlError::new(sqlstate::DUPLICATE_COLUMN, about(field) + " already exists")
        };
        let place = find(field);
        keeps_values &= place.is_none() || matches!(change, AttributeChange::Rename(_));
        match (change, place) {
            (AttributeChange::Add(_), Some(_)) => return Err(exists(field)),
            (AttributeChange::Rename(to), Some(_)) if find(to).is_some() => return Err(exists(to)),
            (AttributeChange::Add(ty), None) => {
                let (ty, own) = domain::field_type(ty, context).await?;
                fields.push((field.text.clone(), ty));
                rules.push(own);
            }
            (AttributeChange::Rename(to), Some(at)) => fields[at].0.clone_from(&to.text),
            (AttributeChange::Retype(ty), Some(at)) => {
                (fields[at].1, rules[at]) = domain::field_type(ty, context).await?
            }
            (AttributeChange::Drop(_), Some(at)) => {
                fields.remove(at);
                rules.remove(at);
            }
            (_, None) => {
                let error =
                    SqlError::new(sqlstate::UNDEFINED_COLUMN, about(field) + " does not exist");
                names::skip_or_fail(context, error, *change == AttributeChange::Drop(true))?;
            }
        }
        domain::check_count(&fields)?;
    }
    if fields.iter().any(|(_, ty)| contains(ty, oid)) {
        let message = format!("composite type {name} cannot be made a member of itself");
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    let nests =
        fields.iter().any(|(_, ty)| ty.user_oid().is_some() && old.iter().all(|own| own.1 != *ty));
    keeps_values &=
        ClusterVersion::PROPERTIES <= context.services.config.node_services.cluster_version();
    update_users((name, oid), keeps_values, nests, context).await?;
    replace(&locked, TypeShape::Composite(fields), TypeRules::of_fields(rules.into_iter()), context)
        .await
}

fn contains(ty: &DataType, oid: u32) -> bool {
    match ty {
        DataType::Row(row) => row.oid == oid || row.types().any(|own| contains(own, oid)),
        DataType::Array(element) => contains(element, oid),
        _ => false, // has no fields
    }
}

/// Gives the tables that store the type a new version. Fails with 0A000 if an object would have to be converted.
/// If the type `nests` a further one, the types around it could pass their limits.
async fn update_users(
    (name, oid): (&ObjectName, u32),
    keeps_values: bool,
    nests: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let refused = |user: &str| {
        Err(SqlError::unsupported(format!("changing the fields of a type that {user} uses")))
    };
    if let Some((_, user)) =
        super::routine_columns::users(ViewUse { oid, column: None }, context).await?.first()
    {
        return refused(user);
    }
    for target in depend::targets(&catalog, context.facts.database.oid, &[Object::Type(oid)]) {
        let is_affected = match target.object {
            Object::Column(table, at) => {
                let find = |catalog: &Catalog| Ok(catalog.table_by_oid(table).cloned());
                let Some(locked) = lock::bind(context, find).await? else { continue };
                let (table, at) = (&*locked.value, usize::from(at));
                if at < table.columns.len() && !(keeps_values && is_plain(table, at)) {
                    return Err(in_use(name, table, at));
                }
                rows::replace(
                    &context.open.txn,
                    &locked,
                    &TableDescriptor { version: table.version + 1, ..table.clone() },
                )
                .await?;
                context.open.catalog_changed();
                false
            }
            Object::Type(user) => {
                match catalog.type_by_oid(user).map(|own| &own.descriptor.shape) {
                    Some(TypeShape::Domain(own)) => !own.checks.is_empty() || own.default.is_some(),
                    _ => nests && user != oid,
                }
            }
            Object::Routine(user) => {
                catalog.routine(user).is_some_and(|own| own.resolved.is_some())
            }
            Object::Relation(_) => true,
            part => part.table().is_some(),
        };
        if is_affected {
            return refused(&depend::describe(context, &catalog, target.object));
        }
    }
    Ok(())
}

/// Whether no key, expression or partition depends on the fields of a column.
fn is_plain(table: &TableDescriptor, at: usize) -> bool {
    let column = &table.columns[at];
    column.default.is_none()
        && table.partitioning.is_none()
        && !table.checks.iter().any(|own| own.columns.contains(&column.id))
        && !table.indexes.iter().any(|index| index.ordinals(table).any(|own| own == at))
}
