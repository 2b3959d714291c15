//! Expressions, predicates and other options of an index.

use std::sync::OnceLock;

use super::descriptor::FIRST_USER_OID;
use super::descriptor::{IndexColumn, IndexDescriptor, TableDescriptor};
use super::stored::MentionKind;
use super::stored::StoredSql;
use shardforge_base::codec::is_default;
use shardforge_base::id::IndexId;
use shardforge_base::time::Wall;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{FunctionId, candidates};
use shardforge_value::inverted::TermKind;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::range::member_oid;
use shardforge_value::types::type_table::oid;

/// A key whose column is this number plus `n` is expression `n` of its index.
pub const FIRST_EXPRESSION: u16 = 0x8000;

/// The options of an index.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexOptions {
    /// Expression and type of the keys that are no columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expressions: Vec<(StoredSql, DataType)>,
    /// The condition of a partial index.
    #[serde(default, skip_serializing_if = "is_default")]
    pub predicate: Option<StoredSql>,
    /// Ids of the columns of `INCLUDE`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub include: Vec<u16>,
    /// Ids of the columns of the expressions, the predicate and `INCLUDE`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uses: Vec<u16>,
    /// `NULLS NOT DISTINCT`
    #[serde(default, skip_serializing_if = "is_default")]
    pub nulls_equal: bool,
    /// The access method, unless it is `btree`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub method: Option<String>,
    /// The operator class of each key, if it was given.
    #[serde(default, skip_serializing_if = "is_default")]
    pub classes: Vec<Option<String>>,
    /// The operator of each key of an exclusion constraint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub operators: Vec<String>,
    /// For a DEFERRABLE constraint, whether it is INITIALLY DEFERRED.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deferred: Option<bool>,
    /// Whether a row has an entry for each term of its keys.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_inverted: bool,
    /// Whether the key of each entry ends with the values of [`IndexDescriptor::included`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_covering: bool,
    /// Whether its keys contain each `tsquery` without weights and `:*`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub omits_weights: bool,
    /// How its entries depend on collations.
    #[serde(default, skip_serializing_if = "is_default")]
    pub collation: super::collation::IndexCollation,
    /// Whether this secondary index is the primary key, because of USING INDEX or DEFERRABLE.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_adopted_key: bool,
    /// The parameters of the operator classes, by the position of the key. They are only shown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub class_parameters: std::collections::BTreeMap<usize, super::tuning::StorageParameters>,
    /// Its settings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tuning: super::tuning::IndexTuning,
    /// Set while the index is invalid. Queries and constraints do not rely on it then.
    #[serde(default, skip_serializing_if = "is_default")]
    pub build: Option<IndexBuild>,
    /// Whether it was built after the snapshot of the transaction. Writes maintain it, and scans do not use it. Not stored.
    #[serde(skip)]
    pub is_late: bool,
    /// Set by the binder.
    #[serde(skip)]
    pub bound: BoundIndexCell,
}

/// The stored state of an index that is built or replaced while its table is written.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexBuild {
    /// What writers do with the index, and what comes next.
    pub phase: BuildPhase,
    /// The first version of the table's descriptor with this phase.
    pub since: u32,
    /// The OID of the index that gets the new entries, for REINDEX.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replaces: Option<u32>,
    /// The process number and the start of the session that does the work.
    pub session: (u32, Wall),
    /// How often the cluster has run the build.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attempts: JobAttempts,
}

/// How often the cluster has run a job without its client.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobAttempts {
    /// The attempts that have begun, without those that a failure of the cluster has ended.
    pub count: u8,
    /// Whether the cluster has ended the job. Only a client starts it again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_abandoned: bool,
}

/// The phases of an invalid index. Writers remove the entries of old rows in all of them.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum BuildPhase {
    /// Writers add no entries, because older writers would not remove them.
    DeleteOnly,
    /// Writers add entries, and the build adds those of the other rows.
    WriteOnly,
    /// As `DeleteOnly`, but only REINDEX continues the build.
    Failed,
    /// The index is being dropped, or has the entries that REINDEX has replaced. Older transactions still read them.
    Replaced,
    /// Only older writers still add entries. The index is removed after them.
    Dropping,
}

/// The bound expressions and predicate of an index.
#[derive(Debug)]
pub struct BoundIndex {
    pub expressions: Vec<Expr>,
    pub predicate: Option<Expr>,
    /// The expressions and the predicate in the form of [`Expr::normalized`].
    pub(crate) normalized: (Vec<Expr>, Option<Expr>),
}

/// A cache for the bound form of an index. A copy is empty, because its table may get other columns.
#[derive(Debug, Default)]
pub struct BoundIndexCell(pub(crate) OnceLock<BoundIndex>);

impl Clone for BoundIndexCell {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for BoundIndexCell {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for BoundIndexCell {}

impl IndexOptions {
    /// Whether a new entry is checked against no other one, except for an equal key.
    pub fn is_ordinary(&self) -> bool {
        self.method.is_none() && self.operators.is_empty() && self.deferred.is_none()
    }

    /// Whether the constraint is checked after the statement. Its entries are stored as those of an index that is not unique.
    pub fn is_checked_later(&self) -> bool {
        self.deferred.is_some() || !self.operators.is_empty()
    }

    /// Whether entries can conflict although their first keys differ. They are then all stored in one shard.
    pub fn is_one_group(&self) -> bool {
        self.operators.first().is_some_and(|operator| operator != "=")
    }

    /// Whether a row has at most one entry, with its keys. Any other index is inverted or approximate, or exists only in the catalog.
    pub fn has_entries(&self) -> bool {
        self.method.as_deref().is_none_or(|method| method == "hash") || !self.operators.is_empty()
    }

    /// Whether it is a hash index. Its entries have a digest in the place of a long value, so it serves only equality.
    #[inline]
    pub fn is_hashed(&self) -> bool {
        self.method.as_deref() == Some("hash") && self.operators.is_empty()
    }

    /// Whether CREATE INDEX and REINDEX read the rows for it. Any other index exists only in the catalog.
    pub fn is_built(&self) -> bool {
        self.has_entries() || self.is_inverted || self.is_approximate()
    }

    /// Whether writers add the entries of new rows.
    #[inline]
    pub fn takes_entries(&self) -> bool {
        self.build
            .is_none_or(|build| matches!(build.phase, BuildPhase::WriteOnly | BuildPhase::Replaced))
    }

    /// Whether each row has an entry that consists of its columns.
    pub fn is_plain(&self) -> bool {
        self.has_all_rows() && self.collation.version.is_none()
    }

    /// Whether each row has an entry, whose keys are columns or their sort keys.
    pub fn has_all_rows(&self) -> bool {
        self.expressions.is_empty()
            && self.predicate.is_none()
            && self.has_entries()
            && self.build.is_none()
            && !self.is_late
    }

    /// Returns the kind of terms for the key at a position, which has this type.
    pub fn term_kind(&self, at: usize, ty: &DataType) -> Option<TermKind> {
        TermKind::of(ty, self.classes.get(at).and_then(Option::as_deref))
    }

    /// Returns the expressions and the predicate.
    pub fn stored(&self) -> impl Iterator<Item = &StoredSql> {
        self.expressions.iter().map(|(expression, _)| expression).chain(&self.predicate)
    }

    /// Whether a user's code computes its keys or its predicate. Such code may be wrongly declared IMMUTABLE.
    #[inline]
    pub fn calls_routines(&self) -> bool {
        let mut objects = self.stored().flat_map(|stored| &stored.resolved.objects);
        objects
            .any(|(mention, oid)| FIRST_USER_OID <= *oid && mention.kind != MentionKind::Collation)
    }

    /// As [`Self::stored`], to change them.
    pub fn stored_mut(&mut self) -> impl Iterator<Item = &mut StoredSql> {
        self.expressions.iter_mut().map(|(expression, _)| expression).chain(&mut self.predicate)
    }
}

impl IndexDescriptor {
    /// Whether users see the index as unique. This includes deferrable keys.
    pub fn is_key(&self) -> bool {
        self.unique || self.constraint && self.options.operators.is_empty()
    }

    /// Returns the id under which its terms are stored. An exclusion constraint has them beside its ordered entries.
    pub fn term_id(&self) -> IndexId {
        if self.options.has_entries() { IndexId(self.id.0 | 1 << 31) } else { self.id }
    }

    /// Whether it is an exclusion constraint with `&&` for a type that is no range.
    pub fn excludes_shapes(&self, table: &TableDescriptor) -> bool {
        self.columns.iter().zip(&self.options.operators).any(|(key, operator)| {
            let ty = match key.column.checked_sub(FIRST_EXPRESSION) {
                Some(at) => {
                    self.options.expressions.get(usize::from(at)).map(|expression| &expression.1)
                }
                None => table.columns.get(usize::from(key.column)).map(|column| &column.ty),
            };
            operator == "&&" && ty.is_some_and(|ty| overlap_function(ty.oid()).is_some())
        })
    }

    /// Whether users see the index as the primary key.
    pub fn is_declared_key(&self) -> bool {
        self.primary || self.options.is_adopted_key
    }

    /// Returns the ordinals of the values that the entries of a covering index contain in the form of a row: the columns of
    /// `INCLUDE`, and keys whose own form lacks details. Only types with exactly one such form count.
    pub fn included<'a>(&'a self, table: &'a TableDescriptor) -> impl Iterator<Item = usize> + 'a {
        use DataType::{Bytea, Enum, Float4, Float8, Interval, Jsonb, Numeric, Time};
        let count = if self.options.is_covering { table.columns.len() } else { 0 };
        (0..count).filter(move |at| {
            let column = &table.columns[*at];
            let is_listed = self.options.include.contains(&column.id);
            match &column.ty {
                Bytea | Enum(_) | Float4 | Float8 | Interval | Jsonb | Numeric { .. } | Time => {
                    is_listed || self.columns.iter().any(|key| usize::from(key.column) == *at)
                }
                ty => is_listed && is_exact(ty),
            }
        })
    }

    /// Returns the columns in the key of each entry. Unless the index is unique, those of the primary key follow its own.
    /// They are omitted after sort keys, which could belong to the same columns.
    pub fn entry_columns<'a>(
        &'a self,
        table: &'a TableDescriptor,
    ) -> impl Iterator<Item = IndexColumn> + Clone + 'a {
        let primary = table
            .primary()
            .filter(|_| !self.unique && !self.primary && self.options.collation.rules.is_empty());
        self.columns.iter().chain(primary.into_iter().flat_map(|key| &key.columns)).copied()
    }

    /// Returns the type of a key.
    pub fn key_type<'a>(&'a self, table: &'a TableDescriptor, column: u16) -> &'a DataType {
        match column.checked_sub(FIRST_EXPRESSION) {
            Some(at) => &self.options.expressions[usize::from(at)].1,
            None => &table.columns[usize::from(column)].ty,
        }
    }

    /// Whether the key of an entry contains its values as they were written.
    #[inline]
    pub fn has_exact_keys(&self, table: &TableDescriptor) -> bool {
        self.options.collation.rules.is_empty()
            && self.columns.iter().all(|key| is_exact(self.key_type(table, key.column)))
    }

    /// Returns the name of a key's column, or the text of its expression.
    pub fn key_name(&self, table: &TableDescriptor, column: u16) -> String {
        match column.checked_sub(FIRST_EXPRESSION) {
            Some(at) => self.options.expressions[usize::from(at)].0.over(table),
            None => table.columns[usize::from(column)].name.clone(),
        }
    }

    /// Returns the ordinals of all columns that the index depends on.
    pub fn ordinals<'a>(&'a self, table: &'a TableDescriptor) -> impl Iterator<Item = usize> + 'a {
        let keys = self
            .columns
            .iter()
            .filter(|key| key.column < FIRST_EXPRESSION)
            .map(|key| usize::from(key.column));
        keys.chain(
            self.options
                .uses
                .iter()
                .filter_map(|id| table.columns.iter().position(|column| column.id == *id)),
        )
    }
}

/// Whether a key contains the whole value. Those of other types lose details such as the scale.
pub(crate) fn is_exact(ty: &DataType) -> bool {
    use DataType::{Bool, Date, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid, Varchar};
    matches!(
        ty,
        Bool | Int2 | Int4 | Int8 | Text | Varchar(_) | Date | Timestamp | Timestamptz | Uuid
    )
}

/// Returns the function of `&&` for the types of exclusion constraints that are no ranges.
pub fn overlap_function(ty: u32) -> Option<FunctionId> {
    let name = match ty {
        oid::BOX => "box_overlap",
        oid::POLYGON => "poly_overlap",
        oid::CIRCLE => "circle_overlap",
        oid::INET | oid::CIDR => "network_overlap",
        _ if member_oid(ty).is_some() => "multirange_overlaps_multirange",
        _ => return None,
    };
    candidates(name).first().map(|function| FunctionId(function.oid))
}
