//! Start of a session: authentication, and the messages before the first query.

use std::rc::Rc;

use futures_util::FutureExt;

use crate::inbox::Signal;
use crate::instance::Entrance;
use crate::login::{LoginAttempt, LoginCatalog};
use crate::majority::no_majority;
use crate::session::{End, Flow, Session, violation};
use shardforge_base::auth::origin::ClientOrigin;
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::authorize::{Authority, Operation};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::common::SessionList;
use shardforge_sql::protocol::{ClientReply, ClientRequest, NoticeSeverity, ScramVerifier};

impl Session {
    /// Runs the start-up from the first message to the first ReadyForQuery.
    pub(crate) async fn start_up(&mut self, entrance: Entrance) -> Flow {
        self.admit(&entrance).await?;
        if self.observed.is_hidden {
            self.ready();
            return Ok(());
        }
        self.greet()
    }

    /// Runs the login. Its time limit is for the client, and does not count the wait for the catalog. As in PostgreSQL, a
    /// silent client gets no error.
    async fn admit(&mut self, entrance: &Entrance) -> Flow {
        let clock = self.services.clock.clone();
        let deadline = clock.now().mono + self.services.server.borrow().login_timeout;
        let first = clock.timeout_at(deadline, self.first_message()).await;
        let (user, database, parameters) = match first.map_err(|_| End::Quietly)?? {
            ClientRequest::Startup { user, database, parameters } => (user, database, parameters),
            ClientRequest::ProtocolViolation(what) => return Err(violation(&what)),
            ClientRequest::Cancel { .. } | ClientRequest::Terminate => return Err(End::Quietly),
            _ => return Err(violation("expected a start-up message")),
        };

        let time_left = deadline.since(clock.now().mono);
        let state = match entrance {
            Entrance::Connection(_) => self.instance.login_catalog().await,
            // The node may have begun to drain since the login of the call.
            Entrance::Call(caller) => {
                let refusal =
                    self.instance.refusal().now_or_never().filter(|why| *why != no_majority());
                refusal.map_or_else(|| Ok(caller.state.clone()), Err)
            }
        };
        let LoginCatalog { catalog, is_stale } = state.map_err(End::Fatal)?;
        let login = self.log_in(&catalog, entrance, user, database, parameters);
        let outcome = clock.timeout_at(clock.now().mono + time_left, login).await;
        // The level may come from the defaults of the role. An error of a stale catalog may be wrong, so the client tries elsewhere.
        match outcome.map_err(|_| End::Quietly)? {
            current if !is_stale => current,
            Ok(()) if !self.default_modes().allows_stale => Err(End::Fatal(no_majority())),
            Err(End::Fatal(error)) => {
                self.audit_error(&error);
                Err(End::Fatal(no_majority()))
            }
            other => other,
        }
    }

    async fn log_in(
        &mut self,
        catalog: &Catalog,
        entrance: &Entrance,
        user: String,
        database: String,
        parameters: Vec<(String, String)>,
    ) -> Flow {
        self.is_of_call = matches!(entrance, Entrance::Call(_));
        self.is_job = matches!(entrance, Entrance::Call(caller) if caller.is_job);
        if self.is_job {
            self.inbox.objects.take(); // no routine may outlast the timeout of a job
        }
        self.observed.is_hidden = matches!(entrance, Entrance::Call(caller) if caller.is_node);

        // Authenticate a connection. The caller of the API is already authenticated.
        let (principal, address) = match entrance {
            Entrance::Connection(origin) => {
                self.activity.server.replace(origin.server.clone());
                self.activity.tls.replace(origin.tls.clone());
                (self.authenticate(catalog, origin, &user).await?, &origin.address)
            }
            Entrance::Call(caller) => {
                self.activity.tls.replace(caller.tls.clone());
                (Rc::clone(&caller.principal), &caller.address)
            }
        };
        self.activity.client.replace(address.clone());
        self.services.adopt_overrides(catalog);
        self.become_user(principal);

        // Choose the database, which by default has the name of the user, and check that the role may connect.
        let database = if database.is_empty() { user } else { database };
        let Some(found) = catalog.database(&database) else {
            let message = format!("database \"{database}\" does not exist");
            return Err(End::Fatal(SqlError::new(sqlstate::INVALID_CATALOG_NAME, message)));
        };
        self.database = Rc::clone(found);
        let is_client = !self.observed.is_hidden;
        if is_client && !self.is_job {
            self.check_admission(catalog).map_err(End::Fatal)?;
        }

        // Set the initial values of the settings: those of the database, the system, and the stored defaults.
        if self.is_of_call {
            self.settings.ignore_encoding();
        }
        for (name, locale) in ["lc_collate", "lc_ctype"].into_iter().zip(&found.locales) {
            locale.iter().for_each(|locale| self.settings.force(name, locale));
        }
        self.settings.use_isolation(catalog, is_client);
        // Stored defaults were authorized when they were set.
        let mut skipped = self.settings.use_system(catalog);
        for setting in catalog.settings.values().filter(|setting| {
            is_client
                && [0, found.oid].contains(&setting.database)
                && [0, self.user.oid].contains(&setting.role)
        }) {
            skipped.extend(self.settings.start_up(&setting.name, &setting.value).err());
        }
        for error in skipped {
            self.tell(
                NoticeSeverity::Warning,
                error.hint("The stored default is ignored. Remove it with RESET."),
            );
        }
        match entrance {
            Entrance::Call(caller) if caller.is_job => {
                self.settings.log_in_job(Rc::clone(&self.user), caller.refuses_routines, None)
            }
            Entrance::Call(_) | Entrance::Connection(_) => {
                self.settings.log_in(Rc::clone(&self.user))
            }
        }

        // Apply the start-up parameters of the client last.
        self.settings.freeze_initial();
        self.apply_parameters(&parameters, catalog).map_err(End::Fatal)
    }

    async fn first_message(&mut self) -> Result<ClientRequest, End> {
        self.replies.flush();
        let inbox = Rc::clone(&self.inbox);
        inbox.next().await.map_err(|signal| match signal {
            Signal::Disconnected | Signal::Cancelled | Signal::Stopped => End::Quietly,
        })
    }

    async fn authenticate(
        &mut self,
        catalog: &Catalog,
        origin: &ClientOrigin,
        user: &str,
    ) -> Result<Rc<Principal>, End> {
        let instance = Rc::clone(&self.instance);
        let attempt = LoginAttempt { instance: &instance, catalog, origin, user };
        if let Some(verifier) = attempt.challenge().map_err(End::Fatal)? {
            self.replies.push(ClientReply::AuthenticationScram(ScramVerifier {
                salt: verifier.salt,
                iterations: verifier.iterations,
                stored_key: verifier.stored_key,
                server_key: verifier.server_key,
            }));
            match self.first_message().await? {
                ClientRequest::ProtocolViolation(what) => return Err(violation(&what)),
                ClientRequest::Terminate => return Err(End::Quietly),
                other => {
                    attempt.judge(other == ClientRequest::Authenticated).map_err(End::Fatal)?
                }
            }
        }
        self.replies.push(ClientReply::AuthenticationOk);
        attempt.principal().inspect(|_| attempt.record("")).map_err(End::Fatal)
    }

    fn become_user(&mut self, principal: Rc<Principal>) {
        self.settings = shardforge_sql::context::settings::Settings::new(&principal.name);

        self.settings.use_server(&self.services.server);
        self.settings.freeze_initial();
        self.inbox.heap.belong_to(&principal.name);
        self.objects.belong_to(&principal.name);
        self.user = principal;
    }

    fn apply_parameters(
        &mut self,
        parameters: &[(String, String)],
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        let authority = self.authority(catalog);
        for (name, value) in parameters {
            match name.as_str() {
                "options" => self.settings.start_up_options(value, authority)?,
                "replication" => self.choose_replication(value)?,
                // The protocol requires that unknown protocol extensions are ignored.
                name if name.starts_with("_pq_.") => {}
                name => self.settings.start_up_by(name, value, authority)?,
            }
        }
        Ok(())
    }

    fn greet(&mut self) -> Flow {
        let activity = Rc::clone(&self.activity);
        let (process, secret) = {
            // Another cell may have admitted a client since the first check.
            let list = &mut *self.services.common.sessions.lock();
            if !self.is_job {
                self.check_limits(list).map_err(End::Fatal)?;
            }
            let role = self.user.oid;
            let database = &self.database.name;
            self.instance
                .register(list, &self.handle, role, database, activity)
                .map_err(End::Fatal)?
        };
        self.process = process;
        self.temporary.belong_to(process);
        self.observe_login();
        if self.is_of_call {
            // A call does not need the reports.
            self.instance.set_application(process, self.settings.take_application());
        }
        self.report_settings();
        self.replies.push(ClientReply::BackendKeyData { process, secret });
        self.ready();
        Ok(())
    }

    /// Checks CONNECT and the limits of connections.
    fn check_admission(&self, catalog: &Catalog) -> Result<(), SqlError> {
        let name = &self.database.name;
        if self.database.is_closed {
            let message = format!("database \"{name}\" is not currently accepting connections");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        Authority { catalog, database: self.database.oid, role: self.user.oid }
            .authorize(Operation::Whole(privilege::CONNECT), self.database.oid)?;
        self.check_memory()?;
        self.check_limits(&self.services.common.sessions.lock())
    }

    /// Fails with 53200 if the node has no memory left. A superuser can still log in, and end other sessions.
    fn check_memory(&self) -> Result<(), SqlError> {
        let is_full = self.services.config.heap.as_ref().is_some_and(|heap| heap.free().bytes == 0);
        if is_full && !self.user.superuser {
            let error = SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory");
            return Err(error.detail("The node has reached cluster.memory_size."));
        }
        Ok(())
    }

    /// Checks the limits of connections. Three of them are reserved for superusers.
    fn check_limits(&self, list: &SessionList) -> Result<(), SqlError> {
        const RESERVED: usize = 3;
        let user = &self.user;
        let name = &self.database.name;
        let clients = &list.by_process;
        let most = self.services.server.borrow().sessions_max;
        let is_reached = |limit: u32| {
            limit as usize <= clients.values().filter(|client| client.role == user.oid).count()
        };
        let is_full = |limit: u32| limit as usize <= list.count_in(name);
        let message = match clients.len() {
            count if most <= count => "sorry, too many clients already".to_owned(),
            _ if user.superuser => return Ok(()),
            count if most <= count + RESERVED => {
                "remaining connection slots are reserved for superusers".to_owned()
            }
            _ if user.options.connection_limit.is_some_and(is_reached) => {
                format!("too many connections for role \"{}\"", user.name)
            }
            _ if self.database.connection_limit.is_some_and(is_full) => {
                format!("too many connections for database \"{name}\"")
            }
            _ => return Ok(()),
        };
        Err(SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message))
    }

    /// Records an error for the client in the audit log, if it is a denial.
    pub(crate) fn audit_error(&self, error: &SqlError) {
        let names = [&*self.user.name, &self.role().name, &self.database.name];
        self.objects.audit.note_error(&self.services, error, names);
    }

    /// The current role.
    pub(crate) fn role(&self) -> &Rc<Principal> {
        &self.settings.security().user
    }

    /// Returns the role whose policies apply to the statements of the client.
    pub(crate) fn policy_role(&self) -> u32 {
        self.settings.security().applier.unwrap_or(self.role().oid)
    }

    pub(crate) fn authority<'a>(&self, catalog: &'a Catalog) -> Authority<'a> {
        Authority { catalog, database: self.database.oid, role: self.role().oid }
    }

    /// The catalog of the open transaction, or the newest that this node has.
    pub(crate) fn last_catalog(&self) -> Rc<Catalog> {
        self.transactions
            .open
            .as_ref()
            .and_then(|open| open.held_catalog())
            .or_else(|| self.services.catalog.newest())
            .unwrap_or_default()
    }
}
