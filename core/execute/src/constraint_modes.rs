//! SET CONSTRAINTS, for sessions and routines.

use std::rc::Rc;

use crate::foreign_key::settle_deferred;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::ObjectName;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;

/// Sets the mode of some constraints, or of all without names. Performs the checks that are no longer deferred.
pub async fn set_constraints(
    names: &[ObjectName],
    deferred: bool,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let open = &context.open;
    let database = context.facts.database.oid;
    let catalog = open.catalog().await?;
    let path = context.facts.search_path();

    // The mode also applies to the copies of a constraint in partitions, at all levels.
    let set_with_copies = |oid: u32| {
        let mut level = vec![oid];
        while !level.is_empty() {
            level.iter().for_each(|oid| open.constraint_modes().borrow_mut().set(*oid, deferred));
            let copies = catalog
                .tables(database)
                .flat_map(|table| &table.parent)
                .flat_map(|link| &link.copies);
            level = copies
                .filter(|(original, _)| level.contains(*original))
                .map(|(_, copy)| *copy)
                .collect();
        }
    };
    for name in names {
        let schema = name.schema().map(|schema| schema.text.as_str());
        let text = &name.name().text;
        // A name can belong to constraint triggers, to a foreign key, or to the constraint of an index.
        let tables = catalog.tables(database).filter(|table| {
            schema.map_or(path.contains(&table.schema), |name| table.schema == name)
        });
        let triggers = tables
            .flat_map(|table| catalog.partition_tree(table))
            .flat_map(|partition| &partition.triggers);
        let mut is_trigger = false;
        for trigger in
            triggers.filter(|trigger| trigger.clauses.is_constraint && trigger.name == *text)
        {
            if deferred && trigger.clauses.deferred.is_none() {
                return Err(not_deferrable(text));
            }
            open.constraint_modes().borrow_mut().set(trigger.oid, deferred);
            is_trigger = true;
        }
        if let Some(key) = foreign_key(&catalog, database, &path, schema, text) {
            if deferred && !key.deferrable {
                return Err(not_deferrable(text));
            }
            set_with_copies(key.oid);
            continue;
        }
        if is_trigger {
            continue;
        }
        // Without a trigger or a foreign key of this name, an index constraint must have it.
        let found = catalog.relation(database, &path, schema, text);
        if !found.and_then(Relation::index).is_some_and(|index| index.constraint) {
            let message = format!("constraint \"{text}\" does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        }
        if let Some(index) =
            found.and_then(Relation::index).filter(|index| index.options.deferred.is_some())
        {
            set_with_copies(index.oid);
        } else if deferred {
            return Err(not_deferrable(text));
        }
    }
    if names.is_empty() {
        open.constraint_modes().borrow_mut().set_all(deferred);
    }
    let modes = open.constraint_modes().borrow().clone();
    if deferred { Ok(()) } else { settle_deferred(context, &modes).await }
}

/// Returns the foreign key with this name in a schema, or in one of the search path.
fn foreign_key<'a>(
    catalog: &'a Catalog,
    database: u32,
    path: &[String],
    schema: Option<&str>,
    name: &str,
) -> Option<&'a ForeignKeyDescriptor> {
    let is_searched = |table: &TableDescriptor| match schema {
        Some(schema) => table.schema == schema,
        None => path.contains(&table.schema),
    };
    let tables = catalog.tables(database).filter(|table| is_searched(table));
    tables.flat_map(|table| &table.foreign_keys).find(|key| key.name == name)
}

fn not_deferrable(name: &str) -> SqlError {
    let message = format!("constraint \"{name}\" is not deferrable");
    SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
}
