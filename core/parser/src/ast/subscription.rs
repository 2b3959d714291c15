//! Syntax trees of the statements for subscriptions.

use super::{Name, StorageOption};

/// CREATE, ALTER or DROP SUBSCRIPTION.
#[derive(Clone, Debug, PartialEq)]
pub struct SubscriptionStatement {
    /// The subscription.
    pub name: Name,
    /// What happens to it.
    pub action: SubscriptionAction,
    /// The listed publications.
    pub publications: Vec<Name>,
    /// The options in parentheses.
    pub options: Vec<StorageOption>,
}

/// What a statement does with a subscription.
#[derive(Clone, Debug, PartialEq)]
pub enum SubscriptionAction {
    /// CREATE, with the connection string.
    Create(String),
    /// Replaces the connection string.
    Connection(String),
    /// `SET PUBLICATION`
    Set,
    /// `ADD PUBLICATION`
    Add,
    /// `DROP PUBLICATION`
    Remove,
    /// `REFRESH PUBLICATION`
    Refresh,
    /// `ENABLE` or `DISABLE`
    Enable(bool),
    /// `SET (…)`
    Options,
    /// `SKIP (…)`
    Skip,
    /// `RENAME TO`
    Rename(Name),
    /// `OWNER TO`
    Owner(Name),
    /// DROP, and whether it has `IF EXISTS`.
    Drop(bool),
}

impl SubscriptionStatement {
    pub(super) fn tag(&self) -> &'static str {
        match self.action {
            SubscriptionAction::Create(_) => "CREATE SUBSCRIPTION",
            SubscriptionAction::Drop(_) => "DROP SUBSCRIPTION",
            _ => "ALTER SUBSCRIPTION",
        }
    }
}
