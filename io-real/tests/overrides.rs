//! ALTER SYSTEM and the configuration accept the same values for a key, and these have the same effect.

use shardforge_core::node::config::Tuning;
use shardforge_core::node::overrides::is_overridable;
use shardforge_io_real::config::schema::{Change, KEYS, Kind};
use shardforge_io_real::config::{Layer, Places, load};

/// The keys that apply at once, but only from a file.
const ONLY_IN_FILES: [&str; 9] = [
    "cluster.name",
    "network.max_connections",
    "raft.max_log_entries",
    "raft.snapshot_interval_entries",
    "replication.consistency_level",
    "sharding.rebalance_threshold",
    "sql.default_isolation",
    "security.denied_identities",
    "monitoring.log_level",
];

fn configured(flags: Layer) -> Option<Tuning> {
    load(&Places::default(), flags).ok().map(|settings| settings.tuning)
}

#[test]
fn a_key_has_the_bounds_and_the_effect_of_the_configuration() {
    let defaults = configured(Layer::default()).unwrap();
    for key in KEYS {
        let is_offered = key.change == Change::AtOnce && !ONLY_IN_FILES.contains(&key.path);
        assert_eq!(is_overridable(key.path), is_offered, "{}", key.path);
        let values = match key.kind {
            _ if !is_offered => continue,
            Kind::Integer(min, max) | Kind::Bytes(min, max) => {
                [min - 1, min, max, max + 1].map(|number| number.to_string())
            }
            _ => ["true", "false", "2", ""].map(str::to_owned), // a flag
        };
        for value in values {
            let mut flags = Layer::default();
            let is_valid = flags.set_flag("ALTER SYSTEM", key.path, &value).is_ok();
            let expected = is_valid.then(|| configured(flags)).flatten();
            let overrides = [(key.path.to_owned(), value.clone())].into();
            let found = defaults.clone().overridden(&overrides).ok();
            assert_eq!(found, expected, "{} = {value}", key.path);
        }
    }
}
