//! Expensive arguments for SQL functions: long strings, many digits, deep and wide documents, large arrays and
//! extreme numbers.

use shardforge_core::value::codec::text::parse_text;
use shardforge_core::value::expr::EvalContext;
use shardforge_core::value::types::datetime::Zone;
use std::collections::BTreeMap;

use shardforge_core::value::datum::Datum;
use shardforge_core::value::functions::FunctionDef;
use shardforge_core::value::types::DataType;
use shardforge_core::value::types::interval::Interval;
use shardforge_core::value::types::json::canonical;
use shardforge_core::value::types::numeric::Numeric;

/// The number of argument sets for each function.
pub const SETS: usize = 24;

/// Creates the arguments. Strings, arrays and documents have about `size` bytes.
pub struct Hostile {
    size: usize,
    made: BTreeMap<u32, Vec<Datum>>,
}

impl Hostile {
    pub fn new(size: usize) -> Self {
        Self { size, made: BTreeMap::new() }
    }

    /// Returns a set of arguments for a function.
    pub fn arguments(&mut self, def: &FunctionDef, set: usize) -> Vec<Datum> {
        let mut types = def.args.to_vec();
        if let Some(last) = types.last().copied().filter(|_| def.variadic) {
            types.extend([last; 3]);
        }
        let mut value = |(at, oid): (usize, &u32)| {
            let values = self.made.entry(*oid).or_insert_with(|| values(*oid, self.size));
            // Each parameter changes its value at a different rate, so that the sets combine many values.
            values[set / (1 + at * 2) % values.len()].clone()
        };
        types.iter().enumerate().map(&mut value).collect()
    }
}

fn repeated(part: &str, size: usize) -> String {
    part.repeat((size / part.len()).max(1))
}

fn texts(size: usize) -> Vec<Datum> {
    let long =
        ["a", "é", "%a_", "' \"\\", "1", "ab,", "YYYY", "a "].map(|part| repeated(part, size));
    let short = ["", "a", "[ab]*a[ab]{300}c", "(a|b)+(x)?", "g", "base64", "hex", "escape", "day"];
    long.iter().map(String::as_str).chain(short).map(Datum::text).collect()
}

/// Returns test values of a type, by its OID.
pub fn values(oid: u32, size: usize) -> Vec<Datum> {
    let whole =
        [0, 1, -1, 7, size as i64 / 2, size as i64 * 2, i64::from(i32::MAX), i64::from(i32::MIN)];
    match oid {
        16 => vec![Datum::Bool(true), Datum::Bool(false)],
        17 => [0, 0x61, 0xff].map(|byte: u8| Datum::Bytea(vec![byte; size].into())).to_vec(),
        18 | 19 => vec![Datum::text("a"), Datum::text(&"a".repeat(63))],
        20 => whole.into_iter().chain([i64::MIN, i64::MAX]).map(Datum::Int8).collect(),
        21 => [0, 1, -1, i16::MIN, i16::MAX].map(Datum::Int2).to_vec(),
        23 => whole.iter().map(|value| Datum::Int4(*value as i32)).collect(),
        26 | 28 | 2205 => vec![Datum::Oid(0), Datum::Oid(u32::MAX)],
        114 | 3802 => documents(size),
        700 => [0.0, -1.5, f32::MAX, f32::NAN].map(Datum::Float4).to_vec(),
        701 => [0.0, 0.5, -1.5, 1e308, 1e-300, f64::NAN, f64::INFINITY].map(Datum::Float8).to_vec(),
        1009 => arrays(size).into_iter().skip(1).collect(),
        1082 => [i32::MIN, 0, 2_145_031_948].map(Datum::Date).to_vec(),
        1083 => [0, 86_400_000_000].map(Datum::Time).to_vec(),
        1114 => [i64::MIN, 0, 9_223_371_331_199_999_999].map(Datum::Timestamp).to_vec(),
        1184 => [i64::MIN, 0, 9_223_371_331_199_999_999].map(Datum::Timestamptz).to_vec(),
        1186 => [1, i32::MAX]
            .map(|months| Datum::Interval(Interval { months, days: -months, micros: i64::MAX / 2 }))
            .to_vec(),
        1700 => numbers(size),
        2276 | 2283 | 2776 => [texts(size), numbers(size), arrays(size), documents(size)].concat(),
        2277 => arrays(size),
        2950 => vec![Datum::Uuid(u128::MAX)],
        1007 => vec![
            arrays(size).remove(0),
            Datum::array(DataType::Int4, vec![Datum::Int4(i32::MAX); 3]),
        ],
        1016 => vec![Datum::array(DataType::Int8, vec![Datum::Int8(i64::MAX); 2])],
        1022 => vec![Datum::array(DataType::Float8, vec![Datum::Float8(f64::MAX); 3])],
        1021 => vec![Datum::array(DataType::Float4, vec![Datum::Float4(0.0); 4])],
        22 | 30 => vec![Datum::array(DataType::Oid, vec![Datum::Oid(23)])],
        15201 | 15203 => vec![Datum::array(DataType::compound(oid - 1), compounds(oid - 1, size))],
        3831 => compounds(3926, size),
        4537 => compounds(4536, size),
        // A variadic function gets the elements of these arrays.
        3905 | 3907 | 3909 | 3911 | 3913 | 3927 => compounds(oid - 1, size),
        _ if matches!(DataType::from_oid(oid, -1), Some(DataType::Compound(_))) => {
            compounds(oid, size)
        }
        _ => texts(size), // types for strings
    }
}

fn numbers(size: usize) -> Vec<Datum> {
    let digits = size.min(60_000);
    let long = ["9", "1234567", "50"].map(|part| repeated(part, digits));
    let short = "0|1|-1|2|0.5|9.9|1.00001|30000|-300|5999.9|1e131000|1e-16000|NaN|Infinity";
    let fractions = format!("{}.{}", long[1], repeated("77", digits.min(16_000)));
    let all = short.split('|').chain(long.iter().map(String::as_str)).chain([fractions.as_str()]);
    all.map(|text| Datum::Numeric(Numeric::parse(text).unwrap())).collect()
}

fn arrays(size: usize) -> Vec<Datum> {
    // Each element takes 32 bytes.
    let count = (size / 32).max(2) as i32;
    let text = |number: i32| Datum::text(&number.to_string());
    vec![
        Datum::array(DataType::Int4, (0..count).map(Datum::Int4).collect()),
        Datum::array(DataType::Text, (0..count).map(text).collect()),
        Datum::array(DataType::Text, (0..count).rev().map(text).collect()),
        Datum::array(DataType::Text, vec![text(0), Datum::Null, Datum::text(&"a".repeat(size))]),
        Datum::array(DataType::Text, Vec::new()),
    ]
}

fn documents(size: usize) -> Vec<Datum> {
    let list = |part: &str| format!("[{}1]", repeated(part, size));
    let members = |order: &mut dyn Iterator<Item = usize>| {
        let members: Vec<String> = order.map(|at| format!("\"{at:07}\":{at}")).collect();
        format!("{{{}}}", members.join(","))
    };
    let count = size / 18 + 1;
    let texts = [
        list("1,"),
        list("[1],"),
        list("\"a\\n\","),
        format!("\"{}\"", "é".repeat(size / 2)),
        members(&mut (0..count)),
        members(&mut (0..count).rev()),
        format!("{}{}{}", "[".repeat(100), list("0.5,"), "]".repeat(100)),
        "5".to_owned(),
    ];
    texts.iter().map(|text| Datum::Json(canonical(text).unwrap().into())).collect()
}

/// Returns the values of those texts that a type accepts.
fn compounds(oid: u32, size: usize) -> Vec<Datum> {
    let list = |suffix: &str, separator| {
        (0..size / 12).map(|at| format!("a{at}{suffix}")).collect::<Vec<_>>().join(separator)
    };
    let long = [
        list(":1,2A", " "),
        list("=>b", ","),
        repeated("10", size),
        list("", "."),
        format!("[{}1]", repeated("3e38,", size)),
        repeated("*.", size) + "b",
        repeated("1,2,3,5,", size / 4) + "0,0",
        "1e308,NaN".to_owned(),
        "{(,)}".to_owned(),
        format!(
            "{{{}}}",
            Vec::from_iter((0..size / 12).map(|at| format!("[{at}0,{at}5)"))).join(",")
        ),
        "0,0,1".to_owned(),
        format!("1:999999999:{}", Vec::from_iter((1..size / 8).map(|at| at.to_string())).join(",")),
        format!("<a>{}</a>", repeated("<a b='1'>c</a>", size)),
        "{1:3e38,1000000000:-1e-40}/1000000000".to_owned(),
        format!("[{}1]", repeated("65504,", size)),
        "0,0,1e308,-1".to_owned(),
        repeated("a:* & ", 300) + "!b",
    ];
    let short = "::/0|255.255.255.255|ffffffffffff|-92233720368547758|23:59+15|[0]|english|english_stem|FFFFFFFF/FFFFFFFF|empty|(,)|[0,9223372036854775807)|a|$.**";
    let ty = DataType::from_oid(oid, -1).unwrap();
    let zone = Zone::utc();
    long.iter()
        .map(String::as_str)
        .chain(short.split('|'))
        .filter_map(|text| parse_text(&ty, text, &EvalContext::new(&zone).moment()).ok())
        .collect()
}
