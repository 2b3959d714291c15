//! Runs the scripts of `core/tests/slt` on three nodes with four shards, without faults.

#[path = "../../../core/tests/sql/script_format.rs"]
mod script_format;

use std::cell::RefCell;
use std::fs;
use std::rc::Rc;

use shardforge_core::base::time::Mono;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, DataRows};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{ClientScript, Cluster, FaultPlan, Next, Outcome, World, decode_rows};

use crate::remote::Remote;

/// A client that keeps all replies and sends the input of a COPY.
#[derive(Clone, Default)]
struct Recorder {
    remote: Remote,
    input: Rc<RefCell<Vec<ClientRequest>>>,
    replies: Rc<RefCell<Vec<ClientReply>>>,
}

impl ClientScript for Recorder {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        self.remote.next(now, outcome)
    }

    fn received(&mut self, reply: &ClientReply) -> Vec<ClientRequest> {
        self.replies.borrow_mut().push(reply.clone());
        if matches!(reply, ClientReply::CopyInResponse(..)) {
            self.input.take()
        } else {
            Vec::new()
        }
    }
}

fn row_texts(rows: &DataRows) -> String {
    let line = |row: Vec<Option<String>>| {
        row.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>().join("|") + "\n"
    };
    decode_rows(rows).into_iter().map(line).collect()
}

fn differences(script: &str) -> String {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = 4;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    let client = Recorder::default();
    world.add_client(Box::new(client.clone()));
    script_format::differences(script, &mut |sql, input| {
        client.input.replace(input);
        client.remote.ask(&mut world, sql);
        client.replies.take()
    })
}

#[test]
fn a_cluster_with_shards_gives_the_answers_of_the_scripts() {
    let folder = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../core/tests/slt")).unwrap();
    let mut failures = String::new();
    for path in folder.map(|entry| entry.unwrap().path()) {
        let found = differences(&fs::read_to_string(&path).unwrap());
        if !found.is_empty() {
            failures.push_str(&format!("==== {}\n{found}", path.display()));
        }
    }
    assert!(failures.is_empty(), "{failures}");
}
