//! Publications: which changes of which tables the consumers of replication slots get.
//!
//! A listed table has an entry in its own descriptor.

use serde::{Deserialize, Serialize};

use super::descriptor::{IndexDescriptor, TableDescriptor};
use super::snapshot::Catalog;
use super::stored::{Resolutions, StoredSql};
use super::system_table::{Descriptor, SystemTable};
use shardforge_base::codec::is_default;
use shardforge_base::format::{self, Format};
use shardforge_base::key::Key;

/// A kind of change. Its number is its position in [`PUBLISHED_ACTIONS`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PublishedAction {
    /// A new row.
    Insert,
    /// A changed row.
    Update,
    /// A removed row.
    Delete,
    /// An emptied table.
    Truncate,
}

/// The words of the option `publish`.
pub const PUBLISHED_ACTIONS: [&str; 4] = ["insert", "update", "delete", "truncate"];

/// A publication.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Publication {
    /// Its number.
    pub oid: u32,
    /// The OID of its database.
    pub database: u32,
    /// Its name.
    pub name: String,
    /// The role that owns it.
    pub owner: u32,
    /// `FOR ALL TABLES`
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_all_tables: bool,
    /// Which of [`PUBLISHED_ACTIONS`] it has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub actions: [bool; 4],
    /// `publish_via_partition_root`
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_via_root: bool,
    /// The OID of each listed schema, and that of its entry. The schema may have been dropped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub schemas: Vec<(u32, u32)>,
}

impl Descriptor for Publication {
    const TABLE: SystemTable = SystemTable::Publications;
    const FORMAT: Format = format::PUBLICATION;
    crate::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_in(self.database, &[&self.name])
    }
}

/// The entry of a table in a publication.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublicationEntry {
    /// Its number.
    pub oid: u32,
    /// The number of the publication.
    pub publication: u32,
    /// The ids of the listed columns in ascending order. It is empty for all columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<u16>,
    /// The parts of [`Self::filter`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub condition: Option<(String, Box<Resolutions>)>,
}

impl PublicationEntry {
    /// Returns the row filter.
    pub fn filter(&self) -> Option<StoredSql> {
        self.condition.clone().map(|(text, resolved)| StoredSql { text, resolved })
    }
}

/// How one publication contains the changes of a table.
#[derive(Debug)]
pub struct Publishing<'a> {
    /// The publication.
    pub publication: &'a Publication,
    /// The table whose name the changes have.
    pub table: &'a TableDescriptor,
    /// The levels of partitions between that table and the changed one.
    pub level: usize,
    /// The entry whose column list and row filter apply.
    pub entry: Option<&'a PublicationEntry>,
}

impl Publishing<'_> {
    /// Whether the changes contain the column of [`Self::table`] with an id, unless it is computed.
    pub fn has_column(&self, id: u16) -> bool {
        self.entry.is_none_or(|entry| entry.columns.is_empty() || entry.columns.contains(&id))
    }
}

impl TableDescriptor {
    /// Whether a publication can contain it.
    pub fn is_publishable(&self) -> bool {
        self.materialized.is_none()
            && !self.tuning.is_unlogged
            && !self.schema.starts_with("pg_temp_")
    }

    /// Returns `pg_class.relreplident`.
    pub fn identity_kind(&self) -> char {
        self.tuning.replica.map_or('d', |identity| identity.0)
    }

    /// Returns the index of its replica identity. A deferrable key is none.
    pub fn identity_index(&self) -> Option<&IndexDescriptor> {
        match self.tuning.replica {
            None | Some(('d', _)) => self.declared_key().filter(|key| key.unique),
            Some((_, oid)) => self.indexes.iter().find(|index| index.oid == oid),
        }
    }

    /// Whether the column with an ordinal belongs to its replica identity.
    pub fn is_in_identity(&self, at: usize) -> bool {
        let mut keys = self.identity_index().into_iter().flat_map(|index| &index.columns);
        self.identity_kind() == 'f' || keys.any(|key| usize::from(key.column) == at)
    }
}

impl Catalog {
    /// Returns the publications of a database, ordered by OID.
    pub fn publications(&self, database: u32) -> &[Publication] {
        self.publications.get(&database).map_or(&[], |all| all)
    }

    /// Returns how a publication contains the changes of a table, or `None` if it does not.
    pub fn publishing<'a>(
        &'a self,
        publication: &'a Publication,
        table: &'a TableDescriptor,
    ) -> Option<Publishing<'a>> {
        if !table.is_publishable() || table.has_parts() && !publication.is_via_root {
            return None;
        }
        let is_whole = |candidate: &TableDescriptor| {
            let has = |oid| publication.schemas.iter().any(|listed| listed.0 == oid);
            publication.has_all_tables
                || self
                    .present()
                    .schema(candidate.database, &candidate.schema)
                    .is_some_and(|schema| has(schema.oid))
        };
        let entry = |candidate: &'a TableDescriptor| {
            candidate.published.iter().find(|entry| entry.publication == publication.oid)
        };
        let top = self
            .ancestors(table)
            .enumerate()
            .filter(|(_, ancestor)| is_whole(ancestor) || entry(ancestor).is_some())
            .last()?;
        let (level, table) = if publication.is_via_root { top } else { (0, table) };
        Some(Publishing {
            publication,
            table,
            level,
            entry: entry(table).filter(|_| !is_whole(table)),
        })
    }
}
