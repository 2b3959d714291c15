//! The values of a transaction's latest unique keys, for the DETAIL of a violation.
//!
//! A shard reports a duplicate by its key, possibly at the commit. A key lacks what equality ignores: the case of `citext`,
//! the scale of `numeric`, and the whole string if it has a collation.

use shardforge_base::key::Key;
use shardforge_value::datum::{Datum, Row};
use std::collections::VecDeque;

/// Maximum memory for one transaction. The error for an older key shows the equal value that the key contains.
const BYTES_MAX: usize = 1 << 20;

/// Keys with their values, the oldest first.
#[derive(Debug, Default)]
pub struct KeyValueLog {
    entries: VecDeque<(Key, Row)>,
    bytes: usize,
}

fn size(key: &Key, values: &[Datum]) -> usize {
    size_of::<(Key, Row)>() + key.0.len() + values.iter().map(Datum::size_bytes).sum::<usize>()
}

impl KeyValueLog {
    /// Records the values from which a key was made.
    pub fn add(&mut self, key: &Key, values: Row) {
        self.bytes += size(key, &values);
        self.entries.push_back((key.clone(), values));
        while BYTES_MAX < self.bytes
            && let Some((oldest_key, oldest_values)) = self.entries.pop_front()
        {
            self.bytes -= size(&oldest_key, &oldest_values);
        }
    }

    /// Makes the first write of a key its last one.
    pub fn prefer_first(&mut self, key: &Key) {
        if let Some(at) = self.entries.iter().position(|entry| entry.0 == *key) {
            self.entries.rotate_left(at + 1);
        }
    }

    /// Returns the values of the last write of a key.
    pub(super) fn get(&self, key: &Key) -> Option<&Row> {
        self.entries.iter().rfind(|entry| entry.0 == *key).map(|entry| &entry.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_keys_are_kept() {
        let mut all = KeyValueLog::default();
        let key = |at: i32| at.to_be_bytes().to_vec().into();
        (0..100_000).for_each(|at| all.add(&key(at / 2), vec![Datum::Int4(at)]));
        assert_eq!(all.get(&key(0)), None);
        assert_eq!(all.get(&key(49_999)), Some(&vec![Datum::Int4(99_999)]));
    }
}
