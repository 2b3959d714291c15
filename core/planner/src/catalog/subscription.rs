//! The definition of a subscription. Its position is not a part of the catalog.

use shardforge_base::codec::is_default;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A subscription. The descriptor of its database contains it.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subscription {
    /// Its OID.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// The role that applies the changes.
    pub owner: u32,
    /// Counts its changes, from 1. A worker of an earlier revision cannot commit.
    pub revision: u64,
    /// The connection string, which may contain a password.
    pub connection: String,
    /// The publications.
    #[serde(default, skip_serializing_if = "is_default")]
    pub publications: Vec<String>,
    /// The slot at the publisher.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slot: Option<String>,
    /// Whether it runs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_enabled: bool,
    /// Whether the stream has values in binary form.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_binary: bool,
    /// Whether its owner writes the rows, and not the owner of each table.
    #[serde(default, skip_serializing_if = "is_default")]
    pub runs_as_owner: bool,
    /// `disable_on_error`
    #[serde(default, skip_serializing_if = "is_default")]
    pub disables_on_error: bool,
    /// The commit position of a transaction that is not applied, or 0.
    pub skip_lsn: u64,
    /// The position from which on no commit is applied, or 0.
    pub stop_lsn: u64,
    /// The OIDs of its tables, each with the revision that has requested its first copy, or 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tables: BTreeMap<u32, u64>,
}
