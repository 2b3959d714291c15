//! Body of the fuzz target `log_segment`, which recovers a log from any bytes.
//!
//! # Format of the input
//!
//! ```text
//! segments u8 (modulo 3, plus 1) · two vote files, each: length u16be, bytes ·
//! the segments, one behind the other, each of as many blocks
//! ```
//!
//! For any bytes there must be a result, no panic, and no use of more memory than a few times their length.
//! Records that are written afterwards must be found by the next recovery. The same is tried again with all
//! checksums and chain values corrected, so that the fuzzer gets past these checks. In that case the written
//! records may be lost, because other forged numbers may make them void.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::format::{BLOCK_BYTES, ENTRY_BYTES, HEADER_BYTES, chain_origin};
use super::{
    EntryKind, LogConfig, LogEntry, LogFile, LogPosition, LogRecord, LogWriter, Recovered, Verdict,
    recover,
};
use shardforge_base::id::ShardId;
use shardforge_base::time::Mono;

/// The group to which records are written after the recovery.
const PROBE: ShardId = ShardId(0x7072_6f62);
/// Small, so that a log of a few blocks continues in another segment.
const CONFIG: LogConfig =
    LogConfig { segment_bytes: 64 << 10, batch_bytes_max: 32 << 10, segments_max: 2 };

/// The files of a log.
#[derive(Clone, Debug, Default)]
struct Files(BTreeMap<LogFile, Vec<u8>>);

/// Recovers a log from any bytes and checks the result.
///
/// # Panics
///
/// If one of the properties in the module's documentation does not hold.
pub fn log_segment(bytes: &[u8]) {
    let files = Files::parse(bytes);
    let found = files.recover();
    check_recovery(&files, &found);
    append_and_recover(files.clone(), found, true);
    let forged = files.forged();
    let found = forged.recover();
    check_recovery(&forged, &found);
    append_and_recover(forged, found, false);
}

/// Returns the fuzz input that represents these files. The corpus is made with it.
pub fn log_segment_input(votes: [&[u8]; 2], segments: &[&[u8]]) -> Vec<u8> {
    let mut out = vec![(segments.len().max(1) - 1) as u8];
    for file in votes {
        out.extend((file.len() as u16).to_be_bytes());
        out.extend(file);
    }
    let blocks = segments.iter().map(|s| s.len().div_ceil(BLOCK_BYTES)).max().unwrap_or(0);
    for segment in segments {
        let mut image = segment.to_vec();
        image.resize(blocks * BLOCK_BYTES, 0);
        out.extend(image);
    }
    out
}

impl Files {
    fn parse(bytes: &[u8]) -> Self {
        let mut files = Self::default();
        let Some((count, mut rest)) = bytes.split_first() else { return files };
        for slot in 0..2 {
            let Some((len, tail)) = rest.split_first_chunk::<2>() else { return files };
            let len = usize::from(u16::from_be_bytes(*len)).min(tail.len());
            let (file, tail) = tail.split_at(len);
            files.0.insert(LogFile::Votes(slot), file.to_vec());
            rest = tail;
        }
        let count = usize::from(count % 3) + 1;
        let blocks = rest.len().div_ceil(BLOCK_BYTES).div_ceil(count).max(1);
        for (at, segment) in rest.chunks(blocks * BLOCK_BYTES).enumerate() {
            files.0.insert(LogFile::Segment(at as u64 + 1), segment.to_vec());
        }
        files
    }

    fn recover(&self) -> Recovered {
        let mut segments = BTreeMap::new();
        let mut votes = Vec::new();
        for (file, image) in &self.0 {
            let image = Bytes::copy_from_slice(image);
            match file {
                LogFile::Segment(id) => drop(segments.insert(*id, image)),
                LogFile::Votes(_) => votes.push(image),
            }
        }
        recover(&segments, &votes, 77)
    }

    fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    fn put(&mut self, file: LogFile, at: usize, bytes: &[u8]) {
        let image = self.0.entry(file).or_default();
        image.resize(image.len().max(at + bytes.len()), 0);
        image[at..at + bytes.len()].copy_from_slice(bytes);
    }

    /// Returns the same files with correct checksums, and with every batch chained to the one before it.
    fn forged(&self) -> Self {
        let mut forged = self.clone();
        let mut chain = None;
        for (file, image) in &mut forged.0 {
            match file {
                LogFile::Segment(id) => forge_segment(*id, image, &mut chain),
                LogFile::Votes(_) => forge_votes(image),
            }
        }
        forged
    }
}

fn put_crc(bytes: &mut [u8], covered: std::ops::Range<usize>, at: usize) {
    let crc = crc32c::crc32c(&bytes[covered]);
    bytes[at..at + 4].copy_from_slice(&crc.to_be_bytes());
}

fn number(bytes: &[u8], at: usize) -> usize {
    bytes.get(at..at + 4).map_or(0, |b| b.iter().fold(0, |n, b| n << 8 | usize::from(*b)))
}

/// Corrects the batches of a segment. The offsets are those of `docs/internals/formats.md`.
fn forge_segment(id: u64, image: &mut [u8], chain: &mut Option<u32>) {
    let mut at = 0;
    while at + HEADER_BYTES <= image.len() {
        let batch = &mut image[at..];
        let mut blocks = 1;
        if batch.starts_with(b"SFLB") {
            let log_id: [u8; 8] = std::array::from_fn(|i| batch[8 + i]);
            batch[24..32].copy_from_slice(&id.to_be_bytes());
            batch[32..36].copy_from_slice(&(at as u32).to_be_bytes());
            let before = chain.unwrap_or_else(|| chain_origin(u64::from_be_bytes(log_id)));
            batch[64..68].copy_from_slice(&before.to_be_bytes());
            forge_directory(batch);
            put_crc(batch, 0..HEADER_BYTES - 4, HEADER_BYTES - 4);
            *chain = Some(number(batch, HEADER_BYTES - 4) as u32);
            blocks = (HEADER_BYTES + number(batch, 36)).div_ceil(BLOCK_BYTES).max(1);
        }
        at += blocks * BLOCK_BYTES;
    }
}

fn forge_directory(batch: &mut [u8]) {
    let entries = number(batch, 68).min((batch.len() - HEADER_BYTES) / ENTRY_BYTES);
    let payloads = HEADER_BYTES + entries * ENTRY_BYTES;
    for entry in 0..entries {
        let head = HEADER_BYTES + entry * ENTRY_BYTES;
        let from = payloads.saturating_add(number(batch, head + 24));
        let to = from.saturating_add(number(batch, head + 28));
        if to <= batch.len() {
            put_crc(batch, from..to, head + 32);
        }
        put_crc(batch, head..head + ENTRY_BYTES - 4, head + ENTRY_BYTES - 4);
    }
    put_crc(batch, HEADER_BYTES..payloads, 72);
}

fn forge_votes(image: &mut [u8]) {
    const HEAD: usize = 44;
    if HEAD <= image.len() {
        let end = HEAD.saturating_add(number(image, 32)).min(image.len());
        put_crc(image, HEAD..end, 36);
        put_crc(image, 0..HEAD - 4, HEAD - 4);
    }
}

/// Checks the properties that hold for every recovery.
fn check_recovery(files: &Files, found: &Recovered) {
    let mut payload_bytes = 0;
    for (id, group) in &found.groups {
        let first = group.entries.first().map(|e| e.position.index);
        for (entry, at) in group.entries.iter().zip(first.unwrap_or(0)..) {
            assert_eq!(entry.position.index, at, "a gap in the entries of {id}");
            payload_bytes += entry.payload.len();
        }
        let begins = group.purged.map_or(0, |purged| purged.index.saturating_add(1));
        assert!(first.is_none_or(|first| first == begins), "{id} begins at {first:?}");
    }
    // A log may contain two copies of a payload, but no byte belongs to the payloads of two entries.
    assert!(payload_bytes <= files.len(), "{payload_bytes} of payloads in {} bytes", files.len());
    if let Verdict::Damaged(groups) = &found.verdict {
        let known = groups.iter().all(|id| found.groups.contains_key(id));
        assert!(known, "damaged groups that were not recovered: {groups:?}");
    }
}

/// Writes a vote and entries after a recovery, and recovers again. If `must_recover`, both must be found.
fn append_and_recover(mut files: Files, found: Recovered, must_recover: bool) {
    let mut writer = LogWriter::resume(found.resume, CONFIG);
    let vote = Bytes::from_static(b"probe");
    let entry = |index| {
        let position = LogPosition { term: 1, index };
        let payload = Bytes::from_static(b"written");
        LogRecord::Entry(LogEntry { position, kind: EntryKind::COMMAND, payload })
    };
    for records in [vec![LogRecord::Vote(vote.clone()), entry(0)], vec![entry(1)]] {
        let records = records.into_iter().map(|record| (PROBE, record)).collect();
        let plan = writer.append(records);
        assert!(!plan.writes.is_empty(), "an append wrote nothing");
        for write in &plan.writes {
            assert!(write.offset < CONFIG.segment_bytes.max(files.len() as u64), "{write:?}");
            files.put(write.file, write.offset as usize, &write.bytes);
        }
        for gone in writer.persisted(Mono::ZERO, plan.ticket) {
            files.0.remove(&LogFile::Segment(gone));
        }
    }
    let again = files.recover();
    check_recovery(&files, &again);
    let before = found.groups.contains_key(&PROBE);
    if must_recover && !before {
        let probe = again.groups.get(&PROBE);
        assert_eq!(probe.and_then(|g| g.vote.clone()), Some(vote), "the vote is lost: {again:?}");
        let count = probe.map_or(0, |g| g.entries.len());
        assert_eq!(count, 2, "entries written after a recovery are lost: {again:?}");
    }
}
