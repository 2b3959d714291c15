//! The keys of the configuration that ALTER SYSTEM can set. Its values take priority over all sources of a node.
//!
//! The server has the table of all keys. Its test `overrides` compares the bounds and the effects of both tables.

use std::time::Duration;

use super::config::Tuning;
use super::effect::LogLevel;
use super::monitor::reconfigure;
use super::shared::Shared;
use shardforge_sql::context::server::{ConfiguredKey, KeyOverrides, OVERRIDDEN};

/// How a value is written. The bounds are inclusive.
#[derive(Clone, Copy)]
enum Form {
    Flag,
    Whole(u64, u64),
    Size(u64, u64),
}

const MIB: u64 = 1 << 20;
const MANY: u64 = 1 << 40;
const YEAR_SEC: u64 = 31_536_000;
const ANY_SIZE: Form = Form::Size(MIB, 1 << 40);

/// The name and the form of a key, and the function that stores its value.
type Overridable = (&'static str, Form, fn(&mut Tuning, u64));

#[rustfmt::skip]
const KEYS: &[Overridable] = &[
    ("cluster.dead_after_sec", Form::Whole(2, YEAR_SEC), |to, n| to.placement.dead_after = Duration::from_secs(n)),
    ("monitoring.slow_statement_ms", Form::Whole(0, i32::MAX as u64), |to, n| to.sql.slow_statement_ms = Some(n as u32)),
    ("network.api_idle_timeout_sec", Form::Whole(1, 86_400), |to, n| to.sql.api_idle_timeout = Duration::from_secs(n)),
    ("raft.max_snapshot_interval_sec", Form::Whole(1, MANY), |to, n| to.flush_every = Duration::from_secs(n)),
    ("replication.max_staleness_sec", Form::Whole(10, 86_400), |to, n| to.sql.staleness_max = Duration::from_secs(n)),
    ("replication.max_slot_lag_sec", Form::Whole(1, YEAR_SEC), |to, n| to.sql.slot_lag_max = Duration::from_secs(n)),
    ("replication.snapshot_rate", ANY_SIZE, |to, n| to.snapshot_bytes_per_s = n),
    ("sharding.leaders_follow_clients", Form::Flag, |to, n| to.placement.leaders_follow_clients = n == 1),
    ("sharding.max_shard_size", ANY_SIZE, |to, n| to.placement.shard_bytes_max = n),
    ("sharding.merge_after_sec", Form::Whole(0, MANY), |to, n| to.placement.merge_after = Duration::from_secs(n)),
    ("sql.auto_analyze", Form::Flag, |to, n| to.sql.analytic.analyzes = n == 1),
    ("sql.max_connections", Form::Whole(1, 20_000), |to, n| to.sql.sessions_max = n as usize),
    ("sql.max_prepared_transactions", Form::Whole(0, 20_000), |to, n| to.sql.prepared_transactions_max = n as usize),
    ("sql.query_disk_size", ANY_SIZE, |to, n| to.sql.analytic.disk_bytes = n as usize),
    ("sql.query_memory_size", Form::Size(MIB, 16 << 30), |to, n| to.sql.analytic.query_bytes = n as usize),
    ("sql.query_timeout_sec", Form::Whole(0, 86_400), |to, n| to.sql.statement_timeout = Duration::from_secs(n)),
    ("sql.role_catalog_size", ANY_SIZE, |to, n| to.sql.role_catalog_bytes = n as usize),
    ("sql.statement_cache_size", Form::Whole(1, 1_000_000), |to, n| to.sql.plans_max = n as usize),
    ("sql.total_catalog_size", ANY_SIZE, |to, n| to.sql.total_catalog_bytes = n as usize),
    ("sql.total_disk_size", ANY_SIZE, |to, n| to.sql.analytic.shared_disk_bytes = n as usize),
    ("sql.total_memory_size", ANY_SIZE, |to, n| to.sql.analytic.total_bytes = n as usize),
    ("storage.column_cache_size", ANY_SIZE, |to, n| to.sql.analytic.cache_bytes = n as usize),
    ("storage.disk_full_percent", Form::Whole(1, 99), |to, n| to.watermarks.full = n as u8),
    ("storage.disk_warn_percent", Form::Whole(1, 99), |to, n| to.watermarks.low = n as u8),
    ("storage.scrub_interval_sec", Form::Whole(0, YEAR_SEC), |to, n| to.scrub_every = Duration::from_secs(n)),
    ("storage.vector_cache_size", ANY_SIZE, |to, n| to.sql.analytic.vector_bytes = n as usize),
];

/// Whether ALTER SYSTEM can set a key.
pub fn is_overridable(key: &str) -> bool {
    KEYS.iter().any(|(name, ..)| *name == key)
}

/// Returns the bytes of a size such as `256MB`. Units are powers of 1024, as in PostgreSQL. Returns `None` if the text
/// is malformed or the size overflows.
pub fn parse_size(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let shift = match text[digits..].trim() {
        "" | "B" => 0,
        "kB" | "KB" | "KiB" => 10,
        "MB" | "MiB" => 20,
        "GB" | "GiB" => 30,
        "TB" | "TiB" => 40,
        _ => return None, // no unit
    };
    text[..digits].parse::<u64>().ok()?.checked_mul(1 << shift)
}

impl Form {
    /// Returns a value as a number, and as SHOW displays it. The error describes the valid values.
    fn parse(self, text: &str) -> Result<(u64, String), String> {
        let within = |number: Option<u64>, min: u64, max: u64| {
            number
                .filter(|number| (min..=max).contains(number))
                .map(|number| (number, number.to_string()))
        };
        match self {
            Self::Flag => match text.to_ascii_lowercase().as_str() {
                "true" | "on" => Ok((1, "true".to_owned())),
                "false" | "off" => Ok((0, "false".to_owned())),
                _ => Err("true or false".to_owned()), // no flag
            },
            Self::Whole(min, max) => within(text.parse().ok(), min, max)
                .ok_or_else(|| format!("a whole number from {min} to {max}")),
            Self::Size(min, max) => within(parse_size(text), min, max)
                .ok_or_else(|| format!("a size from {}MB to {}GB", min >> 20, max >> 30)),
        }
    }
}

impl Tuning {
    /// Returns these settings with overrides. Skips unknown keys, which a later program may have stored.
    ///
    /// # Errors
    ///
    /// A sentence for the operator if a value is invalid, or contradicts another one.
    pub fn overridden(mut self, overrides: &KeyOverrides) -> Result<Self, String> {
        for (name, form, store) in KEYS {
            let Some(text) = overrides.get(*name) else { continue };
            let (number, value) = form
                .parse(text)
                .map_err(|valid| format!("parameter \"{name}\" must be {valid}"))?;
            store(&mut self, number);
            let name = (*name).to_owned();
            let source = OVERRIDDEN.to_owned();
            let key = ConfiguredKey { name, value, source, needs_restart: false, pending: None };
            match self.sql.keys.iter_mut().find(|configured_key| configured_key.name == key.name) {
                Some(configured_key) => *configured_key = key,
                None => self.sql.keys.push(key),
            }
        }
        self.validate().map(|()| self)
    }
}

/// Checks overrides together with the configuration of this node.
pub(super) fn check(shared: &Shared, overrides: &KeyOverrides) -> Result<(), String> {
    shared.configured.borrow().clone().overridden(overrides).map(drop)
}

/// Applies other overrides. Raises an alarm instead if they contradict the configuration of this node.
pub(super) fn replace(shared: &Shared, overrides: KeyOverrides) {
    if *shared.overrides.borrow() == overrides {
        return;
    }
    shared.log(LogLevel::Info, format!("the keys of ALTER SYSTEM are now {overrides:?}"));
    let earlier = shared.overrides.replace(overrides);
    let alarm = &shared.recovery.refused_configuration;
    // An alarm that the earlier overrides have not caused is about a file, and remains.
    let about_file = alarm.take().filter(|_| check(shared, &earlier).is_ok());
    let configured = shared.configured.borrow().clone();
    reconfigure(shared, Ok(configured));
    alarm.replace_with(|new| new.take().or(about_file));
}
