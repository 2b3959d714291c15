//! Runs the scripts under `slt/`: statements with the answers of PostgreSQL 15.
//!
//! A block consists of a statement, `----`, and the answer in the format of `psql -At`, without the lines that
//! show a position in the statement. After `DATA` follows the input of a COPY.

use shardforge_core::base::error::SqlError;
use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, NoticeSeverity};

use crate::harness::{Client, World, row_texts};

/// Runs a script twice: as usual, and with all writes spilled at once.
pub fn run(script: &str) {
    run_in(World::new(), script);
    run_in(World::with(CoreConfig { spill_bytes: 1, ..CoreConfig::default() }), script);
}

fn run_in(mut world: World, script: &str) {
    let client = world.client();
    let mut failures = String::new();
    for block in script.split("\n\n").filter(|block| block.contains("\n----")) {
        let block: Vec<_> = block.lines().filter(|line| !line.starts_with("# ")).collect();
        let block = block.join("\n");
        let (asked, expected) = block.trim().split_once("\n----").unwrap();
        let actual = answer(&mut world, &client, asked);
        if actual.trim() != expected.trim() {
            failures
                .push_str(&format!("== {asked}\n-- expected\n{expected}\n-- actual\n{actual}\n"));
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

fn answer(world: &mut World, client: &Client, asked: &str) -> String {
    let asked = &numbered(world, client, asked);
    let (sql, data) = asked.split_once("\nDATA\n").unwrap_or((asked, ""));
    client.send(ClientRequest::Query(sql.to_owned()));
    world.run();
    let mut replies = client.take();
    if matches!(replies.last(), Some(ClientReply::CopyInResponse(..))) {
        client.send(ClientRequest::CopyData(format!("{data}\n").into()));
        client.send(ClientRequest::CopyDone);
        world.run();
        replies.extend(client.take());
    }
    let mut out = String::new();
    for reply in &replies {
        match reply {
            ClientReply::DataRows(rows) => out.push_str(&row_texts(rows)),
            ClientReply::CopyData(rows) => {
                rows.iter().for_each(|row| out.push_str(&String::from_utf8_lossy(row)));
            }
            ClientReply::CommandComplete(tag)
                if ["SELECT", "SHOW", "EXPLAIN"].iter().any(|quiet| tag.starts_with(quiet)) => {}
            ClientReply::CommandComplete(tag) if tag.starts_with("COPY") && out.contains('\n') => {}
            ClientReply::CommandComplete(tag) => out.push_str(&format!("{tag}\n")),
            ClientReply::Error(error) => out.push_str(&message("ERROR", error)),
            ClientReply::Notice(NoticeSeverity::Warning, n) => out.push_str(&message("WARNING", n)),
            ClientReply::Notice(_, notice) => out.push_str(&message("NOTICE", notice)),
            _ => {} // not part of the format
        }
    }
    out
}

/// Replaces `@t@` by the OID of relation t.
fn numbered(world: &mut World, client: &Client, asked: &str) -> String {
    let mut out = String::new();
    let mut rest = asked;
    while let Some((before, after)) = rest.split_once('@') {
        out.push_str(before);
        rest = after;
        match after.split_once('@') {
            Some((name, after))
                if !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_') =>
            {
                let oid = world.query(client, &format!("select '{name}'::regclass::oid"));
                out.push_str(oid.lines().next().unwrap_or_default());
                rest = after;
            }
            _ => out.push('@'),
        }
    }
    out + rest
}

fn message(severity: &str, error: &SqlError) -> String {
    let mut out = format!("{severity}: {}: {}\n", error.state, error.message);
    for (label, text) in [("DETAIL", &error.detail), ("HINT", &error.hint)] {
        if let Some(text) = text
            && !text.starts_with("COPY ")
        {
            out.push_str(&format!("{label}: {text}\n"));
        }
    }
    out
}

#[test]
fn basic() {
    run(include_str!("../slt/basic.slt"));
}

#[test]
fn keys() {
    run(include_str!("../slt/keys.slt"));
}

#[test]
fn transactions() {
    run(include_str!("../slt/transactions.slt"));
}

#[test]
fn mixed() {
    run(include_str!("../slt/mixed.slt"));
}

#[test]
fn savepoints() {
    run(include_str!("../slt/savepoints.slt"));
}

#[test]
fn copy() {
    run(include_str!("../slt/copy.slt"));
}

#[test]
fn psql() {
    run(include_str!("../slt/psql.slt"));
}

#[test]
fn tpcb() {
    run(include_str!("../slt/tpcb.slt"));
}

#[test]
fn wide() {
    run(include_str!("../slt/wide.slt"));
}

#[test]
fn more() {
    run(include_str!("../slt/more.slt"));
}

#[test]
fn values() {
    run(include_str!("../slt/values.slt"));
}

#[test]
fn order() {
    run(include_str!("../slt/order.slt"));
}

#[test]
fn sets() {
    run(include_str!("../slt/sets.slt"));
}

#[test]
fn join() {
    run(include_str!("../slt/join.slt"));
}

#[test]
fn locks() {
    run(include_str!("../slt/locks.slt"));
}

#[test]
fn upsert() {
    run(include_str!("../slt/upsert.slt"));
}

#[test]
fn from() {
    run(include_str!("../slt/from.slt"));
}

#[test]
fn windows() {
    run(include_str!("../slt/windows.slt"));
}

#[test]
fn recursive() {
    run(include_str!("../slt/recursive.slt"));
}

#[test]
fn grouping_sets() {
    run(include_str!("../slt/grouping_sets.slt"));
}

#[test]
fn functions() {
    run(include_str!("../slt/functions.slt"));
}

#[test]
fn json_path() {
    run(include_str!("../slt/json_path.slt"));
}

#[test]
fn schemas() {
    run(include_str!("../slt/schemas.slt"));
}

#[test]
fn enums() {
    run(include_str!("../slt/enums.slt"));
}

#[test]
fn views() {
    run(include_str!("../slt/views.slt"));
}

#[test]
fn tables_from_queries() {
    run(include_str!("../slt/table_as.slt"));
}

#[test]
fn temporary_tables() {
    run(include_str!("../slt/temporary.slt"));
}

#[test]
fn comments_and_extensions() {
    run(include_str!("../slt/comments.slt"));
}

#[test]
fn like_in_create_table() {
    run(include_str!("../slt/like.slt"));
}

#[test]
fn queries_of_tools() {
    run(include_str!("../slt/tools.slt"));
}

#[test]
fn settings() {
    run(include_str!("../slt/settings.slt"));
}

#[test]
fn cursors() {
    run(include_str!("../slt/cursors.slt"));
}

#[test]
fn rows() {
    run(include_str!("../slt/rows.slt"));
}

#[test]
fn references() {
    run(include_str!("../slt/references.slt"));
}

#[test]
fn alter() {
    run(include_str!("../slt/alter.slt"));
}

#[test]
fn alter_references() {
    run(include_str!("../slt/alter_references.slt"));
}

#[test]
fn tools_more() {
    run(include_str!("../slt/tools_more.slt"));
}

#[test]
fn check() {
    run(include_str!("../slt/check.slt"));
}

#[test]
fn generated() {
    run(include_str!("../slt/generated.slt"));
}

#[test]
fn routines() {
    run(include_str!("../slt/routines.slt"));
}

#[test]
fn triggers() {
    run(include_str!("../slt/triggers.slt"));
}

#[test]
fn changes() {
    run(include_str!("../slt/changes.slt"));
}

#[test]
fn indexes() {
    run(include_str!("../slt/indexes.slt"));
}

#[test]
fn domains() {
    run(include_str!("../slt/domains.slt"));
}

#[test]
fn compound() {
    run(include_str!("../slt/compound.slt"));
}
