//! The steps of a traced statement. The core only collects them, and the shell makes spans of them.
//!
//! # Source
//!
//! W3C Trace Context, section 3.2.

use std::cell::{Cell, RefCell};

use crate::id::{NodeId, ShardId};
use crate::time::Mono;

/// Further steps of a statement are dropped.
const STEPS_MAX: usize = 128;

/// The span of a client that a statement continues.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TraceParent {
    /// The id of the trace.
    pub trace: u128,
    /// The id of the span.
    pub span: u64,
    /// Whether the client records the trace.
    pub is_sampled: bool,
}

impl TraceParent {
    /// Parses a `traceparent`. Returns `None` if it is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let [version, trace, span, flags] = [2, 32, 16, 2].map(|digits| {
            u128::from_str_radix(
                parts.next().filter(|part| part.len() == digits && !part.starts_with('+'))?,
                16,
            )
            .ok()
        });
        let parent =
            Self { trace: trace?, span: span?.try_into().ok()?, is_sampled: flags? & 1 == 1 };
        (version? != 0xff && parent.trace != 0 && parent.span != 0).then_some(parent)
    }

    /// Returns the parent in a comment of sqlcommenter.
    pub fn in_statement(sql: &str) -> Option<Self> {
        const KEY: &str = "traceparent='";
        let start = memchr::memmem::find(sql.as_bytes(), KEY.as_bytes())? + KEY.len();
        Self::parse(sql[start..].split_once('\'')?.0)
    }
}

/// A commit, or a request to a shard.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TracedStep {
    /// Such as `scan`.
    pub name: &'static str,
    /// The shard and its leader. `None` for the commit as a whole.
    pub target: Option<(ShardId, Option<NodeId>)>,
    /// Its start and its end.
    pub times: [Mono; 2],
}

/// The steps of a session's running statement.
#[derive(Debug, Default)]
pub struct StepLog {
    pub is_on: Cell<bool>,
    pub steps: RefCell<Vec<TracedStep>>,
}

impl StepLog {
    pub fn add(&self, step: TracedStep) {
        if self.is_on.get() && self.steps.borrow().len() < STEPS_MAX {
            self.steps.borrow_mut().push(step);
        }
    }
}
