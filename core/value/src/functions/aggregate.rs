//! The signatures of aggregate functions. [`crate::aggregate`] computes them.
//!
//! `count(*)` has no parameter. The value of WITHIN GROUP is the last parameter.

use super::hook::BindHook;
use super::registry::Implementation::Aggregate;
use crate::aggregate::{AggregateKind as Kind, PairStatistic};

declarations! {
    #[sql(2335 array_agg(ANY) -> ANYARRAY, Immutable, bind(BindHook::Stacked))]
    => Aggregate(Kind::ArrayAgg);
    #[sql(2100 avg(INT8) -> NUMERIC, Immutable)]
    #[sql(2101 avg(INT4) -> NUMERIC, Immutable)]
    #[sql(2102 avg(INT2) -> NUMERIC, Immutable)]
    #[sql(2103 avg(NUMERIC) -> NUMERIC, Immutable)]
    => Aggregate(Kind::AvgNumeric);
    #[sql(2104 avg(FLOAT4) -> FLOAT8, Immutable)]
    #[sql(2105 avg(FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::AvgFloat);
    #[sql(2106 avg(INTERVAL) -> INTERVAL, Immutable)]
    => Aggregate(Kind::AvgInterval);
    #[sql(15426 avg(VECTOR) -> VECTOR, Immutable)]
    #[sql(15446 avg(HALFVEC) -> HALFVEC, Immutable)]
    => Aggregate(Kind::AvgVector);
    #[sql(2236 bit_and(INT2) -> INT2, Immutable)]
    #[sql(2238 bit_and(INT4) -> INT4, Immutable)]
    #[sql(2240 bit_and(INT8) -> INT8, Immutable)]
    => Aggregate(Kind::BitAnd);
    #[sql(2237 bit_or(INT2) -> INT2, Immutable)]
    #[sql(2239 bit_or(INT4) -> INT4, Immutable)]
    #[sql(2241 bit_or(INT8) -> INT8, Immutable)]
    => Aggregate(Kind::BitOr);
    #[sql(6164 bit_xor(INT2) -> INT2, Immutable)]
    #[sql(6165 bit_xor(INT4) -> INT4, Immutable)]
    #[sql(6166 bit_xor(INT8) -> INT8, Immutable)]
    => Aggregate(Kind::BitXor);
    #[sql(2242 bit_and(BIT) -> BIT, Immutable)]
    => Aggregate(Kind::Reduce(1673));
    #[sql(2243 bit_or(BIT) -> BIT, Immutable)]
    => Aggregate(Kind::Reduce(1674));
    #[sql(6167 bit_xor(BIT) -> BIT, Immutable)]
    => Aggregate(Kind::Reduce(1675));
    #[sql(2112 sum(MONEY) -> MONEY, Immutable)]
    => Aggregate(Kind::Reduce(894));
    #[sql(15427 sum(VECTOR) -> VECTOR, Immutable)]
    => Aggregate(Kind::Reduce(15418));
    #[sql(15447 sum(HALFVEC) -> HALFVEC, Immutable)]
    => Aggregate(Kind::Reduce(15438));
    #[sql(4301 range_agg(ANYRANGE) -> ANYMULTIRANGE, Immutable)]
    #[sql(6227 range_agg(ANYMULTIRANGE) -> ANYMULTIRANGE, Immutable)]
    => Aggregate(Kind::RangeAgg);
    #[sql(4450 range_intersect_agg(ANYRANGE) -> ANYRANGE, Immutable)]
    => Aggregate(Kind::Reduce(3868));
    #[sql(4389 range_intersect_agg(ANYMULTIRANGE) -> ANYMULTIRANGE, Immutable)]
    => Aggregate(Kind::Reduce(4272));
    #[sql(2517 bool_and(BOOL) -> BOOL, Immutable)]
    #[sql(2519 every(BOOL) -> BOOL, Immutable)]
    => Aggregate(Kind::BoolAnd);
    #[sql(2518 bool_or(BOOL) -> BOOL, Immutable)]
    => Aggregate(Kind::BoolOr);
    #[sql(2829 corr(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::Correlation));
    #[sql(2147 count(ANY) -> INT8, Immutable)]
    => Aggregate(Kind::Count);
    #[sql(2803 count() -> INT8, Immutable)]
    => Aggregate(Kind::CountStar);
    #[sql(2827 covar_pop(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::CovariancePopulation));
    #[sql(2828 covar_samp(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::CovarianceSample));
    #[sql(3175 json_agg(ANYELEMENT) -> JSON, Immutable, bind(BindHook::JsonValue))]
    => Aggregate(Kind::JsonAgg { binary: false, lines: false });
    #[sql(3197 json_object_agg(ANY, ANY) -> JSON, Immutable, bind(BindHook::JsonValue))]
    => Aggregate(Kind::JsonObjectAgg { binary: false });
    #[sql(3267 jsonb_agg(ANYELEMENT) -> JSONB, Immutable, bind(BindHook::JsonValue))]
    => Aggregate(Kind::JsonAgg { binary: true, lines: false });
    #[sql(3270 jsonb_object_agg(ANY, ANY) -> JSONB, Immutable, bind(BindHook::JsonValue))]
    => Aggregate(Kind::JsonObjectAgg { binary: true });
    #[sql(2050 max(ANYARRAY) -> ANYARRAY, Immutable, bind(BindHook::SameType))]
    #[sql(2115 max(INT8) -> INT8, Immutable)]
    #[sql(2116 max(INT4) -> INT4, Immutable)]
    #[sql(2117 max(INT2) -> INT2, Immutable)]
    #[sql(2118 max(OID) -> OID, Immutable)]
    #[sql(2119 max(FLOAT4) -> FLOAT4, Immutable)]
    #[sql(2120 max(FLOAT8) -> FLOAT8, Immutable)]
    #[sql(2122 max(DATE) -> DATE, Immutable)]
    #[sql(2123 max(TIME) -> TIME, Immutable)]
    #[sql(2124 max(TIMETZ) -> TIMETZ, Immutable)]
    #[sql(2125 max(MONEY) -> MONEY, Immutable)]
    #[sql(2126 max(TIMESTAMP) -> TIMESTAMP, Immutable)]
    #[sql(2127 max(TIMESTAMPTZ) -> TIMESTAMPTZ, Immutable)]
    #[sql(2128 max(INTERVAL) -> INTERVAL, Immutable)]
    #[sql(2129 max(TEXT) -> TEXT, Immutable)]
    #[sql(2130 max(NUMERIC) -> NUMERIC, Immutable)]
    #[sql(2244 max(BPCHAR) -> BPCHAR, Immutable)]
    #[sql(3526 max(ANYENUM) -> ANYENUM, Immutable, bind(BindHook::SameType))]
    #[sql(3564 max(INET) -> INET, Immutable)]
    #[sql(2797 max(TID) -> TID, Immutable)]
    #[sql(4189 max(PG_LSN) -> PG_LSN, Immutable)]
    #[sql(5099 max(XID8) -> XID8, Immutable)]
    #[sql(14003 max(CITEXT) -> CITEXT, Immutable)]
    // PostgreSQL 15 lacks these overloads. Stored views can call them.
    #[sql(9216 max(JSONB) -> JSONB, Immutable, bind(BindHook::SameType))]
    #[sql(9217 max(ANYRANGE) -> ANYRANGE, Immutable, bind(BindHook::SameType))]
    #[sql(9218 max(RECORD) -> RECORD, Immutable, bind(BindHook::SameType))]
    #[sql(9219 max(MACADDR) -> MACADDR, Immutable, bind(BindHook::SameType))]
    #[sql(9220 max(VARBIT) -> VARBIT, Immutable, bind(BindHook::SameType))]
    => Aggregate(Kind::Max);
    #[sql(2051 min(ANYARRAY) -> ANYARRAY, Immutable, bind(BindHook::SameType))]
    #[sql(2131 min(INT8) -> INT8, Immutable)]
    #[sql(2132 min(INT4) -> INT4, Immutable)]
    #[sql(2133 min(INT2) -> INT2, Immutable)]
    #[sql(2134 min(OID) -> OID, Immutable)]
    #[sql(2135 min(FLOAT4) -> FLOAT4, Immutable)]
    #[sql(2136 min(FLOAT8) -> FLOAT8, Immutable)]
    #[sql(2138 min(DATE) -> DATE, Immutable)]
    #[sql(2139 min(TIME) -> TIME, Immutable)]
    #[sql(2140 min(TIMETZ) -> TIMETZ, Immutable)]
    #[sql(2141 min(MONEY) -> MONEY, Immutable)]
    #[sql(2142 min(TIMESTAMP) -> TIMESTAMP, Immutable)]
    #[sql(2143 min(TIMESTAMPTZ) -> TIMESTAMPTZ, Immutable)]
    #[sql(2144 min(INTERVAL) -> INTERVAL, Immutable)]
    #[sql(2145 min(TEXT) -> TEXT, Immutable)]
    #[sql(2146 min(NUMERIC) -> NUMERIC, Immutable)]
    #[sql(2245 min(BPCHAR) -> BPCHAR, Immutable)]
    #[sql(3527 min(ANYENUM) -> ANYENUM, Immutable, bind(BindHook::SameType))]
    #[sql(3565 min(INET) -> INET, Immutable)]
    #[sql(2798 min(TID) -> TID, Immutable)]
    #[sql(4190 min(PG_LSN) -> PG_LSN, Immutable)]
    #[sql(5100 min(XID8) -> XID8, Immutable)]
    #[sql(14004 min(CITEXT) -> CITEXT, Immutable)]
    // The least value is as good as any other, and does not depend on the order of the rows.
    #[sql(6291 any_value(ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::SameType))]
    // PostgreSQL 15 lacks these overloads. Stored views can call them.
    #[sql(9221 min(JSONB) -> JSONB, Immutable, bind(BindHook::SameType))]
    #[sql(9222 min(ANYRANGE) -> ANYRANGE, Immutable, bind(BindHook::SameType))]
    #[sql(9223 min(RECORD) -> RECORD, Immutable, bind(BindHook::SameType))]
    #[sql(9224 min(MACADDR) -> MACADDR, Immutable, bind(BindHook::SameType))]
    #[sql(9225 min(VARBIT) -> VARBIT, Immutable, bind(BindHook::SameType))]
    => Aggregate(Kind::Min);
    #[sql(3984 mode(ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::SameType))]
    => Aggregate(Kind::Mode);
    #[sql(3974 percentile_cont(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    #[sql(3976 percentile_cont(FLOAT8, INTERVAL) -> INTERVAL, Immutable)]
    #[sql(3980 percentile_cont(FLOAT8_ARRAY, FLOAT8) -> FLOAT8_ARRAY, Immutable)]
    #[sql(3982 percentile_cont(FLOAT8_ARRAY, INTERVAL) -> INTERVAL_ARRAY, Immutable)]
    => Aggregate(Kind::Percentile { interpolate: true });
    #[sql(3972 percentile_disc(FLOAT8, ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::SameType))]
    #[sql(3978 percentile_disc(FLOAT8_ARRAY, ANYELEMENT) -> ANYARRAY, Immutable, bind(BindHook::Stacked))]
    => Aggregate(Kind::Percentile { interpolate: false });
    #[sql(2822 regr_avgx(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::MeanX));
    #[sql(2823 regr_avgy(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::MeanY));
    #[sql(2818 regr_count(FLOAT8, FLOAT8) -> INT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::Count));
    #[sql(2826 regr_intercept(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::Intercept));
    #[sql(2824 regr_r2(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::Determination));
    #[sql(2825 regr_slope(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::Slope));
    #[sql(2819 regr_sxx(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::SpreadX));
    #[sql(2821 regr_sxy(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::SpreadBoth));
    #[sql(2820 regr_syy(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::Pairs(PairStatistic::SpreadY));
    #[sql(2154 stddev(INT8) -> NUMERIC, Immutable)]
    #[sql(2155 stddev(INT4) -> NUMERIC, Immutable)]
    #[sql(2156 stddev(INT2) -> NUMERIC, Immutable)]
    #[sql(2159 stddev(NUMERIC) -> NUMERIC, Immutable)]
    #[sql(2712 stddev_samp(INT8) -> NUMERIC, Immutable)]
    #[sql(2713 stddev_samp(INT4) -> NUMERIC, Immutable)]
    #[sql(2714 stddev_samp(INT2) -> NUMERIC, Immutable)]
    #[sql(2717 stddev_samp(NUMERIC) -> NUMERIC, Immutable)]
    => Aggregate(Kind::SpreadNumeric { population: false, root: true });
    #[sql(2157 stddev(FLOAT4) -> FLOAT8, Immutable)]
    #[sql(2158 stddev(FLOAT8) -> FLOAT8, Immutable)]
    #[sql(2715 stddev_samp(FLOAT4) -> FLOAT8, Immutable)]
    #[sql(2716 stddev_samp(FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::SpreadFloat { population: false, root: true });
    #[sql(2724 stddev_pop(INT8) -> NUMERIC, Immutable)]
    #[sql(2725 stddev_pop(INT4) -> NUMERIC, Immutable)]
    #[sql(2726 stddev_pop(INT2) -> NUMERIC, Immutable)]
    #[sql(2729 stddev_pop(NUMERIC) -> NUMERIC, Immutable)]
    => Aggregate(Kind::SpreadNumeric { population: true, root: true });
    #[sql(2727 stddev_pop(FLOAT4) -> FLOAT8, Immutable)]
    #[sql(2728 stddev_pop(FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::SpreadFloat { population: true, root: true });
    #[sql(3538 string_agg(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(3545 string_agg(BYTEA, BYTEA) -> BYTEA, Immutable)]
    => Aggregate(Kind::StringAgg);
    #[sql(2901 xmlagg(XML) -> XML, Immutable)]
    => Aggregate(Kind::XmlAgg);
    #[sql(2107 sum(INT8) -> NUMERIC, Immutable)]
    => Aggregate(Kind::SumBigint);
    #[sql(2108 sum(INT4) -> INT8, Immutable)]
    #[sql(2109 sum(INT2) -> INT8, Immutable)]
    => Aggregate(Kind::SumInt);
    #[sql(2110 sum(FLOAT4) -> FLOAT4, Immutable)]
    => Aggregate(Kind::SumFloat4);
    #[sql(2111 sum(FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::SumFloat8);
    #[sql(2113 sum(INTERVAL) -> INTERVAL, Immutable)]
    => Aggregate(Kind::SumInterval);
    #[sql(2114 sum(NUMERIC) -> NUMERIC, Immutable)]
    => Aggregate(Kind::SumNumeric);
    #[sql(2718 var_pop(INT8) -> NUMERIC, Immutable)]
    #[sql(2719 var_pop(INT4) -> NUMERIC, Immutable)]
    #[sql(2720 var_pop(INT2) -> NUMERIC, Immutable)]
    #[sql(2723 var_pop(NUMERIC) -> NUMERIC, Immutable)]
    => Aggregate(Kind::SpreadNumeric { population: true, root: false });
    #[sql(2721 var_pop(FLOAT4) -> FLOAT8, Immutable)]
    #[sql(2722 var_pop(FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::SpreadFloat { population: true, root: false });
    #[sql(2641 var_samp(INT8) -> NUMERIC, Immutable)]
    #[sql(2642 var_samp(INT4) -> NUMERIC, Immutable)]
    #[sql(2643 var_samp(INT2) -> NUMERIC, Immutable)]
    #[sql(2646 var_samp(NUMERIC) -> NUMERIC, Immutable)]
    #[sql(2148 variance(INT8) -> NUMERIC, Immutable)]
    #[sql(2149 variance(INT4) -> NUMERIC, Immutable)]
    #[sql(2150 variance(INT2) -> NUMERIC, Immutable)]
    #[sql(2153 variance(NUMERIC) -> NUMERIC, Immutable)]
    => Aggregate(Kind::SpreadNumeric { population: false, root: false });
    #[sql(2644 var_samp(FLOAT4) -> FLOAT8, Immutable)]
    #[sql(2645 var_samp(FLOAT8) -> FLOAT8, Immutable)]
    #[sql(2151 variance(FLOAT4) -> FLOAT8, Immutable)]
    #[sql(2152 variance(FLOAT8) -> FLOAT8, Immutable)]
    => Aggregate(Kind::SpreadFloat { population: false, root: false });
}
