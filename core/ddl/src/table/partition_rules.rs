//! What a partitioned table and its partitions must have in common. Each new descriptor of either is checked here.

use std::collections::BTreeMap;
use std::rc::Rc;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::bind::{StoredKind, bind_index, bind_stored};
use shardforge_planner::catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, IndexDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_sql::context::temporary::is_temporary;

/// Fails unless the partitions can enforce the constraints of their table by themselves.
pub(crate) fn check_table(table: &TableDescriptor) -> Result<(), SqlError> {
    let Some(partitioning) = table.routing() else { return Ok(()) };

    // Rows can conflict only within one partition if each partition key is compared for equality.
    for index in table.indexes.iter().filter(|index| index.unique || index.constraint) {
        let equal = index.columns.iter().enumerate().filter(|(at, key)| {
            key.column < FIRST_EXPRESSION
                && index.options.operators.get(*at).is_none_or(|operator| operator == "=")
        });
        if let Some(lacking) = partitioning
            .key
            .columns
            .iter()
            .find(|key| !equal.clone().any(|(_, index_key)| index_key.column == key.column))
        {
            let kind = if index.primary { "PRIMARY KEY" } else { "UNIQUE" };
            let column = partitioning.key.key_name(table, lacking.column);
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

/// Fails with 42804 unless two columns have the same values.
pub(crate) fn check_type(
    table: &str,
    column: &ColumnDescriptor,
    wanted: &ColumnDescriptor,
) -> Result<(), SqlError> {
    if (&column.ty, column.rules) != (&wanted.ty, wanted.rules) {
        let message =
            format!("child table \"{table}\" has different type for column \"{}\"", column.name);
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
    } else if column.tuning.collation != wanted.tuning.collation {
        let message = format!(
            "child table \"{table}\" has different collation for column \"{}\"",
            column.name
        );
        return Err(SqlError::new(sqlstate::COLLATION_MISMATCH, message));
    }
    Ok(())
}

/// Fails if a change of a partition has touched what it has from its table.
pub(crate) fn check_partition(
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

    // The partition must keep each column of its table, and its NOT NULL.
    for (at, wanted) in parent.columns.iter().enumerate() {
        let Some(at) = parent.ordinal_in(part, at) else {
            return inherited(sqlstate::INVALID_TABLE_DEFINITION, "column", &wanted.name);
        };
        if part.columns[at].nullable && !wanted.nullable {
            let message = format!("column \"{}\" is marked NOT NULL in parent table", wanted.name);
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
    }

    // It must keep its copies of indexes, constraints and triggers. A copied check must also keep its name.
    let part_objects: BTreeMap<_, _> = objects(part).map(|(oid, _, name)| (oid, name)).collect();
    for (oid, kind, name) in objects(parent) {
        let Some(copy) = part.parent.as_ref().and_then(|link| link.copies.get(&oid)) else {
            continue;
        };
        if part_objects.get(copy).is_none_or(|copy_name| {
            *copy_name != name && parent.checks.iter().any(|check| check.oid == oid)
        }) {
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
pub(crate) fn objects(
    table: &TableDescriptor,
) -> impl Iterator<Item = (u32, &'static str, &String)> {
    table
        .indexes
        .iter()
        .map(|index| {
            (index.oid, if index.constraint { "constraint" } else { "index" }, &index.name)
        })
        .chain(table.checks.iter().map(|check| (check.oid, "constraint", &check.name)))
        .chain(table.foreign_keys.iter().map(|key| (key.oid, "constraint", &key.name)))
        .chain(
            table
                .triggers
                .iter()
                .filter(|trigger| trigger.kind.has(TriggerKind::ROW))
                .map(|trigger| (trigger.oid, "trigger", &trigger.name)),
        )
}

/// Levels of tables, of which each is a partition of the one before.
const LEVELS_MAX: usize = 8;

/// Fails unless a table can become a partition of `parent`.
pub(crate) fn check_attachable(
    table: &Rc<TableDescriptor>,
    parent: &Rc<TableDescriptor>,
    facts: &PlanFacts,
) -> Result<(), SqlError> {
    let catalog = &facts.catalog;
    let name = &table.name;
    let fails = |state, message: String| Err(SqlError::new(state, message));
    let levels = catalog
        .partition_tree(table)
        .map(|partition| catalog.ancestors(partition).count())
        .max()
        .unwrap_or(0);

    // The table must be a plain one outside any inheritance. The link must not be circular or too deep.
    if table.bounding_table().is_some() {
        return fails(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is already a partition"));
    } else if table.of_type.is_some() {
        return fails(
            sqlstate::WRONG_OBJECT_TYPE,
            "cannot attach a typed table as partition".into(),
        );
    } else if table.materialized.is_some() {
        return fails(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a table"));
    } else if catalog.ancestors(parent).any(|ancestor| ancestor.oid == table.oid) {
        return Err(circular(table, parent));
    } else if !table.inheritance.parents.is_empty()
        || catalog.child_tables(table.oid).next().is_some()
    {
        let role = if table.inheritance.parents.is_empty() { "parent" } else { "child" };
        return fails(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("cannot attach inheritance {role} as partition"),
        );
    } else if LEVELS_MAX < levels + catalog.ancestors(parent).count() {
        return fails(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("partitions can have at most {LEVELS_MAX} levels"),
        );
    }
    check_persistence("attach", table, parent)?;

    // Unlike an inheritance child, a partition can have no further columns.
    if let Some(column) = table.columns.iter().find(|column| parent.ordinal(&column.name).is_none())
    {
        let message = format!(
            "table \"{name}\" contains column \"{}\" not found in parent \"{}\"",
            column.name, parent.name
        );
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
            .detail("The new partition may contain only the columns present in parent."));
    }
    check_child(table, parent, facts)
}

/// Fails with 42809 unless a table and its new partition are both permanent, or belong to the same session.
pub(crate) fn check_persistence(
    verb: &str,
    part: &TableDescriptor,
    parent: &TableDescriptor,
) -> Result<(), SqlError> {
    let [persistence, wanted] = [part, parent]
        .map(|table| if is_temporary(&table.schema) { "temporary" } else { "permanent" });
    if part.schema == parent.schema || [persistence, wanted] == ["permanent"; 2] {
        return Ok(());
    }
    let message = format!(
        "cannot {verb} a {persistence} relation as partition of {wanted} relation \"{}\"",
        parent.name
    );
    Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
}

pub(crate) fn circular(table: &TableDescriptor, parent: &TableDescriptor) -> SqlError {
    SqlError::new(sqlstate::DUPLICATE_TABLE, "circular inheritance not allowed")
        .detail(format!("\"{}\" is already a child of \"{}\".", parent.name, table.name))
}

/// Fails unless a table has the columns and CHECK constraints of a new parent.
pub(crate) fn check_child(
    table: &Rc<TableDescriptor>,
    parent: &TableDescriptor,
    facts: &PlanFacts,
) -> Result<(), SqlError> {
    let differs = |message: String| Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));

    // Each column needs the type, the NOT NULL and the generation expression that it has in the parent.
    for wanted in &parent.columns {
        let name = &wanted.name;
        let Some(at) = table.ordinal(name) else {
            return differs(format!("child table is missing column \"{name}\""));
        };
        let column = &table.columns[at];
        let mut expr = wanted.default.clone();
        check_type(&table.name, column, wanted)?;
        expr.iter_mut().for_each(|text| text.move_columns(|id| parent.id_in(table, id)));
        let bound = |text| bind_stored(text, StoredKind::Computed(table, at), facts).ok();
        let problem = match (wanted.is_computed(), column.is_computed()) {
            _ if column.nullable && !wanted.nullable => "must be marked NOT NULL",
            (true, false) => "must be a generated column",
            (false, true) if parent.partitioning.is_some() => "must not be a generated column",
            (true, true) if column.default.as_ref().map(bound) != expr.as_ref().map(bound) => {
                "has a conflicting generation expression"
            }
            _ => continue,
        };
        return differs(format!("column \"{name}\" in child table {problem}"));
    }

    // Each inheritable check must exist with the same name and expression.
    for wanted in parent.checks.iter().filter(|check| !check.no_inherit) {
        let name = &wanted.name;
        let Some(check) = table.checks.iter().find(|check| check.name == *name) else {
            return differs(format!("child table is missing constraint \"{name}\""));
        };
        if same_check(table, &parent.check_in(table, wanted), facts).is_none() {
            return differs(format!(
                "child table \"{}\" has different definition for check constraint \"{name}\"",
                table.name
            ));
        }
        check_mergeable(check, wanted, &format!("child table \"{}\"", table.name))?;
    }
    Ok(())
}

/// Fails with 42P17 unless a CHECK constraint can stand for another one with the same condition.
pub(crate) fn check_mergeable(
    check: &CheckDescriptor,
    wanted: &CheckDescriptor,
    place: &str,
) -> Result<(), SqlError> {
    let kinds = [
        (check.no_inherit, "non-inherited"),
        (wanted.no_inherit, "inherited"),
        (wanted.valid && !check.valid, "NOT VALID"),
    ];
    let Some((_, kind)) = kinds.into_iter().find(|kind| kind.0) else { return Ok(()) };
    let message =
        format!("constraint \"{}\" conflicts with {kind} constraint on {place}", check.name);
    Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message))
}

/// Returns the position of the CHECK constraint with the name and the condition of `wanted`, which has the columns of `part`.
pub(crate) fn same_check(
    part: &Rc<TableDescriptor>,
    wanted: &CheckDescriptor,
    facts: &PlanFacts,
) -> Option<usize> {
    let at = part.checks.iter().position(|check| check.name == wanted.name)?;
    let bound = |check: &CheckDescriptor| {
        Some(bind_stored(&check.expr, StoredKind::Check(part), facts).ok()?.0.normalized())
    };
    (part.checks[at].expr == wanted.expr || bound(&part.checks[at])?.is_identical(&bound(wanted)?))
        .then_some(at)
}

/// Returns an index of `from` with the columns of the same names in another table.
pub(crate) fn index_in(
    table: &TableDescriptor,
    from: &TableDescriptor,
    index: &IndexDescriptor,
) -> IndexDescriptor {
    let mut copy = index.clone();
    let id = |id| from.id_in(table, id);
    for key in &mut copy.columns {
        key.column = from.ordinal_in(table, key.column.into()).map_or(key.column, |at| at as u16);
    }
    let options = &mut copy.options;
    options
        .include
        .iter_mut()
        .chain(&mut options.uses)
        .for_each(|column_id| *column_id = id(*column_id));
    options.stored_mut().for_each(|text| text.move_columns(id));
    options.build = None;
    copy
}

/// Whether an index of a partition can be the copy of one of its table.
pub(crate) fn is_same_index(
    both: [(&Rc<TableDescriptor>, &IndexDescriptor); 2],
    facts: &PlanFacts,
) -> bool {
    let table = both[0].0;
    let converted = index_in(both[0].0, both[1].0, both[1].1);
    let [existing, wanted] = [both[0].1, &converted].map(|index| {
        let bound = bind_index(table, index, facts).ok()?;
        let options = &index.options;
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
            &options.tuning.collations,
            options.deferred,
            Vec::from_iter(index.classes(table).map(|class| class.family)),
        ))
    });
    existing.is_some()
        && existing == wanted
        && both[1].1.constraint <= both[0].1.constraint
        && both[1].1.is_declared_key() <= both[0].1.is_declared_key()
}
