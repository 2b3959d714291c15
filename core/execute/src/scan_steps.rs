//! Converts the access of a scan to the keys and spans that it reads.

use std::collections::{BTreeSet, VecDeque};

use crate::key_search::RowSearch;
use crate::run::PlanState;
use crate::scan_keys::{KeyBound, bound, key_value, range};
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_planner::plan::{Access, KeyRange, KeySearch};
use shardforge_sql::context::address;
use shardforge_sql::store::table_access::{TableAccess, corrupted};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// A part of a scan.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Rows by their keys.
    Rows(VecDeque<RoutedKey>),
    /// Rows in a span.
    Span(Span, Route),
    /// Entries of a unique index by their keys.
    Entries(IndexId, VecDeque<RoutedKey>),
    /// Index entries in a span.
    EntrySpan(IndexId, Span, Route),
    /// A range for each value of the first key column.
    Skip(Box<SkippedRange>),
    /// Rows whose keys a search of one or more indexes finds.
    Search(Box<RowSearch>),
    /// Rows in the order of their distance from a vector.
    Nearest(Box<NearestRows>),
}

/// The place of a row in the order of distances. The fields are compared in this order.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct RankedRow {
    /// Whether the distance is null.
    pub(crate) is_null: bool,
    /// The distance.
    pub(crate) distance: Datum,
    /// The key of the row.
    pub(crate) key: Key,
}

/// The progress of a scan with [`Access::Nearest`].
#[derive(Clone, Debug)]
pub(crate) struct NearestRows {
    pub(crate) index: usize,
    pub(crate) value: Datum,
    pub(crate) distance: Expr,
    /// The number of keys that the last round has requested.
    pub(crate) count: usize,
    /// The keys that the index has returned.
    pub(crate) found: BTreeSet<Key>,
    /// Whether the further rounds read the whole table.
    pub(crate) is_exact: bool,
    /// The last row of such a round.
    pub(crate) last: Option<RankedRow>,
}

impl Step {
    /// Returns the step that reads the whole table.
    pub(crate) fn all_rows(table: &TableAccess) -> Self {
        Self::Span(table.span(IndexId(0)), Route::All)
    }

    /// Returns the step that reads a span of an index, or `None` if the span is empty.
    fn span(index: &IndexDescriptor, span: Span, route: Route) -> Option<Self> {
        (!span.is_empty()).then(|| {
            if index.primary {
                Self::Span(span, route)
            } else {
                Self::EntrySpan(index.id, span, route)
            }
        })
    }
}

/// The values of a [`KeyRange`].
#[derive(Clone, Debug)]
struct RangeValues {
    prefix: Row,
    bounds: [KeyBound; 2],
    not_null: bool,
}

impl RangeValues {
    /// Returns the step that reads the keys with the prefix and within the bounds, or `None` if there can be none.
    fn step(&self, table: &TableAccess, index: &IndexDescriptor) -> Option<Step> {
        let bounded_column = index.entry_columns(&table.descriptor).nth(self.prefix.len());
        let span = range(
            bounded_column,
            table.index_prefix(index, &self.prefix),
            &self.bounds,
            self.not_null,
        );
        Step::span(
            index,
            span,
            if self.prefix.is_empty() {
                Route::All
            } else {
                table.index_route(index, &self.prefix)
            },
        )
    }
}

/// A range that is read for each value of the first key column.
#[derive(Clone, Debug)]
pub(crate) struct SkippedRange {
    pub(crate) index: usize,
    /// The keys whose first column has a value that is not read yet.
    pub(crate) rest: Span,
    /// How many keys of `rest` to request in order to find the next value.
    pub(crate) rows_max: usize,
    values: RangeValues,
}

impl SkippedRange {
    /// Returns the step for the value that `key` has in its first column, and removes all keys with that value from `rest`.
    pub(crate) fn take_value(
        &mut self,
        table: &TableAccess,
        key: &Key,
        reverse: bool,
    ) -> Result<Option<Step>, SqlError> {
        let index = &table.descriptor.indexes[self.index];
        self.values.prefix[0] = table.first_key_value(index, key).map_err(corrupted)?;
        let done = Span::prefix(table.index_prefix(index, &self.values.prefix[..1]).into());
        assert!(done.contains(&key.0), "a decoded key has another encoding");
        if reverse {
            self.rest.end = done.start
        } else {
            self.rest.start = done.end
        }
        self.rows_max = 1;
        Ok(self.values.step(table, index))
    }
}

/// The steps for the rows whose index key begins with one of some lists of values. The lists have the same length.
pub(crate) struct KeySteps<'a> {
    table: &'a TableAccess,
    index: &'a IndexDescriptor,
    seen: BTreeSet<Key>,
    pub(crate) steps: VecDeque<Step>,
}

impl<'a> KeySteps<'a> {
    pub(crate) fn new(table: &'a TableAccess, index: usize) -> Self {
        Self {
            table,
            index: &table.descriptor.indexes[index],
            seen: BTreeSet::new(),
            steps: VecDeque::new(),
        }
    }

    /// Adds the step for one list of values, unless the list was added before or contains NULL.
    pub(crate) fn push(&mut self, values: &[Datum]) {
        let table = self.table;
        let index = self.index;
        if values.iter().any(Datum::is_null) {
            return;
        }

        // Several rows can have these values, so they need a span.
        if !index.unique || values.len() < index.columns.len() {
            let prefix = Key::from(table.index_prefix(index, values));
            if self.seen.insert(prefix.clone()) {
                self.steps.extend(Step::span(
                    index,
                    Span::prefix(prefix),
                    table.index_route(index, values),
                ));
            }
            return;
        }

        // At most one row has them. Such keys share a step, so that they are requested together.
        let key = table.complete_key(index, values);
        match self.steps.back_mut() {
            _ if !self.seen.insert(key.0.clone()) => {}
            Some(Step::Rows(keys) | Step::Entries(_, keys)) => keys.push_back(key),
            _ if index.primary => self.steps.push_back(Step::Rows([key].into())),
            _ => self.steps.push_back(Step::Entries(index.id, [key].into())),
        }
    }
}

/// Evaluates the expressions of an access, and returns the steps that read its rows. It reads no row itself.
pub(crate) async fn steps_of(
    access: &Access,
    table: &TableAccess,
    run: &PlanState,
) -> Result<VecDeque<Step>, SqlError> {
    match access {
        Access::Full => Ok([Step::all_rows(table)].into()),
        Access::Range(range) => Ok(range_step(range, table, run).await?.into_iter().collect()),
        Access::Search { keys, .. } if let KeySearch::Addresses(value) = &**keys => {
            Ok([Box::pin(address_step(value, table, run)).await?].into())
        }
        Access::Search { keys, keys_max } => Ok([Step::Search(Box::new(
            Box::pin(RowSearch::new(keys, *keys_max, table, run)).await?,
        ))]
        .into()),
        Access::Points { index, keys } | Access::Prefixes { index, prefixes: keys } => {
            let mut key_steps = KeySteps::new(table, *index);
            for key in keys {
                key_steps.push(&run.values(key, &[]).await?);
            }
            Ok(key_steps.steps)
        }
        &Access::Nearest { index, ref value, ref distance } => {
            let value = run.value(value).await?;
            let distance = (**distance).clone();
            Ok([Step::Nearest(Box::new(NearestRows {
                index,
                value,
                distance,
                count: 0,
                found: BTreeSet::new(),
                is_exact: false,
                last: None,
            }))]
            .into())
        }
        Access::AnyOf { index, prefix, array, suffix } => {
            let mut key_steps = KeySteps::new(table, *index);
            let mut values = run.values(prefix, &[]).await?;
            let ty = key_steps
                .index
                .key_type(&table.descriptor, key_steps.index.columns[prefix.len()].column);
            let Datum::Array(array) = run.value(array).await? else { return Ok(key_steps.steps) };
            values.push(Datum::Null);
            values.extend(run.values(suffix, &[]).await?);
            for value in array.items.iter().filter_map(|item| key_value(item, ty)) {
                run.context.tick(2).await;
                values[prefix.len()] = value;
                key_steps.push(&values);
            }
            Ok(key_steps.steps)
        }
    }
}

/// Returns the step that reads the rows with some values of `ctid`, in the order of their keys.
async fn address_step(
    value: &Expr,
    table: &TableAccess,
    run: &PlanState,
) -> Result<Step, SqlError> {
    let value = run.value(value).await?;
    let mut all = BTreeSet::new();
    let addresses = if let Datum::Array(array) = &value {
        &array.items[..]
    } else {
        std::slice::from_ref(&value)
    };
    for part in addresses.chunks(limit::KEYS_READ_MAX) {
        run.context.tick(2 * part.len()).await;
        let Some(keys) = address::keys(part, table, &run.context) else {
            return Ok(Step::all_rows(table));
        };
        all.extend(table.routed(keys)?);
    }
    Ok(Step::Rows(all.into_iter().collect()))
}

/// Evaluates the prefix and the bounds of a range of an index, and returns the step that reads it. Returns `None` if no row can match.
async fn range_step(
    range: &KeyRange,
    table: &TableAccess,
    run: &PlanState,
) -> Result<Option<Step>, SqlError> {
    let prefix = run.values(&range.prefix, &[]).await?;
    let bounds = [bound(range.low.as_ref(), run).await?, bound(range.high.as_ref(), run).await?];

    // A comparison with NULL is never true. Only a column that is tested with IS NULL can match one.
    let is_null_test = |at: u32| range.nulls >> at & 1 == 1;
    if (0..).zip(&prefix).any(|(at, value)| value.is_null() && !is_null_test(at))
        || bounds.iter().flatten().any(|(values, _)| values[0].is_null())
    {
        return Ok(None);
    }
    let mut values = RangeValues { prefix, bounds, not_null: range.not_null };
    let index = &table.descriptor.indexes[range.index];
    if !range.skips {
        return Ok(values.step(table, index));
    }

    // A skip scan reads the range once for each value of the first key column. `take_value` puts that value in place of this NULL.
    values.prefix.insert(0, Datum::Null);
    Ok(Some(Step::Skip(Box::new(SkippedRange {
        index: range.index,
        rest: table.span(index.id),
        rows_max: 1,
        values,
    }))))
}
