//! Splits lines into statements and backslash commands.
//!
//! `standard_conforming_strings` is assumed to be on.

use shardforge_core::parser::{OpenPiece, PieceKind, TextPiece, first_piece, pieces};

/// What ends within a line.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Piece {
    /// With its semicolon.
    Statement(String),
    /// The rest of the line after the backslash.
    Command(String),
}

/// The statement that is not complete yet.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    text: String,
    /// The quote or comment in which the last line has ended.
    open: Option<OpenPiece>,
    /// Whether the text has more than comments.
    has_code: bool,
    parentheses: usize,
    /// Its first four words, in lower case.
    words: Vec<String>,
    /// Open `BEGIN` and `CASE` in the body of a routine.
    blocks: usize,
    /// Whether the last token was `BEGIN`. That word can be a name too.
    follows_begin: bool,
}

impl Splitter {
    /// Whether no statement or comment has begun.
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_code && self.open.is_none()
    }

    /// Returns the size of the incomplete statement.
    pub(super) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Returns the character of the prompt that shows what is open.
    pub(super) fn mark(&self) -> char {
        match self.open {
            Some(OpenPiece::Quoted { quote, .. }) => char::from(quote),
            Some(OpenPiece::Dollar(_)) => '$',
            Some(OpenPiece::Comment(_)) => '*',
            None if 0 < self.parentheses => '(',
            None if self.has_code => '-',
            None => '=',
        }
    }

    /// Removes and returns the incomplete statement, if there is one.
    pub(super) fn take(&mut self) -> Option<String> {
        let taken = std::mem::take(self);
        (!taken.is_empty()).then(|| taken.text.trim_end().to_owned())
    }

    /// Adds a line with its line break, and returns what it completes.
    pub(crate) fn feed(&mut self, mut line: &str) -> Vec<Piece> {
        let mut pieces = Vec::new();
        while !line.is_empty() {
            if self.open.is_none() {
                if let Some(command) = line.strip_prefix('\\') {
                    pieces.push(Piece::Command(command.trim_end().to_owned()));
                    self.text.extend(self.has_code.then_some('\n'));
                    break;
                } else if line.starts_with(';') && self.parentheses == 0 && self.blocks == 0 {
                    pieces.extend(self.take().map(|text| Piece::Statement(text + ";")));
                    line = &line[1..];
                    continue;
                }
            }
            let continued = self.open.take().map(|open| open.continued(line));
            let Some(piece) = continued.or_else(|| first_piece(line, false)) else { break };
            self.follow(&piece);
            self.open = piece.open;
            if self.is_empty() {
                self.text.clear();
            } else {
                self.text.push_str(piece.text);
            }
            line = &line[piece.text.len()..];
        }
        pieces
    }

    /// Counts the parentheses and the words of the statement.
    fn follow(&mut self, piece: &TextPiece<'_>) {
        if piece.kind == PieceKind::Space {
            return;
        }
        self.has_code = true;
        let follows_begin = std::mem::take(&mut self.follows_begin);
        match (piece.kind, piece.text) {
            (PieceKind::Word, word) => self.count(word, follows_begin),
            (PieceKind::Other, "(") => self.parentheses += 1,
            (PieceKind::Other, ")") => self.parentheses = self.parentheses.saturating_sub(1),
            _ => {} // a literal, a quoted name or an operator
        }
    }

    /// Follows the blocks of `CREATE FUNCTION … BEGIN ATOMIC … END`, whose semicolons end nothing.
    fn count(&mut self, word: &str, follows_begin: bool) {
        if self.words.len() < 4 {
            self.words.push(word.to_ascii_lowercase());
        }
        let is_routine = |kind: &String| kind == "function" || kind == "procedure";
        let creates_routine = match self.words.as_slice() {
            [create, or, _, kind] if or == "or" => create == "create" && is_routine(kind),
            [create, kind, ..] => create == "create" && is_routine(kind),
            _ => false, // too few words
        };
        if !creates_routine || 0 < self.parentheses {
            return;
        }
        let is = |keyword| word.eq_ignore_ascii_case(keyword);
        self.follows_begin = is("begin");
        if (follows_begin && is("atomic") && self.blocks == 0) || (is("case") && 0 < self.blocks) {
            self.blocks += 1;
        } else if is("end") {
            self.blocks = self.blocks.saturating_sub(1);
        }
    }

    /// Returns the words of a text that are outside of quotes, comments and parentheses, with their offsets in bytes.
    pub(super) fn outer_words(text: &str) -> Vec<(usize, &str)> {
        let mut splitter = Self::default();
        let mut words = Vec::new();
        let mut at = 0;
        for piece in pieces(text) {
            if piece.kind == PieceKind::Word && splitter.parentheses == 0 {
                words.push((at, piece.text));
            }
            splitter.follow(&piece);
            at += piece.text.len();
        }
        words
    }
}
