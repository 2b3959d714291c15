//! Converts recorded changes to the messages of the plugin `pgoutput`.
//!
//! # Source
//!
//! PostgreSQL 15, chapters 31.3, 31.4 and 55.9.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::BufMut;
use bytes::Bytes;

use super::record::{
    RecordedEntry, RecordedRelation, RecordedRow, RecordedTable, RecordedType, damaged,
};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Wall;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;
use shardforge_parser::replication::{ReplicationOptions, parse_names};
use shardforge_planner::catalog::publication::PublishedAction;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::check_row_length;
use shardforge_sql::context::wire::moment_micros;
use shardforge_value::codec::recoding::Recoding;
use shardforge_value::codec::text::{RenderOptions, parse_bool};
use shardforge_value::types::DataType;

/// Consumers get the names of the types from this OID on.
const FIRST_NAMED_TYPE: u32 = 10_000;
/// The decoded definitions that a consumer keeps between transactions.
const DEFINITIONS_MAX: usize = 1_024;

/// A table as the publications of one consumer contain it.
struct Selection {
    /// The OID under which its changes are sent.
    oid: u32,
    types: Vec<DataType>,
    /// The ordinals of the sent columns.
    columns: Vec<usize>,
    /// The tag of an old row.
    old_tag: u8,
    /// For each action that is sent: the positions of the publications whose filters decide.
    filters: [Option<Vec<usize>>; 4],
    /// The messages Type and Relation.
    description: Rc<[Bytes]>,
}

/// The state of one consumer.
#[derive(Default)]
pub struct PgOutput {
    publications: BTreeSet<String>,
    is_binary: bool,
    /// The definitions that were decoded, each with the OID of its table.
    decoded: BTreeMap<Vec<u8>, (u32, Option<Rc<Selection>>)>,
    /// The present definition of each table.
    tables: BTreeMap<u32, Option<Rc<Selection>>>,
    /// What the consumer has received last about each relation.
    described: BTreeMap<u32, Rc<[Bytes]>>,
}

/// Returns the value of a boolean option.
pub fn flag(name: &str, value: Option<&str>) -> Result<bool, SqlError> {
    value.map_or(Ok(true), parse_bool).map_err(|_| {
        SqlError::new(sqlstate::SYNTAX_ERROR, format!("{name} requires a Boolean value"))
    })
}

impl PgOutput {
    /// Checks the options of a consumer.
    ///
    /// # Errors
    ///
    /// 22023 or 0A000 for an option; 42704 for a missing publication.
    pub fn new(options: &ReplicationOptions, context: &ExecContext) -> Result<Self, SqlError> {
        let invalid = |message: &str| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
        let mut output = Self::default();
        let mut version = 0_u32;
        let mut streams = false;
        for (name, value) in options {
            let text = value.as_deref().unwrap_or_default();
            let flag = flag(name, value.as_deref());
            match name.as_str() {
                "proto_version" => {
                    version = text.parse().map_err(|_| invalid("invalid proto_version"))?
                }
                "publication_names" => output.publications.extend(parse_names(text)?),
                "binary" => output.is_binary = flag?,
                // It permits parts of running transactions, and does not require them.
                "streaming" => streams = flag?,
                "two_phase" if flag.clone()? => return Err(super::creation::two_phase()),
                // No function emits messages.
                "two_phase" | "messages" => flag.map(drop)?,
                _ => return Err(invalid(&format!("unrecognized pgoutput option: {name}"))),
            }
        }
        let catalog = context.catalog()?;
        let all = catalog.present().publications(context.facts.database.oid);
        if !(1..=3).contains(&version) {
            Err(SqlError::unsupported(format!("proto_version {version}")).hint("Use 1, 2 or 3."))
        } else if streams && version < 2 {
            Err(invalid("streaming needs proto_version 2 or higher"))
        } else if output.publications.is_empty() {
            Err(invalid("publication_names parameter missing"))
        } else if let Some(name) = output
            .publications
            .iter()
            .find(|name| all.iter().all(|publication| publication.name != **name))
        {
            Err(no_publication(name))
        } else {
            Ok(output)
        }
    }

    /// Call this between transactions. Each one defines its tables again.
    pub(super) fn limit_memory(&mut self) {
        if DEFINITIONS_MAX < self.decoded.len() {
            (self.decoded, self.tables, self.described) = Default::default();
        }
    }

    /// Returns `None` for a definition. For a change it returns its descriptions and then its message, or an empty list.
    pub(super) fn convert(
        &mut self,
        entry: &[u8],
        context: &ExecContext,
    ) -> Result<Option<Vec<Bytes>>, SqlError> {
        work::charge_bytes(entry.len());

        // A definition that was decoded before is found by its bytes.
        if let Some((oid, selection)) = self.decoded.get(entry) {
            self.tables.insert(*oid, selection.clone());
            return Ok(None);
        }
        let mut messages = Vec::new();
        match RecordedEntry::decode(entry)? {
            RecordedEntry::Table(table) => {
                let selection = self.select(&table, context)?.map(Rc::new);
                self.tables.insert(table.oid, selection.clone());
                self.decoded.insert(entry.to_vec(), (table.oid, selection));
                return Ok(None);
            }
            RecordedEntry::Row { table, is_update, old, new } => {
                // Send a row change if the table is selected and its filters accept the row.
                if let Some(table) = self.table(table)?
                    && let Some((tag, rows)) = table.filtered(is_update, [old, new])
                {
                    self.describe(&table, &mut messages);
                    let mut out = [&[tag][..], &table.oid.to_be_bytes()].concat();
                    for (tag, row) in [table.old_tag, b'N'].into_iter().zip(rows) {
                        let Some(row) = row else { continue };
                        out.put_u8(tag);
                        self.put_row(&mut out, &table, &row, context)?;
                    }
                    messages.push(out.into());
                }
            }
            RecordedEntry::Truncate(tables, flags) => {
                // One message lists the truncated tables whose publications send TRUNCATE.
                let mut oids = Vec::new();
                for oid in tables {
                    if let Some(table) = self.table(oid)?.filter(|selection| {
                        selection.oid == oid
                            && selection.filters[PublishedAction::Truncate as usize].is_some()
                    }) {
                        self.describe(&table, &mut messages);
                        oids.put_u32(oid);
                    }
                }
                let count = (oids.len() as u32 / 4).to_be_bytes();
                messages.extend(
                    (!oids.is_empty())
                        .then(|| [&b"T"[..], &count, &[flags], &oids].concat().into()),
                );
            }
        }
        Ok(Some(messages))
    }

    fn table(&self, oid: u32) -> Result<Option<Rc<Selection>>, SqlError> {
        self.tables.get(&oid).cloned().ok_or_else(|| damaged("a change has no definition"))
    }

    fn describe(&mut self, table: &Selection, messages: &mut Vec<Bytes>) {
        if self.described.insert(table.oid, Rc::clone(&table.description)).as_ref()
            != Some(&table.description)
        {
            messages.extend_from_slice(&table.description);
        }
    }

    /// Combines the publications of the consumer. Those with the highest partitioned table decide on columns and rows.
    fn select(
        &self,
        table: &RecordedTable,
        context: &ExecContext,
    ) -> Result<Option<Selection>, SqlError> {
        // Find the consumer's publications of the table, and the relation as which the highest one publishes it.
        let chosen = || {
            table
                .publications
                .iter()
                .enumerate()
                .filter(|(_, publication)| self.publications.contains(&publication.name))
        };
        let Some((_, top)) = chosen().max_by_key(|(_, publication)| publication.level) else {
            return Ok(None);
        };
        let deciding = || chosen().filter(|(_, publication)| publication.level == top.level);
        let relation = table.relations.get(&top.level).filter(|relation| {
            relation.columns.iter().all(|column| column.ordinal < table.types.len())
        });
        let relation = relation.ok_or_else(|| damaged("a definition is incomplete"))?;

        // The deciding publications must agree on the columns.
        if deciding().any(|(_, publication)| publication.omitted != top.omitted) {
            let message = format!(
                "cannot use different column lists for table \"{}\" in different publications",
                relation.names.join(".")
            );
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        let columns = Vec::from_iter(
            relation
                .columns
                .iter()
                .map(|column| column.ordinal)
                .filter(|at| !top.omitted.contains(at)),
        );

        // An action is sent if any chosen publication has it. Only the deciding ones filter its rows.
        let filters = std::array::from_fn(|action| {
            let filters =
                deciding().filter(|(_, publication)| publication.actions[action]).map(|(at, _)| at);
            chosen().any(|(_, publication)| publication.actions[action]).then(|| filters.collect())
        });
        Ok(Some(Selection {
            oid: relation.oid,
            types: table.types.iter().map(RecordedType::restored).collect(),
            description: description(relation, &table.types, &columns, context)?.into(),
            old_tag: if relation.identity == b'f' { b'O' } else { b'K' },
            columns,
            filters,
        }))
    }

    fn put_row(
        &self,
        out: &mut Vec<u8>,
        table: &Selection,
        row: &RecordedRow,
        context: &ExecContext,
    ) -> Result<(), SqlError> {
        let values = row.values(&table.types)?;
        let style = context.facts.style;
        let options = RenderOptions { zone: &context.facts.zone, style, names: Some(context) };
        let row_start = out.len();
        out.put_u16(table.columns.len() as u16);
        for (value, ty) in table.columns.iter().map(|at| (&values[*at], &table.types[*at])) {
            if value.is_null() {
                out.put_u8(b'n');
                continue;
            }
            out.put_u8(if self.is_binary { b'b' } else { b't' });
            out.put_u32(0);
            let start = out.len();
            if self.is_binary {
                value.render_binary(ty, out)?;
            } else {
                value.render_text(ty, &options, out)?;
            }
            recode(out, start, self.is_binary.then_some(ty), context)?;
            check_row_length(out.len() - row_start)?;
            let len = (out.len() - start) as u32;
            out[start - 4..start].copy_from_slice(&len.to_be_bytes());
        }
        Ok(())
    }
}

/// The old and the new form of a row.
type RowForms = [Option<RecordedRow>; 2];

impl Selection {
    /// Returns the tag and the rows of a message. An update inserts a row that enters the filters, and deletes one that leaves them.
    fn filtered(&self, is_update: bool, [old, new]: RowForms) -> Option<(u8, RowForms)> {
        let action = match new {
            _ if is_update => PublishedAction::Update,
            Some(_) => PublishedAction::Insert,
            None => PublishedAction::Delete,
        };
        let filters = self.filters[action as usize].as_ref()?;
        let passes = |row: &RecordedRow| {
            filters.is_empty() || filters.iter().any(|at| !row.rejected_by.contains(at))
        };
        let keeps_key = is_update && old.is_none();
        let rows = [old, new].map(|row| row.filter(passes));
        let tag = match &rows {
            [None, None] => return None,
            [Some(_), None] => b'D',
            [None, Some(_)] if !keeps_key => b'I',
            [_, Some(_)] => b'U',
        };
        Some((tag, rows))
    }
}

/// Converts the value from `start` on to the encoding of the consumer.
fn recode(
    out: &mut Vec<u8>,
    start: usize,
    binary: Option<&DataType>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let encoding = context.facts.style.encoding;
    if encoding.converts() {
        Recoding::To(encoding).value(binary, &out.split_off(start), out)
    } else {
        Ok(())
    }
}

fn description(
    relation: &RecordedRelation,
    types: &[RecordedType],
    sent: &[usize],
    context: &ExecContext,
) -> Result<Vec<Bytes>, SqlError> {
    let put_name = |out: &mut Vec<u8>, name: &str| {
        let start = out.len();
        out.put_slice(name.as_bytes());
        recode(out, start, None, context).map(|()| out.put_u8(0))
    };
    let named = |tag: u8, oid: u32, names: [&str; 2]| {
        let mut out = [&[tag][..], &oid.to_be_bytes()].concat();
        names.into_iter().try_for_each(|name| put_name(&mut out, name)).map(|()| out)
    };
    let mut all = Vec::new();
    let mut out = named(b'R', relation.oid, relation.names.each_ref().map(String::as_str))?;
    out.put_u8(relation.identity);
    out.put_u16(sent.len() as u16);
    for column in relation.columns.iter().filter(|column| sent.contains(&column.ordinal)) {
        let (oid, modifier) = column.declared;
        let ty = &types[column.ordinal];
        if FIRST_NAMED_TYPE <= oid {
            all.push(named(b'Y', oid, [ty.schema(), &ty.restored().typname()])?.into());
        }
        out.put_u8(column.is_key.into());
        put_name(&mut out, &column.name)?;
        out.put_u32(oid);
        out.put_i32(modifier);
    }
    all.push(out.into());
    Ok(all)
}

pub fn no_publication(name: &str) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist"))
}

/// Returns the number by which a consumer identifies a transaction. Such numbers repeat after 70 minutes.
pub(super) fn transaction_number(at: Timestamp) -> u32 {
    (((at.unix_ms() << 10) + at.logical()) as u32).max(3)
}

/// Returns the messages Begin and Commit of the transaction that ends at a position.
pub(super) fn borders(at: Timestamp) -> [Bytes; 2] {
    let [commit, end] = [at.previous().0, at.0].map(u64::to_be_bytes);
    let time = moment_micros(Wall(at.unix_ms().cast_signed() * 1_000)).to_be_bytes();
    let begin = [&b"B"[..], &commit, &time, &transaction_number(at).to_be_bytes()];
    [begin, [b"C\0", &commit, &end, &time]].map(|parts| parts.concat().into())
}
