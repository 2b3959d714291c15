//! Fast path for queries that read one row by its primary key, if the row is cached on this node.
//!
//! The query runs without waiting, in a transaction of its own or in an open transaction block. It sends the same
//! requests to the shard as other queries, but creates no portal, cursor or execution context. If this is not
//! possible, the query runs in the normal way from the beginning.
//!
//! Outside of a block, the row may also come from a copy of its table (`shardforge_kv::txn::copies`).

use std::collections::VecDeque;
use std::rc::Rc;

use crate::prepared::{Portal, PortalState, Prepared, Work};
use crate::run::{Completion, Request, describe};
use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::SqlError;
use shardforge_execute::planned::Planned;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_kv::txn::types::Found;
use shardforge_planner::plan::Field;
use shardforge_sql::context::wire::{Encoder, Formats};
use shardforge_sql::protocol::{ClientReply, ClientRequest, counted_tag};
use shardforge_value::codec::has_references;
use shardforge_value::datum::Datum;

/// Number of messages in a batch that is answered at once.
const BATCH_MESSAGES: usize = 4;

/// A batch for one query, with the row it has found.
struct Batch {
    prepared: Rc<Prepared>,
    planned: Rc<Planned>,
    formats: Formats,
    parameters: Rc<[Datum]>,
    found: Option<Found>,
}

impl Session {
    /// Runs a query of one row. Returns `None` if it would have to wait or is not suitable. The client has not
    /// received anything then.
    pub(crate) fn run_at_once(
        &mut self,
        request: &Request,
    ) -> Option<Result<Completion, SqlError>> {
        let planned = self.cached_plan(&request.prepared)?;
        let found = self.cached_row(&planned, &request.parameters)?;
        let fields = planned.fields.as_deref()?;
        if request.formats.is_none() {
            let describe = || describe(fields, &Formats::All(0));
            let described = Rc::clone(planned.described.get_or_init(describe));
            self.replies.push(ClientReply::RowDescription(described));
        }
        Some(self.send_found(&planned, fields, found, request.formats.as_ref()))
    }

    /// Answers the messages that libpq sends for a prepared statement: Bind, Describe, Execute and Sync. The caller
    /// completes the Sync. Returns `None` if the query would have to wait or is not suitable. The messages remain in
    /// the inbox then.
    pub(crate) fn run_batch_at_once(&mut self) -> Option<Result<(), SqlError>> {
        let over = self.inbox.is_disconnected() || self.inbox.is_overflown();
        if over || self.skip_to_sync {
            return None;
        }
        let done = self.inbox.look(|queue| self.cached_batch(queue))?;
        for _ in 0..BATCH_MESSAGES {
            // `cached_batch` has read them.
            let _ = self.inbox.try_next();
        }
        self.just_parsed = None;
        self.finish_unnamed_portal(&done);
        self.observe_start(&done.prepared.text);
        self.replies.push(ClientReply::BindComplete);
        if let Some(described) = done.prepared.described(&done.formats) {
            self.replies.push(ClientReply::RowDescription(described));
        }
        let fields = done.planned.fields.as_deref().unwrap_or_default();
        let mark = self.replies.mark();
        let sent = self.send_found(&done.planned, fields, done.found, Some(&done.formats));
        let Batch { prepared, parameters, formats, .. } = done;
        let request = Request { prepared, parameters, formats: Some(formats), autocommit: true };
        Some(sent.map(|completion| {
            self.record(&request, mark, &completion);
            self.complete(&request.prepared, completion);
        }))
    }

    /// Leaves the unnamed portal as the normal path does. It lasts until the end of the block.
    fn finish_unnamed_portal(&mut self, done: &Batch) {
        if self.transactions.block == Block::Idle {
            self.portals.remove("");
            return;
        }
        let portal = Portal {
            prepared: Rc::clone(&done.prepared),
            parameters: Rc::clone(&done.parameters),
            formats: done.formats.clone(),
            state: PortalState::Done,
            depth: self.transactions.savepoints.len(),
            sent_rows: 0,
            memory: None,
            line: None,
        };
        self.portals.insert(String::new(), portal);
    }

    fn cached_batch(&self, queue: &VecDeque<ClientRequest>) -> Option<Batch> {
        // The queue must begin with Bind, Describe, Execute and Sync for the unnamed portal, without a limit of rows.
        let (Some(bind), Some(describe), Some(execute), Some(ClientRequest::Sync)) =
            (queue.front(), queue.get(1), queue.get(2), queue.get(3))
        else {
            return None;
        };
        let ClientRequest::Bind {
            portal,
            statement,
            parameter_formats,
            parameters,
            result_formats,
        } = bind
        else {
            return None;
        };
        let (
            ClientRequest::DescribePortal(described),
            ClientRequest::Execute { portal: run, rows_max: 0 },
        ) = (describe, execute)
        else {
            return None;
        };
        if !portal.is_empty() || !described.is_empty() || !run.is_empty() {
            return None;
        }

        // The plan and the row must be cached.
        let prepared = self.statements.get(statement)?;
        let planned = self.cached_plan(prepared)?;
        let formats = Formats::given(result_formats, planned.fields.as_ref()?.len())?;
        // If decoding fails, the normal path reports the error.
        let values = self.decode_parameters(statement, prepared, parameters, parameter_formats);
        let parameters = values.ok()?;
        let found = self.cached_row(&planned, &parameters)?;
        Some(Batch { prepared: Rc::clone(prepared), planned, formats, parameters, found })
    }

    /// Returns the statement's plan if it was made for the current search path. Its catalog version is checked
    /// together with the timestamp.
    fn cached_plan(&self, prepared: &Prepared) -> Option<Rc<Planned>> {
        let Work::Planned(slot) = &prepared.work else { return None };
        let slot = slot.borrow();
        let planned = slot.as_ref().filter(|planned| {
            planned.row_query.is_some()
                && !self.settings.hot().refuses_views
                && !self.settings.security().is_confined()
                && planned.needs.is_authorized(self.role().oid)
        })?;
        (planned.search_path == self.search_path()).then(|| Rc::clone(planned))
    }

    /// Reads the row of a query. Returns `None` if it would have to wait. The inner `None` means that there is no
    /// such row.
    fn cached_row(&self, planned: &Planned, parameters: &[Datum]) -> Option<Option<Found>> {
        let query = planned.row_query.as_ref()?;
        let access = planned.access.as_ref()?;
        if parameters.len() < planned.parameters.len() {
            return None;
        }
        let (index_ref, route, key) = query.locate(access, parameters)?;
        let version = planned.catalog_version;
        let found = match (self.transactions.block, &self.transactions.open) {
            (Block::Idle, None) => {
                let source = &self.services.source;
                let is_closed = |(table, what): &(_, _)| source.has_closed(*table, *what);
                if planned.tables.iter().any(is_closed) {
                    return None;
                }
                source
                    .try_read(version, index_ref, route, &key)
                    .or_else(|| source.try_read_copy(version, &key))
            }
            (Block::Explicit, Some(open))
                if open.try_begin_statement(version)
                    && open.use_tables(&planned.tables, planned.is_brief).is_none() =>
            {
                open.txn.try_get(index_ref, route, &key, CommandNumber::NEWEST)
            }
            _ => None, // a transaction must begin first, or has failed
        };
        found.filter(|found| {
            !found.as_ref().is_some_and(|cached_row| has_references(&cached_row.row))
        })
    }

    /// Sends the row, if there is one, and returns the command tag.
    fn send_found(
        &mut self,
        planned: &Planned,
        fields: &[Field],
        found: Option<Found>,
        formats: Option<&Formats>,
    ) -> Result<Completion, SqlError> {
        if let Some(access) = &planned.access {
            access.scans(&self.services.common.statistics, Some(0)).add(1, found.is_some().into());
        }
        let rows = match found {
            None => Ok(0),
            Some(found) => self.send_row(planned, fields, &found.row, formats).map(|()| 1),
        };
        if self.transactions.block == Block::Idle {
            self.settings.transaction_ended(rows.is_ok());
        }
        rows.map(|rows| Completion::Tag(counted_tag("SELECT", rows)))
    }

    fn send_row(
        &mut self,
        planned: &Planned,
        fields: &[Field],
        row: &[u8],
        formats: Option<&Formats>,
    ) -> Result<(), SqlError> {
        let (Some(query), Some(access)) = (&planned.row_query, &planned.access) else {
            return Ok(());
        };
        let (values, columns) = query.values(access, row)?;
        let hot = self.settings.hot();
        let encoder = Encoder::new(formats, Rc::clone(&hot.zone), hot.style, None);
        let result = columns.iter().map(|at| &values[*at]);
        self.replies.row(fields.len(), |out| encoder.encode(fields, result, out))
    }
}
