//! One node: its files, its command line and its process.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::until;

const NO_METRICS: &str = "monitoring.metrics_enabled = false";

/// How a node protects its ports.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Security {
    /// No passwords and no TLS.
    Insecure,
    /// Passwords and TLS. The nodes create their certificates in the folder `certs` of the cluster's directory.
    SharedCertificates,
    /// The launcher adds no flag.
    Unspecified,
}

/// A node. Changes of its fields take effect at its next start.
#[derive(Debug)]
pub struct Node {
    /// The node's number, from 1.
    pub id: usize,
    /// `host:port` for SQL clients.
    pub sql: String,
    /// `host:port` for other nodes and for operators.
    pub peer: String,
    /// `host:port` for [`Self::enable_metrics`].
    pub http: String,
    /// `host:port` for the flag `--api-addr`.
    pub api: String,
    /// The cluster's directory. The node and its clients run in it.
    pub directory: PathBuf,
    /// The data directory, such as `n1`.
    pub data: PathBuf,
    /// The configuration file, such as `n1.toml`.
    pub config: PathBuf,
    /// The output of all starts.
    pub log_file: PathBuf,
    /// The absolute path of the server's program.
    pub program: PathBuf,
    /// A command that replaces itself by the node, such as `ip netns exec NAME`.
    pub wrapper: Vec<String>,
    /// Further flags of `start`. At first they are `--single-node`, or `--node-id` and `--join`.
    pub flags: Vec<String>,
    /// Environment variables of the node.
    pub environment: Vec<(String, String)>,
    /// [`Security::Insecure`] at first.
    pub security: Security,
    /// The password that the node's clients send.
    pub password: Option<String>,
    /// Whether it is being removed, so that it ends by itself.
    pub is_leaving: bool,
    child: Option<Child>,
}

impl Node {
    pub(crate) fn new(
        id: usize,
        program: &Path,
        directory: &Path,
        [sql, peer, http, api]: [String; 4],
    ) -> io::Result<Self> {
        let [data, config, log_file] =
            ["", ".toml", ".log"].map(|end| directory.join(format!("n{id}{end}")));
        fs::write(&config, format!("{NO_METRICS}\n"))?;
        fs::write(&log_file, "")?;
        Ok(Self {
            id,
            sql,
            peer,
            http,
            api,
            directory: directory.to_owned(),
            data,
            config,
            log_file,
            program: program.to_owned(),
            wrapper: Vec::new(),
            flags: Vec::new(),
            environment: Vec::new(),
            security: Security::Insecure,
            password: None,
            is_leaving: false,
            child: None,
        })
    }

    /// Appends lines to the configuration file.
    pub fn configure(&self, lines: &str) {
        self.edit_config(|text| format!("{text}{lines}\n"));
    }

    /// Replaces the text of the configuration file.
    pub fn edit_config(&self, edit: impl FnOnce(&str) -> String) {
        let text = fs::read_to_string(&self.config).expect("the configuration is readable");
        fs::write(&self.config, edit(&text)).expect("the configuration is writable");
    }

    /// Configures metrics and health checks at [`Self::http`].
    pub fn enable_metrics(&self) {
        let address = format!("monitoring.http_address = '{}'", self.http);
        self.edit_config(|text| text.replace(NO_METRICS, &address));
    }

    /// Replaces [`Self::flags`] by the words of a text.
    pub fn set_flags(&mut self, flags: &str) -> &mut Self {
        self.flags = flags.split_whitespace().map(str::to_owned).collect();
        self
    }

    /// Returns a command that runs in the cluster's directory, without the developer's configuration.
    pub(crate) fn isolated(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.directory).env("HOME", &self.directory).stdin(Stdio::null());
        for (name, _) in std::env::vars() {
            if name.starts_with("SHARDFORGE_") || name.starts_with("PG") {
                command.env_remove(name);
            }
        }
        command
    }

    /// Returns the command that starts the node.
    pub fn start_command(&self) -> Command {
        let mut words = self.wrapper.iter().map(OsStr::new).chain([self.program.as_os_str()]);
        let mut command = self.isolated(words.next().expect("there is a program"));
        command.args(words).args(["start", "--sql-addr", &self.sql, "--peer-addr", &self.peer]);
        command.arg("--data").arg(&self.data).arg("--config").arg(&self.config);
        command.args(&self.flags).envs(self.environment.iter().cloned());
        match self.security {
            Security::Insecure => command.arg("--insecure"),
            Security::SharedCertificates => command.args(["--certs", "certs"]),
            Security::Unspecified => &mut command,
        };
        command
    }

    /// Starts the node without waiting until it serves. Panics if it runs.
    pub fn start(&mut self) -> &mut Self {
        assert!(self.child.is_none() || self.exit_status().is_some(), "n{} runs", self.id);
        let log = || File::options().append(true).open(&self.log_file).expect("the log exists");
        let child = self.start_command().stdout(log()).stderr(log()).spawn();
        self.child = Some(child.expect("the program can be started"));
        self
    }

    /// Waits until the process prints that it is ready, and takes [`Self::sql`] from that line. Panics if it ends.
    #[track_caller]
    pub fn wait_ready(&mut self) {
        let end = format!(" pid={}", self.pid().expect("the node was started"));
        until(|| {
            assert_eq!(self.exit_status(), None, "n{} has ended", self.id);
            let log = self.log();
            let mut own_lines = log.lines().filter(|line| line.ends_with(&end));
            let sql = own_lines
                .find_map(|line| line.split_once("shardforge ready sql=")?.1.split(' ').next());
            sql.inspect(|sql| self.sql = (*sql).to_owned()).is_some()
        });
    }

    /// Returns the id of the process. `None` before its start and after [`Self::wait`].
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the status of a process that has ended. `None` after [`Self::wait`].
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().expect("the process is a child")
    }

    /// Sends a signal if the node runs.
    pub fn signal(&mut self, signal: Signal) {
        if let (None, Some(child)) = (self.exit_status(), &self.child) {
            kill_process(Pid::from_child(child), signal).expect("the process is a child");
        }
    }

    /// Waits for the end of the process and returns its exit code. `None` after a signal, or without a process.
    #[track_caller]
    pub fn wait(&mut self) -> Option<i32> {
        until(|| self.child.is_none() || self.exit_status().is_some());
        self.child.take()?.wait().ok()?.code()
    }

    /// Stops the node with SIGTERM and returns its exit code.
    #[track_caller]
    pub fn stop(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Stops the node with SIGKILL, also if it is paused.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.wait();
    }

    /// Kills the node and removes its data directory.
    pub fn destroy(&mut self) {
        self.kill();
        fs::remove_dir_all(&self.data).expect("the node has a data directory");
    }

    /// Returns the output of all starts.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log_file).unwrap_or_default()).into_owned()
    }

    pub(crate) fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }

    /// Waits until the log contains a text.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        until(|| self.log().contains(text));
    }

    /// Returns the password that the node has generated for `postgres`. `None` if it has created no secure cluster.
    pub fn generated_password(&self) -> Option<String> {
        let text = fs::read_to_string(self.data.join("cluster/security/postgres.password"));
        Some(text.ok()?.trim().to_owned())
    }
}
