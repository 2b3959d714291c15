//! The calls of `shardforge recover`. Only an offline node answers them.

use std::rc::Rc;

use super::call::{Reply, refused};
use crate::node::salvage::{self, Directory, Inventory};
use crate::node::shared::Shared;
use shardforge_base::error::SqlError;

/// Lists the replicas in the data directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TakeInventory;

/// Applies the plan for these inventories of all surviving nodes. The node must be started again afterwards.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Salvage(pub Vec<Inventory>);

fn directory(shared: &Shared) -> Result<Rc<Directory>, SqlError> {
    shared.offline.borrow().clone().ok_or_else(|| refused("this node is not offline"))
}

impl TakeInventory {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            salvage::take_inventory(shared, &*directory(shared)?)
                .await
                .map(Box::new)
                .map_err(refused)
        });
    }
}

impl Salvage {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            let directory = directory(shared)?;
            // The logs in memory are out of date afterwards.
            shared.offline.take();
            salvage::apply(shared, &directory, &self.0).await.map_err(refused)
        });
    }
}
