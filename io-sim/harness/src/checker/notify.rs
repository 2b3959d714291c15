//! Checks notifications: they come from committed transactions, none comes twice, and all listeners receive them in one
//! order, which agrees with real time.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_core::base::time::Mono;

use crate::finding::{Checker, Violation};
use crate::history::CallHistory;

/// Checks what all listeners received. `committed` are the ids of all committed transactions.
///
/// # Errors
///
/// The first violation.
pub fn check(history: &CallHistory, committed: &BTreeSet<u64>) -> Result<(), Violation> {
    let wrong = |what: String| Err(Violation::new(Checker::Notifications, what));
    let mut places: Vec<BTreeMap<u64, usize>> = Vec::new();
    for received in &history.received {
        let mut place = BTreeMap::new();
        let mut newest = (Mono::ZERO, 0);
        // Each notification is committed and arrives once, and never after one whose call began after its call ended.
        for (at, id) in received.iter().enumerate() {
            if !committed.contains(id) {
                return wrong(format!("{id} was received, but its transaction did not commit"));
            }
            if place.insert(*id, at).is_some() {
                return wrong(format!("{id} was received twice"));
            }
            let Some(call) = history.sent.get(id) else { continue };
            if call.span.ended < newest.0 {
                return wrong(format!("{id} was received after {}, which is later", newest.1));
            }
            newest = newest.max((call.span.began, *id));
        }
        // Any two listeners receive their common notifications in the same order.
        for (other, earlier) in places.iter().enumerate() {
            let common = received.iter().filter_map(|id| Some((*id, *earlier.get(id)?)));
            let common: Vec<(u64, usize)> = common.collect();
            if let Some([first, second]) = common.array_windows().find(|[a, b]| b.1 < a.1) {
                let first = first.0;
                let second = second.0;
                let this = places.len();
                return wrong(format!(
                    "listener {this} received {first} before {second}, listener {other} after it"
                ));
            }
        }
        places.push(place);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Call, Span, TxnOutcome};

    /// Transaction `id` began at `id` and took `length`.
    fn passes(length: u64, received: &[&[u64]]) -> bool {
        let span = |id| Span { client: 0, began: Mono(id), ended: Mono(id + length) };
        let sent = (1..9).map(|id| (id, Call { span: span(id), fate: TxnOutcome::Committed }));
        let received = received.iter().map(|list| list.to_vec()).collect();
        check(&CallHistory { sent: sent.collect(), received }, &(1..9).collect()).is_ok()
    }

    #[test]
    fn listeners_may_miss_notifications_but_agree_on_the_order() {
        assert!(passes(9, &[&[1, 3, 2, 5], &[3, 2, 4], &[1, 5]]));
        assert!(!passes(9, &[&[1, 3, 2], &[2, 4, 3]]), "different orders");
        assert!(!passes(0, &[&[1, 3, 2]]), "3 began after the end of 2");
    }

    #[test]
    fn repeated_and_invented_notifications_are_found() {
        assert!(!passes(9, &[&[1, 2, 1]]));
        assert!(!passes(9, &[&[1, 10]]));
    }
}
