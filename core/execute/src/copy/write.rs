//! COPY TO STDOUT: writes rows as lines.

use std::rc::Rc;

use bytes::Bytes;

use super::binary;
use super::format::{self, put_field};
use shardforge_base::error::SqlError;
use shardforge_base::{limit, work};
use shardforge_parser::ast::{CopyForce, CopyFormat, CopyOptions};
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::check_row_length;
use shardforge_value::codec::encoding::Encoding;
use shardforge_value::codec::recoding::Recoding;
use shardforge_value::codec::text::RenderOptions;
use shardforge_value::datum::Datum;

/// Converts rows to lines of text.
#[derive(Debug)]
pub struct CopyOut {
    fields: Rc<[Field]>,
    options: CopyOptions,
    encoding: Encoding,
}

impl CopyOut {
    pub fn new(
        fields: Rc<[Field]>,
        options: CopyOptions,
        context: &ExecContext,
    ) -> Result<Self, SqlError> {
        let encoding = format::encoding(&options, context.facts.style.encoding)?;
        Ok(Self { fields, options, encoding })
    }

    /// Whether the format is binary.
    pub fn is_binary(&self) -> bool {
        self.options.format == CopyFormat::Binary
    }

    /// Returns the end of the stream, if the format has one.
    pub fn trailer(&self) -> Option<Bytes> {
        self.is_binary().then(binary::trailer)
    }

    /// Returns the start of the stream, if the format has one: the names of the columns, if the options request them.
    pub fn header(&self) -> Result<Option<Bytes>, SqlError> {
        if self.is_binary() {
            return Ok(Some(binary::header()));
        }
        let names = self.fields.iter().map(|field| Some(field.name.clone()));
        let line = self.options.header.then(|| self.line(&Vec::from_iter(names), false));
        line.map(|line| self.recoded(line)).transpose()
    }

    /// Converts a row to the encoding of the data.
    fn recoded(&self, row: Bytes) -> Result<Bytes, SqlError> {
        if !self.encoding.converts() {
            return Ok(row);
        }
        let recoding = Recoding::To(self.encoding);
        let mut out = Vec::new();
        if self.is_binary() {
            let (count, values) = row.split_at(2);
            out.extend_from_slice(count);
            recoding.sized(self.fields.iter().map(|field| Some(&field.ty)), values, &mut out)?;
        } else {
            recoding.value(None, &row, &mut out)?;
        }
        Ok(out.into())
    }

    /// Returns a row.
    ///
    /// # Errors
    ///
    /// 54000 if it is too long, and 22P05 if the encoding lacks a character.
    pub fn row(&self, row: &[Datum], context: &ExecContext) -> Result<Bytes, SqlError> {
        check_row_length(row.iter().map(Datum::size_bytes).sum())?;
        let encoded = self.encoded(row, context)?;
        work::charge_bytes(encoded.len());
        self.recoded(encoded)
    }

    fn encoded(&self, row: &[Datum], context: &ExecContext) -> Result<Bytes, SqlError> {
        if self.is_binary() {
            return Ok(binary::row(&self.fields, row));
        }
        let facts = &context.facts;
        let options = RenderOptions { zone: &facts.zone, style: facts.style, names: Some(context) };
        let mut texts = Vec::with_capacity(row.len());
        let mut left_bytes = limit::REPLY_ROW_BYTES_MAX;
        for (field, value) in self.fields.iter().zip(row) {
            let text = value.to_text_within(&field.ty, &options, left_bytes)?;
            left_bytes -= text.len();
            texts.push((!value.is_null()).then_some(text));
        }
        Ok(self.line(&texts, true))
    }

    fn line(&self, texts: &[Option<String>], is_row: bool) -> Bytes {
        let mut out = Vec::with_capacity(32);
        for (at, text) in texts.iter().enumerate() {
            if 0 < at {
                out.push(self.options.delimiter);
            }
            let is_end_marker = texts.len() == 1 && text.as_deref() == Some("\\.");
            let quotes =
                is_end_marker || is_row && self.options.forced.contains(&(CopyForce::Quote, at));
            put_field(&mut out, text.as_deref(), &self.options, quotes);
        }
        out.push(b'\n');
        out.into()
    }
}
