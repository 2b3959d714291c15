//! The points of a vector index, and the graph that leads from each point to near ones.
//!
//! A new point has no edges, and each search compares it. One task links the points in the order of their numbers. Rows with equal
//! points share a vertex. A vertex without rows stays, because paths lead through it.
//!
//! # Invariants
//!
//! * Vertices are only appended. So a search and the linking can pause at any time, and run in different cells.
//! * An edge of a layer leads to a vertex that has this layer.
//!
//! # Source
//!
//! Malkov and Yashunin, "Efficient and robust approximate nearest neighbor search using Hierarchical Navigable Small World
//! graphs" (2018).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use shardforge_base::key::{Key, Span};
use shardforge_base::map::FixedSet;
use shardforge_base::rng::Rng;
use shardforge_base::sync::ShortLock;
use shardforge_base::work;
use shardforge_kv::step::ambient::pause_if_spent;
use shardforge_value::nearest::{VectorMetric, VectorPoint};

const LAYERS_MAX: usize = 16;
/// The memory of a vertex beyond its elements and edges, and that of a row beyond its key, in bytes.
const VERTEX_BYTES: usize = 128;
const ROW_BYTES: usize = 160;

/// The rank of a distance, and the number of a vertex.
type Ranked = (u32, u32);

struct Vertex {
    point: VectorPoint,
    rows: u32,
    /// The neighbours in each layer, from the lowest one.
    layers: Vec<Vec<u32>>,
}

/// The vertex of each row, and the rows of each vertex.
#[derive(Default)]
struct RowVertices {
    by_key: BTreeMap<Key, u32>,
    by_vertex: BTreeSet<(u32, Key)>,
    by_checksum: BTreeMap<u64, u32>,
}

/// The sizes of a graph.
#[derive(Clone, Copy, Default)]
pub struct GraphSize {
    pub rows: usize,
    pub points: usize,
    /// The number of points that have their edges.
    pub linked: usize,
    pub bytes: usize,
}

pub struct VectorGraph {
    pub metric: VectorMetric,
    /// `m`: the edges of a new vertex in each layer.
    edges: usize,
    /// `ef_construction`: the candidates for them.
    candidates: usize,
    /// Distances are computed under this lock, so readers share it.
    vertices: RwLock<Vec<Vertex>>,
    rows: ShortLock<RowVertices>,
    /// The vertex at which searches begin, and its number of layers.
    entry: ShortLock<(u32, usize)>,
    pub size: ShortLock<GraphSize>,
}

/// Adds an item to a heap of the `count` smallest ones.
pub fn keep_smallest<T: Ord>(heap: &mut BinaryHeap<T>, item: T, count: usize) {
    if heap.len() < count {
        heap.push(item);
    } else if let Some(mut last) = heap.peek_mut().filter(|last| item < **last) {
        *last = item;
    }
}

impl VectorGraph {
    pub(super) fn new(metric: VectorMetric, [edges, candidates]: [usize; 2]) -> Self {
        let (vertices, rows, entry, size) = Default::default();
        Self { metric, edges, candidates, vertices, rows, entry, size }
    }

    fn vertices(&self) -> RwLockReadGuard<'_, Vec<Vertex>> {
        self.vertices.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn vertices_mut(&self) -> RwLockWriteGuard<'_, Vec<Vertex>> {
        self.vertices.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the point of a row, or removes the row.
    pub fn set(&self, key: &Key, point: Option<VectorPoint>) {
        let mut rows = self.rows.lock();
        let mut all = self.vertices_mut();
        let mut size = self.size.lock();
        work::charge(work::WRITE);
        if let Some(old) = rows.by_key.get(key).copied() {
            if Some(&all[old as usize].point) == point.as_ref() {
                return;
            }
            rows.by_key.remove(key);
            rows.by_vertex.remove(&(old, key.clone()));
            all[old as usize].rows -= 1;
            size.bytes -= ROW_BYTES + key.0.len();
        }
        if let Some(point) = point {
            let checksum = point.checksum();
            let new = all.len() as u32;
            let equal = rows
                .by_checksum
                .get(&checksum)
                .filter(|vertex_number| all[**vertex_number as usize].point == point);
            let number = equal.copied().unwrap_or(new);
            if number == new {
                size.bytes += VERTEX_BYTES + point.size_bytes() + 8 * self.edges;
                rows.by_checksum.insert(checksum, new);
                all.push(Vertex { point, rows: 0, layers: Vec::new() });
            }
            // A copy does not keep the whole batch of rows in memory.
            let key = Key::from(key.0.to_vec());
            all[number as usize].rows += 1;
            size.bytes += ROW_BYTES + key.0.len();
            rows.by_vertex.insert((number, key.clone()));
            rows.by_key.insert(key, number);
        }
        (size.rows, size.points) = (rows.by_key.len(), all.len());
    }

    /// Returns the first key of a row in a span.
    pub fn first_key(&self, span: &Span) -> Option<Key> {
        let rows = self.rows.lock();
        let (key, _) = rows.by_key.range::<Key, _>(&span.start..).next()?;
        (*key < span.end).then(|| key.clone())
    }

    /// Returns up to `count` rows near a point, each after the rank of its distance. With `is_exact` it compares all points.
    pub async fn search(
        &self,
        point: &VectorPoint,
        count: usize,
        is_exact: bool,
    ) -> Vec<(u32, Key)> {
        let GraphSize { points, linked, .. } = self.size.get();
        // A walk compares several points for each one that it returns.
        let linked = if is_exact || linked <= 4 * count { 0 } else { linked };
        let mut best = BinaryHeap::new();
        if 0 < linked {
            let start = self.descend(point, 1).await;
            let counts =
                |number: u32, vertex: &Vertex| 0 < vertex.rows && (number as usize) < linked;
            best = self.walk(point, start, 0, count, &counts).await;
        }
        for number in linked as u32..points as u32 {
            if let Some(vertex) =
                self.vertices().get(number as usize).filter(|vertex| 0 < vertex.rows)
            {
                keep_smallest(&mut best, (self.metric.rank(point, &vertex.point), number), count);
            }
            pause_if_spent().await;
        }
        let rows = self.rows.lock();
        let keys = best.into_sorted_vec().into_iter().flat_map(|(rank, number)| {
            let vertex_rows = rows.by_vertex.range((number, Key::MIN)..(number + 1, Key::MIN));
            vertex_rows.map(move |(_, key)| (rank, key.clone()))
        });
        keys.take(count).collect()
    }

    fn ranked(&self, all: &[Vertex], point: &VectorPoint, number: u32) -> Ranked {
        (self.metric.rank(point, &all[number as usize].point), number)
    }

    /// Returns the vertex near a point that the layers from the top down to `lowest` lead to.
    async fn descend(&self, point: &VectorPoint, lowest: usize) -> u32 {
        let (mut nearest, layers) = self.entry.get();
        for layer in (lowest..layers).rev() {
            nearest = self
                .walk(point, nearest, layer, 1, &|_, _| true)
                .await
                .pop()
                .map_or(nearest, |ranked| ranked.1);
        }
        nearest
    }

    /// Follows the edges of a layer until none leads nearer to a point. Returns the nearest vertices for which `counts` is true.
    async fn walk(
        &self,
        point: &VectorPoint,
        start: u32,
        layer: usize,
        count: usize,
        counts: &dyn Fn(u32, &Vertex) -> bool,
    ) -> BinaryHeap<Ranked> {
        let mut best = BinaryHeap::new();
        let mut open = BinaryHeap::new();
        let mut next = vec![start];
        let mut seen =
            FixedSet::with_capacity_and_hasher(self.edges * count.min(256), Default::default());
        seen.insert(start);
        let is_near = |best: &BinaryHeap<Ranked>, candidate: &Ranked| {
            best.len() < count || Some(candidate) <= best.peek()
        };
        loop {
            pause_if_spent().await;
            let all = self.vertices();
            for candidate in next.drain(..).map(|number| self.ranked(&all, point, number)) {
                if is_near(&best, &candidate) {
                    open.push(Reverse(candidate));
                    if counts(candidate.1, &all[candidate.1 as usize]) {
                        keep_smallest(&mut best, candidate, count);
                    }
                }
            }
            let Some(Reverse((_, number))) =
                open.pop().filter(|candidate| is_near(&best, &candidate.0))
            else {
                return best;
            };
            work::charge(work::ROW);
            next.extend(
                all[number as usize].layers[layer]
                    .iter()
                    .filter(|neighbour| seen.insert(**neighbour)),
            );
        }
    }

    /// Gives the first point without edges its edges. Returns `false` if there is none.
    pub(super) async fn link_next(&self) -> bool {
        let new = self.size.get().linked;
        let Some(point) = self.vertices().get(new).map(|vertex| vertex.point.clone()) else {
            return false;
        };
        let mut rng = Rng::new(new as u64);
        let (_, top) = self.entry.get();
        let count =
            (1..LAYERS_MAX).find(|_| rng.below(self.edges as u64) != 0).unwrap_or(LAYERS_MAX);
        let mut start = self.descend(&point, count).await;
        let mut layers = vec![Vec::new(); count];
        for layer in (0..count.min(top)).rev() {
            let near = self.walk(&point, start, layer, self.candidates, &|_, _| true).await;
            layers[layer] = self.spread(near.into_vec(), layer).await;
            start = layers[layer].first().copied().unwrap_or(start);
        }
        self.vertices_mut()[new].layers = layers.clone();
        for (layer, neighbours) in layers.into_iter().enumerate() {
            for neighbour in neighbours {
                self.add_edge(neighbour as usize, new as u32, layer).await;
            }
        }
        if top < count {
            self.entry.replace((new as u32, count));
        }
        self.size.lock().linked = new + 1;
        true
    }

    fn edges_max(&self, layer: usize) -> usize {
        if layer == 0 { 2 * self.edges } else { self.edges }
    }

    async fn add_edge(&self, from: usize, to: u32, layer: usize) {
        if self.vertices()[from].layers[layer].len() < self.edges_max(layer) {
            return self.vertices_mut()[from].layers[layer].push(to);
        }
        let candidates = {
            let all = self.vertices();
            let vertex = &all[from];
            Vec::from_iter(
                vertex.layers[layer]
                    .iter()
                    .chain([&to])
                    .map(|to| self.ranked(&all, &vertex.point, *to)),
            )
        };
        let kept = self.spread(candidates, layer).await;
        self.vertices_mut()[from].layers[layer] = kept;
    }

    /// Chooses the neighbours of a vertex: the candidates that are nearer to it than to each earlier choice. So the edges have
    /// different directions. The nearest other candidates fill half of the places.
    async fn spread(&self, mut candidates: Vec<Ranked>, layer: usize) -> Vec<u32> {
        let places = self.edges_max(layer);
        let mut kept = Vec::with_capacity(places);
        let mut others = Vec::new();
        candidates.sort_unstable();
        for (rank, number) in candidates {
            pause_if_spent().await;
            let all = self.vertices();
            let point = &all[number as usize].point;
            match kept.len() < places
                && kept.iter().all(|neighbour| rank <= self.ranked(&all, point, *neighbour).0)
            {
                true => kept.push(number),
                false => others.push(number),
            }
        }
        others.truncate((places / 2).saturating_sub(kept.len()));
        kept.extend(others);
        kept
    }
}
