//! A vector: the values of one column for a batch of rows.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use super::word::WordKind;
use crate::datum::Datum;

/// Longer strings are stored as datums, which share their memory when a join repeats them.
const TEXT_BYTES_MAX: usize = 512;
/// A shorter vector keeps the strings that arrive as datums. So a few rows pass through an operator without copies.
const SHARED_ROWS: usize = 256;

/// Strings in one block of memory.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Strings {
    bytes: String,
    ends: Vec<u32>,
}

impl Strings {
    #[inline]
    pub(super) fn get(&self, id: u32) -> &str {
        let start = if id == 0 { 0 } else { self.ends[id as usize - 1] };
        &self.bytes[start as usize..self.ends[id as usize] as usize]
    }

    /// Appends a string and returns its id.
    pub(super) fn push(&mut self, text: &str) -> u32 {
        self.bytes.push_str(text);
        self.ends.push(self.bytes.len() as u32);
        self.ends.len() as u32 - 1
    }

    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.bytes.len() + 4 * self.ends.len()
    }
}

/// A bit for each row that is NULL. Rows beyond its end are not NULL.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct NullBitmap(Vec<u64>);

impl NullBitmap {
    #[inline]
    pub(super) fn get(&self, row: usize) -> bool {
        self.0.get(row / 64).is_some_and(|word| word >> (row % 64) & 1 == 1)
    }

    pub(super) fn set(&mut self, row: usize) {
        self.0.resize(self.0.len().max(row / 64 + 1), 0);
        self.0[row / 64] |= 1 << (row % 64);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn union(&self, other: &Self) -> Self {
        let word = |of: &Self, at| of.0.get(at).copied().unwrap_or(0);
        Self(
            (0..self.0.len().max(other.0.len()))
                .map(|at| word(self, at) | word(other, at))
                .collect(),
        )
    }

    pub(super) fn gather(&self, rows: &[u32]) -> Self {
        let mut out = Self::default();
        if !self.is_empty() {
            (0..rows.len()).filter(|at| self.get(rows[*at] as usize)).for_each(|at| out.set(at));
        }
        out
    }
}

/// The representation of a vector. The word or the id of a NULL is arbitrary, but an id is always valid.
#[derive(Clone, Debug)]
pub(super) enum VectorData {
    /// All rows have this value.
    Same(Datum),
    Words(WordKind, Vec<i64>),
    /// Strings without padding, and the width to which all of them are padded, or 0.
    Texts(Vec<u32>, Arc<Strings>, u32),
    /// Any values, and their size in bytes.
    Datums(Vec<Datum>, usize),
}

/// The values of one column. The representation follows from the values that are appended.
#[derive(Clone, Debug)]
pub struct Vector {
    pub(super) len: usize,
    pub(super) data: VectorData,
    pub(super) nulls: NullBitmap,
}

impl Default for Vector {
    fn default() -> Self {
        Self::repeated(Datum::Null, 0)
    }
}

impl FromIterator<Datum> for Vector {
    fn from_iter<I: IntoIterator<Item = Datum>>(values: I) -> Self {
        let mut out = Self::default();
        values.into_iter().for_each(|value| out.push(&value));
        out
    }
}

impl Vector {
    pub fn repeated(value: Datum, len: usize) -> Self {
        Self { len, data: VectorData::Same(value), nulls: NullBitmap::default() }
    }

    /// Collects values as [`Self::push_owned`] does. It allocates once if they have one representation.
    pub(super) fn of_owned(mut values: impl ExactSizeIterator<Item = Datum>) -> Self {
        let mut out = Self::default();
        values.next().into_iter().for_each(|first| out.push_owned(first));
        match &mut out.data {
            VectorData::Words(_, words) => words.reserve(values.len()),
            VectorData::Datums(datums, _) => datums.reserve(values.len().min(SHARED_ROWS)),
            VectorData::Same(_) | VectorData::Texts(..) => {}
        }
        values.for_each(|value| out.push_owned(value));
        out
    }

    pub(super) fn of_words(kind: WordKind, words: Vec<i64>, nulls: NullBitmap) -> Self {
        Self { len: words.len(), data: VectorData::Words(kind, words), nulls }
    }

    /// Creates a vector of the type `bigint`.
    pub fn of_integers(words: Vec<i64>) -> Self {
        Self::of_words(WordKind::Int8, words, NullBitmap::default())
    }

    #[inline]
    pub(super) fn is_null(&self, row: usize) -> bool {
        self.nulls.get(row) || matches!(self.data, VectorData::Same(Datum::Null))
    }

    /// Returns the value of a row, which must exist.
    pub fn get(&self, row: usize) -> Datum {
        match &self.data {
            _ if self.nulls.get(row) => Datum::Null,
            VectorData::Same(value) => value.clone(),
            VectorData::Words(kind, words) => kind.datum(words[row]),
            VectorData::Texts(ids, strings, width) => {
                Datum::with_width(strings.get(ids[row]).into(), *width)
            }
            VectorData::Datums(values, _) => values[row].clone(),
        }
    }

    /// Returns the value of a row if it is a string, without its padding.
    #[inline]
    pub(super) fn text(&self, row: usize) -> Option<&str> {
        let value = match &self.data {
            _ if self.nulls.get(row) => return None,
            VectorData::Words(..) => return None,
            VectorData::Texts(ids, strings, _) => return Some(strings.get(ids[row])),
            VectorData::Same(value) => value,
            VectorData::Datums(values, _) => &values[row],
        };
        if let Datum::Text(text) | Datum::Char(text, _) = value { Some(text) } else { None }
    }

    /// Returns all values as words, if they have this form.
    pub(super) fn words(&self) -> Option<(WordKind, Cow<'_, [i64]>)> {
        match &self.data {
            VectorData::Words(kind, words) => Some((*kind, Cow::Borrowed(words))),
            VectorData::Same(value) => {
                WordKind::of(value).map(|(kind, word)| (kind, vec![word; self.len].into()))
            }
            VectorData::Texts(..) | VectorData::Datums(..) => None,
        }
    }

    /// Returns the rows whose value is TRUE.
    pub(super) fn true_rows(&self) -> Vec<u32> {
        let Some((_, words)) = self.words() else {
            return (0..self.len as u32)
                .filter(|row| self.get(*row as usize).as_bool() == Some(true))
                .collect();
        };
        // No branch depends on the values.
        let mut rows = vec![0; self.len];
        let mut count = 0usize;
        for (row, word) in words.iter().enumerate() {
            rows[count] = row as u32;
            count = count.wrapping_add(usize::from(*word != 0));
        }
        rows.truncate(count);
        if !self.nulls.is_empty() {
            rows.retain(|row| !self.nulls.get(*row as usize));
        }
        rows
    }

    /// Changes the representation: to `typed` if all values so far are NULL, otherwise to datums.
    #[cold]
    fn convert(&mut self, typed: Option<VectorData>) {
        let is_unset = matches!(self.data, VectorData::Same(Datum::Null));
        if is_unset {
            (0..self.len).for_each(|row| self.nulls.set(row));
        }
        self.data = typed.filter(|_| is_unset).unwrap_or_else(|| {
            let values: Vec<Datum> = (0..self.len).map(|row| self.get(row)).collect();
            let bytes = values.iter().map(Datum::size_bytes).sum();
            VectorData::Datums(values, bytes)
        });
    }

    /// Appends a value.
    pub fn push(&mut self, value: &Datum) {
        match (value, WordKind::of(value)) {
            (_, Some((kind, word))) => self.push_word(kind, word),
            (Datum::Null, _) => self.push_null(),
            (Datum::Text(text), _) if text.len() <= TEXT_BYTES_MAX => self.push_text(text, 0),
            (Datum::Char(text, width), _) if text.len() <= TEXT_BYTES_MAX => {
                self.push_text(text, *width)
            }
            _ => self.push_datum(value.clone()),
        }
    }

    /// Like [`Self::push`], but a short vector does not copy a string.
    #[inline]
    pub(super) fn push_owned(&mut self, value: Datum) {
        match (&value, &self.data) {
            (Datum::Null, VectorData::Same(Datum::Null)) => self.len += 1,
            (Datum::Text(_) | Datum::Char(..), VectorData::Datums(..)) => self.push_datum(value),
            (Datum::Text(_) | Datum::Char(..), VectorData::Same(_)) if self.len < SHARED_ROWS => {
                self.push_datum(value)
            }
            _ => self.push(&value), // no string, or the vector has a block of strings
        }
    }

    fn push_null(&mut self) {
        match &mut self.data {
            VectorData::Same(Datum::Null) => {
                self.len += 1;
                return;
            }
            VectorData::Words(_, words) => words.push(0),
            VectorData::Texts(ids, _, _) => ids.push(0),
            VectorData::Same(_) | VectorData::Datums(..) => {
                self.nulls.set(self.len);
                return self.push_datum(Datum::Null);
            }
        }
        self.nulls.set(self.len);
        self.len += 1;
    }

    fn push_datum(&mut self, value: Datum) {
        if !matches!(self.data, VectorData::Datums(..)) {
            self.convert(None);
        }
        if let VectorData::Datums(values, bytes) = &mut self.data {
            *bytes += value.size_bytes();
            values.push(value);
            self.len += 1;
            if self.len == SHARED_ROWS && fit_one_block(values) {
                *self = std::mem::take(values).into_iter().collect();
            }
        }
    }

    #[inline]
    pub(crate) fn push_word(&mut self, kind: WordKind, word: i64) {
        if matches!(self.data, VectorData::Same(_)) {
            self.convert(Some(VectorData::Words(kind, vec![0; self.len])));
        }
        match &mut self.data {
            VectorData::Words(stored_kind, words) if *stored_kind == kind => {
                words.push(word);
                self.len += 1;
            }
            _ => self.push_datum(kind.datum(word)),
        }
    }

    /// Appends a string that is padded to `width` characters.
    pub(crate) fn push_text(&mut self, text: &str, width: u32) {
        let fits = text.len() <= TEXT_BYTES_MAX;
        if fits && matches!(self.data, VectorData::Same(_)) {
            self.convert(Some(VectorData::Texts(vec![0; self.len], Arc::default(), width)));
        }
        match &mut self.data {
            VectorData::Texts(ids, strings, stored_width)
                if fits && *stored_width == width && strings.size_bytes() < i32::MAX as usize =>
            {
                ids.push(Arc::make_mut(strings).push(text));
                self.len += 1;
            }
            _ => self.push_datum(Datum::with_width(text.into(), width)),
        }
    }

    /// Appends a value of another vector.
    #[inline]
    pub(super) fn push_from(&mut self, other: &Self, row: usize) {
        match &other.data {
            _ if other.is_null(row) => self.push_null(),
            VectorData::Words(kind, words) => self.push_word(*kind, words[row]),
            VectorData::Texts(ids, strings, width) => self.push_text(strings.get(ids[row]), *width),
            VectorData::Same(value) => self.push(value),
            VectorData::Datums(values, _) => self.push_owned(values[row].clone()),
        }
    }

    /// Appends copies of all values of another vector.
    pub(super) fn append(&mut self, other: &Self) {
        match (&mut self.data, &other.data) {
            (VectorData::Same(Datum::Null), VectorData::Same(Datum::Null)) => {}
            (VectorData::Words(kind, words), VectorData::Words(same, more))
                if kind == same && other.nulls.is_empty() =>
            {
                words.extend_from_slice(more)
            }
            _ => return (0..other.len).for_each(|row| self.push_from(other, row)),
        }
        self.len += other.len;
    }

    /// Returns the values of some rows. The result shares the strings.
    pub(super) fn gather(&self, rows: &[u32]) -> Self {
        let at = rows.iter().map(|row| *row as usize);
        let data = match &self.data {
            VectorData::Same(_) => self.data.clone(),
            VectorData::Words(kind, words) => {
                VectorData::Words(*kind, at.map(|row| words[row]).collect())
            }
            VectorData::Texts(ids, strings, width) => {
                VectorData::Texts(at.map(|row| ids[row]).collect(), Arc::clone(strings), *width)
            }
            VectorData::Datums(values, _) => {
                return Self::of_owned(at.map(|row| values[row].clone()));
            }
        };
        Self { len: rows.len(), data, nulls: self.nulls.gather(rows) }
    }

    /// Casts `char(n)` to text. The result shares the strings.
    pub(super) fn without_padding(mut self) -> Self {
        let VectorData::Texts(_, _, width) = &mut self.data else {
            return (0..self.len).map(|row| self.get(row).without_padding()).collect();
        };
        *width = 0;
        self
    }

    /// Compares two values like [`Datum::compare`].
    #[inline]
    pub(super) fn compare(&self, row: usize, other: &Self, other_row: usize) -> Ordering {
        if !self.nulls.get(row) && !other.nulls.get(other_row) {
            match (&self.data, &other.data) {
                (VectorData::Words(a, left), VectorData::Words(b, right))
                    if a.is_ordered_like(*b) =>
                {
                    return left[row].cmp(&right[other_row]);
                }
                (VectorData::Texts(left, a, _), VectorData::Texts(right, b, _)) => {
                    return a.get(left[row]).cmp(b.get(right[other_row]));
                }
                _ => {}
            }
        }
        self.compare_datums(row, other, other_row)
    }

    #[inline(never)]
    fn compare_datums(&self, row: usize, other: &Self, other_row: usize) -> Ordering {
        match (&self.data, &other.data) {
            (VectorData::Datums(left, _), VectorData::Datums(right, _)) => {
                left[row].compare(&right[other_row])
            }
            _ => match (self.text(row), other.text(other_row)) {
                (Some(left), Some(right)) => left.cmp(right),
                _ => self.get(row).compare(&other.get(other_row)),
            },
        }
    }

    /// Returns the approximate memory that a copy of the values takes, in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        match &self.data {
            VectorData::Same(Datum::Null) => 0,
            VectorData::Same(value) => self.len * value.size_bytes(),
            VectorData::Words(..) => 8 * self.len,
            VectorData::Texts(_, strings, _) => {
                self.len * (4 + strings.size_bytes() / strings.count().max(1))
            }
            VectorData::Datums(_, bytes) => *bytes,
        }
    }
}

/// Whether all values are NULL or short strings of one width.
fn fit_one_block(values: &[Datum]) -> bool {
    let mut first = None;
    let mut fits =
        |text: &str, width| text.len() <= TEXT_BYTES_MAX && *first.get_or_insert(width) == width;
    values.iter().all(|value| match value {
        Datum::Text(text) => fits(text, 0),
        Datum::Char(text, width) => fits(text, *width),
        _ => value.is_null(), // no string
    })
}
