//! The padding of `char(n)` and `bpchar`.
//!
//! A [`Datum::Char`] has its characters up to the last one that is not a blank, and its width. Comparisons, hashes and
//! keys read only the characters. Output and patterns add blanks up to the width. A `bpchar` without trailing blanks can
//! also be a [`Datum::Text`].
//!
//! # Source
//!
//! PostgreSQL 15, "Character Types". PostgreSQL stores the blanks, and skips them in each comparison.

use std::borrow::Cow;

use super::DataType;
use super::record::Record;
use crate::datum::{Datum, Text};
use shardforge_base::work;

impl Datum {
    /// Creates a string that is padded to `width` characters. Unless the width is 0, `text` must not end with a blank.
    #[inline]
    pub(crate) fn with_width(text: Text, width: u32) -> Self {
        if width == 0 { Self::Text(text) } else { Self::Char(text, width) }
    }

    /// Creates a `bpchar`. The trailing blanks of `text` become its padding.
    pub fn bpchar(text: &str) -> Self {
        let kept = text.trim_end_matches(' ');
        let width = if kept.len() < text.len() { text.chars().count() } else { 0 };
        Self::with_width(kept.into(), u32::try_from(width).unwrap_or(u32::MAX))
    }

    /// Returns the number of blanks in the padding. It is 0 for values of other types.
    #[inline]
    pub(crate) fn blanks(&self) -> usize {
        let Self::Char(text, width) = self else { return 0 };
        (*width as usize).saturating_sub(if text.is_ascii() {
            text.len()
        } else {
            text.chars().count()
        })
    }

    /// Like [`Self::as_str`], but includes the padding.
    #[inline]
    pub(crate) fn padded(&self) -> Option<Cow<'_, str>> {
        let text = self.as_str()?;
        let blanks = self.blanks();
        if blanks == 0 {
            return Some(text.into());
        }
        work::charge_bytes(text.len() + blanks);
        Some([text, &" ".repeat(blanks)].concat().into())
    }

    /// Returns an equal value that has no padding, also in its elements and fields.
    pub fn without_padding(&self) -> Self {
        let all = |values: &[Self]| values.iter().map(Self::without_padding).collect();
        match self {
            Self::Char(text, _) => Self::Text(text.clone()),
            Self::Array(array) => array.with_items(array.element.clone(), all(&array.items)),
            Self::Record(record) => Record::datum(&record.ty, all(&record.values)),
            _ => self.clone(), // has no padding
        }
    }
}

impl DataType {
    /// Whether stored values can contain padding, because the type or a part of it is `bpchar` without a length.
    pub fn stores_padding(&self) -> bool {
        match self {
            Self::Array(element) => element.stores_padding(),
            Self::Row(row) => row.types().any(Self::stores_padding),
            _ => *self == Self::Char(None), // has no parts
        }
    }
}

/// Whether a pattern of LIKE without ESCAPE can match padding only with its last `%`. The padding then has no effect.
pub(crate) fn ignores_padding(pattern: &str) -> bool {
    pattern.ends_with('%') && !pattern.bytes().any(|byte| matches!(byte, b' ' | b'_' | b'\\'))
}
