//! Table of the functions that return several rows (`proretset` in `pg_proc`).

use super::Implementation::Set;
use super::Volatility::{Immutable as I, Stable as S};
use super::table::{LAX, STRICT, def};
use super::{FunctionDef, path, set};

/// Defines a function with named result columns: (name, type).
pub(super) const fn columns(
    def: FunctionDef,
    columns: &'static [(&'static str, u32)],
) -> FunctionDef {
    FunctionDef { columns, ..def }
}

#[rustfmt::skip]
pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def(938, "generate_series", &[1114, 1114, 1186], 1114, I, STRICT, Set(set::moments)),
    def(939, "generate_series", &[1184, 1184, 1186], 1184, S, STRICT, Set(set::moments)),
    def(1066, "generate_series", &[23, 23, 23], 23, I, STRICT, Set(set::integers)),
    def(1067, "generate_series", &[23, 23], 23, I, STRICT, Set(set::integers)),
    def(1068, "generate_series", &[20, 20, 20], 20, I, STRICT, Set(set::integers)),
    def(1069, "generate_series", &[20, 20], 20, I, STRICT, Set(set::integers)),
    def(1191, "generate_subscripts", &[2277, 23, 16], 23, I, STRICT, Set(set::subscripts)),
    def(1192, "generate_subscripts", &[2277, 23], 23, I, STRICT, Set(set::subscripts)),
    columns(def(1689, "aclexplode", &[1009], 2249, S, STRICT, Set(set::privileges)), &[("grantor", 26), ("grantee", 26), ("privilege_type", 25), ("is_grantable", 16)]),
    columns(def(2289, "pg_options_to_table", &[1009], 2249, S, STRICT, Set(set::options)), &[("option_name", 25), ("option_value", 25)]),
    def(2331, "unnest", &[2277], 2283, I, STRICT, Set(set::unnest)),
    def(2763, "regexp_matches", &[25, 25], 1009, I, STRICT, Set(set::regexp_matches)),
    def(2764, "regexp_matches", &[25, 25, 25], 1009, I, STRICT, Set(set::regexp_matches)),
    def(2765, "regexp_split_to_table", &[25, 25], 25, I, STRICT, Set(set::regexp_split)),
    def(2766, "regexp_split_to_table", &[25, 25, 25], 25, I, STRICT, Set(set::regexp_split)),
    def(3035, "pg_listening_channels", &[], 25, S, STRICT, Set(set::listening_channels)),
    def(3204, "json_to_record", &[114], 2249, S, STRICT, Set(set::json_record)),
    def(3205, "json_to_recordset", &[114], 2249, S, STRICT, Set(set::json_record)),
    columns(def(3208, "jsonb_each", &[3802], 2249, I, STRICT, Set(set::json_each::<true, false>)), &[("key", 25), ("value", 3802)]),
    columns(def(3219, "jsonb_array_elements", &[3802], 3802, I, STRICT, Set(set::json_elements::<true, false>)), &[("value", 3802)]),
    def(3259, "generate_series", &[1700, 1700, 1700], 1700, I, STRICT, Set(set::numerics)),
    def(3260, "generate_series", &[1700, 1700], 1700, I, STRICT, Set(set::numerics)),
    columns(def(3425, "pg_partition_ancestors", &[2205], 2205, S, STRICT, Set(set::ancestors)), &[("relid", 2205)]),
    columns(def(3465, "jsonb_array_elements_text", &[3802], 25, I, STRICT, Set(set::json_elements::<true, true>)), &[("value", 25)]),
    def(3490, "jsonb_to_record", &[3802], 2249, S, STRICT, Set(set::json_record)),
    def(3491, "jsonb_to_recordset", &[3802], 2249, S, STRICT, Set(set::json_record)),
    def(3931, "jsonb_object_keys", &[3802], 25, I, STRICT, Set(set::json_keys::<true>)),
    columns(def(3932, "jsonb_each_text", &[3802], 2249, I, STRICT, Set(set::json_each::<true, true>)), &[("key", 25), ("value", 25)]),
    columns(def(3955, "json_array_elements", &[114], 114, I, STRICT, Set(set::json_elements::<false, false>)), &[("value", 114)]),
    def(3957, "json_object_keys", &[114], 25, I, STRICT, Set(set::json_keys::<false>)),
    columns(def(3958, "json_each", &[114], 2249, I, STRICT, Set(set::json_each::<false, false>)), &[("key", 25), ("value", 114)]),
    columns(def(3959, "json_each_text", &[114], 2249, I, STRICT, Set(set::json_each::<false, true>)), &[("key", 25), ("value", 25)]),
    columns(def(3969, "json_array_elements_text", &[114], 25, I, STRICT, Set(set::json_elements::<false, true>)), &[("value", 25)]),
    def(4006, "jsonb_path_query", &[3802, 25, 3802, 16], 3802, I, STRICT, Set(path::query)),
    def(6160, "string_to_table", &[25, 25], 25, I, LAX, Set(set::string_to_table)),
    def(6161, "string_to_table", &[25, 25, 25], 25, I, LAX, Set(set::string_to_table)),
];
