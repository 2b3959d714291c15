//! Runs a node on its data directory without any listener, for commands that need a stopped node.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use shardforge_core::base::id::NodeId;
use shardforge_core::node::input::Input;
use shardforge_core::node::{CoreConfig, Node};

use crate::exit::{Exit, fail};
use crate::operator::block_on;
use crate::start::{Failure, exit_of, open_stores, read_disk, seed};
use shardforge_io_real::clock::{BootClock, Clock};
use shardforge_io_real::config::{self, Layer, Places, Settings};
use shardforge_io_real::disk::{DataDirectory, LogSync};
use shardforge_io_real::driver::{Cell, Driver, NodeHandle};
use shardforge_io_real::logs;
use shardforge_io_real::machine::descriptors::{Descriptors, raise_limit};
use shardforge_io_real::metrics::Metrics;
use shardforge_io_real::peer::{Identity, Links};
use shardforge_io_real::ports::Completions;
use shardforge_io_real::real::log_input;
use shardforge_io_real::tcp::Tcp;

/// The data directory of a stopped node.
#[derive(Debug, Args)]
pub(crate) struct Stopped {
    /// The data directory [default: ./shardforge-data]
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// Configuration file to use instead of ./shardforge.toml
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

/// Runs `work` with the node. It ends early if the node cannot use its data directory.
pub(crate) fn run(flags: &Stopped, work: impl AsyncFnOnce(&dyn NodeHandle) -> Exit) -> Exit {
    let mut layer = Layer::default();
    let data = flags
        .data
        .iter()
        .try_for_each(|data| layer.set_flag("--data", "cluster.data_directory", data));
    let settings =
        match data.and_then(|()| config::load(&Places::of_process(flags.config.clone()), layer)) {
            Ok(settings) => settings,
            Err(complaint) => return fail(Exit::Configuration, complaint),
        };
    logs::start("warn", settings.structured_logging);
    match block_on(drive(&settings, work)) {
        Ok(Ok(exit)) | Err(exit) => exit,
        Ok(Err(failure)) => exit_of(Err(failure)),
    }
}

async fn drive(
    settings: &Settings,
    work: impl AsyncFnOnce(&dyn NodeHandle) -> Exit,
) -> Result<Exit, Failure> {
    // Open the data directory, its log and its stores.
    let node = DataDirectory::owner(&settings.data).map(NodeId::machine).ok_or_else(|| {
        Failure(
            Exit::DataDirectory,
            format!("{} is not the data directory of a node", settings.data.display()),
        )
    })?;
    let directory = DataDirectory::open(&settings.data, node)?;
    let (files, image, keys) = read_disk(&directory, settings)?;
    let metrics = Metrics::default();
    let clock = BootClock::default();
    let (completions, mut completed) = Completions::channel();
    let reports = completions.clone();
    let log = LogSync::start(files, metrics.log.clone(), move |report| {
        reports.send(log_input(report))
    })
    .map_err(|error| Failure(Exit::Error, format!("cannot start the log thread: {error}")))?;
    let descriptors = Descriptors::new(raise_limit(), image.stores.len()).into();
    let stores = open_stores(&directory, settings, keys, descriptors, &completions)?;

    // Assemble the node in offline mode.
    let config =
        CoreConfig { is_offline: true, version_max: settings.version_max, ..CoreConfig::default() };
    let core = Node::new(node, config, seed(), clock.now());
    let links = Links::new(Tcp(None), Arc::new(Identity::new(node)), completions, metrics.clone());
    let cell = Cell::new(core, Box::new(clock), stores, log, Box::new(links), metrics.clone());
    let driver = Driver::new(cell, metrics);

    // Drive the node until `work` ends or the node halts.
    tokio::select! {
        biased;
        reason = driver.run(Input::Booted(image), &mut completed) => Ok(exit_of(Ok(reason))),
        () = driver.hand_over() => Ok(Exit::Error),
        exit = work(&driver) => {
            driver.close();
            Ok(exit)
        }
    }
}
