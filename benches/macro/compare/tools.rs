//! Runs pgbench and sysbench and parses their output.

use std::io::Read;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::target::Target;

/// How much longer than requested a tool may run.
const OVERTIME: Duration = Duration::from_secs(60);
/// Timeout for creating the tables.
const PREPARING: Duration = Duration::from_secs(900);

/// A workload.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Cell {
    /// The standard transaction of pgbench, or only its SELECT.
    Pgbench {
        /// The query protocol: `simple` or `prepared`.
        protocol: String,
        /// The number of simultaneous clients.
        clients: u32,
        /// Whether only the SELECT runs (`-S`).
        select: bool,
    },
    /// A sysbench script.
    Sysbench {
        /// The name of the script without `oltp_`.
        script: String,
        /// The number of simultaneous clients.
        threads: u32,
    },
}

impl Cell {
    /// Returns the name in the report.
    pub fn name(&self) -> String {
        match self {
            Self::Pgbench { protocol, clients, select } => {
                let what = if *select { "select" } else { "tpcb" };
                format!("{what}_{protocol}_c{clients}")
            }
            Self::Sysbench { script, threads } => format!("sb_{script}_t{threads}"),
        }
    }
}

/// Sizes of the tables and the duration of a measurement.
#[derive(Clone, Debug)]
pub struct Sizes {
    /// The duration of a measurement in seconds.
    pub secs: u64,
    /// The scale factor of pgbench.
    pub scale: u32,
    /// The number of sysbench's tables.
    pub tables: u32,
    /// The number of rows in each of them.
    pub rows: u32,
    /// pgbench's `--max-tries`.
    pub tries_max: u32,
}

/// The result of a measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measured {
    /// Transactions per second. 0 if the tool failed.
    pub tps: f64,
    /// The number of transactions.
    pub transactions: f64,
    /// The average latency.
    pub latency_ms: Option<f64>,
    /// Transactions that pgbench gave up, or that sysbench retried.
    pub failed: u64,
    /// The first line of the output that contains an error.
    pub error: Option<String>,
}

struct Ran {
    good: bool,
    out: String,
    err: String,
    took: Duration,
}

fn collect(mut from: impl Read + Send + 'static) -> thread::JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        // After an error, use the part that was read.
        let _ = from.read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

fn run(mut command: Command, target: &Target, isolation: &str, limit: Duration) -> Ran {
    command.env("PGPASSWORD", &target.password).env("PGSSLMODE", "disable");
    command.env("PGCONNECT_TIMEOUT", "10");
    let isolation = isolation.replace(' ', "\\ ");
    command.env("PGOPTIONS", format!("-c default_transaction_isolation={isolation}"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let began = Instant::now();
    let failed = |err: String| Ran { good: false, out: String::new(), err, took: began.elapsed() };
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => return failed(format!("{:?}: {error}", command.get_program())),
    };
    let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
        return failed("no pipes".to_owned());
    };
    let out = collect(out);
    let err = collect(err);
    let good = loop {
        match child.try_wait() {
            Ok(Some(status)) => break status.success(),
            Ok(None) if began.elapsed() < limit => thread::sleep(Duration::from_millis(20)),
            Ok(None) | Err(_) => {
                // The process may have ended in the meantime.
                let _ = child.kill();
                let _ = child.wait();
                break false;
            }
        }
    };
    let took = began.elapsed();
    let text = |reader: thread::JoinHandle<String>| reader.join().unwrap_or_default();
    Ran { good, out: text(out), err: text(err), took }
}

fn pgbench(target: &Target) -> Command {
    let mut command = Command::new("pgbench");
    command.args(["-h", &target.host, "-p", &target.port.to_string(), "-U", &target.user]);
    command
}

fn sysbench(target: &Target, script: &str, sizes: &Sizes) -> Command {
    let mut command = Command::new("sysbench");
    command.arg(format!("oltp_{script}")).arg("--db-driver=pgsql").args([
        format!("--pgsql-host={}", target.host),
        format!("--pgsql-port={}", target.port),
        format!("--pgsql-user={}", target.user),
        format!("--pgsql-password={}", target.password),
        format!("--pgsql-db={}", target.database),
        format!("--tables={}", sizes.tables),
        format!("--table-size={}", sizes.rows),
        "--report-interval=0".to_owned(),
    ]);
    command
}

/// Creates pgbench's tables. Returns the time in seconds.
///
/// # Errors
///
/// The output of the tool.
pub fn prepare_pgbench(target: &Target, sizes: &Sizes, isolation: &str) -> Result<f64, String> {
    let mut command = pgbench(target);
    command.args(["-i", "-q", "-s", &sizes.scale.to_string(), &target.database]);
    let ran = run(command, target, isolation, PREPARING);
    if ran.good { Ok(ran.took.as_secs_f64()) } else { Err(ran.err) }
}

/// Creates sysbench's tables. Returns the time in seconds.
///
/// # Errors
///
/// The output of the tool.
pub fn prepare_sysbench(target: &Target, sizes: &Sizes, isolation: &str) -> Result<f64, String> {
    let script = "read_write";
    let mut cleaning = sysbench(target, script, sizes);
    cleaning.arg("cleanup");
    // Fails if there are no tables yet, so ignore the result.
    run(cleaning, target, isolation, PREPARING);
    let mut command = sysbench(target, script, sizes);
    command.arg("prepare");
    let ran = run(command, target, isolation, PREPARING);
    if ran.good { Ok(ran.took.as_secs_f64()) } else { Err(ran.out + &ran.err) }
}

/// Runs one measurement.
pub fn measure(cell: &Cell, target: &Target, sizes: &Sizes, isolation: &str) -> Measured {
    let limit = Duration::from_secs(sizes.secs) + OVERTIME;
    match cell {
        Cell::Pgbench { protocol, clients, select } => {
            let mut command = pgbench(target);
            command.args(["-n", "-M", protocol, "-c", &clients.to_string()]);
            command.args(["-j", &clients.min(&2).to_string(), "-T", &sizes.secs.to_string()]);
            command.args(["--max-tries", &sizes.tries_max.to_string()]);
            if *select {
                command.arg("-S");
            }
            command.arg(&target.database);
            let ran = run(command, target, isolation, limit);
            read_pgbench(&ran.out, &ran.err)
        }
        Cell::Sysbench { script, threads } => {
            let mut command = sysbench(target, script, sizes);
            command.args([format!("--threads={threads}"), format!("--time={}", sizes.secs)]);
            command.args(["--rand-type=uniform", "run"]);
            let ran = run(command, target, isolation, limit);
            read_sysbench(&ran.out, &ran.err)
        }
    }
}

/// Returns the number after a label.
fn number(text: &str, label: &str) -> Option<f64> {
    let at = text.find(label)? + label.len();
    let digits: String =
        text[at..].trim_start().chars().take_while(|c| c.is_ascii_digit() || *c == '.').collect();
    digits.parse().ok()
}

fn first_error(text: &str, marks: &[&str]) -> Option<String> {
    let line = text.lines().find(|line| marks.iter().any(|mark| line.contains(mark)))?;
    Some(line.to_owned())
}

fn read_pgbench(out: &str, err: &str) -> Measured {
    let marks = ["ERROR", "FATAL", "error", "aborted"];
    Measured {
        tps: number(out, "tps = ").unwrap_or(0.0),
        transactions: number(out, "transactions actually processed: ").unwrap_or(0.0),
        latency_ms: number(out, "latency average = "),
        failed: number(out, "failed transactions: ").unwrap_or(0.0) as u64,
        error: first_error(err, &marks),
    }
}

fn read_sysbench(out: &str, err: &str) -> Measured {
    let line = out.lines().find(|line| line.trim_start().starts_with("transactions:"));
    let line = line.unwrap_or_default();
    Measured {
        tps: number(line, "(").unwrap_or(0.0),
        transactions: number(line, "transactions:").unwrap_or(0.0),
        latency_ms: number(out, "avg:"),
        failed: number(out, "ignored errors:").unwrap_or(0.0) as u64,
        error: first_error(out, &["FATAL"]).or_else(|| first_error(err, &["FATAL"])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_the_tools_is_parsed() {
        let pgbench = "number of transactions actually processed: 1234\n\
            number of failed transactions: 5 (0.4%)\nlatency average = 3.250 ms\n\
            initial connection time = 3 ms\ntps = 307.692308 (without initial connection time)\n";
        let read = read_pgbench(pgbench, "pgbench: error: client 3 aborted\n");
        assert_eq!((read.tps, read.transactions, read.failed), (307.692_308, 1_234.0, 5));
        assert_eq!(read.latency_ms, Some(3.25));
        assert!(read.error.is_some());
        let sysbench = "    transactions:        4521   (903.12 per sec.)\n\
            queries: 4521 (903.12 per sec.)\n    ignored errors:   7   (1.4 per sec.)\n\
            Latency (ms):\n   min: 0.1\n   avg:   17.70\n";
        let read = read_sysbench(sysbench, "");
        assert_eq!((read.tps, read.transactions, read.failed), (903.12, 4_521.0, 7));
        assert_eq!((read.latency_ms, read.error), (Some(17.7), None));
    }
}
