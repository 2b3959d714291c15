//! Work that the core hands to other threads: pure computations, temporary files, and connections to publishers.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use shardforge_base::conninfo::ConnectionInfo;

type Computation = Box<dyn FnOnce() + Send>;

/// A computation that does no I/O. Its result must not depend on when or where it runs.
#[derive(Clone)]
pub struct ComputeJob(Arc<Mutex<Option<Computation>>>);

/// The place for the result of a [`ComputeJob`]. Dropping it cancels a job that has not begun.
#[derive(Debug)]
pub struct JobOutput<T>(Arc<Mutex<Option<T>>>);

impl ComputeJob {
    /// Creates a job and the place for its result.
    pub fn new<T: Send + 'static>(
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> (Self, JobOutput<T>) {
        let output = Arc::new(Mutex::new(None));
        let place = Arc::downgrade(&output);
        let job = move || {
            if let Some(place) = place.upgrade()
                && let Ok(mut place) = place.lock()
            {
                *place = Some(compute());
            }
        };
        (Self(Arc::new(Mutex::new(Some(Box::new(job))))), JobOutput(output))
    }

    /// Runs the job on the calling thread.
    pub fn run(self) {
        if let Some(job) = self.0.lock().ok().and_then(|mut job| job.take()) {
            job();
        }
    }
}

impl<T> JobOutput<T> {
    /// Returns the result after the job's reply. It is `None` if the job has panicked.
    pub fn into_result(self) -> Option<T> {
        self.0.lock().ok()?.take()
    }
}

impl std::fmt::Debug for ComputeJob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ComputeJob")
    }
}

impl PartialEq for ComputeJob {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ComputeJob {}

/// A request that needs no store. A temporary file is a list of pieces, and is lost in a restart.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WorkerRequest {
    /// Runs a job.
    Compute(ComputeJob),
    /// Appends a piece to the file with this number, and creates the file if necessary.
    Append(u64, Bytes),
    /// Reads a piece of a file. The first has the number 0.
    Read(u64, usize),
    /// Removes a file.
    Remove(u64),
    /// Uses the connection to a publisher that has this number.
    Upstream(u64, UpstreamCall),
}

/// An operation on a connection in PostgreSQL's protocol. Only `Receive` waits, and it also reports the errors of the others.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum UpstreamCall {
    /// Begins to connect and to log in.
    Open(ConnectionInfo),
    /// Sends bytes.
    Send(Bytes),
    /// Returns the next bytes after AuthenticationOk.
    Receive,
    /// Ends the connection.
    Close,
}
