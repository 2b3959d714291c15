//! Partitions. A partition is a table with its own rows and indexes. A partitioned table has no rows, and routes them.
//!
//! See `docs/decisions/0800-partitions-as-tables.md`.
//!
//! # Invariants
//!
//! * A column has the same name and type in a table and in its partitions. Its id and its ordinal may differ.
//! * Each partition has a copy of each valid index, constraint and row trigger of its table.
//! * The bounds of a table do not overlap. They are in ascending order, and the default is the last one.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use shardforge_base::codec::Reader;
use shardforge_base::codec::is_default;
use shardforge_base::work;
use shardforge_parser::ast::{PartitionBound, PartitionStrategy, RangeEnd};
use shardforge_value::codec::{decode_field, encode_field, partition_hash};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};

use super::descriptor::{IndexColumn, IndexDescriptor, TableDescriptor};
use super::index::IndexOptions;
use super::snapshot::Catalog;
use shardforge_value::types::DataType;

/// The partition key of a table, and its partitions.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Partitioning {
    /// The kind of its bounds.
    pub strategy: PartitionStrategy,
    /// The columns and expressions of the key, in the form of an index. It has no entries.
    pub key: IndexDescriptor,
    /// The positions of the keys with the type `"char"`. Their values are strings, but have the hash of a number.
    #[serde(default, skip_serializing_if = "is_default")]
    pub byte_keys: Vec<usize>,
    /// Its partitions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parts: Vec<TablePartition>,
    /// The former partition between the two transactions of DETACH CONCURRENTLY. It has no rows of the table, but keeps its bound.
    #[serde(default, skip_serializing_if = "is_default")]
    pub detaching: Option<TablePartition>,
    /// The partitions from before a statement has waited for ATTACH PARTITION. Its scans read these. Not stored.
    #[serde(skip)]
    pub before_wait: Option<Box<Self>>,
}

/// One partition in the descriptor of its table.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TablePartition {
    /// The OID of the partition.
    pub oid: u32,
    /// The keys that belong to it.
    #[serde(serialize_with = "store_bound")]
    pub bound: PartitionBound<Datum>,
}

/// Returns the values of a bound, each with the number of its key.
fn values_mut(bound: &mut PartitionBound<Datum>) -> Vec<(usize, &mut Datum)> {
    match bound {
        PartitionBound::List(all) => all.iter_mut().map(|value| (0, value)).collect(),
        PartitionBound::Range(low, high) => {
            let ends = low.iter_mut().enumerate().chain(high.iter_mut().enumerate());
            ends.filter_map(
                |(at, end)| if let RangeEnd::Value(value) = end { Some((at, value)) } else { None },
            )
            .collect()
        }
        PartitionBound::Hash(..) | PartitionBound::Default => Vec::new(),
    }
}

/// A compound value has no serialized form of its own. It is stored as an array with one element.
fn store_bound<S: serde::Serializer>(
    bound: &PartitionBound<Datum>,
    out: S,
) -> Result<S::Ok, S::Error> {
    let mut bound = bound.clone();
    for (_, value) in values_mut(&mut bound) {
        if let Datum::Compound(_) = value {
            *value = Datum::array(value.natural_type(), vec![value.clone()]);
        }
    }
    bound.serialize(out)
}

/// The partitioned table in the descriptor of a partition.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ParentTable {
    /// The OID of the table.
    pub oid: u32,
    /// By the OID of an index, constraint or trigger of the table: that of the partition's copy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copies: BTreeMap<u32, u32>,
    /// Whether the columns had another order than those of the table when the partition was attached.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_reordered: bool,
}

/// Compares an end of a range with a whole key.
fn compare(end: &[RangeEnd<Datum>], key: &[Datum]) -> Ordering {
    let each = |(end, value): (&RangeEnd<Datum>, &Datum)| match end {
        RangeEnd::Min => Ordering::Less,
        RangeEnd::Value(end_value) => end_value.cmp(value),
        RangeEnd::Max => Ordering::Greater,
    };
    end.iter().zip(key).map(each).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

impl Partitioning {
    /// Returns a key without partitions. `options` has its expressions.
    pub fn new(
        strategy: PartitionStrategy,
        columns: Vec<IndexColumn>,
        options: IndexOptions,
    ) -> Self {
        let (id, oid, name, unique, primary, constraint) = Default::default();
        Self {
            strategy,
            key: IndexDescriptor { id, oid, name, unique, primary, constraint, columns, options },
            byte_keys: Vec::new(),
            parts: Vec::new(),
            detaching: None,
            before_wait: None,
        }
    }

    /// Adds a partition whose bound overlaps no other.
    pub fn add(&mut self, oid: u32, bound: PartitionBound<Datum>) {
        let at = self.parts.partition_point(|part| match (&part.bound, &bound) {
            (PartitionBound::List(listed_values), PartitionBound::List(new)) => {
                listed_values.iter().min() < new.iter().min()
            }
            (part_bound, new) => part_bound < new,
        });
        self.parts.insert(at, TablePartition { oid, bound });
    }

    /// Returns the OID of the default partition.
    pub fn default_part(&self) -> Option<u32> {
        self.parts.last().filter(|part| part.bound == PartitionBound::Default).map(|part| part.oid)
    }

    /// Returns the partitions, and the one whose detach is pending.
    pub fn bounded(&self) -> impl Iterator<Item = &TablePartition> {
        self.parts.iter().chain(&self.detaching)
    }

    fn bounded_mut(&mut self) -> impl Iterator<Item = &mut TablePartition> {
        self.parts.iter_mut().chain(&mut self.detaching)
    }

    /// Returns the bound of the partition with an OID.
    pub fn bound_of(&self, oid: u32) -> Option<&PartitionBound<Datum>> {
        self.bounded().find(|part| part.oid == oid).map(|part| &part.bound)
    }

    fn hash(&self, key: &[Datum]) -> u64 {
        let mut key = std::borrow::Cow::Borrowed(key);
        for &at in &self.byte_keys {
            if let Some(text) = key[at].as_str() {
                key.to_mut()[at] = Datum::Int4(text.bytes().next().map_or(0, i32::from));
            }
        }
        partition_hash(&key)
    }

    /// Returns the OID of the partition for a key, which has one value for each of its columns.
    pub fn find(&self, key: &[Datum]) -> Option<u32> {
        let hash = if self.strategy == PartitionStrategy::Hash { self.hash(key) } else { 0 };
        let mut candidates = &self.parts[..];
        if self.strategy == PartitionStrategy::Range {
            let at = candidates.partition_point(|part| matches!(&part.bound, PartitionBound::Range(_, high) if compare(high, key).is_le()));
            candidates = candidates.get(at..=at).unwrap_or_default();
        }
        work::charge(candidates.len() as u64 / 8);
        let found = candidates.iter().find(|part| match &part.bound {
            PartitionBound::Range(low, _) => {
                !key.iter().any(Datum::is_null) && compare(low, key).is_le()
            }
            PartitionBound::List(values) => {
                work::charge(values.len() as u64 / 8);
                values.contains(&key[0])
            }
            PartitionBound::Hash(modulus, remainder) => {
                hash % u64::from(*modulus) == u64::from(*remainder)
            }
            PartitionBound::Default => false,
        });
        found.map(|part| part.oid).or_else(|| self.default_part())
    }
}

impl TableDescriptor {
    /// Takes the compound values of stored bounds out of their arrays.
    pub(super) fn restore_bounds(&mut self) {
        let Some(partitioning) = &self.partitioning else { return };
        let types = self.key_types(partitioning);
        let are_compound =
            Vec::from_iter(types.map(|ty| matches!(ty, Some(DataType::Compound(_)))));
        let parts =
            self.partitioning.iter_mut().flat_map(|partitioning| partitioning.bounded_mut());
        for (at, value) in parts.flat_map(|part| values_mut(&mut part.bound)) {
            if let (Datum::Array(stored), Some(true)) = (&*value, are_compound.get(at)) {
                *value = stored.items.first().cloned().unwrap_or_default();
            }
        }
    }

    /// Returns [`Self::routing`] in its stored form or back from it, if they differ. A value of a user-defined type with
    /// parts is stored as bytes, because only the catalog has its type.
    pub(super) fn converted_bounds(&self, is_stored: bool) -> Option<Partitioning> {
        let partitioning = self.routing()?;
        let has_parts =
            |ty: &&DataType| ty.user_oid().is_some() && !matches!(ty, DataType::Enum(_));
        let types = Vec::from_iter(self.key_types(partitioning).map(|ty| ty.filter(has_parts)));
        let mut new = types.iter().any(Option::is_some).then(|| partitioning.clone())?;
        for (at, value) in new.bounded_mut().flat_map(|part| values_mut(&mut part.bound)) {
            let (Some(Some(ty)), mut bytes) = (types.get(at), Vec::new()) else { continue };
            // The type may not be complete yet. The catalog then decodes the table again.
            if let (Datum::Bytea(stored), false) = (&*value, is_stored)
                && let Ok(whole) = decode_field(&mut Reader::new(stored), ty)
            {
                *value = whole;
            } else if is_stored && encode_field(&mut bytes, ty, value) {
                *value = Datum::Bytea(bytes.into());
            }
        }
        Some(new)
    }

    fn key_types<'a>(
        &'a self,
        partitioning: &'a Partitioning,
    ) -> impl Iterator<Item = Option<&'a DataType>> {
        partitioning.key.columns.iter().map(|key| {
            match key.column.checked_sub(super::index::FIRST_EXPRESSION) {
                Some(at) => partitioning
                    .key
                    .options
                    .expressions
                    .get(usize::from(at))
                    .map(|expression| &expression.1),
                None => self.columns.get(usize::from(key.column)).map(|column| &column.ty),
            }
        })
    }

    /// Returns the key and the partitions, if the table is partitioned.
    #[inline]
    pub fn routing(&self) -> Option<&Partitioning> {
        self.partitioning.as_deref()
    }

    /// As [`Self::routing`], with the partitions that a scan reads.
    #[inline]
    pub fn scan_routing(&self) -> Option<&Partitioning> {
        self.routing().map(|routing| routing.before_wait.as_deref().unwrap_or(routing))
    }

    /// As [`Self::part_oids`], for a scan.
    pub fn scanned_oids(&self) -> impl Iterator<Item = u32> {
        let parts = self.scan_routing().into_iter().flat_map(|partitioning| &partitioning.parts);
        parts.map(|part| part.oid).chain(self.members.iter().copied())
    }

    /// Whether the table has all partitions of an earlier descriptor with the same bounds, and further ones.
    pub fn has_gained_partitions(&self, earlier: &Self) -> bool {
        let mut remaining = self.partitions().iter();
        earlier.partitions().len() < remaining.len()
            && earlier.partitions().iter().all(|old| remaining.any(|new| new == old))
    }

    /// The partitions of a table.
    pub fn partitions(&self) -> &[TablePartition] {
        self.partitioning.as_ref().map_or(&[], |partitioning| &partitioning.parts)
    }

    /// Returns the OID of the table from which this one is being detached.
    pub fn former_parent(&self) -> Option<u32> {
        self.detaching.as_ref().map(|link| link.oid)
    }

    /// Returns the OID of the table that has the bound of this one, also while its detach is pending.
    pub fn bounding_table(&self) -> Option<u32> {
        self.parent.as_ref().map(|link| link.oid).or(self.former_parent())
    }

    /// Returns the OID of the object of the partitioned table whose copy has this OID.
    pub fn original_of(&self, oid: u32) -> Option<u32> {
        self.parent
            .as_ref()?
            .copies
            .iter()
            .find(|(_, copy_oid)| **copy_oid == oid)
            .map(|(original, _)| *original)
    }

    /// Returns the position of a partition's copy of the index with an OID.
    pub fn index_copy(&self, original: u32) -> Option<usize> {
        let oid = self.parent.as_ref()?.copies.get(&original)?;
        self.indexes.iter().position(|index| index.oid == *oid)
    }

    /// Returns the condition for the rows of a partition, if the key is one column and no hash. It can be null instead of false.
    pub fn bound_condition(&self, oid: u32) -> Option<Expr> {
        let partitioning = self
            .partitioning
            .as_ref()
            .filter(|partitioning| partitioning.key.columns.len() == 1)?;
        let at = usize::from(partitioning.key.columns[0].column);
        let ty = &self.columns.get(at)?.ty;
        let key = || Box::new(Expr::Column(at));
        let constant = |value: &Datum| Expr::Const(value.clone(), ty.clone());

        // A list becomes `key IN (…)`, and a range `key >= low AND key < high`. An open end only excludes null.
        let side = |op, end: &RangeEnd<Datum>| match end {
            RangeEnd::Value(value) => Expr::compare(op, *key(), constant(value)),
            RangeEnd::Min | RangeEnd::Max => Expr::IsNull { expr: key(), negated: true },
        };
        let condition = |bound: &PartitionBound<Datum>| match bound {
            PartitionBound::List(values) => {
                let listed = Expr::InList {
                    expr: key(),
                    list: values.iter().map(constant).collect(),
                    negated: false,
                };
                Some(if values.contains(&Datum::Null) {
                    Expr::Or(vec![listed, Expr::IsNull { expr: key(), negated: false }])
                } else {
                    listed
                })
            }
            PartitionBound::Range(low, high) => {
                Some(Expr::And(vec![side(CompareOp::Ge, &low[0]), side(CompareOp::Lt, &high[0])]))
            }
            PartitionBound::Default => Some(Expr::constant(Datum::Bool(false))),
            PartitionBound::Hash(..) => None,
        };
        if partitioning.default_part() != Some(oid) {
            return condition(partitioning.bound_of(oid)?);
        }

        // The default partition has the rows for which no other condition is true.
        let others = partitioning.parts.iter().filter_map(|part| condition(&part.bound)).collect();
        Some(Expr::IsBool { expr: Box::new(Expr::Or(others)), value: Some(true), negated: true })
    }
}

impl Catalog {
    /// Returns a table and its partitions at all levels, each before its own ones.
    /// For a family, returns its members.
    pub fn partition_tree<'a>(
        &'a self,
        table: &'a Rc<TableDescriptor>,
    ) -> impl Iterator<Item = &'a Rc<TableDescriptor>> {
        let mut first = Some(table).filter(|table| !table.is_family());
        let mut open =
            Vec::from_iter(table.members.iter().rev().filter_map(|oid| self.table_by_oid(*oid)));
        std::iter::from_fn(move || {
            let next = first.take().or_else(|| open.pop())?;
            if let Some(partitioning) = next.routing() {
                work::charge(partitioning.parts.len() as u64);
                open.extend(
                    partitioning.parts.iter().rev().filter_map(|part| self.table_by_oid(part.oid)),
                );
            }
            Some(next)
        })
    }

    /// Returns the table of a partition.
    pub fn parent_of(&self, table: &TableDescriptor) -> Option<&Rc<TableDescriptor>> {
        self.table_by_oid(table.parent.as_ref()?.oid)
    }

    /// Returns a table, followed by the tables of which it is a partition.
    pub fn ancestors<'a>(
        &'a self,
        table: &'a TableDescriptor,
    ) -> impl Iterator<Item = &'a TableDescriptor> {
        std::iter::successors(Some(table), |child| self.parent_of(child).map(|parent| &**parent))
    }

    /// Returns the position of the copy of an index in a partition at any level below the index's table.
    pub fn index_in(&self, part: &TableDescriptor, oid: u32) -> Option<usize> {
        part.indexes.iter().position(|index| index.oid == oid).or_else(|| {
            let parent = self.parent_of(part)?;
            part.index_copy(parent.indexes[self.index_in(parent, oid)?].oid)
        })
    }
}
