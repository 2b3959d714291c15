//! The first format of a table's descriptor, which the catalog of an earlier program contains.

use serde::Deserialize;

use super::descriptor::{ColumnDescriptor, IndexColumn, IndexDescriptor, TableDescriptor};
use super::index::IndexOptions;
use super::stored::StoredSql;
use shardforge_base::codec::{CodecError, from_postcard};
use shardforge_base::id::{IndexId, TableId};
use shardforge_value::types::DataType;

#[derive(Deserialize)]
struct Column {
    id: u16,
    name: String,
    ty: DataType,
    nullable: bool,
    default: Option<String>,
}

#[derive(Deserialize)]
struct Key {
    column: u16,
    descending: bool,
    nulls_first: bool,
}

#[derive(Deserialize)]
struct Index {
    id: IndexId,
    oid: u32,
    name: String,
    unique: bool,
    primary: bool,
    constraint: bool,
    columns: Vec<Key>,
}

#[derive(Deserialize)]
struct Table {
    id: TableId,
    oid: u32,
    version: u32,
    database: u32,
    schema: String,
    name: String,
    owner: u32,
    columns: Vec<Column>,
    indexes: Vec<Index>,
    hidden_rowid: bool,
    shard_key: Vec<u16>,
    next_index: u32,
}

/// Decodes version 1 of a table's descriptor. Fields that it lacks get the values of a table without these features.
pub(super) fn decode(bytes: &[u8]) -> Result<TableDescriptor, CodecError> {
    let old: Table = from_postcard(bytes)?;
    let column = |old: Column| ColumnDescriptor {
        nullable: old.nullable,
        default: old.default.map(StoredSql::pending),
        ..ColumnDescriptor::new(old.id, &old.name, old.ty)
    };
    let key = |old: Key| IndexColumn {
        column: old.column,
        descending: old.descending,
        nulls_first: old.nulls_first,
    };
    let index = |old: Index| IndexDescriptor {
        id: old.id,
        oid: old.oid,
        name: old.name,
        unique: old.unique,
        primary: old.primary,
        constraint: old.constraint,
        options: IndexOptions::default(),
        columns: old.columns.into_iter().map(key).collect(),
    };
    Ok(TableDescriptor {
        id: old.id,
        version: old.version,
        columns: old.columns.into_iter().map(column).collect(),
        indexes: old.indexes.into_iter().map(index).collect(),
        hidden_rowid: old.hidden_rowid,
        shard_key: old.shard_key,
        next_index: old.next_index,
        ..TableDescriptor::new(old.oid, old.database, (&old.schema, &old.name), old.owner)
    })
}
