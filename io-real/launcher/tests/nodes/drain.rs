//! Tests of the steps in which a node stops. `clients/balancer` tests them with HAProxy and a pool.

use shardforge_launcher::{Security, Signal, get, until};

use crate::session::{Ask, Session, connect};
use crate::support::{Text, insecure, prepared};

fn assert_ended(session: &mut Session, messages: &[(&str, &str)]) {
    session.exchange(messages).expect_err("the session has ended").to_string().assert_has("57P01");
}

#[test]
fn a_node_that_must_stop_is_not_ready_and_still_serves_new_clients() {
    let mut cluster = prepared(1, Security::Insecure, "cluster.drain_notice_sec = 3600");
    cluster.nodes[0].enable_metrics();
    cluster.found();
    let [node] = cluster.split();
    until(|| get(&node.http, "/readyz").contains(" 200 "));
    node.signal(Signal::TERM);
    until(|| get(&node.http, "/readyz").contains(" 503 "));
    assert_eq!(node.query("select 1"), "1");
}

#[test]
fn a_transaction_outlasts_the_drain_and_its_session_ends_at_the_test_of_a_pool() {
    let mut cluster = insecure(1, "cluster.drain_pool_sec = 3600");
    let [node] = cluster.split();
    let [mut idle, mut simple, mut extended] = [(); 3].map(|()| node.session("postgres"));
    simple.query("begin; create table t (n int)");
    extended.query("begin");
    node.signal(Signal::TERM);
    assert_ended(&mut idle, &[]);
    assert!(connect(&node.sql).is_err());

    assert_eq!(simple.query(""), "");
    assert_eq!(simple.query("insert into t values (1); commit"), "INSERT 0 1\nCOMMIT");
    assert_ended(&mut simple, &[("Q", "-- ping\0")]);
    extended.query("commit");
    let [parse, bind, execute] = [4, 8, 5].map(|zeros| "\0".repeat(zeros));
    assert_ended(&mut extended, &[("P", &parse), ("B", &bind), ("E", &execute), ("S", "")]);
    assert_eq!(node.wait(), Some(0));
}
