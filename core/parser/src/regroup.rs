//! Writes operators with their schemas. `OPERATOR(schema.+)` has another precedence than `+`, so it gets parentheses.
//! IN and BETWEEN have no place for a schema, so they become comparisons.

use std::collections::BTreeMap;
use std::ops::Range;

use sqlparser::tokenizer::Token;

use crate::cursor::{Cursor, read_text};
use crate::grammar::ddl::standard_body;
use crate::grammar::query::query;
use crate::precedence::Precedence;
use shardforge_base::limit;

/// The operators of one token by the number of their comparison in IN or BETWEEN. A single operator has no number.
type MarkedOperators<'a> = BTreeMap<Option<usize>, &'a str>;

/// Returns a mark for [`with_schemas`], which must precede a symbol or a predicate such as `[NOT] IN`. No text contains its
/// zero characters.
pub fn operator_mark(number: Option<usize>, schema: &str, symbol: &str) -> String {
    let number = number.map(|number| number.to_string()).unwrap_or_default();
    format!("\0{number}\0OPERATOR({schema}.{symbol})\0")
}

/// Replaces the marks in an expression, a query or the body of a routine. If the result would be too long for a
/// statement, the marks remain as invalid syntax.
pub fn with_schemas(marked: String) -> String {
    if !marked.contains('\0') {
        return marked;
    }
    let mut text = String::new();
    let mut marks = BTreeMap::<usize, MarkedOperators<'_>>::new();
    for parts in Vec::from_iter(marked.split('\0')).chunks(3) {
        text.push_str(parts[0]);
        if let [_, number, operator] = *parts {
            marks.entry(text.len()).or_default().insert(number.parse().ok(), operator);
        }
    }
    let new = read_text(&text, |cursor| Ok(rewritten(cursor, &text, &marks)));
    new.ok().flatten().unwrap_or_else(|| marked.replace('\0', " "))
}

/// For each token: the space before it, and its text. A rewritten operation is the text of its first token.
struct TokenTexts(Vec<[String; 2]>);

impl TokenTexts {
    /// Removes some tokens, and returns them as one operand.
    fn take(&mut self, tokens: Range<usize>) -> Option<String> {
        let all = self.0.get_mut(tokens)?;
        let text = String::from_iter(all.iter_mut().flatten().skip(1).map(std::mem::take));
        Some(if 1 < all.len() { format!("({text})") } else { text })
    }
}

/// Applies the marks, which are given by the byte of their token.
fn rewritten(
    cursor: &mut Cursor,
    text: &str,
    marks: &BTreeMap<usize, MarkedOperators<'_>>,
) -> Option<String> {
    let scan = cursor.scan;
    let operations = operations(cursor);
    let mut texts = TokenTexts(Vec::new());
    let mut copied = 0;
    let mut open = Vec::new();

    // Copy each token with the gap before it. Replace an operator at once if it needs no parentheses.
    for (at, place) in scan.places.iter().enumerate() {
        let parts = [copied..place.bytes.start, place.bytes.clone()];
        texts.0.push(parts.map(|bytes| text.get(bytes).unwrap_or_default().to_owned()));
        copied = copied.max(place.bytes.end);
        let Some(operators) = marks.get(&place.bytes.start) else { continue };
        let differs =
            Precedence::of_symbol(&cursor.parser.token_at(at).token) != Precedence::Symbol;
        match operations.get(&at).filter(|_| differs) {
            Some(whole) => open.push((at, whole.clone(), operators)),
            None => texts.0[at][1] = format!(" {} ", operators.get(&None)?),
        }
    }

    // Rewrite the other operations from the shortest to the longest, so that inner ones come first.
    open.sort_by_key(|operation| operation.1.len());
    let mut room = limit::STATEMENT_BYTES_MAX;
    for (at, whole, operators) in open {
        cursor.seek(at);
        let left = texts.take(whole.start..at)?;
        let negated = cursor.eat("not");
        let new = if let Some(operator) = operators.get(&None) {
            // The operator of NOT LIKE contains the negation.
            let not = if negated && cursor.at_word("in") { "NOT " } else { "" };
            format!("{not}{left} {operator} {}", right_operand(cursor, &mut texts, whole.end)?)
        } else {
            // IN and BETWEEN repeat the left operand for each comparison, so the size of the result is limited.
            let mut out = String::new();
            let all = comparisons(cursor, &mut texts, negated, whole.end)?;
            for (number, (before, symbol, right)) in all.into_iter().enumerate() {
                room = room.checked_sub(left.len() + right.len())?;
                let operator = operators.get(&Some(number)).unwrap_or(&symbol);
                out += &format!("{before}{left} {operator} {right}");
            }
            out + ")"
        };
        texts.take(whole.clone())?;
        texts.0[whole.start][1] = format!("({new})");
    }
    cursor.seek(scan.places.len());
    Some(texts.0.as_flattened().concat() + text.get(copied..)?)
}

/// Reads an operator up to the token `end`. Returns the text that follows its symbol.
fn right_operand(cursor: &mut Cursor, texts: &mut TokenTexts, end: usize) -> Option<String> {
    let is_similar = cursor.eat("similar");
    let is_like = cursor.at_word("like") || cursor.at_word("ilike");
    let mut quantifier = if cursor.at_word("in") { "ANY" } else { "" };
    cursor.skip(1);
    if matches!(cursor.keyword(), "any" | "some" | "all") {
        quantifier = cursor.keyword();
        cursor.skip(1);
    }
    let start = cursor.index();
    let mut depth = 0;
    let escape = (start..end).find(|at| {
        let token = cursor.scan.raw(*at);
        depth += i32::from(matches!(token, "(" | "[")) - i32::from(matches!(token, ")" | "]"));
        (is_like || is_similar) && depth == 0 && start < *at && token.eq_ignore_ascii_case("escape")
    });
    let mut right = texts.take(start..escape.unwrap_or(end))?;
    if let Some(at) = escape {
        right = format!("{right}, {}", texts.take(at + 1..end)?);
    }
    Some(match (is_similar, escape) {
        (true, _) => format!("pg_catalog.similar_to_escape({right})"),
        (false, Some(_)) => format!("pg_catalog.like_escape({right})"),
        (false, None) => format!("{quantifier}{right}"),
    })
}

/// Reads IN or BETWEEN up to the token `end`. Returns for each comparison the text before it, its symbol and its right
/// operand. One parenthesis stays open.
fn comparisons(
    cursor: &mut Cursor,
    texts: &mut TokenTexts,
    negated: bool,
    end: usize,
) -> Option<Vec<(&'static str, &'static str, String)>> {
    let (any, both) = if negated { (") AND (", " OR ") } else { (") OR (", " AND ") };
    let mut all = Vec::new();
    if cursor.eat("in") {
        while cursor.eat_token(&Token::LParen) || cursor.eat_token(&Token::Comma) {
            let start = cursor.index();
            let before = if all.is_empty() { "(" } else { any };
            cursor.expr().ok()?;
            all.push((
                before,
                if negated { "<>" } else { "=" },
                texts.take(start..cursor.index())?,
            ));
        }
        return Some(all);
    }
    cursor.expect("between").ok()?;
    let is_symmetric = !cursor.eat("asymmetric") && cursor.eat("symmetric");
    let start = cursor.index();
    cursor.restricted_expr().ok()?;
    let low = texts.take(start..cursor.index())?;
    let high = texts.take(cursor.index() + 1..end)?;
    let (first, second) = if negated { ("<", ">") } else { (">=", "<=") };
    all.extend([("(", first, low.clone()), (both, second, high.clone())]);
    if is_symmetric {
        all.extend([(any, first, high), (both, second, low)]);
    }
    Some(all)
}

/// Returns the tokens of each operation by the first token of its operator.
fn operations(cursor: &mut Cursor) -> BTreeMap<usize, Range<usize>> {
    let dialect = cursor.dialect;
    let all = dialect.operations.get_or_init(Default::default);
    for kind in 0..3 {
        cursor.seek(0);
        let is_parsed = match kind {
            0 => cursor.expr().is_ok(),
            1 => query(cursor).is_ok(),
            _ => standard_body(cursor).is_ok(),
        };
        if is_parsed && cursor.at_end() {
            break;
        }
    }
    all.take()
}
