//! Tests of the loss of a majority, and of nodes with a wrong directory or address.

use std::{array, fs, mem};

use shardforge_launcher::{Finish, Node, until};

use crate::elastic::three_zones;
use crate::session::Ask;
use crate::support::{Text, insecure, logged, refuses_to_start, secure, sleep_ms, wait_serving};

#[test]
fn a_minority_serves_stale_reads_and_a_stale_backup() {
    let mut cluster = three_zones("");
    let [one, two, three] = cluster.split();
    let level = |name| format!("options='-c consistency_level={name}'");
    let stale = |sql| three.psql_with(&level("bounded_staleness"), sql);
    let strong = |sql| three.psql_with(&level("strong"), sql).text();
    one.psql("create sequence q start 7; create table t as select nextval('q') as a");
    until(|| stale("begin read only; select a from t; end").text() == "7");
    sleep_ms(7000);
    one.kill();
    two.kill();
    until(|| strong("select 1").contains("no majority"));
    assert_eq!(stale("select a from t").exits(0), "7");
    stale("insert into t values (8)").exits(1).assert_has("25006");
    let login = format!("{} {}", three.login(), level("bounded_staleness"));
    three.tool("pg_dump", "").arg(login).finish().exits(0).assert_has("FROM stdin;\n7\n");

    let backup = format!("backup full backups --url {} --certs certs", three.url());
    three.run(&backup).exits(1).assert_has("no majority");
    three.run(&format!("{backup} --stale")).exits(0);
    let fresh = &insecure(1, "").nodes[0];
    three.run(&format!("restore backups --url {}", fresh.url())).exits(0);
    assert_eq!(fresh.query("select a from t"), "7");

    one.start();
    until(|| strong("insert into t values (9) returning a") == "9");
    assert_eq!(three.psql("select count(*) from t where a = 8"), "0");
}

#[test]
fn mistakes_with_directories_and_addresses_are_refused() {
    let mut cluster = three_zones("");
    let [sql, peer, moved, elsewhere] = array::from_fn(|_| cluster.free_address());
    let [one, two, three] = cluster.split();
    three.stop();
    three.tool("cp", "-a n3 copy").finish().exits(0);
    wait_serving(three.start());
    let start = "start --config n3.toml --certs certs";
    let flags = three.flags.join(" ");
    let copy = format!("{start} --data copy {flags} --sql-addr {sql} --peer-addr {peer}");
    for _ in 0..2 {
        three.run(&copy).exits(73).assert_has(&format!("n3 is running at {}", three.peer));
    }

    let join = format!("--join {}", one.peer);
    two.stop();
    two.peer = moved;
    wait_serving(two.set_flags(&join).start());
    until(|| one.operate("status").text().contains(&two.peer));
    assert_eq!(one.psql("select count(*) from shardforge_nodes where zone = 'z2'"), "1");

    three.stop();
    let alone = format!("{start} --single-node --data n3 --sql-addr {}", three.sql);
    three.run(&alone).exits(73).assert_has("start it with --peer-addr");

    // A node of another cluster refuses the members' frames until they pause for long. They must still reach the
    // next process at its address.
    let members_address = mem::replace(&mut three.peer, elsewhere);
    create_own_cluster(three);
    three.peer = members_address;
    three.start();
    for name in ["n1", "n2"] {
        until(|| 10 < logged(three, &format!("{name} belongs to another cluster")));
    }
    wait_serving(one);
    for flags in ["--single-node", &format!("{join} --node-id 9")] {
        three.destroy();
        refuses_to_start(three.set_flags(flags), 77, "start with --node-id 3 and --join");
    }

    one.operate("cluster set-factor 1").exits(0);
    one.operate("node remove 3").exits(0);
    sleep_ms(1000);
    create_own_cluster(three);
    refuses_to_start(three.set_flags(&join), 77, "join with an empty directory");
}

/// Replaces the data directory by that of a new cluster.
fn create_own_cluster(node: &mut Node) {
    node.destroy();
    node.set_flags("--single-node").start().wait_ready();
    node.password = node.generated_password();
    wait_serving(node);
    node.stop();
}

/// With a factor of 1, the survivor lacks some shards.
#[test]
fn survivors_drop_lost_shards_only_on_request() {
    let nodes = &mut insecure(2, "sharding.initial_shard_count = 4\nreplication.factor = 1").nodes;
    let spread =
        "select count(distinct leader) = 2 and not bool_or(is_moving) from shardforge_shards";
    until(|| nodes[0].query(spread) == "t");
    sleep_ms(1000);
    nodes.iter_mut().for_each(|node| _ = node.stop());
    nodes[0].run("recover apply --data n1").exits(1).assert_has("nothing was changed");
    nodes[0].run("recover apply --data n1 --lose-shards").exits(0).assert_has("ALL ROWS");
}

#[test]
fn two_survivors_of_five_become_a_new_cluster() {
    let mut cluster = secure(5, "sharding.initial_shard_count = 2");
    let has_voters = |node: &Node, count: usize| {
        let all = format!("bool_and(voters = {count} and not is_moving)");
        node.try_psql(&format!("select {all} from shardforge_shards")) == "t"
    };
    let one = &cluster.nodes[0];
    one.psql("create table t (id serial primary key); insert into t select from generate_series(1, 1000)");
    // A node that has only just started may not count as running yet.
    until(|| one.operate("cluster set-factor 5").code == Some(0));
    until(|| has_voters(one, 5));
    one.operate("shard split 1").exits(0);
    one.run("recover plan --data n2").exits(73).assert_has("in use");
    cluster.nodes.iter_mut().for_each(Node::kill);

    let [one, two, three, _, _] = cluster.split();
    for node in [&two, &three] {
        let inventory = node.run(&format!("recover inventory --data n{}", node.id));
        inventory.exits(0);
        fs::write(node.data.with_extension("json"), inventory.stdout).unwrap();
    }
    two.run("recover plan --data n2 n3.json").exits(1).assert_has("lack the inventory of n2");
    let plan = two.run("recover plan --data n2 n2.json n3.json").exits(0);
    println!("{plan}");
    plan.assert_has("removed for ever: n1, n4, n5");
    plan.assert_lacks("ALL ROWS");
    for node in [&mut *two, three] {
        let apply = format!("recover apply --data n{} n2.json n3.json", node.id);
        node.run(&apply).exits(0).assert_has("recovered cluster=");
        node.start();
    }
    wait_serving(three);
    let insert = "insert into t default values; select count(*), 1000000 < max(id) from t";
    assert_eq!(three.psql(insert), "1001|t");
    two.operate("cluster set-factor 2").exits(0);
    one.destroy();
    one.set_flags(&format!("--join {} --node-id 1", two.peer)).start();
    until(|| has_voters(one, 2));
    let checks = "select count(*), shardforge_check_table('t'), shardforge_check_replicas() from t";
    assert_eq!(one.psql(checks), "1001|{}|{}");
}
