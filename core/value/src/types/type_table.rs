//! Tables of the supported types and of the casts between them.
//!
//! The data are rows of `pg_type` and `pg_cast` of a PostgreSQL 15 server. `cast.rs` implements the casts,
//! and `types.rs` the names and modifiers of types.

use super::CastContext::{self, Assignment, Explicit, Implicit};

/// Type OIDs by name.
pub mod oid {
    #![allow(missing_docs, reason = "the names are PostgreSQL's type names")]
    pub const BOOL: u32 = 16;
    pub const BYTEA: u32 = 17;
    pub const INTERNAL_CHAR: u32 = 18;
    pub const NAME: u32 = 19;
    pub const INT8: u32 = 20;
    pub const INT2: u32 = 21;
    pub const INT2VECTOR: u32 = 22;
    pub const INT4: u32 = 23;
    pub const REGPROC: u32 = 24;
    pub const TEXT: u32 = 25;
    pub const OID: u32 = 26;
    pub const TID: u32 = 27;
    pub const XID: u32 = 28;
    pub const OIDVECTOR: u32 = 30;
    pub const JSON: u32 = 114;
    pub const FLOAT4: u32 = 700;
    pub const FLOAT8: u32 = 701;
    pub const UNKNOWN: u32 = 705;
    pub const BPCHAR: u32 = 1042;
    pub const VARCHAR: u32 = 1043;
    pub const DATE: u32 = 1082;
    pub const TIME: u32 = 1083;
    pub const TIMESTAMP: u32 = 1114;
    pub const TIMESTAMPTZ: u32 = 1184;
    pub const INTERVAL: u32 = 1186;
    pub const NUMERIC: u32 = 1700;
    pub const REGPROCEDURE: u32 = 2202;
    pub const REGOPER: u32 = 2203;
    pub const REGOPERATOR: u32 = 2204;
    pub const REGCOLLATION: u32 = 4191;
    pub const REGCLASS: u32 = 2205;
    pub const REGTYPE: u32 = 2206;
    pub const RECORD: u32 = 2249;
    pub const ANY: u32 = 2276;
    pub const ANYARRAY: u32 = 2277;
    pub const VOID: u32 = 2278;
    pub const ANYELEMENT: u32 = 2283;
    pub const ANYNONARRAY: u32 = 2776;
    pub const UUID: u32 = 2950;
    pub const ANYENUM: u32 = 3500;
    pub const JSONB: u32 = 3802;
    pub const REGNAMESPACE: u32 = 4089;
    pub const REGROLE: u32 = 4096;
    pub const XML: u32 = 142;
    pub const XML_ARRAY: u32 = 143;
    pub const POINT: u32 = 600;
    pub const LSEG: u32 = 601;
    pub const PATH: u32 = 602;
    pub const BOX: u32 = 603;
    pub const POLYGON: u32 = 604;
    pub const LINE: u32 = 628;
    pub const CIRCLE: u32 = 718;
    pub const INT4MULTIRANGE: u32 = 4451;
    pub const NUMMULTIRANGE: u32 = 4532;
    pub const TSMULTIRANGE: u32 = 4533;
    pub const TSTZMULTIRANGE: u32 = 4534;
    pub const DATEMULTIRANGE: u32 = 4535;
    pub const INT8MULTIRANGE: u32 = 4536;
    pub const ANYMULTIRANGE: u32 = 4537;
    pub const MACADDR8: u32 = 774;
    pub const XID8: u32 = 5069;
    pub const TXID_SNAPSHOT: u32 = 2970;
    pub const PG_SNAPSHOT: u32 = 5038;
    pub const CIDR: u32 = 650;
    pub const MONEY: u32 = 790;
    pub const MACADDR: u32 = 829;
    pub const INET: u32 = 869;
    pub const TIMETZ: u32 = 1266;
    pub const BIT: u32 = 1560;
    pub const VARBIT: u32 = 1562;
    pub const TRIGGER: u32 = 2279;
    pub const PG_LSN: u32 = 3220;
    pub const TSVECTOR: u32 = 3614;
    pub const TSQUERY: u32 = 3615;
    pub const REGCONFIG: u32 = 3734;
    pub const ANYRANGE: u32 = 3831;
    pub const REFCURSOR: u32 = 1790;
    pub const ANYCOMPATIBLE: u32 = 5077;
    pub const ANYCOMPATIBLEMULTIRANGE: u32 = 4538;
    pub const ANYCOMPATIBLEARRAY: u32 = 5078;
    pub const ANYCOMPATIBLENONARRAY: u32 = 5079;
    pub const ANYCOMPATIBLERANGE: u32 = 5080;
    pub const JSONPATH: u32 = 4072;
    pub const CITEXT: u32 = 14001;
    pub const HSTORE: u32 = 14201;
    pub const REGDICTIONARY: u32 = 3769;
    pub const REGDICTIONARY_ARRAY: u32 = 3770;
    pub const LTREE: u32 = 15200;
    pub const LTREE_ARRAY: u32 = 15201;
    pub const LQUERY: u32 = 15202;
    pub const LQUERY_ARRAY: u32 = 15203;
    pub const LTXTQUERY: u32 = 15204;
    pub const VECTOR: u32 = 15400;
    pub const HALFVEC: u32 = 15402;
    pub const SPARSEVEC: u32 = 15404;
    pub const INT4RANGE: u32 = 3904;
    pub const NUMRANGE: u32 = 3906;
    pub const TSRANGE: u32 = 3908;
    pub const TSTZRANGE: u32 = 3910;
    pub const DATERANGE: u32 = 3912;
    pub const INT8RANGE: u32 = 3926;
    pub const INT4RANGE_ARRAY: u32 = 3905;
    pub const NUMRANGE_ARRAY: u32 = 3907;
    pub const TSRANGE_ARRAY: u32 = 3909;
    pub const TSTZRANGE_ARRAY: u32 = 3911;
    pub const DATERANGE_ARRAY: u32 = 3913;
    pub const INT8RANGE_ARRAY: u32 = 3927;
    pub const NAME_ARRAY: u32 = 1003;
    pub const INT4_ARRAY: u32 = 1007;
    pub const INT2_ARRAY: u32 = 1005;
    pub const INTERNAL_CHAR_ARRAY: u32 = 1002;
    pub const TEXT_ARRAY: u32 = 1009;
    pub const INT8_ARRAY: u32 = 1016;
    pub const FLOAT4_ARRAY: u32 = 1021;
    pub const FLOAT8_ARRAY: u32 = 1022;
    pub const INTERVAL_ARRAY: u32 = 1187;
}

/// The properties of a type in `pg_type`.
#[derive(Clone, Copy, Debug)]
pub struct TypeRow {
    /// The type's OID.
    pub oid: u32,
    /// The OID of its array type, or 0 if there is none.
    pub array_oid: u32,
    /// `typname`.
    pub typname: &'static str,
    /// The name that `format_type` returns without a modifier.
    pub name: &'static str,
    /// `typlen`: bytes, -1 for variable length, -2 for C strings.
    pub len: i16,
    /// `typcategory`.
    pub category: u8,
    /// `typispreferred`.
    pub preferred: bool,
}

const fn row(
    oid: u32,
    array_oid: u32,
    typname: &'static str,
    name: &'static str,
    len: i16,
    category: u8,
    preferred: bool,
) -> TypeRow {
    TypeRow { oid, array_oid, typname, name, len, category, preferred }
}

/// All types, ordered by OID.
#[rustfmt::skip]
pub const TYPES: &[TypeRow] = &[
    row(16, 1000, "bool", "boolean", 1, b'B', true),
    row(17, 1001, "bytea", "bytea", -1, b'U', false),
    row(18, 1002, "char", "\"char\"", 1, b'Z', false),
    row(19, 1003, "name", "name", 64, b'S', false),
    row(20, 1016, "int8", "bigint", 8, b'N', false),
    row(21, 1005, "int2", "smallint", 2, b'N', false),
    row(22, 1006, "int2vector", "int2vector", -1, b'A', false),
    row(23, 1007, "int4", "integer", 4, b'N', false),
    row(24, 1008, "regproc", "regproc", 4, b'N', false),
    row(25, 1009, "text", "text", -1, b'S', true),
    row(26, 1028, "oid", "oid", 4, b'N', true),
    row(27, 1010, "tid", "tid", 6, b'U', false),
    row(28, 1011, "xid", "xid", 4, b'U', false),
    row(30, 1013, "oidvector", "oidvector", -1, b'A', false),
    row(114, 199, "json", "json", -1, b'U', false),
    row(142, 143, "xml", "xml", -1, b'U', false),
    row(600, 1017, "point", "point", 16, b'G', false),
    row(601, 1018, "lseg", "lseg", 32, b'G', false),
    row(602, 1019, "path", "path", -1, b'G', false),
    row(603, 1020, "box", "box", 32, b'G', false),
    row(604, 1027, "polygon", "polygon", -1, b'G', false),
    row(628, 629, "line", "line", 24, b'G', false),
    row(650, 651, "cidr", "cidr", -1, b'I', false),
    row(700, 1021, "float4", "real", 4, b'N', false),
    row(701, 1022, "float8", "double precision", 8, b'N', true),
    row(705, 0, "unknown", "unknown", -2, b'X', false),
    row(718, 719, "circle", "circle", 24, b'G', false),
    row(774, 775, "macaddr8", "macaddr8", 8, b'U', false),
    row(790, 791, "money", "money", 8, b'N', false),
    row(829, 1040, "macaddr", "macaddr", 6, b'U', false),
    row(869, 1041, "inet", "inet", -1, b'I', true),
    row(1042, 1014, "bpchar", "character", -1, b'S', false),
    row(1043, 1015, "varchar", "character varying", -1, b'S', false),
    row(1082, 1182, "date", "date", 4, b'D', false),
    row(1083, 1183, "time", "time without time zone", 8, b'D', false),
    row(1114, 1115, "timestamp", "timestamp without time zone", 8, b'D', false),
    row(1184, 1185, "timestamptz", "timestamp with time zone", 8, b'D', true),
    row(1186, 1187, "interval", "interval", 16, b'T', true),
    row(1266, 1270, "timetz", "time with time zone", 12, b'D', false),
    row(1560, 1561, "bit", "bit", -1, b'V', false),
    row(1562, 1563, "varbit", "bit varying", -1, b'V', true),
    row(1700, 1231, "numeric", "numeric", -1, b'N', false),
    row(1790, 2201, "refcursor", "refcursor", -1, b'U', false),
    row(2202, 2207, "regprocedure", "regprocedure", 4, b'N', false),
    row(2203, 2208, "regoper", "regoper", 4, b'N', false),
    row(2204, 2209, "regoperator", "regoperator", 4, b'N', false),
    row(2205, 2210, "regclass", "regclass", 4, b'N', false),
    row(2206, 2211, "regtype", "regtype", 4, b'N', false),
    row(2249, 2287, "record", "record", -1, b'P', false),
    row(2276, 0, "any", "\"any\"", 4, b'P', false),
    row(2277, 0, "anyarray", "anyarray", -1, b'P', false),
    row(2278, 0, "void", "void", 4, b'P', false),
    row(2279, 0, "trigger", "trigger", 4, b'P', false),
    row(2283, 0, "anyelement", "anyelement", 4, b'P', false),
    row(2776, 0, "anynonarray", "anynonarray", 4, b'P', false),
    row(2950, 2951, "uuid", "uuid", 16, b'U', false),
    row(2970, 2949, "txid_snapshot", "txid_snapshot", -1, b'U', false),
    row(3220, 3221, "pg_lsn", "pg_lsn", 8, b'U', false),
    row(3500, 0, "anyenum", "anyenum", 4, b'P', false),
    row(3614, 3643, "tsvector", "tsvector", -1, b'U', false),
    row(3615, 3645, "tsquery", "tsquery", -1, b'U', false),
    row(3734, 3735, "regconfig", "regconfig", 4, b'N', false),
    row(3769, 3770, "regdictionary", "regdictionary", 4, b'N', false),
    row(3802, 3807, "jsonb", "jsonb", -1, b'U', false),
    row(3831, 0, "anyrange", "anyrange", -1, b'P', false),
    row(3904, 3905, "int4range", "int4range", -1, b'R', false),
    row(3906, 3907, "numrange", "numrange", -1, b'R', false),
    row(3908, 3909, "tsrange", "tsrange", -1, b'R', false),
    row(3910, 3911, "tstzrange", "tstzrange", -1, b'R', false),
    row(3912, 3913, "daterange", "daterange", -1, b'R', false),
    row(3926, 3927, "int8range", "int8range", -1, b'R', false),
    row(4072, 4073, "jsonpath", "jsonpath", -1, b'U', false),
    row(4089, 4090, "regnamespace", "regnamespace", 4, b'N', false),
    row(4096, 4097, "regrole", "regrole", 4, b'N', false),
    row(4191, 4192, "regcollation", "regcollation", 4, b'N', false),
    row(4451, 6150, "int4multirange", "int4multirange", -1, b'R', false),
    row(4532, 6151, "nummultirange", "nummultirange", -1, b'R', false),
    row(4533, 6152, "tsmultirange", "tsmultirange", -1, b'R', false),
    row(4534, 6153, "tstzmultirange", "tstzmultirange", -1, b'R', false),
    row(4535, 6155, "datemultirange", "datemultirange", -1, b'R', false),
    row(4536, 6157, "int8multirange", "int8multirange", -1, b'R', false),
    row(4537, 0, "anymultirange", "anymultirange", -1, b'P', false),
    row(4538, 0, "anycompatiblemultirange", "anycompatiblemultirange", -1, b'P', false),
    row(5038, 5039, "pg_snapshot", "pg_snapshot", -1, b'U', false),
    row(5069, 271, "xid8", "xid8", 8, b'U', false),
    row(5077, 0, "anycompatible", "anycompatible", 4, b'P', false),
    row(5078, 0, "anycompatiblearray", "anycompatiblearray", -1, b'P', false),
    row(5079, 0, "anycompatiblenonarray", "anycompatiblenonarray", 4, b'P', false),
    row(5080, 0, "anycompatiblerange", "anycompatiblerange", -1, b'P', false),
    row(14001, 14002, "citext", "citext", -1, b'S', false),
    row(14201, 14202, "hstore", "hstore", -1, b'U', false),
    row(15200, 15201, "ltree", "ltree", -1, b'U', false),
    row(15202, 15203, "lquery", "lquery", -1, b'U', false),
    row(15204, 15205, "ltxtquery", "ltxtquery", -1, b'U', false),
    row(15400, 15401, "vector", "vector", -1, b'U', false),
    row(15402, 15403, "halfvec", "halfvec", -1, b'U', false),
    row(15404, 15405, "sparsevec", "sparsevec", -1, b'U', false),
];

/// `pg_cast`: (source, target, context), ordered by source and target.
#[rustfmt::skip]
pub const CASTS: &[(u32, u32, CastContext)] = &[
    (16, 23, Explicit), (16, 25, Assignment), (16, 1042, Assignment), (16, 1043, Assignment),
    (16, 14001, Assignment), (18, 23, Explicit), (18, 25, Implicit), (18, 1042, Assignment),
    (18, 1043, Assignment), (19, 25, Implicit), (19, 1042, Assignment), (19, 1043, Assignment),
    (20, 21, Assignment), (20, 23, Assignment), (20, 24, Implicit), (20, 26, Implicit),
    (20, 700, Implicit), (20, 701, Implicit), (20, 790, Assignment), (20, 1560, Explicit),
    (20, 1700, Implicit), (20, 2202, Implicit), (20, 2203, Implicit),
    (20, 2204, Implicit), (20, 2205, Implicit), (20, 2206, Implicit), (20, 4089, Implicit),
    (20, 4096, Implicit), (20, 4191, Implicit), (21, 20, Implicit), (21, 23, Implicit), (21, 24, Implicit),
    (21, 26, Implicit), (21, 700, Implicit), (21, 701, Implicit), (21, 1700, Implicit),
    (21, 2202, Implicit), (21, 2203, Implicit),
    (21, 2204, Implicit), (21, 2205, Implicit), (21, 2206, Implicit), (21, 4089, Implicit), (21, 4096, Implicit),
    (21, 4191, Implicit), (23, 16, Explicit), (23, 18, Explicit), (23, 20, Implicit), (23, 21, Assignment),
    (23, 24, Implicit), (23, 26, Implicit), (23, 700, Implicit), (23, 701, Implicit),
    (23, 790, Assignment), (23, 1560, Explicit), (23, 1700, Implicit), (23, 2202, Implicit), (23, 2203, Implicit),
    (23, 2204, Implicit), (23, 2205, Implicit),
    (23, 2206, Implicit), (23, 4089, Implicit), (23, 4096, Implicit), (23, 4191, Implicit), (24, 20, Assignment),
    (24, 23, Assignment), (24, 26, Implicit), (24, 2202, Implicit), (25, 18, Assignment), (25, 19, Implicit),
    (25, 142, Explicit), (25, 1042, Implicit), (25, 1043, Implicit), (25, 2205, Implicit),
    (25, 14001, Assignment), (26, 20, Assignment), (26, 23, Assignment), (26, 24, Implicit),
    (26, 2202, Implicit), (26, 2203, Implicit),
    (26, 2204, Implicit), (26, 2205, Implicit), (26, 2206, Implicit), (26, 3734, Implicit), (26, 3769, Implicit), (26, 4089, Implicit), (26, 4096, Implicit),
    (26, 4191, Implicit), (114, 3802, Assignment), (142, 25, Assignment), (142, 1042, Assignment), (142, 1043, Assignment),
    (600, 603, Assignment), (601, 600, Explicit), (602, 604, Assignment), (603, 600, Explicit),
    (603, 601, Explicit), (603, 604, Assignment), (603, 718, Explicit), (604, 600, Explicit),
    (604, 602, Assignment), (604, 603, Explicit), (604, 718, Explicit), (650, 25, Assignment),
    (650, 869, Implicit), (650, 1042, Assignment), (650, 1043, Assignment),
    (700, 20, Assignment), (700, 21, Assignment), (700, 23, Assignment), (700, 701, Implicit),
    (700, 1700, Assignment), (701, 20, Assignment), (701, 21, Assignment), (701, 23, Assignment),
    (701, 700, Assignment), (701, 1700, Assignment), (718, 600, Explicit), (718, 603, Explicit),
    (718, 604, Explicit), (774, 829, Implicit), (790, 1700, Assignment), (829, 774, Implicit), (869, 25, Assignment),
    (869, 650, Assignment), (869, 1042, Assignment), (869, 1043, Assignment), (869, 14001, Assignment),
    (1007, 15400, Assignment),
    (1007, 15402, Assignment), (1007, 15404, Assignment), (1009, 14201, Explicit), (1021, 15400, Assignment),
    (1021, 15402, Assignment), (1021, 15404, Assignment), (1022, 15400, Assignment),
    (1022, 15402, Assignment), (1022, 15404, Assignment),
    (1042, 18, Assignment), (1042, 19, Implicit), (1042, 25, Implicit), (1042, 142, Explicit),
    (1042, 1043, Implicit), (1042, 14001, Assignment), (1043, 18, Assignment), (1043, 19, Implicit),
    (1043, 25, Implicit), (1043, 142, Explicit), (1043, 1042, Implicit), (1043, 2205, Implicit),
    (1043, 14001, Assignment), (1082, 1114, Implicit), (1082, 1184, Implicit), (1083, 1186, Implicit),
    (1083, 1266, Implicit), (1114, 1082, Assignment), (1114, 1083, Assignment), (1114, 1184, Implicit),
    (1184, 1082, Assignment), (1184, 1083, Assignment), (1184, 1114, Assignment), (1184, 1266, Assignment),
    (1186, 1083, Assignment), (1231, 15400, Assignment),
    (1231, 15402, Assignment), (1231, 15404, Assignment), (1266, 1083, Assignment), (1560, 20, Explicit), (1560, 23, Explicit),
    (1560, 1562, Implicit), (1562, 1560, Implicit), (1700, 20, Assignment), (1700, 21, Assignment),
    (1700, 23, Assignment), (1700, 700, Implicit), (1700, 701, Implicit), (1700, 790, Assignment),
    (2202, 20, Assignment), (2202, 23, Assignment),
    (2202, 24, Implicit), (2202, 26, Implicit), (2203, 20, Assignment),
    (2203, 23, Assignment), (2203, 26, Implicit),
    (2203, 2204, Implicit), (2204, 20, Assignment), (2204, 23, Assignment),
    (2204, 26, Implicit), (2204, 2203, Implicit),
    (2205, 20, Assignment), (2205, 23, Assignment), (2205, 26, Implicit), (2206, 20, Assignment),
    (2206, 23, Assignment), (2206, 26, Implicit), (3734, 26, Implicit), (3769, 26, Implicit), (3802, 16, Explicit), (3802, 20, Explicit),
    (3802, 21, Explicit), (3802, 23, Explicit), (3802, 114, Assignment), (3802, 700, Explicit),
    (3802, 701, Explicit), (3802, 1700, Explicit), (3904, 4451, Explicit), (3906, 4532, Explicit),
    (3908, 4533, Explicit), (3910, 4534, Explicit), (3912, 4535, Explicit), (3926, 4536, Explicit),
    (4072, 25, Implicit), (4089, 20, Assignment),
    (4089, 23, Assignment), (4089, 26, Implicit), (4096, 20, Assignment), (4096, 23, Assignment),
    (4096, 26, Implicit), (4191, 20, Assignment), (4191, 23, Assignment), (4191, 26, Implicit),
    (5069, 28, Explicit), (14001, 25, Implicit), (14001, 1042, Assignment),
    (14001, 1043, Implicit), (14201, 114, Explicit), (14201, 3802, Explicit), (15400, 1021, Implicit),
    (15400, 15402, Implicit), (15400, 15404, Implicit), (15402, 1021, Assignment), (15402, 15400, Assignment),
    (15402, 15404, Implicit), (15404, 15400, Assignment), (15404, 15402, Assignment),
];
