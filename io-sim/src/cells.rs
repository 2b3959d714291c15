//! Runs the session cells of a node. Each has its own queue and its own busy time, and the seed decides when it wakes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use shardforge_core::base::id::{CellId, NodeId, STORAGE_CELL, SessionId};
use shardforge_core::base::time::{Mono, Now};
use shardforge_core::base::work;
use shardforge_core::mark;
use shardforge_core::node::Seed;
use shardforge_core::node::cells::SessionCell;
use shardforge_core::node::input::Input;
use shardforge_core::step::cells::CellBatch;

use crate::host::Turn;
use crate::limits::MachineLimits;
use crate::turn::{SLICE_TIME, bytes_in, bytes_out};
use crate::world::{Event, World};

/// The probability that the system lets a thread wait for a processor.
const LATE_WAKE: f64 = 0.01;

struct CellThread {
    cell: SessionCell,
    queue: VecDeque<Input>,
    /// The end of its work so far.
    free_at: Mono,
    paused_until: Mono,
    /// The times of the events that are planned for the queue and for a timer.
    turn_at: Option<Mono>,
    wake_at: Option<Mono>,
    is_background_queued: bool,
}

/// The session cells of a process.
#[derive(Default)]
pub struct HostCells {
    threads: BTreeMap<CellId, CellThread>,
    /// The cell of each connection.
    placed: BTreeMap<SessionId, CellId>,
    /// The messages that the storage cell has not taken yet.
    pub(crate) mail: Option<CellBatch>,
    /// The cell of the next connection. Without it, the seed chooses.
    pub next: Option<CellId>,
}

impl HostCells {
    pub(crate) fn new(count: usize, seed: Seed, now: Now) -> Self {
        let thread = |id| {
            let (queue, free_at, paused_until, turn_at, wake_at, is_background_queued) =
                Default::default();
            let cell = SessionCell::new(id, count, seed, now);
            (
                id,
                CellThread {
                    cell,
                    queue,
                    free_at,
                    paused_until,
                    turn_at,
                    wake_at,
                    is_background_queued,
                },
            )
        };
        Self { threads: (1..count).map(CellId).map(thread).collect(), ..Self::default() }
    }

    /// Returns the session cells.
    pub fn iter(&self) -> impl Iterator<Item = &SessionCell> {
        self.threads.values().map(|thread| &thread.cell)
    }
}

impl World {
    fn thread(&mut self, id: NodeId, cell: CellId) -> Option<&mut CellThread> {
        self.hosts.get_mut(&id)?.cells.threads.get_mut(&cell)
    }

    /// Draws the time until a sleeping thread runs.
    fn wake_time(&mut self) -> Duration {
        let longest = if self.cell_rng.chance(LATE_WAKE) { 3_000 } else { 40 };
        Duration::from_micros(self.cell_rng.between(2, longest))
    }

    /// Queues an input at the session cell of its connection. Returns it if it is for the storage cell.
    pub(crate) fn route_to_cell(&mut self, id: NodeId, input: Input) -> Option<Input> {
        let cells = &mut self.hosts.get_mut(&id)?.cells;
        let Some(session) = input.session().filter(|_| !cells.threads.is_empty()) else {
            return Some(input);
        };
        let drawn = || CellId(self.cell_rng.between(0, cells.threads.len() as u64) as usize);
        let cell =
            *cells.placed.entry(session).or_insert_with(|| cells.next.take().unwrap_or_else(drawn));
        if cell == STORAGE_CELL {
            return Some(input);
        }
        self.queue_at_cell(id, cell, input);
        None
    }

    /// Performs `Effect::SendToCell`.
    pub(crate) fn send_to_cell(&mut self, id: NodeId, to: CellId, batch: CellBatch) {
        let count = batch.count();
        let line = format_args!("{id} -> {to} {count} messages");
        self.trace.note_often(self.now, [id.0.into(), to.0 as u64, count as u64], line);
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.is_up()) else { return };
        match &host.cells.mail {
            _ if to != STORAGE_CELL => {
                self.queue_at_cell(id, to, Input::CellMessagesReceived(batch))
            }
            Some(earlier) => earlier.append(&batch),
            None => {
                host.cells.mail = Some(batch);
                let life = host.life;
                let delay = self.wake_time();
                self.after(delay, Event::Cell(id, life, to));
            }
        }
    }

    fn queue_at_cell(&mut self, id: NodeId, cell: CellId, input: Input) {
        let Some(thread) = self.thread(id, cell) else { return };
        thread.queue.push_back(input);
        if thread.turn_at.is_none() {
            let delay = self.wake_time();
            self.plan_cell(id, cell, delay);
        }
    }

    /// Plans the next turn of a session cell after at least `delay`, or else the end of its next timer.
    fn plan_cell(&mut self, id: NodeId, cell: CellId, delay: Duration) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let Some(thread) = host.cells.threads.get_mut(&cell) else { return };
        let earliest = thread.free_at.max(thread.paused_until).max(self.now + delay);
        thread.turn_at = (!thread.queue.is_empty()).then_some(earliest);
        let due =
            thread.cell.deadline().map(|deadline| host.clock.truth_of(deadline.at).max(earliest));
        let due = due.filter(|due| {
            thread.queue.is_empty() && thread.wake_at.is_none_or(|planned| *due < planned)
        });
        thread.wake_at = due.or(thread.wake_at);
        let life = host.life;
        for at in thread.turn_at.into_iter().chain(due) {
            self.after(at.since(self.now), Event::Cell(id, life, cell));
        }
    }

    /// Handles `Event::Cell`.
    pub(crate) fn wake_cell(&mut self, id: NodeId, cell: CellId) {
        let now = self.now;
        let Some(thread) = self.thread(id, cell) else {
            // The storage cell takes its mail in the place of this input.
            return self.input(id, Input::CellMessagesReceived(CellBatch::default()));
        };
        if thread.turn_at == Some(now)
            && let Some(input) = thread.queue.pop_front()
        {
            self.cell_turn(id, cell, input);
            self.plan_cell(id, cell, Duration::ZERO);
        } else if thread.wake_at.take_if(|at| *at == now).is_some() {
            self.queue_at_cell(id, cell, Input::DeadlineReached);
        }
    }

    fn cell_turn(&mut self, id: NodeId, cell: CellId, input: Input) {
        let _knobs = MachineLimits::of(&self.limits, id).map(|limits| limits.knobs.enter());
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let Some(thread) = host.cells.threads.get_mut(&cell) else { return };
        self.handled += 1;
        let is_background = matches!(input, Input::BackgroundTurn);

        // Handle the input, and count its work.
        let taken = bytes_in(&input);
        let before = work::total();
        let mut effects = Vec::new();
        let arrival = host.costs.input(self.now, cell, &input);
        let hits =
            mark::hits_of(|| effects.extend(thread.cell.handle(host.clock.now(self.now), input)));
        let units = work::total().wrapping_sub(before);

        // The cell is busy for the simulated time of that work.
        let took = match host.slowness {
            0 if is_background => SLICE_TIME,
            slowness => {
                (arrival + host.costs.work(self.now, cell, units, &effects)) * slowness as u32
            }
        };
        thread.free_at = self.now + took;
        thread.is_background_queued &= !is_background;

        // Background work gets one turn at the end of the queue.
        if thread.cell.has_background()
            && !std::mem::replace(&mut thread.is_background_queued, true)
        {
            thread.queue.push_back(Input::BackgroundTurn);
        }
        if host.longest_cell_turn.units < units {
            host.longest_cell_turn =
                Turn { units, bytes: taken.max(effects.iter().map(bytes_out).sum()) };
        }

        // A fault at a mark can stop the node before it performs the effects.
        if self.pass_marks(id, hits) {
            let mut ready = VecDeque::new();
            effects.into_iter().for_each(|effect| self.perform(id, effect, &mut ready));
            ready.into_iter().for_each(|input| self.queue_at_cell(id, cell, input));
        }
    }

    /// Stops a session cell until a time. An earlier time ends its pause.
    pub fn pause_cell(&mut self, id: NodeId, cell: CellId, until: Mono) {
        if let Some(thread) = self.thread(id, cell) {
            thread.paused_until = until;
            self.plan_cell(id, cell, Duration::ZERO);
        }
    }

    /// Stops all session cells of a node until a time.
    pub(crate) fn pause_cells(&mut self, id: NodeId, until: Mono) {
        (1..self.hosts[&id].config.cells).for_each(|cell| self.pause_cell(id, CellId(cell), until));
    }

    /// Stops the process of a node for a time. If it has several cells, each second pause stops only one of them.
    pub(crate) fn pause(&mut self, id: NodeId, time: Duration) {
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.is_up()) else { return };
        let until = self.now + time;
        let life = host.life;
        let count = host.config.cells as u64;
        let only = (1 < count && self.cell_rng.chance(0.5))
            .then(|| CellId(self.cell_rng.below(count) as usize));
        if only.is_none_or(|cell| cell == STORAGE_CELL) {
            host.paused_until = Some(until);
            self.after(time, Event::Resume(id, life));
        }
        let Some(cell) = only else { return self.pause_cells(id, until) };
        self.note(format_args!("{id} pauses only {cell}"));
        self.pause_cell(id, cell, until);
    }
}
