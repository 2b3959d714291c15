//! SQL functions and operators.
//!
//! The tables contain the data of `pg_proc` and `pg_operator`. An expression identifies a function by its
//! OID, which is the same as in PostgreSQL. The binder chooses among the overloads that the registry returns.
//! Functions that need the catalog, a sequence or a session have no implementation here. They are called
//! through [`crate::expr::Catalog`].

mod arith;
mod array;
mod array_more;
mod bytes;
mod collation;
mod compounds;
mod crypto;
mod datetime;
mod digest;
mod extensions;
mod format;
mod json;
mod json_more;
mod math;
mod moment_make;
mod moment_parse;
mod number_format;
mod operator_table;
mod other;
mod path;
mod path_parse;
mod path_run;
mod ranges;
mod regexp;
mod regexp_more;
mod registry;
mod search;
mod set;
mod string;
mod string_more;
mod system;
mod table;
mod table_catalog;
mod table_compare;
mod table_internal;
mod table_lock;
mod table_monitor;
mod table_more;
mod table_set;
mod table_types;

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use bytes::md5_hex;

use crate::types::bounds::check_size;
pub use registry::{
    Args, FunctionDef, FunctionId, Implementation, NativeFn, OperatorDef, SetFn, SetRows,
    Volatility, all, by_id, call, call_set, candidates, operator_of, operators,
};
use registry::{Outcome, beyond, text};
