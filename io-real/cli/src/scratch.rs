//! A temporary node in a child process, on which a command restores a backup or tries a schema.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use shardforge_core::base::conninfo::ConnectionInfo;

use crate::local::RunningNode;
use shardforge_io_real::config::security_directory;
use shardforge_io_real::security::Fallible;
use shardforge_io_real::temporary::Folder;

const START_TIMEOUT: Duration = Duration::from_mins(2);

/// Dropping it ends the node and removes its files. It listens on the loopback interface, and needs a password.
pub(crate) struct Scratch {
    process: Child,
    folder: Folder,
}

impl Scratch {
    /// Starts a node, which encrypts its files if there are keys. Call it on the main thread.
    pub(crate) async fn start(keys: Option<&Path>) -> Fallible<Self> {
        // Write the configuration into a temporary folder.
        let folder = Folder::create("node")?;
        let mut settings =
            "storage.disk_warn_percent = 98\nstorage.disk_full_percent = 99\n".to_owned();
        if let Some(path) = keys {
            settings += &format!(
                "security.encryption_key_path = {}\n",
                toml::Value::from(&*std::path::absolute(path)?.to_string_lossy())
            );
        }
        File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(folder.path().join("shardforge.toml"))?
            .write_all(settings.as_bytes())?;

        // Run this program as a single node on a free port, with its output in a file.
        let log = File::create(folder.path().join("log"))?;
        let process = Command::new(std::env::current_exe()?)
            .args([
                "start",
                "--single-node",
                "--data=data",
                "--sql-addr=127.0.0.1:0",
                "--api-addr=off",
                "--http-addr=off",
            ])
            .arg(format!("--child-of-demo={}", std::process::id()))
            .current_dir(folder.path())
            .env_remove("NOTIFY_SOCKET")
            .stdin(folder.hold()?)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;

        // Wait until the log reports that the node is ready.
        let mut scratch = Self { process, folder };
        let began = Instant::now();
        loop {
            let has_ended = scratch.process.try_wait()?.is_some();
            let log = std::fs::read_to_string(scratch.folder.path().join("log"))?;
            if has_ended || START_TIMEOUT < began.elapsed() {
                return Err(format!(
                    "a temporary node does not start: {}",
                    log.lines().last().unwrap_or_default()
                )
                .into());
            } else if log.contains("shardforge ready ") {
                return Ok(scratch);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns the settings for its superuser.
    pub(crate) fn info(&self, database: &str) -> Fallible<ConnectionInfo> {
        let data = self.folder.path().join("data");
        let mut info = ConnectionInfo::parse(&format!(
            "postgresql://postgres@{}?sslmode=disable",
            RunningNode::find(&data)?.sql
        ))?;
        info.set(
            "password",
            std::fs::read_to_string(security_directory(&data).join("postgres.password"))?
                .trim_end(),
        );
        info.set("dbname", database);
        Ok(info)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // This fails only if the process has ended already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
