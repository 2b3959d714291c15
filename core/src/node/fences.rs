//! Completes abandoned schema changes. If a node stops during a schema change, its table stays blocked for writes
//! until the table's descriptor is published.

use std::cell::Cell;
use std::rc::Rc;

use super::effect::LogLevel;
use super::host::ShardHost;
use super::shared::Shared;
use shardforge_base::id::TableId;
use shardforge_sql::store::publish::publish;

/// Publishes descriptors for the abandoned schema fences of the shards that this node leads.
#[derive(Default)]
pub(super) struct Publisher {
    busy: Rc<Cell<bool>>,
}

impl Publisher {
    /// Starts to publish if there is an abandoned fence. Does nothing while an earlier call is still publishing.
    pub(super) fn check(&self, shared: &Rc<Shared>) {
        if self.busy.get() || !shared.serving.get() {
            return;
        }
        let mut abandoned = Vec::new();
        for host in shared.all_hosts() {
            let fences = host.replica.abandoned_fences();
            abandoned.extend(fences.into_iter().map(|fence| (Rc::clone(&host), fence)));
        }
        if abandoned.is_empty() {
            return;
        }
        self.busy.set(true);
        let busy = Rc::clone(&self.busy);
        let publishing = Rc::clone(shared);
        shared.step.spawn_detached(async move {
            publish_all(&publishing, abandoned).await;
            busy.set(false);
        });
    }
}

async fn publish_all(shared: &Shared, abandoned: Vec<(Rc<ShardHost>, (TableId, u32))>) {
    let Some(instance) = shared.instance.borrow().clone() else { return };
    let services = &instance.services;
    // A new leader reports the fences of all schema changes so far. One read of the catalog settles nearly all of them.
    let Ok(catalog) = services.catalog.refresh(&services.source).await else { return };
    for (host, (table, version)) in abandoned {
        if catalog.table_of_rows(table).is_none_or(|descriptor| version <= descriptor.version) {
            host.replica.fence_published(table, version);
            continue;
        }
        shardforge_kv::mark!(FenceAbandoned, host.shard);
        match publish(&services.catalog, &services.source, table, version).await {
            Ok(()) => host.replica.fence_published(table, version),
            // The next heartbeat tries again, on this node or on another leader.
            Err(error) => {
                let shard = host.shard;
                let message = format!(
                    "{shard}: {table} still blocked for writes by a schema change: {error}"
                );
                return shared.log(LogLevel::Info, message);
            }
        }
    }
}
