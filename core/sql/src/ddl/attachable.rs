//! Whether a table can become a partition.
//!
//! A partition has the columns and constraints of its table, and none of its own. A table that would lose something
//! that decides on its rows or on access to them is refused. Only indexes that are not unique are removed.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::change::owned_sequences;
use super::names;
use crate::context::execution::ExecContext;
use crate::execute::constraints::rules;
use crate::execute::planned::PlanFacts;
use crate::store::table_access::TableAccess;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::bind::{StoredKind, bind_stored};
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_planner::catalog::security::RowPolicy;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::expr::Expr;

/// Fails with 42804 if the columns of `table` are not those of `parent`, and with 0A000 if it would lose a part other
/// than a CHECK constraint.
pub(super) fn check_table(
    table: &Rc<TableDescriptor>,
    parent: &Rc<TableDescriptor>,
    facts: &PlanFacts,
) -> Result<(), SqlError> {
    let is_present = |wanted: &ColumnDescriptor| {
        table.ordinal(&wanted.name).map(|at| &table.columns[at]).is_some_and(|own| {
            (&own.ty, own.rules, own.is_computed())
                == (&wanted.ty, wanted.rules, wanted.is_computed())
                && (wanted.nullable || !own.nullable)
        })
    };
    if table.columns.len() != parent.columns.len() || !parent.columns.iter().all(is_present) {
        let message = format!(
            "table \"{}\" does not have the columns of table \"{}\"",
            table.name, parent.name
        );
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
    }
    let lost = lost_of_columns(table, parent, facts)
        .or_else(|| lost_of_table(table, parent, &facts.catalog));
    lost.map_or(Ok(()), |what| Err(refused(what)))
}

fn refused(what: &str) -> SqlError {
    SqlError::unsupported(format!("a partition with {what}"))
        .hint("A partition has only the definitions of its table.")
}

fn lost_of_columns(
    table: &Rc<TableDescriptor>,
    parent: &Rc<TableDescriptor>,
    facts: &PlanFacts,
) -> Option<&'static str> {
    let catalog = &*facts.catalog;
    let has_sequence = |table: &TableDescriptor, column: &ColumnDescriptor| {
        !owned_sequences(catalog, table.oid, column.id).is_empty()
    };
    table.columns.iter().zip(&parent.columns).find_map(|(own, wanted)| {
        // pg_dump sets the default of a serial column of the table after ATTACH.
        let is_set_later = wanted.default.is_none() && has_sequence(parent, wanted);
        Some(if own.name != wanted.name {
            "its own order of columns"
        } else if own.nullable != wanted.nullable {
            "its own NOT NULL constraint"
        } else if has_sequence(table, own) {
            "its own sequence"
        } else if own.default.is_some()
            && !is_set_later
            && !has_same_default([(table, own), (parent, wanted)], facts)
        {
            "its own default"
        } else if own.id != wanted.id && has_column_users(table, catalog) {
            "other dropped columns than its table, and privileges, comments or views for columns"
        } else {
            return None;
        })
    })
}

/// Whether two columns, each with its table, have the same default or are computed in the same way.
pub(super) fn has_same_default(
    columns: [(&Rc<TableDescriptor>, &ColumnDescriptor); 2],
    facts: &PlanFacts,
) -> bool {
    let [one, other] = columns.map(|(table, column)| {
        let kind = match table.ordinal(&column.name).filter(|_| column.is_computed()) {
            Some(at) => StoredKind::Computed(table, at),
            None => StoredKind::Default(&column.ty, &column.name),
        };
        column.default.as_ref().map(|own| bind_stored(own, kind, facts).ok())
    });
    one == other
}

/// Whether an object refers to columns of the table by their numbers.
fn has_column_users(table: &TableDescriptor, catalog: &Catalog) -> bool {
    let protections = &catalog.security.protections;
    let conditions = protections.values().flat_map(|own| &own.policies).flat_map(RowPolicy::views);
    let own = protections.get(&(table.database, table.oid, None));
    own.is_some_and(|own| own.lists.keys().any(|column| *column != 0))
        || catalog.comments_on(table.oid).any(|comment| comment.part != 0)
        || catalog
            .queries(table.database)
            .chain(conditions)
            .any(|view| names::is_used_by(view, table.oid))
}

fn lost_of_table(
    table: &TableDescriptor,
    parent: &TableDescriptor,
    catalog: &Catalog,
) -> Option<&'static str> {
    let is_inherited = |key: &ForeignKeyDescriptor| {
        parent.foreign_keys.iter().any(|other| comparable(parent, other) == comparable(table, key))
    };
    Some(if table.partitioning.is_some() || table.materialized.is_some() {
        "its own partitions or query"
    } else if table.owner != parent.owner {
        "its own owner"
    } else if !table.triggers.is_empty() {
        "its own triggers"
    } else if !keys(table).is_subset(&keys(parent)) {
        "its own keys"
    } else if !table.foreign_keys.iter().all(is_inherited)
        || !catalog.references_to(table.oid).is_empty()
    {
        "its own foreign keys"
    } else {
        return None;
    })
}

/// A foreign key without its name and its number, and with ordinals instead of the ids of its columns.
fn comparable(table: &TableDescriptor, key: &ForeignKeyDescriptor) -> ForeignKeyDescriptor {
    let ordinal = |id: &u16| table.columns.iter().filter(|column| column.id < *id).count() as u16;
    ForeignKeyDescriptor {
        oid: 0,
        name: String::new(),
        columns: key.columns.iter().map(ordinal).collect(),
        set_columns: key.set_columns.iter().map(ordinal).collect(),
        valid: true,
        ..key.clone()
    }
}

/// The unique keys and exclusion constraints of a table, without their names.
fn keys(table: &TableDescriptor) -> BTreeSet<(Vec<String>, bool)> {
    let indexes = table.indexes.iter().filter(|index| index.unique || index.constraint);
    indexes
        .map(|index| {
            let columns = index.columns.iter().map(|key| index.key_name(table, key.column));
            let options = &index.options;
            let texts = columns
                .chain(options.predicate.iter().map(|predicate| predicate.over(table)))
                .chain(options.operators.clone());
            (texts.collect(), options.nulls_equal)
        })
        .collect()
}

/// Returns the names and conditions of the CHECK constraints of `table` that `parent` does not have.
pub(super) fn own_checks(
    table: &Rc<TableDescriptor>,
    parent: &Rc<TableDescriptor>,
    context: &ExecContext,
) -> Result<Vec<(String, Expr)>, SqlError> {
    let conditions = |table: &Rc<TableDescriptor>| {
        let access = TableAccess::new(Rc::clone(table));
        rules(&access, context)
            .map(|rules| rules.checks.iter().map(Expr::normalized).collect::<Vec<_>>())
    };
    let inherited = conditions(parent)?;
    let all = table.checks.iter().map(|check| check.name.clone()).zip(conditions(table)?);
    Ok(all.filter(|(_, own)| !inherited.iter().any(|other| other.is_identical(own))).collect())
}

/// Fails with 0A000 unless these conditions follow from the bound of a partition.
pub(super) fn check_implied(
    checks: &[(String, Expr)],
    part: &TableDescriptor,
) -> Result<(), SqlError> {
    let bound = part.partition_filter().map(|filter| filter.normalized());
    match checks.iter().find(|(_, own)| !bound.as_ref().is_some_and(|bound| bound.implies(own))) {
        Some((name, _)) => Err(refused(&format!("its own constraint \"{name}\""))),
        None => Ok(()),
    }
}
