//! Tests the cluster version that only tests choose.

use shardforge_core::base::format::ClusterVersion;
use shardforge_core::node::CoreConfig;

use crate::harness::World;

/// The simulator tests the state between the two: a newer program in a cluster of the older version.
#[test]
fn only_the_version_of_tests_has_the_field_of_tests() {
    for (version_max, wanted) in
        [(ClusterVersion::NEWEST, "22023"), (ClusterVersion::TEST, "ALTER TABLE")]
    {
        let mut world = World::with(CoreConfig { version_max, ..CoreConfig::default() });
        let client = world.client();
        world.query(&client, "create table t (a int)");
        let answer = world.query(&client, "alter table t set (upgrade_test)");
        assert!(answer.contains(wanted), "{answer}");
        assert_eq!(world.query(&client, "insert into t values (1)"), "INSERT 0 1\n");
    }
}
