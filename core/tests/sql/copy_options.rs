//! Tests the options of COPY that need data from the client.

use crate::harness::World;
use crate::padding::copy_in;

#[test]
fn copy_obeys_its_header_its_condition_and_the_options_of_columns() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (id int primary key, a text, b text); create table c () inherits (t); insert into c values (9)");
    let sql = "copy t from stdin (format csv, header match, force_not_null (a), force_null (b)) where id < 2";
    assert_eq!(copy_in(&mut world, &client, sql, b"id,a,b\n1,,\"\"\n2,x,y\n".to_vec()), "COPY 1\n");
    assert!(copy_in(&mut world, &client, sql, b"id,b,a\n".to_vec()).contains("22P04"));
    let out = world.query(&client, "copy t to stdout csv header force quote id");
    assert!(out.contains("id,a,b\n\"1\",\"\",\n") && out.contains("COPY 1\n"), "{out}");
}
