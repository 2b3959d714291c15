//! Chooses the number of cells, and the cell of a new connection. The connection stays there.

use shardforge_base::id::{CellId, STORAGE_CELL};

/// Returns the number of cells for a machine. The other half of its cores remains for the log, RocksDB, the workers and the network.
pub fn default_cell_count(cores: usize) -> usize {
    (cores / 2).clamp(1, 16)
}

/// Whether a node with so many cells has a thread for the sockets of its peers. With fewer, the storage cell is not its limit.
pub fn has_network_thread(cell_count: usize) -> bool {
    4 <= cell_count
}

/// Returns the cell for a new connection. `open` has the number of connections of each cell.
///
/// The storage cell takes `direct_max` connections, because they reach its replicas without a message. Each further one goes to the
/// session cell with the fewest.
pub fn place_connection(open: &[usize], direct_max: usize) -> CellId {
    let emptiest = (1..open.len()).min_by_key(|cell| open[*cell]);
    emptiest.filter(|_| direct_max <= open[0]).map_or(STORAGE_CELL, CellId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_connections_stay_in_the_storage_cell() {
        let cases = [(&[9][..], 0), (&[1, 0, 0], 2), (&[2, 1, 0], 2), (&[0, 3, 3], 0)];
        assert_eq!(cases.map(|(open, most)| place_connection(open, most).0), [0, 0, 2, 1]);
    }
}
