//! The frames of a QUIC stream, and the corpus of their fuzz target.

#[path = "../../fuzz/replay.rs"]
mod replay;

use bytes::{Bytes, BytesMut};
use shardforge_core::base::id::{ClusterId, Incarnation, NodeId};
use shardforge_core::base::limit;
use shardforge_core::node::input::PeerFrame;
use shardforge_proto::fuzz::peer_stream;
use shardforge_proto::peer::{FrameError, compressed, prefixed, take_prefixed, to_wire};

use crate::replay::{hold, replay};

fn frame(number: u64, bytes: usize) -> PeerFrame {
    PeerFrame {
        protocol: 1,
        cluster: ClusterId(7),
        from: NodeId::machine(1),
        incarnation: Incarnation(2),
        to: NodeId::machine(2),
        number,
        messages: vec![Bytes::from(vec![7; bytes])],
    }
}

#[test]
fn a_frame_is_taken_when_it_is_complete_and_an_excessive_length_at_once() {
    let small = frame(1, 5);
    let large = frame(2, 2_000);
    let two = [prefixed(&to_wire(small.clone())), prefixed(&compressed(to_wire(large.clone())))];
    let two = two.concat();
    let (cut, rest) = two.split_at(two.len() - 1);
    let mut received = BytesMut::from(cut);
    assert_eq!(take_prefixed(&mut received), Ok(Some(small)));
    assert_eq!(take_prefixed(&mut received), Ok(None));
    received.extend_from_slice(rest);
    assert_eq!(take_prefixed(&mut received), Ok(Some(large)));

    let length = limit::PEER_FRAME_BYTES_MAX + 1;
    let oversized = (length as u32).to_be_bytes();
    received.extend_from_slice(&oversized);
    assert_eq!(take_prefixed(&mut received), Err(FrameError::Length(length)));

    for (name, stream) in [("two", &two[..]), ("cut", cut), ("oversized", &oversized[..])] {
        hold("peer_stream", name, &[&[3][..], stream].concat(), peer_stream);
    }
    assert!(2 < replay("peer_stream", peer_stream));
}
