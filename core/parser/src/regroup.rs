//! Writes operators with their schemas. `OPERATOR(schema.+)` has another precedence than `+`, so it gets parentheses.

use crate::cursor::{Cursor, Origin, read_text};
use crate::grammar::ddl::standard_body;
use crate::grammar::query::query;
use crate::precedence::Precedence;

/// The start and the end of some bytes, and their new text.
type TextEdit = (usize, usize, String);

/// Returns a mark for an operator, which [`with_schemas`] replaces. No text contains its zero characters.
pub fn marked_operator(schema: &str, symbol: &str) -> String {
    format!("\0{schema}\0{symbol}\0")
}

/// Replaces the marks in an expression, a query or the body of a routine.
pub fn with_schemas(marked: String) -> String {
    if !marked.contains('\0') {
        return marked;
    }
    let (mut text, mut edits) = (String::new(), Vec::new());
    for parts in Vec::from_iter(marked.split('\0')).chunks(3) {
        text.push_str(parts[0]);
        if let [_, schema, symbol] = parts {
            edits.push((
                text.len(),
                text.len() + symbol.len(),
                format!(" OPERATOR({schema}.{symbol}) "),
            ));
            text.push_str(symbol);
        }
    }
    let mut all = read_text(&text, Origin::Catalog, |cursor| Ok(parentheses(cursor, &edits)))
        .unwrap_or_default();
    all.extend(edits);
    all.sort_by_key(|own| own.0);
    let (mut out, mut copied) = (String::new(), 0);
    for (from, to, new) in &all {
        out.extend([text.get(copied..*from).unwrap_or_default(), new]);
        copied = *to;
    }
    out + text.get(copied..).unwrap_or_default()
}

/// Returns parentheses around the operations with the replaced symbols, and around their operands.
fn parentheses(cursor: &mut Cursor, symbols: &[TextEdit]) -> Vec<TextEdit> {
    let (scan, dialect, mut all) = (cursor.scan, cursor.dialect, Vec::new());
    let operations = dialect.operations.get_or_init(Default::default);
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
    for at in
        symbols.iter().map(|own| scan.places.partition_point(|place| place.bytes.start < own.0))
    {
        let differs =
            Precedence::of_symbol(&cursor.parser.token_at(at).token) != Precedence::Symbol;
        let Some(whole) = operations.borrow().get(&at).filter(|_| differs).cloned() else {
            continue;
        };
        let is_quantified =
            ["any", "some", "all"].iter().any(|own| scan.raw(at + 1).eq_ignore_ascii_case(own));
        let parts = [whole.start..at, at + 1..if is_quantified { at } else { whole.end }, whole];
        for part in parts.into_iter().filter(|own| 1 < own.len()) {
            let (from, to) =
                (scan.places[part.start].bytes.start, scan.places[part.end - 1].bytes.end);
            all.extend([(from, from, "(".to_owned()), (to, to, ")".to_owned())]);
        }
    }
    all
}
