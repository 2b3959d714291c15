//! The command line: one file for each group of commands. See `docs/operations/clusters.md`.

#![forbid(unsafe_code)]

mod backup;
mod data;
mod demo;
mod dump;
mod endpoint;
mod exit;
mod explain;
mod export;
mod help;
mod import;
mod limits;
mod listen;
mod local;
mod members;
mod migrate;
mod number;
mod offline;
mod operator;
mod parquet_file;
mod reach;
mod recover;
mod restore;
mod scratch;
mod secure;
mod service;
mod sim;
pub mod sql;
mod start;
mod superuser;
mod topology;
mod transfer;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, FromArgMatches, Parser, Subcommand, ValueEnum};

pub use exit::Exit;

/// A distributed SQL database for PostgreSQL clients
#[derive(Debug, Parser)]
#[command(name = "shardforge", version, term_width = 0)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Try a temporary cluster of three nodes, with sample data, a shell and the console
    Demo,
    /// Run a node
    Start(Start),
    /// Run SQL: in a shell, from a file or from the command line
    Sql(sql::Sql),
    /// Create a cluster from the nodes that were started with the same --join
    Init(Init),
    /// Show the state of the cluster as one node sees it
    Status(Status),
    /// Remove a node, or cancel its removal
    #[command(subcommand)]
    Node(topology::NodeCommand),
    /// Change the version, the replication factor or the home region of the cluster
    #[command(subcommand)]
    Cluster(topology::ClusterCommand),
    /// Split or merge shards, or move a leader
    #[command(subcommand)]
    Shard(topology::ShardCommand),
    /// Make a new cluster of the stopped nodes that are left after the loss of a majority
    #[command(subcommand)]
    Recover(recover::RecoverCommand),
    /// Copy all databases to a folder or an S3 bucket, while clients work
    Backup(backup::Backup),
    /// Load a backup into a new cluster, or one of its databases or tables into any cluster
    Restore(restore::Restore),
    /// Read a backup and check its checksums
    Verify(restore::Verify),
    /// Move a running PostgreSQL database into the cluster
    Migrate(migrate::Migrate),
    /// Verify and compare all replicas, and compare each index with its table
    Check(data::Check),
    /// Write a table or the result of a query to a CSV, Parquet or Arrow file
    Export(export::Export),
    /// Load a CSV, Parquet or Arrow file into a table, completely or not at all
    Import(import::Import),
    /// Runs a cluster in the simulator, with failing nodes, disks and networks.
    Sim(sim::Sim),
    /// Let the role postgres log in again, with a new password; needs the data directory or its certificate
    RestoreSuperuser(reach::Target),
    /// Create certificates
    Cert(secure::Cert),
    /// Examine the audit log of a node
    #[command(subcommand)]
    Audit(secure::AuditCommand),
    /// Print the script with which a shell completes these commands
    Completions {
        /// The shell that runs the script
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of all commands
    Man {
        /// The folder for the pages; it is created if it is missing
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
}

/// Flags of `start`.
#[derive(Args, Clone, Debug)]
pub struct Start {
    /// Run a cluster of one node, which is created at the first start
    #[arg(long, conflicts_with_all = ["join"])]
    pub single_node: bool,
    /// This node's number, 1 to 16777215 [default: that of the data directory or certificate, or one from the cluster]
    #[arg(long, value_name = "N")]
    pub node_id: Option<String>,
    /// The data directory [default: ./shardforge-data]
    #[arg(long, value_name = "DIR")]
    pub data: Option<String>,
    /// Address for PostgreSQL clients [default: 127.0.0.1:5432]
    #[arg(long, value_name = "ADDR")]
    pub sql_addr: Option<String>,
    /// Address for other nodes and for operators, or `off` [default: 127.0.0.1:7432, off with --single-node]
    #[arg(long, value_name = "ADDR")]
    pub peer_addr: Option<String>,
    /// Address for metrics and health checks, or `off` [default: 127.0.0.1:9090]
    #[arg(long, value_name = "ADDR")]
    pub http_addr: Option<String>,
    /// Address for gRPC and the HTTP API, or `off` [default: 127.0.0.1:8432]
    #[arg(long, value_name = "ADDR")]
    pub api_addr: Option<String>,
    /// Peer addresses of some members, or of all first nodes of a new cluster, including this one
    #[arg(long, value_name = "P1,P2,P3", value_delimiter = ',')]
    pub join: Vec<String>,
    /// Nodes of one region are near each other; see `cluster set-home`
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// Nodes of one zone may fail together, so the replicas of a shard go to different zones
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,
    /// Use neither passwords nor TLS
    #[arg(long)]
    pub insecure: bool,
    /// Configuration file to use instead of ./shardforge.toml
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The folder of certificates; missing ones are created [default: in the data directory]
    #[arg(long, value_name = "DIR", conflicts_with = "insecure")]
    pub certs: Option<String>,
    /// End with this parent process, and read no configuration but ./shardforge.toml
    #[arg(long, value_name = "PID", hide = true)]
    pub child_of_demo: Option<i32>,
}

#[derive(Args, Debug)]
struct Init {
    /// How long to wait for all nodes
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    target: reach::Target,
}

#[derive(Args, Debug)]
struct Status {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
    #[command(flatten)]
    target: reach::Target,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// A table for people
    Table,
    /// JSON for scripts
    Json,
}

/// Parses a time: `30s`, `500ms`, `2m`, `3h`, `7d`, or a number of seconds.
fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number: u64 = text[..digits].parse().map_err(|_| format!("{text:?} is not a time"))?;
    let ms = match &text[digits..] {
        "ms" => Some(number),
        "" | "s" => number.checked_mul(1_000),
        "m" => number.checked_mul(60_000),
        "h" => number.checked_mul(3_600_000),
        "d" => number.checked_mul(86_400_000),
        _ => None,
    };
    ms.map(Duration::from_millis).ok_or_else(|| format!("{text:?} is not a time such as 30s"))
}

/// Parses the command line and runs the command.
pub fn run() -> Exit {
    // clap prints usage errors and exits with code 2.
    let cli = Cli::from_arg_matches(&help::command().get_matches());
    match cli.unwrap_or_else(|error| error.exit()).command {
        Command::Demo => demo::run(),
        Command::Start(flags) => start::run(flags),
        Command::Sql(flags) => flags.run(),
        Command::Completions { shell } => help::completions(shell),
        Command::Man { folder } => help::man(&folder),
        Command::Node(command) => command.run(),
        Command::Cluster(command) => command.run(),
        Command::Shard(command) => command.run(),
        Command::Recover(command) => command.run(),
        Command::Backup(flags) => flags.run(),
        Command::Restore(flags) => flags.run(),
        Command::Verify(flags) => flags.run(),
        Command::Migrate(flags) => flags.run(),
        Command::Check(flags) => flags.run(),
        Command::Export(flags) => transfer::reported(flags.run()),
        Command::Import(flags) => transfer::reported(flags.run()),
        Command::Sim(flags) => flags.run(),
        Command::RestoreSuperuser(target) => superuser::restore(&target),
        Command::Cert(flags) => flags.run(),
        Command::Audit(flags) => flags.run(),
        Command::Init(flags) => operator::init(&flags.target, flags.timeout),
        Command::Status(flags) => {
            let print = match flags.format {
                Format::Table => operator::table,
                Format::Json => operator::json,
            };
            operator::status(&flags.target, print)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_command_lines_are_accepted() {
        for line in [
            "shardforge start --single-node",
            "shardforge start --single-node --data d --sql-addr 127.0.0.1:0 --peer-addr off \
             --http-addr off --insecure --config f.toml",
            "shardforge start --node-id 1 --data d --sql-addr a:1 --peer-addr p:1 --http-addr h:1 \
             --join p:1,p:2,p:3 --insecure",
            "shardforge init --peer-addr p:1 --timeout 30s",
            "shardforge status --peer-addr p:1 --format json",
        ] {
            let parsed = Cli::try_parse_from(line.split_whitespace());
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
        for line in [
            "shardforge start --single-node --join a:1",
            "shardforge init --peer-addr p:1 --data d",
            "shardforge status --peer-addr p:1 --format xml",
            "shardforge dance",
        ] {
            let parsed = Cli::try_parse_from(line.split_whitespace());
            assert_eq!(parsed.map_err(|error| error.exit_code()).err(), Some(2), "{line}");
        }
    }

    #[test]
    fn durations_are_read() {
        assert_eq!(duration("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for wrong in ["", "s", "3w", "-1s", "99999999999999999999s", "18446744073709551615m"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }
}
