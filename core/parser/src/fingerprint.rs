//! The text of a statement without its literals and comments, for statistics, logs and traces.
//!
//! Unlike `normalize` it accepts every text, also one that is cut off, and its result is never parsed. It has the
//! parser's tokens, and shows only names and signs. All that follows a lexical error counts as one value.

use sqlparser::tokenizer::Token;

use crate::lexer::leading_tokens;

/// The length at which a result ends.
const BYTES_MAX: usize = 4_096;
/// The rest of a longer text is not read.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Whether a token with this text is a name, a keyword or a sign.
fn is_shown(token: &Token, text: &str) -> bool {
    matches!(token, Token::Word(_))
        || text.bytes().all(|byte| byte.is_ascii_punctuation() && !matches!(byte, b'\'' | b'$'))
}

/// Replaces all literals and parameters by `$1`, `$2`…, and each gap by one blank. A list after IN keeps only its first item.
pub fn fingerprint(text: &str) -> String {
    // `BEGIN;` and `COMMIT;` are frequent, and are not in the cache of plans.
    if text.len() < BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return text.to_owned();
    }
    let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];

    // Text that was not split into tokens is hidden like a literal.
    let (tokens, is_complete) = leading_tokens(text);
    let pieces = tokens.map(|(token, bytes)| (is_shown(&token, &text[bytes.clone()]), bytes));
    let unread = (!is_complete).then_some((false, text.len()..text.len()));
    let mut out = String::with_capacity(text.len().min(BYTES_MAX));
    let mut values = 0_u32;
    let mut words = [";"; 2];
    let mut last_end = 0;
    // Where the first item of a list ends; whether the statement changes a setting, and has reached its value.
    let mut list_end = None;
    let mut may_set = false;
    let mut sets = false;
    let mut is_setting_value = false;
    for (is_shown, bytes) in pieces.chain(unread) {
        if BYTES_MAX <= out.len() {
            break;
        }
        let has_gap = !out.is_empty() && last_end < bytes.start;
        last_end = bytes.end;
        let token = &text[bytes];
        let is = |word: &str| token.eq_ignore_ascii_case(word);
        out.extend(has_gap.then_some(' '));
        // Copy the token, or replace it by a placeholder. A further item of an IN list is removed with its comma.
        if is_shown && (!is_setting_value || is(";") || is(",")) {
            out.push_str(&token[..token.floor_char_boundary(BYTES_MAX)]);
            list_end = list_end.filter(|_| is(","));
        } else if let Some(end) = list_end {
            out.truncate(end);
        } else {
            values += 1;
            out.extend(["$", itoa::Buffer::new().format(values)]);
            list_end =
                (words[0].eq_ignore_ascii_case("in") && words[1] == "(").then_some(out.len());
        }
        // The value of a setting is hidden even if it is a word. ALTER TABLE … SET is not such a statement.
        may_set = if words[1] == ";" {
            is("set") || is("alter")
        } else {
            may_set && !is(";") && !is("table")
        };
        sets = may_set && (sets || is("set"));
        is_setting_value = sets && (is_setting_value || is("=") || is("to"));
        words = [words[1], token];
    }
    out.truncate(out.trim_end_matches([';', ' ']).len());
    out
}

#[cfg(test)]
mod tests {
    use super::fingerprint;

    #[test]
    fn no_value_remains_wherever_a_text_ends() {
        for (text, expected) in [
            (
                "  select\n\ta1, 7.7e7 -- 7\n from \"it's\" /* 7 /* 7 */ 7 */ ;",
                "select a1, $1 from \"it's\"",
            ),
            (
                r"values ('7\', '7''7', E'7\'7', $$7'7$$, $é$7$$7$é$, $7)",
                "values ($1, $2, $3, $4, $5, $6)",
            ),
            ("select e'7'\n'\\'7'", "select $1"),
            ("select 1_7, 1.1_7, 1e-7, .7_7, 0x7_7", "select $1, $2, $3, $4, $5"),
            ("select x'7', n'7', u&'7' uescape '!', '!'", "select $1, $2, $3, $4"),
            ("select 1a7, b", "select $1 $2"),
            (
                "where a in (7, '7', $7) and f(7, 7) in (7, b)",
                "where a in ($1) and f($2, $3) in ($4, b)",
            ),
            (
                "alter role r password '7'; set a.b to x7, \"7\"; update t set a = b",
                "alter role r password $1; set a.b to $2, $3; update t set a = b",
            ),
            ("alter role r set a.b = x7", "alter role r set a.b = $1"),
        ] {
            assert_eq!(fingerprint(text), expected);
            assert!(
                text.char_indices().all(|(end, _)| !fingerprint(&text[..end]).contains('7')),
                "{text}"
            );
        }
    }
}
