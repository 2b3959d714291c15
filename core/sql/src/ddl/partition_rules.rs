//! What a partitioned table and its partitions must have in common. Each new descriptor of either is checked here.

use crate::context::temporary::is_temporary;
use crate::execute::planned::PlanFacts;
use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::bind::StoredKind;
use shardforge_planner::bind::bind_index;
use shardforge_planner::bind::bind_stored;
use shardforge_planner::catalog::descriptor::CheckDescriptor;
use shardforge_planner::catalog::descriptor::ColumnDescriptor;
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Fails unless the partitions can enforce the constraints of their table by themselves.
pub(super) fn check_table(table: &TableDescriptor) -> Result<(), SqlError> {
    let Some(own) = table.routing() else { return Ok(()) };
    for index in table.indexes.iter().filter(|index| index.unique || index.constraint) {
        let equal = index.columns.iter().enumerate().filter(|(at, key)| {
            key.column < FIRST_EXPRESSION
                && index.options.operators.get(*at).is_none_or(|operator| operator == "=")
        });
        if let Some(lacking) = own
            .key
            .columns
            .iter()
            .find(|key| !equal.clone().any(|(_, own)| own.column == key.column))
        {
            let (kind, column) = (
                if index.primary { "PRIMARY KEY" } else { "UNIQUE" },
                own.key.key_name(table, lacking.column),
            );
            let message =
                "unique constraint on partitioned table must include all partitioning columns";
            let detail = format!(
                "{kind} constraint on table \"{}\" lacks column \"{column}\" which is part of the partition key.",
                table.name
            );
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(detail));
        }
    }
    if table.checks.iter().any(|check| check.no_inherit) {
        return Err(SqlError::new(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("cannot add NO INHERIT constraint to partitioned table \"{}\"", table.name),
        ));
    }
    Ok(())
}

fn has_column(own: &ColumnDescriptor, wanted: &ColumnDescriptor) -> bool {
    (&own.name, &own.ty, own.rules, own.is_computed())
        == (&wanted.name, &wanted.ty, wanted.rules, wanted.is_computed())
        && (wanted.nullable || !own.nullable)
}

/// Fails if a change of a partition has touched what it has from its table.
pub(super) fn check_partition(
    part: &TableDescriptor,
    parent: &TableDescriptor,
) -> Result<(), SqlError> {
    if parent.columns.len() < part.columns.len() {
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, "cannot add column to a partition"));
    }
    let inherited = |state, kind: &str, name: &str| {
        Err(SqlError::new(
            state,
            format!("cannot change inherited {kind} \"{name}\" of relation \"{}\"", part.name),
        )
        .hint("Change the partitioned table."))
    };
    for (at, wanted) in parent.columns.iter().enumerate() {
        if !part.columns.get(at).is_some_and(|own| has_column(own, wanted)) {
            return inherited(sqlstate::INVALID_TABLE_DEFINITION, "column", &wanted.name);
        }
    }
    let own: BTreeMap<_, _> = objects(part).map(|(oid, _, name)| (oid, name)).collect();
    for (oid, kind, name) in objects(parent) {
        let Some(copy) = part.parent.as_ref().and_then(|link| link.copies.get(&oid)) else {
            continue;
        };
        if own
            .get(copy)
            .is_none_or(|own| *own != name && parent.checks.iter().any(|check| check.oid == oid))
        {
            return inherited(
                if kind == "constraint" {
                    sqlstate::INVALID_TABLE_DEFINITION
                } else {
                    sqlstate::DEPENDENT_OBJECTS_STILL_EXIST
                },
                kind,
                name,
            );
        }
    }
    Ok(())
}

/// Returns the OID, the kind and the name of each object of which partitions have a copy.
pub(super) fn objects(
    table: &TableDescriptor,
) -> impl Iterator<Item = (u32, &'static str, &String)> {
    table
        .indexes
        .iter()
        .map(|own| (own.oid, if own.constraint { "constraint" } else { "index" }, &own.name))
        .chain(table.checks.iter().map(|own| (own.oid, "constraint", &own.name)))
        .chain(table.foreign_keys.iter().map(|own| (own.oid, "constraint", &own.name)))
        .chain(
            table
                .triggers
                .iter()
                .filter(|own| own.kind.has(TriggerKind::ROW))
                .map(|own| (own.oid, "trigger", &own.name)),
        )
}

/// Levels of tables, of which each is a partition of the one before.
const LEVELS_MAX: usize = 8;

/// Fails unless a table can become a partition of `parent`.
pub(super) fn check_attachable(
    table: &Rc<TableDescriptor>,
    parent: &Rc<TableDescriptor>,
    facts: &PlanFacts,
) -> Result<(), SqlError> {
    let (catalog, name) = (&facts.catalog, &table.name);
    let fails = |state, message: String| Err(SqlError::new(state, message));
    let levels =
        catalog.partition_tree(table).map(|own| catalog.ancestors(own).count()).max().unwrap_or(0);
    if table.parent.is_some() {
        return fails(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is already a partition"));
    } else if table.materialized.is_some() {
        return fails(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a table"));
    } else if catalog.ancestors(parent).any(|own| own.oid == table.oid) {
        return fails(sqlstate::DUPLICATE_TABLE, "circular inheritance not allowed".into());
    } else if table.schema != parent.schema
        && (is_temporary(&table.schema) || is_temporary(&parent.schema))
    {
        return fails(
            sqlstate::WRONG_OBJECT_TYPE,
            "a table and its partitions must all be permanent, or all be temporary".into(),
        );
    } else if LEVELS_MAX < levels + catalog.ancestors(parent).count() {
        return fails(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("partitions can have at most {LEVELS_MAX} levels"),
        );
    }
    let is_present = |wanted: &ColumnDescriptor| {
        table.ordinal(&wanted.name).is_some_and(|at| has_column(&table.columns[at], wanted))
    };
    if table.columns.len() != parent.columns.len() || !parent.columns.iter().all(is_present) {
        return fails(
            sqlstate::DATATYPE_MISMATCH,
            format!("table \"{name}\" does not have the columns of table \"{}\"", parent.name),
        );
    }
    for (at, (own, wanted)) in table.columns.iter().zip(&parent.columns).enumerate() {
        let computed = |of: &Rc<TableDescriptor>| {
            bind_stored(of.columns[at].default.as_ref()?, StoredKind::Computed(of, at), facts).ok()
        };
        if own.name != wanted.name {
            return Err(SqlError::unsupported("a partition with its own order of columns")
                .hint("Create it with LIKE, and copy the rows."));
        } else if own.is_computed() && computed(table) != computed(parent) {
            return fails(
                sqlstate::DATATYPE_MISMATCH,
                format!(
                    "column \"{}\" in child table has a conflicting generation expression",
                    own.name
                ),
            );
        }
    }
    for wanted in &parent.checks {
        if same_check(table, (parent, wanted), facts).is_none() {
            return fails(
                sqlstate::DATATYPE_MISMATCH,
                format!("child table is missing constraint \"{}\"", wanted.name),
            );
        }
    }
    Ok(())
}

/// Returns the OID of the CHECK constraint of `part` that can be the copy of another one.
pub(super) fn same_check(
    part: &Rc<TableDescriptor>,
    (parent, wanted): (&Rc<TableDescriptor>, &CheckDescriptor),
    facts: &PlanFacts,
) -> Option<u32> {
    let own = part.checks.iter().find(|own| own.name == wanted.name && !own.no_inherit)?;
    let bound = |table, check: &CheckDescriptor| {
        Some(bind_stored(&check.expr, StoredKind::Check(table), facts).ok()?.0.normalized())
    };
    (own.expr == wanted.expr || bound(part, own)?.is_identical(&bound(parent, wanted)?))
        .then_some(own.oid)
}

/// Whether an index of a partition can be the copy of one of its table.
pub(super) fn is_same_index(
    both: [(&Rc<TableDescriptor>, &IndexDescriptor); 2],
    facts: &PlanFacts,
) -> bool {
    let [own, wanted] = both.map(|(table, index)| {
        let (bound, options) = (bind_index(table, index, facts).ok()?, &index.options);
        let exprs = Vec::from_iter(
            bound
                .expressions
                .iter()
                .chain(&bound.predicate)
                .map(shardforge_value::expr::Expr::normalized),
        );
        let included = Vec::from_iter(
            options.include.iter().map(|id| table.column_by_id(*id).map(|column| &column.name)),
        );
        Some((
            &index.columns,
            index.unique,
            exprs,
            included,
            options.nulls_equal,
            &options.method,
            &options.operators,
            options.deferred,
            Vec::from_iter(options.classes.iter().flatten()),
        ))
    });
    own.is_some()
        && own == wanted
        && both[1].1.constraint <= both[0].1.constraint
        && both[1].1.is_declared_key() <= both[0].1.is_declared_key()
}
