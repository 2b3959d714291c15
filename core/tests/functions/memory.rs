//! Calls every function and cast with arguments that expand, and compares the allocator's peak with the budget.
//!
//! The largest arguments would take too long for all calls. So each call first gets small ones. If its memory grows
//! fast enough to pass the budget with the largest ones, it is repeated with larger ones.
//!
//! `sql/memory.rs` calls the functions that need a session or a window. Those that need arguments from the binder are left to
//! the fuzz target `sql_statements`.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::limit;
use shardforge_core::value::aggregate::{Accumulator, AggregateCall};
use shardforge_core::value::codec::text::parse_text;
use shardforge_core::value::datum::Datum;
use shardforge_core::value::expr::{EvalContext, cast};
use shardforge_core::value::functions::{self, FunctionDef, Implementation};
use shardforge_core::value::types::datetime::Zone;
use shardforge_core::value::types::record::{Record, RowType};
use shardforge_core::value::types::type_table::{TYPES, oid};
use shardforge_core::value::types::{CastContext, DataType, can_cast};

use crate::hostile;

/// The sizes of the arguments in bytes, up to that of the largest stored value.
const SIZES: [usize; 5] = [1 << 10, 2 << 10, 32 << 10, 512 << 10, limit::ROW_BYTES_MAX];
const BUDGET_BYTES: u64 = limit::QUERY_MEMORY_MAX as u64;
/// The rows that are read from a function, and that are given to an aggregate.
const ROWS: usize = 3;
const NUMERIC_ARRAY: u32 = 1231;
const WIDTH: u32 = 4_000_000;
/// Texts with many short parts: the start, the repeated part, and the end.
const DENSE_TEXTS: [[&str; 3]; 9] = [
    ["", "\u{1}", ""],
    ["", "\u{fdfa}", ""],
    ["", "a.", "a"],
    ["", "a|", "a"],
    ["", "a=>b,", "a=>b"],
    ["{", "1,", "1}"],
    ["[", "1,", "1]"],
    ["$", ".a", ""],
    ["<a>", "<a/>", "</a>"],
];

fn parsed(ty: u32, text: &str) -> Datum {
    let ty = DataType::from_oid(ty, -1).unwrap();
    parse_text(&ty, text, &EvalContext::new(&Zone::utc()).moment()).unwrap()
}

/// Returns values of a type that take far less memory than their text or their parsed form.
fn expanding(ty: u32, size: usize) -> Vec<Datum> {
    // With the largest size, the text of the array has 1 GB.
    let number = || parsed(oid::NUMERIC, "1e8000");
    let numbers = || Datum::array(DataType::NUMERIC, vec![number(); size / 64]);
    match ty {
        oid::TEXT => Vec::from(DENSE_TEXTS.map(|[start, part, end]| {
            Datum::text(&[start, &part.repeat(size / part.len() - 4), end].concat())
        })),
        oid::BPCHAR => vec![Datum::Char("a".into(), size as u32)],
        oid::JSON => vec![parsed(ty, &format!("[{}1]", "1e800,".repeat(size / 6 - 1)))],
        oid::ANYARRAY | oid::ANYELEMENT | oid::ANY | NUMERIC_ARRAY => vec![numbers()],
        oid::RECORD | oid::ANYNONARRAY => {
            let field = ("a".to_owned(), DataType::array_of(DataType::NUMERIC));
            vec![Record::datum(&Arc::new(RowType::new(vec![field])), vec![numbers()])]
        }
        _ => Vec::new(), // `hostile` has the large values of all types
    }
}

/// The values of each type and size, and the calls that have passed the budget.
#[derive(Default)]
struct Trial {
    values: BTreeMap<(u32, usize), Vec<Datum>>,
    failures: Vec<String>,
}

impl Trial {
    fn values(&mut self, ty: u32, size: usize) -> &[Datum] {
        let create = || [expanding(ty, size), hostile::values(ty, size)].concat();
        self.values.entry((ty, size)).or_insert_with(create)
    }

    /// Returns choices of one value for each type. They contain each value of each type.
    fn choices(&mut self, types: &[u32]) -> Vec<Vec<usize>> {
        let counts = Vec::from_iter(types.iter().map(|ty| self.values(*ty, SIZES[0]).len()));
        let widest = counts.iter().copied().max().unwrap_or(1);
        let mut choices = Vec::from_iter((0..4 * widest).map(|set| {
            let pick = |(at, count): (usize, &usize)| (set + 7 * at * (set / widest)) % count;
            Vec::from_iter(counts.iter().enumerate().map(pick))
        }));
        choices.sort();
        choices.dedup();
        choices
    }

    /// Checks a call with arguments of these types.
    fn check(&mut self, name: &str, types: &[u32], call: impl Fn(&[Datum])) {
        let mut suspects =
            Vec::from_iter(self.choices(types).into_iter().map(|choice| (0, choice)));
        let mut last_size = 0;
        // Only the calls with the most memory get the next size.
        for (size, kept) in SIZES.into_iter().zip([8, 4, 2, 1, 0]) {
            suspects.retain_mut(|(peak, choice)| {
                let args = Vec::from_iter(types.iter().zip(&*choice).map(|(ty, at)| {
                    let values = self.values(*ty, size);
                    values[at % values.len()].clone()
                }));
                // No statement can compute such an argument.
                if args.iter().any(|value| limit::ARRAY_BYTES_MAX < value.size_bytes()) {
                    return false;
                }
                let last_peak = *peak;
                *peak = allocation_counter::measure(|| call(&args)).bytes_max;
                if size == limit::ROW_BYTES_MAX {
                    println!("{name}{types:?}, values {choice:?}: {} MiB", *peak >> 20);
                }
                if BUDGET_BYTES < *peak {
                    self.failures.push(format!(
                        "{name}{types:?}, values {choice:?} of {size} bytes: {peak}"
                    ));
                    return false;
                }
                let rate = peak.saturating_sub(last_peak) / (size - last_size) as u64;
                BUDGET_BYTES < *peak + rate * (limit::ROW_BYTES_MAX - size) as u64
            });
            suspects.sort_by_key(|(peak, _)| std::cmp::Reverse(*peak));
            suspects.truncate(kept);
            last_size = size;
        }
    }
}

fn call(function: &FunctionDef, args: &[Datum], context: &EvalContext<'_>) -> Result<(), SqlError> {
    let Some(kind) = function.aggregate() else {
        return functions::call_set(function, args, context)?
            .take(ROWS)
            .try_for_each(|row| row.map(drop));
    };
    let returns = DataType::from_oid(function.returns, -1).unwrap_or(DataType::Text);
    let types = args.iter().map(Datum::natural_type).collect();
    let mut accumulator = Accumulator::new(&AggregateCall { kind, args: types, returns });
    (0..ROWS).try_for_each(|_| accumulator.update(args))?;
    accumulator.finish().map(drop)
}

#[test]
fn no_function_takes_more_memory_than_the_budget() {
    let zone = Zone::utc();
    let context = EvalContext::new(&zone);
    let mut trial = Trial::default();
    for function in functions::all() {
        use Implementation::{Session, SessionSet, Set, Window};
        let needs_binder = function.internal && matches!(function.implementation, Set(_));
        if needs_binder || matches!(function.implementation, Session | SessionSet | Window(_)) {
            continue;
        }
        let mut types = function.args.to_vec();
        types.extend(function.args.last().filter(|_| function.variadic));
        trial.check(function.name, &types, |args| drop(call(function, args, &context)));
    }
    assert!(trial.failures.is_empty(), "{:#?}", trial.failures);
}

#[test]
fn no_cast_takes_more_memory_than_the_budget() {
    let zone = Zone::utc();
    let context = EvalContext::new(&zone);
    let mut trial = Trial::default();
    // All arrays share the code that casts their elements.
    let oids =
        TYPES.iter().map(|row| row.oid).chain([oid::INT4_ARRAY, oid::TEXT_ARRAY, NUMERIC_ARRAY]);
    let sources = Vec::from_iter(oids.filter_map(|ty| DataType::from_oid(ty, -1)));
    let wide = [DataType::Char(Some(WIDTH)), DataType::from_oid(oid::BIT, WIDTH as i32).unwrap()];
    let targets = [&sources[..], &wide, &wide.clone().map(DataType::array_of)].concat();
    for from in &sources {
        // For some types `hostile` has no values, or only strings, which are cast as `text`.
        if *from != DataType::Text
            && matches!(trial.values(from.oid(), SIZES[0]), [] | [Datum::Text(_), ..])
        {
            continue;
        }
        for to in targets.iter().filter(|to| can_cast(from, to, CastContext::Explicit)) {
            let name = format!("cast to {to} from ");
            trial
                .check(&name, &[from.oid()], |args| drop(cast(&args[0], from, to, true, &context)));
        }
    }
    assert!(trial.failures.is_empty(), "{:#?}", trial.failures);
}
