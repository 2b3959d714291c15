//! Upgrades the files of a data directory from older formats.
//!
//! Each step leads from one format to the next, and may run again after a crash. The step's format is stored when it is
//! complete. That is before the program writes anything else, so no earlier program opens a directory whose records it
//! cannot read.
//!
//! Rows of the cluster are not upgraded here, because all replicas must store the same. The core does that with a
//! transaction (`shardforge_core::sql::store::upgrade`).

use std::io;
use std::path::Path;

use shardforge_core::base::format::DATA_DIRECTORY;

use super::directory::write_durably;

/// The file that contains the format version of the directory.
pub(super) const VERSION_FILE: &str = "cluster/metadata/VERSION";

/// Upgrades a directory of format `version` to the format of this program.
pub(super) fn upgrade(path: &Path, version: u8) -> io::Result<()> {
    for from in version..DATA_DIRECTORY.version {
        upgrade_from(from)?;
        write_version(path, from + 1)?;
        tracing::info!("data directory upgraded from format {from} to {}", from + 1);
    }
    Ok(())
}

/// Upgrades the files from one format to the next.
fn upgrade_from(from: u8) -> io::Result<()> {
    match from {
        // The files are the same. Format 3 has other keys and sequences in the catalog, and an earlier program cannot
        // read them.
        2 => Ok(()),
        // The files are the same. Format 4 has more kinds of log entries and of records in the shards.
        3 => Ok(()),
        // Formats 5 to 7 add kinds of log entries and catalog rows.
        4..=6 => Ok(()),
        // Format 8 adds a flag to tombstones, and format 9 to other versions.
        7 | 8 => Ok(()),
        _ => Err(io::Error::other(format!("there is no upgrade from format {from}"))),
    }
}

/// Stores the format version of the directory durably.
pub(super) fn write_version(path: &Path, version: u8) -> io::Result<()> {
    write_durably(&path.join(VERSION_FILE), format!("{version}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::files::tests::TempDir;
    use super::*;

    #[test]
    fn every_supported_format_is_upgraded() {
        for version in DATA_DIRECTORY.oldest..=DATA_DIRECTORY.version {
            let dir = TempDir::new("upgrade");
            fs::create_dir_all(dir.path().join("cluster/metadata")).unwrap();
            write_version(dir.path(), version).unwrap();
            upgrade(dir.path(), version).unwrap();
            let written = fs::read_to_string(dir.path().join(VERSION_FILE)).unwrap();
            assert_eq!(written, format!("{}\n", DATA_DIRECTORY.version));
        }
    }
}
