//! Runs a script: statements with the answers of PostgreSQL 15.

#[path = "script_format.rs"]
mod script_format;

use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::harness::{Client, World, row_texts};

/// Runs a script in a session.
pub fn run_with(world: &mut World, client: &Client, script: &str) {
    let failures = script_format::differences(script, &mut |sql, input| {
        client.send(ClientRequest::Query(sql.to_owned()));
        world.run();
        let mut replies = client.take();
        if matches!(replies.last(), Some(ClientReply::CopyInResponse(..))) {
            input.into_iter().for_each(|request| client.send(request));
            world.run();
            replies.extend(client.take());
        }
        replies
    });
    assert!(failures.is_empty(), "{failures}");
}
