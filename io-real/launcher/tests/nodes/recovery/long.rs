//! Failures of the leader, and full disks. `SCALE` is the number of rounds.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;
use std::time::Instant;
use std::{env, thread};

use shardforge_launcher::{Finish, LONG_LIMIT, Node, Security, Signal, until, until_within};

use super::{CHECK_REPLICAS, Figures, leader, load, noise, settle};
use crate::load::Writers;
use crate::session::Ask;
use crate::support::{Text, insecure, logged, prepared, scale, sleep_ms};

#[test]
fn a_killed_leader_is_replaced() {
    fail_over(Node::kill, |node| _ = node.start());
}

#[test]
fn a_paused_leader_is_replaced() {
    fail_over(|node| node.signal(Signal::STOP), |node| node.signal(Signal::CONT));
}

/// The leader receives nothing, but its own frames arrive.
#[test]
fn a_partitioned_leader_is_replaced() {
    in_namespaces(|| {
        ip("rule add pref 9 lookup local");
        ip("rule del pref 0");
        let cut = |node: &mut Node| {
            ip(&format!(
                "rule add pref 1 dport {} blackhole",
                node.peer.split_once(':').unwrap().1
            ));
        };
        fail_over(cut, |_| ip("rule del pref 1"));
    });
}

fn fail_over(fail: fn(&mut Node), recover: fn(&mut Node)) {
    let nodes = &mut insecure(3, "").nodes;
    let writers = Writers::start(nodes);
    let mut figures = Figures::default();
    for _ in 0..scale(20) {
        sleep_ms(1000);
        let victim = settle(nodes);
        figures.time("next write", || {
            fail(&mut nodes[victim]);
            sleep_ms(100);
            writers.wait_for(1);
        });
        sleep_ms(1000);
        recover(&mut nodes[victim]);
        figures.time("the node serves again", || settle(nodes));
    }
    writers.check(nodes);
}

/// The leader runs for 2 ms in 160 ms, which is enough for its heartbeats.
#[test]
fn a_slow_leader_is_replaced() {
    let mut figures = Figures::default();
    for _ in 0..scale(20) {
        let nodes = &mut insecure(3, "").nodes;
        let writers = Writers::start(nodes);
        let began = Instant::now();
        nodes[0].signal(Signal::STOP);
        while nodes[1..].iter().all(|node| logged(node, "s1 is led by") == 0) {
            assert!(began.elapsed() < LONG_LIMIT, "the leader stays");
            sleep_ms(160);
            nodes[0].signal(Signal::CONT);
            sleep_ms(2);
            nodes[0].signal(Signal::STOP);
        }
        nodes[0].signal(Signal::CONT);
        let way = if nodes[0].log().contains("is slow") { "transfer" } else { "election" };
        figures.add(way, began.elapsed());
        writers.check(nodes);
    }
}

#[test]
fn full_disks_refuse_writes_until_space_is_free() {
    in_namespaces(|| {
        let mut cluster = prepared(3, Security::Insecure, "raft.max_log_entries = 100");
        for node in &mut cluster.nodes {
            // The default limits for the disk apply.
            node.environment.clear();
            fs::create_dir(&node.data).unwrap();
            node.tool("mount", "-t tmpfs -o size=700m none").arg(&node.data).finish().exits(0);
        }
        cluster.found();
        let nodes = &cluster.nodes;
        let writers = Writers::start(nodes);
        let mut figures = Figures::default();
        load(&nodes[0], 1000);
        for round in 0..scale(20) {
            for (name, offsets) in [("leader", 0..1), ("follower", 1..2), ("all", 0..3)] {
                let head = settle(nodes);
                let victims: Vec<_> = offsets.map(|offset| (head + offset) % 3).collect();
                let fillers = || victims.iter().map(|at| nodes[*at].data.join("filler"));
                // The second pass takes the reserve too.
                for _ in 0..=round % 2 {
                    for path in fillers() {
                        let mut file =
                            File::options().create(true).append(true).open(path).unwrap();
                        while file.write_all(&vec![0; 1 << 20]).is_ok() {}
                    }
                    sleep_ms(1000);
                }
                if name != "all" {
                    writers.wait_for(21);
                    until(|| leader(nodes).is_some_and(|at| !victims.contains(&at)));
                } else if round % 2 == 0 {
                    nodes[head].ask("insert into t values (0)").assert_has("53100");
                    let delete = format!("delete from t where id = {}", round + 1);
                    assert_eq!(nodes[head].query(&delete), "DELETE 1");
                }
                fillers().for_each(|path| fs::remove_file(path).unwrap());
                let update = || nodes[victims[0]].ask("update t set n = n + 1 where id = 999");
                figures.add(&format!("writable, {name}"), until(|| update() == "UPDATE 1"));
                until(|| nodes[head].ask(CHECK_REPLICAS) == "{}");
            }
        }
        settle(nodes);
        // The database itself fills the disks, and DROP TABLE frees them.
        nodes[0].query("create table large (v bytea)");
        let insert =
            format!("insert into large select {} from generate_series(1, 1000) g", noise());
        until_within(LONG_LIMIT, || (0..20).any(|_| nodes[0].ask(&insert).contains("53100")));
        nodes[0].query("drop table large");
        figures.time("no alarm after DROP TABLE", || settle(nodes));
        writers.check(nodes);
    });
}

/// Runs the calling test again as root of new namespaces for the network and for mounts.
fn in_namespaces(test: impl FnOnce()) {
    if env::var_os("IN_TEST_NAMESPACES").is_some() {
        ip("link set lo up");
        return test();
    }
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount", "--net"]).arg(env::current_exe().unwrap());
    unshare.args(["--exact", thread::current().name().unwrap(), "--show-output"]);
    let output = unshare.env("IN_TEST_NAMESPACES", "1").output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    text.assert_has("test result: ok. 1 passed");
    println!("{text}");
}

fn ip(arguments: &str) {
    Command::new("ip").args(arguments.split(' ')).finish().exits(0);
}
