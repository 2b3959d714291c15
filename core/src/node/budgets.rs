//! Divides the node's memory for row caches and logs among its replicas, and flushes stores to keep within it.
//!
//! A replica gets what it needs, up to an equal share of what the smaller ones leave (max-min fairness). So one busy
//! shard among many idle ones gets nearly all, and the sum does not grow with the number of shards.

use std::cmp::Reverse;
use std::rc::Rc;

use super::host::ShardHost;
use super::shared::Shared;
use shardforge_kv::knob;
use shardforge_kv::raft::LogBudget;

/// Divides `total` among needs. What remains beyond all needs is divided evenly.
fn fair_shares(total: usize, needs: &[usize]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..needs.len()).collect();
    order.sort_by_key(|at| needs[*at]);
    let mut shares = vec![0; needs.len()];
    let mut left = total;
    for (served, at) in order.into_iter().enumerate() {
        shares[at] = needs[at].min(left / (needs.len() - served));
        left -= shares[at];
    }
    shares.iter().map(|share| share + left / needs.len()).collect()
}

fn needs(hosts: &[Rc<ShardHost>], used: impl Fn(&ShardHost) -> usize) -> Vec<usize> {
    hosts
        .iter()
        .map(|host| (knob::budget_growth() * used(host)).max(knob::budget_need_bytes_min()))
        .collect()
}

/// Runs until the node halts.
pub(super) async fn enforce(shared: Rc<Shared>) {
    let mut last = shared.step.now().mono;
    loop {
        shared.step.sleep(knob::budget_check_every()).await;
        let is_due = shared.tuning.borrow().flush_every <= shared.step.now().mono.since(last);
        if is_due {
            last = shared.step.now().mono;
        }
        let hosts = shared.all_hosts();
        divide_caches(&shared, &hosts);
        divide_logs(&shared, &hosts);
        flush(&shared, hosts, is_due);
    }
}

fn divide_caches(shared: &Shared, hosts: &[Rc<ShardHost>]) {
    let needs = needs(hosts, |host| host.replica.cached_bytes());
    for (host, bytes) in hosts.iter().zip(fair_shares(shared.config.row_cache_bytes, &needs)) {
        host.replica.set_cache_bytes(bytes);
    }
}

fn divide_logs(shared: &Shared, hosts: &[Rc<ShardHost>]) {
    let config = &shared.config;
    let sending = hosts.iter().filter(|host| host.group.has_transfers()).count();
    let needs = needs(hosts, |host| host.group.log_bytes());
    let kept = fair_shares(knob::budget_full_logs_max() * config.log_keep_bytes, &needs);
    let held = fair_shares(knob::budget_full_logs_max() * config.log_memory_bytes, &needs);
    for ((host, kept), held) in hosts.iter().zip(kept).zip(held) {
        host.group.set_budget(LogBudget {
            keep_bytes: kept.min(config.log_keep_bytes),
            memory_bytes: held.min(config.log_memory_bytes),
            transfer_bytes: config.log_transfer_bytes / sending.max(1),
        });
    }
}

/// Flushes the stores of shards with long logs, so that the logs can be purged. If all logs together are too long, it
/// flushes the longest ones.
fn flush(shared: &Shared, mut hosts: Vec<Rc<ShardHost>>, is_due: bool) {
    let bytes_max = shared.config.log_flush_bytes;
    let mut all_bytes: usize = hosts.iter().map(|host| host.unflushed_bytes()).sum();
    if knob::budget_full_logs_max() * bytes_max < all_bytes {
        hosts.sort_by_cached_key(|host| Reverse(host.unflushed_bytes()));
    }
    for host in hosts {
        let entries = host.unflushed_entries();
        let bytes = host.unflushed_bytes();
        let is_long = bytes_max < bytes
            || knob::budget_full_logs_max() * bytes_max < all_bytes
            || shared.tuning.borrow().log_flush_entries < entries;
        if is_long {
            all_bytes -= bytes;
        }
        if 0 < entries && (is_long || is_due || host.flush_wanted.get()) && !host.flushing.get() {
            shared.step.spawn_detached(async move { host.flush().await });
        } else {
            // The entries that are kept for slow followers may exceed their limit now.
            host.group.purge();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_needs_share_what_small_ones_leave() {
        assert_eq!(fair_shares(100, &[500, 10, 60, 20]), [35, 10, 35, 20]);
        assert_eq!(fair_shares(100, &[30, 10]), [60, 40]);
        assert!(fair_shares(100, &[]).is_empty());
    }
}
