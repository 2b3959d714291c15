//! The COPY sub-protocol.
//!
//! COPY FROM processes each message of the client as it arrives, so its memory is limited to one batch of writes.
//! COPY TO waits while the client is slow, like other results.

use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;

use crate::run::describe;
use crate::session::{End, Session};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::work;
use shardforge_ddl as ddl;
use shardforge_execute::copy::read::{self, CopyIn};
use shardforge_execute::copy::write::CopyOut;
use shardforge_execute::cursor::{Cursor, Fetched};
use shardforge_execute::planned::{PlanFacts, Planned};
use shardforge_parser::ast::{
    Copy, CopyFormat, CopySource, Distinct, Expr, ExprKind, Name, ObjectName, Query, Select,
    SelectItem, SetBody, Statement, TableRef, TriggerKind,
};
use shardforge_planner::bind::{Names, Relation, view_as_table};
use shardforge_planner::catalog::authorize::{Authority, Operation};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::context::wire::Formats;
use shardforge_sql::protocol::{ClientReply, ClientRequest};

impl Session {
    pub(crate) async fn copy(
        &mut self,
        copy: &Copy,
        open: &Rc<OpenTransaction>,
    ) -> Result<String, SqlError> {
        let context = self.context(open, &Rc::from([]));
        let rows = match (&copy.source, copy.from_stdin) {
            (CopySource::Table { name, columns }, true) => {
                let mut loaded = self.copy_in(copy, name, columns, &context).await;
                // The errors of the API have no context, which contains the line.
                if let Err(error) = &mut loaded
                    && self.is_of_call
                    && error.detail.is_none()
                {
                    error.detail = error.context.take();
                }
                loaded?
            }
            (CopySource::Query(_), true) => {
                let message = "COPY (query) FROM is not possible";
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
            }
            (CopySource::Table { name, columns }, false) => {
                // Copy a table as a query of its columns.
                let table = ddl::used_table(
                    &context,
                    name,
                    TableLockMode::AccessShare,
                    privilege::SELECT,
                    context.facts.wait,
                )
                .await?;
                let ordinals = read::columns(&table, columns)?;
                let names = ordinals.iter().map(|at| table.columns[*at].name.as_str());
                let statement = select_columns(name, table.partitioning.is_none(), names);
                let plan = self.plan_once(&statement, None, &[], open).await?;
                self.copy_out(copy, &plan, table.oid, &context).await?
            }
            (CopySource::Query(query), false) => {
                let statement = Statement::Query(query.clone());
                let plan = self.plan_once(&statement, None, &[], open).await?;
                self.copy_out(copy, &plan, 0, &context).await?
            }
        };
        self.conclude(&context)?;
        Ok(format!("COPY {rows}"))
    }

    async fn copy_in(
        &mut self,
        copy: &Copy,
        name: &ObjectName,
        columns: &[Name],
        context: &Rc<ExecContext>,
    ) -> Result<u64, SqlError> {
        let wait = context.facts.wait;
        let table = match target_view(name, context).await? {
            Some(view) => view,
            None => {
                ddl::used_table(context, name, TableLockMode::RowExclusive, privilege::INSERT, wait)
                    .await?
            }
        };
        let table = with_referenced(table, context).await?;
        let catalog = context.catalog()?;
        let oid = table.oid;
        for at in read::columns(&table, columns)? {
            context.authorize(
                &catalog,
                Operation::Column(privilege::INSERT, table.columns[at].id as i16 + 1),
                oid,
            )?;
        }
        if context.applier().is_some() {
            context.check_applied(&catalog, oid)?;
        }

        // COPY FROM does not apply policies, so it refuses a table whose policies apply to the role.
        let authority = Authority { role: self.policy_role(), ..context.authority(&catalog) };
        if authority.policies(oid).is_some() {
            let message = "COPY FROM not supported with row-level security";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                .hint("Use INSERT statements instead."));
        }
        let owner = context.for_table(&catalog, &table);
        self.receive_copy(copy, table, columns, owner.as_ref().unwrap_or(context)).await
    }

    /// Writes the rows of an authorized COPY FROM, and returns their number.
    async fn receive_copy(
        &mut self,
        copy: &Copy,
        table: Rc<TableDescriptor>,
        columns: &[Name],
        context: &Rc<ExecContext>,
    ) -> Result<u64, SqlError> {
        // Prepare the load, and request the data from the client.
        let mut sink = CopyIn::new(context, Rc::clone(&table), columns, copy).await?;
        let width = u16::try_from(sink.width()).unwrap_or(u16::MAX);
        let format = u8::from(copy.options.format == CopyFormat::Binary);
        if self.is_of_call {
            sink.use_load_formats();
            let columns = describe(&sink.fields(), &Formats::All(format.into()));
            self.replies.push(ClientReply::RowDescription(columns));
        }
        self.replies.push(ClientReply::CopyInResponse(format, width));
        self.replies.flush();
        // After an earlier error, psql would run the data as statements.
        if copy.options.freeze {
            read::check_freeze(&table, context)?;
        }

        // Load each piece until the client ends the COPY. A caller of the API gets a request for each further piece.
        loop {
            let request = match self.next_request().await {
                Ok(request) => request,
                Err(End::Quietly) => {
                    let message = "unexpected EOF on client connection with an open transaction";
                    return Err(SqlError::new(sqlstate::CONNECTION_FAILURE, message));
                }
                Err(End::Fatal(error)) => return Err(error),
            };
            match request {
                ClientRequest::CopyData(bytes) => {
                    sink.piece(&bytes).await?;
                    if self.is_of_call {
                        self.replies.push(ClientReply::CopyInResponse(format, width));
                        self.replies.flush();
                    }
                }
                ClientRequest::CopyDone => return sink.finish().await,
                ClientRequest::CopyFail(why) => {
                    let message = format!("COPY from stdin failed: {why}");
                    return Err(SqlError::new(sqlstate::QUERY_CANCELED, message));
                }
                // The protocol allows these messages, because a client may send them in advance.
                ClientRequest::Flush | ClientRequest::Sync => {}
                other => {
                    self.inbox.put_back(other);
                    let message = "unexpected message during COPY from stdin";
                    return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, message));
                }
            }
        }
    }

    /// Sends the rows of a plan, and returns their number. `table` is the OID of the copied table, or 0 for a query.
    async fn copy_out(
        &mut self,
        copy: &Copy,
        plan: &Rc<Planned>,
        table: u32,
        context: &Rc<ExecContext>,
    ) -> Result<u64, SqlError> {
        let Some(fields) = &plan.fields else {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "COPY query must have a RETURNING clause",
            ));
        };

        // Announce the format and the number of columns.
        let out = CopyOut::new(
            Rc::clone(fields),
            read::options_for(copy, &Vec::from_iter(fields.iter().map(|field| &*field.name)))?,
            context,
        )?;
        let width = u16::try_from(fields.len()).unwrap_or(u16::MAX);
        if self.is_of_call {
            self.replies.push(ClientReply::RowDescription(describe(fields, &Formats::All(0))));
        }
        self.replies.push(ClientReply::CopyOutResponse(u8::from(out.is_binary()), width));
        // Clients expect the binary header in one message with the first row, or with the trailer.
        let mut header = out.header()?;
        self.replies.copy_data(header.take_if(|_| !out.is_binary()).into_iter().collect());
        let mut headed = |bytes: Bytes| match header.take() {
            Some(header) => [header, bytes].concat().into(),
            None => bytes,
        };

        // Send the rows in batches. Wait for a slow client, and pause when the time slice is spent.
        let report = context.report_progress(LongOperation::CopyTo, table);
        let mut cursor = Cursor::start(plan, context).await?;
        while let Fetched::Rows(rows) = self.with_notices(pin!(cursor.next(u64::MAX))).await? {
            self.add_notices();
            let mut lines = Vec::with_capacity(rows.len());
            let mut bytes = 0;
            for row in &rows {
                let line = headed(out.row(row, context)?);
                bytes += line.len() as u64;
                lines.push(line);
                if work::is_slice_spent() {
                    self.replies.copy_data(std::mem::take(&mut lines));
                    self.replies.flow().await;
                    context.pause_if_spent().await;
                }
            }
            report.add_rows(rows.len());
            report.change(|progress| progress.bytes += bytes);
            self.replies.copy_data(lines);
            self.replies.flow().await;
        }
        self.replies.copy_data(out.trailer().map(headed).into_iter().collect());
        self.replies.push(ClientReply::CopyDone);
        Ok(report.rows())
    }
}

/// Returns the statement `SELECT columns FROM table`.
fn select_columns<'a>(
    table: &ObjectName,
    only: bool,
    names: impl Iterator<Item = &'a str>,
) -> Statement {
    let item = |name: &str| {
        let kind = ExprKind::Column(vec![Name::new(name, true, 0)]);
        SelectItem::Expr { expr: Expr { kind, position: 0 }, alias: None }
    };
    let select = Select {
        distinct: Distinct::No,
        items: names.map(item).collect(),
        from: vec![TableRef::Table { only, name: table.clone(), alias: None }],
        filter: None,
        group_by: Vec::new(),
        having: None,
        windows: Vec::new(),
    };
    Statement::Query(Box::new(Query::of(SetBody::Select(Box::new(select)))))
}

/// Returns the view with a name in the form of a table, or `None` if the name is that of no view.
///
/// # Errors
///
/// 42501 without the privilege INSERT, and 42809 without an INSTEAD OF INSERT trigger.
async fn target_view(
    name: &ObjectName,
    context: &ExecContext,
) -> Result<Option<Rc<TableDescriptor>>, SqlError> {
    let facts = PlanFacts::of(context).await?;
    let schema = name.schema().map(|schema| schema.text.as_str());
    let Some(Relation::UserView(view)) = facts.relation(schema, &name.name().text) else {
        return Ok(None);
    };
    facts.use_schema(&view.schema)?;
    context.authorize(&facts.catalog, Operation::AnyColumn(privilege::INSERT), view.oid)?;
    context.check_session(&facts.catalog, view.oid)?;
    if !view.settings.replaces(TriggerKind::INSERT) {
        let message = format!("cannot copy to view \"{}\"", view.name);
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
            .hint("To enable copying to a view, provide an INSTEAD OF INSERT trigger."));
    }
    Ok(Some(Rc::new(view_as_table(&view, &facts)?)))
}

/// Registers the tables to which a table refers, because COPY cannot wait for them and begin again. Returns its newest descriptor.
async fn with_referenced(
    table: Rc<TableDescriptor>,
    context: &ExecContext,
) -> Result<Rc<TableDescriptor>, SqlError> {
    let catalog = context.catalog()?;
    let keys = catalog.partition_tree(&table).flat_map(|member_table| &member_table.foreign_keys);
    for oid in std::collections::BTreeSet::from_iter(keys.map(|key| key.table)) {
        ddl::used_oid(context, oid, TableLockMode::AccessShare).await?;
    }
    Ok(context.catalog()?.table_by_oid(table.oid).cloned().unwrap_or(table))
}
