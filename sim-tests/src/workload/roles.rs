//! Grants and revokes a privilege while two tenants use a table with a policy.
//!
//! The transaction that changes the privilege of a tenant also stores it in a row. So each reader can check its result.

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{Fate, History, Span};

/// The statements that create the roles and tables.
pub fn schema() -> Vec<String> {
    [
        "CREATE ROLE tenant0; CREATE ROLE tenant1",
        "CREATE TABLE granted (tenant int PRIMARY KEY, has bool); INSERT INTO granted VALUES (0, false), (1, false)",
        "CREATE TABLE secret (id int PRIMARY KEY); INSERT INTO secret VALUES (1)",
        "CREATE TABLE notes (owner text PRIMARY KEY); INSERT INTO notes VALUES ('tenant0'), ('tenant1')",
        "GRANT SELECT ON granted, notes TO PUBLIC; ALTER TABLE notes ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY first ON notes TO tenant0 USING (owner = 'tenant0')",
        "CREATE POLICY second ON notes TO tenant1 USING (owner IN (SELECT 'tenant' || max(tenant) FROM granted))",
    ].map(str::to_owned).into()
}

/// Reads as a tenant, or changes its privilege.
#[derive(Debug, Default)]
pub struct Tenant {
    number: u64,
    change: Option<bool>,
    has: bool,
    wrong: Option<String>,
}

impl Work for Tenant {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        *self = Self {
            number: rng.below(2),
            change: rng.chance(0.03).then(|| rng.chance(0.5)),
            ..Self::default()
        };
        false
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        let (number, only) = (self.number, |text: &str| *rows == [[Some(text.to_owned())]]);
        Some(match (self.change, step) {
            (Some(has), 0) => format!("UPDATE granted SET has = {has} WHERE tenant = {number}"),
            (Some(true), 1) => format!("GRANT SELECT ON secret TO tenant{number}"),
            (Some(false), 1) => format!("REVOKE SELECT ON secret FROM tenant{number}"),
            (Some(_), _) => return None,
            // Roles share plans only if they have the same search path.
            (None, 0) => format!("SET LOCAL ROLE tenant{number}; SET LOCAL search_path = public"),
            (None, 1) => format!("SELECT has FROM granted WHERE tenant = {number}"),
            (None, 2) => {
                self.has = only("t");
                "SELECT owner FROM notes".to_owned()
            }
            (None, 3) => {
                self.wrong = (!only(&format!("tenant{number}")))
                    .then(|| format!("tenant {number} has read {rows:?}"));
                "SELECT id FROM secret WHERE id = 1".to_owned()
            }
            (None, _) => {
                if !self.has {
                    self.wrong = Some(format!("tenant {number} has read without the privilege"));
                }
                return None;
            }
        })
    }

    fn end(&mut self, history: &mut History, _: Span, _: Fate) {
        history.wrong_answers.extend(self.wrong.take());
    }

    fn allows(&self, error: &SqlError) -> bool {
        !self.has && error.message == "permission denied for table secret"
    }
}
