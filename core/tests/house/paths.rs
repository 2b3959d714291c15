//! Paths and types in the documentation exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::{CRATES, core_files, rust_files, workspace};

/// Folders that paths may be relative to, beside the sources of the core's crates.
const ROOTS: &[&str] = &["", "core", "docs"];

/// Folders outside of the core with the types that the documentation may name.
const SOURCES: &[&str] = &["io-real/src", "io-sim/src", "proto/src", "io-sim/harness/src"];

/// The texts between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Parts of Rust paths between backquotes, such as `Input` and `LogPersisted` in `Input::LogPersisted`.
fn names(text: &str) -> Vec<&str> {
    let is_rust = |part: &&str| {
        part.starts_with(|c: char| c.is_ascii_uppercase())
            && part.contains(|c: char| c.is_ascii_lowercase())
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "_:".contains(c))
    };
    let found = quoted(text).filter(is_rust).flat_map(|path| path.split("::"));
    found.filter(|name| !name.is_empty()).collect()
}

/// Words between backquotes that name a file or folder of the repository.
fn paths(text: &str) -> Vec<&str> {
    let is_path = |part: &&str| {
        let plain = |c: char| c.is_alphanumeric() || "/._-".contains(c);
        part.contains('/')
            && part.chars().all(plain)
            && !part.starts_with(['/', '.'])
            && (part.ends_with('/')
                || part.rsplit('/').next().is_some_and(|name| name.contains('.')))
    };
    quoted(text).filter(is_path).collect()
}

fn exists(workspace: &Path, path: &str) -> bool {
    ROOTS
        .iter()
        .chain(CRATES.iter().map(|(folder, _)| folder))
        .any(|root| workspace.join(root).join(path).exists())
}

/// Whether a path begins with a folder of the repository. Others are below a data directory.
fn is_ours(workspace: &Path, path: &str) -> bool {
    path.split('/').next().is_some_and(|first| exists(workspace, first))
}

/// Decision records are left out: they describe the code of their day.
#[test]
fn documented_paths_exist() {
    let workspace = workspace();
    let mut pages = vec![workspace.join("README.md")];
    for folder in ["docs", "docs/internals", "docs/operations", "docs/reference", "docs/tour"] {
        let Ok(entries) = fs::read_dir(workspace.join(folder)) else { continue };
        let entries = entries.map(|entry| entry.expect("the entry is readable").path());
        pages.extend(entries.filter(|path| path.extension().is_some_and(|ext| ext == "md")));
    }
    pages.sort();
    let mut missing = Vec::new();
    for page in pages {
        let text = fs::read_to_string(&page).expect("the page is readable");
        let lost = paths(&text)
            .into_iter()
            .filter(|path| is_ours(&workspace, path) && !exists(&workspace, path));
        missing.extend(lost.map(|path| format!("{}: {path}", page.display())));
    }
    assert!(missing.is_empty(), "the documentation names files that do not exist:\n{missing:#?}");
}

/// Checks the pages for new contributors, which name the types that pass between the modules.
#[test]
fn documented_types_exist() {
    let workspace = workspace();
    let mut files = core_files();
    SOURCES.iter().for_each(|folder| rust_files(&workspace.join(folder), &mut files));
    let mut words = BTreeSet::new();
    for path in files {
        let text = fs::read_to_string(path).expect("the source is readable");
        let is_part = |c: char| c.is_alphanumeric() || c == '_';
        words.extend(text.split(|c| !is_part(c)).map(str::to_owned));
    }
    let tour = ["write", "read", "concurrency"].map(|page| format!("tour/{page}.md"));
    for page in
        tour.into_iter().chain(["howto.md".to_owned(), "internals/architecture.md".to_owned()])
    {
        let text = fs::read_to_string(workspace.join("docs").join(&page)).expect("the page exists");
        let missing: Vec<_> =
            names(&text).into_iter().filter(|name| !words.contains(*name)).collect();
        assert!(missing.is_empty(), "docs/{page} names types that do not exist: {missing:?}");
    }
}

#[test]
fn types_are_found() {
    let text = "`Input::LogPersisted` and `Datum`s, not `BEGIN`, `table.rs`, `x` or `A b`.";
    assert_eq!(names(text), ["Input", "LogPersisted", "Datum"]);
}

#[test]
fn paths_are_found() {
    let text = "See `core/src/lib.rs` and `docs/`, not `a / b`, `/etc/passwd`, `n/a` or `x.rs`.";
    assert_eq!(paths(text), ["core/src/lib.rs", "docs/"]);
    assert!(exists(&workspace(), "core/src/lib.rs") && !exists(&workspace(), "core/src/none.rs"));
}
