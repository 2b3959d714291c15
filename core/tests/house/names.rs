//! Public type names of the core: each exists once.

use std::collections::BTreeMap;
use std::fs;

use syn::visit::{self, Visit};

use crate::{core_files, is_test, workspace};

/// Names that several types share. The list may only become shorter.
const SHARED: &[&str] = &[
    "Access",
    "Catalog",
    "Closed",
    "Cursor",
    "Expr",
    "LockWait",
    "Locked",
    "Lookup",
    "Membership",
    "Outcome",
    "Receiver",
    "Relation",
    "Row",
    "Scope",
    "Sender",
    "Versions",
];

/// Public types that a file declares outside of its tests.
#[derive(Default)]
struct Types(Vec<String>);

impl Types {
    fn add(&mut self, visibility: &syn::Visibility, name: &syn::Ident) {
        if !matches!(visibility, syn::Visibility::Inherited) {
            self.0.push(name.to_string());
        }
    }
}

impl<'ast> Visit<'ast> for Types {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_test(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }
    fn visit_item_struct(&mut self, item: &'ast syn::ItemStruct) {
        self.add(&item.vis, &item.ident);
    }
    fn visit_item_enum(&mut self, item: &'ast syn::ItemEnum) {
        self.add(&item.vis, &item.ident);
    }
    fn visit_item_trait(&mut self, item: &'ast syn::ItemTrait) {
        self.add(&item.vis, &item.ident);
    }
    fn visit_item_type(&mut self, item: &'ast syn::ItemType) {
        self.add(&item.vis, &item.ident);
    }
}

fn types_of(text: &str) -> Vec<String> {
    let mut types = Types::default();
    types.visit_file(&syn::parse_file(text).expect("the source parses"));
    types.0
}

#[test]
fn public_types_have_names_of_their_own() {
    let root = workspace();
    let mut places: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for path in core_files() {
        let text = fs::read_to_string(&path).expect("the source is readable");
        let place = path.strip_prefix(&root).expect("below the root").display().to_string();
        for name in types_of(&text) {
            places.entry(name).or_default().push(place.clone());
        }
    }
    places.retain(|_, places| 1 < places.len());
    let new: Vec<_> = places.iter().filter(|(name, _)| !SHARED.contains(&name.as_str())).collect();
    assert!(new.is_empty(), "public types share a name:\n{new:#?}");
    let gone: Vec<_> = SHARED.iter().filter(|name| !places.contains_key(**name)).collect();
    assert!(gone.is_empty(), "these names are not shared any more, remove them: {gone:?}");
}

#[test]
fn public_types_are_found() {
    let text = "pub struct A; struct B; pub(crate) trait C {} mod m { pub enum D {} } \
                #[cfg(test)] mod tests { pub struct E; } pub type F = u8;";
    assert_eq!(types_of(text), ["A", "C", "D", "F"]);
}
