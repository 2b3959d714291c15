//! Lets a short range of a serial key ask only the shards of its groups.

use super::Scanner;
use crate::scan_keys::key_value;
use crate::scan_steps::Step;
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::Route;
use shardforge_planner::catalog::serial_routing::SerialRouting;
use shardforge_value::datum::Datum;

impl Scanner {
    /// Divides a range of all shards into its first two groups and the rest, if the scan will probably end within these groups.
    pub(super) fn narrow_first_span(&mut self, routing: SerialRouting) -> Option<()> {
        let Step::Span(span, Route::All) = self.steps.front()? else { return None };

        // The edge of a span need not be a key. So its value is only a guess, and the keys of the groups decide.
        let edge = if self.reverse { &span.end } else { &span.start };
        let first =
            self.access.first_key_value(self.access.descriptor.primary()?, edge).ok()?.as_i64()?;
        let direction = if self.reverse { -1 } else { 1 };
        let near = routing.group_of(first.checked_sub(self.reverse.into())?);
        let last_wanted = self.left.filter(|_| self.filter.is_none()).and_then(|left| {
            Some(routing.group_of(first.checked_add(direction * i64::try_from(left).ok()?)?))
        });
        for far in [near, near.checked_add(direction)?] {
            let start = self.first_key(routing, near.min(far))?;
            let end = self.first_key(routing, near.max(far).checked_add(1)?)?;
            let (has_edge, rest) = match self.reverse {
                false => {
                    (start <= *edge && *edge < end, Span { start: end, end: span.end.clone() })
                }
                true => {
                    (start < *edge && *edge <= end, Span { start: span.start.clone(), end: start })
                }
            };
            let rest = Some(rest).filter(|rest| !rest.is_empty());
            if has_edge && (rest.is_none() || last_wanted == Some(far)) {
                let route = Route::Either([near, far].map(|group| routing.group_hash(group)));
                self.steps[0] = Step::Span(span.scanned(rest.as_ref(), self.reverse), route);
                rest.into_iter()
                    .for_each(|rest| self.steps.insert(1, Step::Span(rest, Route::All)));
                return Some(());
            }
        }
        None
    }

    /// Returns the lowest key of a group, or `None` if the column cannot contain it.
    fn first_key(&self, routing: SerialRouting, group: i64) -> Option<Key> {
        let table = &self.access.descriptor;
        let primary = table.primary()?;
        let ty = primary.key_type(table, primary.columns[0].column);
        let value = key_value(&Datum::Int8(routing.first_of(group)?), ty)?;
        Some(self.access.index_prefix(primary, &[value]).into())
    }
}
