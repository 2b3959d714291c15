//! Switches for tests: invariants, mutants and planted bugs. Also records which code a simulated run reaches.
//!
//! Mutants and bugs exist only in the copies of the sources that `sim-tests/instrument` makes: see `docs/simulation/campaigns.md`. The
//! state belongs to the process, so a campaign makes one run at a time in each. Tests share a process, and use [`with_bug`].

use std::cell::Cell;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

const PROBES: usize = 1 << u16::BITS;
/// The last so many probes belong to planted bugs.
const BUGS: u16 = 1_000;

static REACHED: [AtomicBool; PROBES] = [const { AtomicBool::new(false) }; PROBES];
static MUTATED: [AtomicBool; PROBES] = [const { AtomicBool::new(false) }; PROBES];
static CHECKS_INVARIANTS: AtomicBool = AtomicBool::new(false);

thread_local! {
    static BUG_OF_THREAD: Cell<Option<u16>> = const { Cell::new(None) };
}

/// Makes `invariant!` evaluate its conditions, in all threads.
pub fn enable_invariants() {
    CHECKS_INVARIANTS.store(true, Relaxed);
}

/// Whether `invariant!` evaluates its conditions.
#[inline(always)]
pub fn checks_invariants() -> bool {
    CHECKS_INVARIANTS.load(Relaxed)
}

/// Returns the probe whose mutant is a planted bug.
pub const fn of_bug(number: u16) -> u16 {
    u16::MAX - number
}

/// Whether a bug is switched on, in this thread or in the whole process. Records that its probe is reached.
#[inline]
pub fn is_planted(number: u16) -> bool {
    !keeps(of_bug(number)) || BUG_OF_THREAD.get() == Some(number)
}

/// Returns the lowest number of a bug that is switched on. Afterwards the probes of the bugs count as reached.
pub fn planted_bug() -> Option<u16> {
    (0..BUGS).find(|number| is_planted(*number))
}

/// Runs `work` with a bug switched on in this thread. The bug is off afterwards, also after a panic.
pub fn with_bug<T>(number: u16, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<u16>);
    impl Drop for Restore {
        fn drop(&mut self) {
            BUG_OF_THREAD.set(self.0);
        }
    }
    let _restore = Restore(BUG_OF_THREAD.replace(Some(number)));
    work()
}

/// Removes the reached probes, and switches all mutants off.
pub fn reset() {
    REACHED.iter().chain(&MUTATED).for_each(|flag| flag.store(false, Relaxed));
}

/// Switches on the mutant of this probe.
pub fn mutate(probe: u16) {
    MUTATED[usize::from(probe)].store(true, Relaxed);
}

/// Returns the probes that were reached, in ascending order. The probe of a mutant is reached when the mutant would act.
pub fn reached() -> impl Iterator<Item = u16> {
    (0..=u16::MAX).filter(|probe| REACHED[usize::from(*probe)].load(Relaxed))
}

/// Records that a probe is reached.
#[inline(always)]
pub fn reach(probe: u16) {
    REACHED[probe as usize].store(true, Relaxed);
}

/// Returns whether the statement of this probe runs. Its mutant drops it.
#[inline(always)]
pub fn keeps(probe: u16) -> bool {
    reach(probe);
    !MUTATED[probe as usize].load(Relaxed)
}

/// Returns `value`. The mutant `probe` makes it always true, and the next one always false.
#[inline(always)]
pub fn condition(probe: u16, value: bool) -> bool {
    value == keeps(probe.wrapping_add(value as u16))
}
