//! The space of the temporary files of a node.
//!
//! While the files of all statements together are over their budget, only the oldest of these statements writes. The
//! others wait until it has removed its files. A statement that does not use its files delays no other one, because it
//! may be an idle cursor or wait for a lock.

use std::time::Duration;

use super::server::AnalyticSettings;
use shardforge_base::sync::{SharedCounter, ShortLock};
use shardforge_base::time::Mono;

/// A statement that has not used its files for so long loses its precedence.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// See the module. A statement is identified by the number of its first file.
#[derive(Debug, Default)]
pub struct FileSpace {
    /// The number of the last file.
    pub last_file: SharedCounter,
    /// The size of all files.
    pub bytes: SharedCounter,
    /// The oldest statement that uses its files, and the end of its precedence.
    oldest: ShortLock<(u64, Mono)>,
}

impl FileSpace {
    /// Records that a statement reads or writes a file. Returns whether it is the oldest one that does.
    pub fn note_use(&self, statement: u64, now: Mono) -> bool {
        let mut oldest = self.oldest.lock();
        let is_oldest = statement <= oldest.0 || oldest.1 <= now;
        if is_oldest {
            *oldest = (statement, now + IDLE_AFTER);
        }
        is_oldest
    }

    /// Records that a statement has no files left.
    pub fn note_end(&self, statement: u64) {
        let mut oldest = self.oldest.lock();
        if oldest.0 == statement {
            *oldest = Default::default();
        }
    }

    /// Whether a statement may write now.
    pub fn may_grow(&self, statement: u64, now: Mono, settings: &AnalyticSettings) -> bool {
        self.note_use(statement, now) || self.bytes.get() < settings.shared_disk_bytes as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn above_the_budget_only_the_oldest_active_statement_writes() {
        let space = FileSpace::default();
        let settings = AnalyticSettings { shared_disk_bytes: 100, ..AnalyticSettings::default() };
        let writers = |ms, all: [u64; 2]| {
            all.map(|statement| {
                space.may_grow(statement, Mono::ZERO + Duration::from_millis(ms), &settings)
            })
        };
        assert_eq!(writers(0, [1, 2]), [true, true]);
        space.bytes.set(100);
        assert_eq!(writers(500, [2, 1]), [false, true]);
        assert_eq!(writers(1_400, [2, 3]), [false, false]);
        assert_eq!(writers(1_500, [3, 2]), [true, true], "the first is idle");
        space.note_end(3);
        assert_eq!(writers(1_600, [3, 2]), [false, true]);
        space.note_end(2);
        assert_eq!(writers(1_600, [3, 4]), [true, false]);
    }
}
