//! Keys and spans of keys as byte strings. `value::codec` and `kv::shard` define their content.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A byte string, ordered byte by byte. Cloning it does not copy the bytes.
#[derive(Clone, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct Key(pub Bytes);

impl Key {
    /// The smallest key.
    pub const MIN: Self = Self(Bytes::new());

    /// Returns the smallest key above all keys with this prefix. Returns `None` if there is none, because all bytes
    /// are 0xff.
    pub fn prefix_end(&self) -> Option<Self> {
        let keep = self.0.iter().rposition(|b| *b != 0xff)?;
        let mut end = self.0[..=keep].to_vec();
        end[keep] += 1;
        Some(Self(end.into()))
    }

    /// Returns the smallest key above this one.
    pub fn successor(&self) -> Self {
        let mut next = Vec::with_capacity(self.0.len() + 1);
        next.extend_from_slice(&self.0);
        next.push(0);
        Self(next.into())
    }
}

impl From<Vec<u8>> for Key {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in &self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({self})")
    }
}

/// Keys from `start` (included) to `end` (excluded).
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct Span {
    /// The first key of the span.
    pub start: Key,
    /// The first key after the span.
    pub end: Key,
}

impl Span {
    /// Returns the span that contains only `key`.
    pub fn point(key: Key) -> Self {
        let end = key.successor();
        Self { start: key, end }
    }

    /// Returns the span of all keys with a prefix.
    ///
    /// # Panics
    ///
    /// If the prefix consists of 0xff bytes. Prefixes begin with a table identifier, and `0xffff_ffff` is never used.
    pub fn prefix(prefix: Key) -> Self {
        let end = prefix.prefix_end();
        assert!(end.is_some(), "no key follows the prefix");
        Self { start: prefix, end: end.unwrap_or_default() }
    }

    /// Whether the span contains `key`.
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.0.as_ref() <= key && key < self.end.0.as_ref()
    }

    /// Whether the spans have a key in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// Returns the part that a scan has covered. `rest` is the part that it left when it stopped at a limit.
    pub fn scanned(&self, rest: Option<&Self>, reverse: bool) -> Self {
        match rest {
            None => self.clone(),
            Some(rest) if reverse => Self { start: rest.end.clone(), end: self.end.clone() },
            Some(rest) => Self { start: self.start.clone(), end: rest.start.clone() },
        }
    }

    /// Whether the span contains no keys.
    pub fn is_empty(&self) -> bool {
        self.end <= self.start
    }

    /// Whether the span contains exactly one possible key.
    #[inline]
    pub fn is_point(&self) -> bool {
        self.end.0.len() == self.start.0.len() + 1
            && self.end.0.last() == Some(&0)
            && self.end.0.starts_with(&self.start.0)
    }
}

/// An interval of the hashes of sharding columns. It contains both ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct HashRange {
    /// The lowest hash.
    pub first: u16,
    /// The highest hash.
    pub last: u16,
}

impl HashRange {
    /// All hashes.
    pub const ALL: Self = Self { first: 0, last: u16::MAX };

    /// Whether the interval contains a hash.
    #[inline]
    pub fn contains(self, hash: u16) -> bool {
        (self.first..=self.last).contains(&hash)
    }

    /// Whether the intervals have a hash in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Returns the hashes that are in both intervals. If there are none, the result contains no hash.
    pub fn common(self, other: Self) -> Self {
        Self { first: self.first.max(other.first), last: self.last.min(other.last) }
    }

    /// Returns the part below `border` and the rest, or `None` if one of them is empty.
    pub fn divided(self, border: u16) -> Option<[Self; 2]> {
        let is_inside = self.first < border && border <= self.last;
        is_inside.then(|| [Self { last: border - 1, ..self }, Self { first: border, ..self }])
    }
}

impl fmt::Display for HashRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.first, self.last)
    }
}
