//! Log and transport of the Raft groups: log records and messages go to the outbox.

use super::super::message::PeerMessage;
use super::super::outbox::{OnDurable, Outbox};
use shardforge_base::id::{NodeId, ShardId};
use shardforge_kv::raft::{Durable, LogSink, RaftMessage, Transport};
use shardforge_kv::storage::log::LogRecord;

impl LogSink for Outbox {
    fn append(&self, group: ShardId, records: Vec<LogRecord>, durable: Durable) {
        let on_durable = (!durable.is_nobody())
            .then(|| -> OnDurable { Box::new(move || durable.complete(Ok(()))) });
        self.append(group, records, on_durable);
    }
}

impl Transport for Outbox {
    fn send(&self, group: ShardId, to: NodeId, message: RaftMessage) {
        self.inspect(|inspector| inspector.sent(group, &message));
        self.send(to, PeerMessage::Raft(group, message).encode());
    }
}
