//! Returns each row of a table once, in about the order of its distance from a value.
//!
//! Each round takes more keys from the vector index. The last rounds read the whole table and are exact. So a row that the index
//! misses comes late, but it comes.

use std::collections::BinaryHeap;

use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::{budget, limit};

use super::Scanner;
use crate::run::PlanState;
use crate::scan_steps::{NearestRows, RankedRow, Step};
use crate::vector_search::VectorSearch;
use shardforge_sql::context::vector_graph::keep_smallest;

/// The factor from the keys of one round to those of the next.
const GROWTH: usize = 4;
/// The most keys of a round in the index, and of an exact one.
const SEARCHED_MAX: usize = 50_000;
const SORTED_MAX: usize = 250_000;
/// The memory of a key beyond its bytes.
const KEY_BYTES: usize = 96;
/// The keys of the first round for `ivfflat`: without a probe, and for each one.
const PROBE_KEYS: (usize, usize) = (30, 10);

impl Scanner {
    /// Adds the steps for the rows of the next round, and for the rounds after it.
    pub(super) async fn next_round(
        &mut self,
        mut nearest: Box<NearestRows>,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let (keys, has_more) = match nearest.is_exact {
            true => self.exact_round(&mut nearest, run).await?,
            false => (self.index_round(&mut nearest, run).await?, true),
        };
        for some in keys.chunks(limit::KEYS_READ_MAX) {
            self.steps.push_back(Step::Rows(self.access.routed(some.to_vec())?.into()));
            run.context.tick(some.len()).await;
        }
        self.steps.extend(has_more.then_some(Step::Nearest(nearest)));
        Ok(())
    }

    async fn index_round(
        &self,
        nearest: &mut NearestRows,
        run: &PlanState,
    ) -> Result<Vec<Key>, SqlError> {
        let index = &self.access.descriptor.indexes[nearest.index];
        let settings = run.context.settings();
        let setting = |name| settings.show(name).map(|text| text.parse::<usize>().unwrap_or(1));
        let of_probes = |count| PROBE_KEYS.0 + PROBE_KEYS.1 * count;
        let (first, most, compares_all) = if index.options.method.as_deref() == Some("hnsw") {
            (setting("hnsw.ef_search")?, setting("hnsw.max_scan_tuples")?, false)
        } else {
            let probes = setting("ivfflat.probes")?;
            let [.., lists] = index.options.vector_parameters();
            (
                of_probes(probes.min(lists)),
                of_probes(setting("ivfflat.max_probes")?),
                lists <= probes,
            )
        };
        let wanted = self.left.filter(|_| self.filter.is_none()).unwrap_or(self.batch);
        nearest.count =
            if nearest.count == 0 { first.saturating_add(wanted) } else { GROWTH * nearest.count };
        let mut keys = Vec::new();
        if nearest.count <= SEARCHED_MAX
            && let Some(search) = VectorSearch::new(&self.access, index, run.command, &run.context)
        {
            keys = search.keys(&nearest.value, nearest.count, compares_all).await?;
        }
        nearest.is_exact = keys.len() < nearest.count || most / GROWTH < nearest.count;
        keys.retain(|key| nearest.found.insert(key.clone()));
        Ok(keys)
    }

    /// Returns the keys of the nearest further rows that pass the filter, and whether there may be more.
    async fn exact_round(
        &self,
        nearest: &mut NearestRows,
        run: &PlanState,
    ) -> Result<(Vec<Key>, bool), SqlError> {
        nearest.count = nearest
            .count
            .saturating_mul(GROWTH)
            .clamp(run.context.services.analytic().block_rows, SORTED_MAX);
        let steps = [Step::all_rows(&self.access)].into();
        let batch = limit::VERSIONS_READ_MAX;
        let mut all = Self { steps, batch, left: None, ..self.clone() };
        let mut best = BinaryHeap::new();
        while let Some(rows) = Box::pin(all.next(run)).await? {
            for row in rows.into_iter().filter(|row| !nearest.found.contains(&row.key)) {
                budget::check_memory(best.len() * (KEY_BYTES + row.key.0.len()))?;
                let distance = run.evaluator().value(&nearest.distance, &row.values).await?;
                // A copy does not keep the whole batch of rows in memory.
                let place = RankedRow {
                    is_null: distance.is_null(),
                    distance,
                    key: Key::from(row.key.0.to_vec()),
                };
                if nearest.last.as_ref() < Some(&place) {
                    keep_smallest(&mut best, place, nearest.count);
                }
                run.context.tick(2).await;
            }
        }
        nearest.last = best.peek().cloned();
        let has_more = best.len() == nearest.count;
        let mut keys = Vec::new();
        while let Some(RankedRow { key, .. }) = best.pop() {
            keys.push(key);
            run.context.tick(2).await;
        }
        keys.reverse();
        Ok((keys, has_more))
    }
}
