//! Tests that no cell waits for a disk. strace records each call on a file with its thread, and delays the reads.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use shardforge_launcher::{Node, Security, until};

use crate::session::Ask;
use crate::support::{prepared, wait_serving};

const SETTINGS: &str = "storage.block_cache_size = '1MB'\nstorage.write_buffer_size = '1MB'
    sql.query_memory_size = '1MB'\nsql.cells = 2\nsql.direct_connections = 1
    security.audit_enabled = true\nmonitoring.slow_statement_ms = 0";

/// No block is in the page cache, and a read of the disk takes 2 ms. With `-D` the node keeps the id of the process.
const STRACE: &str =
    "strace -D -f --seccomp-bpf -qq -Y -y -s0 -e signal=none -e trace=%file,%desc,sync
    -e inject=preadv2:error=EAGAIN -e inject=pread64:delay_enter=2000";

const TABLE: &str = "create table events (id int primary key, account int, body text);
    insert into events select n, n % 400, (select string_agg(md5(n || '.' || k), '') from generate_series(1, 12) k)
        from generate_series(1, 8000) n;
    create index on events (account); analyze events";

/// Statements and their answers.
const WORKLOAD: [(&str, &str); 7] = [
    ("select account from events where id = 4001", "1"),
    ("select count(distinct body) from events", "8000"),
    ("select id from events order by id desc limit 1", "8000"),
    ("update events set account = -1 where id in (17, 3017, 6017)", "UPDATE 3"),
    ("create table copied as select * from events where id <= 3000", ""),
    ("create index on copied (account)", "CREATE INDEX"),
    ("drop table copied", "DROP TABLE"),
];

/// A thread, and texts in one of its calls. They prove that the workload has used each kind of file.
const EXPECTED: [(&str, &str, &str); 14] = [
    ("cell-0", "preadv2(", ".sst"),
    ("reader", "pread64(", ".sst"),
    ("log-sync", "fdatasync(", "segment-"),
    // strace may report a thread of RocksDB under the name of the thread that has started it.
    ("", "fdatasync(", ".sst"),
    ("stores", "link", ".sst"),
    ("stores", "rename", "dropped"),
    ("stores", "write(", "incoming-"),
    ("query", "pwrite64(", "query_"),
    ("audit", "pwrite64(", "audit.jsonl"),
    ("logs", "write(", "queries.log"),
    ("stderr", "write(", ".log"),
    ("space", "statfs(", ""),
    ("tokio", "open", "restore-superuser"),
    ("tokio", "open", "/etc/hosts"),
];

/// One line of strace, such as `71<reader> pread64(9</a/1.sst>, ""..., 4096, 0) = 4096`.
#[derive(Debug)]
struct Call {
    thread_id: u32,
    thread: String,
    text: String,
}

impl Call {
    fn parse(line: &str) -> Option<Self> {
        let (id, rest) = line.split_once('<')?;
        let (thread, text) = rest.split_once("> ")?;
        Some(Self { thread_id: id.parse().ok()?, thread: thread.into(), text: text.trim().into() })
    }

    /// Whether the call names a file, by a path or by a descriptor, and may wait for its disk.
    fn may_wait(&self) -> bool {
        let has = |part| self.text.contains(part);
        let is_on_file =
            has("</") || has("\"/") || has("AT_FDCWD") || self.text.starts_with("sync(");
        // Only the last close of a removed file frees its blocks.
        let is_free = self.text.starts_with("close(") && !has("deleted");
        // A call that is interrupted by another thread's has its flags on a later line.
        let is_cached =
            self.text.starts_with("preadv2(") && (has("RWF_NOWAIT") || has("unfinished"));
        let is_waiting_read = self.text.starts_with("<... preadv2") && !has("RWF_NOWAIT");
        is_waiting_read || is_on_file && !(is_free || is_cached || has("/proc/") || has("/sys/"))
    }
}

/// The file has a folder of its own, because the node watches the folder of its configuration.
fn trace_file(node: &Node) -> PathBuf {
    node.directory.join(format!("calls/n{}", node.id))
}

fn start_traced(node: &mut Node) {
    fs::create_dir_all(node.directory.join("calls")).unwrap();
    node.wrapper = STRACE.split_whitespace().map(str::to_owned).collect();
    node.wrapper.push(format!("--output={}", trace_file(node).display()));
    node.start().wait_ready();
    wait_serving(node);
}

/// Returns the calls since the start of the session cell. The storage cell opens the files before that, and has no other work yet.
fn calls(node: &Node) -> Vec<Call> {
    let text = fs::read_to_string(trace_file(node)).unwrap();
    let complete = text.rsplit_once('\n').map_or("", |(lines, _)| lines);
    complete.lines().filter_map(Call::parse).skip_while(|call| call.thread != "cell-1").collect()
}

/// Returns the largest number of readers that have waited at the same time.
fn concurrent_reads(calls: &[Call]) -> usize {
    let mut waiting = BTreeSet::new();
    let count = |call: &Call| {
        match call.text.starts_with("pread64(") && call.text.contains("unfinished") {
            true => waiting.insert(call.thread_id),
            false => waiting.remove(&call.thread_id),
        };
        waiting.len()
    };
    calls.iter().filter(|call| call.thread == "reader").map(count).max().unwrap_or(0)
}

/// Returns the size of the largest read of a table file for a statement.
fn largest_read(calls: &[Call]) -> usize {
    let reads = calls.iter().filter(|call| matches!(&*call.thread, "reader" | "query"));
    let bytes =
        |call: &Call| call.text.rsplit_once("= ")?.1.split_once(" (DELAYED)")?.0.parse().ok();
    reads.filter_map(bytes).max().unwrap_or(0)
}

#[test]
fn no_cell_waits_for_a_file() {
    // Load a table. After a clean stop it is only in table files.
    let mut cluster = prepared(2, Security::Insecure, SETTINGS);
    for node in &mut cluster.nodes {
        node.peer = node.peer.replace("127.0.0.1", "localhost");
    }
    cluster.set_founders(1);
    cluster.found();
    let [one, two] = cluster.split();
    one.query(TABLE);
    assert_eq!(one.stop(), Some(0));
    start_traced(one);

    // The rows of one page are read at the same time, and a scan reads many blocks with one call.
    let mut sessions = [one.session("postgres"), one.session("postgres")];
    let mut accounts = 100..400;
    until(|| {
        let account = accounts.next().expect("the rows of a page are read one after the other");
        let page = format!("select max(length(body)) from events where account = {account}");
        assert_eq!(sessions[0].ask(&page), "384");
        8 <= concurrent_reads(&calls(one))
    });
    assert_eq!(sessions[0].ask("select sum(length(body)) from events"), "3072000");
    assert!(128 << 10 <= largest_read(&calls(one)), "the scan has not read ahead");

    // Both cells run the workload. Then the shard splits, and a new node gets snapshots.
    for session in &mut sessions {
        for (sql, expected) in WORKLOAD {
            assert_eq!(session.ask(sql), expected, "{sql}");
        }
    }
    one.operate("shard split 1").exits(0);
    start_traced(two);
    assert_eq!(two.ask("select count(*) from events where account = -1"), "3");

    // Wait for the work in the background, and check all calls of the cells.
    let mut missing = Vec::from(EXPECTED);
    until(|| {
        let all = Vec::from_iter(calls(one).into_iter().chain(calls(two)));
        let waits = all.iter().filter(|call| call.thread.starts_with("cell-") && call.may_wait());
        let waits = Vec::from_iter(waits.take(10));
        assert!(waits.is_empty(), "a cell has used a file: {waits:#?}");
        missing.retain(|(thread, name, file)| {
            let mut of_thread = all.iter().filter(|call| call.thread.starts_with(thread));
            !of_thread.any(|call| call.text.starts_with(name) && call.text.contains(file))
        });
        println!("calls that are still expected: {missing:?}");
        missing.is_empty()
    });
}
