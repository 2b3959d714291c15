//! Writes the mirror files of one folder.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::disk::write_durably;

/// The first line of each file that can have comments, after the sign for a comment.
pub(super) const NOTE: &str =
    "For information only: ShardForge rewrites this file, and takes nothing from it.";

/// Texts by the names of their files. A file without a text stays as it is.
pub(super) type Files = BTreeMap<String, Option<String>>;

pub(super) struct Folder {
    path: PathBuf,
    /// What this process has written. `None` before the first success.
    written: Option<Files>,
}

impl Folder {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, written: None }
    }

    /// Writes the files that have changed, and removes the other mirrors. Returns whether that has succeeded.
    pub(super) async fn update(&mut self, files: Files) -> bool {
        if self.written.as_ref() == Some(&files) {
            return true;
        }
        let path = self.path.clone();
        let before = self.written.take().unwrap_or_default();
        let work = move || replace(&path, &before, &files).map(|()| files);
        match tokio::task::spawn_blocking(work).await.map_err(io::Error::other).flatten() {
            Ok(files) => self.written = Some(files),
            Err(error) => {
                tracing::warn!(%error, folder = %self.path.display(), "cannot write the mirror files");
            }
        }
        self.written.is_some()
    }
}

fn replace(folder: &Path, before: &Files, files: &Files) -> io::Result<()> {
    for (name, text) in files.iter().filter(|(name, text)| before.get(*name) != Some(*text)) {
        text.iter().try_for_each(|text| write_durably(&folder.join(name), text.as_bytes()))?;
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_wanted = entry.file_name().to_str().is_some_and(|name| files.contains_key(name));
        if !is_wanted && entry.file_type()?.is_file() && is_mirror(&entry.path()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Whether a node has written a file. The files of an operator stay.
fn is_mirror(path: &Path) -> bool {
    let mut start = [0; NOTE.len() + 3];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && String::from_utf8_lossy(&start).contains(NOTE)
}
