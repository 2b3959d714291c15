//! Applies the limits of the machine at the start of a node, and logs them.

use std::io;
use std::sync::Arc;

use shardforge_core::base::limit;
use shardforge_core::node::CoreConfig;
use shardforge_io_real::allocator::release_free_pages;
use shardforge_io_real::config::{Settings, budgets};
use shardforge_io_real::front::pgwire::Admission;
use shardforge_io_real::machine::descriptors::{self, Descriptors};
use shardforge_io_real::machine::memory::{self, MemoryUse};
use shardforge_io_real::metrics::Metrics;
use shardforge_io_real::security::tls::Tls;
use shardforge_io_real::strangers::Strangers;

/// Returns the limits of the ports, and starts to measure memory and descriptors. `stores` is the number of those on disk.
pub(crate) fn admission(
    settings: &Settings,
    stores: usize,
    tls: Option<Arc<Tls>>,
    metrics: &Metrics,
) -> io::Result<Admission> {
    let stores = if stores == 0 { settings.shard_count as usize + 1 } else { stores };
    let descriptors = Arc::new(Descriptors::new(descriptors::raise_limit(), stores));
    log_memory(settings);
    log_descriptors(&descriptors, stores, settings.tuning.sql.sessions_max);
    metrics.memory_limit.set(settings.memory_bytes as i64);
    metrics.descriptors_limit.set(descriptors.limit().try_into().unwrap_or(i64::MAX));
    descriptors::watch_count(metrics.descriptors_open.clone())?;
    let used = metrics.memory_used.clone();
    Ok(Admission {
        strangers: Strangers::new(settings.buffer_bytes, Arc::clone(&descriptors)),
        descriptors,
        memory: MemoryUse::watch(settings.memory_bytes, used, release_free_pages)?,
        // The largest response must fit.
        unsent_bytes_max: settings.buffer_bytes.max(2 * limit::CLIENT_MESSAGE_BYTES_MAX),
        tls,
        login_timeout: settings.tuning.sql.login_timeout,
        message_bytes_max: settings.message_bytes_max,
    })
}

/// Returns the core's defaults, with the limits of the logs scaled to `raft.log_memory_size`.
pub(crate) fn core_defaults(settings: &Settings) -> CoreConfig {
    // The logs take at most four times `log_memory_bytes`, and `log_transfer_bytes`.
    let memory_bytes = (settings.log_memory_bytes / 8).min(limit::LOG_MEMORY_BYTES_MAX);
    CoreConfig {
        log_memory_bytes: memory_bytes,
        log_flush_bytes: memory_bytes / 2,
        log_keep_bytes: memory_bytes / 4,
        log_transfer_bytes: settings.log_memory_bytes - 4 * memory_bytes,
        ..CoreConfig::default()
    }
}

fn log_memory(settings: &Settings) {
    let available_mib = memory::available_bytes() >> 20;
    let memory_mib = settings.memory_bytes >> 20;
    let sizes = settings.budgets.iter().map(|(key, bytes)| format!(" {key}={}MB", bytes >> 20));
    let sizes = String::from_iter(sizes);
    tracing::info!("memory: cluster.memory_size={memory_mib}MB of {available_mib}MB;{sizes}");
    if available_mib < memory_mib {
        tracing::warn!(
            "cluster.memory_size exceeds the machine or its cgroup: the node may be killed"
        );
    }
    let separate = settings.budgets.iter().filter(|(key, _)| budgets::is_separate(key));
    let sum_mib = separate.map(|(_, bytes)| bytes).sum::<usize>() >> 20;
    let sum_mib_max = budgets::budgets_bytes_max(settings.memory_bytes) >> 20;
    if sum_mib_max < sum_mib {
        tracing::warn!(
            "the budgets have {sum_mib}MB, but cluster.memory_size leaves them {sum_mib_max}MB: \
             statements may fail with 53200 once the caches are full"
        );
    }
}

fn log_descriptors(descriptors: &Descriptors, stores: usize, sessions_max: usize) {
    let limit = descriptors.limit();
    let needed = descriptors.needed_limit(sessions_max);
    tracing::info!(
        "file descriptors: limit={limit} needed={needed} stores={stores} \
         table_files_per_store={} sql_clients={} api_clients={}",
        descriptors.table_files_max(),
        descriptors.sql_max(),
        descriptors.api_max(),
    );
    if limit < needed {
        tracing::warn!(
            "{limit} file descriptors are too few for {stores} stores and {sessions_max} clients: \
             raise the hard limit (ulimit -Hn, LimitNOFILE) to {needed}"
        );
    }
}
