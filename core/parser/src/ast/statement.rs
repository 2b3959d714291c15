//! Syntax trees of statements.

use super::{
    AlterObject, AlterSequence, AlterTable, Comment, CreateDatabase, CreateEnum, CreateExtension,
    CreateIndex, CreateRole, CreateSchema, CreateSequence, CreateTable, CreateTableAs, CreateView,
    DeclareCursor, Drop, Expr, Fetch, LockTables, Name, ObjectName, OnConflict, Query, Rename,
    SelectItem, TableAlias, TableRef, TypeName,
};

/// One statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    /// `SELECT`, `VALUES`, `TABLE`, `WITH … SELECT`
    Query(Box<Query>),
    /// `INSERT`
    Insert(Box<Insert>),
    /// `UPDATE`
    Update(Box<Update>),
    /// `DELETE`
    Delete(Box<Delete>),
    /// `MERGE`
    Merge(Box<super::MergeStatement>),
    /// `CALL`, as a query of the result of the procedure.
    Call(Box<Query>),
    /// A statement for a routine, trigger, domain, composite type or materialized view.
    Object(Box<super::ObjectStatement>),
    /// `COPY`
    Copy(Box<Copy>),
    /// `CREATE TABLE`
    CreateTable(Box<CreateTable>),
    /// `CREATE INDEX`
    CreateIndex(Box<CreateIndex>),
    /// `ALTER TABLE`
    AlterTable(Box<AlterTable>),
    /// `ALTER … RENAME`
    Rename(Rename),
    /// `ALTER SEQUENCE`
    AlterSequence(Box<AlterSequence>),
    /// `CREATE DATABASE`
    CreateDatabase(CreateDatabase),
    /// `CREATE SEQUENCE`
    CreateSequence(Box<CreateSequence>),
    /// `CREATE USER`, `ALTER USER`
    CreateRole(Box<CreateRole>),
    /// `CREATE SCHEMA`
    CreateSchema(CreateSchema),
    /// `CREATE TYPE … AS ENUM`
    CreateEnum(CreateEnum),
    /// `CREATE VIEW`
    CreateView(Box<CreateView>),
    /// `CREATE TABLE … AS`, `SELECT … INTO`
    CreateTableAs(Box<CreateTableAs>),
    /// `CREATE EXTENSION`
    CreateExtension(CreateExtension),
    /// `COMMENT ON`
    Comment(Comment),
    /// `ALTER SCHEMA`, `ALTER TYPE`, `ALTER VIEW`
    AlterObject(AlterObject),
    /// `DROP …`
    Drop(Drop),
    /// `TRUNCATE`
    Truncate {
        /// The tables.
        tables: Vec<(ObjectName, bool)>, // each with whether ONLY precedes it

        /// `RESTART IDENTITY`
        restart_identity: bool,
        /// `CASCADE`
        cascade: bool,
    },
    /// `BEGIN`, `START TRANSACTION`
    Begin {
        /// The modes.
        modes: TransactionModes,
        /// Whether the text was `START TRANSACTION`. The command tag in the reply repeats it.
        start: bool,
    },
    /// `COMMIT`, `END`
    Commit {
        /// `AND CHAIN`
        chain: bool,
    },
    /// `ROLLBACK`, `ABORT`
    Rollback {
        /// `AND CHAIN`
        chain: bool,
    },
    /// `SAVEPOINT name`
    Savepoint(Name),
    /// `RELEASE SAVEPOINT name`
    Release(Name),
    /// `ROLLBACK TO SAVEPOINT name`
    RollbackTo(Name),
    /// `SET CONSTRAINTS names DEFERRED`
    SetConstraints {
        /// The constraints. Empty means all.
        names: Vec<ObjectName>,
        /// `DEFERRED`. Otherwise it is `IMMEDIATE`.
        deferred: bool,
    },
    /// `SET TRANSACTION …`
    SetTransaction(TransactionModes),
    /// `SET TRANSACTION SNAPSHOT`, or `BEGIN` or `SET TRANSACTION` with `AS OF SYSTEM TIME`
    SetSnapshot {
        /// The state to read.
        source: EarlierState,
        /// The modes, if the statement also begins the block.
        begin: Option<TransactionModes>,
    },
    /// `PREPARE TRANSACTION 'name'`
    PrepareTransaction(String),
    /// `COMMIT PREPARED 'name'` or `ROLLBACK PREPARED 'name'`
    FinishPrepared {
        /// The name of the transaction.
        gid: String,
        /// Whether to commit it.
        commit: bool,
    },
    /// `SET SESSION CHARACTERISTICS AS TRANSACTION …`
    SetSessionTransaction(TransactionModes),
    /// `SET name = …`
    Set(Setting),
    /// `RESET name`; `None` for `RESET ALL`.
    Reset(Option<String>),
    /// `SHOW name`; `"all"` for `SHOW ALL`.
    Show(String),
    /// `EXPLAIN`
    Explain(Box<Explain>),
    /// `VACUUM`
    Vacuum(Vacuum),
    /// `ANALYZE`
    Analyze(Vacuum),
    /// `CHECKPOINT`
    Checkpoint,
    /// `PREPARE name AS …`
    Prepare(Box<Prepare>),
    /// `EXECUTE name (…)`
    Execute {
        /// The prepared statement.
        name: Name,
        /// Its arguments.
        args: Vec<Expr>,
    },
    /// `DEALLOCATE name`; `None` for `DEALLOCATE ALL`.
    Deallocate(Option<Name>),
    /// `DECLARE name CURSOR FOR query`
    DeclareCursor(Box<DeclareCursor>),
    /// `FETCH`, `MOVE`
    Fetch(Fetch),
    /// `CLOSE name`; `None` for `CLOSE ALL`.
    CloseCursor(Option<Name>),
    /// `DISCARD`
    Discard(DiscardTarget),
    /// `LOCK TABLE`
    Lock(LockTables),
    /// `LISTEN channel`
    Listen(Name),
    /// `UNLISTEN channel`; `None` for `UNLISTEN *`.
    Unlisten(Option<Name>),
    /// `NOTIFY channel, payload`
    Notify {
        /// The channel.
        channel: Name,
        /// The payload. Empty if the statement has none.
        payload: String,
    },
}

/// `INSERT INTO table (columns) source ON CONFLICT … RETURNING …`
#[derive(Clone, Debug, PartialEq)]
pub struct Insert {
    /// The table. A WITH clause belongs to the query in `source`.
    pub table: ObjectName,
    /// `AS alias`
    pub alias: Option<Name>,
    /// The target columns. Empty means all.
    pub columns: Vec<Name>,
    /// The path after each of `columns`.
    pub parts: Vec<Vec<ColumnPart>>,
    /// `OVERRIDING … VALUE`
    pub overriding: Option<Overriding>,
    /// The rows.
    pub source: InsertSource,
    /// `ON CONFLICT`
    pub conflict: Option<OnConflict>,
    /// `RETURNING`
    pub returning: Returning,
}

/// `OVERRIDING … VALUE`: which values an identity column gets.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Overriding {
    /// `SYSTEM`: those of the statement, even if the column is `GENERATED ALWAYS`.
    System,
    /// `USER`: always those of the sequence.
    User,
}

/// The rows of an INSERT.
#[derive(Clone, Debug, PartialEq)]
pub enum InsertSource {
    /// `DEFAULT VALUES`
    Defaults,
    /// `VALUES …`, which may contain `DEFAULT`, or a query.
    Query(Query),
}

/// `UPDATE table SET … FROM … WHERE … RETURNING …`
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    /// ONLY precedes the name.
    pub only: bool,
    /// The table.
    pub table: ObjectName,
    /// Its alias.
    pub alias: Option<TableAlias>,
    /// `SET`
    pub assignments: Vec<Assignment>,
    /// `FROM`
    pub from: Vec<TableRef>,
    /// `WHERE CURRENT OF`
    pub current_of: Option<Name>,
    /// `WHERE`
    pub filter: Option<Expr>,
    /// `RETURNING`
    pub returning: Returning,
}

/// `column = value`; the value may be `DEFAULT`.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    /// The column.
    pub column: Name,
    /// The path in `column[1].field = value`. Empty if the whole column gets the value.
    pub subscripts: Vec<ColumnPart>,
    /// The new value.
    pub value: Expr,
}

/// A step from a column to the part that gets a value.
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnPart {
    /// `[index]`
    Index(Box<Expr>),
    /// `[low:high]`
    Slice(Option<Box<Expr>>, Option<Box<Expr>>),
    /// `.field`
    Field(Name),
}

/// `DELETE FROM table USING … WHERE … RETURNING …`
#[derive(Clone, Debug, PartialEq)]
pub struct Delete {
    /// ONLY precedes the name.
    pub only: bool,
    /// The table.
    pub table: ObjectName,
    /// Its alias.
    pub alias: Option<TableAlias>,
    /// `USING`
    pub using: Vec<TableRef>,
    /// `WHERE CURRENT OF`
    pub current_of: Option<Name>,
    /// `WHERE`
    pub filter: Option<Expr>,
    /// `RETURNING`
    pub returning: Returning,
}

/// `COPY … FROM STDIN`, `COPY … TO STDOUT`
#[derive(Clone, Debug, PartialEq)]
pub struct Copy {
    /// `WHERE`
    pub filter: Option<Expr>,
    /// `FORCE_QUOTE`, `FORCE_NOT_NULL` and `FORCE_NULL` with their columns. No columns mean all.
    pub forced: Vec<(CopyForce, Vec<Name>)>,
    /// The rows to read or write.
    pub source: CopySource,
    /// Whether it is `FROM STDIN`. Otherwise it is `TO STDOUT`.
    pub from_stdin: bool,
    /// Its options.
    pub options: CopyOptions,
}

/// The rows of a COPY.
#[derive(Clone, Debug, PartialEq)]
pub enum CopySource {
    /// A table.
    Table {
        /// Its name.
        name: ObjectName,
        /// Its columns. Empty means all.
        columns: Vec<Name>,
    },
    /// `(query)`, which is only valid with TO.
    Query(Box<Query>),
}

/// The format of a COPY.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CopyFormat {
    /// PostgreSQL's own text format.
    Text,
    /// Comma-separated values.
    Csv,
    /// The binary format of each type.
    Binary,
}

/// Options of COPY with their default values.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CopyOptions {
    /// The format of the data.
    pub format: CopyFormat,
    /// The character between columns.
    pub delimiter: u8,
    /// The text that represents NULL.
    pub null: String,
    /// Whether the first line contains the names of the columns.
    pub header: bool,
    /// The quote character in CSV.
    pub quote: u8,
    /// The character before a quote within a CSV value.
    pub escape: u8,
    /// `FREEZE`. The table must be new, and is then loaded in bulk anyway.
    pub freeze: bool,
    /// `HEADER MATCH`
    pub checks_header: bool,
    /// `ENCODING`
    pub encoding: Option<Name>,
    /// The positions of the fields in [`Copy::forced`]. The executor sets them.
    pub forced: std::collections::BTreeSet<(CopyForce, usize)>,
}

/// An option for single columns of CSV.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum CopyForce {
    /// Each value is written with quotes.
    Quote,
    /// A field without quotes is never NULL.
    NotNull,
    /// A field with quotes can be NULL, too.
    Null,
}

impl CopyForce {
    /// Returns the name of the option in words.
    pub fn words(self) -> &'static str {
        match self {
            Self::Quote => "force quote",
            Self::NotNull => "force not null",
            Self::Null => "force null",
        }
    }
}

/// An earlier state of the database.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum EarlierState {
    /// A result of `pg_export_snapshot`.
    Exported(String),
    /// A time, or a negative interval.
    Time(String),
}

/// Modes of `BEGIN`. `None` if the statement does not contain the mode.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TransactionModes {
    /// `ISOLATION LEVEL …`
    pub isolation: Option<IsolationLevel>,
    /// `READ ONLY` or `READ WRITE`
    pub read_only: Option<bool>,
    /// `[NOT] DEFERRABLE`
    pub deferrable: Option<bool>,
}

/// The four isolation levels of the SQL standard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IsolationLevel {
    /// The same as READ COMMITTED.
    ReadUncommitted,
    /// Each statement reads a new snapshot.
    ReadCommitted,
    /// All statements of a transaction read one snapshot.
    RepeatableRead,
    /// Transactions behave as if they ran one after another.
    Serializable,
}

/// How long the effect of SET lasts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SettingScope {
    /// Until the session ends.
    Session,
    /// Until the transaction ends.
    Local,
}

/// `SET name = values`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Setting {
    /// The parameter in lower case. `TIME ZONE` becomes `timezone`.
    pub name: String,
    /// The new values, joined by `, `. `None` for `DEFAULT`.
    pub value: Option<String>,
    /// How long the change lasts.
    pub scope: SettingScope,
}

/// `EXPLAIN [(options)] statement`
#[derive(Clone, Debug, PartialEq)]
pub struct Explain {
    /// `ANALYZE`: runs the statement, too.
    pub analyze: bool,
    /// `VERBOSE`: prints more details.
    pub verbose: bool,
    /// `COSTS`: prints estimates.
    pub costs: bool,
    /// `TIMING`: prints the time of each operator.
    pub timing: bool,
    /// `BUFFERS`: prints the reads of each operator.
    pub buffers: bool,
    /// `SETTINGS`: prints the changed parameters of the optimizer.
    pub settings: bool,
    /// `WAL`: asks for the records that the statement adds to the log.
    pub wal: bool,
    /// False for REFRESH, which is neither planned nor run. `statement` is then an empty query.
    pub has_plan: bool,
    /// `SUMMARY`: prints the total time.
    pub summary: Option<bool>,
    /// `FORMAT`
    pub format: ExplainFormat,
    /// The CREATE TABLE AS or CREATE MATERIALIZED VIEW whose query is explained.
    pub create: Option<Statement>,
    /// The statement to explain.
    pub statement: Statement,
}

/// `VACUUM`, `ANALYZE`
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Vacuum {
    /// The tables, each with its list of columns. Empty means all.
    pub tables: Vec<(ObjectName, Vec<Name>)>,
    /// `SKIP_LOCKED`
    pub skips_locked: bool,
    /// `FULL`
    pub full: bool,
    /// `VACUUM … ANALYZE`
    pub analyze: bool,
    /// `VERBOSE`
    pub verbose: bool,
}

/// `PREPARE name [(types)] AS statement`
#[derive(Clone, Debug, PartialEq)]
pub struct Prepare {
    /// Its name.
    pub name: Name,
    /// Types of the first parameters, as far as they are declared.
    pub types: Vec<TypeName>,
    /// The statement.
    pub statement: Statement,
}

/// The format of the result of EXPLAIN.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExplainFormat {
    /// One row for each line.
    Text,
    /// `JSON`
    Json,
    /// `XML`
    Xml,
    /// `YAML`
    Yaml,
}

/// The state of a session that DISCARD removes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DiscardTarget {
    /// `ALL`
    All,
    /// `PLANS`
    Plans,
    /// `SEQUENCES`
    Sequences,
    /// `TEMP`
    Temporary,
}

/// `RETURNING [WITH (OLD AS name, NEW AS name)] items`
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Returning {
    /// The items. There are none without the clause.
    pub items: Vec<SelectItem>,
    /// The names for the old and the new row. Those that WITH does not give are present only if the items contain the word.
    pub versions: Vec<ReturnedVersion>,
}

impl Returning {
    /// Whether the statement has no such clause.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

/// The name of a row before or after its change.
#[derive(Clone, Debug, PartialEq)]
pub struct ReturnedVersion {
    /// The name.
    pub name: Name,
    /// Whether it is the row after the change.
    pub is_new: bool,
    /// Whether WITH gives the name.
    pub is_given: bool,
}
