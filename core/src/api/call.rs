//! Performs one call: its login, and the transaction around its statements.

use std::rc::Rc;
use std::time::Duration;

use super::message::{
    ApiAnswer, ApiCall, ApiRequest, ApiResult, ApiStatement, CallOptions, Clearance, Ending,
    UNKNOWN_ID,
};
use super::parked::{ParkedSession, unknown_id};
use super::server::{ApiServer, CallControl, cancelled};
use super::statements::ResultPart;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::auth::privilege;
use shardforge_base::auth::token::Credential;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::Token;
use shardforge_base::time::Mono;
use shardforge_planner::catalog::authorize::{Authority, Operation, Reach};
use shardforge_planner::catalog::security::MONITOR;
use shardforge_session::instance::Instance;
use shardforge_session::login::Identified;

/// How often a call runs its own transaction before it returns a conflict.
const ATTEMPTS_MAX: u32 = 8;
/// The longest pause after the first conflict. It doubles with each further one.
const BACKOFF_US: u64 = 2_000;
/// A longer timeout is none.
const TIMEOUT_MAX: Duration = Duration::from_hours(24 * 365);

/// The results of a call, and the id that it returns.
pub(super) type Performed = Result<(Vec<ApiResult>, String), SqlError>;

/// A call after its login.
pub(super) struct RunningCall<'a> {
    pub(super) server: &'a ApiServer,
    pub(super) instance: &'a Rc<Instance>,
    pub(super) control: &'a CallControl,
    pub(super) token: Token,
    pub(super) caller: Identified,
    pub(super) options: CallOptions,
    pub(super) began: Mono,
    pub(super) deadline: Mono,
    pub(super) is_streamed: bool,
    /// Whether it is an export or a load.
    pub(super) is_bulk: bool,
    /// The time of the last event.
    pub(super) emitted: Mono,
    pub(super) has_sent_rows: bool,
    /// Whether the session has reported an error, so that its transaction cannot commit.
    pub(super) has_failed_block: bool,
    pub(super) rows: u64,
    /// The size of the results that are not sent yet.
    pub(super) bytes: usize,
    /// The bytes that it has taken from the budget of results.
    pub(super) reserved_bytes: usize,
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        if 0 < self.reserved_bytes {
            self.server
                .results
                .borrow_mut()
                .release(self.caller.principal.oid, self.reserved_bytes);
        }
    }
}

impl<'a> RunningCall<'a> {
    pub(super) async fn perform(
        server: &'a ApiServer,
        instance: &'a Rc<Instance>,
        token: Token,
        control: &'a CallControl,
        ApiRequest { origin, credential, call, options }: ApiRequest,
    ) -> Result<ApiAnswer, SqlError> {
        let clock = &instance.services.clock;
        let login_timeout = instance.services.server.borrow().login_timeout;
        let began = clock.now().mono;
        let deadline = options
            .timeout
            .filter(|time| *time < TIMEOUT_MAX)
            .map_or(Mono::MAX, |time| began + time);
        // The caller's timeout does not apply. Otherwise it could start derivations of passwords that never count as failures.
        let identified = match matches!(call, ApiCall::Inspect(_)) {
            true => Ok(instance.identify_node()),
            false => clock.timeout(login_timeout, instance.identify(&origin, &credential)).await,
        };
        let caller = identified.unwrap_or_else(|_| Err(cancelled("login timeout")))?;

        // A call with a query id is registered under its role and that id.
        let role = caller.principal.oid;
        let catalog_version = caller.state.catalog.version();
        control
            .name
            .replace((!options.query_id.is_empty()).then(|| (role, options.query_id.clone())));

        // Create the state of the call, and run it.
        let is_streamed = matches!(call, ApiCall::Stream(..) | ApiCall::Fetch(..));
        let (has_sent_rows, has_failed_block, rows, bytes) = Default::default();
        let mut running = Self {
            server,
            instance,
            control,
            token,
            caller,
            options,
            began,
            deadline,
            is_streamed,
            is_bulk: false,
            emitted: began,
            has_sent_rows,
            has_failed_block,
            rows,
            bytes,
            reserved_bytes: 0,
        };
        let (results, id) = running.dispatch(call, &credential).await?;
        Ok(ApiAnswer { results, id, catalog_version })
    }

    async fn dispatch(&mut self, call: ApiCall, credential: &Credential) -> Performed {
        let nothing = |()| Default::default();
        match call {
            ApiCall::Login if matches!(credential, Credential::Token(_)) => Err(SqlError::new(
                sqlstate::INVALID_AUTHORIZATION,
                "a token cannot be renewed without the password",
            )),
            ApiCall::Login => {
                let services = &self.instance.services;
                let now_s = services.clock.now().wall.unix_ms() / 1_000;
                Ok((Vec::new(), self.caller.token(&services.config.cluster_secret, now_s)))
            }
            ApiCall::Authorize(clearance, name) => {
                self.authorize(clearance, name)?;
                Ok((Vec::new(), self.caller.principal.oid.to_string()))
            }
            ApiCall::Inspect(statements) if statements.is_empty() => Ok(nothing(())),
            ApiCall::Run(statements) | ApiCall::Inspect(statements) => self.run(&statements).await,
            ApiCall::Migrate(statements, version) => {
                // A transaction that the session repeats would lose the condition.
                self.options.settings.push(("transaction_retry".to_owned(), "off".to_owned()));
                self.run_alone(&statements, Some(version)).await
            }
            ApiCall::Stream(statement, 0) => self.run(&[statement]).await,
            ApiCall::Stream(statement, rows_max) => self.open_cursor(&statement, rows_max).await,
            ApiCall::Export(query, format) => Box::pin(self.export(&query, format)).await,
            ApiCall::Load(load) => Box::pin(self.load(&load)).await,
            ApiCall::Fetch(cursor, rows_max) => self.continue_cursor(&cursor, Some(rows_max)).await,
            ApiCall::Close(cursor) => self.continue_cursor(&cursor, None).await,
            ApiCall::Begin => {
                let session = self.begin(false).await?;
                self.release(&session, true);
                Ok((Vec::new(), session.id.clone()))
            }
            ApiCall::End(ending) => self.end(&ending).await.map(nothing),
            ApiCall::Cancel(id) => match self.server.cancel(&(self.caller.principal.oid, id)) {
                true => Ok(nothing(())),
                false => {
                    Err(SqlError::new(UNKNOWN_ID, "no query with this id is running on this node"))
                }
            },
        }
    }

    fn authorize(&self, clearance: Clearance, name: &str) -> Result<(), SqlError> {
        let role = &self.caller.principal;
        let services = &self.instance.services;
        let authority =
            Authority { catalog: &self.caller.state.catalog, database: 0, role: role.oid };
        let audit = |event| {
            services.config.node_services.audit(AuditRecord::new(
                event,
                &role.name,
                &self.caller.address,
                name,
            ))
        };

        // Return if the role has the clearance. Otherwise find what it lacks, for the error.
        let needed = match clearance {
            Clearance::Any => return Ok(()),
            Clearance::Connect if !role.superuser && role.options.connection_limit == Some(0) => {
                audit("denied");
                let message = format!("too many connections for role \"{}\"", role.name);
                return Err(SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message));
            }
            Clearance::Connect if role.superuser || self.has_open_database() => return Ok(()),
            Clearance::Monitor if authority.reaches(MONITOR, Reach::Privileges) => return Ok(()),
            Clearance::Superuser if authority.is_superuser() => {
                audit("operator");
                return Ok(());
            }
            Clearance::Connect => "the privilege CONNECT",
            Clearance::Monitor => "the privileges of pg_monitor",
            Clearance::Superuser => "a superuser",
        };
        audit("denied");
        Err(SqlError::new(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied: {name} needs {needed}"),
        ))
    }

    /// Whether some database accepts sessions of the caller's role.
    fn has_open_database(&self) -> bool {
        let catalog = &*self.caller.state.catalog;
        catalog.databases().any(|database| {
            let authority =
                Authority { catalog, database: database.oid, role: self.caller.principal.oid };
            !database.is_closed
                && database.connection_limit != Some(0)
                && authority.authorize(Operation::Whole(privilege::CONNECT), database.oid).is_ok()
        })
    }

    async fn run(&mut self, statements: &[ApiStatement]) -> Performed {
        if self.options.transaction.is_empty() {
            return self.run_alone(statements, None).await;
        }
        let session = self.transaction()?;
        let results = self.run_all(&session.internal_session, statements).await;
        // A call that has stopped between two statements has left a part of its writes in a sound transaction.
        self.release(&session, results.is_ok() || self.has_failed_block);
        Ok((results?, String::new()))
    }

    /// Runs statements in a transaction of their own, and repeats it after a conflict.
    async fn run_alone(&mut self, statements: &[ApiStatement], version: Option<u64>) -> Performed {
        let services = &self.instance.services;
        let mut attempts = 0;
        loop {
            let error = match self.attempt(statements, version).await {
                Ok(results) => return Ok((results, String::new())),
                Err(error) => error,
            };
            let is_conflict = matches!(
                error.state,
                sqlstate::SERIALIZATION_FAILURE | sqlstate::DEADLOCK_DETECTED
            );
            attempts += 1;
            if !is_conflict || error.is_raised || self.has_sent_rows || attempts == ATTEMPTS_MAX {
                return Err(error);
            }
            (self.rows, self.bytes) = (0, 0);
            services
                .clock
                .sleep(Duration::from_micros(services.random() % (BACKOFF_US << (attempts - 1))))
                .await;
        }
    }

    async fn attempt(
        &mut self,
        statements: &[ApiStatement],
        version: Option<u64>,
    ) -> Result<Vec<ApiResult>, SqlError> {
        let services = &self.instance.services;
        let internal_session = self.open().await?;
        let is_single = matches!(statements, [one] if one.parameter_sets.len() == 1);
        if version.is_none() && is_single {
            return self.run_all(&internal_session, statements).await;
        }
        if let Some(expected) = version
            && services.catalog.refresh(&services.source).await?.version() != expected
        {
            let message = format!("the catalog has changed since version {expected}");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .hint("Read the schema again."));
        }
        self.command(&internal_session, "BEGIN").await?;
        let results = self.run_all(&internal_session, statements).await?;
        let open = services
            .clients
            .borrow()
            .get(&internal_session.process.get())
            .and_then(|client| client.activity.transaction());
        if let Some((open, version)) = open.zip(version) {
            open.txn.require_catalog(version);
        }
        self.command(&internal_session, "COMMIT").await.map(|_| results)
    }

    /// Begins a transaction. That of a cursor only reads, because the caller need not fetch it to its end.
    async fn begin(&mut self, is_of_cursor: bool) -> Result<Rc<ParkedSession>, SqlError> {
        let internal_session = self.open().await?;
        self.command(&internal_session, if is_of_cursor { "BEGIN READ ONLY" } else { "BEGIN" })
            .await?;
        Ok(self.server.parked.add(
            &self.instance.services,
            self.caller.principal.oid,
            internal_session,
            is_of_cursor,
        ))
    }

    /// Returns the transaction that the options name.
    pub(super) fn transaction(&self) -> Result<Rc<ParkedSession>, SqlError> {
        let services = &self.instance.services;
        let id = &self.options.transaction;
        let session = self.server.parked.take(services, self.caller.principal.oid, id)?;
        if session.is_of_cursor { Err(unknown_id(services, id)) } else { Ok(session) }
    }

    pub(super) fn release(&self, session: &ParkedSession, is_kept: bool) {
        let now = self.instance.services.clock.now().mono;
        self.server.parked.release(session, now, is_kept && !self.control.is_abandoned.get());
    }

    async fn end(&mut self, ending: &Ending) -> Result<(), SqlError> {
        let session = self.transaction()?;
        let sql = match ending {
            Ending::Commit => "COMMIT".to_owned(),
            Ending::Rollback => "ROLLBACK".to_owned(),
            Ending::Prepare(name) => ApiStatement::with_literal("PREPARE TRANSACTION", name).sql,
        };
        let tag = self.command(&session.internal_session, &sql).await;
        self.release(&session, false);
        if tag? == "ROLLBACK" && *ending != Ending::Rollback {
            let message =
                "the transaction was rolled back, because one of its statements has failed";
            return Err(SqlError::new(sqlstate::IN_FAILED_SQL_TRANSACTION, message));
        }
        Ok(())
    }

    async fn open_cursor(&mut self, statement: &ApiStatement, rows_max: u32) -> Performed {
        let session = if self.options.transaction.is_empty() {
            self.begin(true).await?
        } else {
            self.transaction()?
        };
        session.portals.update(|count| count.wrapping_add(1));
        let portal = format!("api{}", session.portals.get());
        let values = statement.parameter_sets.first().map_or(&[][..], Vec::as_slice);
        let fetched = self
            .start_portal(
                &session.internal_session,
                Some(&statement.sql),
                values,
                &portal,
                rows_max,
            )
            .await;
        self.leave_cursor(&session, &portal, fetched).await
    }

    /// Fetches rows of a cursor. Without a number it closes the cursor.
    async fn continue_cursor(&mut self, cursor: &str, rows_max: Option<u32>) -> Performed {
        let services = &self.instance.services;
        let parts = cursor.split_once('.').filter(|(_, portal)| portal.starts_with("api"));
        let (id, portal) = parts.ok_or_else(|| unknown_id(services, cursor))?;
        let session = self.server.parked.take(services, self.caller.principal.oid, id)?;
        let fetched = match rows_max {
            Some(rows_max) => self.run_portal(&session.internal_session, portal, rows_max).await,
            None => Ok(ResultPart::default()),
        };
        self.leave_cursor(&session, portal, fetched).await
    }

    /// Keeps a cursor that has more rows, and closes another one.
    async fn leave_cursor(
        &mut self,
        session: &ParkedSession,
        portal: &str,
        mut fetched: Result<ResultPart, SqlError>,
    ) -> Performed {
        if let Ok((_, false)) = fetched {
            let closed = match session.is_of_cursor {
                true => self.command(&session.internal_session, "COMMIT").await.map(drop),
                false => self.close_portal(&session.internal_session, portal).await,
            };
            fetched = closed.and(fetched);
        }
        self.release(session, !session.is_of_cursor || matches!(fetched, Ok((_, true))));
        let (result, has_more) = fetched?;
        Ok((
            vec![result],
            if has_more { format!("{}.{portal}", session.id) } else { String::new() },
        ))
    }
}
