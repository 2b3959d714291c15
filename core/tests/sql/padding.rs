//! Tests the padding of `char(n)` where a script cannot: in COPY and in temporary files.

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::harness::{Client, World, render};

pub(crate) fn copy_in(world: &mut World, client: &Client, sql: &str, data: Vec<u8>) -> String {
    world.query(client, sql);
    client.send(ClientRequest::CopyData(data.into()));
    client.send(ClientRequest::CopyDone);
    world.run();
    render(&client.take())
}

#[test]
fn a_binary_copy_keeps_the_padding() {
    let mut world = World::new();
    let client = world.client();
    let sql =
        "copy (values ('a'::char(2), 'b '::bpchar), ('c'::char(3), 'd')) to stdout (format binary)";
    client.send(ClientRequest::Query(sql.to_owned()));
    world.run();
    let mut data = Vec::new();
    for reply in client.take() {
        if let ClientReply::CopyData(messages) = reply {
            messages.iter().for_each(|message| data.extend_from_slice(message));
        }
    }
    assert!(data.ends_with(b"\0\x02\0\0\0\x03c  \0\0\0\x01d\xff\xff"), "{data:?}");
    world.query(&client, "create table t (f bpchar, c char(4))");
    assert_eq!(copy_in(&mut world, &client, "copy t from stdin (format binary)", data), "COPY 2\n");
    assert_eq!(world.query(&client, "select * from t order by f"), "a |b   \nc  |d   \nSELECT 2\n");
}

#[test]
fn a_sort_with_little_memory_keeps_the_padding() {
    let mut world = World::analytic(1, 64 << 10, 2);
    let client = world.client();
    let sql = "select sum(octet_length(c)), sum(octet_length(f)) from (select n::char(8) c, \
        case when n % 2 = 0 then n::char(6) else n::char(7) end f from generate_series(1, 10000) n order by f offset 2) s";
    assert_eq!(world.query(&client, sql), "79984|64987\nSELECT 1\n");
}

#[test]
fn rows_keep_the_padding_of_a_type_without_a_length() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (c char(3), f bpchar, l bpchar[])");
    world.query(&client, "insert into t values ('a', 'b ', '{\"c \"}')");
    world.query(&client, "alter table t add g bpchar default 'd '");
    world.query(&client, "insert into t values ('a', 'b ', '{\"c \"}'), ('a', 'x', '{\"c \"}')");
    world.query(&client, "update t set f = 'b ' where f = 'x'");
    copy_in(&mut world, &client, "copy t from stdin", b"a\tb \t{\"c \"}\td \n".to_vec());
    assert_eq!(
        world.query(&client, "select * from t"),
        "a  |b |{\"c \"}|d \n".repeat(4) + "SELECT 4\n"
    );
}

#[test]
fn the_bounds_of_partitions_are_stored_without_padding() {
    let mut world = World::with(CoreConfig::default());
    let client = world.client();
    world.query(&client, "create table t (f bpchar) partition by list (f)");
    world.query(&client, "create table p partition of t for values in ('a  ')");
    let bound = "select pg_get_expr(relpartbound, oid) from pg_class where relname = 'p'";
    assert_eq!(world.query(&client, bound), "FOR VALUES IN ('a')\nSELECT 1\n");
}
