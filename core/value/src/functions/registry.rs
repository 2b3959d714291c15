//! Registry of functions and operators: lookup by OID and by name, and function calls.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::{
    crypto, operator_table, table, table_catalog, table_compare, table_internal, table_lock,
    table_monitor, table_more, table_set, table_types,
};
use crate::datum::{Array, Datum, Row, Text};
use crate::expr::{CompareOp, EvalContext};
use crate::types::compound::Compound;
use crate::types::interval::Interval;
use crate::types::numeric::Numeric;
use shardforge_base::border::PanicSite;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// The OID of a function in the registry.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct FunctionId(pub u32);

impl FunctionId {
    /// The functions that call an immutable, a stable and a volatile user-defined routine. Their arguments are the
    /// routine's OID and its arguments.
    pub const ROUTINES: [Self; 3] = [Self(9200), Self(9201), Self(9202)];
    /// Rounds a time, timestamp or interval to a number of fractional digits.
    pub const ROUND_TIME: Self = Self(9203);
    /// Checks the constraints of a domain. The arguments are its OID and the value, which is returned.
    pub const CHECK_DOMAIN: Self = Self(9204);
    /// Returns the last value of a sequence and whether it was used, as a record.
    pub const SEQUENCE_STATE: Self = Self(9205);
    /// `json_populate_record`.
    pub const FROM_JSON: Self = Self(3960);
    /// `json_populate_recordset`.
    pub const ROWS_FROM_JSON: Self = Self(3961);
    /// The sort key of a string in the collation that the second argument names.
    pub const SORT_KEY: Self = Self(9213);
    /// Replaces elements of an array or of a `jsonb` value.
    pub const ASSIGN: Self = Self(9214);
    /// Returns a `char(n)` value as text with its trailing blanks. The second argument is the length.
    pub const PADDED: Self = Self(9215);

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
pub type NativeFn = fn(Args<'_>, &EvalContext<'_>) -> Result<Datum, SqlError>;

/// The rows of a set-returning function. They are computed one by one.
pub type SetRows = Box<dyn Iterator<Item = Result<Row, SqlError>>>;

/// The implementation of a set-returning function in Rust.
pub type SetFn = fn(Args<'_>, &EvalContext<'_>) -> Result<SetRows, SqlError>;

/// How a function is implemented.
#[derive(Clone, Copy, Debug)]
pub enum Implementation {
    /// By a Rust function of this module.
    Native(NativeFn),
    /// By a Rust function that returns rows; see [`call_set`].
    Set(SetFn),
    /// A comparison of two values by [`Datum::compare`].
    Compare(CompareOp),
    /// By the layers above, through [`crate::expr::Catalog`].
    Catalog,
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
}

impl FunctionDef {
    /// Whether the function returns any number of rows.
    pub fn returns_set(&self) -> bool {
        matches!(self.implementation, Implementation::Set(_))
    }
}

/// The properties of an operator in `pg_operator`.
#[derive(Clone, Copy, Debug)]
pub struct OperatorDef {
    /// Its name, such as `+`.
    pub name: &'static str,
    /// The OID of the type of its left operand, or 0 for a prefix operator.
    pub left: u32,
    /// The OID of the type of its right operand.
    pub right: u32,
    /// The OID of the type of its result.
    pub returns: u32,
    /// The function that computes it.
    pub function: FunctionId,
}

struct Registry {
    by_oid: Vec<&'static FunctionDef>,
    by_name: Vec<&'static FunctionDef>,
    operators: Vec<&'static OperatorDef>,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let all = || {
        let others = table_compare::FUNCTIONS.iter().chain(table_lock::FUNCTIONS);
        let others = others.chain(table_set::FUNCTIONS).chain(table_more::FUNCTIONS);
        let others = others.chain(crypto::FUNCTIONS).chain(table_catalog::FUNCTIONS);
        table::FUNCTIONS
            .iter()
            .chain(others)
            .chain(table_types::FUNCTIONS)
            .chain(table_monitor::FUNCTIONS)
            .chain(table_internal::FUNCTIONS)
    };
    let mut by_oid: Vec<_> = all().collect();
    by_oid.sort_by_key(|def| def.oid);
    let mut by_name: Vec<_> = all().filter(|def| !def.is_internal()).collect();
    by_name.sort_by_key(|def| (def.name, def.oid));
    let mut operators: Vec<_> = operator_table::OPERATORS
        .iter()
        .chain(table_types::OPERATORS)
        .chain(table_monitor::OPERATORS)
        .collect();
    operators.sort_by_key(|def| def.name);
    Registry { by_oid, by_name, operators }
});

/// Returns the function with this OID.
pub fn by_id(id: FunctionId) -> Option<&'static FunctionDef> {
    let all = &REGISTRY.by_oid;
    all.binary_search_by_key(&id.0, |def| def.oid).ok().map(|at| all[at])
}

fn run_of<T>(sorted: &'static [T], name: &str, key: impl Fn(&T) -> &str) -> &'static [T] {
    let start = sorted.partition_point(|item| key(item) < name);
    let len = sorted[start..].iter().take_while(|item| key(item) == name).count();
    &sorted[start..start + len]
}

/// Returns all functions with this name.
pub fn candidates(name: &str) -> &'static [&'static FunctionDef] {
    run_of(&REGISTRY.by_name, name, |def| def.name)
}

impl FunctionDef {
    /// Whether only the binder generates calls of the function. No name refers to it.
    pub fn is_internal(&self) -> bool {
        self.name.starts_with('\0')
    }
}

/// Returns all operators with this name.
pub fn operators(name: &str) -> &'static [&'static OperatorDef] {
    run_of(&REGISTRY.operators, name, |def| def.name)
}

/// Returns the name of the operator that a function computes, or `None`. `operands` is the number of its operands.
pub fn operator_of(function: FunctionId, operands: usize) -> Option<&'static str> {
    let is_prefix = operands == 1;
    let computes = |def: &&&OperatorDef| def.function == function && (def.left == 0) == is_prefix;
    REGISTRY.operators.iter().find(computes).map(|def| def.name)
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
            let result = native(Args(args), context)?;
            work::charge_bytes(value_bytes(&result));
            Ok(result)
        }
        Implementation::Native(native) => native(Args(args), context),
        Implementation::Set(_) => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "set-valued function called in context that cannot accept a set",
        )),
        Implementation::Compare(op) => match args {
            [left, right] if !left.is_null() && !right.is_null() => {
                Ok(Datum::Bool(op.holds(left.compare(right))))
            }
            _ => Ok(Datum::Null), // not two arguments
        },
        Implementation::Catalog => context.call_catalog(def.name, args),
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
        Implementation::Set(_) if def.strict && args.iter().any(Datum::is_null) => {
            Ok(Box::new(std::iter::empty()))
        }
        Implementation::Set(rows) => {
            work::charge_bytes(args.iter().map(value_bytes).sum());
            rows(Args(args), context)
        }
        _ => Ok(Box::new(std::iter::once(Ok(vec![call(def, args, context)?])))),
    }
}

/// Returns the length of a value in bytes, or 0 for types of fixed size. The contents of array elements do
/// not count.
fn value_bytes(datum: &Datum) -> usize {
    match datum {
        Datum::Text(text) | Datum::Json(text) => text.len(),
        Datum::Bytea(bytes) => bytes.len(),
        Datum::Compound(_) | Datum::Record(_) => datum.size_bytes(),
        Datum::Numeric(number) => number.digits().len() * 2,
        Datum::Array(array) => size_of_val(array.items.as_slice()),
        _ => 0, // fixed size
    }
}

/// The arguments of a function. The methods return them by type. The binder has cast them, so a wrong type is
/// an internal error.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a>(pub &'a [Datum]);

impl<'a> Args<'a> {
    fn mismatch(&self, index: usize, wanted: &str) -> SqlError {
        let message = format!("argument {} should be {wanted}: {:?}", index + 1, self.0.get(index));
        SqlError::new(sqlstate::INTERNAL_ERROR, message)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn datum(&self, index: usize) -> &'a Datum {
        self.0.get(index).unwrap_or(&Datum::Null)
    }

    pub(super) fn i64(&self, index: usize) -> Result<i64, SqlError> {
        self.datum(index).as_i64().ok_or_else(|| self.mismatch(index, "an integer"))
    }

    pub(super) fn bool(&self, index: usize) -> Result<bool, SqlError> {
        self.datum(index).as_bool().ok_or_else(|| self.mismatch(index, "a boolean"))
    }

    pub(super) fn str(&self, index: usize) -> Result<&'a str, SqlError> {
        self.datum(index).as_str().ok_or_else(|| self.mismatch(index, "a string"))
    }

    pub(super) fn f64(&self, index: usize) -> Result<f64, SqlError> {
        match self.datum(index) {
            Datum::Float8(value) => Ok(*value),
            Datum::Float4(value) => Ok(f64::from(*value)),
            _ => Err(self.mismatch(index, "a float")),
        }
    }

    pub(super) fn numeric(&self, index: usize) -> Result<&'a Numeric, SqlError> {
        match self.datum(index) {
            Datum::Numeric(value) => Ok(value),
            _ => Err(self.mismatch(index, "a numeric")),
        }
    }

    pub(super) fn bytes(&self, index: usize) -> Result<&'a [u8], SqlError> {
        match self.datum(index) {
            Datum::Bytea(value) => Ok(value),
            _ => Err(self.mismatch(index, "bytes")),
        }
    }

    pub(super) fn array(&self, index: usize) -> Result<&'a Array, SqlError> {
        match self.datum(index) {
            Datum::Array(value) => Ok(value),
            _ => Err(self.mismatch(index, "an array")),
        }
    }

    pub(super) fn date(&self, index: usize) -> Result<i32, SqlError> {
        match self.datum(index) {
            Datum::Date(value) => Ok(*value),
            _ => Err(self.mismatch(index, "a date")),
        }
    }

    /// Returns the microseconds of a time or timestamp.
    pub(super) fn micros(&self, index: usize) -> Result<i64, SqlError> {
        match self.datum(index) {
            Datum::Timestamp(value) | Datum::Timestamptz(value) | Datum::Time(value) => Ok(*value),
            _ => Err(self.mismatch(index, "a time or timestamp")),
        }
    }

    pub(super) fn interval(&self, index: usize) -> Result<Interval, SqlError> {
        match self.datum(index) {
            Datum::Interval(value) => Ok(*value),
            _ => Err(self.mismatch(index, "an interval")),
        }
    }

    pub(super) fn compound(&self, index: usize) -> Result<&'a Compound, SqlError> {
        match self.datum(index) {
            Datum::Compound(value) => Ok(value),
            _ => Err(self.mismatch(index, "a compound value")),
        }
    }
}

pub(super) type Outcome = Result<Datum, SqlError>;

pub(super) fn text(value: impl Into<Text>) -> Outcome {
    Ok(Datum::Text(value.into()))
}

/// Returns the error 22003 with a message.
pub(super) fn beyond(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
}
