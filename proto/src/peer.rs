//! Converts frames between nodes: the core's [`PeerFrame`] to protocol buffers and back.
//!
//! The messages inside a frame are decoded by the core. This module only checks the limits.
//!
//! # Invariants
//!
//! - A decoded frame has a sender and at least one message, no message is empty, and the frame is within the limits
//!   of `shardforge_core::node::frame`.

use bytes::{Buf, BufMut, BytesMut};
use prost::Message;
use shardforge_core::base::format::PEER_MESSAGE;
use shardforge_core::base::id::{ClusterId, Incarnation, NodeId};
use shardforge_core::base::limit;
use shardforge_core::node::frame::{frame_bytes, is_within_bounds};
use shardforge_core::node::input::PeerFrame;

use crate::v1;

/// Version of the frames and messages between nodes.
pub const PROTOCOL: u32 = PEER_MESSAGE.version as u32;

/// With this header a node announces that it reads compressed frames.
pub const LZ4_HEADER: &str = "shardforge-lz4";
const PLAIN_BYTES_MAX: usize = 1_024;
/// Size of the length before a frame in a stream of TCP or QUIC.
const PREFIX_BYTES: usize = 4;

/// Reasons to reject a frame.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FrameError {
    /// The cluster id is not 16 bytes.
    #[error("cluster id of {0} bytes instead of 16")]
    ClusterId(usize),
    /// The sender's id is 0.
    #[error("frame without a sender")]
    NoSender,
    /// The frame has no message, or an empty one.
    #[error("frame without messages, or with an empty message")]
    Empty,
    /// The compressed form is damaged or too large.
    #[error("frame that cannot be decompressed")]
    Compression,
    /// The length before a frame is too large.
    #[error("frame of {0} bytes exceeds the limit")]
    Length(usize),
    /// The bytes are not a frame in protocol buffers.
    #[error("frame that cannot be decoded")]
    Encoding,
    /// The frame is too large.
    #[error("frame of {bytes} bytes in {messages} messages exceeds the limit")]
    TooLarge {
        /// Size of all messages together.
        bytes: usize,
        /// Number of messages.
        messages: usize,
    },
}

/// Checks the limits that [`from_wire`] enforces.
///
/// # Errors
///
/// [`FrameError::TooLarge`] or [`FrameError::Empty`].
pub fn check_bounds(messages: &[bytes::Bytes]) -> Result<(), FrameError> {
    if !is_within_bounds(messages) {
        let bytes = frame_bytes(messages);
        return Err(FrameError::TooLarge { bytes, messages: messages.len() });
    }
    if messages.is_empty() || messages.iter().any(bytes::Bytes::is_empty) {
        return Err(FrameError::Empty);
    }
    Ok(())
}

/// Converts a frame to protocol buffers.
pub fn to_wire(frame: PeerFrame) -> v1::Frame {
    v1::Frame {
        protocol: frame.protocol,
        cluster_id: frame.cluster.0.to_be_bytes().to_vec().into(),
        from: frame.from.0,
        incarnation: frame.incarnation.0,
        to: frame.to.0,
        messages: frame.messages,
        number: frame.number,
        compressed: bytes::Bytes::new(),
    }
}

/// Compresses a frame if it is large, and becomes smaller so.
pub fn compressed(frame: v1::Frame) -> v1::Frame {
    let bytes = frame.encoded_len();
    let block = (PLAIN_BYTES_MAX < bytes)
        .then(|| lz4_flex::block::compress_prepend_size(&frame.encode_to_vec()));
    block
        .filter(|block| block.len() < bytes - bytes / 8)
        .map_or(frame, |block| v1::Frame { compressed: block.into(), ..Default::default() })
}

fn decompressed(block: &[u8]) -> Option<v1::Frame> {
    let (bytes, rest) = lz4_flex::block::uncompressed_size(block).ok()?;
    // A byte of LZ4 stands for at most 255.
    let plain = (bytes <= limit::PEER_FRAME_BYTES_MAX.min(255 * rest.len()))
        .then(|| lz4_flex::block::decompress(rest, bytes))?;
    v1::Frame::decode(bytes::Bytes::from(plain.ok()?))
        .ok()
        .filter(|frame| frame.compressed.is_empty())
}

/// Converts a frame from protocol buffers.
///
/// # Errors
///
/// [`FrameError`]. The caller should end the stream.
pub fn from_wire(mut frame: v1::Frame) -> Result<PeerFrame, FrameError> {
    if !frame.compressed.is_empty() {
        frame = decompressed(&frame.compressed).ok_or(FrameError::Compression)?;
    }
    let id: [u8; 16] = frame.cluster_id[..]
        .try_into()
        .map_err(|_| FrameError::ClusterId(frame.cluster_id.len()))?;
    if frame.from == 0 {
        return Err(FrameError::NoSender);
    }
    check_bounds(&frame.messages)?;
    Ok(PeerFrame {
        protocol: frame.protocol,
        cluster: ClusterId(u128::from_be_bytes(id)),
        from: NodeId(frame.from),
        incarnation: Incarnation(frame.incarnation),
        to: NodeId(frame.to),
        number: frame.number,
        messages: frame.messages,
    })
}

/// Encodes a frame for a stream of TCP or QUIC: its length in four bytes, big-endian, and then the frame.
pub fn prefixed(frame: &v1::Frame) -> bytes::Bytes {
    let length = frame.encoded_len();
    let mut out = Vec::with_capacity(PREFIX_BYTES + length);
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    // A vector grows, so this cannot fail.
    let _ = frame.encode(&mut out);
    out.into()
}

/// Removes the first frame from the bytes of such a stream. Returns `None` if it is not complete yet.
///
/// # Errors
///
/// [`FrameError`], for an excessive length as soon as its four bytes are present. The caller should end the stream.
pub fn take_prefixed(received: &mut BytesMut) -> Result<Option<PeerFrame>, FrameError> {
    let Some(prefix) = received.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes(*prefix) as usize;
    if limit::PEER_FRAME_BYTES_MAX < length {
        return Err(FrameError::Length(length));
    } else if received.len() < PREFIX_BYTES + length {
        return Ok(None);
    }
    received.advance(PREFIX_BYTES);
    let frame = v1::Frame::decode(received.split_to(length).freeze());
    from_wire(frame.map_err(|_| FrameError::Encoding)?).map(Some)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message;
    use shardforge_core::base::limit;
    use shardforge_core::node::frame::MESSAGES_MAX;

    use super::*;

    fn frame(messages: Vec<Bytes>) -> PeerFrame {
        PeerFrame {
            protocol: PROTOCOL,
            cluster: ClusterId(7),
            from: NodeId::machine(1),
            incarnation: Incarnation(3),
            to: NodeId(0),
            number: 0,
            messages,
        }
    }

    proptest! {
        /// A frame does not change if it is encoded and decoded.
        #[test]
        fn frames_round_trip(
            cluster: u128,
            from in 1..u32::MAX,
            incarnation: u64,
            to: u32,
            number: u64,
            messages in vec(vec(any::<u8>(), 1..40), 1..9),
        ) {
            let sent = PeerFrame {
                protocol: PROTOCOL,
                cluster: ClusterId(cluster),
                from: NodeId(from),
                incarnation: Incarnation(incarnation),
                to: NodeId(to),
                number,
                messages: messages.into_iter().map(Bytes::from).collect(),
            };
            let bytes = to_wire(sent.clone()).encode_to_vec();
            let received = v1::Frame::decode(&bytes[..]).map(from_wire);
            prop_assert_eq!(received, Ok(Ok(sent)));
        }
    }

    #[test]
    fn the_largest_frame_is_accepted_and_a_larger_one_is_not() {
        let bytes_max = limit::PEER_FRAME_BYTES_MAX - frame_bytes(&[Bytes::new()]);
        let fits = frame(vec![Bytes::from(vec![1; bytes_max])]);
        let wire = to_wire(fits.clone());
        assert!(wire.encoded_len() <= limit::PEER_FRAME_BYTES_MAX);
        assert_eq!(from_wire(wire), Ok(fits));
        let over = to_wire(frame(vec![Bytes::from(vec![1; bytes_max + 1])]));
        assert!(matches!(from_wire(over), Err(FrameError::TooLarge { messages: 1, .. })));
        let many = to_wire(frame(vec![Bytes::from_static(b"x"); MESSAGES_MAX + 1]));
        assert!(matches!(from_wire(many), Err(FrameError::TooLarge { .. })));
    }

    #[test]
    fn invalid_frames_are_refused() {
        assert_eq!(from_wire(to_wire(frame(vec![]))), Err(FrameError::Empty));
        let with_empty = vec![Bytes::from_static(b"x"), Bytes::new()];
        assert_eq!(from_wire(to_wire(frame(with_empty))), Err(FrameError::Empty));
        let mut wire = to_wire(frame(vec![Bytes::from_static(b"x")]));
        wire.from = 0;
        assert_eq!(from_wire(wire.clone()), Err(FrameError::NoSender));
        wire.cluster_id = Bytes::from_static(b"short");
        assert_eq!(from_wire(wire), Err(FrameError::ClusterId(5)));
    }
}
