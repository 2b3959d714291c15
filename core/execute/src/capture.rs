//! Records the changes of published tables in their transaction, and checks their replica identities.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use crate::evaluator::Evaluator;
use crate::planned::PlanFacts;
use crate::row_id::OldRow;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::types::{CommandNumber, Found};
use shardforge_parser::ast::TriggerKind;
use shardforge_pg_catalog::replication::record::{
    RecordedColumn, RecordedEntry, RecordedPublication, RecordedRelation, RecordedRow,
    RecordedTable, RecordedType,
};
use shardforge_planner::bind::{StoredKind, bind_stored};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::publication::{
    Publication, PublicationEntry, PublishedAction, Publishing,
};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::plan::PlanRoot;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::LargeReference;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{Expr, is_identical};

/// With the OID of a table, the key of its [`Capture`] in `Catalog::compiled`. No routine has this OID.
const CACHE_KEY: u32 = 1;

/// What the publications of one catalog require for a table.
struct Capture {
    table: Rc<TableDescriptor>,
    definition: Bytes,
    /// For each action: whether it is recorded, or why it is refused.
    actions: [Result<bool, SqlError>; 4],
    /// For each column: whether an old row has it.
    identity: Vec<bool>,
    /// Whether each update has an old row.
    is_full: bool,
    /// The position of each publication with a row filter, the filter, and the table whose columns it reads.
    filters: Vec<(usize, Expr, Rc<TableDescriptor>)>,
}

/// False if the statement's database certainly has no publications.
#[inline]
pub(crate) fn may_publish(context: &ExecContext) -> bool {
    context.open.held_catalog().is_none_or(|catalog| {
        !catalog.present().publications(context.facts.database.oid).is_empty()
    })
}

/// False if new rows of a table are certainly not recorded.
pub(crate) fn may_record(table: &Rc<TableDescriptor>, context: &ExecContext) -> bool {
    may_publish(context)
        && Capture::of(table, context)
            .and_then(|capture| capture.records(PublishedAction::Insert))
            .unwrap_or(true)
}

impl Capture {
    /// Returns the capture of a table from the cache of the catalog. Computes it if the cache has none for this descriptor.
    fn of(table: &Rc<TableDescriptor>, context: &ExecContext) -> Result<Rc<Self>, SqlError> {
        let catalog = context.catalog()?;
        let key = (CACHE_KEY, table.oid);
        let known = catalog
            .compiled
            .borrow()
            .get(&key)
            .and_then(|cached| Rc::clone(cached).downcast::<Self>().ok());
        if let Some(known) = known.filter(|capture| Rc::ptr_eq(&capture.table, table)) {
            return Ok(known);
        }
        let new = Rc::new(Self::new(table, &catalog, context)?);
        catalog.compiled.borrow_mut().insert(key, new.clone());
        Ok(new)
    }

    fn new(
        table: &Rc<TableDescriptor>,
        catalog: &Catalog,
        context: &ExecContext,
    ) -> Result<Self, SqlError> {
        let database = catalog
            .present()
            .database(&context.facts.database.name)
            .unwrap_or(&context.facts.database);

        // For each publication that contains the table, bind its row filter and describe the relation that it sends.
        let all = Vec::from_iter(
            catalog
                .present()
                .publications(database.oid)
                .iter()
                .filter_map(|publication| catalog.publishing(publication, table)),
        );
        let mut filters = Vec::new();
        let mut publications = Vec::new();
        let mut relations = BTreeMap::new();
        for (at, publishing) in all.iter().enumerate() {
            if let Some(text) = publishing.entry.and_then(PublicationEntry::filter) {
                let above = Rc::new(publishing.table.clone());
                filters.push((
                    at,
                    bind_stored(&text, StoredKind::Check(&above), &PlanFacts::held(context)?)?.0,
                    above,
                ));
            }
            relations.entry(publishing.level).or_insert_with(|| relation(publishing.table, table));
            let Publication { name, actions, .. } = publishing.publication;
            publications.push(RecordedPublication {
                name: name.clone(),
                actions: *actions,
                level: publishing.level,
                omitted: omitted(publishing, table).collect(),
            });
        }

        // An old row keeps the replica identity of the table, and that of each relation under which it is published.
        let mut identity =
            Vec::from_iter((0..table.columns.len()).map(|at| table.is_in_identity(at)));
        relations
            .values()
            .flat_map(|relation| &relation.columns)
            .for_each(|column| identity[column.ordinal] |= column.is_key);

        // An action is recorded if a publication has it. A replica identity that does not suit it is kept as an error.
        let action = |action: PublishedAction| {
            let mut some =
                all.iter().filter(|publishing| publishing.publication.actions[action as usize]);
            some.try_fold(false, |_, publishing| {
                check_identity(publishing, table, action).map(|()| database.records_changes)
            })
        };
        let types = table.columns.iter().map(|column| RecordedType::of(&column.ty)).collect();
        Ok(Self {
            table: Rc::clone(table),
            actions: [
                PublishedAction::Insert,
                PublishedAction::Update,
                PublishedAction::Delete,
                PublishedAction::Truncate,
            ]
            .map(action),
            is_full: relations.values().any(|relation| relation.identity == b'f'),
            definition: RecordedEntry::Table(RecordedTable {
                oid: table.oid,
                types,
                relations,
                publications,
            })
            .encode(),
            identity,
            filters,
        })
    }

    fn records(&self, action: PublishedAction) -> Result<bool, SqlError> {
        self.actions[action as usize].clone()
    }

    /// Encodes the `needed` columns of a row. Columns beyond that list are needed.
    async fn row(
        &self,
        values: &[Datum],
        needed: &[bool],
        context: &ExecContext,
    ) -> Result<RecordedRow, SqlError> {
        let mut rejected_by = Vec::new();
        for (at, filter, table) in &self.filters {
            if Evaluator::of(context).value(filter, &table.row_from(&self.table, values)).await?
                != Datum::Bool(true)
            {
                rejected_by.push(*at);
            }
        }
        let values = values
            .iter()
            .enumerate()
            .map(|(at, value)| if needed.get(at) == Some(&false) { &Datum::Null } else { value });
        RecordedRow::new(
            self.table.columns.iter().map(|column| &column.ty).zip(values),
            rejected_by,
        )
    }
}

/// Describes `above`, the relation under which the changes of `table` are published. Each column gets its ordinal in `table`.
fn relation(above: &TableDescriptor, table: &TableDescriptor) -> RecordedRelation {
    let columns =
        above.columns.iter().enumerate().filter(|(_, column)| !column.is_computed()).filter_map(
            |(at, column)| {
                let declared = shardforge_pg_catalog::declared(&column.ty, column.rules);
                Some(RecordedColumn {
                    name: column.name.clone(),
                    ordinal: above.ordinal_in(table, at)?,
                    is_key: above.is_in_identity(at),
                    declared,
                })
            },
        );
    RecordedRelation {
        oid: above.oid,
        names: [above.schema.clone(), above.name.clone()],
        identity: above.identity_kind() as u8,
        columns: columns.collect(),
    }
}

/// Returns the ordinals of the columns that a column list omits.
fn omitted(publishing: &Publishing<'_>, table: &TableDescriptor) -> impl Iterator<Item = usize> {
    let others = publishing
        .table
        .columns
        .iter()
        .filter(|column| !column.is_computed() && !publishing.has_column(column.id));
    others.filter_map(|column| table.ordinal(&column.name))
}

/// Fails if a consumer could not find the row of an update or a deletion.
fn check_identity(
    publishing: &Publishing<'_>,
    table: &TableDescriptor,
    action: PublishedAction,
) -> Result<(), SqlError> {
    let (verb, noun) = match action {
        PublishedAction::Update => ("update", "updates"),
        PublishedAction::Delete => ("delete from", "deletes"),
        PublishedAction::Insert | PublishedAction::Truncate => return Ok(()),
    };
    let message = format!("cannot {verb} table \"{}\"", table.name);
    let is_full = table.identity_kind() == 'f';
    let filter = publishing.entry.and_then(PublicationEntry::filter).unwrap_or_default();
    let mut read =
        filter.columns().filter_map(|id| table.ordinal(&publishing.table.column_by_id(id)?.name));
    let detail = if read.any(|at| !table.is_in_identity(at)) {
        "Column used in the publication WHERE expression is not part of the replica identity."
    } else if omitted(publishing, table).any(|at| table.is_in_identity(at)) {
        "Column list used by the publication does not cover the replica identity."
    } else if is_full || table.identity_index().is_some() {
        return Ok(());
    } else {
        let message =
            format!("{message} because it does not have a replica identity and publishes {noun}");
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .hint("Add a primary key, or set REPLICA IDENTITY using ALTER TABLE."));
    };
    Err(SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).detail(detail))
}

/// Checks the replica identity of a statement's table, also if it changes no row. A partition is checked with its first row.
pub(crate) fn check_statement(root: &PlanRoot, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.catalog()?;
    let Some(table) = root
        .target()
        .filter(|table| !table.has_parts() && catalog.table_by_oid(table.oid).is_some())
    else {
        return Ok(());
    };
    let capture = Capture::of(table, context)?;
    root.events().iter().try_for_each(|(event, _)| match *event {
        TriggerKind::UPDATE => capture.records(PublishedAction::Update).map(drop),
        TriggerKind::DELETE => capture.records(PublishedAction::Delete).map(drop),
        _ => Ok(()), // needs no identity
    })
}

/// Adds the change of a row to the unsent ones, and returns its bytes or 0.
/// Call it before the row is written, because it may read the large values of the old one.
pub(crate) async fn row(
    access: &TableAccess,
    old: Option<&OldRow>,
    new: Option<&[Datum]>,
    context: &ExecContext,
) -> Result<usize, SqlError> {
    context.open.catalog().await?;
    let table = &access.descriptor;
    let capture = Capture::of(&access.descriptor, context)?;
    let action = match (old, new) {
        (None, _) => PublishedAction::Insert,
        (Some(_), Some(_)) => PublishedAction::Update,
        (Some(_), None) => PublishedAction::Delete,
    };
    if !capture.records(action)? {
        return Ok(0);
    }

    // The old row is sent for a delete, for a changed key, and always with REPLICA IDENTITY FULL.
    let keeps_key = |old: &OldRow, new: &[Datum]| {
        old.values
            .iter()
            .zip(new)
            .zip(&capture.identity)
            .all(|((was, new_value), is_key)| !is_key || is_identical(was, new_value))
    };
    let sent = old.filter(|old| capture.is_full || new.is_none_or(|new| !keeps_key(old, new)));

    // Encode the identity columns of the old row, and all columns of the new one.
    let mut forms = [None, None];
    for (form, (values, needed)) in forms
        .iter_mut()
        .zip([(sent.map(|old_row| &old_row.values[..]), &capture.identity[..]), (new, &[])])
    {
        if let Some(values) = values {
            *form = Some(
                capture
                    .row(&restored(access, old, values, context).await?, needed, context)
                    .await?,
            );
        }
    }
    let [old, new] = forms;
    let change = RecordedEntry::Row {
        table: table.oid,
        is_update: action == PublishedAction::Update,
        old,
        new,
    }
    .encode();
    let bytes = change.len();
    context.open.unsent.changes.borrow_mut().push((table.oid, capture.definition.clone(), change));
    Ok(bytes)
}

/// Replaces the references to large values of an old row by these values.
async fn restored<'a>(
    access: &TableAccess,
    old: Option<&OldRow>,
    values: &'a [Datum],
    context: &ExecContext,
) -> Result<Cow<'a, [Datum]>, SqlError> {
    let mut all = values.iter().zip(&access.descriptor.columns);
    let Some(old) = old.filter(|_| {
        all.any(|(value, column)| LargeReference::in_column(value, &column.ty).is_some())
    }) else {
        return Ok(Cow::Borrowed(values));
    };
    let mut found = Found {
        key: old.key.clone(),
        row: access.encode(old.stamp, values)?,
        version: old.version,
    };
    super::large::restore_one(access, &mut found, (&[], CommandNumber::NEWEST), context).await?;
    access.decode(&found.row).map(Cow::Owned)
}

/// Records a TRUNCATE of the tables with these OIDs.
pub async fn truncation(
    oids: &[u32],
    cascades: bool,
    restarts: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let mut all = Vec::new();
    for table in
        oids.iter().filter_map(|oid| catalog.table_by_oid(*oid)).filter(|_| may_publish(context))
    {
        let capture = Capture::of(table, context)?;
        all.extend(capture.records(PublishedAction::Truncate)?.then_some(capture));
    }
    if all.is_empty() {
        return Ok(());
    }
    let definitions =
        Vec::from_iter(all.iter().map(|capture| (capture.table.oid, &capture.definition)));
    let change = RecordedEntry::Truncate(
        all.iter().map(|capture| capture.table.oid).collect(),
        u8::from(cascades) | u8::from(restarts) << 1,
    );
    Ok(context
        .open
        .txn
        .record_change(context.facts.database.oid, &definitions, &change.encode())
        .await?)
}
