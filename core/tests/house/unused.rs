//! Public items of the core that no code uses.
//!
//! The compiler reports unused private items only. This check counts names: an item is unused if its name occurs
//! nowhere but in declarations. Unit tests do not count as users, integration tests, benchmarks and fuzz targets do.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::{CRATES, rust_files, workspace};

/// Words before the name of an item.
const DECLARING: &[&str] = &["fn", "struct", "enum", "trait", "type", "const", "static", "mod"];

/// Names that a file declares publicly, and how often each name occurs outside of declarations.
#[derive(Default)]
struct Names {
    declared: BTreeSet<String>,
    used: BTreeMap<String, usize>,
}

impl Names {
    fn add(&mut self, tokens: TokenStream) {
        let mut tokens = tokens.into_iter().peekable();
        let mut is_public = false;
        let mut declares = false;
        while let Some(token) = tokens.next() {
            match token {
                TokenTree::Punct(punct) if punct.as_char() == '#' => {
                    let Some(TokenTree::Group(attribute)) = tokens.peek() else { continue };
                    let text = attribute.stream().to_string().replace(' ', "");
                    // The signature of an SQL function uses types and options.
                    let is_test = text == "cfg(test)";
                    let is_signature = text.starts_with("sql(");
                    if attribute.delimiter() == Delimiter::Bracket && is_test {
                        skip_item(&mut tokens);
                    } else if attribute.delimiter() == Delimiter::Bracket && !is_signature {
                        tokens.next();
                    }
                }
                TokenTree::Ident(ident) => {
                    let name = ident.to_string();
                    if std::mem::take(&mut declares) && name != "fn" {
                        if std::mem::take(&mut is_public) {
                            self.declared.insert(name);
                        }
                    } else if name == "pub" {
                        is_public = true;
                        let scope = |token: &TokenTree| matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis);
                        if tokens.peek().is_some_and(scope) {
                            tokens.next();
                        }
                    } else if DECLARING.contains(&name.as_str()) {
                        declares = true;
                    } else if !matches!(name.as_str(), "async" | "unsafe") {
                        is_public = false;
                        *self.used.entry(name).or_default() += 1;
                    }
                }
                TokenTree::Group(group) => self.add(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => declares = false,
            }
        }
    }
}

/// Skips the attribute and the item behind it.
fn skip_item(tokens: &mut impl Iterator<Item = TokenTree>) {
    tokens.next();
    for token in tokens {
        match token {
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => return,
            TokenTree::Punct(punct) if punct.as_char() == ';' => return,
            _ => {} // other attributes, the item's name and its parameters
        }
    }
}

fn names_of(text: &str) -> Names {
    let mut names = Names::default();
    names.add(text.parse().expect("the source consists of tokens"));
    names
}

#[test]
fn public_items_are_used() {
    let workspace = workspace();
    let mut declared = BTreeMap::new();
    let mut used = BTreeMap::<String, usize>::new();
    for folder in ["core", "proto", "io-real", "io-sim", "sim-tests", "benches", "fuzz"] {
        let mut files = Vec::new();
        rust_files(&workspace.join(folder), &mut files);
        for path in files {
            let place = path.strip_prefix(&workspace).expect("below the root").to_owned();
            let is_core = CRATES.iter().any(|(folder, _)| place.starts_with(folder));
            let is_unit_test = is_core
                && place.iter().any(|part| {
                    part == "tests"
                        || part == "tests.rs"
                        || part == "testing.rs"
                        || part == "property"
                });
            if place.iter().any(|part| part == "target") || is_unit_test {
                continue;
            }
            let names = names_of(&fs::read_to_string(&path).expect("the source is readable"));
            for (name, count) in names.used {
                *used.entry(name).or_default() += count;
            }
            if is_core {
                declared.extend(names.declared.into_iter().map(|name| (name, place.clone())));
            }
        }
    }
    assert!(1_000 < declared.len(), "the sources were not found");
    declared.retain(|name, _| !used.contains_key(name));
    assert!(declared.is_empty(), "public items without a user:\n{declared:#?}");
}

#[test]
fn unused_items_are_found() {
    let names = names_of(
        "pub fn a() { b(); } pub(crate) const fn c() {} #[cfg(test)] mod tests { fn f() { c(); } } \
         pub struct D; fn e(d: D) {} pub const F: u8 = 1;",
    );
    let unused = names.declared.iter().filter(|name| !names.used.contains_key(*name));
    assert_eq!(unused.collect::<Vec<_>>(), ["F", "a", "c"]);
}
