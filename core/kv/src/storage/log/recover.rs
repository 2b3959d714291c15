//! Recovery: reads the files of a log after a start, and determines what was lost and where writing continues.
//!
//! First all headers are read to find the durable mark. Then the batches are read in order. A broken batch at
//! or below the mark is damage. A broken batch above the mark is a torn write, and the log ends before it. The
//! caller must sync the files before it reads them, so that everything recovered is durable.
//!
//! Any bytes give a result. None cause a panic, or need more memory than a few times their length.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::format::{
    BLOCK_BYTES, Body, Expected, FLAG_NO_VOTES, FoundRecord, Header, chain_origin, decode, padded,
};
use super::record::{KIND_ENTRY, LogRecord, NODE, NUMBER_MAX};
use super::replay::{Copies, RecoveredGroup, Replay, Trust};
use super::usage::Usage;
use super::votes::{States, VoteCopy};
use shardforge_base::id::ShardId;

/// State of the log as a whole. [`RecoveredGroup::trust`] is the state of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// The log ends with a seal, or was never written.
    Clean,
    /// The log ends without a seal, and nothing follows: the node crashed while it was writing. No durable data
    /// is missing.
    AbsentTail,
    /// A broken batch above the mark was removed, with all that followed it.
    TornTail(TornTail),
    /// A batch at or below the mark is broken, and durable records of these groups are lost. If the set is
    /// empty, only records of the node itself were hit, and their second copy was used.
    Damaged(BTreeSet<ShardId>),
}

/// Records that may be lost in a torn tail.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TornTail {
    /// Number of removed batches, as far as their headers are readable.
    pub batches: u64,
    /// The groups with records in these batches, and the highest index of their lost entries, if there are any.
    /// `None` if this is not readable, so that all groups may be affected.
    pub groups: Option<BTreeMap<ShardId, Option<u64>>>,
}

/// Result of a recovery.
#[derive(Debug)]
pub struct Recovered {
    /// All groups that are not removed.
    pub groups: BTreeMap<ShardId, RecoveredGroup>,
    /// The records of the node itself, by key. Empty if the log was never written, or if nothing of it is left.
    pub node_meta: BTreeMap<u8, Bytes>,
    /// State of the log as a whole.
    pub verdict: Verdict,
    /// For [`super::LogWriter::resume`].
    pub resume: Resume,
}

/// State with which the writer continues.
#[derive(Debug)]
pub struct Resume {
    pub(super) log_id: u64,
    pub(super) life: u64,
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) sequence: u64,
    pub(super) chain: u32,
    /// The first segment that is still needed.
    pub(super) start: u64,
    pub(super) existing: BTreeSet<u64>,
    pub(super) usage: Usage,
    pub(super) states: States,
    pub(super) state_number: u64,
    pub(super) generation: u64,
    pub(super) durable_slot: u8,
    pub(super) cuts: Vec<(ShardId, u64)>,
}

/// Recovers a log from its segments, by number, and from the existing copies of the vote file.
///
/// `fresh_log_id` is a random number. It becomes the id of the log if there is none yet.
pub fn recover(
    segments: &BTreeMap<u64, Bytes>,
    vote_files: &[Bytes],
    fresh_log_id: u64,
) -> Recovered {
    let copies = read_copies(vote_files);
    let Some(survey) = Survey::of(segments, copies.best.as_ref()) else {
        return recover_without_headers(segments, &copies, fresh_log_id);
    };

    // Replay the batches in order, then add the states of the vote file.
    let mut walk = Walk::begin(segments, &survey);
    let end = walk.run();
    let mut replay = walk.replay;
    let groups = replay.finish(&copies);

    // Classify the end of the log. Damage has priority over a torn or absent tail.
    let verdict = match end.torn {
        _ if replay.damage_found => Verdict::Damaged(untrusted(&groups)),
        Some(torn) => Verdict::TornTail(torn),
        None if survey.mark + 1 < end.sequence && !end.sealed => Verdict::AbsentTail,
        None => Verdict::Clean,
    };

    // Compute the state from which the next incarnation of the writer continues.
    let cuts = groups.iter().filter(|(_, g)| g.trust != Trust::Whole).map(|(id, g)| (*id, g.end()));
    let copy_number = copies.best.as_ref().map_or(0, |c| c.states.number_max());
    let resume = Resume {
        log_id: survey.log_id,
        life: survey.life_max + 1,
        segment: end.segment,
        offset: end.offset as u64,
        sequence: end.sequence,
        chain: end.chain,
        start: survey.start,
        existing: segments.keys().copied().collect(),
        state_number: replay.states.number_max().max(copy_number).max(replay.number_max()),
        cuts: cuts.collect(),
        usage: replay.usage,
        states: replay.states,
        generation: copies.generation(),
        durable_slot: copies.durable_slot(),
    };
    let node_meta = resume.states.metas().map(|(key, _, b)| (key, b.clone())).collect();
    Recovered { groups, node_meta, verdict, resume }
}

fn untrusted(groups: &BTreeMap<ShardId, RecoveredGroup>) -> BTreeSet<ShardId> {
    let damaged = |g: &RecoveredGroup| matches!(g.trust, Trust::Damaged { .. });
    groups.iter().filter(|(_, g)| damaged(g)).map(|(id, _)| *id).collect()
}

impl RecoveredGroup {
    /// The index after the last recovered entry.
    fn end(&self) -> u64 {
        let after_purge = self.purged.map_or(0, |purged| purged.index.saturating_add(1));
        self.entries.last().map_or(after_purge, |e| e.position.index.saturating_add(1))
    }
}

/// Returns the newest valid copy of the vote file and the number of broken ones. An empty file counts as neither.
fn read_copies(vote_files: &[Bytes]) -> Copies {
    let mut copies = Copies { best: None, broken: 0 };
    for bytes in vote_files.iter().filter(|b| !b.is_empty()) {
        match VoteCopy::decode(bytes) {
            Ok(copy) if copy.generation < NUMBER_MAX && copy.mark < NUMBER_MAX => {
                let newer = copies.best.as_ref().is_none_or(|b| b.generation < copy.generation);
                if newer {
                    copies.best = Some(copy);
                }
            }
            _ => copies.broken += 1,
        }
    }
    copies
}

impl Copies {
    /// Returns a generation for the writer that is above those of the existing copies.
    fn generation(&self) -> u64 {
        // A broken copy may have had the next generation.
        self.best.as_ref().map_or(0, |c| c.generation) + 1 + self.broken as u64
    }

    /// Returns the file of the best copy, or 1 if there is none. The writer overwrites the other file first.
    fn durable_slot(&self) -> u8 {
        self.best.as_ref().map_or(1, |c| c.slot)
    }
}

/// Recovers a log without readable headers: it is new, its first write was torn, or its segments are lost.
/// `fresh` becomes the id of the log if no copy of the vote file is readable.
fn recover_without_headers(
    segments: &BTreeMap<u64, Bytes>,
    copies: &Copies,
    fresh: u64,
) -> Recovered {
    let mut replay = Replay::default();
    let written = segments.values().any(|b| b.first_chunk::<4>().is_some_and(|m| m == b"SFLB"));
    if let Some(copy) = &copies.best {
        replay.meet(copy);
        // The mark shows that batches were durable. They are lost, and may have contained votes (`true`).
        if 0 < copy.mark {
            replay.blind_damage(0, true);
        } else {
            replay.torn(None);
        }
    }
    let groups = replay.finish(copies);
    let verdict = match (&copies.best, written || 0 < copies.broken) {
        // Only the vote file is left. The segments are lost or were never durable.
        (Some(copy), _) if 0 < copy.mark => Verdict::Damaged(groups.keys().copied().collect()),
        (_, true) | (Some(_), _) => Verdict::TornTail(TornTail::default()),
        (None, false) => Verdict::Clean,
    };
    let log_id = copies.best.as_ref().map_or(fresh, |c| c.log_id);
    let last = segments.range(..NUMBER_MAX).next_back().map_or(0, |(id, _)| *id);
    // Segment 1 belongs to a log that begins with batch 1.
    let segment = if verdict == Verdict::Clean { 1 } else { last.max(1) + 1 };
    let mark = copies.best.as_ref().map_or(0, |c| c.mark);
    let mut resume = Resume::fresh(log_id, segment);
    resume.sequence = mark + 1;
    // Earlier incarnations may have left batches that were not found. Use a number above all of them.
    resume.life = copies.generation();
    resume.existing = segments.keys().copied().collect();
    resume.state_number = copies.best.as_ref().map_or(0, |c| c.states.number_max());
    resume.generation = copies.generation();
    resume.durable_slot = copies.durable_slot();
    resume.usage = replay.usage;
    resume.states = replay.states;
    let node_meta = resume.states.metas().map(|(key, _, b)| (key, b.clone())).collect();
    Recovered { groups, node_meta, verdict, resume }
}

/// All readable headers of a log.
struct Survey {
    log_id: u64,
    /// Headers by segment and offset, without those that a later incarnation has made void.
    headers: BTreeMap<(u64, usize), Header>,
    mark: u64,
    /// The good copy of the vote file contains the votes of all batches up to this one.
    copied: u64,
    life_max: u64,
    sequence_max: u64,
    /// The first segment that is still needed.
    start: u64,
}

impl Survey {
    /// Collects the headers at all block boundaries. Returns `None` if this log has no readable one.
    /// `copy` is the best copy of the vote file. It determines the id of the log. Without it, the newest header does.
    fn of(segments: &BTreeMap<u64, Bytes>, copy: Option<&VoteCopy>) -> Option<Self> {
        let mut all = BTreeMap::new();
        for (id, image) in segments.range(..NUMBER_MAX) {
            for offset in (0..image.len()).step_by(BLOCK_BYTES) {
                let Some(header) = Header::read(&image[offset..]) else { continue };
                let sane = header.sequence < NUMBER_MAX && header.life < NUMBER_MAX;
                if sane && header.segment == *id && header.offset as usize == offset {
                    all.insert((*id, offset), header);
                }
            }
        }
        let newest = all.values().max_by_key(|h| (h.life, h.sequence)).map(|h| h.log_id);
        let log_id = copy.map(|c| c.log_id).or(newest)?;
        all.retain(|_, h| h.log_id == log_id);
        let life_max = all.values().map(|h| h.life).max()?;
        let mark = all.values().map(|h| h.mark).chain(copy.map(|c| c.mark)).max()?;
        let sequence_max = all.values().map(|h| h.sequence).max()?;
        // The first segment in a void header may result from a purge that is void too.
        drop_overtaken(&mut all);
        let lowest = all.keys().next()?.0;
        let sure = all.values().filter(|h| h.sequence <= mark);
        let start = sure.map(|h| h.first_segment).max().unwrap_or(lowest);
        let copied = copy.map_or(0, |copy| copy.mark);
        Some(Self { log_id, headers: all, mark, copied, life_max, sequence_max, start })
    }

    /// Whether the batches from number `first` to `last` may contain a vote that the vote file lacks.
    fn may_hide_vote(&self, first: u64, last: &Header) -> bool {
        // The flag covers only its own batch and the one before it.
        let has_none = last.flags & FLAG_NO_VOTES != 0 && last.sequence <= first + 1;
        self.copied < last.sequence && !has_none
    }

    /// The first header at or after a position that has at least the expected number and incarnation.
    fn next_after(&self, at: (u64, usize), expected: &Expected) -> Option<((u64, usize), Header)> {
        let fits = |h: &Header| expected.sequence <= h.sequence && expected.life <= h.life;
        self.headers.range(at..).find(|(_, h)| fits(h)).map(|(at, h)| (*at, *h))
    }
}

/// Removes void headers. An incarnation that begins at some sequence number voids all batches of earlier ones
/// from that number on.
fn drop_overtaken(headers: &mut BTreeMap<(u64, usize), Header>) {
    let mut begins: BTreeMap<u64, u64> = BTreeMap::new();
    for header in headers.values() {
        let begin = begins.entry(header.life).or_insert(header.sequence);
        *begin = header.sequence.min(*begin);
    }
    // From the last incarnation to the first: the lowest number that any later one has used.
    let mut least = u64::MAX;
    for begin in begins.values_mut().rev() {
        let first_sequence = *begin;
        *begin = least;
        least = least.min(first_sequence);
    }
    headers.retain(|_, h| begins.get(&h.life).is_none_or(|least| h.sequence < *least));
}

/// Where the log ends.
struct End {
    segment: u64,
    offset: usize,
    sequence: u64,
    chain: u32,
    sealed: bool,
    torn: Option<TornTail>,
}

/// What was found where a batch is expected.
enum Probe {
    Valid((u64, usize), Header),
    Broken,
    Absent,
}

struct Walk<'a> {
    segments: &'a BTreeMap<u64, Bytes>,
    survey: &'a Survey,
    replay: Replay,
    at: (u64, usize),
    expected: Expected,
    sealed: bool,
}

impl<'a> Walk<'a> {
    /// Starts at the oldest needed segment, and determines which batch is expected there. Segment 1 begins with batch 1.
    fn begin(segments: &'a BTreeMap<u64, Bytes>, survey: &'a Survey) -> Self {
        let at = (survey.start, 0);
        let log_id = survey.log_id;
        let first = survey.headers.range(at..).next();
        let expected = match first {
            _ if survey.start == 1 => {
                Expected { log_id, life: 1, sequence: 1, chain: chain_origin(log_id) }
            }
            Some((found, h)) if *found == at => {
                Expected { log_id, life: h.life, sequence: h.sequence, chain: h.chain }
            }
            // The checkpoint at the start of the oldest needed segment is lost. Everything before the first
            // readable batch is missing.
            Some((_, h)) => {
                let sequence = h.sequence.saturating_sub(1).max(1);
                Expected { log_id, life: 1, sequence, chain: 0 }
            }
            None => Expected { log_id, life: 1, sequence: survey.mark.max(1), chain: 0 },
        };
        let replay = Replay::default();
        Self { segments, survey, replay, at, expected, sealed: false }
    }

    /// Passes the batches to the replay in order, and returns where the log ends. It skips damage and stops at a torn write.
    fn run(&mut self) -> End {
        loop {
            match self.probe() {
                // Apply a batch with a valid header. A broken body is a torn write above the durable mark, else damage.
                Probe::Valid(at, header) => {
                    let body = decode(&header, self.bytes(at));
                    if !body.whole && self.survey.mark < header.sequence {
                        return self.torn(at, Some(&body));
                    }
                    self.replay.damage_found |= !body.whole;
                    let has_votes = self.survey.may_hide_vote(header.sequence, &header);
                    self.replay.apply(at.0, header.life, body, has_votes);
                    self.step_over(at, &header);
                }
                Probe::Absent if self.tail_is_empty() => return self.end(None),
                // Above the durable mark, a crash may have interrupted the write.
                Probe::Broken | Probe::Absent if self.survey.mark < self.expected.sequence => {
                    return self.torn(self.at, None);
                }
                // A durable batch is unreadable. Record the damage, and continue at the next valid header.
                Probe::Broken | Probe::Absent => {
                    let next = self.survey.next_after(self.at, &self.expected);
                    let life = next.map_or(self.expected.life, |(_, h)| h.life);
                    // The number of batches that are lost at the start of the oldest segment is unknown.
                    let first =
                        if self.at == (self.survey.start, 0) { 0 } else { self.expected.sequence };
                    let has_votes = next.is_none_or(|(_, h)| self.survey.may_hide_vote(first, &h));
                    self.replay.blind_damage(life, has_votes);
                    let Some((at, header)) = next else { return self.end_past_everything() };
                    self.at = at;
                    self.expected.life = header.life;
                    self.expected.sequence = header.sequence;
                    self.expected.chain = header.chain;
                }
            }
        }
    }

    fn bytes(&self, at: (u64, usize)) -> &'a [u8] {
        self.segments.get(&at.0).and_then(|image| image.get(at.1..)).unwrap_or_default()
    }

    /// Looks for the next batch after the last one, and at the start of the next segment.
    fn probe(&self) -> Probe {
        let places = [self.at, (self.at.0 + 1, 0)];
        for at in places {
            let fits = |h: &&Header| {
                h.sequence == self.expected.sequence
                    && h.chain == self.expected.chain
                    && self.expected.life <= h.life
            };
            if let Some(header) = self.survey.headers.get(&at).filter(fits) {
                return Probe::Valid(at, *header);
            }
        }
        let left = |at: &(u64, usize)| Header::resembles(self.bytes(*at), &self.expected);
        if places.iter().any(left) { Probe::Broken } else { Probe::Absent }
    }

    /// Whether the log can end here: the expected batch is above the durable mark, and no header of it or of a later one follows.
    fn tail_is_empty(&self) -> bool {
        self.survey.mark < self.expected.sequence
            && self.survey.next_after(self.at, &self.expected).is_none()
    }

    fn step_over(&mut self, at: (u64, usize), header: &Header) {
        self.at = (at.0, at.1 + header.span_bytes());
        self.expected.life = header.life;
        self.expected.sequence = header.sequence + 1;
        self.expected.chain = header.crc;
        self.sealed = header.record_count == 0;
    }

    /// Ends the log before the expected batch, which is broken and above the mark.
    /// `at` is its segment and offset. `body` is `None` if its header is not readable.
    fn torn(&mut self, at: (u64, usize), body: Option<&Body>) -> End {
        // Collect the groups that lose records in this batch and in all later ones. `None` means any group.
        let mut groups = body.and_then(legible_groups);
        let mut batches = 1;
        let from = (at.0, at.1 + BLOCK_BYTES);
        let fits =
            |h: &&Header| self.expected.sequence < h.sequence && self.expected.life <= h.life;
        let later: Vec<_> = self
            .survey
            .headers
            .range(from..)
            .filter(|(_, h)| fits(h))
            .map(|(a, h)| (*a, *h))
            .collect();
        for (at, header) in later {
            batches += 1;
            let lost = legible_groups(&decode(&header, self.bytes(at)));
            groups = groups.zip(lost).map(|(mut groups, lost)| {
                for (id, lost_to) in lost {
                    let known = groups.entry(id).or_default();
                    *known = (*known).max(lost_to);
                }
                groups
            });
        }
        self.replay.torn(groups.as_ref());
        let end = self.end(None);
        // A batch without a readable header may have been durable, with records of any group.
        if !self.skip_to_end() {
            groups = None;
            self.replay.torn(None);
        }
        End { torn: Some(TornTail { batches, groups }), ..end }
    }

    /// Follows the chain of headers. Returns whether no trace of a further batch is left.
    fn skip_to_end(&mut self) -> bool {
        while let Probe::Valid(at, header) = self.probe() {
            self.step_over(at, &header);
        }
        matches!(self.probe(), Probe::Absent) && self.tail_is_empty()
    }

    fn end(&self, torn: Option<TornTail>) -> End {
        let len = self.segments.get(&self.at.0).map_or(0, Bytes::len);
        // The length in a damaged batch may exceed the segment. Continue in the next segment then, where the
        // next batch may be too.
        let (segment, offset) = if padded(len) < self.at.1 { (self.at.0 + 1, 0) } else { self.at };
        End {
            segment,
            offset,
            sequence: self.expected.sequence,
            chain: self.expected.chain,
            sealed: self.sealed,
            torn,
        }
    }

    /// Ends the log after damage that no readable batch follows. Writing continues in a new segment, with
    /// numbers that were never used.
    fn end_past_everything(&self) -> End {
        let last = self.segments.range(..NUMBER_MAX).next_back().map_or(0, |(id, _)| *id);
        End {
            segment: last.max(self.at.0) + 1,
            offset: 0,
            sequence: self.survey.sequence_max.max(self.survey.mark) + 1,
            chain: self.expected.chain,
            sealed: false,
            torn: None,
        }
    }
}

/// The groups of a batch with the highest index of their entries. `None` if a directory entry is not readable.
fn legible_groups(body: &Body) -> Option<BTreeMap<ShardId, Option<u64>>> {
    let mut groups: BTreeMap<ShardId, Option<u64>> = BTreeMap::new();
    for found in &body.records {
        let (id, index) = match found {
            FoundRecord::Record(id, LogRecord::Entry(entry), _) => {
                (*id, Some(entry.position.index))
            }
            FoundRecord::Spoiled(id, fields) if fields.kind == KIND_ENTRY => {
                (*id, Some(fields.index))
            }
            FoundRecord::Record(id, ..) | FoundRecord::Spoiled(id, _) => (*id, None),
            FoundRecord::Illegible => return None,
        };
        if id != NODE {
            let known = groups.entry(id).or_default();
            *known = (*known).max(index);
        }
    }
    Some(groups)
}
