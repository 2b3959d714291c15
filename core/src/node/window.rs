//! Detects duplicate and outdated frames: a sliding window over the frame numbers of one sender.
//!
//! A network may deliver a frame twice, or long after its sender has stopped. Raft stays correct then, but not
//! available: a follower that receives old heartbeats of a stopped leader does not vote for another one.
//!
//! # Source
//!
//! RFC 4303, section 3.4.3 (the anti-replay window). We also compare the sender's incarnation.

use super::frame::REPLAY_WINDOW_FRAMES as WIDTH;
use shardforge_base::id::Incarnation;

const WORDS: usize = WIDTH.div_ceil(64) as usize;

/// The frame numbers that one sender has used.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplayWindow {
    incarnation: Incarnation,
    /// The highest number of this incarnation. 0 if none has arrived.
    highest: u64,
    /// One bit for each of the last `WIDTH` numbers, at the number modulo `WIDTH`: whether it has arrived.
    seen: [u64; WORDS],
}

impl ReplayWindow {
    /// Returns the newest incarnation of the sender.
    pub(super) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Records a frame and returns whether it is new. A duplicate, a frame of an earlier incarnation and a frame
    /// older than the window are not. Numbers start at 1.
    pub(super) fn is_new(&mut self, incarnation: Incarnation, number: u64) -> bool {
        if incarnation < self.incarnation {
            return false;
        }
        if self.incarnation < incarnation {
            *self = Self { incarnation, ..Self::default() };
        }
        if number == 0 || number.saturating_add(WIDTH) <= self.highest {
            return false;
        }
        if self.highest < number {
            if WIDTH <= number - self.highest {
                self.seen = [0; WORDS];
            } else {
                (self.highest + 1..number).for_each(|skipped| self.mark(skipped, false));
            }
            self.highest = number;
            self.mark(number, true);
            return true;
        }
        let (word, bit) = place(number);
        let duplicate = self.seen[word] >> bit & 1 == 1;
        self.mark(number, true);
        !duplicate
    }

    fn mark(&mut self, number: u64, seen: bool) {
        let (word, bit) = place(number);
        self.seen[word] = self.seen[word] & !(1 << bit) | u64::from(seen) << bit;
    }
}

fn place(number: u64) -> (usize, u32) {
    let at = number % WIDTH;
    ((at / 64) as usize, (at % 64) as u32)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares the window with a set of all numbers.
        #[test]
        fn every_number_is_new_once(
            steps in proptest::collection::vec((1u64..3, 0u64..3_000), 1..400),
        ) {
            let mut window = ReplayWindow::default();
            let (mut newest, mut seen) = (0, BTreeSet::new());
            for (incarnation, number) in steps {
                let incarnation = if incarnation == 2 { newest.max(1) + number / 2_900 } else { 1 };
                if newest < incarnation {
                    newest = incarnation;
                    seen.clear();
                }
                let highest = seen.last().copied().unwrap_or(0);
                let expected = incarnation == newest
                    && number != 0
                    && highest < number + WIDTH
                    && !seen.contains(&number);
                if expected {
                    seen.insert(number);
                }
                prop_assert_eq!(window.is_new(Incarnation(incarnation), number), expected);
            }
        }
    }

    #[test]
    fn frames_of_earlier_incarnations_are_not_new() {
        let mut window = ReplayWindow::default();
        assert!(window.is_new(Incarnation(3), 7));
        assert!(!window.is_new(Incarnation(3), 7), "a duplicate");
        assert!(window.is_new(Incarnation(3), 6), "late, but new");
        assert!(window.is_new(Incarnation(4), 1));
        assert!(!window.is_new(Incarnation(3), 8), "from an earlier incarnation");
        assert!(window.is_new(Incarnation(4), u64::MAX));
        assert!(!window.is_new(Incarnation(4), 2), "older than the window");
    }
}
