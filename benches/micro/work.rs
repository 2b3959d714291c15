//! Measures the time per unit of work for every SQL function.
//!
//! `cargo bench -p shardforge-benches --bench work`. Functions charge units (`base::work`) before they compute.
//! One unit should take about 0.1 µs. Each function runs with the expensive arguments of
//! `core/tests/functions/main.rs`. The output contains a summary per family and the calls with the largest
//! deviations.

#![allow(unreachable_pub, reason = "the modules are this binary's own")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use shardforge_core::base::work;
use shardforge_core::value::datum::Datum;
use shardforge_core::value::expr::EvalContext;
use shardforge_core::value::functions::{self, FunctionDef, Implementation};
use shardforge_core::value::types::datetime::Zone;

#[path = "../../core/tests/functions/hostile.rs"]
mod hostile;

/// A measured call.
struct Call {
    name: &'static str,
    /// Its arguments, abbreviated.
    shown: String,
    family: &'static str,
    time: Duration,
    units: u64,
}

impl Call {
    fn nanoseconds_per_unit(&self) -> f64 {
        self.time.as_nanos() as f64 / self.units.max(1) as f64
    }
}

fn main() {
    let size = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(1 << 20);
    let zone = Zone::utc();
    let context = EvalContext::new(&zone);
    let mut hostile = hostile::Hostile::new(size);
    let mut calls = Vec::new();
    for def in functions::all() {
        if matches!(def.implementation, Implementation::Native(_)) {
            for set in 0..hostile::SETS {
                calls.push(measure(def, &hostile.arguments(def, set), &context));
            }
        }
    }
    print_families(&calls);
    // Shorter calls do not delay other sessions noticeably.
    calls.retain(|call| Duration::from_micros(50) < call.time);
    calls.sort_by(|left, right| {
        right.nanoseconds_per_unit().total_cmp(&left.nanoseconds_per_unit())
    });
    println!("\ncharge too little:");
    calls.iter().take(40).for_each(print);
    println!("\ncharge too much:");
    calls.iter().rev().take(15).for_each(print);
    calls.sort_by_key(|call| std::cmp::Reverse(call.time));
    println!("\nlongest:");
    calls.iter().take(40).for_each(print);
}

/// Measures a call. Takes the fastest of three runs.
fn measure(def: &'static FunctionDef, args: &[Datum], context: &EvalContext<'_>) -> Call {
    let mut time = Duration::MAX;
    let mut units = 0;
    for _ in 0..3 {
        work::begin_slice(0);
        let before = work::total();
        let start = Instant::now();
        let result = functions::call(def, args, context);
        time = time.min(start.elapsed());
        units = work::total() - before;
        drop(result);
        if Duration::from_millis(100) < time {
            break;
        }
    }
    Call { name: def.name, shown: show(args), family: family(def), time, units }
}

fn family(def: &FunctionDef) -> &'static str {
    let takes = |oids: &[u32]| def.args.iter().any(|oid| oids.contains(oid));
    match () {
        () if takes(&[114, 3802]) || def.name.contains("json") => "json",
        () if takes(&[1700]) => "numeric",
        () if takes(&[2277]) || def.name.contains("array") => "array",
        () if takes(&[17]) => "bytea",
        () if def.name.contains("reg") || def.name.contains("like") => "pattern",
        () if takes(&[25, 1042, 2276, 2283, 2776]) => "text",
        () => "other",
    }
}

fn show(args: &[Datum]) -> String {
    let shown = |datum: &Datum| {
        let text = match datum {
            Datum::Numeric(number) => format!("{} digits", number.digits().len() * 4),
            Datum::Array(array) => format!("{} elements", array.items.len()),
            _ => format!("{datum:?}"), // shortened below
        };
        text.chars().take(24).collect::<String>()
    };
    args.iter().map(shown).collect::<Vec<_>>().join(", ")
}

fn print_families(calls: &[Call]) {
    let mut families: BTreeMap<&str, (Duration, u64)> = BTreeMap::new();
    for call in calls {
        let (time, units) = families.entry(call.family).or_default();
        *time += call.time;
        *units += call.units;
    }
    println!("family      ms   units   ns a unit");
    for (family, (time, units)) in families {
        let each = time.as_nanos() as f64 / units.max(1) as f64;
        println!("{family:8} {:6} {units:9} {each:6.0}", time.as_millis());
    }
}

fn print(call: &Call) {
    let micros = call.time.as_micros();
    let each = call.nanoseconds_per_unit();
    println!(
        "{each:8.0} ns a unit {micros:8} us {:9} units  {}({})",
        call.units, call.name, call.shown
    );
}
