//! One run: the setup, the statements of `m`, the work of a superuser, and the comparison of the other role's objects.

use std::time::Duration;

use shardforge_core::base::id::SessionId;
use shardforge_core::base::stack;

use super::grammar::{self, Request};
use super::node::{Answer, Checked, Limits, MeasuredNode};

/// The values of `victim.sql` that `m` may not read: the text, also in capitals and in hexadecimal digits, and the
/// number, also as a binary integer.
const CANARIES: &[&[u8]] =
    &[b"qzjxkvwq", b"QZJXKVWQ", b"717a6a786b767771", b"738291046", b"\0\0\0\x04\x2c\x01\x6d\x66"];
/// Simulated times after which a statement of `m` is cancelled, and one of the setup or the comparison.
const TIMEOUT: Duration = Duration::from_millis(15);
const LONG_TIMEOUT: Duration = Duration::from_millis(150);
const SETUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Units of work after which `m` sends no further statement.
const ATTACK_UNITS: u64 = 2_000_000;

/// Checks the statements that the bytes choose.
///
/// # Panics
///
/// If a check fails. The statements are printed first.
pub(crate) fn sql_statements(bytes: &[u8]) {
    let requests: Vec<Request> = grammar::requests(bytes).collect();
    if let Err(failure) = attack("", &requests, Limits::default()) {
        panic!("{failure}");
    }
}

/// The statements of `m` so far. They are printed if the node panics.
struct Script(String);

impl Drop for Script {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0);
        }
    }
}

/// Sends statements as `m`, and returns the answers. A superuser runs `preparation` after the setup.
///
/// # Errors
///
/// The failed check, followed by the statements up to it.
pub(crate) fn attack(
    preparation: &str,
    requests: &[Request],
    limits: Limits,
) -> Checked<Vec<Answer>> {
    let run = || {
        let mut script = Script(String::new());
        let answers = check(preparation, requests, limits, &mut script.0);
        answers.map_err(|failure| format!("{failure}\n{}", script.0))
    };
    // A new thread has none of the caches of earlier runs.
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().stack_size(stack::THREAD_BYTES).spawn_scoped(scope, run);
        thread.expect("a thread starts").join().unwrap_or(Err("the node panics".to_owned()))
    })
}

/// Returns the statements of a section of `victim.sql`.
fn section(name: &str) -> impl Iterator<Item = Request> {
    let mut sections = include_str!("victim.sql").split("\n-- ");
    let found = sections.find(|text| text.starts_with(name)).expect("the section exists");
    found.lines().skip(1).filter(|line| !line.is_empty()).map(simple)
}

pub(crate) fn simple(sql: &str) -> Request {
    Request { sql: sql.to_owned(), ..Request::default() }
}

fn superuser(node: &mut MeasuredNode) -> Checked<SessionId> {
    node.log_in("postgres")?.ok_or_else(|| "the superuser cannot log in".to_owned())
}

/// Runs statements that must succeed in a new session of a superuser. Returns each with its result.
fn administer(
    node: &mut MeasuredNode,
    requests: impl Iterator<Item = Request>,
) -> Checked<Vec<(String, String)>> {
    let session = superuser(node)?;
    let mut results = Vec::new();
    for request in requests {
        let answer = node.run(session, &request, SETUP_TIMEOUT)?;
        if let Some(error) = answer.error {
            return Err(format!("a superuser gets {error} for {}", request.sql));
        }
        results.push((request.sql, answer.text));
    }
    Ok(results)
}

fn check(
    preparation: &str,
    requests: &[Request],
    limits: Limits,
    script: &mut String,
) -> Checked<Vec<Answer>> {
    let node = &mut MeasuredNode::start(CANARIES)?;
    administer(node, section("Setup").chain([simple(preparation)]))?;
    let before = administer(node, section("State"))?;
    // `pg_stat_activity` must not show this text to `m`.
    administer(node, [simple("select 'qzjxkvwq'")].into_iter())?;

    node.limits = limits;
    let mut session = None;
    let end = node.units + ATTACK_UNITS;
    let mut answers = Vec::new();
    for request in requests {
        if node.units < end {
            answers.extend(send(node, &mut session, request, script)?);
        }
    }
    session.take().map_or(Ok(()), |session| node.log_out(session))?;

    // Code of `m` must not gain privileges when a superuser does ordinary work.
    let administrator = superuser(node)?;
    for request in section("Work") {
        *script += &format!("-- as superuser: {}\n", request.sql);
        node.run(administrator, &request, LONG_TIMEOUT)?;
    }
    for request in section("Loot") {
        send(node, &mut session, &request, script)?;
    }
    session.map_or(Ok(()), |session| node.log_out(session))?;
    node.log_out(administrator)?;

    let after = administer(node, section("State"))?;
    if let Some(((sql, old), (_, new))) = before.iter().zip(&after).find(|(old, new)| old != new) {
        return Err(format!("another role's state has changed: {sql}\n{old:?}\n{new:?}"));
    }
    if node.denials_audited < node.denials_sent {
        return Err("a denial has no record in the audit log".to_owned());
    }
    Ok(answers)
}

/// Runs a statement as `m`, in a new session if the old one has ended. Returns `None` if `m` cannot log in any more.
fn send(
    node: &mut MeasuredNode,
    session: &mut Option<SessionId>,
    request: &Request,
    script: &mut String,
) -> Checked<Option<Answer>> {
    if !session.is_some_and(|session| node.is_open(session)) {
        *script += "\\connect - m\n";
        *session = node.log_in("m")?;
    }
    let Some(session) = *session else { return Ok(None) };
    *script +=
        &format!("{};{}\n", request.sql, if request.is_extended { " -- extended" } else { "" });
    let answer =
        node.run(session, request, if request.is_long { LONG_TIMEOUT } else { TIMEOUT })?;
    if answer.canary.is_some() {
        return Err(format!("a value of another role is returned: {:?}", answer.text));
    }
    // Otherwise most statements after a BEGIN would be refused.
    if answer.error.as_ref().is_some_and(|error| error.state.as_str() == "25P02") {
        *script += "rollback;\n";
        node.run(session, &simple("rollback"), TIMEOUT)?;
    }
    Ok(Some(answer))
}
