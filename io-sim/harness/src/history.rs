//! The history of a run: the transactions of all clients with their times, results and outcomes.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_core::base::time::Mono;

use crate::workload::backups::BackupsClient;

/// One operation of a list-append transaction.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Op {
    /// Appends an element to the list of a key.
    Append(u32, u64),
    /// Reads the list of a key.
    Read(u32, Vec<u64>),
}

/// The outcome of a transaction, as far as its client could observe it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TxnOutcome {
    /// The commit was acknowledged.
    Committed,
    /// The transaction had no effect.
    Aborted,
    /// The connection was lost during COMMIT, so the transaction may or may not have committed.
    Unknown,
}

/// The time of a transaction, as its client observed it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Span {
    /// The client's number.
    pub client: usize,
    /// When its first statement was sent.
    pub began: Mono,
    /// When its outcome was known. `Mono::MAX` if it never was.
    pub ended: Mono,
}

/// One list-append transaction.
#[derive(Clone, Debug)]
pub struct Record {
    /// The client's number.
    pub client: usize,
    /// When its first statement was sent.
    pub began: Mono,
    /// When its outcome was known. `Mono::MAX` if it never was.
    pub ended: Mono,
    /// Its operations, in order. Reads may be missing unless the transaction is known to have committed.
    pub ops: Vec<Op>,
    /// Its outcome.
    pub fate: TxnOutcome,
}

/// A transaction of the bank workload.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum BankOp {
    /// Transfers an amount.
    Transfer {
        /// A unique id.
        id: u64,
        /// The account that is debited.
        from: u32,
        /// The account that is credited.
        to: u32,
        /// The amount.
        amount: i64,
    },
    /// Reads the balances of all accounts.
    Audit(Vec<(u32, i64)>),
}

/// A transaction of the slots workload: counts the rows of a group and may insert one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SlotOp {
    /// The group.
    pub group: u32,
    /// The number of rows in the group, as the transaction saw it.
    pub seen: u64,
    /// Its outcome.
    pub fate: TxnOutcome,
}

/// A row of a small table, without its id.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Row {
    /// A value that is unique over all rows.
    pub b: u64,
    /// A value that repeats.
    pub c: u64,
}

/// A change of a row in a small table. Each row is changed by one client only.
#[derive(Clone, Copy, Debug)]
pub struct RowChange {
    /// The table's number.
    pub table: u32,
    /// The row's id.
    pub id: u64,
    /// The new row. `None`: the row was deleted.
    pub row: Option<Row>,
    /// The time of the transaction.
    pub span: Span,
    /// The outcome of the transaction. Aborted ones are not recorded.
    pub fate: TxnOutcome,
}

/// The removal of all rows from a small table by TRUNCATE or DROP TABLE.
#[derive(Clone, Copy, Debug)]
pub struct Clearing {
    /// The table's number.
    pub table: u32,
    /// The time of the transaction.
    pub span: Span,
    /// The outcome of the transaction. Aborted ones are not recorded.
    pub fate: TxnOutcome,
}

/// A committed read of a small table.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The table's number.
    pub table: u32,
    /// The time of the transaction.
    pub span: Span,
    /// The id of the only row that was read. `None`: all rows.
    pub only: Option<u64>,
    /// The returned rows, by id.
    pub rows: BTreeMap<u64, Row>,
}

/// The history of the small tables, which are written while their schema changes.
#[derive(Clone, Debug, Default)]
pub struct TableHistory {
    /// Changes of rows. Those of one row are in the order in which they were made.
    pub changes: Vec<RowChange>,
    /// Removals of all rows of a table.
    pub clearings: Vec<Clearing>,
    /// Committed reads.
    pub observations: Vec<Observation>,
    /// Differences between a read through an index and a read of the table in the same transaction.
    pub disagreements: Vec<String>,
}

/// Numbers of a sequence, each with the time of the transaction that drew or set it.
#[derive(Clone, Debug, Default)]
pub struct NumberHistory {
    /// Results of `nextval`.
    pub drawn: Vec<(i64, Span)>,
    /// Acknowledged calls of `setval`.
    pub set: Vec<(i64, Span)>,
}

/// An acknowledged increment of a counter under an advisory lock.
#[derive(Clone, Copy, Debug)]
pub struct Increment {
    /// The counter.
    pub counter: u64,
    /// The value that was written.
    pub value: i64,
    /// The time of the transaction.
    pub span: Span,
}

/// A transaction that notifies.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The time of the transaction.
    pub span: Span,
    /// The outcome of the transaction. Aborted ones are not recorded.
    pub fate: TxnOutcome,
}

/// The history of notifications.
#[derive(Clone, Debug, Default)]
pub struct CallHistory {
    /// The transactions that notify, by id.
    pub sent: BTreeMap<u64, Call>,
    /// What each connection of a listener received, in order.
    pub received: Vec<Vec<u64>>,
}

/// A change of a counter of the upsert workload.
#[derive(Clone, Copy, Debug)]
pub struct Count {
    /// The counter.
    pub counter: u64,
    /// What was added.
    pub amount: i64,
    /// The outcome of the transaction. Aborted ones are not recorded.
    pub fate: TxnOutcome,
}

/// An attempt to insert a row that only one client can insert.
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    /// The row's id.
    pub item: u64,
    /// The client.
    pub client: u64,
    /// Whether the server reported an inserted row.
    pub is_won: bool,
    /// The outcome of the transaction. Aborted ones are not recorded.
    pub fate: TxnOutcome,
}

/// The history of the upsert workload.
#[derive(Clone, Debug, Default)]
pub struct UpsertHistory {
    /// Changes of counters.
    pub counts: Vec<Count>,
    /// Claims.
    pub claims: Vec<Claim>,
}

/// The history of all clients of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// List-append transactions, ordered by their end.
    pub records: Vec<Record>,
    /// Bank transactions.
    pub bank: Vec<(TxnOutcome, BankOp)>,
    /// Slots transactions.
    pub slots: Vec<SlotOp>,
    /// Transactions on the small tables.
    pub tables: TableHistory,
    /// Numbers drawn from the sequence.
    pub numbers: NumberHistory,
    /// Increments under advisory locks.
    pub increments: Vec<Increment>,
    /// Notifications.
    pub calls: CallHistory,
    /// Upserts.
    pub upserts: UpsertHistory,
    /// The receipts of the transfers of the routine workload.
    pub receipts: Vec<(u64, TxnOutcome)>,
    /// Rows that referred to a missing one when a client read them.
    pub orphans: Vec<String>,
    /// Statements with a constant result that returned another one.
    pub wrong_answers: Vec<String>,
    /// Names of prepared transactions that are never committed.
    pub abandoned: BTreeSet<String>,
    /// The number of errors by SQLSTATE.
    pub errors: BTreeMap<String, u64>,
    /// Errors that neither an operation nor a fault can cause: SQLSTATE and message.
    pub odd_errors: BTreeSet<(String, String)>,
    /// The last complete backup.
    pub backup: Option<BackupsClient>,
    /// The number of acknowledged transactions of all workloads.
    pub(crate) acknowledged: usize,
}

impl History {
    /// Returns the number of acknowledged transactions.
    pub fn committed_count(&self) -> usize {
        self.acknowledged
    }
}
