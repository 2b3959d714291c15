//! SQL functions and operators.
//!
//! Each file has the functions of one subject of PostgreSQL's manual. The signatures of a function stand above its code;
//! `declare.rs` explains their form. An expression identifies a function by its OID, which is the same as in PostgreSQL.
//! The binder chooses among the overloads that the registry returns.
//!
//! A function that needs the catalog or a session has only its signatures here. The crate `sql` implements it.

#[macro_use]
mod declare;

mod administration;
mod aggregate;
mod arguments;
mod arithmetic;
mod array;
mod binary_string;
mod bit_string;
mod cipher;
mod citext;
mod collation;
mod comparison;
mod datetime;
mod datetime_construction;
mod datetime_format;
mod datetime_operators;
mod datetime_parse;
mod datetime_template;
mod digest;
mod distance;
mod embedding;
mod encoding;
mod enumeration;
mod extension_types;
mod form;
mod geometry;
mod geometry_predicates;
pub(crate) mod hash;
mod hook;
mod hstore;
mod json;
mod json_creation;
mod json_path;
mod json_path_run;
mod json_path_time;
mod json_rows;
mod json_standard;
mod large_object;
mod log_position;
mod ltree;
mod math;
mod money;
mod multirange;
mod network;
mod number_format;
mod password;
mod pattern_matching;
mod pgp;
mod privileges;
mod range;
mod registry;
mod routine;
mod sample;
mod sequence;
mod series;
mod string;
mod string_format;
mod subscript;
mod support;
mod system_information;
mod text_search;
mod text_search_debug;
mod text_search_headline;
mod text_search_rank;
mod text_search_rewrite;
mod transaction;
pub(crate) mod trigram;
mod type_limits;
mod unaccent;
mod unicode;
mod uuid;
mod window;
mod xml;

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use digest::md5_hex;

pub use arguments::{Arguments, FromArguments, FromDatum};
pub use cipher::cipher_convert;
pub use form::FormFunction;
pub use hook::BindHook;
pub use password::crypt;
pub use pgp::pgp_convert;
pub(crate) use registry::call_id;
pub use registry::{
    FunctionDef, FunctionId, Implementation, NativeFn, OperatorDef, SetFn, SetRows, Volatility,
    all, by_id, call, call_set, candidates, operator_of, operators,
};
pub use subscript::with_part;
pub use transaction::transaction_datum;
pub(crate) use unaccent::without_accents;
pub use window::WindowFunction;
