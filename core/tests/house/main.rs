//! Rules of the source tree: module layers, lengths of files and functions, contents of a `mod.rs`, banned words,
//! names, import cycles, unused items, paths in the documentation.
//!
//! Each rule has examples that break it, at the end of its file.

mod cycles;
mod limits;
mod names;
mod paths;
mod untested;
mod unused;
mod variables;
mod words;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use syn::spanned::Spanned;
use syn::visit::{self, Visit};

const LINES_MAX: usize = 800;
const FUNCTION_LINES_MAX: usize = 100;
const LINE_CHARACTERS_MAX: usize = 200;

/// Modules and their layers.
type Layers = &'static [(&'static str, u8)];

/// The source folders of the core's crates. Cargo enforces the order of the crates. Within a crate that has layers, a
/// module uses only modules of lower layers, and every module is listed.
const CRATES: &[(&str, Layers)] = &[
    ("core/base/src", &[]),
    ("core/kv/src", KV_LAYERS),
    ("core/value/src", &[]),
    ("core/parser/src", &[]),
    ("core/planner/src", &[("catalog", 1), ("plan", 2), ("bind", 3), ("optimize", 4)]),
    ("core/sql/src", &[("protocol", 0), ("store", 1), ("context", 2)]),
    ("core/pg-catalog/src", &[]),
    ("core/execute/src", &[]),
    ("core/ddl/src", &[]),
    ("core/session/src", &[]),
    ("core/src", &[("api", 1), ("node", 2)]),
];

const KV_LAYERS: Layers = &[
    ("knob", 0),
    ("mark", 0),
    ("probe", 0),
    ("step", 1),
    ("storage", 1),
    ("raft", 2),
    ("mvcc", 2),
    ("shard", 2),
    ("recovery", 2),
    ("replica", 3),
    ("txn", 4),
];

fn layer(table: &[(&str, u8)], module: &str) -> Option<u8> {
    table.iter().find(|(name, _)| *name == module).map(|(_, layer)| *layer)
}

/// Violations of one file, each with its line.
#[derive(Default)]
struct Inspector {
    /// Module path of the file below the crate, such as `["raft", "group"]`.
    module: Vec<String>,
    layers: Layers,
    test_depth: usize,
    violations: Vec<String>,
    /// The paths below the crate that the file uses.
    targets: Vec<Vec<String>>,
}

impl Inspector {
    fn violation(&mut self, line: usize, what: String) {
        self.violations.push(format!("line {line}: {what}"));
    }

    /// Checks an import of `target`, a module path below the crate.
    fn check_target(&mut self, target: &[String], line: usize, published: bool) {
        self.targets.push(target.to_vec());
        let ours = self.module.first().cloned();
        let theirs = target.first().cloned();
        let (Some(ours), Some(theirs)) = (ours, theirs) else { return };
        if ours != theirs {
            if published && layer(self.layers, &theirs).is_some() {
                self.violation(line, format!("`pub use` of another module ({theirs})"));
            }
            self.check_layers(self.layers, &ours, &theirs, line);
        }
    }

    fn check_layers(&mut self, table: &[(&str, u8)], ours: &str, theirs: &str, line: usize) {
        if let (Some(our_layer), Some(their_layer)) = (layer(table, ours), layer(table, theirs))
            && our_layer <= their_layer
        {
            let kind = if our_layer == their_layer { "same-layer" } else { "upward" };
            self.violation(line, format!("{kind} import {ours} -> {theirs}"));
        }
    }

    /// The module path below the crate that a path leads to, if it is relative to this crate.
    fn target(&self, segments: &[String]) -> Option<Vec<String>> {
        let (base, rest) = match segments.first().map(String::as_str)? {
            "crate" => (&[] as &[String], &segments[1..]),
            "self" => (self.module.as_slice(), &segments[1..]),
            "super" => {
                let ups = segments.iter().take_while(|s| *s == "super").count();
                (&self.module[..self.module.len().checked_sub(ups)?], &segments[ups..])
            }
            _ => return None, // another crate, or a name in scope
        };
        Some([base, rest].concat())
    }

    fn check_tree(&mut self, tree: &syn::UseTree, path: &mut Vec<String>, published: bool) {
        match tree {
            syn::UseTree::Path(step) => {
                path.push(step.ident.to_string());
                self.check_tree(&step.tree, path, published);
                path.pop();
            }
            syn::UseTree::Group(group) => {
                for item in &group.items {
                    self.check_tree(item, path, published);
                }
            }
            syn::UseTree::Name(name) => self.check_leaf(path, &name.ident, published),
            syn::UseTree::Rename(name) => self.check_leaf(path, &name.ident, published),
            syn::UseTree::Glob(glob) => {
                if let Some(target) = self.target(path) {
                    self.check_target(&target, glob.span().start().line, published);
                }
            }
        }
    }

    fn check_leaf(&mut self, path: &[String], leaf: &proc_macro2::Ident, published: bool) {
        let mut full = path.to_vec();
        full.push(leaf.to_string());
        if let Some(target) = self.target(&full) {
            self.check_target(&target, leaf.span().start().line, published);
        }
    }

    fn check_length(&mut self, name: &str, block: &syn::Block) {
        let start = block.span().start().line;
        let end = block.span().end().line;
        let lines = end + 1 - start;
        if FUNCTION_LINES_MAX < lines && self.test_depth == 0 {
            self.violation(start, format!("function {name} has {lines} lines"));
        }
    }

    /// Checks paths inside of macro calls, which are tokens only: `crate :: module`.
    fn check_tokens(&mut self, tokens: proc_macro2::TokenStream) {
        let mut before: Vec<String> = Vec::new();
        for tree in tokens {
            match tree {
                proc_macro2::TokenTree::Group(group) => {
                    self.check_tokens(group.stream());
                    before.clear();
                }
                proc_macro2::TokenTree::Ident(ident) => {
                    let n = before.len();
                    let after_crate = 3 <= n && before[n - 3] == "crate";
                    if after_crate && before[n - 2] == ":" && before[n - 1] == ":" {
                        let target = [ident.to_string()];
                        self.check_target(&target, ident.span().start().line, false);
                    }
                    before.push(ident.to_string());
                }
                other => before.push(other.to_string()),
            }
        }
    }
}

fn is_test(attrs: &[syn::Attribute]) -> bool {
    attrs.iter().any(|attr| {
        attr.path().is_ident("cfg")
            && attr.meta.require_list().is_ok_and(|list| list.tokens.to_string() == "test")
    })
}

impl<'ast> Visit<'ast> for Inspector {
    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        let published = !matches!(item.vis, syn::Visibility::Inherited);
        self.check_tree(&item.tree, &mut Vec::new(), published);
    }
    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Vec<String> = path.segments.iter().map(|s| s.ident.to_string()).collect();
        if let Some(target) = self.target(&segments) {
            self.check_target(&target, path.span().start().line, false);
        }
        visit::visit_path(self, path);
    }
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        let test = is_test(&item.attrs);
        self.test_depth += usize::from(test);
        self.module.push(item.ident.to_string());
        visit::visit_item_mod(self, item);
        self.module.pop();
        self.test_depth -= usize::from(test);
    }
    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.check_length(&item.sig.ident.to_string(), &item.block);
        visit::visit_item_fn(self, item);
    }
    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.check_length(&item.sig.ident.to_string(), &item.block);
        visit::visit_impl_item_fn(self, item);
    }
    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        let name = call.path.segments.last().map(|s| s.ident.to_string()).unwrap_or_default();
        let line = call.span().start().line;
        if name == "functions" {
            self.visit_file(&call.parse_body().expect("the macro contains functions"));
        }
        if name == "include" {
            self.violation(line, "include! of Rust".to_owned());
        }
        if name == "todo" || name == "unimplemented" {
            self.violation(line, format!("{name}!"));
        }
        self.check_tokens(call.tokens.clone());
        visit::visit_macro(self, call);
    }
    fn visit_attribute(&mut self, attr: &'ast syn::Attribute) {
        if attr.path().is_ident("ignore") {
            self.violation(attr.span().start().line, "an ignored test".to_owned());
        }
    }
}

fn module_of(relative: &Path) -> Vec<String> {
    let mut parts: Vec<String> =
        relative.with_extension("").iter().map(|p| p.to_string_lossy().into_owned()).collect();
    if matches!(parts.last().map(String::as_str), Some("mod" | "lib")) {
        parts.pop();
    }
    parts
}

fn inspect(layers: Layers, relative: &Path, text: &str) -> Vec<String> {
    let module = module_of(relative);
    let file = match syn::parse_file(text) {
        Ok(file) => file,
        Err(error) => return vec![format!("does not parse: {error}")],
    };
    let mut inspector = Inspector { module: module.clone(), layers, ..Inspector::default() };
    if let Some(name) = module.first()
        && !layers.is_empty()
        && layer(layers, name).is_none()
    {
        inspector.violation(1, format!("module {name} has no layer"));
    }
    let tests_file = module.iter().any(|part| part == "tests" || part == "property");
    inspector.test_depth = usize::from(tests_file);
    inspector.visit_file(&file);
    if !text.starts_with("//!") {
        inspector.violation(1, "does not open with a `//!` doc".to_owned());
    }
    let lines = text.lines().count();
    if LINES_MAX < lines {
        inspector.violation(lines, format!("file has {lines} lines"));
    }
    if relative.file_name().is_some_and(|name| name == "mod.rs") {
        for item in &file.items {
            let fine = matches!(item, syn::Item::Use(_))
                || matches!(item, syn::Item::Mod(m) if m.content.is_none());
            if !fine {
                inspector
                    .violation(item.span().start().line, "a mod.rs holds more than docs".into());
            }
        }
    }
    inspector.violations
}

/// The root of the repository. Cargo names the package's folder to the tests that it runs.
fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("core/tests").to_owned()
}

fn rust_files(folder: &Path, found: &mut Vec<PathBuf>) {
    let mut entries: Vec<PathBuf> = fs::read_dir(folder)
        .expect("source folder is readable")
        .map(|entry| entry.expect("entry is readable").path())
        .collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Returns the source files of all crates of the core.
fn core_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    CRATES.iter().for_each(|(folder, _)| rust_files(&workspace().join(folder), &mut files));
    files
}

#[test]
fn every_crate_of_the_core_is_checked() {
    let mut files = Vec::new();
    rust_files(&workspace().join("core"), &mut files);
    files.retain(|path| path.ends_with("src/lib.rs"));
    assert_eq!(files.len(), CRATES.len());
    for path in files {
        let text = fs::read_to_string(&path).expect("source is readable");
        assert!(text.lines().any(|line| line == "#![forbid(unsafe_code)]"), "{path:?}");
    }
}

#[test]
fn the_core_keeps_the_rules() {
    let mut violations = BTreeMap::new();
    for (folder, layers) in CRATES {
        let root = workspace().join(folder);
        let mut files = Vec::new();
        rust_files(&root, &mut files);
        assert!(20 < files.len(), "the sources of {folder} were not found");
        for path in files {
            let text = fs::read_to_string(&path).expect("source is readable");
            let found = inspect(layers, path.strip_prefix(&root).expect("below the root"), &text);
            if !found.is_empty() {
                violations.insert(path, found);
            }
        }
    }
    assert!(violations.is_empty(), "house rules broken:\n{violations:#?}");
}

/// Other crates: lengths and documentation only.
#[test]
fn the_other_crates_keep_their_files_short() {
    let workspace = workspace();
    let mut violations = Vec::new();
    for folder in [
        "proto/src",
        "io-real/src",
        "io-real/cli/src",
        "io-real/client/src",
        "io-real/launcher",
        "io-sim/src",
        "io-sim/madsim/src",
        "io-sim/harness/src",
        "sim-tests/instrument",
    ] {
        let mut files = Vec::new();
        rust_files(&workspace.join(folder), &mut files);
        for path in files {
            let text = fs::read_to_string(&path).expect("source is readable");
            let lines = text.lines().count();
            if LINES_MAX < lines {
                violations.push(format!("{}: {lines} lines", path.display()));
            }
            if !text.starts_with("//!") {
                violations.push(format!("{}: no `//!` doc", path.display()));
            }
        }
    }
    assert!(violations.is_empty(), "house rules broken:\n{violations:#?}");
}

/// Returns what is wrong with the name of a file, or with the length of one of its lines.
fn unclear(path: &Path, text: &str) -> Option<String> {
    let mut words = path.file_stem()?.to_str()?.split('_');
    if let Some(word) = words.find(|word| ["more", "extra", "other"].contains(word)) {
        return Some(format!("{}: `{word}` names no subject", path.display()));
    }
    let at = text.lines().position(|line| LINE_CHARACTERS_MAX < line.chars().count())?;
    Some(format!("{}: line {} is too long", path.display(), at + 1))
}

#[test]
fn files_name_their_subject_and_have_short_lines() {
    let mut files = Vec::new();
    for folder in ["core", "proto", "io-real", "io-sim", "sim-tests", "benches"] {
        rust_files(&workspace().join(folder), &mut files);
    }
    let check = |path: &PathBuf| unclear(path, &fs::read_to_string(path).expect("it is readable"));
    assert_eq!(files.iter().filter_map(check).collect::<Vec<_>>(), [""; 0]);
    assert!(unclear(Path::new("json_more.rs"), "").is_some());
    assert!(unclear(Path::new("extract.rs"), &"x".repeat(201)).is_some());
    assert_eq!(unclear(Path::new("extract.rs"), &"x".repeat(200)), None);
}

mod bad_examples {
    use super::*;

    fn violations(file: &str, body: &str) -> Vec<String> {
        inspect(KV_LAYERS, Path::new(file), &format!("//! Doc.\n{body}"))
    }

    fn assert_violation(file: &str, body: &str, part: &str) {
        let found = violations(file, body);
        assert!(found.iter().any(|b| b.contains(part)), "{part:?} not among {found:?}");
    }

    #[test]
    fn imports_against_the_layers() {
        assert_violation("raft/group.rs", "use crate::replica::Replica;", "upward import");
        assert_violation("raft/group.rs", "use crate::{step::a, mvcc::b};", "same-layer import");
        assert_violation("step/task.rs", "fn f() { crate::txn::now(); }", "upward import");
        assert_violation("step/task.rs", "use super::super::raft::ports;", "upward import");
        assert_violation("mvcc/gc.rs", "fn f(x: super::super::txn::T) {}", "upward import");
        assert_violation("mvcc/gc.rs", "fn f() { assert!(crate::txn::ok()); }", "upward import");
        assert_violation("shard/a.rs", "mod b { use super::super::super::txn; }", "upward import");
        assert_violation("replica/a.rs", "use crate::txn::*;", "upward import replica -> txn");
    }

    #[test]
    fn re_exports_and_code_in_a_mod_file() {
        assert_violation("txn/mod.rs", "pub use crate::replica::Replica;", "`pub use`");
        assert_violation("txn/a.rs", "include!(\"b.rs\");", "include!");
        assert_violation("txn/mod.rs", "fn f() {}", "more than docs");
        assert_violation("cellar/a.rs", "", "no layer");
    }

    #[test]
    fn lengths_and_unfinished_code() {
        let long = format!("fn f() {{\n{}}}", "    g();\n".repeat(100));
        assert_violation("txn/a.rs", &long, "function f has 102 lines");
        assert_violation("txn/a.rs", &format!("functions!({long});"), "function f has 102 lines");
        assert_violation("txn/a.rs", &"\n".repeat(800), "file has 801 lines");
        assert_violation("txn/a.rs", "fn f() { todo!() }", "todo!");
        assert_violation("txn/a.rs", "#[test] #[ignore] fn f() {}", "ignored");
        assert!(
            inspect(KV_LAYERS, Path::new("txn/a.rs"), "fn f() {}")
                .iter()
                .any(|b| b.contains("`//!`"))
        );
    }

    #[test]
    fn good_examples_pass() {
        let none: Vec<String> = Vec::new();
        assert_eq!(violations("txn/a.rs", "use crate::replica::request::ShardRequest;"), none);
        assert_eq!(violations("replica/a.rs", "use super::super::mvcc::read;"), none);
        assert_eq!(violations("raft/mod.rs", "mod a;\npub use a::Group;"), none);
        assert_eq!(violations("raft/a.rs", "use super::group::G; use crate::step::Stepper;"), none);
    }
}
