//! Checks that no input keeps a node busy for long: 5 ms, and 2 ms more for each MiB of rows or log entries.
//!
//! The limits are for a fast machine. On a slower simulated machine the same work may take longer.

use shardforge_io_sim::host::{Host, Turn};

use crate::finding::{Checker, Reporter};

/// Work units that take 5 ms.
const UNITS_MAX: u64 = 50_000;
/// Work units that take 2 ms.
const UNITS_PER_MIB: u64 = 20_000;

/// Checks the last input of a node. `row_bytes` is the size of the largest rows. It is allowed for every input,
/// because a node may process a row that it already has in memory.
pub fn check(reporter: &Reporter, host: &Host, row_bytes: usize) {
    let turn = Turn { bytes: host.last_turn.bytes.max(row_bytes), ..host.last_turn };
    reporter.expect(turn.units <= units_max(turn), Checker::ShortTurns, || {
        let ms = turn.units / 10_000;
        format!("{} was busy for {ms} ms with one input of {} bytes", host.id, turn.bytes)
    });
}

fn units_max(turn: Turn) -> u64 {
    if turn.units <= UNITS_MAX {
        return UNITS_MAX;
    }
    UNITS_MAX + (UNITS_PER_MIB * turn.bytes as u64).div_ceil(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(units: u64, bytes: usize) -> bool {
        let turn = Turn { units, bytes };
        units <= units_max(turn)
    }

    #[test]
    fn long_turns_are_flagged() {
        assert!(!passes(50_001, 0));
        assert!(!passes(80_000, 1 << 20), "8 ms with a row of one MiB");
        assert!(!passes(u64::MAX, 8 << 20));
    }

    #[test]
    fn short_turns_and_large_rows_pass() {
        assert!(passes(0, 0));
        assert!(passes(50_000, 0));
        assert!(passes(70_000, 1 << 20));
        assert!(passes(210_000, 8 << 20));
    }
}
