//! Errors and messages in PL/pgSQL: RAISE, ASSERT, exception handlers and GET DIAGNOSTICS.

use super::frame::{CallFrame, TypedValue, VariableSlot};
use super::step::CodeFlow;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;
use shardforge_kv::txn::types::Isolation;
use shardforge_parser::plpgsql::condition_state;
use shardforge_parser::plpgsql::program::{CodeBlock, CodeStep, RaiseStep, SiteId};
use shardforge_sql::context::objects::SessionObjects;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::check_size;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

/// Whether a condition matches an error. `None` is OTHERS.
fn matches(condition: Option<SqlState>, state: SqlState) -> bool {
    let Some(named) = condition else {
        return !matches!(state, sqlstate::ASSERT_FAILURE | sqlstate::QUERY_CANCELED);
    };
    named == state || named.0.strip_suffix(b"000") == Some(&state.0[..2])
}

/// Whether a handler catches an error. The errors that PostgreSQL would not have always end the statement, so that the server
/// or the client repeats it: failures of the cluster, and conflicts at READ COMMITTED. SERIALIZABLE refuses other
/// transactions than PostgreSQL, so its conflicts need a handler that names them.
fn catches(condition: Option<SqlState>, error: &SqlError, isolation: Isolation) -> bool {
    matches(condition, error.state)
        && match error.state {
            _ if error.is_raised => true,
            sqlstate::DEADLOCK_DETECTED | sqlstate::QUERY_CANCELED => true,
            sqlstate::SERIALIZATION_FAILURE => match isolation {
                Isolation::ReadCommitted => false,
                Isolation::RepeatableRead => true,
                Isolation::Serializable => condition.is_some(),
            },
            state => !matches!(&state.0[..2], b"40" | b"57" | b"72" | b"XX"),
        }
}

/// While it exists, the session passes a cancel request or a timeout to a block, and does not end the statement.
struct CancelHandler(Rc<SessionObjects>);

impl Drop for CancelHandler {
    fn drop(&mut self) {
        self.0.cancel_handlers.update(|count| count - 1);
    }
}

impl CallFrame {
    pub(super) async fn block(&mut self, block: &CodeBlock) -> Result<CodeFlow, SqlError> {
        if !block.declarations.is_empty() {
            self.steps(&block.declarations).await?;
        }
        let flow = if block.handlers.is_empty() {
            self.steps(&block.steps).await?
        } else {
            Box::pin(self.guarded(block)).await?
        };
        Ok(match flow {
            CodeFlow::Leave { label, .. } if !label.is_empty() && label == block.label => {
                CodeFlow::Next
            }
            other => other,
        })
    }

    /// Runs a block that has handlers within a savepoint.
    async fn guarded(&mut self, block: &CodeBlock) -> Result<CodeFlow, SqlError> {
        // Record the state to which an error returns. Read-only code needs no savepoint.
        let open = Rc::clone(&self.context.open);
        let savepoint = (!self.context.nesting.is_read_only).then(|| open.set_inner_savepoint());
        let settings = self.context.mark_settings();
        let advisory_calls = self.context.facts.advisory.calls();
        let mut conditions = block.handlers.iter().flat_map(|(conditions, _)| conditions);
        // Confined code must not outlast the timeout of another role's statement.
        let catches_cancel = conditions
            .any(|condition| matches(*condition, sqlstate::QUERY_CANCELED))
            && !self.context.facts.is_confined();
        let guards = self.guards;
        self.guards += 1;
        let result = match catches_cancel {
            true => Box::pin(self.until_cancelled(&block.steps)).await,
            false => self.steps(&block.steps).await,
        };
        let result = result.map_err(|error| self.place.traced(error));
        self.guards = guards;

        // Find the first handler for the error. If there is one, undo the effects of the block.
        let handler = result.as_ref().err().and_then(|error| {
            block.handlers.iter().find(|(conditions, _)| {
                conditions.iter().any(|condition| catches(*condition, error, open.isolation))
            })
        });
        if let (Err(error), Some(_)) = (&result, handler) {
            self.context.audit_error(error).await;
            self.context.restore_settings(settings);
        }
        if let Some(savepoint) = savepoint {
            if handler.is_some() {
                open.roll_back_to(savepoint.number, &self.context.services).await?;
                open.catalog().await?;
            }
            open.release_inner_savepoint(savepoint);
        }
        let (error, steps) = match (result, handler) {
            (Err(error), Some((_, steps))) => (error, steps),
            (result, _) => return result,
        };
        self.context.facts.advisory.roll_back_to(advisory_calls).await;

        // Set SQLSTATE and SQLERRM.
        for (at, text) in [(block.state, error.state.as_str()), (block.state + 1, &error.message)] {
            self.store(at, VariableSlot::new((Datum::text(text), DataType::Text))).await?;
        }

        // Run the handler. The error stays available for RAISE and GET STACKED DIAGNOSTICS.
        let bytes = error.size_bytes();
        self.context.charge(bytes)?;
        let outer = self.caught.replace(error);
        let flow = self.steps(steps).await;
        self.context.release(bytes);
        self.caught = outer;
        flow
    }

    /// Runs statements. Fails with 57014 at a cancel request or a timeout, unless an inner block catches that.
    async fn until_cancelled(&mut self, steps: &[CodeStep]) -> Result<CodeFlow, SqlError> {
        let handler = CancelHandler(Rc::clone(&self.context.facts.objects));
        let objects = &handler.0;
        let depth = objects.cancel_handlers.get() + 1;
        objects.cancel_handlers.set(depth);
        let caught = self.caught.clone();
        let mut work = self.steps(steps);
        let result = poll_fn(move |task| {
            let is_innermost = objects.cancel_handlers.get() == depth;
            let error = objects.cancellation.borrow_mut().take_if(|_| is_innermost);
            error.map_or_else(|| Pin::new(&mut work).poll(task), |error| Poll::Ready(Err(error)))
        })
        .await;

        // Statements that were interrupted have not restored the state of the call.
        let result = result.map_err(|error| self.place.traced(error));
        self.place.statement.take();
        self.caught = caught;
        result
    }

    pub(super) fn handled(&self, what: &str) -> Result<&SqlError, SqlError> {
        self.caught.as_ref().ok_or_else(|| {
            SqlError::new(
                sqlstate::NO_ACTIVE_HANDLER,
                format!("{what} cannot be used outside an exception handler"),
            )
        })
    }

    pub(super) fn diagnostic(&self, name: &str) -> Result<TypedValue, SqlError> {
        if name == "row_count" {
            return Ok((Datum::Int8(self.row_count as i64), DataType::Int8));
        }
        if name == "pg_context" {
            return Ok((Datum::text(&self.place.lines()), DataType::Text));
        }
        let error = self.handled("GET STACKED DIAGNOSTICS")?;
        let text = match name {
            "returned_sqlstate" => Some(error.state.as_str()),
            "message_text" => Some(error.message.as_str()),
            "pg_exception_detail" => error.detail.as_deref(),
            "pg_exception_hint" => error.hint.as_deref(),
            "table_name" => error.table.as_deref(),
            "column_name" => error.column.as_deref(),
            "constraint_name" => error.constraint.as_deref(),
            "pg_exception_context" => error.context.as_deref(),
            "schema_name" => error.schema.as_deref(),
            "pg_datatype_name" => error.data_type.as_deref(),
            _ => return Err(SqlError::unsupported(format!("diagnostics item {name}"))),
        };
        Ok((Datum::text(text.unwrap_or_default()), DataType::Text))
    }

    pub(super) async fn assert(
        &self,
        condition: SiteId,
        message: Option<SiteId>,
    ) -> Result<(), SqlError> {
        let setting = self.context.settings().show("plpgsql.check_asserts").unwrap_or_default();
        if matches!(&*setting.to_ascii_lowercase(), "off" | "false" | "no" | "0")
            || self.holds(Some(condition)).await?
        {
            return Ok(());
        }
        let message = match message {
            Some(site) => self.text(site).await?,
            None => None,
        };
        Err(SqlError::new(
            sqlstate::ASSERT_FAILURE,
            message.as_deref().unwrap_or("assertion failed"),
        ))
    }

    pub(super) async fn raise(&self, raise: &RaiseStep) -> Result<(), SqlError> {
        let state = match raise.level.as_str() {
            "exception" => sqlstate::RAISE_EXCEPTION,
            "warning" => sqlstate::WARNING,
            _ => sqlstate::SUCCESS,
        };

        // Build the message from the format and its arguments.
        let mut error = SqlError::new(state, "");
        let mut condition = raise.condition.clone();
        for (at, part) in raise.format.iter().enumerate() {
            error.message.push_str(part);
            if let Some(site) = raise.arguments.get(at) {
                let text = self.context.holding(error.size_bytes(), self.text(*site)).await?;
                let text = text.as_deref().unwrap_or("<NULL>");
                check_size(error.message.len() + text.len())?;
                error.message.push_str(text);
                work::charge_bytes(text.len());
                self.context.pause_if_spent().await;
            }
        }

        // Apply the options of USING. Each field can be set only once.
        let mut message = (!raise.format.is_empty()).then(|| std::mem::take(&mut error.message));
        for (name, site) in &raise.options {
            let held = error.size_bytes() + message.as_ref().map_or(0, String::len);
            let Some(text) = self.context.holding(held, self.text(*site)).await? else {
                return Err(SqlError::new(
                    sqlstate::NULL_VALUE_NOT_ALLOWED,
                    "RAISE statement option cannot be null",
                ));
            };
            work::charge_bytes(text.len());
            self.context.pause_if_spent().await;
            let field = match name.as_str() {
                "message" => &mut message,
                "errcode" => &mut condition,
                "detail" => &mut error.detail,
                "hint" => &mut error.hint,
                "table" => &mut error.table,
                "column" => &mut error.column,
                "constraint" => &mut error.constraint,
                "schema" => &mut error.schema,
                "datatype" => &mut error.data_type,
                _ => {
                    return Err(SqlError::new(
                        sqlstate::SYNTAX_ERROR,
                        "unrecognized RAISE statement option",
                    ));
                }
            };
            if field.replace(text).is_some() {
                let message = format!("RAISE option already specified: {}", name.to_uppercase());
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
            }
        }

        // Without a message, the text is the condition or else the SQLSTATE.
        if let Some(condition) = &condition {
            error.state = condition_state(condition)?;
        }
        error.message = message.or(condition).unwrap_or_else(|| state.to_string());

        // EXCEPTION fails. The other levels send a notice, or do nothing.
        let severity = match raise.level.as_str() {
            "exception" => return Err(error.with(|fields| fields.is_raised = true)),
            "warning" => NoticeSeverity::Warning,
            "notice" => NoticeSeverity::Notice,
            "info" => NoticeSeverity::Info,
            "log" => NoticeSeverity::Log,
            _ => NoticeSeverity::Debug, // the last level of the grammar
        };
        // Only the client gets the message, because the server's log never contains values.
        self.context.notice(severity, error);
        self.context.facts.objects.notices.space().await;
        Ok(())
    }
}
