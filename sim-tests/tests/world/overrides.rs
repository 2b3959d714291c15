//! Tests of ALTER SYSTEM in a cluster.

use shardforge_core::base::id::NodeId;
use shardforge_io_sim::Fault;

use crate::elastic::{SECOND, settle, start};
use crate::filler::inject;
use crate::puppet::Puppet;

#[test]
fn the_values_of_alter_system_reach_all_nodes_and_outlast_restarts() {
    let world = &mut start(3, |_| ());
    let [one, two] = [1, 2].map(|machine| Puppet::at(world, machine));
    // This node misses the change.
    inject(world, Fault::Crash(NodeId::machine(3), 10 * SECOND));
    one.run(world, "ALTER SYSTEM SET lock_timeout = '3s'");
    one.run(world, "ALTER SYSTEM SET sql.max_prepared_transactions = 4");
    // No client logs in, and none calls `pg_reload_conf`.
    world.run_for(7 * SECOND);
    let prepare = "BEGIN; PREPARE TRANSACTION 'p'";
    two.run(world, prepare);
    two.run(world, "ROLLBACK PREPARED 'p'");

    world.run_for(5 * SECOND);
    for machine in [1, 2] {
        inject(world, Fault::Crash(NodeId::machine(machine), SECOND));
    }
    world.run_for(3 * SECOND);
    settle(world, 3);
    let overridden =
        "SELECT name, setting FROM pg_settings WHERE source = 'ALTER SYSTEM' ORDER BY name";
    let clients = [1, 2, 3].map(|machine| Puppet::at(world, machine));
    for client in &clients {
        let expected = "lock_timeout|3000,sql.max_prepared_transactions|4";
        assert_eq!(client.ask(world, overridden), expected);
    }

    clients[2].run(world, "ALTER SYSTEM RESET ALL");
    world.run_for(7 * SECOND);
    assert_eq!(clients[0].ask(world, prepare), "55000");
    let new = Puppet::at(world, 2);
    assert_eq!(new.ask(world, overridden), "");
}
