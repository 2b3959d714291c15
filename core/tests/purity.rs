//! Checks the dependencies of the core with `cargo tree`.
//!
//! The tests in `house.rs` check our own sources, these the crates behind them. Only `cargo tree` resolves
//! features for a single package. `cargo metadata` returns the union over the workspace, so that io-real's
//! dependency on tokio would hide a mistake in the core.
//!
//! # Invariants
//!
//! * The core does not depend on a runtime, transport, storage engine or threading crate.
//! * Crates that can read a clock or the system's random numbers are reachable only through openraft, which
//!   uses its runtime for both, and that is our stepped one. The core does not use them directly.
//! * Every licence is on the list, which is the same as in `deny.toml`.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::process::Command;

/// Crates that use threads, sockets, files, an async runtime or C++.
const BANNED: &[&str] = &[
    "async-io",
    "async-std",
    "axum",
    "crossbeam-channel",
    "futures-executor",
    "h2",
    "hyper",
    "madsim",
    "mio",
    "native-tls",
    "openssl",
    "polling",
    "rayon",
    "ring",
    "rocksdb",
    "rustix",
    "rustls",
    "signal-hook-registry",
    "smol",
    "socket2",
    "tempfile",
    "tokio",
    "tonic",
    "turmoil",
];

/// Impure crates that are tolerated, each with the only crates that may depend on it.
///
/// openraft formats wall times in its metrics (chrono) and uses rand's generator as a bound of its runtime
/// trait. The clock and the generator that it calls are those of our stepped runtime. stacker allocates stack
/// memory for deep expressions, which does not change the result.
const TOLERATED: &[(&str, &[&str])] = &[
    ("chrono", &["chrono-tz", "display-more", "openraft", "openraft-macros"]),
    ("getrandom", &["rand"]),
    ("iana-time-zone", &["chrono"]),
    ("libc", &["getrandom", "iana-time-zone", "shardforge-features", "stacker"]),
    ("rand", &["openraft", "openraft-rt"]),
    ("stacker", &["recursive", "shardforge-base", "shardforge-value"]),
];

/// Permissive licences that require only a notice. The same list as in `deny.toml`.
const LICENCES: &[&str] = &[
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

/// Crates with another licence that was checked individually. The same list as in `deny.toml`.
const LICENCE_EXCEPTIONS: &[(&str, &str)] = &[("libfuzzer-sys", "NCSA")];

#[test]
fn the_core_links_nothing_impure() {
    let tree = tree(&["-p", "shardforge-core", "-e", "normal", "--no-dedupe"]);
    let parents = parents_by_crate(&tree);
    assert!(parents.contains_key("openraft"), "the tree was not read: {parents:?}");

    for banned in BANNED {
        let by = parents.get(*banned);
        assert!(by.is_none(), "the core must not reach {banned}, but {by:?} asks for it");
    }
    for (tolerated, allowed) in TOLERATED {
        for by in parents.get(*tolerated).into_iter().flatten() {
            assert!(
                allowed.contains(&by.as_str()),
                "{tolerated} is tolerated below {allowed:?} only, but {by} asks for it"
            );
        }
    }
}

#[test]
fn each_selection_of_packages_has_the_same_core() {
    let libraries = |selection: &[&str]| {
        BTreeSet::from_iter(tree(selection).into_iter().map(|line| line.build))
    };
    let needed = libraries(&["-p", "shardforge-core", "-e", "no-dev"]);
    assert!(needed.iter().any(|build| build.starts_with("openraft ")), "{needed:?}");
    let selections: [&[&str]; 4] =
        [&["--workspace"], &["-p", "shardforge-cli"], &["-p", "sim-tests"], &["-p", "core-tests"]];
    for selection in selections {
        let selected = libraries(selection);
        let changed = Vec::from_iter(needed.difference(&selected));
        assert!(
            changed.is_empty(),
            "core/features lacks features that {selection:?} adds to {changed:#?}"
        );
    }
}

#[test]
fn the_server_links_no_test_and_no_simulated_clock() {
    let lines = tree(&["-p", "shardforge-cli", "-e", "normal"]);
    assert!(lines.iter().any(|line| line.name == "tokio"), "the tree was not read");
    for Line { name, build, .. } in lines {
        let is_for_tests = ["madsim", "turmoil", "sim-tests"].contains(&name.as_str());
        assert!(!is_for_tests && !build.contains("test-util"), "{build}");
    }
}

#[test]
fn every_licence_is_on_the_list() {
    let tree = tree(&["--workspace", "-e", "normal,build,dev"]);
    let mut crates = BTreeSet::new();
    for line in &tree {
        crates.insert((line.name.as_str(), line.licence.as_str()));
    }
    assert!(100 < crates.len(), "the tree was not read: {} crates", crates.len());

    for (name, licence) in crates {
        let excepted = LICENCE_EXCEPTIONS.iter().any(|exception| {
            exception.0 == name && is_allowed(&licence.replace(exception.1, "MIT"))
        });
        assert!(excepted || is_allowed(licence), "{name}: licence {licence:?} is not on the list");
    }
}

#[test]
fn the_licence_list_is_that_of_cargo_deny() {
    let deny = include_str!("../../deny.toml");
    let list = deny.split("\nallow = [\n").nth(1).and_then(|rest| rest.split("\n]").next());
    let list: Vec<&str> = list
        .expect("deny.toml has no list of licences")
        .lines()
        .map(|line| line.trim().trim_end_matches(',').trim_matches('"'))
        .collect();
    assert_eq!(list, LICENCES);
    for (name, licence) in LICENCE_EXCEPTIONS {
        let exception = format!("{{ allow = [\"{licence}\"], crate = \"{name}\" }}");
        assert!(deny.contains(&exception), "deny.toml lacks {exception}");
    }
}

#[test]
fn licence_expressions_are_understood() {
    for good in ["MIT", "MIT/Apache-2.0", "GPL-3.0 OR MIT", "(MIT OR GPL-3.0) AND Unicode-3.0"] {
        assert!(is_allowed(good), "{good}");
    }
    for bad in ["", "GPL-3.0", "MIT AND GPL-3.0", "(MIT OR ISC) AND GPL-3.0", "MPL-2.0"] {
        assert!(!is_allowed(bad), "{bad}");
    }
}

/// A line of `cargo tree`.
struct Line {
    depth: usize,
    name: String,
    licence: String,
    /// The name, the version and the features.
    build: String,
}

fn tree(arguments: &[&str]) -> Vec<Line> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix", "depth", "--format", "|{p}|{l}|{f}|"])
        .args(arguments)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo tree failed: {errors}");
    let text = String::from_utf8(output.stdout).expect("cargo prints UTF-8");
    text.lines().filter_map(parse_line).collect()
}

/// Parses `2|serde v1.0.229|MIT OR Apache-2.0|std|`. Returns `None` for headings such as `[build-dependencies]`.
fn parse_line(line: &str) -> Option<Line> {
    let mut fields = line.split('|');
    let depth = fields.next()?.parse().ok()?;
    let package = fields.next()?;
    let name = package.split(' ').next()?.to_owned();
    let licence = fields.next()?.to_owned();
    let build = format!("{package} {}", fields.next()?);
    Some(Line { depth, name, licence, build })
}

/// Returns the crates that depend on each crate.
fn parents_by_crate(tree: &[Line]) -> BTreeMap<String, BTreeSet<String>> {
    let mut parents: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut path: Vec<&str> = Vec::new();
    for line in tree {
        path.truncate(line.depth);
        if let Some(parent) = path.last() {
            parents.entry(line.name.clone()).or_default().insert((*parent).to_owned());
        }
        path.push(&line.name);
    }
    parents
}

/// Returns whether one alternative of an SPDX expression needs only listed licences.
///
/// Supports the expressions of crates.io: `AND` over groups of `OR`, with at most one level of brackets.
fn is_allowed(expression: &str) -> bool {
    expression.split(" AND ").all(|group| {
        let group = group.trim().trim_matches(['(', ')']).replace('/', " OR ");
        group.split(" OR ").any(|licence| LICENCES.contains(&licence.trim()))
    })
}
