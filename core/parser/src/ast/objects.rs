//! Syntax trees of statements for schemas, types and views.

use super::{Name, ObjectKind, ObjectName, Query};

/// `CREATE SCHEMA [IF NOT EXISTS] name [AUTHORIZATION role]`
#[derive(Clone, Debug, PartialEq)]
pub struct CreateSchema {
    /// The statements that create its first objects, in the order in which they run.
    pub elements: Vec<super::Statement>,
    /// Its name. Without a name, it is that of the owner.
    pub name: Option<Name>,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// `AUTHORIZATION role`. `None` means the current user.
    pub owner: Option<Name>,
}

/// `CREATE TYPE name AS ENUM (labels)`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CreateEnum {
    /// Its name.
    pub name: ObjectName,
    /// The labels in their order.
    pub labels: Vec<String>,
}

/// The attributes in `CREATE TYPE name AS RANGE (…)`
#[derive(Clone, Debug, PartialEq)]
pub struct RangeAttributes {
    /// `SUBTYPE`
    pub subtype: super::TypeName,
    /// The other attributes, by their names in lower case.
    pub names: std::collections::BTreeMap<String, ObjectName>,
}

/// `CREATE [OR REPLACE] [TEMPORARY] VIEW name [(columns)] AS query`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CreateView {
    /// Its name.
    pub name: ObjectName,
    /// Names of its columns. Empty if they are not given.
    pub columns: Vec<Name>,
    /// `OR REPLACE`
    pub or_replace: bool,
    /// `TEMPORARY`
    pub temporary: bool,
    /// `WITH (…)`. `WITH CHECK OPTION` is the option `check_option`.
    pub options: Vec<super::StorageOption>,
    /// The text of the query.
    pub query: String,
    /// Position of the query in the query string.
    pub position: u32,
}

/// What happens to a temporary table at the end of each transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OnCommit {
    /// `PRESERVE ROWS`, the default.
    PreserveRows,
    /// `DELETE ROWS`
    DeleteRows,
    /// `DROP`
    Drop,
}

/// `LIKE table [INCLUDING …]` in CREATE TABLE
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TableLike {
    /// The table or view whose columns are copied.
    pub source: ObjectName,
    /// How many columns of the statement come before them.
    pub before: usize,
    /// What is copied besides names, types and NOT NULL.
    pub including: Vec<LikePart>,
}

/// A property of a table that LIKE can copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LikePart {
    /// `COMMENTS`
    Comments,
    /// `CONSTRAINTS`: those with CHECK.
    Constraints,
    /// `DEFAULTS`
    Defaults,
    /// `GENERATED`
    Generated,
    /// `IDENTITY`
    Identity,
    /// `INDEXES`, with the keys
    Indexes,
    /// `STORAGE`
    Storage,
    /// `COMPRESSION`
    Compression,
    /// `STATISTICS`
    Statistics,
}

/// `CREATE [TEMPORARY] TABLE name [(columns)] AS query`, `SELECT … INTO name …`
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTableAs {
    /// `UNLOGGED`
    pub is_unlogged: bool,
    /// `WITH (…)`
    pub options: Vec<super::StorageOption>,
    /// Its name.
    pub name: ObjectName,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// Names of its columns. Empty if they are not given.
    pub columns: Vec<Name>,
    /// Set for a temporary table.
    pub temporary: Option<OnCommit>,
    /// The query.
    pub query: Query,
    /// Whether the rows of the query are inserted. False for `WITH NO DATA`.
    pub with_data: bool,
}

impl CreateTableAs {
    /// Returns the query or the EXECUTE that gives the rows.
    pub fn source(&self) -> super::Statement {
        match &self.query.body {
            super::SetBody::Change(execute) => (**execute).clone(),
            _ => super::Statement::Query(Box::new(self.query.clone())),
        }
    }
}

/// `COMMENT ON object IS text`
#[derive(Clone, Debug, PartialEq)]
pub struct Comment {
    /// The object.
    pub target: CommentTarget,
    /// The text. `None` removes the comment.
    pub text: Option<String>,
}

/// The object of a comment.
#[derive(Clone, Debug, PartialEq)]
pub enum CommentTarget {
    /// An object with a name of its own.
    Object(ObjectKind, ObjectName),
    /// A column of a table or view.
    Column(ObjectName, Name),
    /// A constraint of a table.
    Constraint(Name, ObjectName),
    /// A constraint of a domain.
    DomainConstraint(Name, ObjectName),
    /// `TRIGGER name ON table`
    Trigger(Name, ObjectName),
    /// `POLICY name ON table`
    Policy(Name, ObjectName),
    /// `STATISTICS name`
    Statistics(ObjectName),
    /// `FUNCTION` or `PROCEDURE`
    Routine(super::RoutineName),
}

/// `CREATE EXTENSION [IF NOT EXISTS] name`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CreateExtension {
    /// Its name.
    pub name: Name,
    /// `IF NOT EXISTS`
    pub if_not_exists: bool,
    /// `SCHEMA name`
    pub schema: Option<Name>,
}

/// A change of an extension.
#[derive(Clone, Debug, PartialEq)]
pub enum ExtensionChange {
    /// `UPDATE [TO version]`
    Update(Option<String>),
    /// `SET SCHEMA name`
    Schema(Name),
    /// `ADD object` with `true`, or `DROP object`.
    Member(CommentTarget, bool),
    /// `ALTER object [NO] DEPENDS ON EXTENSION`: the command tag, the object, and whether it depends.
    Dependent(&'static str, CommentTarget, bool),
}

/// `ALTER kind name …` for a change that several kinds of objects have.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AlterObject {
    /// The kind of the object.
    pub kind: ObjectKind,
    /// Its name.
    pub name: ObjectName,
    /// `IF EXISTS`
    pub if_exists: bool,
    /// The change.
    pub change: ObjectChange,
}

/// `DROP` for a kind of object that users cannot create.
#[derive(Clone, Debug, PartialEq)]
pub struct DropAbsent {
    /// The command tag, which names the kind.
    pub tag: &'static str,
    /// The objects. For a user mapping it is the server.
    pub names: Vec<ObjectName>,
    /// The table of a rule, or the access method of an operator class or family.
    pub within: Option<ObjectName>,
    /// `IF EXISTS`
    pub if_exists: bool,
}

/// BEFORE or AFTER in ADD VALUE.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LabelPlace {
    /// Whether the new label precedes the existing one.
    pub is_before: bool,
    /// The existing label.
    pub label: String,
}

/// A change of an object.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ObjectChange {
    /// `RENAME TO name`
    Rename(Name),
    /// `OWNER TO role`
    Owner(Name),
    /// `SET SCHEMA name`
    Schema(Name),
    /// `ADD VALUE [IF NOT EXISTS] label [BEFORE | AFTER neighbour]` of an enumerated type
    AddLabel {
        /// The new label.
        label: String,
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// Whether the label comes before the neighbour, and the neighbour. Without it, the label is the last one.
        neighbour: Option<LabelPlace>,
    },
    /// `RENAME VALUE from TO to` of an enumerated type
    RenameLabel {
        /// The old label.
        from: String,
        /// The new label.
        to: String,
    },
}

/// How a partitioned table divides its rows.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum PartitionStrategy {
    /// By ranges of the key.
    Range,
    /// By lists of its values.
    List,
    /// By the remainder of its hash.
    Hash,
}

impl PartitionStrategy {
    /// Returns the access method of the operator classes of its keys.
    pub fn method(self) -> &'static str {
        if self == Self::Hash { "hash" } else { "btree" }
    }

    /// Returns its keyword in lower case.
    pub fn word(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::List => "list",
            Self::Hash => "hash",
        }
    }
}

/// One column at an end of a range.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, serde::Serialize, serde::Deserialize)]
pub enum RangeEnd<T> {
    /// `MINVALUE`
    Min,
    /// A value.
    Value(T),
    /// `MAXVALUE`
    Max,
}

/// `FOR VALUES …` or `DEFAULT`
#[derive(Clone, Debug, PartialEq)]
pub struct WrittenBound {
    /// The keys.
    pub keys: PartitionBound<Box<super::Expr>>,
    /// The position of the word IN, FROM, WITH or DEFAULT.
    pub position: u32,
    /// The position of each value of a list or a range.
    pub places: Vec<u32>,
}

/// The keys that belong to a partition.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, serde::Serialize, serde::Deserialize)]
pub enum PartitionBound<T> {
    /// From the first key, up to the second one without it.
    Range(Vec<RangeEnd<T>>, Vec<RangeEnd<T>>),
    /// These values.
    List(Vec<T>),
    /// The modulus, and the remainder of the hash.
    Hash(u32, u32),
    /// All that no other partition has.
    Default,
}
