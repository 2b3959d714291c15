//! Tests that replies depend on the sequence of a client's messages, and not on when they arrive.

use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::harness::{World, render};

const TABLES: &str = "create table p (a int primary key, b int); insert into p values (1, 10), (2, 20); \
    create table c (a int references p deferrable initially deferred)";

fn execute(portal: &str, rows_max: u32) -> ClientRequest {
    ClientRequest::Execute { portal: portal.to_owned(), rows_max }
}

fn bound(portal: &str, sql: &str) -> Vec<ClientRequest> {
    let parse =
        ClientRequest::Parse { name: String::new(), sql: sql.to_owned(), parameter_types: vec![] };
    let bind = ClientRequest::Bind {
        portal: portal.to_owned(),
        statement: String::new(),
        parameter_formats: vec![],
        parameters: vec![],
        result_formats: vec![],
    };
    vec![parse, bind, ClientRequest::DescribePortal(portal.to_owned())]
}

/// Returns the messages that run some statements, with Sync at the end.
fn batch(statements: &[&str]) -> Vec<ClientRequest> {
    let each = statements.iter().flat_map(|sql| [bound("", sql), vec![execute("", 0)]]).flatten();
    each.chain([ClientRequest::Sync]).collect()
}

/// Returns the replies to some messages. They must be the same wherever the client pauses.
fn replies(messages: &[ClientRequest]) -> String {
    let with_pause = |pause: usize| {
        let mut world = World::new();
        let client = world.client();
        world.query(&client, TABLES);
        for part in [&messages[..pause], &messages[pause..]] {
            part.iter().for_each(|message| client.send(message.clone()));
            world.run();
        }
        render(&client.take())
    };
    let whole = with_pause(0);
    for (pause, message) in messages.iter().enumerate().skip(1) {
        assert_eq!(with_pause(pause), whole, "with a pause before {message:?}");
    }
    whole
}

#[test]
fn a_statement_that_needs_no_block_runs_at_the_start_of_a_batch() {
    assert_eq!(replies(&batch(&["vacuum p"])), "VACUUM\n");
    assert_eq!(replies(&batch(&["create index concurrently on p (b)"])), "CREATE INDEX\n");
    assert_eq!(replies(&batch(&["discard all", "select 1"])), "DISCARD ALL\n1\nSELECT 1\n");
    assert!(replies(&batch(&["select 1", "vacuum p"])).contains("ERROR 25001"));
}

#[test]
fn a_batch_is_no_transaction_block() {
    for sql in ["lock table p", "declare k cursor for select 1"] {
        assert!(replies(&batch(&[sql])).starts_with("ERROR 25P01"), "{sql}");
        assert!(replies(&batch(&["select 1", sql])).contains("ERROR 25P01"), "{sql}");
    }
    assert!(
        replies(&batch(&["set local work_mem = 100", "select 1"])).starts_with("Warning 25P01")
    );
}

#[test]
fn a_commit_that_fails_has_one_answer() {
    assert!(replies(&batch(&["insert into c values (3)"])).starts_with("ERROR 23503"));
}

#[test]
fn a_portal_lasts_as_long_as_its_transaction() {
    let read = batch(&["select b from p where a = 1"]);
    let again =
        [read.clone(), read[1..].to_vec(), vec![execute("", 0), ClientRequest::Sync]].concat();
    assert!(replies(&again).contains("ERROR 34000"));
    assert!(
        replies(&[batch(&["begin"]), again].concat()).ends_with("SELECT 0\n-- InTransaction\n")
    );
    let named = [bound("n", "select 1"), vec![execute("n", 0), ClientRequest::Sync]].concat();
    assert_eq!(replies(&[named.clone(), named].concat()), "1\nSELECT 1\n1\nSELECT 1\n");
}

#[test]
fn pg_cursors_lists_a_named_portal_once_until_its_transaction_ends() {
    let query = |sql: &str| vec![ClientRequest::Query(sql.to_owned())];
    let list = query(
        "select concat_ws(' ', name, statement, is_holdable, is_binary, is_scrollable) from pg_cursors",
    );
    let named = [bound("n", "select 71"), vec![ClientRequest::Sync]].concat();
    let steps = [query("begin"), named, query("move n"), query("commit")];
    let output = replies(&steps.map(|step| [step, list.clone()].concat()).concat());
    assert_eq!(output.matches("n select 71 f f f\nSELECT 1\n").count(), 2, "{output}");
    assert!(output.ends_with("COMMIT\nSELECT 0\n"), "{output}");
}

#[test]
fn the_tag_of_a_portal_counts_the_rows_of_the_last_execute() {
    let insert = bound("", "insert into p values (3, 0), (4, 0), (5, 0) returning a");
    let parts = vec![execute("", 2), execute("", 2), execute("", 2), ClientRequest::Sync];
    assert_eq!(
        replies(&[insert, parts].concat()),
        "3\n4\n(suspended)\n5\nINSERT 0 1\nINSERT 0 0\n"
    );
}

#[test]
fn a_cursor_of_a_failed_block_keeps_its_name() {
    let block = ClientRequest::Query("begin; declare k cursor for table p; select 1 / 0".into());
    let answer = replies(&[block, execute("k", 1), ClientRequest::Sync]);
    assert!(answer.contains("25P02"), "{answer}");
}

#[test]
fn a_portal_locks_only_the_rows_that_are_fetched() {
    let mut world = World::new();
    let [worker, other] = [world.client(), world.client()];
    world.query(&worker, "create table job as select generate_series(1, 20) as id");
    world.query(&worker, "begin");
    let mut messages = bound("jobs", "select id from job order by id for update");
    for (count, free) in [(1, "19"), (3, "16")] {
        messages.extend([execute("jobs", count), ClientRequest::Sync]);
        messages.drain(..).for_each(|message| worker.send(message));
        world.run();
        let query = "select count(*) from (select from job for update skip locked) free";
        assert_eq!(world.query(&other, query).lines().next(), Some(free));
    }
}

#[test]
fn the_header_of_a_binary_copy_is_no_message_of_its_own() {
    let mut world = World::new();
    let client = world.client();
    // The header has 19 bytes, a row of one integer 10, and the trailer 2.
    for (rows, expected) in [(2, vec![29, 10, 2]), (0, vec![21])] {
        let sql = format!("copy (select generate_series(1, {rows})) to stdout (format binary)");
        client.send(ClientRequest::Query(sql));
        world.run();
        let mut lengths = Vec::new();
        for reply in client.take() {
            if let ClientReply::CopyData(messages) = reply {
                lengths.extend(messages.iter().map(|message| message.len()));
            }
        }
        assert_eq!(lengths, expected);
    }
}

#[test]
fn a_session_waits_for_a_client_that_reads_no_errors_or_notices() {
    let notice = "raise notice '%', repeat('x', 100000)";
    let error = "select repeat('x', 100000)::int";
    let query = |sql: &str| ClientRequest::Query(sql.to_owned());
    let in_script = format!("do $$ begin {notice}; end $$;").repeat(40);
    let in_loop = format!("do $$ begin for i in 1..40 loop {notice}; commit; end loop; end $$");
    for (messages, is_pipelined) in [
        (vec![query(error); 40], true),
        (vec![query(error); 40], false),
        (vec![query(&in_script)], true),
        (vec![query(&in_loop)], true),
    ] {
        let mut world = World::new();
        let client = world.client();
        let long_replies =
            || client.take().iter().filter(|reply| 100_000 < reply.size_bytes()).count();
        client.received.is_stalled.set(true);
        for message in &messages {
            client.send(message.clone());
            if !is_pipelined {
                world.run();
            }
        }
        world.run();
        let early = long_replies();
        assert!(early < 6, "{early} replies to {:?}", messages[0]);
        client.resume();
        world.run();
        assert_eq!(early + long_replies(), 40, "{:?}", messages[0]);
    }
}

#[test]
fn the_batches_of_suspended_portals_count_for_their_session() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "begin");
    let first_failure = (0..400).position(|number| {
        let portal = format!("p{number}");
        let messages = bound(&portal, "select unnest(array_fill(random(), array[100000]))");
        messages
            .into_iter()
            .chain([execute(&portal, 1), ClientRequest::Sync])
            .for_each(|message| client.send(message));
        world.run();
        render(&client.take()).contains("ERROR 53200")
    });
    assert!(first_failure.is_some_and(|number| 10 < number), "{first_failure:?}");
}

#[test]
fn a_transaction_times_out_while_its_session_waits_for_the_client() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "set transaction_timeout = 5000");
    world.query(&client, "begin");
    client.received.is_stalled.set(true);
    let notice = "do $$ begin raise notice '%', repeat('x', 30000); end $$";
    (0..40).for_each(|_| client.send(ClientRequest::Query(notice.to_owned())));
    world.run();
    assert!(!client.received.closed.get());
    (0..6).for_each(|_| world.advance(std::time::Duration::from_secs(1)));
    assert!(client.received.closed.get());
}

#[test]
fn a_long_error_is_shortened() {
    let mut world = World::new();
    let client = world.client();
    let answer = world.query(&client, "do $$ begin raise '%', repeat('é', 3000000); end $$");
    assert!(answer.starts_with("ERROR P0001: éé") && answer.len() < 1_100_000, "{}", answer.len());
}
