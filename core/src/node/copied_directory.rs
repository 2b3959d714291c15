//! Refuses the copy of a data directory whose original is still running.
//!
//! A copy lacks the votes and entries that the original has acknowledged since. So it could form a majority that lacks
//! acknowledged writes. Other nodes take it for a member that has moved, so it has to find the original itself.
//!
//! # Invariants
//!
//! * A member with a new peer address sends nothing to the others, and stores no address, until it has asked its former one.

use std::time::Duration;

use super::effect::HaltReason;
use super::input::PeerFrame;
use super::message::PeerMessage;
use super::shared::Shared;

const ASK_EVERY: Duration = Duration::from_millis(200);
const ASKS: usize = 10;

/// Asks the former peer address of this node for two seconds, if it has one. The node halts if the original answers.
pub(super) async fn search(shared: &Shared) {
    let Some(address) = shared.membership.borrow().former_address.clone() else { return };
    let hello = PeerMessage::Hello(shared.membership.borrow().hello(true, false));
    for _ in 0..ASKS {
        shared.probe(&address, &hello);
        shared.step.sleep(ASK_EVERY).await;
    }
    shared.membership.borrow_mut().former_address = None;
}

/// Handles a frame that arrives during [`search`].
pub(super) fn receive(shared: &Shared, frame: &PeerFrame) {
    let me = shared.me();
    let cluster = shared.membership.borrow().cluster_id();
    let first = frame.messages.first().filter(|_| frame.from == me && frame.cluster == cluster);
    // The former address may be another name of this process.
    if let Some(Ok(PeerMessage::Hello(hello))) = first.map(|bytes| PeerMessage::decode(bytes))
        && hello.member.peer_addr != shared.config.peer_addr
    {
        let address = hello.member.peer_addr;
        shared.halt(HaltReason::DataDirectory(format!(
            "{me} is running at {address}, so this directory is a copy: add a node with an empty directory instead"
        )));
    }
}
