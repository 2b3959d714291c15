//! The tables that a statement uses, and the modes of their locks.

use crate::coverage::parts_of;
use shardforge_base::id::TableId;
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{Statement, TriggerKind};
use shardforge_planner::catalog::authorize::Authority;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::plan::Access;
use shardforge_planner::plan::ChangeSource;
use shardforge_planner::plan::PhysicalPlan;
use shardforge_planner::plan::{DeletePlan, Plan, PlanRoot, TableScan, UpdatePlan};
use shardforge_sql::context::authority::usable_path;
use shardforge_value::expr::EvalContext;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Whether a schema change can be detected without recording table uses. This is so if the statement reads at one
/// timestamp, or writes to one table and reads at most a few rows before. If a schema change comes first, the shards
/// refuse the commit, and the statement is run again.
pub(crate) fn is_brief(plan: &Plan, tables: usize, catalog: &Catalog) -> bool {
    let by_keys = |source: &ChangeSource| {
        matches!(source, ChangeSource::Scan(source)
            if matches!(source.scan.access, Access::Points { .. }))
    };
    match &plan.root {
        root if root.target().is_some_and(|table| {
            !table.triggers.is_empty() || table.has_parts() || has_key_events(root, table, catalog)
        }) =>
        {
            false
        }
        PlanRoot::Merge(_) => false,
        PlanRoot::Query(_) => plan.lock.is_none(),
        PlanRoot::Insert(insert) => {
            tables <= 1 && matches!(insert.source, PhysicalPlan::Values { .. })
        }
        PlanRoot::Update(update) => tables <= 1 && by_keys(&update.source),
        PlanRoot::Delete(delete) => tables <= 1 && by_keys(&delete.source),
    }
}

/// Returns the locks that a statement takes before it runs: first those of WITH and of its target, then those of the other `named` relations in their
/// order, then those of the partitions that it scans with the parameters and settings of `context`. Without one, it may scan each planned one.
/// A partition for a new row is locked when the row reaches it, and a foreign key takes its modes when a check or an action runs.
pub(crate) fn locks(
    plan: &Plan,
    named: &[u32],
    context: Option<&EvalContext<'_>>,
    catalog: &Catalog,
) -> Rc<[(TableId, TableLockMode)]> {
    let run = PlannedRun { plan, context, catalog };
    let roots = || plan.changes.iter().map(|(_, root)| root).chain([&plan.root]);
    let mut modes = BTreeMap::new();
    let mut scans: Vec<&TableScan> = Vec::new();
    let mut open = Vec::from_iter(&plan.ctes);
    open.extend(plan.detached.iter().flat_map(|all| all.iter()).map(|subquery| &subquery.plan));
    for root in roots() {
        let (query, subqueries) = parts_of(root);
        open.extend(query.into_iter().chain(subqueries.iter().map(|subquery| &subquery.plan)));
        if let PlanRoot::Update(UpdatePlan { source: ChangeSource::Scan(source), .. })
        | PlanRoot::Delete(DeletePlan { source: ChangeSource::Scan(source), .. }) = root
        {
            run.add_scanned(&source.scan, TableLockMode::RowExclusive, &mut modes);
        }
        if let Some(target) = root.target() {
            raise(&mut modes, target.oid, TableLockMode::RowExclusive);
        }
    }
    while let Some(node) = open.pop() {
        open.extend(node.inputs());
        match node {
            PhysicalPlan::Scan(scan) => scans.push(scan),
            PhysicalPlan::HashJoin { lookup: Some(lookup), .. } => scans.push(&lookup.scan),
            PhysicalPlan::Lock { tables, .. } => {
                tables.iter().for_each(|locked| {
                    raise(&mut modes, locked.table.oid, TableLockMode::RowShare)
                });
            }
            _ => {} // reads only its inputs
        }
    }
    scans
        .into_iter()
        .for_each(|scan| run.add_scanned(scan, TableLockMode::AccessShare, &mut modes));

    let is_view = |oid: &u32| catalog.view_by_oid(*oid).is_some();
    let target = plan.root.target().map(|table| table.oid);
    // The views above the target precede it.
    let views = named.iter().copied().take_while(|oid| target.is_some() && is_view(oid));
    views.for_each(|oid| raise(&mut modes, oid, TableLockMode::RowExclusive));
    // FOR UPDATE through a view locks the view as it locks its first table, which the binder finds next.
    let mut is_locked = false;
    for oid in named.iter().rev() {
        match is_view(oid) {
            true if is_locked => raise(&mut modes, *oid, TableLockMode::RowShare),
            true => {}
            false => is_locked = modes.get(oid) == Some(&TableLockMode::RowShare),
        }
    }
    // The binder finds the relations of WITH and these views before the target.
    let earlier = named.iter().copied().take_while(|oid| Some(*oid) != target);
    let order = earlier.chain(target).chain(named.iter().copied());
    let mut seen = BTreeSet::new();
    let relations = order.chain(modes.keys().copied()).filter(|oid| seen.insert(*oid));
    let relations = relations.filter_map(|oid| catalog.relation_by_oid(oid));
    let mode = |relation: &Relation| {
        modes.get(&relation.oid()).copied().unwrap_or(TableLockMode::AccessShare)
    };
    relations
        .flat_map(|relation| {
            let mode = mode(relation);
            relation.lock_ids().map(move |id| (id, mode))
        })
        .collect()
}

/// Returns the relations that the binder has `found`, without the partitions of those among them. It finds all partitions of a table.
pub(crate) fn named_relations(found: &[u32], catalog: &Catalog) -> Vec<u32> {
    let all = BTreeSet::from_iter(found);
    let is_named = |oid: &u32| {
        let parent = catalog.table_by_oid(*oid).and_then(|table| table.parent.as_ref());
        parent.is_none_or(|parent| !all.contains(&parent.oid))
    };
    found.iter().copied().filter(is_named).collect()
}

/// Whether `locks` contain a partition, and more than the `named` relations.
pub(crate) fn has_scanned_partition(
    locks: &[(TableId, TableLockMode)],
    named: &[u32],
    catalog: &Catalog,
) -> bool {
    let mut tables = locks.iter().filter_map(|(id, _)| catalog.table_of_rows(*id));
    named.len() < locks.len() && tables.any(|table| table.parent.is_some())
}

/// Returns the locks of the relations that a statement has named before its binding failed. A change names its target first.
/// A role gets no lock in a schema that it may not use.
pub(crate) fn named_locks(
    statement: &Statement,
    named: &[u32],
    authority: Authority<'_>,
) -> Vec<(TableId, TableLockMode)> {
    let catalog = authority.catalog;
    let changes_rows = matches!(
        statement,
        Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) | Statement::Merge(_)
    );
    let first = if changes_rows { TableLockMode::RowExclusive } else { TableLockMode::AccessShare };
    let modes = std::iter::once(first).chain(std::iter::repeat(TableLockMode::AccessShare));
    let relations = named.iter().filter_map(|oid| catalog.relation_by_oid(*oid));
    let is_usable = |relation: &Relation| {
        !usable_path(&Rc::from([relation.schema().to_owned()]), authority).is_empty()
    };
    let locks = relations.zip(modes).filter(|(relation, _)| is_usable(relation));
    locks.flat_map(|(relation, mode)| relation.lock_ids().map(move |id| (id, mode))).collect()
}

/// The modes by the OIDs of the tables.
type Modes = BTreeMap<u32, TableLockMode>;

fn raise(modes: &mut Modes, oid: u32, mode: TableLockMode) {
    let known = modes.entry(oid).or_insert(mode);
    *known = mode.max(*known);
}

/// A plan with the values of its parameters and the settings of its session.
struct PlannedRun<'a> {
    plan: &'a Plan,
    context: Option<&'a EvalContext<'a>>,
    catalog: &'a Catalog,
}

impl PlannedRun<'_> {
    /// Adds the table of a scan and the partitions that it reads. A scan that locks or changes rows passes its mode on to them.
    fn add_scanned(&self, scan: &TableScan, mut mode: TableLockMode, modes: &mut Modes) {
        raise(modes, scan.table.oid, mode);
        if scan.row_ids {
            mode = modes[&scan.table.oid];
        }
        let Some(partitions) = &scan.partitions else {
            let parts = self.catalog.partition_tree(&scan.table);
            return parts.for_each(|part| raise(modes, part.oid, mode));
        };
        let selected =
            self.context.and_then(|context| scan.partitions_for(context, &self.plan.parameters));
        for part in &partitions.scans {
            if selected.as_ref().is_none_or(|all| all.contains(&part.table.oid)) {
                self.add_scanned(part, mode, modes);
            }
        }
    }
}

/// Whether a change can lead to a check or an action of a foreign key.
fn has_key_events(root: &PlanRoot, table: &TableDescriptor, catalog: &Catalog) -> bool {
    !table.foreign_keys.is_empty() || may_remove_referenced_keys(root, table, catalog)
}

/// Whether a change can delete or update a key to which a foreign key refers.
pub(crate) fn may_remove_referenced_keys(
    root: &PlanRoot,
    table: &TableDescriptor,
    catalog: &Catalog,
) -> bool {
    let events = root.events();
    let is_changed = |id: &u16| {
        events.iter().any(|(event, values)| {
            let is_assigned = |column: &ColumnDescriptor| {
                column.generated.is_some()
                    || values.iter().any(|(at, _)| table.columns[*at].id == *id)
            };
            *event == TriggerKind::DELETE
                || *event == TriggerKind::UPDATE && table.column_by_id(*id).is_some_and(is_assigned)
        })
    };
    let mut keys =
        catalog.references_to(table.oid).iter().map(|(child, at)| &child.foreign_keys[*at]);
    keys.any(|key| key.referenced.iter().any(is_changed))
}
