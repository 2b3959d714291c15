//! Makes a test of each script in `slt/`. A new or edited script needs no build: `cargo test --test slt -- partitions`.

#![allow(unreachable_pub, reason = "the modules are shared with the test `sql`")]

#[expect(dead_code, reason = "the test `sql` uses the rest")]
#[path = "sql/harness.rs"]
mod harness;
#[path = "sql/scripts.rs"]
mod scripts;

use std::path::PathBuf;
use std::{fs, io, thread};

use libtest_mimic::{Arguments, Trial};
use shardforge_core::node::CoreConfig;

use harness::World;

fn main() -> io::Result<()> {
    // Cargo runs a test in the folder of its package.
    let entries = fs::read_dir("slt")?.map(|entry| Ok(entry?.path()));
    let mut paths = entries.collect::<io::Result<Vec<PathBuf>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "slt"));
    paths.sort();
    assert!(!paths.is_empty(), "no scripts were found");
    libtest_mimic::run(&Arguments::from_args(), paths.into_iter().map(trial).collect()).exit()
}

fn trial(path: PathBuf) -> Trial {
    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    Trial::test(name.clone(), move || {
        let script = fs::read_to_string(path)?;
        // The main thread has a smaller stack than a node.
        let runner = thread::Builder::new().name(name).spawn(move || run(&script))?;
        runner.join().map_err(|_| "see the differences above".into())
    })
}

/// The configurations of a script that names none.
const USUAL: &str = "plain analytic spilling cells";

/// Runs a script in each configuration that its first line names, as in `# configurations: plain shards`.
fn run(script: &str) {
    let named = script.lines().next().and_then(|line| line.strip_prefix("# configurations: "));
    for configuration in named.unwrap_or(USUAL).split(' ') {
        let mut world = configured(configuration);
        let client = world.client();
        scripts::run_with(&mut world, &client, script);
    }
}

fn configured(configuration: &str) -> World {
    let plain = CoreConfig::default();
    match configuration {
        "plain" => World::new(),
        // A few rows take the paths of large tables.
        "analytic" => World::analytic(1, 64 << 20, 2),
        "small-memory" => World::analytic(1, 4_000, 2),
        "tiny-memory" => World::analytic(1, 300, 2),
        // Each write leaves the transaction's buffer at once.
        "spilling" => World::with(CoreConfig { spill_bytes: 1, ..plain }),
        "cells" => World::with(CoreConfig { spill_bytes: 1, cells: 4, ..plain }),
        "shards" => World::with(CoreConfig { initial_shard_count: 4, spill_bytes: 600, ..plain }),
        unknown => panic!("unknown configuration {unknown}"),
    }
}
