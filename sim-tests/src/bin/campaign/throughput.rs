//! Runs the TPC-C mix of `benches/macro/tpcc` on machines with many cores: `docs/simulation/scale.md`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use shardforge_core::base::id::STORAGE_CELL;
use shardforge_core::knob::Knobs;
use shardforge_core::node::cells::{default_cell_count, place_connection};
use shardforge_harness::application::{Application, Experience, Script, Source};
use shardforge_harness::optional_workloads::Setting;
use shardforge_harness::retry::retry;
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::limits::MachineLimits;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::Fallible;
use crate::meter::{Costs, Meter, Usages};

const SCHEMA: &str = include_str!("../../../../benches/macro/tpcc/schema.sql");
const MIX: [(&str, u32); 5] = [
    (include_str!("../../../../benches/macro/tpcc/new_order.sql"), 45),
    (include_str!("../../../../benches/macro/tpcc/payment.sql"), 43),
    (include_str!("../../../../benches/macro/tpcc/status.sql"), 4),
    (include_str!("../../../../benches/macro/tpcc/delivery.sql"), 4),
    (include_str!("../../../../benches/macro/tpcc/stock_level.sql"), 4),
];
/// The sizes in these files, and those in the simulator. It keeps all replicas of all warehouses in memory.
const SIZES: [(&str, &str); 8] = [
    ("100000", "200"),
    ("10000", "20"),
    ("3000", "8"),
    ("3001", "9"),
    ("2100", "1"),
    ("2101", "2"),
    ("1000", "3"),
    ("999", "2"),
];
/// The default of `sql.direct_connections`.
const DIRECT_CONNECTIONS: usize = 4;
/// The time from one machine to another one.
const LATENCY_US: u64 = 50;
/// The time between two measurements of the load of a node.
const LOAD_EVERY_MS: u16 = 200;

/// The options of `campaign throughput`.
#[derive(clap::Args)]
pub(crate) struct Throughput {
    /// The number of nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    nodes: u32,
    /// The cores of each node.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..))]
    cores: u8,
    /// The number of data shards. By default one for each node.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    shards: Option<u32>,
    /// The clients of each node. Two clients have one warehouse.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(2..=1_000))]
    clients: u32,
    /// The simulated milliseconds before the first sample. Leaders move to idle nodes twice in a second.
    #[arg(long, default_value_t = 300)]
    warm_up_ms: u16,
    /// The simulated milliseconds of a sample.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..))]
    sample_ms: u16,
    /// The number of samples. Each is one line.
    #[arg(long, default_value_t = 1)]
    samples: u16,
    /// A file like `costs.toml`, with the times of another machine.
    #[arg(long)]
    costs: Option<PathBuf>,
}

/// Replaces the numbers of [`SIZES`].
fn shrunk(text: &str) -> String {
    let words =
        text.as_bytes().chunk_by(|one, other| one.is_ascii_digit() == other.is_ascii_digit());
    let smaller = |word| SIZES.iter().find(|size| size.0 == word).map_or(word, |size| size.1);
    words.flat_map(str::from_utf8).map(smaller).collect()
}

/// Repeats the lines between `-- repeat 10` and `-- end`, with 1 to 10 in place of `{n}`.
fn expanded(script: &str) -> String {
    let (before, rest) = script.split_once("-- repeat 10\n").unwrap_or((script, ""));
    let (lines, after) = rest.split_once("-- end\n").unwrap_or_default();
    let repeated: String = (1..=10).map(|n| lines.replace("{n}", &n.to_string())).collect();
    format!("{before}{repeated}{after}")
}

/// Runs the world for a time, and returns what has happened. `scale.py` counts the instructions of each call.
#[inline(never)]
fn take_sample(world: &mut World, ms: u16, usages: &Usages, seen: &RefCell<Experience>) -> Value {
    world.run_for(Duration::from_millis(ms.into()));
    let seen = seen.take();
    let errors = BTreeMap::from_iter(seen.errors.into_iter().map(|(state, all)| (state, all.0)));
    let cells = usages
        .take()
        .into_iter()
        .map(|((node, cell), usage)| json!({"node": node.0, "cell": cell.0, "usage": usage}));
    json!({
        "ms": ms,
        "tps": seen.completed.len() * 1_000 / usize::from(ms),
        "errors": errors,
        "cells": Vec::from_iter(cells),
    })
}

/// Runs the world for a time, and gives each node the share of it in which its storage cell was busy.
fn report_loads(world: &mut World, usages: &Usages) {
    world.run_for(Duration::from_millis(LOAD_EVERY_MS.into()));
    let mut plan = FaultPlan::none();
    for ((node, _), usage) in usages.take().into_iter().filter(|(key, _)| key.1 == STORAGE_CELL) {
        let busy_ms = usage.busy_ns.values().sum::<u64>() / 1_000_000;
        let percent = (100 * busy_ms / u64::from(LOAD_EVERY_MS)).min(100) as u8;
        plan.events.push((Duration::ZERO, Fault::Degrade(node, Degradation::Load(percent))));
    }
    world.schedule(&plan);
}

/// Returns the limits of production, except that leaders move after half a second. A simulated second takes up to minutes.
fn quick_moves() -> MachineLimits {
    let knobs = Knobs::from_fn(|knob| match knob.name {
        "leader_spread_after" | "leader_move_after" | "leader_rate_window" => 500,
        _ => knob.production,
    });
    MachineLimits { knobs, settings: Vec::new() }
}

impl Throughput {
    pub(crate) fn run(&self) -> Fallible<bool> {
        let file = self.costs.as_ref().map(std::fs::read_to_string).transpose()?;
        let costs: Costs = toml::from_str(file.as_deref().unwrap_or(include_str!("costs.toml")))?;
        let costs = Rc::new(costs);
        let usages = Usages::default();
        let mut world = self.loaded()?;
        for id in world.ids() {
            let host = world.host_mut(id).ok_or("a machine is missing")?;
            host.costs = Box::new(Meter::new(id, self.cores.into(), costs.clone(), usages.clone()));
            host.slowness = 1;
        }
        let seen = self.start_clients(&mut world)?;
        for _ in 0..self.warm_up_ms / LOAD_EVERY_MS {
            report_loads(&mut world, &usages);
        }
        take_sample(&mut world, (self.warm_up_ms % LOAD_EVERY_MS).max(1), &usages, &seen);
        for _ in 0..self.samples {
            println!("{}", take_sample(&mut world, self.sample_ms, &usages, &seen));
        }
        Ok(true)
    }

    fn warehouses(&self) -> String {
        (self.nodes * self.clients / 2).to_string()
    }

    /// Returns a cluster with all tables, whose leaders have settled.
    fn loaded(&self) -> Fallible<World> {
        let mut cluster = Cluster::of(self.nodes);
        cluster.config.tuning.sql.default_isolation = None;
        cluster.config.tuning.placement.leaders_follow_clients = true;
        cluster.limits = vec![quick_moves(); self.nodes as usize];
        cluster.config.cells = default_cell_count(self.cores.into());
        cluster.config.initial_shard_count = self.shards.unwrap_or(self.nodes);
        let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
        world.net.network_faults.latency_us = LATENCY_US;
        world.init();
        for sql in shrunk(SCHEMA).replace(":warehouses", &self.warehouses()).split_terminator(";\n")
        {
            retry(&mut world, &[sql.to_owned()]).map_err(|violation| violation.what)?;
        }
        world.run_for(Duration::from_secs(10));
        Ok(world)
    }

    fn start_clients(&self, world: &mut World) -> Fallible<Rc<RefCell<Experience>>> {
        let script =
            |(text, weight)| Script::parse(Source::new("mix", &expanded(&shrunk(text))), weight);
        let scripts = MIX.into_iter().map(script).collect::<Result<_, _>>()?;
        let variables = vec![("warehouses".to_owned(), self.warehouses())];
        let application = Application::new(Source::new("schema", ""), scripts, variables, 0)?;
        let seen = Rc::default();
        let setting = Setting::new(1);
        let mut started = 0;
        let mut open = vec![0; default_cell_count(self.cores.into())];
        for _ in 0..self.clients {
            let cell = place_connection(&open, DIRECT_CONNECTIONS);
            open[cell.0] += 1;
            for id in world.ids() {
                world.host_mut(id).ok_or("a machine is missing")?.cells.next = Some(cell);
                world.add_client_at(id, &[], application.busy_client(started, &setting, &seen));
                started += 1;
            }
            // A client connects after one microsecond for each earlier client.
            world.run_for(Duration::from_micros(100 + started as u64));
        }
        Ok(seen)
    }
}
