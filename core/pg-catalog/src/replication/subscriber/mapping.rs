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
use shardforge_kv::knob;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;

/// The format and the bytes of a parameter.
pub(super) type Parameter = (i16, Option<Bytes>);
/// A row. `None` is a large value that has not changed.
type Tuple = Vec<Option<Parameter>>;

/// A column of a table at the publisher.
#[derive(Debug, Eq, PartialEq)]
struct SourceColumn {
    /// Its name.
    name: String,
    /// Whether it belongs to the replica identity.
    is_key: bool,
}

/// A table as the publisher has described it.
pub(super) struct SourceTable {
    pub(super) names: [String; 2],
    /// Whether the whole row is its identity, so that there may be duplicates.
    is_full: bool,
    /// The published columns.
    columns: Vec<SourceColumn>,
}

impl SourceTable {
    /// Decodes a message Relation after its OID.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let names = [string(reader)?, string(reader)?];
        let is_full = reader.u8()? == b'f';
        let mut columns = Vec::new();
        for _ in 0..reader.u16()? {
            let is_key = reader.u8()? & 1 != 0;
            columns.push(SourceColumn { name: string(reader)?, is_key });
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
        let mut change = Self { source, kind: message[0], old: None, new: None };
        let mut reader = Reader::new(&message[5..]);
        while !reader.is_empty() {
            let tuple = if reader.u8()? == b'N' { &mut change.new } else { &mut change.old }
                .insert(Vec::new());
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
            (change.kind, &change.old, &change.new),
            (b'I', None, Some(_)) | (b'U', _, Some(_)) | (b'D', Some(_), None)
        );
        let fits = change
            .old
            .iter()
            .chain(&change.new)
            .all(|tuple| tuple.len() == change.source.columns.len());
        (is_complete && fits)
            .then_some(change)
            .ok_or(CodecError::Malformed("row does not match its table"))
    }

    /// Adds the change to the context of an error, with the beginning of each value.
    pub(super) fn located(&self, error: SqlError) -> SqlError {
        let values =
            self.source.columns.iter().zip(self.new.iter().chain(&self.old).flatten()).filter_map(
                |(SourceColumn { name, .. }, value)| {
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
        error.context(&format!(
            "{verb} of the row ({}) in {}",
            Vec::from_iter(values).join(", "),
            self.source.names.join(".")
        ))
    }
}

/// Returns the local table with a schema and a name. Fails with 42P01 if there is none.
pub fn target_table(
    catalog: &Catalog,
    database: u32,
    [schema, name]: &[String; 2],
) -> Result<Rc<TableDescriptor>, SqlError> {
    let found = catalog
        .relation(database, &[], Some(schema), name)
        .and_then(|relation| catalog.table_by_oid(relation.oid()))
        .filter(|table| table.materialized.is_none());
    found.cloned().ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_TABLE, format!("the published table \"{schema}.{name}\" does not exist here"))
        .hint("Create it. An existing subscription then needs ALTER SUBSCRIPTION ... REFRESH PUBLICATION."))
}

pub(super) fn qualified(table: &TableDescriptor) -> String {
    format!("{}.{}", quote_ident(&table.schema), quote_ident(&table.name))
}

/// Returns the name with which a statement reaches the partitions of a table, but not its child tables.
fn without_child_tables(table: &TableDescriptor) -> String {
    format!("{}{}", if table.partitioning.is_some() { "" } else { "ONLY " }, qualified(table))
}

/// All that the text of a change's statement depends on. Columns have their numbers at the publisher.
#[derive(Clone, Eq, PartialEq, Ord, PartialOrd)]
pub(super) struct ChangeShape {
    kind: u8,
    written: Vec<usize>,
    /// The columns of the key that are NULL.
    nulls: Vec<usize>,
}

/// How consecutive changes with one shape save statements.
pub(super) enum Combination {
    /// So many share a statement.
    Rows(usize),
    /// Only the last one of a key is applied. The key begins at this parameter.
    LastOfKey(usize),
}

/// The columns by which the row of a change is found.
struct ReplicaIdentity {
    /// Their numbers at the publisher.
    columns: Vec<usize>,
    /// Whether they are unique at one side.
    is_unique: bool,
}

/// How the changes of a published table are applied.
pub(super) struct TableMapping {
    pub(super) table: Rc<TableDescriptor>,
    pub(super) source: Rc<SourceTable>,
    /// How a row is found.
    identity: ReplicaIdentity,
    /// The columns whose types round or pad a value, with these types. `None` until they are read.
    pub(super) casts: Option<Vec<[String; 2]>>,
    /// The names of the prepared statements for one row, and for several.
    pub(super) statements: [BTreeMap<ChangeShape, Vec<String>>; 2],
    /// Whether a trigger, a default or a publication can observe the order of its changes.
    is_observed: bool,
    /// Whether the update of one row can conflict with another row.
    has_further_keys: bool,
}

impl TableMapping {
    pub(super) fn new(
        catalog: &Catalog,
        table: Rc<TableDescriptor>,
        source: Rc<SourceTable>,
    ) -> Self {
        let sent = |ordinal: usize| {
            source
                .columns
                .iter()
                .position(|column| column.is_key && column.name == table.columns[ordinal].name)
        };

        // Find rows by the local identity or primary key, if the publisher sends all its columns as key columns.
        // Otherwise use the publisher's key.
        let identity_index =
            table.identity_index().or_else(|| table.declared_key().filter(|index| index.unique));
        let (columns, is_unique): (Vec<usize>, _) = match identity_index.and_then(|index| {
            index.columns.iter().map(|key_column| sent(key_column.column.into())).collect()
        }) {
            Some(columns) => (columns, true),
            None => (
                (0..source.columns.len()).filter(|at| source.columns[*at].is_key).collect(),
                !source.is_full,
            ),
        };

        // The order of changes is observable through local defaults, triggers that fire on replicas, or publications.
        let tree = Vec::from_iter(catalog.partition_tree(&table));
        let is_observed = source.columns.len()
            < table.columns.iter().filter(|column| !column.is_computed()).count()
            || tree.iter().any(|partition| {
                partition.triggers.iter().any(|trigger| "RA".contains(trigger.mode()))
                    || catalog
                        .publications(partition.database)
                        .iter()
                        .any(|publication| catalog.publishing(publication, partition).is_some())
            });

        // A key needs no casts if its types have no modifiers and no further rules.
        let is_exact =
            columns.iter().filter_map(|at| table.ordinal(&source.columns[*at].name)).all(|at| {
                table.columns[at].ty.typmod() < 0 && table.columns[at].rules == Default::default()
            });
        let has_further_keys = tree
            .iter()
            .flat_map(|partition| &partition.indexes)
            .any(|index| index.unique && !index.primary || !index.options.operators.is_empty());
        Self {
            table,
            source,
            casts: is_exact.then(Vec::new),
            identity: ReplicaIdentity { columns, is_unique },
            statements: Default::default(),
            is_observed,
            has_further_keys,
        }
    }

    /// Returns `None` if the changes with a shape must keep their order among those of other tables.
    pub(super) fn combination(
        &self,
        ChangeShape { kind, written, .. }: &ChangeShape,
    ) -> Option<Combination> {
        let identity = &self.identity;
        let keeps_key = || {
            identity.is_unique && !written.iter().any(|column| identity.columns.contains(column))
        };
        (!self.is_observed).then(|| match kind {
            b'I' if !written.is_empty() => {
                Combination::Rows(knob::apply_insert_values().div_ceil(written.len().max(8)))
            }
            b'U' if !self.has_further_keys && keeps_key() => Combination::LastOfKey(written.len()),
            _ => Combination::Rows(1),
        })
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

        // An insert needs all values. An update or a delete needs a key, or the full old row.
        let key = if *kind == b'I' { &[] } else { &self.identity.columns[..] };
        let before = old.as_ref().or(new.as_ref()).ok_or_else(omitted)?;
        if if *kind == b'I' {
            before.contains(&None)
        } else {
            key.is_empty() && !self.source.is_full
        } {
            return Err(omitted());
        }

        // Write the values that were sent, except those of key columns that have not changed. UPDATE OF fires for these, too.
        let has_trigger = |at: usize| {
            let column =
                self.table.ordinal(&self.source.columns[at].name).map(|at| &self.table.columns[at]);
            let mut triggers = self.table.triggers.iter();
            column
                .is_some_and(|column| triggers.any(|trigger| trigger.columns.contains(&column.id)))
        };
        let written = new.iter().flatten().enumerate().filter(|(at, value)| {
            !key.contains(at) || before[*at] != **value || self.is_observed && has_trigger(*at)
        });
        let (written, mut values): (_, Vec<_>) =
            written.filter_map(|(at, value)| Some((at, value.clone()?))).unzip();

        // A NULL in the key is a part of the shape, and has no parameter.
        let mut nulls = Vec::new();
        for at in key {
            match before[*at].clone().ok_or_else(omitted)? {
                (_, None) => nulls.push(*at),
                value => values.push(value),
            }
        }
        Ok((ChangeShape { kind: *kind, written, nulls }, values))
    }

    /// Returns the local column for each published one.
    fn local_columns(&self) -> Result<Vec<&ColumnDescriptor>, SqlError> {
        let table = &self.table;
        let local = |SourceColumn { name, .. }: &SourceColumn| {
            table.ordinal(name).map(|at| &table.columns[at]).ok_or_else(|| {
                SqlError::new(
                    sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("table {} lacks the published column \"{name}\"", qualified(table)),
                )
                .hint("Add it with ALTER TABLE.")
            })
        };
        self.source.columns.iter().map(local).collect()
    }

    /// Returns the statements for a shape. Each has all its parameters. Only an insert can have several rows.
    pub(super) fn texts(&self, shape: &ChangeShape, rows: usize) -> Result<Vec<String>, SqlError> {
        let table = &self.table;
        let columns = self.local_columns()?;
        let written = Vec::from_iter(
            shape.written.iter().zip(1..).map(|(at, number)| (columns[*at], format!("${number}"))),
        );
        let insert = |pairs: &[(&ColumnDescriptor, String)]| {
            let (names, values): (Vec<_>, Vec<_>) = pairs
                .iter()
                .map(|(column, value)| (quote_ident(&column.name), value.as_str()))
                .unzip();
            (
                format!(
                    "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE",
                    qualified(table),
                    names.join(", ")
                ),
                values.join(", "),
            )
        };
        let target = without_child_tables(table);
        let found = self.condition(shape);

        // An insert or a delete is one statement.
        if shape.kind == b'I' && written.is_empty() {
            return Ok(vec![format!("INSERT INTO {} DEFAULT VALUES", qualified(table))]);
        } else if shape.kind == b'I' {
            let all = Vec::from_iter((1..=rows * written.len()).map(|number| format!("${number}")));
            let lists = Vec::from_iter(
                all.chunks(written.len()).map(|row_parameters| row_parameters.join(", ")),
            );
            return Ok(vec![format!("{} VALUES ({})", insert(&written).0, lists.join("), ("))]);
        } else if shape.kind == b'D' {
            return Ok(vec![format!("DELETE FROM {target} WHERE {found}")]);
        }

        // For an update, separate the columns that are GENERATED ALWAYS from those that SET can assign.
        let assigned = |are_fixed| {
            Vec::from_iter(
                written
                    .iter()
                    .filter(|assignment| {
                        (assignment.0.generated == Some(Generated::Always)) == are_fixed
                    })
                    .map(|(column, value)| format!("{} = {value}", quote_ident(&column.name))),
            )
        };
        let mut set = assigned(false).join(", ");
        let kept = assigned(true).join(" AND ");
        if written.is_empty()
            && let Some(column) =
                columns.iter().find(|column| column.generated != Some(Generated::Always))
        {
            set = format!("{0} = {0}", quote_ident(&column.name)); // fires the triggers
        }
        let mut all = Vec::from_iter(
            (!set.is_empty()).then(|| format!("UPDATE {target} SET {set} WHERE {found}")),
        );
        if !kept.is_empty() {
            // UPDATE cannot set a column that is always an identity. If its value changes, the row is inserted again.
            all.iter_mut().for_each(|update| *update += &format!(" AND {kept}"));
            let pairs = table.columns.iter().filter(|column| !column.is_computed()).map(|column| {
                match written.iter().find(|new| new.0.id == column.id) {
                    Some((_, value)) => (
                        column,
                        format!(
                            "CASE WHEN true THEN {value} ELSE {} END",
                            quote_ident(&column.name)
                        ),
                    ),
                    None => (column, quote_ident(&column.name)),
                }
            });
            let (start, values) = insert(&Vec::from_iter(pairs));
            all.push(format!("WITH gone AS (DELETE FROM {target} WHERE {found} AND NOT ({kept}) RETURNING *) {start} SELECT {values} FROM gone"));
        }
        Ok(all)
    }

    /// Returns the condition that finds one row.
    fn condition(&self, shape: &ChangeShape) -> String {
        let ReplicaIdentity { columns: key, is_unique } = &self.identity;
        let mut number = shape.written.len();
        let parts = key.iter().map(|at| {
            let name = quote_ident(&self.source.columns[*at].name);
            if shape.nulls.contains(at) {
                return format!("{name}::text IS NULL");
            }
            number += 1;
            let cast = self
                .casts
                .iter()
                .flatten()
                .find(|named_cast| named_cast[0] == self.source.columns[*at].name);
            let found = match (is_unique, cast) {
                (true, None) => format!("{name} = ${number}"),
                (true, Some([_, ty])) => format!("{name} = ${number}::{ty}"),
                // Some types have no equality, and others have equal values that differ.
                (false, None) => {
                    format!("{name}::text COLLATE \"C\" = coalesce(${number}, {name})::text")
                }
                (false, Some([_, ty])) => {
                    format!("{name}::text COLLATE \"C\" = ${number}::{ty}::text")
                }
            };
            // A cast also shortens strings that the column would refuse.
            match cast.map_or("", |cast| &cast[1]) {
                ty if ty.starts_with("character") && ty.ends_with(')') => {
                    format!("{found} AND rtrim({name}) = rtrim(${number})")
                }
                ty if ty.starts_with("character") || ty.starts_with("bit") => {
                    format!("{found} AND {name} = ${number}")
                }
                _ => found,
            }
        });
        let all = parts
            .reduce(|all, condition| all + " AND " + &condition)
            .unwrap_or_else(|| "true".to_owned());
        if *is_unique {
            all
        } else {
            format!(
                "ctid = (SELECT ctid FROM {} WHERE {all} LIMIT 1)",
                without_child_tables(&self.table)
            )
        }
    }
}
