//! Lets nodes fail, checks their recovery, and prints the figures of `docs/operations/clusters.md`.

mod long;

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use shardforge_launcher::{Node, until};

use crate::load::Writers;
use crate::session::Ask;
use crate::support::{Text, files, insecure, items, largest, scale, wait_serving};

const DIGEST: &str = "select count(*), sum(id * n), sum(get_byte(v, id % 1000)) from t";
const CHECK_REPLICAS: &str = "select shardforge_check_replicas()";

/// `SCALE` is the number of rounds.
#[test]
fn reloads_timeouts_and_deadlocks_take_effect() {
    let cluster = insecure(3, "sharding.initial_shard_count = 4");
    let mut figures = Figures::default();
    let nodes = &cluster.nodes;
    let node = &cluster.nodes[1];
    let text = fs::read_to_string(&node.config).unwrap();
    load(node, 100);
    for round in 1..=scale(1) {
        let timeout = 60 + round;
        node.edit_config(|_| {
            format!("{text}sql.query_timeout_sec = {timeout}\nstorage.gc_ttl_sec = 5")
        });
        figures
            .add("reload", until(|| node.ask("show statement_timeout") == format!("{timeout}s")));
        let pending = node.query("select name, setting from pg_settings where pending_restart");
        assert_eq!(pending, "storage.gc_ttl_sec|600");
        settle(nodes);
        node.edit_config(|_| format!("{text}sql.query_timeout_sec = 1\nsql.max_conections = 1"));
        let alarms = || nodes[0].status().unwrap_or_default()["alarms"].to_string();
        figures.add("alarm", until(|| alarms().contains("did you mean sql.max_connections")));
        assert_eq!(node.query("show sql.query_timeout_sec"), timeout.to_string());

        let mut session = node.session("postgres");
        session.ask("set statement_timeout = 100");
        let endless = "select count(*) from t, t u, t v, t w, t x";
        figures.time("timeout of 0.1 s", || session.ask(endless)).assert_has("57014");
        session.ask("set statement_timeout = 0");
        let mut second = nodes[2].session("postgres");
        let [a, b] =
            [round, round + 50].map(|id| format!("update t set n = n + 1 where id = {id}"));
        session.query(&format!("set transaction_retry = off; begin; {a}"));
        second.query(&format!("set transaction_retry = off; begin; {b}"));
        let first = thread::spawn(move || session.ask(&format!("{b}; commit")));
        let both = || second.ask(&format!("{a}; commit")) + &first.join().unwrap();
        let answers = figures.time("deadlock", both);
        assert_eq!(answers.matches("40P01").count(), 1, "{answers}");
    }
    node.ask("set sql.query_timeout_sec = 3").assert_has("55P02");
}

/// `SCALE` is the number of flips in each kind of file. Half of them hit a running node. It restarts afterwards,
/// because it reads some files only at its start.
#[test]
fn flipped_bits_are_repaired() {
    let store = ["*.sst", "MANIFEST-*", "CURRENT"]
        .map(|pattern| format!("shards/shard_0001/data/{pattern}"));
    let raft = ["segment-*", "votes-*"].map(|pattern| format!("cluster/metadata/raft/{pattern}"));
    let settings = "storage.block_cache_size_mb = 1\nstorage.row_cache_size_mb = 1\nraft.max_log_entries = 100";
    let mut figures = Figures::default();
    for kind in store.iter().chain(&raft) {
        let nodes = &mut insecure(3, settings).nodes;
        load(&nodes[0], 3000);
        // These entries let the nodes purge their logs.
        let mut session = nodes[0].session("postgres");
        for row in 0..1200 {
            session.ask(&format!("update t set n = n + 1 where id = {row}"));
        }
        let expected = nodes[0].query(DIGEST);
        for round in 0..scale(2) {
            let at = fastrand::usize(..3);
            let is_running = round % 2 == 1;
            until(|| !files(&nodes[at].data, kind).is_empty());
            if !is_running {
                nodes[at].stop();
            }
            let start = nodes[at].log().len();
            let began = Instant::now();
            flip(&largest(&nodes[at].data, kind), |size| fastrand::usize(..size));
            if is_running && store.contains(kind) {
                assert_eq!(nodes[at].query(DIGEST), expected);
                nodes[at].query(CHECK_REPLICAS);
                settle(nodes);
            }
            let victim = &mut nodes[at];
            victim.stop();
            wait_serving(victim.start());
            assert_eq!(victim.query(DIGEST), expected);
            until(|| victim.ask(CHECK_REPLICAS) == "{}");
            let count = |text| victim.log()[start..].matches(text).count();
            until(|| count("voting disabled") <= count("voting enabled"));
            let outcome =
                if 0 < count("damaged") + count("torn") { "repaired" } else { "no effect" };
            figures.add(&format!("{kind}, {outcome}"), began.elapsed());
            figures.add("flip, restart and check", began.elapsed());
        }
    }
}

#[test]
fn damage_on_all_nodes_is_reported_and_spares_other_rows() {
    for count in [1, 3] {
        let nodes = &mut insecure(count, "").nodes;
        let check = format!("check --url {}", nodes[0].url());
        load(&nodes[0], 3000);
        nodes[0].run(&check).exits(0).assert_has("problems=0");
        for node in nodes.iter_mut() {
            node.stop();
            flip(&largest(&node.data, "shards/*/data/*.sst"), |size| size / 2);
        }
        // A store that has met the damage in a compaction serves its other rows only after a restart.
        until(|| {
            nodes.iter_mut().for_each(|node| _ = node.stop());
            nodes.iter_mut().for_each(|node| _ = node.start());
            until(|| nodes[0].ask("select 1") == "1" || nodes[0].exit_status().is_some());
            nodes[0].ask("update t set n = 0 where id = 1") == "UPDATE 1"
                && nodes[0].ask("select sum(n) from t where id <= 3") == "5"
        });
        nodes[0].run(&check).exits(3).assert_has("is damaged");
        until(|| nodes[0].ask(DIGEST).contains("XX001"));
    }
}

/// `SCALE` is the number of rows of 1 kB, in thousands. `TARGET` names a bucket instead of a folder.
#[test]
fn backups_under_load_restore_their_snapshot() {
    let source = insecure(1, "sharding.initial_shard_count = 2");
    let old = &source.nodes[0];
    let new = &insecure(3, "sharding.initial_shard_count = 5").nodes;
    let bucket = env::var("TARGET").ok();
    let mut figures = Figures::default();
    let target = bucket.as_deref().unwrap_or("n1/system/backups");
    let run = |verb, node: &Node| old.run(&format!("{verb} {target} --url {}", node.url()));
    load(old, scale(5) * 1000);
    old.query("create table heap (id serial); insert into heap default values; create role reader");
    old.query("create database other");

    let write =
        r"insert into written values (:number) \; update t set n = n + 1 where id = :number";
    let writers = Writers::with_statement(&source.nodes, write);
    println!("{}", figures.time("full", || run("backup full", old)).exits(0));
    let change = "begin isolation level read committed; update t set n = -n where id % 25 = 0;
                  delete from t where id % 100 = 1; commit";
    until(|| !old.ask(change).contains("ERROR"));
    let line = figures.time("incremental", || run("backup incremental", old)).exits(0);
    println!("{line}");
    writers.check(&source.nodes);

    let snapshot = line.split_whitespace().find_map(|word| word.strip_prefix("snapshot=")).unwrap();
    let sums =
        format!("{DIGEST}; select count(*), sum(id) from written; select * from heap order by 1");
    let expected = old.query(&format!("begin; set transaction snapshot '{snapshot}'; {sums}"));
    if bucket.is_none() {
        for (kind, name) in [("full", "00000001.rows"), ("incremental", "manifest")] {
            let path = largest(&old.directory, &format!("{target}/{kind}/*/{name}"));
            let content = fs::read(&path).unwrap();
            flip(&path, |size| fastrand::usize(..size));
            run("restore", &new[1]).exits(1).assert_has(&format!("{name} is damaged"));
            fs::write(path, content).unwrap();
        }
    }
    figures.time("verify", || old.run(&format!("verify {target}"))).exits(0);
    figures.time("restore", || run("restore", &new[1])).exits(0);
    assert_eq!(format!("BEGIN\nSET\n{}", new[2].query(&sums)), expected);
    run("restore", &new[0]).exits(1).assert_has("new cluster");
    new[0].query("insert into heap default values");
    assert_eq!(new[0].query("select count(distinct id) from heap"), "2");
    new[0].session("other").query("drop role reader; create table later (id int)");
    let check = format!("check --url {}", new[0].url());
    figures.time("check", || new[0].run(&check)).exits(0).assert_has("tables=4 problems=0");
}

/// Returns an expression of `g` for 1 kB that LZ4 cannot compress.
fn noise() -> String {
    let parts = (0..16).map(|part| format!("sha512((g * 16 + {part})::text::bytea)"));
    parts.collect::<Vec<_>>().join(" || ")
}

fn load(node: &Node, rows: usize) {
    node.query(&format!(
        "create table t (id int primary key, n bigint, v bytea); create index on t (n);
         insert into t select g, g, {} from generate_series(1, {rows}) g",
        noise()
    ));
}

/// Returns the index of the first data shard's leader, from the status of the first node.
fn leader(nodes: &[Node]) -> Option<usize> {
    let status = nodes[0].status()?;
    let leader = items(&status["nodes"])
        .iter()
        .find(|member| member["id"] == status["shards"][1]["leader"])?;
    nodes.iter().position(|node| leader["peer_addr"] == node.peer)
}

/// Waits until all nodes serve and no alarm is open. Returns the index of the leader.
#[track_caller]
fn settle(nodes: &[Node]) -> usize {
    nodes.iter().for_each(wait_serving);
    let mut found = None;
    let mut printed = Instant::now();
    until(|| {
        let Some(status) = nodes[0].status() else { return false };
        if 60 <= printed.elapsed().as_secs() {
            println!("not settled: {status}");
            printed = Instant::now();
        }
        found = if items(&status["alarms"]).is_empty() { leader(nodes) } else { None };
        found.is_some()
    });
    found.unwrap()
}

/// Flips a bit of a file. `choose` gets the size without trailing zeros, and returns the offset.
fn flip(path: &Path, choose: impl FnOnce(usize) -> usize) {
    let content = fs::read(path).unwrap();
    let at = choose(content.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    let bit = fastrand::u8(..8);
    println!("flips bit {bit} at {at} of {}", path.display());
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[content[at] ^ (1 << bit)], at as u64).unwrap();
}

/// Durations by name. They are printed at the end of the test.
#[derive(Default)]
struct Figures(BTreeMap<String, Vec<Duration>>);

impl Figures {
    fn add(&mut self, name: &str, time: Duration) {
        self.0.entry(name.to_owned()).or_default().push(time);
    }

    fn time<T>(&mut self, name: &str, action: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = action();
        self.add(name, began.elapsed());
        result
    }
}

impl Drop for Figures {
    fn drop(&mut self) {
        for (name, times) in &mut self.0 {
            times.sort();
            let count = times.len();
            let median = (times[(count - 1) / 2] + times[count / 2]) / 2;
            println!("{name}: median {median:.3?}, worst {:.3?} of {count}", times[count - 1]);
        }
    }
}
