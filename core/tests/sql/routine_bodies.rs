//! Tests of schema changes that a body with BEGIN ATOMIC or a temporary table prevents.
//! `slt/body_columns.slt` compares others with PostgreSQL.

use crate::harness::{World, new_replies, send_waiting};

#[test]
fn the_fields_of_a_type_cannot_change_below_a_body() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create type pair as (l int, r int); create table t (p pair)");
    world.query(&client, "create function f() returns int return (select (p).l from t)");
    let answer = world.query(&client, "alter type pair rename attribute l to z");
    assert!(answer.starts_with("ERROR 0A000"), "{answer}");
}

#[test]
fn a_schema_change_waits_for_a_new_body() {
    let mut world = World::new();
    let creator = world.client();
    let changer = world.client();
    world.query(&creator, "create table t (a int, b int)");
    world.query(&creator, "begin; create function f() returns int return (select b from t)");
    send_waiting(&mut world, &changer, "alter table t drop b");
    world.query(&creator, "commit");
    let answer = new_replies(&mut world, &changer);
    assert!(answer.starts_with("ERROR 2BP01"), "{answer}");
}

#[test]
fn a_parent_cannot_alter_the_temporary_child_of_another_session() {
    let mut world = World::new();
    let holder = world.client();
    let changer = world.client();
    world.query(&holder, "create table t (a int); create temp table child () inherits (t)");
    let answer = world.query(&changer, "alter table t add check (a < 0)");
    assert!(answer.starts_with("ERROR 0A000"), "{answer}");
}
