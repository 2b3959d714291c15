//! The standard run of a seed: a cluster, workloads, faults, the end of all faults, and every checker.

use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::limit;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::mark::Mark;
use shardforge_io_sim::conditions::Conditions;
use shardforge_io_sim::recording::Recording;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{ClientScript, FaultClass, FaultPlan, Rows, World};

use crate::application::{Application, Experience};
use crate::checker::watch::Watch;
use crate::checker::{
    bank, converged, drills, lasting, log_copies, predicate, progress, reports, retained, serial,
    unlocked,
};
use crate::finding::{Checker, Reporter, Violation};
use crate::history::History;
use crate::model::{self, Realms};
use crate::named::Named;
use crate::optional_workloads::{Extra, Extras, Setting};
use crate::retry::{retry, wait};
use crate::setup::{changes_topology, make};
use crate::simulator::Simulator;
use crate::workload::api::OverApi;
use crate::workload::bank::BankClient;

use crate::invariants;
use crate::workload::list_append::ListAppendClient;
use crate::workload::rhythm::Rhythm;
use crate::workload::slots::SlotsClient;
use crate::workload::splits;
use crate::workload::two_phase::TwoPhaseClient;
use crate::workload::{backups, bank as bank_work, list_append, slots, topology};

/// The number of clients of the standard workloads.
pub const CLIENTS: usize = 8;
/// How many of them run the bank and the slots workload. The others append to lists.
const TELLERS: usize = 2;
const BOOKERS: usize = 2;
/// How long faults are injected.
pub(crate) const SAFETY_PHASE: Duration = Duration::from_secs(20);
/// How long the workload continues after the faults have ended.
pub(crate) const AFTER_HEAL: Duration = Duration::from_secs(5);
/// After lasting conditions, the timeouts of the nodes are short again within this time.
const AFTER_CONDITIONS: Duration = Duration::from_secs(15);

/// Configuration of a run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The seed.
    pub seed: u64,
    /// Another number than 0 keeps the configuration and the faults of the seed, and draws other delays.
    pub variant: u32,
    /// Whether the trace keeps its lines.
    pub record: bool,
    /// The checkers that run.
    pub depth: Depth,
    /// Checkers whose violations do not end the run.
    pub muted: BTreeSet<Checker>,
    /// Workloads and faults in addition to the standard ones.
    pub extras: Extras,
    /// Record the run for a page.
    pub recording: bool,
    /// Faults and a contract instead of drawn faults.
    pub named: Option<Named>,
    /// Clients instead of the standard workloads.
    pub application: Option<Application>,
    /// A number of nodes instead of the drawn one.
    pub nodes: Option<u32>,
    /// Positions of the faults that are left out.
    pub skipped: BTreeSet<usize>,
    /// The names of the limits that are not drawn. [`crate::limits::drawn_limits`] lists the others.
    pub default_limits: BTreeSet<String>,
}

impl Run {
    /// Returns the number of planned faults, including the skipped ones.
    pub fn fault_count(&self) -> usize {
        make(&Self { skipped: BTreeSet::new(), ..self.clone() }).1.events.len()
    }

    /// Returns a run whose workloads and faults are drawn from the seed.
    pub fn of(seed: u64, depth: Depth) -> Self {
        let muted = BTreeSet::new();
        let extras = Extras::Drawn;
        Self {
            seed,
            variant: 0,
            record: false,
            depth,
            muted,
            extras,
            recording: false,
            named: None,
            application: None,
            nodes: None,
            skipped: BTreeSet::new(),
            default_limits: BTreeSet::new(),
        }
    }

    /// Whether the checks of [`invariants`] run.
    fn is_inspected(&self) -> bool {
        self.extras != Extras::None && self.named.is_none() && self.application.is_none()
    }

    /// Returns a run without extra workloads and faults.
    pub fn plain(seed: u64, depth: Depth) -> Self {
        Self { extras: Extras::None, ..Self::of(seed, depth) }
    }
}

/// The statistics of a run without violations.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The hash and the number of events of the trace.
    pub trace: (u64, u64),
    /// Acknowledged transactions.
    pub committed: usize,
    /// Generated histories that were too ambiguous to check.
    pub undecided: usize,
    /// The number of injected faults.
    pub faults: u64,
    /// The enabled fault classes.
    pub classes: Vec<FaultClass>,
    /// Simulated seconds.
    pub simulated_s: f64,
    /// The number of inputs that nodes handled.
    pub inputs: u64,
    /// The number of errors by SQLSTATE.
    pub errors: BTreeMap<String, u64>,
    /// The number of hits of each mark that a node has passed.
    pub marks: BTreeMap<&'static str, u64>,
    /// The lines of the trace, if they were kept.
    pub lines: Vec<String>,
    /// What the clients of a scenario or an application have seen.
    pub summary: Vec<String>,
    /// The recording, if one was made.
    pub recording: Option<Recording>,
}

/// The set of checkers that run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Depth {
    /// Checkers of consensus, disks and the convergence of replicas.
    Consensus,
    /// In addition, checkers of client histories and of liveness.
    Everything,
}

/// The violation that ended a run.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The violation.
    pub violation: Violation,
    /// The enabled fault classes.
    pub classes: Vec<FaultClass>,
    /// The simulated time.
    pub at: Mono,
    /// The lines of the trace, if they were kept.
    pub lines: Vec<String>,
    /// The recording, if one was made.
    pub recording: Option<Recording>,
}

/// Runs one seed and all checkers of the run's depth.
///
/// # Errors
///
/// The first violation of a checker that is not muted.
pub fn run(run: &Run) -> Result<Report, Box<Finding>> {
    let reporter = Reporter::muting(run.muted.clone());
    let (cluster, plan) = make(run);
    let mut world = World::new(
        run.seed ^ u64::from(run.variant) << 32,
        &cluster,
        &plan,
        if run.record { Trace::recording() } else { Trace::default() },
    );
    world.recording = (run.recording || run.named.is_some()).then(Recording::default);
    let attacked = AssertUnwindSafe(|| attack(run, &reporter, &mut world, &plan));
    let verdict = catch_unwind(attacked).unwrap_or_else(|thrown| Err(violation(thrown.as_ref())));
    let lines = world.trace().lines().to_vec();
    match verdict {
        Ok(report) => {
            Ok(Report { lines, recording: world.recording.take(), classes: plan.classes, ..report })
        }
        Err(violation) => Err(Box::new(Finding {
            violation: crate::limits::reported(run, violation),
            classes: plan.classes,
            at: world.now(),
            recording: world.recording.take(),
            lines,
        })),
    }
}

/// Returns the names of all marks of the core.
pub fn all_marks() -> Vec<&'static str> {
    Mark::ALL.iter().map(|mark| mark.name()).collect()
}

/// Converts the payload of an unwound panic: either a checker's violation or a panic of the core.
pub(crate) fn violation(thrown: &(dyn Any + Send)) -> Violation {
    if let Some(violation) = thrown.downcast_ref::<Violation>() {
        return violation.clone();
    }
    let text = thrown.downcast_ref::<String>().cloned();
    let text = text.or_else(|| thrown.downcast_ref::<&str>().map(|s| (*s).to_owned()));
    Violation::new(Checker::NoPanic, text.unwrap_or_else(|| "a panic without a message".to_owned()))
}

/// Returns the state that the clients share.
fn prepare(seed: u64, world: &World, plan: &FaultPlan, extras: &BTreeSet<Extra>) -> Setting {
    let rhythm =
        || Rc::new(Rhythm::draw(seed, world.now(), plan, SAFETY_PHASE + plan.extra_length));
    let rhythm = extras.contains(&Extra::Bursts).then(rhythm);
    Setting { is_light: extras.contains(&Extra::Light), rhythm, ..Setting::new(seed) }
}

fn add_clients(
    world: &mut World,
    setting: &Setting,
    realms: &Realms,
    extras: &BTreeSet<Extra>,
    is_standard: bool,
) {
    let managed = |client, script| -> Box<dyn ClientScript> {
        match extras.contains(&Extra::TwoPhase) {
            true => Box::new(TwoPhaseClient::new(setting, client, script)),
            false => script,
        }
    };
    let mut rng = Rng::stream(setting.seed, "standard clients");
    let few = [0..0, 0..0, 0..TELLERS, TELLERS..TELLERS + BOOKERS, CLIENTS - 3..CLIENTS];
    let few = rng.pick(&few).filter(|_| extras.contains(&Extra::Few));
    for client in few.cloned().unwrap_or(0..CLIENTS).filter(|_| is_standard) {
        match extras.contains(&Extra::Api) && client % 2 == 1 {
            true => world.add_caller(OverApi::boxed(setting, client, script(setting, client))),
            false => world.add_client(managed(client, script(setting, client))),
        }
    }
    for (number, client) in model::clients(realms, setting) {
        world.add_client(managed(number, client));
    }
    for extra in extras {
        for (number, client) in (CLIENTS..).zip(extra.clients(setting)) {
            match extra {
                Extra::Api => world.add_caller(OverApi::boxed(setting, number, client)),
                Extra::References => world.add_client(managed(number, client)),
                _ => world.add_client(client),
            }
        }
    }
}

fn attack(
    run: &Run,
    reporter: &Reporter,
    world: &mut World,
    plan: &FaultPlan,
) -> Result<Report, Violation> {
    world.panics_are_crashes = run.muted.contains(&Checker::NoPanic);
    if run.extras != Extras::None {
        world.divide_messages();
    }
    let extras = run.extras.of(run.seed);

    // Install the checkers that run after each input.
    let row_bytes = if extras.contains(&Extra::Large) { limit::ROW_BYTES_MAX } else { 0 };
    let mut watch = Watch::new(reporter.clone(), row_bytes);
    world.observe(Box::new(move |hosts, id| watch.look(hosts, id)));
    if run.is_inspected() {
        invariants::watch(world, reporter);
    }

    // Initialize the cluster, create the tables and start the clients.
    let has_conditions = extras.contains(&Extra::Lasting) && run.is_inspected();
    let conditions = has_conditions.then(|| Conditions::draw(run.seed, &world.ids()));
    start_cluster(run.seed, world, conditions.as_ref())?;
    let is_standard = run.application.is_none();
    if is_standard {
        retry(world, &standard_schema())?;
    }
    for extra in &extras {
        retry(world, &extra.schema())?;
    }
    let realms = model::create(run.seed, world, &extras)?;
    let setting = prepare(run.seed, world, plan, &extras);
    let Setting { history, stop, .. } = &setting;
    add_clients(world, &setting, &realms, &extras, is_standard);
    let observers = Observers::start(run, world, &setting)?;

    // Run the workloads under the faults and the drawn limits.
    let limits = crate::limits::drawn_limits(run);
    world.limits = limits.of_machines();
    conditions.into_iter().for_each(|conditions| world.set_conditions(conditions));
    world.schedule(plan);
    world.run_for(run.named.as_ref().map_or(SAFETY_PHASE + plan.extra_length, Named::length));

    // End all faults, and let the cluster recover.
    world.limits = limits.clone().calm().of_machines();
    world.heal();
    *setting.healed.borrow_mut() = true;
    world.run_for(AFTER_HEAL);
    if changes_topology(run) {
        let has_short_log = limits.0.contains_key("log_transfer_bytes");
        reporter.filter(topology::finish(run.seed, world, has_short_log.then_some(stop)))?;
    }

    // Stop the clients, and check what they have seen.
    *stop.borrow_mut() = true;
    if has_conditions {
        reporter.filter(lasting::check(world))?;
        world.set_conditions(Conditions::default());
        world.run_for(AFTER_CONDITIONS);
    }
    let answered = wait(world, World::clients_done);
    if run.depth == Depth::Everything && is_standard {
        reporter.admit(answered, Checker::Liveness, || "a client got no answer".to_owned())?;
        check_clients(reporter, world, &history.borrow())?;
        extras.iter().try_for_each(|extra| extra.check(reporter, world, &history.borrow()))?;
        model::check(&realms, reporter, world)?;
        reporter.filter(unlocked::check(world))?;
    }
    if changes_topology(run) {
        reporter.filter(retained::check(world))?;
    }

    // Check the calm cluster: its replicas must converge, nothing may be left over, and the drills must pass.
    await_convergence(world);
    reporter.filter(converged::check(world))?;
    if run.is_inspected() && answered {
        reporter.filter(invariants::idle::check(world))?;
        reporter.filter(log_copies::check(run.seed, world))?;
        reporter.filter(reports::check(run.seed, world))?;
        reporter.filter(progress::check(run.seed, &limits, world))?;
        reporter.filter(drills::check(run, world))?;
    }
    let summary = observers.map_or(Ok(Vec::new()), |observers| observers.check(run, world))?;
    let report = report(world, &history.borrow(), &realms);
    Ok(Report { summary, ..report })
}

/// Initializes the cluster. Half of the runs with conditions do so under them, but without their cuts: `init` needs all nodes.
fn start_cluster(
    seed: u64,
    world: &mut World,
    conditions: Option<&Conditions>,
) -> Result<(), Violation> {
    let Some(conditions) = conditions else {
        world.init();
        return Ok(());
    };
    if Rng::stream(seed, "conditions from the start").chance(0.5) {
        world.set_conditions(conditions.uncut());
    }
    world.init();
    retry(world, &[lasting::SCHEMA.to_owned()])?;
    // The schema of some workloads is one statement with hundreds of round trips.
    world.set_conditions(Conditions::default());
    Ok(())
}

/// Runs until all replicas are equal and in their places, or until the time is over.
///
/// Slow disks stay slow after the faults. A split then takes seconds, one runs at a time, and a snapshot takes up to 2 s for each
/// chunk. So a further split, merge, slow chunk or completed slow move renews the time limit, a few times.
fn await_convergence(world: &mut World) {
    let slow = |violation: &Violation| violation.checker == Checker::Convergence;
    let progress = |world: &World| {
        let chunks: u64 = world.hosts().values().map(|host| host.slow_installs).sum();
        let places =
            || Vec::from_iter(world.topology().shards.values().map(|shard| shard.settled.all()));
        let places = (!world.snapshot_delay().is_zero()).then(places);
        (world.topology().splits.len(), world.topology().merges.decided.len(), chunks, places)
    };
    for _ in 0..splits::AUTOMATIC_MAX {
        let begun = progress(world);
        let is_done =
            wait(world, |world| !converged::check(world).is_err_and(|found| slow(&found)));
        // At the low rate, the copy of a large store takes minutes.
        let [low, high] = topology::SNAPSHOT_RATES;
        if !is_done
            && world.hosts().values().any(|host| host.config.tuning.snapshot_bytes_per_s == low)
        {
            world.set_snapshot_rate(high);
        } else if is_done || begun == progress(world) {
            break;
        }
    }
}

/// Returns the statements that create the tables of the standard workloads.
pub(crate) fn standard_schema() -> [String; 3] {
    [list_append::schema(), bank_work::schema(), slots::schema()]
}

/// Returns a client of the standard workloads.
pub(crate) fn script(setting: &Setting, client: usize) -> Box<dyn ClientScript> {
    if client < TELLERS {
        setting.client(client, BankClient::new(client), &setting.stop)
    } else if client < TELLERS + BOOKERS {
        setting.client(client, SlotsClient::new(client), &setting.stop)
    } else {
        setting.client(client, ListAppendClient::new(setting.seed, client), &setting.stop)
    }
}

/// Reads the final state of the standard tables, and checks the client histories against it.
pub(crate) fn check_clients(
    reporter: &Reporter,
    world: &mut impl Simulator,
    history: &History,
) -> Result<(), Violation> {
    let mut last: [Rows; 4] = Default::default();
    for (rows, query) in last.iter_mut().zip(FINAL_READS) {
        *rows = retry(world, &[query.to_owned()])?;
    }
    check_history(reporter, history, &last)
}

/// The queries for the final state of the standard tables.
pub const FINAL_READS: [&str; 4] = [
    "SELECT k, v FROM lists ORDER BY k",
    "SELECT id, balance FROM accounts ORDER BY id",
    "SELECT id FROM transfers ORDER BY id",
    "SELECT grp, count(*) FROM slots GROUP BY grp ORDER BY grp",
];

/// Checks the histories of the standard workloads against the results of [`FINAL_READS`].
///
/// # Errors
///
/// The first violation of a checker that is not muted.
pub fn check_history(
    reporter: &Reporter,
    history: &History,
    last: &[Rows; 4],
) -> Result<(), Violation> {
    let [appended, accounts, transfers, groups] = last;
    reporter.filter(serial::check(history, &lists(appended)?))?;
    let books = bank::Books {
        balances: bank_work::balances(accounts),
        transfers: transfers.iter().map(|row| id(row)).collect(),
    };
    reporter.filter(bank::check(history, &books))?;
    let groups = bank_work::balances(groups);
    let groups = groups.into_iter().map(|(group, count)| (group, count.unsigned_abs())).collect();
    reporter.filter(predicate::check(history, &groups))?;
    reporter.admit(history.odd_errors.is_empty(), Checker::AllowedErrors, || {
        format!("{:?}", history.odd_errors)
    })
}

/// Returns the number in the first column of a row.
pub(crate) fn id(row: &[Option<String>]) -> u64 {
    let cell = row.first().cloned().flatten();
    cell.and_then(|text| text.parse().ok()).unwrap_or(u64::MAX)
}

fn report(world: &World, history: &History, realms: &Realms) -> Report {
    Report {
        trace: (world.trace().hash(), world.trace().count()),
        committed: history.committed_count(),
        undecided: realms.iter().filter(|realm| realm.borrow().is_undecided).count(),
        faults: world.fault_count,
        simulated_s: world.now().0 as f64 / 1e9,
        inputs: world.handled,
        errors: history.errors.clone(),
        marks: world.marks(),
        ..Report::default()
    }
}

fn lists(rows: &Rows) -> Result<BTreeMap<u32, Vec<u64>>, Violation> {
    let bad = || {
        let what = format!("the final read gave {rows:?}");
        Violation::new(Checker::StrictSerializability, what)
    };
    let mut lists = BTreeMap::new();
    for row in rows {
        let [Some(key), Some(list)] = row.as_slice() else { return Err(bad()) };
        let key: u32 = key.parse().map_err(|_| bad())?;
        let list: Result<Vec<u64>, _> =
            list.split(',').filter(|s| !s.is_empty()).map(str::parse).collect();
        lists.insert(key, list.map_err(|_| bad())?);
    }
    Ok(lists)
}

/// The additional clients of a named scenario or an application.
pub(crate) struct Observers {
    probe: Rc<RefCell<Experience>>,
    seen: Rc<RefCell<Experience>>,
}

impl Observers {
    pub(crate) fn start(
        run: &Run,
        world: &mut impl Simulator,
        setting: &Setting,
    ) -> Result<Option<Self>, Violation> {
        if run.named.is_none() && run.application.is_none() {
            return Ok(None);
        }
        let application = run.application.clone().or_else(|| run.named.as_ref()?.application());
        let seen = application.map(|application| application.start(world, setting)).transpose()?;
        let probe = Application::probe(world.node_count()).start(world, setting)?;
        Ok(Some(Self { seen: seen.unwrap_or_else(|| Rc::clone(&probe)), probe }))
    }

    pub(crate) fn check(
        &self,
        run: &Run,
        world: &mut impl Simulator,
    ) -> Result<Vec<String>, Violation> {
        let stored = id(&retry(world, &["SELECT count(*) FROM shardforge_probe".to_owned()])?[0]);
        backups::check_indexes(world)?;
        let probe = self.probe.borrow();
        let seen = self.seen.borrow();
        if stored < probe.completed.len() as u64 {
            return Err(Violation::new(
                Checker::AcknowledgedWrites,
                "rows of the probe are missing",
            ));
        }
        Application::check(&seen)?;
        let unavailable: Duration =
            probe.gaps().filter(|gap| Duration::from_millis(250) < *gap).sum();
        let longest = probe.gaps().max().unwrap_or_default().as_millis();
        let mut lines = vec![
            format!("{} runs of the script without an error", seen.completed.len()),
            format!(
                "unavailable for {:.1} s, longest time without a write {longest} ms",
                unavailable.as_secs_f64()
            ),
        ];
        lines.extend(seen.errors.iter().map(|(state, (count, longest, message))| {
            format!("{count} times {state} ({message}), after at most {} ms", longest.as_millis())
        }));
        if let (Some(named), None) = (&run.named, &run.application) {
            lines.extend(named.check(&world.notes(), &probe, &seen)?);
        }
        Ok(lines)
    }
}
