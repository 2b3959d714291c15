//! Starts the demo, prints its addresses and runs the shell.

use std::io::{self, IsTerminal, Write};

use tokio::runtime::{Builder, Handle};

use super::actions::{COMMANDS, Stage};
use super::cluster::Cluster;
use super::load::{Load, RATE_DEFAULT};
use crate::exit::{Exit, fail};
use crate::sql::{self, Extension};
use shardforge_io_real::security::Fallible;

/// The index of the node that creates the cluster, and so leads its shards at first. The shell and the console use
/// another node, so they continue through the first failover.
const FOUNDER: usize = 1;

/// Runs `demo`.
pub(crate) fn run() -> Exit {
    eprintln!("Starting three nodes ...");
    let (mut stage, password) = match start() {
        Ok(started) => started,
        Err(error) => return fail(Exit::Error, error),
    };

    // The URL lists all nodes, so that a client can continue on another one.
    let members = &stage.cluster.members;
    let hosts: Vec<_> = members.iter().map(|member| member.sql.to_string()).collect();
    let url = format!("postgresql://postgres:{password}@{}/postgres", hosts.join(","));
    print_line(format_args!(
        r"
A shop with the tables customers, products and orders gets {RATE_DEFAULT} orders a second.
All data are removed when you leave with \q.

  Console   {}
  Login     postgres
  Password  {password}
  URL       {url}
  Files     {}

  SELECT * FROM sales_by_city;
  \demo kill 2      a node fails, and no acknowledged order is lost
  \demo add         a fourth node takes over replicas
  \demo             all commands
",
        members[0].console(),
        stage.cluster.folder.path().display(),
    ));

    // The demo lasts as long as the shell.
    let exit = sql::interactive(&url, None, Some(&mut stage));
    if !io::stdin().is_terminal() {
        eprintln!(
            "The input has ended, and with it the demo. In a terminal it waits for commands."
        );
    }
    exit
}

/// Returns a cluster with the shop under load, and the password of `postgres`.
fn start() -> Fallible<(Stage, String)> {
    let runtime = load_thread().map_err(|_| "cannot start a thread: close other programs")?;
    let mut cluster = Cluster::start(runtime.clone())?;
    let password = cluster.initialise(FOUNDER)?;
    let load = Load::create(runtime, password.clone(), cluster.members[FOUNDER].sql)?;
    cluster.members.iter().for_each(|member| load.add_client(member.sql));
    load.tally().rate = RATE_DEFAULT;
    let stage = Stage { load, cluster };
    stage.aim_load();
    Ok((stage, password))
}

/// Starts the thread of the load. It ends with the process.
fn load_thread() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name("load".into())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

/// Prints a line. Unlike `println!`, it does not panic if stdout is closed.
pub(super) fn print_line(text: impl std::fmt::Display) {
    let _ = writeln!(io::stdout(), "{text}");
}

impl Extension for Stage {
    fn help(&self) -> &[(&str, &str)] {
        COMMANDS
    }

    fn run(&mut self, name: &str, arguments: &str) -> Option<Result<(), String>> {
        (name == "demo").then(|| self.perform(arguments).map_err(|error| error.to_string()))
    }
}
