//! Splits an Arrow stream into its messages, and decodes them.

use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_buffer::Buffer;
use arrow_ipc::reader::{read_dictionary, read_record_batch};
use arrow_ipc::{DictionaryBatch, Message, MessageHeader};
use arrow_schema::{DataType as ArrowType, SchemaRef};
use bytes::{Buf, BytesMut};
use shardforge_core::base::error::SqlError;

use crate::check::{self, METADATA_BYTES_MAX, too_large};
use crate::malformed;

/// A message begins with these bytes, and the length of its metadata.
const MARKER: [u8; 4] = [0xff; 4];
const PREFIX_BYTES: usize = 8;

/// Reads a stream that arrives in pieces of any length.
#[derive(Default)]
pub struct BatchReader {
    held: BytesMut,
    /// The known part of the length of the next message.
    needed: usize,
    bytes_max: usize,
    schema: Option<SchemaRef>,
    /// The type of the values of each dictionary, and its size in bytes.
    declared: BTreeMap<i64, (ArrowType, usize)>,
    dictionaries: HashMap<i64, ArrayRef>,
    is_ended: bool,
}

impl BatchReader {
    /// Creates a reader. `bytes_max` limits a batch, and all dictionaries together.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Adds a piece. Call [`Self::next_batch`] until it returns `None` before you add the next one.
    pub fn push(&mut self, piece: &[u8]) {
        self.held.extend_from_slice(piece);
    }

    /// Returns the schema, once it was read.
    pub fn schema(&self) -> Option<&SchemaRef> {
        self.schema.as_ref()
    }

    /// Returns the size of the dictionaries and of the bytes that are not decoded yet.
    pub fn held_bytes(&self) -> usize {
        self.held.len() + self.dictionary_bytes()
    }

    fn dictionary_bytes(&self) -> usize {
        self.declared.values().map(|(_, bytes)| bytes).sum()
    }

    /// Returns the next batch, or `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// 22P04 for a malformed stream, 54000 for a message above the limit, 0A000 for nested types, compression and deltas.
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        catch_unwind(AssertUnwindSafe(|| self.advance()))
            .unwrap_or_else(|_| Err(malformed("a message cannot be decoded")))
    }

    /// Checks that the stream has had its end marker.
    ///
    /// # Errors
    ///
    /// 22P04 if it has not.
    pub fn finish(&self) -> Result<(), SqlError> {
        if self.is_ended { Ok(()) } else { Err(malformed("the end marker is missing")) }
    }

    fn advance(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        loop {
            if self.is_ended && !self.held.is_empty() {
                return Err(malformed("bytes follow the end marker"));
            } else if self.held.len() < self.needed.max(PREFIX_BYTES) {
                return Ok(None);
            } else if self.held[..4] != MARKER {
                return Err(malformed(
                    "a message lacks its marker (is this a file, and no stream?)",
                ));
            }
            // A message begins with a marker and the length of its metadata. A length of zero ends the stream.
            let length = (&self.held[4..]).get_u32_le() as usize;
            if length == 0 {
                self.schema.as_ref().ok_or_else(|| malformed("the schema is missing"))?;
                self.held.advance(PREFIX_BYTES);
                self.is_ended = true;
                continue;
            } else if METADATA_BYTES_MAX < length {
                return Err(too_large("the metadata of a message", METADATA_BYTES_MAX));
            }
            // The metadata contains the length of the body. Wait until the whole message has arrived.
            let start = PREFIX_BYTES + length;
            let Some(metadata) = self.held.get(PREFIX_BYTES..start) else { return Ok(None) };
            let body = usize::try_from(check::message(metadata)?.bodyLength()).ok();
            let body = body.filter(|bytes| *bytes <= self.bytes_max);
            self.needed = start + body.ok_or_else(|| too_large("a batch", self.bytes_max))?;
            if self.held.len() < self.needed {
                return Ok(None);
            }
            let whole = self.held.split_to(std::mem::take(&mut self.needed));
            // The copy is aligned.
            let body = Buffer::from_slice_ref(&whole[start..]);
            if let Some(batch) = self.decode(check::message(&whole[PREFIX_BYTES..start])?, &body)? {
                return Ok(Some(batch));
            }
        }
    }

    fn decode(
        &mut self,
        message: Message<'_>,
        body: &Buffer,
    ) -> Result<Option<RecordBatch>, SqlError> {
        let empty = || malformed("a message is empty");
        match (message.header_type(), self.schema.clone()) {
            // The schema comes first and only once. It declares the dictionaries.
            (MessageHeader::Schema, None) => {
                let wire = message.header_as_schema().ok_or_else(empty)?;
                let schema = check::schema(wire)?;
                for (wire, field) in wire.fields().into_iter().flatten().zip(schema.fields()) {
                    if let (Some(encoding), ArrowType::Dictionary(_, values)) =
                        (wire.dictionary(), field.data_type())
                        && self.declared.insert(encoding.id(), ((**values).clone(), 0)).is_some()
                    {
                        return Err(malformed("two columns have the same dictionary"));
                    }
                }
                self.schema = Some(Arc::new(schema));
                Ok(None)
            }
            // Each batch is checked before the library decodes it.
            (MessageHeader::DictionaryBatch, Some(schema)) => {
                let wire = message.header_as_dictionary_batch().ok_or_else(empty)?;
                self.admit_dictionary(wire, body)?;
                read_dictionary(body, wire, &schema, &mut self.dictionaries, &message.version())
                    .map_err(malformed)?;
                Ok(None)
            }
            (MessageHeader::RecordBatch, Some(schema)) => {
                let wire = message.header_as_record_batch().ok_or_else(empty)?;
                check::batch(wire, schema.fields().iter().map(|field| field.data_type()), body)?;
                read_record_batch(body, wire, schema, &self.dictionaries, None, &message.version())
                    .map(Some)
                    .map_err(malformed)
            }
            _ => Err(malformed("a message is out of order")), // or of an unknown kind
        }
    }

    fn admit_dictionary(&mut self, wire: DictionaryBatch<'_>, body: &[u8]) -> Result<(), SqlError> {
        // Each delta would copy the whole dictionary.
        if wire.isDelta() {
            return Err(SqlError::unsupported("a delta of an Arrow dictionary"));
        }
        let declared = self.declared.get_mut(&wire.id()).zip(wire.data());
        let ((ty, bytes), values) =
            declared.ok_or_else(|| malformed("a dictionary has no column"))?;
        check::batch(values, [&*ty].into_iter(), body)?;
        *bytes = body.len();
        if self.bytes_max < self.dictionary_bytes() {
            return Err(too_large("the sum of the dictionaries", self.bytes_max));
        }
        Ok(())
    }
}
