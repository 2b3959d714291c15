//! The progress of a session's long operation. All nodes show it in `shardforge_progress` and in PostgreSQL's views.

use std::cell::Cell;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::activity::Activity;
use super::execution::ExecContext;

/// A kind of work that reads or writes a whole table.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum LongOperation {
    CopyFrom,
    CopyTo,
    /// The first phase of ANALYZE.
    Sample,
    /// The second phase of ANALYZE.
    ComputeStatistics,
    Vacuum,
    CreateIndex,
    /// It has the OID of the index. A statement for several indexes has that of the first one.
    Reindex(u32),
    /// A build or a removal with CONCURRENTLY. It has the OID of the index.
    OnlineIndex(u32),
    /// The copy of a table's rows into new storage.
    Rewrite,
    /// The check of a constraint for existing rows.
    Validate,
    /// The insertion of a query's rows into a new table or a materialized view.
    Fill,
    /// The comparison of a table with its indexes.
    Check,
}

/// What a long operation has done so far.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct OperationProgress {
    pub operation: LongOperation,
    /// The OID of its table, or 0.
    pub relation: u32,
    pub rows: u64,
    /// The rows that the WHERE of a COPY has rejected.
    pub excluded_rows: u64,
    /// The bytes that a COPY has received or sent.
    pub bytes: u64,
}

/// Shows the progress of an operation until it is dropped. One that begins inside another one hides that meanwhile.
pub struct ProgressReport {
    /// `None` for work without a session.
    activity: Option<Rc<Activity>>,
    progress: Cell<OperationProgress>,
    outer: Option<OperationProgress>,
}

impl ProgressReport {
    /// Begins an operation on the table with an OID.
    pub fn begin(activity: Option<Rc<Activity>>, operation: LongOperation, relation: u32) -> Self {
        let progress =
            OperationProgress { operation, relation, rows: 0, excluded_rows: 0, bytes: 0 };
        let outer =
            activity.as_ref().and_then(|activity| activity.progress.replace(Some(progress)));
        Self { activity, progress: Cell::new(progress), outer }
    }

    /// Changes what the views show.
    pub fn change(&self, change: impl FnOnce(&mut OperationProgress)) {
        let mut progress = self.progress.get();
        change(&mut progress);
        self.progress.set(progress);
        if let Some(activity) = &self.activity {
            activity.progress.set(Some(progress));
        }
    }

    pub fn add_rows(&self, rows: usize) {
        self.change(|progress| progress.rows += rows as u64);
    }

    pub fn rows(&self) -> u64 {
        self.progress.get().rows
    }
}

impl Drop for ProgressReport {
    fn drop(&mut self) {
        if let Some(activity) = &self.activity {
            activity.progress.set(self.outer);
        }
    }
}

impl ExecContext {
    /// Begins an operation of this session on the table with an OID.
    pub fn report_progress(&self, operation: LongOperation, relation: u32) -> ProgressReport {
        let clients = self.services.clients.borrow();
        let client = clients.get(&self.facts.info.backend_pid.cast_unsigned());
        ProgressReport::begin(client.map(|client| Rc::clone(&client.activity)), operation, relation)
    }
}
