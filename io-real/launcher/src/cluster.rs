//! A cluster: its directory, its ports, and the first start of its nodes.

use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::{array, env, fs, io, process, thread};

use crate::{Node, Security, Signal, until};

/// Nodes as child processes. All of them are killed when the cluster is dropped.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in the order of their ids.
    pub nodes: Vec<Node>,
    founders: usize,
    ports: Range<u32>,
    _reservation: TcpListener,
    /// The directory, if it is removed with the cluster.
    temporary: Option<PathBuf>,
}

impl Cluster {
    /// Prepares up to 20 nodes in a directory. Does not start them.
    ///
    /// # Errors
    ///
    /// Errors of files and ports.
    pub fn new(program: &Path, directory: &Path, count: usize) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let program = fs::canonicalize(program)?;
        let directory = fs::canonicalize(directory)?;
        let (_reservation, ports) = reserve_ports()?;
        let mut cluster =
            Self { nodes: Vec::new(), founders: count, ports, _reservation, temporary: None };
        for id in 1..=count {
            let addresses = array::from_fn(|_| cluster.free_address());
            cluster.nodes.push(Node::new(id, &program, &directory, addresses)?);
        }
        cluster.set_founders(count);
        Ok(cluster)
    }

    /// Prepares nodes for a test, in a directory that is removed with the cluster.
    pub fn temporary(program: impl AsRef<Path>, count: usize) -> Self {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let directory = env::temp_dir().join(format!("shardforge-{}-{number}", process::id()));
        let _ = fs::remove_dir_all(&directory);
        let cluster = Self::new(program.as_ref(), &directory, count);
        let mut cluster = cluster.unwrap_or_else(|error| panic!("{:?}: {error}", program.as_ref()));
        cluster.temporary = Some(directory);
        // Other files may have filled most of the disk.
        cluster.set_variable("SHARDFORGE_STORAGE_DISK_WARN_PERCENT", "98");
        cluster.set_variable("SHARDFORGE_STORAGE_DISK_FULL_PERCENT", "99");
        cluster
    }

    /// Returns a `host:port` that no other cluster gets.
    pub fn free_address(&mut self) -> String {
        // A listener as the test would stay open in a child process that another thread is just starting.
        let mut addresses = self.ports.by_ref().map(|port| format!("127.0.0.1:{port}"));
        addresses
            .find(|address| TcpStream::connect(address).is_err())
            .expect("a reserved port is free")
    }

    /// Sets an environment variable of all nodes.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        for node in &mut self.nodes {
            node.environment.push((name.to_owned(), value.to_owned()));
        }
    }

    /// Replaces the flags of all nodes: the first `count` create the cluster, and the others join them.
    pub fn set_founders(&mut self, count: usize) {
        self.founders = count;
        let peers: Vec<_> = self.nodes[..count].iter().map(|node| node.peer.clone()).collect();
        for node in &mut self.nodes {
            node.set_flags(&format!("--node-id {} --join {}", node.id, peers.join(",")));
        }
        if count == 1 {
            self.nodes[0].set_flags("--single-node");
        }
    }

    /// Starts the founders, creates the cluster, and waits until they are ready. Sets the password of all nodes.
    pub fn found(&mut self) {
        let founders = &mut self.nodes[..self.founders];
        for node in &mut *founders {
            node.start();
        }
        if let [first, _, ..] = founders {
            if first.security == Security::SharedCertificates {
                until(|| first.directory.join("certs/node-1.crt").exists());
            }
            first.operate("init --timeout 120s").exits(0);
        }
        founders.iter_mut().for_each(Node::wait_ready);
        let password = founders[0].generated_password();
        self.nodes.iter_mut().for_each(|node| node.password.clone_from(&password));
    }

    /// Returns the nodes as an array. Panics unless there are `N`.
    pub fn split<const N: usize>(&mut self) -> &mut [Node; N] {
        self.nodes.as_mut_slice().try_into().expect("the pattern has a name for each node")
    }

    /// Returns the SQL addresses of all nodes.
    pub fn addrs(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.sql.clone()).collect()
    }

    /// Kills all nodes with SIGKILL at nearly the same time.
    pub fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.signal(Signal::KILL));
        self.nodes.iter_mut().for_each(Node::kill);
    }

    /// Checks that no node has ended by itself.
    ///
    /// # Errors
    ///
    /// The id and exit status of a node that has ended, and the end of its log.
    pub fn check_alive(&mut self) -> io::Result<()> {
        for node in self.nodes.iter_mut().filter(|node| !node.is_leaving) {
            if let Some(status) = node.exit_status() {
                let problem = format!("n{} ended: {status}\n{}", node.id, node.log_tail());
                return Err(io::Error::other(problem));
            }
        }
        Ok(())
    }

    /// Prints the end of each log to stderr.
    pub fn print_logs(&self) {
        self.nodes.iter().for_each(|node| eprintln!("-- n{}\n{}", node.id, node.log_tail()));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            self.print_logs();
        }
        self.kill_all();
        if let Some(directory) = &self.temporary {
            let _ = fs::remove_dir_all(directory);
        }
    }
}

/// Reserves a block of 100 ports with a listener on the first one, and returns the others.
///
/// The blocks are below the ports that the system assigns. So a port stays free while its node is down.
fn reserve_ports() -> io::Result<(TcpListener, Range<u32>)> {
    const BLOCKS: u32 = 200;
    static TRIED: AtomicU32 = AtomicU32::new(0);
    for _ in 0..BLOCKS {
        let first = 10_000 + (process::id() + TRIED.fetch_add(1, Ordering::Relaxed)) % BLOCKS * 100;
        if let Ok(listener) = TcpListener::bind(format!("127.0.0.1:{first}")) {
            return Ok((listener, first + 1..first + 100));
        }
    }
    Err(io::Error::other("no block of ports is free on 127.0.0.1"))
}
