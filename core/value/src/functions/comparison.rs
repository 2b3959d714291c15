//! Comparison functions and operators.

use super::registry::{FunctionDef, Implementation, Outcome, int};
use crate::datum::Datum;
use crate::expr::CompareOp;
use crate::types::record::Record;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use std::cmp::Ordering;

functions!(
    #[sql(438 num_nulls(ANY) -> INT4, Immutable, lax, variadic)]
    fn num_nulls(values: &[Datum]) -> Outcome {
        let count = values.iter().filter(|datum| datum.is_null()).count();
        Ok(int(count))
    }

    #[sql(3181 record_image_eq(RECORD, RECORD) -> BOOL as "*=", Immutable)]
    #[sql(3182 record_image_ne(RECORD, RECORD) -> BOOL as "*<>", Immutable)]
    #[sql(3183 record_image_lt(RECORD, RECORD) -> BOOL as "*<", Immutable)]
    #[sql(3184 record_image_gt(RECORD, RECORD) -> BOOL as "*>", Immutable)]
    #[sql(3185 record_image_le(RECORD, RECORD) -> BOOL as "*<=", Immutable)]
    #[sql(3186 record_image_ge(RECORD, RECORD) -> BOOL as "*>=", Immutable)]
    fn compare_images(left: &Datum, right: &Datum, function: &FunctionDef) -> Outcome {
        use CompareOp::{Eq, Ge, Gt, Le, Lt, Ne};
        let (Datum::Record(left), Datum::Record(right)) = (left, right) else {
            return Ok(Datum::Null);
        };
        let op = [Eq, Ne, Lt, Gt, Le, Ge][function.oid as usize - 3181];
        Ok(Datum::Bool(op.holds(image_order(left, right)?)))
    }

    #[sql(2160 text_pattern_lt(TEXT, TEXT) -> BOOL as "~<~", Immutable)]
    #[sql(2161 text_pattern_le(TEXT, TEXT) -> BOOL as "~<=~", Immutable)]
    #[sql(2163 text_pattern_ge(TEXT, TEXT) -> BOOL as "~>=~", Immutable)]
    #[sql(2164 text_pattern_gt(TEXT, TEXT) -> BOOL as "~>~", Immutable)]
    #[sql(2174 bpchar_pattern_lt(BPCHAR, BPCHAR) -> BOOL as "~<~", Immutable)]
    #[sql(2175 bpchar_pattern_le(BPCHAR, BPCHAR) -> BOOL as "~<=~", Immutable)]
    #[sql(2177 bpchar_pattern_ge(BPCHAR, BPCHAR) -> BOOL as "~>=~", Immutable)]
    #[sql(2178 bpchar_pattern_gt(BPCHAR, BPCHAR) -> BOOL as "~>~", Immutable)]
    #[sql(14028 citext_pattern_lt(CITEXT, CITEXT) -> BOOL as "~<~", Immutable)]
    #[sql(14029 citext_pattern_le(CITEXT, CITEXT) -> BOOL as "~<=~", Immutable)]
    #[sql(14030 citext_pattern_gt(CITEXT, CITEXT) -> BOOL as "~>~", Immutable)]
    #[sql(14031 citext_pattern_ge(CITEXT, CITEXT) -> BOOL as "~>=~", Immutable)]
    fn compare_bytes(function: &FunctionDef, left: &Datum, right: &Datum) -> Outcome {
        // The name of the operator contains each order that it accepts: `~<=~` accepts `<` and `=`.
        let sign = ['<', '=', '>'][(left.compare(right) as i32 + 1) as usize];
        Ok(Datum::Bool(function.operators[0].contains(sign)))
    }

    #[sql(440 num_nonnulls(ANY) -> INT4, Immutable, lax, variadic)]
    fn num_nonnulls(values: &[Datum]) -> Outcome {
        let count = values.iter().filter(|datum| !datum.is_null()).count();
        Ok(int(count))
    }
);

/// Compares two records by the binary formats of their fields. So `1.0` differs from `1.00`. Nulls come last.
fn image_order(left: &Record, right: &Record) -> Result<Ordering, SqlError> {
    let mismatch = |message: String| Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
    for (at, (one, other)) in left.ty.types().zip(right.ty.types()).enumerate() {
        if one.oid() != other.oid() {
            let one = one.base_name();
            let other = other.base_name();
            let number = at + 1;
            return mismatch(format!(
                "cannot compare dissimilar column types {one} and {other} at record column {number}"
            ));
        }
        let [first, second] = [(left, one), (right, other)].map(|(record, ty)| {
            let value = record.values.get(at).filter(|field| !field.is_null());
            let mut bytes = Vec::new();
            value.iter().try_for_each(|field| field.render_binary(ty, &mut bytes))?;
            work::charge_bytes(bytes.len());
            Ok::<_, SqlError>((value.is_none(), bytes))
        });
        let [first, second] = [first?, second?];
        if first != second {
            return Ok(first.cmp(&second));
        }
    }
    if left.values.len() != right.values.len() {
        return mismatch(
            "cannot compare record types with different numbers of columns".to_owned(),
        );
    }
    Ok(Ordering::Equal)
}

declarations! {
    #[sql(56 boollt(BOOL, BOOL) -> BOOL as "<", Immutable)]
    #[sql(64 int2lt(INT2, INT2) -> BOOL as "<", Immutable)]
    #[sql(66 int4lt(INT4, INT4) -> BOOL as "<", Immutable)]
    #[sql(160 int24lt(INT2, INT4) -> BOOL as "<", Immutable)]
    #[sql(161 int42lt(INT4, INT2) -> BOOL as "<", Immutable)]
    #[sql(241 namelttext(NAME, TEXT) -> BOOL as "<", Immutable)]
    #[sql(248 textltname(TEXT, NAME) -> BOOL as "<", Immutable)]
    #[sql(289 float4lt(FLOAT4, FLOAT4) -> BOOL as "<", Immutable)]
    #[sql(295 float8lt(FLOAT8, FLOAT8) -> BOOL as "<", Immutable)]
    #[sql(301 float48lt(FLOAT4, FLOAT8) -> BOOL as "<", Immutable)]
    #[sql(307 float84lt(FLOAT8, FLOAT4) -> BOOL as "<", Immutable)]
    #[sql(391 array_lt(ANYARRAY, ANYARRAY) -> BOOL as "<", Immutable)]
    #[sql(469 int8lt(INT8, INT8) -> BOOL as "<", Immutable)]
    #[sql(476 int84lt(INT8, INT4) -> BOOL as "<", Immutable)]
    #[sql(655 namelt(NAME, NAME) -> BOOL as "<", Immutable)]
    #[sql(716 oidlt(OID, OID) -> BOOL as "<", Immutable)]
    #[sql(740 text_lt(TEXT, TEXT) -> BOOL as "<", Immutable)]
    #[sql(854 int48lt(INT4, INT8) -> BOOL as "<", Immutable)]
    #[sql(1049 bpcharlt(BPCHAR, BPCHAR) -> BOOL as "<", Immutable)]
    #[sql(1087 date_lt(DATE, DATE) -> BOOL as "<", Immutable)]
    #[sql(1102 time_lt(TIME, TIME) -> BOOL as "<", Immutable)]
    #[sql(1154 timestamptz_lt(TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL as "<", Immutable)]
    #[sql(1164 interval_lt(INTERVAL, INTERVAL) -> BOOL as "<", Immutable)]
    #[sql(1246 charlt(INTERNAL_CHAR, INTERNAL_CHAR) -> BOOL as "<", Immutable)]
    #[sql(1722 numeric_lt(NUMERIC, NUMERIC) -> BOOL as "<", Immutable)]
    #[sql(1852 int28lt(INT2, INT8) -> BOOL as "<", Immutable)]
    #[sql(1858 int82lt(INT8, INT2) -> BOOL as "<", Immutable)]
    #[sql(1949 bytealt(BYTEA, BYTEA) -> BOOL as "<", Immutable)]
    #[sql(2054 timestamp_lt(TIMESTAMP, TIMESTAMP) -> BOOL as "<", Immutable)]
    #[sql(2338 date_lt_timestamp(DATE, TIMESTAMP) -> BOOL as "<", Immutable)]
    #[sql(2364 timestamp_lt_date(TIMESTAMP, DATE) -> BOOL as "<", Immutable)]
    #[sql(2954 uuid_lt(UUID, UUID) -> BOOL as "<", Immutable)]
    #[sql(4039 jsonb_lt(JSONB, JSONB) -> BOOL as "<", Immutable)]
    => Implementation::Compare(CompareOp::Lt);

    #[sql(57 boolgt(BOOL, BOOL) -> BOOL as ">", Immutable)]
    #[sql(73 chargt(INTERNAL_CHAR, INTERNAL_CHAR) -> BOOL as ">", Immutable)]
    #[sql(146 int2gt(INT2, INT2) -> BOOL as ">", Immutable)]
    #[sql(147 int4gt(INT4, INT4) -> BOOL as ">", Immutable)]
    #[sql(162 int24gt(INT2, INT4) -> BOOL as ">", Immutable)]
    #[sql(163 int42gt(INT4, INT2) -> BOOL as ">", Immutable)]
    #[sql(244 namegttext(NAME, TEXT) -> BOOL as ">", Immutable)]
    #[sql(251 textgtname(TEXT, NAME) -> BOOL as ">", Immutable)]
    #[sql(291 float4gt(FLOAT4, FLOAT4) -> BOOL as ">", Immutable)]
    #[sql(297 float8gt(FLOAT8, FLOAT8) -> BOOL as ">", Immutable)]
    #[sql(303 float48gt(FLOAT4, FLOAT8) -> BOOL as ">", Immutable)]
    #[sql(309 float84gt(FLOAT8, FLOAT4) -> BOOL as ">", Immutable)]
    #[sql(392 array_gt(ANYARRAY, ANYARRAY) -> BOOL as ">", Immutable)]
    #[sql(470 int8gt(INT8, INT8) -> BOOL as ">", Immutable)]
    #[sql(477 int84gt(INT8, INT4) -> BOOL as ">", Immutable)]
    #[sql(657 namegt(NAME, NAME) -> BOOL as ">", Immutable)]
    #[sql(742 text_gt(TEXT, TEXT) -> BOOL as ">", Immutable)]
    #[sql(855 int48gt(INT4, INT8) -> BOOL as ">", Immutable)]
    #[sql(1051 bpchargt(BPCHAR, BPCHAR) -> BOOL as ">", Immutable)]
    #[sql(1089 date_gt(DATE, DATE) -> BOOL as ">", Immutable)]
    #[sql(1104 time_gt(TIME, TIME) -> BOOL as ">", Immutable)]
    #[sql(1157 timestamptz_gt(TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL as ">", Immutable)]
    #[sql(1167 interval_gt(INTERVAL, INTERVAL) -> BOOL as ">", Immutable)]
    #[sql(1638 oidgt(OID, OID) -> BOOL as ">", Immutable)]
    #[sql(1720 numeric_gt(NUMERIC, NUMERIC) -> BOOL as ">", Immutable)]
    #[sql(1853 int28gt(INT2, INT8) -> BOOL as ">", Immutable)]
    #[sql(1859 int82gt(INT8, INT2) -> BOOL as ">", Immutable)]
    #[sql(1951 byteagt(BYTEA, BYTEA) -> BOOL as ">", Immutable)]
    #[sql(2057 timestamp_gt(TIMESTAMP, TIMESTAMP) -> BOOL as ">", Immutable)]
    #[sql(2341 date_gt_timestamp(DATE, TIMESTAMP) -> BOOL as ">", Immutable)]
    #[sql(2367 timestamp_gt_date(TIMESTAMP, DATE) -> BOOL as ">", Immutable)]
    #[sql(2958 uuid_gt(UUID, UUID) -> BOOL as ">", Immutable)]
    #[sql(4040 jsonb_gt(JSONB, JSONB) -> BOOL as ">", Immutable)]
    => Implementation::Compare(CompareOp::Gt);

    #[sql(60 booleq(BOOL, BOOL) -> BOOL as "=", Immutable)]
    #[sql(61 chareq(INTERNAL_CHAR, INTERNAL_CHAR) -> BOOL as "=", Immutable)]
    #[sql(62 nameeq(NAME, NAME) -> BOOL as "=", Immutable)]
    #[sql(63 int2eq(INT2, INT2) -> BOOL as "=", Immutable)]
    #[sql(65 int4eq(INT4, INT4) -> BOOL as "=", Immutable)]
    #[sql(67 texteq(TEXT, TEXT) -> BOOL as "=", Immutable)]
    #[sql(158 int24eq(INT2, INT4) -> BOOL as "=", Immutable)]
    #[sql(159 int42eq(INT4, INT2) -> BOOL as "=", Immutable)]
    #[sql(184 oideq(OID, OID) -> BOOL as "=", Immutable)]
    #[sql(240 nameeqtext(NAME, TEXT) -> BOOL as "=", Immutable)]
    #[sql(247 texteqname(TEXT, NAME) -> BOOL as "=", Immutable)]
    #[sql(287 float4eq(FLOAT4, FLOAT4) -> BOOL as "=", Immutable)]
    #[sql(293 float8eq(FLOAT8, FLOAT8) -> BOOL as "=", Immutable)]
    #[sql(299 float48eq(FLOAT4, FLOAT8) -> BOOL as "=", Immutable)]
    #[sql(305 float84eq(FLOAT8, FLOAT4) -> BOOL as "=", Immutable)]
    #[sql(467 int8eq(INT8, INT8) -> BOOL as "=", Immutable)]
    #[sql(474 int84eq(INT8, INT4) -> BOOL as "=", Immutable)]
    #[sql(744 array_eq(ANYARRAY, ANYARRAY) -> BOOL as "=", Immutable)]
    #[sql(852 int48eq(INT4, INT8) -> BOOL as "=", Immutable)]
    #[sql(1048 bpchareq(BPCHAR, BPCHAR) -> BOOL as "=", Immutable)]
    #[sql(1086 date_eq(DATE, DATE) -> BOOL as "=", Immutable)]
    #[sql(1145 time_eq(TIME, TIME) -> BOOL as "=", Immutable)]
    #[sql(1152 timestamptz_eq(TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL as "=", Immutable)]
    #[sql(1162 interval_eq(INTERVAL, INTERVAL) -> BOOL as "=", Immutable)]
    #[sql(1718 numeric_eq(NUMERIC, NUMERIC) -> BOOL as "=", Immutable)]
    #[sql(1850 int28eq(INT2, INT8) -> BOOL as "=", Immutable)]
    #[sql(1856 int82eq(INT8, INT2) -> BOOL as "=", Immutable)]
    #[sql(1948 byteaeq(BYTEA, BYTEA) -> BOOL as "=", Immutable)]
    #[sql(2052 timestamp_eq(TIMESTAMP, TIMESTAMP) -> BOOL as "=", Immutable)]
    #[sql(2340 date_eq_timestamp(DATE, TIMESTAMP) -> BOOL as "=", Immutable)]
    #[sql(2366 timestamp_eq_date(TIMESTAMP, DATE) -> BOOL as "=", Immutable)]
    #[sql(2956 uuid_eq(UUID, UUID) -> BOOL as "=", Immutable)]
    #[sql(4043 jsonb_eq(JSONB, JSONB) -> BOOL as "=", Immutable)]
    => Implementation::Compare(CompareOp::Eq);

    #[sql(70 charne(INTERNAL_CHAR, INTERNAL_CHAR) -> BOOL as "<>", Immutable)]
    #[sql(84 boolne(BOOL, BOOL) -> BOOL as "<>", Immutable)]
    #[sql(144 int4ne(INT4, INT4) -> BOOL as "<>", Immutable)]
    #[sql(145 int2ne(INT2, INT2) -> BOOL as "<>", Immutable)]
    #[sql(157 textne(TEXT, TEXT) -> BOOL as "<>", Immutable)]
    #[sql(164 int24ne(INT2, INT4) -> BOOL as "<>", Immutable)]
    #[sql(165 int42ne(INT4, INT2) -> BOOL as "<>", Immutable)]
    #[sql(185 oidne(OID, OID) -> BOOL as "<>", Immutable)]
    #[sql(245 namenetext(NAME, TEXT) -> BOOL as "<>", Immutable)]
    #[sql(252 textnename(TEXT, NAME) -> BOOL as "<>", Immutable)]
    #[sql(288 float4ne(FLOAT4, FLOAT4) -> BOOL as "<>", Immutable)]
    #[sql(294 float8ne(FLOAT8, FLOAT8) -> BOOL as "<>", Immutable)]
    #[sql(300 float48ne(FLOAT4, FLOAT8) -> BOOL as "<>", Immutable)]
    #[sql(306 float84ne(FLOAT8, FLOAT4) -> BOOL as "<>", Immutable)]
    #[sql(390 array_ne(ANYARRAY, ANYARRAY) -> BOOL as "<>", Immutable)]
    #[sql(468 int8ne(INT8, INT8) -> BOOL as "<>", Immutable)]
    #[sql(475 int84ne(INT8, INT4) -> BOOL as "<>", Immutable)]
    #[sql(659 namene(NAME, NAME) -> BOOL as "<>", Immutable)]
    #[sql(853 int48ne(INT4, INT8) -> BOOL as "<>", Immutable)]
    #[sql(1053 bpcharne(BPCHAR, BPCHAR) -> BOOL as "<>", Immutable)]
    #[sql(1091 date_ne(DATE, DATE) -> BOOL as "<>", Immutable)]
    #[sql(1106 time_ne(TIME, TIME) -> BOOL as "<>", Immutable)]
    #[sql(1153 timestamptz_ne(TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL as "<>", Immutable)]
    #[sql(1163 interval_ne(INTERVAL, INTERVAL) -> BOOL as "<>", Immutable)]
    #[sql(1719 numeric_ne(NUMERIC, NUMERIC) -> BOOL as "<>", Immutable)]
    #[sql(1851 int28ne(INT2, INT8) -> BOOL as "<>", Immutable)]
    #[sql(1857 int82ne(INT8, INT2) -> BOOL as "<>", Immutable)]
    #[sql(1953 byteane(BYTEA, BYTEA) -> BOOL as "<>", Immutable)]
    #[sql(2053 timestamp_ne(TIMESTAMP, TIMESTAMP) -> BOOL as "<>", Immutable)]
    #[sql(2343 date_ne_timestamp(DATE, TIMESTAMP) -> BOOL as "<>", Immutable)]
    #[sql(2369 timestamp_ne_date(TIMESTAMP, DATE) -> BOOL as "<>", Immutable)]
    #[sql(2959 uuid_ne(UUID, UUID) -> BOOL as "<>", Immutable)]
    #[sql(4038 jsonb_ne(JSONB, JSONB) -> BOOL as "<>", Immutable)]
    => Implementation::Compare(CompareOp::Ne);

    #[sql(72 charle(INTERNAL_CHAR, INTERNAL_CHAR) -> BOOL as "<=", Immutable)]
    #[sql(148 int2le(INT2, INT2) -> BOOL as "<=", Immutable)]
    #[sql(149 int4le(INT4, INT4) -> BOOL as "<=", Immutable)]
    #[sql(166 int24le(INT2, INT4) -> BOOL as "<=", Immutable)]
    #[sql(167 int42le(INT4, INT2) -> BOOL as "<=", Immutable)]
    #[sql(242 nameletext(NAME, TEXT) -> BOOL as "<=", Immutable)]
    #[sql(249 textlename(TEXT, NAME) -> BOOL as "<=", Immutable)]
    #[sql(290 float4le(FLOAT4, FLOAT4) -> BOOL as "<=", Immutable)]
    #[sql(296 float8le(FLOAT8, FLOAT8) -> BOOL as "<=", Immutable)]
    #[sql(302 float48le(FLOAT4, FLOAT8) -> BOOL as "<=", Immutable)]
    #[sql(308 float84le(FLOAT8, FLOAT4) -> BOOL as "<=", Immutable)]
    #[sql(393 array_le(ANYARRAY, ANYARRAY) -> BOOL as "<=", Immutable)]
    #[sql(471 int8le(INT8, INT8) -> BOOL as "<=", Immutable)]
    #[sql(478 int84le(INT8, INT4) -> BOOL as "<=", Immutable)]
    #[sql(656 namele(NAME, NAME) -> BOOL as "<=", Immutable)]
    #[sql(717 oidle(OID, OID) -> BOOL as "<=", Immutable)]
    #[sql(741 text_le(TEXT, TEXT) -> BOOL as "<=", Immutable)]
    #[sql(856 int48le(INT4, INT8) -> BOOL as "<=", Immutable)]
    #[sql(1050 bpcharle(BPCHAR, BPCHAR) -> BOOL as "<=", Immutable)]
    #[sql(1088 date_le(DATE, DATE) -> BOOL as "<=", Immutable)]
    #[sql(1103 time_le(TIME, TIME) -> BOOL as "<=", Immutable)]
    #[sql(1155 timestamptz_le(TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL as "<=", Immutable)]
    #[sql(1165 interval_le(INTERVAL, INTERVAL) -> BOOL as "<=", Immutable)]
    #[sql(1691 boolle(BOOL, BOOL) -> BOOL as "<=", Immutable)]
    #[sql(1723 numeric_le(NUMERIC, NUMERIC) -> BOOL as "<=", Immutable)]
    #[sql(1854 int28le(INT2, INT8) -> BOOL as "<=", Immutable)]
    #[sql(1860 int82le(INT8, INT2) -> BOOL as "<=", Immutable)]
    #[sql(1950 byteale(BYTEA, BYTEA) -> BOOL as "<=", Immutable)]
    #[sql(2055 timestamp_le(TIMESTAMP, TIMESTAMP) -> BOOL as "<=", Immutable)]
    #[sql(2339 date_le_timestamp(DATE, TIMESTAMP) -> BOOL as "<=", Immutable)]
    #[sql(2365 timestamp_le_date(TIMESTAMP, DATE) -> BOOL as "<=", Immutable)]
    #[sql(2955 uuid_le(UUID, UUID) -> BOOL as "<=", Immutable)]
    #[sql(4041 jsonb_le(JSONB, JSONB) -> BOOL as "<=", Immutable)]
    => Implementation::Compare(CompareOp::Le);

    #[sql(74 charge(INTERNAL_CHAR, INTERNAL_CHAR) -> BOOL as ">=", Immutable)]
    #[sql(150 int4ge(INT4, INT4) -> BOOL as ">=", Immutable)]
    #[sql(151 int2ge(INT2, INT2) -> BOOL as ">=", Immutable)]
    #[sql(168 int24ge(INT2, INT4) -> BOOL as ">=", Immutable)]
    #[sql(169 int42ge(INT4, INT2) -> BOOL as ">=", Immutable)]
    #[sql(243 namegetext(NAME, TEXT) -> BOOL as ">=", Immutable)]
    #[sql(250 textgename(TEXT, NAME) -> BOOL as ">=", Immutable)]
    #[sql(292 float4ge(FLOAT4, FLOAT4) -> BOOL as ">=", Immutable)]
    #[sql(298 float8ge(FLOAT8, FLOAT8) -> BOOL as ">=", Immutable)]
    #[sql(304 float48ge(FLOAT4, FLOAT8) -> BOOL as ">=", Immutable)]
    #[sql(310 float84ge(FLOAT8, FLOAT4) -> BOOL as ">=", Immutable)]
    #[sql(396 array_ge(ANYARRAY, ANYARRAY) -> BOOL as ">=", Immutable)]
    #[sql(472 int8ge(INT8, INT8) -> BOOL as ">=", Immutable)]
    #[sql(479 int84ge(INT8, INT4) -> BOOL as ">=", Immutable)]
    #[sql(658 namege(NAME, NAME) -> BOOL as ">=", Immutable)]
    #[sql(743 text_ge(TEXT, TEXT) -> BOOL as ">=", Immutable)]
    #[sql(857 int48ge(INT4, INT8) -> BOOL as ">=", Immutable)]
    #[sql(1052 bpcharge(BPCHAR, BPCHAR) -> BOOL as ">=", Immutable)]
    #[sql(1090 date_ge(DATE, DATE) -> BOOL as ">=", Immutable)]
    #[sql(1105 time_ge(TIME, TIME) -> BOOL as ">=", Immutable)]
    #[sql(1156 timestamptz_ge(TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL as ">=", Immutable)]
    #[sql(1166 interval_ge(INTERVAL, INTERVAL) -> BOOL as ">=", Immutable)]
    #[sql(1639 oidge(OID, OID) -> BOOL as ">=", Immutable)]
    #[sql(1692 boolge(BOOL, BOOL) -> BOOL as ">=", Immutable)]
    #[sql(1721 numeric_ge(NUMERIC, NUMERIC) -> BOOL as ">=", Immutable)]
    #[sql(1855 int28ge(INT2, INT8) -> BOOL as ">=", Immutable)]
    #[sql(1861 int82ge(INT8, INT2) -> BOOL as ">=", Immutable)]
    #[sql(1952 byteage(BYTEA, BYTEA) -> BOOL as ">=", Immutable)]
    #[sql(2056 timestamp_ge(TIMESTAMP, TIMESTAMP) -> BOOL as ">=", Immutable)]
    #[sql(2342 date_ge_timestamp(DATE, TIMESTAMP) -> BOOL as ">=", Immutable)]
    #[sql(2368 timestamp_ge_date(TIMESTAMP, DATE) -> BOOL as ">=", Immutable)]
    #[sql(2957 uuid_ge(UUID, UUID) -> BOOL as ">=", Immutable)]
    #[sql(4042 jsonb_ge(JSONB, JSONB) -> BOOL as ">=", Immutable)]
    => Implementation::Compare(CompareOp::Ge);
}
