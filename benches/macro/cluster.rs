//! A cluster of real nodes as child processes.
//!
//! All processes end with the [`Cluster`]. They are signalled only by their process id.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

/// Timeout for a node to accept connections.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// A node and its files.
#[derive(Debug)]
pub struct Node {
    /// The node's id, from 1.
    pub id: usize,
    /// The address for SQL clients.
    pub sql: String,
    /// The address for other nodes.
    pub peer: String,
    /// The data directory.
    pub data: PathBuf,
    /// The network namespace in which it runs.
    pub namespace: Option<String>,
    /// Whether it is being removed, so that it ends by itself.
    pub is_leaving: bool,
    log: PathBuf,
    child: Option<Child>,
    /// Environment variables of this node, for example for the preload shim.
    pub environment: Vec<(String, String)>,
}

/// A cluster of child processes.
#[derive(Debug)]
pub struct Cluster {
    program: PathBuf,
    directory: PathBuf,
    /// The nodes, in the order of their ids.
    pub nodes: Vec<Node>,
    /// The number of the first nodes that `init` gets. The others join.
    pub founders: usize,
    /// Environment variables of all nodes.
    pub environment: Vec<(String, String)>,
}

/// Returns addresses with free ports.
fn free_addresses(count: usize) -> io::Result<Vec<String>> {
    let listeners: Result<Vec<_>, _> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    listeners?.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}

impl Cluster {
    /// Prepares `count` nodes under a directory. Does not start them.
    ///
    /// # Errors
    ///
    /// Errors of files and ports.
    pub fn new(program: &Path, directory: &Path, count: usize) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let addresses = free_addresses(2 * count)?;
        let node = |number: usize| Node {
            id: number + 1,
            sql: addresses[2 * number].clone(),
            peer: addresses[2 * number + 1].clone(),
            data: directory.join(format!("n{}", number + 1)),
            log: directory.join(format!("n{}.log", number + 1)),
            is_leaving: false,
            child: None,
            namespace: None,
            environment: Vec::new(),
        };
        Ok(Self {
            program: fs::canonicalize(program)?,
            directory: directory.to_owned(),
            nodes: (0..count).map(node).collect(),
            founders: count,
            environment: Vec::new(),
        })
    }

    /// Returns the SQL addresses of all nodes.
    pub fn addrs(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.sql.clone()).collect()
    }

    fn command(&self) -> Command {
        self.command_in(None)
    }

    fn command_in(&self, namespace: Option<&str>) -> Command {
        let mut command = Command::new(namespace.map_or(&*self.program, |_| Path::new("ip")));
        if let Some(namespace) = namespace {
            command.args(["netns", "exec", namespace]).arg(&self.program);
        }
        command.current_dir(&self.directory).env("HOME", &self.directory);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SHARDFORGE_")) {
            command.env_remove(name);
        }
        command
    }

    /// Starts a node without waiting until it serves.
    ///
    /// # Errors
    ///
    /// The process could not be started.
    pub fn start(&mut self, number: usize) -> io::Result<()> {
        let join: Vec<_> =
            self.nodes[..self.founders].iter().map(|node| node.peer.as_str()).collect();
        let join = join.join(",");
        let mut command = self.command_in(self.nodes[number].namespace.as_deref());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let node = &mut self.nodes[number];
        command.envs(node.environment.iter().map(|(name, value)| (name, value)));
        assert!(node.child.is_none(), "n{} runs", node.id);
        let log: File = OpenOptions::new().create(true).append(true).open(&node.log)?;
        command.args(["start", "--node-id", &node.id.to_string(), "--insecure"]);
        command.args(["--http-addr", "off", "--sql-addr", &node.sql, "--peer-addr", &node.peer]);
        command.args(["--join", &join]).arg("--data").arg(&node.data);
        command.stdin(Stdio::null()).stdout(Stdio::from(log.try_clone()?)).stderr(log);
        node.child = Some(command.spawn()?);
        Ok(())
    }

    /// Starts the founders and initializes the cluster.
    ///
    /// # Errors
    ///
    /// The output of `init`.
    pub fn found(&mut self) -> io::Result<()> {
        for number in 0..self.founders {
            self.start(number)?;
        }
        let mut command = self.command();
        command.args(["init", "--peer-addr", &self.nodes[0].peer, "--timeout", "60s"]);
        let output = command.output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
    }

    /// Returns an operator's command for one node, without input and output.
    pub fn operator(&self, number: usize, arguments: &[&str]) -> Command {
        let mut command = self.command();
        command.args(arguments).args(["--peer-addr", &self.nodes[number].peer]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Kills a node with SIGKILL and waits for its end.
    ///
    /// # Errors
    ///
    /// The process could not be killed.
    pub fn kill(&mut self, number: usize) -> io::Result<()> {
        if let Some(mut child) = self.nodes[number].child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Kills all nodes with SIGKILL at nearly the same time.
    ///
    /// # Errors
    ///
    /// A process could not be killed.
    pub fn kill_all(&mut self) -> io::Result<()> {
        for node in &mut self.nodes {
            if let Some(child) = &mut node.child {
                child.kill()?;
            }
        }
        (0..self.nodes.len()).try_for_each(|number| self.kill(number))
    }

    /// Sends a signal, such as `-STOP` or `-CONT`, to a node.
    ///
    /// # Errors
    ///
    /// The signal could not be sent.
    pub fn signal(&self, number: usize, signal: &str) -> io::Result<()> {
        let Some(child) = &self.nodes[number].child else { return Ok(()) };
        let sent = Command::new("kill").args([signal, &child.id().to_string()]).status()?;
        if sent.success() { Ok(()) } else { Err(io::Error::other("kill failed")) }
    }

    /// Checks that no node has ended by itself.
    ///
    /// # Errors
    ///
    /// The id and exit status of a node that has ended, and the end of its log.
    pub fn check_alive(&mut self) -> io::Result<()> {
        for node in self.nodes.iter_mut().filter(|node| !node.is_leaving) {
            if let Some(child) = &mut node.child
                && let Some(status) = child.try_wait()?
            {
                let log = fs::read_to_string(&node.log)?;
                let tail: Vec<_> = log.lines().rev().take(8).collect();
                let tail: Vec<_> = tail.into_iter().rev().collect();
                let (id, tail) = (node.id, tail.join("\n"));
                return Err(io::Error::other(format!("n{id} ended: {status}\n{tail}")));
            }
        }
        Ok(())
    }

    /// Returns the output of `shardforge status --format json` for one node. `None` if the node cannot be
    /// reached.
    pub fn status(&self, number: usize) -> Option<Value> {
        let mut command = self.command();
        command.args(["status", "--format", "json", "--peer-addr", &self.nodes[number].peer]);
        let output = command.stdin(Stdio::null()).output().ok()?;
        serde_json::from_slice(&output.stdout).ok()
    }

    /// Returns the highest log index in the status of one node, over all shards.
    pub fn last_index(&self, number: usize) -> Option<u64> {
        let status = self.status(number)?;
        let shards = status["shards"].as_array()?.iter();
        let replicas = shards.filter_map(|shard| shard["replicas"].as_array()).flatten();
        replicas.filter_map(|replica| replica["match_index"].as_u64()).max()
    }

    /// Waits until every shard has a leader and no replica lags by more than `lag_max` entries. Returns the
    /// time that it took.
    ///
    /// # Errors
    ///
    /// The last status, if that took longer than `limit`.
    pub fn wait_caught_up(&self, lag_max: u64, limit: Duration) -> io::Result<Duration> {
        let began = Instant::now();
        loop {
            let status = self.status(0);
            if status.as_ref().is_some_and(|status| lag(status).is_some_and(|lag| lag <= lag_max)) {
                return Ok(began.elapsed());
            }
            if limit < began.elapsed() {
                let status = status.map_or_else(|| "none".to_owned(), |status| status.to_string());
                return Err(io::Error::other(format!("not caught up: {status}")));
            }
            sleep(Duration::from_millis(200));
        }
    }

    /// Waits until a node accepts connections. Returns the time that it took.
    ///
    /// # Errors
    ///
    /// The node has ended, or does not accept connections within a minute.
    pub fn wait_listening(&mut self, number: usize) -> io::Result<Duration> {
        let began = Instant::now();
        while std::net::TcpStream::connect(&self.nodes[number].sql).is_err() {
            self.check_alive()?;
            if TIMEOUT < began.elapsed() {
                return Err(io::Error::other(format!("n{} does not listen", number + 1)));
            }
            sleep(POLL);
        }
        Ok(began.elapsed())
    }

    /// Returns the lines of a node's log that contain `text`.
    pub fn log_lines(&self, number: usize, text: &str) -> Vec<String> {
        let log = fs::read(&self.nodes[number].log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        log.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }
}

/// Returns the largest lag of any replica. `None` if a shard has no leader, or a leader that has not reached
/// all replicas.
pub fn lag(status: &Value) -> Option<u64> {
    let mut most = 0;
    for shard in status["shards"].as_array()? {
        shard["leader"].as_u64()?;
        for replica in shard["replicas"].as_array()? {
            if replica["match_index"].as_u64()? == 0 {
                return None;
            }
            most = most.max(replica["lag_entries"].as_u64()?);
        }
    }
    Some(most)
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut child) = node.child.take() {
                // The process may have ended already. SIGKILL also ends a stopped process.
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replica_without_a_match_index_is_not_caught_up() {
        let shard = |matched: u64| {
            json!({"leader": 1, "replicas": [
                {"match_index": 9, "lag_entries": 0}, {"match_index": matched, "lag_entries": 2}]})
        };
        assert_eq!(lag(&json!({"shards": [shard(7)]})), Some(2));
        assert_eq!(lag(&json!({"shards": [shard(7), shard(0)]})), None);
        assert_eq!(lag(&json!({"shards": [{"leader": null, "replicas": []}]})), None);
    }
}
