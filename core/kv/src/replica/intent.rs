//! Intents: versions whose transaction consists of several parts, until its outcome is known here.
//!
//! A transaction has several parts if it has written in several shards, or too much for one log entry. Each part is
//! *prepared* with a log entry of its own. The transaction is committed if all parts are prepared, at the same timestamp.
//! The versions are in the store already. Requests that depend on them wait until the transaction is settled: its versions
//! are then ordinary ones, or they are removed.
//!
//! A leader lets requests go on as soon as it has the report that a transaction is committed, before this is
//! replicated. So a replica may get a second intent for a key before the first one is settled. The first one is then
//! known to be committed.
//!
//! A shard keeps a record of a committed transaction until all its shards have settled it. Until then one of them may ask
//! for the outcome. The first version of the part is the answer, and must not be removed as an old one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::request::Participant;
use crate::step::event::Event;
use shardforge_base::id::{ShardId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// A prepared part of a transaction.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct PreparedPart {
    /// The transaction.
    pub txn: TxnId,
    /// Its number among the participants.
    pub piece: u32,
    /// All parts of the transaction, in this and in other shards.
    pub participants: Vec<Participant>,
    /// The keys that this part has written, and whether each is in the `Index` family. Empty if it is committed.
    pub keys: Vec<(bool, Key)>,
    /// Whether the transaction is known to be committed. One such part stands for all of the transaction in this shard.
    pub committed: bool,
}

impl PreparedPart {
    /// Returns the key of its first write.
    pub(super) fn first_key(&self) -> Option<&Key> {
        self.keys.first().map(|(_, key)| key)
    }
}

#[derive(Debug, Default)]
struct Unsettled {
    parts: Vec<Rc<PreparedPart>>,
    /// Occurs when requests no longer have to wait for the transaction.
    settled: Event,
}

/// The prepared transactions of a replica by timestamp, and their keys.
#[derive(Debug, Default)]
pub struct Intents {
    transactions: BTreeMap<Timestamp, Unsettled>,
    keys: BTreeMap<Key, Timestamp>,
    /// Committed transactions that may not be settled in another shard.
    committed: BTreeMap<Timestamp, Rc<PreparedPart>>,
}

impl Intents {
    /// Adds a part that was prepared at a timestamp.
    pub fn add(&mut self, at: Timestamp, part: Rc<PreparedPart>) {
        if part.committed {
            self.committed.insert(at, part);
            return;
        }
        for (_, key) in &part.keys {
            self.keys.insert(key.clone(), at);
        }
        self.transactions.entry(at).or_default().parts.push(part);
    }

    /// Whether a transaction at or below `at` has prepared only some of its parts in this shard.
    pub fn awaits_parts(&self, shard: ShardId, at: Timestamp) -> bool {
        self.transactions.range(..=at).any(|(_, Unsettled { parts, .. })| {
            let all = parts.iter().take(1).flat_map(|first| &first.participants);
            parts.len() < all.filter(|part| part.shard == shard).count()
        })
    }

    /// Returns the lowest timestamp of a transaction whose outcome is not replicated here yet.
    pub fn oldest_prepared(&self) -> Option<Timestamp> {
        self.transactions.keys().next().copied()
    }

    /// Returns the lowest timestamp of a transaction that may not be settled in one of its shards. Its versions must not be
    /// removed as old ones.
    pub fn oldest(&self) -> Option<Timestamp> {
        let committed = self.committed.keys().next().copied();
        self.oldest_prepared().into_iter().chain(committed).min()
    }

    /// Returns the first committed transactions that may not be settled in another shard, at most `limit`, with all
    /// their shards.
    pub fn committed(&self, limit: usize) -> Vec<(Timestamp, BTreeSet<ShardId>)> {
        let shards =
            |part: &PreparedPart| part.participants.iter().map(|other| other.shard).collect();
        self.committed.iter().take(limit).map(|(at, part)| (*at, shards(part))).collect()
    }

    /// Removes the record of a committed transaction and returns it.
    pub fn remove_committed(&mut self, at: Timestamp) -> Option<Rc<PreparedPart>> {
        self.committed.remove(&at)
    }

    /// Removes a transaction whose outcome is known, and returns its parts. Ends the waits for it. Returns nothing if
    /// the outcome was known before.
    pub fn remove(&mut self, at: Timestamp) -> Vec<Rc<PreparedPart>> {
        self.release(at);
        self.transactions.remove(&at).map(|unsettled| unsettled.parts).unwrap_or_default()
    }

    /// Ends the waits for a transaction that is known to be committed.
    pub fn release(&mut self, at: Timestamp) {
        let Some(unsettled) = self.transactions.get(&at) else { return };
        for (_, key) in unsettled.parts.iter().flat_map(|part| &part.keys) {
            if self.keys.get(key) == Some(&at) {
                self.keys.remove(key);
            }
        }
        unsettled.settled.set();
    }

    /// Wakes all waiting requests, so that they find out that this replica no longer leads.
    pub fn wake_all(&mut self) {
        for unsettled in self.transactions.values_mut() {
            std::mem::take(&mut unsettled.settled).set();
        }
    }

    /// Whether no transaction is prepared, or committed and perhaps not settled in another shard.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty() && self.committed.is_empty()
    }

    /// Returns the records for the merge of two shards. A transaction that one of them has not settled is unsettled. Both may
    /// have inherited the same part.
    pub fn union(&self, other: &Self) -> Vec<(Timestamp, Rc<PreparedPart>)> {
        let mut parts = BTreeMap::new();
        let mut committed = BTreeMap::new();
        for (at, unsettled) in self.transactions.iter().chain(&other.transactions) {
            parts.extend(unsettled.parts.iter().map(|part| ((*at, part.piece), Rc::clone(part))));
        }
        for (at, part) in self.committed.iter().chain(&other.committed) {
            if !self.transactions.contains_key(at) && !other.transactions.contains_key(at) {
                committed.insert(*at, Rc::clone(part));
            }
        }
        parts.into_iter().map(|((at, _), part)| (at, part)).chain(committed).collect()
    }

    /// Returns the prepared transactions.
    pub fn prepared(&self) -> Vec<(Timestamp, TxnId)> {
        let all = self.transactions.iter();
        all.filter_map(|(at, unsettled)| Some((*at, unsettled.parts.first()?.txn))).collect()
    }

    /// Returns the parts of a prepared transaction.
    pub fn parts(&self, at: Timestamp) -> Vec<Rc<PreparedPart>> {
        self.transactions.get(&at).map(|unsettled| unsettled.parts.clone()).unwrap_or_default()
    }

    /// Returns the timestamp of the first of these keys' intents at or below `at`, and the event that ends it.
    pub fn on<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Key>,
        at: Timestamp,
    ) -> Option<(Timestamp, Event)> {
        if self.keys.is_empty() {
            return None;
        }
        keys.find_map(|key| self.keys.get(key).and_then(|intent| self.unsettled(*intent, at)))
    }

    /// As [`Self::on`], for all keys of a span.
    pub fn within(&self, span: &Span, at: Timestamp) -> Option<(Timestamp, Event)> {
        if self.keys.is_empty() || span.is_empty() {
            return None;
        }
        let range = (Bound::Included(&span.start), Bound::Excluded(&span.end));
        self.keys.range(range).find_map(|(_, intent)| self.unsettled(*intent, at))
    }

    fn unsettled(&self, intent: Timestamp, at: Timestamp) -> Option<(Timestamp, Event)> {
        let unsettled = self.transactions.get(&intent).filter(|_| intent <= at)?;
        Some((intent, unsettled.settled.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_for_intents_at_or_below_their_timestamp() {
        let key = |n: u8| Key::from(vec![n]);
        let prepared = |keys: &[u8]| {
            let keys = keys.iter().map(|n| (false, key(*n))).collect();
            let txn = TxnId::default();
            let participants = Vec::new();
            Rc::new(PreparedPart { txn, piece: 0, participants, keys, committed: false })
        };
        let mut intents = Intents::default();
        intents.add(Timestamp(5), prepared(&[1, 3]));
        intents.add(Timestamp(8), prepared(&[4]));
        let on = |intents: &Intents, n, at| {
            intents.on([&key(n)].into_iter(), Timestamp(at)).map(|(intent, _)| intent.0)
        };
        assert_eq!(
            (on(&intents, 1, 4), on(&intents, 1, 5), on(&intents, 2, 9)),
            (None, Some(5), None)
        );
        let span = Span { start: key(2), end: key(9) };
        let (first, settled) = intents.within(&span, Timestamp(9)).unwrap();
        assert_eq!(first, Timestamp(5));
        intents.release(Timestamp(5));
        assert!(settled.is_set());
        assert_eq!(on(&intents, 1, 9), None);
        assert_eq!(intents.within(&span, Timestamp(9)).unwrap().0, Timestamp(8));
        assert_eq!(intents.prepared().len(), 2, "the transaction stays until it is removed");
        intents.add(Timestamp(9), prepared(&[1]));
        assert_eq!(intents.remove(Timestamp(5)).len(), 1);
        assert_eq!(on(&intents, 1, 9), Some(9), "a later intent of the key stays");
    }
}
