//! Copies the files that the standard input names to a folder, and adds probes to the replicated part of the core.
//!
//! `git ls-files | shardforge-instrument FOLDER`
//!
//! Line n of `FOLDER/probes.tsv` describes probe n - 1: its kind, file, function, lines and source text. Files with the right
//! content are not written again, so cargo compiles only what has changed.

mod rewrite;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The folders with probes.
const REPLICATED: [&str; 7] = [
    "core/kv/src/mvcc/",
    "core/kv/src/raft/",
    "core/kv/src/replica/",
    "core/kv/src/shard/",
    "core/kv/src/storage/",
    "core/kv/src/txn/",
    "core/src/node/",
];
/// Files and folders in them that a server does not run.
const ONLY_FOR_TESTS: [&str; 8] = [
    "/tests",
    "/testing.rs",
    "/fuzz.rs",
    "/property.rs",
    "/memory/",
    "/inspect",
    "/consistency.rs",
    "/comparison.rs",
];
/// A file takes a multiple of so many numbers. So most changes of one file leave the copies of the others as they are.
const FILE_NUMBERS: usize = 128;

fn update(path: &Path, content: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, content)
}

fn main() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(std::env::args().nth(1).ok_or("name the folder for the copy")?);
    let (mut table, mut count) = (String::new(), 0);
    for name in io::stdin().lines() {
        let name = name?;
        if !Path::new(&name).is_file() {
            continue;
        }
        let mut content = fs::read(&name)?;
        if name.ends_with(".rs")
            && REPLICATED.iter().any(|own| name.starts_with(own))
            && !ONLY_FOR_TESTS.iter().any(|own| name.contains(own))
        {
            let (text, probes) = rewrite::instrument(str::from_utf8(&content)?, count)
                .map_err(|error| format!("{name}: {error}"))?;
            let numbers = probes.len().next_multiple_of(FILE_NUMBERS);
            count += numbers;
            table.extend(probes.iter().map(|probe| probe.row(&name)));
            table += &"lines\t\t\t\t\n".repeat(numbers - probes.len());
            content = text.into_bytes();
        }
        update(&folder.join(name), &content)?;
    }
    // The last 1,000 numbers belong to the planted bugs.
    u16::try_from(count + 1_000).map_err(|_| "the numbers of the probes need more than 16 bits")?;
    Ok(update(&folder.join("probes.tsv"), table.as_bytes())?)
}
