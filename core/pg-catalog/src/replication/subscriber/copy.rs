//! The first copy of a subscription's tables. Several are read at once from one snapshot, and each is one transaction.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::{try_join, try_join_all};

use super::link::{Link, literals, parse_lsn};
use super::mapping::qualified;
use super::progress::{SubscriptionProgress, Worker, replaced};
use crate::replication::slots;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::{escape_literal, quote_ident};
use shardforge_kv::knob;
use shardforge_kv::step::Mutex;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::protocol::{ClientReply, ClientRequest};

struct Copies<'a> {
    worker: &'a Worker,
    catalog: Rc<Catalog>,
    waiting: RefCell<BTreeSet<u32>>,
    /// The name of the exported snapshot, and its position.
    snapshot: (String, u64),
    /// Held from a change of the progress to its commit. It is false after a failed commit, whose change no other one may store.
    committing: Mutex<bool>,
}

/// Copies the tables that wait for that.
pub(super) async fn run(worker: &Worker) -> Result<(), SqlError> {
    let services = &worker.services;
    let waiting = worker.progress.borrow().uncopied.clone();
    if waiting.is_empty() {
        return Ok(());
    }
    let turn = worker.update(|progress| progress.copied_rows = 0).turn;
    let mut exporter = Link::upstream(services, &worker.subscription, true).await?;
    let created = exporter.rows(format!("CREATE_REPLICATION_SLOT shardforge_copy_{turn:x} TEMPORARY LOGICAL pgoutput (SNAPSHOT 'export')")).await?;
    let [_, position, name] = created.into_iter().next().unwrap_or_default();
    let count = waiting.len().min(knob::subscription_copies_max());
    let catalog = services.catalog.refresh(&services.source).await?;
    worker.begin_attempt().await?;
    let all = Copies {
        worker,
        catalog,
        waiting: waiting.into(),
        snapshot: (name, parse_lsn(&position)?),
        committing: Mutex::new(true),
    };
    try_join(try_join_all((0..count).map(|_| all.copy_tables())), all.report()).await.map(drop)
}

impl Copies<'_> {
    async fn commit(&self, local: &mut Link, table: u32) -> Result<(), SqlError> {
        let mut is_sound = self.committing.lock().await;
        std::mem::take(&mut *is_sound).then_some(()).ok_or_else(replaced)?;
        let progress = self.worker.update(|progress| {
            progress.uncopied.remove(&table);
            progress.copied.insert(table, self.snapshot.1);
            (progress.error, progress.failures, progress.attempts) = (None, 0, 0);
        });
        local.commit(&progress).await.map(|()| *is_sound = true)
    }

    /// Stores the number of received rows regularly, until all tables are copied.
    async fn report(&self) -> Result<(), SqlError> {
        let Worker { services, database, progress, .. } = self.worker;
        while !progress.borrow().uncopied.is_empty() {
            let guard = self.committing.lock().await;
            let local_progress = progress.borrow().clone();
            let count = |old: SubscriptionProgress| {
                (old.turn == local_progress.turn).then_some(SubscriptionProgress {
                    copied_rows: local_progress.copied_rows,
                    ..old
                })
            };
            // A failure must not end copies that may have run for hours.
            let _ = slots::commit(services, async |txn| {
                local_progress.edit(txn, database, count).await
            })
            .await;
            drop(guard);
            services.clock.sleep(knob::subscription_report_every() / 2).await;
        }
        Ok(())
    }

    async fn copy_tables(&self) -> Result<(), SqlError> {
        let Worker { services, subscription, database, .. } = self.worker;
        let mut local = Link::local(services, subscription, &database.name).await?;
        let mut source = Link::upstream(services, subscription, false).await?;
        source.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        source
            .query(format!("SET TRANSACTION SNAPSHOT {}", escape_literal(&self.snapshot.0)))
            .await?;
        let next = || self.waiting.borrow_mut().pop_first();
        while let Some(oid) = next() {
            local.query("BEGIN").await?;
            if let Some(table) = self.catalog.table_by_oid(oid) {
                self.copy_table(table, &mut source, &mut local).await.map_err(|error| {
                    error.context(&format!("first copy of table {}", qualified(table))).with(|fields| {
                        fields.hint.get_or_insert_with(|| "Change the table or its rows here. The copy is repeated until it succeeds.".to_owned());
                    })
                })?;
            }
            self.commit(&mut local, oid).await?;
        }
        Ok(())
    }

    async fn copy_table(
        &self,
        table: &Rc<TableDescriptor>,
        source: &mut Link,
        local: &mut Link,
    ) -> Result<(), SqlError> {
        let (columns, query) = self.describe(table, source).await?;
        self.worker.check_partitions(&self.catalog, table)?;
        local.act_as(table.owner, self.worker.subscription.runs_as_owner);
        local.sync().await?;
        source.send(ClientRequest::Query(format!("COPY ({query}) TO STDOUT")));
        local.send(ClientRequest::Query(format!("COPY {} {columns} FROM STDIN", qualified(table))));
        let mut piece = Vec::new();
        loop {
            let reply = source.next().await?;
            if let ClientReply::CopyData(rows) = &reply {
                rows.iter().for_each(|row| piece.extend_from_slice(row));
                self.worker.progress.borrow_mut().copied_rows += rows.len() as u64;
            }
            let has_ended = matches!(reply, ClientReply::ReadyForQuery(_));
            if has_ended || knob::apply_window_bytes() <= piece.len() {
                local.send(ClientRequest::CopyData(std::mem::take(&mut piece).into()));
                // The session repeats this message after each piece.
                while !matches!(local.next().await?, ClientReply::CopyInResponse(..)) {}
            }
            if has_ended {
                local.send(ClientRequest::CopyDone);
                return local.finish::<0>().await.map(drop);
            }
        }
    }

    /// Returns the list of the published columns of a table, and the query for its published rows.
    async fn describe(
        &self,
        table: &TableDescriptor,
        source: &mut Link,
    ) -> Result<(String, String), SqlError> {
        // Ask the publisher for the published columns, the row filters, its primary key and the kind of the table.
        let [schema, name, whole] =
            [&table.schema, &table.name, &qualified(table)].map(|text| escape_literal(text));
        let listed = literals(&self.worker.subscription.publications);
        let found = source.rows::<4>(format!("SELECT attname, rowfilter, attnum = ANY (conkey), relkind FROM pg_publication_tables CROSS JOIN pg_class c \
            LEFT JOIN pg_constraint ON conrelid = c.oid AND contype = 'p' LEFT JOIN pg_attribute ON attrelid = c.oid AND attname = ANY (attnames) \
            AND NOT attisdropped AND (attgenerated = '' OR 180000 <= current_setting('server_version_num')::int) \
            WHERE c.oid = {whole}::regclass AND schemaname = {schema} AND tablename = {name} AND pubname IN ({listed}) ORDER BY attnum")).await?;
        let Some([.., kind]) = found.first() else {
            return Err(SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                "the publications do not have the table",
            )
            .hint("Run ALTER SUBSCRIPTION ... REFRESH PUBLICATION."));
        };

        // Each publication repeats the columns. A row is copied if any filter accepts it.
        let mut columns = Vec::from_iter(
            found.iter().filter(|row| !row[0].is_empty()).map(|row| quote_ident(&row[0])),
        );
        columns.dedup();
        let filters = BTreeSet::from_iter(
            found.iter().map(|row| if row[1].is_empty() { "true" } else { &row[1] }),
        );
        let columns = columns.join(", ");
        let only = if kind == "p" { "" } else { "ONLY" };
        let mut query = format!(
            "SELECT {columns} FROM {only} {} WHERE ({})",
            qualified(table),
            Vec::from_iter(filters).join(") OR (")
        );
        // Rows in key order are appended without a lock and a read for each. The publisher has an index for its own key.
        let key = table
            .declared_key()
            .into_iter()
            .flat_map(|index| &index.columns)
            .map(|key_column| &table.columns[usize::from(key_column.column)].name);
        let shared =
            key.take_while(|name| found.iter().any(|row| row[0] == **name && row[2] == "t"));
        for (at, name) in shared.enumerate() {
            query += &format!("{} {}", if at == 0 { " ORDER BY" } else { "," }, quote_ident(name));
        }
        Ok((if columns.is_empty() { columns } else { format!("({columns})") }, query))
    }
}
