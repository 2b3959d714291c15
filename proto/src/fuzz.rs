//! Functions called by the fuzz targets. Each asserts what must hold for any input.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message;
use shardforge_core::base::id::ShardId;
use shardforge_core::base::limit;
use shardforge_core::node::admin::{
    CancelRemoval, Finalize, GetStatus, Init, MergeShards, OperatorRequest, RemoveNode, SplitShard,
};
use shardforge_core::node::message::PeerMessage;

use crate::api::encoding::{Compression, Encoding};
use crate::api::error::codes;
use crate::api::{neon, request};
use crate::pgwire::{Decoder, Frontend, ProtocolError};
use crate::{admin, peer, v1};

/// Decodes bytes of a client. The result must be the same if they arrive at once and in pieces, without a panic.
///
/// The upper bits of the first byte are the size of the pieces. The lowest bit is set if the client is already
/// authenticated.
pub fn pgwire_frame(data: &[u8]) {
    let Some((head, data)) = data.split_first() else { return };
    let authenticated = head & 1 == 1;
    let whole = conversation(data, data.len().max(1), authenticated);
    let pieces = conversation(data, usize::from(head >> 1) + 1, authenticated);
    assert_eq!(whole, pieces, "the pieces of a message are decoded to another result");
}

/// Decodes the body of a call in each encoding, also after each decompression. An error must blame the caller.
pub fn api_request(data: &[u8]) {
    const BYTES_MAX: usize = 1 << 16;
    let plain = [Compression::Gzip, Compression::Lz4]
        .map(|compression| compression.decompress(data, BYTES_MAX));
    assert!(plain.iter().flatten().all(|body| body.len() <= BYTES_MAX));
    for body in plain.into_iter().flatten().chain([Bytes::copy_from_slice(data)]) {
        let calls = Encoding::ALL.into_iter().flat_map(|encoding| {
            [
                encoding.decode(body.clone()).and_then(request::query),
                encoding.decode(body.clone()).and_then(request::batch),
                encoding.decode(body.clone()).and_then(request::page),
            ]
        });
        let measured = Encoding::ALL
            .map(|encoding| crate::api::footprint::measure(encoding, "BatchRequest", &body).err());
        for error in calls
            .filter_map(Result::err)
            .chain(measured.into_iter().flatten())
            .chain(neon::decode(&body).err())
        {
            assert!(matches!(codes(&error).1, 400 | 413), "{error}");
        }
    }
    operator_message(data);
}

/// Decodes an operator's call, and an event of each call. An accepted one does not change if it is encoded and decoded again.
fn operator_message(data: &[u8]) {
    let call = v1::AdminRequest::decode(data).ok().and_then(|request| request.call);
    match call.map(admin::request_from_wire) {
        Some(Ok(request)) => assert_eq!(
            admin::request_to_wire(&request).and_then(admin::request_from_wire),
            Ok(request)
        ),
        Some(Err(error)) => assert_eq!(codes(&error).1, 400, "{error}"),
        None => {}
    }
    let Some(event) = v1::AdminEvent::decode(data).ok().and_then(|message| message.event) else {
        return;
    };
    let requests: [OperatorRequest; 7] = [
        Init::default().into(),
        GetStatus.into(),
        RemoveNode { machine: 1, timeout: Duration::ZERO }.into(),
        CancelRemoval(1).into(),
        Finalize::default().into(),
        SplitShard { shard: ShardId(1), border: None }.into(),
        MergeShards([ShardId(1); 2]).into(),
    ];
    for request in requests {
        let decoded = |event| admin::event_from_wire(&request, event);
        let encoded = |event| admin::event_to_wire(&admin::request_to_wire(&request)?, event);
        let Ok(accepted) = decoded(event.clone()) else { continue };
        // The first round removes a learner of a move that is also a voter.
        let once = encoded(accepted).and_then(decoded);
        assert!(once.is_ok(), "{once:?}");
        assert_eq!(once.clone().and_then(encoded).and_then(decoded), once);
    }
}

fn conversation(
    data: &[u8],
    piece_bytes: usize,
    authenticated: bool,
) -> (Vec<Frontend>, Option<ProtocolError>) {
    let mut decoder = Decoder::default();
    if authenticated {
        decoder.authenticated();
    }
    let mut buffer = BytesMut::new();
    let mut decoded = Vec::new();
    for piece in data.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&mut buffer) {
                Ok(None) => break,
                Ok(Some(frontend)) => {
                    // A start-up packet is followed by the authentication, which is skipped here.
                    if matches!(frontend, Frontend::Startup { .. }) {
                        decoder.authenticated();
                    }
                    decoded.push(frontend);
                }
                Err(error) => return (decoded, Some(error)),
            }
        }
    }
    (decoded, None)
}

/// Splits bytes into frames of the bulk protocol, and converts the requests among them. The frames are the bytes that were taken.
pub fn bulk_frames(data: &[u8]) {
    let mut held = bytes::BytesMut::from(data);
    let mut again = Vec::<u8>::new();
    while let Ok(Some((kind, payload))) = crate::bulk::take_frame(&mut held, 1 << 16) {
        again.extend(kind.head(payload.len()).iter().chain(&payload));
        let _ = v1::BulkRequest::decode(payload).map(crate::bulk::call);
    }
    assert_eq!([&again[..], &held].concat(), data, "the frames differ from their bytes");
}

/// Decodes a frame from a peer. An accepted frame is within the limits, and the frame and its messages do not change
/// if they are encoded and decoded again.
pub fn peer_frame(data: &[u8]) {
    let Ok(wire) = v1::Frame::decode(data) else { return };
    let Ok(frame) = peer::from_wire(wire) else { return };
    assert!(frame.messages.iter().all(|message| !message.is_empty()), "accepted an empty message");
    let again = peer::to_wire(frame.clone()).encode_to_vec();
    assert!(again.len() <= limit::PEER_FRAME_BYTES_MAX, "accepted a frame over the limit");
    let back = v1::Frame::decode(&again[..]).map(peer::from_wire);
    for message in &frame.messages {
        // Compare bytes instead of values: NaN is not equal to itself.
        let Ok(decoded) = PeerMessage::decode(message) else { continue };
        let once = decoded.encode();
        let twice = PeerMessage::decode(&once).map(|decoded| decoded.encode());
        assert_eq!(twice, Ok(once), "a message changes if it is encoded again");
    }
    assert_eq!(back, Ok(Ok(frame)), "a frame changes if it is encoded again");
}

/// Decodes a QUIC stream of another node, at once and in pieces. The first byte is the size of a piece.
///
/// # Panics
///
/// Panics if the results differ, or if a frame changes when it is encoded again.
pub fn peer_stream(data: &[u8]) {
    let Some((piece_bytes, stream)) = data.split_first() else { return };
    let read = |stream: &[u8], piece_bytes: usize| {
        let mut received = BytesMut::new();
        let mut frames = Vec::new();
        for piece in stream.chunks(piece_bytes.max(1)) {
            received.extend_from_slice(piece);
            loop {
                match peer::take_prefixed(&mut received) {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    Err(error) => return (frames, Some(error)),
                }
            }
        }
        (frames, None)
    };
    let whole = read(stream, stream.len());
    assert_eq!(whole, read(stream, usize::from(*piece_bytes)), "the pieces change the result");
    let again: Vec<u8> =
        whole.0.iter().flat_map(|frame| peer::prefixed(&peer::to_wire(frame.clone()))).collect();
    assert_eq!(read(&again, again.len()), (whole.0, None), "frames change if encoded again");
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Bytes with valid message types. Some messages have a wrong length.
    fn messages() -> impl Strategy<Value = Vec<u8>> {
        let kinds = prop::sample::select(b"QPBEDCHSdcfXFpZ".to_vec());
        let body = vec(prop::sample::select(vec![0, 0, 0, 1, 2, 4, 255, b'S', b'P', b'a']), 0..24);
        vec((kinds, body, any::<bool>()), 0..8).prop_map(|messages| {
            let mut out = Vec::new();
            for (kind, body, valid_length) in messages {
                out.push(kind);
                let len = body.len() as u32 + if valid_length { 4 } else { 3 };
                out.extend(len.to_be_bytes());
                out.extend(body);
            }
            out
        })
    }

    proptest! {
        #[test]
        fn any_client_bytes(data in vec(any::<u8>(), 0..200)) {
            super::pgwire_frame(&data);
        }

        #[test]
        fn almost_valid_messages(head: u8, data in messages()) {
            let mut bytes = vec![head | 1];
            bytes.extend(data);
            super::pgwire_frame(&bytes);
        }

        #[test]
        fn any_peer_bytes(data in vec(any::<u8>(), 0..200)) {
            super::peer_frame(&data);
        }
    }
}
