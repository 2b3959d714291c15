//! Read set of a transaction: the spans it has read, each with the timestamp up to which the result is known to be
//! valid.
//!
//! A commit at timestamp `c` requires that all reads are valid at `c`. A read that is not known to be valid at `c` is
//! refreshed: its shard checks that nothing has changed up to `c`, and refuses later changes at or below `c`.

use std::collections::{BTreeMap, BTreeSet};

use crate::knob;
use crate::replica::request::{LockToken, RefreshSpan};
use shardforge_base::id::{ShardId, TableId};
use shardforge_base::key::Span;
use shardforge_base::routing::IndexRef;
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::timestamp::Timestamp;

use super::types::ReadMark;

#[derive(Clone, Debug, Eq, PartialEq)]
struct Piece {
    shard: ShardId,
    index_ref: IndexRef,
    span: Span,
    valid_to: Timestamp,
    /// The value of `valid_to` when the span last changed. Only the inspector gets it.
    made_at: Timestamp,
}

/// The read set.
#[derive(Debug, Default)]
pub(super) struct Reads {
    pieces: Vec<Piece>,
    /// The number of pieces before the newest mark. They are not extended any more.
    marked: usize,
    era: u32,
}

impl Reads {
    pub(super) fn clear(&mut self) {
        self.pieces.clear();
        self.begin_era();
    }

    /// Makes all existing marks invalid. A mark is a position in `pieces`, so it is wrong once earlier pieces are removed or joined.
    fn begin_era(&mut self) {
        self.marked = 0;
        self.era = self.era.wrapping_add(1);
    }

    /// Returns a mark that separates earlier reads from later ones.
    pub(super) fn mark(&mut self) -> ReadMark {
        self.marked = self.pieces.len();
        // There are at most `knob::read_pieces_max`.
        ReadMark { era: self.era, pieces: u32::try_from(self.marked).unwrap_or(u32::MAX) }
    }

    fn has_mark(&self, mark: ReadMark) -> bool {
        let is_valid = mark.era == self.era;
        crate::invariant!(
            !is_valid || mark.pieces as usize <= self.marked,
            "the reads before a mark have changed"
        );
        is_valid
    }

    /// Removes the reads since a mark. Does nothing if pieces were joined or cleared since then.
    pub(super) fn forget_since(&mut self, mark: ReadMark) {
        if self.has_mark(mark) {
            self.pieces.truncate(usize::try_from(mark.pieces).unwrap_or(usize::MAX));
        }
    }

    /// As [`Self::forget_since`], only for some tables.
    pub(super) fn remove_since(&mut self, mark: ReadMark, tables: &BTreeSet<TableId>) {
        if self.has_mark(mark) {
            let later = self.pieces.split_off(self.pieces.len().min(mark.pieces as usize));
            self.pieces
                .extend(later.into_iter().filter(|piece| !tables.contains(&piece.index_ref.table)));
        }
    }

    /// Removes the reads that need no check any more.
    pub(super) fn remove(&mut self, is_protected: impl Fn(&Span, Timestamp) -> bool) {
        self.pieces.retain(|piece| !is_protected(&piece.span, piece.valid_to));
        self.begin_era();
    }

    /// Removes the reads of system tables.
    pub(super) fn remove_system(&mut self) {
        self.pieces.retain(|piece| !piece.index_ref.is_system());
        self.begin_era();
    }

    /// Returns the user table of each read.
    pub(super) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.pieces
            .iter()
            .filter(|piece| !piece.index_ref.is_system())
            .map(|piece| piece.index_ref.table)
    }

    /// Adds the reads of some tables to another set.
    pub(super) fn copy_to(&self, other: &mut Self, is_selected: impl Fn(TableId) -> bool) {
        for piece in self.pieces.iter().filter(|piece| is_selected(piece.index_ref.table)) {
            other.note(piece.shard, piece.index_ref, piece.span.clone(), piece.valid_to);
        }
    }

    /// Adds a read that is valid up to `valid_to`.
    pub(super) fn note(
        &mut self,
        shard: ShardId,
        index_ref: IndexRef,
        span: Span,
        valid_to: Timestamp,
    ) {
        if self.marked < self.pieces.len()
            && let Some(last) = self.pieces.last_mut()
            && last.shard == shard
            && last.index_ref == index_ref
            && last.valid_to == valid_to
        {
            // The batches of one scan form one piece.
            if last.span.end == span.start && !span.is_point() {
                (last.span.end, last.made_at) = (span.end, valid_to);
                return;
            }
            if last.span.start == span.end && !span.is_point() {
                (last.span.start, last.made_at) = (span.start, valid_to);
                return;
            }
            if last.span == span {
                return;
            }
        }
        self.pieces.push(Piece { shard, index_ref, span, valid_to, made_at: valid_to });
        if knob::read_pieces_max() < self.pieces.len() {
            self.join();
        }
    }

    /// Joins the pieces of each table or index to one span. This span is larger than what was read, so it can cause
    /// needless serialization errors.
    fn join(&mut self) {
        let mut joined: BTreeMap<(ShardId, u32, u32), Piece> = BTreeMap::new();
        for piece in self.pieces.drain(..) {
            let id = (piece.shard, piece.index_ref.table.0, piece.index_ref.index.0);
            match joined.get_mut(&id) {
                Some(all) => {
                    all.span.start = all.span.start.clone().min(piece.span.start);
                    all.span.end = all.span.end.clone().max(piece.span.end);
                    all.valid_to = all.valid_to.min(piece.valid_to);
                    all.made_at = all.valid_to;
                }
                None => {
                    joined.insert(id, piece);
                }
            }
        }
        self.pieces = joined.into_values().collect();
        self.begin_era();
    }

    /// Returns the reads with their timestamps before any refresh.
    pub(super) fn as_made(&self) -> impl Iterator<Item = (ShardId, &Span, Timestamp)> {
        self.pieces.iter().map(|piece| (piece.shard, &piece.span, piece.made_at))
    }

    /// Whether all reads are known to be valid at `to`.
    pub(super) fn all_hold_until(&self, to: Timestamp) -> bool {
        self.pieces.iter().all(|piece| to <= piece.valid_to)
    }

    /// Returns the spans to refresh so that all reads are valid at `to`, by shard. Skips pieces for which `covered`
    /// is true, because the commit checks them.
    pub(super) fn stale(
        &self,
        to: Timestamp,
        covered: impl Fn(&Span, Timestamp) -> bool,
    ) -> BTreeMap<ShardId, Vec<RefreshSpan>> {
        let mut stale: BTreeMap<ShardId, Vec<RefreshSpan>> = BTreeMap::new();
        for piece in &self.pieces {
            if piece.valid_to < to && !covered(&piece.span, piece.valid_to) {
                let index_ref = piece.index_ref;
                let span = piece.span.clone();
                let from = piece.valid_to;
                stale.entry(piece.shard).or_default().push(RefreshSpan { index_ref, span, from });
            }
        }
        stale
    }

    /// Records that a shard has refreshed its pieces to `to`, except the `covered` ones.
    pub(super) fn refreshed(
        &mut self,
        shard: ShardId,
        to: Timestamp,
        covered: impl Fn(&Span, Timestamp) -> bool,
    ) {
        for piece in self.pieces.iter_mut().filter(|piece| piece.shard == shard) {
            if piece.valid_to < to && !covered(&piece.span, piece.valid_to) {
                piece.valid_to = to;
            }
        }
    }
}

/// A table that a transaction has locked against writers.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct LockedTable {
    /// The table.
    pub(super) table: TableId,
    /// Whether the transaction has fenced it.
    pub(super) is_fenced: bool,
}

/// The tables that a transaction has locked against writers, and its reads of them.
#[derive(Debug, Default)]
pub(super) struct LockedTables {
    /// In the order of their locks.
    pub(super) tables: Vec<LockedTable>,
    /// The reads of earlier statements, which READ COMMITTED has removed from the read set.
    pub(super) reads: Reads,
    pub(super) definitions: Option<Box<DefinitionLock>>,
    /// The tables that were locked for the first time after the transaction last looked for a newer catalog. No plan has used them.
    pub(super) unused: Vec<TableId>,
    /// The table lock that the transaction waits for.
    pub(super) awaited: Option<(TableId, TableLockMode)>,
}

/// The lock that a transaction takes before its first schema change.
#[derive(Clone, Copy, Debug)]
pub(super) struct DefinitionLock {
    /// The timestamp and the catalog version of the last hold that the commit has got.
    pub(super) held: Option<(Timestamp, u64)>,
    /// The only version of the catalog into which the transaction may commit.
    pub(super) required: Option<u64>,
    pub(super) token: LockToken,
    /// The timestamp of the transaction at that time, or a later one up to which the catalog was found unchanged.
    pub(super) from: Timestamp,
    /// Returns the keys of the catalog.
    pub(super) spans: fn() -> Vec<(IndexRef, Span)>,
}

impl LockedTables {
    pub(super) fn count(&self) -> usize {
        self.tables.len()
    }

    /// Keeps the reads of the locked tables. Call it before the read set is cleared.
    /// Fenced tables are skipped, because the commit need not check their reads.
    pub(super) fn keep(&mut self, reads: &Reads) {
        if !self.tables.is_empty() {
            reads.copy_to(&mut self.reads, |table| {
                self.tables.contains(&LockedTable { table, is_fenced: false })
            });
        }
    }

    /// Removes all tables but the first ones, and their reads.
    pub(super) fn truncate(&mut self, count: usize) {
        if count < self.tables.len() {
            self.tables.truncate(count);
            let is_locked = |table| self.tables.iter().any(|locked| locked.table == table);
            std::mem::take(&mut self.reads).copy_to(&mut self.reads, is_locked);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::key::Key;

    fn span(from: u16, to: u16) -> Span {
        let key = |n: u16| Key(n.to_be_bytes().to_vec().into());
        Span { start: key(from), end: key(to) }
    }

    #[test]
    fn pieces_are_refreshed_from_where_each_holds() {
        let mut reads = Reads::default();
        let index_ref = IndexRef::default();
        reads.note(ShardId(1), index_ref, span(0, 5), Timestamp(10));
        reads.note(ShardId(1), index_ref, span(5, 9), Timestamp(10));
        reads.note(ShardId(1), index_ref, span(20, 30), Timestamp(15));
        reads.note(ShardId(2), index_ref, span(0, 1), Timestamp(20));
        let nothing = |_: &Span, _| false;
        let stale = reads.stale(Timestamp(20), nothing);
        let expected = [
            RefreshSpan { index_ref, span: span(0, 9), from: Timestamp(10) },
            RefreshSpan { index_ref, span: span(20, 30), from: Timestamp(15) },
        ];
        assert_eq!(stale[&ShardId(1)], expected);
        assert!(!stale.contains_key(&ShardId(2)));
        reads.refreshed(ShardId(1), Timestamp(20), nothing);
        assert!(reads.stale(Timestamp(20), nothing).is_empty());
        assert!(reads.stale(Timestamp(21), |_, _| true).is_empty());
    }

    #[test]
    fn reads_since_a_mark_can_be_removed() {
        let mut reads = Reads::default();
        let index_ref = IndexRef::default();
        reads.note(ShardId(1), index_ref, span(0, 5), Timestamp(10));
        let mark = reads.mark();
        reads.note(ShardId(1), index_ref, span(5, 9), Timestamp(10));
        reads.note(ShardId(1), index_ref, span(9, 12), Timestamp(10));
        assert_eq!(reads.pieces.len(), 2, "the piece before the mark stays as it is");
        reads.forget_since(mark);
        let known = reads.stale(Timestamp(11), |_, _| false);
        assert_eq!(
            known[&ShardId(1)],
            [RefreshSpan { index_ref, span: span(0, 5), from: Timestamp(10) }]
        );
        reads.clear();
        reads.note(ShardId(1), index_ref, span(0, 9), Timestamp(10));
        reads.note(ShardId(2), index_ref, span(0, 9), Timestamp(10));
        reads.forget_since(mark);
        assert_eq!(reads.pieces.len(), 2, "a mark of an earlier statement removes nothing");
    }

    #[test]
    fn too_many_pieces_are_joined_and_none_is_lost() {
        let mut reads = Reads::default();
        for n in 0..2 * knob::read_pieces_max() as u16 {
            let at = Timestamp(10 + u64::from(n % 7));
            reads.note(ShardId(1), IndexRef::default(), span(2 * n, 2 * n + 1), at);
            assert!(reads.pieces.len() <= knob::read_pieces_max());
        }
        let stale = reads.stale(Timestamp(11), |_, _| false);
        let first = &stale[&ShardId(1)][0];
        assert_eq!((&first.span.start, first.from), (&span(0, 1).start, Timestamp(10)));
    }
}
