//! Table inheritance, and the conversion of rows between a table and the tables below it.
//!
//! See `docs/decisions/0911-inheritance.md`.
//!
//! # Invariants
//!
//! * A child has each column and each inheritable CHECK constraint of its parents, under the same name.
//! * A table with parents or children neither is nor has partitions.

use std::collections::BTreeSet;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use shardforge_base::codec::is_default;
use shardforge_base::work;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

use super::descriptor::{CheckDescriptor, ColumnDescriptor, TableDescriptor};
use super::snapshot::Catalog;

/// What a table has from INHERITS.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Inheritance {
    /// The OIDs of its parents.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parents: Vec<u32>,
    /// Ids of the columns that only parents define. Such a column is dropped with the last definition.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: BTreeSet<u16>,
    /// The same for the OIDs of CHECK constraints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checks: BTreeSet<u32>,
}

impl TableDescriptor {
    /// Returns the descriptor of a *family*: the rows of this table and of its descendants, which are the `members`.
    /// The keys and constraints of the table do not hold for it. Its last column has no name, and contains `tableoid`.
    pub(crate) fn family(&self, members: Vec<u32>) -> Self {
        let mut family = Self {
            members,
            indexes: Vec::new(),
            hidden_rowid: true,
            shard_key: Vec::new(),
            serial_routing: None,
            checks: Vec::new(),
            ..self.clone()
        };
        family.columns.iter_mut().for_each(|column| column.nullable = true);
        family.columns.push(ColumnDescriptor::new(self.next_column(), "", DataType::Oid));
        family
    }

    /// Whether this is the derived descriptor of a table with its descendants.
    #[inline]
    pub fn is_family(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether its rows are those of other descriptors.
    #[inline]
    pub fn has_parts(&self) -> bool {
        self.routing().is_some() || self.is_family()
    }

    /// Returns the OIDs of these descriptors.
    pub fn part_oids(&self) -> impl DoubleEndedIterator<Item = u32> {
        let parts = self.routing().into_iter().flat_map(|partitioning| &partitioning.parts);
        parts.map(|part| part.oid).chain(self.members.iter().copied())
    }

    /// Whether this is a partition whose columns may have another order than in its table.
    pub fn is_reordered(&self) -> bool {
        self.parent.as_ref().is_some_and(|link| link.is_reordered)
    }

    /// Returns the ordinal that a column has in a table above or below this one.
    pub fn ordinal_in(&self, other: &Self, at: usize) -> Option<usize> {
        let name = &self.columns.get(at)?.name;
        if other.columns.get(at).is_some_and(|column| column.name == *name) {
            return Some(at);
        }
        work::charge(other.columns.len() as u64);
        other.ordinal(name)
    }

    /// Returns the id that a column has in such a table. It stays the same if that table lacks the column.
    pub fn id_in(&self, other: &Self, id: u16) -> u16 {
        let at = self.columns.partition_point(|column| column.id < id);
        self.ordinal_in(other, at).map_or(id, |at| other.columns[at].id)
    }

    /// Returns one of its CHECK constraints with the columns of such a table.
    pub fn check_in(&self, other: &Self, check: &CheckDescriptor) -> CheckDescriptor {
        let mut copy = check.clone();
        copy.expr.move_columns(|id| self.id_in(other, id));
        copy.columns.iter_mut().for_each(|id| *id = self.id_in(other, *id));
        copy
    }

    /// Returns the value of each column over a row of one of its parts, or `None` if both have the same rows.
    pub fn columns_over(&self, part: &Self) -> Option<Vec<Expr>> {
        let value = |(at, column): (usize, &ColumnDescriptor)| match self.ordinal_in(part, at) {
            Some(at) => Expr::Column(at),
            None if column.name.is_empty() => Expr::Const(Datum::Oid(part.oid), DataType::Oid),
            None => Expr::Const(Datum::Null, column.ty.clone()),
        };
        (self.is_family() || part.is_reordered())
            .then(|| self.columns.iter().enumerate().map(value).collect())
    }

    /// Sets the columns of a row that a row of a table above or below this one has, too.
    pub fn assign_from(&self, row: &mut [Datum], other: &Self, values: &[Datum]) {
        for (at, (value, column)) in row.iter_mut().zip(&self.columns).enumerate() {
            if let Some(at) = self.ordinal_in(other, at) {
                value.clone_from(&values[at]);
            } else if column.name.is_empty() {
                *value = Datum::Oid(other.oid);
            }
        }
    }

    /// Converts a row of such a table. Columns that it lacks are NULL.
    pub fn row_from(&self, other: &Self, values: &[Datum]) -> Row {
        let mut row = vec![Datum::Null; self.columns.len()];
        self.assign_from(&mut row, other, values);
        row
    }

    /// Whether its children get a CHECK constraint with this name.
    pub fn passes_check(&self, name: &str) -> bool {
        self.checks.iter().any(|check| check.name == name && !check.no_inherit)
    }
}

impl Catalog {
    /// Returns the OIDs of the tables that name a table in INHERITS.
    pub fn child_tables(&self, oid: u32) -> impl Iterator<Item = u32> {
        let holder = if self.present.is_some() { self.holder_of(oid) } else { self };
        let links = holder.child_tables.after(move |link| link.0 < oid);
        links.map_while(move |((parent, child), ())| (*parent == oid).then_some(*child))
    }

    /// Returns the OIDs of its partitions or child tables.
    pub fn children(&self, table: &TableDescriptor) -> Vec<u32> {
        table.part_oids().chain(self.child_tables(table.oid)).collect()
    }

    /// Returns the tables of which a table is a partition or a child table.
    pub fn parents<'a>(
        &'a self,
        table: &'a TableDescriptor,
    ) -> impl Iterator<Item = &'a Rc<TableDescriptor>> {
        let named = table.inheritance.parents.iter().filter_map(|oid| self.table_by_oid(*oid));
        named.chain(self.parent_of(table))
    }

    /// Returns a table and its children at all levels, each once. Temporary ones must be in a schema of `path`.
    pub fn descendants<'a>(
        &'a self,
        table: &'a Rc<TableDescriptor>,
        path: &[String],
    ) -> Vec<&'a Rc<TableDescriptor>> {
        let mut all = vec![table];
        let mut seen = BTreeSet::new();
        let mut at = 0;
        while let Some(next) = all.get(at) {
            work::charge(work::ROW);
            let new = self.children(next).into_iter().filter(|oid| seen.insert(*oid));
            all.extend(new.filter_map(|oid| self.table_by_oid(oid)).filter(|child| {
                !child.schema.starts_with("pg_temp")
                    || child.schema == table.schema
                    || path.contains(&child.schema)
            }));
            at += 1;
        }
        all
    }
}
