//! Records which code a simulated run reaches, and switches mutants on.
//!
//! Planted bugs and an instrumented copy of the sources call these functions: see `docs/simulation/campaigns.md`. The state belongs to
//! the process, so a process makes one run at a time.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

const PROBES: usize = 1 << u16::BITS;

static REACHED: [AtomicBool; PROBES] = [const { AtomicBool::new(false) }; PROBES];
static MUTATED: [AtomicBool; PROBES] = [const { AtomicBool::new(false) }; PROBES];

/// Returns the probe whose mutant is a planted bug. The numbers of bugs are below 1,000.
pub const fn of_bug(number: u16) -> u16 {
    u16::MAX - number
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
