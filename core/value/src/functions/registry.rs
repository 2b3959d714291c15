//! Registry of functions and operators: lookup by OID and by name, and function calls.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::arguments::Arguments;
use super::hook::BindHook;
use super::window::WindowFunction;
use crate::aggregate::AggregateKind;
use crate::codec::sink::too_long;
use crate::datum::{Datum, Row, Text};
use crate::expr::{CompareOp, EvalContext};
use shardforge_base::border::PanicSite;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::map::FixedMap;
use shardforge_base::{limit, work};

/// The OID of a function in the registry.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct FunctionId(pub u32);

impl FunctionId {
    /// The functions that call an immutable, a stable and a volatile user-defined routine. Their arguments are the
    /// routine's OID and its arguments.
    pub const ROUTINES: [Self; 3] = [Self(9200), Self(9201), Self(9202)];
    /// Rounds a time, timestamp or interval to a number of fractional digits.
    pub const ROUND_TIME: Self = Self(9203);
    /// A cast WITHOUT FUNCTION. The arguments are the value and the OIDs of both types.
    pub const RELABEL: Self = Self(9274);
    /// Checks the constraints of a domain. The arguments are its OID and the value, which is returned.
    /// With the OID of `record` it applies the rules of the fields within the value.
    pub const CHECK_DOMAIN: Self = Self(9204);
    /// Returns the last value of a sequence and whether it was used, as a record.
    pub const SEQUENCE_STATE: Self = Self(9205);
    /// Returns the OID of the partition for a row that is written. The arguments are the OID of the table and its columns.
    pub const PARTITION_OF: Self = Self(9226);
    /// Returns `ctid`. The arguments are the OID of a table, the column that identifies its row, and whether the statement has updated it.
    pub const ROW_ADDRESS: Self = Self(9289);
    /// Returns `xmin` for bytes that begin with the stamp of a row, as its id does.
    pub const ROW_STAMP: Self = Self(9524);
    /// Returns the OID of the table from which a row was read. The argument is the column that identifies the row.
    pub const ROW_TABLE: Self = Self(9539);
    /// Returns `ctid` of the current row of a cursor. The arguments are its name and the OID of a table.
    pub const CURRENT_OF: Self = Self(9521);
    /// The conditions of TABLESAMPLE without and with REPEATABLE.
    pub const SAMPLES: [Self; 2] = [Self(9522), Self(9523)];
    /// `current_setting(text)`.
    pub const CURRENT_SETTING: Self = Self(2077);
    /// `crypt` of `pgcrypto`. The evaluation waits while a worker computes it.
    pub const CRYPT: Self = Self(15000);
    /// `json_populate_record`.
    pub const FROM_JSON: Self = Self(3960);
    /// `json_populate_recordset`.
    pub const ROWS_FROM_JSON: Self = Self(3961);
    /// The sort key of a value by a rule of [`crate::collation`].
    pub const SORT_KEY: Self = Self(9213);
    /// A row of that key and the value.
    pub const WITH_KEY: Self = Self(9340);
    /// The first of two values.
    pub const FIRST: Self = Self(9341);
    /// `lower`, `upper` or `initcap` in a locale.
    pub const CHANGE_CASE: Self = Self(9342);
    /// One of these three for the letters of ASCII.
    pub const ASCII_CASE: Self = Self(9349);
    /// Prepares a text for the upper case of Greek.
    pub const WITHOUT_GREEK_ACCENTS: Self = Self(9344);
    /// Runs the text of a query, and returns an array of its rows.
    pub const QUERY_ROWS: Self = Self(9343);
    /// Replaces elements of an array or of a `jsonb` value.
    pub const ASSIGN: Self = Self(9214);
    /// `ARRAY[…]` for the values of a domain over an array. An empty array of the type precedes them.
    pub const NEST: Self = Self(9570);
    /// A system column in an expression that is only printed.
    pub const SYSTEM_COLUMN: Self = Self(9572);

    /// Whether it encrypts or decrypts with a plain cipher. The evaluation waits while a worker converts long data.
    pub fn is_cipher(self) -> bool {
        matches!(self.0, 15003..=15006)
    }

    /// Whether it encrypts or decrypts an OpenPGP message. The evaluation waits while a worker does that.
    pub fn is_pgp(self) -> bool {
        matches!(self.0, 15010..=15027)
    }

    /// Whether the executor computes the result while the evaluation waits.
    pub fn is_routine(self) -> bool {
        Self::ROUTINES.contains(&self) || self == Self::CHECK_DOMAIN
    }
}

/// Whether the result of a function depends only on its arguments.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Volatility {
    /// The result depends only on the arguments.
    Immutable,
    /// The result may change between statements, but not within one.
    Stable,
    /// The result may change with every call.
    Volatile,
}

/// The implementation of a function in Rust.
pub type NativeFn = fn(&FunctionDef, &[Datum], &EvalContext<'_>) -> Result<Datum, SqlError>;

/// The rows of a set-returning function. They are computed one by one.
pub type SetRows = Box<dyn Iterator<Item = Result<Row, SqlError>>>;

/// The implementation of a set-returning function in Rust.
pub type SetFn = fn(&FunctionDef, &[Datum], &EvalContext<'_>) -> Result<SetRows, SqlError>;

/// How a function is implemented.
#[derive(Clone, Copy, Debug)]
pub enum Implementation {
    /// By a Rust function of this module.
    Native(NativeFn),
    /// By a Rust function that returns rows; see [`call_set`].
    Set(SetFn),
    /// A comparison of two values by [`Datum::compare`].
    Compare(CompareOp),
    /// By an accumulator.
    Aggregate(AggregateKind),
    /// By the executor's operator for windows.
    Window(&'static WindowFunction),
    /// By the layers above, through [`crate::expr::Catalog`].
    Session,
    /// As `Session`, for a function that returns rows. Its result is one array with the values of all rows, or null.
    SessionSet,
}

/// The properties of a function in `pg_proc`.
#[derive(Clone, Copy, Debug)]
pub struct FunctionDef {
    /// Its OID.
    pub oid: u32,
    /// Its name.
    pub name: &'static str,
    /// OIDs of its parameters' types.
    pub args: &'static [u32],
    /// Whether the last parameter accepts any number of arguments.
    pub variadic: bool,
    /// The OID of the type of its result.
    pub returns: u32,
    /// Whether the result is null if an argument is null.
    pub strict: bool,
    /// Whether its cost depends on the length of the arguments. Each call is then charged by that length.
    pub sized: bool,
    /// How its result may change; see [`Volatility`].
    pub volatility: Volatility,
    /// How it is implemented; see [`Implementation`].
    pub implementation: Implementation,
    /// Names and type OIDs of the columns of its rows, if the function names them.
    pub columns: &'static [(&'static str, u32)],
    /// The names of the operators that call it. With one parameter they are prefix operators.
    pub operators: &'static [&'static str],
    /// Whether only the binder generates calls of it. Its name then does not refer to it.
    pub internal: bool,
    /// What the binder changes in a call.
    pub hook: Option<BindHook>,
    /// The names of all parameters, or none.
    pub names: &'static [&'static str],
    /// The default values of the last parameters, in text form.
    pub defaults: &'static [&'static str],
}

impl FunctionDef {
    /// Returns the kind of an aggregate function, or `None` for another function.
    pub fn aggregate(&self) -> Option<AggregateKind> {
        if let Implementation::Aggregate(kind) = self.implementation { Some(kind) } else { None }
    }

    /// Whether it is an aggregate or a window function.
    pub fn combines_rows(&self) -> bool {
        matches!(self.implementation, Implementation::Aggregate(_) | Implementation::Window(_))
    }

    /// Whether the function returns any number of rows.
    pub fn returns_set(&self) -> bool {
        matches!(self.implementation, Implementation::Set(_) | Implementation::SessionSet)
    }
}

/// The properties of an operator in `pg_operator`.
#[derive(Clone, Copy, Debug)]
pub struct OperatorDef {
    /// Its name, such as `+`.
    pub name: &'static str,
    /// The function that computes it. It has the types of the operands and of the result.
    pub function: &'static FunctionDef,
}

/// The lists of all files.
static SUBJECTS: &[&[&[FunctionDef]]] = &[
    super::administration::FUNCTIONS,
    super::administration::DECLARATIONS,
    super::aggregate::DECLARATIONS,
    super::arithmetic::FUNCTIONS,
    super::array::FUNCTIONS,
    super::binary_string::FUNCTIONS,
    super::encoding::FUNCTIONS,
    super::bit_string::FUNCTIONS,
    super::cipher::DECLARATIONS,
    super::citext::FUNCTIONS,
    super::collation::FUNCTIONS,
    super::comparison::FUNCTIONS,
    super::comparison::DECLARATIONS,
    super::datetime::FUNCTIONS,
    super::datetime_construction::FUNCTIONS,
    super::datetime_format::FUNCTIONS,
    super::datetime_operators::FUNCTIONS,
    super::datetime_parse::FUNCTIONS,
    super::digest::FUNCTIONS,
    super::distance::FUNCTIONS,
    super::embedding::FUNCTIONS,
    super::enumeration::FUNCTIONS,
    super::extension_types::FUNCTIONS,
    super::geometry::FUNCTIONS,
    super::geometry_predicates::FUNCTIONS,
    super::hash::FUNCTIONS,
    super::hstore::FUNCTIONS,
    super::json::FUNCTIONS,
    super::json_creation::FUNCTIONS,
    super::json_path::FUNCTIONS,
    super::json_rows::FUNCTIONS,
    super::json_standard::FUNCTIONS,
    super::large_object::DECLARATIONS,
    super::log_position::FUNCTIONS,
    super::ltree::FUNCTIONS,
    super::math::FUNCTIONS,
    super::money::FUNCTIONS,
    super::multirange::FUNCTIONS,
    super::network::FUNCTIONS,
    super::number_format::FUNCTIONS,
    super::password::FUNCTIONS,
    super::password::DECLARATIONS,
    super::pattern_matching::FUNCTIONS,
    super::pgp::FUNCTIONS,
    super::pgp::DECLARATIONS,
    super::privileges::FUNCTIONS,
    super::privileges::DECLARATIONS,
    super::range::FUNCTIONS,
    super::routine::DECLARATIONS,
    super::sample::FUNCTIONS,
    super::sequence::DECLARATIONS,
    super::series::FUNCTIONS,
    super::string::FUNCTIONS,
    super::string_format::FUNCTIONS,
    super::subscript::FUNCTIONS,
    super::support::FUNCTIONS,
    super::system_information::FUNCTIONS,
    super::system_information::DECLARATIONS,
    super::text_search::FUNCTIONS,
    super::text_search_debug::FUNCTIONS,
    super::text_search_headline::FUNCTIONS,
    super::text_search_rank::FUNCTIONS,
    super::text_search_rewrite::FUNCTIONS,
    super::transaction::FUNCTIONS,
    super::transaction::DECLARATIONS,
    super::trigram::FUNCTIONS,
    super::type_limits::FUNCTIONS,
    super::unaccent::FUNCTIONS,
    super::uuid::FUNCTIONS,
    super::unicode::FUNCTIONS,
    super::window::DECLARATIONS,
    super::xml::FUNCTIONS,
];

struct Registry {
    by_oid: Vec<&'static FunctionDef>,
    index: FixedMap<u32, &'static FunctionDef>,
    by_name: Vec<&'static FunctionDef>,
    operators: Vec<OperatorDef>,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let all = || SUBJECTS.iter().copied().flatten().copied().flatten();
    let mut by_oid: Vec<_> = all().collect();
    by_oid.sort_by_key(|def| def.oid);
    let mut by_name: Vec<_> = all().filter(|def| !def.internal).collect();
    by_name.sort_by_key(|def| (def.name, def.oid));
    let mut operators: Vec<_> = all()
        .flat_map(|function| {
            function.operators.iter().map(move |name| OperatorDef { name, function })
        })
        .collect();
    operators.sort_by_key(|def| def.name);
    let mut index = FixedMap::default();
    for def in all() {
        index.insert(def.oid, def);
    }
    Registry { by_oid, index, by_name, operators }
});

/// Returns the function with this OID.
pub fn by_id(id: FunctionId) -> Option<&'static FunctionDef> {
    REGISTRY.index.get(&id.0).copied()
}

/// Returns the items whose `key` equals `name`. The slice must be sorted by that key.
fn run_of<T>(sorted: &'static [T], name: &str, key: impl Fn(&T) -> &str) -> &'static [T] {
    let start = sorted.partition_point(|item| key(item) < name);
    let len = sorted[start..].iter().take_while(|item| key(item) == name).count();
    &sorted[start..start + len]
}

/// Returns all functions with this name.
pub fn candidates(name: &str) -> &'static [&'static FunctionDef] {
    run_of(&REGISTRY.by_name, name, |def| def.name)
}

/// Returns all operators with this name.
pub fn operators(name: &str) -> &'static [OperatorDef] {
    run_of(&REGISTRY.operators, name, |def| def.name)
}

/// Returns the name of the operator that a function computes, or `None`. `operands` is the number of its operands.
pub fn operator_of(function: FunctionId, operands: usize) -> Option<&'static str> {
    by_id(function).filter(|def| def.args.len() == operands)?.operators.first().copied()
}

/// Returns all functions, ordered by OID, for `pg_proc`.
pub fn all() -> &'static [&'static FunctionDef] {
    &REGISTRY.by_oid
}

/// Calls a function. For a strict function, the caller has to handle null arguments.
///
/// # Errors
///
/// Those of the function.
pub fn call(
    def: &FunctionDef,
    args: &[Datum],
    context: &EvalContext<'_>,
) -> Result<Datum, SqlError> {
    PanicSite::Function.pass();
    match def.implementation {
        Implementation::Native(native) if def.sized => {
            work::charge_bytes(args.iter().map(value_bytes).sum());
            let result = native(def, args, context)?;
            let bytes = value_bytes(&result);
            work::charge_bytes(bytes);
            // Otherwise a chain of calls could double a string again and again.
            if limit::TEXT_BYTES_MAX < bytes
                && matches!(result, Datum::Text(_) | Datum::Json(_) | Datum::Bytea(_))
            {
                return Err(too_long());
            }
            Ok(result)
        }
        Implementation::Native(native) => native(def, args, context),
        Implementation::Set(_) | Implementation::SessionSet => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "set-valued function called in context that cannot accept a set",
        )),
        Implementation::Aggregate(_) | Implementation::Window(_) => {
            Err(SqlError::unsupported(format!("function {} for a single row", def.name)))
        }
        Implementation::Compare(op) => match args {
            [left, right] if !left.is_null() && !right.is_null() => {
                Ok(Datum::Bool(op.holds(left.compare(right))))
            }
            _ => Ok(Datum::Null), // not two arguments
        },
        Implementation::Session => {
            context.catalog()?.call(Arguments { function: def, values: args, context })
        }
    }
}

/// Calls a set-returning function. Another function gives one row with its value. The result of a strict function has
/// no rows if an argument is null.
///
/// # Errors
///
/// Those of the function. An error of a single row is returned by the iterator.
pub fn call_set(
    def: &FunctionDef,
    args: &[Datum],
    context: &EvalContext<'_>,
) -> Result<SetRows, SqlError> {
    match def.implementation {
        Implementation::Set(_) | Implementation::SessionSet
            if def.strict && args.iter().any(Datum::is_null) =>
        {
            Ok(Box::new(std::iter::empty()))
        }
        Implementation::SessionSet => {
            let all =
                context.catalog()?.call(Arguments { function: def, values: args, context })?;
            Ok(def.rows_of(&all))
        }
        Implementation::Set(rows) => {
            work::charge_bytes(args.iter().map(value_bytes).sum());
            rows(def, args, context)
        }
        _ => Ok(Box::new(std::iter::once(Ok(vec![call(def, args, context)?])))),
    }
}

impl FunctionDef {
    /// Divides the array that a set-returning function of the session has returned into rows.
    pub fn rows_of(&self, all: &Datum) -> SetRows {
        let values = if all.is_null() { &[] } else { all.listed() };
        let rows = values.chunks(self.columns.len().max(1)).map(|row| Ok(row.to_vec()));
        Box::new(Vec::from_iter(rows).into_iter())
    }
}

/// Returns the length of a value in bytes, or 0 for types of fixed size. The contents of array elements do
/// not count.
fn value_bytes(datum: &Datum) -> usize {
    match datum {
        Datum::Text(text) | Datum::Char(text, _) | Datum::Json(text) => text.len(),
        Datum::Bytea(bytes) => bytes.len(),
        Datum::Compound(_) | Datum::Record(_) => datum.size_bytes(),
        Datum::Numeric(number) => number.digits().len() * 2,
        Datum::Array(array) => size_of_val(array.items.as_slice()),
        _ => 0, // fixed size
    }
}

/// The result of a scalar function.
pub(super) type Outcome = Result<Datum, SqlError>;

/// The result of a set-returning function.
pub(super) type SetOutcome = Result<SetRows, SqlError>;

/// Returns a length or a position as an `integer`.
pub(super) fn int(value: usize) -> Datum {
    Datum::Int4(i32::try_from(value).unwrap_or(i32::MAX))
}

pub(super) fn text(value: impl Into<Text>) -> Outcome {
    Ok(Datum::Text(value.into()))
}

/// Returns the error 22003 with a message.
pub(super) fn beyond(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

/// Returns the error 22023 with a message.
pub(super) fn invalid(message: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// Calls the scalar function with an OID, for a function that is defined in its terms.
pub(crate) fn call_id(oid: u32, args: &[Datum], context: &EvalContext<'_>) -> Outcome {
    call(by_id(FunctionId(oid)).expect("the function is declared"), args, context)
}
