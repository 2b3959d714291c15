//! Compares JSON functions with PostgreSQL.

use proptest::prelude::*;

use super::*;
use shardforge_base::error::sqlstate;

#[test]
fn canonical_text_is_that_of_jsonb() {
    for (text, shown) in [
        (r#"{"bb":1,"a":[1,2.50,"x"],"a":null}"#, r#"{"a": null, "bb": 1}"#),
        (r#" [ ] "#, "[]"),
        (r#"{"a":{}}"#, r#"{"a": {}}"#),
        (r#""\u00e9\n\"""#, r#""é\n\"""#),
        (r#""\ud83d\ude00""#, "\"😀\""),
        ("1e3", "1000"),
        ("-0.10", "-0.10"),
        ("true", "true"),
    ] {
        assert_eq!(canonical(text).unwrap(), shown);
    }
}

#[test]
fn values_are_ordered_as_postgres_does() {
    let lines = include_str!("order.tsv").lines().filter(|line| !line.starts_with('#'));
    let values: Vec<(u32, &str)> = lines
        .map(|line| line.split_once('\t').unwrap())
        .map(|(place, value)| (place.parse().unwrap(), value))
        .collect();
    assert!(70 < values.len());
    for (place, value) in &values {
        for (other_place, other) in &values {
            assert_eq!(compare(value, other), place.cmp(other_place), "{value} and {other}");
        }
    }
}

#[test]
fn bad_json_is_refused() {
    for text in ["", "{", "[1,]", "{\"a\" 1}", "01", "1.", "'a'", "nul", "[1] 2", "\"a", "\"\\x\""]
    {
        assert!(check(text).is_err(), "{text}");
    }
    assert!(check(&"[".repeat(100_000)).is_err());
    assert!(canonical(r#""\u0000""#).is_err());
}

#[test]
fn containment_follows_postgres() {
    let contains = |left: &str, right: &str| {
        let left = canonical(left).unwrap();
        let right = canonical(right).unwrap();
        parse(&left, "json").unwrap().contains(&parse(&right, "json").unwrap()).unwrap()
    };
    for (left, right, contained) in [
        ("[1,2,3]", "[3,1]", true),
        ("[1,2,[1,3]]", "[1,3]", false),
        ("[1,2,[1,3]]", "[[1,3]]", true),
        (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"b":1}}"#, true),
        (r#"{"a":{"b":1}}"#, r#"{"b":1}"#, false),
        ("[\"x\"]", "\"x\"", true),
        ("\"x\"", "[\"x\"]", false),
    ] {
        assert_eq!(contains(left, right), contained, "{left} @> {right}");
    }
}

proptest! {
    #[test]
    fn any_text_is_json_or_an_error(text in r#"[\[\]{}",:0-9a-eu\\. -]{0,20}"#) {
        if let Ok(shown) = canonical(&text) {
            prop_assert_eq!(canonical(&shown).unwrap(), shown);
        }
    }
}

/// In PostgreSQL, an empty array is the smallest value, but only if it is not part of another value.
#[test]
fn the_order_is_that_of_postgres() {
    let sorted = ["[]", "null", "\"z\"", "5", "true", "[1]", "[[]]", "[1, 2]", "{}", "{\"a\": 1}"];
    for (at, left) in sorted.iter().enumerate() {
        for (other, right) in sorted.iter().enumerate() {
            assert_eq!(compare(left, right), at.cmp(&other), "{left} and {right}");
        }
    }
    assert!(compare("[1.0]", "[1.00]").is_eq());
}

#[test]
fn equal_values_have_equal_hashes() {
    use std::hash::Hasher;
    let hashed = |text: &str| {
        let mut hasher = shardforge_base::map::FixedHasher::default();
        hash(text, &mut hasher);
        hasher.finish()
    };
    assert_eq!(hashed(r#"{"a.0": [1.0, 20.50]}"#), hashed(r#"{"a.0": [1, 20.5]}"#));
    assert_ne!(hashed("[10]"), hashed("[1]"));
    assert_ne!(hashed(r#"["1.0"]"#), hashed(r#"["1"]"#));
}

/// A number with nine characters can have 131,000 digits, and a deeply nested value has long lines.
#[test]
fn results_that_are_too_large_are_refused() {
    let numbers = format!("[{}1]", "1e131071,".repeat(1_000));
    assert_eq!(canonical(&numbers).unwrap_err().state, sqlstate::PROGRAM_LIMIT_EXCEEDED);
    let deep = format!("{}{}1{}", "[".repeat(120), "1, ".repeat(100_000), "]".repeat(120));
    assert_eq!(pretty(&deep).unwrap_err().state, sqlstate::PROGRAM_LIMIT_EXCEEDED);
}

/// Scalars are found by binary search. Arrays would have to be compared in pairs, which are two hundred
/// million here.
#[test]
fn containment_of_many_parts_is_bounded() {
    let array = |numbers: &mut dyn Iterator<Item = u32>, shown: fn(u32) -> String| {
        format!("[{}]", numbers.map(shown).collect::<Vec<_>>().join(", "))
    };
    let contains = |left: &str, right: &str| {
        parse(left, "json").unwrap().contains(&parse(right, "json").unwrap())
    };
    let scalar = |number: u32| number.to_string();
    let up = array(&mut (0..20_000), scalar);
    let down = array(&mut (0..20_000).rev(), scalar);
    assert_eq!(contains(&up, &down), Ok(true));
    assert_eq!(contains(&up, &array(&mut (1..20_001), scalar)), Ok(false));
    let list = |number: u32| format!("[{number}]");
    let up = array(&mut (0..20_000), list);
    let down = array(&mut (0..20_000).rev(), list);
    let error = contains(&up, &down).unwrap_err();
    assert_eq!(error.state, sqlstate::STATEMENT_TOO_COMPLEX);
}
