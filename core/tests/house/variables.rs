//! Variables: each has the noun of its value, one `let` binds one thing, and each parameter has a name.

use std::fs;

use syn::parse::Parser;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use crate::{rust_files, workspace};

/// Names that fit any value.
const VAGUE: [&str; 2] = ["own", "it"];

/// The violations of one file, each with its line.
#[derive(Default)]
struct Violations(Vec<String>);

impl Violations {
    fn add(&mut self, place: &impl Spanned, what: &str) {
        self.0.push(format!("line {}: {what}", place.span().start().line));
    }

    /// Refuses each parameter of tuple type that a statement `let (…) = parameter;` of the body takes apart.
    fn check_unpacked(&mut self, signature: &syn::Signature, body: &syn::Block) {
        for statement in &body.stmts {
            if let syn::Stmt::Local(syn::Local {
                pat: syn::Pat::Tuple(_), init: Some(init), ..
            }) = statement
                && let syn::Expr::Path(value) = &*init.expr
                && signature.inputs.iter().any(|parameter| is_tuple_named(parameter, &value.path))
            {
                self.add(statement, "use a parameter for each value, or a struct");
            }
        }
    }
}

/// Whether a parameter has this name, and is a tuple or a reference to one.
fn is_tuple_named(parameter: &syn::FnArg, name: &syn::Path) -> bool {
    let syn::FnArg::Typed(typed) = parameter else { return false };
    let ty =
        if let syn::Type::Reference(reference) = &*typed.ty { &reference.elem } else { &typed.ty };
    matches!(**ty, syn::Type::Tuple(_))
        && matches!(&*typed.pat, syn::Pat::Ident(pattern) if name.is_ident(&pattern.ident))
}

impl<'ast> Visit<'ast> for Violations {
    fn visit_pat_ident(&mut self, pattern: &'ast syn::PatIdent) {
        if VAGUE.iter().any(|name| pattern.ident == name) {
            self.add(pattern, "a variable needs the noun of its value");
        }
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_local(&mut self, local: &'ast syn::Local) {
        let pattern = match &local.pat {
            syn::Pat::Type(typed) => &typed.pat,
            pattern => pattern,
        };
        // With `else`, the tuple is one test of several values.
        let value = local.init.as_ref().filter(|init| init.diverge.is_none());
        if let (syn::Pat::Tuple(_), Some(syn::Expr::Tuple(_))) =
            (pattern, value.map(|init| &*init.expr))
        {
            self.add(local, "one `let` binds one thing");
        }
        visit::visit_local(self, local);
    }

    fn visit_fn_arg(&mut self, parameter: &'ast syn::FnArg) {
        if matches!(parameter, syn::FnArg::Typed(typed) if matches!(*typed.pat, syn::Pat::Tuple(_)))
        {
            self.add(parameter, "use a parameter for each value, or a struct");
        }
        visit::visit_fn_arg(self, parameter);
    }

    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        self.check_unpacked(&function.sig, &function.block);
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        self.check_unpacked(&function.sig, &function.block);
        visit::visit_impl_item_fn(self, function);
    }

    /// Checks the macros whose arguments are expressions or items.
    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        let expressions = Punctuated::<syn::Expr, syn::Token![,]>::parse_terminated;
        if let Ok(arguments) = expressions.parse2(call.tokens.clone()) {
            arguments.iter().for_each(|argument| Visit::visit_expr(self, argument));
        } else if let Ok(items) = call.parse_body::<syn::File>() {
            Visit::visit_file(self, &items);
        }
    }
}

fn violations(source: &str) -> Vec<String> {
    let mut violations = Violations::default();
    violations.visit_file(&syn::parse_file(source).expect("the source is Rust"));
    violations.0
}

#[test]
fn variables_have_names_and_are_bound_one_by_one() {
    let mut paths = Vec::new();
    for folder in ["core", "proto", "io-real", "io-sim", "sim-tests", "benches", "fuzz"] {
        rust_files(&workspace().join(folder), &mut paths);
    }
    let mut found = Vec::new();
    for path in paths {
        let source = fs::read_to_string(&path).expect("the source is readable");
        found.extend(violations(&source).iter().map(|what| format!("{}: {what}", path.display())));
    }
    assert!(found.is_empty(), "house rules broken:\n{found:#?}");
}

#[test]
fn each_rule_has_an_example_that_breaks_it() {
    for (source, count) in [
        ("fn f() { rows.map(|own| own.key); }", 1),
        ("fn f() { assert!(rows.all(|it| it.is_live), \"dead\"); }", 1),
        ("functions! { fn f(own: u8) {} }", 1),
        ("fn f() { let (low, high): (u8, u8) = (1, 2); }", 1),
        ("fn f((low, high): (u8, u8)) {}", 1),
        ("fn f(bounds: (u8, u8)) { let (low, high) = bounds; }", 1),
        ("impl A { fn f(&self, bounds: &(u8, u8)) { let (low, high) = bounds; } }", 1),
        ("fn f(entry: (u8, u8)) { entries.push(entry); }", 0),
        ("fn f() { let (low, high) = bounds(); rows.map(|(key, _)| key); }", 0),
        ("fn f() { let (Some(low), Some(high)) = (first, last) else { return }; }", 0),
    ] {
        assert_eq!(violations(source).len(), count, "{source}");
    }
}
