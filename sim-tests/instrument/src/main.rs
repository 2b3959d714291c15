//! Copies the files that the standard input names to a folder, and adds probes or the planted bugs to the core.
//!
//! `git ls-files | shardforge-instrument probes|bugs FOLDER`
//!
//! Line n of `FOLDER/probes.tsv` describes probe n - 1: its kind, file, function, lines and source text. `FOLDER/bugs.tsv` lists
//! the bugs. Files with the right content are not written again, so cargo compiles only what has changed.

mod bugs;
mod plant;
mod rewrite;

use std::path::Path;
use std::process::ExitCode;
use std::{fs, io};

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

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

/// Removes the files of the last copy that are not among `names`, which are sorted. A stale module could break the build.
fn remove_stale(names: &[String], folder: &Path) -> io::Result<()> {
    let list = folder.join("files.txt");
    let earlier = fs::read_to_string(&list).unwrap_or_default();
    for name in earlier.lines() {
        let path = folder.join(name);
        if names.binary_search_by(|kept| kept.as_str().cmp(name)).is_err() && path.is_file() {
            fs::remove_file(path)?;
        }
    }
    update(&list, names.join("\n").as_bytes())
}

/// Returns `source` with texts inserted at byte offsets. Texts with the same offset keep their order.
fn insert(source: &str, mut insertions: Vec<(usize, String)>) -> String {
    insertions.sort_by_key(|(offset, _)| *offset);
    let mut text = String::new();
    let mut copied = 0;
    for (offset, insertion) in insertions {
        text.extend([&source[copied..offset], &insertion]);
        copied = offset;
    }
    text + &source[copied..]
}

fn copy_with_probes(names: &[String], folder: &Path) -> Fallible<()> {
    let mut table = String::new();
    let mut count = 0;
    for name in names {
        let mut content = fs::read(name)?;
        if name.ends_with(".rs")
            && REPLICATED.iter().any(|prefix| name.starts_with(prefix))
            && !ONLY_FOR_TESTS.iter().any(|part| name.contains(part))
        {
            let (text, probes) = rewrite::instrument(str::from_utf8(&content)?, count)
                .map_err(|error| format!("{name}: {error}"))?;
            let numbers = probes.len().next_multiple_of(FILE_NUMBERS);
            count += numbers;
            table.extend(probes.iter().map(|probe| probe.row(name)));
            table += &"lines\t\t\t\t\n".repeat(numbers - probes.len());
            content = text.into_bytes();
        }
        update(&folder.join(name), &content)?;
    }
    // The last numbers belong to the planted bugs.
    u16::try_from(count + usize::from(bugs::BUGS))
        .map_err(|_| "the numbers of the probes need more than 16 bits")?;
    Ok(update(&folder.join("probes.tsv"), table.as_bytes())?)
}

fn copy_with_bugs(names: &[String], folder: &Path) -> Fallible<()> {
    let root = Path::new(".");
    let subjects = bugs::read(root)?;
    let mut planted = plant::plant_all(root, &subjects)?;
    for name in names {
        let content = if name.ends_with(".rs") {
            let text = planted.remove(name).map_or_else(|| fs::read_to_string(name), Ok)?;
            // A flag of the compiler would also apply to all libraries.
            let text = text.replace("#[cfg(planted)]", "#[cfg(true)]");
            text.replace("#[cfg(not(planted))]", "#[cfg(false)]").into_bytes()
        } else if name == "Cargo.toml" {
            // A switch can have needless parentheses, and a wrong branch can skip code.
            let lints = "[workspace.lints.rust]";
            let allowed = format!("{lints}\nunused = \"allow\"");
            fs::read_to_string(name)?.replace(lints, &allowed).into_bytes()
        } else {
            fs::read(name)?
        };
        update(&folder.join(name), &content)?;
    }
    Ok(update(&folder.join("bugs.tsv"), bugs::table(&subjects).as_bytes())?)
}

fn copy() -> Fallible<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let mut names: Vec<String> = io::stdin().lines().collect::<Result<_, _>>()?;
    names.retain(|name| Path::new(name).is_file());
    names.sort();
    let (has_probes, folder) = match &arguments[..] {
        [kind, folder] if kind == "probes" => (true, Path::new(folder)),
        [kind, folder] if kind == "bugs" => (false, Path::new(folder)),
        _ => return Err("name `probes` or `bugs`, and the folder for the copy".into()),
    };
    remove_stale(&names, folder)?;
    if has_probes { copy_with_probes(&names, folder) } else { copy_with_bugs(&names, folder) }
}

fn main() -> ExitCode {
    let result = copy().inspect_err(|error| eprintln!("instrument: {error}"));
    ExitCode::from(u8::from(result.is_err()))
}
