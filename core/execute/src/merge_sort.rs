//! A stable sort that lets other tasks run in between: it sorts short runs and then merges them, with pauses.

use std::cmp::Ordering;
use std::collections::VecDeque;

use shardforge_base::work;
use shardforge_planner::plan::SortKey;
use shardforge_value::datum::Datum;

/// Length of a run. Sorting it takes about one time slice.
const RUN_ITEMS: usize = 2_000;
/// Number of items to merge between two checks of the time slice.
const MERGED_ITEMS: usize = 128;
/// Work units to sort one item of a run, about one for each comparison.
const RUN_UNITS: u64 = 2;

/// Sorts items. Equal items keep their order. Calls `pause` about once in each time slice.
pub(crate) async fn sorted<T>(
    items: impl ExactSizeIterator<Item = T>,
    order: impl Fn(&T, &T) -> Ordering,
    pause: impl AsyncFn(),
) -> Vec<T> {
    let mut items = items;
    let mut runs = VecDeque::with_capacity(items.len() / RUN_ITEMS + 1);
    while 0 < items.len() {
        let mut run: Vec<T> = items.by_ref().take(RUN_ITEMS).collect();
        run.sort_by(&order);
        work::charge(RUN_UNITS * run.len() as u64);
        pause().await;
        runs.push_back(run);
    }
    // Each round merges neighbouring runs. This keeps the order stable and halves the number of runs.
    while 1 < runs.len() {
        let is_odd = runs.len() % 2 == 1;
        for _ in 0..runs.len() / 2 {
            if let (Some(left), Some(right)) = (runs.pop_front(), runs.pop_front()) {
                runs.push_back(merged(left, right, &order, &pause).await);
            }
        }
        if is_odd {
            runs.rotate_left(1); // the last run had no neighbour
        }
    }
    runs.pop_front().unwrap_or_default()
}

async fn merged<T>(
    left: Vec<T>,
    right: Vec<T>,
    order: impl Fn(&T, &T) -> Ordering,
    pause: impl AsyncFn(),
) -> Vec<T> {
    let mut out = Vec::with_capacity(left.len() + right.len());
    let mut left = left.into_iter().peekable();
    let mut right = right.into_iter().peekable();
    loop {
        let before = out.len();
        while out.len() < before + MERGED_ITEMS {
            let next = match (left.peek(), right.peek()) {
                (Some(a), Some(b)) if order(a, b).is_gt() => right.next(),
                (Some(_), _) => left.next(),
                (None, _) => right.next(),
            };
            let Some(next) = next else { return out };
            out.push(next);
        }
        work::charge(work::COMPARISON * MERGED_ITEMS as u64);
        pause().await;
    }
}

/// Compares the sort keys of two rows.
pub(crate) fn order(keys: &[SortKey], left: &[Datum], right: &[Datum]) -> Ordering {
    let values = left.iter().zip(right);
    let mut orders = keys.iter().zip(values).map(|(key, (left, right))| order_by(key, left, right));
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

/// Compares two values of a sort key.
fn order_by(key: &SortKey, left: &Datum, right: &Datum) -> Ordering {
    match (left.is_null(), right.is_null()) {
        (true, true) => Ordering::Equal,
        (true, false) if key.nulls_first => Ordering::Less,
        (true, false) => Ordering::Greater,
        (false, true) if key.nulls_first => Ordering::Greater,
        (false, true) => Ordering::Less,
        (false, false) if key.descending => right.compare(left),
        (false, false) => left.compare(right),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_sort_in_runs_is_stable() {
        for len in [0, 1, RUN_ITEMS, 5 * RUN_ITEMS + 7, 6 * RUN_ITEMS, 7 * RUN_ITEMS + 1] {
            let items: Vec<(usize, usize)> = (0..len).map(|at| (at * 7_919 % 1_003, at)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);
            let pauses = Cell::new(0);
            let order = |a: &(usize, usize), b: &(usize, usize)| a.0.cmp(&b.0);
            let sort = sorted(items.into_iter(), order, async || pauses.set(pauses.get() + 1));
            assert_eq!(sort.now_or_never(), Some(expected));
            assert!(len / RUN_ITEMS <= pauses.get());
        }
    }
}
