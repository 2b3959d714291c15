//! Syntax trees of statements that change the catalog.

use super::{Expr, Name, ObjectName, OnCommit, References, TableLike, TypeName};

/// `CREATE TABLE`
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTable {
    /// Its name.
    pub name: ObjectName,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// The columns.
    pub columns: Vec<ColumnDefinition>,
    /// Tables whose columns are copied.
    pub likes: Vec<TableLike>,
    /// Constraints of the table as a whole.
    pub constraints: Vec<TableConstraint>,
    /// `WITH (…)`
    pub options: Vec<StorageOption>,
    /// `UNLOGGED`
    pub is_unlogged: bool,
    /// `OF type`
    pub of_type: Option<TypeName>,
    /// Defaults and constraints that a partition or a typed table adds to its columns.
    pub column_options: Vec<(Name, Vec<ColumnConstraint>)>,
    /// Set for a temporary table.
    pub temporary: Option<OnCommit>,
    /// `PARTITION BY`
    pub partition_key: Option<(super::PartitionStrategy, Vec<IndexElement>)>,
    /// `PARTITION OF`
    pub partition_of: Option<PartitionOf>,
    /// `INHERITS`
    pub inherits: Vec<ObjectName>,
}

/// The parts of CREATE TABLE that only a partition has.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionOf {
    /// The partitioned table.
    pub table: ObjectName,
    /// Its keys.
    pub bound: super::WrittenBound,
}

/// A column of CREATE TABLE.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnDefinition {
    /// Its name.
    pub name: Name,
    /// Its type.
    pub ty: TypeName,
    /// Its constraints in the order of the text.
    pub constraints: Vec<ColumnConstraint>,
    /// `COMPRESSION` and `COLLATE`
    pub settings: Vec<super::ColumnSetting>,
}

/// An expression that the catalog stores, with its text.
#[derive(Clone, Debug, PartialEq)]
pub struct SourceExpr {
    /// The expression. Its positions refer to the query string.
    pub expr: Expr,
    /// Its text.
    pub text: String,
    /// The position of the text in the query string.
    pub position: u32,
}

/// `CHECK (condition) [NO INHERIT] [NOT VALID]`
#[derive(Clone, Debug, PartialEq)]
pub struct CheckClause {
    /// The condition.
    pub condition: SourceExpr,
    /// `NO INHERIT`
    pub no_inherit: bool,
    /// `NOT VALID`: existing rows are not checked.
    pub not_valid: bool,
}

/// `[CONSTRAINT name] …` after a column.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnConstraint {
    /// Its name, if given.
    pub name: Option<Name>,
    /// The constraint.
    pub kind: ColumnConstraintKind,
    /// Position in the query string.
    pub position: u32,
}

/// A constraint of a single column.
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnConstraintKind {
    /// `NULL`
    Null,
    /// `NOT NULL`
    NotNull,
    /// `DEFAULT expr`
    Default(SourceExpr),
    /// `CHECK (…)`
    Check(CheckClause),
    /// `GENERATED … AS IDENTITY`
    Identity {
        /// `ALWAYS`. Otherwise it is `BY DEFAULT`.
        always: bool,
        /// Options of the sequence.
        options: Box<SequenceOptions>,
    },
    /// `GENERATED ALWAYS AS (…) STORED`
    Computed(SourceExpr),
    /// `PRIMARY KEY`
    PrimaryKey(KeyOptions),
    /// `UNIQUE`
    Unique(KeyOptions),
    /// `REFERENCES …`
    References(Box<References>),
}

/// A constraint of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableConstraint {
    /// Its name, if given.
    pub name: Option<Name>,
    /// The constraint.
    pub kind: TableConstraintKind,
    /// The options of a primary or unique key.
    pub key: KeyOptions,
    /// Its columns. Empty for CHECK.
    pub columns: Vec<Name>,
    /// Position in the query string.
    pub position: u32,
}

/// A constraint of a whole table.
#[derive(Clone, Debug, PartialEq)]
pub enum TableConstraintKind {
    /// `PRIMARY KEY (…)`
    PrimaryKey,
    /// `UNIQUE (…)`
    Unique,
    /// `FOREIGN KEY (…) REFERENCES …`
    ForeignKey(Box<References>),
    /// `CHECK (…)`
    Check(Box<CheckClause>),
    /// EXCLUDE, as the index that it needs.
    Exclude(Box<CreateIndex>),
}

/// `name [= value]` in `WITH (…)`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StorageOption {
    /// The option.
    pub name: Name,
    /// Its value as text, if there is one.
    pub value: Option<String>,
}

/// `CREATE [UNIQUE] INDEX`
#[derive(Clone, Debug, PartialEq)]
pub struct CreateIndex {
    /// `ONLY`: the partitions of the table do not change.
    pub only: bool,
    /// Its name, if given.
    pub name: Option<Name>,
    /// The table.
    pub table: ObjectName,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// Whether keys are unique.
    pub unique: bool,
    /// `CONCURRENTLY`
    pub concurrently: bool,
    /// The key columns. Expressions are not supported here.
    pub columns: Vec<IndexElement>,
    /// The name after `USING`.
    pub method: Option<Name>,
    /// `INCLUDE` and `NULLS NOT DISTINCT`
    pub key: KeyOptions,
    /// `WHERE`
    pub predicate: Option<SourceExpr>,
}

/// `ALTER TABLE`
#[derive(Clone, Debug, PartialEq)]
pub struct AlterTable {
    /// `ONLY`: the partitions of the table do not change.
    pub only: bool,
    /// The table.
    pub name: ObjectName,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// The changes in the order of the text.
    pub actions: Vec<AlterTableAction>,
    /// A table or a materialized view, as it is written.
    pub kind: ObjectKind,
}

/// A change of a table.
#[derive(Clone, Debug, PartialEq)]
pub enum AlterTableAction {
    /// `ATTACH PARTITION`. It is the only action of its statement.
    Attach(ObjectName, super::WrittenBound),
    /// `DETACH PARTITION`. It is the only action of its statement.
    Detach {
        /// The partition.
        name: ObjectName,
        /// `CONCURRENTLY`
        concurrently: bool,
        /// `FINALIZE`
        finalize: bool,
    },
    /// `… ROW LEVEL SECURITY`
    RowSecurity(super::PolicyChange),
    /// `ADD [CONSTRAINT name] …`
    AddConstraint(TableConstraint),
    /// `ADD [COLUMN] [IF NOT EXISTS] …`
    AddColumn {
        /// The new column.
        column: ColumnDefinition,
        /// `IF NOT EXISTS`
        if_not_exists: bool,
    },
    /// `DROP [COLUMN] [IF EXISTS] name [CASCADE]`
    DropColumn {
        /// The column.
        name: Name,
        /// `IF EXISTS`
        if_exists: bool,
        /// `CASCADE`
        cascade: bool,
    },
    /// `DROP CONSTRAINT [IF EXISTS] name [CASCADE]`
    DropConstraint {
        /// The constraint.
        name: Name,
        /// `IF EXISTS`
        if_exists: bool,
        /// `CASCADE`
        cascade: bool,
    },
    /// `VALIDATE CONSTRAINT name`
    ValidateConstraint(Name),
    /// ENABLE or DISABLE TRIGGER, with the new letter for `pg_trigger.tgenabled`.
    EnableTrigger(super::TriggerChoice, char),
    /// `ALTER [COLUMN] name …`
    AlterColumn {
        /// The column.
        name: Name,
        /// The change.
        change: ColumnChange,
    },
    /// `INHERIT parent` (true) or `NO INHERIT parent`
    Inherit(ObjectName, bool),
    /// A change of a setting.
    Setting(super::TableSetting),
    /// `ALTER CONSTRAINT name …`, with [`KeyOptions::deferred`].
    AlterConstraint(Name, Option<bool>),
    /// `OF type` or `NOT OF`
    OfType(Option<TypeName>),
    /// `OWNER TO name`
    Owner(Name),
    /// `SET SCHEMA name`
    Schema(Name),
    /// `SET (…)`
    Options(Vec<StorageOption>),

    /// `RESET (…)`
    ResetOptions(Vec<StorageOption>),
}

/// `ALTER TABLE … ALTER COLUMN …`
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnChange {
    /// `[SET DATA] TYPE ty [USING expr]`
    Type {
        /// The new type.
        ty: TypeName,
        /// The expression that computes the new values.
        using: Option<Expr>,
        /// `COLLATE`
        collation: Option<ObjectName>,
    },
    /// `SET DEFAULT expr`
    Default(SourceExpr),
    /// `DROP DEFAULT`
    DropDefault,
    /// A change of a setting.
    Setting(super::ColumnSetting),
    /// `SET NOT NULL`
    NotNull,
    /// `DROP NOT NULL`
    Nullable,
    /// `ADD GENERATED … AS IDENTITY`
    AddIdentity {
        /// `ALWAYS`. Otherwise it is `BY DEFAULT`.
        always: bool,
        /// Options of the sequence.
        options: Box<SequenceOptions>,
    },
    /// `SET GENERATED …`, `SET option`, `RESTART`
    SetIdentity {
        /// `SET GENERATED ALWAYS` or `BY DEFAULT`
        always: Option<bool>,
        /// Changes of the sequence.
        options: Box<SequenceOptions>,
    },
    /// `DROP IDENTITY [IF EXISTS]`
    DropIdentity {
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// `DROP EXPRESSION [IF EXISTS]`
    DropExpression {
        /// `IF EXISTS`
        if_exists: bool,
    },
}

/// `ALTER … RENAME …`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Rename {
    /// The kind in the statement. `ALTER TABLE` renames indexes and sequences too.
    pub kind: ObjectKind,
    /// The relation.
    pub name: ObjectName,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// `ONLY`
    pub only: bool,
    /// What gets another name.
    pub part: RenamedPart,
    /// The new name.
    pub to: Name,
}

/// The part of a relation that is renamed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RenamedPart {
    /// The relation itself.
    Whole,
    /// A column.
    Column(Name),
    /// A constraint.
    Constraint(Name),
}

/// `ALTER SEQUENCE`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AlterSequence {
    /// Its name.
    pub name: ObjectName,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// The options to change.
    pub options: SequenceOptions,
    /// `OWNER TO`
    pub owner: Option<Name>,
}

/// `CREATE DATABASE`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CreateDatabase {
    /// Its name.
    pub name: Name,
    /// `IF NOT EXISTS`. PostgreSQL does not have this clause.
    pub if_not_exists: bool,
    /// `OWNER`, `ENCODING` and other options as text.
    pub options: Vec<StorageOption>,
}

/// `CREATE SEQUENCE`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CreateSequence {
    /// `TEMPORARY`
    pub is_temporary: bool,
    /// Its name.
    pub name: ObjectName,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// Its options.
    pub options: SequenceOptions,
}

/// Options of a sequence. `None` if the statement does not contain the option.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SequenceOptions {
    /// `UNLOGGED` (true) or `LOGGED`
    pub is_unlogged: Option<bool>,
    /// `AS type`
    pub ty: Option<TypeName>,
    /// `INCREMENT BY`
    pub increment: Option<i64>,
    /// `MINVALUE`; `Some(None)` for `NO MINVALUE`.
    pub min: Option<Option<i64>>,
    /// `MAXVALUE`; `Some(None)` for `NO MAXVALUE`.
    pub max: Option<Option<i64>>,
    /// `START WITH`
    pub start: Option<i64>,
    /// `CACHE`
    pub cache: Option<i64>,
    /// `CYCLE` or `NO CYCLE`
    pub cycle: Option<bool>,
    /// `RESTART [WITH value]`
    pub restart: Option<Option<i64>>,
    /// `OWNED BY table.column`; `Some(None)` for `OWNED BY NONE`.
    pub owned_by: Option<Option<ObjectName>>,
    /// `SEQUENCE NAME name`, which only an identity column has.
    pub name: Option<ObjectName>,
}

/// `CREATE USER | ROLE`, `ALTER USER | ROLE`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CreateRole {
    /// Its name.
    pub name: Name,
    /// Whether the statement is ALTER. The role must exist then.
    pub alter: bool,
    /// `SYSID`, which only causes a notice.
    pub has_sysid: bool,
    /// `[WITH] … PASSWORD 'x'`. `PASSWORD NULL` is `Some(None)`.
    pub password: Option<Option<String>>,
    /// `LOGIN` or `NOLOGIN`. `CREATE USER` implies `LOGIN`.
    pub login: Option<bool>,
    /// `SUPERUSER` or `NOSUPERUSER`
    pub superuser: Option<bool>,
    /// `CREATEDB` or `NOCREATEDB`
    pub create_database: Option<bool>,
    /// `CREATEROLE` or `NOCREATEROLE`
    pub create_role: Option<bool>,
    /// INHERIT.
    pub inherit: Option<bool>,
    /// REPLICATION.
    pub replication: Option<bool>,
    /// BYPASSRLS.
    pub bypasses_policies: Option<bool>,
    /// CONNECTION LIMIT.
    pub connection_limit: Option<i64>,
    /// VALID UNTIL.
    pub valid_until: Option<String>,
    /// RENAME TO.
    pub renamed: Option<Name>,
    /// IN ROLE, ROLE and ADMIN.
    pub grants: Vec<super::MemberChange>,
}

/// The kind of object that DROP removes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ObjectKind {
    /// A table.
    Table,
    /// An index.
    Index,
    /// A sequence.
    Sequence,
    /// A database.
    Database,
    /// A role.
    Role,
    /// A schema.
    Schema,
    /// A user-defined type.
    Type,
    /// A view.
    View,
    /// An extension.
    Extension,
    /// `DOMAIN`
    Domain,
    /// `MATERIALIZED VIEW`
    MaterializedView,
}

/// `DROP kind [IF EXISTS] names [CASCADE | RESTRICT]`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Drop {
    /// `CONCURRENTLY`, for an index
    pub concurrently: bool,
    /// The kind of the objects.
    pub kind: ObjectKind,
    /// Their names.
    pub names: Vec<ObjectName>,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// `CASCADE`: drops dependent objects, too.
    pub cascade: bool,
}

/// A key of an index.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexElement {
    /// A column or an expression.
    pub value: SourceExpr,
    /// `COLLATE`
    pub collation: Option<ObjectName>,
    /// The operator class.
    pub class: Option<ObjectName>,
    /// The parameters of that class.
    pub parameters: Vec<StorageOption>,
    /// `DESC`
    pub descending: bool,
    /// `NULLS FIRST`, given or by default.
    pub nulls_first: bool,
}

/// Options of indexes and of the constraints that have one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyOptions {
    /// `WITH (…)`
    pub storage: Vec<StorageOption>,
    /// `INCLUDE`
    pub include: Vec<Name>,
    /// `NULLS NOT DISTINCT`
    pub nulls_equal: bool,
    /// `USING INDEX`: the index that becomes the constraint.
    pub index: Option<Name>,
    /// The operators of EXCLUDE.
    pub operators: Vec<String>,
    /// With DEFERRABLE, whether INITIALLY DEFERRED was given.
    pub deferred: Option<bool>,
}
