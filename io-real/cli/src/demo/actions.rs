//! The commands that begin with `\demo`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::node::admin::{ClusterStatus, ShardStatus};

use super::cluster::{Cluster, Condition, Member, NODES_MAX, WAIT_MAX};
use super::command::print_line;
use super::load::{Load, ORDERS_MAX, RATE_DEFAULT, RATE_MAX};
use shardforge_io_real::security::Fallible;

/// The usage and the description of each command.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    (r"\demo status", "show the nodes, the leaders and the load"),
    (r"\demo kill N", "end node N with SIGKILL"),
    (r"\demo restart N", "start node N again with its data"),
    (r"\demo pause N", "freeze node N with SIGSTOP"),
    (r"\demo resume N", "let a frozen node continue"),
    (r"\demo add", "start another node, and show the replicas that move to it"),
    (r"\demo load [RATE]", "turn the load off or on, or set its orders per second"),
];

const SYSTEM_SHARD: ShardId = ShardId(0);
/// A rebalancing counts as complete after this time without a move.
const CALM_TIME: Duration = Duration::from_millis(1_500);

/// A cluster with its load.
pub(super) struct Stage {
    pub(super) load: Load,
    pub(super) cluster: Cluster,
}

impl Stage {
    /// Performs the words after `\demo`, and prints the result. An error is a sentence for the user.
    pub(super) fn perform(&mut self, line: &str) -> Fallible<()> {
        self.cluster.notice_exits();
        self.aim_load();
        let done = match line.trim_end_matches([';', ' ']).split_whitespace().collect::<Vec<_>>()[..]
        {
            [] | ["help"] => {
                for (usage, text) in COMMANDS {
                    print_line(format_args!("  {usage:<20}{text}"));
                }
                Ok(())
            }
            ["status"] => self.status(),
            ["kill", node] => self.stop(self.index(node)?, Condition::Stopped),
            ["pause", node] => self.stop(self.index(node)?, Condition::Paused),
            ["restart", node] => self.restart(self.index(node)?),
            ["resume", node] => self.resume(self.index(node)?),
            ["add"] => self.add(),
            ["load"] => self.set_rate(None),
            ["load", rate] => self.set_rate(Some(rate)),
            [action @ ("kill" | "pause" | "restart" | "resume")] => {
                Err(format!(r"a node is missing: try \demo {action} 2").into())
            }
            _ => Err(r"no such command: \demo lists all".into()),
        };
        self.aim_load();
        done
    }

    /// Directs the load to the running nodes.
    pub(super) fn aim_load(&self) {
        self.load.tally().targets = self.cluster.running().map(|member| member.sql).collect();
    }

    fn index(&self, word: &str) -> Fallible<usize> {
        let count = self.cluster.members.len();
        let number = word.strip_prefix('n').unwrap_or(word).parse::<usize>().ok();
        let index = number.filter(|number| (1..=count).contains(number)).map(|number| number - 1);
        Ok(index.ok_or_else(|| format!("no such node: use a number from 1 to {count}"))?)
    }

    fn status(&self) -> Fallible<()> {
        let status = self.cluster.status().unwrap_or_default();
        print_line(format_args!("node  state    sql port  {:<31}  shards (* leader)", "console"));
        for member in &self.cluster.members {
            let state = match member.condition {
                Condition::Running => "running",
                Condition::Paused => "paused",
                Condition::Stopped => "stopped",
            };
            let number = member.number;
            let port = member.sql.port();
            let console = member.console();
            let line = format!("{number:<4}  {state:<7}  {port:<8}  {console:<31}");
            print_line(format!("{line}  {}", shards_of(member, &status)).trim_end());
        }
        self.print_rate();
        let tally = self.load.tally();
        let acknowledged = tally.acknowledged.len();
        let refused = tally.refused;
        print_line(format_args!(
            "Orders: {acknowledged} acknowledged, {refused} refused, {} with unknown outcome.",
            tally.unknown
        ));
        drop(tally);
        self.verify(&status)
    }

    /// Looks up all acknowledged orders. Fails if some are missing.
    fn verify(&self, status: &ClusterStatus) -> Fallible<()> {
        if !self.has_majorities(status) {
            print_line(
                r"A shard has no majority, so its statements fail after some seconds, also reads. Use \demo restart N or \demo resume N.",
            );
            return Ok(());
        }
        let node = self.cluster.running().next();
        match node.and_then(|member| self.load.verify(member.sql)) {
            Some((count, 0)) => {
                print_line(format_args!("All {count} acknowledged orders are in the table."))
            }
            Some((count, missing)) => {
                let problem = format!("{missing} of {count} acknowledged orders are missing");
                return Err(
                    format!("{problem}: unless you have deleted them, report this defect").into()
                );
            }
            None => {
                print_line("The table orders cannot be read now, so the orders are not checked.")
            }
        }
        Ok(())
    }

    fn is_running(&self, node: NodeId) -> bool {
        self.cluster.running().any(|member| member.number == node.machine_number())
    }

    /// Returns whether most voters of each shard are running.
    fn has_majorities(&self, status: &ClusterStatus) -> bool {
        let has_majority = |shard: &ShardStatus| {
            let voters = || shard.replicas.iter().filter(|replica| replica.role != "learner");
            voters().count() < 2 * voters().filter(|voter| self.is_running(voter.node)).count()
        };
        !status.shards.is_empty() && status.shards.iter().all(has_majority)
    }

    /// Waits until each shard has a running leader, unless a majority is missing. Returns the last status.
    fn wait_for_leaders(&mut self) -> Fallible<ClusterStatus> {
        let began = Instant::now();
        loop {
            self.cluster.notice_exits();
            let status = self.cluster.status().unwrap_or_default();
            let is_led =
                |shard: &ShardStatus| shard.leader.is_some_and(|leader| self.is_running(leader));
            if !self.has_majorities(&status) || status.shards.iter().all(is_led) {
                return Ok(status);
            } else if WAIT_MAX < began.elapsed() {
                return Err(r"a shard still has no leader: see \demo status".into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills or pauses a node, and shows the failover.
    fn stop(&mut self, index: usize, wanted: Condition) -> Fallible<()> {
        let number = index + 1;
        let condition = self.cluster.members[index].condition;
        if condition == Condition::Stopped {
            return Err(
                format!(r"node {number} is stopped: start it with \demo restart {number}").into()
            );
        } else if condition == wanted {
            return Err(
                format!(r"node {number} is paused already: use \demo resume {number}").into()
            );
        }

        // Record the leaders, and then pause or kill the node.
        let before = self.cluster.status().unwrap_or_default();
        let began = Instant::now();
        if wanted == Condition::Paused {
            self.cluster.members[index].set_paused(true)?;
            print_line(format_args!(
                "Node {number} is paused. Its open sessions wait until it continues."
            ));
        } else {
            self.cluster.members[index].kill();
            print_line(format_args!("Node {number} is killed."));
        }

        // Direct the load to the remaining nodes, and report the shards whose leader has changed.
        self.aim_load();
        let after = self.wait_for_leaders()?;
        if self.has_majorities(&after) {
            let old = leaders(&before);
            let new = leaders(&after);
            let changed = new.iter().filter(|(shard, leader)| old.get(shard) != Some(leader));
            let changed: Vec<_> =
                changed.map(|(shard, leader)| format!("{shard} on node {leader}")).collect();
            let seconds = began.elapsed().as_secs_f64();
            match changed.is_empty() {
                true => print_line("It led no shard, so no election was needed."),
                false => print_line(format_args!(
                    "New leaders within {seconds:.1} s: {}.",
                    changed.join(", ")
                )),
            }
        }
        self.verify(&after)
    }

    fn restart(&mut self, index: usize) -> Fallible<()> {
        self.cluster.members[index].kill();
        self.cluster.launch(index)?;
        self.rejoin(index)
    }

    fn resume(&mut self, index: usize) -> Fallible<()> {
        if self.cluster.members[index].condition != Condition::Paused {
            return Err(format!(r"node {} is not paused: see \demo status", index + 1).into());
        }
        self.cluster.members[index].set_paused(false)?;
        self.rejoin(index)
    }

    /// Waits until a node that has returned accepts SQL, unless a majority is still missing.
    fn rejoin(&mut self, index: usize) -> Fallible<()> {
        let has_shards = |status: ClusterStatus| !status.shards.is_empty();
        self.cluster.wait_for(index, |cluster| cluster.status_at(index).is_some_and(has_shards))?;
        let status = self.wait_for_leaders()?;
        if self.has_majorities(&status) {
            let nodes: Vec<_> = self.cluster.running().map(|member| member.sql).collect();
            self.cluster.wait_for(index, |_| nodes.iter().all(|node| self.load.logs_in(*node)))?;
        }
        print_line(format_args!("Node {} is running again.", index + 1));
        self.verify(&status)
    }

    /// Starts a further node, and shows the rebalancing.
    fn add(&mut self) -> Fallible<()> {
        if NODES_MAX <= self.cluster.members.len() {
            return Err(format!("a demo has at most {NODES_MAX} nodes").into());
        } else if !self.has_majorities(&self.cluster.status().unwrap_or_default()) {
            return Err(
                r"a node can join only a majority: use \demo restart N or \demo resume N".into()
            );
        }

        // Start the node and include it in the load.
        let index = self.cluster.add_member()?;
        let number = self.cluster.members[index].number;
        let sql = self.cluster.members[index].sql;
        self.load.add_client(sql);
        self.cluster.launch(index)?;
        self.cluster.wait_until_ready(index)?;
        self.aim_load();
        print_line(format_args!("Node {number} has joined."));

        // Report each replica that moves to the node, until no move has been seen for `CALM_TIME`.
        let mut shown = Vec::new();
        let mut last_move = Instant::now();
        let settled = self.cluster.wait_for(index, |cluster| {
            let Some(status) = cluster.status() else { return false };
            for shard in status.shards.iter().filter(|shard| shard.id != SYSTEM_SHARD) {
                if shard.moving_to.is_some() {
                    last_move = Instant::now();
                } else if has_replica(shard, number) && !shown.contains(&shard.id) {
                    print_line(format_args!(
                        "A replica of {} has moved to node {number}.",
                        shard.id
                    ));
                    shown.push(shard.id);
                }
            }
            !shown.is_empty() && CALM_TIME < last_move.elapsed()
        });
        if settled.is_err() {
            print_line("The rebalancing is not complete yet.");
        }
        self.status()
    }

    fn set_rate(&self, word: Option<&str>) -> Fallible<()> {
        let is_on = 0 < self.load.tally().rate;
        let rate = match word.unwrap_or(if is_on { "off" } else { "on" }) {
            "off" => Some(0),
            "on" => Some(RATE_DEFAULT),
            number => number.parse().ok().filter(|rate| *rate <= RATE_MAX),
        };
        self.load.tally().rate =
            rate.ok_or_else(|| format!("no such rate: use on, off, or a number up to {RATE_MAX}"))?;
        self.print_rate();
        Ok(())
    }

    fn print_rate(&self) {
        let tally = self.load.tally();
        match tally.rate {
            _ if ORDERS_MAX <= tally.acknowledged.len() => {
                print_line(format_args!("The load has ended after {ORDERS_MAX} orders."))
            }
            0 => print_line("The load is off."),
            rate => print_line(format_args!("The load places up to {rate} orders a second.")),
        }
    }
}

fn leaders(status: &ClusterStatus) -> BTreeMap<ShardId, u32> {
    status
        .shards
        .iter()
        .filter_map(|shard| Some((shard.id, shard.leader?.machine_number())))
        .collect()
}

fn has_replica(shard: &ShardStatus, number: u32) -> bool {
    shard.replicas.iter().any(|replica| replica.node.machine_number() == number)
}

/// Lists the shards of a node, such as `s0* s1 s3`.
fn shards_of(member: &Member, status: &ClusterStatus) -> String {
    let name = |shard: &ShardStatus| {
        let leads = shard.leader.is_some_and(|leader| leader.machine_number() == member.number);
        format!("{}{}", shard.id, if leads { "*" } else { "" })
    };
    let shards = status.shards.iter().filter(|shard| has_replica(shard, member.number));
    shards.map(name).collect::<Vec<_>>().join(" ")
}
