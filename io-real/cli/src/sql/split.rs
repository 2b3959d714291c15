//! Splits lines into statements and backslash commands.
//!
//! # Source
//!
//! "Lexical Structure" in PostgreSQL's manual. `standard_conforming_strings` is assumed to be on.

/// What ends within a line.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Piece {
    /// With its semicolon.
    Statement(String),
    /// The rest of the line after the backslash.
    Command(String),
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
enum Mode {
    #[default]
    Code,
    /// A string or a quoted name. With `escapes` a backslash protects the next character.
    Quoted { quote: char, escapes: bool },
    /// It ends with this tag, such as `$body$`.
    Dollar(String),
    /// The depth of nested comments.
    Comment(usize),
}

/// The statement that is not complete yet.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    text: String,
    mode: Mode,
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

fn is_word_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii()
}

fn first_length(text: &str) -> usize {
    text.chars().next().map_or(0, char::len_utf8)
}

/// Returns the tag of a dollar quote at the start of a text.
fn dollar_tag(text: &str) -> Option<&str> {
    let name = text.strip_prefix('$')?;
    let end = name.find(|c| !is_word_part(c))?;
    let is_tag = name[end..].starts_with('$') && !name.starts_with(|c: char| c.is_ascii_digit());
    is_tag.then(|| &text[..end + 2])
}

impl Splitter {
    /// Whether no statement or comment has begun.
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_code && self.mode == Mode::Code
    }

    /// Returns the size of the incomplete statement.
    pub(super) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Returns the character of the prompt that shows what is open.
    pub(super) fn mark(&self) -> char {
        match self.mode {
            Mode::Quoted { quote, .. } => quote,
            Mode::Dollar(_) => '$',
            Mode::Comment(_) => '*',
            Mode::Code if 0 < self.parentheses => '(',
            Mode::Code if self.has_code => '-',
            Mode::Code => '=',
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
            if self.mode == Mode::Code {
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
            let (token, rest) = line.split_at(self.step(line));
            if self.is_empty() {
                self.text.clear();
            } else {
                self.text.push_str(token);
            }
            line = rest;
        }
        pieces
    }

    /// Changes the state for the first token of a text, and returns its length, which is not 0.
    fn step(&mut self, text: &str) -> usize {
        let one = first_length(text);
        let (mode, length) = match &self.mode {
            Mode::Code => return self.step_code(text),
            Mode::Quoted { escapes: true, .. } if text.starts_with('\\') => {
                return 1 + first_length(&text[1..]);
            }
            Mode::Quoted { quote, .. } if text.starts_with(*quote) => {
                if text[1..].starts_with(*quote) {
                    return 2;
                }
                (Mode::Code, 1)
            }
            Mode::Dollar(tag) if text.starts_with(tag.as_str()) => (Mode::Code, tag.len()),
            Mode::Comment(depth) if text.starts_with("/*") => (Mode::Comment(depth + 1), 2),
            Mode::Comment(1) if text.starts_with("*/") => (Mode::Code, 2),
            Mode::Comment(depth) if text.starts_with("*/") => (Mode::Comment(depth - 1), 2),
            Mode::Quoted { .. } | Mode::Dollar(_) | Mode::Comment(_) => return one,
        };
        self.mode = mode;
        length
    }

    fn step_code(&mut self, text: &str) -> usize {
        let first = text.chars().next().unwrap_or(' ');
        if first.is_ascii_whitespace() {
            return 1;
        } else if text.starts_with("--") {
            return text.find(['\n', '\r']).unwrap_or(text.len());
        } else if text.starts_with("/*") {
            self.mode = Mode::Comment(1);
            return 2;
        }
        self.has_code = true;
        let follows_begin = std::mem::take(&mut self.follows_begin);
        if text.starts_with("E'") || text.starts_with("e'") {
            self.mode = Mode::Quoted { quote: '\'', escapes: true };
            return 2;
        } else if let Some(tag) = dollar_tag(text) {
            self.mode = Mode::Dollar(tag.to_owned());
            return tag.len();
        } else if is_word_part(first) && !first.is_ascii_digit() {
            let length = text.find(|c| !is_word_part(c) && c != '$').unwrap_or(text.len());
            self.count(&text[..length], follows_begin);
            return length;
        }
        match first {
            '\'' | '"' => self.mode = Mode::Quoted { quote: first, escapes: false },
            '(' => self.parentheses += 1,
            ')' => self.parentheses = self.parentheses.saturating_sub(1),
            _ => {} // an operator or a digit
        }
        first.len_utf8()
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
        let (mut splitter, mut at, mut words) = (Self::default(), 0, Vec::new());
        while at < text.len() {
            let is_outer = splitter.mode == Mode::Code && splitter.parentheses == 0;
            let token = &text[at..at + splitter.step(&text[at..])];
            if is_outer && splitter.mode == Mode::Code && token.starts_with(is_word_part) {
                words.push((at, token));
            }
            at += token.len();
        }
        words
    }
}
