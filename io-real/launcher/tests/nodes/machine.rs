//! Tests of nodes with little memory and few file descriptors.

use std::io::Write;

use shardforge_launcher::{Node, Security, get, http, until};

use crate::session::{Ask, Session, connect};
use crate::support::{Text, files, insecure, prepared, wait_serving};

const HEADERS: &str = "Content-Type: application/json\r\nAuthorization: Basic cG9zdGdyZXM6\r\n";

fn metric(node: &Node, name: &str) -> usize {
    let text = get(&node.http, "/metrics");
    let value = text.lines().find_map(|line| line.strip_prefix(&format!("shardforge_{name} ")));
    value.expect(name).parse().unwrap()
}

/// Opens sessions until one is refused with this SQLSTATE.
fn fill(node: &Node, state: &str) -> Vec<Session> {
    let open = |_| {
        let opened = Session::open(&node.sql, "postgres");
        opened.inspect_err(|error| error.to_string().assert_has(state)).ok()
    };
    let sessions = Vec::from_iter((0..500).map_while(open));
    assert!(sessions.len() < 500, "no session was refused");
    sessions
}

#[test]
fn idle_clients_leave_the_stores_their_file_descriptors() {
    let settings = "sharding.initial_shard_count = 60\nraft.max_snapshot_interval_sec = 1";
    let mut cluster = prepared(1, Security::Insecure, settings);
    let [node] = cluster.split();
    node.wrapper = ["prlimit", "--nofile=256:1024"].map(str::to_owned).into();
    node.flags.extend(["--api-addr".to_owned(), node.api.clone()]);
    node.enable_metrics();
    wait_serving(node.start());
    node.log().assert_has("raise the hard limit (ulimit -Hn, LimitNOFILE) to 8192");
    assert_eq!(metric(node, "descriptors_limit"), 1_024);

    // Each further store takes descriptors from the clients.
    let before = fill(node, "53300").len();
    node.operate("shard split 1").exits(0);
    node.operate("shard split 2").exits(0);
    let mut sessions = fill(node, "53300");
    assert!(sessions.len() < before, "{before} sessions");

    // The API has its own share, and refuses a client if all of its connections run a call.
    let mut calls = Vec::new();
    until(|| {
        let body = r#"{"sql": "select pg_sleep(500)"}"#;
        let head = format!("POST /v1/query HTTP/1.1\r\nHost: {}\r\n{HEADERS}", node.api);
        let mut stream = connect(&node.api).unwrap();
        write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        calls.push(stream);
        let answer = http(&node.api, "POST /v1/query", HEADERS, r#"{"sql": "select 1"}"#);
        answer.is_ok_and(|answer| answer.contains("no file descriptor") && answer.contains("53300"))
    });
    drop(calls);

    // All stores are flushed while the clients are connected.
    sessions[0].query("create table t (id int primary key)");
    sessions[0].query("insert into t select generate_series(1, 2000)");
    until(|| 60 < files(&node.data, "shards/*/data/*.sst").len());
    until(|| 500 < metric(node, "descriptors_open"));
    assert_eq!(node.stop(), Some(0));
}

#[test]
fn a_node_that_is_short_of_memory_refuses_large_statements_and_recovers() {
    let cluster = insecure(1, "cluster.memory_size = '192MB'");
    let node = &cluster.nodes[0];
    node.log().assert_has("cluster.memory_size=192MB");
    let mut session = node.session("postgres");
    // This block needs about 250 MB, which is within the limit of one statement.
    let declarations = String::from_iter((0..1_900).map(|at| format!("v{at} int;")));
    let block =
        format!("do $$ declare {declarations} begin {} end $$", "v1899 := 1;".repeat(5_000));
    assert_eq!(session.ask(&block), "ERROR: 53200: out of memory for the statement");
    until(|| node.ask("select count(distinct n) from generate_series(1, 50000) n") == "50000");
}

#[test]
fn unread_replies_and_unfinished_messages_end_before_the_memory_does() {
    let unread = b"select x, x, x from repeat('x', 4000000) x\0".to_vec();
    for (body, declared_bytes) in [(&unread, unread.len()), (&vec![b' '; 12 << 20], 13 << 20)] {
        let cluster = insecure(1, "cluster.memory_size = '192MB'");
        let node = &cluster.nodes[0];
        let mut streams = Vec::new();
        until(|| {
            let mut stream = connect(&node.sql).unwrap();
            if Session::log_in(stream.try_clone().unwrap(), "postgres", "postgres").is_ok() {
                let length = u32::try_from(declared_bytes + 4).unwrap().to_be_bytes();
                // The node may end the connection meanwhile.
                let _ = stream.write_all(&[&b"Q"[..], &length, body].concat());
                streams.push(stream);
            }
            // The largest statements fail first, so some more connections can be needed.
            streams.len() == 60
        });
        until(|| node.ask("select 1") == "1");
    }
}

#[test]
fn prepared_statements_of_many_sessions_leave_memory_for_others() {
    let cluster = insecure(1, "cluster.memory_size = '192MB'");
    let node = &cluster.nodes[0];
    let text = "x".repeat(100_000);
    let mut sessions = [(); 8].map(|()| node.session("postgres"));
    for session in &mut sessions {
        // These statements are within the quota of a session.
        let mut answers =
            (0..500).map(|at| session.ask(&format!("prepare s{at} as select '{text}'")));
        answers
            .find(|answer| answer.starts_with("ERROR"))
            .iter()
            .for_each(|error| error.assert_has("53200"));
    }
    sessions[7].ask(&format!("prepare last as select '{text}{text}'")).assert_has("53200");
    assert_eq!(node.ask("select 1"), "1");
}

/// Returns the most memory that the process has had, with the pages of its program.
fn peak_mib(node: &Node) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid().unwrap())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    peak.trim().trim_end_matches(" kB").parse::<usize>().unwrap() >> 10
}

/// Opens a session of an ordinary role. The first call creates it.
fn stranger(node: &Node) -> Session {
    node.ask("create role mallory login");
    Session::log_in(connect(&node.sql).unwrap(), "mallory", "postgres").unwrap()
}

#[test]
fn a_role_that_keeps_all_it_can_leaves_memory_for_the_others() {
    let cluster = insecure(1, "cluster.memory_size = '256MB'");
    let node = &cluster.nodes[0];
    let text = "x".repeat(20_000);
    let mut sessions = [(); 200].map(|()| stranger(node));
    for session in &mut sessions {
        let mut answers =
            (0..4_000).map(|at| session.ask(&format!("prepare s{at} as select '{text}'")));
        answers.find(|answer| answer != "PREPARE").unwrap().assert_has("53200");
    }
    let mut honest = node.session("postgres");
    let large = "y".repeat(2_000_000);
    assert_eq!(honest.ask(&format!("prepare large as select length('{large}')")), "PREPARE");
    assert_eq!(honest.ask("select count(distinct n) from generate_series(1, 300000) n"), "300000");
    drop(sessions);
    until(|| stranger(node).ask(&format!("prepare again as select '{large}'")) == "PREPARE");
}

#[test]
fn statements_that_sleep_with_their_memory_end_in_a_shortage() {
    let cluster = insecure(1, "cluster.memory_size = '192MB'");
    let node = &cluster.nodes[0];
    let declarations = String::from_iter((0..40).map(|at| format!("v{at} text;")));
    let steps = String::from_iter((0..40).map(|at| format!("v{at} := repeat('x', 1000000);")));
    let block = format!(
        "do $$ declare {declarations} begin perform pg_sleep(0.01); {steps}
        perform pg_advisory_lock(1); perform pg_sleep(60); end $$"
    );
    let mut session = stranger(node);
    let sleeper = std::thread::spawn(move || session.ask(&block));
    until(|| node.ask("select count(*) from pg_locks where locktype = 'advisory'") == "1");
    // Other roles cause the shortage. Each of them keeps little.
    let text = "x".repeat(1_000_000);
    let keeper = |number: usize| {
        let name = format!("keeper{number}");
        node.query(&format!("create role {name} login"));
        let mut keeper = Session::log_in(connect(&node.sql).unwrap(), &name, "postgres").unwrap();
        keeper.ask(&format!("prepare kept as select '{text}'"));
        keeper
    };
    let mut keepers = Vec::new();
    until(|| {
        keepers.push(keeper(keepers.len()));
        sleeper.is_finished()
    });
    sleeper.join().unwrap().assert_has("53200");
    // The keepers go on until the monitor has seen a shortage.
    until(|| {
        keepers.push(keeper(keepers.len()));
        node.log().contains("short of memory: end sessions of the role")
    });
}

#[test]
fn a_text_whose_tokens_exceed_the_free_memory_is_refused() {
    let cluster = insecure(1, "cluster.memory_size = '192MB'");
    let node = &cluster.nodes[0];
    let list = format!("select 0 in ({}1)", "1,".repeat(1_000_000));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| node.ask(&list).assert_has("53200"));
        }
    });
    assert!(peak_mib(node) < 256, "{}", peak_mib(node));
    assert_eq!(node.ask(&format!("select length('{}')", "x".repeat(4_000_000))), "4000000");
}

#[test]
fn first_steps_unnamed_statements_and_past_messages_do_not_fill_a_node() {
    let message = |kind: &[u8], body: &[u8]| {
        [kind, &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
    };
    let sleeping = message(b"Q", b"select repeat('x', 5000000), pg_sleep(60)\0");
    let parse = format!("\0select '{}'\0\0\0", "x".repeat(2_000_000));
    let unnamed = [message(b"P", parse.as_bytes()), message(b"S", b"")].concat();
    let comment = message(b"Q", format!("select 1 /*{}*/\0", "x".repeat(4_000_000)).as_bytes());
    for request in [sleeping, unnamed, comment] {
        let cluster = insecure(1, "cluster.memory_size = '192MB'");
        let node = &cluster.nodes[0];
        let streams = [(); 150].map(|()| {
            let stream = connect(&node.sql).unwrap();
            Session::log_in(stream.try_clone().unwrap(), "postgres", "postgres").unwrap();
            stream
        });
        for mut stream in &streams {
            // The node may end the connection meanwhile.
            let _ = stream.write_all(&request);
            until(|| node.ask("select 1") == "1");
        }
        assert!(peak_mib(node) < 400, "{}", peak_mib(node));
    }
}

#[test]
fn an_idle_pool_keeps_only_the_texts_of_its_unnamed_statements() {
    let cluster = insecure(1, "cluster.memory_size = '256MB'");
    let node = &cluster.nodes[0];
    node.query("create table t (k int, v text)");
    let parse = format!("\0insert into t values {}(1, 'a')\0\0\0", "(1, 'abc'),".repeat(19_999));
    let run = [("B", "\0\0\0\0\0\0\0\0"), ("E", "\0\0\0\0\0"), ("S", "")];
    let mut pool = [(); 25].map(|()| node.session("postgres"));
    for session in &mut pool {
        assert_eq!(
            session.exchange(&[&[("P", &*parse)], &run[..]].concat()).unwrap(),
            "INSERT 0 20000"
        );
    }
    assert_eq!(pool[0].exchange(&run).unwrap(), "INSERT 0 20000");
    assert!(pool.iter_mut().all(|session| session.ask("select count(*) from t") == "520000"));
}
