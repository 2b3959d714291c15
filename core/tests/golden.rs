//! Golden tests: runs the scripts under `golden/<module>/` and compares the results. A script's name states
//! what it shows.
//!
//! A script consists of blocks with commands, `---`, and the results. Lines that begin with `#` are comments.
//! Each module has a runner that interprets its commands. `UPDATE=1` writes the actual results into the files;
//! check the difference. Plans have their own runner in `plan_golden.rs`. Transactions have theirs in
//! `core/kv/src/txn/tests/golden.rs`, because they need internals of the crate.

#![allow(unreachable_pub, reason = "the modules are this binary's own")]

#[path = "raft_group/disk.rs"]
#[allow(dead_code, reason = "the seeds of raft_group.rs use all of it")]
mod disk;
#[path = "raft_group/machine.rs"]
#[allow(dead_code, reason = "the seeds of raft_group.rs use all of it")]
mod machine;
#[path = "runner/mvcc.rs"]
mod mvcc;
#[path = "runner/raft.rs"]
mod raft;

use std::fs;
use std::path::Path;

/// Runs the commands of a block and returns their results.
pub trait Runner: Default {
    fn block(&mut self, commands: &[&str]) -> String;
}

/// Runs a script. Returns it with the actual results.
fn rerun<R: Runner>(script: &str) -> String {
    let mut runner = R::default();
    let mut blocks = Vec::new();
    for block in script.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
        let asked = block.split("\n---").next().unwrap_or_default().trim();
        let commands: Vec<&str> =
            asked.lines().map(str::trim).filter(|line| !line.starts_with('#')).collect();
        blocks.push(match commands.as_slice() {
            [] => asked.to_owned(),
            commands => format!("{asked}\n---\n{}", runner.block(commands).trim_end()),
        });
    }
    blocks.join("\n\n") + "\n"
}

fn check<R: Runner>(module: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(module);
    let mut files: Vec<_> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(1 < files.len(), "no golden files were found");
    let mut wrong = Vec::new();
    for file in files {
        let expected = fs::read_to_string(&file).unwrap();
        let actual = rerun::<R>(&expected);
        if actual != expected {
            if std::env::var_os("UPDATE").is_some() {
                fs::write(&file, &actual).unwrap();
            }
            wrong.push(format!("{}\n{actual}", file.display()));
        }
    }
    assert!(wrong.is_empty(), "these differ:\n{}", wrong.join("\n"));
}

#[test]
fn raft_scripts() {
    check::<raft::Group>("raft");
}

#[test]
fn mvcc_scripts() {
    check::<mvcc::Store>("mvcc");
}

/// A script of the transaction tests runs only if the list contains its name.
#[test]
fn every_script_of_transactions_is_in_the_list() {
    let runner = include_str!("../kv/src/txn/tests/golden.rs");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/txn");
    let mut count = 0;
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        assert!(runner.lines().any(|line| line.trim() == name), "{name} is not in the list");
        count += 1;
    }
    assert!(5 < count, "only {count} scripts were found");
}
