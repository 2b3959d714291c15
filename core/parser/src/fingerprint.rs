//! The text of a statement without its literals and comments, for statistics, logs and traces.
//!
//! Unlike `normalize` it accepts every text, also one that is cut off, and its result is never parsed.

/// The length at which a result ends.
const BYTES_MAX: usize = 4_096;

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

fn run_of(bytes: &[u8], belongs: impl Fn(u8) -> bool) -> usize {
    bytes.iter().position(|byte| !belongs(*byte)).unwrap_or(bytes.len())
}

/// Returns the length of a string or name with its quotes.
pub(crate) fn quoted_len(bytes: &[u8], has_escapes: bool) -> usize {
    let mut at = 1;
    while let Some(found) = bytes.get(at..).and_then(|rest| memchr::memchr2(bytes[0], b'\\', rest))
    {
        at += found + 1;
        match bytes[at - 1] {
            b'\\' => at += usize::from(has_escapes),
            quote if bytes.get(at) == Some(&quote) => at += 1,
            _ => return at,
        }
    }
    bytes.len()
}

fn comment_len(bytes: &[u8]) -> usize {
    let (mut at, mut depth) = (2, 1_usize);
    while 0 < depth && at < bytes.len() {
        (at, depth) = match bytes[at..] {
            [b'/', b'*', ..] => (at + 2, depth + 1),
            [b'*', b'/', ..] => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    at
}

/// Returns the length of a parameter, or of a string in dollar quotes.
fn dollar_len(bytes: &[u8]) -> usize {
    let name = 1 + run_of(&bytes[1..], |byte| is_word(byte) && byte != b'$');
    match bytes.split_at_checked(name + 1).filter(|(tag, _)| tag[name] == b'$') {
        Some((tag, rest)) => {
            memchr::memmem::find(rest, tag).map_or(bytes.len(), |at| at + 2 * tag.len())
        }
        None => name,
    }
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum TextPiece {
    Space,
    Value,
    /// A string with escapes. A string on the next line continues it.
    Escaped,
    Other,
}

/// Returns the kind and the length of the first token.
pub(crate) fn piece(bytes: &[u8], last: TextPiece) -> (TextPiece, usize) {
    match bytes {
        [b'-', b'-', ..] => {
            (TextPiece::Space, run_of(bytes, |byte| !matches!(byte, b'\n' | b'\r')))
        }
        [b'/', b'*', ..] => (TextPiece::Space, comment_len(bytes)),
        [b'e' | b'E', b'\'', ..] => (TextPiece::Escaped, 1 + quoted_len(&bytes[1..], true)),
        [b'\'', ..] if last == TextPiece::Escaped => (TextPiece::Escaped, quoted_len(bytes, true)),
        [b'\'', ..] => (TextPiece::Value, quoted_len(bytes, false)),
        [b'"', ..] => (TextPiece::Other, quoted_len(bytes, false)),
        [b'$', ..] => (TextPiece::Value, dollar_len(bytes)),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            (TextPiece::Value, run_of(bytes, |byte| byte.is_ascii_alphanumeric() || byte == b'.'))
        }
        [byte, ..] if byte.is_ascii_whitespace() => (TextPiece::Space, 1),
        _ => (TextPiece::Other, run_of(bytes, is_word).max(1)),
    }
}

/// Replaces all literals and parameters by `$1`, `$2`…, and each gap by one blank. A list after IN keeps only its first item.
pub fn fingerprint(mut text: &str) -> String {
    let (mut out, mut values) = (String::with_capacity(text.len().min(BYTES_MAX)), 0_u32);
    let (mut last, mut words, mut has_gap) = (TextPiece::Space, [";"; 2], false);
    // Where the first item of a list ends; whether the statement changes a setting, and has reached its value.
    let (mut list_end, mut may_set, mut sets, mut is_setting_value) = (None, false, false, false);
    while !text.is_empty() && out.len() < BYTES_MAX {
        let token;
        let (kind, length) = piece(text.as_bytes(), last);
        (token, text) = text.split_at(text.ceil_char_boundary(length));
        if kind == TextPiece::Space {
            has_gap = !out.is_empty();
            continue;
        }
        let is = |word: &str| token.eq_ignore_ascii_case(word);
        out.extend(std::mem::take(&mut has_gap).then_some(' '));
        if kind == TextPiece::Other && (!is_setting_value || is(";") || is(",")) {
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
        may_set = if words[1] == ";" {
            is("set") || is("alter")
        } else {
            may_set && !is(";") && !is("table")
        };
        sets = may_set && (sets || is("set"));
        is_setting_value = sets && (is_setting_value || is("=") || is("to"));
        (last, words) = (kind, [words[1], token]);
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
            ("select e'7'\n'\\'7'", "select $1 $2"),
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
