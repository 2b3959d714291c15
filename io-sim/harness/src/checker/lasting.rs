//! Checks that a cluster makes progress under lasting conditions, after all faults have ended.
//!
//! The bounds are multiples of [`Conditions::slowest_round`]. After `SETTLING`, the following holds throughout `WINDOW`:
//!
//! * No shard gets another leader.
//! * Each connected node is ready, and a node without a working link is not.
//! * Each statement at a connected node succeeds within `STATEMENT`. No statement has a rival.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::conditions::Conditions;
use shardforge_io_sim::{ClientScript, Next, Outcome, World};

use super::progress::terms;
use crate::finding::{Checker, Violation};

/// A time limit: so many seconds, and so many slowest rounds.
struct Bound(u64, u32);

/// A slow node gets its leaderships back after 30 s, and may have to lose them once more.
const SETTLING: Bound = Bound(40, 30);
const WINDOW: Bound = Bound(20, 30);
const STATEMENT: Bound = Bound(2, 30);
/// Only simulations switch the leases off. A leader then confirms its term up to three times for one request.
const STATEMENT_WITHOUT_LEASES: Bound = Bound(2, 60);

const LOOK_EVERY: Duration = Duration::from_millis(250);
const PROBE_PAUSE: Duration = Duration::from_millis(300);

/// The table of the probes.
pub(crate) const SCHEMA: &str =
    "CREATE TABLE IF NOT EXISTS lasting (node int, run int, v int, PRIMARY KEY (run, node))";
/// The statements of a probe, in turns. `@` is the number of its node, and `#` that of the turn.
const STATEMENTS: [&str; 5] = [
    "INSERT INTO lasting VALUES (@, #1, 0)",
    "SELECT v FROM lasting WHERE node = @ AND run = #1",
    "INSERT INTO lasting VALUES (@, #2, 0), (@, #3, 0), (@, #4, 0)",
    "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE lasting SET v = 1 WHERE node = @ AND run = #1; COMMIT",
    "SELECT count(*) FROM lasting WHERE node = @ AND run IN (#2, #3, #4)",
];
/// One probe also changes the schema.
const SCHEMA_CHANGE: &str = "CREATE TABLE lasting_# (k int PRIMARY KEY)";
/// It does so once in so many turns.
const SCHEMA_CHANGE_EVERY: usize = 4;

impl Bound {
    fn under(&self, conditions: &Conditions) -> Duration {
        Duration::from_secs(self.0) + self.1 * conditions.slowest_round()
    }
}

/// What a probe has seen.
#[derive(Default)]
struct Observed {
    /// The end of its last successful statement.
    succeeded_at: Mono,
    /// Its last failed statement, with the time at which it was sent.
    failure: Option<(Mono, String)>,
}

/// A client of one node whose statements touch only its own rows.
struct Probe {
    node: NodeId,
    changes_schema: bool,
    count: usize,
    sent: (Mono, String),
    observed: Rc<RefCell<Observed>>,
    is_stopped: Rc<Cell<bool>>,
}

impl Probe {
    fn next_statement(&mut self) -> String {
        self.count += 1;
        let places = STATEMENTS.len() + 1;
        let turn = self.count / places + 1;
        let template = match STATEMENTS.get(self.count % places) {
            Some(template) => template,
            None if self.changes_schema && turn.is_multiple_of(SCHEMA_CHANGE_EVERY) => {
                SCHEMA_CHANGE
            }
            None => "SELECT 1",
        };
        template
            .replace('@', &self.node.machine_number().to_string())
            .replace('#', &turn.to_string())
    }
}

impl ClientScript for Probe {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        let (sent_at, sql) = &self.sent;
        let failed = |how: String| Some((*sent_at, format!("`{sql}` {how}")));
        match outcome {
            _ if self.is_stopped.get() => return Next::Done,
            Outcome::Done { .. } => self.observed.borrow_mut().succeeded_at = now,
            Outcome::Failed { error, .. } => {
                let how = format!("gives {} ({})", error.state.as_str(), error.message);
                self.observed.borrow_mut().failure = failed(how);
                // This ends an open transaction.
                return Next::Reconnect;
            }
            Outcome::Lost => {
                self.observed.borrow_mut().failure = failed("gets no answer".to_owned())
            }
            Outcome::Connected => {}
            Outcome::Awake => {
                self.sent = (now, self.next_statement());
                return Next::Query(self.sent.1.clone());
            }
        }
        Next::Sleep(PROBE_PAUSE)
    }
}

/// Runs a probe at each connected node. The table `SCHEMA` must exist.
///
/// # Errors
///
/// [`Checker::Liveness`] with the first rule that does not hold.
pub fn check(world: &mut World) -> Result<(), Violation> {
    let conditions = world.conditions().clone();
    // A replica that has lost data may need all others for its recovery. Until then it does not count for a majority.
    if has_lost_data(world) && !conditions.has_all_routes() {
        world.set_conditions(conditions.uncut());
        world.run_for(SETTLING.under(&conditions));
        world.set_conditions(conditions.clone());
    }
    let is_stopped = Rc::new(Cell::new(false));
    let mut probes = Vec::new();
    for node in world.ids().into_iter().filter(|node| conditions.is_connected(*node)) {
        let observed = Rc::<RefCell<Observed>>::default();
        let probe = Probe {
            node,
            changes_schema: probes.is_empty(),
            count: 0,
            sent: Default::default(),
            observed: Rc::clone(&observed),
            is_stopped: Rc::clone(&is_stopped),
        };
        world.add_client_at(node, &[], Box::new(probe));
        probes.push((node, observed));
    }
    world.run_for(SETTLING.under(&conditions));
    let verdict = watch(world, &probes);
    is_stopped.set(true);
    verdict
        .map_err(|what| Violation::new(Checker::Liveness, format!("{what}, under: {conditions}")))
}

fn has_lost_data(world: &World) -> bool {
    world.hosts().values().flat_map(|host| &host.node).any(|node| {
        node.raft_status().iter().any(|(shard, status)| !status.trusted || node.is_damaged(*shard))
    })
}

/// Runs the world for [`WINDOW`]. The error is a sentence.
fn watch(world: &mut World, probes: &[(NodeId, Rc<RefCell<Observed>>)]) -> Result<(), String> {
    let conditions = world.conditions().clone();
    let began = world.now();
    let first_terms = terms(world);
    let has_leases = world.hosts().values().all(|host| host.config.lease_reads);
    let statement = if has_leases { STATEMENT } else { STATEMENT_WITHOUT_LEASES };
    while world.now().since(began) < WINDOW.under(&conditions) {
        world.run_for(LOOK_EVERY);
        if let Some((shard, term)) =
            terms(world).iter().find(|(shard, term)| first_terms.get(shard) != Some(term))
        {
            return Err(format!("{shard} begins term {term} without a fault"));
        }
        for host in world.hosts().values() {
            if host.serving != conditions.is_connected(host.id) {
                return Err(format!("the readiness of {} is {}", host.id, host.serving));
            }
        }
        for (node, observed) in probes {
            let Observed { succeeded_at, failure } = &*observed.borrow();
            if let Some((_, what)) = failure.as_ref().filter(|(sent_at, _)| began <= *sent_at) {
                return Err(format!("at {node}, {what}"));
            }
            let pause = world.now().since(*succeeded_at);
            if statement.under(&conditions) < pause {
                return Err(format!("no statement at {node} succeeds for {pause:?}"));
            }
        }
    }
    Ok(())
}
