//! Allocates numbers that are never used twice: objects' numbers and sequences' values.
//!
//! A node reserves a block of numbers in a separate transaction and then uses them one by one. Nothing is
//! rolled back: an aborted statement, a dropped session or a crash leaves a gap, as in PostgreSQL.
//!
//! Before a node reserves a block, the others return the rest of theirs unless they are busy with the sequence. So the values of a
//! calm sequence ascend across nodes. See `docs/decisions/1470-ordered-sequences.md`.
//!
//! `setval` changes the sequence's descriptor, and with it the catalog's version. So every node sees with its
//! next statement that its block is out of date. So does ALTER SEQUENCE. If the sequence still stands at the end of
//! that block, the node continues after the last value that it has used.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::bootstrap::OBJECT_COUNTER;
use super::rows;
use shardforge_base::auth::principal::Principal;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::sync::ShortLock;
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::replica::request::UnusedValues;
use shardforge_kv::step::node_mutex::NodeMutex;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::error::from_failure;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{LockWait, TxnOptions};
use shardforge_planner::catalog::descriptor::SequenceDescriptor;
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};

/// How many numbers and values a recovery from the loss of a majority skips.
const SKIPPED: u64 = 1_000_000;

/// The blocks that a node has reserved. All its cells draw from them, so their values ascend.
#[derive(Debug, Default)]
pub struct Numbers {
    objects: ShortLock<VecDeque<u32>>,
    /// Determines the OID of the last large object.
    large_object: ShortLock<Option<u32>>,
    sequences: ShortLock<BTreeMap<u32, Block>>,
    /// The sequences whose next block is being reserved. Further sessions wait for it.
    refills: ShortLock<BTreeMap<u32, Weak<NodeMutex<()>>>>,
    /// Those of them that another node has asked for since this one has locked their row.
    recalled: ShortLock<BTreeSet<u32>>,
}

/// How busy a node is with a sequence.
#[derive(Clone, Copy, Debug, Default)]
struct Demand {
    /// Each draw that follows another one quickly adds one. Any other draw halves it.
    quick_draws: u32,
    last_draw: Mono,
}

impl Demand {
    fn note_draw(&mut self, now: Mono) {
        self.quick_draws = match now.since(self.last_draw) < knob::sequence_growth_time() {
            true => (self.quick_draws + 1).min(2 * knob::sequence_busy_draws()),
            false => self.quick_draws / 2,
        };
        self.last_draw = now;
    }

    fn is_high(self, now: Mono) -> bool {
        knob::sequence_busy_draws() <= self.quick_draws
            && now.since(self.last_draw) < knob::sequence_idle_time()
    }
}

/// Reserved values: `next`, `next + increment` and so on, `left` in number.
#[derive(Clone, Copy, Debug)]
struct Block {
    next: i64,
    increment: i64,
    left: i64,
    /// The value that was drawn last, and the last one of the block.
    drawn: i64,
    last: i64,
    /// [`SequenceDescriptor::sets`] when the block was reserved.
    sets: u32,
    /// Its first size, and the time at which it was reserved.
    reserved: (i64, Mono),
    /// It continues that of the earlier blocks.
    demand: Demand,
}

impl Block {
    /// Whether its values belong to this definition. A transaction that alters a sequence has another one than all others.
    fn serves(&self, sequence: &SequenceDescriptor) -> bool {
        sequence.sets <= self.sets
            && sequence.increment == self.increment
            && (sequence.min..=sequence.max).contains(&self.next)
    }

    fn unused(&self) -> UnusedValues {
        UnusedValues { drawn: self.drawn, last: self.last, sets: self.sets }
    }

    /// Ends the block after the value that was drawn last, and returns the rest.
    fn cut(&mut self) -> UnusedValues {
        let unused = self.unused();
        (self.left, self.last) = (0, self.drawn);
        unused
    }

    fn draw(&mut self) -> i64 {
        let value = self.next;
        self.drawn = value;
        self.left -= 1;
        self.next = value.saturating_add(self.increment);
        value
    }
}

/// The stored state of a sequence.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Position {
    value: i64,
    /// Whether `value` may have been used. Otherwise it is the next one.
    is_called: bool,
    /// [`Block::sets`], if `value` is the last one of a block.
    block: Option<u32>,
}

impl Position {
    fn new(value: i64, is_called: bool) -> Self {
        Self { value, is_called, block: None }
    }

    /// Returns the position in the row of a sequence, which has none before its first use. Returns `None` for a damaged row.
    fn decode(sequence: &SequenceDescriptor, row: Option<&Bytes>) -> Option<Self> {
        let Some(row) = row else {
            return Some(Self::new(sequence.initial.unwrap_or(sequence.start), false));
        };
        let (value, rest) = row.split_first_chunk()?;
        let block = rest.last_chunk().copied().map(u32::from_be_bytes);
        Some(Self { value: i64::from_be_bytes(*value), is_called: !rest.is_empty(), block })
    }

    fn encode(self) -> Bytes {
        let called = self.is_called.then_some(1);
        let block = self.block.into_iter().flat_map(u32::to_be_bytes);
        self.value.to_be_bytes().into_iter().chain(called).chain(block).collect()
    }

    /// Returns the position after the last value of a block.
    fn after(block: &Block) -> Self {
        Self { value: block.last, is_called: true, block: Some(block.sets) }
    }

    /// Whether these values are the last ones that were reserved.
    fn ends(self, unused: &UnusedValues) -> bool {
        self == Self { value: unused.last, is_called: true, block: Some(unused.sets) }
    }

    /// Returns the position without the unused values of the last block, if they are among these.
    fn without_unused(self, all: impl IntoIterator<Item = UnusedValues>) -> Self {
        let last = all.into_iter().find(|unused| self.ends(unused));
        last.map_or(self, |unused| Self::new(unused.drawn, true))
    }

    /// Returns the next value, or `None` if it is outside of the bounds.
    fn next(self, sequence: &SequenceDescriptor) -> Option<i64> {
        let next = self.value.checked_add(if self.is_called { sequence.increment } else { 0 });
        next.filter(|next| (sequence.min..=sequence.max).contains(next))
    }
}

impl Numbers {
    /// Returns a new number for an object. Reserves another block if none is left.
    ///
    /// # Errors
    ///
    /// 54000 if the role may reserve no further block; those of the transaction that reserves it.
    pub async fn object(&self, source: &Rc<TxnSource>, role: &Principal) -> Result<u32, SqlError> {
        loop {
            if let Some(number) = self.objects.lock().pop_front() {
                return Ok(number);
            }
            let first = retried(IfUnknown::Repeat, || take_objects(source, role)).await?;
            let first = first.ok_or_else(|| {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, format!("no OIDs are left for role \"{}\"", role.name))
        .hint("Use another role, or move the databases to a new cluster with `shardforge migrate`.")
})?;
            let block = first..first + knob::object_block();
            if let Some(inspector) = source.inspector.get() {
                let counter = SystemTable::Counters.key(OBJECT_COUNTER);
                inspector.reserved(&counter, block.start.cast_signed(), block.end.cast_signed());
            }
            self.objects.lock().extend(block.filter_map(|n| u32::try_from(n).ok()));
        }
    }

    /// Returns an OID for a large object, which may be in use. These OIDs ascend from a random one, and are above those of other objects.
    /// With `jumps` they begin at `random` again.
    ///
    /// # Errors
    ///
    /// Those of [`Self::object`].
    pub async fn large_object(
        &self,
        source: &Rc<TxnSource>,
        role: &Principal,
        random: u32,
        jumps: bool,
    ) -> Result<u32, SqlError> {
        if self.large_object.lock().is_none() {
            // A restore refuses a cluster that has used a number.
            self.object(source, role).await?;
        }
        let mut last = self.large_object.lock();
        let next = last.filter(|_| !jumps).map_or(random, |last| last + 1) % (1 << 30);
        *last = Some(next);
        Ok(1 << 30 | next)
    }

    /// Returns the next value of a sequence. Returns `None` if the block is used up, or if the sequence was
    /// set after the block was reserved; call [`Numbers::refill`] then.
    pub fn try_sequence(&self, sequence: &SequenceDescriptor, now: Mono) -> Option<i64> {
        let mut sequences = self.sequences.lock();
        let fresh = |block: &&mut Block| 0 < block.left && block.serves(sequence);
        let block = sequences.get_mut(&sequence.oid).filter(fresh)?;
        block.demand.note_draw(now);
        Some(block.draw())
    }

    /// Gives up the rest of a block for another node, unless this one is busy with the sequence.
    pub fn surrender(&self, sequence: u32, now: Mono) -> Option<UnusedValues> {
        if self.refills.lock().get(&sequence).is_some_and(|turns| 0 < turns.strong_count()) {
            self.recalled.lock().insert(sequence);
        }
        let mut sequences = self.sequences.lock();
        let is_spare = |block: &&mut Block| 0 < block.left && !block.demand.is_high(now);
        sequences.get_mut(&sequence).filter(is_spare).map(Block::cut)
    }

    /// Lets a block return an unused value again, if that is the last one that was drawn from it.
    pub fn give_back(&self, sequence: u32, value: i64) {
        let mut sequences = self.sequences.lock();
        if let Some(block) = sequences.get_mut(&sequence).filter(|block| block.drawn == value)
            && let Some(before) = value.checked_sub(block.increment)
        {
            (block.next, block.drawn) = (value, before);
            block.left += 1;
        }
    }

    /// Reserves the next block of a sequence, and returns its first value. So other sessions cannot use the block up first.
    /// `catalog_version` is the version at which `sequence` was read.
    ///
    /// # Errors
    ///
    /// 2200H if the sequence has reached its end; those of the transaction that reserves the block.
    pub async fn refill(
        &self,
        source: &Rc<TxnSource>,
        sequence: &SequenceDescriptor,
        catalog_version: u64,
        now: impl Fn() -> Mono,
    ) -> Result<i64, SqlError> {
        let turns = self.turns(sequence.oid);
        let _turn = turns.lock(&source.cells).await;
        if let Some(value) = self.try_sequence(sequence, now()) {
            return Ok(value);
        }
        let count = self.block_size(sequence, now());
        let old = self.sequences.lock().remove(&sequence.oid);
        let mut demand = old.map(|old| old.demand).unwrap_or_default();
        demand.note_draw(now());
        let is_busy = demand.is_high(now());

        // Only the first attempt can take back the rest of the old block, because its outcome may be unknown.
        let mut unused = old.as_ref().map(Block::unused);
        let reserve = || {
            let wanted = Wanted { count, unused: unused.take(), recalls: !is_busy };
            take_values(source, self, sequence, wanted, catalog_version)
        };
        let Some((mut block, before)) = retried(IfUnknown::Repeat, reserve).await? else {
            return Err(exhausted(sequence));
        };
        if let Some(inspector) = source.inspector.get().filter(|_| !sequence.cycle) {
            let counter = SystemTable::SequenceValues.key(&sequence.oid.to_be_bytes());
            inspector.reserved(&counter, before, block.last);
        }
        let mut sequences = self.sequences.lock();
        // The blocks of dropped sequences remain, so the oldest block is evicted.
        if knob::sequences_max() <= sequences.len()
            && !sequences.contains_key(&sequence.oid)
            && let Some((&oldest, _)) =
                sequences.iter().min_by_key(|cached_sequence| cached_sequence.1.reserved.1)
        {
            sequences.remove(&oldest); // its values become a gap
        }
        let value = block.draw();
        let demand = Demand { last_draw: now(), ..demand };
        sequences.insert(sequence.oid, Block { reserved: (count, now()), demand, ..block });
        drop(sequences);
        // Another node has reserved later values while the answer to the commit was on its way.
        if self.recalled.lock().remove(&sequence.oid) && !is_busy {
            self.sequences.lock().get_mut(&sequence.oid).map(Block::cut);
        }
        Ok(value)
    }

    /// Returns the size of the next block. It doubles while the node uses its blocks up quickly.
    fn block_size(&self, sequence: &SequenceDescriptor, now: Mono) -> i64 {
        let count =
            match self.sequences.lock().get(&sequence.oid).filter(|last| last.serves(sequence)) {
                Some(Block { reserved: (size, at), demand, .. })
                    if now.since(*at) < knob::sequence_growth_time() && demand.is_high(now) =>
                {
                    size.saturating_mul(2)
                }
                _ => knob::sequence_block(),
            };
        // The gaps must not use up a short sequence.
        let values = sequence.max.abs_diff(sequence.min) / sequence.increment.unsigned_abs();
        count
            .min((values >> 16).cast_signed())
            .clamp(knob::sequence_block(), knob::sequence_block_max())
            .min((values / 512 + 1).cast_signed())
    }

    fn turns(&self, sequence: u32) -> Arc<NodeMutex<()>> {
        let mut all = self.refills.lock();
        all.retain(|_, mutex| 0 < mutex.strong_count());
        self.recalled.lock().retain(|recalled| all.contains_key(recalled));
        let mutex = all.get(&sequence).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(sequence, Arc::downgrade(&mutex));
        mutex
    }

    /// Drops the reserved block of a sequence that was set or dropped.
    pub fn forget(&self, oid: u32) {
        self.sequences.lock().remove(&oid);
    }

    /// Drops the block of a sequence if it was reserved with this [`SequenceDescriptor::sets`] or a later one.
    pub fn forget_since(&self, oid: u32, sets: u32) {
        let mut sequences = self.sequences.lock();
        if sequences.get(&oid).is_some_and(|block| sets <= block.sets) {
            sequences.remove(&oid);
        }
    }

    /// Returns the last value of a sequence that may have been used, and whether there is one.
    pub async fn state(
        &self,
        source: &Rc<TxnSource>,
        reader: &Transaction,
        sequence: &SequenceDescriptor,
    ) -> Result<(i64, bool), SqlError> {
        let table = SystemTable::SequenceValues;
        let key = table.key(&sequence.oid.to_be_bytes());
        // The newest value needs a majority.
        let found = if reader.is_stale() {
            rows::get(reader, table, key, None).await?
        } else {
            let txn = source.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
            txn.begin_statement().await?;
            let found = rows::get(&txn, table, key, None).await?;
            txn.commit().await?;
            found
        };
        let stored = decoded(sequence, found.as_ref().map(|found| &found.row))?;
        let position =
            stored.without_unused(self.sequences.lock().get(&sequence.oid).map(Block::unused));
        Ok((position.value, position.is_called))
    }

    /// Sets a sequence so that it continues after `value`, or with `value` if `called` is false. `is_new`
    /// means that no other transaction can see the sequence yet.
    ///
    /// # Errors
    ///
    /// Those of the transaction; 42P01 if the sequence was dropped meanwhile, and 40003 if the outcome is unknown.
    pub async fn set_sequence(
        &self,
        source: &Rc<TxnSource>,
        sequence: &SequenceDescriptor,
        value: i64,
        called: bool,
        is_new: bool,
    ) -> Result<(), SqlError> {
        let position = Position::new(value, called);
        let found = retried(IfUnknown::Fail, || async move {
            let txn = source.begin(TxnOptions::default());
            txn.begin_statement().await?;
            if !is_new {
                let locked =
                    rows::lock::<SequenceDescriptor>(&txn, sequence.key(), lock_wait()).await?;
                let Some(locked) = locked else {
                    txn.rollback().await?;
                    return Ok(false);
                };
                txn.changes_catalog();
                let sets = locked.value.sets.wrapping_add(1);
                let new = SequenceDescriptor { sets, ..(*locked.value).clone() };
                rows::replace(&txn, &locked, &new).await?;
            }
            put_position(&txn, sequence.oid, position).await?;
            shardforge_kv::mark!(SequenceSet, shardforge_base::id::SYSTEM_SHARD);
            txn.commit().await.map(|_| true)
        })
        .await?;
        if !found {
            let message = format!("relation \"{}\" does not exist", sequence.name);
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
        }
        self.forget(sequence.oid);
        Ok(())
    }
}

/// A sequence that the current transaction has restarted. Values are taken from here until the commit, and a
/// rollback leaves the stored sequence unchanged.
#[derive(Clone, Debug)]
pub struct Restarted {
    sequence: Rc<SequenceDescriptor>,
    position: Position,
}

impl Restarted {
    /// Starts at the sequence's first value.
    pub fn new(sequence: Rc<SequenceDescriptor>) -> Self {
        let position = Position::new(sequence.start, false);
        Self { sequence, position }
    }

    /// Whether `other` is a later state of the same restart.
    pub fn is_same_restart(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.sequence, &other.sequence)
    }

    /// Returns the next value.
    ///
    /// # Errors
    ///
    /// 2200H at the end of the sequence.
    pub fn draw(&mut self) -> Result<i64, SqlError> {
        let block = block_from(&self.sequence, self.position, 1);
        let value = block.ok_or_else(|| exhausted(&self.sequence))?.next;
        self.set(value, true);
        Ok(value)
    }

    /// Does what [`Numbers::state`] does, for this transaction only.
    pub fn state(&self) -> (i64, bool) {
        (self.position.value, self.position.is_called)
    }

    /// Does what [`Numbers::set_sequence`] does, for this transaction only.
    pub fn set(&mut self, value: i64, called: bool) {
        self.position = Position::new(value, called);
    }

    /// Writes the position of the sequence to the catalog.
    ///
    /// # Errors
    ///
    /// Those of the write.
    pub async fn write(&self, txn: &Transaction) -> Result<(), TxnError> {
        put_position(txn, self.sequence.oid, self.position).await
    }
}

fn lock_wait() -> LockWait {
    LockWait::Timeout(knob::numbers_lock_wait())
}

fn decoded(sequence: &SequenceDescriptor, row: Option<&Bytes>) -> Result<Position, TxnError> {
    Position::decode(sequence, row)
        .ok_or_else(|| TxnError::Corrupted("value of a sequence".to_owned()))
}

async fn put_position(txn: &Transaction, oid: u32, position: Position) -> Result<(), TxnError> {
    let table = SystemTable::SequenceValues;
    rows::put(txn, table, table.key(&oid.to_be_bytes()), position.encode(), lock_wait()).await
}

/// What to do if the outcome of a transaction is unknown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum IfUnknown {
    /// Run it again. If the first attempt did commit, its block becomes a gap.
    Repeat,
    /// Return the error. Other sessions may have drawn numbers after the first attempt, and would get them again.
    Fail,
}

/// Runs a transaction again as long as it fails because of other transactions.
async fn retried<T, F>(if_unknown: IfUnknown, mut run: impl FnMut() -> F) -> Result<T, SqlError>
where
    F: Future<Output = Result<T, TxnError>>,
{
    let mut replays = 0;
    loop {
        match run().await {
            Ok(value) => return Ok(value),
            Err(TxnError::Serialization(_) | TxnError::Changed | TxnError::Deadlock(_))
                if replays < limit::REPLAYS_MAX * 4 =>
            {
                replays += 1
            }
            Err(TxnError::Unknown)
                if if_unknown == IfUnknown::Repeat && replays < limit::REPLAYS_MAX =>
            {
                replays += 1;
            }
            Err(failure) => return Err(from_failure(&failure)),
        }
    }
}

/// Reserves a block, and returns its first number. Returns `None` if too few are left.
///
/// A role gets a block only while more numbers are left than it has reserved so far. The last ones are for superusers.
async fn take_objects(source: &Rc<TxnSource>, role: &Principal) -> Result<Option<u64>, TxnError> {
    let txn = source.begin(TxnOptions::default());
    txn.begin_statement().await?;

    // Lock the counter. Its value is the first number of the block.
    let key = SystemTable::Counters.key(OBJECT_COUNTER);
    let found = rows::get(&txn, SystemTable::Counters, key.clone(), Some(lock_wait())).await?;
    let bytes = found.as_ref().and_then(|found| <[u8; 8]>::try_from(&found.row[..]).ok());
    let Some(bytes) = bytes else {
        return Err(TxnError::Corrupted("counter of objects".to_owned()));
    };
    let first = u64::from_be_bytes(bytes);

    // Add the block to the total of the role. That total and a reserve for superusers must still be free.
    let mut needed = knob::object_block();
    if !role.superuser {
        let key = SystemTable::Counters.key(&[*b"role", role.oid.to_be_bytes()].concat());
        let found = rows::get(&txn, SystemTable::Counters, key.clone(), Some(lock_wait())).await?;
        needed +=
            found.and_then(|found| found.row[..].try_into().ok()).map_or(0, u64::from_be_bytes);
        rows::put(
            &txn,
            SystemTable::Counters,
            key,
            needed.to_be_bytes().to_vec().into(),
            lock_wait(),
        )
        .await?;
        needed += knob::objects_end() / 256;
    }
    if knob::objects_end().saturating_sub(first) < needed {
        return txn.rollback().await.map(|()| None);
    }

    // Advance the counter. The block can be used only after the commit.
    let next = (first + knob::object_block()).to_be_bytes().to_vec().into();
    shardforge_kv::mark!(ObjectsReserving, shardforge_base::id::SYSTEM_SHARD);
    rows::put(&txn, SystemTable::Counters, key, next, lock_wait()).await?;
    txn.commit().await?;
    Ok(Some(first))
}

/// The block that a node asks for.
struct Wanted {
    count: i64,
    /// The rest of its previous block, from which no session can draw any more.
    unused: Option<UnusedValues>,
    /// Whether the other nodes should return the rest of theirs.
    recalls: bool,
}

/// Reserves a block, and returns it with the value that was stored before. Returns `None` at the end of the sequence.
async fn take_values(
    source: &Rc<TxnSource>,
    numbers: &Numbers,
    sequence: &SequenceDescriptor,
    wanted: Wanted,
    catalog_version: u64,
) -> Result<Option<(Block, i64)>, TxnError> {
    let txn = source.begin(TxnOptions::default());
    txn.begin_statement().await?;
    let key = SystemTable::SequenceValues.key(&sequence.oid.to_be_bytes());
    let table = SystemTable::SequenceValues;
    let found = rows::get(&txn, table, key.clone(), Some(lock_wait())).await?;
    let stored = decoded(sequence, found.as_ref().map(|found| &found.row))?;
    numbers.recalled.lock().remove(&sequence.oid);

    // The lock keeps other nodes from a new block meanwhile. If this node has the last one, it has asked them before.
    let mut unused = Vec::from_iter(wanted.unused);
    if wanted.recalls && stored.block.is_some() && !unused.iter().any(|rest| stored.ends(rest)) {
        unused = source.recall_values(sequence.oid).await;
    }
    let Some(block) = block_from(sequence, stored.without_unused(unused), wanted.count) else {
        txn.rollback().await?;
        return Ok(None);
    };
    // The lock on the value blocks `setval` until the commit. A sequence without a row was created by the
    // calling transaction.
    let sets = match txn.catalog_version() == catalog_version {
        true => sequence.sets,
        false => match rows::get(&txn, SystemTable::Sequences, sequence.key(), None).await? {
            Some(found) => SequenceDescriptor::decode(&found.row).map_err(rows::corrupted)?.sets,
            None => sequence.sets,
        },
    };
    // The calling transaction may have altered the sequence.
    let block = Block { sets: sets.max(sequence.sets), ..block };
    rows::put(&txn, table, key, Position::after(&block).encode(), lock_wait()).await?;
    shardforge_kv::mark!(SequenceReserving, shardforge_base::id::SYSTEM_SHARD);
    txn.commit().await?;
    shardforge_kv::mark!(SequenceReserved, shardforge_base::id::SYSTEM_SHARD);
    Ok(Some((block, stored.value)))
}

/// Returns the block that follows a position. Returns `None` if the sequence has reached its end.
fn block_from(sequence: &SequenceDescriptor, position: Position, count: i64) -> Option<Block> {
    let increment = sequence.increment;
    let begin = if 0 < increment { sequence.min } else { sequence.max };
    let first = match position.next(sequence) {
        Some(first) => first,
        None if sequence.cycle => begin,
        None => return None,
    };
    let room = if 0 < increment {
        sequence.max.abs_diff(first) / increment.unsigned_abs()
    } else {
        sequence.min.abs_diff(first) / increment.unsigned_abs()
    };
    let wanted = sequence.cache.max(count);
    let left = i64::try_from(room).unwrap_or(i64::MAX).saturating_add(1).min(wanted);
    // The result is within the bounds, although the product may overflow.
    let last = first.wrapping_add(increment.wrapping_mul(left - 1));
    let reserved = Default::default();
    let sets = sequence.sets;
    let demand = Demand::default();
    Some(Block { next: first, increment, left, drawn: first, last, sets, reserved, demand })
}

/// The tables whose rows [`skip_numbers`] needs.
pub const NUMBER_TABLES: [SystemTable; 3] =
    [SystemTable::Counters, SystemTable::Sequences, SystemTable::SequenceValues];

/// Returns the rows that skip the numbers which a lost part of the catalog's log may have given out. A sequence keeps at
/// least half of its values.
pub fn skip_numbers(rows: &BTreeMap<Key, Bytes>) -> Vec<(Key, Bytes)> {
    let counter = SystemTable::Counters.key(OBJECT_COUNTER);
    let objects = rows.get(&counter).and_then(|row| <[u8; 8]>::try_from(&row[..]).ok());
    let objects = objects.map(|next| u64::from_be_bytes(next).saturating_add(SKIPPED));
    let Span { start, end } = SystemTable::Sequences.span();
    let sequences = rows.range(start..end).filter_map(|(_, row)| {
        let sequence = SequenceDescriptor::decode(row).ok()?;
        let key = SystemTable::SequenceValues.key(&sequence.oid.to_be_bytes());
        let next = Position::decode(&sequence, rows.get(&key))?.next(&sequence)?;
        let end = if 0 < sequence.increment { sequence.max } else { sequence.min };
        let left = end.abs_diff(next).checked_div(sequence.increment.unsigned_abs())?;
        let step = sequence.increment.checked_mul(SKIPPED.min(left / 2).cast_signed())?;
        Some((key, Position::new(next.checked_add(step)?, false).encode()))
    });
    sequences.chain(objects.map(|next| (counter, next.to_be_bytes().to_vec().into()))).collect()
}

fn exhausted(sequence: &SequenceDescriptor) -> SqlError {
    let (word, bound) =
        if 0 < sequence.increment { ("maximum", sequence.max) } else { ("minimum", sequence.min) };
    let message =
        format!("nextval: reached {word} value of sequence \"{}\" ({bound})", sequence.name);
    SqlError::new(sqlstate::SEQUENCE_LIMIT_EXCEEDED, message)
}
