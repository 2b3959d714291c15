//! Records of the audit log. They contain names of roles and objects, but no literals, parameters or rows.
//!
//! A record describes one fact, and each name has its own field. So a long statement cannot push a fact out of a record.

use std::collections::BTreeMap;
use std::time::Duration;

/// The time in which equal events are merged.
pub const MERGE_PERIOD: Duration = Duration::from_secs(5);

/// The events of one period. The first of each kind is written at once, and its repetitions become one entry at the end.
#[derive(Debug, Default)]
pub struct Repetitions<E>(BTreeMap<E, u64>);

impl<E: Clone + Ord> Repetitions<E> {
    /// Notes `count` equal events. Returns `true` if they are the first of their kind, which the caller must write.
    pub fn note(&mut self, event: &E, count: u64) -> bool {
        if let Some(repeats) = self.0.get_mut(event) {
            *repeats += count;
            return false;
        }
        self.0.insert(event.clone(), 0);
        true
    }

    /// Whether the period has had such an event.
    pub fn contains(&self, event: &E) -> bool {
        self.0.contains_key(event)
    }

    /// Returns the number of different events.
    pub fn kinds(&self) -> usize {
        self.0.len()
    }

    /// Returns the events that were repeated, each with the number of its repetitions.
    pub fn into_repeated(self) -> impl Iterator<Item = (E, u64)> {
        self.0.into_iter().filter(|(_, count)| 0 < *count)
    }
}

/// One event. The shell adds its number, its time and its hash.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd, serde::Serialize)]
pub struct AuditRecord {
    /// Such as `login`, `denied`, or the command that has changed the catalog.
    pub event: &'static str,
    /// The role that has logged in, or the identity in a certificate.
    pub user: String,
    /// The role with whose privileges the statement ran.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub role: String,
    /// The database, or the address of a client.
    pub place: String,
    /// What has happened to the object, such as `create`, `rename` or `grant`.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub action: &'static str,
    /// The kind and the name of the object.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub object: String,
    /// The role that gains or loses a privilege, a membership or the object.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub grantee: String,
    /// The reason, the privileges, the new name, or the attributes that have changed.
    pub detail: String,
    /// The number of equal events that the record stands for.
    pub count: u64,
}

impl AuditRecord {
    /// A record of one event without an object.
    pub fn new(event: &'static str, user: &str, place: &str, detail: &str) -> Self {
        let [user, place, detail] = [user, place, detail].map(field);
        Self { event, user, place, detail, count: 1, ..Self::default() }
    }

    /// Whether a client can cause the event without any privilege. Such records cannot use the space of the others.
    pub fn is_attempt(&self) -> bool {
        matches!(self.event, "denied" | "login" | "login failed")
    }
}

/// Returns as much of a text as a field can contain. Every qualified name fits.
pub fn field(text: &str) -> String {
    const BYTES_MAX: usize = 1_500;
    text[..text.floor_char_boundary(BYTES_MAX)].to_owned()
}
