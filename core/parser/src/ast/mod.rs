//! Syntax tree of a statement.
//!
//! The tree represents the text and no more. Names are folded and truncated as in PostgreSQL, but not
//! resolved, and literals are text. Nodes that an error may refer to have a position in the query string:
//! one-based, in characters. 0 means that there is none.

mod alter_type;
mod conflict;
mod ddl;
mod equality;
mod expr;
mod form;
mod linguistic;
mod lock;
mod merge;
mod name;
mod naming;
mod objects;
mod parts;
mod properties;
mod publication;
mod query;
mod reference;
mod routine;
mod security;
mod sql_cursor;
mod statement;
mod subscription;
mod tuning;
mod window;

pub use alter_type::{AttributeChange, DomainChange, FieldType};
pub use conflict::{ConflictTarget, ConflictUpdate, OnConflict};
pub use ddl::{
    AlterSequence, AlterTable, AlterTableAction, CheckClause, ColumnChange, ColumnConstraint,
    ColumnConstraintKind, ColumnDefinition, CreateDatabase, CreateIndex, CreateRole,
    CreateSequence, CreateTable, Drop, IndexElement, KeyOptions, ObjectKind, PartitionOf, Rename,
    RenamedPart, SequenceOptions, SourceExpr, StorageOption, TableConstraint, TableConstraintKind,
};
pub use expr::{CaseBranch, Expr, ExprKind, FunctionCall, GroupingKind, LikeKind, Literal};
pub use form::{DocumentColumn, DocumentTable, FormCall, FormClauses, FormKind, JsonBehavior};
pub use linguistic::{LinguisticAction, LinguisticOption, LinguisticStatement, MappingChange};

pub use lock::{LockTables, LockedRelation, TableLockMode};
pub use merge::{MergeClause, MergeStatement, MergeVerb};
pub use name::{INTERVAL_FIELDS, Name, ObjectName, TypeName};
pub use naming::column_name;
pub use objects::{
    AlterObject, Comment, CommentTarget, CreateEnum, CreateExtension, CreateSchema, CreateTableAs,
    CreateView, DropAbsent, ExtensionChange, LabelPlace, LikePart, ObjectChange, OnCommit,
    PartitionBound, PartitionStrategy, RangeAttributes, RangeEnd, TableLike, WrittenBound,
};
pub use properties::{Repeats, Runner};
pub use publication::{PublicationAction, PublicationStatement, PublicationTable};
pub use query::{
    Cte, CycleClause, Distinct, FunctionTable, Join, JoinConstraint, JoinKind, LockStrength,
    LockWait, LockingClause, OrderItem, Query, SearchClause, Select, SelectItem, SetBody,
    SetOperation, SetOperator, TableAlias, TableRef,
};
pub use reference::{ReferenceAction, References};
pub use routine::{
    CreateRoutine, CreateTrigger, DefineRoutine, DropOptions, ObjectStatement, ParameterDefinition,
    ParameterMode, RoutineClause, RoutineClauses, RoutineKind, RoutineName, RoutineOptions,
    TriggerChoice, TriggerClauses, TriggerKind, TypeReference,
};
pub use security::{
    GrantTarget, MemberChange, NewPolicy, PolicyChange, PolicyDefinition, PrivilegeChange,
    SecurityStatement,
};
pub use sql_cursor::{DeclareCursor, Fetch, FetchDirection, Scroll};
pub use statement::{
    Assignment, ColumnPart, Copy, CopyForce, CopyFormat, CopyOptions, CopySource, Delete,
    DiscardTarget, EarlierState, Explain, ExplainFormat, Insert, InsertSource, IsolationLevel,
    Overriding, Prepare, ReturnedVersion, Returning, Setting, SettingScope, Statement,
    TransactionModes, Update, Vacuum,
};
pub use subscription::{SubscriptionAction, SubscriptionStatement};
pub use tuning::{ColumnSetting, StatisticsAction, StatisticsStatement, TableSetting};
pub use window::{FrameBound, FrameExclusion, FrameUnit, Window, WindowFrame};
