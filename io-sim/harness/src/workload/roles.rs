//! Grants and revokes a privilege while two tenants use a table with a policy.
//!
//! The transaction that changes the privilege of a tenant also stores it in a row. So each reader can check its result.
//! The newest privileges apply, and the reader's snapshot may be older. So a result that differs from the row is wrong
//! only if the next transaction finds that the row has not changed since.
//!
//! Superusers run the code of the tenants meanwhile, confined or not: see [`run_code_of_tenants`].

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// The statements that create the roles and tables.
pub fn schema() -> Vec<String> {
    [
        "CREATE ROLE tenant0; CREATE ROLE tenant1",
        "CREATE TABLE granted (tenant int PRIMARY KEY, has bool, changes int)",
        "INSERT INTO granted VALUES (0, false, 0), (1, false, 0)",
        "CREATE TABLE secret (id int PRIMARY KEY); INSERT INTO secret VALUES (1)",
        "CREATE TABLE notes (owner text PRIMARY KEY); INSERT INTO notes VALUES ('tenant0'), ('tenant1')",
        "GRANT SELECT ON granted, notes TO PUBLIC; ALTER TABLE notes ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY first ON notes TO tenant0 USING (owner = 'tenant0')",
        "CREATE POLICY second ON notes TO tenant1 USING (owner IN (SELECT 'tenant' || max(tenant) FROM granted))",
        "CREATE TABLE diary (id int PRIMARY KEY, runner name DEFAULT current_user); INSERT INTO diary VALUES (0), (1);
         CREATE VIEW viewer AS SELECT current_user AS runner;
         CREATE FUNCTION caller() RETURNS name LANGUAGE plpgsql AS 'BEGIN RETURN current_user; END';
         ALTER TABLE diary OWNER TO tenant0; ALTER VIEW viewer OWNER TO tenant0; ALTER FUNCTION caller() OWNER TO tenant1",
        "CREATE VIEW lender AS SELECT 1; ALTER VIEW lender OWNER TO tenant0;
         CREATE FUNCTION borrower() RETURNS name LANGUAGE plpgsql AS 'BEGIN RETURN current_user; END';
         ALTER FUNCTION borrower() OWNER TO tenant1",
    ].map(str::to_owned).into()
}

/// Draws a transaction of a superuser. It runs a tenant's code, or gives that code to the other tenant.
///
/// The code must run as a tenant if and only if the transaction is confined. Both kinds of transaction share their plans.
/// A confined statement that runs as one tenant must lend no role to the code of the other one.
pub fn run_code_of_tenants(rng: &mut Rng) -> Vec<String> {
    let number = rng.below(2);
    let (object, code) = match rng.below(3) {
        0 => (
            "TABLE diary",
            format!("UPDATE diary SET runner = DEFAULT WHERE id = {number} RETURNING runner"),
        ),
        1 => ("VIEW viewer", "TABLE viewer".to_owned()),
        _ => ("FUNCTION caller()", "SELECT caller()".to_owned()),
    };
    if rng.chance(0.03) {
        return vec![format!("ALTER {object} OWNER TO tenant{number}")];
    }
    let is_confined = rng.chance(0.6);
    if rng.chance(0.2) {
        return vec![
            format!("SET LOCAL shardforge.confine_code = {is_confined}"),
            "SELECT borrower() FROM lender \\gset".to_owned(),
            format!("SELECT ':o' WHERE (':o' = '') <> {is_confined}"),
        ];
    }
    vec![
        format!("SET LOCAL shardforge.confine_code = {is_confined}"),
        format!("{code} \\gset"),
        format!(
            "SELECT ':o', current_user WHERE (':o' LIKE 'tenant_') <> {is_confined} OR current_user <> session_user"
        ),
    ]
}

const DENIED: &str = "permission denied for table secret";

/// Reads as a tenant, or changes its privilege.
#[derive(Debug, Default)]
pub struct RolesClient {
    number: u64,
    change: Option<bool>,
    /// The tenant's row of `granted`, as the last reader has found it.
    row: Rows,
    /// Whether the last access has disagreed with `row`, so that the row must be read again.
    is_in_doubt: bool,
    wrong: Option<String>,
}

impl RolesClient {
    fn read_row(&self) -> String {
        format!("SELECT has, changes FROM granted WHERE tenant = {}", self.number)
    }

    fn note_access(&mut self, is_permitted: bool) {
        self.is_in_doubt = is_permitted != (self.row[0][0].as_deref() == Some("t"));
    }
}

impl Work for RolesClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        if !self.is_in_doubt {
            *self = Self {
                number: rng.below(2),
                change: rng.chance(0.03).then(|| rng.chance(0.5)),
                ..Self::default()
            };
        }
        false
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        let number = self.number;
        let only = |text: &str| *rows == [[Some(text.to_owned())]];
        Some(match (self.change, step) {
            (_, 0) if self.is_in_doubt => self.read_row(),
            _ if self.is_in_doubt => {
                self.is_in_doubt = false;
                self.wrong = (*rows == self.row)
                    .then(|| format!("the access of tenant {number} disagrees with {rows:?}"));
                return None;
            }
            (Some(has), 0) => format!(
                "UPDATE granted SET has = {has}, changes = changes + 1 WHERE tenant = {number}"
            ),
            (Some(true), 1) => format!("GRANT SELECT ON secret TO tenant{number}"),
            (Some(false), 1) => format!("REVOKE SELECT ON secret FROM tenant{number}"),
            (Some(_), _) => return None,
            // Roles share plans only if they have the same search path.
            (None, 0) => format!("SET LOCAL ROLE tenant{number}; SET LOCAL search_path = public"),
            (None, 1) => self.read_row(),
            (None, 2) => {
                self.row.clone_from(rows);
                "SELECT owner FROM notes".to_owned()
            }
            (None, 3) => {
                self.wrong = (!only(&format!("tenant{number}")))
                    .then(|| format!("tenant {number} has read {rows:?}"));
                "SELECT id FROM secret WHERE id = 1".to_owned()
            }
            (None, _) => {
                self.note_access(true);
                return None;
            }
        })
    }

    fn end(&mut self, history: &mut History, _: Span, _: TxnOutcome) {
        history.wrong_answers.extend(self.wrong.take());
    }

    fn allows(&self, error: &SqlError) -> bool {
        !self.row.is_empty() && error.message == DENIED
    }

    fn recover(&mut self, error: &SqlError) -> Option<String> {
        if self.allows(error) {
            self.note_access(false);
        }
        None
    }
}
