//! The progress of replicas, from the status of a node.

use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use shardforge_launcher::Node;

/// Returns the highest log index in the status of one node, over all shards.
pub(super) fn last_index(node: &Node) -> Option<u64> {
    let status = node.status()?;
    let shards = status["shards"].as_array()?.iter();
    let replicas = shards.filter_map(|shard| shard["replicas"].as_array()).flatten();
    replicas.filter_map(|replica| replica["match_index"].as_u64()).max()
}

/// Waits until every shard has a leader and no replica lags by more than `lag_max` entries. Returns the
/// time that it took.
///
/// # Errors
///
/// The last status, if that took longer than `limit`.
pub(super) fn wait_caught_up(node: &Node, lag_max: u64, limit: Duration) -> io::Result<Duration> {
    let began = Instant::now();
    loop {
        let status = node.status();
        if status.as_ref().is_some_and(|status| lag(status).is_some_and(|lag| lag <= lag_max)) {
            return Ok(began.elapsed());
        }
        if limit < began.elapsed() {
            let status = status.map_or_else(|| "none".to_owned(), |status| status.to_string());
            return Err(io::Error::other(format!("not caught up: {status}")));
        }
        sleep(Duration::from_millis(200));
    }
}

/// Returns the largest lag of any replica. `None` if a shard has no leader, or a leader that has not reached
/// all replicas.
fn lag(status: &Value) -> Option<u64> {
    let mut most = 0;
    for shard in status["shards"].as_array()? {
        shard["leader"].as_u64()?;
        for replica in shard["replicas"].as_array()? {
            if replica["match_index"].as_u64()? == 0 {
                return None;
            }
            most = most.max(replica["lag_entries"].as_u64()?);
        }
    }
    Some(most)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replica_without_a_match_index_is_not_caught_up() {
        let shard = |matched: u64| {
            json!({"leader": 1, "replicas": [
                {"match_index": 9, "lag_entries": 0}, {"match_index": matched, "lag_entries": 2}]})
        };
        assert_eq!(lag(&json!({"shards": [shard(7)]})), Some(2));
        assert_eq!(lag(&json!({"shards": [shard(7), shard(0)]})), None);
        assert_eq!(lag(&json!({"shards": [{"leader": null, "replicas": []}]})), None);
    }
}
