//! Inserts the planted bugs into the sources. All lines keep their numbers.
//!
//! An edit turns an expression into `if is_planted(N) { wrong } else { expression }`. The expression stays in place, so the edits
//! of several bugs can be nested.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::Expr;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use crate::Fallible;
use crate::bugs::{Bug, Edit, Subject, file_of};

/// Returns the new text of each file with a bug, by its path below `root`. The error lists all edits that do not match exactly once.
pub(crate) fn plant_all(root: &Path, subjects: &[Subject]) -> Fallible<BTreeMap<String, String>> {
    let mut edits = BTreeMap::<_, Vec<_>>::new();
    for bug in subjects.iter().flat_map(|subject| &subject.bugs) {
        for edit in &bug.edits {
            let module = edit.function.rsplit_once("::").unwrap_or_default().0;
            edits.entry(file_of(module)).or_default().push((bug, edit));
        }
    }
    let mut additions = BTreeMap::<_, String>::new();
    for addition in subjects.iter().flat_map(|subject| &subject.additions) {
        *additions.entry(file_of(&addition.module)).or_default() += &addition.items;
        edits.entry(file_of(&addition.module)).or_default();
    }
    let mut files = BTreeMap::new();
    let mut errors = Vec::new();
    for (file, edits) in edits {
        let source = fs::read_to_string(root.join(&file)).map_err(Into::into);
        match source.and_then(|source| plant(&source, &edits)) {
            Ok(text) => {
                let items = additions.remove(&file).unwrap_or_default();
                files.insert(file, text + &items);
            }
            Err(error) => errors.push(format!("{file}: {error}")),
        }
    }
    if errors.is_empty() { Ok(files) } else { Err(errors.join("\n").into()) }
}

/// Returns one source file with its edits.
fn plant(source: &str, edits: &[(&Bug, &Edit)]) -> Fallible<String> {
    let stream: TokenStream = source.parse()?;
    let mut expressions = Expressions::default();
    expressions.visit_file(&syn::parse2(stream.clone())?);
    let tokens = significant_tokens(stream);

    let mut switches = Vec::new();
    let mut errors = Vec::new();
    for (bug, edit) in edits {
        match find(&expressions.all, &tokens, edit) {
            Ok(expression) => switches.push((expression, bug.number, one_line(&edit.with)?)),
            Err(error) => errors.push(format!("{} in {}: {error}", bug.name, edit.function)),
        }
    }
    if !errors.is_empty() {
        return Err(errors.join("; ").into());
    }

    // An outer switch opens before an inner one. The stable sort by offset keeps that order.
    switches.sort_by_key(|(expression, ..)| Reverse(expression.bytes.len()));
    let mut openings = Vec::new();
    let mut closings = Vec::new();
    for (expression, number, wrong) in switches {
        let [open, close] = if expression.is_block_like { ["", ""] } else { ["(", ")"] };
        let condition = format!("shardforge_base::probe::is_planted({number})");
        openings
            .push((expression.bytes.start, format!("{open}if {condition} {{ {wrong} }} else {{ ")));
        closings.push((expression.bytes.end, format!(" }}{close}")));
    }
    Ok(crate::insert(source, closings.into_iter().rev().chain(openings).collect()))
}

/// Returns code without its line breaks and comments.
fn one_line(code: &str) -> Fallible<String> {
    Ok(code.parse::<TokenStream>()?.to_string())
}

/// Returns the expression that an edit replaces.
fn find<'a>(all: &'a [Expression], tokens: &[Token], edit: &Edit) -> Fallible<&'a Expression> {
    let texts = |code: &str| -> Fallible<Vec<String>> {
        Ok(significant_tokens(code.parse()?).into_iter().map(|token| token.text).collect())
    };
    let pattern = texts(&edit.replace)?;
    let context = texts(&edit.after)?;
    let position = |offset| tokens.partition_point(|token| token.offset < offset);
    let function = edit.function.rsplit("::").next().unwrap_or_default();
    let is_match = |expression: &&Expression| {
        let start = position(expression.bytes.start);
        let before = &tokens[start.saturating_sub(context.len())..start];
        let inside = &tokens[start..position(expression.bytes.end)];
        expression.function == function
            && inside.iter().map(|token| &token.text).eq(&pattern)
            && before.iter().map(|token| &token.text).eq(&context)
    };
    match Vec::from_iter(all.iter().filter(is_match))[..] {
        [expression] => Ok(expression),
        ref found => Err(format!("`{}` matches {} expressions", edit.replace, found.len()).into()),
    }
}

struct Token {
    text: String,
    /// Its first byte in the source.
    offset: usize,
}

/// Returns all tokens but those that rustfmt adds and removes: braces, and a comma at the end of a list.
fn significant_tokens(stream: TokenStream) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut trees = stream.into_iter().peekable();
    while let Some(tree) = trees.next() {
        let Range { start, end } = tree.span().byte_range();
        match tree {
            TokenTree::Group(group) => {
                let [open, close] = match group.delimiter() {
                    Delimiter::Parenthesis => [Some("("), Some(")")],
                    Delimiter::Bracket => [Some("["), Some("]")],
                    Delimiter::Brace | Delimiter::None => [None, None],
                };
                tokens.extend(open.map(|text| Token { text: text.to_owned(), offset: start }));
                tokens.extend(significant_tokens(group.stream()));
                tokens.extend(close.map(|text| Token { text: text.to_owned(), offset: end - 1 }));
            }
            TokenTree::Punct(comma) if comma.as_char() == ',' && trees.peek().is_none() => {}
            TokenTree::Punct(_) | TokenTree::Ident(_) | TokenTree::Literal(_) => {
                tokens.push(Token { text: tree.to_string(), offset: start });
            }
        }
    }
    tokens
}

struct Expression {
    function: String,
    bytes: Range<usize>,
    /// Whether it can be a statement without a semicolon. Its switch must not be in parentheses then.
    is_block_like: bool,
}

/// The expressions of a file, without those of its tests.
#[derive(Default)]
struct Expressions {
    /// The name of the function that is being visited.
    function: String,
    all: Vec<Expression>,
}

impl Expressions {
    fn visit_function(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let outer = std::mem::replace(&mut self.function, signature.ident.to_string());
        self.visit_block(body);
        self.function = outer;
    }
}

impl Visit<'_> for Expressions {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !crate::rewrite::is_conditional(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.visit_function(&function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        self.visit_function(&function.sig, &function.block);
    }

    fn visit_expr(&mut self, expr: &Expr) {
        // A block has the same significant tokens as its content.
        if !matches!(expr, Expr::Block(_)) {
            let is_block_like = matches!(
                expr,
                Expr::If(_) | Expr::Match(_) | Expr::ForLoop(_) | Expr::While(_) | Expr::Loop(_)
            );
            let bytes = expr.span().byte_range();
            self.all.push(Expression { function: self.function.clone(), bytes, is_block_like });
        }
        visit::visit_expr(self, expr);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plants one bug for each pair of `after` and `replace`, with the replacement `wrong`.
    fn planted(source: &str, patterns: &[[&str; 2]]) -> Result<String, String> {
        let bug = |(number, [after, replace]): (u16, &[&str; 2])| {
            let edit =
                format!("function = 'f', after = '{after}', replace = '{replace}', with = 'wrong'");
            let text =
                format!("name = 'b'\nnumber = {number}\ndescription = ''\nedit = [{{ {edit} }}]");
            toml::from_str::<Bug>(&text).unwrap()
        };
        let bugs = Vec::from_iter((1..).zip(patterns).map(bug));
        let edits = Vec::from_iter(bugs.iter().map(|bug| (bug, &bug.edits[0])));
        let text = plant(source, &edits).map_err(|error| error.to_string())?;
        Ok(text.replace("shardforge_base::probe::is_planted", "on"))
    }

    #[test]
    fn each_pattern_of_the_repository_matches_exactly_once() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let subjects = crate::bugs::read(&root).unwrap();
        let files = plant_all(&root, &subjects).unwrap_or_else(|error| panic!("{error}"));
        assert!(50 < files.len(), "the bugs were not read");
        for (file, text) in files {
            syn::parse_file(&text).unwrap_or_else(|error| panic!("{file}: {error}"));
        }
    }

    #[test]
    fn a_pattern_ignores_the_layout_and_other_functions() {
        let source = "fn f() { a(\n|x| { x },\n); } fn g() { a(|x| x); }";
        assert_eq!(
            planted(source, &[["", "a(|x| x)"]]).unwrap(),
            "fn f() { (if on(1) { wrong } else { a(\n|x| { x },\n) }); } fn g() { a(|x| x); }"
        );
    }

    #[test]
    fn edits_can_be_nested() {
        assert_eq!(
            planted("fn f() { a + a }", &[["+", "a"], ["", "a + a"]]).unwrap(),
            "fn f() { (if on(2) { wrong } else { a + (if on(1) { wrong } else { a }) }) }"
        );
    }

    #[test]
    fn a_pattern_must_be_exactly_one_expression() {
        for (pattern, count) in [("a", 2), ("a * b", 1), ("b + a", 0), ("c", 0)] {
            let result = planted("fn f() { a * b + a }", &[["", pattern]]);
            let expected = format!("b in f: `{pattern}` matches {count} expressions");
            assert_eq!(result.err(), (count != 1).then_some(expected));
        }
    }
}
