//! Converts PostgreSQL's regular expressions to the syntax of the regex crates.
//!
//! That syntax has no back references and no lookaround. Each becomes an empty group, which the backtracker checks.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Regular Expression Details".

use shardforge_base::error::{SqlError, sqlstate};

const DEPTH_MAX: usize = 64;
const LOOKAROUNDS_MAX: usize = 32;
pub(super) const BAD_ESCAPE: &str = r"invalid escape \ sequence";
const CLASS_NAMES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";

/// The purpose of a group in a converted pattern.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum GroupRole {
    Capture,
    /// It matches the text of the group with this number.
    Reference(usize),
    /// It never matches.
    Failure,
    /// It tests one of [`Translation::lookarounds`].
    Around {
        body: usize,
        is_behind: bool,
        is_negated: bool,
    },
}

/// A converted pattern. Braces occur only in its quantifiers.
#[derive(Default)]
pub(super) struct RegexSource {
    pub(super) text: String,
    /// The roles of the groups, without the whole match.
    pub(super) roles: Vec<GroupRole>,
}

#[derive(Default)]
pub(super) struct Translation {
    pub(super) main: RegexSource,
    pub(super) lookarounds: Vec<RegexSource>,
    pub(super) is_folded: bool,
    /// Whether the shortest match is wanted, and not the longest.
    pub(super) is_shortest: bool,
    /// Whether the first match in the order of the pattern can have another length than the wanted one.
    pub(super) has_choices: bool,
}

#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    out: Translation,
    /// The converted number of each capturing group, or 0 while it is open.
    captures: Vec<usize>,
    is_in_lookaround: bool,
    is_expanded: bool,
    stops_at_newline: bool,
    anchors_at_newline: bool,
}

/// Whether a part prefers the shortest match, or `None` if it has no preference.
type Preference = Result<Option<bool>, SqlError>;

pub(super) fn invalid(reason: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_REGULAR_EXPRESSION,
        format!("invalid regular expression: {reason}"),
    )
}

pub(super) fn too_complex() -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "regular expression is too complex")
}

fn literal(c: char) -> String {
    if c.is_alphanumeric() { c.into() } else { format!(r"\U{:08x}", u32::from(c)) }
}

pub(super) fn translate(pattern: &str, is_folded: bool) -> Result<Translation, SqlError> {
    let mut translator = Translator { rest: pattern, ..Translator::default() };
    translator.out.is_folded = is_folded;
    let converted;
    let syntax = translator.options()?;
    if syntax == Some('q') {
        translator.out.main.text = translator.rest.chars().map(literal).collect();
    } else {
        if let Some(letter) = syntax {
            converted = super::regex_posix::advanced(
                translator.rest,
                letter == 'b',
                translator.is_expanded,
            )?;
            translator.rest = &converted;
        }
        translator.out.is_shortest = translator.branches(0)? == Some(true);
    }
    Ok(translator.out)
}

impl Translator<'_> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|c| self.rest = &self.rest[c.len_utf8()..])
    }

    fn number(&mut self, radix: u32, least: usize, most: usize) -> Option<u32> {
        let (digits, rest) = self
            .rest
            .split_at(self.rest.chars().take(most).take_while(|c| c.is_digit(radix)).count());
        u32::from_str_radix(digits, radix)
            .ok()
            .filter(|_| least <= digits.len())
            .inspect(|_| self.rest = rest)
    }

    fn put(&mut self, text: &str) {
        self.out.main.text.push_str(text);
    }

    /// Reads the options at the start. Returns the letter for the syntax of the rest, unless that is the advanced one.
    fn options(&mut self) -> Result<Option<char>, SqlError> {
        let mut syntax = None;
        while syntax != Some('q') && !self.eat("***=") {
            if self.eat("***:") {
                syntax = None;
            }
            if syntax.is_some() || !matches!(self.rest.as_bytes(), [b'(', b'?', b'a'..=b'z', ..]) {
                return Ok(syntax);
            }
            self.eat("(?");
            while !self.eat(")") {
                match self.take() {
                    Some(c @ ('c' | 'i')) => self.out.is_folded = c == 'i',
                    Some(c @ ('t' | 'x')) => self.is_expanded = c == 'x',
                    Some(c @ ('m' | 'n' | 'p' | 's' | 'w')) => {
                        (self.stops_at_newline, self.anchors_at_newline) =
                            ("mnp".contains(c), "mnw".contains(c))
                    }
                    letter @ Some('b' | 'e' | 'q') => syntax = letter,
                    _ => return Err(invalid("invalid embedded option")),
                }
            }
        }
        Ok(Some('q'))
    }

    fn skip_comments(&mut self) {
        loop {
            if self.is_expanded {
                self.rest = self.rest.trim_start();
            }
            let is_line = self.is_expanded && self.eat("#");
            if !is_line && !self.eat("(?#") {
                return;
            }
            self.rest =
                self.rest.split_once(if is_line { '\n' } else { ')' }).unwrap_or_default().1;
        }
    }

    /// Converts alternatives up to the end of their group.
    fn branches(&mut self, depth: usize) -> Preference {
        if DEPTH_MAX < depth || LOOKAROUNDS_MAX < self.out.lookarounds.len() {
            return Err(too_complex());
        }
        let mut preference = None;
        loop {
            self.skip_comments();
            match (self.rest.chars().next(), depth) {
                (None, 0) => return Ok(preference),
                (None, _) | (Some(')'), 0) => return Err(invalid("parentheses () not balanced")),
                _ if self.eat(")") => return Ok(preference),
                _ if self.eat("|") => {
                    self.put("|");
                    (preference, self.out.has_choices) = (Some(false), true);
                }
                _ if self.constraint(depth)? => {}
                _ => preference = preference.or(self.quantified(depth)?),
            }
        }
    }

    /// Converts a part that matches no character, if one is next.
    fn constraint(&mut self, depth: usize) -> Result<bool, SqlError> {
        let (start, end) = if self.anchors_at_newline { ("(?m:^)", "(?m:$)") } else { ("^", "$") };
        let theirs = ["^", "$", r"\A", r"\Z", r"\m", r"\M", r"\y", r"\Y", "[[:<:]]", "[[:>:]]"];
        if let Some(at) = theirs.iter().position(|text| self.eat(text)) {
            self.put([start, end, "^", "$", r"\<", r"\>", r"\b", r"\B", r"\<", r"\>"][at]);
            return Ok(true);
        }
        let Some(kind) = ["(?=", "(?!", "(?<=", "(?<!"].into_iter().find(|text| self.eat(text))
        else {
            return Ok(false);
        };
        let outer = std::mem::take(&mut self.out.main);
        let was_inside = std::mem::replace(&mut self.is_in_lookaround, true);
        self.branches(depth + 1)?;
        self.is_in_lookaround = was_inside;
        let body = self.out.lookarounds.len();
        let is_behind = kind.contains('<');
        let is_negated = kind.contains('!');
        self.out.lookarounds.push(std::mem::replace(&mut self.out.main, outer));
        self.out.main.roles.push(GroupRole::Around { body, is_behind, is_negated });
        self.put("()");
        Ok(true)
    }

    fn at_quantifier(&self) -> bool {
        matches!(self.rest.as_bytes(), [b'*' | b'+' | b'?', ..] | [b'{', b'0'..=b'9', ..])
    }

    fn quantified(&mut self, depth: usize) -> Preference {
        let start = self.out.main.text.len();
        let atom_preference = self.atom(depth)?;
        self.skip_comments();
        if !self.at_quantifier() {
            return Ok(atom_preference);
        }
        let counts = match self.take() {
            Some('*') => "0,",
            Some('+') => "1,",
            Some('?') => "0,1",
            _ => {
                let (counts, rest) =
                    self.rest.split_once('}').ok_or_else(|| invalid("braces {} not balanced"))?;
                self.rest = rest;
                counts
            }
        };
        let is_lazy = self.eat("?");
        let text = &mut self.out.main.text;
        let end = if is_lazy { "}?" } else { "}" };
        self.out.has_choices |= is_lazy || text.ends_with(')');
        if counts == "1,1" {
            // Its only effect is to replace the preference of the atom.
            let atom = text.split_off(start).replace("}?", "}").replace('}', end);
            text.push_str(&atom);
        } else {
            text.extend(["{", counts, end]);
        }
        Ok(if counts.contains(',') { Some(is_lazy) } else { atom_preference })
    }

    fn atom(&mut self, depth: usize) -> Preference {
        if self.at_quantifier() {
            return Err(invalid("quantifier operand invalid"));
        }
        let text = match self.take().unwrap_or_default() {
            '(' if self.eat("?:") || self.is_in_lookaround => {
                self.put("(?:");
                return self.branches(depth + 1).inspect(|_| self.put(")"));
            }
            '(' => {
                self.out.main.roles.push(GroupRole::Capture);
                let at = self.captures.len();
                let number = self.out.main.roles.len();
                self.captures.push(0);
                self.put("(");
                let preference = self.branches(depth + 1);
                self.put(")");
                self.captures[at] = number;
                return preference;
            }
            '.' if self.stops_at_newline => r"[^\n]".into(),
            '.' => ".".into(),
            '[' => self.brackets()?,
            // The crate would not repeat a part that is always empty.
            '\\' if self.reference()? => "(?:()|()x)".into(),
            '\\' => self.escape()?,
            c => literal(c),
        };
        self.put(&text);
        Ok(None)
    }

    /// Reads the number of a back reference if it is next. Other digits are an octal code.
    fn reference(&mut self) -> Result<bool, SqlError> {
        let before = self.rest;
        let number = self.number(10, 1, 9).unwrap_or(0) as usize;
        if before.starts_with('0') || !(1..=self.captures.len().max(9)).contains(&number) {
            self.rest = before;
            return Ok(false);
        }
        let group =
            self.captures.get(number - 1).filter(|group| **group != 0 && !self.is_in_lookaround);
        let group = *group.ok_or_else(|| invalid("invalid backreference number"))?;
        self.out.main.roles.extend([GroupRole::Reference(group), GroupRole::Failure]);
        Ok(true)
    }

    /// Converts the character or the class after a backslash.
    fn escape(&mut self) -> Result<String, SqlError> {
        let code = match self.number(8, 1, 3).ok_or_else(|| self.take()) {
            Ok(octal) => Some(octal),
            Err(Some(c)) if "dDsSwW".contains(c) => return Ok(format!(r"\{c}")),
            Err(Some('c')) => self.take().map(|c| u32::from(c) % 32),
            Err(Some('u')) => self.number(16, 4, 4),
            Err(Some('U')) => self.number(16, 8, 8),
            Err(Some('x')) => self.number(16, 1, 255),
            Err(Some(c)) if c.is_ascii_alphanumeric() => {
                "abBefnrtv".find(c).map(|at| b"\x07\x08\\\x1b\x0c\n\r\t\x0b"[at].into())
            }
            Err(plain) => plain.map(u32::from),
        };
        code.and_then(char::from_u32).map(literal).ok_or_else(|| invalid(BAD_ESCAPE))
    }

    fn brackets(&mut self) -> Result<String, SqlError> {
        let negated = if self.stops_at_newline { r"[^\n" } else { "[^" };
        let mut out = String::from(if self.eat("^") { negated } else { "[" });
        loop {
            out += &self.member()?;
            if !self.rest.starts_with("-]") && self.eat("-") {
                out.extend(["-", &self.member()?]);
            }
            if self.eat("]") {
                return Ok(out + "]");
            }
        }
    }

    fn member(&mut self) -> Result<String, SqlError> {
        let unclosed = || invalid("brackets [] not balanced");
        let Some(open) = ["[:", "[.", "[="].into_iter().find(|open| self.eat(open)) else {
            return if self.eat("\\") {
                self.escape()
            } else {
                self.take().map(literal).ok_or_else(unclosed)
            };
        };
        let (name, rest) =
            self.rest.split_once(&format!("{}]", &open[1..])).ok_or_else(unclosed)?;
        self.rest = rest;
        match open {
            "[:" if CLASS_NAMES.split(' ').any(|known| known == name) => Ok(format!("[:{name}:]")),
            "[:" => Err(invalid("invalid character class")),
            _ => name
                .parse()
                .map(literal)
                .map_err(|_| SqlError::unsupported("a collating element with a name")),
        }
    }
}
