//! The log's files: names, preallocation, recycling, reading.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use shardforge_core::base::limit;
use shardforge_core::base::time::Wall;
use shardforge_core::sql::context::server::SegmentFile;
use shardforge_core::storage::log::{LogFile, LogWrite};

use super::directory::sync_directory;
use crate::security::encryption::DataKeys;

/// A segment's blocks are allocated this far ahead by writing zeros. `fdatasync` is two to three times faster for
/// allocated blocks than for a file that grows.
const AHEAD_BYTES: u64 = 1 << 20;
/// The most retired segment files kept for reuse.
const SPARES_MAX: usize = 2;
/// Alignment of direct reads.
const BLOCK_BYTES: usize = 4_096;

/// Content of the log's files at start.
#[derive(Clone, Debug, Default)]
pub struct LogImage {
    /// Segments by their numbers.
    pub segments: BTreeMap<u64, Bytes>,
    /// The existing copies of the vote file.
    pub vote_files: Vec<Bytes>,
}

#[derive(Debug)]
struct Open {
    file: File,
    /// The size up to which blocks are allocated.
    allocated: u64,
    dirty: bool,
}

/// The log directory, open for writing.
#[derive(Debug)]
pub struct LogFiles {
    directory: PathBuf,
    open: BTreeMap<LogFile, Open>,
    segments: BTreeSet<u64>,
    spares: Vec<PathBuf>,
    spare_number: u64,
    names_changed: bool,
    keys: Option<Arc<DataKeys>>,
}

fn name_of(file: LogFile) -> String {
    match file {
        LogFile::Segment(number) => format!("segment-{number:016x}.log"),
        LogFile::Votes(copy) => format!("votes-{copy}"),
    }
}

impl LogFiles {
    /// Opens the log directory, makes its content durable and reads it. An earlier process may have stopped between a
    /// write and its sync, so the returned image could otherwise contain bytes that are not on disk.
    ///
    /// # Errors
    ///
    /// Any I/O error. The log cannot be used then.
    pub fn open(directory: &Path) -> io::Result<(Self, LogImage)> {
        let mut files = Self {
            directory: directory.to_owned(),
            open: BTreeMap::new(),
            segments: BTreeSet::new(),
            spares: Vec::new(),
            spare_number: 0,
            names_changed: false,
            keys: None,
        };
        let mut image = LogImage::default();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let Some(name) = path.file_name().and_then(|n| n.to_str()) else { continue };
            if let Some(number) = segment_number(name) {
                image.segments.insert(number, read_synced(&path)?);
                files.segments.insert(number);
            } else if name.starts_with("votes-") {
                image.vote_files.push(read_synced(&path)?);
            } else if name.starts_with("spare-") {
                // Names of spare files are unique only within one run of the process, so remove those of earlier
                // runs.
                fs::remove_file(&path)?;
            }
        }
        sync_directory(directory)?;
        Ok((files, image))
    }

    /// Decrypts the segments of the image, and encrypts all later writes to segments.
    pub fn use_keys(&mut self, keys: Arc<DataKeys>, image: &mut LogImage) {
        for (number, segment) in &mut image.segments {
            let mut bytes = Vec::from(std::mem::take(segment));
            keys.decrypt_log(*number, &mut bytes);
            *segment = bytes.into();
        }
        self.keys = Some(keys);
    }

    /// Writes bytes without making them durable.
    ///
    /// # Errors
    ///
    /// Any I/O error. The caller must stop the node.
    pub fn write(&mut self, write: &LogWrite) -> io::Result<()> {
        if !self.open.contains_key(&write.file) {
            let opened = self.open_file(write.file)?;
            self.open.insert(write.file, opened);
        }
        let Some(open) = self.open.get_mut(&write.file) else { return Ok(()) };
        let end = write.offset + write.bytes.len() as u64;
        if matches!(write.file, LogFile::Segment(_)) && open.allocated < end + AHEAD_BYTES {
            match open.allocate(end + AHEAD_BYTES) {
                // On a full disk the log continues in the blocks that it has.
                Err(error)
                    if error.kind() == io::ErrorKind::StorageFull && end <= open.allocated => {}
                allocated => allocated?,
            }
        }
        if let (Some(keys), LogFile::Segment(number)) = (&self.keys, write.file) {
            open.file.write_all_at(
                &keys.encrypt_log(number, write.offset, &write.bytes),
                write.offset,
            )?;
        } else {
            open.file.write_all_at(&write.bytes, write.offset)?;
        }
        open.dirty = true;
        Ok(())
    }

    /// Makes everything written durable. Returns the number of `fdatasync` calls.
    ///
    /// # Errors
    ///
    /// Any I/O error. Do not retry: see the invariants of `disk`.
    pub fn sync(&mut self) -> io::Result<u64> {
        let mut calls = 0;
        for open in self.open.values_mut().filter(|o| o.dirty) {
            open.file.sync_data()?;
            open.dirty = false;
            calls += 1;
        }
        if self.names_changed {
            sync_directory(&self.directory)?;
            self.names_changed = false;
        }
        Ok(calls)
    }

    /// Retires segments: keeps a few files for reuse and removes the others.
    ///
    /// # Errors
    ///
    /// Any I/O error except for a missing file.
    pub fn retire(&mut self, segments: &[u64]) -> io::Result<()> {
        for number in segments {
            self.open.remove(&LogFile::Segment(*number));
            self.segments.remove(number);
            let path = self.directory.join(name_of(LogFile::Segment(*number)));
            let done = if self.spares.len() < SPARES_MAX {
                self.spare_number += 1;
                let spare = self.directory.join(format!("spare-{}", self.spare_number));
                fs::rename(&path, &spare).map(|()| self.spares.push(spare))
            } else {
                fs::remove_file(&path)
            };
            match done {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                done => done?,
            }
        }
        Ok(())
    }

    fn open_file(&mut self, file: LogFile) -> io::Result<Open> {
        let path = self.directory.join(name_of(file));
        let is_new_segment = match file {
            LogFile::Segment(number) => self.segments.insert(number),
            LogFile::Votes(_) => false,
        };
        if is_new_segment {
            // Close older segments: they get no more writes. Those written since the last sync must stay open.
            self.open.retain(|file, open| open.dirty || matches!(file, LogFile::Votes(_)));
            if let Some(spare) = self.spares.pop() {
                fs::rename(spare, &path)?;
            }
        }
        self.names_changed = true;
        let mut options = OpenOptions::new();
        let opened = options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let handle = opened.open(&path)?;
        let allocated = handle.metadata()?.len();
        Ok(Open { file: handle, allocated, dirty: false })
    }
}

impl Open {
    fn allocate(&mut self, wanted: u64) -> io::Result<()> {
        static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
        let end = wanted.next_multiple_of(AHEAD_BYTES);
        // The last batch of a segment may end beyond the nominal size.
        let end = end.min(limit::SEGMENT_BYTES.max(wanted - AHEAD_BYTES));
        while self.allocated < end {
            let len = ZEROS.len().min(usize::try_from(end - self.allocated).unwrap_or(ZEROS.len()));
            self.file.write_all_at(&ZEROS[..len], self.allocated)?;
            self.allocated += len as u64;
        }
        Ok(())
    }
}

/// Lists the segments in the log's directory, in their order. Leaves out those that it cannot examine.
pub fn list_segments(directory: &Path) -> Vec<SegmentFile> {
    let describe = |entry: fs::DirEntry| {
        let number = segment_number(entry.file_name().to_str()?)?;
        let file = entry.metadata().ok()?;
        let modified = Wall(file.mtime() * 1_000_000 + file.mtime_nsec() / 1_000);
        Some(SegmentFile { number, bytes: file.len(), modified })
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut segments: Vec<_> = entries.filter_map(describe).collect();
    segments.sort_by_key(|segment| segment.number);
    segments
}

fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    u64::from_str_radix(digits, 16).ok()
}

/// Syncs a file and reads it without the page cache. After a failed sync the cache may contain bytes that are not on
/// disk.
fn read_synced(path: &Path) -> io::Result<Bytes> {
    OpenOptions::new().read(true).write(true).open(path)?.sync_all()?;
    match read_direct(path) {
        // Not all file systems support direct reads.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            fs::read(path).map(Bytes::from)
        }
        read => read,
    }
}

/// `O_DIRECT` in the type that the standard library expects.
fn direct_flag() -> i32 {
    rustix::fs::OFlags::DIRECT.bits().cast_signed()
}

fn read_direct(path: &Path) -> io::Result<Bytes> {
    let file = OpenOptions::new().read(true).custom_flags(direct_flag()).open(path)?;
    let len = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    let mut buffer = vec![0; len.next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES];
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
    let mut done = 0;
    while done < len {
        let end = start + len.next_multiple_of(BLOCK_BYTES);
        match file.read_at(&mut buffer[start + done..end], done as u64) {
            Ok(0) => break,
            Ok(read) if (done + read) % BLOCK_BYTES == 0 || len <= done + read => done += read,
            Ok(_) => return Err(io::ErrorKind::InvalidInput.into()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Bytes::from(buffer).slice(start..start + len.min(done)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A temporary directory, removed when it is dropped.
    pub(crate) struct TempDir(PathBuf);

    impl TempDir {
        pub(crate) fn new(name: &str) -> Self {
            let unique = format!("shardforge-{name}-{}", std::process::id());
            let path = std::env::temp_dir().join(unique);
            let _ = fs::remove_dir_all(&path);
            fs::create_dir_all(&path).unwrap();
            Self(path)
        }

        pub(crate) fn path(&self) -> &Path {
            &self.0
        }
    }

    impl Drop for TempDir {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn write(segment: u64, offset: u64, fill: u8) -> LogWrite {
        let bytes = Bytes::from(vec![fill; BLOCK_BYTES]);
        LogWrite { file: LogFile::Segment(segment), offset, bytes }
    }

    #[test]
    fn written_bytes_are_read_back_and_blocks_are_preallocated() {
        let dir = TempDir::new("files");
        let (mut files, image) = LogFiles::open(dir.path()).unwrap();
        assert!(image.segments.is_empty());
        files.write(&write(1, 0, 7)).unwrap();
        let votes =
            LogWrite { file: LogFile::Votes(1), offset: 0, bytes: Bytes::from_static(b"votes") };
        files.write(&votes).unwrap();
        assert_eq!(files.sync().unwrap(), 2);
        assert_eq!(files.sync().unwrap(), 0, "nothing is dirty any more");
        drop(files);
        let (_, image) = LogFiles::open(dir.path()).unwrap();
        assert_eq!(image.vote_files, [Bytes::from_static(b"votes")]);
        let segment = &image.segments[&1];
        assert_eq!(segment[..BLOCK_BYTES], [7; BLOCK_BYTES]);
        assert!(AHEAD_BYTES as usize <= segment.len(), "{} allocated", segment.len());
        assert!(segment[BLOCK_BYTES..].iter().all(|b| *b == 0));
    }

    #[test]
    fn a_retired_segment_is_reused() {
        let dir = TempDir::new("spares");
        let (mut files, _) = LogFiles::open(dir.path()).unwrap();
        for segment in 1..=5 {
            files.write(&write(segment, 0, segment as u8)).unwrap();
            files.sync().unwrap();
        }
        files.retire(&[1, 2, 3]).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4, "two spares and two segments");
        files.write(&write(6, 4_096, 6)).unwrap();
        files.sync().unwrap();
        drop(files);
        let (_, image) = LogFiles::open(dir.path()).unwrap();
        assert_eq!(image.segments.keys().copied().collect::<Vec<_>>(), [4, 5, 6]);
        assert_eq!(image.segments[&6][0], 2, "the old content is still there: it was recycled");
    }
}
