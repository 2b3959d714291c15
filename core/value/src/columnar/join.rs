//! Hash join of batches: a table of the build side, which several workers build and probe at the same time.
//!
//! The keys are the last columns of both sides. The result does not contain them. A join without keys is a nested loop.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use super::batch::{BatchBuilder, BatchColumn, ColumnBatch, VECTOR_ROWS};
use super::column::Vector;
use super::evaluate::Interruption;
use super::fragment::StageRunner;
use super::keys::{ABSENT, key_hashes, range_hashes};
use crate::expr::Expr;
use shardforge_base::work;

/// What a probe returns.
#[derive(
    Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, serde::Serialize, serde::Deserialize,
)]
pub enum ProbeOutput {
    /// The matching pairs.
    Pairs,
    /// The same, and probe rows without a match with NULLs.
    PairsOrNulls,
    /// Probe rows that have a match (`true`), or that have none.
    Rows(bool),
    /// No rows. The probe only marks the build rows.
    Nothing,
}

/// Describes a join.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinSpec {
    /// The number of keys.
    pub keys: usize,
    /// The number of columns of the probe side and of the build side, without the keys.
    pub widths: (usize, usize),
    /// A further condition on a probe row followed by a build row.
    pub residual: Option<Expr>,
    /// Whether only the node's thread can evaluate it. It may have side effects, so a semi join tests one pair at a time.
    pub needs_node: bool,
    /// What a probe returns.
    pub output: ProbeOutput,
    /// The build rows that are returned after all probes: those with a match (`true`), or those without.
    pub remainder: Option<bool>,
}

impl JoinSpec {
    /// Returns the number of columns of the rows that a probe returns.
    pub fn output_width(&self) -> usize {
        self.widths.0 + if matches!(self.output, ProbeOutput::Rows(_)) { 0 } else { self.widths.1 }
    }
}

/// The build side of a join.
#[derive(Debug)]
pub struct JoinTable {
    pub(super) spec: JoinSpec,
    /// The rows, and a last row of NULLs.
    rows: ColumnBatch,
    keys: Vec<Arc<Vector>>,
    /// The first row of each bucket.
    heads: Vec<AtomicU32>,
    /// For each row a part of its hash, and the next row of its bucket.
    links: Vec<(AtomicU32, AtomicU32)>,
    matched: Vec<AtomicBool>,
}

/// Rows of a [`JoinTable`] with a part of their hashes, in ascending order.
#[derive(Clone, Debug, Default)]
pub struct HashedRows(Vec<(u32, u32)>);

/// A probing row whose matches are not all found yet.
#[derive(Clone, Copy, Debug)]
struct OpenRow {
    /// Its number in the batch.
    row: u32,
    /// Whether it has had a match.
    has_match: bool,
}

impl OpenRow {
    /// Whether this is `row`, and has had a match.
    fn is_matched(self, row: u32) -> bool {
        self.row == row && self.has_match
    }
}

/// A batch in the middle of a probe.
#[derive(Debug)]
pub(super) struct ProbeState {
    pub(super) batch: ColumnBatch,
    keys: Vec<Arc<Vector>>,
    /// The rows whose bucket is not empty: the row, a part of its hash, and the next build row to compare.
    candidates: Vec<(u32, u32, u32)>,
    next: usize,
    /// The first row that is not complete.
    open: OpenRow,
    pub(super) steps_max: usize,
}

impl ProbeState {
    pub(super) fn is_done(&self) -> bool {
        self.open.row as usize == self.batch.len
    }
}

impl JoinTable {
    /// Memory for each row in addition to its values, in bytes.
    pub const ROW_OVERHEAD: usize = 16;

    /// Builds the table. Matches are returned in the order of `rows`.
    pub fn new(spec: JoinSpec, rows: BatchBuilder) -> Self {
        let table = Self::unlinked(spec, rows);
        table.link(table.hash(0..table.rows()));
        table
    }

    /// Returns a table whose buckets are still empty. Workers fill them with [`Self::hash_part`] and [`Self::link_part`].
    /// The result equals that of [`Self::new`].
    pub fn unlinked(spec: JoinSpec, mut rows: BatchBuilder) -> Self {
        let len = rows.len;
        rows.append(&ColumnBatch {
            len: 1,
            columns: vec![BatchColumn::default(); spec.widths.1 + spec.keys],
        });
        let mut rows = rows.finish();
        let keys = rows.keys(spec.keys);
        rows.columns.truncate(spec.widths.1);
        // In a small table most buckets are empty, so that a probe without a match ends early.
        let size = (16 * len).min(1 << 17).max(len + len / 2).next_power_of_two();
        let heads = (0..size).map(|_| ABSENT.into()).collect();
        let links = (0..len).map(|_| (0.into(), ABSENT.into())).collect();
        let matched =
            (0..spec.remainder.map_or(0, |_| len)).map(|_| AtomicBool::new(false)).collect();
        Self { spec, rows, keys, heads, links, matched }
    }

    /// Hashes one of `parts` ranges of the rows. Returns these rows for each of `parts` ranges of the buckets.
    pub fn hash_part(&self, part: usize, parts: usize) -> Vec<HashedRows> {
        let mut lists = vec![HashedRows::default(); parts];
        let buckets = self.heads.len();
        for (row, hash) in self.hash(part * self.rows() / parts..(part + 1) * self.rows() / parts) {
            let owner = ((hash as usize & (buckets - 1)) * parts) >> buckets.ilog2();
            lists[owner].0.push((row, hash));
        }
        lists
    }

    /// Fills one range of the buckets. `lists` has its rows from each call of [`Self::hash_part`], in the order of the parts.
    pub fn link_part(&self, lists: Vec<HashedRows>) {
        self.link(lists.into_iter().flat_map(|list| list.0));
    }

    /// Stores and returns the hashes of the rows whose keys have no NULL.
    fn hash(&self, rows: Range<usize>) -> impl DoubleEndedIterator<Item = (u32, u32)> {
        let all = rows.clone().zip(range_hashes(&self.keys, rows));
        all.filter(|(row, _)| !self.keys.iter().any(|key| key.is_null(*row))).map(|(row, hash)| {
            self.links[row].0.store(hash as u32, Ordering::Relaxed);
            (row as u32, hash as u32)
        })
    }

    /// Puts rows into their buckets. No other thread may use these buckets.
    fn link(&self, rows: impl DoubleEndedIterator<Item = (u32, u32)>) {
        rows.rev().for_each(|(row, hash)| {
            let head = &self.heads[hash as usize & (self.heads.len() - 1)];
            let next = head.load(Ordering::Relaxed);
            // Neighbouring rows belong to other threads. A needless write would take their cache line.
            if next != ABSENT {
                self.links[row as usize].1.store(next, Ordering::Relaxed);
            }
            head.store(row, Ordering::Relaxed);
        });
    }

    pub(super) fn rows(&self) -> usize {
        self.links.len()
    }

    /// Returns the rows from which it was built.
    pub(super) fn input(&self) -> ColumnBatch {
        let mut all = self.rows.clone();
        all.columns.extend(self.keys.iter().cloned().map(BatchColumn::from));
        all.slice(0, self.rows())
    }

    pub(super) fn begin(&self, mut batch: ColumnBatch) -> ProbeState {
        let keys = batch.keys(self.spec.keys);
        batch.columns.truncate(self.spec.widths.0);
        let mut candidates = vec![(0, 0, 0); batch.len];
        let mut count = 0usize;
        let mask = self.heads.len() - 1;
        for (row, hash) in key_hashes(&keys, batch.len).into_iter().enumerate() {
            let head = self.heads[hash as usize & mask].load(Ordering::Relaxed);
            candidates[count] = (row as u32, hash as u32, head);
            count = count.wrapping_add(usize::from(head != ABSENT));
        }
        candidates.truncate(count);
        let is_single = self.spec.needs_node && matches!(self.spec.output, ProbeOutput::Rows(_));
        ProbeState {
            batch,
            keys,
            candidates,
            next: 0,
            open: OpenRow { row: 0, has_match: false },
            steps_max: if is_single { 1 } else { 2 * VECTOR_ROWS },
        }
    }

    /// Finds pairs with equal keys. Returns their probe rows, their build rows, and the candidate and build row to go
    /// on with.
    fn pairs(&self, state: &ProbeState) -> (Vec<u32>, Vec<u32>, Option<(usize, u32)>) {
        let mut probes = Vec::new();
        let mut builds = Vec::new();
        let mut steps = 0;

        // Without a residual condition, equal keys already are a match.
        let is_final = self.spec.residual.is_none();
        for (at, &(row, hash, mut next)) in state.candidates.iter().enumerate().skip(state.next) {
            if matches!(self.spec.output, ProbeOutput::Rows(_)) && state.open.is_matched(row) {
                continue;
            }
            // One match is enough for a semi join, so the first pairs of a row are tested before the others.
            let is_hopeful =
                matches!(self.spec.output, ProbeOutput::Rows(_)) && state.open.row != row;
            let steps_max =
                if is_hopeful { state.steps_max.min(steps + 16) } else { state.steps_max };
            // Follow the chain of build rows. Stop at the limit of steps, and return the position to continue from.
            while next != ABSENT {
                if steps == steps_max {
                    return (probes, builds, Some((at, next)));
                }
                steps += 1;
                let build = next as usize;
                next = self.links[build].1.load(Ordering::Relaxed);
                if self.links[build].0.load(Ordering::Relaxed) != hash
                    || !state
                        .keys
                        .iter()
                        .zip(&self.keys)
                        .all(|(key, build_key)| key.compare(row as usize, build_key, build).is_eq())
                {
                    continue;
                }
                if self.spec.output == ProbeOutput::Nothing && is_final {
                    if self.matched[build].swap(true, Ordering::Relaxed) {
                        break; // the probe that has marked this row also marks the following ones
                    }
                    continue;
                }
                probes.push(row);
                builds.push(build as u32);
                if is_final && matches!(self.spec.output, ProbeOutput::Rows(_)) {
                    break;
                }
            }
        }
        (probes, builds, None)
    }

    fn joined(&self, batch: &ColumnBatch, probes: Vec<u32>, builds: Vec<u32>) -> ColumnBatch {
        let mut out = batch.take(probes);
        out.columns.extend(self.rows.take(builds).columns);
        out
    }

    /// Returns the next rows of a probe, in the order of the probe side. An interruption leaves the state unchanged.
    pub(super) async fn probe(
        &self,
        state: &mut ProbeState,
        residual: Option<&Expr>,
        thread: &mut impl StageRunner,
    ) -> Result<ColumnBatch, Interruption> {
        let (mut probes, mut builds, resume) = self.pairs(state);
        work::charge(1 + resume.map_or(0, |_| 100) + probes.len() as u64 / 8);
        if let Some(residual) = residual {
            let pairs = self.joined(&state.batch, probes.clone(), builds.clone());
            let passed = thread.select(residual, &pairs).await?;
            (probes, builds) =
                passed.into_iter().map(|at| (probes[at as usize], builds[at as usize])).unzip();
        }
        Ok(self.output(state, probes, builds, resume))
    }

    /// Returns the rows for matching pairs, and moves the probe to `resume`.
    fn output(
        &self,
        state: &mut ProbeState,
        probes: Vec<u32>,
        builds: Vec<u32>,
        resume: Option<(usize, u32)>,
    ) -> ColumnBatch {
        if self.spec.remainder.is_some() {
            builds
                .iter()
                .for_each(|row| self.matched[*row as usize].store(true, Ordering::Relaxed));
        }
        let before = state.open;
        let mut end = state.batch.len as u32;
        if let Some((at, next)) = resume {
            (state.next, state.candidates[at].2, end) = (at, next, state.candidates[at].0);
        }
        state.open =
            OpenRow { row: end, has_match: before.is_matched(end) || probes.last() == Some(&end) };
        let complete = |wanted: bool| {
            let mut has_match = vec![false; (end - before.row) as usize + 1];
            has_match[0] = before.has_match;
            probes.iter().for_each(|row| has_match[(row - before.row) as usize] = true);
            (before.row..end).filter(move |row| has_match[(row - before.row) as usize] == wanted)
        };
        match self.spec.output {
            ProbeOutput::Nothing => ColumnBatch::default(),
            ProbeOutput::Pairs => self.joined(&state.batch, probes, builds),
            ProbeOutput::Rows(wanted) => state.batch.subset(complete(wanted).collect()),
            ProbeOutput::PairsOrNulls => {
                let mut all: Vec<_> = complete(false)
                    .map(|row| (row, self.links.len() as u32))
                    .chain(probes.iter().copied().zip(builds))
                    .collect();
                all.sort_by_key(|pair| pair.0);
                let (probes, builds) = all.into_iter().unzip();
                self.joined(&state.batch, probes, builds)
            }
        }
    }

    /// Returns the remainder among [`VECTOR_ROWS`] build rows from `start` on, or `None` at their end. All probes must
    /// have ended.
    pub fn remainder(&self, start: usize) -> Option<ColumnBatch> {
        let marks = self.matched.get(start..)?.iter().take(VECTOR_ROWS);
        let rows = (start as u32..)
            .zip(marks)
            .filter(|(_, mark)| Some(mark.load(Ordering::Relaxed)) == self.spec.remainder);
        let mut out = self.rows.take(rows.map(|(row, _)| row).collect());
        if self.spec.output != ProbeOutput::Nothing {
            out.columns.splice(..0, vec![BatchColumn::default(); self.spec.widths.0]);
        }
        Some(out)
    }
}
