//! Checks that a calm cluster neither refuses nor delays what it promises to do.
//!
//! Under faults a statement may fail or wait, so the other checkers accept a server that always does. Here four sessions at
//! random nodes follow scripts of `progress.txt`, and nearly each statement has exactly one right outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::{SYSTEM_SHARD, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::node::CoreConfig;
use shardforge_io_sim::parts::{
    AffectedLinks, MessageFault, MessageHarm, PartFault, PeerMessageKind, StoreFault, StoreHarm,
    StoreOperation, one_of,
};
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::{Fault, FaultPlan, Outcome, World};

use super::dialogue::Dialogue;
use crate::finding::{Checker, Violation};
use crate::limits::DrawnLimits;
use crate::retry::retry;

const SCRIPTS: &str = include_str!("progress.txt");
/// A seed follows one of so many scripts. So a new script does not make the others rarer.
const DRAWN_ONE_IN: usize = 4;
/// Leaders still move and shards still split, so one attempt may deviate.
const ATTEMPTS: u32 = 3;
/// A statement without an outcome after this time counts as waiting.
const WAIT: Duration = Duration::from_millis(400);
const TABLE: [&str; 3] = [
    "DROP TABLE IF EXISTS calm",
    "CREATE TABLE IF NOT EXISTS calm (k int PRIMARY KEY, v int)",
    "INSERT INTO calm SELECT g, 0 FROM generate_series(20, 1, -1) g ON CONFLICT DO NOTHING",
];

/// Returns the scripts that a cluster can follow.
fn scripts(limits: &DrawnLimits, world: &World) -> Vec<&'static str> {
    let members = world.members();
    let nodes = members.len();
    let ttl = CoreConfig::default().versions_ttl;
    let fits = |script: &&str| {
        let needs = script.lines().filter_map(|line| line.strip_prefix("needs "));
        let mut needs = needs.flat_map(str::split_whitespace);
        needs.all(|name| match name {
            "peers" | "gateway" => 3 <= nodes,
            "spill_bytes" => members
                .iter()
                .all(|host| host.config.spill_bytes == CoreConfig::default().spill_bytes),
            "cells" => members.iter().all(|host| 1 < host.config.cells),
            "all_replicas" => nodes <= 3,
            "versions_ttl" => members.iter().all(|host| host.config.versions_ttl == ttl),
            _ => !limits.0.contains_key(name),
        })
    };
    SCRIPTS.split("\n== ").skip(1).filter(fits).collect()
}

/// Runs some scripts. All faults and all other clients must have ended.
///
/// # Errors
///
/// [`Checker::Progress`] if all attempts of a script deviate, or one has an anomaly.
pub fn check(seed: u64, limits: &DrawnLimits, world: &mut World) -> Result<(), Violation> {
    let mut rng = Rng::stream(seed, "progress");
    let mut all = scripts(limits, world);
    rng.shuffle(&mut all);
    all.truncate(all.len().div_ceil(DRAWN_ONE_IN));
    all.iter().try_for_each(|script| follow(script, &mut rng, world))
}

fn follow(script: &str, rng: &mut Rng, world: &mut World) -> Result<(), Violation> {
    let mut deviations = Vec::new();
    for attempt in 1..=ATTEMPTS {
        world.end_parts(Mono::MAX);
        inject(world, Fault::Heal);
        for row in retry(world, &["SELECT gid FROM pg_prepared_xacts WHERE gid = 'calm'".into()])? {
            retry(world, &[format!("ROLLBACK PREPARED '{}'", row[0].as_deref().unwrap_or(""))])?;
        }
        retry(world, &TABLE.map(str::to_owned))?;
        let sessions = connect(rng, world, script);
        let before = terms(world);
        let mut lines = script.lines().skip(1).filter(|line| !line.is_empty());
        match lines.try_for_each(|line| step(line, &sessions, world).map_err(|got| (line, got))) {
            Ok(()) => return Ok(()),
            Err((line, got)) => {
                deviations.push(format!("`{line}` gives {got}"));
                // A new leader lacks the locks of an open transaction, so another one may commit first.
                let may_overtake =
                    terms(world) != before && lines.any(|later_line| ends_rival(later_line, line));
                if is_anomaly(line, &got) && !may_overtake {
                    break;
                }
            }
        }
        drop(sessions);
        inject(world, Fault::Heal);
        world.run_for(Duration::from_secs(3) * attempt);
    }
    let name = script.lines().next().unwrap_or_default();
    Err(Violation::new(Checker::Progress, format!("{name}: {}", deviations.join("; "))))
}

/// Whether a write has succeeded that a conflict or a constraint forbids. No move of a leader explains that.
fn is_anomaly(line: &str, got: &str) -> bool {
    let (query, wanted) = line.split_once("=> ").unwrap_or_default();
    got.starts_with('[')
        && !query.contains(": SELECT")
        && (wanted == "40001" || wanted.starts_with("23"))
}

/// Whether the line `later` ends a transaction of another session than that of `line`.
fn ends_rival(later: &str, line: &str) -> bool {
    later.split_once(": ").is_some_and(|(session, query)| {
        !line.starts_with(session)
            && ["COMMIT", "ROLLBACK"].iter().any(|command| query.starts_with(command))
    })
}

/// Returns the newest term of each shard. The result changes with each new leader, split and merge.
pub(super) fn terms(world: &World) -> BTreeMap<ShardId, u64> {
    let nodes = world.members().into_iter().flat_map(|host| &host.node);
    let mut all = Vec::from_iter(
        nodes.flat_map(|node| node.raft_status()).map(|replica| (replica.0, replica.1.term)),
    );
    all.sort_unstable();
    BTreeMap::from_iter(all)
}

/// Opens the sessions. With `needs peers` the first one has a node of its own, and with `needs gateway` all have one node. None
/// is at the leader of the system shard then. With `needs cells` all have one node of any kind.
fn connect(rng: &mut Rng, world: &mut World, script: &str) -> [Dialogue; 4] {
    let [are_apart, are_together] =
        ["needs peers", "needs gateway"].map(|marker| script.contains(marker));
    let mut nodes = Vec::from_iter(world.members().iter().map(|host| host.id));
    nodes.retain(|id| !(are_apart || are_together) || Some(*id) != world.leader_of(SYSTEM_SHARD));
    let first = one_of(rng, &nodes);
    nodes.retain(|id| {
        if *id == first { !are_apart } else { !are_together && !script.contains("needs cells") }
    });
    let [b, c, d] = [(); 3].map(|()| one_of(rng, &nodes));
    [first, b, c, d].map(|node| Dialogue::open(world, node))
}

/// Also makes slow stores fast.
pub(super) fn inject(world: &mut World, fault: Fault) {
    world.schedule(&FaultPlan { events: vec![(Duration::ZERO, fault)], ..FaultPlan::none() });
}

/// Performs a line of a script. Fails with the outcome if that is another one.
fn step(line: &str, sessions: &[Dialogue; 4], world: &mut World) -> Result<(), String> {
    let node = sessions[0].node;
    let down = Duration::from_secs(1);
    match line.split_once(' ').unwrap_or((line, "")) {
        ("needs", _) => {}
        ("sleep", rest) => {
            let (seconds, mark) = rest.split_once(" without ").unwrap_or((rest, ""));
            let before = world.marks().remove(mark);
            world.run_for(Duration::from_secs(seconds.parse().map_err(|_| "no number")?));
            if world.marks().remove(mark) != before {
                return Err(mark.to_owned());
            }
        }
        ("move", "leaders") => move_leaders(world),
        ("call", rest) => return statement(rest, &Dialogue::over_api(world, node), world),
        ("delay", "read") => inject(world, late_read(down)),
        ("all", "serve") => return check_leaders(world),
        ("isolate", "a") => inject(world, Fault::Partition(vec![node])),
        ("crash", "a") => inject(world, Fault::Crash(node, down)),
        ("crash", "leader") => inject(world, Fault::CrashLeader(SYSTEM_SHARD, down)),
        ("split", "") => inject(world, Fault::Topology(Change::Split(0, 1_000))),
        ("lose", rest) => inject(world, loss(rest).ok_or("no fault")?),
        ("heal", "") => inject(world, Fault::Heal),
        (name, rest) => {
            let at = ["a:", "b:", "c:", "d:"].iter().position(|label| *label == name);
            return statement(rest, &sessions[at.ok_or("no step")?], world);
        }
    }
    Ok(())
}

fn loss(words: &str) -> Option<Fault> {
    let (name, seconds) = words.split_once(' ')?;
    let kind = Some(*PeerMessageKind::ALL.iter().find(|kind| format!("{kind:?}") == name)?);
    let fault = MessageFault { kind, ..MessageFault::on(AffectedLinks::All, MessageHarm::Lose) };
    Some(Fault::Part(PartFault::Messages(fault), Duration::from_secs(seconds.parse().ok()?)))
}

fn move_leaders(world: &mut World) {
    let shards = Vec::from_iter(world.topology().shards.keys().copied());
    for shard in shards.into_iter().filter(|shard| *shard != SYSTEM_SHARD) {
        inject(world, Fault::HandOver(shard));
    }
}

fn late_read(delay: Duration) -> Fault {
    let operation = Some(StoreOperation::Read);
    let harm = StoreHarm::StallOne;
    Fault::Part(PartFault::Store(StoreFault { node: None, shard: None, operation, harm }), delay)
}

fn check_leaders(world: &World) -> Result<(), String> {
    let nodes = || world.members().into_iter().flat_map(|host| &host.node);
    let is_served =
        |id| nodes().filter_map(|node| node.replica(id)).any(|replica| replica.is_serving());
    let idle = nodes().flat_map(|node| node.raft_status()).find(|group| !is_served(group.0));
    idle.map_or(Ok(()), |group| Err(format!("no leader of {}", group.0)))
}

fn statement(text: &str, session: &Dialogue, world: &mut World) -> Result<(), String> {
    let (query, wanted) = text.split_once("=> ").unwrap_or((text, "ok"));
    if !query.is_empty() {
        session.send(query);
    }
    if wanted == "later" {
        world.run_for(WAIT);
        return Ok(());
    }
    let outcome = if wanted == "waits" {
        world.run_for(WAIT);
        session.take()
    } else {
        session.receive(world)
    };
    let is_wanted = |got: &str| wanted.split(" or ").any(|alternative| alternative == got);
    let got = match outcome {
        None => "waits".to_owned(),
        Some(Outcome::Done { .. }) if wanted == "ok" => return Ok(()),
        Some(Outcome::Done { rows, .. }) => {
            format!("[{}]", Vec::from_iter(rows.into_iter().flatten().flatten()).join(" "))
        }
        Some(Outcome::Failed { error, .. }) if is_wanted(error.state.as_str()) => return Ok(()),
        Some(Outcome::Failed { error, .. }) => {
            format!("{} ({})", error.state.as_str(), error.message)
        }
        Some(other) => format!("{other:?}"),
    };
    if is_wanted(&got) { Ok(()) } else { Err(got) }
}

#[cfg(test)]
mod tests {
    use shardforge_io_sim::Cluster;
    use shardforge_io_sim::trace::Trace;

    use super::*;

    fn deviations(scripts: &[&str]) -> Vec<String> {
        let mut cluster = Cluster::of(3);
        let mut rng = Rng::new(1);
        cluster.config.initial_shard_count = 2;
        cluster.config.tuning.sql.prepared_transactions_max = 1;
        let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
        world.init();
        scripts
            .iter()
            .filter_map(|script| Some(follow(script, &mut rng, &mut world).err()?.what))
            .collect()
    }

    #[test]
    fn a_cluster_follows_all_scripts() {
        assert_eq!(deviations(&Vec::from_iter(SCRIPTS.split("\n== ").skip(1))), [""; 0]);
    }

    #[test]
    fn a_forbidden_write_gets_no_second_attempt() {
        let script = "\na: CREATE TABLE IF NOT EXISTS once (k int PRIMARY KEY)\na: INSERT INTO once VALUES (1) => 23505";
        assert_eq!(deviations(&[script]).len(), 1);
    }

    /// In seed 12004680 a handover had dropped the locks of the open transaction of `b`.
    #[test]
    fn a_write_that_an_open_transaction_forbids_gets_a_second_attempt_only_after_a_handover() {
        let script = |event| {
            format!(
                "\na: CREATE TABLE IF NOT EXISTS once (k int PRIMARY KEY)\n{event}\nsleep 1\n\
                 a: INSERT INTO once VALUES (1) => 23505\nb: COMMIT"
            )
        };
        assert_eq!(deviations(&[&script("move leaders")]), [""; 0]);
        assert_eq!(deviations(&[&script("heal")]).len(), 1);
    }

    #[test]
    fn each_other_outcome_is_reported() {
        let wrong = [
            "\na: SELECT 1 => [2]",
            "\na: SELECT 1 => waits",
            "\na: SELECT 1 / 0",
            "\na: SELECT 1 => 22012",
        ];
        assert_eq!(deviations(&wrong).len(), wrong.len());
    }
}
