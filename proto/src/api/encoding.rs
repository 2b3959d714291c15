//! The encodings and compressions of HTTP bodies, and their negotiation (RFC 9110, section 12.5).

use std::io::{Read, Write};

use bytes::Bytes;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardforge_core::base::error::SqlError;

use super::error::{invalid, too_large};
use super::result::ValueStyle;

/// Returns the offer that a header such as `Accept` prefers. `named` finds an offer by its name.
pub fn preferred<T>(header: &str, named: impl Fn(&str) -> Option<T>) -> Option<T> {
    let weighted = header.split(',').filter_map(|item| {
        let mut parts = item.split(';').map(str::trim);
        let offer = named(&parts.next()?.to_ascii_lowercase())?;
        let weight = parts
            .find_map(|part| part.strip_prefix("q="))
            .map_or(Ok(1.0), str::parse::<f32>)
            .ok()?;
        (0.0 < weight).then_some((offer, weight))
    });
    weighted.reduce(|best, next| if best.1 < next.1 { next } else { best }).map(|(offer, _)| offer)
}

/// The encoding of a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Encoding {
    /// A stream has one message on each line.
    Json,
    /// With the names of the fields. The messages of a stream follow each other.
    MessagePack,
    /// In a stream, each message follows its length as a varint.
    Protobuf,
}

impl Encoding {
    /// All encodings.
    pub const ALL: [Self; 3] = [Self::Json, Self::MessagePack, Self::Protobuf];

    /// Returns the encoding of a media type in lower case.
    pub fn named(media_type: &str) -> Option<Self> {
        match media_type.strip_prefix("application/")? {
            "json" | "x-ndjson" => Some(Self::Json),
            "msgpack" | "x-msgpack" | "vnd.msgpack" => Some(Self::MessagePack),
            "protobuf" | "x-protobuf" => Some(Self::Protobuf),
            _ => None,
        }
    }

    /// Returns the media type of a message or a stream.
    pub fn media_type(self, is_stream: bool) -> &'static str {
        match self {
            Self::Json if is_stream => "application/x-ndjson",
            Self::Json => "application/json",
            Self::MessagePack => "application/msgpack",
            Self::Protobuf => "application/protobuf",
        }
    }

    /// Returns the values that it can represent.
    pub fn style(self) -> ValueStyle {
        if self == Self::Json { ValueStyle::Json } else { ValueStyle::Typed }
    }

    /// Decodes a message. An empty body is an empty message.
    ///
    /// # Errors
    ///
    /// 08P01 if it is malformed, or has a field with an unknown name.
    pub fn decode<T: Message + DeserializeOwned + Default>(
        self,
        body: Bytes,
    ) -> Result<T, SqlError> {
        let decoded = match self {
            _ if body.is_empty() => Ok(T::default()),
            Self::Json => serde_json::from_slice(&body).map_err(|error| error.to_string()),
            Self::MessagePack => rmp_serde::from_slice(&body).map_err(|error| error.to_string()),
            Self::Protobuf => T::decode(body).map_err(|error| error.to_string()),
        };
        decoded.map_err(|reason| invalid(format!("invalid request: {reason}")))
    }

    /// Encodes a message, alone or as a part of a stream.
    pub fn encode<T: Message + Serialize>(self, message: &T, is_stream: bool) -> Vec<u8> {
        // The keys of all maps are strings, so the serializers do not fail.
        match self {
            Self::Json => {
                let mut line = serde_json::to_vec(message).unwrap_or_default();
                line.push(b'\n');
                line
            }
            Self::MessagePack => rmp_serde::to_vec_named(message).unwrap_or_default(),
            Self::Protobuf if is_stream => message.encode_length_delimited_to_vec(),
            Self::Protobuf => message.encode_to_vec(),
        }
    }
}

/// A value of `Content-Encoding`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Compression {
    /// RFC 1952.
    Gzip,
    /// The frame format of LZ4.
    Lz4,
}

impl Compression {
    /// Returns the compression of a name in lower case.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Gzip, Self::Lz4].into_iter().find(|compression| compression.name() == name)
    }

    /// Returns its name in a header.
    pub fn name(self) -> &'static str {
        if self == Self::Gzip { "gzip" } else { "lz4" }
    }

    /// Compresses a body. The level, from 0 to 9, applies to gzip.
    pub fn compress(self, body: &[u8], level: u32) -> Option<Vec<u8>> {
        if self == Self::Gzip {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(level));
            encoder.write_all(body).ok().and_then(|()| encoder.finish().ok())
        } else {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(body).ok().and_then(|()| encoder.finish().ok())
        }
    }

    /// Decompresses a body of one frame.
    ///
    /// # Errors
    ///
    /// 54000 as soon as it has more than `bytes_max`; 08P01 if it is malformed.
    pub fn decompress(self, mut body: &[u8], bytes_max: usize) -> Result<Bytes, SqlError> {
        let mut plain = Vec::new();
        let most = bytes_max as u64 + 1;
        let read = match self {
            Self::Gzip => {
                flate2::bufread::GzDecoder::new(&mut body).take(most).read_to_end(&mut plain)
            }
            Self::Lz4 => {
                lz4_flex::frame::FrameDecoder::new(&mut body).take(most).read_to_end(&mut plain)
            }
        };
        match read {
            Ok(bytes) if bytes_max < bytes => Err(too_large(bytes_max)),
            Ok(_) if body.is_empty() => Ok(plain.into()),
            _ => Err(invalid(format!("the body is not one valid frame of {}", self.name()))),
        }
    }
}
