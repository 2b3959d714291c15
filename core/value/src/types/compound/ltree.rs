//! The types `ltree`, `lquery` and `ltxtquery`. The part of each is its normalized text.
//!
//! A dot sorts before all characters of labels, so the texts of paths have the order of their labels.

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;

use super::Compound;
use super::tsquery::{self, TextQuery};
use crate::datum::Datum;
use crate::search::tokens::is_alphanumeric;
use crate::types::bounds::WorkBudget;
use crate::types::case::lower_case;
use crate::types::type_table::oid;

const LEVELS_MAX: usize = 65_535;
const LABEL_CHARACTERS_MAX: usize = 255;
/// The flags of a label in a query: it matches words between underscores, ignores case, or is a prefix.
const FLAGS: [char; 3] = ['%', '@', '*'];

/// Converts text to a value of one of the types.
pub(crate) fn parse(ty: u32, text: &str) -> Result<Datum, SqlError> {
    WorkBudget::begin().spend(text.len() as u64 / 4)?;
    let normal = match ty {
        oid::LTREE if text.is_empty() => String::new(),
        oid::LTREE => PathParser { ty: "ltree", text, rest: text }
            .list("labels", PathParser::label)?
            .join("."),
        oid::LQUERY => Vec::from_iter(levels(text)?.iter().map(Level::text)).join("."),
        _ => search_text(&search(text)?, true), // ltxtquery
    };
    Ok(Compound::datum(ty, vec![Datum::text(&normal)]))
}

/// Returns the labels of a path.
pub(crate) fn labels(path: &Compound) -> Vec<&str> {
    work::charge(path.text().len() as u64 / 16);
    path.text().split_terminator('.').collect()
}

fn is_in_label(c: char) -> bool {
    c == '_' || is_alphanumeric(c)
}

/// Returns a label of a query with its flags in their normal order.
fn with_flags(word: &str) -> String {
    word.trim_end_matches(FLAGS)
        .chars()
        .chain(FLAGS.into_iter().filter(|flag| word.contains(*flag)))
        .collect()
}

/// An item of an `lquery`.
struct Level<'a> {
    /// The alternatives with their flags. Without any, each label matches.
    words: Vec<&'a str>,
    is_negated: bool,
    /// The least and the greatest number of labels.
    count: Option<(usize, usize)>,
}

impl Level<'_> {
    fn text(&self) -> String {
        let count = match self.count {
            None => String::new(),
            Some((0, LEVELS_MAX)) if self.words.is_empty() => String::new(),
            Some((low, high)) if low == high => format!("{{{low}}}"),
            Some((low, high)) => {
                let shown = |count: usize, default| {
                    if count == default { String::new() } else { count.to_string() }
                };
                format!("{{{},{}}}", shown(low, 0), shown(high, LEVELS_MAX))
            }
        };
        let sign = if self.words.is_empty() { "*" } else { &"!"[..usize::from(self.is_negated)] };
        format!(
            "{sign}{}{count}",
            Vec::from_iter(self.words.iter().map(|word| with_flags(word))).join("|")
        )
    }
}

fn levels(text: &str) -> Result<Vec<Level<'_>>, SqlError> {
    PathParser { ty: "lquery", text, rest: text }.list("items", PathParser::level)
}

struct PathParser<'a> {
    ty: &'static str,
    text: &'a str,
    rest: &'a str,
}

impl<'a> PathParser<'a> {
    fn eat(&mut self, sign: char) -> bool {
        self.rest.strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self, test: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) =
            self.rest.split_at(self.rest.find(|c| !test(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn position(&self) -> usize {
        self.text[..self.text.len() - self.rest.len()].chars().count() + 1
    }

    fn wrong(&self) -> SqlError {
        let error = |place: &str| {
            SqlError::new(sqlstate::SYNTAX_ERROR, format!("{} syntax error{place}", self.ty))
        };
        match self.rest {
            "" => error("").detail("Unexpected end of input."),
            _ => error(&format!(" at character {}", self.position())),
        }
    }

    fn list<T>(
        mut self,
        what: &str,
        item: fn(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        let count = self.text.split('.').count();
        if LEVELS_MAX < count {
            let message = format!(
                "number of {} {what} ({count}) exceeds the maximum allowed ({LEVELS_MAX})",
                self.ty
            );
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let mut all = vec![item(&mut self)?];
        while self.eat('.') {
            all.push(item(&mut self)?);
        }
        if self.rest.is_empty() { Ok(all) } else { Err(self.wrong()) }
    }

    fn label(&mut self) -> Result<&'a str, SqlError> {
        let label = self.take(is_in_label);
        match label.chars().count() {
            0 => Err(self.wrong()),
            1..=LABEL_CHARACTERS_MAX => Ok(label),
            len => Err(SqlError::new(SqlState::new("42622"), "label string is too long")
                .detail(format!("Label length is {len}, must be at most {LABEL_CHARACTERS_MAX}, at character {}.", self.position()))),
        }
    }

    fn level(&mut self) -> Result<Level<'a>, SqlError> {
        if self.eat('*') {
            return Ok(Level {
                words: Vec::new(),
                is_negated: false,
                count: self.count()?.or(Some((0, LEVELS_MAX))),
            });
        }
        let is_negated = self.eat('!');
        let mut words = Vec::new();
        while words.is_empty() || self.eat('|') {
            if LEVELS_MAX <= words.len() {
                let message = "lquery level has too many variants";
                return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
            }
            let start = self.rest;
            words.push(&start[..self.label()?.len() + self.take(|c| FLAGS.contains(&c)).len()]);
        }
        Ok(Level { words, is_negated, count: self.count()? })
    }

    fn count(&mut self) -> Result<Option<(usize, usize)>, SqlError> {
        if !self.eat('{') {
            return Ok(None);
        }
        let low = self.limit("Low", 0)?;
        let high = if self.eat(',') {
            self.limit("High", low.unwrap_or(0))?.or(Some(LEVELS_MAX))
        } else {
            low
        };
        let high = high.filter(|_| self.eat('}')).ok_or_else(|| self.wrong())?;
        Ok(Some((low.unwrap_or(0), high)))
    }

    fn limit(&mut self, which: &str, least: usize) -> Result<Option<usize>, SqlError> {
        let digits = self.take(|c| c.is_ascii_digit());
        let (state, problem) = match digits.parse::<u16>().map(usize::from) {
            _ if digits.is_empty() => return Ok(None),
            Ok(number) if least <= number => return Ok(Some(number)),
            Ok(number) => (
                sqlstate::SYNTAX_ERROR,
                format!("Low limit ({least}) is greater than high limit ({number})"),
            ),
            Err(_) => (
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("{which} limit ({digits}) exceeds the maximum allowed ({LEVELS_MAX})"),
            ),
        };
        Err(SqlError::new(state, "lquery syntax error")
            .detail(format!("{problem}, at character {}.", self.position() - digits.len())))
    }
}

/// Parses an `ltxtquery`. Its syntax is a part of that of `tsquery`.
fn search(text: &str) -> Result<TextQuery, SqlError> {
    let wrong = || SqlError::new(sqlstate::SYNTAX_ERROR, "operand syntax error");
    let mut words = text.split(|c: char| c.is_whitespace() || "&|!()".contains(c));
    if words.any(|word| {
        word.starts_with(FLAGS) || !word.trim_end_matches(FLAGS).chars().all(is_in_label)
    }) {
        return Err(wrong());
    }
    tsquery::parse(text, None)
        .map_err(|error| SqlError::new(error.state, "syntax error"))?
        .ok_or_else(wrong)
}

fn search_text(query: &TextQuery, is_enclosed: bool) -> String {
    let both = |pair: &[TextQuery; 2], sign: &str| {
        pair.each_ref().map(|operand| search_text(operand, false)).join(sign)
    };
    match query {
        TextQuery::Word(word, ..) => with_flags(word),
        TextQuery::Not(inner) if inner.word().is_some() => format!("!{}", search_text(inner, true)),
        TextQuery::Not(inner) => format!("!( {} )", search_text(inner, true)),
        TextQuery::Or(pair) if is_enclosed => both(pair, " | "),
        TextQuery::Or(pair) => format!("( {} )", both(pair, " | ")),
        TextQuery::And(pair) | TextQuery::Phrase(pair, _) => both(pair, " & "),
    }
}

/// Whether one of the words of a query matches one of the labels.
fn any_matches(words: &[&str], labels: &[&str], budget: &WorkBudget) -> Result<bool, SqlError> {
    for (word, label) in
        words.iter().flat_map(|word| labels.iter().map(move |label| (*word, *label)))
    {
        budget.spend(1 + (word.len() * label.len() / 64) as u64)?;
        let [has_parts, ignores_case, is_prefix] = FLAGS.map(|flag| word.contains(flag));
        let [word, label] = [word.trim_end_matches(FLAGS), label]
            .map(|spelling| if ignores_case { lower_case(spelling) } else { spelling.to_owned() });
        let divides = |c: char| has_parts && c == '_';
        let is_found = |part: &str| {
            label
                .split(divides)
                .any(|label_part| label_part == part || is_prefix && label_part.starts_with(part))
        };
        if word.split(divides).all(|part| part.is_empty() || is_found(part)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a path matches an `lquery` or an `ltxtquery`.
pub(crate) fn matches(
    path: &Compound,
    query: &Compound,
    budget: &WorkBudget,
) -> Result<bool, SqlError> {
    let labels = labels(path);
    budget.spend(query.text().len() as u64 / 4)?;
    if query.oid == oid::LTXTQUERY {
        let lookup = |operand: &TextQuery| {
            any_matches(operand.word().as_slice(), &labels, budget)
                .map(|found| Vec::from_iter(found.then(Vec::new)))
        };
        return search(query.text())?.holds(&lookup, budget);
    }
    // The numbers of labels that the levels so far can match, in ascending order.
    let mut ends = vec![0];
    for level in levels(query.text())? {
        let (low, high) = level.count.unwrap_or((1, 1));
        let mut end = 0;
        for start in std::mem::take(&mut ends) {
            end = usize::max(end, start);
            while end < labels.len().min(start + high)
                && (level.words.is_empty()
                    || any_matches(&level.words, &labels[end..=end], budget)? != level.is_negated)
            {
                end += 1;
            }
            ends.extend(usize::max(start + low, ends.last().map_or(0, |last| last + 1))..=end);
        }
        budget.spend(ends.len() as u64 / 8)?;
    }
    Ok(ends.last() == Some(&labels.len()))
}
