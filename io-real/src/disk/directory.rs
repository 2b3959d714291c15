//! The data directory: layout, lock and format version.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use shardforge_core::base::format::DATA_DIRECTORY;
use shardforge_core::base::id::{NodeId, ShardId};

/// The file that contains the format version of the directory.
const VERSION_FILE: &str = "cluster/metadata/VERSION";

/// The folder of the log within the data directory.
pub const LOG_FOLDER: &str = "cluster/metadata/raft";

const DIRECTORIES: [&str; 14] = [
    "cluster/config/nodes",
    "cluster/config/schemas",
    LOG_FOLDER,
    "cluster/security/certificates",
    "cluster/security/keys",
    "shards",
    "system/audit",
    "system/backups/full",
    "system/backups/incremental",
    "system/temp",
    "logs/nodes",
    "metrics/prometheus",
    "metrics/custom",
    "cluster/metadata",
];

/// Reasons for which a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process uses it.
    #[error(
        "data directory {path} is in use by {holder}: stop that node, or name another directory with --data"
    )]
    Locked {
        /// Path of the data directory.
        path: PathBuf,
        /// The content of its `LOCK` file.
        holder: String,
    },
    /// A program with another format has written it.
    #[error(
        "data directory {path} has format {found}, and this program needs format {needed}: start it with the program that wrote it, and move its data with pg_dump or `shardforge migrate`",
        needed = DATA_DIRECTORY.version
    )]
    OtherFormat {
        /// Path of the data directory.
        path: PathBuf,
        /// The content of its `VERSION` file.
        found: u32,
    },
    /// Its `VERSION` file does not contain a number.
    #[error("data directory {path} has an invalid VERSION file")]
    Illegible {
        /// Path of the data directory.
        path: PathBuf,
    },
    /// It belongs to another node.
    #[error("data directory {path} belongs to node {found}, not {asked}")]
    OtherNode {
        /// Path of the data directory.
        path: PathBuf,
        /// Number of the node that owns it.
        found: u32,
        /// Number of the node that was started.
        asked: u32,
    },
    /// The disk is full.
    #[error("no space left for data directory {path}")]
    DiskFull {
        /// Path of the data directory.
        path: PathBuf,
    },
    /// The directory or a file in it cannot be created, read or written.
    #[error("data directory {path}: {source}")]
    Io {
        /// Path of the data directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl DirectoryError {
    /// The exit code of the process: 74 if the disk is full, else 73.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::DiskFull { .. } => 74,
            Self::Locked { .. }
            | Self::OtherFormat { .. }
            | Self::Illegible { .. }
            | Self::OtherNode { .. }
            | Self::Io { .. } => 73,
        }
    }
}

/// An open data directory. It stays locked until this value is dropped.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    _lock: File,
}

impl DataDirectory {
    /// Opens a node's data directory and creates what is missing.
    ///
    /// # Errors
    ///
    /// [`DirectoryError`]. Nothing is changed before the lock is held and the format version is checked.
    pub fn open(path: &Path, node: NodeId) -> Result<Self, DirectoryError> {
        let io = |source: io::Error| match source.kind() {
            io::ErrorKind::StorageFull => DirectoryError::DiskFull { path: path.to_owned() },
            io::ErrorKind::AlreadyExists if path.is_file() => {
                let source = io::Error::other("it is a file; name a folder with --data");
                DirectoryError::Io { path: path.to_owned(), source }
            }
            _ => DirectoryError::Io { path: path.to_owned(), source },
        };
        make_directory(path).map_err(io)?;
        let version = Self::read_version(path, io)?;
        let lock = Self::lock(path, node, io)?;
        for directory in DIRECTORIES {
            make_directory(&path.join(directory)).map_err(io)?;
        }
        if version.is_none() {
            let line = format!("{}\n", DATA_DIRECTORY.version);
            write_durably(&path.join(VERSION_FILE), line.as_bytes()).map_err(io)?;
        }
        sync_names(path).map_err(io)?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    fn lock(
        path: &Path,
        node: NodeId,
        io: impl Fn(io::Error) -> DirectoryError,
    ) -> Result<File, DirectoryError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let mut file = options.open(path.join("LOCK")).map_err(&io)?;
        let held = file.try_lock();
        let mut content = String::new();
        // A lock file is one short line, so read a bounded number of bytes.
        Read::take(&mut file, 256).read_to_string(&mut content).map_err(&io)?;
        match held {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let holder = content.trim().to_owned();
                return Err(DirectoryError::Locked { path: path.to_owned(), holder });
            }
            Err(TryLockError::Error(error)) => return Err(io(error)),
        }
        let found = owner_in(&content);
        let asked = node.machine_number();
        match found {
            Some(found) if found != asked => {
                return Err(DirectoryError::OtherNode { path: path.to_owned(), found, asked });
            }
            _ => {}
        }
        file.set_len(0).map_err(&io)?;
        io::Seek::rewind(&mut file).map_err(&io)?;
        writeln!(file, "node {asked} pid {}", std::process::id()).map_err(&io)?;
        file.sync_data().map_err(&io)?;
        Ok(file)
    }

    /// Checks that this program can use a directory. It takes no lock.
    ///
    /// # Errors
    ///
    /// [`DirectoryError`] if the format is another one, or cannot be read.
    pub fn check_format(path: &Path) -> Result<(), DirectoryError> {
        Self::read_version(path, |source| DirectoryError::Io { path: path.to_owned(), source })
            .map(drop)
    }

    /// Returns the directory's format version, or `None` if it is new.
    fn read_version(
        path: &Path,
        io: impl Fn(io::Error) -> DirectoryError,
    ) -> Result<Option<u8>, DirectoryError> {
        let text = match fs::read_to_string(path.join(VERSION_FILE)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io(error)),
        };
        let Ok(found) = text.trim().parse::<u32>() else {
            return Err(DirectoryError::Illegible { path: path.to_owned() });
        };
        match u8::try_from(found) {
            Ok(version) if DATA_DIRECTORY.supports(version) => Ok(Some(version)),
            _ => Err(DirectoryError::OtherFormat { path: path.to_owned(), found }),
        }
    }

    /// Returns the number of the node that has last used a data directory.
    pub fn owner(path: &Path) -> Option<u32> {
        let mut content = String::new();
        File::open(path.join("LOCK")).ok()?.take(256).read_to_string(&mut content).ok()?;
        owner_in(&content)
    }

    /// Path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of the log.
    pub fn log(&self) -> PathBuf {
        self.path.join(LOG_FOLDER)
    }

    /// The directory of secrets. Its mode is 0700, that of its files 0600.
    pub fn security(&self) -> PathBuf {
        self.path.join("cluster/security")
    }

    /// The directory of a shard.
    pub fn shard(&self, id: ShardId) -> PathBuf {
        self.path.join("shards").join(format!("shard_{:04}", id.0))
    }

    /// Returns the shards that have a store, in order.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read.
    pub fn stores(&self) -> io::Result<Vec<ShardId>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(self.path.join("shards"))? {
            let entry = entry?;
            let name = entry.file_name();
            let number = name.to_str().and_then(|n| n.strip_prefix("shard_"));
            if let Some(id) = number.and_then(|n| n.parse().ok())
                && entry.path().join("data/CURRENT").exists()
            {
                found.push(ShardId(id));
            }
        }
        found.sort_unstable();
        Ok(found)
    }
}

/// Returns the node's number in the content of a lock file.
fn owner_in(content: &str) -> Option<u32> {
    content.strip_prefix("node ")?.split(' ').next()?.trim().parse().ok()
}

/// Creates a directory and its parents, accessible by the owner only.
pub(crate) fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Makes the names of a directory's files durable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Makes the names of all [`DIRECTORIES`] and of the data directory durable. Without the name of a directory the log
/// in it would be lost. This runs at each start, because an earlier process may have stopped after it created the
/// directories.
fn sync_names(path: &Path) -> io::Result<()> {
    let above = path.canonicalize()?.parent().map(Path::to_owned);
    let mut above: BTreeSet<PathBuf> = above.into_iter().collect();
    for directory in DIRECTORIES {
        let ancestors = Path::new(directory).ancestors().skip(1);
        above.extend(ancestors.map(|ancestor| path.join(ancestor)));
    }
    above.iter().try_for_each(|directory| sync_directory(directory))
}

/// Replaces a file atomically and durably.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let partial = path.with_extension("partial");
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&partial, path)?;
    path.parent().map_or(Ok(()), sync_directory)
}

#[cfg(test)]
mod tests {
    use super::super::files::tests::TempDir;
    use super::*;

    #[test]
    fn a_locked_directory_is_refused_and_the_owner_named() {
        let dir = TempDir::new("lock");
        let node = NodeId::machine(3);
        let first = DataDirectory::open(dir.path(), node);
        assert!(first.is_ok(), "{first:?}");
        let second = DataDirectory::open(dir.path(), node);
        let Err(error @ DirectoryError::Locked { .. }) = second else { panic!("{second:?}") };
        assert!(error.to_string().contains("node 3 pid"), "{error}");
        assert_eq!(error.exit_code(), 73);
        drop(first);
        assert!(DataDirectory::open(dir.path(), node).is_ok());
    }

    #[test]
    fn another_format_and_another_nodes_directory_are_refused() {
        let dir = TempDir::new("version");
        drop(DataDirectory::open(dir.path(), NodeId::machine(1)));
        let other = DataDirectory::open(dir.path(), NodeId::machine(2));
        assert!(matches!(other, Err(DirectoryError::OtherNode { found: 1, asked: 2, .. })));
        for found in [DATA_DIRECTORY.version - 1, DATA_DIRECTORY.version + 1] {
            fs::write(dir.path().join(VERSION_FILE), format!("{found}\n")).unwrap();
            let open = DataDirectory::open(dir.path(), NodeId::machine(1));
            let Err(error @ DirectoryError::OtherFormat { .. }) = open else { panic!("{open:?}") };
            assert!(error.to_string().contains(&format!("has format {found},")), "{error}");
        }
    }

    #[test]
    fn only_the_owner_may_read_directories() {
        use std::os::unix::fs::PermissionsExt;
        let dir = TempDir::new("mode");
        let open = DataDirectory::open(&dir.path().join("deep/data"), NodeId::machine(1)).unwrap();
        let mode = fs::metadata(open.log()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert_eq!(open.stores().unwrap(), []);
    }
}
