//! Syntax trees of statements for routines, triggers, domains, composite types and materialized views.

use super::{
    ColumnDefinition, CreateView, Name, ObjectChange, ObjectName, Setting, SourceExpr, TypeName,
};
use shardforge_base::codec::is_default;
use std::collections::BTreeMap;

/// One of these statements.
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectStatement {
    /// A statement for publications.
    Publication(super::PublicationStatement),
    /// A statement for subscriptions.
    Subscription(super::SubscriptionStatement),
    /// A statement for extended statistics.
    Statistics(super::StatisticsStatement),
    /// `CLUSTER [table [USING index]]`
    Cluster(Option<ObjectName>, Option<Name>),
    /// `CREATE TYPE name AS RANGE`
    CreateRange(ObjectName, super::RangeAttributes),
    /// `CREATE FUNCTION` and `CREATE PROCEDURE`
    CreateRoutine(CreateRoutine),
    /// `CREATE AGGREGATE`, `CREATE OPERATOR` and `CREATE CAST`
    DefineRoutine(Box<DefineRoutine>),
    /// A statement for a collation or an object of text search.
    Linguistic(super::LinguisticStatement),
    /// `ALTER FUNCTION` and `ALTER PROCEDURE`
    AlterRoutine(RoutineName, ObjectChange),
    /// The same with clauses of CREATE FUNCTION.
    ChangeRoutine(RoutineName, Vec<RoutineClause>),
    /// `ALTER OPERATOR … SET`, with the name and the function of each attribute.
    ChangeOperator(RoutineName, Vec<(Name, Option<ObjectName>)>),
    /// `DROP FUNCTION` and `DROP PROCEDURE`
    DropRoutines(Vec<RoutineName>, DropOptions),
    /// `CREATE TRIGGER`
    CreateTrigger(CreateTrigger),
    /// `ALTER TRIGGER name ON table RENAME TO name`
    RenameTrigger(Name, ObjectName, Name),
    /// `DROP TRIGGER name ON table`
    DropTrigger(Name, ObjectName, DropOptions),
    /// `DROP RULE`, `DROP SERVER` and similar statements
    DropAbsent(super::DropAbsent),
    /// `CREATE DOMAIN`, with its type and constraints as those of a column.
    CreateDomain(ObjectName, ColumnDefinition),
    /// `CREATE TYPE name AS (fields)`
    CreateComposite(ObjectName, Vec<(Name, super::FieldType)>),
    /// `ALTER DOMAIN` for its default or constraints.
    AlterDomain(ObjectName, super::DomainChange),
    /// `ALTER TYPE` for fields, each with whether it has CASCADE.
    AlterComposite(ObjectName, Vec<(Name, super::AttributeChange, bool)>),
    /// `CREATE MATERIALIZED VIEW`
    CreateMaterialized {
        /// Name, columns and query.
        view: CreateView,
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// Not `WITH NO DATA`.
        with_data: bool,
    },
    /// `REFRESH MATERIALIZED VIEW`
    Refresh {
        /// The view.
        name: ObjectName,
        /// Not `WITH NO DATA`.
        with_data: bool,
        /// `CONCURRENTLY`
        concurrently: bool,
    },
    /// `REINDEX`
    Reindex {
        /// An index, a table, a schema or a database.
        kind: super::ObjectKind,
        /// `VERBOSE`
        verbose: bool,
        /// `SYSTEM`: only the catalog of the database.
        is_system: bool,
        /// Its name.
        name: ObjectName,
        /// `CONCURRENTLY`
        concurrently: bool,
    },
    /// `ALTER DATABASE … SET` and `ALTER ROLE … SET`
    SetDefault {
        /// The database, or all of them.
        database: Option<Name>,
        /// The role, or all of them.
        role: Option<Name>,
        /// The SET or RESET.
        setting: RoutineClause,
        /// Whether it is ALTER DATABASE.
        of_database: bool,
    },
    /// `ALTER SYSTEM SET` and `RESET`. `None` for `RESET ALL`.
    AlterSystem(Option<Setting>),
    /// A change of the extension with a name.
    Extension(Name, super::ExtensionChange),
    /// `DO`, with its code.
    Do(String),
    /// `ALTER … ALL IN TABLESPACE` for the only tablespace: the command tag, and the roles of OWNED BY.
    MoveAll(&'static str, Vec<Name>),
    /// ALTER INDEX … ATTACH PARTITION: the index of the table, and that of the partition.
    AttachIndex(ObjectName, ObjectName),
    /// Privileges, memberships, ownership and policies.
    Security(super::SecurityStatement),
}

impl ObjectStatement {
    /// Returns the command tag.
    pub fn tag(&self) -> &'static str {
        match self {
            Self::CreateRoutine(create) if create.options.is_procedure => "CREATE PROCEDURE",
            Self::CreateRoutine(_) => "CREATE FUNCTION",
            Self::DefineRoutine(definition) => match definition.kind {
                RoutineKind::Operator => "CREATE OPERATOR",
                RoutineKind::Cast => "CREATE CAST",
                _ => "CREATE AGGREGATE",
            },
            Self::AlterRoutine(name, _) | Self::ChangeRoutine(name, _) => name.kind.words()[1],
            Self::DropRoutines(names, _) => {
                names.first().map_or("DROP", |name| name.kind.words()[2])
            }
            Self::Linguistic(statement) => statement.tag(),
            Self::ChangeOperator(..) => "ALTER OPERATOR",
            Self::CreateTrigger(_) => "CREATE TRIGGER",
            Self::RenameTrigger(..) => "ALTER TRIGGER",
            Self::DropTrigger(..) => "DROP TRIGGER",
            Self::DropAbsent(statement) => statement.tag,
            Self::CreateDomain(..) => "CREATE DOMAIN",
            Self::CreateComposite(..) | Self::CreateRange(..) => "CREATE TYPE",
            Self::AlterDomain(..) => "ALTER DOMAIN",
            Self::AlterComposite(..) => "ALTER TYPE",
            Self::CreateMaterialized { .. } => "CREATE MATERIALIZED VIEW",
            Self::Reindex { concurrently: true, .. } => "REINDEX CONCURRENTLY",
            Self::Reindex { .. } => "REINDEX",
            Self::Publication(statement) => statement.tag(),
            Self::Subscription(statement) => statement.tag(),
            Self::Cluster(..) => "CLUSTER",
            Self::Statistics(statement) => match statement.action {
                super::StatisticsAction::Create(..) => "CREATE STATISTICS",
                super::StatisticsAction::Drop => "DROP STATISTICS",
                _ => "ALTER STATISTICS",
            },
            Self::Refresh { .. } => "REFRESH MATERIALIZED VIEW",
            Self::SetDefault { of_database: true, .. } => "ALTER DATABASE",
            Self::SetDefault { .. } => "ALTER ROLE",
            Self::AlterSystem(_) => "ALTER SYSTEM",
            Self::MoveAll(tag, _)
            | Self::Extension(_, super::ExtensionChange::Dependent(tag, ..)) => tag,
            Self::Extension(..) => "ALTER EXTENSION",
            Self::AttachIndex(..) => "ALTER INDEX",
            Self::Security(statement) => statement.tag(),
            Self::Do(_) => "DO",
        }
    }
}

impl super::Statement {
    /// Whether it is CALL or DO, whose code can contain COMMIT.
    #[inline]
    pub fn may_end_transaction(&self) -> bool {
        matches!(self, Self::Call(_))
            || matches!(self, Self::Object(statement) if matches!(**statement, ObjectStatement::Do(_)))
    }
}

/// The options of DROP.
#[derive(Clone, Debug, PartialEq)]
pub struct DropOptions {
    /// `IF EXISTS`
    pub if_exists: bool,
    /// `CASCADE`
    pub cascade: bool,
}

/// The type of a parameter or variable.
#[derive(Clone, Debug, PartialEq)]
pub enum TypeReference {
    /// A type, or `table%ROWTYPE`.
    Named(TypeName),
    /// `table.column%TYPE` or `variable%TYPE`
    Of(ObjectName),
}

/// The direction of a parameter.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum ParameterMode {
    /// `IN`
    In,
    /// `OUT`
    Out,
    /// `INOUT`
    InOut,
    /// `VARIADIC`
    Variadic,
    /// A column of `RETURNS TABLE`.
    Table,
}

impl ParameterMode {
    /// Whether the caller passes a value.
    pub fn is_input(self) -> bool {
        !matches!(self, Self::Out | Self::Table)
    }

    /// Whether the value is part of the result.
    pub fn is_output(self) -> bool {
        !matches!(self, Self::In | Self::Variadic)
    }
}

/// A parameter of a routine.
#[derive(Clone, Debug, PartialEq)]
pub struct ParameterDefinition {
    /// Its direction.
    pub mode: ParameterMode,
    /// Its name, or empty.
    pub name: String,
    /// Its type.
    pub ty: TypeReference,
    /// Its default.
    pub default: Option<SourceExpr>,
}

/// The properties of a routine that contain no types. The catalog stores them as they are.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutineOptions {
    /// A procedure, not a function.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_procedure: bool,
    /// The language is PL/pgSQL, not SQL.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_plpgsql: bool,
    /// `RETURNS SETOF` or `RETURNS TABLE`
    #[serde(default, skip_serializing_if = "is_default")]
    pub returns_set: bool,
    /// The code.
    pub body: String,
    /// `i`, `s` or `v`, as in `pg_proc`.
    pub volatility: char,
    /// `s`, `r` or `u`, as in `pg_proc`.
    pub parallel: char,
    /// The result is null if an argument is null.
    #[serde(default, skip_serializing_if = "is_default")]
    pub strict: bool,
    /// `SECURITY DEFINER`
    #[serde(default, skip_serializing_if = "is_default")]
    pub security_definer: bool,
    /// The value of `SET search_path`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub search_path: Option<String>,
    /// Its further clauses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clauses: RoutineClauses,
}

impl RoutineOptions {
    /// Whether it has a SET clause.
    pub fn has_settings(&self) -> bool {
        self.search_path.is_some() || !self.clauses.settings.is_empty()
    }
}

/// Further properties of a routine. The optimizer does not read them.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutineClauses {
    /// The names and values of the SET clauses, without `search_path`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub settings: Vec<(String, String)>,
    /// `COST`, unless it is 100.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cost: Option<String>,
    /// `ROWS`, unless it is 1000.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rows: Option<String>,
    /// `LEAKPROOF`
    #[serde(default, skip_serializing_if = "is_default")]
    pub leakproof: bool,
}

/// A clause of CREATE FUNCTION or ALTER FUNCTION.
#[derive(Clone, Debug, PartialEq)]
pub enum RoutineClause {
    /// `IMMUTABLE`, `STABLE` or `VOLATILE`, by the first letter.
    Volatility(char),
    /// `PARALLEL`, with the first letter of the next word.
    Parallel(char),
    /// `STRICT`, or `CALLED ON NULL INPUT`
    Strict(bool),
    /// `SECURITY DEFINER`, or `INVOKER`
    Definer(bool),
    /// `[NOT] LEAKPROOF`
    Leakproof(bool),
    /// `COST`
    Cost(f32),
    /// `ROWS`
    Rows(f32),
    /// `SET` and `RESET`. `None` for `RESET ALL`.
    Set(Option<Setting>),
    /// `SET name FROM CURRENT`
    SetCurrent(String),
}

/// The word by which a statement names a routine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RoutineKind {
    /// `FUNCTION`
    Function,
    /// `PROCEDURE`
    Procedure,
    /// `ROUTINE`: any kind that has a row in `pg_proc`.
    Routine,
    /// `AGGREGATE`
    Aggregate,
    /// `OPERATOR`
    Operator,
    /// `CAST`. Its parameters are the source and the target.
    Cast,
    /// `COLLATION`
    Collation,
    /// `TEXT SEARCH CONFIGURATION`
    Configuration,
    /// `TEXT SEARCH DICTIONARY`
    Dictionary,
}

impl RoutineKind {
    /// Whether objects of this kind describe a natural language. Their names alone identify them.
    pub fn is_linguistic(self) -> bool {
        matches!(self, Self::Collation | Self::Configuration | Self::Dictionary)
    }

    /// Returns the word, and the tags of ALTER and DROP.
    pub fn words(self) -> [&'static str; 3] {
        match self {
            Self::Function => ["function", "ALTER FUNCTION", "DROP FUNCTION"],
            Self::Procedure => ["procedure", "ALTER PROCEDURE", "DROP PROCEDURE"],
            Self::Routine => ["routine", "ALTER ROUTINE", "DROP ROUTINE"],
            Self::Aggregate => ["aggregate", "ALTER AGGREGATE", "DROP AGGREGATE"],
            Self::Operator => ["operator", "ALTER OPERATOR", "DROP OPERATOR"],
            Self::Cast => ["cast", "ALTER CAST", "DROP CAST"],
            Self::Collation => ["collation", "ALTER COLLATION", "DROP COLLATION"],
            Self::Configuration => [
                "text search configuration",
                "ALTER TEXT SEARCH CONFIGURATION",
                "DROP TEXT SEARCH CONFIGURATION",
            ],
            Self::Dictionary => [
                "text search dictionary",
                "ALTER TEXT SEARCH DICTIONARY",
                "DROP TEXT SEARCH DICTIONARY",
            ],
        }
    }
}

/// `CREATE FUNCTION` and `CREATE PROCEDURE`
#[derive(Clone, Debug, PartialEq)]
pub struct CreateRoutine {
    /// The routine.
    pub name: ObjectName,
    /// `OR REPLACE`
    pub or_replace: bool,
    /// The parameters, and the columns of `RETURNS TABLE`.
    pub parameters: Vec<ParameterDefinition>,
    /// The type after `RETURNS`.
    pub returns: Option<TypeReference>,
    /// The kind, the language and the body.
    pub options: RoutineOptions,
    /// All other clauses.
    pub clauses: Vec<RoutineClause>,
    /// The body is `RETURN …` or `BEGIN ATOMIC … END`, and no string.
    pub is_standard: bool,
    /// The number of characters before the body. `None` if its string has escapes.
    pub body_offset: Option<u32>,
}

/// An aggregate, an operator or a cast.
#[derive(Clone, Debug, PartialEq)]
pub struct DefineRoutine {
    /// Which of them it is.
    pub kind: RoutineKind,
    /// Its name and its parameters.
    pub routine: CreateRoutine,
    /// The attributes that are types.
    pub types: BTreeMap<String, TypeReference>,
    /// The attributes that are functions or operators.
    pub names: BTreeMap<String, ObjectName>,
    /// All other attributes. One without a value is `true`.
    pub texts: BTreeMap<String, String>,
    /// For an ordered-set aggregate, the number of its parameters before ORDER BY.
    pub direct: Option<usize>,
    /// For a cast, the parameters of its function if they are given.
    pub arguments: Vec<ParameterDefinition>,
}

/// The name of an existing routine.
#[derive(Clone, Debug, PartialEq)]
pub struct RoutineName {
    /// The word before the name.
    pub kind: RoutineKind,
    /// The name.
    pub name: ObjectName,
    /// The parameters, if they are given.
    pub parameters: Option<Vec<ParameterDefinition>>,
}

/// When a trigger fires, as the bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct TriggerKind(pub u8);

impl TriggerKind {
    pub const ROW: u8 = 1;
    pub const BEFORE: u8 = 2;
    pub const INSERT: u8 = 4;
    pub const DELETE: u8 = 8;
    pub const UPDATE: u8 = 16;
    pub const TRUNCATE: u8 = 32;
    pub const INSTEAD: u8 = 64;
    pub(crate) const EVENTS: [(u8, &str); 4] = [
        (Self::INSERT, "INSERT"),
        (Self::DELETE, "DELETE"),
        (Self::UPDATE, "UPDATE"),
        (Self::TRUNCATE, "TRUNCATE"),
    ];

    pub fn has(self, bit: u8) -> bool {
        self.0 & bit != 0
    }

    pub fn events(self) -> impl Iterator<Item = &'static str> {
        Self::EVENTS.into_iter().filter(move |(bit, _)| self.has(*bit)).map(|(_, word)| word)
    }

    pub fn timing(self) -> &'static str {
        if self.has(Self::BEFORE) {
            "BEFORE"
        } else if self.has(Self::INSTEAD) {
            "INSTEAD OF"
        } else {
            "AFTER"
        }
    }

    pub fn level(self) -> &'static str {
        if self.has(Self::ROW) { "ROW" } else { "STATEMENT" }
    }
}

/// `CREATE TRIGGER`
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTrigger {
    /// The trigger.
    pub name: Name,
    /// `OR REPLACE`
    pub or_replace: bool,
    /// Timing, level and events.
    pub kind: TriggerKind,
    /// The columns of `UPDATE OF`.
    pub columns: Vec<Name>,
    /// The table.
    pub table: ObjectName,
    /// `WHEN`
    pub condition: Option<SourceExpr>,
    /// The function.
    pub function: ObjectName,
    /// The values of `TG_ARGV`.
    pub arguments: Vec<String>,
    /// REFERENCING, and the timing of a constraint trigger.
    pub clauses: TriggerClauses,
    /// `FROM table` of a constraint trigger
    pub referenced: Option<ObjectName>,
}

/// Further clauses of a trigger.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TriggerClauses {
    /// The names of OLD TABLE and NEW TABLE.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tables: [Option<String>; 2],
    /// It is a constraint trigger.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_constraint: bool,
    /// Whether it is INITIALLY DEFERRED. `None` if it is not deferrable.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deferred: Option<bool>,
    /// `R` after ENABLE REPLICA, and `A` after ENABLE ALWAYS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mode: Option<char>,
    /// The OID of the table in `FROM`. The parser does not set it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub referenced: Option<u32>,
}

/// The triggers that ENABLE or DISABLE names.
#[derive(Clone, Debug, PartialEq)]
pub enum TriggerChoice {
    /// One trigger.
    Named(Name),
    /// `USER`
    User,
    /// `ALL`, which includes the foreign keys.
    All,
}
