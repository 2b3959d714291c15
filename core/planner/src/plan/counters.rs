//! The counters that EXPLAIN ANALYZE adds to a plan.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::{
    Access, ChangeSource, DeletePlan, InsertPlan, KeySearch, MergePlan, PhysicalPlan, Plan,
    PlanRoot, TableScan, UpdatePlan,
};
use shardforge_base::budget;
use shardforge_base::id::{NodeId, ShardId};

/// What an operator has done.
#[derive(Clone, Debug, Default)]
pub struct ActualRows {
    /// The rows that it has returned in all runs.
    pub rows: Arc<AtomicU64>,
    /// The number of its runs.
    pub loops: Rc<Cell<u64>>,
    /// Its time and its requests, if they are measured.
    pub costs: Option<Rc<RefCell<ActualCosts>>>,
}

/// What all runs of an operator have taken, with its inputs.
#[derive(Clone, Debug, Default)]
pub struct ActualCosts {
    /// The time until the first row of each run.
    pub startup: Duration,
    /// The time for all rows.
    pub total: Duration,
    /// The shards that it has read.
    pub shards: BTreeSet<ShardId>,
    /// The nodes that have served these reads. Empty if the cluster has one node.
    pub nodes: BTreeSet<NodeId>,
    /// The requests to them. A read from this node's cache is none.
    pub round_trips: u64,
    /// The reads from that cache.
    pub cache_reads: u64,
}

/// What a scan has done.
#[derive(Debug)]
pub struct ActualScan {
    /// The counters of the whole scan.
    pub rows: ActualRows,
    /// Those of each part of its [`KeySearch`], in preorder. They count index entries.
    pub search: Vec<ActualRows>,
}

impl ActualRows {
    fn new(timing: bool) -> Self {
        Self { costs: timing.then(Rc::default), ..Self::default() }
    }
}

impl Plan {
    /// Gives each operator, scan and change its counters. With `timing` they also measure time and requests.
    pub fn add_counters(&mut self, timing: bool) {
        for root in self.changes.iter_mut().map(|(_, root)| root).chain([&mut self.root]) {
            root.add_counters(timing);
            self.actual.push(ActualRows::new(timing));
        }
        self.ctes
            .iter_mut()
            .filter(|query| !query.is_empty())
            .for_each(|query| query.add_counters(timing));
    }

    /// Returns the counters of its root or of one of its changes, if it has counters.
    pub fn actual_of(&self, root: &PlanRoot) -> Option<&ActualRows> {
        let roots = self.changes.iter().map(|(_, root)| root).chain([&self.root]);
        Some(
            self.actual
                .iter()
                .zip(roots)
                .find(|(_, candidate_root)| std::ptr::eq(*candidate_root, root))?
                .0,
        )
    }
}

impl PlanRoot {
    fn add_counters(&mut self, timing: bool) {
        match self {
            Self::Query(plan) | Self::Insert(InsertPlan { source: plan, .. }) => {
                plan.add_counters(timing)
            }
            Self::Merge(MergePlan { source, .. }) => source.plan.add_counters(timing),
            Self::Update(UpdatePlan { source, .. }) | Self::Delete(DeletePlan { source, .. }) => {
                match source {
                    ChangeSource::Join(source) => source.plan.add_counters(timing),
                    ChangeSource::Scan(source) => {
                        source.scan.add_counters(timing);
                        for subquery in Rc::make_mut(&mut source.subqueries) {
                            subquery.plan.add_counters(timing);
                        }
                    }
                }
            }
        }
    }
}

impl PhysicalPlan {
    /// Whether it is a list without rows. Such a plan holds the place of a WITH query that never runs.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Values { rows, .. } if rows.is_empty())
    }

    fn add_counters(&mut self, timing: bool) {
        match self {
            Self::Scan(scan) => return Rc::make_mut(scan).add_counters(timing),
            Self::HashJoin { lookup: Some(lookup), .. } => lookup.scan.add_counters(timing),
            _ => {} // contains no scan of its own
        }
        // EXPLAIN omits the empty row below a function in FROM.
        if !matches!(self, Self::Expand { input, .. } if matches!(**input, Self::Values { width: 0, .. }))
        {
            self.inputs_mut().into_iter().for_each(|input| input.add_counters(timing));
        }
        let input = Rc::new(std::mem::replace(self, Self::Append { inputs: Vec::new() }));
        *self = Self::Counted { input, actual: ActualRows::new(timing) };
    }
}

impl TableScan {
    fn add_counters(&mut self, timing: bool) {
        budget::step();
        for part in self.partitions.iter_mut().flat_map(|partitions| &mut partitions.scans) {
            Rc::make_mut(part).add_counters(timing);
        }
        let rows = ActualRows::new(timing);
        let mut search = Vec::new();
        let mut open = Vec::new();
        if let Access::Search { keys, .. } = &self.access {
            open.push(&**keys);
        }
        while let Some(keys) = open.pop() {
            if let KeySearch::Any(parts) | KeySearch::All(parts) = keys {
                open.extend(parts);
            }
            // An address leads to its row without an index.
            let is_direct = matches!(keys, KeySearch::Addresses(_));
            search.push(if is_direct { rows.clone() } else { ActualRows::new(timing) });
        }
        self.actual = Some(Rc::new(ActualScan { rows, search }));
    }
}
