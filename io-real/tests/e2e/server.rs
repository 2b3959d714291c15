//! Starts, watches and stops the program.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// Time limit for each wait. A test that reaches it fails.
const TIME_LIMIT: Duration = Duration::from_secs(30);

static DIRECTORIES: AtomicU32 = AtomicU32::new(0);

/// A temporary directory, removed when it is dropped.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn new() -> Self {
        let number = DIRECTORIES.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("sf-e2e-{}-{number}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn data(&self) -> String {
        self.0.join("data").display().to_string()
    }

    /// Path of the log's first segment.
    pub(crate) fn segment(&self) -> PathBuf {
        let folder = self.0.join("data/cluster/metadata/raft");
        let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "log");
        files.filter(is_segment).min().expect("there is a log")
    }

    /// Flips a bit of a text in the log's first segment.
    pub(crate) fn damage(&self, text: &str) {
        let path = self.segment();
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes.windows(text.len()).position(|window| window == text.as_bytes());
        bytes[at.expect("the log holds the text")] ^= 1;
        fs::write(&path, bytes).unwrap();
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A command that runs the program in the test's directory, without the developer's configuration.
pub(crate) fn shardforge(directory: &Directory, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_shardforge"));
    command.args(arguments).current_dir(directory.path()).env("HOME", directory.path());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SHARDFORGE_")) {
        command.env_remove(name);
    }
    // Other files may have filled most of the disk.
    command.env("SHARDFORGE_STORAGE_DISK_FULL_PERCENT", "99");
    command
}

/// Runs the program until it exits. Panics after [`TIME_LIMIT`].
pub(crate) fn run(directory: &Directory, arguments: &[&str]) -> Output {
    let mut child = shardforge(directory, arguments)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let began = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if TIME_LIMIT < began.elapsed() {
            child.kill().unwrap();
            panic!("{arguments:?} does not end: {:?}", child.wait_with_output());
        }
        thread::sleep(Duration::from_millis(5));
    }
    child.wait_with_output().unwrap()
}

/// Returns the response to an HTTP request.
pub(crate) fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// A running node that has accepted SQL.
pub(crate) struct Server {
    child: Child,
    log: Arc<Mutex<String>>,
    /// `host:port` of each listener, from the line that the node prints when it is ready.
    pub(crate) sql: String,
    pub(crate) http: String,
    pub(crate) peer: String,
}

impl Server {
    /// Starts a single node without passwords.
    pub(crate) fn single(directory: &Directory) -> Self {
        let data = directory.data();
        Self::start(
            directory,
            &[
                "start",
                "--single-node",
                "--insecure",
                "--data",
                &data,
                "--sql-addr",
                "127.0.0.1:0",
                "--peer-addr",
                "127.0.0.1:0",
                "--http-addr",
                "127.0.0.1:0",
            ],
        )
    }

    /// Starts a node and waits until it accepts SQL.
    pub(crate) fn start(directory: &Directory, arguments: &[&str]) -> Self {
        Starting::new(directory, arguments).ready()
    }

    pub(crate) fn port(&self) -> u16 {
        self.sql.rsplit_once(':').unwrap().1.parse().unwrap()
    }

    /// The lines printed to stderr so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits until the log contains a text.
    pub(crate) fn wait_for_log(&self, text: &str) {
        let began = Instant::now();
        while !self.log().contains(text) {
            assert!(began.elapsed() < TIME_LIMIT, "no {text:?} in the log:\n{}", self.log());
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Stops the node with `kill -9`.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Stops the node with SIGTERM and returns its exit code.
    pub(crate) fn terminate(mut self) -> Option<i32> {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
        let began = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status.code();
            }
            assert!(began.elapsed() < TIME_LIMIT, "it does not drain:\n{}", self.log());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Runs a script with psql and returns its output. Panics if it fails.
    pub(crate) fn psql(&self, script: &str) -> String {
        let output = self.psql_output(script);
        assert!(
            output.status.success(),
            "{script}\n{}\n{}",
            String::from_utf8_lossy(&output.stderr),
            self.log()
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a script with psql in the database `postgres`.
    pub(crate) fn psql_output(&self, script: &str) -> Output {
        self.psql_in("postgres", script)
    }

    /// Runs a script with psql in a database.
    pub(crate) fn psql_in(&self, database: &str, script: &str) -> Output {
        let (host, port) = self.sql.rsplit_once(':').unwrap();
        Command::new("psql")
            .args(["-X", "-A", "-t", "-q", "-v", "ON_ERROR_STOP=1", "-h", host, "-p", port])
            .args(["-U", "postgres", "-d", database, "-c", script])
            .env("PGCONNECT_TIMEOUT", "10")
            .output()
            .expect("psql is installed by scripts/setup.sh")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A node that was started and may not accept SQL yet.
pub(crate) struct Starting {
    child: Child,
    log: Arc<Mutex<String>>,
    lines: mpsc::Receiver<String>,
}

impl Starting {
    pub(crate) fn new(directory: &Directory, arguments: &[&str]) -> Self {
        let mut child = shardforge(directory, arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = collect(child.stderr.take().unwrap());
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        Self { child, log, lines }
    }

    /// The lines printed to stderr so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits until the node accepts SQL.
    pub(crate) fn ready(mut self) -> Server {
        let Ok(line) = self.lines.recv_timeout(TIME_LIMIT) else {
            let _ = self.child.kill();
            let status = self.child.wait();
            panic!("not ready; {status:?}\n{}", self.log.lock().unwrap());
        };
        let field = |name: &str| {
            let mut words = line.split_whitespace();
            words.find_map(|word| word.strip_prefix(name)).unwrap_or_else(|| panic!("{line}"))
        };
        assert!(line.starts_with("shardforge ready "), "{line}");
        assert_eq!(field("pid="), self.child.id().to_string());
        let (sql, http, peer) =
            (field("sql=").into(), field("http=").into(), field("peer=").into());
        Server { child: self.child, log: self.log, sql, http, peer }
    }
}

/// Collects the lines of stderr in a thread.
fn collect(mut stderr: ChildStderr) -> Arc<Mutex<String>> {
    let log = Arc::new(Mutex::new(String::new()));
    let shared = Arc::clone(&log);
    thread::spawn(move || {
        let mut chunk = [0; 4096];
        while let Ok(len @ 1..) = stderr.read(&mut chunk) {
            shared.lock().unwrap().push_str(&String::from_utf8_lossy(&chunk[..len]));
        }
    });
    log
}
