//! The nodes of a demo as child processes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getppid, kill_process, set_parent_process_death_signal};
use shardforge_core::node::admin::{ClusterStatus, GetStatus, Init};
use tokio::runtime::Handle;

use shardforge_io_real::peer::admin::operator;
use shardforge_io_real::security::Fallible;
use shardforge_io_real::security::certificates::{OPERATOR, create_authority};
use shardforge_io_real::security::tls::{Tls, TlsFiles};
use shardforge_io_real::tcp::Tcp;
use shardforge_io_real::temporary::Folder;

/// The most nodes of a demo.
pub(super) const NODES_MAX: usize = 9;
/// Time limit for a start, an election or a rebalancing. It is long, because the machine may be overloaded.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(20);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Four shards have twelve replicas, so a fourth node gets three. The disk of a laptop is often nearly full.
const CONFIGURATION: &str = r#"cluster.name = "demo"
sharding.initial_shard_count = 4
sharding.leaders_follow_clients = false
storage.disk_warn_percent = 98
storage.disk_full_percent = 99
"#;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Condition {
    Running,
    Paused,
    Stopped,
}

/// A node. It keeps its addresses over restarts.
pub(super) struct Member {
    pub(super) number: u32,
    pub(super) sql: SocketAddr,
    pub(super) api: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) condition: Condition,
    process: Option<Child>,
}

impl Member {
    pub(super) fn console(&self) -> String {
        format!("http://{}/console/", self.api)
    }

    /// Ends the process with SIGKILL, and waits for it.
    pub(super) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // These fail only if the process has ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
        self.condition = Condition::Stopped;
    }

    /// Sends SIGSTOP or SIGCONT.
    pub(super) fn set_paused(&mut self, is_paused: bool) -> io::Result<()> {
        let Some(process) = &self.process else { return Ok(()) };
        let (signal, condition) = match is_paused {
            true => (Signal::STOP, Condition::Paused),
            false => (Signal::CONT, Condition::Running),
        };
        kill_process(Pid::from_child(process), signal)?;
        self.condition = condition;
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

/// All nodes. Dropping it ends them and removes their files.
pub(super) struct Cluster {
    /// Node N has the index N - 1. This field comes first, because the folder waits for the nodes.
    pub(super) members: Vec<Member>,
    pub(super) folder: Folder,
    network: Tcp,
    runtime: Handle,
}

impl Cluster {
    /// Starts three nodes that belong to no cluster yet.
    pub(super) fn start(runtime: Handle) -> Fallible<Self> {
        let folder = Folder::create("demo")?;
        let certificates = folder.path().join("certs");
        create_authority(&certificates)?;
        let network = Tcp(Some(Tls::load(TlsFiles::of(&certificates, OPERATOR))?));
        let mut file = File::options();
        file.write(true).create_new(true).mode(0o600);
        file.open(folder.path().join("shardforge.toml"))?.write_all(CONFIGURATION.as_bytes())?;
        let mut cluster = Self { members: Vec::new(), folder, network, runtime };
        for _ in 0..3 {
            cluster.add_member()?;
        }
        for index in 0..3 {
            cluster.launch(index)?;
        }
        Ok(cluster)
    }

    /// Creates the cluster at one node, and returns the password of `postgres`.
    pub(super) fn initialise(&mut self, index: usize) -> Fallible<String> {
        for index in 0..self.members.len() {
            self.wait_for(index, |cluster| cluster.status_at(index).is_some())?;
        }
        let client = operator(self.network.clone(), [self.members[index].peer.to_string()]);
        let init = Init { timeout: WAIT_MAX, ..Init::default() };
        let created = self.runtime.block_on(client.call(init, WAIT_MAX, drop));
        let file = created.ok().and_then(|created| created.password_file);
        let file = file.ok_or(
            "the nodes have not formed a cluster: check the load of this machine, and try again",
        )?;
        for index in 0..self.members.len() {
            self.wait_until_ready(index)?;
        }
        Ok(fs::read_to_string(self.folder.path().join(file))?.trim_end().to_owned())
    }

    /// Chooses the addresses of a new node, and returns its index.
    pub(super) fn add_member(&mut self) -> Fallible<usize> {
        let mut taken: Vec<_> =
            self.members.iter().flat_map(|member| [member.sql, member.api, member.peer]).collect();
        let mut next = || free_address(&taken).inspect(|address| taken.push(*address));
        let sql = next()?;
        let api = next()?;
        let peer = next()?;
        let number = u32::try_from(self.members.len() + 1)?;
        let condition = Condition::Stopped;
        self.members.push(Member { number, sql, api, peer, condition, process: None });
        Ok(self.members.len() - 1)
    }

    /// Starts the process of a node. It ends with the calling thread, so that must be the main one.
    pub(super) fn launch(&mut self, index: usize) -> Fallible<()> {
        // A later node joins through the earlier ones.
        let peers = self.members.iter().take(index.max(3)).map(|member| member.peer.to_string());
        let peers = peers.collect::<Vec<_>>().join(",");
        let log = File::create(self.log(index))?;
        let member = &mut self.members[index];
        let process = Command::new(std::env::current_exe()?)
            .args(["start", "--certs", "certs", "--http-addr", "off", "--join", &peers])
            .arg(format!("--node-id={}", member.number))
            .arg(format!("--data=node-{}", member.number))
            .arg(format!("--sql-addr={}", member.sql))
            .arg(format!("--api-addr={}", member.api))
            .arg(format!("--peer-addr={}", member.peer))
            .arg(format!("--child-of-demo={}", std::process::id()))
            .current_dir(self.folder.path())
            .env_remove("NOTIFY_SOCKET")
            .stdin(self.folder.hold()?)
            .stdout(log.try_clone()?)
            .stderr(log)
            // Ctrl-C in the shell must not stop the node.
            .process_group(0)
            .spawn()
            .map_err(|_| "cannot run this program again: has its file been moved or replaced?")?;
        (member.process, member.condition) = (Some(process), Condition::Running);
        Ok(())
    }

    fn log(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("node-{}.log", index + 1))
    }

    /// Waits until a node accepts SQL.
    pub(super) fn wait_until_ready(&mut self, index: usize) -> Fallible<()> {
        let log = self.log(index);
        self.wait_for(index, |_| {
            fs::read_to_string(&log).is_ok_and(|text| text.contains("shardforge ready "))
        })
    }

    /// Waits for a condition. Fails after [`WAIT_MAX`], or with the last message of the node if it has ended.
    pub(super) fn wait_for(
        &mut self,
        index: usize,
        mut is_done: impl FnMut(&Self) -> bool,
    ) -> Fallible<()> {
        let began = Instant::now();
        while !is_done(self) {
            self.notice_exits();
            if self.members[index].condition == Condition::Stopped {
                let log = fs::read_to_string(self.log(index)).unwrap_or_default();
                let reason = log.lines().rev().find_map(|line| line.strip_prefix("shardforge: "));
                let reason = reason.unwrap_or("its process was killed");
                return Err(format!("node {} has stopped: {reason}", index + 1).into());
            } else if WAIT_MAX < began.elapsed() {
                let number = index + 1;
                let seconds = WAIT_MAX.as_secs();
                return Err(format!("node {number} is not ready after {seconds} s").into());
            }
            std::thread::sleep(POLL_EVERY);
        }
        Ok(())
    }

    /// Marks the nodes whose processes have ended without a command of the demo.
    pub(super) fn notice_exits(&mut self) {
        for member in &mut self.members {
            if member
                .process
                .as_mut()
                .is_some_and(|process| matches!(process.try_wait(), Ok(Some(_))))
            {
                member.kill();
            }
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.condition == Condition::Running)
    }

    /// Returns the status of the first running node that answers.
    pub(super) fn status(&self) -> Option<ClusterStatus> {
        self.running().find_map(|member| self.status_at(member.number as usize - 1))
    }

    pub(super) fn status_at(&self, index: usize) -> Option<ClusterStatus> {
        let client = operator(self.network.clone(), [self.members[index].peer.to_string()]);
        self.runtime.block_on(client.call(GetStatus, STATUS_TIMEOUT, |never| match never {})).ok()
    }
}

/// Makes the kernel kill this process when its parent ends. Returns `false` if the parent is not the process `demo`,
/// because that has ended already.
pub(crate) fn end_with_demo(demo: i32) -> bool {
    set_parent_process_death_signal(Some(Signal::KILL)).is_ok() && Pid::as_raw(getppid()) == demo
}

/// Returns a free address. Its port lies below those that the system gives to other sockets, so it stays free while
/// its node is stopped.
fn free_address(taken: &[SocketAddr]) -> Fallible<SocketAddr> {
    let draw = |_| {
        let mut random = [0; 2];
        shardforge_io_real::front::scram::random(&mut random);
        SocketAddr::from(([127, 0, 0, 1], 16_384 + u16::from_be_bytes(random) % 16_384))
    };
    let is_free = |address: &SocketAddr| {
        !taken.contains(address)
            && TcpListener::bind(address).is_ok()
            && UdpSocket::bind(address).is_ok()
    };
    let found = (0..1_000).map(draw).find(is_free);
    Ok(found.ok_or("found no free port on 127.0.0.1: is the loopback interface up?")?)
}
