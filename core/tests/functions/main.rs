//! Checks that every SQL function charges its work and that its work and memory are bounded, with expensive arguments.
//!
//! `cargo bench -p shardforge-benches --bench work` measures the time per unit with the same arguments.

#![allow(unreachable_pub, reason = "the modules are this binary's own")]

use shardforge_core::base::error::sqlstate;
use shardforge_core::base::{limit, work};
use shardforge_core::value::datum::Datum;
use shardforge_core::value::expr::{EvalContext, with_regex};
use shardforge_core::value::functions::{self, FunctionDef, Implementation};
use shardforge_core::value::types::datetime::Zone;

mod hostile;
mod memory;
use hostile::Hostile;

/// The maximum number of bytes that a call may read and write per unit of work. Copying costs a unit for 256
/// bytes. Arguments that a function only measures or passes on may cost half of that.
const BYTES_PER_UNIT_MAX: u64 = 512;
/// The maximum number of units for a call that is not aborted. PostgreSQL takes as long for its largest
/// arguments, such as powers of a billion.
const UNITS_MAX: u64 = 2 * limit::CALL_UNITS_MAX;

fn bytes(datum: &Datum) -> u64 {
    match datum {
        Datum::Array(array) => array.items.len() as u64 * 32,
        Datum::Numeric(number) => number.digits().len() as u64 * 2,
        Datum::Bytea(bytes) => bytes.len() as u64,
        _ => datum.as_str().map_or(0, |text| text.len() as u64), // all others are small
    }
}

fn walk(size: usize, check: impl Fn(&FunctionDef, &[Datum])) {
    let native = |def: &&&FunctionDef| matches!(def.implementation, Implementation::Native(_));
    let mut hostile = Hostile::new(size);
    for def in functions::all().iter().filter(native) {
        for set in 0..hostile::SETS {
            check(def, &hostile.arguments(def, set));
        }
    }
}

#[test]
fn every_function_charges_for_what_it_reads_and_writes() {
    let zone = Zone::utc();
    let context = EvalContext::new(&zone);
    walk(20_000, |def, args| {
        let before = work::total();
        let result = functions::call(def, args, &context);
        let units = work::total() - before;
        let shown = || format!("{}{:?}", def.name, args.iter().map(bytes).collect::<Vec<_>>());
        assert!(units <= UNITS_MAX, "{} took {units} units", shown());
        let written = match &result {
            Ok(datum) => bytes(datum),
            Err(error) => {
                let ours = error.state == sqlstate::INTERNAL_ERROR && def.name != "random";
                assert!(!ours || context.session.is_none(), "{}: {error}", shown());
                0
            }
        };
        let handled = args.iter().map(bytes).sum::<u64>() + written;
        let least = handled / BYTES_PER_UNIT_MAX;
        assert!(least <= units, "{} handled {handled} bytes for {units} units", shown());
        assert!(written <= limit::ARRAY_BYTES_MAX as u64, "{} made {written} bytes", shown());
    });
}

/// The charged work must not depend on what a thread has cached, or runs would not be reproducible.
#[test]
fn the_work_of_a_search_does_not_depend_on_earlier_ones() {
    let text = "abbabaaabbbaaaaaaaaab".repeat(1_000);
    let search = || {
        work::begin_slice(0);
        let before = work::total();
        for pattern in ["a{3}(b+)a{9}", "(a|b)*c", "\\mx"] {
            for from in [0, 99] {
                with_regex(pattern, true, |search| search.find(&text, from)).unwrap();
            }
        }
        work::total() - before
    };
    let first = search();
    assert_eq!(search(), first);
    let fresh = std::thread::scope(|scope| scope.spawn(search).join().unwrap());
    assert_eq!(fresh, first);
}
