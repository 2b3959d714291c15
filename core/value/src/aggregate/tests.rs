//! Compares aggregates with PostgreSQL 15, whose results are in `cases.tsv`.

use super::*;
use crate::codec::text::parse_text;
use crate::codec::text::tests::{check_cases, named_type, shown};
use crate::types::datetime::{Moment, Zone};

fn feed(call: &AggregateCall, values: &[Datum]) -> Result<Accumulator, SqlError> {
    let mut accumulator = Accumulator::new(call);
    for value in values {
        accumulator.update(&[value.clone(), Datum::text(", ")])?;
    }
    Ok(accumulator)
}

fn parse_case(fields: &[&str], zone: &Zone) -> (AggregateCall, Vec<Datum>) {
    let ty = named_type(fields[1]);
    let args = if fields[0] == "string_agg" {
        vec![DataType::Text, DataType::Text]
    } else {
        vec![ty.clone()]
    };
    let words = fields[2].split('|').filter(|word| *word != "(none)");
    let values = words.map(|word| match word {
        "\\N" => Datum::Null,
        _ => parse_text(&ty, word, &Moment::new(0, zone)).unwrap(),
    });
    let overloads = crate::functions::candidates(fields[0]);
    let taking = |ty: &DataType| overloads.iter().find(|def| def.args.first() == Some(&ty.oid()));
    let def = [&ty, &DataType::AnyArray, &DataType::Any].into_iter().find_map(taking).unwrap();
    let returns = match DataType::from_oid(def.returns, -1).unwrap() {
        DataType::AnyArray => DataType::array_of(ty.element().unwrap_or(ty.clone())),
        returns => returns,
    };
    (AggregateCall { kind: def.aggregate().unwrap(), args, returns }, values.collect())
}

#[test]
fn aggregates_agree_with_postgres() {
    let zone = Zone::parse("America/New_York").unwrap();
    check_cases(include_str!("cases.tsv"), |fields| {
        let (call, values) = parse_case(fields, &zone);
        let result = feed(&call, &values).and_then(|accumulator| accumulator.finish());
        (3, shown(result, &call.returns, &zone))
    });
}

#[test]
fn a_merged_sum_of_real_does_not_overflow_unnoticed() {
    let (call, values) = parse_case(&["sum", "float4", "3e38"], &Zone::parse("UTC").unwrap());
    let mut left = feed(&call, &values).unwrap();
    let error = left.merge(feed(&call, &values).unwrap()).unwrap_err();
    assert_eq!(
        error.to_string(),
        feed(&call, &[values.clone(), values].concat()).unwrap_err().to_string()
    );
}

/// Partial results of two shards merge into the result for all rows.
#[test]
fn partial_results_merge() {
    let zone = Zone::utc();
    let mut merged_count = 0;
    for line in include_str!("cases.tsv").lines().filter(|line| !line.starts_with('#')) {
        let fields: Vec<&str> = line.split('\t').collect();
        let (call, values) = parse_case(&fields, &zone);
        // Sums of floats depend on the order of the rows. `string_agg` cannot be merged.
        let exact = !matches!(
            call.kind,
            AggregateKind::SpreadFloat { .. } | AggregateKind::StringAgg | AggregateKind::SumFloat4
        ) && !matches!(fields[1], "float4" | "float8");
        let Ok(whole) = feed(&call, &values).and_then(|whole| whole.finish()) else { continue };
        for split in (0..=values.len()).filter(|_| exact) {
            let mut left = feed(&call, &values[..split]).unwrap();
            let right = feed(&call, &values[split..]).unwrap();
            let bytes = postcard::to_vec(&right).unwrap();
            left.merge(postcard::from_bytes(&bytes).unwrap()).unwrap();
            assert_eq!(left.finish().unwrap(), whole, "{line} split at {split}");
            merged_count += 1;
        }
    }
    assert!(100 < merged_count, "only {merged_count} merges");
}
