//! Functions and operators for `bytea`, and its conversions from and to text.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

use super::registry::{FunctionDef, Outcome, int, text};
use super::string::window;
use crate::codec::text::{decode_hex, write_hex, write_octal};
use crate::datum::Datum;
use crate::types::bounds::check_size;

/// Number of bytes that are encoded or decoded for one unit of work.
const ENCODED_BYTES_PER_UNIT: usize = 64;

functions!(
    #[sql(9274 relabel(ANY, OID, OID) -> ANY, Immutable, internal)]
    fn relabel(value: &Datum, from: u32, to: u32) -> Outcome {
        // A cast WITHOUT FUNCTION: the binary format of the type with the OID `from` is read as that of the type `to`.
        let [from, to] = [from, to].map(|type_oid| crate::types::DataType::from_oid(type_oid, -1));
        let (Some(from), Some(to)) = (from, to) else { return Ok(Datum::Null) };
        let mut bytes = Vec::new();
        value.render_binary(&from, &mut bytes)?;
        crate::codec::binary::read_binary(&to, &bytes)
    }

    #[sql(1946 encode(BYTEA, TEXT) -> TEXT, Immutable)]
    fn encode(bytes: &[u8], encoding: &str) -> Outcome {
        work::charge((bytes.len() / ENCODED_BYTES_PER_UNIT) as u64);
        match encoding.to_ascii_lowercase().as_str() {
            "hex" => {
                check_size(bytes.len() * 2)?;
                text(hex(bytes))
            }
            "base64" => {
                check_size(bytes.len() / 3 * 4)?;
                let mut lines = base64_lines(bytes, 76);
                // PostgreSQL ends each line of 57 bytes, also the last one.
                if !bytes.is_empty() && bytes.len().is_multiple_of(57) {
                    lines.push('\n');
                }
                text(lines)
            }
            "escape" => {
                let mut out = String::with_capacity(bytes.len());
                for byte in bytes {
                    match byte {
                        0 | 0x80.. => write_octal(&mut out, *byte),
                        b'\\' => out.push_str("\\\\"),
                        _ => out.push(char::from(*byte)),
                    }
                }
                check_size(out.len())?;
                text(out)
            }
            other => Err(unknown(other)),
        }
    }

    #[sql(1947 decode(TEXT, TEXT) -> BYTEA, Immutable)]
    fn decode(string: &str, encoding: &str) -> Outcome {
        work::charge((string.len() / ENCODED_BYTES_PER_UNIT) as u64);
        let bytes = match encoding.to_ascii_lowercase().as_str() {
            "hex" => decode_hex(string)?,
            "base64" => decode_base64(string)?,
            "escape" => crate::codec::text::parse_bytea(string)?,
            other => return Err(unknown(other)),
        };
        Ok(Datum::Bytea(bytes.into()))
    }

    #[sql(1810 bit_length(BYTEA) -> INT4, Immutable)]
    fn bit_length(bytes: &[u8]) -> Outcome {
        Ok(int(bytes.len() * 8))
    }

    #[sql(720 octet_length(BYTEA) -> INT4, Immutable)]
    #[sql(2010 length(BYTEA) -> INT4, Immutable)]
    fn length(bytes: &[u8]) -> Outcome {
        Ok(int(bytes.len()))
    }

    #[sql(2011 byteacat(BYTEA, BYTEA) -> BYTEA as "||", Immutable)]
    fn concat(left: &[u8], right: &[u8]) -> Outcome {
        check_size(left.len() + right.len())?;
        Ok(Datum::Bytea([left, right].concat().into()))
    }

    #[sql(2012 substring(BYTEA, INT4, INT4) -> BYTEA, Immutable)]
    #[sql(2013 substring(BYTEA, INT4) -> BYTEA, Immutable)]
    #[sql(2085 substr(BYTEA, INT4, INT4) -> BYTEA, Immutable)]
    #[sql(2086 substr(BYTEA, INT4) -> BYTEA, Immutable)]
    fn substring(bytes: &[u8], start: i64, len: Option<i64>) -> Outcome {
        let (from, to) = window(start, len, bytes.len())?;
        Ok(Datum::Bytea(bytes[from..to].into()))
    }

    #[sql(2014 position(BYTEA, BYTEA) -> INT4, Immutable)]
    fn position(bytes: &[u8], part: &[u8]) -> Outcome {
        let at = memchr::memmem::find(bytes, part).map_or(0, |at| at + 1);
        Ok(int(at))
    }

    #[sql(721 get_byte(BYTEA, INT4) -> INT4, Immutable)]
    fn get_byte(bytes: &[u8], index: i64) -> Outcome {
        Ok(Datum::Int4(bytes[place(index, bytes.len())?].into()))
    }

    #[sql(722 set_byte(BYTEA, INT4, INT4) -> BYTEA, Immutable)]
    fn set_byte(bytes: &[u8], index: i64, new: i64) -> Outcome {
        let mut bytes = bytes.to_vec();
        let at = place(index, bytes.len())?;
        bytes[at] = new as u8;
        Ok(Datum::Bytea(bytes.into()))
    }

    #[sql(723 get_bit(BYTEA, INT8) -> INT4, Immutable)]
    fn get_bit(bytes: &[u8], index: i64) -> Outcome {
        let at = place(index, 8 * bytes.len())?;
        Ok(Datum::Int4((bytes[at / 8] >> (at % 8) & 1).into()))
    }

    #[sql(724 set_bit(BYTEA, INT8, INT4) -> BYTEA, Immutable)]
    fn set_bit(bytes: &[u8], index: i64, new: i64) -> Outcome {
        let mut bytes = bytes.to_vec();
        let at = place(index, 8 * bytes.len())?;
        let bit @ (0 | 1) = new else {
            let message = "new bit must be 0 or 1";
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        };
        bytes[at / 8] = bytes[at / 8] & !(1 << (at % 8)) | (bit as u8) << (at % 8);
        Ok(Datum::Bytea(bytes.into()))
    }

    #[sql(6163 bit_count(BYTEA) -> INT8, Immutable)]
    fn bit_count(bytes: &[u8]) -> Outcome {
        Ok(Datum::Int8(bytes.iter().map(|byte| i64::from(byte.count_ones())).sum()))
    }

    #[sql(2015 btrim(BYTEA, BYTEA) -> BYTEA, Immutable)]
    #[sql(6195 ltrim(BYTEA, BYTEA) -> BYTEA, Immutable)]
    #[sql(6196 rtrim(BYTEA, BYTEA) -> BYTEA, Immutable)]
    fn trim(bytes: &[u8], removed: &[u8], function: &FunctionDef) -> Outcome {
        let mut set = [false; 256];
        removed.iter().for_each(|byte| set[usize::from(*byte)] = true);
        let is_removed = |byte: &&u8| set[usize::from(**byte)];
        let start =
            if function.name == "rtrim" { 0 } else { bytes.iter().take_while(is_removed).count() };
        let end = if function.name == "ltrim" {
            0
        } else {
            bytes[start..].iter().rev().take_while(is_removed).count()
        };
        Ok(Datum::Bytea(bytes[start..bytes.len() - end].into()))
    }

    #[sql(749 overlay(BYTEA, BYTEA, INT4, INT4) -> BYTEA, Immutable)]
    #[sql(752 overlay(BYTEA, BYTEA, INT4) -> BYTEA, Immutable)]
    fn overlay(bytes: &[u8], new: &[u8], start: i64, count: Option<i64>) -> Outcome {
        let (_, head) = window(1, Some(start - 1), bytes.len())?;
        let (tail, _) = window(start + count.unwrap_or(new.len() as i64), None, bytes.len())?;
        concat(&[&bytes[..head], new].concat(), &bytes[tail..])
    }

    #[sql(2005 bytealike(BYTEA, BYTEA) -> BOOL as "~~", Immutable)]
    #[sql(2006 byteanlike(BYTEA, BYTEA) -> BOOL as "!~~", Immutable)]
    fn like(bytes: &[u8], pattern: &[u8], function: &FunctionDef) -> Outcome {
        let [string, pattern] = [bytes, pattern]
            .map(|operand| String::from_iter(operand.iter().copied().map(char::from)));
        let found = crate::expr::like_matches(&string, &pattern, Some('\\'))?;
        Ok(Datum::Bool(found == (function.name == "bytealike")))
    }
);

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

pub(super) fn hex(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() * 2);
    write_hex(&mut out, bytes);
    out
}

fn unknown(encoding: &str) -> SqlError {
    let message = format!("unrecognized encoding: \"{encoding}\"");
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// Encodes bytes as base64. Lines have `width` characters.
pub(super) fn base64_lines(bytes: &[u8], width: usize) -> String {
    let mut out = String::with_capacity(bytes.len() * 4 / 3 + 4);
    for (at, chunk) in bytes.chunks(3).enumerate() {
        if at != 0 && at % (width / 4) == 0 {
            out.push('\n');
        }
        let byte = |i: usize| u32::from(chunk.get(i).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        for i in 0..4 {
            if chunk.len() < i {
                out.push('=');
            } else {
                out.push(char::from(ALPHABET[(bits >> (18 - 6 * i) & 63) as usize]));
            }
        }
    }
    out
}

/// Returns the position of a character in the base64 alphabet.
fn base64_value(c: char) -> Option<u32> {
    let code = u32::from(c);
    Some(match c {
        'A'..='Z' => code - u32::from('A'),
        'a'..='z' => code - u32::from('a') + 26,
        '0'..='9' => code - u32::from('0') + 52,
        '+' => 62,
        '/' => 63,
        _ => return None, // not in the alphabet
    })
}

pub(super) fn decode_base64(string: &str) -> Result<Vec<u8>, SqlError> {
    let fail = |message: String| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
    let mut out = Vec::with_capacity(string.len() * 3 / 4);
    let mut bits = 0u32;
    let mut count = 0;
    let mut padding = 0;
    for c in string.chars().filter(|c| !matches!(c, ' ' | '\n' | '\r' | '\t')) {
        let value = if c == '=' && 2 <= count {
            padding += 1;
            0
        } else {
            base64_value(c).filter(|_| padding == 0).ok_or_else(|| {
                fail(format!("invalid symbol \"{c}\" found while decoding base64 sequence"))
            })?
        };
        bits = bits << 6 | value;
        count += 1;
        if count == 4 {
            let bytes = bits.to_be_bytes();
            out.extend_from_slice(&bytes[1..4 - padding.min(2)]);
            (bits, count) = (0, 0);
        }
    }
    if count != 0 {
        return Err(fail("invalid base64 end sequence".to_owned())
            .hint("Input data is missing padding, is truncated, or is otherwise corrupted."));
    }
    Ok(out)
}

fn place(at: i64, len: usize) -> Result<usize, SqlError> {
    usize::try_from(at).ok().filter(|at| *at < len).ok_or_else(|| {
        SqlError::new(
            sqlstate::ARRAY_SUBSCRIPT_ERROR,
            format!("index {at} out of valid range, 0..{}", len as i64 - 1),
        )
    })
}
