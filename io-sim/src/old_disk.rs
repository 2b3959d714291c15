//! Copies of a machine's disk, as a hypervisor makes them, and starts from such a copy.

use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::storage::memory::MemoryStores;

use crate::disk::Disk;
use crate::world::World;

/// The log and the stores of a machine at one moment.
#[derive(Debug)]
pub struct DiskCopy {
    machine: NodeId,
    disk: Disk,
    stores: MemoryStores,
}

impl World {
    /// Copies the disk of a machine, whose node may be running.
    pub fn copy_disk(&self, machine: NodeId) -> DiskCopy {
        let host = &self.hosts[&machine];
        let mut copy =
            DiskCopy { machine, disk: host.disk.clone(), stores: host.stores.duplicate() };
        copy.disk.kill();
        copy.stores.crash(&mut Rng::stream(self.seed ^ self.now.0, "disk copies"));
        copy
    }

    /// Ends the process of a machine, and starts it from a copy of its disk.
    pub fn start_from(&mut self, DiskCopy { machine, disk, stores }: DiskCopy) {
        self.crash(machine);
        let Some(host) = self.hosts.get_mut(&machine) else { return };
        let lost = std::mem::replace(&mut host.disk, disk);
        host.destroyed.push((host.member, lost.shadow().clone()));
        host.stores = stores;
        host.old_disk_life = Some(host.life + 1);
        host.down_until = self.now;
        self.fault_count += 1;
        self.note(format_args!("fault: {machine} gets an old disk"));
        self.restart(machine);
    }

    /// Removes all observers, before a fault against which Raft's invariants cannot hold.
    pub fn end_observation(&mut self) {
        self.observers.clear();
    }
}
