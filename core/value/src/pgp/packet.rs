//! Reads and writes packets and their fields.

use crypto_bigint::BoxedUint;
use shardforge_base::error::{SqlError, SqlState};

/// The kinds of packets.
pub(super) mod tag {
    pub(crate) const KEY_SESSION: u8 = 1;
    pub(crate) const PASSWORD_SESSION: u8 = 3;
    pub(crate) const SECRET_KEY: u8 = 5;
    pub(crate) const PUBLIC_KEY: u8 = 6;
    pub(crate) const SECRET_SUBKEY: u8 = 7;
    pub(crate) const COMPRESSED: u8 = 8;
    pub(crate) const ENCRYPTED: u8 = 9;
    pub(crate) const MARKER: u8 = 10;
    pub(crate) const LITERAL: u8 = 11;
    pub(crate) const PUBLIC_SUBKEY: u8 = 14;
    /// Encrypted data with a digest.
    pub(crate) const PROTECTED: u8 = 18;
}

/// Maximum length of a number. It limits the time of a power.
const NUMBER_BITS_MAX: usize = 8_192;
const PACKETS_MAX: usize = 10_000;

/// Returns the number with these bytes, of which the first is the highest. Its precision depends only on their count.
pub(super) fn number_of(bytes: &[u8]) -> BoxedUint {
    BoxedUint::from_be_slice_truncated(bytes, 8 * bytes.len().max(1) as u32)
}

/// Returns the error 39000, which `pgcrypto` has for all failures.
pub(crate) fn failure(message: &str) -> SqlError {
    SqlError::new(SqlState::new("39000"), message)
}

pub(super) fn corrupt() -> SqlError {
    failure("Wrong key or corrupt data")
}

/// The bytes that are not read yet.
pub(super) struct PacketInput<'a>(pub(super) &'a [u8]);

impl<'a> PacketInput<'a> {
    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8], SqlError> {
        self.0.split_off(..len).ok_or_else(corrupt)
    }

    pub(super) fn byte(&mut self) -> Result<u8, SqlError> {
        Ok(self.take(1)?[0])
    }

    fn length(&mut self, bytes: usize) -> Result<usize, SqlError> {
        Ok(self.take(bytes)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    }

    pub(super) fn number(&mut self) -> Result<BoxedUint, SqlError> {
        match self.length(2)? {
            bits @ ..=NUMBER_BITS_MAX => Ok(number_of(self.take(bits.div_ceil(8))?)),
            _ => Err(failure("Key was too big")),
        }
    }

    /// Reads the parts of a packet that has a header of the new format.
    fn body(&mut self) -> Result<Vec<u8>, SqlError> {
        let mut body = Vec::new();
        loop {
            let (len, is_last) = match self.length(1)? {
                first @ ..192 => (first, true),
                first @ 192..224 => ((first - 192) * 256 + self.length(1)? + 192, true),
                255 => (self.length(4)?, true),
                first => (1 << (first & 31), false),
            };
            body.extend_from_slice(self.take(len)?);
            if is_last {
                return Ok(body);
            }
        }
    }
}

/// Returns the kind and the body of each packet, except for markers.
pub(super) fn packets(bytes: &[u8]) -> Result<Vec<(u8, Vec<u8>)>, SqlError> {
    let mut input = PacketInput(bytes);
    let mut all = Vec::new();
    while !input.0.is_empty() {
        all.push(match input.byte()? {
            head if head < 0x80 || all.len() == PACKETS_MAX => return Err(corrupt()),
            head @ 0xc0.. => (head & 63, input.body()?),
            head => {
                let len =
                    if head & 3 == 3 { input.0.len() } else { input.length(1 << (head & 3))? };
                (head >> 2 & 15, input.take(len)?.to_vec())
            }
        });
    }
    all.retain(|(kind, _)| *kind != tag::MARKER);
    Ok(all)
}

/// Returns a packet whose body consists of some parts.
pub(super) fn packet(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = vec![0xc0 | kind];
    let body = parts.concat();
    match body.len() as u32 {
        len @ ..192 => out.push(len as u8),
        len @ 192..8_384 => out.extend((len as u16 - 192 + 0xc000).to_be_bytes()),
        len => out.extend([255].into_iter().chain(len.to_be_bytes())),
    }
    [out, body].concat()
}
