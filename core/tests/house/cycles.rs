//! Import cycles among the files of the executor and of schema changes stay small.
//!
//! Plans are trees, so the operators that create operators form a cycle with `build`. No other file has to be in it.
//! A change of a table and a DROP can each cause the other, so they form a cycle too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use syn::visit::Visit;

use super::{Inspector, module_of, rust_files, workspace};

/// Returns the largest set of modules of which each imports all others, directly or not. `files` has the path below the
/// crate and the text of each file.
fn largest_cycle<'a>(files: impl Iterator<Item = (&'a Path, String)>) -> Vec<String> {
    let mut imports = BTreeMap::new();
    for (path, text) in files {
        let mut inspector = Inspector { module: module_of(path), ..Inspector::default() };
        inspector.visit_file(&syn::parse_file(&text).expect("source parses"));
        imports.insert(inspector.module, inspector.targets);
    }
    let mut reached = BTreeMap::new();
    for start in imports.keys() {
        let mut found = BTreeSet::new();
        let mut open = vec![start];
        while let Some(module) = open.pop() {
            for target in &imports[module] {
                let file = imports.keys().rfind(|file| target.starts_with(file));
                open.extend(file.filter(|file| found.insert(*file)));
            }
        }
        reached.insert(start, found);
    }
    let cycles = reached.iter().map(|(start, found)| {
        found
            .iter()
            .filter(|module| reached[*module].contains(start))
            .map(|module| module.join("::"))
            .collect()
    });
    cycles.max_by_key(Vec::len).unwrap_or_default()
}

fn check_cycles(folder: &str, files_max: usize) {
    let root = workspace().join(folder);
    let mut files = Vec::new();
    rust_files(&root, &mut files);
    let cycle = largest_cycle(files.iter().map(|path| {
        (
            path.strip_prefix(&root).expect("below the root"),
            fs::read_to_string(path).expect("source is readable"),
        )
    }));
    println!("{cycle:?}");
    assert!((2..=files_max).contains(&cycle.len()), "a cycle of {} files", cycle.len());
}

#[test]
fn the_executor_has_no_large_import_cycle() {
    check_cycles("core/execute/src", 15);
}

#[test]
fn schema_changes_have_no_large_import_cycle() {
    check_cycles("core/ddl/src", 20);
}

#[test]
fn cycles_are_found() {
    let files = [
        ("e/mod.rs", "mod a;"),
        ("e/a.rs", "use super::{b::c::T, leaf};"),
        ("e/b.rs", "use super::a;"),
        ("e/b/c.rs", "fn f() { crate::e::d::g(); }"),
        ("e/d.rs", "use super::a::*;"),
        ("e/leaf.rs", ""),
    ];
    let files = files.into_iter().map(|(path, text)| (Path::new(path), text.to_owned()));
    assert_eq!(largest_cycle(files), ["e::a", "e::b::c", "e::d"]);
}
