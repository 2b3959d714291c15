//! Tests of QUIC between nodes.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::process::Command;

use serde_json::Value;
use shardforge_launcher::{Cluster, Finish, Node, Security, http, until};

use crate::elastic::is_moving;
use crate::load::Writers;
use crate::support::{items, logged, prepared, refuses_to_start};

const QUIC: &str = "network.peer_transport = 'quic'";
/// More commits than the writers can have in progress.
const COMMITS: usize = 7;

#[test]
fn links_survive_kills_and_new_certificates_and_carry_snapshots() {
    // The suite of TLS 1.3 is not that of QUIC's first packets.
    let settings = "network.enable_compression = true\nsharding.initial_shard_count = 4
        security.cipher_suites = ['TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384', 'TLS_AES_256_GCM_SHA384']";
    let mut cluster = with_metrics(4, &format!("{QUIC}\n{settings}"));
    cluster.set_founders(3);
    cluster.found();
    let nodes = &mut cluster.nodes;
    wait_linked(&nodes[..3]);
    nodes[0].psql(
        "create table large as select i, (select string_agg(md5(i || ' ' || j), '') from generate_series(1, 40) j)
         from generate_series(1, 3000) i",
    );
    let writers = Writers::start(&nodes[..3]);
    for at in 0..2 {
        nodes[at].kill();
        writers.wait_for(COMMITS);
        nodes[at].start();
        wait_linked(&nodes[..3]);
    }

    let before = logged(&nodes[0], "link is up");
    nodes[0].run("cert node 1 127.0.0.1 --certs certs").exits(0);
    until(|| before + 4 <= logged(&nodes[0], "link is up"));
    wait_linked(&nodes[..3]);

    let join = format!("--node-id 4 --join {}", nodes[0].peer);
    nodes[3].set_flags(&join).start().wait_ready();
    wait_linked(nodes);
    let one = &nodes[0];
    let three = &nodes[2];
    let has_moved = |shard: &Value| {
        !is_moving(shard) && items(&shard["replicas"]).iter().any(|replica| replica["node"] == 4)
    };
    until(|| {
        one.status().is_some_and(|status| items(&status["shards"]).iter().skip(1).any(has_moved))
    });
    assert_eq!(nodes[3].psql("select count(*) from large"), "3000");
    writers.wait_for(COMMITS);
    writers.check(&nodes[..3]);
    assert_eq!(fallbacks(one), Some(0));

    one.configure("security.denied_identities = ['node/3']");
    one.wait_for_log("node/3 is in");
    until(|| {
        links(one).is_some_and(|links| !links.contains_key(&three.peer))
            && links(three).is_some_and(|links| {
                links.get(&one.peer).is_none_or(|transport| transport != "quic")
            })
    });
}

/// The third node sends directly over TCP.
#[test]
fn links_fall_back_while_a_udp_port_is_blocked() {
    let mut cluster = with_metrics(3, "");
    cluster.nodes[..2].iter().for_each(|node| node.configure(QUIC));
    let silent = UdpSocket::bind(&cluster.nodes[2].peer).unwrap();
    cluster.found();
    let writers = Writers::start(&cluster.nodes);
    let [one, two, three] = cluster.split();
    until(|| fallbacks(one) == Some(2));
    until(|| has_links(one, [(&*two, "quic"), (three, "grpc")]));
    writers.wait_for(COMMITS);
    three.stop();
    drop(silent);
    three.start();
    until(|| has_links(one, [(&*two, "quic"), (three, "quic")]) && fallbacks(one) == Some(0));
    until(|| has_links(three, [(&*one, "tcp"), (two, "tcp")]));
    writers.wait_for(COMMITS);
    writers.check(&cluster.nodes);
}

#[test]
fn quic_is_refused_without_tls() {
    refuses_to_start(&mut prepared(1, Security::Insecure, QUIC).nodes[0], 78, "QUIC requires TLS");
}

/// The client is aioquic, which is independent of the nodes' library.
#[test]
fn wrong_certificates_and_invalid_frames_close_the_connection() {
    let mut cluster = with_metrics(3, QUIC);
    cluster.found();
    let writers = Writers::start(&cluster.nodes);
    let one = &cluster.nodes[0];
    one.run("cert init --certs other").exits(0);
    one.run("cert node 2 127.0.0.1 --certs other").exits(0);
    one.run("cert node 8 127.0.0.1 --certs certs --days 0").exits(0);
    one.run("cert node 9 127.0.0.1 --certs certs").exits(0);
    let mut client =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/quic/run.sh"));
    println!("{}", client.arg(&one.peer).arg(&one.directory).finish().exits(0));
    writers.wait_for(COMMITS);
    wait_linked(&cluster.nodes);
    writers.check(&cluster.nodes);
}

fn with_metrics(count: usize, settings: &str) -> Cluster {
    let settings = format!("network.api_address = 'off'\n{settings}");
    let cluster = prepared(count, Security::SharedCertificates, &settings);
    cluster.nodes.iter().for_each(Node::enable_metrics);
    cluster
}

/// Returns the transports of a node's links, by address. `None` if the node does not answer.
fn links(node: &Node) -> Option<BTreeMap<String, String>> {
    let link = |line: &str| {
        let labels = line.split_once("peer_links{address=\"")?.1.strip_suffix("\"} 1")?;
        let (address, transport) = labels.split_once("\",transport=\"")?;
        Some((address.to_owned(), transport.to_owned()))
    };
    let metrics = http(&node.http, "GET /metrics", "", "").ok()?;
    metrics.starts_with("HTTP/1.1 200").then(|| metrics.lines().filter_map(link).collect())
}

fn has_links<'a>(node: &Node, expected: impl IntoIterator<Item = (&'a Node, &'a str)>) -> bool {
    let expected = expected.into_iter().map(|(to, transport)| (to.peer.clone(), transport.into()));
    links(node) == Some(expected.collect())
}

#[track_caller]
fn wait_linked(nodes: &[Node]) {
    let peers = |id| nodes.iter().filter(move |node| node.id != id).map(|peer| (peer, "quic"));
    until(|| nodes.iter().all(|node| has_links(node, peers(node.id))));
}

/// Returns the number of alarms about QUIC.
fn fallbacks(node: &Node) -> Option<usize> {
    let status = node.status()?;
    Some(items(&status["alarms"]).iter().filter(|alarm| alarm.to_string().contains("QUIC")).count())
}
