//! Describes scans and the conditions of their indexes.

use super::names::scan_names;
use super::output::{ExplainLine, Explanation};
use super::show::show;
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{Access, KeyRange, KeySearch, Lookup, PhysicalPlan, ScanMethod, TableScan};
use shardforge_value::expr::Expr;

impl Explanation {
    pub(super) fn scan(&mut self, scan: &TableScan, depth: usize) {
        // A partitioned table shows the scans of its partitions, under a common node unless there is exactly one.
        if let Some(partitions) = &scan.partitions {
            let has_node = partitions.scans.len() != 1;
            if has_node {
                self.node(
                    depth,
                    if partitions.scans.is_empty() {
                        "Result"
                    } else if partitions.merges {
                        "Merge Append"
                    } else {
                        "Append"
                    },
                )
                .actual = scan.actual.as_ref().map(|actual| actual.rows.clone());
            }
            return partitions.scans.iter().for_each(|part| {
                self.plan(&PhysicalPlan::Scan(part.clone()), depth + usize::from(has_node), &[])
            });
        }
        self.scan_node(scan, scan.access.index(), depth);
        self.index_condition(&conditions(&scan.table, &scan.access), depth);
        if let Access::Nearest { distance, .. } = &scan.access {
            self.detail(depth, &format!("Order By: {}", show(distance, &scan_names(scan))));
        }
        self.filter(scan.filter.as_ref(), &scan_names(scan), depth);

        // A search lists its index scans below the node. Each gets its own counters.
        if let Access::Search { keys, .. } = &scan.access {
            let first = self.lines.len();
            self.search(&scan.table, keys, depth + 1);
            let mut counters = scan.actual.iter().flat_map(|actual| &actual.search);
            for (_, line) in &mut self.lines[first..] {
                if let ExplainLine::Node(node) = line {
                    node.actual = counters.next().cloned();
                }
            }
        }
    }

    /// Describes the right side of a join that uses an index.
    pub(super) fn lookup(
        &mut self,
        lookup: &Lookup,
        left_keys: &[Expr],
        left_names: &[String],
        depth: usize,
    ) {
        let scan = &lookup.scan;
        let names: Vec<_> = left_keys.iter().map(|key| show(key, left_names)).collect();
        self.scan_node(scan, Some(lookup.index), depth);
        self.index_condition(
            &equalities(&lookup.keys, &key_names(&scan.table, lookup.index), &names),
            depth,
        );
        self.filter(scan.filter.as_ref(), &scan_names(scan), depth);
    }

    fn scan_node(&mut self, scan: &TableScan, index: Option<usize>, depth: usize) {
        let table = self.relation_text(&scan.table, scan.alias.as_deref());
        let node = match (index.map(|at| &scan.table.indexes[at].name), scan.method) {
            (Some(index), method) => {
                let kind =
                    if method == ScanMethod::IndexOnly { "Index Only Scan" } else { "Index Scan" };
                let (word, direction) =
                    if scan.reverse { (" Backward", "Backward") } else { ("", "Forward") };
                self.node(depth, &format!("{kind}{word} using {index} on {table}"))
                    .is(kind)
                    .with("Scan Direction", direction)
                    .with("Index Name", index)
            }
            (None, ScanMethod::Blocks) => {
                self.node(depth, &format!("Parallel Seq Scan on {table}")).is("Seq Scan")
            }
            (None, _) if scan.access == Access::Full => {
                self.node(depth, &format!("Seq Scan on {table}"))
            }
            (None, _) => self.node(depth, &format!("Bitmap Heap Scan on {table}")),
        };
        node.on(&scan.table, scan.alias.as_deref());
        node.actual = scan.actual.as_ref().map(|actual| actual.rows.clone());
    }

    fn index_condition(&mut self, parts: &[String], depth: usize) {
        if !parts.is_empty() {
            self.detail(depth, &format!("Index Cond: {}", parts.join(" AND ")));
        }
    }

    /// The nodes have PostgreSQL's names, although the keys are in no bitmap.
    fn search(&mut self, table: &TableDescriptor, keys: &KeySearch, depth: usize) {
        let (index, parts) = match keys {
            KeySearch::Addresses(value) => {
                self.node(depth, "Tid Scan");
                return self.detail(depth, &format!("TID Cond: {}", show(value, &[])));
            }
            KeySearch::Index(access) => {
                (access.index().unwrap_or_default(), conditions(table, access))
            }
            KeySearch::Terms { index, key, operator, value } => (
                *index,
                vec![format!(
                    "({} {operator} {})",
                    key_names(table, *index)[*key],
                    show(value, &[])
                )],
            ),
            KeySearch::Any(parts) | KeySearch::All(parts) => {
                self.node(
                    depth,
                    if let KeySearch::Any(_) = keys { "BitmapOr" } else { "BitmapAnd" },
                );
                return parts.iter().for_each(|part| self.search(table, part, depth + 1));
            }
        };
        let name = &table.indexes[index].name;
        self.node(depth, &format!("Bitmap Index Scan on {name}")).with("Index Name", name);
        self.index_condition(&parts, depth);
    }
}

fn key_names(table: &TableDescriptor, index: usize) -> Vec<String> {
    let index = &table.indexes[index];
    index.entry_columns(table).map(|key| index.key_name(table, key.column)).collect()
}

fn listed<'a>(values: impl IntoIterator<Item = &'a Expr>) -> String {
    values.into_iter().map(|value| show(value, &[])).collect::<Vec<_>>().join(", ")
}

/// Returns `(column = value)` for each value of a key prefix.
fn equalities(prefix: &[Expr], columns: &[String], names: &[String]) -> Vec<String> {
    prefix
        .iter()
        .zip(columns)
        .map(|(value, column)| format!("({column} = {})", show(value, names)))
        .collect()
}

fn conditions(table: &TableDescriptor, access: &Access) -> Vec<String> {
    let columns = access.index().map(|at| key_names(table, at)).unwrap_or_default();
    match access {
        Access::Full | Access::Search { .. } | Access::Nearest { .. } => Vec::new(),
        Access::Points { keys, .. } | Access::Prefixes { prefixes: keys, .. } => {
            let columns = columns[..keys.first().map_or(0, Vec::len)].join(", ");
            let any = if keys.len() == 1 { "" } else { "ANY " };
            vec![format!(
                "(({columns}) = {any}({}))",
                keys.iter().map(listed).collect::<Vec<_>>().join("; ")
            )]
        }
        Access::AnyOf { prefix, array, suffix, .. } => [
            equalities(prefix, &columns, &[]),
            vec![format!("({} = ANY ({}))", columns[prefix.len()], show(array, &[]))],
            equalities(suffix, &columns[prefix.len() + 1..], &[]),
        ]
        .concat(),
        Access::Range(range) => range_conditions(range, &columns[usize::from(range.skips)..]),
    }
}

fn range_conditions(range: &KeyRange, columns: &[String]) -> Vec<String> {
    let mut parts = equalities(&range.prefix, columns, &[]);
    let next = &columns[range.prefix.len()..];
    for at in (0..parts.len()).filter(|at| range.nulls >> at & 1 == 1) {
        parts[at] = format!("({} IS NULL)", columns[at]);
    }
    for (bound, sign) in range.low.iter().zip([">"]).chain(range.high.iter().zip(["<"])) {
        let keys = next[..=bound.tail.len()].join(", ");
        let values = listed([&bound.value].into_iter().chain(&bound.tail));
        let equal = if bound.inclusive { "=" } else { "" };
        parts.push(if bound.tail.is_empty() {
            format!("({keys} {sign}{equal} {values})")
        } else {
            format!("(ROW({keys}) {sign}{equal} ROW({values}))")
        });
    }
    if range.not_null && parts.len() == range.prefix.len() {
        parts.push(format!("({} IS NOT NULL)", next[0]));
    }
    parts
}
