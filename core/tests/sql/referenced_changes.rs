//! Tests of writes with a foreign key while the referenced table changes, as in `pg_restore --jobs`.

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies};

fn start() -> (World, Client, Client) {
    let mut world = World::analytic(4, 64 << 20, 2);
    let writer = world.client();
    let changer = world.client();
    let tables = "create table u (a int primary key, n int, code int unique generated always as (a) stored); insert into u values (1), (2), (3);
        create table b (a int); create table c (a int references u references u (code))";
    world.query(&changer, tables);
    (world, writer, changer)
}

fn finish_copy(world: &mut World, writer: &Client) {
    writer.send(ClientRequest::CopyData(b"1\n2\n3\n".to_vec().into()));
    writer.send(ClientRequest::CopyDone);
    let replies = new_replies(world, writer);
    assert!(replies.contains("COPY 3"), "{replies}");
}

#[test]
fn a_new_index_or_foreign_key_does_not_end_a_copy() {
    for change in ["alter table b add foreign key (a) references u", "create index on u (n)"] {
        let (mut world, writer, changer) = start();
        world.query(&writer, "begin isolation level read committed");
        writer.send(ClientRequest::Query("copy c from stdin".into()));
        world.run();
        assert!(!world.query(&changer, change).contains("ERROR"));
        finish_copy(&mut world, &writer);
        assert_eq!(world.query(&writer, "commit"), "COMMIT\n");
    }
}

#[test]
fn a_copy_waits_for_a_rewrite() {
    let (mut world, writer, changer) = start();
    world.query(&changer, "begin; alter table u alter n type text");
    writer.send(ClientRequest::Query("copy c from stdin".into()));
    world.run();
    assert_eq!(world.query(&changer, "commit"), "COMMIT\n");
    finish_copy(&mut world, &writer);
}

#[test]
fn a_rewrite_keeps_the_earlier_writes_and_events_of_a_referring_table() {
    let (mut world, client, _) = start();
    let all = "create function f() returns trigger language plpgsql as 'begin insert into b values (new.a); return null; end';
        create constraint trigger late after insert on c initially deferred for each row execute function f()";
    world.query(&client, all);
    for end in ["rollback", "commit"] {
        let block = format!(
            "begin; insert into c values (1); alter table u alter n type text; insert into c values (2); {end}"
        );
        assert!(!world.query(&client, &block).contains("ERROR"));
    }
    assert_eq!(world.query(&client, "select sum(a) from b natural join c"), "3\nSELECT 1\n");
}

#[test]
fn a_new_copy_of_a_referenced_index_waits_for_a_copy() {
    for change in ["reindex table u", "reindex table concurrently u"] {
        let (mut world, writer, changer) = start();
        world.query(&writer, "begin isolation level read committed");
        writer.send(ClientRequest::Query("copy c from stdin".into()));
        world.run();
        changer.send(ClientRequest::Query(change.into()));
        world.run();
        finish_copy(&mut world, &writer);
        assert_eq!(world.query(&writer, "commit"), "COMMIT\n");
    }
}

#[test]
fn an_action_that_changes_no_key_lets_others_refer_to_its_rows() {
    let (mut world, writer, changer) = start();
    let tables = "create table middle (id int primary key, a int references u on delete set null); insert into middle values (1, 1);
        create table leaf (id int references middle)";
    world.query(&changer, tables);
    world.query(&changer, "begin; delete from u where a = 1");
    let block = "begin isolation level read committed; insert into leaf values (1); commit";
    assert_eq!(world.query(&writer, block), "BEGIN\nINSERT 0 1\nCOMMIT\n");
}

#[test]
fn triggers_between_the_checks_and_idle_actions_of_a_statement_cause_no_further_scans() {
    let (mut world, client, _) = start();
    let all = "create function f() returns trigger language plpgsql as 'begin return null; end';
        create table d (a int references u on delete cascade); create table e (a int references u on delete set null);
        insert into u select generate_series(4, 200); insert into d values (7), (9); insert into e values (8), (9);
        create trigger f after delete on u for each row execute function f()";
    world.query(&client, all);
    let scans = "select sum(seq_scan) from pg_stat_user_tables where relname in ('c', 'd', 'e')";
    let count = |world: &mut World| {
        world.query(&client, scans).lines().next().unwrap().parse::<u32>().unwrap()
    };
    let before = count(&mut world);
    assert_eq!(world.query(&client, "delete from u"), "DELETE 200\n");
    // One search for each of the four foreign keys, and one for each key with referring rows.
    assert_eq!(count(&mut world) - before, 8);
}
