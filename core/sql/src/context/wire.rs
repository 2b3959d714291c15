//! Encodes results and decodes parameters in the formats of the PostgreSQL protocol.

use std::rc::Rc;

use bytes::{BufMut, Bytes};

use shardforge_base::border::PanicSite;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Wall;
use shardforge_base::{limit, work};
use shardforge_planner::plan::Field;
use shardforge_value::codec::binary::{read_binary, read_text};
use shardforge_value::codec::recoding::Recoding;
use shardforge_value::codec::style::TextStyle;
use shardforge_value::codec::text::{OidNames, RenderOptions, parse_text};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::{Moment, Zone};

/// Microseconds from the Unix epoch to 2000-01-01.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

/// Converts a wall clock time to microseconds since 2000-01-01.
pub fn moment_micros(wall: Wall) -> i64 {
    wall.0.saturating_sub(EPOCH_MICROS)
}

/// Formats of columns or parameters: 0 is text, 1 is binary.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Formats {
    /// One format for all.
    All(i16),
    /// One format for each.
    Each(Rc<[i16]>),
}

impl Formats {
    /// Converts the formats of a Bind message for this number of columns or parameters. An empty list means text for
    /// all. Returns `None` if the list is invalid.
    pub fn given(given: &[i16], columns: usize) -> Option<Self> {
        if given.iter().any(|format| !matches!(format, 0 | 1)) {
            return None;
        }
        match given {
            [] => Some(Self::All(0)),
            [one] => Some(Self::All(*one)),
            many if many.len() == columns => Some(Self::Each(many.into())),
            _ => None, // wrong number of formats
        }
    }

    /// Returns the format of a column.
    pub fn of(&self, column: usize) -> i16 {
        match self {
            Self::All(format) => *format,
            Self::Each(formats) => formats.get(column).copied().unwrap_or(0),
        }
    }
}

/// Encodes rows for a client.
pub struct Encoder<'a> {
    formats: Option<&'a Formats>,
    zone: Rc<Zone>,
    style: TextStyle,
    names: Option<&'a dyn OidNames>,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder. Without `formats`, all columns are text.
    pub fn new(
        formats: Option<&'a Formats>,
        zone: Rc<Zone>,
        style: TextStyle,
        names: Option<&'a dyn OidNames>,
    ) -> Self {
        Self { formats, zone, style, names }
    }

    /// Appends the columns of a DataRow message.
    pub fn encode<'r>(
        &self,
        fields: &[Field],
        row: impl IntoIterator<Item = &'r Datum>,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let options = RenderOptions { zone: &self.zone, style: self.style, names: self.names };
        PanicSite::Encoder.pass();
        let row_start = out.len();
        for (at, (field, value)) in fields.iter().zip(row).enumerate() {
            if value.is_null() {
                out.put_i32(-1);
                continue;
            }
            let start = out.len();
            out.put_i32(0);
            match self.formats.map(|formats| formats.of(at)) {
                Some(1) => value.render_binary(&field.ty, out)?,
                _ => value.render_text(&field.ty, &options, out)?, // text is the default
            }
            check_row_length(out.len() - row_start)?;
            let len = (out.len() - start - 4) as u32;
            out[start..start + 4].copy_from_slice(&len.to_be_bytes());
        }
        work::charge_bytes(out.len() - row_start);
        if self.style.encoding.converts() {
            return self.recode(fields, row_start, out);
        }
        Ok(())
    }

    /// Converts the columns from `start` on to the encoding of the client.
    #[cold]
    fn recode(&self, fields: &[Field], start: usize, out: &mut Vec<u8>) -> Result<(), SqlError> {
        let is_binary = |at: usize| self.formats.is_some_and(|formats| formats.of(at) == 1);
        let types = fields.iter().enumerate().map(|(at, field)| is_binary(at).then_some(&field.ty));
        let row = out.split_off(start);
        Recoding::To(self.style.encoding).sized(types, &row, out)
    }
}

/// Fails with 54000 if a row is too long to be sent.
#[inline]
pub fn check_row_length(bytes: usize) -> Result<(), SqlError> {
    if limit::REPLY_ROW_BYTES_MAX < bytes {
        let message =
            format!("a row of a result is longer than {} bytes", limit::REPLY_ROW_BYTES_MAX);
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// Decodes a parameter of a Bind message.
///
/// # Errors
///
/// 22P02, 22P03 and similar errors if the bytes are not a value of the type.
pub fn decode_parameter(
    ty: &DataType,
    format: i16,
    bytes: &Bytes,
    moment: &Moment<'_>,
) -> Result<Datum, SqlError> {
    let mut bytes = &bytes[..];
    let mut recoded = Vec::new();
    if moment.style.encoding.converts() {
        let binary = (format == 1).then_some(ty);
        Recoding::From(moment.style.encoding).value(binary, bytes, &mut recoded)?;
        bytes = &recoded;
    }
    match format {
        1 => read_binary(ty, bytes),
        _ => parse_text(ty, read_text(bytes)?, moment),
    }
}

/// Returns a value as text for error messages.
pub fn text_of(value: &Datum, ty: &DataType) -> String {
    match value {
        Datum::Null => "null".to_owned(),
        value => value.to_brief_text(ty, &RenderOptions::new(&Zone::utc())),
    }
}
