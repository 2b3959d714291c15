//! The graphs of the vector indexes that this node has searched. All sessions share them.
//!
//! Writes do not change a graph. Each search brings it up to date (`execute::vector_search`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use shardforge_base::id::{IndexId, TableId};
use shardforge_base::key::{Key, Span};
use shardforge_base::sync::ShortLock;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::step::StepHandle;
use shardforge_kv::step::node_mutex::NodeMutex;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;

use super::vector_graph::{GraphSize, VectorGraph};

/// The storage of a table, and the OID and id of its index. TRUNCATE changes the first, and REINDEX the last.
type GraphName = (TableId, u32, IndexId);

/// The rows whose points may be missing or outdated. A search that is cancelled leaves them to the next one.
#[derive(Default)]
pub struct UnreadRows {
    pub span: Option<Span>,
    pub keys: BTreeSet<Key>,
}

pub struct CachedGraph {
    name: GraphName,
    pub graph: VectorGraph,
    /// Apart from `unread`, the graph has the committed rows of all timestamps from the first one to the second one.
    pub valid: ShortLock<(Timestamp, Timestamp)>,
    /// A search holds this lock while it changes or reads the rows of the graph.
    pub unread: NodeMutex<UnreadRows>,
    used: ShortLock<Mono>,
    is_linking: ShortLock<bool>,
}

impl CachedGraph {
    /// Starts the task that links the new points, unless it runs. It ends with the graph.
    pub fn link(self: &Arc<Self>, clock: &StepHandle) {
        let GraphSize { points, linked, .. } = self.graph.size.get();
        if linked == points || self.is_linking.replace(true) {
            return;
        }
        let weak = Arc::downgrade(self);
        clock.spawn_detached(async move {
            while let Some(cached) = weak.upgrade() {
                if !cached.graph.link_next().await {
                    cached.is_linking.replace(false);
                    return;
                }
            }
        });
    }
}

#[derive(Default)]
pub struct VectorCache {
    graphs: ShortLock<BTreeMap<GraphName, Arc<CachedGraph>>>,
    /// The graphs that did not fit, each with the time and the size of the cache then.
    refused: ShortLock<BTreeMap<GraphName, (Mono, usize)>>,
}

impl VectorCache {
    /// Returns the graph of an index, which may be new. Returns `None` if it has lately been too large.
    pub fn open(
        &self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        bytes_max: usize,
        clock: &StepHandle,
    ) -> Option<Arc<CachedGraph>> {
        let name = (table.id, index.oid, index.id);
        let now = clock.now().mono;
        let mut graphs = self.graphs.lock();
        let mut refused = self.refused.lock();
        refused.retain(|_, (at, bytes)| {
            now.since(*at) < knob::vector_idle_after() && bytes_max <= *bytes
        });
        if let Some(cached) = graphs.get(&name)
            && cached.graph.size.get().points
                <= 2 * cached.graph.size.get().rows + knob::vector_spare_points()
        {
            cached.used.replace(now);
            return Some(Arc::clone(cached));
        }
        let class = index.options.vector_class().filter(|_| !refused.contains_key(&name))?;
        let [m, ef_construction, _] = index.options.vector_parameters();
        let new = Arc::new(CachedGraph {
            name,
            graph: VectorGraph::new(class.metric, [m, ef_construction]),
            valid: ShortLock::default(),
            unread: NodeMutex::default(),
            used: ShortLock::new(now),
            is_linking: ShortLock::new(false),
        });
        graphs.insert(name, Arc::clone(&new));
        Some(new)
    }

    /// Removes graphs until the cache fits: idle ones, and then the one that has grown. Returns whether that one remains.
    pub fn fits(&self, grown: &Arc<CachedGraph>, bytes_max: usize, now: Mono) -> bool {
        let mut graphs = self.graphs.lock();
        while graphs.get(&grown.name).is_some_and(|cached| Arc::ptr_eq(cached, grown)) {
            if graphs.values().map(|cached| cached.graph.size.get().bytes).sum::<usize>()
                <= bytes_max
            {
                return true;
            }
            let oldest = graphs.values().map(|cached| (cached.used.get(), cached.name)).min();
            let idle = oldest.filter(|(used, _)| knob::vector_idle_after() <= now.since(*used));
            graphs.remove(&idle.map_or(grown.name, |(_, name)| name));
            self.refused.lock().extend(idle.is_none().then_some((grown.name, (now, bytes_max))));
        }
        false
    }

    /// Returns the size of the graph of an index if it has one, and whether it has been too large.
    pub fn state(
        &self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
    ) -> (Option<GraphSize>, bool) {
        let name = (table.id, index.oid, index.id);
        (
            self.graphs.lock().get(&name).map(|cached| cached.graph.size.get()),
            self.refused.lock().contains_key(&name),
        )
    }

    /// Removes the graphs of the indexes that a catalog does not have.
    pub fn remove_dropped(&self, catalog: &Catalog) {
        self.graphs.lock().retain(|&(table, oid, id), _| {
            let mut indexes =
                catalog.table_of_rows(table).into_iter().flat_map(|descriptor| &descriptor.indexes);
            indexes.any(|index| (index.oid, index.id) == (oid, id))
        });
    }

    pub(super) fn clear(&self) {
        self.graphs.replace(BTreeMap::new());
    }
}
