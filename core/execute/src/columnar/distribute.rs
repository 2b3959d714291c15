//! Runs the first stages of a pipeline on the nodes that lead the shards of its table. See `docs/decisions/1060-fragments.md`.
//!
//! # Invariants
//!
//! * The rows have the order of a scan on this node, wherever their stages run.
//! * After any failure this node reads the rest of that shard. So each error of a statement comes from its own node.

use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;

use super::job::JobSize;
use super::pipeline::{BatchSource, Pipeline, StageThreads, worker_fragment};
use super::scan::BlockScan;
use super::serve::FragmentPlan;
use super::spill::MemoryShare;
use crate::operator::BoxOperator;
use crate::project::selection;
use crate::run::{Pending, PlanState};
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::HashRange;
use shardforge_kv::replica::request::FragmentBody;
use shardforge_kv::txn::fragment::{FetchedPages, PageFetch};
use shardforge_kv::{knob, mark};
use shardforge_planner::plan::TableScan;
use shardforge_sql::context::services::Services;
use shardforge_value::columnar::batch::{ColumnBatch, VECTOR_ROWS};
use shardforge_value::columnar::fragment::Stage;
use shardforge_value::columnar::wire::{from_wire, to_wire};

/// The assumed size of a value in the column cache.
const CACHED_VALUE_BYTES: usize = 4;

/// Returns the rows of a scan with `ScanMethod::Blocks`.
pub(in super::super) fn block_scan(scan: &Rc<TableScan>) -> BoxOperator {
    let shared_scan = Rc::clone(scan);
    let blocks = Box::new(Pipeline::default().then(async move |_, run: &PlanState| {
        Ok(Pipeline::new(TableSource(BlockScan::of_plan(&shared_scan, run)))
            .on(StageThreads::Workers))
    }));
    match &scan.filter {
        Some(condition) => selection(blocks, condition.clone()),
        None => blocks,
    }
}

/// The scan of a whole table.
struct TableSource(BlockScan);

impl BatchSource for TableSource {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        self.0.next(run)
    }

    fn absorb<'a>(
        &'a self,
        stages: &'a mut Vec<Stage>,
        run: &'a PlanState,
    ) -> Option<Pending<'a, Option<Box<dyn BatchSource>>>> {
        Some(Box::pin(async move {
            let Some(source) = distribute(&self.0, stages, run).await? else { return Ok(None) };
            stages.drain(..source.stages.len());
            Ok(Some(Box::new(source) as Box<dyn BatchSource>))
        }))
    }
}

/// The rows of one shard that were not returned yet.
struct ShardPart {
    rest: FragmentBody,
    is_remote: bool,
    fetch: Option<PageFetch>,
}

/// The output of the stages for all shards.
struct DistributedScan {
    scan: BlockScan,
    stages: Vec<Stage>,
    parts: VecDeque<ShardPart>,
    /// The shards that this node is reading. They precede `parts`.
    local: Option<Pipeline>,
    /// The parts whose pages are requested at the same time.
    ahead: usize,
    memory: MemoryShare,
}

/// Whether other nodes find the rows and the definitions that the statement finds.
fn is_visible(scan: &BlockScan, run: &PlanState) -> bool {
    let open = &run.context.open;
    let has_written = open.txn.may_have_written(&scan.access.span(IndexId(0)));
    !has_written && !open.has_own_catalog() && !open.txn.is_stale()
}

/// Returns the estimated number of rows of the table.
fn table_rows(scan: &BlockScan, services: &Services) -> usize {
    services
        .common
        .statistics
        .current(scan.access.descriptor.oid)
        .map_or(0, |known| known.rows as usize)
}

/// Whether this node should rather have some hashes in its column cache than get many rows of them for each statement.
fn prefers_cache(scan: &BlockScan, hashes: HashRange, services: &Services) -> bool {
    let values =
        table_rows(scan, services) * scan.needed.iter().filter(|is_needed| **is_needed).count();
    values <= services.analytic().cache_bytes / CACHED_VALUE_BYTES
        && (knob::fragment_scans_max() < scan.counters.scans.get()
            || scan.is_cached(hashes, services))
}

/// Whether another node should run the stages for some hashes.
fn is_remote(scan: &BlockScan, hashes: HashRange, stages: &[Stage], run: &PlanState) -> bool {
    let services = &run.context.services;
    let leader = services.source.common_leader(scan.access.rows(), hashes);
    let sends_little = stages.iter().any(Stage::is_blocking)
        && !stages.iter().any(|stage| matches!(stage, Stage::Probe(..)));
    leader.is_some_and(|(node, _)| node != services.config.node)
        && stages.iter().any(Stage::may_reduce)
        && (sends_little || !prefers_cache(scan, hashes, services))
}

/// Returns a source that replaces a scan which has not begun, and the first of its stages. Returns `None` if this node
/// should run them.
async fn distribute(
    scan: &BlockScan,
    stages: &[Stage],
    run: &PlanState,
) -> Result<Option<DistributedScan>, SqlError> {
    let services = &run.context.services;
    let txn = &run.context.open.txn;
    let all = scan.unread_hashes();
    let block_rows = services.analytic().block_rows;
    let rows = table_rows(scan, services);

    // Only the leading stages that can run on another node are sent. This limits the size of their join tables.
    let join_rows_max = block_rows.max(rows / all.len() / knob::fragment_reduction());
    let stages =
        &stages[..stages.iter().take_while(|stage| stage.can_travel(join_rows_max)).count()];
    let Some(shape) = scan.shape() else { return Ok(None) };

    // Stay on this node if the table is small, no shard is remote, or fragments cannot be used.
    if rows < 2 * block_rows
        || run.context.facts.disabled.fragments
        || !is_visible(scan, run)
        || !all.iter().any(|hashes| is_remote(scan, *hashes, stages, run))
    {
        return Ok(None);
    }

    // Encode the plan on a worker. It keeps only the stages that can be encoded within the size limit.
    let mut plan = FragmentPlan {
        catalog_version: txn.catalog_version(),
        shape,
        needed: scan.needed.to_vec(),
        fragment: worker_fragment(stages.to_vec(), run).await,
    };
    let bytes_max = knob::fragment_plan_bytes();
    let encoding = services.compute(move || {
        plan.fragment.keep_encodable(bytes_max);
        Ok(to_wire(&plan).map(|bytes| (Bytes::from(bytes), plan.fragment.stages)))
    });
    let Some((plan, stages)) = encoding.await? else { return Ok(None) };

    // Prepare one request for each range of hashes, all at the same timestamp.
    let index_ref = scan.access.rows();
    let span = scan.access.span(IndexId(0));
    let at = txn.delegate_read(index_ref, &span, run.command).await?;
    let part = |hashes| ShardPart {
        rest: FragmentBody {
            txn: txn.id(),
            index_ref,
            hashes,
            from: span.start.clone(),
            at,
            plan: plan.clone(),
        },
        is_remote: is_remote(scan, hashes, &stages, run),
        fetch: None,
    };
    Ok(Some(DistributedScan {
        parts: all.iter().copied().map(part).collect(),
        scan: scan.part(all, span.start),
        stages,
        local: None,
        ahead: 0,
        memory: MemoryShare::default(),
    }))
}

impl DistributedScan {
    /// Starts the requests for the next shards, as far as the statement's memory allows. The first one always starts.
    fn fetch_ahead(&mut self, run: &PlanState) -> Result<(), SqlError> {
        let page_bytes = knob::fragment_page_bytes();
        // A LIMIT or a cursor may need only the first rows.
        let is_blocking = self.stages.iter().any(Stage::is_blocking);
        let (wanted, ahead) =
            if is_blocking { (page_bytes, usize::MAX) } else { (1, 2 * self.ahead + 1) };
        self.ahead = ahead.min(knob::fragments_sent_max());
        let remote = self.parts.iter_mut().filter(|part| part.is_remote);
        self.memory.resize(0, run)?;
        for (at, part) in remote.take(self.ahead).enumerate() {
            if !self.memory.try_grow(page_bytes, run)? && 0 < at {
                break;
            }
            let source = &run.context.services.source;
            part.fetch.get_or_insert_with(|| source.fetch_pages(part.rest.clone(), wanted));
        }
        Ok(())
    }

    /// Returns the output of some pages, and puts the rest of their part back.
    async fn accept(
        &mut self,
        mut part: ShardPart,
        FetchedPages { pages, mut has_failed }: FetchedPages,
        run: &PlanState,
    ) -> Result<Vec<ColumnBatch>, SqlError> {
        let services = &run.context.services;
        let mut batches = Vec::new();
        let is_current = run.context.open.txn.timestamp_of(run.command) == part.rest.at
            && is_visible(&self.scan, run);
        for page in pages.into_iter().filter(|_| is_current) {
            if !page.output.is_empty() {
                let size = JobSize { rows: 0, bytes: 8 * page.output.len() };
                let decode = move || Ok(from_wire::<ColumnBatch>(&page.output));
                let Ok(batch) = size.compute(run, decode).await? else {
                    has_failed = true;
                    break;
                };
                batches.extend(batch.pieces(VECTOR_ROWS));
            }
            self.scan.counters.add(0, page.scanned);
            let Some(resume) = page.resume else { return Ok(batches) };
            mark!(FragmentResumed);
            part.rest.from = resume;
        }
        if has_failed || !is_current {
            mark!(FragmentTakenOver);
            part.is_remote = false;
            // The other shards probably fail for the same reason.
            for later in &mut self.parts {
                if !is_current || self.scan.is_cached(later.rest.hashes, services) {
                    (later.is_remote, later.fetch) = (false, None);
                }
            }
        }
        self.parts.push_front(part);
        Ok(batches)
    }

    /// Returns the pipeline for a part, and for the following ones of this node.
    fn read_here(&mut self, first: FragmentBody) -> Pipeline {
        let count = self.parts.iter().take_while(|part| !part.is_remote).count();
        let later = self.parts.drain(..count).map(|part| part.rest.hashes);
        let scan = self.scan.part([first.hashes].into_iter().chain(later).collect(), first.from);
        let pipeline = Pipeline::new(scan).on(StageThreads::Workers);
        self.stages.iter().cloned().fold(pipeline, Pipeline::stage)
    }
}

impl BatchSource for DistributedScan {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            if let Some(local) = &mut self.local
                && let Some(batches) = local.batches(run).await?
            {
                return Ok(Some(batches));
            }
            self.local = None;
            self.fetch_ahead(run)?;
            let Some(mut part) = self.parts.pop_front() else { return Ok(None) };
            let Some(fetch) = part.fetch.take() else {
                self.local = Some(self.read_here(part.rest));
                return Ok(Some(Vec::new()));
            };
            self.accept(part, fetch.finish().await, run).await.map(Some)
        })
    }
}
