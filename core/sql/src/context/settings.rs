//! Run-time parameters of a session: SET, RESET, SHOW, start-up options, and their rollback.
//!
//! There are three sets of values: the current ones, those after a COMMIT (without SET LOCAL), and those after a
//! ROLLBACK. Values are stored as text in PostgreSQL's canonical form. Frequently used ones are also stored in parsed
//! form.
//!
//! # Source
//!
//! PostgreSQL 15, `guc.c`, including its error messages.

pub mod role;
mod size;
mod system;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::modes::{Modes, level_name, level_of};
use super::security::SecurityContext;
use super::server::ServerSettings;
use super::setting_table::{Access, Kind, SETTINGS, find};
use super::setting_value::{
    cannot_change, canonical, canonical_change, check_custom_name, displayed, is_constant, style_of,
};
use crate::protocol::NoticeSeverity;
use shardforge_base::auth::principal::Principal;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::NamePrecedence;
use shardforge_planner::catalog::authorize::Authority;
use shardforge_planner::optimize::DisabledMethods;
use shardforge_value::codec::encoding::Encoding;
use shardforge_value::codec::style::TextStyle;
use shardforge_value::types::datetime::Zone;

/// Maximum number of custom parameters (such as `myapp.user`) in one session.
const CUSTOM_MAX: usize = 256;
/// Maximum length of a value in bytes.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// The values of all parameters.
#[derive(Clone, Debug)]
struct Values {
    /// The values in the order of the table. `None` means the default.
    known: Vec<Option<Rc<str>>>,
    custom: BTreeMap<String, Rc<str>>,
    /// The custom parameters that the session has ever set. No rollback removes one: it is then empty, as in PostgreSQL.
    declared: Rc<RefCell<BTreeSet<String>>>,
    server: Rc<RefCell<ServerSettings>>,
    /// Has the values of its parameters. Their places in `known` only record the source and the value for RESET.
    security: Rc<SecurityContext>,
    /// The values of ALTER SYSTEM. A parameter has that source while it shares one of them.
    of_system: Vec<Rc<str>>,
    /// Whether the client is a call of the API. Its messages are always in UTF-8.
    is_of_call: bool,
}

impl Values {
    fn get(&self, at: usize) -> &str {
        let row = &SETTINGS[at];
        self.security.setting(row.name).or(self.known[at].as_deref()).unwrap_or(row.default)
    }

    /// Changes a parameter of the table. `None` means the default.
    fn put(&mut self, at: usize, value: Option<Rc<str>>) {
        let row = &SETTINGS[at];
        if let Some(security) =
            self.security.with_setting(row.name, value.as_deref().unwrap_or(row.default))
        {
            self.security = Rc::new(security);
        }
        self.known[at] = value;
    }

    /// Returns the value of a parameter of the table.
    fn of(&self, name: &str) -> &str {
        find(name).map_or("", |at| self.get(at))
    }

    fn style(&self) -> TextStyle {
        let names = ["DateStyle", "IntervalStyle", "bytea_output", "extra_float_digits"];
        let [date, interval, bytea, digits] = names.map(|name| self.of(name));
        let xml_document = self.of("xmloption") == "document";
        let xml_hex = self.of("xmlbinary") == "hex";
        let encoding = Encoding::named(self.of("client_encoding")).filter(|_| !self.is_of_call);
        let encoding = encoding.unwrap_or_default();
        TextStyle { xml_document, xml_hex, encoding, ..style_of(date, interval, bytea, digits) }
    }
}

/// The parameters of one session.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The values that RESET restores: the defaults and those of the start-up packet.
    initial: Rc<Values>,
    now: Rc<Values>,
    after_commit: Rc<Values>,
    before: Option<Rc<Values>>,
    changed: bool,
    reported: BTreeMap<&'static str, Rc<str>>,
    hot: Hot,
}

/// Parsed values of the parameters that every statement needs.
#[derive(Clone, Debug)]
pub struct Hot {
    /// `statement_timeout`; zero means no limit.
    pub statement_timeout: Duration,
    /// `lock_timeout`; zero means no limit.
    pub lock_timeout: Duration,
    /// `idle_in_transaction_session_timeout`; zero means no limit.
    pub idle_in_transaction_timeout: Duration,
    /// `idle_session_timeout`; zero means no limit.
    pub idle_timeout: Duration,
    /// `transaction_timeout`; zero means no limit.
    pub transaction_timeout: Duration,
    /// `log_min_duration_statement`.
    pub slow_from: Duration,
    /// `transaction_retry`: whether a transaction block is repeated after a conflict.
    pub retries: bool,
    /// Whether `standard_conforming_strings` is off.
    pub has_escapes: bool,
    /// Whether `restrict_nonsystem_relation_kind` contains views.
    pub refuses_views: bool,
    /// The modes of new transactions.
    pub modes: Modes,
    /// The time zone.
    pub zone: Rc<Zone>,
    /// `DateStyle`, `IntervalStyle`, `bytea_output` and `extra_float_digits`.
    pub style: TextStyle,
    /// The lowest severity of notices to send.
    pub lowest_severity: NoticeSeverity,
    pub disabled: DisabledMethods,
    /// `work_mem` in bytes, if it is not the default.
    pub work_bytes: Option<usize>,
}

/// How long a changed value is valid.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// For the session: SET and SET SESSION.
    Session,
    /// For the transaction: SET LOCAL.
    Local,
}

impl Settings {
    /// Returns the defaults for a user, without the parameters of the start-up packet.
    pub fn new(user: &str) -> Self {
        let known = vec![None; SETTINGS.len()];
        let path = find("search_path").map_or("", |at| SETTINGS[at].default);
        let values = Rc::new(Values {
            known,
            custom: BTreeMap::new(),
            declared: Rc::default(),
            server: Rc::default(),
            of_system: Vec::new(),
            is_of_call: false,
            security: Rc::new(SecurityContext::of_login(Rc::new(Principal::plain(0, user)), path)),
        });
        Self::of(&values, &values)
    }

    fn of(now: &Rc<Values>, initial: &Rc<Values>) -> Self {
        Self {
            initial: Rc::clone(initial),
            now: Rc::clone(now),
            after_commit: Rc::clone(now),
            before: None,
            changed: true,
            reported: BTreeMap::new(),
            hot: Hot::of(now),
        }
    }

    /// Keeps all messages in UTF-8, as calls of the API need them. Call it before any parameter is set.
    pub fn ignore_encoding(&mut self) {
        Rc::make_mut(&mut self.now).is_of_call = true;
        self.after_commit = Rc::clone(&self.now);
    }

    /// Returns `application_name`, and skips the next reports.
    pub fn take_application(&mut self) -> &str {
        self.changed = false;
        self.now.of("application_name")
    }

    /// Makes the current values those that RESET restores.
    pub fn freeze_initial(&mut self) {
        self.initial = Rc::clone(&self.now);
    }

    /// Applies one parameter of the start-up packet. RESET restores this value.
    pub fn start_up(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        match find(name).map(|at| &SETTINGS[at]).filter(|row| row.access == Access::Connection) {
            Some(row) => self.force(name, &canonical(row, row.default, value)?),
            None => self.set(name, value, Scope::Session, false)?,
        }
        self.initial = Rc::clone(&self.now);
        Ok(())
    }

    /// Applies the start-up packet's `options`: `-c name=value` or `--name=value`, with backslash escapes.
    pub fn start_up_options(
        &mut self,
        options: &str,
        authority: Authority<'_>,
    ) -> Result<(), SqlError> {
        let mut words = split_options(options).into_iter();
        while let Some(word) = words.next() {
            let pair = match word.strip_prefix("-c") {
                Some("") => words.next().unwrap_or_default(),
                Some(rest) => rest.to_owned(),
                None => match word.strip_prefix("--") {
                    Some(rest) => rest.to_owned(),
                    None => {
                        let message =
                            format!("invalid command-line argument for server process: {word}");
                        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
                    }
                },
            };
            let Some((name, value)) = pair.split_once('=') else {
                let message = format!("-c {pair} requires a value");
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
            };
            self.start_up_by(&name.replace('-', "_"), value, authority)?;
        }
        Ok(())
    }

    /// SET. `in_block` means that a ROLLBACK must restore the old value. The caller authorizes the change with
    /// [`role::authorize_change`].
    pub fn set(
        &mut self,
        name: &str,
        value: &str,
        scope: Scope,
        in_block: bool,
    ) -> Result<(), SqlError> {
        if VALUE_BYTES_MAX < value.len().max(name.len()) {
            let message = format!("value of parameter \"{name}\" is too long");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let Some(at) = find(name) else {
            return self.set_custom(name, value, scope, in_block);
        };
        let canonical = canonical_change(&SETTINGS[at], self.now.get(at), value)?;
        self.save_for_rollback(in_block);
        self.store(scope, |values| values.put(at, Some(Rc::from(canonical.as_str()))));
        Ok(())
    }

    /// RESET name, or SET name TO DEFAULT.
    pub fn reset(&mut self, name: &str, scope: Scope, block: bool) -> Result<(), SqlError> {
        let Some(at) = find(name) else {
            if !self.now.custom.contains_key(&name.to_ascii_lowercase()) && !name.contains('.') {
                return Err(unrecognized(name));
            }
            self.declare(name)?;
            self.save_for_rollback(block);
            let initial = self.initial.custom.get(&name.to_ascii_lowercase()).cloned();
            let value = initial.unwrap_or_else(|| Rc::from(""));
            self.store(scope, |values| {
                values.custom.insert(name.to_ascii_lowercase(), Rc::clone(&value));
            });
            return Ok(());
        };
        if is_constant(&SETTINGS[at]) {
            return Err(cannot_change(&SETTINGS[at]));
        }
        self.save_for_rollback(block);
        let value = self.initial.known[at].clone();
        self.store(scope, |values| values.put(at, value.clone()));
        Ok(())
    }

    /// RESET ALL.
    pub fn reset_all(&mut self, in_block: bool) {
        self.save_for_rollback(in_block);
        let lasting = self.after_commit.security.roles.clone();
        let local = self.roles().clone();
        self.now = Rc::clone(&self.initial);
        self.after_commit = Rc::clone(&self.initial);
        self.store_roles(&lasting, Scope::Session);
        self.store_roles(&local, Scope::Local);
    }

    /// Sets a parameter that clients cannot change.
    pub fn force(&mut self, name: &str, value: &str) {
        if let Some(at) = find(name) {
            self.store(Scope::Session, |values| values.put(at, Some(Rc::from(value))));
        }
    }

    /// Returns a copy of the current values. `modes` are those of the current transaction.
    pub fn view(&self, modes: Modes) -> SettingsView {
        SettingsView {
            now: Rc::clone(&self.now),
            initial: Rc::clone(&self.initial),
            security: Rc::clone(&self.now.security),
            modes,
        }
    }

    /// Returns a parameter's name in its canonical spelling.
    pub fn spelling(name: &str) -> String {
        find(name).map_or_else(|| name.to_ascii_lowercase(), |at| SETTINGS[at].name.to_owned())
    }

    /// Returns the parsed values.
    pub fn hot(&self) -> &Hot {
        &self.hot
    }

    /// Ends the effect of SET LOCAL. After a rollback, also restores the values before the transaction.
    pub fn transaction_ended(&mut self, committed: bool) {
        let before = self.before.take();
        if let (false, Some(before)) = (committed, before) {
            self.after_commit = before;
        }
        if !Rc::ptr_eq(&self.now, &self.after_commit) {
            self.now = Rc::clone(&self.after_commit);
            self.refresh();
        }
    }

    /// Returns the values that ROLLBACK TO restores.
    pub fn mark(&self) -> SettingsMark {
        SettingsMark { now: Rc::clone(&self.now), after_commit: Rc::clone(&self.after_commit) }
    }

    /// Restores the values at a savepoint of the current transaction.
    pub fn restore(&mut self, mark: &SettingsMark) {
        self.after_commit = Rc::clone(&mark.after_commit);
        if !Rc::ptr_eq(&self.now, &mark.now) {
            self.now = Rc::clone(&mark.now);
            self.refresh();
        }
    }

    /// Returns a value for a parameter in its canonical form.
    ///
    /// # Errors
    ///
    /// 22023 if the value is invalid.
    pub fn canonical(name: &str, value: &str) -> Result<String, SqlError> {
        let row = &SETTINGS[find(name).ok_or_else(|| unrecognized(name))?];
        canonical_change(row, row.default, value)
    }

    /// Returns the values to report to the client, if any parameter has changed since the last call.
    pub fn take_reports(&mut self) -> Option<Vec<(&'static str, Rc<str>)>> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        let reported = SETTINGS.iter().enumerate().filter(|(_, row)| row.report);
        Some(reported.map(|(at, row)| (row.name, Rc::from(self.now.get(at)))).collect())
    }

    /// Records that a value is reported to the client. Returns `false` if the client has already received it.
    pub fn note_report(&mut self, name: &'static str, value: &Rc<str>) -> bool {
        let old = self.reported.insert(name, Rc::clone(value));
        old.is_none_or(|old| old != *value)
    }

    fn set_custom(
        &mut self,
        name: &str,
        value: &str,
        scope: Scope,
        in_block: bool,
    ) -> Result<(), SqlError> {
        if !name.contains('.') {
            return Err(unrecognized(name));
        }
        if self.now.server.borrow().key(name).is_some() {
            let message =
                format!("parameter \"{name}\" can only be changed in the configuration file");
            return Err(SqlError::new(sqlstate::CANT_CHANGE_RUNTIME_PARAM, message));
        }
        check_custom_name(name)?;
        let name = self.declare(name)?;
        self.save_for_rollback(in_block);
        self.store(scope, |values| {
            values.custom.insert(name.clone(), Rc::from(value));
        });
        Ok(())
    }

    /// Makes a custom parameter exist for the rest of the session. Returns its name in lower case.
    fn declare(&self, name: &str) -> Result<String, SqlError> {
        let name = name.to_ascii_lowercase();
        let mut all = self.now.declared.borrow_mut();
        if CUSTOM_MAX <= all.len() && !all.contains(&name) {
            let message = "too many custom parameters";
            return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        all.insert(name.clone());
        Ok(name)
    }

    fn save_for_rollback(&mut self, in_block: bool) {
        if in_block && self.before.is_none() {
            self.before = Some(Rc::clone(&self.after_commit));
        }
    }

    fn store(&mut self, scope: Scope, change: impl Fn(&mut Values)) {
        change(Rc::make_mut(&mut self.now));
        if scope == Scope::Session {
            change(Rc::make_mut(&mut self.after_commit));
        }
        self.refresh();
    }

    fn refresh(&mut self) {
        self.changed = true;
        self.hot = Hot::of(&self.now);
    }
}

/// The values at a savepoint: the current ones, and those after a COMMIT.
#[derive(Debug)]
pub struct SettingsMark {
    now: Rc<Values>,
    after_commit: Rc<Values>,
}

/// The values of all parameters at one point in time.
#[derive(Clone, Debug)]
pub struct SettingsView {
    now: Rc<Values>,
    initial: Rc<Values>,
    /// Replaces that of `now`. So the call of a routine need not copy all values.
    pub(super) security: Rc<SecurityContext>,
    pub modes: Modes,
}

/// A line of `pg_settings`.
#[derive(Debug)]
pub struct SettingLine {
    pub name: &'static str,
    /// The value without its unit.
    pub value: String,
    /// The value as SHOW displays it.
    pub shown: String,
    pub unit: &'static str,
    pub category: &'static str,
    pub about: &'static str,
    pub context: &'static str,
    pub kind: &'static str,
    pub range: Option<(&'static str, &'static str)>,
    pub choices: Option<Vec<&'static str>>,
    pub default: &'static str,
    pub reset: String,
    /// Whether the value is that of ALTER SYSTEM.
    pub is_of_system: bool,
}

impl SettingsView {
    fn value(&self, at: usize) -> &str {
        let word = |value: bool| if value { "on" } else { "off" };
        match SETTINGS[at].name {
            "transaction_isolation" => level_name(self.modes.level),
            "transaction_read_only" => word(self.modes.read_only),
            "transaction_deferrable" => word(self.modes.deferrable),
            name => self.security.setting(name).unwrap_or_else(|| self.now.get(at)),
        }
    }

    /// Returns settings with these values, to change them.
    fn to_settings(&self) -> Settings {
        let mut now = Rc::clone(&self.now);
        if !Rc::ptr_eq(&now.security, &self.security) {
            Rc::make_mut(&mut now).security = Rc::clone(&self.security);
        }
        Settings::of(&now, &self.initial)
    }

    /// Returns the values after a change by `set_config`. Without a value, it restores the initial one.
    ///
    /// # Errors
    ///
    /// Those of SET.
    pub fn changed(&self, name: &str, value: Option<&str>) -> Result<Self, SqlError> {
        let mut settings = self.to_settings();
        match value {
            Some(value) => settings.set(name, value, Scope::Session, false)?,
            None => settings.reset(name, Scope::Session, false)?,
        }
        Ok(settings.view(self.modes))
    }

    /// Returns the value of a parameter as SHOW displays it.
    pub fn show(&self, name: &str) -> Result<String, SqlError> {
        match find(name) {
            Some(at) => Ok(displayed(&SETTINGS[at], self.value(at))),
            None => match self.now.custom.get(&name.to_ascii_lowercase()) {
                Some(value) => Ok(value.to_string()),
                None if self.now.declared.borrow().contains(&name.to_ascii_lowercase()) => {
                    Ok(String::new())
                }
                None => Err(unrecognized(name)),
            },
        }
    }

    /// Returns the value of `plpgsql.variable_conflict`.
    pub fn variable_conflict(&self) -> NamePrecedence {
        NamePrecedence::of_option(self.now.of("plpgsql.variable_conflict"))
    }

    /// Returns the values that statements read often.
    pub fn hot(&self) -> Hot {
        Hot::of(&self.now)
    }

    /// Returns all parameters, for SHOW ALL and `pg_settings`.
    pub fn all(&self) -> Vec<SettingLine> {
        let rows = SETTINGS.iter().enumerate().filter(|(_, row)| !row.hidden);
        let line = |(at, row): (usize, &'static super::setting_table::Row)| {
            let (kind, range, choices) = match &row.kind {
                Kind::Bool => ("bool", None, None),
                Kind::Number { range, whole, .. } => {
                    (if *whole { "integer" } else { "real" }, Some(*range), None)
                }
                Kind::Enum(choices) => ("enum", None, Some(choices.clone())),
                Kind::Text => ("string", None, None),
            };
            SettingLine {
                name: row.name,
                value: self.value(at).to_owned(),
                shown: displayed(row, self.value(at)),
                unit: row.unit,
                category: row.category,
                about: row.about,
                context: row.context,
                kind,
                range,
                choices,
                default: row.default,
                is_of_system: self.now.is_of_system(at),
                reset: self.initial.get(at).to_owned(),
            }
        };
        rows.map(line).collect()
    }
}

impl Hot {
    fn of(values: &Values) -> Self {
        let text = |name: &str| values.of(name);
        let ms = |name: &str| Duration::from_millis(text(name).parse().unwrap_or(0));
        Self {
            statement_timeout: ms("statement_timeout"),
            lock_timeout: ms("lock_timeout"),
            idle_in_transaction_timeout: ms("idle_in_transaction_session_timeout"),
            idle_timeout: ms("idle_session_timeout"),
            transaction_timeout: ms("transaction_timeout"),
            slow_from: text("log_min_duration_statement")
                .parse()
                .map_or(Duration::MAX, Duration::from_millis),
            has_escapes: text("standard_conforming_strings") == "off",
            retries: text("transaction_retry") == "on",
            refuses_views: text("restrict_nonsystem_relation_kind").contains("view"),
            disabled: DisabledMethods {
                hash_join: text("enable_hashjoin") == "off",
                merge_join: text("enable_mergejoin") == "off",
                nested_loop: text("enable_nestloop") == "off",
                index_scan: text("enable_indexscan") == "off",
                full_scan: text("enable_seqscan") == "off",
                bitmap_scan: text("enable_bitmapscan") == "off",
                incremental_sort: text("enable_incremental_sort") == "off",
                memoize: text("enable_memoize") == "off",
                fragments: text("max_parallel_workers_per_gather") == "0",
                custom_plan: text("plan_cache_mode") == "force_generic_plan",
                generic_plan: text("plan_cache_mode") == "force_custom_plan",
            },
            work_bytes: text("work_mem")
                .parse::<usize>()
                .ok()
                .filter(|kib| *kib != 4_096)
                .map(|kib| kib << 10),
            modes: Modes {
                level: level_of(text("default_transaction_isolation")),
                read_only: text("default_transaction_read_only") == "on",
                deferrable: text("default_transaction_deferrable") == "on",
                allows_stale: text("consistency_level") == "bounded_staleness",
            },
            zone: Rc::new(Zone::of_setting(text("TimeZone")).unwrap_or_default()),
            style: values.style(),
            lowest_severity: NoticeSeverity::lowest_sent(text("client_min_messages")),
        }
    }
}

fn unrecognized(name: &str) -> SqlError {
    let message = format!("unrecognized configuration parameter \"{name}\"");
    SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
}

/// Splits at white space. A backslash escapes the next character.
fn split_options(options: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = options.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => word.get_or_insert_default().extend(chars.next()),
            c if c.is_ascii_whitespace() => words.extend(word.take()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests;
