//! The sessions of a subscription: at its publisher, and in its own database.

use std::future::poll_fn;
use std::rc::Rc;

use bytes::Bytes;

use super::progress::SubscriptionProgress;
use super::remote::{RemoteSession, malformed};
use shardforge_base::auth::privilege::EVERY_ROLE;
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::conninfo::ConnectionInfo;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::escape_literal;
use shardforge_base::limit;
use shardforge_kv::knob;
use shardforge_planner::catalog::subscription::Subscription;
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_sql::context::services::{Services, SessionLink};
use shardforge_sql::protocol::{ApplyStep, ClientReply, ClientRequest, DataRows};

/// The settings with which two servers read each other's values, and no function of a role replaces a built-in one.
pub const EXCHANGE_SETTINGS: [(&str, &str); 12] = [
    ("client_encoding", "UTF8"),
    ("datestyle", "ISO"),
    ("intervalstyle", "postgres"),
    ("timezone", "UTC"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
    ("search_path", "pg_catalog"),
    ("standard_conforming_strings", "on"),
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
];

/// Returns the `application_name` of a subscription's sessions in its database.
pub fn session_name(subscription: &Subscription) -> String {
    format!("subscription {}", subscription.oid)
}

/// Returns a list of string constants.
pub fn literals(texts: &[String]) -> String {
    Vec::from_iter(texts.iter().map(|text| escape_literal(text))).join(", ")
}

/// Returns the text of an LSN.
pub fn show_lsn(lsn: u64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn as u32)
}

pub fn parse_lsn(text: &str) -> Result<u64, SqlError> {
    let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    let lsn = text.split_once('/').and_then(|(high, low)| Some(half(high)? << 32 | half(low)?));
    lsn.ok_or_else(|| {
        SqlError::new(
            sqlstate::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type pg_lsn: \"{text:.40}\""),
        )
    })
}

/// A session. It must not be used after an error.
pub struct Link {
    session: Box<dyn SessionLink>,
    /// The role as which it applies changes.
    role: Option<u32>,
}

/// Limits the wait for an answer that needs no long work of the publisher.
pub async fn in_time<T>(
    services: &Services,
    answer: impl Future<Output = Result<T, SqlError>>,
) -> Result<T, SqlError> {
    let answer = services.clock.timeout(knob::subscription_silence_max(), answer).await;
    answer
        .map_err(|_| SqlError::new(sqlstate::CONNECTION_FAILURE, "the publisher does not answer"))?
}

impl Link {
    /// Logs in at the publisher. Without a host, that is another database of this cluster.
    pub async fn upstream(
        services: &Rc<Services>,
        subscription: &Subscription,
        replicates: bool,
    ) -> Result<Self, SqlError> {
        let mut info = ConnectionInfo::parse(&subscription.connection)?;
        let name = info.get("application_name").unwrap_or(&subscription.name).to_owned();
        let parameters = [
            ("application_name", name.as_str()),
            ("replication", if replicates { "database" } else { "off" }),
        ];
        if info.get("host").is_none() {
            return Self::inside(
                services,
                subscription.owner,
                info.get("dbname").unwrap_or_default(),
                &parameters,
            )
            .await;
        }
        parameters.iter().for_each(|(key, value)| info.set(key, value));
        info.add_options(&EXCHANGE_SETTINGS);
        let mut link = Self { session: Box::new(RemoteSession::open(services, info)), role: None };
        in_time(services, link.finish::<0>()).await.map(|_| link)
    }

    /// Opens a session that applies changes. It begins with the privileges of PUBLIC.
    pub(super) async fn local(
        services: &Services,
        subscription: &Subscription,
        database: &str,
    ) -> Result<Self, SqlError> {
        let name = session_name(subscription);
        let mut link = Self::inside(
            services,
            subscription.owner,
            database,
            &[
                ("application_name", &name),
                ("session_replication_role", "replica"),
                ("row_security", "off"),
                ("search_path", "pg_catalog,pg_temp"),
            ],
        )
        .await?;
        link.act_as(EVERY_ROLE, false);
        link.sync().await.map(|()| link)
    }

    /// Opens a session in this node.
    pub(super) async fn inside(
        services: &Services,
        role: u32,
        database: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Self, SqlError> {
        let settings =
            [&EXCHANGE_SETTINGS[..], parameters, &[("consistency_level", "strong")]].concat();
        let mut link = Self {
            session: services.opener.get().expect("the instance has set it")(
                role, database, &settings,
            )?,
            role: None,
        };
        link.finish::<0>().await.map(|_| link)
    }

    pub(super) fn send(&self, request: ClientRequest) {
        self.session.request(request);
    }

    /// Returns the next reply. Dropping the future loses none.
    pub(super) async fn next(&mut self) -> Result<ClientReply, SqlError> {
        match poll_fn(|task| self.session.poll_next(task)).await {
            Some(ClientReply::Error(error) | ClientReply::Fatal(error)) => {
                Err(error.without_position())
            }
            Some(reply) => Ok(reply),
            None => Err(SqlError::new(sqlstate::CONNECTION_FAILURE, "the session has ended")),
        }
    }

    /// Waits for ReadyForQuery. Returns the first values of each row, with the empty text for NULL.
    pub(super) async fn finish<const N: usize>(&mut self) -> Result<Vec<[String; N]>, SqlError> {
        let mut rows = Vec::new();
        let mut total = 0;
        while total < limit::UPSTREAM_BYTES_MAX {
            match self.next().await? {
                ClientReply::ReadyForQuery(_) => return Ok(rows),
                ClientReply::DataRows(DataRows { bytes, ends }) => {
                    total += bytes.len() + ends.len() * size_of::<[String; N]>();
                    for start in [0].iter().chain(&ends).take(ends.len()) {
                        rows.push(text_values(&bytes[*start as usize..]).map_err(malformed)?);
                    }
                }
                _ => {} // has no rows
            }
        }
        Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the publisher's answer is too large"))
    }

    pub async fn rows<const N: usize>(
        &mut self,
        sql: String,
    ) -> Result<Vec<[String; N]>, SqlError> {
        self.send(ClientRequest::Query(sql));
        self.finish().await
    }

    pub async fn query(&mut self, sql: impl Into<String>) -> Result<(), SqlError> {
        self.rows::<0>(sql.into()).await.map(drop)
    }

    /// Executes a prepared statement without waiting. Each value has its format.
    pub(super) fn execute(&self, statement: String, values: &[(i16, Option<Bytes>)]) {
        let (parameter_formats, parameters) = values.iter().cloned().unzip();
        self.send(ClientRequest::Bind {
            portal: String::new(),
            statement,
            parameter_formats,
            parameters,
            result_formats: Vec::new(),
        });
        self.send(ClientRequest::Execute { portal: String::new(), rows_max: 0 });
    }

    /// Waits for the answers to all sent messages.
    pub(super) async fn sync(&mut self) -> Result<(), SqlError> {
        self.send(ClientRequest::Sync);
        self.finish::<0>().await.map(drop)
    }

    /// Runs the next statements as a role. It does not wait.
    pub(super) fn act_as(&mut self, role: u32, ignores_policies: bool) {
        if self.role.replace(role) != Some(role) {
            self.send(ClientRequest::Apply(ApplyStep::ActAs { role, ignores_policies }));
        }
    }

    /// Truncates tables, after the checks that wait for their rows.
    pub(super) async fn truncate(
        &mut self,
        tables: Vec<u32>,
        restarts: bool,
    ) -> Result<(), SqlError> {
        self.act_as(EVERY_ROLE, false);
        self.sync().await?;
        self.query("SET CONSTRAINTS ALL IMMEDIATE").await?;
        self.send(ClientRequest::Apply(ApplyStep::Truncate { tables, restarts }));
        self.sync().await?;
        self.query("SET CONSTRAINTS ALL DEFERRED").await
    }

    /// Commits the open transaction together with the position of its subscription.
    pub(super) async fn commit(&mut self, progress: &SubscriptionProgress) -> Result<(), SqlError> {
        self.act_as(EVERY_ROLE, false);
        self.send(ClientRequest::Apply(ApplyStep::Advance(progress.encode())));
        self.sync().await?;
        self.query("COMMIT").await
    }
}

/// Returns the first values in the body of a DataRow, with the empty text for NULL.
///
/// # Errors
///
/// [`CodecError`] if it has fewer.
pub fn text_values<const N: usize>(body: &[u8]) -> Result<[String; N], CodecError> {
    let mut reader = Reader::new(body);
    let mut row = [const { String::new() }; N];
    reader.u16()?;
    for value in &mut row {
        let length = reader.u32()?.cast_signed().max(0);
        *value = String::from_utf8_lossy(reader.take(length as usize)?).replace('\0', "");
    }
    Ok(row)
}
