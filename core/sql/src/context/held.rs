//! The memory that a statement holds in its plan and its batches while it calls a routine or fires a trigger.
//!
//! One batch of each operator is within no budget, because it has a small limit of its own. A recursion holds these
//! batches at every level, so they count towards the memory of the nested statements. They are measured where they pass
//! from one operator to the next, so no operator has to do this itself.

use std::cell::{Cell, RefCell};

/// The part of an operator's state that is counted, in bytes. The budgets for spilling limit the rest.
const STATE_BYTES_MAX: usize = 1 << 20;

/// What one statement holds.
#[derive(Default)]
pub struct HeldMemory {
    /// Whether batches are measured. Those of the outermost statement are not, unless it is a cursor or a portal with a row limit.
    is_nested: Cell<bool>,
    plan_bytes: Cell<usize>,
    /// The state of the operators that can spill.
    state_bytes: Cell<usize>,
    /// The number of operators above the running one.
    depth: Cell<usize>,
    /// The largest batch at each depth, in bytes.
    batches: RefCell<Vec<usize>>,
}

impl HeldMemory {
    /// Returns the value for a statement within another one.
    pub(super) fn nested() -> Self {
        Self { is_nested: Cell::new(true), ..Self::default() }
    }

    pub fn is_nested(&self) -> bool {
        self.is_nested.get()
    }

    /// Measures the batches from now on, because other statements will run while the operators keep them.
    pub fn begin_measuring(&self) {
        self.is_nested.set(true);
    }

    /// Counts a plan of this size, and the copies of its expressions in the operators.
    pub fn note_plan(&self, bytes: usize) {
        self.plan_bytes.set(2 * bytes);
    }

    /// Counts a change of the size of an operator's state, in bytes. A small state never spills.
    pub fn note_state(&self, old: usize, new: usize) {
        self.state_bytes.update(|all| all - old.min(STATE_BYTES_MAX) + new.min(STATE_BYTES_MAX));
    }

    /// Counts a batch that the running operator has received or read.
    #[inline]
    pub fn note_batch(&self, bytes: impl FnOnce() -> usize) {
        if self.is_nested.get() {
            let mut batches = self.batches.borrow_mut();
            let depth = self.depth.get();
            if batches.len() <= depth {
                batches.resize(depth + 1, 0);
            }
            batches[depth] = batches[depth].max(bytes());
        }
    }

    /// Runs an input of the running operator.
    pub fn below<T>(&self, input: impl FnOnce() -> T) -> T {
        self.depth.update(|depth| depth + 1);
        let output = input();
        self.depth.update(|depth| depth - 1);
        output
    }

    /// Returns the estimated memory in bytes.
    pub fn bytes(&self) -> usize {
        self.plan_bytes.get() + self.state_bytes.get() + self.batches.borrow().iter().sum::<usize>()
    }
}
