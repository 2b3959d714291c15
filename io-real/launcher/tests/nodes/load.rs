//! Clients that write while a test changes the cluster. No acknowledged write may be lost.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use shardforge_launcher::{Finish, Node, until};

use crate::support::sleep_ms;

/// A psql on each node that inserts numbers into the table `written`. It connects again after an error.
pub(crate) struct Writers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    next: AtomicU64,
    is_stopped: AtomicBool,
    acknowledged: Mutex<Vec<(String, Instant)>>,
    /// The id of a node, and an error of its client.
    errors: Mutex<Vec<(usize, String)>>,
}

impl Writers {
    pub(crate) fn start(nodes: &[Node]) -> Self {
        Self::with_statement(nodes, "insert into written values (:number)")
    }

    pub(crate) fn with_statement(nodes: &[Node], statement: &'static str) -> Self {
        nodes[0].psql("create table written (id bigint primary key)");
        let shared = Arc::new(Shared::default());
        let spawn = |node: &Node| {
            let shared = Arc::clone(&shared);
            let id = node.id;
            let mut psql = node.psql_command("");
            psql.args(["-v", "ON_ERROR_STOP=1"]);
            thread::spawn(move || {
                while !shared.is_stopped.load(Relaxed) {
                    if let Err(error) = shared.write(&mut psql, statement) {
                        shared.errors.lock().unwrap().push((id, error.to_string()));
                        sleep_ms(300);
                    }
                }
            })
        };
        let writers = Self { threads: nodes.iter().map(spawn).collect(), shared };
        writers.wait_for(1);
        writers
    }

    fn count(&self) -> usize {
        self.shared.acknowledged.lock().unwrap().len()
    }

    /// Waits for further acknowledged writes.
    #[track_caller]
    pub(crate) fn wait_for(&self, writes: usize) {
        let before = self.count();
        until(|| before + writes <= self.count());
    }

    /// Stops the clients, and checks that the first answer of each of these nodes has all acknowledged rows.
    pub(crate) fn check(mut self, nodes: &[Node]) {
        self.shared.is_stopped.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
        let acknowledged = self.shared.acknowledged.lock().unwrap();
        for node in nodes {
            let mut stored = BTreeSet::new();
            until(|| {
                let answer = node.psql_with("", "table written");
                stored = answer.stdout.lines().map(str::to_owned).collect();
                answer.code == Some(0)
            });
            let lost: Vec<_> =
                acknowledged.iter().filter(|write| !stored.contains(&write.0)).collect();
            assert!(lost.is_empty(), "n{} lacks {lost:?}", node.id);
        }
        println!("{} acknowledged writes, none lost", acknowledged.len());
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
    }
}

impl Shared {
    /// Writes through one connection until it fails or the writers stop.
    fn write(&self, psql: &mut Command, statement: &str) -> io::Result<()> {
        let (output, pipe) = io::pipe()?;
        psql.stdin(Stdio::piped()).stdout(pipe.try_clone()?).stderr(pipe);
        let mut client = Background(psql.spawn()?);
        // The command holds the pipe open, which would hide the end of psql.
        psql.stdout(Stdio::null()).stderr(Stdio::null());
        let mut input = client.0.stdin.take().unwrap();
        let mut lines = BufReader::new(output).lines();
        while !self.is_stopped.load(Relaxed) {
            let number = self.next.fetch_add(1, Relaxed).to_string();
            writeln!(input, "\\set number {number}\n{statement};\n\\echo :number")?;
            let answer = lines.next().transpose()?.unwrap_or_default();
            if answer != number {
                return Err(io::Error::other(answer));
            }
            self.acknowledged.lock().unwrap().push((number, Instant::now()));
            sleep_ms(10);
        }
        Ok(())
    }
}

/// A process that is killed when it is dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// [`Writers`] on all nodes, and pgbench's TPC-B on one node during each [`Phase`].
pub(crate) struct Load(Writers);

impl Load {
    pub(crate) fn start(nodes: &[Node], scale: usize) -> Self {
        nodes[0]
            .tool("pgbench", &format!("-iq -s {scale}"))
            .arg(nodes[0].login())
            .finish()
            .exits(0);
        Self(Writers::start(nodes))
    }

    /// Starts pgbench on a node, and begins to count the errors of this node's clients.
    pub(crate) fn phase(&self, node: &Node, name: &str) -> Phase<'_> {
        let shared = &*self.0.shared;
        let output = node.directory.join("pgbench.log");
        shared.errors.lock().unwrap().clear();
        let file = File::create(&output).unwrap();
        let mut pgbench = node.tool("pgbench", "-n -c 4 -R 200 -T 3600 --verbose-errors");
        pgbench.env("PGOPTIONS", r"-c default_transaction_isolation=read\ committed");
        pgbench.arg(node.login()).stdout(file.try_clone().unwrap()).stderr(file);
        let pgbench = Background(pgbench.spawn().unwrap());
        Phase {
            shared,
            name: name.to_owned(),
            node: node.id,
            began: Instant::now(),
            pgbench,
            output,
        }
    }

    /// Stops the load, and checks the written rows, the balances and the replicas.
    pub(crate) fn check(self, node: &Node) {
        self.0.check(std::slice::from_ref(node));
        let sums = node.psql(
            "select sum(abalance) from pgbench_accounts union select sum(bbalance) from pgbench_branches
             union select sum(tbalance) from pgbench_tellers union select sum(delta) from pgbench_history",
        );
        assert_eq!(sums.split_whitespace().count(), 1, "{sums}");
        assert_eq!(node.psql("select shardforge_check_replicas()"), "{}");
    }
}

/// One change of the cluster under load.
#[must_use]
pub(crate) struct Phase<'a> {
    shared: &'a Shared,
    name: String,
    node: usize,
    began: Instant,
    pgbench: Background,
    output: PathBuf,
}

impl Phase<'_> {
    /// Ends a planned change, in which the clients must get no error.
    #[track_caller]
    pub(crate) fn end_without_errors(self) {
        assert_eq!(self.end(), [""; 0]);
    }

    /// Prints the longest pause between two writes, and returns the errors of the clients.
    pub(crate) fn end(self) -> Vec<String> {
        drop(self.pgbench);
        let output = fs::read_to_string(self.output).unwrap().to_lowercase();
        let mut errors: Vec<_> =
            output.lines().filter(|line| line.contains("error")).map(str::to_owned).collect();
        let of_writers = self.shared.errors.lock().unwrap();
        errors.extend(
            of_writers.iter().filter(|error| error.0 == self.node).map(|error| error.1.clone()),
        );
        let mut times = vec![self.began];
        times.extend(
            self.shared.acknowledged.lock().unwrap().iter().map(|write| write.1.max(self.began)),
        );
        times.push(Instant::now());
        let pause = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        let name = self.name;
        let took = self.began.elapsed();
        let count = errors.len();
        println!("{name}: {took:.1?}, {count} client errors, longest pause {pause:.2?}");
        errors
    }
}
