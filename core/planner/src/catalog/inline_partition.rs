//! Inline partitions: before cluster version 8, a partitioned table stored all rows itself.
//!
//! Until `ddl::upgrade` has moved its rows, such a table works as one without partitions whose keys must be within the
//! bounds. The catalog derives a descriptor for each partition, which can only be read.

use serde::{Deserialize, Serialize};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{PartitionBound, PartitionStrategy, RangeEnd};
use shardforge_value::datum::Datum;

use super::descriptor::{ColumnDescriptor, IndexColumn, IndexDescriptor, TableDescriptor};
use super::index::IndexOptions;
use super::partition::{ParentTable, Partitioning};

/// The key and the partitions in versions 3 to 5 of a descriptor.
#[derive(Serialize, Deserialize)]
pub(super) struct InlinePartitions {
    column: u16,
    is_list: bool,
    parts: Vec<(u32, (String, String), InlineBound)>,
}

#[derive(Serialize, Deserialize)]
enum InlineBound {
    Default,
    List(Vec<Datum>),
    Range(Option<Datum>, Option<Datum>),
}

impl InlinePartitions {
    pub(super) fn of(table: &TableDescriptor) -> Option<Self> {
        let own = table.partitioning.as_ref()?;
        let value = |end: &[RangeEnd<Datum>]| {
            if let [RangeEnd::Value(value)] = end { Some(value.clone()) } else { None }
        };
        let part = |(oid, name): (&u32, &(String, String))| {
            Some((
                *oid,
                name.clone(),
                match own.bound_of(*oid)? {
                    PartitionBound::List(values) => InlineBound::List(values.clone()),
                    PartitionBound::Range(low, high) => InlineBound::Range(value(low), value(high)),
                    PartitionBound::Default | PartitionBound::Hash(..) => InlineBound::Default,
                },
            ))
        };
        let parts = own.inline.as_ref()?.iter().filter_map(part).collect();
        Some(Self {
            column: table.columns.get(usize::from(own.key.columns[0].column))?.id,
            is_list: own.strategy == PartitionStrategy::List,
            parts,
        })
    }

    pub(super) fn partitioning(self, table: &TableDescriptor) -> Box<Partitioning> {
        let column = table.columns.partition_point(|own| own.id < self.column) as u16;
        let strategy =
            if self.is_list { PartitionStrategy::List } else { PartitionStrategy::Range };
        let mut own = Partitioning::new(
            strategy,
            vec![IndexColumn { column, descending: false, nulls_first: false }],
            IndexOptions::default(),
        );
        own.inline = Some(self.parts.iter().map(|(oid, name, _)| (*oid, name.clone())).collect());
        for (oid, _, bound) in self.parts {
            own.add(
                oid,
                match bound {
                    InlineBound::Default => PartitionBound::Default,
                    InlineBound::List(values) => PartitionBound::List(values),
                    InlineBound::Range(low, high) => PartitionBound::Range(
                        vec![low.map_or(RangeEnd::Min, RangeEnd::Value)],
                        vec![high.map_or(RangeEnd::Max, RangeEnd::Value)],
                    ),
                },
            );
        }
        Box::new(own)
    }
}

impl TableDescriptor {
    /// Whether this is the derived descriptor of an inline partition.
    pub fn is_inline(&self) -> bool {
        self.parent.as_ref().is_some_and(|parent| parent.is_inline)
    }

    /// Checks that a statement may change the table or its rows.
    ///
    /// # Errors
    ///
    /// 55000 for an inline partition.
    pub fn check_stored(&self) -> Result<(), SqlError> {
        if !self.is_inline() {
            return Ok(());
        }
        let message = format!(
            "partition \"{}\" has the format of an earlier version, and can only be read",
            self.name
        );
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint("Use the partitioned table. After `shardforge cluster finalize`, REINDEX TABLE upgrades it."))
    }

    /// Returns the descriptors of its inline partitions. pg_dump needs a copy of each key constraint.
    pub fn inline_partitions(&self) -> impl Iterator<Item = Self> {
        const DERIVED_OIDS: u32 = 1 << 31;
        const KEYS_MAX: u32 = 32;
        self.partitioning.iter().flat_map(|own| &own.inline).flatten().map(
            |(oid, (schema, name))| {
                let copy = |(index, at): (&IndexDescriptor, u32)| IndexDescriptor {
                    oid: DERIVED_OIDS | (oid.wrapping_mul(KEYS_MAX) + at),
                    name: if index.primary {
                        format!("{name}_pkey")
                    } else {
                        format!("{name}_key{at}")
                    },
                    ..index.clone()
                };
                let keys = || self.indexes.iter().filter(|index| index.constraint);
                let indexes: Vec<_> = keys().zip(0..KEYS_MAX).map(copy).collect();
                let copies = keys().zip(&indexes).map(|(key, own)| (key.oid, own.oid)).collect();
                Self {
                    id: self.id,
                    version: self.version,
                    hidden_rowid: self.hidden_rowid,
                    shard_key: self.shard_key.clone(),
                    columns: self.columns.iter().map(ColumnDescriptor::without_identity).collect(),
                    dropped: self.dropped.clone(),
                    checks: self.checks.clone(),
                    parent: Some(ParentTable {
                        oid: self.oid,
                        copies,
                        is_inline: true,
                        is_reordered: false,
                    }),
                    indexes,
                    ..Self::new(*oid, self.database, (schema, name), self.owner)
                }
            },
        )
    }
}
