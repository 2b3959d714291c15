//! Limits of a frame between nodes.
//!
//! All messages of one step for one receiver are sent in one frame. If they exceed the limits, they are sent in
//! several frames, in order. This happens after the receiver was unreachable for a while.

use bytes::Bytes;

use shardforge_base::limit;

/// Maximum number of messages in a frame.
pub const MESSAGES_MAX: usize = 65_536;
/// The receiver drops a frame if one with a number that is higher by this much has arrived before it.
pub const REPLAY_WINDOW_FRAMES: u64 = 1_024;
/// Bytes that a frame needs for each message in addition to its content: tag and length.
const MESSAGE_OVERHEAD_BYTES: usize = 6;
/// Upper bound for the bytes of a frame's other fields.
const HEADER_BYTES: usize = 64;

/// The space that a frame leaves for the message and the frame around it, if it passes through a third node.
const RELAY_BYTES: usize = 2 * HEADER_BYTES;

/// Returns an upper bound for the size of a frame with these messages.
pub fn frame_bytes(messages: &[Bytes]) -> usize {
    HEADER_BYTES + messages.iter().map(message_bytes).sum::<usize>()
}

fn message_bytes(message: &Bytes) -> usize {
    message.len().saturating_add(MESSAGE_OVERHEAD_BYTES)
}

/// Whether a frame with these messages is within the limits.
pub fn is_within_bounds(messages: &[Bytes]) -> bool {
    messages.len() <= MESSAGES_MAX && frame_bytes(messages) <= limit::PEER_FRAME_BYTES_MAX
}

/// Splits messages into frames within the limits, in order. A message that is too large for any frame gets its own,
/// which is not delivered.
pub(super) fn split(messages: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let bytes_max = limit::PEER_FRAME_BYTES_MAX - RELAY_BYTES;
    if messages.len() <= MESSAGES_MAX && frame_bytes(&messages) <= bytes_max {
        return vec![messages];
    }
    let mut frames = Vec::new();
    let mut frame = Vec::new();
    let mut bytes = HEADER_BYTES;
    for message in messages {
        let more = message_bytes(&message);
        let full = MESSAGES_MAX <= frame.len() || bytes_max < bytes + more;
        if full && !frame.is_empty() {
            frames.push(std::mem::take(&mut frame));
            bytes = HEADER_BYTES;
        }
        bytes += more;
        frame.push(message);
    }
    frames.push(frame);
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_over_the_size_limit_are_split_in_order() {
        let large = Bytes::from(vec![7; limit::APPEND_BYTES_MAX]);
        let messages: Vec<Bytes> = (0..50u8)
            .map(|n| if n % 2 == 0 { large.clone() } else { Bytes::copy_from_slice(&[n]) })
            .collect();
        let frames = split(messages.clone());
        assert!(frames.iter().all(|frame| is_within_bounds(frame)));
        assert_eq!(frames.len(), 4, "a frame holds seven large messages");
        assert_eq!(frames.concat(), messages);
    }

    #[test]
    fn many_small_messages_are_split_by_their_number() {
        let messages = vec![Bytes::from_static(b"x"); MESSAGES_MAX + 1];
        let lengths: Vec<usize> = split(messages).iter().map(Vec::len).collect();
        assert_eq!(lengths, [MESSAGES_MAX, 1]);
    }

    #[test]
    fn a_message_over_the_size_limit_has_its_own_frame() {
        let giant = Bytes::from(vec![0; limit::PEER_FRAME_BYTES_MAX]);
        let small = Bytes::from_static(b"x");
        let frames = split(vec![small.clone(), giant.clone(), small.clone()]);
        assert_eq!(frames, [vec![small.clone()], vec![giant], vec![small]]);
    }
}
