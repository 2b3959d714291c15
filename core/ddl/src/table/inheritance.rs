//! INHERIT and NO INHERIT, and the changes that a table may not make apart from its parents or children.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::{lock, names};
use crate::routine::trigger_rules;
use crate::security::authorizer;
use crate::table::{foreign_key, partition_rules};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{AlterTableAction, ColumnChange, ObjectName, Rename, RenamedPart};
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;

/// Levels of tables, of which each inherits from the one before.
const LEVELS_MAX: usize = 32;

fn invalid(message: String) -> Result<(), SqlError> {
    Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message))
}

/// Returns the OIDs that `next` reaches from one, and the length of the longest path.
fn reach(first: u32, next: impl Fn(u32) -> Vec<u32>) -> (BTreeSet<u32>, usize) {
    let mut all = BTreeSet::new();
    let mut level = BTreeSet::from([first]);
    let mut count = 0;
    while !level.is_empty() && count <= LEVELS_MAX {
        all.extend(level.iter().copied());
        (level, count) = (level.into_iter().flat_map(&next).collect(), count + 1);
    }
    (all, count)
}

/// Locks a table that the role owns, and adds it to the parents of another one.
pub(crate) async fn link(
    table: &mut TableDescriptor,
    name: &ObjectName,
    context: &ExecContext,
) -> Result<Rc<TableDescriptor>, SqlError> {
    let find = |catalog: &Catalog| {
        let parent = names::table(context, catalog, name).map_err(SqlError::without_position)?;
        authorizer::authorize_schema(context, catalog, &parent.schema, privilege::USAGE)?;
        context.authorize(catalog, Operation::Own, parent.oid).map(|()| Some(parent))
    };
    let parent = lock::bind(context, find).await?.ok_or_else(|| names::undefined(name))?.value;
    let catalog = context.open.catalog().await?;
    let name = &parent.name;

    // The parent must be of a kind that allows inheritance. The link must not be circular, repeated or too deep.
    let kinds = [
        (parent.partitioning.is_some(), "partitioned table"),
        (parent.parent.is_some(), "partition"),
        (parent.materialized.is_some(), "materialized view"),
        (is_temporary(&parent.schema) && parent.schema != table.schema, "temporary relation"),
    ];
    let (below, depth) = reach(table.oid, |oid| catalog.child_tables(oid).collect());
    let (_, height) = reach(parent.oid, |oid| {
        catalog
            .table_by_oid(oid)
            .map_or(Vec::new(), |ancestor| ancestor.inheritance.parents.clone())
    });
    if let Some((_, kind)) = kinds.into_iter().find(|candidate| candidate.0) {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("cannot inherit from {kind} \"{name}\""),
        ));
    } else if below.contains(&parent.oid) {
        return Err(partition_rules::circular(table, &parent));
    } else if table.inheritance.parents.contains(&parent.oid) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_TABLE,
            format!("relation \"{name}\" would be inherited from more than once"),
        ));
    } else if LEVELS_MAX < depth + height {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("inheritance can have at most {LEVELS_MAX} levels"),
        ));
    }
    // A plan of the parent without this child must not run any more.
    foreign_key::raise_versions(parent.oid, 0, context).await?;
    table.inheritance.parents.push(parent.oid);
    Ok(parent)
}

/// ALTER TABLE … INHERIT.
pub(crate) async fn add_parent(
    table: &mut TableDescriptor,
    name: &ObjectName,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let parent = link(table, name, context).await?;
    trigger_rules::check_child(table)?;
    partition_rules::check_child(&Rc::new(table.clone()), &parent, &PlanFacts::of(context).await?)
}

/// ALTER TABLE … NO INHERIT. What the table had only from this parent becomes its own.
pub(crate) async fn remove_parent(
    table: &mut TableDescriptor,
    name: &ObjectName,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let parent = names::table(context, &catalog, name)?;
    if table.inheritance.parents.extract_if(.., |oid| *oid == parent.oid).count() == 0 {
        let message =
            format!("relation \"{}\" is not a parent of relation \"{}\"", parent.name, table.name);
        return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
    }
    take_orphans(table, &parent, &catalog);
    Ok(())
}

/// Makes the columns and CHECK constraints local that neither the table nor a parent defines. Returns their names.
/// `changed` replaces the descriptor of one parent.
pub(crate) fn take_orphans(
    table: &mut TableDescriptor,
    changed: &TableDescriptor,
    catalog: &Catalog,
) -> [Vec<String>; 2] {
    let inheritance = &mut table.inheritance;
    let stored = inheritance.parents.iter().filter_map(|oid| catalog.table_by_oid(*oid));
    let parents = Vec::from_iter(
        stored.map(|parent| if parent.oid == changed.oid { changed } else { &**parent }),
    );
    let columns = table.columns.iter().filter(|column| {
        parents.iter().all(|parent| parent.ordinal(&column.name).is_none())
            && inheritance.columns.remove(&column.id)
    });
    let checks = table.checks.iter().filter(|check| {
        !parents.iter().any(|parent| parent.passes_check(&check.name))
            && inheritance.checks.remove(&check.oid)
    });
    [
        columns.map(|column| column.name.clone()).collect(),
        checks.map(|check| check.name.clone()).collect(),
    ]
}

/// Returns the default of a column in each descendant that loses the column together with a table.
pub(crate) fn lost_defaults(table: u32, column: &str, catalog: &Catalog) -> Vec<ObjectAddress> {
    let mut losing = BTreeSet::from([table]);
    let mut open = vec![table];
    let mut defaults = Vec::new();
    while let Some(parent) = open.pop().and_then(|oid| catalog.table_by_oid(oid)) {
        for child in
            catalog.children(parent).into_iter().filter_map(|oid| catalog.table_by_oid(oid))
        {
            if let Some(at) = child.ordinal(column)
                && (child.parent.is_some()
                    || child.inheritance.columns.contains(&child.columns[at].id))
                && catalog
                    .parents(child)
                    .all(|parent| losing.contains(&parent.oid) || parent.ordinal(column).is_none())
                && losing.insert(child.oid)
            {
                open.push(child.oid);
                defaults.push(ObjectAddress::Default(child.oid, child.columns[at].id));
            }
        }
    }
    defaults
}

/// Returns a table or one of its descendants, if it has a column or constraint from a parent that is not among them.
fn inheriting<'a>(
    table: &TableDescriptor,
    has: impl Fn(&TableDescriptor) -> bool,
    catalog: &'a Catalog,
) -> Option<&'a Rc<TableDescriptor>> {
    let (below, _) = reach(table.oid, |oid| catalog.child_tables(oid).collect());
    let mut tables = below.iter().filter_map(|oid| catalog.table_by_oid(*oid));
    tables.find(|descendant| {
        catalog.parents(descendant).any(|parent| !below.contains(&parent.oid) && has(parent))
    })
}

/// Fails with 42P16 if a column or CHECK constraint would get another name than in a parent or child.
pub(crate) fn check_rename(
    table: &TableDescriptor,
    what: &Rename,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    let (kind, name) = match &what.part {
        RenamedPart::Column(name) => ("column", &name.text),
        RenamedPart::Constraint(name) => ("constraint", &name.text),
        RenamedPart::Whole => return Ok(()),
    };
    let has = |relative: &TableDescriptor| {
        if kind == "column" {
            relative.ordinal(name).is_some()
        } else {
            relative.passes_check(name)
        }
    };
    if has(table) && what.only && !catalog.children(table).is_empty() {
        invalid(format!("inherited {kind} \"{name}\" must be renamed in child tables too"))
    } else if has(table) && inheriting(table, has, catalog).is_some() {
        invalid(format!("cannot rename inherited {kind} \"{name}\""))
    } else {
        Ok(())
    }
}

/// Fails if an action of ALTER TABLE would make a table differ from its parents or children.
pub(crate) fn check_action(
    table: &TableDescriptor,
    action: &AlterTableAction,
    only: bool,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    let is_inherited =
        |name: &str| catalog.parents(table).any(|parent| parent.ordinal(name).is_some());
    let skips_children = only && !catalog.children(table).is_empty();
    match action {
        AlterTableAction::Inherit(..) if table.parent.is_some() || table.partitioning.is_some() => {
            let kind = if table.parent.is_some() { "a partition" } else { "partitioned table" };
            Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("cannot change inheritance of {kind}"),
            ))
        }
        AlterTableAction::DropColumn { name, .. } if is_inherited(&name.text) => {
            invalid(format!("cannot drop inherited column \"{name}\""))
        }
        AlterTableAction::DropConstraint { name, .. } => {
            // A constraint is inherited if it is a partition's copy, or a check that a parent passes on.
            let mut copies = partition_rules::objects(table)
                .filter(|object| object.1 == "constraint" && table.original_of(object.0).is_some());
            if copies.any(|object| *object.2 == name.text)
                || catalog.parents(table).any(|parent| parent.passes_check(&name.text))
            {
                return invalid(format!(
                    "cannot drop inherited constraint \"{name}\" of relation \"{}\"",
                    table.name
                ));
            }
            Ok(())
        }
        AlterTableAction::AlterColumn { name, change: ColumnChange::Type { .. } } => {
            // A descendant may also inherit the column from a table outside this tree.
            match inheriting(table, |relative| relative.ordinal(&name.text).is_some(), catalog) {
                _ if is_inherited(&name.text) => {
                    invalid(format!("cannot alter inherited column \"{name}\""))
                }
                _ if skips_children => invalid(format!(
                    "type of inherited column \"{name}\" must be changed in child tables too"
                )),
                Some(child) => invalid(format!(
                    "cannot alter inherited column \"{name}\" of relation \"{}\"",
                    child.name
                )),
                None => Ok(()),
            }
        }
        AlterTableAction::AlterColumn { name, change: ColumnChange::DropExpression { .. } } => {
            if skips_children {
                let message = "ALTER TABLE / DROP EXPRESSION must be applied to child tables too";
                Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
            } else if is_inherited(&name.text) {
                invalid("cannot drop generation expression from inherited column".into())
            } else {
                Ok(())
            }
        }
        _ => Ok(()), // the new descriptor is checked
    }
}
