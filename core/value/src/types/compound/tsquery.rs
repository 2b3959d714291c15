//! The type `tsquery`. Its part is its normalized text.

use super::Compound;
use super::tsvector::{self, POSITION};
use crate::datum::Datum;
use crate::search::configuration::TextConfiguration;
use crate::types::bounds::WorkBudget;
use crate::types::record::take_quoted;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, sqlstate};
use std::collections::BTreeSet;

/// Maximum number of operands, negations and parentheses. It bounds all recursion over a query.
const ITEMS_MAX: usize = 500;

/// Returns the positions of each lexeme that an operand matches. The list of a lexeme without positions is empty.
pub(crate) type OperandPositions<'a> = &'a dyn Fn(&TextQuery) -> Result<Vec<Vec<u16>>, SqlError>;

/// Checks the distance of a phrase. Fails with 22023.
pub(crate) fn distance(number: i64) -> Result<u16, SqlError> {
    u16::try_from(number).ok().filter(|number| *number <= POSITION + 1).ok_or_else(|| {
        let message =
            "distance in phrase operator must be an integer value between zero and 16384 inclusive";
        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
    })
}

/// A text search query.
#[derive(Clone)]
pub(crate) enum TextQuery {
    /// A lexeme, a bit for each accepted weight, and whether it is a prefix.
    Word(String, u8, bool),
    Not(Box<Self>),
    And(Box<[Self; 2]>),
    Or(Box<[Self; 2]>),
    /// The second query follows the first one at a distance.
    Phrase(Box<[Self; 2]>, u16),
}

/// A part of a query, with the number of stop words that were removed at its ends.
#[derive(Default)]
struct Piece {
    query: Option<TextQuery>,
    before: u16,
    after: u16,
}

impl Piece {
    fn of(query: Option<TextQuery>) -> Self {
        Self { query, before: 0, after: 0 }
    }

    fn followed_by(self, next: Self, distance: u16) -> Self {
        let gap = (self.after + distance + next.before).min(POSITION + 1);
        match (self.query, next.query) {
            (Some(left), Some(right)) => Self {
                query: Some(TextQuery::Phrase([left, right].into(), gap)),
                before: self.before,
                after: next.after,
            },
            (None, None) => Self { query: None, before: gap, after: gap },
            (None, query) => Self { query, before: gap, after: next.after },
            (query, None) => Self { query, before: self.before, after: gap },
        }
    }
}

struct QueryParser<'a> {
    text: &'a str,
    rest: &'a str,
    items: usize,
    configuration: Option<&'a TextConfiguration>,
}

impl QueryParser<'_> {
    fn eat(&mut self, sign: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    fn wrong(&self) -> SqlError {
        SqlError::new(sqlstate::SYNTAX_ERROR, format!("syntax error in tsquery: \"{}\"", self.text))
    }

    fn count(&mut self) -> Result<(), SqlError> {
        self.items += 1;
        if ITEMS_MAX < self.items {
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "tsquery is too large"));
        }
        Ok(())
    }

    /// Parses operands that are joined by `|` or by `&`.
    fn list(&mut self, sign: char) -> Result<Piece, SqlError> {
        let mut all = Piece::default();
        loop {
            let next = if sign == '|' { self.list('&')? } else { self.phrase()? };
            all = match (all.query, next.query) {
                (Some(left), Some(right)) if sign == '|' => {
                    Piece::of(Some(TextQuery::Or([left, right].into())))
                }
                (Some(left), Some(right)) => Piece::of(Some(TextQuery::And([left, right].into()))),
                (None, None) if next.before < all.before => Piece { query: None, ..all },
                (None, query) => Piece { query, ..next },
                (query, None) => Piece { query, ..all },
            };
            if !self.eat(sign) {
                return Ok(all);
            }
        }
    }

    fn phrase(&mut self) -> Result<Piece, SqlError> {
        let mut all = self.operand()?;
        while self.eat('<') {
            let (distance, rest) = self.rest.split_once('>').ok_or_else(|| self.wrong())?;
            let number = if distance == "-" { Ok(1) } else { distance.parse::<u32>() };
            let distance = self::distance(number.map_err(|_| self.wrong())?.into())?;
            self.rest = rest;
            all = all.followed_by(self.operand()?, distance);
        }
        Ok(all)
    }

    fn operand(&mut self) -> Result<Piece, SqlError> {
        // An operand is a negation, a query in parentheses, or a word.
        if self.eat('!') {
            self.count()?;
            let inner = self.operand()?;
            return Ok(Piece {
                query: inner.query.map(|query| TextQuery::Not(query.into())),
                ..inner
            });
        }
        if self.eat('(') {
            self.count()?;
            let inner = stacker::maybe_grow(128 << 10, 1 << 20, || self.list('|'))?;
            return if self.eat(')') { Ok(inner) } else { Err(self.wrong()) };
        }
        if self.rest.is_empty() {
            return Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                format!("no operand in tsquery: \"{}\"", self.text),
            ));
        }

        // Read the word and its flags: weights, and `*` for a prefix.
        let word =
            take_quoted(&mut self.rest, '\'', |c| ":&|!()<".contains(c) || c.is_whitespace());
        let word = word.filter(|word| !word.is_empty()).ok_or_else(|| self.wrong())?;
        let mut flags = "";
        if let Some(rest) = self.rest.strip_prefix(':') {
            self.rest = rest.trim_start_matches(|c| "*abcdABCD".contains(c));
            flags = &rest[..rest.len() - self.rest.len()];
        }
        let weights =
            flags.chars().filter_map(tsvector::weight).fold(0, |bits, weight| bits | 1 << weight);

        // A configuration may split the word into several lexemes, which form a phrase.
        let lexemes = match self.configuration {
            Some(configuration) => configuration.lexemes(&word)?,
            None => vec![Some(word)],
        };
        let mut all = Piece::default();
        for lexeme in lexemes {
            self.count()?;
            all = all.followed_by(
                Piece::of(lexeme.map(|word| TextQuery::Word(word, weights, flags.contains('*')))),
                1,
            );
        }
        Ok(Piece::of(all.query))
    }
}

/// Parses a query, and converts its words to lexemes if there is a configuration. `None` if no word remains.
pub(crate) fn parse(
    text: &str,
    configuration: Option<&TextConfiguration>,
) -> Result<Option<TextQuery>, SqlError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    let mut parser = QueryParser { text, rest: text, items: 0, configuration };
    let piece = parser.list('|')?;
    if parser.rest.is_empty() { Ok(piece.query) } else { Err(parser.wrong()) }
}

pub(crate) fn datum(query: Option<TextQuery>) -> Datum {
    Compound::datum(
        oid::TSQUERY,
        vec![Datum::text(&query.map(|query| query.text(0)).unwrap_or_default())],
    )
}

/// Quotes a text as one operand.
pub(crate) fn operand(text: &str) -> String {
    tsvector::quoted(text)
}

pub(super) fn send(query: &Compound, out: &mut Vec<u8>) {
    let query = parse(query.text(), None).ok().flatten();
    let nodes = query.as_ref().map_or_else(Vec::new, TextQuery::nodes);
    out.extend((nodes.len() as u32).to_be_bytes());
    for node in nodes {
        match node {
            TextQuery::Word(word, weights, prefix) => out.extend(
                [1, *weights, u8::from(*prefix)].into_iter().chain(word.bytes()).chain([0]),
            ),
            TextQuery::Not(_) => out.extend([2, 1]),
            TextQuery::And(_) => out.extend([2, 2]),
            TextQuery::Or(_) => out.extend([2, 3]),
            TextQuery::Phrase(_, distance) => out.extend([[2, 4], distance.to_be_bytes()].concat()),
        }
    }
}

/// The positions at which matches of a part of a phrase end.
#[derive(Default)]
struct Matches {
    ends: BTreeSet<u32>,
    /// It matches at all other positions instead.
    is_negated: bool,
    width: u32,
}

impl TextQuery {
    /// Returns all nodes: each operator before its right and its left operand.
    pub(crate) fn nodes(&self) -> Vec<&Self> {
        let mut nodes = Vec::new();
        let mut open = vec![self];
        while let Some(node) = open.pop() {
            nodes.push(node);
            match node {
                Self::Word(..) => {}
                Self::Not(inner) => open.push(inner),
                Self::And(pair) | Self::Or(pair) | Self::Phrase(pair, _) => {
                    open.extend(pair.iter())
                }
            }
        }
        nodes
    }

    /// Returns the text, in parentheses if the operator's precedence is below `least`.
    pub(crate) fn text(&self, least: u8) -> String {
        let (pair, sign, precedence) = match self {
            Self::Word(word, weights, prefix) => {
                let letters = "ABCD"
                    .chars()
                    .zip([8, 4, 2, 1])
                    .filter(|(_, bit)| weights & bit != 0)
                    .map(|(letter, _)| letter);
                let flags: String = prefix.then_some('*').into_iter().chain(letters).collect();
                return format!(
                    "{}{}{flags}",
                    operand(word),
                    if flags.is_empty() { "" } else { ":" }
                );
            }
            Self::Not(inner) => return format!("!{}", inner.text(4)),
            Self::Or(pair) => (pair, "|".to_owned(), 1),
            Self::And(pair) => (pair, "&".to_owned(), 2),
            Self::Phrase(pair, 1) => (pair, "<->".to_owned(), 3),
            Self::Phrase(pair, distance) => (pair, format!("<{distance}>"), 3),
        };
        let text = format!(
            "{} {sign} {}",
            pair[0].text(precedence),
            pair[1].text(precedence + u8::from(precedence == 3))
        );
        if precedence < least { format!("( {text} )") } else { text }
    }

    /// Returns the word of an operand.
    pub(crate) fn word(&self) -> Option<&str> {
        if let Self::Word(word, ..) = self { Some(word) } else { None }
    }

    /// Whether this is an operand that matches a lexeme.
    pub(crate) fn names(&self, lexeme: &str) -> bool {
        matches!(self, Self::Word(word, _, prefix) if word == lexeme || *prefix && lexeme.starts_with(word.as_str()))
    }

    /// Returns the lexemes that an operand matches, with their positions.
    pub(crate) fn entries<'a>(
        &self,
        vector: &'a Compound,
    ) -> impl Iterator<Item = (&'a str, Vec<u16>)> {
        tsvector::entries(vector, self.word().unwrap_or_default())
            .take_while(move |(held, _)| self.names(held))
    }

    /// Returns the positions of each lexeme that an operand matches, whatever their weights are.
    pub(crate) fn occurrences(
        &self,
        vector: &Compound,
        budget: &WorkBudget,
    ) -> Result<Vec<Vec<u16>>, SqlError> {
        self.entries(vector)
            .map(|(_, positions)| budget.spend(1 + positions.len() as u64 / 8).map(|()| positions))
            .collect()
    }

    /// Whether an operand accepts the weight of a position.
    pub(crate) fn accepts(&self, position: u16) -> bool {
        matches!(self, Self::Word(_, weights, _) if *weights == 0 || weights >> (position >> 14) & 1 == 1)
    }

    /// Whether a document satisfies the query.
    pub(crate) fn matches(&self, vector: &Compound, budget: &WorkBudget) -> Result<bool, SqlError> {
        let lookup = |word: &Self| {
            let mut all = word.occurrences(vector, budget)?;
            all.retain(|positions| {
                positions.is_empty() || positions.iter().any(|at| word.accepts(*at))
            });
            all.iter_mut().for_each(|positions| positions.retain(|at| word.accepts(*at)));
            Ok(all)
        };
        self.holds(&lookup, budget)
    }

    /// Whether the query is true if its operands have these positions.
    pub(crate) fn holds(
        &self,
        lookup: OperandPositions<'_>,
        budget: &WorkBudget,
    ) -> Result<bool, SqlError> {
        Ok(match self {
            Self::Word(..) => !lookup(self)?.is_empty(),
            Self::Not(inner) => !inner.holds(lookup, budget)?,
            Self::And(pair) => pair[0].holds(lookup, budget)? && pair[1].holds(lookup, budget)?,
            Self::Or(pair) => pair[0].holds(lookup, budget)? || pair[1].holds(lookup, budget)?,
            Self::Phrase(..) => self.places(lookup, budget)?.is_some_and(|found| found.is_any()),
        })
    }

    /// Returns `None` if the result depends on a lexeme without positions.
    fn places(
        &self,
        lookup: OperandPositions<'_>,
        budget: &WorkBudget,
    ) -> Result<Option<Matches>, SqlError> {
        // Words and negations return here. The other operators combine the matches of two operands.
        let (left, right) = match self {
            Self::Word(..) => {
                let all = lookup(self)?;
                if all.iter().any(Vec::is_empty) {
                    return Ok(None);
                }
                let all = all.into_iter().flatten();
                return Ok(Some(Matches {
                    ends: all.map(|at| u32::from(at & POSITION)).collect(),
                    is_negated: false,
                    width: 0,
                }));
            }
            Self::Not(inner) => {
                let found = inner.places(lookup, budget)?;
                return Ok(found.map(|found| Matches { is_negated: !found.is_negated, ..found }));
            }
            Self::And(pair) | Self::Or(pair) | Self::Phrase(pair, _) => {
                (pair[0].places(lookup, budget)?, pair[1].places(lookup, budget)?)
            }
        };

        // If one operand is undecided, AND and a phrase still fail when the other has no match.
        let (Some(left), Some(right)) = (&left, &right) else {
            return Ok(left
                .or(right)
                .filter(|known| !known.is_any() && !matches!(self, Self::Or(_))));
        };
        // An operand without a match has no width.
        if !(matches!(self, Self::Or(_)) || left.is_any() && right.is_any()) {
            return Ok(Some(Matches::default()));
        }

        // Shift the positions of both operands to the end of the combined match.
        let [before, after] =
            [left, right].map(|operand| if operand.is_any() { operand.width } else { 0 });
        let (width, shift) = match self {
            Self::Phrase(_, distance) => (before + u32::from(*distance) + after, 0),
            _ => (before.max(after), before.saturating_sub(after)),
        };
        let lefts: BTreeSet<u32> = left.ends.iter().map(|at| at + width - before).collect();
        let rights: BTreeSet<u32> = right.ends.iter().map(|at| at + shift).collect();
        budget.spend((lefts.len() + rights.len()) as u64)?;

        // Combine the positions. A negated result lists those at which it does not match.
        let holds = |a: bool, b: bool| {
            let a = a != left.is_negated;
            let b = b != right.is_negated;
            if let Self::Or(_) = self { a || b } else { a && b }
        };
        let is_negated = holds(false, false);
        let ends = lefts
            .union(&rights)
            .filter(|at| holds(lefts.contains(at), rights.contains(at)) != is_negated);
        Ok(Some(Matches { ends: ends.copied().collect(), is_negated, width }))
    }
}

impl Matches {
    fn is_any(&self) -> bool {
        self.is_negated || !self.ends.is_empty()
    }
}
