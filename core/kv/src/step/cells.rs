//! Messages between the cells of a node. A message is a function that the receiver calls with one of its components.
//!
//! The function is `Send`, so the compiler keeps the state of a cell within that cell.
//!
//! # Invariants
//!
//! * The shell loses no message. A cell receives its messages in the order in which the shell has performed their effects, also those of
//!   different senders.
//! * A call ends with its answer, or when its caller drops it. The receiver then drops its task.
//!
//! # Source
//!
//! Seastar's `submit_to`. Here a message is an effect, so the simulator decides when it arrives.

use std::any::{Any, TypeId, type_name};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Waker;

use futures_util::future::join_all;

use super::channel::oneshot;
use super::{StepHandle, TaskClass, TaskHandle};
use shardforge_base::id::{CellId, STORAGE_CELL};
use shardforge_base::map::FixedMap;
use shardforge_base::sync::ShortLock;

type Message = Box<dyn FnOnce(&Rc<CellLinks>) + Send>;

/// Messages for one cell, in order. Clones share them, so each is received once.
#[derive(Clone, Default)]
pub struct CellBatch(Arc<ShortLock<Vec<Message>>>);

impl CellBatch {
    /// Adds the messages of a later batch.
    pub fn append(&self, later: &Self) {
        let later = later.0.replace(Vec::new());
        self.0.lock().extend(later);
    }

    /// Returns the number of messages.
    pub fn count(&self) -> usize {
        self.0.lock().len()
    }
}

impl std::fmt::Debug for CellBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CellBatch({})", self.count())
    }
}

/// The links from one cell to the other cells of its node.
pub struct CellLinks {
    me: CellId,
    count: usize,
    clock: StepHandle,
    components: RefCell<Vec<(TypeId, Weak<dyn Any>)>>,
    outgoing: RefCell<BTreeMap<CellId, Vec<Message>>>,
    last_call: Cell<u64>,
    /// Each value is the `oneshot::Sender` of a call's answer.
    asked: RefCell<FixedMap<u64, Box<dyn Any>>>,
    served: RefCell<FixedMap<(CellId, u64), TaskHandle<()>>>,
}

/// Cancels a call that is dropped before its answer.
struct OpenCall {
    links: Rc<CellLinks>,
    to: CellId,
    number: u64,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if self.links.asked.borrow_mut().remove(&self.number).is_none() {
            return;
        }
        let call = (self.links.me, self.number);
        self.links.post(self.to, move |links| {
            let task = links.served.borrow_mut().remove(&call);
            task.iter().for_each(TaskHandle::abort);
        });
    }
}

impl CellLinks {
    /// Creates the links of one of `count` cells.
    pub fn new(me: CellId, count: usize, clock: StepHandle) -> Rc<Self> {
        let (components, outgoing, last_call, asked, served) = Default::default();
        Rc::new(Self { me, count, clock, components, outgoing, last_call, asked, served })
    }

    /// Returns this cell.
    pub fn me(&self) -> CellId {
        self.me
    }

    /// Whether this cell has the replicas.
    #[inline]
    pub fn is_storage(&self) -> bool {
        self.me == STORAGE_CELL
    }

    /// Whether the node has further cells.
    #[inline]
    pub fn has_others(&self) -> bool {
        1 < self.count
    }

    /// Returns the further cells.
    pub fn others(&self) -> impl Iterator<Item = CellId> + use<> {
        let me = self.me;
        (0..self.count).map(CellId).filter(move |cell| *cell != me)
    }

    /// Makes a component the receiver of the messages for its type. It must last as long as the cell.
    pub fn register<T: 'static>(&self, component: &Rc<T>) {
        let weak = Rc::downgrade(component);
        let mut all = self.components.borrow_mut();
        all.retain(|(type_id, _)| *type_id != TypeId::of::<T>());
        all.push((TypeId::of::<T>(), weak));
    }

    fn component<T: 'static>(&self) -> Rc<T> {
        let all = self.components.borrow();
        let found = all.iter().find(|(type_id, _)| *type_id == TypeId::of::<T>());
        let found = found.and_then(|(_, weak)| weak.upgrade()?.downcast().ok());
        found.unwrap_or_else(|| panic!("{} has no {}", self.me, type_name::<T>()))
    }

    fn post(&self, to: CellId, message: impl FnOnce(&Rc<Self>) + Send + 'static) {
        assert!(to != self.me && to.0 < self.count, "{} sends a message to {to}", self.me);
        self.outgoing.borrow_mut().entry(to).or_default().push(Box::new(message));
    }

    /// Lets another cell call `work` with its component.
    pub fn send<T: 'static>(&self, to: CellId, work: impl FnOnce(Rc<T>) + Send + 'static) {
        self.post(to, move |links| work(links.component()));
    }

    /// As [`Self::send`], to all other cells.
    pub fn broadcast<T: 'static>(&self, work: impl FnOnce(Rc<T>) + Clone + Send + 'static) {
        self.others().for_each(|to| self.send(to, work.clone()));
    }

    /// Wakes a task of any cell.
    pub(super) fn wake(&self, cell: CellId, waker: Waker) {
        if cell == self.me { waker.wake() } else { self.post(cell, move |_| waker.wake()) }
    }

    /// Sends a call at once. The other cell always calls `begin`, and runs its future in a task of this class.
    pub fn ask<T, F, B>(
        self: &Rc<Self>,
        to: CellId,
        class: TaskClass,
        begin: B,
    ) -> impl Future<Output = F::Output> + use<T, F, B>
    where
        T: 'static,
        F: Future<Output: Send> + 'static,
        B: FnOnce(Rc<T>) -> F + Send + 'static,
    {
        let from = self.me;
        let number = self.last_call.get() + 1;
        self.last_call.set(number);
        let (sender, answer) = oneshot::channel::<F::Output>();
        self.asked.borrow_mut().insert(number, Box::new(sender));
        self.post(to, move |links| links.serve(from, number, class, begin(links.component())));
        let call = OpenCall { links: Rc::clone(self), to, number };
        async move {
            let _call = call;
            answer.await.unwrap_or_else(|_| unreachable!("the open call keeps the sender"))
        }
    }

    fn serve<F>(self: &Rc<Self>, from: CellId, number: u64, class: TaskClass, work: F)
    where
        F: Future<Output: Send> + 'static,
    {
        let links = Rc::clone(self);
        let task = self.clock.spawn(async move {
            let output = work.await;
            links.served.borrow_mut().remove(&(from, number));
            links.post(from, move |caller| caller.answered(number, output));
        });
        task.set_class(class);
        self.served.borrow_mut().insert((from, number), task);
    }

    fn answered<R: 'static>(&self, number: u64, output: R) {
        let waiter = self.asked.borrow_mut().remove(&number);
        if let Some(Ok(sender)) =
            waiter.map(|boxed_sender| boxed_sender.downcast::<oneshot::Sender<R>>())
        {
            // This fails if the caller is being dropped.
            let _ = sender.send(output);
        }
    }

    /// Runs `work` in all cells at the same time, also in this one. Returns the outputs, that of this cell first.
    pub async fn ask_all<T, F>(
        self: &Rc<Self>,
        work: impl FnOnce(Rc<T>) -> F + Clone + Send + 'static,
    ) -> Vec<F::Output>
    where
        T: 'static,
        F: Future<Output: Send> + 'static,
    {
        let ask = |to| self.ask(to, TaskClass::System, work.clone());
        let calls = Vec::from_iter(self.others().map(ask));
        let mut outputs = vec![work(self.component()).await];
        outputs.extend(join_all(calls).await);
        outputs
    }

    /// Removes and returns the collected messages for the first cell that has any.
    pub fn take_outgoing(&self) -> Option<(CellId, CellBatch)> {
        let (to, messages) = self.outgoing.borrow_mut().pop_first()?;
        Some((to, CellBatch(Arc::new(ShortLock::new(messages)))))
    }

    /// Handles messages. The stepper must be entered.
    ///
    /// # Panics
    ///
    /// If the component of a message is not registered.
    pub fn receive(self: &Rc<Self>, batch: &CellBatch) {
        batch.0.replace(Vec::new()).into_iter().for_each(|message| message(self));
    }

    /// Returns the number of calls in progress, from and to this cell.
    pub fn call_count(&self) -> usize {
        self.asked.borrow().len() + self.served.borrow().len()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::step::Stepper;
    use shardforge_base::rng::Rng;
    use shardforge_base::time::Now;

    pub(in crate::step) fn three_cells() -> [(Stepper, Rc<CellLinks>); 3] {
        [0, 1, 2].map(|number| {
            let stepper = Stepper::new(Rng::new(1));
            let links = CellLinks::new(CellId(number), 3, stepper.handle().clone());
            (stepper, links)
        })
    }

    /// Runs the cells, and passes their messages on.
    pub(in crate::step) fn settle(cells: &mut [(Stepper, Rc<CellLinks>); 3]) {
        for at in (0..30).map(|turn| turn % 3) {
            cells[at].0.run_until_stalled(Now::default(), 100);
            while let Some((to, batch)) = cells[at].1.take_outgoing() {
                cells[to.0].0.enter(|| cells[to.0].1.receive(&batch));
            }
        }
    }

    #[test]
    fn all_cells_answer_after_their_earlier_messages() {
        let mut cells = three_cells();
        let numbers = [10, 20, 30].map(|number| Rc::new(Cell::new(number)));
        cells.iter().zip(&numbers).for_each(|((_, links), number)| links.register(number));
        let links = Rc::clone(&cells[1].1);
        let found = Rc::new(RefCell::new(Vec::new()));
        let place = Rc::clone(&found);
        cells[1].0.spawn(async move {
            links.broadcast(|number: Rc<Cell<u8>>| number.update(|old| old + 1));
            place.replace(links.ask_all(async |number: Rc<Cell<u8>>| number.get()).await);
        });
        settle(&mut cells);
        assert_eq!(found.take(), [20, 11, 31]);
        assert_eq!(numbers[0].get(), 11_u8);
    }

    #[test]
    fn a_dropped_call_ends_its_task() {
        let mut cells = three_cells();
        let component = Rc::new(());
        cells[0].1.register(&component);
        let endless = |_: Rc<()>| std::future::pending::<()>();
        let call = cells[2].1.ask(STORAGE_CELL, TaskClass::System, endless);
        settle(&mut cells);
        assert_eq!(cells[0].0.handle().task_count(), 1);
        drop(call);
        settle(&mut cells);
        assert_eq!(cells[0].0.handle().task_count(), 0);
        assert_eq!(cells[0].1.call_count() + cells[2].1.call_count(), 0);
    }
}
