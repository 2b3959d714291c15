//! Effects of LISTEN, UNLISTEN and NOTIFY in an open transaction. They take place at its commit.
//!
//! # Source
//!
//! PostgreSQL 15, `src/backend/commands/async.c`.

use std::collections::BTreeSet;
use std::rc::Rc;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::replica::sequencer::Notification;

/// Maximum length of a payload in bytes.
const PAYLOAD_BYTES_MAX: usize = 7_999;
/// Maximum length of a channel's name in bytes.
const CHANNEL_BYTES_MAX: usize = 63;
/// Maximum size of a transaction's notifications in bytes. They are sent in one message.
const BYTES_MAX: usize = 4 << 20;
/// Size of a notification without its texts.
const OVERHEAD_BYTES: usize = 32;
/// Maximum number of LISTEN and UNLISTEN statements in a transaction.
const CHANGES_MAX: usize = 10_000;

/// A change of the channels on which the session listens.
#[derive(Clone, Debug)]
pub enum ListenChange {
    Listen(String),
    Unlisten(String),
    UnlistenAll,
}

/// What a transaction does with notifications when it commits.
#[derive(Debug, Default)]
pub struct PendingNotifications {
    notifications: Vec<Rc<Notification>>,
    /// The same notifications, to find duplicates.
    known: BTreeSet<Rc<Notification>>,
    bytes: usize,
    changes: Vec<ListenChange>,
}

/// An earlier state of [`PendingNotifications`].
#[derive(Clone, Copy, Debug, Default)]
pub struct NotificationMark {
    notifications: usize,
    changes: usize,
}

impl PendingNotifications {
    pub fn is_empty(&self) -> bool {
        self.notifications.is_empty() && self.changes.is_empty()
    }

    /// Adds a notification, unless the transaction has the same one already.
    ///
    /// # Errors
    ///
    /// 22023 for an invalid name or a long payload, and 54000 if the transaction has too many notifications.
    pub fn notify(&mut self, channel: &str, payload: &str) -> Result<(), SqlError> {
        let invalid = |message| Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        if channel.is_empty() {
            return invalid("channel name cannot be empty");
        }
        if CHANNEL_BYTES_MAX < channel.len() {
            return invalid("channel name too long");
        }
        if PAYLOAD_BYTES_MAX < payload.len() {
            return invalid("payload string too long");
        }
        let channel = channel.to_owned();
        let payload = payload.to_owned();
        let notification = Rc::new(Notification { channel, payload });
        if self.known.contains(&notification) {
            return Ok(());
        }
        let bytes = self.bytes + size_bytes(&notification);
        if BYTES_MAX < bytes {
            return Err(too_many("too many notifications in one transaction"));
        }
        self.bytes = bytes;
        self.known.insert(Rc::clone(&notification));
        self.notifications.push(notification);
        Ok(())
    }

    /// Adds a LISTEN or UNLISTEN.
    ///
    /// # Errors
    ///
    /// 54000 if the transaction has too many of them.
    pub fn change(&mut self, change: ListenChange) -> Result<(), SqlError> {
        if CHANGES_MAX <= self.changes.len() {
            return Err(too_many("too many LISTEN statements in one transaction"));
        }
        self.changes.push(change);
        Ok(())
    }

    /// Returns the present state for [`Self::rewind`].
    pub fn mark(&self) -> NotificationMark {
        NotificationMark { notifications: self.notifications.len(), changes: self.changes.len() }
    }

    /// Removes everything that was added since a mark.
    pub fn rewind(&mut self, mark: NotificationMark) {
        self.changes.truncate(mark.changes);
        for gone in self.notifications.drain(mark.notifications.min(self.notifications.len())..) {
            self.bytes -= size_bytes(&gone);
            self.known.remove(&gone);
        }
    }

    /// Returns the notifications and the changes, both in order.
    pub fn into_parts(self) -> (Vec<Notification>, Vec<ListenChange>) {
        drop(self.known);
        (self.notifications.into_iter().map(Rc::unwrap_or_clone).collect(), self.changes)
    }
}

fn size_bytes(notification: &Notification) -> usize {
    OVERHEAD_BYTES + notification.channel.len() + notification.payload.len()
}

/// Returns an error with SQLSTATE 54000.
pub fn too_many(message: &str) -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_statement_adds_its_notifications_once() {
        let mut pending = PendingNotifications::default();
        pending.notify("a", "1").unwrap();
        let mark = pending.mark();
        pending.notify("a", "2").unwrap();
        pending.notify("a", "1").unwrap();
        pending.change(ListenChange::UnlistenAll).unwrap();
        pending.rewind(mark);
        pending.notify("a", "3").unwrap();
        pending.notify("a", "2").unwrap();
        let (notifications, changes) = pending.into_parts();
        let payloads: Vec<_> = notifications.iter().map(|n| n.payload.as_str()).collect();
        assert_eq!(payloads, ["1", "3", "2"]);
        assert!(changes.is_empty());
    }

    #[test]
    fn a_transaction_has_a_limited_number_of_notifications() {
        let mut pending = PendingNotifications::default();
        let payload = "x".repeat(PAYLOAD_BYTES_MAX - 4);
        let added =
            (0..1_000).take_while(|n| pending.notify("a", &format!("{n:04}{payload}")).is_ok());
        assert_eq!(added.count(), BYTES_MAX / (PAYLOAD_BYTES_MAX + 1 + OVERHEAD_BYTES));
    }
}
