//! JSON values as trees that borrow from the text, for containment, and the comparison of two texts.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::slice::Iter;

use super::canon::key_order;
use super::scan::{Fault, JsonKind, JsonScanner, charge};
use crate::types::bounds::WorkBudget;
use crate::types::numeric::Numeric;
use shardforge_base::error::SqlError;

/// Number of pairs of scalars that are compared for one unit of work.
const PAIRS_PER_UNIT: usize = 4;
/// Digits of a number that are parsed for one unit of work.
const DIGITS_PER_UNIT: usize = 64;
/// Elements and members of a tree. Each takes 32 or 56 bytes.
const ENTRIES_MAX: usize = 2 << 20;
/// The entries of a longer text are counted before its tree is built.
const LONG_BYTES: usize = 16 << 10;

/// A JSON value.
#[derive(Clone, Debug)]
pub enum Json<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number as text.
    Number(&'a str),
    /// A string.
    String(Cow<'a, str>),
    /// An array.
    Array(Vec<Json<'a>>),
    /// An object. Its members are in the order of the text.
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

/// Parses a JSON text. `type_name` is the type in the error message.
///
/// # Errors
///
/// 22P02 if the text is not JSON, 54001 if it nests too deeply, 22P05 for characters that text cannot
/// contain, 54000 if it has too many parts.
pub fn parse<'a>(text: &'a str, type_name: &str) -> Result<Json<'a>, SqlError> {
    charge(text);
    let lengths = if LONG_BYTES < text.len() { container_lengths(text) } else { Ok(Vec::new()) };
    let lengths = lengths.map_err(|fault| fault.error(type_name))?;
    if ENTRIES_MAX < lengths.iter().map(|length| *length as usize).sum() {
        return Err(Fault::Size.error(type_name));
    }
    let mut scanner = JsonScanner::new(text);
    let value =
        read(&mut scanner, &mut lengths.iter(), 0).and_then(|value| scanner.end().map(|()| value));
    value.map_err(|fault| fault.error(type_name))
}

/// Returns the number of entries of each array and object, in the order of their opening brackets.
fn container_lengths(text: &str) -> Result<Vec<u32>, Fault> {
    fn count(
        scanner: &mut JsonScanner<'_>,
        lengths: &mut Vec<u32>,
        depth: usize,
    ) -> Result<(), Fault> {
        let Some(close) = closing_bracket(scanner.kind()?) else {
            return scanner.value().map(drop);
        };
        scanner.open(depth)?;
        let at = lengths.len();
        let mut first = true;
        lengths.push(0);
        while scanner.more(close, &mut first)? {
            if close == b'}' {
                scanner.key()?;
            }
            lengths[at] += 1;
            count(scanner, lengths, depth + 1)?;
        }
        Ok(())
    }
    let mut lengths = Vec::new();
    count(&mut JsonScanner::new(text), &mut lengths, 0).map(|()| lengths)
}

fn closing_bracket(kind: JsonKind) -> Option<u8> {
    match kind {
        JsonKind::Array => Some(b']'),
        JsonKind::Object => Some(b'}'),
        JsonKind::String | JsonKind::Number | JsonKind::Bool | JsonKind::Null => None,
    }
}

/// Reads a value. `lengths` is the rest of [`container_lengths`], or empty.
fn read<'a>(
    scanner: &mut JsonScanner<'a>,
    lengths: &mut Iter<'_, u32>,
    depth: usize,
) -> Result<Json<'a>, Fault> {
    let mut capacity = || lengths.next().map_or(0, |length| *length as usize);
    let mut first = true;
    Ok(match scanner.kind()? {
        JsonKind::Array => {
            scanner.open(depth)?;
            let mut items = Vec::with_capacity(capacity());
            while scanner.more(b']', &mut first)? {
                items.push(read(scanner, lengths, depth + 1)?);
            }
            Json::Array(items)
        }
        JsonKind::Object => {
            scanner.open(depth)?;
            let mut members = Vec::with_capacity(capacity());
            while scanner.more(b'}', &mut first)? {
                let key = scanner.key()?.text().ok_or(Fault::Character)?;
                members.push((key, read(scanner, lengths, depth + 1)?));
            }
            Json::Object(members)
        }
        JsonKind::String => Json::String(scanner.string()?.text().ok_or(Fault::Character)?),
        JsonKind::Number => Json::Number(scanner.number()?),
        JsonKind::Bool => Json::Bool(scanner.word()? == "true"),
        JsonKind::Null => {
            scanner.word()?;
            Json::Null
        }
    })
}

/// Compares two canonical texts in PostgreSQL's order. An empty array that is not part of another value is
/// the smallest.
pub fn compare(left: &str, right: &str) -> Ordering {
    if left == right {
        return Ordering::Equal;
    }
    match (left, right) {
        ("[]", _) => return Ordering::Less,
        (_, "[]") => return Ordering::Greater,
        _ => {} // compare the values
    }
    let order = || ComparedText::new(left)?.compare_next(&mut ComparedText::new(right)?);
    // Every datum was checked when it was created. For other texts, any fixed order will do.
    order().unwrap_or_else(|_| left.cmp(right))
}

/// One side of a comparison. It has no tree, because a comparison cannot refuse a large value.
struct ComparedText<'a> {
    scanner: JsonScanner<'a>,
    lengths: std::vec::IntoIter<u32>,
}

impl<'a> ComparedText<'a> {
    fn new(text: &'a str) -> Result<Self, Fault> {
        charge(text);
        Ok(Self { scanner: JsonScanner::new(text), lengths: container_lengths(text)?.into_iter() })
    }

    /// Reads a scalar, or the opening bracket of a container. A container is returned empty, with its length.
    fn head(&mut self) -> Result<(Json<'a>, Option<u32>), Fault> {
        let empty = match self.scanner.kind()? {
            JsonKind::Array => Json::Array(Vec::new()),
            JsonKind::Object => Json::Object(Vec::new()),
            _ => return Ok((read(&mut self.scanner, &mut [].iter(), 0)?, None)), // a scalar
        };
        // The count of the entries has checked the depth.
        self.scanner.open(0)?;
        Ok((empty, self.lengths.next()))
    }

    /// Compares the next values of two texts in the order of [`Json`].
    fn compare_next(&mut self, other: &mut Self) -> Result<Ordering, Fault> {
        let close = closing_bracket(self.scanner.kind()?);
        let mut order = self.head()?.cmp(&other.head()?);
        let Some(close) = close else { return Ok(order) };
        let mut first = [true; 2];
        while order.is_eq()
            && self.scanner.more(close, &mut first[0])?
                & other.scanner.more(close, &mut first[1])?
        {
            if close == b'}' {
                order = self.scanner.key()?.text().cmp(&other.scanner.key()?.text());
            }
            if order.is_eq() {
                order = self.compare_next(other)?;
            }
        }
        Ok(order)
    }
}

impl Json<'_> {
    /// Whether this value contains `other` by the rules of `@>`. Both must come from canonical texts.
    ///
    /// # Errors
    ///
    /// 54001 if too many parts have to be compared.
    pub fn contains(&self, other: &Self) -> Result<bool, SqlError> {
        self.contains_within(other, &WorkBudget::begin())
    }

    fn contains_within(&self, other: &Self, budget: &WorkBudget) -> Result<bool, SqlError> {
        match (self, other) {
            (Self::Object(mine), Self::Object(theirs)) => {
                for (key, value) in theirs {
                    budget.spend(1)?;
                    let found = mine.binary_search_by(|(name, _)| key_order(name, key));
                    let Ok(at) = found else { return Ok(false) };
                    if !mine[at].1.contains_inner(value, budget)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Self::Array(mine), Self::Array(theirs)) => contains_all(mine, theirs, budget),
            // `[1, 2] @> 1` is true. This does not apply to nested values.
            (Self::Array(mine), scalar) if !scalar.is_container() => {
                budget.spend((mine.len() * scalar.parse_units()) as u64)?;
                Ok(mine.contains(scalar))
            }
            _ => {
                budget.spend((self.parse_units() + other.parse_units()) as u64)?;
                Ok(self == other)
            }
        }
    }

    /// Returns the work for a long number. Each comparison parses it again.
    fn parse_units(&self) -> usize {
        if let Self::Number(digits) = self { digits.len() / DIGITS_PER_UNIT } else { 0 }
    }

    fn contains_inner(&self, other: &Self, budget: &WorkBudget) -> Result<bool, SqlError> {
        match (self, other) {
            (Self::Array(_), scalar) if !scalar.is_container() => Ok(false),
            _ => self.contains_within(other, budget),
        }
    }

    fn is_container(&self) -> bool {
        matches!(self, Self::Array(_) | Self::Object(_))
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::String(_) => 1,
            Self::Number(_) => 2,
            Self::Bool(_) => 3,
            Self::Array(_) => 4,
            Self::Object(_) => 5,
        }
    }
}

/// Whether each element of `theirs` is contained in an element of `mine`.
fn contains_all(
    mine: &[Json<'_>],
    theirs: &[Json<'_>],
    budget: &WorkBudget,
) -> Result<bool, SqlError> {
    let (containers, mut scalars): (Vec<&Json<'_>>, Vec<&Json<'_>>) =
        theirs.iter().partition(|item| item.is_container());
    // One pass over `mine` finds all scalars, with a binary search for each element.
    let longest = mine.iter().chain(theirs).map(Json::parse_units).max().unwrap_or(0);
    budget.spend(((mine.len() + theirs.len()) * longest) as u64)?;
    scalars.sort_unstable();
    scalars.dedup();
    let steps =
        (mine.len() + theirs.len()) * (1 + scalars.len().checked_ilog2().unwrap_or(0) as usize);
    budget.spend((steps / PAIRS_PER_UNIT) as u64)?;
    let mut found = vec![false; scalars.len()];
    for item in mine.iter().filter(|item| !scalars.is_empty() && !item.is_container()) {
        if let Ok(at) = scalars.binary_search(&item) {
            found[at] = true;
        }
    }
    if found.contains(&false) {
        return Ok(false);
    }

    // Each array or object needs a container in `mine` that contains it.
    for item in containers {
        let mut is_contained = false;
        for candidate in mine.iter().filter(|element| element.is_container()) {
            budget.spend(1)?;
            is_contained = candidate.contains_inner(item, budget)?;
            if is_contained {
                break;
            }
        }
        if !is_contained {
            return Ok(false);
        }
    }
    Ok(true)
}

impl PartialEq for Json<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Json<'_> {}

impl PartialOrd for Json<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// PostgreSQL's btree order of `jsonb`, for canonical values. From the largest kind to the smallest: object,
/// array, boolean, number, string, null. Among containers, more entries are larger.
impl Ord for Json<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Bool(left), Self::Bool(right)) => left.cmp(right),
            (Self::Number(left), Self::Number(right)) => compare_numbers(left, right),
            (Self::String(left), Self::String(right)) => left.cmp(right),
            (Self::Array(left), Self::Array(right)) => {
                left.len().cmp(&right.len()).then_with(|| left.cmp(right))
            }
            (Self::Object(left), Self::Object(right)) => {
                left.len().cmp(&right.len()).then_with(|| left.cmp(right))
            }
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

fn compare_numbers(left: &str, right: &str) -> Ordering {
    if left == right {
        return Ordering::Equal;
    }
    match (left.parse::<i64>(), right.parse::<i64>()) {
        (Ok(left), Ok(right)) => left.cmp(&right),
        _ => match (Numeric::parse(left), Numeric::parse(right)) {
            (Ok(left), Ok(right)) => left.cmp(&right),
            _ => left.cmp(right), // canonical numbers can always be parsed
        },
    }
}
