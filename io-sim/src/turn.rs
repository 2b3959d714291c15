//! Runs a node's inputs and simulates the time that they take.
//!
//! A node counts its computation in units (`base::work`). If computing takes simulated time, the node is busy
//! for as long as these units take on its machine, and inputs that arrive meanwhile wait in order. Short work
//! only accumulates: a node counts as busy once it is behind by more than [`BEHIND_MAX`]. Otherwise nearly
//! every input would need another simulator event.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use shardforge_core::base::id::{NodeId, STORAGE_CELL};
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::base::work;
use shardforge_core::mark;
use shardforge_core::node::Node;
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
use shardforge_core::storage::port::{ReadReply, StorageEvent};

use crate::host::{Host, Turn};
use crate::limits::MachineLimits;
use crate::world::{Event, World};

/// A node that is behind by less than this still takes the next input at once.
const BEHIND_MAX: Duration = Duration::from_micros(200);
/// Time between two slices of long statements if computing takes no simulated time.
pub(crate) const SLICE_TIME: Duration = Duration::from_micros(500);
/// The bytes of a turn are only counted if it took more units than this.
const LONG_UNITS: u64 = 20_000;

/// Draws how many times slower than the fastest machine a machine is: 1 to 10, usually 1.
pub(crate) fn draw_slowness(rng: &mut Rng) -> u64 {
    [1, 1, 1, 2, 4, 10][rng.below(6) as usize]
}

impl Host {
    /// Returns an input after the messages of session cells that must precede it.
    fn with_mail(&mut self, input: Input) -> impl Iterator<Item = Input> + use<> {
        let is_mail = matches!(input, Input::CellMessagesReceived(_));
        let is_request = input.session().is_some() || matches!(input, Input::ApiRequested(..));
        let mail = self.cells.mail.take_if(|_| is_mail || is_request);
        mail.map(Input::CellMessagesReceived).into_iter().chain((!is_mail).then_some(input))
    }

    fn is_busy(&self, now: Mono) -> bool {
        self.paused_until.is_some() || BEHIND_MAX < self.free_at.since(now)
    }
}

impl World {
    /// Gives a node an input and performs the resulting effects, until no further input is ready. If the node
    /// is busy or paused, the input waits in its backlog.
    pub(crate) fn input(&mut self, id: NodeId, input: Input) {
        let Some(input) = self.route_to_cell(id, input) else { return };
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.is_up()) else { return };
        if host.is_busy(self.now) {
            host.backlog.push_back(input);
            return;
        }
        let _knobs = MachineLimits::of(&self.limits, id).map(|limits| limits.knobs.enter());
        let mut first = host.with_mail(input);
        let mut ready = VecDeque::new();
        let mut effects = std::mem::take(&mut self.effects);

        // Handle the input, and then the inputs that its effects produce at once.
        while let Some(input) = first.next().or_else(|| ready.pop_front()) {
            if !self.turn(id, input, &mut effects) {
                return;
            }
            for effect in effects.drain(..) {
                let before = work::total();
                self.perform(id, effect, &mut ready);
                self.count_effect(id, work::total().wrapping_sub(before), ready.back());
            }
            // A node that has halted ends like a killed process.
            if let Some(host) = self.hosts.get_mut(&id).filter(|host| host.halted.is_some()) {
                host.disk.kill();
                host.stores.crash(&mut self.disk_rng);
                return self.stopped(id);
            }
            for observer in &mut self.observers {
                observer(&self.hosts, id);
            }
            let Some(host) = self.hosts.get_mut(&id) else { return };
            if host.is_busy(self.now) {
                // Inputs that are ready now come before later arrivals.
                while let Some(input) = ready.pop_back() {
                    host.backlog.push_front(input);
                }
                let life = host.life;
                let delay = host.free_at.since(self.now);
                self.after(delay, Event::Free(id, life));
            }
        }

        // Keep the buffer of effects for the next input.
        self.effects = effects;
        self.plan_wake(id);
    }

    /// Lets a node handle one input. Returns false if the node does not run any more.
    fn turn(&mut self, id: NodeId, input: Input, effects: &mut Vec<Effect>) -> bool {
        let Some(host) = self.hosts.get_mut(&id) else { return false };
        let now = host.clock.now(self.now);
        host.truth = self.now;
        let Some(node) = &mut host.node else { return false };
        self.handled += 1;
        // As in the server, a background turn waits only for the inputs that have arrived before it.
        host.turn_planned &= !matches!(input, Input::BackgroundTurn);
        let taken = bytes_in(&input);
        let before = work::total();
        if let Input::StorageCompleted(StorageEvent::WriteFailed(store, _)) = input {
            self.parts.stores.unreported.remove(&(id, store));
        }

        // Handle the input and collect the marks that it passes. In some runs a panic counts as a crash.
        let arrival = host.costs.input(self.now, STORAGE_CELL, &input);
        let handle = || mark::hits_of(|| effects.extend(node.handle(now, input)));
        let handled = if self.panics_are_crashes {
            catch_unwind(AssertUnwindSafe(handle))
        } else {
            Ok(handle())
        };
        let Ok(hits) = handled else {
            effects.clear();
            self.panicked(id);
            return false;
        };
        host.member = node.id();

        // Record the work of this turn for the checkers, or that of a session cell's turn if it is larger.
        let units = work::total().wrapping_sub(before);
        let long = LONG_UNITS < units;
        let given = if long { effects.iter().map(bytes_out).sum() } else { 0 };
        let own_turn = Turn { units, bytes: taken.max(given) };
        let of_cells = std::mem::take(&mut host.longest_cell_turn);
        host.last_turn = if units < of_cells.units { of_cells } else { own_turn };

        // The node is busy for the simulated time of the work.
        let time = arrival + host.costs.work(self.now, STORAGE_CELL, units, effects);
        host.work(self.now, time);
        host.free_at += host.degradations.input_time;
        self.pass_marks(id, hits)
    }

    /// Adds the work of an effect: stores read on the node's thread. It counts as a turn of its own, because
    /// the server handles other inputs between two such reads.
    fn count_effect(&mut self, id: NodeId, units: u64, answer: Option<&Input>) {
        if units == 0 {
            return;
        }
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let time = host.costs.work(self.now, STORAGE_CELL, units, &[]);
        host.work(self.now, time);
        if host.last_turn.units < units {
            let bytes = if LONG_UNITS < units { answer.map_or(0, bytes_in) } else { 0 };
            host.last_turn = Turn { units, bytes };
        }
    }

    /// Ends a node's process after a panic. Its machine keeps running.
    fn panicked(&mut self, id: NodeId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        // The panic may have left the node in an inconsistent state. Leak it instead of running its
        // destructors.
        std::mem::forget(host.node.take());
        host.disk.kill();
        host.stores.crash(&mut self.disk_rng);
        self.note(format_args!("{id} panics"));
        self.stopped(id);
    }

    fn plan_wake(&mut self, id: NodeId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if !host.turn_planned && host.node.as_ref().is_some_and(Node::has_background) {
            host.turn_planned = true;
            let takes_time = 0 < host.slowness;
            let busy = if takes_time { host.free_at.since(self.now) } else { SLICE_TIME };
            let life = host.life;
            self.after(busy, Event::Background(id, life));
        }
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let Some(deadline) = host.node.as_ref().and_then(Node::deadline) else { return };
        let at = host.clock.truth_of(deadline.at).max(self.now);
        if host.wake_at != Some(at) || at == self.now {
            host.wake_at = Some(at);
            let life = host.life;
            let delay = at.since(self.now);
            self.after(delay, Event::Wake(id, life));
        }
    }

    /// Ends the pause of a node.
    pub(crate) fn resume(&mut self, id: NodeId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        host.paused_until = None;
        host.backlog.push_back(Input::DeadlineReached);
        if host.is_busy(self.now) {
            let life = host.life;
            let delay = host.free_at.since(self.now);
            return self.after(delay, Event::Free(id, life));
        }
        self.free(id);
    }

    /// Gives a node an input. Inputs can overtake the backlog, but a connection and a load keep their order.
    pub(crate) fn deliver(&mut self, id: NodeId, input: Input) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let is_earlier = |other: &Input| match (other, &input) {
            (
                Input::ClientRequested { session: queued_session, .. }
                | Input::ClientConnected { session: queued_session, .. },
                Input::ClientRequested { session, .. },
            ) => queued_session == session,
            (Input::ApiFed(queued_token, _), Input::ApiFed(token, _)) => queued_token == token,
            // The server's log reports nothing after a failure.
            (Input::LogFailed { .. }, Input::LogPersisted { .. }) => true,
            _ => false, // no order
        };
        if host.backlog.iter().any(is_earlier) {
            host.backlog.push_back(input);
        } else {
            self.input(id, input);
        }
    }

    /// Gives a node the inputs of its backlog until it is busy again.
    pub(crate) fn free(&mut self, id: NodeId) {
        while let Some(host) = self.hosts.get_mut(&id).filter(|host| !host.is_busy(self.now))
            && let Some(input) = host.backlog.pop_front()
        {
            self.input(id, input);
        }
    }
}

/// Returns roughly how many bytes of rows or log entries an input contains.
pub(crate) fn bytes_in(input: &Input) -> usize {
    match input {
        Input::PeerMessageReceived(frame) => frame.messages.iter().map(|m| m.len()).sum(),
        Input::ClientRequested { request: ClientRequest::Query(sql), .. } => sql.len(),
        Input::StorageCompleted(StorageEvent::Read(_, Ok(reply))) => bytes_read(reply),
        Input::StorageCompleted(StorageEvent::SnapshotChunk(_, Ok(pairs))) => {
            pairs.iter().map(|(_, _, value)| value.len()).sum()
        }
        Input::Booted(image) => image.segments.values().map(|segment| segment.len()).sum(),
        _ => 0, // all others are small
    }
}

fn bytes_read(reply: &ReadReply) -> usize {
    match reply {
        ReadReply::Value(value) => value.as_ref().map_or(0, |value| value.len()),
        ReadReply::Pairs { pairs, .. } => pairs.iter().map(|(_, value)| value.len()).sum(),
        ReadReply::Versions(found) => found.iter().flatten().map(|v| v.value.len()).sum(),
        ReadReply::VersionRows { rows, .. } => rows.iter().map(|(_, v)| v.value.len()).sum(),
        ReadReply::Changed { .. } => 0,
        ReadReply::Block(rows, _) => rows.len(),
        ReadReply::Filtered { reply, .. } => bytes_read(reply),
    }
}

/// Returns roughly how many bytes of rows or log entries an effect contains.
pub(crate) fn bytes_out(effect: &Effect) -> usize {
    match effect {
        Effect::SendPeerMessage { frame, .. } => frame.messages.iter().map(|m| m.len()).sum(),
        Effect::AppendLog { writes, .. } => writes.iter().map(|write| write.bytes.len()).sum(),
        Effect::AnswerClient { replies, .. } => {
            let rows = replies.iter().map(|reply| match reply {
                ClientReply::DataRows(rows) => rows.bytes.len(),
                _ => 0, // all others are small
            });
            rows.sum()
        }
        _ => 0, // all others are small, or were counted when they were written to the log
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use super::*;
    use crate::client::{ClientScript, Next, Outcome};
    use crate::fault::FaultPlan;
    use crate::trace::Trace;
    use crate::world::Cluster;

    /// Sends one query, and records when it was sent and answered.
    struct Once(Rc<Cell<(Mono, Mono)>>);

    impl ClientScript for Once {
        fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
            match outcome {
                Outcome::Done { .. } => {
                    self.0.set((self.0.get().0, now));
                    Next::Done
                }
                _ => {
                    self.0.set((now, now));
                    Next::Query("SELECT 1".to_owned())
                }
            }
        }
    }

    /// Returns the time that a statement takes on a node of the given slowness.
    fn answered_after(slowness: u64) -> Duration {
        let mut world = World::new(1, &Cluster::of(1), &FaultPlan::none(), Trace::default());
        world.init();
        world.hosts.values_mut().for_each(|host| host.slowness = slowness);
        let times = Rc::new(Cell::new((Mono::ZERO, Mono::ZERO)));
        world.add_client(Box::new(Once(Rc::clone(&times))));
        world.run_for(Duration::from_secs(10));
        assert!(world.clients_done(), "no answer in ten seconds");
        let (asked, answered) = times.get();
        answered.since(asked)
    }

    #[test]
    fn work_takes_time_and_what_arrives_meanwhile_waits() {
        let none = answered_after(0);
        let slow = answered_after(10_000);
        assert!(none < Duration::from_millis(5), "{none:?}");
        // At least the fixed cost of the input with the query: 30 units of 100 ns.
        assert!(Duration::from_millis(30) <= slow, "{slow:?}");
    }
}
