//! Takes backups under faults. The last complete one is restored into a cluster of another size.

use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::rng::Rng;
use shardforge_core::txn::export::{BlockWriter, block_rows};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, Rows, World};

use super::driver::Work;
use crate::finding::{Checker, Violation};
use crate::history::{History, Span, TxnOutcome};
use crate::retry::retry;
use crate::simulator::Simulator;

const DIGEST: &str = "SELECT (SELECT string_agg(balance::text, ',' ORDER BY id) FROM accounts), \
    (SELECT sum(id) FROM transfers), (SELECT sum(length(v)) FROM lists)";
/// A block must fit into a statement as text.
const IMPORT_BYTES: usize = 200_000;

/// A backup, and what its transaction has read with SQL.
#[derive(Clone, Debug, Default)]
pub struct BackupsClient {
    digest: Rows,
    rows: Vec<(Bytes, Bytes)>,
}

/// Returns the rows of an exported block, or `None` after the last one.
pub(super) fn exported(rows: &Rows) -> Option<Vec<(Bytes, Bytes)>> {
    let text = rows[0][0].as_ref()?;
    let block =
        (2..text.len()).step_by(2).filter_map(|at| u8::from_str_radix(&text[at..at + 2], 16).ok());
    Some(block_rows(&block.collect()).expect("the block is valid"))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

impl Work for BackupsClient {
    fn begin(&mut self, _: &mut Rng) -> bool {
        self.rows.clear();
        false
    }

    fn statement(&mut self, number: usize, rows: &Rows, _: &str) -> Option<String> {
        match number {
            0 => return Some(format!("SET TRANSACTION READ ONLY; {DIGEST}")),
            1 => self.digest = rows.clone(),
            _ => self.rows.extend(exported(rows)?),
        }
        Some(format!(
            "SELECT shardforge_export('\\x{}')",
            hex(self.rows.last().map_or(&[], |(key, _)| key))
        ))
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        if fate == TxnOutcome::Committed {
            history.backup = Some(self.clone());
        }
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_secs(4))
    }
}

/// Compares all indexes with their tables, as `shardforge check` does.
pub(crate) fn check_indexes(world: &mut impl Simulator) -> Result<(), Violation> {
    let query = "SELECT unnest(shardforge_check_table(oid)) FROM pg_class WHERE relkind = 'r' AND 16384 <= oid";
    let problems = retry(world, &[query.to_owned()])?;
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Violation::new(Checker::IndexAgreement, format!("{problems:?}")))
    }
}

impl BackupsClient {
    /// Restores the backup and compares the result.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let mut cluster = Cluster::of(1);
        cluster.config.initial_shard_count = 3;
        let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
        world.init();
        let mut queries = vec!["BEGIN".to_owned()];
        let mut rows = self.rows.iter();
        while rows.len() != 0 {
            let mut block = BlockWriter::default();
            while block.0.len() < IMPORT_BYTES
                && let Some((key, value)) = rows.next()
            {
                block.push([key, &[]], value);
            }
            queries.push(format!("SELECT shardforge_import('\\x{}')", hex(&block.0)));
        }
        queries.extend(["COMMIT", DIGEST].map(str::to_owned));
        let digest = retry(&mut world, &queries)
            .map_err(|error| error.what.rsplit(';').next().map(str::to_owned));
        if digest.as_ref() != Ok(&self.digest) {
            return Err(Violation::new(
                Checker::Answers,
                format!("restored {digest:?} instead of {:?}", self.digest),
            ));
        }
        check_indexes(&mut world)
    }
}
