//! Decodes the rows of a publisher, and converts their changes to statements for a local table.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 55.9.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use super::remote::string;
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;

/// The format and the bytes of a parameter.
pub(super) type Parameter = (i16, Option<Bytes>);
/// A row. `None` is a large value that has not changed.
type Tuple = Vec<Option<Parameter>>;

/// A table as the publisher has described it.
pub(super) struct SourceTable {
    pub(super) names: [String; 2],
    /// Whether the whole row is its identity, so that there may be duplicates.
    is_full: bool,
    /// The names, and whether each belongs to the identity.
    columns: Vec<(String, bool)>,
}

impl SourceTable {
    /// Decodes a message Relation after its OID.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let (names, is_full, mut columns) =
            ([string(reader)?, string(reader)?], reader.u8()? == b'f', Vec::new());
        for _ in 0..reader.u16()? {
            let is_key = reader.u8()? & 1 != 0;
            columns.push((string(reader)?, is_key));
            reader.u64()?; // the local column decides the type
        }
        (columns.len() <= 1_600)
            .then_some(Self { names, is_full, columns })
            .ok_or(CodecError::Malformed("too many columns"))
    }
}

/// An insert, an update or a deletion.
pub(super) struct RowChange {
    source: Rc<SourceTable>,
    kind: u8,
    old: Option<Tuple>,
    new: Option<Tuple>,
}

impl RowChange {
    /// Decodes a message of at least five bytes.
    pub(super) fn decode(source: Rc<SourceTable>, message: &Bytes) -> Result<Self, CodecError> {
        let (mut own, mut reader) =
            (Self { source, kind: message[0], old: None, new: None }, Reader::new(&message[5..]));
        while !reader.is_empty() {
            let tuple =
                if reader.u8()? == b'N' { &mut own.new } else { &mut own.old }.insert(Vec::new());
            for _ in 0..reader.u16()? {
                tuple.push(match reader.u8()? {
                    b'u' => None,
                    b'n' => Some((0, None)),
                    form => Some((
                        (form == b'b').into(),
                        Some(message.slice_ref(
                            reader.u32().and_then(|length| reader.take(length as usize))?,
                        )),
                    )),
                });
            }
        }
        let is_complete = matches!(
            (own.kind, &own.old, &own.new),
            (b'I', None, Some(_)) | (b'U', _, Some(_)) | (b'D', Some(_), None)
        );
        let fits =
            own.old.iter().chain(&own.new).all(|tuple| tuple.len() == own.source.columns.len());
        (is_complete && fits)
            .then_some(own)
            .ok_or(CodecError::Malformed("row does not match its table"))
    }

    /// Returns the change with the beginning of each value, for an error.
    pub(super) fn describe(&self) -> String {
        let values =
            self.source.columns.iter().zip(self.new.iter().chain(&self.old).flatten()).filter_map(
                |((name, _), value)| {
                    Some(match value.as_ref()? {
                        (0, Some(text)) => format!("{name}={:.64}", String::from_utf8_lossy(text)),
                        (_, Some(bytes)) => {
                            format!("{name}={}", bytes[..bytes.len().min(16)].escape_ascii())
                        }
                        (_, None) => format!("{name}=NULL"),
                    })
                },
            );
        let verb = match self.kind {
            b'I' => "INSERT",
            b'U' => "UPDATE",
            _ => "DELETE",
        };
        format!(
            "{verb} of the row ({}) in {}",
            Vec::from_iter(values).join(", "),
            self.source.names.join(".")
        )
    }
}

/// Returns the local table with a schema and a name. Fails with 42P01 if there is none.
pub(crate) fn target_table(
    catalog: &Catalog,
    database: u32,
    [schema, name]: &[String; 2],
) -> Result<Rc<TableDescriptor>, SqlError> {
    let found = catalog
        .relation(database, &[], Some(schema), name)
        .and_then(|own| catalog.table_by_oid(own.oid()))
        .filter(|own| own.materialized.is_none());
    found.cloned().ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_TABLE, format!("the published table \"{schema}.{name}\" does not exist here"))
        .hint("Create it. An existing subscription then needs ALTER SUBSCRIPTION ... REFRESH PUBLICATION."))
}

pub(super) fn qualified(table: &TableDescriptor) -> String {
    format!("{}.{}", quote_ident(&table.schema), quote_ident(&table.name))
}

/// Returns the name with which a statement reaches the partitions of a table, but not its heirs.
pub(super) fn without_heirs(table: &TableDescriptor) -> String {
    format!("{}{}", if table.partitioning.is_some() { "" } else { "ONLY " }, qualified(table))
}

/// All that the text of a change's statement depends on. Columns have their numbers at the publisher.
#[derive(Eq, PartialEq, Ord, PartialOrd)]
pub(super) struct ChangeShape {
    kind: u8,
    written: Vec<usize>,
    /// The columns of the key that are NULL.
    nulls: Vec<usize>,
}

/// How the changes of a published table are applied.
pub(super) struct TableMapping {
    pub(super) table: Rc<TableDescriptor>,
    pub(super) source: Rc<SourceTable>,
    /// The columns by which a row is found, and whether they are unique.
    key: (Vec<usize>, bool),
    /// Without a unique key: the columns whose types round or pad a value, with these types. `None` until they are read.
    pub(super) casts: Option<Vec<[String; 2]>>,
    /// The names of the prepared statements.
    pub(super) statements: BTreeMap<ChangeShape, Vec<String>>,
}

impl TableMapping {
    pub(super) fn new(table: Rc<TableDescriptor>, source: Rc<SourceTable>) -> Self {
        let sent = |ordinal: usize| {
            source
                .columns
                .iter()
                .position(|(name, is_key)| *is_key && *name == table.columns[ordinal].name)
        };
        let own = table.identity_index().or_else(|| table.declared_key().filter(|own| own.unique));
        let key = match own
            .and_then(|index| index.columns.iter().map(|own| sent(own.column.into())).collect())
        {
            Some(columns) => (columns, true),
            None => (
                (0..source.columns.len()).filter(|at| source.columns[*at].1).collect(),
                !source.is_full,
            ),
        };
        Self { table, source, casts: key.1.then(Vec::new), key, statements: BTreeMap::new() }
    }

    /// Returns the shape of a change and its parameters: first the written values, and then those of the key.
    pub(super) fn bind(
        &self,
        RowChange { kind, old, new, .. }: &RowChange,
    ) -> Result<(ChangeShape, Vec<Parameter>), SqlError> {
        let omitted = || {
            SqlError::new(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the publisher has omitted a needed value",
            )
            .hint("Use REPLICA IDENTITY FULL there, and write the row again.")
        };
        let (key, before) = (
            if *kind == b'I' { &[] } else { &self.key.0[..] },
            old.as_ref().or(new.as_ref()).ok_or_else(omitted)?,
        );
        if if *kind == b'I' { before.contains(&None) } else { key.is_empty() } {
            return Err(omitted());
        }
        let written = new
            .iter()
            .flatten()
            .enumerate()
            .filter(|(at, value)| !key.contains(at) || before[*at] != **value);
        let (written, mut values): (_, Vec<_>) =
            written.filter_map(|(at, value)| Some((at, value.clone()?))).unzip();
        let mut nulls = Vec::new();
        for at in key {
            match before[*at].clone().ok_or_else(omitted)? {
                (_, None) => nulls.push(*at),
                value => values.push(value),
            }
        }
        Ok((ChangeShape { kind: *kind, written, nulls }, values))
    }

    /// Returns the statements for a shape. Each has all its parameters.
    pub(super) fn texts(&self, shape: &ChangeShape) -> Result<Vec<String>, SqlError> {
        let table = &self.table;
        let local = |(name, _): &(String, bool)| {
            table.ordinal(name).map(|at| &table.columns[at]).ok_or_else(|| {
                SqlError::new(
                    sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("table {} lacks the published column \"{name}\"", qualified(table)),
                )
                .hint("Add it with ALTER TABLE.")
            })
        };
        let columns: Vec<_> = self.source.columns.iter().map(local).collect::<Result<_, _>>()?;
        let written = Vec::from_iter(
            shape.written.iter().zip(1..).map(|(at, number)| (columns[*at], format!("${number}"))),
        );
        let insert = |pairs: &[(&ColumnDescriptor, String)]| {
            let (names, values): (Vec<_>, Vec<_>) =
                pairs.iter().map(|(own, value)| (quote_ident(&own.name), value.as_str())).unzip();
            (
                format!(
                    "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE",
                    qualified(table),
                    names.join(", ")
                ),
                values.join(", "),
            )
        };
        let (target, found) = (without_heirs(table), self.condition(shape));
        if shape.kind == b'I' {
            let (start, values) = insert(&written);
            return Ok(vec![format!("{start} VALUES ({values})")]);
        } else if shape.kind == b'D' {
            return Ok(vec![format!("DELETE FROM {target} WHERE {found}")]);
        }
        let assigned = |are_fixed| {
            Vec::from_iter(
                written
                    .iter()
                    .filter(|own| (own.0.generated == Some(Generated::Always)) == are_fixed)
                    .map(|(own, value)| format!("{} = {value}", quote_ident(&own.name))),
            )
        };
        let (set, kept) = (assigned(false).join(", "), assigned(true).join(" AND "));
        let mut all = Vec::from_iter(
            (!set.is_empty()).then(|| format!("UPDATE {target} SET {set} WHERE {found}")),
        );
        if !kept.is_empty() {
            // UPDATE cannot set a column that is always an identity. If its value changes, the row is inserted again.
            all.iter_mut().for_each(|update| *update += &format!(" AND {kept}"));
            let pairs = table.columns.iter().filter(|own| !own.is_computed()).map(|own| {
                match written.iter().find(|new| new.0.id == own.id) {
                    Some((_, value)) => (
                        own,
                        format!("CASE WHEN true THEN {value} ELSE {} END", quote_ident(&own.name)),
                    ),
                    None => (own, quote_ident(&own.name)),
                }
            });
            let (start, values) = insert(&Vec::from_iter(pairs));
            all.push(format!("WITH gone AS (DELETE FROM {target} WHERE {found} AND NOT ({kept}) RETURNING *) {start} SELECT {values} FROM gone"));
        }
        Ok(all)
    }

    /// Returns the condition that finds one row.
    fn condition(&self, shape: &ChangeShape) -> String {
        let ((key, is_unique), mut number) = (&self.key, shape.written.len());
        let parts = key.iter().map(|at| {
            let name = quote_ident(&self.source.columns[*at].0);
            if shape.nulls.contains(at) {
                return format!("{name}::text IS NULL");
            }
            number += 1;
            // Some types have no equality, and others have equal values that differ.
            if *is_unique {
                format!("{name} = ${number}")
            } else {
                let cast =
                    self.casts.iter().flatten().find(|own| own[0] == self.source.columns[*at].0);
                let value = cast.map_or(format!("coalesce(${number}, {name})"), |[_, ty]| {
                    format!("${number}::{ty}")
                });
                format!("{name}::text COLLATE \"C\" = {value}::text")
            }
        });
        let all = Vec::from_iter(parts).join(" AND ");
        if *is_unique {
            all
        } else {
            format!("ctid = (SELECT ctid FROM {} WHERE {all} LIMIT 1)", without_heirs(&self.table))
        }
    }
}
