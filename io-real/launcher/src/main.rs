//! Gives real nodes to suites in other languages. They end with this program.

use std::process::{Command, ExitCode};
use std::{env, io};

use serde_json::{Value, from_value, json};
use shardforge_launcher::{Cluster, Node, Security, Signal};

const USAGE: &str = r#"usage: SHARDFORGE_BIN=… launcher COUNT [COMMAND...]

Runs the command with COUNT nodes without passwords. PGHOST, PGPORT, PGUSER and PEER_ADDR name the first node.
SQL_PORTS has the ports of all nodes. The nodes inherit the variables SHARDFORGE_*.

Without a command it prepares the nodes, and answers each line of its input with one line of JSON:

  {"do": "describe"}                        the files, addresses, flags and process of each node
  {"do": "set", "node": 1, "flags": […]}    replaces "flags", "wrapper", "sql" or "peer"
  {"do": "found", "certs": true}            starts all nodes as a cluster; "certs" shares the certificates
  {"do": "start", "node": 1}                starts one node
  {"do": "wait", "node": 1, "signal": 9}    the exit code of a node; the signal is optional
  {"do": "logs"}                            prints the end of each log to stderr"#;

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

fn main() -> Fallible<ExitCode> {
    let mut arguments = env::args().skip(1);
    let count = arguments.next().and_then(|count| count.parse().ok());
    let (Some(count @ 1..=20), Some(program)) = (count, env::var_os("SHARDFORGE_BIN")) else {
        eprintln!("{USAGE}");
        return Ok(ExitCode::from(2));
    };
    let mut cluster = Cluster::temporary(program, count);
    for (name, value) in env::vars().filter(|(name, _)| name.starts_with("SHARDFORGE_")) {
        cluster.set_variable(&name, &value);
    }
    if let Some(command) = arguments.next() {
        return run(&mut cluster, Command::new(command).args(arguments));
    }
    cluster.nodes.iter_mut().for_each(|node| node.security = Security::Unspecified);
    for line in io::stdin().lines() {
        println!("{}", answer(&mut cluster, &serde_json::from_str(&line?)?)?);
    }
    Ok(ExitCode::SUCCESS)
}

fn run(cluster: &mut Cluster, command: &mut Command) -> Fallible<ExitCode> {
    cluster.found();
    let ports: Vec<_> = cluster.nodes.iter().map(Node::port).collect();
    command.envs([("PGHOST", "127.0.0.1"), ("PGPORT", ports[0]), ("PGUSER", "postgres")]);
    command.env("PEER_ADDR", &cluster.nodes[0].peer).env("SQL_PORTS", ports.join(" "));
    if command.status()?.success() {
        return Ok(ExitCode::SUCCESS);
    }
    cluster.print_logs();
    Ok(ExitCode::FAILURE)
}

fn answer(cluster: &mut Cluster, request: &Value) -> Fallible<Value> {
    let node = cluster.nodes.iter_mut().find(|node| request["node"] == node.id);
    match (request["do"].as_str(), node) {
        (Some("describe"), None) => return Ok(cluster.nodes.iter().map(describe).collect()),
        (Some("set"), Some(node)) => {
            let old = describe(node);
            let field = |name| request.get(name).unwrap_or(&old[name]).clone();
            (node.flags, node.wrapper) =
                (from_value(field("flags"))?, from_value(field("wrapper"))?);
            (node.sql, node.peer) = (from_value(field("sql"))?, from_value(field("peer"))?);
        }
        (Some("found"), None) => {
            if request["certs"] == true {
                cluster
                    .nodes
                    .iter_mut()
                    .for_each(|node| node.security = Security::SharedCertificates);
            }
            cluster.found();
        }
        (Some("start"), Some(node)) => _ = node.start(),
        (Some("wait"), Some(node)) => {
            if let Some(number) = from_value(request["signal"].clone())? {
                node.signal(Signal::from_named_raw(number).ok_or("unknown signal")?);
            }
            return Ok(node.wait().into());
        }
        (Some("logs"), None) => cluster.print_logs(),
        _ => return Err(format!("invalid request: {request}").into()), // an unknown action or node
    }
    Ok(Value::Null)
}

fn describe(node: &Node) -> Value {
    json!({
        "id": node.id, "pid": node.pid(), "password": node.password,
        "sql": node.sql, "peer": node.peer, "api": node.api, "url": node.url(),
        "data": node.data, "config": node.config, "log": node.log_file,
        "flags": node.flags, "wrapper": node.wrapper,
    })
}
