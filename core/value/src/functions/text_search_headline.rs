//! `ts_headline`: chooses parts of a document, and marks the words of a query in them.
//!
//! A cover is a shortest run of tokens that begins at a word of the query and satisfies it. Covers are extended or cut to
//! the requested length, and the best ones are shown. The choice is that of PostgreSQL 15.

use std::cmp::Reverse;
use std::ops::Range;

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{FunctionDef, Outcome, invalid, text};
use super::text_search::parsed;
use crate::codec::text::invalid as invalid_input;
use crate::datum::Datum;
use crate::search::configuration::{TextConfiguration, WORD_BYTES_MAX, check_length};
use crate::search::tokens::TokenClass::{self, *};
use crate::search::tokens::tokens;
use crate::types::bounds::{WorkBudget, check_size};
use crate::types::compound::Compound;
use crate::types::compound::tsquery::TextQuery;
use crate::types::compound::tsvector::POSITION;
use crate::types::json::{self, Json};
use crate::types::record::take_quoted;
use crate::types::type_table::oid;

functions!(
    #[sql(3743 ts_headline(REGCONFIG, TEXT, TSQUERY, TEXT) -> TEXT, Immutable)]
    #[sql(3744 ts_headline(REGCONFIG, TEXT, TSQUERY) -> TEXT, Immutable)]
    #[sql(3754 ts_headline(TEXT, TSQUERY, TEXT) -> TEXT, Stable)]
    #[sql(3755 ts_headline(TEXT, TSQUERY) -> TEXT, Stable)]
    fn headline(
        configuration: TextConfiguration,
        document: &str,
        query: &Compound,
        options: Option<&str>,
    ) -> Outcome {
        text(Request::new(configuration, query, options)?.headline(document)?)
    }

    #[sql(4201 ts_headline(REGCONFIG, JSONB, TSQUERY, TEXT) -> JSONB, Immutable)]
    #[sql(4202 ts_headline(REGCONFIG, JSONB, TSQUERY) -> JSONB, Immutable)]
    #[sql(4203 ts_headline(JSONB, TSQUERY, TEXT) -> JSONB, Stable)]
    #[sql(4204 ts_headline(JSONB, TSQUERY) -> JSONB, Stable)]
    #[sql(4205 ts_headline(REGCONFIG, JSON, TSQUERY, TEXT) -> JSON, Immutable)]
    #[sql(4206 ts_headline(REGCONFIG, JSON, TSQUERY) -> JSON, Immutable)]
    #[sql(4207 ts_headline(JSON, TSQUERY, TEXT) -> JSON, Stable)]
    #[sql(4208 ts_headline(JSON, TSQUERY) -> JSON, Stable)]
    fn json_headline(
        function: &FunctionDef,
        configuration: TextConfiguration,
        document: &str,
        query: &Compound,
        options: Option<&str>,
    ) -> Outcome {
        let mut out = String::new();
        Request::new(configuration, query, options)?
            .write_json(&json::parse(document, "json")?, &mut out)?;
        Ok(Datum::Json(
            if function.returns == oid::JSONB { json::canonical(&out)? } else { out }.into(),
        ))
    }
);

/// The query and the options of a call.
struct Request {
    configuration: TextConfiguration,
    query: Option<TextQuery>,
    budget: WorkBudget,
    /// The texts before and after a word of the query, and between two fragments.
    marks: [String; 3],
    words_min: usize,
    words_max: usize,
    short_bytes: usize,
    fragments_max: usize,
    shows_all: bool,
}

/// Removes `name = value` from a list of options.
fn take_option<'a>(rest: &mut &'a str) -> Option<(&'a str, String)> {
    let (name, after) = rest.split_once('=')?;
    *rest = after.trim_start();
    let first = rest.chars().next()?;
    let ends = |c: char| c == ',' || c.is_whitespace();
    let value = take_quoted(rest, if first == '"' { '"' } else { '\'' }, ends)?;
    *rest = rest.trim_start_matches(ends);
    Some((name.trim().trim_matches('"'), value))
}

impl Request {
    fn new(
        configuration: TextConfiguration,
        query: &Compound,
        options: Option<&str>,
    ) -> Result<Self, SqlError> {
        // Begin with the defaults of PostgreSQL, and apply each option.
        let mut marks = ["<b>", "</b>", " ... "].map(String::from);
        let mut numbers = [15i32, 35, 3, 0];
        let mut shows_all = false;
        let options = options.unwrap_or_default();
        let budget = WorkBudget::begin();
        let mut rest = options.trim_start_matches([' ', ',']);
        while !rest.is_empty() {
            budget.spend(1)?;
            let wrong = || {
                SqlError::new(
                    sqlstate::SYNTAX_ERROR,
                    format!("invalid parameter list format: \"{options}\""),
                )
            };
            let (name, value) = take_option(&mut rest).ok_or_else(wrong)?;
            let among = |names: &[&str]| {
                names.iter().position(|known_name| known_name.eq_ignore_ascii_case(name))
            };
            if let Some(at) = among(&["StartSel", "StopSel", "FragmentDelimiter"]) {
                if i16::try_from(value.len()).is_err() {
                    return Err(invalid(&format!("value for \"{name}\" is too long")));
                }
                marks[at] = value;
            } else if let Some(at) = among(&["MinWords", "MaxWords", "ShortWord", "MaxFragments"]) {
                numbers[at] = value.trim().parse().map_err(|_| invalid_input("integer", &value))?;
            } else if name.eq_ignore_ascii_case("HighlightAll") {
                shows_all = ["1", "on", "true", "t", "y", "yes"]
                    .iter()
                    .any(|spelling| spelling.eq_ignore_ascii_case(&value));
            } else {
                return Err(invalid(&format!("unrecognized headline parameter: \"{name}\"")));
            }
        }

        // The numbers are MinWords, MaxWords, ShortWord and MaxFragments. HighlightAll skips their checks.
        match numbers {
            _ if shows_all => {}
            [least, most, ..] if most <= least => {
                return Err(invalid("MinWords should be less than MaxWords"));
            }
            [i32::MIN..=0, ..] => return Err(invalid("MinWords should be positive")),
            [_, _, i32::MIN..=-1, _] => return Err(invalid("ShortWord should be >= 0")),
            [.., i32::MIN..=-1] => return Err(invalid("MaxFragments should be >= 0")),
            _ => {} // valid
        }
        let [words_min, words_max, short_bytes, fragments_max] =
            numbers.map(|number| number.max(0) as usize);
        Ok(Self {
            configuration,
            query: parsed(query)?,
            budget,
            marks,
            words_min,
            words_max,
            short_bytes,
            fragments_max,
            shows_all,
        })
    }

    /// Writes a value with the headline of each string.
    fn write_json(&self, value: &Json<'_>, out: &mut String) -> Result<(), SqlError> {
        shardforge_base::stack::check()?;
        match value {
            Json::Null => out.push_str("null"),
            Json::Bool(flag) => out.push_str(&flag.to_string()),
            Json::Number(number) => out.push_str(number),
            Json::String(string) => json::quote(out, &self.headline(string)?),
            Json::Array(items) => {
                out.push('[');
                for (at, item) in items.iter().enumerate() {
                    out.extend((0 < at).then_some(','));
                    self.write_json(item, out)?;
                }
                out.push(']');
            }
            Json::Object(members) => {
                out.push('{');
                for (at, (key, item)) in members.iter().enumerate() {
                    out.extend((0 < at).then_some(','));
                    json::quote(out, key);
                    out.push(':');
                    self.write_json(item, out)?;
                }
                out.push('}');
            }
        }
        check_size(out.len())
    }

    fn headline(&self, text: &str) -> Result<String, SqlError> {
        let document = Document::new(self, text)?;

        // Choose the parts: the whole document, the best cover of the query, or several fragments.
        let mut parts = match self.fragments_max {
            0 if self.shows_all => Vec::from_iter(Some(0..document.tokens.len())),
            0 => {
                let all = document
                    .covers()?
                    .into_iter()
                    .map(|cover| (document.fitted(&cover), cover.end));
                let best = all.rev().max_by_key(|(part, end)| {
                    (*end <= part.end, document.hits(part), document.is_edge(part.end - 1))
                });
                Vec::from_iter(best.map(|(part, _)| part))
            }
            _ => document.fragments()?,
        };

        // Without a match, show the start of the document.
        if parts.is_empty() {
            parts.push(0..document.end_after(0, self.words_min));
        }

        // Write the parts with the words of the query marked. A delimiter stands where tokens are left out.
        let [open, close, between] = &self.marks;
        let mut out = String::new();
        for (at, part) in parts.iter().enumerate() {
            if 0 < at
                && document.tokens[parts[at - 1].end..part.start].iter().any(|token| !token.is_copy)
            {
                out.push_str(between);
            }
            for token in &document.tokens[part.clone()] {
                match token.class {
                    _ if token.is_copy || has_parts(token.class) => {}
                    Tag if !self.shows_all => out.push(' '),
                    _ if token.operand.is_some() => {
                        out.extend([open.as_str(), token.text, close.as_str()])
                    }
                    _ => out.push_str(token.text),
                }
                check_size(out.len())?;
            }
        }
        Ok(out)
    }
}

/// Whether the parser also returns the parts of such a token, as for `foo-bar`. A headline shows only the parts.
fn has_parts(class: TokenClass) -> bool {
    matches!(class, Url | NumberHyphenated | AsciiHyphenated | Hyphenated)
}

struct Token<'a> {
    class: TokenClass,
    text: &'a str,
    position: u16,
    /// The operand of the query that it matches. It has a copy for each further one.
    operand: Option<&'a TextQuery>,
    is_copy: bool,
}

struct Document<'a> {
    request: &'a Request,
    tokens: Vec<Token<'a>>,
    /// The places of the words, of those that the query names, and of those at which a headline may begin or end.
    words: Vec<usize>,
    hits: Vec<usize>,
    edges: Vec<usize>,
}

/// Returns those of some ascending places that are in a range.
fn within(places: &[usize], range: Range<usize>) -> &[usize] {
    let before = &places[..places.partition_point(|at| *at < range.end)];
    &before[before.partition_point(|at| *at < range.start)..]
}

impl<'a> Document<'a> {
    fn new(request: &'a Request, text: &'a str) -> Result<Self, SqlError> {
        check_length(text.len())?;
        let nodes = Vec::from_iter(request.query.iter().flat_map(TextQuery::nodes));
        let mut all = Vec::new();
        let mut position = 0;
        request.budget.spend(4 + nodes.len() as u64 / 16)?;

        // Split the text into tokens. A token gets a copy for each further operand of the query that it matches.
        for (class, text) in
            tokens(text)?.into_iter().filter(|(_, token_text)| token_text.len() <= WORD_BYTES_MAX)
        {
            let found = request.configuration.lexeme(class, text);
            position = POSITION.min(position + u16::from(found.is_some()));
            let lexeme = found.flatten();
            let before = all.len();
            let mut operands = nodes
                .iter()
                .copied()
                .filter(|node| lexeme.as_ref().is_some_and(|word| node.names(word)));
            all.push(Token { class, text, position, operand: operands.next(), is_copy: false });
            all.extend(operands.map(|operand| Token {
                class,
                text,
                position,
                operand: Some(operand),
                is_copy: true,
            }));
            request.budget.spend((all.len() - before + nodes.len() / 16) as u64)?;
        }

        // List the words, the hits, and the tokens at which a part may begin or end.
        let is_word =
            |token: &Token<'_>| !matches!(token.class, Blank | Tag) && !has_parts(token.class);
        let is_hit = |token: &Token<'_>| token.operand.is_some() && !token.is_copy;
        let is_edge = |token: &Token<'_>| {
            let is_sign = matches!(
                token.class,
                Scientific | Version | Decimal | Signed | Unsigned | Protocol | Entity
            );
            is_hit(token) || is_word(token) && !is_sign && request.short_bytes < token.text.len()
        };
        let places = |test: &dyn Fn(&Token<'_>) -> bool| {
            Vec::from_iter((0..all.len()).filter(|at| test(&all[*at])))
        };
        Ok(Self {
            request,
            words: places(&is_word),
            hits: places(&is_hit),
            edges: places(&is_edge),
            tokens: all,
        })
    }

    fn words(&self, range: &Range<usize>) -> usize {
        within(&self.words, range.clone()).len()
    }

    fn hits(&self, range: &Range<usize>) -> usize {
        within(&self.hits, range.clone()).len()
    }

    fn is_edge(&self, at: usize) -> bool {
        self.edges.binary_search(&at).is_ok()
    }

    /// Returns the end of the shortest range with a number of words, or of the document.
    fn end_after(&self, start: usize, words: usize) -> usize {
        let end = self.tokens.len();
        words.checked_sub(1).map_or(start, |last| {
            within(&self.words, start..end).get(last).map_or(end, |at| at + 1)
        })
    }

    /// Returns the start of the shortest range with a number of words, or of the document.
    fn start_before(&self, end: usize, words: usize) -> usize {
        words.checked_sub(1).map_or(end, |first| {
            within(&self.words, 0..end).iter().nth_back(first).map_or(0, |at| *at)
        })
    }

    /// Returns the cover that begins at each word of the query, as a range of tokens. A cover of more than `longest` tokens is left out.
    fn covers(&self) -> Result<Vec<Range<usize>>, SqlError> {
        let Request { query: Some(query), budget, words_max, fragments_max, .. } = self.request
        else {
            return Ok(Vec::new());
        };
        let longest = (words_max * 10).max(100).saturating_mul(1.max(*fragments_max));
        let named =
            Vec::from_iter((0..self.tokens.len()).filter(|at| self.tokens[*at].operand.is_some()));
        let mut all = Vec::new();
        for &first in &named {
            let near = within(&named, first..longest.saturating_add(first));
            for (count, last) in near.iter().enumerate() {
                // Returns the positions of an operand among the tokens from `first` to `last`.
                let lookup = |node: &TextQuery| {
                    budget.spend(1 + count as u64 / 16)?;
                    let part = near[..=count].iter().map(|at| &self.tokens[*at]);
                    let positions = Vec::from_iter(
                        part.filter(|token| {
                            token.operand.is_some_and(|operand| std::ptr::eq(operand, node))
                        })
                        .map(|token| token.position),
                    );
                    Ok(if positions.is_empty() { Vec::new() } else { vec![positions] })
                };
                if query.holds(&lookup, budget)? {
                    all.push(first..last + 1);
                    break;
                }
            }
        }
        Ok(all)
    }

    /// Cuts or extends a cover to the length of a headline.
    fn fitted(&self, cover: &Range<usize>) -> Range<usize> {
        let Request { words_min, words_max, .. } = *self.request;
        let shortest = self.end_after(cover.start, words_min);
        let longest = self.end_after(cover.start, words_max);
        // Cut a long cover after its last edge within the limits. An edge is a token at which a headline may begin or end.
        if words_max <= self.words(cover) {
            let last = longest.min(cover.end - 1);
            let least = self.start_before(last + 1, words_max - words_min);
            return cover.start
                ..within(&self.edges, least..last + 1)
                    .last()
                    .map_or(least, |at| longest.min(at + 1));
        }
        // Extend a short cover to the first edge that gives it enough words.
        let end = within(&self.edges, shortest.max(cover.end) - 1..longest)
            .first()
            .map_or(longest, |at| at + 1);
        if words_min <= self.words(&(cover.start..end)) {
            return cover.start..end;
        }
        // The document ends too early, so extend the start, too.
        let first = self.start_before(end, words_max);
        within(&self.edges, first..self.start_before(end, words_min) + 1)
            .last()
            .map_or(first, |at| *at)..end
    }

    /// Divides the covers into pieces that fit a fragment. Returns each with its numbers of hits and of words, the best first.
    fn pieces(&self) -> Result<Vec<(Range<usize>, usize, usize)>, SqlError> {
        let mut all = Vec::new();
        for mut rest in self.covers()? {
            while !rest.is_empty() {
                self.request.budget.spend(4)?;
                let start = within(&self.hits, rest.clone()).first().map_or(rest.end - 1, |at| *at);
                let counted = start..self.end_after(start, self.request.words_max).min(rest.end);
                let end = match within(&self.hits, start..counted.end + 1).last() {
                    Some(last) if counted.end + 1 < rest.end => last + 1,
                    _ => rest.end, // the rest fits
                };
                let cut = self.words(&(end..rest.end.min(counted.end + 1)));
                all.push((
                    start..end,
                    self.hits(&counted),
                    self.words(&counted).saturating_sub(cut),
                ));
                rest.start = end;
            }
        }
        all.sort_by_key(|(_, hits, words)| (Reverse(*hits), *words));
        Ok(all)
    }

    /// Returns the best pieces that do not overlap, extended at both ends, in the order of the document.
    fn fragments(&self) -> Result<Vec<Range<usize>>, SqlError> {
        let mut chosen: Vec<Range<usize>> = Vec::new();
        for (piece, _, words) in self.pieces()? {
            let at = chosen.partition_point(|earlier| earlier.end <= piece.start);
            let free = chosen[..at].last().map_or(0, |earlier| earlier.end)
                ..chosen.get(at).map_or(self.tokens.len(), |later| later.start);
            if free.end < piece.end || chosen.len() == self.request.fragments_max {
                continue;
            }
            self.request.budget.spend(chosen.len() as u64 / 64)?;
            // At most half of the missing words go before the piece, and the rest after it. `free` is the gap between its neighbors.
            let spare = self.request.words_max.saturating_sub(words);
            let first = self.start_before(piece.start, spare / 2).max(free.start);
            let start =
                within(&self.edges, first..piece.start).first().map_or(piece.start, |at| *at);
            let last =
                self.end_after(piece.end, spare - self.words(&(start..piece.start))).min(free.end);
            chosen.insert(
                at,
                start..within(&self.edges, piece.end..last).last().map_or(piece.end, |at| at + 1),
            );
        }
        Ok(chosen)
    }
}
