//! Completes backslash commands, keywords, tables and columns.
//!
//! The names are read in a session of their own, so Tab never changes the user's transaction.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use shardforge_core::api::program_sql::with_catalog_names;

use super::wire::Waiter;
use crate::endpoint::Endpoint;

const NAMES_TIMEOUT: Duration = Duration::from_secs(5);
/// The tables of the user come first, so the limit drops those of the catalog.
const NAMES: &str = "SELECT c.oid::regclass::text, quote_ident(a.attname), c.oid < 16384 \
    FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid \
    WHERE c.relkind::text ~ '[rpvm]' AND 0 < a.attnum AND NOT a.attisdropped ORDER BY 3 LIMIT 100000";

const KEYWORDS: &str = "ADD ALL ALTER ANALYZE AND AS ASC BEGIN BETWEEN BIGINT BOOLEAN BY CALL CASCADE CASE CHECK COLUMN \
    COMMENT COMMIT CONFLICT CONSTRAINT COPY CREATE CROSS DATABASE DEFAULT DELETE DESC DISTINCT DO DROP ELSE END EXCEPT \
    EXISTS EXPLAIN FALSE FOREIGN FROM FULL FUNCTION GENERATED GRANT GROUP HAVING IDENTITY ILIKE IN INDEX INNER INSERT \
    INTEGER INTERSECT INTERVAL INTO IS ISOLATION JOIN JSONB KEY LATERAL LEFT LEVEL LIKE LIMIT LISTEN MATERIALIZED MERGE NOT \
    NOTHING NOTIFY NULL NUMERIC OFFSET ON OR ORDER OVER PARTITION PRIMARY PROCEDURE RECURSIVE REFERENCES REFRESH RENAME \
    REPLACE RESET RETURNING REVOKE RIGHT ROLE ROLLBACK SAVEPOINT SCHEMA SELECT SEQUENCE SERIALIZABLE SET SHOW TABLE TEXT \
    THEN TIMESTAMPTZ TO TRANSACTION TRIGGER TRUE TRUNCATE UNION UNIQUE UPDATE USING UUID VACUUM VALUES VIEW WHEN WHERE WITH";
/// A table follows these words.
const BEFORE_TABLE: [&str; 9] =
    ["from", "join", "into", "update", "table", "truncate", "copy", "references", "view"];

/// A column with its table. Both are quoted if SQL needs that.
struct Name {
    table: String,
    column: String,
    is_catalog: bool,
}

/// What the shell shares with the completion.
pub(super) struct Scope {
    /// The address of the shell's node is the first one.
    endpoint: Endpoint,
    /// The earlier lines of the statement.
    pub(super) before: String,
    /// `None` until the next Tab.
    names: Option<Vec<Name>>,
}

impl Scope {
    /// Returns a scope without names, for the session at the address with index `at`.
    pub(super) fn new(endpoint: &Endpoint, at: usize) -> Self {
        let mut endpoint = endpoint.clone();
        endpoint.addresses.rotate_left(at);
        Self { endpoint, before: String::new(), names: None }
    }
}

/// The helper of the line editor.
pub(super) struct Completion {
    pub(super) waiter: Rc<Waiter>,
    pub(super) scope: Rc<RefCell<Scope>>,
    /// The usage of each backslash command.
    pub(super) commands: Vec<String>,
}

async fn read_names(endpoint: &Endpoint) -> Option<Vec<Name>> {
    let (client, _) = endpoint.connect().await.ok()?;
    let name = |row: &tokio_postgres::Row| {
        let table = row.try_get(0).ok()?;
        let column = row.try_get(1).ok()?;
        Some(Name { table, column, is_catalog: row.try_get(2).ok()? })
    };
    Some(
        client.query(&with_catalog_names(NAMES), &[]).await.ok()?.iter().filter_map(name).collect(),
    )
}

fn is_name_part(c: char) -> bool {
    c.is_alphanumeric() || "_$\".\\".contains(c)
}

impl Completion {
    /// Returns the next words of the backslash commands that begin with `before`.
    fn command_words(&self, before: &str) -> Vec<String> {
        let typed = Vec::from_iter(before.split_whitespace());
        let next = |usage: &String| {
            let words = Vec::from_iter(usage.split_whitespace());
            let word = words.strip_prefix(typed.as_slice())?.first()?;
            word.chars().all(|c| c.is_lowercase() || "\\?".contains(c)).then(|| (*word).to_owned())
        };
        self.commands.iter().filter_map(next).collect()
    }

    /// Returns the keywords and names that may stand between `before` and `after`.
    fn sql_words(&self, before: &str, word: &str, after: &str) -> Vec<String> {
        let scope = &mut *self.scope.borrow_mut();
        let before = format!("{} {before}", scope.before);
        let previous = before.split_whitespace().next_back().map(str::to_lowercase);
        let is_lower = word.starts_with(char::is_lowercase);
        let cased =
            |keyword: &str| if is_lower { keyword.to_lowercase() } else { keyword.to_owned() };
        let keywords = KEYWORDS.split(' ').map(cased);

        // Only a keyword can begin a statement.
        let Some(previous) = previous.filter(|previous_word| !previous_word.ends_with(';')) else {
            return keywords.collect();
        };

        // Read the names of tables and columns on first use.
        if scope.names.is_none() {
            let read =
                async { tokio::time::timeout(NAMES_TIMEOUT, read_names(&scope.endpoint)).await };
            scope.names = self.waiter.wait(read).and_then(Result::ok).flatten();
            // The session ends when the runtime runs again.
            self.waiter.wait(async {});
        }
        let names = scope.names.iter().flatten();

        // Where a table is expected, offer those of the catalog only if no other table fits.
        if BEFORE_TABLE.contains(&previous.as_str()) || previous.starts_with('\\') {
            let is_user_match = |name: &Name| !name.is_catalog && name.table.starts_with(word);
            let has_own = word.is_empty() || names.clone().any(is_user_match);
            let tables = names.filter(|name| !has_own || !name.is_catalog);
            return tables.map(|name| name.table.clone()).collect();
        }

        // Elsewhere offer the names of the tables that the statement mentions, or else of all user tables.
        let text = format!("{before} {word} {after}");
        let used = BTreeSet::from_iter(text.split(|c| !is_name_part(c)));
        let is_used = |name: &Name| used.contains(name.table.as_str());
        let has_tables = names.clone().any(is_used);
        let names = names.filter(|name| if has_tables { is_used(name) } else { !name.is_catalog });
        match word.rsplit_once('.') {
            Some((alias, _)) => names.map(|name| format!("{alias}.{}", name.column)).collect(),
            None => {
                let names = names.flat_map(|name| [name.column.clone(), name.table.clone()]);
                names.chain(keywords.filter(|_| !word.is_empty())).collect()
            }
        }
    }
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let start = line[..at].trim_end_matches(is_name_part).len();
        let before = &line[..start];
        let word = &line[start..at];
        let mut all = if line.starts_with('\\') { self.command_words(before) } else { Vec::new() };
        if all.is_empty() {
            all = self.sql_words(before, word, &line[at..]);
        }
        let typed = word.to_lowercase();
        let fits = |candidate: &String| {
            let lower = candidate.to_lowercase();
            let begins =
                lower.starts_with(&typed) || lower.trim_start_matches('"').starts_with(&typed);
            begins && !candidate.contains(char::is_control)
        };
        Ok((start, BTreeSet::from_iter(all.into_iter().filter(fits)).into_iter().collect()))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}

impl Validator for Completion {}

impl Helper for Completion {}
