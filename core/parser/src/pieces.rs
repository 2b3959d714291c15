//! Finds the quotes and comments of a text without making tokens. It accepts every text, also one that is cut off.
//!
//! The conversion of backslashes, the plan cache and the shell share this scanner. A property test compares it with the lexer.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Lexical Structure".

/// A part of a text within which no other part begins.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TextPiece<'a> {
    /// What it is.
    pub kind: PieceKind,
    /// Its characters, with its quotes.
    pub text: &'a str,
    /// Present if the text ends within the piece.
    pub open: Option<OpenPiece>,
}

/// The kind of a [`TextPiece`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PieceKind {
    /// A character of white space, or a comment.
    Space,
    /// A string in which a backslash protects the next character. A string after white space continues it.
    Escaped,
    /// Another string, or a name in quotes.
    Quoted,
    /// A name or a keyword.
    Word,
    /// A number, a parameter, or one other character.
    Other,
}

/// A piece whose end is still missing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum OpenPiece {
    /// A string or a name.
    Quoted {
        /// The character that ends it.
        quote: u8,
        /// Whether a backslash protects the next character.
        has_escapes: bool,
    },
    /// A string that ends with this tag, such as `$body$`.
    Dollar(String),
    /// So many nested comments.
    Comment(usize),
}

/// Splits a whole text into pieces. `standard_conforming_strings` is assumed to be on.
pub fn pieces(mut text: &str) -> impl Iterator<Item = TextPiece<'_>> {
    let mut follows_escaped = false;
    std::iter::from_fn(move || {
        let piece = first_piece(text, follows_escaped)?;
        if piece.kind != PieceKind::Space {
            follows_escaped = piece.kind == PieceKind::Escaped;
        }
        text = &text[piece.text.len()..];
        Some(piece)
    })
}

/// Returns the first piece of a text, or `None` if the text is empty. `has_escapes` applies to a string without `E`.
pub fn first_piece(text: &str, has_escapes: bool) -> Option<TextPiece<'_>> {
    let bytes = text.as_bytes();
    let quoted = |quote, has_escapes| OpenPiece::Quoted { quote, has_escapes };
    let (kind, len) = match bytes {
        [] => return None,
        [b'\'', ..] => return Some(quoted(b'\'', has_escapes).piece(text, 1)),
        [b'e' | b'E', b'\'', ..] => return Some(quoted(b'\'', true).piece(text, 2)),
        [b'"', ..] => return Some(quoted(b'"', false).piece(text, 1)),
        [b'/', b'*', ..] => return Some(OpenPiece::Comment(1).piece(text, 2)),
        [b'-', b'-', ..] => {
            (PieceKind::Space, run_of(bytes, |byte| !matches!(byte, b'\n' | b'\r')))
        }
        [b'$', rest @ ..] => {
            let name_len = run_of(rest, |byte| is_word(byte) && byte != b'$');
            if rest.get(name_len) == Some(&b'$') {
                let tag = &text[..name_len + 2];
                return Some(OpenPiece::Dollar(tag.to_owned()).piece(text, tag.len()));
            }
            // A parameter. Letters in it are an error, and begin no string with escapes.
            (PieceKind::Other, 1 + name_len)
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let len = run_of(bytes, |byte| byte.is_ascii_alphanumeric() || byte == b'.');
            let ends_with_prefix = matches!(bytes[len - 1..], [b'e' | b'E', b'\'', ..]);
            (PieceKind::Other, len - usize::from(ends_with_prefix))
        }
        [byte, ..] if is_word(*byte) => (PieceKind::Word, run_of(bytes, is_word)),
        [byte, ..] if byte.is_ascii_whitespace() => (PieceKind::Space, 1),
        [_, ..] => (PieceKind::Other, 1),
    };
    Some(TextPiece { kind, text: &text[..len], open: None })
}

impl OpenPiece {
    /// Returns the part of the next line that belongs to this piece.
    pub fn continued(self, line: &str) -> TextPiece<'_> {
        self.piece(line, 0)
    }

    /// Returns the piece at the start of a text. The search for its end begins at the byte `start`.
    fn piece(mut self, text: &str, start: usize) -> TextPiece<'_> {
        let rest = &text.as_bytes()[start..];
        let (kind, len) = match &mut self {
            Self::Quoted { quote, has_escapes } => {
                let kind = if *has_escapes { PieceKind::Escaped } else { PieceKind::Quoted };
                (kind, quoted_len(rest, *quote, *has_escapes))
            }
            Self::Dollar(tag) => (
                PieceKind::Quoted,
                memchr::memmem::find(rest, tag.as_bytes()).map(|at| at + tag.len()),
            ),
            Self::Comment(depth) => (PieceKind::Space, comment_len(rest, depth)),
        };
        match len {
            Some(len) => TextPiece { kind, text: &text[..start + len], open: None },
            None => TextPiece { kind, text, open: Some(self) },
        }
    }
}

/// Returns the number of bytes from after an opening quote to after the closing one, or `None` if that is missing.
#[inline]
pub(crate) fn quoted_len(bytes: &[u8], quote: u8, has_escapes: bool) -> Option<usize> {
    let mut at = 0;
    loop {
        let rest = bytes.get(at..)?;
        at += 1 + match has_escapes {
            true => memchr::memchr2(quote, b'\\', rest)?,
            false => memchr::memchr(quote, rest)?,
        };
        if bytes[at - 1] == quote && bytes.get(at) != Some(&quote) {
            return Some(at);
        }
        // A backslash protects this byte, or it is the second of two quotes.
        at += 1;
    }
}

/// Returns the number of bytes until `depth` comments have ended. Returns `None` if some stay open, and leaves their number in `depth`.
fn comment_len(bytes: &[u8], depth: &mut usize) -> Option<usize> {
    let mut at = 0;
    while 0 < *depth {
        (at, *depth) = match bytes[at..] {
            [] => return None,
            [b'/', b'*', ..] => (at + 2, *depth + 1),
            [b'*', b'/', ..] => (at + 2, *depth - 1),
            [_, ..] => (at + 1, *depth),
        };
    }
    Some(at)
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

fn run_of(bytes: &[u8], belongs: impl Fn(u8) -> bool) -> usize {
    bytes.iter().position(|byte| !belongs(*byte)).unwrap_or(bytes.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::lexer::leading_tokens;

    /// Texts in which quotes and comments often contain each other's signs.
    fn texts() -> impl Strategy<Value = String> {
        let parts = vec![
            "'",
            "'",
            "''",
            "\"",
            "E'",
            "\\",
            "\\'",
            "$$",
            "$a$",
            "$1",
            "$",
            "--",
            "/*",
            "*/",
            "\n",
            " ",
            ";",
            ";",
            "a",
            "é",
            "1",
            "(",
            "-",
            "*",
            "'a;'",
            "E'\\';'",
            "\"a;\"",
            "$$;$$",
            "$a$ $$; $a$",
            "/* /* ; */ ; */",
            "-- ;\n",
        ];
        proptest::collection::vec(proptest::sample::select(parts), 0..10)
            .prop_map(|parts| parts.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn the_lexer_finds_the_same_quotes_and_comments(text in texts()) {
            prop_assert_eq!(&String::from_iter(pieces(&text).map(|piece| piece.text)), &text);
            let (tokens, is_complete) = leading_tokens(&text);
            let tokens = Vec::from_iter(tokens.map(|(_, bytes)| bytes));
            // The lexer has no tokens after an error.
            let known_end = if is_complete { text.len() } else { tokens.last().map_or(0, |bytes| bytes.start) };
            let mut start = 0;
            for piece in pieces(&text) {
                if known_end <= start {
                    break;
                }
                let end = start + piece.text.len();
                let token = tokens.iter().find(|bytes| bytes.contains(&start));
                let agrees = match piece.kind {
                    // A continued string is one token, with the white space between its parts.
                    PieceKind::Space => token.is_none_or(|bytes| end < bytes.end && text[bytes.clone()].ends_with('\'')),
                    PieceKind::Escaped | PieceKind::Quoted | PieceKind::Word => token.is_some_and(|bytes| end <= bytes.end),
                    PieceKind::Other if piece.text == ";" => token == Some(&(start..end)),
                    PieceKind::Other => token.is_some(),
                };
                prop_assert!(agrees && piece.open.is_none(), "{piece:?} at {start}, but the tokens are {tokens:?}");
                start = end;
            }
        }

        #[test]
        fn a_piece_that_is_read_by_lines_has_the_same_end(text in texts()) {
            let mut lines = text.split_inclusive('\n');
            let Some(mut piece) = lines.next().and_then(|line| first_piece(line, false)) else { return Ok(()) };
            let mut joined = piece.text.to_owned();
            while let Some((open, line)) = piece.open.zip(lines.next()) {
                piece = open.continued(line);
                joined.push_str(piece.text);
            }
            prop_assert_eq!(Some(joined.as_str()), first_piece(&text, false).map(|whole| whole.text));
        }
    }
}
