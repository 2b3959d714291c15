//! Computes a page of a fragment for another node.
//!
//! This node declines a page for every problem, and gives no reason. The sender then reads the rows itself. It has checked
//! the privileges, and the policies of the table are among the stages.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use futures_util::future::LocalBoxFuture;

use super::scan::{BlockScan, CACHED_BLOCKS_MAX, shape_of};
use shardforge_base::id::IndexId;
use shardforge_kv::replica::request::{FragmentBody, FragmentPage};
use shardforge_kv::txn::types::LockWait;
use shardforge_kv::{knob, mark};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::heap::HeapLimit;
use shardforge_sql::context::reader::ReadContext;
use shardforge_sql::context::services::Services;
use shardforge_value::columnar::batch::ColumnBatch;
use shardforge_value::columnar::fragment::{Fragment, Morsel, Stage};
use shardforge_value::columnar::remote::CombinedOutput;
use shardforge_value::columnar::wire::from_wire;

/// The content of [`FragmentBody::plan`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FragmentPlan {
    pub(super) catalog_version: u64,
    /// The hash of the definitions of the table's columns, as the sender has them.
    pub(super) shape: u128,
    /// The columns that are read.
    pub(super) needed: Vec<bool>,
    pub(super) fragment: Fragment,
}

/// Counts a page among those in progress until it is dropped.
struct PageInProgress<'a>(&'a Services);

impl Drop for PageInProgress<'_> {
    fn drop(&mut self) {
        self.0.served_pages.update(|count| count - 1);
    }
}

/// Returns a page of a fragment, or `None` if the sender must read the rows. A panic ends only this request.
pub fn serve_fragment<'a>(
    services: &'a Services,
    body: &'a FragmentBody,
) -> LocalBoxFuture<'a, Option<FragmentPage>> {
    Box::pin(async move {
        let (leader, shard) = services.source.common_leader(body.index_ref, body.hashes)?;
        if leader != services.config.node
            || knob::fragments_served_max() <= services.served_pages.get()
        {
            return None;
        }
        services.served_pages.update(|count| count + 1);
        let _counted = PageInProgress(services);
        let heap = HeapLimit::new(services);
        // All fragments count as one role.
        heap.belong_to("");
        let mut computing = pin!(page(services, body));
        let limited =
            poll_fn(|task| heap.poll(task, || 0, |task| computing.as_mut().poll(task).map(Ok)));
        // The sender does not wait longer, and may have died.
        let work = pin!(services.clock.timeout(knob::attempt_timeout(), limited));
        let page = services.contained(work).await?.ok()?.ok()??;
        mark!(FragmentServed, shard);
        Some(page)
    })
}

/// Returns the table from this node's catalog, if the sender has the same definition.
async fn same_table(
    services: &Services,
    body: &FragmentBody,
    plan: &FragmentPlan,
) -> Option<Rc<TableDescriptor>> {
    let catalog = match services.catalog.newest() {
        Some(cached) if plan.catalog_version <= cached.version() => cached,
        _ => services.catalog.refresh(&services.source).await.ok()?,
    };
    let table = catalog.table_of_rows(body.index_ref.table)?;
    let is_same = table.version == body.index_ref.version
        && shape_of(table, catalog.version()) == plan.shape
        && table.columns.len() == plan.needed.len();
    is_same.then(|| Rc::clone(table))
}

async fn page(services: &Services, body: &FragmentBody) -> Option<FragmentPage> {
    let until = services.clock.now().mono + knob::fragment_page_time();
    let bytes = body.plan.clone();
    let plan: FragmentPlan = services.compute(move || Ok(from_wire(&bytes))).await.ok()?.ok()?;
    let table = same_table(services, body, &plan).await?;
    let txn = &services.source.fragment_reader(body).0;
    let reader = ReadContext { services, txn, command: txn.begin_command(), wait: LockWait::No };
    let mut scan = BlockScan::for_fragment(table, plan.shape, &plan.needed, body, reader)?;
    let fragment = Arc::new(plan.fragment);
    let mut output = CombinedOutput::default();
    let is_blocking = fragment.stages.iter().any(Stage::is_blocking);
    // A LIMIT or a cursor may need only the first rows.
    let is_urgent = !is_blocking && body.from == scan.access.span(IndexId(0)).start;
    let bytes_max = if is_urgent { 1 } else { knob::fragment_page_bytes() };
    // The first blocks contain most groups and top rows, so these may have the rows of a whole block.
    let reduction = knob::fragment_reduction();
    let sample = services.analytic().block_rows * if is_blocking { reduction } else { 1 };
    // The steps grow, so that little work is lost if the output turns out to be large.
    let mut blocks = 1;
    let mut scanned = 0;
    let mut is_full = false;
    loop {
        let next = match is_full {
            true => scan.finish_decoding(reader).await.ok()?.map(|last| vec![last]),
            false => scan.next_blocks(blocks, reader).await.ok()?,
        };
        let Some(mut batches) = next else { break };
        blocks = CACHED_BLOCKS_MAX.min(2 * blocks);
        batches.retain(|batch| 0 < batch.len);
        scanned += batches.iter().map(|batch| batch.len).sum::<usize>();
        output = run_stages(services, &fragment, &batches, output).await?;
        if scanned.max(sample) < reduction * output.rows() {
            return None;
        }
        is_full |= until <= services.clock.now().mono || bytes_max <= output.size_bytes();
    }
    let output = services.compute(move || Ok(output.encode())).await.ok()??;
    Some(FragmentPage { output: output.into(), scanned, resume: scan.resume_key() })
}

/// Divides batches among the workers, and adds their results in the order of the batches.
async fn run_stages(
    services: &Services,
    fragment: &Arc<Fragment>,
    batches: &[ColumnBatch],
    mut output: CombinedOutput,
) -> Option<CombinedOutput> {
    let start = |mut morsel: Morsel| {
        let fragment = Arc::clone(fragment);
        services.compute(move || Ok((morsel.run_on_worker(&fragment)?, morsel)))
    };
    let workers = services.analytic().workers.div_ceil(services.served_pages.get());
    let shares = batches.chunks(batches.len().div_ceil(workers.max(1)).max(1));
    let mut running: VecDeque<_> = shares.map(|share| start(Morsel::new(share.to_vec()))).collect();
    while let Some(job) = running.pop_front() {
        let (results, morsel) = job.await.ok()?;
        if !morsel.is_done() {
            running.push_front(start(morsel));
        }
        if !results.is_empty() {
            let fragment = Arc::clone(fragment);
            let combining = services.compute(move || {
                let added = results.into_iter().try_for_each(|batch| output.add(batch, &fragment));
                Ok(added.map(|()| output))
            });
            output = combining.await.ok()?.ok()?;
        }
    }
    Some(output)
}
