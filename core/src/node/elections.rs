//! Counts the elections of the local groups. A planned transfer of a leadership is no election.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::effect::{Counted, Effect};
use super::shared::Shared;
use shardforge_base::id::ShardId;
use shardforge_base::time::Mono;
use shardforge_kv::knob;

/// So many elections of one shard within [`knob::election_window`] raise an alarm.
const REPEATED: usize = 4;

/// The recent terms of a group.
struct Terms {
    newest: u64,
    /// When this node has first seen the newest term.
    began: Mono,
    /// The times of the last [`REPEATED`] elections, the oldest first.
    elections: VecDeque<Mono>,
}

/// The recent terms of each local group.
#[derive(Default)]
pub(super) struct Elections(RefCell<BTreeMap<ShardId, Terms>>);

impl Elections {
    /// Returns for how long the term of a shard has been the same.
    pub(super) fn term_age(&self, shard: ShardId, now: Mono) -> Duration {
        self.0.borrow().get(&shard).map_or(Duration::ZERO, |terms| now.since(terms.began))
    }
}

/// Compares the terms with those of the last call. Returns the text of an alarm if the elections of a shard repeat.
pub(super) fn examine(shared: &Shared) -> Option<String> {
    let now = shared.step.now().mono;
    let hosts = shared.hosts.borrow();
    let mut all = shared.recovery.elections.0.borrow_mut();
    all.retain(|shard, _| hosts.contains_key(shard));
    for (shard, host) in hosts.iter() {
        let newest = host.group.term();
        let terms = all.entry(*shard).or_insert(Terms { newest, began: now, elections: [].into() });
        if terms.newest == newest {
            continue;
        }
        if !host.group.was_transferred(terms.newest) {
            shared.outbox.push(Effect::Count(Counted::Election));
            terms.elections.push_back(now);
            terms.elections.drain(..terms.elections.len().saturating_sub(REPEATED));
        }
        terms.newest = newest;
        terms.began = now;
    }
    let window = knob::election_window();
    let repeats =
        |terms: &Terms| terms.elections.len() == REPEATED && now.since(terms.elections[0]) < window;
    let (shard, _) = all.iter().find(|(_, terms)| repeats(terms))?;
    Some(format!(
        "{shard} has held {REPEATED} elections within {} s: look for a node that restarts or stalls, \
         or raise raft.election_timeout_ms",
        window.as_secs()
    ))
}
