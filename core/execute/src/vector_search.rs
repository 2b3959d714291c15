//! Finds the keys of the rows near a value, in the snapshot of a statement. See `docs/decisions/0970-vector-indexes.md`.
//!
//! The shards return the keys that were written since the graph was last brought up to date. A newer reader puts their rows into
//! the graph. An older reader compares them beside the graph. Each reader does so with the rows that it has written itself.
//!
//! # Invariants
//!
//! * A graph contains only committed rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::types::{CommandNumber, Found, Locking, ScanRequest};
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_value::datum::Datum;
use shardforge_value::nearest::VectorPoint;

use crate::{constraints, large};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::vector_cache::{CachedGraph, UnreadRows};
use shardforge_sql::store::table_access::TableAccess;

/// One search in a vector index.
pub(crate) struct VectorSearch<'a> {
    table: &'a TableAccess,
    index: &'a IndexDescriptor,
    context: &'a ExecContext,
    command: CommandNumber,
    cached: Arc<CachedGraph>,
    /// The keys that the transaction has written.
    written_keys: BTreeSet<Key>,
}

impl<'a> VectorSearch<'a> {
    /// Returns `None` if the transaction cannot use a shared graph, or if the graph is too large.
    pub(crate) fn new(
        table: &'a TableAccess,
        index: &'a IndexDescriptor,
        command: CommandNumber,
        context: &'a ExecContext,
    ) -> Option<Self> {
        let services = &context.services;
        let open = &context.open;
        let written_keys =
            open.txn.own_keys(&table.span(IndexId(0))).filter(|_| !open.has_own_catalog())?;
        let cached = services.common.vectors.open(
            &table.descriptor,
            index,
            services.analytic().vector_bytes,
            &services.clock,
        )?;
        Some(Self { table, index, context, command, cached, written_keys })
    }

    /// Returns the keys of up to `count` rows, the nearest one first. Returns none if the graph is of no use.
    /// With `is_exact`, all points of the graph are compared.
    pub(crate) async fn keys(
        self,
        value: &Datum,
        count: usize,
        is_exact: bool,
    ) -> Result<Vec<Key>, SqlError> {
        let Some(point) = self.point_of(value) else { return Ok(Vec::new()) };
        let txn = &self.context.open.txn;
        let services = &self.context.services;
        let cached = &self.cached;
        let rows = self.table.rows();
        let span = self.table.span(IndexId(0));
        let written = txn.written_since(rows, &span, cached.valid.get().1, self.command).await?;
        let at = txn.timestamp_of(self.command);
        let mut unread = cached.unread.lock(&services.source.cells).await;
        let (first, last) = cached.valid.get();
        let mut apart = self.written_keys.clone();

        // If the snapshot is not older than the graph, mark the rows written since then as unread.
        if last <= at {
            let keys = written.since(&span, last);
            cached
                .valid
                .replace((if keys.as_ref().is_some_and(Vec::is_empty) { first } else { at }, at));
            match keys {
                Some(keys) => unread.keys.extend(keys),
                None => *unread = UnreadRows { span: Some(span.clone()), keys: BTreeSet::new() },
            }
        }

        // An older snapshot cannot use the points of changed rows, so their keys are set apart.
        // Any other snapshot reads the unread rows into the graph.
        if at < first {
            let later = txn.written_since(rows, &span, at, self.command).await?.since(&span, at);
            let Some(later) = later.filter(|_| unread.span.is_none()) else {
                return Ok(Vec::new());
            };
            apart.extend(later);
            apart.extend(unread.keys.iter().cloned());
        } else if !Box::pin(self.update(&mut unread)).await? {
            return Ok(Vec::new());
        }
        if services.analytic().large_rows <= cached.graph.size.get().points {
            cached.link(&services.clock);
        }

        // Search for additional points, because those of the keys set apart are dropped.
        let mut found = cached.graph.search(&point, count + apart.len(), is_exact).await;
        drop(unread);
        found.retain(|(_, key)| !apart.contains(key));

        // Rank the rows that were set apart by their values in this snapshot.
        for keys in Vec::from_iter(apart).chunks(limit::KEYS_READ_MAX) {
            let all = Box::pin(self.points_at(keys)).await?;
            found.extend(
                all.into_iter()
                    .map(|(key, row_point)| (cached.graph.metric.rank(&point, &row_point), key)),
            );
        }
        found.sort();
        Ok(found.into_iter().take(count).map(|(_, key)| key).collect())
    }

    /// Puts the unread rows into the graph, except for the transaction's own. Returns `false` if the cache has dropped the graph.
    async fn update(&self, unread: &mut UnreadRows) -> Result<bool, SqlError> {
        let services = &self.context.services;
        let fits = || {
            services.common.vectors.fits(
                &self.cached,
                services.analytic().vector_bytes,
                services.clock.now().mono,
            )
        };
        while let Some(span) = unread.span.clone() {
            unread.keys.extend(self.written_keys.iter().cloned());
            unread.span = self.update_span(span).await?;
            if !fits() {
                return Ok(false);
            }
        }
        for keys in Vec::from_iter(unread.keys.difference(&self.written_keys).cloned())
            .chunks(limit::KEYS_READ_MAX)
        {
            let mut points = self.points_at(keys).await?.into_iter().peekable();
            for key in keys {
                self.cached.graph.set(
                    key,
                    points
                        .next_if(|keyed_point| keyed_point.0 == *key)
                        .map(|keyed_point| keyed_point.1),
                );
                unread.keys.remove(key);
            }
            if !fits() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Puts the first rows of a span into the graph, and removes the others between them. Returns the rest of the span.
    async fn update_span(&self, span: Span) -> Result<Option<Span>, SqlError> {
        let request = ScanRequest {
            index_ref: self.table.rows(),
            route: Route::All,
            span: span.clone(),
            reverse: false,
            rows_max: limit::VERSIONS_READ_MAX,
        };
        let mut batch = self.context.open.txn.scan_as_of(request, self.command).await?;
        batch.rows.retain(|row| !self.written_keys.contains(&row.key));
        let points = self.points(batch.rows).await?;
        let graph = &self.cached.graph;
        let mut read = span.scanned(batch.resume.as_ref(), false);
        while let Some(key) = graph.first_key(&read) {
            if points.binary_search_by(|keyed_point| keyed_point.0.cmp(&key)).is_err() {
                graph.set(&key, None);
            }
            read.start = key.successor();
            self.context.tick(1).await;
        }
        for (key, point) in points {
            graph.set(&key, Some(point));
            self.context.tick(1).await;
        }
        Ok(batch.resume)
    }

    /// Reads the rows with these keys in the snapshot, and returns the points of those that belong to the index.
    async fn points_at(&self, keys: &[Key]) -> Result<Vec<(Key, VectorPoint)>, SqlError> {
        let keys = self.table.routed(keys.to_vec())?;
        let locking = Locking { mode: LockMode::None, wait: self.context.facts.wait };
        let rows = self
            .context
            .open
            .txn
            .read_routed(self.table.rows(), &keys, locking, self.command)
            .await?;
        self.points(rows.into_iter().flatten().collect()).await
    }

    /// Returns the keys and points of the rows that belong to the index.
    async fn points(&self, mut rows: Vec<Found>) -> Result<Vec<(Key, VectorPoint)>, SqlError> {
        let table = self.table;
        let context = self.context;
        let mut needed = vec![false; table.decoder.width()];
        let mut all = Vec::new();
        self.index.ordinals(&table.descriptor).for_each(|at| needed[at] = true);
        while !rows.is_empty() {
            let count =
                large::restore(table, &mut rows, &needed, context.reader(self.command)).await?;
            for Found { key, row, .. } in rows.drain(..count) {
                let row = table.decode_needed(&row, &needed)?;
                let values = constraints::keys(table, context, self.index, &row).await?;
                all.extend(
                    values.and_then(|key_values| Some((key, self.point_of(key_values.first()?)?))),
                );
                context.tick(2).await;
            }
        }
        Ok(all)
    }

    fn point_of(&self, value: &Datum) -> Option<VectorPoint> {
        let ty = self.index.key_type(&self.table.descriptor, self.index.columns[0].column);
        self.cached.graph.metric.point(value, ty.typmod() as usize)
    }
}
