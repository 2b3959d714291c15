//! A text with a maximum length. The text of a value can be thousands of times larger than the value.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Collects a text. Each method fails with 54000 if the text would get too long.
pub(crate) struct TextSink {
    text: String,
    bytes_max: usize,
}

impl TextSink {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { text: String::new(), bytes_max }
    }

    /// Returns the number of bytes that can still be appended.
    pub(crate) fn left_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.text.len())
    }

    /// Returns the text, to which the caller then appends about so many bytes. The next call detects an excess.
    #[inline]
    pub(crate) fn admit(&mut self, bytes: usize) -> Result<&mut String, SqlError> {
        if self.bytes_max < self.text.len() + bytes {
            return Err(too_long());
        }
        Ok(&mut self.text)
    }

    pub(crate) fn push_str(&mut self, part: &str) -> Result<(), SqlError> {
        self.admit(part.len()).map(|text| text.push_str(part))
    }

    pub(crate) fn push(&mut self, character: char) -> Result<(), SqlError> {
        self.admit(character.len_utf8()).map(|text| text.push(character))
    }

    /// Appends a text in double quotes. Backslashes are doubled, and `escape` precedes each double quote.
    pub(crate) fn push_quoted(&mut self, part: &str, escape: char) -> Result<(), SqlError> {
        let specials = || memchr::memchr2_iter(b'"', b'\\', part.as_bytes());
        let text = self.admit(part.len() + specials().count() + 2)?;
        let mut start = 0;
        text.push('"');
        for at in specials() {
            text.push_str(&part[start..at]);
            text.push(if part.as_bytes()[at] == b'"' { escape } else { '\\' });
            start = at;
        }
        text.extend([&part[start..], "\""]);
        Ok(())
    }

    /// Returns the text, and charges its work.
    #[inline]
    pub(crate) fn finish(mut self) -> Result<String, SqlError> {
        work::charge_bytes(self.text.len());
        self.admit(0)?;
        Ok(self.text)
    }
}

/// Returns the error for a text above its limit.
#[cold]
pub(crate) fn too_long() -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the text of a value is too long")
}
