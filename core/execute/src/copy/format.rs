//! Parser and writer for the text and CSV formats of COPY.
//!
//! # Source
//!
//! PostgreSQL 15, `copyfromparse.c` and `copyto.c`.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::ast::{CopyForce, CopyFormat, CopyOptions};
use shardforge_value::codec::binary::read_text;
use shardforge_value::codec::encoding::Encoding;

/// The fields of one record; `None` is NULL.
pub type Fields<'a> = Vec<Option<Cow<'a, str>>>;

/// Splits the byte stream into records.
#[derive(Debug)]
pub struct Splitter {
    options: CopyOptions,
    held: BytesMut,
    /// Number of bytes of `held` that were searched and do not contain a complete record.
    seen: usize,
    in_quotes: bool,
    finished: bool,
    /// Whether the line `\.` ends the data. Otherwise it is a record.
    pub(super) has_end_marker: bool,
    /// Number of the last returned record, starting at 1.
    line: u64,
}

impl Splitter {
    pub fn new(options: CopyOptions) -> Self {
        let held = BytesMut::new();
        Self {
            options,
            held,
            seen: 0,
            in_quotes: false,
            finished: false,
            has_end_marker: true,
            line: 0,
        }
    }

    /// Adds the next piece of the stream.
    ///
    /// # Errors
    ///
    /// 54000 if one record exceeds the maximum size.
    pub fn push(&mut self, piece: &[u8]) -> Result<(), SqlError> {
        if self.finished {
            return Ok(()); // ignore data after the end marker
        }
        if 2 * limit::CLIENT_MESSAGE_BYTES_MAX < self.held.len() + piece.len() {
            let message = "a line of COPY data is too long";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.held.extend_from_slice(piece);
        Ok(())
    }

    /// Whether the end marker was read.
    pub(super) fn is_finished(&self) -> bool {
        self.finished
    }

    /// Returns the number of the last returned record.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Returns the next complete record, or `None` if more data is needed. With `at_end`, the last record needs no
    /// line end.
    pub fn next(&mut self, at_end: bool) -> Option<Bytes> {
        if self.finished {
            return None;
        }
        let (end, skip) = match self.find_end(at_end) {
            Some(found) => found,
            None if at_end && !self.held.is_empty() => (self.held.len(), 0),
            None => return None,
        };
        let mut record = self.held.split_to(end + skip);
        record.truncate(end);
        self.seen = 0;
        self.in_quotes = false;
        if self.has_end_marker && *record == *b"\\." {
            self.finished = true;
            return None;
        }
        self.line += 1;
        Some(record.freeze())
    }

    /// Returns the end of the record and the length of its line end.
    fn find_end(&mut self, at_end: bool) -> Option<(usize, usize)> {
        let is_csv = self.options.format == CopyFormat::Csv;
        let mut at = self.seen;
        loop {
            if !is_csv {
                let rest = self.held.get(at..).unwrap_or_default();
                at += memchr::memchr3(b'\\', b'\n', b'\r', rest).unwrap_or(rest.len());
            }
            let Some(byte) = self.held.get(at) else { break };
            match *byte {
                b'\\' if !is_csv => {
                    if self.held.len() <= at + 1 && !at_end {
                        break; // the escaped byte is in the next piece
                    }
                    at += 2;
                    continue;
                }
                quote if is_csv && quote == self.options.quote => {
                    self.in_quotes = !self.in_quotes;
                }
                escape if is_csv && self.in_quotes && escape == self.options.escape => {
                    if self.held.len() <= at + 1 && !at_end {
                        break;
                    }
                    at += 2;
                    continue;
                }
                b'\n' if !self.in_quotes => return Some((at, 1)),
                b'\r' if !self.in_quotes => match self.held.get(at + 1) {
                    Some(b'\n') => return Some((at, 2)),
                    Some(_) => return Some((at, 1)),
                    None if at_end => return Some((at, 1)),
                    None => break, // a line feed may follow
                },
                _ => {} // an ordinary byte
            }
            at += 1;
        }
        self.seen = at.min(self.held.len());
        None
    }
}

/// Returns the fields of a record.
///
/// # Errors
///
/// 22021 for bytes that are not UTF-8, and 22P04 for an unterminated quoted field.
pub fn fields<'a>(record: &'a [u8], options: &CopyOptions) -> Result<Fields<'a>, SqlError> {
    match options.format {
        CopyFormat::Text => text_fields(record, options),
        CopyFormat::Csv => csv_fields(record, options),
        CopyFormat::Binary => Ok(Vec::new()), // `binary` reads it
    }
}

/// A record with so many fields is too long for every table. Its further fields are not read.
const FIELDS_MAX: usize = shardforge_base::limit::COLUMNS_MAX + 1;

fn text_fields<'a>(record: &'a [u8], options: &CopyOptions) -> Result<Fields<'a>, SqlError> {
    let mut fields = Vec::with_capacity(16);
    let mut at = 0;

    // Fast path: a valid UTF-8 line without escapes is only split at its delimiters.
    if options.delimiter.is_ascii()
        && memchr::memchr2(b'\\', 0, record).is_none()
        && let Ok(line) = std::str::from_utf8(record)
    {
        let ends = memchr::memchr_iter(options.delimiter, record).chain([record.len()]);
        for end in ends.take(FIELDS_MAX) {
            fields.push(
                Some(&line[at..end]).filter(|field| *field != options.null).map(Cow::Borrowed),
            );
            at = end + 1;
        }
        return Ok(fields);
    }
    loop {
        let start = at;
        let mut plain = true;
        // Find the end of the field. A backslash escapes the next byte, even a delimiter.
        loop {
            let rest = record.get(at..).unwrap_or_default();
            let Some(found) = memchr::memchr2(b'\\', options.delimiter, rest) else {
                at = at.max(record.len());
                break;
            };
            at += found;
            if record[at] != b'\\' {
                break; // a delimiter
            }
            plain = false;
            at += 2;
        }
        // The null marker is compared before the escapes are decoded.
        let end = at.min(record.len());
        let raw = &record[start..end];
        if raw == options.null.as_bytes() {
            fields.push(None);
        } else if plain {
            fields.push(Some(Cow::Borrowed(read_text(raw)?)));
        } else {
            fields.push(Some(text(Cow::Owned(unescaped(raw)))?));
        }
        if record.len() <= at || fields.len() == FIELDS_MAX {
            return Ok(fields);
        }
        at += 1; // skip the delimiter
    }
}

fn unescaped(raw: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(raw.len());
    let mut bytes = raw.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            out.push(byte);
            continue;
        }
        match bytes.next() {
            Some(b'b') => out.push(8),
            Some(b'f') => out.push(12),
            Some(b'n') => out.push(b'\n'),
            Some(b'r') => out.push(b'\r'),
            Some(b't') => out.push(b'\t'),
            Some(b'v') => out.push(11),
            // An octal escape has up to three digits.
            Some(digit @ b'0'..=b'7') => {
                let mut value = u32::from(digit - b'0');
                for _ in 0..2 {
                    let Some(next) = bytes.next_if(|b| (b'0'..=b'7').contains(b)) else { break };
                    value = value * 8 + u32::from(next - b'0');
                }
                out.push((value & 0xff) as u8);
            }
            // A hexadecimal escape has one or two digits. Without a digit, it is the letter itself.
            Some(b'x') => match bytes.next_if(u8::is_ascii_hexdigit) {
                None => out.push(b'x'),
                Some(first) => {
                    let mut value = hex(first);
                    if let Some(second) = bytes.next_if(u8::is_ascii_hexdigit) {
                        value = value * 16 + hex(second);
                    }
                    out.push(value);
                }
            },
            Some(other) => out.push(other),
            None => out.push(b'\\'),
        }
    }
    out
}

fn hex(digit: u8) -> u8 {
    (digit as char).to_digit(16).map_or(0, |value| value as u8)
}

fn csv_fields<'a>(record: &'a [u8], options: &CopyOptions) -> Result<Fields<'a>, SqlError> {
    let mut fields = Vec::with_capacity(8);
    let mut at = 0;
    loop {
        let rest = record.get(at..).unwrap_or_default();
        let stop = memchr::memchr2(options.delimiter, options.quote, rest).unwrap_or(rest.len());
        let (field, quoted) = if rest.get(stop) == Some(&options.quote) {
            let (field, quoted, end) = csv_field(record, at, options)?;
            at = end;
            (Cow::Owned(field), quoted)
        } else {
            at += stop;
            (Cow::Borrowed(&rest[..stop]), false)
        };
        let is_forced = |kind| options.forced.contains(&(kind, fields.len()));
        let is_null = *field == *options.null.as_bytes()
            && if quoted { is_forced(CopyForce::Null) } else { !is_forced(CopyForce::NotNull) };
        fields.push(if is_null { None } else { Some(text(field)?) });
        if record.len() <= at || fields.len() == FIELDS_MAX {
            return Ok(fields);
        }
        at += 1; // skip the delimiter
    }
}

/// Parses a field that starts at `at`. Returns its bytes, whether it was quoted, and its end.
fn csv_field(
    record: &[u8],
    mut at: usize,
    options: &CopyOptions,
) -> Result<(Vec<u8>, bool, usize), SqlError> {
    let quote = options.quote;
    let escape = options.escape;
    let mut field = Vec::new();
    let mut quoted = false;
    let mut in_quotes = false;
    while let Some(byte) = record.get(at).copied() {
        let next = record.get(at + 1).copied();
        if in_quotes {
            let escapes = byte == escape && (next == Some(quote) || next == Some(escape));
            match next {
                Some(next) if escapes => {
                    field.push(next);
                    at += 1;
                }
                _ if byte == quote => in_quotes = false,
                _ => field.push(byte), // an ordinary byte
            }
        } else if byte == options.delimiter {
            break;
        } else if byte == quote {
            (quoted, in_quotes) = (true, true);
        } else {
            field.push(byte);
        }
        at += 1;
    }
    if in_quotes {
        let message = "unterminated CSV quoted field";
        return Err(SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message));
    }
    Ok((field, quoted, at))
}

fn text(bytes: Cow<'_, [u8]>) -> Result<Cow<'_, str>, SqlError> {
    match bytes {
        Cow::Borrowed(bytes) => read_text(bytes).map(Cow::Borrowed),
        Cow::Owned(bytes) => read_text(&bytes).map(|text| Cow::Owned(text.to_owned())),
    }
}

/// Returns the encoding of the data. As in PostgreSQL, the binary format ignores the option ENCODING.
///
/// # Errors
///
/// 22023 if the option names no encoding, and 0A000 if that is not supported.
pub(super) fn encoding(options: &CopyOptions, client: Encoding) -> Result<Encoding, SqlError> {
    let Some(name) = &options.encoding else { return Ok(client) };
    let message = "argument to option \"encoding\" must be a valid encoding name";
    let invalid = || SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message).at(name.position);
    let named = Encoding::named(&name.text).ok_or_else(invalid)?.supported()?;
    Ok(if options.format == CopyFormat::Binary { client } else { named })
}

/// Appends a field; `None` is NULL. With `quotes`, CSV has quotes even if the value needs none.
pub fn put_field(out: &mut Vec<u8>, field: Option<&str>, options: &CopyOptions, quotes: bool) {
    let Some(field) = field else {
        out.extend_from_slice(options.null.as_bytes());
        return;
    };
    match options.format {
        CopyFormat::Text => put_text(out, field, options.delimiter),
        CopyFormat::Csv => put_csv(out, field, options, quotes),
        CopyFormat::Binary => {} // `binary` writes it
    }
}

fn put_text(out: &mut Vec<u8>, field: &str, delimiter: u8) {
    // This test has no branches, so it takes many bytes at once.
    let may_need_escape = |byte: u8| (byte < b' ') | (byte == b'\\') | (byte == delimiter);
    if !field.bytes().fold(false, |any, byte| any | may_need_escape(byte)) {
        return out.extend_from_slice(field.as_bytes());
    }
    for byte in field.bytes() {
        let letter = match byte {
            8 => b'b',
            12 => b'f',
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            11 => b'v',
            b'\\' => b'\\',
            byte if byte == delimiter => byte,
            byte => {
                out.push(byte);
                continue;
            }
        };
        out.push(b'\\');
        out.push(letter);
    }
}

fn put_csv(out: &mut Vec<u8>, field: &str, options: &CopyOptions, quotes: bool) {
    let special = |byte: u8| {
        byte == options.delimiter || byte == options.quote || matches!(byte, b'\n' | b'\r')
    };
    let must_quote = quotes || field == options.null || field.bytes().any(special);
    if !must_quote {
        out.extend_from_slice(field.as_bytes());
        return;
    }
    out.push(options.quote);
    for byte in field.bytes() {
        if byte == options.quote || byte == options.escape {
            out.push(options.escape);
        }
        out.push(byte);
    }
    out.push(options.quote);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(format: CopyFormat) -> CopyOptions {
        let (delimiter, null) = match format {
            CopyFormat::Text => (b'\t', "\\N"),
            CopyFormat::Csv | CopyFormat::Binary => (b',', ""),
        };
        let null = null.to_owned();
        let quote = b'"';
        let escape = b'"';
        CopyOptions {
            encoding: None,
            format,
            delimiter,
            null,
            header: false,
            quote,
            escape,
            freeze: false,
            checks_header: false,
            forced: Default::default(),
        }
    }

    fn read(format: CopyFormat, pieces: &[&str]) -> Vec<Vec<Option<String>>> {
        let owned = |record: Bytes| {
            let fields = fields(&record, &options(format)).unwrap();
            fields.into_iter().map(|field| field.map(Cow::into_owned)).collect()
        };
        let mut splitter = Splitter::new(options(format));
        let mut records = Vec::new();
        for piece in pieces {
            splitter.push(piece.as_bytes()).unwrap();
            while let Some(record) = splitter.next(false) {
                records.push(owned(record));
            }
        }
        while let Some(record) = splitter.next(true) {
            records.push(owned(record));
        }
        records
    }

    fn some(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    #[test]
    fn records_may_be_split_at_any_byte() {
        let whole = "1\ta\\tb\n2\t\\N\r\n\\.\n9\tz\n";
        let expected = vec![vec![some("1"), some("a\tb")], vec![some("2"), None]];
        for cut in 0..whole.len() {
            let (left, right) = whole.split_at(cut);
            assert_eq!(read(CopyFormat::Text, &[left, right]), expected, "cut at {cut}");
        }
    }

    #[test]
    fn escapes_of_the_text_format() {
        let records = read(CopyFormat::Text, &["\\x41\\102\\\\\\q\t\n"]);
        assert_eq!(records, [vec![some("AB\\q"), some("")]]);
    }

    #[test]
    fn quoted_fields_of_csv_span_lines() {
        let whole = "1,\"a \"\"b\"\"\nc\",\n\"\",x\n";
        let expected = vec![vec![some("1"), some("a \"b\"\nc"), None], vec![some(""), some("x")]];
        for cut in 0..whole.len() {
            let (left, right) = whole.split_at(cut);
            assert_eq!(read(CopyFormat::Csv, &[left, right]), expected, "cut at {cut}");
        }
    }

    #[test]
    fn a_csv_field_may_contain_a_quoted_part() {
        let records = read(CopyFormat::Csv, &["x\"y,\"\"\"z,,a,\n"]);
        assert_eq!(records, [vec![some("xy,\"z"), None, some("a"), None]]);
    }

    #[test]
    fn fields_that_are_written_can_be_read() {
        for format in [CopyFormat::Text, CopyFormat::Csv] {
            let options = options(format);
            let row = [Some("a\\b\t\"c\",\nd"), None, Some(""), Some("plain")];
            let mut out = Vec::new();
            for (at, field) in row.iter().enumerate() {
                if 0 < at {
                    out.push(options.delimiter);
                }
                put_field(&mut out, *field, &options, false);
            }
            let read = fields(&out, &options).unwrap();
            let read: Vec<_> = read.iter().map(Option::as_deref).collect();
            assert_eq!(read, row);
        }
    }
}
