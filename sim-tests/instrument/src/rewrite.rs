//! Inserts calls of `core/base/src/probe.rs` into one source file. All lines keep their numbers.

use std::collections::BTreeMap;

use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Expr, Stmt};

/// A place in the code, or a mutant of it.
pub(crate) struct Probe {
    /// `lines`, or the change of a mutant: `true`, `false` or `drop`.
    kind: &'static str,
    function: String,
    /// The lines that are covered when the probe is reached. For a mutant its first line.
    lines: Vec<usize>,
    text: String,
}

impl Probe {
    pub(crate) fn row(&self, file: &str) -> String {
        let Self { kind, function, lines, text } = self;
        let lines = Vec::from_iter(lines.iter().map(usize::to_string)).join(",");
        format!("{kind}\t{file}\t{function}\t{lines}\t{text}\n")
    }
}

#[derive(Default)]
struct Rewriter<'s> {
    source: &'s str,
    first: usize,
    function: String,
    probes: Vec<Probe>,
    /// The position in `probes` of the innermost probe of each line.
    owners: BTreeMap<usize, usize>,
    /// Byte offsets, and the text to insert there.
    insertions: Vec<(usize, String)>,
}

/// Returns the instrumented text and its probes, whose numbers begin at `first`.
pub(crate) fn instrument(source: &str, first: usize) -> syn::Result<(String, Vec<Probe>)> {
    let mut rewriter = Rewriter { source, first, ..Rewriter::default() };
    rewriter.visit_file(&syn::parse_file(source)?);
    let Rewriter { mut probes, owners, insertions, .. } = rewriter;
    for (number, line) in (1..).zip(source.lines().map(str::trim)) {
        let is_code =
            !line.starts_with("//") && line.replace("else", "").contains(char::is_alphanumeric);
        if let Some(owner) = owners.get(&number).filter(|_| is_code) {
            probes[*owner].lines.push(number);
        }
    }
    Ok((crate::insert(source, insertions), probes))
}

/// Whether an item exists only in some builds, as tests and checks do.
pub(crate) fn is_conditional(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident("cfg"))
}

/// Whether the program still compiles if this statement becomes conditional.
fn can_drop(statement: &Expr) -> bool {
    match statement {
        // `drop` ends a borrow, and an assignment to a variable may initialise it.
        Expr::Call(call) => !matches!(&*call.func, Expr::Path(name) if name.path.is_ident("drop")),
        Expr::Assign(assign) => {
            matches!(*assign.left, Expr::Field(_) | Expr::Unary(_) | Expr::Index(_))
        }
        Expr::MethodCall(_) | Expr::Await(_) | Expr::Try(_) | Expr::Binary(_) => true,
        _ => false,
    }
}

impl Rewriter<'_> {
    fn add(&mut self, kind: &'static str, lines: Vec<usize>, text: String) -> usize {
        self.probes.push(Probe { kind, function: self.function.clone(), lines, text });
        self.first + self.probes.len() - 1
    }

    fn mutant(&mut self, kind: &'static str, span: Span) -> usize {
        let words = Vec::from_iter(self.source[span.byte_range()].split_whitespace());
        let text: String = words.join(" ").chars().take(80).collect();
        self.add(kind, vec![span.start().line], text.trim_end().to_owned())
    }

    /// Returns the call of a new probe for the lines of `span`. A line that begins with other code stays with that code.
    fn cover(&mut self, span: Span) -> String {
        let before = self.source[..span.byte_range().start].trim_end_matches(' ');
        let first = span.start().line + usize::from(!before.ends_with('\n'));
        self.owners.extend((first..=span.end().line).map(|line| (line, self.probes.len())));
        format!("crate::probe::reach({}); ", self.add("lines", Vec::new(), String::new()))
    }

    fn wrap(&mut self, span: Span, open: String, close: &str, inside: impl FnOnce(&mut Self)) {
        self.insertions.push((span.byte_range().start, open));
        inside(self);
        self.insertions.push((span.byte_range().end, close.to_owned()));
    }

    /// Gives each operand of a Boolean expression two mutants.
    fn condition(&mut self, expr: &Expr) {
        match expr {
            Expr::Binary(both) if matches!(both.op, BinOp::And(_) | BinOp::Or(_)) => {
                self.condition(&both.left);
                self.condition(&both.right);
            }
            Expr::Paren(inner) => self.condition(&inner.expr),
            Expr::Let(_) => self.visit_expr(expr),
            _ => {
                let open =
                    format!("crate::probe::condition({}, ", self.mutant("true", expr.span()));
                self.mutant("false", expr.span());
                self.wrap(expr.span(), open, ")", |visitor| visit::visit_expr(visitor, expr));
            }
        }
    }

    fn function(&mut self, attributes: &[Attribute], head: &syn::Signature, body: &syn::Block) {
        if head.constness.is_none() && !is_conditional(attributes) {
            let outer = std::mem::replace(&mut self.function, head.ident.to_string());
            self.visit_block(body);
            self.function = outer;
        }
    }
}

impl Visit<'_> for Rewriter<'_> {
    fn visit_item(&mut self, item: &syn::Item) {
        match item {
            syn::Item::Fn(function) => {
                self.function(&function.attrs, &function.sig, &function.block)
            }
            syn::Item::Impl(impl_block) if !is_conditional(&impl_block.attrs) => {
                self.visit_item_impl(impl_block)
            }
            syn::Item::Mod(module) if !is_conditional(&module.attrs) => self.visit_item_mod(module),
            _ => {}
        }
    }

    fn visit_impl_item(&mut self, item: &syn::ImplItem) {
        if let syn::ImplItem::Fn(method) = item {
            self.function(&method.attrs, &method.sig, &method.block);
        }
    }

    fn visit_stmt(&mut self, statement: &Stmt) {
        let span = statement.span();
        let text = &self.source[span.byte_range()];
        if text.starts_with("#[cfg") || text.starts_with("if cfg!") {
            return;
        }
        let call = self.cover(span);
        match statement {
            Stmt::Expr(expr, Some(_)) if can_drop(expr) => {
                let open =
                    format!("{call}if crate::probe::keeps({}) {{ ", self.mutant("drop", span));
                self.wrap(span, open, " }", |visitor| visitor.visit_expr(expr));
            }
            _ => self.wrap(span, call, "", |visitor| visit::visit_stmt(visitor, statement)),
        }
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        let open = format!("{{ {}", self.cover(arm.span()));
        if let syn::Pat::Guard(guarded) = &arm.pat {
            self.condition(&guarded.guard);
        }
        self.wrap(arm.body.span(), open, " }", |visitor| visitor.visit_expr(&arm.body));
    }

    fn visit_expr(&mut self, expr: &Expr) {
        use BinOp::{And, Eq, Ge, Gt, Le, Lt, Ne, Or};
        match expr {
            Expr::Binary(syn::ExprBinary {
                op: And(_) | Or(_) | Eq(_) | Ne(_) | Lt(_) | Le(_) | Gt(_) | Ge(_),
                ..
            }) => self.condition(expr),
            Expr::If(if_expr) => {
                self.condition(&if_expr.cond);
                self.visit_block(&if_expr.then_branch);
                if_expr.else_branch.iter().for_each(|(_, other)| self.visit_expr(other));
            }
            Expr::While(while_expr) => {
                self.condition(&while_expr.cond);
                self.visit_block(&while_expr.body);
            }
            Expr::Const(_) => {}
            _ => visit::visit_expr(self, expr),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operand_and_each_effect_has_mutants() {
        let source = "fn f() {\n if let A = a && b < c {\n // Why.\n v.clear();\n drop(g);\n }\n}";
        let (text, probes) = instrument(source, 10).unwrap();
        assert_eq!(
            text.replace("crate::probe::", ""),
            "fn f() {\n reach(10); if let A = a && condition(11, b < c) {\n // Why.\n \
             reach(13); if keeps(14) { v.clear(); }\n reach(15); drop(g);\n }\n}"
        );
        let rows =
            Vec::from_iter(probes.iter().map(|probe| format!("{} {:?}", probe.kind, probe.lines)));
        assert_eq!(
            rows,
            ["lines [2]", "true [2]", "false [2]", "lines [4]", "drop [4]", "lines [5]"]
        );
    }

    #[test]
    fn tests_constants_and_macros_have_no_mutants() {
        let source = "#[cfg(test)] mod t { fn f() { a(); } } const fn g() -> bool { 1 < 2 }
            fn h() -> bool { assert!(a < b); a <= b }";
        let (_, probes) = instrument(source, 0).unwrap();
        assert_eq!(
            Vec::from_iter(probes.iter().map(|probe| &*probe.text)),
            ["", "", "a <= b", "a <= b"]
        );
    }
}
