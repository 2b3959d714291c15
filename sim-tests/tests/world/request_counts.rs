//! Counts the sequential round trips and the requests between nodes that typical transactions need.
//!
//! `benches/macro/scale_out/` has the cases and the recorded counts. Run this test with `RECORD=1` to record them again, and with
//! `CASES=text` to print only the cases with that text in their name.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_core::base::map::stable_hash;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::node::admin::HandOver;
use shardforge_core::sql::protocol::ClientRequest;
use shardforge_io_sim::conditions::{Conditions, LinkCondition};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::world::RECONNECT_AFTER;
use shardforge_io_sim::{ClientScript, Cluster, FaultPlan, Next, Outcome, World};

use crate::puppet::Puppet;

const SCHEMA: &str = include_str!("../../../benches/macro/scale_out/schema.sql");
const CASES: &str = include_str!("../../../benches/macro/scale_out/cases.sql");
const COUNTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../benches/macro/scale_out/counts.txt");

const SHARDS: u32 = 16;
const ROUND_TRIP: Duration = Duration::from_millis(20);
/// Each reader beside a case so runs 250 times in a second.
const START_DELAY: Duration = Duration::from_millis(4);
/// The first transactions of a client prepare and plan their statements.
const WARM_UP: usize = 2;
const REPETITIONS: usize = 7;
/// The width of the first column of the table, in characters.
const NAME_WIDTH: usize = 34;

/// A script of pgbench, with the options in its first line.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    options: &'static str,
    script: &'static str,
}

/// The beginning and the end of the transactions of all clients of a case.
type Timings = Rc<RefCell<Vec<[Mono; 2]>>>;

/// A client that runs a script as pgbench does.
struct ScriptClient {
    case: Case,
    rng: Rng,
    variables: Vec<(&'static str, u64)>,
    lines: VecDeque<&'static str>,
    prepared: BTreeSet<&'static str>,
    messages: Option<Vec<ClientRequest>>,
    began: Option<Mono>,
    timings: Timings,
    /// The number of transactions that the test has asked for, and that have not begun. `None` ends the client.
    wanted: Rc<RefCell<Option<usize>>>,
}

impl ScriptClient {
    /// Returns the text of a statement with placeholders or with values, and the values.
    fn bound(&self, line: &str, has_placeholders: bool) -> (String, Vec<u64>) {
        let mut parts = line.split(':');
        let mut sql = parts.next().unwrap().to_owned();
        let mut values = Vec::new();
        for part in parts {
            let end = part.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(part.len());
            let value = self.variables.iter().rfind(|(name, _)| *name == &part[..end]).unwrap().1;
            values.push(value);
            sql += &if has_placeholders { format!("${}", values.len()) } else { value.to_string() };
            sql += &part[end..];
        }
        (sql, values)
    }

    fn statement(&mut self, line: &'static str) -> Next {
        let is_simple = self.case.options.contains("-Msimple");
        let (sql, values) = self.bound(line, !is_simple);
        let is_unnamed = self.case.options.contains("-Mextended");
        let name =
            if is_unnamed { String::new() } else { stable_hash(line.as_bytes()).to_string() };
        let parse = ClientRequest::Parse {
            name: name.clone(),
            sql: sql.clone(),
            parameter_types: Vec::new(),
        };
        let bind = ClientRequest::Bind {
            portal: String::new(),
            statement: name,
            parameter_formats: Vec::new(),
            parameters: values.iter().map(|value| Some(value.to_string().into())).collect(),
            result_formats: Vec::new(),
        };
        let describe = ClientRequest::DescribePortal(String::new());
        let execute = ClientRequest::Execute { portal: String::new(), rows_max: 0 };
        let parse = (is_unnamed || self.prepared.insert(line)).then_some(parse);
        let messages = parse.into_iter().chain([bind, describe, execute, ClientRequest::Sync]);
        self.messages = (!is_simple).then(|| messages.collect());
        Next::Query(sql)
    }
}

impl ClientScript for ScriptClient {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        assert!(
            !matches!(outcome, Outcome::Failed { .. } | Outcome::Lost),
            "{}: {outcome:?}",
            self.case.name
        );
        while let Some(line) = self.lines.pop_front() {
            let Some(assignment) = line.strip_prefix("\\set ") else { return self.statement(line) };
            let (name, range) = assignment.split_once(" random(").unwrap();
            let (low, high) = range.trim_end_matches(')').split_once(", ").unwrap();
            let value = self.rng.between(low.parse().unwrap(), high.parse().unwrap());
            self.variables.push((name, value));
        }
        self.timings.borrow_mut().extend(self.began.take().map(|began| [began, now]));
        match &mut *self.wanted.borrow_mut() {
            None => return Next::Done,
            Some(0) => return Next::Sleep(Duration::from_millis(1)),
            Some(count) => *count -= 1,
        }
        self.began = Some(
            now + if self.case.options.contains("-C") { RECONNECT_AFTER } else { START_DELAY },
        );
        self.variables.truncate(1);
        self.lines = self.case.script.lines().collect();
        if self.case.options.contains("-C") { Next::Reconnect } else { Next::Sleep(START_DELAY) }
    }

    fn messages(&mut self) -> Option<Vec<ClientRequest>> {
        self.messages.take()
    }
}

/// The clients of one case. They end when this value is dropped.
struct Clients {
    count: usize,
    timings: Timings,
    wanted: Rc<RefCell<Option<usize>>>,
}

impl Clients {
    fn start(world: &mut World, node: NodeId, case: Case, count: usize) -> Self {
        let clients =
            Self { count, timings: Rc::default(), wanted: Rc::new(RefCell::new(Some(0))) };
        for number in 0..count as u64 {
            let client = ScriptClient {
                case,
                rng: Rng::stream(number, case.name),
                variables: vec![("client_id", number)],
                lines: VecDeque::new(),
                prepared: BTreeSet::new(),
                messages: None,
                began: None,
                timings: Rc::clone(&clients.timings),
                wanted: Rc::clone(&clients.wanted),
            };
            world.add_client_at(node, &[], Box::new(client));
        }
        clients
    }

    /// Runs a transaction for each client. Returns the median of their round trips, and the requests for each.
    fn run_round(&self, world: &mut World) -> [u64; 2] {
        let sent = |world: &World| {
            let nodes = world.hosts().values().flat_map(|host| &host.node);
            nodes.map(|node| node.sent_requests()).sum::<u64>()
        };
        // Earlier transactions release their locks meanwhile.
        world.run_for(4 * ROUND_TRIP);
        let before = sent(world);
        self.wanted.replace(Some(self.count));
        while self.timings.borrow().len() < self.count {
            world.run_for(Duration::from_millis(1));
        }
        let in_trips =
            |[began, ended]: [Mono; 2]| ended.since(began).div_duration_f64(ROUND_TRIP) as u64;
        let trips = median(self.timings.take().into_iter().map(in_trips).collect());
        [trips, (sent(world) - before) / self.count as u64]
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.wanted.replace(None);
    }
}

fn median(mut values: Vec<u64>) -> u64 {
    values.sort_unstable();
    values[values.len() / 2]
}

fn cases() -> Vec<Case> {
    let case = |text: &'static str| {
        let (title, script) = text.split_once('\n').unwrap();
        let title = title.strip_prefix("-- ").unwrap();
        let (name, options) = title.split_once(" | ").unwrap_or((title, ""));
        Case { name, options, script }
    };
    CASES.split("\n\n").skip(1).map(case).collect()
}

/// Returns the round trips and the requests of a case at a node.
fn count(world: &mut World, node: NodeId, case: Case, waker: &Puppet) -> [u64; 2] {
    let beside = case.options.split_once("beside: ").map(|(_, script)| {
        let home = world.leader_of(SYSTEM_SHARD).unwrap();
        let readers = Clients::start(world, home, Case { name: "reader", options: "", script }, 2);
        readers.wanted.replace(Some(usize::MAX));
        readers
    });
    let clients =
        Clients::start(world, node, case, if case.options.contains("-c16") { 16 } else { 1 });
    world.run_for(10 * ROUND_TRIP);
    let rounds = Vec::from_iter((0..WARM_UP + REPETITIONS).map(|_| {
        // A shard that has been idle for a second needs one more round trip.
        waker.run(world, "table awake");
        clients.run_round(world)
    }));
    let [trips, requests] =
        [0, 1].map(|at| median(rounds[WARM_UP..].iter().map(|round| round[at]).collect()));
    // The requests of the readers would count too.
    [trips, if beside.is_some() { 0 } else { requests }]
}

/// Lets a node lead each shard.
fn lead(world: &mut World, shard_count: u32, leader_of: impl Fn(ShardId) -> NodeId) {
    for shard in (0..=shard_count).map(ShardId) {
        let wanted = leader_of(shard);
        while world.leader_of(shard) != Some(wanted) {
            if let Some(leader) = world.leader_of(shard) {
                world.operate(leader, HandOver { shard, to: Some(wanted) });
            }
            world.run_for(Duration::from_millis(300));
        }
    }
}

/// Returns the counts of the cases at a node. With `is_spread` each node leads a third of the data shards, and otherwise the first
/// one leads all.
fn count_all(cases: &[Case], machine: u32, is_spread: bool) -> Vec<[u64; 2]> {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = SHARDS;
    cluster.config.tuning.sql.default_isolation = None;
    let world = &mut World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.net.network_faults.latency_us = 1;
    world.init();
    lead(world, SHARDS, |_| NodeId::machine(1));
    let session = Puppet::at(world, 1);
    SCHEMA.split(";\n").for_each(|sql| session.run(world, sql));
    lead(world, SHARDS, |shard| NodeId::machine(if is_spread { 1 + shard.0 % 3 } else { 1 }));

    let link = LinkCondition { one_way: ROUND_TRIP / 2, ..Default::default() };
    world.set_conditions(Conditions::uniform(&world.ids(), link, Default::default()));
    world.run_for(Duration::from_secs(5));
    cases.iter().map(|case| count(world, NodeId::machine(machine), *case, &session)).collect()
}

#[test]
fn transactions_need_the_recorded_round_trips_and_requests() {
    let filter = std::env::var("CASES").ok();
    let mut cases = cases();
    cases.retain(|case| filter.as_ref().is_none_or(|filter| case.name.contains(filter)));
    let places = [(1, false), (2, false), (2, true)];
    let columns = std::thread::scope(|scope| {
        let cases = &cases;
        let threads = places
            .map(|(machine, is_spread)| scope.spawn(move || count_all(cases, machine, is_spread)));
        threads.map(|thread| thread.join().unwrap())
    });

    let mut table = format!(
        "{:NAME_WIDTH$}{:>10}{:>10}{:>10}\n",
        "round trips (requests)", "leader", "other", "spread"
    );
    for (at, case) in cases.iter().enumerate() {
        let texts = columns
            .iter()
            .map(|column| format!("{:>10}", format!("{} ({})", column[at][0], column[at][1])));
        writeln!(table, "{:NAME_WIDTH$}{}", case.name, texts.collect::<String>()).unwrap();
    }
    let mean = |column: &Vec<[u64; 2]>| {
        let logarithms = column.iter().map(|[trips, _]| (*trips.max(&1) as f64).ln());
        format!("{:>10.2}", (logarithms.sum::<f64>() / column.len() as f64).exp())
    };
    writeln!(
        table,
        "{:NAME_WIDTH$}{}",
        "geometric mean",
        columns.iter().map(mean).collect::<String>()
    )
    .unwrap();
    println!("{table}");
    if filter.is_some() {
        return;
    }
    if std::env::var_os("RECORD").is_some() {
        std::fs::write(COUNTS, &table).unwrap();
    }
    let recorded = std::fs::read_to_string(COUNTS).unwrap();
    assert_eq!(table.lines().count(), recorded.lines().count());
    for (line, recorded_line) in table.lines().zip(recorded.lines()).skip(1).take(cases.len()) {
        for ([trips, requests], [recorded_trips, recorded_requests]) in
            cells(line).zip(cells(recorded_line))
        {
            // The releases of locks and the requests of timers fall into a transaction by chance.
            let requests_max = 1 + recorded_requests + recorded_requests / 4;
            assert!(trips == recorded_trips && requests <= requests_max, "{line}\n{recorded_line}");
        }
    }
}

#[test]
fn skip_locked_passes_many_busy_rows_with_few_round_trips() {
    // Each further batch of the scan needs one round trip for its rows, and one for their locks.
    assert_eq!([1, SHARDS].map(dequeue_trips), [[2, 7]; 2]);
}

/// Returns the round trips in which a node that does not lead takes the first job of a queue, and the one behind 25 busy jobs.
fn dequeue_trips(shard_count: u32) -> [u64; 2] {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = shard_count;
    cluster.config.tuning.sql.default_isolation = None;
    let world = &mut World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.net.network_faults.latency_us = 1;
    world.init();
    lead(world, shard_count, |_| NodeId::machine(1));
    let [holder, waker] = [(); 2].map(|()| Puppet::at(world, 1));
    holder.run(world, "create table jobs (id int primary key)");
    holder.run(world, "insert into jobs select generate_series(1, 100)");
    let link = LinkCondition { one_way: ROUND_TRIP / 2, ..Default::default() };
    world.set_conditions(Conditions::uniform(&world.ids(), link, Default::default()));
    world.run_for(Duration::from_secs(5));

    let other = NodeId::machine(2);
    let script = "select id from jobs order by id limit 1 for update skip locked;";
    let worker = Clients::start(world, other, Case { name: "worker", options: "", script }, 1);
    let trips = |world: &mut World| {
        let round = |_| {
            assert_eq!(waker.ask(world, "select count(*) from jobs"), "100");
            worker.run_round(world)[0]
        };
        median((0..WARM_UP + REPETITIONS).map(round).collect())
    };
    let alone = trips(world);
    holder.run(world, "begin");
    assert_eq!(
        holder.ask(world, "select count(*) from (select from jobs where id <= 25 for update) j"),
        "25"
    );
    [alone, trips(world)]
}

/// Returns the round trips and the requests in a line of the table.
fn cells(line: &str) -> impl Iterator<Item = [u64; 2]> {
    line[NAME_WIDTH..].split_terminator(')').map(|cell| {
        let (trips, requests) = cell.split_once('(').unwrap();
        [trips, requests].map(|number| number.trim().parse().unwrap())
    })
}
