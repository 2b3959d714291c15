//! Performs the effects of a node in the simulated cluster.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::work;
use shardforge_core::node::effect::{Effect, LogLevel};
use shardforge_core::node::frame::{frame_bytes, is_within_bounds};
use shardforge_core::node::input::{Input, PeerFrame};
use shardforge_core::storage::port::{ReadRequest, StorageEffect};

use crate::costs::PeerSocket;
use crate::world::{Event, World};

/// Probability that a read misses the cache and is answered later.
const READ_LATER: f64 = 0.02;

impl World {
    /// Performs one effect of node `id`. Inputs that result at once are added to `ready`.
    pub(crate) fn perform(&mut self, id: NodeId, effect: Effect, ready: &mut VecDeque<Input>) {
        match effect {
            // The real shell rejects frames above the limit, too.
            Effect::SendPeerMessage { to, frame } if !is_within_bounds(&frame.messages) => {
                self.note(format_args!("{id} -> {to} a frame above the size limit is lost"));
                self.net.refused += 1;
                ready.push_back(Input::PeerMessageFailed(to));
            }
            Effect::SendPeerMessage { to, frame } => {
                self.send_frame(id, NodeId::machine(to.machine_number()), frame);
            }
            Effect::ProbePeer { address, frame } => {
                if let Some(to) = self.node_at(&address) {
                    self.send_frame(id, to, frame);
                }
            }
            Effect::SendToCell(to, batch) => self.send_to_cell(id, to, batch),
            Effect::Count(_) | Effect::Audit(_) | Effect::Observed(_) => {}
            Effect::PeersChanged(_) => {} // addresses never change here
            Effect::AppendLog { ticket, writes } => {
                let Some(host) = self.hosts.get_mut(&id) else { return };
                // A sync completes after the sync time of the disk.
                if host.disk.append(ticket, writes) {
                    let life = host.life;
                    self.after(self.sync_time(id), Event::Synced(id, life));
                }
            }
            Effect::RetireSegments(segments) => {
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.disk.retire(segments);
                }
            }
            Effect::Storage(effect) => self.perform_storage(id, effect, ready),
            Effect::AnswerClient { session, replies } => {
                // The replies of a session arrive in their order, after the latency of the network.
                let latency = self.net.latency(&mut self.net_rng);
                let latency = self.in_order(id, session, latency);
                self.crash_after_ack(id, &replies, latency);
                if let Some(recording) = &mut self.recording {
                    recording.replies(self.now, &replies);
                }
                self.after(latency, Event::Replies(id, session, replies));
                ready.push_back(Input::ClientDrained { session, unsent_bytes: 0 });
            }
            Effect::CloseClient { session } => {
                let latency = self.net.latency(&mut self.net_rng) + Duration::from_micros(1);
                let latency = self.in_order(id, session, latency);
                self.after(latency, Event::Closed(id, session));
            }
            Effect::AnswerOperator { event, .. } if !event.is_answer() => {}
            Effect::AnswerOperator { token, event } => {
                self.note(format_args!("{id} answers operator {token}"));
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.answers.insert(token, event);
                }
            }
            Effect::AnswerApi(token, event) => self.answer_caller(token, *event),
            Effect::ServiceChanged(serving) => {
                self.note(format_args!("{id} serving={serving}"));
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.serving = serving;
                }
            }
            Effect::Log { level, message } => self.log_line(id, level, &message),
            Effect::Halt(reason) => {
                self.note(format_args!("{id} halts: {reason:?}"));
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.note_halt(reason);
                }
            }
        }
    }

    fn send_frame(&mut self, from: NodeId, to: NodeId, mut frame: PeerFrame) {
        if self.net.network_faults.disturbs_orders {
            frame.messages.retain(|message| self.disturb_order(from, to, message));
        }
        frame.messages.extend(self.net.delayed.remove(&(from, to)).into_iter().flatten());
        if let Some(host) = self.hosts.get_mut(&from) {
            host.note_grants(&frame.messages);
            host.frames_sent += 1;
            host.messages_sent.0 += frame.messages.len() as u64;
            host.messages_sent.1 +=
                frame.messages.iter().map(|message| message.len() as u64).sum::<u64>();
        }
        let Some(delay) = self.harm_messages(from, to, &mut frame) else { return };
        let Some(on_link) = self.link_delay(from, to, frame_bytes(&frame.messages)) else { return };
        let sender = self.hosts.get_mut(&from);
        let transit = sender.map(|host| host.costs.transit(self.now, PeerSocket::To(to)));
        let delay = delay + transit.unwrap_or_default();
        let late = delay + on_link + self.net.lateness(&mut self.late_rng);
        let arrivals = self.net.send(&mut self.net_rng, from, to);
        if let Some(recording) = &mut self.recording {
            recording.frame(self.now, from, to, arrivals.first().map(|latency| *latency + late));
        }
        for (frame, latency) in std::iter::repeat_n(frame, arrivals.len()).zip(arrivals) {
            self.after(latency + late, Event::Frame(to, frame));
        }
    }

    fn perform_storage(&mut self, id: NodeId, effect: StorageEffect, ready: &mut VecDeque<Input>) {
        // A degradation or a fault of the store can fail the effect, or stall it.
        if let Some(event) = self
            .hosts
            .get_mut(&id)
            .and_then(|host| host.ailing_storage(&effect, &mut self.disk_rng))
        {
            return ready.push_back(Input::StorageCompleted(event));
        }
        let stall = match self.harm_store(id, &effect) {
            ControlFlow::Break(event) => return ready.push_back(Input::StorageCompleted(event)),
            ControlFlow::Continue(stall) => stall,
        };

        // Draw the time that the operation takes.
        let installed = match effect {
            StorageEffect::Install { store, arrival, .. } => Some((store, arrival)),
            _ => None, // no other effect takes the time of an installation
        };
        let slow = match &effect {
            StorageEffect::Flush(..) | StorageEffect::Copy { .. } => {
                Duration::from_millis(self.disk_rng.between(1, 50))
            }
            StorageEffect::Read(..) if self.disk_rng.chance(READ_LATER) => {
                Duration::from_micros(self.disk_rng.between(50, 5_000))
            }
            StorageEffect::ReadSnapshotChunk { .. }
            | StorageEffect::Stage { .. }
            | StorageEffect::Collect { .. }
            | StorageEffect::Install { .. } => {
                Duration::from_micros(self.disk_rng.between(100, 2_000))
            }
            _ => Duration::ZERO,
        };
        let machine = self.conditions.machine(id);
        let is_read = matches!(effect, StorageEffect::Read(..));
        let slow = slow + if is_read { machine.read } else { Duration::ZERO };
        let flush_time = self.flush_time + machine.sync;
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let life = host.life;

        // A flush takes effect only at its end. With real times, it covers only the writes before its start.
        if let StorageEffect::Flush(_, store) = effect {
            let written = host.stores.store(store).map_or(0, |store| store.unflushed_count());
            let covered = if self.real_times { written } else { usize::MAX };
            return self.after_stall(
                stall,
                slow + flush_time,
                Event::Flush(id, life, effect, covered),
            );
        }
        if matches!(
            effect,
            StorageEffect::Work(..) | StorageEffect::Read(_, _, ReadRequest::Block { .. })
        ) {
            // Workers take time, but not that of the node. They end in any order.
            let (Some(event), units) = work::elsewhere(|| host.stores.perform(effect)) else {
                return;
            };
            let took = Duration::from_nanos(
                100 * units * host.slowness.max(1) + self.disk_rng.between(10_000, 100_000),
            );
            return self.after_stall(stall, slow + took, Event::Storage(id, life, event));
        }

        // Any other effect is performed now, and only its answer can be delayed.
        let Some(event) = host.stores.perform(effect) else { return };
        let slow = slow
            + installed.map_or(Duration::ZERO, |(store, arrival)| {
                host.time_to_install(store, arrival, &event)
            });
        if slow.is_zero() && stall.is_none() {
            ready.push_back(Input::StorageCompleted(event));
        } else {
            self.after_stall(stall, slow, Event::Storage(id, life, event));
        }
    }

    fn log_line(&mut self, id: NodeId, level: LogLevel, message: &str) {
        self.note(format_args!("{id} {level:?} {message}"));
        if let Some(host) = self.hosts.get_mut(&id) {
            host.note_log(level, message);
        }
    }
}
