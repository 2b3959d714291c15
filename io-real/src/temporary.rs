//! The temporary folder of a command, and the process that removes it.
//!
//! That process reads a pipe until its end. The command and its nodes hold the other side, and never write to it. So the
//! pipe ends when the last of them has ended, also after `kill -9`.

use std::fs::{self, DirBuilder};
use std::io::{self, PipeWriter};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::front::scram;
use crate::security::Fallible;

const CLEANER: &str = r#"trap '' HUP INT TERM; read -r _; command -p rm -rf -- "$1""#;

/// A folder that only its owner can read. Dropping it waits until all holders of [`Self::hold`] have ended and the
/// folder is removed.
pub struct Folder {
    path: PathBuf,
    pipe: Option<PipeWriter>,
    cleaner: Child,
}

impl Folder {
    /// Creates a folder in `TMPDIR`. Fails if that is not writable.
    pub fn create(command: &str) -> Fallible<Self> {
        let mut random = [0; 4];
        scram::random(&mut random);
        let parent = std::path::absolute(std::env::temp_dir()).unwrap_or_else(|_| "/tmp".into());
        let path = parent.join(format!("shardforge-{command}-{:08x}", u32::from_be_bytes(random)));
        DirBuilder::new().mode(0o700).create(&path).map_err(|_| {
            format!("cannot create a folder in {}: set TMPDIR to a writable one", parent.display())
        })?;
        match start_cleaner(&path) {
            Ok((pipe, cleaner)) => Ok(Self { path, pipe: Some(pipe), cleaner }),
            Err(_) => {
                let _ = fs::remove_dir(&path);
                Err("cannot run /bin/sh, which removes the temporary files at the end".into())
            }
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a descriptor that keeps the folder as long as it is open.
    pub fn hold(&self) -> io::Result<PipeWriter> {
        self.pipe.as_ref().ok_or(io::ErrorKind::BrokenPipe)?.try_clone()
    }
}

fn start_cleaner(path: &Path) -> io::Result<(PipeWriter, Child)> {
    let (reader, writer) = io::pipe()?;
    let cleaner = Command::new("/bin/sh")
        .args(["-c", CLEANER, "cleaner"])
        .arg(path)
        .stdin(reader)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Signals to the command's process group must not reach it.
        .process_group(0)
        .spawn()?;
    Ok((writer, cleaner))
}

impl Drop for Folder {
    fn drop(&mut self) {
        self.pipe = None;
        if !self.cleaner.wait().is_ok_and(|status| status.success()) {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
