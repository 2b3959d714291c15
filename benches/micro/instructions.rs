//! Counts the instructions that the core needs for an operation, and compares them with `instructions.txt`.
//!
//! `scripts/instructions.sh [CASE...]` builds and runs this program. It starts itself under Callgrind once for each
//! case. Time is simulated and the seeds are fixed, so the counts do not depend on the load of the machine.

mod operations;
mod server;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{env, fs};

use shardforge_benches::tpch::{queries, tables};
use shardforge_core::sql::protocol::ClientRequest;

use operations::{Operation, ROWS};
use server::Server;

// The server's allocator, so that an allocation costs the same here.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A count may exceed the recorded one by this factor.
const RATIO_MAX: f64 = 1.02;
const TPCH_SCALE: f64 = 0.005;

struct Case {
    name: &'static str,
    nodes: u32,
    shards: u32,
    /// The operation runs this often to fill the caches, and then this often while it is counted.
    runs: u32,
    prepare: fn(&mut Server) -> Operation,
}

const CASES: [Case; 12] = [
    Case { name: "select", nodes: 1, shards: 1, runs: 1_000, prepare: operations::select },
    Case { name: "tpcb", nodes: 1, shards: 1, runs: 1_000, prepare: operations::tpcb },
    Case { name: "tpcb-16-shards", nodes: 1, shards: 16, runs: 500, prepare: operations::tpcb },
    Case { name: "look-up", nodes: 1, shards: 1, runs: 200, prepare: look_up },
    Case { name: "look-up-16-shards", nodes: 1, shards: 16, runs: 200, prepare: look_up },
    Case { name: "range", nodes: 1, shards: 1, runs: 200, prepare: range },
    Case { name: "range-16-shards", nodes: 1, shards: 16, runs: 200, prepare: range },
    Case { name: "insert-two-indexes", nodes: 1, shards: 1, runs: 1_000, prepare: insert },
    Case { name: "commit-two-shards", nodes: 1, shards: 2, runs: 500, prepare: update_two_shards },
    Case { name: "commit-three-nodes", nodes: 3, shards: 1, runs: 1_000, prepare: update },
    Case { name: "tpch-q1", nodes: 1, shards: 1, runs: 2, prepare: |server| tpch(server, "q1") },
    Case { name: "tpch-q3", nodes: 1, shards: 1, runs: 2, prepare: |server| tpch(server, "q3") },
];

/// Prepares a SELECT of one row through a secondary index.
fn look_up(server: &mut Server) -> Operation {
    server.query("CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE, v int)");
    server.query(&format!("INSERT INTO t SELECT i, i, 0 FROM generate_series(0, {ROWS} - 1) i"));
    server.prepare("s", "SELECT v FROM t WHERE code = $1");
    Box::new(|server, run| _ = server.execute("s", &[run * 7 % ROWS]))
}

/// Prepares a SELECT of 100 rows with consecutive keys.
fn range(server: &mut Server) -> Operation {
    operations::fill(server);
    server.prepare("s", "SELECT v FROM t WHERE id BETWEEN $1 AND $2");
    Box::new(|server, run| {
        let first = run * 7 % (ROWS - 100);
        server.execute("s", &[first, first + 99]);
    })
}

fn insert(server: &mut Server) -> Operation {
    server.query("CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE, owner int, note text)");
    server.query("CREATE INDEX ON t (owner)");
    server.prepare("i", "INSERT INTO t VALUES ($1, $2, $3, 'a note of some length')");
    Box::new(|server, run| _ = server.execute("i", &[run, run * 7_919 % 10_007, run % 50]))
}

fn update(server: &mut Server) -> Operation {
    operations::fill(server);
    server.prepare("u", "UPDATE t SET v = v + 1 WHERE id = $1");
    Box::new(|server, run| _ = server.execute("u", &[run * 7 % ROWS]))
}

/// Prepares an UPDATE of two rows that belong to different shards.
fn update_two_shards(server: &mut Server) -> Operation {
    operations::fill(server);
    server.prepare("u", "UPDATE t SET v = v + 1 WHERE id IN ($1, $2)");
    let mut rows = BTreeMap::<_, Vec<u32>>::new();
    for id in 0..100 {
        server.execute("u", &[id, id]);
        rows.entry(server.last_written).or_default().push(id);
    }
    let mut shards: Vec<_> = rows.into_values().collect();
    shards.sort_by_key(|rows| std::cmp::Reverse(rows.len()));
    let pairs: Vec<_> = shards[0].iter().zip(&shards[1]).map(|(a, b)| [*a, *b]).collect();
    assert!(20 < pairs.len(), "the rows are not spread over two shards");
    Box::new(move |server, run| _ = server.execute("u", &pairs[run as usize % pairs.len()]))
}

fn tpch(server: &mut Server, name: &str) -> Operation {
    let directory = tables::generate(&output().join("tpch"), TPCH_SCALE).expect("TPC-H's rows");
    let is_read = |table: &&tables::Table| ["customer", "orders", "lineitem"].contains(&table.name);
    for table in tables::TABLES.iter().filter(is_read) {
        server.query(&table.definition());
        let copy = ClientRequest::Query(format!("COPY {} FROM STDIN (DELIMITER '|')", table.name));
        let rows = fs::read(table.file(&directory)).expect("TPC-H's rows");
        server.send(vec![copy, ClientRequest::CopyData(rows.into()), ClientRequest::CopyDone]);
    }
    server.query("ANALYZE");
    server.wait(Duration::from_secs(1));
    let query = queries::all(TPCH_SCALE).into_iter().find(|query| query.name == name);
    let sql = query.expect("TPC-H has this query").sql;
    Box::new(move |server, _| _ = server.query(&sql))
}

impl Case {
    /// Runs the operation in this process.
    fn run(&self) {
        let mut server = Server::start(self.nodes, self.shards);
        let mut operation = (self.prepare)(&mut server);
        for run in 0..2 * self.runs {
            server.is_counting = self.runs <= run;
            operation(&mut server, run);
        }
    }

    /// Returns the instructions of one operation. Callgrind's profile stays in [`output`].
    fn count(&self) -> u64 {
        let profile = output().join(format!("{}.callgrind", self.name));
        let status = Command::new("valgrind")
            .args(["--quiet", "--tool=callgrind", "--toggle-collect=*::server::counted"])
            .arg(format!("--callgrind-out-file={}", profile.display()))
            .arg(env::current_exe().expect("the program has a path"))
            .args(["--run", self.name])
            // Otherwise the allocator returns pages and trims its caches at times that depend on the clock.
            .env("MALLOC_CONF", "dirty_decay_ms:-1,muzzy_decay_ms:-1,tcache_gc_incr_bytes:1099511627776")
            .status()
            .expect("valgrind runs (scripts/setup.sh installs it)");
        assert!(status.success(), "{} has failed", self.name);
        let text = fs::read_to_string(profile).expect("Callgrind writes a profile");
        let total = text.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
        let total: u64 = total.filter(|total| 0 < *total).expect("Callgrind has counted");
        total / u64::from(self.runs)
    }
}

/// Returns the directory for profiles and data files.
fn output() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("instructions")
}

/// Reads lines of the form `architecture case count`.
fn recorded(file: &Path) -> BTreeMap<String, u64> {
    let text = fs::read_to_string(file).expect("the file of counts exists");
    let entry = |line: &str| {
        let (key, count) = line.rsplit_once(' ').expect("a line ends with a count");
        (key.to_owned(), count.parse().expect("a line ends with a count"))
    };
    text.lines().map(entry).collect()
}

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).filter(|word| word != "--bench").collect();
    let named = |name: &String| CASES.iter().find(|case| case.name == name).expect("a case's name");
    let cases: Vec<&Case> = match arguments.as_slice() {
        [] => CASES.iter().collect(),
        [flag, name] if flag == "--run" => {
            named(name).run();
            return ExitCode::SUCCESS;
        }
        names => names.iter().map(named).collect(),
    };
    fs::create_dir_all(output()).expect("the directory for profiles can be created");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("micro/instructions.txt");
    let mut counts = recorded(&file);
    let mut is_worse = false;
    println!("{:<20} {:>12} {:>12} {:>7}", "case", "instructions", "recorded", "ratio");
    for case in cases {
        let count = case.count();
        let old = counts.insert(format!("{} {}", env::consts::ARCH, case.name), count).unwrap_or(0);
        let ratio = count as f64 / old as f64;
        is_worse |= RATIO_MAX < ratio;
        println!("{:<20} {count:>12} {old:>12} {ratio:>7.3}", case.name);
    }
    if env::var_os("UPDATE").is_some() {
        let lines: Vec<_> = counts.iter().map(|(key, count)| format!("{key} {count}\n")).collect();
        fs::write(file, lines.concat()).expect("the file of counts can be written");
    } else if is_worse {
        eprintln!(
            "A count is over 2 % above the recorded one, or has no record for this architecture. The profiles are \
             in {}. If the cost is intended, run this with UPDATE=1 and give the reason in the commit message.",
            output().display()
        );
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
