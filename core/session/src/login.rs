//! The rules of a login for all protocols: TLS, certificates, passwords, tokens, the limit of failures, and audit records.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use sha2::{Digest, Sha256};

use crate::instance::Instance;
use crate::majority::no_majority;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::auth::origin::{ClientOrigin, FailedLogins, TlsCipher};
use shardforge_base::auth::principal::{Principal, SUPERUSER_OID};
use shardforge_base::auth::scram::{self, Verifier};
use shardforge_base::auth::secret::ClusterSecret;
use shardforge_base::auth::token::{BearerToken, Credential};
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::sync::ShortLock;
use shardforge_base::time::Mono;
use shardforge_kv::step::Mutex;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::wire::moment_micros;

/// A caller's password is derived, and its login recorded, once in this time.
const RECENT_FOR: Duration = Duration::from_mins(1);
const RECENT_MAX: usize = 10_000;
/// The server derives the key of a plain password, and a role may choose its own verifier.
const PLAIN_ITERATIONS_MAX: u32 = 100_000;
/// The calls that wait for a derivation. Far more would take the places of calls with a token.
const WAITING_MAX: usize = 4_096;

/// What a node keeps about the logins of calls.
pub(crate) struct Logins {
    /// Failed tokens have their own count. It only limits their audit records, because a token cannot be guessed.
    failed_tokens: ShortLock<FailedLogins>,
    /// The successful logins of calls, by [`LoginAttempt::digest`].
    recent: RefCell<BTreeSet<[u8; 32]>>,
    recent_since: Cell<Mono>,
    /// Passwords use one worker at a time.
    deriving: Mutex<()>,
    /// Each call that waits for `deriving` holds a clone.
    waiting: Rc<()>,
}

impl Logins {
    pub(crate) fn new() -> Self {
        let (failed_tokens, recent, recent_since, waiting) = Default::default();
        Self { failed_tokens, recent, recent_since, deriving: Mutex::new(()), waiting }
    }
}

/// The catalog with which a login is checked.
#[derive(Clone)]
pub struct LoginCatalog {
    pub catalog: Rc<Catalog>,
    /// Whether the node reaches no majority. A password may have been changed since.
    pub(crate) is_stale: bool,
}

/// A caller whose credential is valid.
#[derive(Clone)]
pub struct Identified {
    pub principal: Rc<Principal>,
    pub state: LoginCatalog,
    /// Its `host:port`.
    pub address: String,
    /// The encryption of its connection.
    pub(crate) tls: Option<TlsCipher>,
    /// Whether the caller is the node itself.
    pub(crate) is_node: bool,
    /// Whether the node continues a job for the role. The role then needs no right to connect.
    pub(crate) is_job: bool,
    /// See `SecurityContext::refuses_routines`.
    pub(crate) refuses_routines: bool,
    /// Whether its password was checked.
    has_password: bool,
}

impl Identified {
    /// Returns a bearer token for the role.
    pub fn token(&self, secret: &ClusterSecret, now_s: u64) -> String {
        let verifier = self.principal.verifier.as_ref().filter(|_| self.has_password);
        BearerToken::issue(secret, &self.principal.name, verifier, now_s)
    }
}

/// One login.
pub(crate) struct LoginAttempt<'a> {
    pub(crate) instance: &'a Instance,
    pub(crate) catalog: &'a Catalog,
    pub(crate) origin: &'a ClientOrigin,
    pub(crate) user: &'a str,
}

impl LoginAttempt<'_> {
    /// Returns the verifier that the client must match, or `None` if it needs no password.
    pub(crate) fn challenge(&self) -> Result<Option<Verifier>, SqlError> {
        let config = &self.instance.services.config;
        let origin = self.origin;
        if !config.tls_rule.admits(origin) {
            return Err(self.fail(sqlstate::INVALID_AUTHORIZATION, "TLS is required"));
        } else if origin.identity.is_some() && origin.certified_user() != Some(self.user) {
            return Err(
                self.fail(sqlstate::INVALID_AUTHORIZATION, "certificate authentication failed")
            );
        } else if config.insecure || origin.identity.is_some() {
            return Ok(None);
        }
        let now = moment_micros(self.instance.services.clock.now().wall);
        let is_usable = |role: &&Rc<Principal>| {
            role.login && role.options.valid_until.is_none_or(|end| now < end)
        };
        let verifier = self
            .catalog
            .principal(self.user)
            .filter(is_usable)
            .and_then(|role| role.verifier.clone());
        let roles = self.catalog.principals().map(Rc::as_ref);
        Ok(Some(verifier.unwrap_or_else(|| scram::mock(&config.cluster_secret, self.user, roles))))
    }

    /// Takes the result of a password. After too many failures, the error does not depend on it.
    pub(crate) fn judge(&self, is_right: bool) -> Result<(), SqlError> {
        self.check_failures()?;
        match is_right && self.principal().is_ok() {
            true => Ok(()),
            false => Err(self.fail(sqlstate::INVALID_PASSWORD, "password authentication failed")),
        }
    }

    /// Returns the role, if it may log in.
    pub(crate) fn principal(&self) -> Result<Rc<Principal>, SqlError> {
        let what = match self.catalog.principal(self.user) {
            Some(role) if role.login => return Ok(Rc::clone(role)),
            Some(_) => "is not permitted to log in",
            None => "does not exist",
        };
        Err(SqlError::new(
            sqlstate::INVALID_AUTHORIZATION,
            format!("role \"{}\" {what}", self.user),
        ))
    }

    /// Writes the audit record of a success. Its detail begins with `prefix`.
    pub(crate) fn record(&self, prefix: &str) {
        let detail = [prefix, if self.origin.has_tls() { "TLS" } else { "no TLS" }].concat();
        let record = AuditRecord::new("login", self.user, &self.origin.address, &detail);
        self.instance.services.config.node_services.audit(record);
    }

    fn check_failures(&self) -> Result<(), SqlError> {
        let now = self.instance.services.clock.now().mono;
        let failed = &self.instance.services.common.failed_logins;
        let are_too_many = failed.lock().are_too_many(now, self.user, self.origin.host());
        if are_too_many {
            return Err(
                self.fail(sqlstate::INVALID_AUTHORIZATION, "too many failed logins in this minute")
            );
        }
        Ok(())
    }

    fn fail(&self, state: SqlState, reason: &str) -> SqlError {
        self.fail_in(&self.instance.services.common.failed_logins, state, reason)
    }

    fn fail_in(&self, counts: &ShortLock<FailedLogins>, state: SqlState, reason: &str) -> SqlError {
        let services = &self.instance.services;
        let user = self.user;
        let is_recorded = counts.lock().count(services.clock.now().mono, user, self.origin.host());
        let record = || AuditRecord::new("login failed", user, &self.origin.address, reason);
        services.config.node_services.login_failed(is_recorded.then(record));
        SqlError::new(state, format!("{reason} for user \"{user}\""))
    }

    /// Returns a hash of the host, the role, its verifier and a password.
    fn digest(&self, verifier: Option<&Verifier>, password: Option<&str>) -> [u8; 32] {
        // Spellings with the same key must not each cost a derivation.
        let prepared = password.map(|text| stringprep::saslprep(text).unwrap_or(text.into()));
        let password = prepared.as_deref();
        let stored = verifier.map_or(&[][..], |verifier| &verifier.stored_key);
        let parts = [self.origin.host().as_bytes(), self.user.as_bytes(), stored];
        let mut hash = Sha256::new_with_prefix(self.instance.services.config.secret);
        for part in parts.into_iter().chain(password.map(str::as_bytes)) {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        hash.finalize().into()
    }

    /// Fails with 28P01 if a password is wrong.
    async fn check_password(
        &self,
        verifier: Verifier,
        password: &str,
        digest: [u8; 32],
    ) -> Result<(), SqlError> {
        let Instance { logins, services, .. } = self.instance;
        let is_recent = || self.check_failures().map(|()| logins.recent.borrow().contains(&digest));
        if is_recent()? {
            return Ok(());
        }
        if WAITING_MAX < Rc::strong_count(&logins.waiting) {
            let message = "too many passwords are waiting to be checked";
            let error = SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message);
            return Err(error.hint("Try again, or use a token."));
        }
        let _place = Rc::clone(&logins.waiting);
        let _turn = logins.deriving.lock().await;
        if is_recent()? {
            return Ok(());
        }
        let is_usable = verifier.iterations <= PLAIN_ITERATIONS_MAX && !password.contains('\0');
        let password = password.to_owned();
        self.judge(services.compute(move || Ok(is_usable && verifier.accepts(&password))).await?)
    }

    /// Checks the credential of a call. Returns whether a password was checked.
    async fn check(
        &self,
        credential: &Credential,
        token: Option<&BearerToken>,
    ) -> Result<bool, SqlError> {
        // Clear the set of recent logins when it is too old or too large.
        let logins = &self.instance.logins;
        let now = self.instance.services.clock.now();
        if RECENT_FOR <= now.mono.since(logins.recent_since.get())
            || RECENT_MAX <= logins.recent.borrow().len()
        {
            logins.recent.take();
            logins.recent_since.set(now.mono);
        }
        let password = match credential {
            Credential::Password(_, password) => Some(password.as_str()),
            Credential::Token(_) | Credential::None => None,
        };
        let verifier = self.challenge()?;
        let digest = self.digest(verifier.as_ref(), password);
        let secret = &self.instance.services.config.cluster_secret;
        let is_valid = |verifier: &_| {
            token.is_some_and(|token| token.is_valid(secret, verifier, now.wall.unix_ms() / 1_000))
        };

        // If the role needs a password, the call must have that password or a valid token.
        let has_password = match (verifier, password) {
            (None, _) => false,
            (Some(verifier), Some(password)) => {
                self.check_password(verifier, password, digest).await?;
                true
            }
            (Some(verifier), None) if is_valid(&verifier) => false,
            (Some(_), None) if *credential == Credential::None => {
                return Err(SqlError::new(
                    sqlstate::INVALID_AUTHORIZATION,
                    "the call has no credentials",
                )
                .hint("Send the header Authorization, with Basic or Bearer."));
            }
            (Some(_), None) => {
                return Err(self.fail_in(
                    &logins.failed_tokens,
                    sqlstate::INVALID_AUTHORIZATION,
                    "invalid or expired token",
                ));
            }
        };
        self.principal()?;

        // Only the first of the recent logins with this credential gets an audit record.
        if logins.recent.borrow_mut().insert(digest) {
            self.record("API, ");
        }
        Ok(has_password)
    }
}

impl Instance {
    /// Returns the current catalog, or a recent one without a majority. Fails if the node refuses clients now, or begins to do
    /// so during the wait.
    pub(crate) async fn login_catalog(&self) -> Result<LoginCatalog, SqlError> {
        let newest = self.services.catalog.refresh(&self.services.source);
        let refusal = match select(pin!(self.refusal()), pin!(newest)).await {
            Either::Left((refusal, _)) => refusal,
            Either::Right((Ok(catalog), _)) => {
                return Ok(LoginCatalog { catalog, is_stale: false });
            }
            Either::Right((Err(error), _)) => error.into(),
        };
        let stale = if refusal == no_majority() { self.stale_catalog().await } else { None };
        stale.map(|catalog| LoginCatalog { catalog, is_stale: true }).ok_or(refusal)
    }

    /// Checks the credential of a call. Without one the role is that of the certificate, or else `postgres`.
    pub async fn identify(
        &self,
        origin: &ClientOrigin,
        credential: &Credential,
    ) -> Result<Identified, SqlError> {
        let state = self.login_catalog().await?;
        let token = match credential {
            Credential::Token(text) => BearerToken::parse(text),
            Credential::Password(..) | Credential::None => None,
        };
        let user = match credential {
            Credential::Password(user, _) => user,
            Credential::Token(_) => token.as_ref().map_or("", |token| &token.user),
            Credential::None => origin.certified_user().unwrap_or("postgres"),
        };
        let attempt = LoginAttempt { instance: self, catalog: &state.catalog, origin, user };
        // An error of a stale catalog may be wrong, so the client tries elsewhere.
        let checked = attempt.check(credential, token.as_ref()).await;
        let has_password =
            checked.map_err(|error| if state.is_stale { no_majority() } else { error })?;
        Ok(Identified {
            principal: attempt.principal()?,
            address: origin.address.clone(),
            tls: origin.tls.clone(),
            is_node: false,
            is_job: false,
            refuses_routines: false,
            state,
            has_password,
        })
    }

    /// Returns the node itself as a caller, with the cached catalog. Fails with 57P03 if it has none.
    pub fn identify_node(&self) -> Result<Identified, SqlError> {
        let missing = || SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "the catalog is not loaded");
        let catalog = self.services.catalog.newest().ok_or_else(missing)?;
        let superuser = catalog.principals().find(|role| role.oid == SUPERUSER_OID).cloned();
        Ok(Identified {
            principal: superuser.ok_or_else(missing)?,
            address: String::new(),
            tls: None,
            is_node: true,
            is_job: false,
            refuses_routines: false,
            state: LoginCatalog { catalog, is_stale: false },
            has_password: false,
        })
    }
}
