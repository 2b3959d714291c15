//! Rows of system catalogs that are the same in every database: casts, and the functions that convert types to text.
//!
//! The data are rows of a PostgreSQL 15 server.

use crate::rows::Source;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::functions::{self, Volatility};
use shardforge_value::types::type_table::{CASTS, oid};
use shardforge_value::types::{CastContext, DataType};

/// The access method `btree`.
pub(crate) const BTREE: u32 = 403;
pub(crate) const HASH: u32 = 405;
const INTERNAL: u32 = 12;
/// The lines of all enums and of all domains in [`TYPE_FUNCTIONS`].
pub(crate) const ENUMS: u32 = 1;
pub(crate) const DOMAINS: u32 = 2;

/// The functions for input, output, binary input and binary output of a type, by OID. The first line is that of arrays.
#[rustfmt::skip]
const TYPE_FUNCTIONS: &[(u32, [u32; 4])] = &[
    (0, [750, 751, 2400, 2401]), (ENUMS, [3506, 3507, 3532, 3533]), (DOMAINS, [2597, 0, 2598, 0]),
    (16, [1242, 1243, 2436, 2437]), (17, [1244, 31, 2412, 2413]),
    (18, [1245, 33, 2434, 2435]), (19, [34, 35, 2422, 2423]), (20, [460, 461, 2408, 2409]),
    (21, [38, 39, 2404, 2405]), (22, [40, 41, 2410, 2411]), (23, [42, 43, 2406, 2407]),
    (24, [44, 45, 2444, 2445]), (25, [46, 47, 2414, 2415]), (26, [1798, 1799, 2418, 2419]),
    (27, [48, 49, 2438, 2439]), (28, [50, 51, 2440, 2441]), (30, [54, 55, 2420, 2421]), (114, [321, 322, 323, 324]),
    (142, [2893, 2894, 2898, 2899]), (600, [117, 118, 2428, 2429]), (601, [119, 120, 2480, 2481]),
    (602, [121, 122, 2482, 2483]), (603, [123, 124, 2484, 2485]), (604, [347, 348, 2486, 2487]),
    (628, [1490, 1491, 2488, 2489]), (650, [1267, 1427, 2498, 2499]), (700, [200, 201, 2424, 2425]),
    (701, [214, 215, 2426, 2427]), (705, [109, 110, 2416, 2417]), (718, [1450, 1451, 2490, 2491]),
    (774, [4110, 4111, 3446, 3447]), (790, [886, 887, 2492, 2493]),
    (829, [436, 437, 2494, 2495]), (869, [910, 911, 2496, 2497]), (1042, [1044, 1045, 2430, 2431]),
    (1043, [1046, 1047, 2432, 2433]), (1082, [1084, 1085, 2468, 2469]), (1083, [1143, 1144, 2470, 2471]),
    (1114, [1312, 1313, 2474, 2475]), (1184, [1150, 1151, 2476, 2477]), (1186, [1160, 1161, 2478, 2479]),
    (1266, [1350, 1351, 2472, 2473]), (1560, [1564, 1565, 2456, 2457]), (1562, [1579, 1580, 2458, 2459]),
    (1700, [1701, 1702, 2460, 2461]), (2202, [2212, 2213, 2446, 2447]), (2203, [2214, 2215, 2448, 2449]),
    (2204, [2216, 2217, 2450, 2451]), (2205, [2218, 2219, 2452, 2453]), (2206, [2220, 2221, 2454, 2455]),
    (2249, [2290, 2291, 2402, 2403]), (2276, [2294, 2295, 0, 0]), (2277, [2296, 2297, 2502, 2503]),
    (2278, [2298, 2299, 3120, 3121]), (2279, [2300, 2301, 0, 0]), (2283, [2312, 2313, 0, 0]),
    (2776, [2777, 2778, 0, 0]), (2950, [2952, 2953, 2961, 2962]), (3220, [3229, 3230, 3238, 3239]),
    (3500, [3504, 3505, 0, 0]),
    (3614, [3610, 3611, 3639, 3638]), (3615, [3612, 3613, 3641, 3640]), (3734, [3736, 3737, 3738, 3739]),
    (3769, [46, 47, 2414, 2415]),
    (3802, [3806, 3804, 3805, 3803]), (3831, [3832, 3833, 0, 0]), (3904, [3834, 3835, 3836, 3837]),
    (3906, [3834, 3835, 3836, 3837]), (3908, [3834, 3835, 3836, 3837]), (3910, [3834, 3835, 3836, 3837]),
    (3912, [3834, 3835, 3836, 3837]), (3926, [3834, 3835, 3836, 3837]), (4072, [4001, 4003, 4002, 4004]),
    (4089, [4084, 4085, 4087, 4088]), (4096, [4098, 4092, 4094, 4095]), (4191, [4193, 4194, 4196, 4197]), (4451, [4231, 4232, 4233, 4234]),
    (4532, [4231, 4232, 4233, 4234]), (4533, [4231, 4232, 4233, 4234]), (4534, [4231, 4232, 4233, 4234]),
    (4535, [4231, 4232, 4233, 4234]), (4536, [4231, 4232, 4233, 4234]), (4537, [4229, 4230, 0, 0]),
    (5069, [5070, 5081, 5082, 5083]), (14001, [46, 47, 2414, 2415]),
    (14201, [46, 47, 2414, 2415]),
    (15200, [46, 47, 2414, 2415]),
    (15202, [46, 47, 2414, 2415]),
    (15204, [46, 47, 2414, 2415]),
    (15400, [46, 47, 2414, 2415]), (15402, [46, 47, 2414, 2415]), (15404, [46, 47, 2414, 2415]),
];

/// Names of these functions by OID.
#[rustfmt::skip]
const TYPE_FUNCTION_NAMES: &[(u32, &str)] = &[
    (31, "byteaout"), (33, "charout"), (34, "namein"), (35, "nameout"),
    (38, "int2in"), (39, "int2out"), (40, "int2vectorin"), (41, "int2vectorout"),
    (42, "int4in"), (43, "int4out"), (44, "regprocin"), (45, "regprocout"),
    (46, "textin"), (47, "textout"), (48, "tidin"), (49, "tidout"), (50, "xidin"), (51, "xidout"),
    (54, "oidvectorin"), (55, "oidvectorout"), (109, "unknownin"), (110, "unknownout"),
    (117, "point_in"), (118, "point_out"), (119, "lseg_in"), (120, "lseg_out"), (121, "path_in"),
    (122, "path_out"), (123, "box_in"), (124, "box_out"), (200, "float4in"), (201, "float4out"),
    (214, "float8in"), (215, "float8out"),
    (321, "json_in"), (322, "json_out"), (323, "json_recv"), (324, "json_send"),
    (347, "poly_in"), (348, "poly_out"), (436, "macaddr_in"), (437, "macaddr_out"), (460, "int8in"), (461, "int8out"),
    (750, "array_in"), (751, "array_out"), (886, "cash_in"), (887, "cash_out"),
    (910, "inet_in"), (911, "inet_out"), (1044, "bpcharin"), (1045, "bpcharout"),
    (1046, "varcharin"), (1047, "varcharout"), (1084, "date_in"), (1085, "date_out"),
    (1143, "time_in"), (1144, "time_out"), (1150, "timestamptz_in"), (1151, "timestamptz_out"),
    (1160, "interval_in"), (1161, "interval_out"), (1242, "boolin"), (1243, "boolout"),
    (1244, "byteain"), (1245, "charin"), (1267, "cidr_in"), (1312, "timestamp_in"),
    (1313, "timestamp_out"), (1350, "timetz_in"), (1351, "timetz_out"), (1427, "cidr_out"),
    (1450, "circle_in"), (1451, "circle_out"), (1490, "line_in"), (1491, "line_out"), (1564, "bit_in"),
    (1565, "bit_out"), (1579, "varbit_in"), (1580, "varbit_out"),
    (1701, "numeric_in"), (1702, "numeric_out"), (1798, "oidin"), (1799, "oidout"),
    (2212, "regprocedurein"), (2213, "regprocedureout"),
    (2214, "regoperin"), (2215, "regoperout"),
    (2216, "regoperatorin"), (2217, "regoperatorout"),
    (2218, "regclassin"), (2219, "regclassout"), (2220, "regtypein"), (2221, "regtypeout"),
    (2290, "record_in"), (2291, "record_out"), (2294, "any_in"), (2295, "any_out"),
    (2296, "anyarray_in"), (2297, "anyarray_out"), (2298, "void_in"), (2299, "void_out"),
    (2300, "trigger_in"), (2301, "trigger_out"), (2312, "anyelement_in"), (2313, "anyelement_out"),
    (2400, "array_recv"), (2401, "array_send"), (2402, "record_recv"), (2403, "record_send"),
    (2404, "int2recv"), (2405, "int2send"), (2406, "int4recv"), (2407, "int4send"),
    (2408, "int8recv"), (2409, "int8send"), (2410, "int2vectorrecv"), (2411, "int2vectorsend"),
    (2412, "bytearecv"), (2413, "byteasend"), (2414, "textrecv"), (2415, "textsend"),
    (2416, "unknownrecv"), (2417, "unknownsend"), (2418, "oidrecv"), (2419, "oidsend"),
    (2420, "oidvectorrecv"), (2421, "oidvectorsend"), (2422, "namerecv"), (2423, "namesend"),
    (2424, "float4recv"), (2425, "float4send"), (2426, "float8recv"), (2427, "float8send"),
    (2428, "point_recv"), (2429, "point_send"), (2430, "bpcharrecv"), (2431, "bpcharsend"),
    (2432, "varcharrecv"), (2433, "varcharsend"),
    (2434, "charrecv"), (2435, "charsend"), (2436, "boolrecv"), (2437, "boolsend"),
    (2438, "tidrecv"), (2439, "tidsend"), (2440, "xidrecv"), (2441, "xidsend"), (2444, "regprocrecv"), (2445, "regprocsend"),
    (2446, "regprocedurerecv"), (2447, "regproceduresend"),
    (2448, "regoperrecv"), (2449, "regopersend"),
    (2450, "regoperatorrecv"), (2451, "regoperatorsend"),
    (2452, "regclassrecv"), (2453, "regclasssend"), (2454, "regtyperecv"), (2455, "regtypesend"),
    (2456, "bit_recv"), (2457, "bit_send"), (2458, "varbit_recv"), (2459, "varbit_send"),
    (2460, "numeric_recv"), (2461, "numeric_send"), (2468, "date_recv"), (2469, "date_send"),
    (2470, "time_recv"), (2471, "time_send"), (2472, "timetz_recv"), (2473, "timetz_send"),
    (2474, "timestamp_recv"), (2475, "timestamp_send"), (2476, "timestamptz_recv"), (2477, "timestamptz_send"),
    (2478, "interval_recv"), (2479, "interval_send"), (2480, "lseg_recv"), (2481, "lseg_send"),
    (2482, "path_recv"), (2483, "path_send"), (2484, "box_recv"), (2485, "box_send"), (2486, "poly_recv"),
    (2487, "poly_send"), (2488, "line_recv"), (2489, "line_send"), (2490, "circle_recv"),
    (2491, "circle_send"), (2492, "cash_recv"), (2493, "cash_send"),
    (2494, "macaddr_recv"), (2495, "macaddr_send"), (2496, "inet_recv"), (2497, "inet_send"),
    (2498, "cidr_recv"), (2499, "cidr_send"), (2502, "anyarray_recv"), (2503, "anyarray_send"),
    (2597, "domain_in"), (2598, "domain_recv"),
    (2777, "anynonarray_in"), (2778, "anynonarray_out"), (2893, "xml_in"), (2894, "xml_out"),
    (2898, "xml_recv"), (2899, "xml_send"), (2952, "uuid_in"), (2953, "uuid_out"),
    (2961, "uuid_recv"), (2962, "uuid_send"), (3120, "void_recv"), (3121, "void_send"),
    (3229, "pg_lsn_in"), (3230, "pg_lsn_out"), (3238, "pg_lsn_recv"), (3239, "pg_lsn_send"),
    (3446, "macaddr8_recv"), (3447, "macaddr8_send"), (3504, "anyenum_in"), (3505, "anyenum_out"),
    (3506, "enum_in"), (3507, "enum_out"), (3532, "enum_recv"), (3533, "enum_send"),
    (3610, "tsvectorin"), (3611, "tsvectorout"),
    (3612, "tsqueryin"), (3613, "tsqueryout"), (3638, "tsvectorsend"), (3639, "tsvectorrecv"),
    (3640, "tsquerysend"), (3641, "tsqueryrecv"), (3736, "regconfigin"), (3737, "regconfigout"),
    (3738, "regconfigrecv"), (3739, "regconfigsend"), (3803, "jsonb_send"), (3804, "jsonb_out"),
    (3805, "jsonb_recv"), (3806, "jsonb_in"), (3832, "anyrange_in"), (3833, "anyrange_out"),
    (3834, "range_in"), (3835, "range_out"), (3836, "range_recv"), (3837, "range_send"),
    (4001, "jsonpath_in"), (4002, "jsonpath_recv"), (4003, "jsonpath_out"), (4004, "jsonpath_send"),
    (4084, "regnamespacein"), (4085, "regnamespaceout"), (4087, "regnamespacerecv"), (4088, "regnamespacesend"),
    (4092, "regroleout"), (4094, "regrolerecv"), (4095, "regrolesend"), (4098, "regrolein"),
    (4110, "macaddr8_in"), (4111, "macaddr8_out"), (4193, "regcollationin"), (4194, "regcollationout"), (4196, "regcollationrecv"),
    (4197, "regcollationsend"), (4229, "anymultirange_in"),
    (4230, "anymultirange_out"),
    (4231, "multirange_in"),
    (4232, "multirange_out"),
    (4233, "multirange_recv"),
    (4234, "multirange_send"),
    (5070, "xid8in"),
    (5081, "xid8out"),
    (5082, "xid8recv"),
    (5083, "xid8send"),
];

/// Returns the functions for input, output, binary input and binary output of a type.
pub(crate) fn type_functions(oid: u32) -> [u32; 4] {
    let at = TYPE_FUNCTIONS.binary_search_by_key(&oid, |(ty, _)| *ty).unwrap_or(0);
    TYPE_FUNCTIONS[at].1
}

/// Returns the name of a function that converts values of a type.
pub(crate) fn type_function_name(oid: u32) -> Option<&'static str> {
    let at = TYPE_FUNCTION_NAMES.binary_search_by_key(&oid, |(oid, _)| *oid).ok()?;
    Some(TYPE_FUNCTION_NAMES[at].1)
}

/// Returns the OID of the function with this name that converts values of a type.
pub(crate) fn type_function(name: &str) -> Option<u32> {
    TYPE_FUNCTION_NAMES.iter().find(|(_, known)| *known == name).map(|(oid, _)| *oid)
}

/// The pseudo-types that only the functions of types use.
pub(crate) const C_TYPES: [(u32, &str); 2] = [(2275, "cstring"), (2281, "internal")];

/// Returns the types of the parameters and of the result of a function that converts values of a type.
pub(crate) fn type_function_types(function: u32) -> Option<(Vec<u32>, u32)> {
    /// The input functions that also get an element type and a modifier.
    const WITH_MODIFIER: [u32; 16] = [
        750, 1044, 1046, 1143, 1150, 1160, 1312, 1350, 1564, 1579, 1701, 2290, 3832, 3834, 4229,
        4231,
    ];
    let (ty, all) =
        TYPE_FUNCTIONS.iter().find(|(_, all)| function != 0 && all.contains(&function))?;
    let ty = match *ty {
        0 => oid::ANYARRAY,
        ENUMS => oid::ANYENUM,
        DOMAINS => oid::ANY,
        oid::INT4RANGE => oid::ANYRANGE,
        oid::INT4MULTIRANGE => oid::ANYMULTIRANGE,
        type_oid => type_oid,
    };
    let input = |first| {
        if WITH_MODIFIER.contains(&all[0]) { vec![first, oid::OID, oid::INT4] } else { vec![first] }
    };
    let [(cstring, _), (internal, _)] = C_TYPES;
    let forms =
        [(input(cstring), ty), (vec![ty], cstring), (input(internal), ty), (vec![ty], oid::BYTEA)];
    forms.into_iter().nth(all.iter().position(|function_oid| *function_oid == function)?)
}

pub(crate) fn casts(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let is_text = |ty| matches!(ty, oid::TEXT | oid::VARCHAR | oid::CITEXT);
    let line = move |(oid, (from, to, context)): (u32, &(u32, u32, CastContext))| {
        let context = match context {
            CastContext::Implicit => "i",
            CastContext::Assignment => "a",
            CastContext::Explicit => "e",
        };
        source
            .line()
            .oid("oid", oid)
            .oid("castsource", *from)
            .oid("casttarget", *to)
            .text("castcontext", context)
            .text(
                "castmethod",
                if from != to && is_text(*from) && (is_text(*to) || *to == oid::BPCHAR) {
                    "b"
                } else {
                    "f"
                },
            )
            .done()
    };
    built_in_casts(super::scope(source.context, &source.catalog)).map(line)
}

/// Returns the casts between the built-in types of a database, with their OIDs.
pub(crate) fn built_in_casts(
    scope: CatalogScope<'_>,
) -> impl Iterator<Item = (u32, &'static (u32, u32, CastContext))> {
    let exists = move |ty| scope.has_built_in(ty, None);
    (10_100..).zip(CASTS).filter(move |(_, (from, to, _))| exists(*from) && exists(*to))
}

/// The built-in aggregates have no functions for their steps. pg_dump needs the row of each one with privileges.
pub(crate) fn aggregates(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let scope = super::scope(source.context, &source.catalog);
    let all = functions::all().iter().filter(move |def| {
        !def.internal && def.aggregate().is_some() && scope.has_built_in(def.oid, None)
    });
    all.map(move |def| {
        let is_ordered = def.name == "mode" || def.name.starts_with("percentile_");
        let (kind, direct, modify) =
            if is_ordered { ("o", def.args.len() - 1, "s") } else { ("n", 0, "r") };
        let line = source.line().oid("aggfnoid", def.oid).oid("aggtranstype", def.returns);
        let line = line.text("aggkind", kind).int2("aggnumdirectargs", direct);
        line.text("aggfinalmodify", modify).text("aggmfinalmodify", modify).done()
    })
}

pub(crate) fn functions(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let scope = CatalogScope { catalog: &source.catalog, database: source.database, path: &[] };
    let line = move |oid: u32, name: &str, args: &[u32], returns: u32| {
        let args = args.iter().map(|oid| Datum::Oid(*oid));
        source
            .line()
            .oid("oid", oid)
            .text("proname", name)
            .oid(
                "pronamespace",
                source.namespace(scope.extension_schema(oid).unwrap_or("pg_catalog")),
            )
            .oid("proowner", SUPERUSER_OID)
            .oid("prolang", INTERNAL)
            .set("procost", Datum::Float4(1.0))
            .text("prokind", "f")
            .text("proparallel", "s")
            .int2("pronargs", args.len())
            .oid("prorettype", returns)
            .set("proargtypes", Datum::array(DataType::Oid, args.collect()))
            .text("prosrc", name)
    };

    // First the registered functions, except the internal ones and those that the database lacks.
    let listed = functions::all().iter().filter(move |def| {
        !def.internal && source.wants("oid", def.oid) && scope.has_built_in(def.oid, None)
    });
    let registered = listed.map(move |def| {
        let volatility = match def.volatility {
            Volatility::Immutable => "i",
            Volatility::Stable => "s",
            Volatility::Volatile => "v",
        };
        let last = if def.variadic { def.args.last().copied().unwrap_or(0) } else { 0 };
        let kind = def.aggregate().map_or(if def.combines_rows() { "w" } else { "f" }, |_| "a");
        line(def.oid, def.name, def.args, def.returns)
            .text("prokind", kind)
            .bool("proretset", def.returns_set())
            .oid("provariadic", last)
            .bool("proisstrict", def.strict)
            .text("provolatile", volatility)
            .done()
    });

    // Then the input and output functions of types that are not registered.
    let of_types = TYPE_FUNCTION_NAMES
        .iter()
        .filter(move |(oid, _)| source.wants("oid", *oid))
        .filter(|(oid, _)| functions::by_id(functions::FunctionId(*oid)).is_none())
        .map(move |(oid, name)| {
            let (args, returns) = type_function_types(*oid).unwrap_or_default();
            line(*oid, name, &args, returns)
                .bool("proisstrict", true)
                .text("provolatile", "s")
                .done()
        });
    registered.chain(of_types)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_value::types::type_table::TYPES;

    #[test]
    fn every_type_has_conversion_functions_with_names() {
        for ty in TYPES {
            for function in type_functions(ty.oid) {
                assert!(function == 0 || type_function_name(function).is_some(), "{}", ty.typname);
            }
        }
        assert_eq!(type_functions(1007)[0], type_function("array_in").unwrap());
        assert_eq!(type_functions(23)[1], type_function("int4out").unwrap());
    }
}
