//! A machine's log disk: durable bytes, unsynced writes, and the effect of crashes.
//!
//! # Invariants
//!
//! * Bytes are durable once a sync has ended that began after they were written.
//! * A crash keeps all durable bytes. Each unsynced sector of 512 bytes is kept or lost at random, and a kept
//!   one may have a flipped bit.
//! * The shadow always reflects the durable bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardforge_core::base::rng::Rng;
use shardforge_core::node::input::DiskImage;
use shardforge_core::storage::log::{LogFile, LogWrite};

use crate::parts::one_of;
use crate::shadow::Shadow;

const SECTOR: usize = 512;
/// How many positions a bit flip tries in order to hit a sector that is not all zeros. A flip in padding tests
/// nothing.
const FLIP_TRIES: usize = 32;
/// The newest log entries are assumed to be in the last bytes of the log, this many.
const NEWEST_BYTES: u64 = 16 << 10;
/// Probability that a crash flips a bit in an unsynced sector that it keeps.
const UNSYNCED_FLIP: f64 = 0.01;

/// What happens to a durable sector of the log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogDamage {
    /// One of its bytes changes.
    Byte,
    /// It reads as zeros, perhaps with the following ones.
    Zeroed,
    /// It has the content of another sector.
    Misdirected,
}

impl LogDamage {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Byte, Self::Zeroed, Self::Misdirected];
}

/// The files of a log directory.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    durable: BTreeMap<LogFile, Vec<u8>>,
    /// Writes that are not durable yet, in order, with their tickets.
    pending: Vec<(u64, LogWrite)>,
    retired: Vec<u64>,
    pub(crate) shadow: Shadow,
    /// The newest ticket that the running sync covers.
    syncing: Option<u64>,
    /// The segment and the offset of the newest batch.
    newest: Option<(LogFile, u64)>,
    /// Whether a crash keeps a write of the vote file completely or not at all.
    pub(crate) keeps_votes_whole: bool,
    /// The number of completed syncs.
    pub sync_count: u64,
    /// The number of bytes written.
    pub written_bytes: u64,
}

fn put(files: &mut BTreeMap<LogFile, Vec<u8>>, write: &LogWrite) {
    // A segment grows to about the size of the one before it.
    let before = match write.file {
        LogFile::Segment(number) => files.get(&LogFile::Segment(number.wrapping_sub(1))),
        LogFile::Votes(_) => None,
    };
    let bytes = before.map_or(0, Vec::len);
    let file = files.entry(write.file).or_insert_with(|| Vec::with_capacity(bytes));
    let start = usize::try_from(write.offset).unwrap_or(usize::MAX);
    if matches!(write.file, LogFile::Votes(_)) {
        file.clear();
    }
    // Nearly all writes append to the file.
    if file.len() < start {
        file.resize(start, 0);
    }
    let (over, more) = write.bytes.split_at(write.bytes.len().min(file.len() - start));
    file[start..start + over.len()].copy_from_slice(over);
    file.extend_from_slice(more);
}

fn image_of(files: BTreeMap<LogFile, Vec<u8>>) -> DiskImage {
    let mut image = DiskImage::default();
    for (file, bytes) in files {
        match file {
            LogFile::Segment(number) => {
                image.segments.insert(number, Bytes::from(bytes));
            }
            LogFile::Votes(_) => image.vote_files.push(Bytes::from(bytes)),
        }
    }
    image
}

impl Disk {
    /// Writes to the page cache. Returns whether the caller must start a sync.
    pub fn append(&mut self, ticket: u64, writes: Vec<LogWrite>) -> bool {
        for write in writes {
            self.written_bytes += write.bytes.len() as u64;
            if matches!(write.file, LogFile::Segment(_)) {
                self.newest = Some((write.file, write.offset));
            }
            self.pending.push((ticket, write));
        }
        self.syncing.is_none() && self.begin_sync()
    }

    fn begin_sync(&mut self) -> bool {
        self.syncing = self.pending.last().map(|(ticket, _)| *ticket);
        self.syncing.is_some()
    }

    /// Ends the running sync. Returns its ticket and whether the next sync begins. `None` if no sync was
    /// running.
    pub fn synced(&mut self) -> Option<(u64, bool)> {
        let ticket = self.syncing.take()?;
        let covered = self.pending.partition_point(|(of, _)| *of <= ticket);
        for (_, write) in self.pending.drain(..covered) {
            put(&mut self.durable, &write);
            if matches!(write.file, LogFile::Segment(_)) {
                self.shadow.write(&write.bytes);
            }
        }
        for segment in std::mem::take(&mut self.retired) {
            self.durable.remove(&LogFile::Segment(segment));
        }
        self.sync_count += 1;
        Some((ticket, self.begin_sync()))
    }

    /// Removes segments at the end of the next sync.
    pub fn retire(&mut self, segments: Vec<u64>) {
        self.retired.extend(segments);
    }

    /// Cuts the power: each unsynced sector is kept or lost at random. Returns whether there were unsynced
    /// writes.
    pub fn crash(&mut self, rng: &mut Rng) -> bool {
        let pending = std::mem::take(&mut self.pending);
        let had = !pending.is_empty();
        // A quarter of the crashes lose all unsynced sectors, a quarter keep all, and half keep a random part.
        let keep = match rng.below(4) {
            0 => 0.0,
            1 => 1.0,
            _ => rng.unit(),
        };
        for (_, write) in &pending {
            match write.file {
                LogFile::Votes(_) => self.crash_votes(rng, write, keep),
                LogFile::Segment(_) => self.crash_segment(rng, write, keep),
            }
        }
        self.look_again(&pending);
        self.retired.clear();
        self.syncing = None;
        had
    }

    /// Drops all unsynced writes, as some losses of power do. A crash must follow at once.
    pub fn lose_unsynced(&mut self) {
        self.pending.clear();
    }

    fn crash_votes(&mut self, rng: &mut Rng, write: &LogWrite, keep: f64) {
        let torn = usize::try_from(rng.below(write.bytes.len() as u64 + 1)).unwrap_or(0);
        let kept = if rng.chance(keep) { write.bytes.len() } else { torn };
        if 0 < kept && (kept == write.bytes.len() || !self.keeps_votes_whole) {
            let mut file = self.durable.remove(&write.file).unwrap_or_default();
            file.resize(file.len().max(kept), 0);
            file[..kept].copy_from_slice(&write.bytes[..kept]);
            self.durable.insert(write.file, file);
        }
    }

    fn crash_segment(&mut self, rng: &mut Rng, write: &LogWrite, keep: f64) {
        for (number, sector) in write.bytes.chunks(SECTOR).enumerate() {
            if !rng.chance(keep) {
                continue;
            }
            let mut bytes = sector.to_vec();
            if rng.chance(UNSYNCED_FLIP) {
                let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap_or(0);
                bytes[at] ^= 1 << rng.below(8);
            }
            let offset = write.offset + (number * SECTOR) as u64;
            put(&mut self.durable, &LogWrite { file: write.file, offset, bytes: bytes.into() });
        }
    }

    /// Updates the shadow with the unsynced batches that the crash kept whole, up to the first damaged one.
    fn look_again(&mut self, pending: &[(u64, LogWrite)]) {
        for (_, write) in pending {
            let (LogFile::Segment(_), Some(file)) = (write.file, self.durable.get(&write.file))
            else {
                continue;
            };
            let start = usize::try_from(write.offset).unwrap_or(usize::MAX).min(file.len());
            let end = start.saturating_add(write.bytes.len()).min(file.len());
            if start == end || !self.shadow.write(&file[start..end]) {
                return;
            }
        }
    }

    /// Ends the process while the machine keeps running: all writes become durable.
    pub fn kill(&mut self) {
        for (_, write) in std::mem::take(&mut self.pending) {
            put(&mut self.durable, &write);
            if matches!(write.file, LogFile::Segment(_)) {
                self.shadow.write(&write.bytes);
            }
        }
        self.retired.clear();
        self.syncing = None;
    }

    /// Returns the durable log content, decoded for checkers.
    pub fn shadow(&self) -> &Shadow {
        &self.shadow
    }

    /// Returns the number of segments that the node has written and not retired.
    pub fn segments(&self) -> usize {
        let is_kept = |file: &&LogFile| matches!(file, LogFile::Segment(segment) if !self.retired.contains(segment));
        self.durable.keys().filter(is_kept).count()
    }

    /// Returns the files that a restarted process reads: durable bytes and the page cache.
    pub fn image(&self) -> DiskImage {
        let mut written = self.durable.clone();
        for (_, write) in &self.pending {
            put(&mut written, write);
        }
        image_of(written)
    }

    /// Returns the files that a restart would read after a power failure that loses all unsynced writes.
    pub fn durable_image(&self) -> DiskImage {
        image_of(self.durable.clone())
    }

    /// Flips one bit in a durable segment. Does nothing if there is none.
    pub fn flip(&mut self, rng: &mut Rng) {
        let segments: Vec<LogFile> = self
            .durable
            .iter()
            .filter(|(file, bytes)| matches!(file, LogFile::Segment(_)) && !bytes.is_empty())
            .map(|(file, _)| *file)
            .collect();
        let Some(file) = rng.pick(&segments) else { return };
        let Some(bytes) = self.durable.get_mut(file) else { return };
        let place = || usize::try_from(rng.below(bytes.len() as u64)).unwrap_or(0);
        let places: Vec<usize> = std::iter::repeat_with(place).take(FLIP_TRIES).collect();
        let holds_data = |at: &&usize| {
            let start = **at - **at % SECTOR;
            bytes[start..].iter().take(SECTOR).any(|byte| *byte != 0)
        };
        let at = places.iter().find(holds_data).copied().unwrap_or(places[0]);
        bytes[at] ^= 1 << rng.below(8);
    }

    /// Damages a sector of the newest segment: its first, a recent one or any. All writes must be durable.
    ///
    /// The newest batch is spared, because no recovery can distinguish its loss from a write that never happened.
    pub(crate) fn damage(&mut self, damage: LogDamage, rng: &mut Rng) {
        let Some((file, end)) = self.newest else { return };
        let Some(bytes) = self.durable.get_mut(&file) else { return };
        let (sectors, _) = bytes[..end as usize].as_chunks_mut::<SECTOR>();
        let used: Vec<usize> =
            (0..sectors.len()).filter(|at| sectors[*at] != [0; SECTOR]).collect();
        let Some(&any) = rng.pick(&used) else { return };
        let recent = one_of(rng, &used[used.len().saturating_sub(8)..]);
        let at = one_of(rng, &[used[0], recent, recent, any]);
        match damage {
            LogDamage::Byte => {
                let last = sectors[at].iter().rposition(|byte| *byte != 0).unwrap_or(0);
                sectors[at][rng.between(0, last as u64) as usize] ^= 1 << rng.below(8);
            }
            LogDamage::Zeroed => {
                let count = one_of(rng, &[1, 8, 64]);
                sectors[at..].iter_mut().take(count).for_each(|sector| *sector = [0; SECTOR]);
            }
            LogDamage::Misdirected => sectors[at] = sectors[one_of(rng, &used)],
        }
    }

    /// Flips one bit near the end of the durable log.
    pub fn flip_newest(&mut self, rng: &mut Rng) {
        let written = |(file, bytes): (&LogFile, &mut Vec<u8>)| {
            let last = bytes.iter().rposition(|byte| *byte != 0)?;
            matches!(file, LogFile::Segment(_)).then_some((*file, last))
        };
        // Segment numbers ascend. Preallocated segments are all zeros.
        let Some((file, last)) = self.durable.iter_mut().rev().find_map(written) else { return };
        let Some(bytes) = self.durable.get_mut(&file) else { return };
        let back = usize::try_from(rng.below(NEWEST_BYTES)).unwrap_or(0);
        bytes[last.saturating_sub(back)] ^= 1 << rng.below(8);
    }
}
