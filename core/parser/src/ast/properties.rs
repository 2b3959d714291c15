//! The table of statements: how each kind is run, and its command tag.

use super::{DiscardTarget, ObjectKind, ObjectStatement, Statement};

/// The part of the server that runs a statement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Runner {
    /// The session. The statement begins or ends a transaction block.
    Block,
    /// The session. The statement needs no transaction.
    Session,
    /// The executor, with a plan.
    Plan,
    /// The session, in a transaction and without a plan.
    Utility,
    /// The module for schema changes, in a transaction.
    Schema,
}

/// What may be repeated after a conflict with another transaction, if nothing was sent to the client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Repeats {
    /// The statement, within its transaction.
    Statement,
    /// Only the whole transaction, or the part since a savepoint. The statement may have buffered a part of its writes.
    Transaction,
    /// Nothing. The statement has consumed messages of the client, or the session runs it.
    Never,
}

/// The properties of a kind of statements.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Properties {
    /// The command tag, without a number of rows. Error messages use it too.
    pub tag: &'static str,
    pub runner: Runner,
    pub repeats: Repeats,
    /// Whether the statement can run in a transaction block.
    pub in_block: bool,
}

impl Properties {
    const fn new(tag: &'static str, runner: Runner) -> Self {
        // Statements of the session conflict with no other transaction.
        let repeats = match runner {
            Runner::Block | Runner::Session => Repeats::Never,
            Runner::Plan | Runner::Utility | Runner::Schema => Repeats::Statement,
        };
        Self { tag, runner, repeats, in_block: true }
    }

    const fn repeating(self, repeats: Repeats) -> Self {
        Self { repeats, ..self }
    }

    const fn outside_blocks(self) -> Self {
        Self { in_block: false, ..self }
    }
}

impl Statement {
    /// Returns the statement's properties. A new kind of statement does not compile without a line here.
    pub fn properties(&self) -> Properties {
        use Runner::{Block, Plan, Schema, Session, Utility};
        match self {
            Self::Query(_) => Properties::new("SELECT", Plan),
            Self::Insert(_) => inserting("INSERT", Plan),
            Self::Merge(_) => inserting("MERGE", Plan),
            Self::Call(_) => Properties::new("CALL", Plan),
            Self::Object(statement) => of_object(statement),
            Self::Update(_) => Properties::new("UPDATE", Plan),
            Self::Delete(_) => Properties::new("DELETE", Plan),
            Self::Copy(_) => Properties::new("COPY", Utility).repeating(Repeats::Never),
            Self::CreateTable(_) => Properties::new("CREATE TABLE", Schema),
            Self::CreateIndex(create) if create.concurrently => {
                Properties::new("CREATE INDEX CONCURRENTLY", Schema).outside_blocks()
            }
            Self::CreateIndex(_) => Properties::new("CREATE INDEX", Schema),
            Self::AlterTable(alter) => altering_table(alter),
            Self::AlterSequence(_) => Properties::new("ALTER SEQUENCE", Schema),
            Self::Rename(rename) => altering(rename.kind),
            Self::CreateDatabase(_) => Properties::new("CREATE DATABASE", Schema).outside_blocks(),
            Self::CreateSequence(_) => Properties::new("CREATE SEQUENCE", Schema),
            Self::CreateRole(role) if role.alter => Properties::new("ALTER ROLE", Schema),
            Self::CreateRole(_) => Properties::new("CREATE ROLE", Schema),
            Self::CreateSchema(_) => Properties::new("CREATE SCHEMA", Schema),
            Self::CreateEnum(_) => Properties::new("CREATE TYPE", Schema),
            Self::CreateView(_) => Properties::new("CREATE VIEW", Schema),
            Self::CreateTableAs(_) => inserting("CREATE TABLE AS", Schema),
            Self::CreateExtension(_) => Properties::new("CREATE EXTENSION", Schema),
            Self::Comment(_) => Properties::new("COMMENT", Schema),
            Self::AlterObject(alter) => altering(alter.kind),
            Self::Drop(dropped) => dropping(dropped),
            Self::Truncate { .. } => Properties::new("TRUNCATE TABLE", Schema),
            Self::Begin { start: true, .. } => Properties::new("START TRANSACTION", Block),
            Self::Begin { start: false, .. } => Properties::new("BEGIN", Block),
            Self::Commit { .. } => Properties::new("COMMIT", Block),
            Self::Rollback { .. } => Properties::new("ROLLBACK", Block),
            Self::SetSnapshot { begin: Some(_), .. } => Properties::new("BEGIN", Session),
            Self::SetSnapshot { begin: None, .. } => Properties::new("SET", Session),
            Self::PrepareTransaction(_) => Properties::new("PREPARE TRANSACTION", Session),
            Self::FinishPrepared { commit, .. } => finishing(*commit),
            Self::Savepoint(_) => Properties::new("SAVEPOINT", Session),
            Self::Release(_) => Properties::new("RELEASE", Session),
            Self::RollbackTo(_) => Properties::new("ROLLBACK", Session),
            Self::SetConstraints { .. } => Properties::new("SET CONSTRAINTS", Utility),
            Self::SetTransaction(_) | Self::SetSessionTransaction(_) | Self::Set(_) => {
                Properties::new("SET", Session)
            }
            Self::Reset(_) => Properties::new("RESET", Session),
            Self::Show(_) => Properties::new("SHOW", Session),
            Self::Explain(_) => Properties::new("EXPLAIN", Utility),
            Self::Vacuum(_) => Properties::new("VACUUM", Schema).outside_blocks(),
            Self::Analyze(_) => Properties::new("ANALYZE", Schema),
            Self::Checkpoint => Properties::new("CHECKPOINT", Session),
            Self::Prepare(_) => Properties::new("PREPARE", Utility),
            Self::Execute { .. } => Properties::new("EXECUTE", Utility),
            Self::Deallocate(None) => Properties::new("DEALLOCATE ALL", Session),
            Self::Deallocate(Some(_)) => Properties::new("DEALLOCATE", Session),
            Self::DeclareCursor(_) => Properties::new("DECLARE CURSOR", Utility),
            Self::Fetch(fetch) if fetch.is_move => Properties::new("MOVE", Session),
            Self::Fetch(_) => Properties::new("FETCH", Session),
            Self::CloseCursor(None) => Properties::new("CLOSE CURSOR ALL", Session),
            Self::CloseCursor(Some(_)) => Properties::new("CLOSE CURSOR", Session),
            Self::Listen(_) => Properties::new("LISTEN", Utility),
            Self::Unlisten(_) => Properties::new("UNLISTEN", Utility),
            Self::Notify { .. } => Properties::new("NOTIFY", Utility),
            Self::Discard(target) => discarding(*target),
            Self::Lock(_) => Properties::new("LOCK TABLE", Schema),
        }
    }
}

fn of_object(statement: &ObjectStatement) -> Properties {
    let in_block = !matches!(
        statement,
        ObjectStatement::AlterSystem(_)
            | ObjectStatement::Reindex { concurrently: true, .. }
            | ObjectStatement::Reindex { kind: ObjectKind::Schema | ObjectKind::Database, .. }
    );
    Properties { in_block, ..Properties::new(statement.tag(), Runner::Schema) }
}

fn finishing(commit: bool) -> Properties {
    let tag = if commit { "COMMIT PREPARED" } else { "ROLLBACK PREPARED" };
    Properties::new(tag, Runner::Utility).outside_blocks()
}

fn altering_table(alter: &super::AlterTable) -> Properties {
    if let [super::AlterTableAction::Detach { concurrently: true, .. }] = alter.actions[..] {
        return Properties::new("ALTER TABLE ... DETACH CONCURRENTLY", Runner::Schema)
            .outside_blocks();
    }
    altering(alter.kind)
}

fn altering(kind: ObjectKind) -> Properties {
    let tag = match kind {
        ObjectKind::Index => "ALTER INDEX",
        ObjectKind::Sequence => "ALTER SEQUENCE",
        ObjectKind::Schema => "ALTER SCHEMA",
        ObjectKind::Type => "ALTER TYPE",
        ObjectKind::View => "ALTER VIEW",
        ObjectKind::Domain => "ALTER DOMAIN",
        ObjectKind::MaterializedView => "ALTER MATERIALIZED VIEW",
        _ => "ALTER TABLE", // no other kind is parsed
    };
    Properties::new(tag, Runner::Schema)
}

fn dropping(dropped: &super::Drop) -> Properties {
    let tag = match dropped.kind {
        _ if dropped.concurrently => {
            return Properties::new("DROP INDEX CONCURRENTLY", Runner::Schema).outside_blocks();
        }
        ObjectKind::Table => "DROP TABLE",
        ObjectKind::Index => "DROP INDEX",
        ObjectKind::Sequence => "DROP SEQUENCE",
        ObjectKind::Database => {
            return Properties::new("DROP DATABASE", Runner::Schema).outside_blocks();
        }
        ObjectKind::Role => "DROP ROLE",
        ObjectKind::Schema => "DROP SCHEMA",
        ObjectKind::Type => "DROP TYPE",
        ObjectKind::View => "DROP VIEW",
        ObjectKind::Domain => "DROP DOMAIN",
        ObjectKind::MaterializedView => "DROP MATERIALIZED VIEW",
        ObjectKind::Extension => "DROP EXTENSION",
    };
    Properties::new(tag, Runner::Schema)
}

fn inserting(tag: &'static str, runner: Runner) -> Properties {
    Properties::new(tag, runner).repeating(Repeats::Transaction)
}

fn discarding(target: DiscardTarget) -> Properties {
    let tag = match target {
        DiscardTarget::All => "DISCARD ALL",
        DiscardTarget::Plans => "DISCARD PLANS",
        DiscardTarget::Sequences => "DISCARD SEQUENCES",
        DiscardTarget::Temporary => "DISCARD TEMP",
    };
    Properties::new(tag, Runner::Session)
}
