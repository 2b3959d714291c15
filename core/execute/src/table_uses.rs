//! The tables that a statement uses, for which schema changes wait.

use shardforge_base::id::TableId;
use shardforge_kv::replica::request::TableUse;
use shardforge_parser::ast::Statement;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::descriptor::Generated;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::plan::Access;
use shardforge_planner::plan::ChangeSource;
use shardforge_planner::plan::PhysicalPlan;
use shardforge_planner::plan::PlanRoot;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Whether a schema change can be detected without recording table uses. This is so if the statement reads at one
/// timestamp, or writes to one table and reads at most a few rows before. If a schema change comes first, the shards
/// refuse the commit, and the statement is run again.
pub(crate) fn is_brief(statement: &Statement, root: &PlanRoot, tables: usize) -> bool {
    let by_keys = |source: &ChangeSource| {
        matches!(source, ChangeSource::Scan(source)
            if matches!(source.scan.access, Access::Points { .. }))
    };
    let locks = matches!(statement, Statement::Query(query) if !query.locking.is_empty());
    match root {
        _ if root.target().is_some_and(|table| !table.triggers.is_empty()) => false,
        PlanRoot::Merge(_) => false,
        PlanRoot::Query(_) => !locks || tables <= 1,
        PlanRoot::Insert(insert) => {
            tables <= 1 && matches!(insert.source, PhysicalPlan::Values { .. })
        }
        PlanRoot::Update(update) => tables <= 1 && by_keys(&update.source),
        PlanRoot::Delete(delete) => tables <= 1 && by_keys(&delete.source),
    }
}

/// Adds the table that a statement writes, and those that its foreign keys read or write.
pub(crate) fn add_written(
    root: &PlanRoot,
    catalog: &Catalog,
    tables: &mut BTreeMap<TableId, TableUse>,
) {
    let Some(first) = root.target() else { return };
    let events = root.events();
    let assigned = events
        .iter()
        .filter(|(event, _)| *event == TriggerKind::UPDATE)
        .flat_map(|(_, values)| *values);
    // A trigger can change any key.
    let removes = first.has_parts()
        || !first.triggers.is_empty()
        || events.iter().any(|(event, _)| *event == TriggerKind::DELETE);
    let mut visited = BTreeSet::new();
    let mut visited_keys = BTreeSet::new();
    let mut visited_targets = BTreeSet::new();
    let is_update = assigned.clone().next().is_some();
    let is_assigned = |id: &u16| {
        let columns = assigned.clone().filter_map(|(at, _)| first.columns.get(*at));
        // An update can change each stored generated column too.
        let computed = first
            .columns
            .iter()
            .filter(|column| is_update && column.generated == Some(Generated::Stored));
        columns.chain(computed).any(|column| column.id == *id)
    };

    // Follow the written tables transitively. The partitions of a written table are written too.
    let mut written = vec![Rc::clone(first)];
    while let Some(table) = written.pop() {
        tables.insert(table.id, TableUse::Write);
        if !visited.insert(table.id) {
            continue;
        }
        written.extend(catalog.partition_tree(&table).skip(1).cloned());
        let mut read = |table| {
            for partition in catalog.partition_tree(table) {
                tables.entry(partition.id).or_insert(TableUse::Read);
            }
        };
        // The tables that its foreign keys refer to are read.
        table
            .foreign_keys
            .iter()
            .filter(|key| visited_keys.insert(key.table))
            .filter_map(|key| catalog.table_by_oid(key.table))
            .for_each(&mut read);
        // A table that refers to it or to an ancestor is written if the key's action changes rows, and otherwise read.
        for (child, at) in catalog
            .ancestors(&table)
            .filter(|ancestor| visited_targets.insert(ancestor.oid))
            .flat_map(|ancestor| catalog.references_to(ancestor.oid))
        {
            let key = &child.foreign_keys[*at];
            if key.table == first.oid && !removes && !key.referenced.iter().any(is_assigned) {
                continue; // its keys stay the same
            }
            if key.changes_rows() {
                written.push(Rc::clone(child));
            } else {
                read(child);
            }
        }
    }
}
