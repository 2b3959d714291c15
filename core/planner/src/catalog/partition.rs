//! Partitions. A partitioned table stores all rows itself, and a partition is a name for the rows within a bound.
//!
//! The descriptor of the table contains its partitions. The catalog derives a descriptor for each of them, which has the
//! table's id and is never stored. See `docs/decisions/0230-partitions.md`.

use super::descriptor::{ColumnDescriptor, IndexDescriptor, TableDescriptor};
use shardforge_base::error::SqlError;
use shardforge_base::work;
use shardforge_parser::ast::PartitionBound;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

/// The partition key of a table, and its partitions.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Partitioning {
    /// The id of the key's column.
    pub column: u16,
    /// LIST, or else RANGE.
    pub is_list: bool,
    /// In the order of their creation.
    pub parts: Vec<TablePartition>,
}

/// One partition.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct TablePartition {
    /// Its OID in `pg_class`.
    pub oid: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The values of the key that belong to it.
    pub bound: PartitionBound<Datum>,
}

fn contains(own: &PartitionBound<Datum>, value: &Datum) -> bool {
    match own {
        PartitionBound::Default => false,
        PartitionBound::List(values) => {
            work::charge(values.len() as u64 / 8);
            values.contains(value)
        }
        PartitionBound::Range(low, high) => {
            !value.is_null()
                && low.iter().all(|low| low <= value)
                && high.iter().all(|high| value < high)
        }
    }
}

/// Returns the test whether a value would belong to the partition with the bound `own` and to another one.
pub fn overlap_test(own: &PartitionBound<Datum>) -> impl Fn(&PartitionBound<Datum>) -> bool {
    let is_before = |low: &Option<Datum>, high: &Option<Datum>| {
        low.iter().zip(high).all(|(low, high)| low < high)
    };
    let mut sorted =
        if let PartitionBound::List(values) = own { values.clone() } else { Vec::new() };
    sorted.sort();
    move |other| match (own, other) {
        (PartitionBound::List(_), PartitionBound::List(values)) => {
            work::charge(work::ROW * values.len() as u64);
            values.iter().any(|value| sorted.binary_search(value).is_ok())
        }
        (PartitionBound::Range(a, b), PartitionBound::Range(c, d)) => {
            is_before(a, d) && is_before(c, b)
        }
        _ => own == other,
    }
}

/// [`contains`] as a condition for the key in column `at`. It can be null instead of false.
fn condition(own: &PartitionBound<Datum>, at: usize, ty: &DataType) -> Expr {
    let (key, constant) =
        (|| Box::new(Expr::Column(at)), |value: &Datum| Expr::Const(value.clone(), ty.clone()));
    match own {
        PartitionBound::Default => Expr::constant(Datum::Bool(false)),
        PartitionBound::List(values) => {
            let listed = Expr::InList {
                expr: key(),
                list: values.iter().map(constant).collect(),
                negated: false,
            };
            if values.contains(&Datum::Null) {
                Expr::Or(vec![listed, Expr::IsNull { expr: key(), negated: false }])
            } else {
                listed
            }
        }
        PartitionBound::Range(low, high) => {
            let side = |op, bound: &Option<Datum>| {
                bound.as_ref().map_or(Expr::IsNull { expr: key(), negated: true }, |bound| {
                    Expr::compare(op, *key(), constant(bound))
                })
            };
            Expr::And(vec![side(CompareOp::Ge, low), side(CompareOp::Lt, high)])
        }
    }
}

impl TableDescriptor {
    /// Refuses ONLY for a partitioned table, which in PostgreSQL has no rows of its own.
    pub fn check_only(&self, only: bool) -> Result<(), SqlError> {
        if only && self.partitioning.is_some() && self.partition.is_none() {
            return Err(SqlError::unsupported("ONLY for a partitioned table"));
        }
        Ok(())
    }

    /// The OID of the relation that a statement has named, whose privileges apply. For a result of
    /// `Catalog::storage_of` it is that of the partition.
    pub fn named_oid(&self) -> u32 {
        self.partition.map_or(self.oid, |(_, own)| own)
    }

    /// The partitions of a table.
    pub fn partitions(&self) -> &[TablePartition] {
        self.partitioning.as_ref().map_or(&[], |own| &own.parts)
    }

    /// The ordinal of the partition key.
    pub fn partition_key(&self) -> Option<usize> {
        let id = self.partitioning.as_ref()?.column;
        self.columns.iter().position(|column| column.id == id)
    }

    /// The OID of the partition to which a row belongs.
    pub fn partition_for(&self, row: &[Datum]) -> Option<u32> {
        let (value, parts) = (&row[self.partition_key()?], self.partitions());
        work::charge(parts.len() as u64 / 8);
        parts
            .iter()
            .rfind(|part| contains(&part.bound, value))
            .or_else(|| parts.iter().find(|part| part.bound == PartitionBound::Default))
            .map(|part| part.oid)
    }

    /// For a result of `Catalog::storage_of`, the condition for the rows of the partition.
    pub fn partition_filter(&self) -> Option<Expr> {
        let (at, (_, oid)) = (self.partition_key()?, self.partition?);
        let condition = |part: &TablePartition| condition(&part.bound, at, &self.columns[at].ty);
        let own = self.partitions().iter().find(|part| part.oid == oid)?;
        Some(match own.bound {
            PartitionBound::Default => Expr::IsBool {
                expr: Box::new(Expr::Or(self.partitions().iter().map(condition).collect())),
                value: Some(true),
                negated: true,
            },
            _ => condition(own),
        })
    }

    /// The descriptor that the system views show for a partition. pg_dump needs a copy of each key constraint.
    pub(super) fn derived(&self, part: &TablePartition) -> Self {
        const DERIVED_OIDS: u32 = 1 << 31;
        const KEYS_MAX: u32 = 32;
        let copy = |(index, at): (&IndexDescriptor, u32)| IndexDescriptor {
            oid: DERIVED_OIDS | (part.oid.wrapping_mul(KEYS_MAX) + at),
            name: if index.primary {
                format!("{}_pkey", part.name)
            } else {
                format!("{}_key{at}", part.name)
            },
            ..index.clone()
        };
        let column = |own: &ColumnDescriptor| ColumnDescriptor {
            generated: own.generated.filter(|_| own.is_computed()),
            default: own.default.clone().filter(|_| own.generated.is_none() || own.is_computed()),
            ..own.clone()
        };
        Self {
            id: self.id,
            columns: self.columns.iter().map(column).collect(),
            dropped: self.dropped.clone(),
            checks: self.checks.clone(),
            partition: Some((self.oid, part.oid)),
            indexes: self
                .indexes
                .iter()
                .filter(|index| index.constraint)
                .zip(0..KEYS_MAX)
                .map(copy)
                .collect(),
            ..Self::new(part.oid, self.database, (&part.schema, &part.name), self.owner)
        }
    }
}
