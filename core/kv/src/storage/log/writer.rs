//! Writer of the log: plans file writes for records, and finds segments that can be removed.
//!
//! The shell performs the writes and reports when they are durable. The writer keeps no entries. It keeps votes
//! and node records, because every segment begins with them.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use bytes::Bytes;

use super::format::{
    FLAG_CHECKPOINT, FLAG_NO_VOTES, FLAG_SEAL, HEADER_BYTES, Header, Outgoing, chain_origin,
    encode, padded, record_bytes,
};
use super::record::{LogRecord, NODE};
use super::recover::Resume;
use super::usage::Usage;
use super::votes::{STATE_BYTES_MAX, States, VoteCopy};
use crate::knob;
use shardforge_base::id::ShardId;
use shardforge_base::limit;
use shardforge_base::time::Mono;

/// A file of the log directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum LogFile {
    /// A segment by number.
    Segment(u64),
    /// Copy 0 or 1 of the vote file. It is always written as a whole.
    Votes(u8),
}

/// A write to a log file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LogWrite {
    /// The file. It is created if it does not exist.
    pub file: LogFile,
    /// Offset in the file, in bytes.
    pub offset: u64,
    /// The bytes to write.
    pub bytes: Bytes,
}

/// Writes that become durable together.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AppendPlan {
    /// Number to pass to [`LogWriter::persisted`] when the writes are durable. Later plans have larger numbers.
    pub ticket: u64,
    /// The writes, in order.
    pub writes: Vec<LogWrite>,
    /// Whether this is a seal. No request waits for it.
    pub seal: bool,
}

/// Live entries of a group that prevent the removal of the oldest segment. Purge them, or write them again with
/// [`LogWriter::rewrite`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Straggler {
    /// The group.
    pub group: ShardId,
    /// First index.
    pub first: u64,
    /// Last index.
    pub last: u64,
    /// Payload bytes.
    pub bytes: u64,
}

/// Size limits of a log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogConfig {
    /// Size of a segment in bytes. A batch that does not fit begins a new segment. A batch that is larger than
    /// this gets a segment of its own.
    pub segment_bytes: u64,
    /// Maximum size of a batch in bytes. More records are written in several batches.
    pub batch_bytes_max: usize,
    /// Number of segments above which the oldest one should be freed.
    pub segments_max: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: limit::SEGMENT_BYTES,
            batch_bytes_max: knob::log_batch_bytes_max(),
            segments_max: knob::log_segments_max(),
        }
    }
}

/// A batch that is not durable yet.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    sequence: u64,
    mark: u64,
    first_segment: u64,
    vote_slot: Option<u8>,
}

/// Writer of a log.
#[derive(Debug)]
pub struct LogWriter {
    config: LogConfig,
    log_id: u64,
    life: u64,
    segment: u64,
    offset: u64,
    sequence: u64,
    chain: u32,
    /// The newest batch known durable.
    durable: u64,
    /// The durable mark of the last written header.
    named: u64,
    /// The newest durable mark of a header that is durable itself.
    confirmed: u64,
    /// Batches and the first needed segment in their header. Both numbers grow.
    announced: VecDeque<(u64, u64)>,
    in_flight: VecDeque<InFlight>,
    quiet_since: Mono,
    sealed: bool,
    begun: bool,
    /// Whether the last batch may contain a vote.
    wrote_vote: bool,
    /// The first segment that is still needed.
    start: u64,
    existing: BTreeSet<u64>,
    usage: Usage,
    states: States,
    state_number: u64,
    generation: u64,
    durable_slot: u8,
    /// Groups with void entries after a gap, and the first void index.
    cuts: Vec<(ShardId, u64)>,
}

impl LogWriter {
    /// Creates a writer that continues at the end found by the recovery, or begins a new log.
    ///
    /// The recovered data must be durable, so the shell syncs the files before it reads them.
    pub fn resume(resume: Resume, config: LogConfig) -> Self {
        let state_number = resume.state_number;
        Self {
            config,
            log_id: resume.log_id,
            life: resume.life,
            segment: resume.segment,
            offset: resume.offset,
            sequence: resume.sequence,
            chain: resume.chain,
            durable: resume.sequence - 1,
            named: 0,
            confirmed: 0,
            announced: VecDeque::new(),
            in_flight: VecDeque::new(),
            quiet_since: Mono::ZERO,
            sealed: false,
            begun: false,
            wrote_vote: true,
            start: resume.start,
            existing: resume.existing,
            usage: resume.usage,
            states: resume.states,
            state_number,
            generation: resume.generation,
            durable_slot: resume.durable_slot,
            cuts: resume.cuts,
        }
    }

    /// Plans the writes of some records, in order. They are durable once [`LogWriter::persisted`] was called
    /// with the plan's ticket.
    ///
    /// # Panics
    ///
    /// If there are no records, or if one exceeds its maximum size: about `ENTRY_BYTES_MAX` for an entry, 4 KiB
    /// for a vote or node record. The caller must check this first.
    pub fn append(&mut self, records: Vec<(ShardId, LogRecord)>) -> AppendPlan {
        assert!(!records.is_empty(), "nothing to append");
        let mut writes = Vec::new();
        let state_changed = records.iter().any(|(_, r)| r.is_state());
        let outgoing: Vec<_> =
            records.into_iter().map(|(group, record)| self.number(group, record)).collect();
        let vote_slot = (state_changed || !self.begun).then(|| self.write_vote_copy(&mut writes));
        if !mem::replace(&mut self.begun, true) {
            self.write_checkpoint(&mut writes);
        }
        self.write_batches(outgoing, 0, &mut writes);
        if let Some(last) = self.in_flight.back_mut() {
            last.vote_slot = vote_slot;
        }
        self.sealed = false;
        AppendPlan { ticket: self.sequence - 1, writes, seal: false }
    }

    /// Appends entries again, so that the segments with their old copies can be removed.
    pub fn rewrite(&mut self, records: Vec<(ShardId, LogRecord)>) -> AppendPlan {
        let copied: Vec<_> = records
            .iter()
            .filter_map(|(group, record)| match record {
                LogRecord::Entry(entry) => Some((*group, entry.position.index)),
                _ => None,
            })
            .collect();
        let before = self.segment;
        let plan = self.append(records);
        for run in copied.chunk_by(|(g, i), (h, j)| g == h && i + 1 == *j) {
            if let (Some((group, first)), Some((_, last))) = (run.first(), run.last()) {
                self.usage.forget(*group, *first, *last, before);
            }
        }
        plan
    }

    /// Records that all writes up to this ticket are durable. Returns the segments that can be removed.
    pub fn persisted(&mut self, now: Mono, ticket: u64) -> Vec<u64> {
        assert!(ticket < self.sequence, "a sync of a batch that was never written");
        self.durable = self.durable.max(ticket);
        self.quiet_since = now;
        while let Some(batch) = self.in_flight.front().filter(|b| b.sequence <= ticket).copied() {
            self.in_flight.pop_front();
            self.confirmed = self.confirmed.max(batch.mark);
            self.durable_slot = batch.vote_slot.unwrap_or(self.durable_slot);
            let known = self.announced.back().map_or(self.start, |(_, first)| *first);
            if known < batch.first_segment {
                self.announced.push_back((batch.sequence, batch.first_segment));
            }
        }
        // Recovery takes the first needed segment from headers at or below the durable mark. So only those can free segments.
        let confirmed = self.confirmed;
        while let Some((_, first)) = self.announced.pop_front_if(|(seq, _)| *seq <= confirmed) {
            self.start = first;
        }
        let kept = self.existing.split_off(&self.start);
        mem::replace(&mut self.existing, kept).into_iter().collect()
    }

    /// Returns the time at which to seal the log if it stays idle. Returns `None` if no seal is needed.
    pub fn seal_due(&self) -> Option<Mono> {
        let quiet = self.in_flight.is_empty() && self.begun;
        (quiet && !self.sealed && self.named < self.durable)
            .then(|| self.quiet_since + knob::log_seal_after())
    }

    /// Plans the write of a seal, which makes the durable mark itself durable. Returns `None` if no seal is
    /// due.
    pub fn seal(&mut self, now: Mono) -> Option<AppendPlan> {
        if now < self.seal_due()? {
            return None;
        }
        let mut writes = Vec::new();
        self.write_batch(Vec::new(), FLAG_SEAL, &mut writes);
        self.sealed = true;
        Some(AppendPlan { ticket: self.sequence - 1, writes, seal: true })
    }

    /// Makes another seal due if segments are no longer needed. They can be removed only after later batches are
    /// durable, and an idle log has none.
    pub fn seal_again_if_freed(&mut self) {
        self.sealed &= self.usage.first_needed(self.segment) <= self.start;
    }

    /// The random id that the log has got at its creation.
    pub fn id(&self) -> u64 {
        self.log_id
    }

    /// The newest ticket known durable.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// The newest ticket given out.
    pub fn last_ticket(&self) -> u64 {
        self.sequence - 1
    }

    /// Segments in use, the active one included.
    pub fn segment_count(&self) -> u64 {
        self.segment + 1 - self.usage.first_needed(self.segment)
    }

    /// Number of segments above which the oldest one should be freed.
    pub fn segments_max(&self) -> u64 {
        self.config.segments_max
    }

    /// Returns the live entries in the oldest needed segment if more than `segments_max` segments are in use.
    /// Otherwise returns nothing.
    pub fn stragglers(&self, segments_max: u64) -> Vec<Straggler> {
        if self.segment_count() <= segments_max {
            return Vec::new();
        }
        let holders = self.usage.holders(self.usage.first_needed(self.segment));
        let of = |(group, first, last, bytes)| Straggler { group, first, last, bytes };
        holders.into_iter().map(of).collect()
    }

    /// Assigns a number to a state record, and stores the state.
    fn number(&mut self, group: ShardId, record: LogRecord) -> Outgoing {
        if !record.is_state() {
            return Outgoing { group, record, number: 0 };
        }
        self.state_number += 1;
        let number = self.state_number;
        match &record {
            LogRecord::Vote(bytes) => {
                assert!(bytes.len() <= STATE_BYTES_MAX, "vote exceeds its maximum size");
                assert!(group != NODE, "a vote needs a group");
                self.states.offer((group, 0), number, bytes.clone());
            }
            LogRecord::NodeMeta { key, bytes } => {
                assert!(bytes.len() <= STATE_BYTES_MAX, "node record exceeds its maximum size");
                assert!(group == NODE, "a node record belongs to the node");
                self.states.offer((NODE, *key), number, bytes.clone());
            }
            _ => self.states.remove(group, number),
        }
        Outgoing { group, record, number }
    }

    /// Writes one copy of the vote file, and returns its number. The other copy has no unsynced write, so that a power failure
    /// leaves it intact.
    fn write_vote_copy(&mut self, writes: &mut Vec<LogWrite>) -> u8 {
        self.generation += 1;
        let unsynced = self.in_flight.iter().rev().find_map(|batch| batch.vote_slot);
        let slot = unsynced.unwrap_or(1 - self.durable_slot);
        let copy = VoteCopy {
            log_id: self.log_id,
            slot,
            generation: self.generation,
            mark: self.durable,
            states: self.states.clone(),
        };
        writes.push(LogWrite { file: LogFile::Votes(slot), offset: 0, bytes: copy.encode() });
        slot
    }

    /// Plans a checkpoint: it repeats node records, votes, purge points and `Suspect` records, so that these need no older segment.
    /// The first one after a recovery also truncates each suspect group after its last recovered entry.
    fn write_checkpoint(&mut self, writes: &mut Vec<LogWrite>) {
        let mut records = Vec::new();
        let mut push = |group, record, number| records.push(Outgoing { group, record, number });
        for (key, number, bytes) in self.states.metas() {
            push(NODE, LogRecord::NodeMeta { key, bytes: bytes.clone() }, number);
        }
        for (group, number, bytes) in self.states.votes() {
            push(group, LogRecord::Vote(bytes.clone()), number);
        }
        for (group, used) in &self.usage.groups {
            if let Some(up_to) = used.purged {
                push(*group, LogRecord::Purge { up_to }, 0);
            }
            if let Some(suspect) = &used.suspect {
                push(*group, suspect.clone(), 0);
            }
        }
        for (group, from) in mem::take(&mut self.cuts) {
            push(group, LogRecord::Truncate { from }, 0);
        }
        if !records.is_empty() {
            self.write_batches(records, FLAG_CHECKPOINT, writes);
        }
    }

    fn write_batches(&mut self, records: Vec<Outgoing>, flags: u16, writes: &mut Vec<LogWrite>) {
        let mut batch = Vec::with_capacity(records.len());
        let mut bytes = HEADER_BYTES;
        for outgoing in records {
            let more = record_bytes(&outgoing.record);
            if !batch.is_empty() && self.config.batch_bytes_max < bytes + more {
                self.write_batch(mem::take(&mut batch), flags, writes);
                bytes = HEADER_BYTES;
            }
            bytes += more;
            batch.push(outgoing);
        }
        self.write_batch(batch, flags, writes);
    }

    /// Encodes one batch and adds its write to `writes`. If it does not fit, a new segment with a checkpoint begins first.
    fn write_batch(&mut self, records: Vec<Outgoing>, flags: u16, writes: &mut Vec<LogWrite>) {
        let body: usize = records.iter().map(|r| record_bytes(&r.record)).sum();
        let end = self.offset + padded(HEADER_BYTES + body) as u64;
        // A checkpoint does not begin a new segment, because a new segment begins with a checkpoint.
        let roll = self.config.segment_bytes < end && 0 < self.offset;
        if roll && flags != FLAG_CHECKPOINT {
            self.segment += 1;
            self.offset = 0;
            self.write_checkpoint(writes);
        }

        // Flag the batch if neither it nor the one before it has a vote. Recovery uses this after damage.
        let has_vote = records.iter().any(|r| matches!(r.record, LogRecord::Vote(_)));
        let near_vote = mem::replace(&mut self.wrote_vote, has_vote) || has_vote;
        let mut header = Header {
            flags: if near_vote { flags } else { flags | FLAG_NO_VOTES },
            log_id: self.log_id,
            life: self.life,
            segment: self.segment,
            offset: u32::try_from(self.offset).unwrap_or(u32::MAX),
            body_bytes: 0,
            sequence: self.sequence,
            mark: self.durable,
            first_segment: self.usage.first_needed(self.segment),
            chain: self.chain,
            record_count: 0,
            directory_crc: 0,
            crc: 0,
        };
        let bytes = encode(&mut header, &records);
        for outgoing in &records {
            self.usage.note(self.segment, outgoing.group, &outgoing.record);
        }

        // Plan the write, and track it until it is durable.
        let len = bytes.len() as u64;
        let file = LogFile::Segment(self.segment);
        self.existing.insert(self.segment);
        writes.push(LogWrite { file, offset: self.offset, bytes });
        self.in_flight.push_back(InFlight {
            sequence: header.sequence,
            mark: header.mark,
            first_segment: header.first_segment,
            vote_slot: None,
        });

        // Advance to the next batch, whose header is chained to this one by the checksum.
        self.named = header.mark;
        self.offset += len;
        self.sequence += 1;
        self.chain = header.crc;
    }
}

impl Resume {
    /// The state for a new log.
    pub(super) fn fresh(log_id: u64, segment: u64) -> Self {
        Self {
            log_id,
            life: 1,
            segment,
            offset: 0,
            sequence: 1,
            chain: chain_origin(log_id),
            start: segment,
            existing: BTreeSet::new(),
            usage: Usage::default(),
            states: States::default(),
            state_number: 0,
            generation: 0,
            durable_slot: 1,
            cuts: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::storage::log::recover;

    /// Seed 200005 with `light,splits,shards`.
    #[test]
    fn only_one_copy_of_the_vote_file_has_unsynced_writes() {
        let fresh = recover(&BTreeMap::new(), &[], 7);
        let mut writer = LogWriter::resume(fresh.resume, LogConfig::default());
        let vote = |writer: &mut LogWriter| {
            let plan = writer.append(vec![(ShardId(1), LogRecord::Vote(Bytes::from_static(b"v")))]);
            (plan.ticket, plan.writes[0].file)
        };
        let first = vote(&mut writer);
        let second = vote(&mut writer);
        writer.persisted(Mono::ZERO, first.0);
        let third = vote(&mut writer);
        assert_eq!([second.1, third.1], [first.1; 2]);
        writer.persisted(Mono::ZERO, third.0);
        assert_ne!(vote(&mut writer).1, third.1);
    }
}
