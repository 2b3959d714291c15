//! The state of the shell: reads input, runs statements, and replaces a lost session.

use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;
use std::time::{Duration, Instant};

use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::response::TransactionStatus;
use pgwire::messages::simplequery::Query;
use shardforge_core::api::program_sql::with_catalog_names;

use super::backslash::COMMANDS;
use super::command::Extension;
use super::complete::{Completion, Scope};
use super::copy::Transfer;
use super::input::{Input, Unread};
use super::render::{Format, Printer, Rows, field, harmless, report};
use super::split::{Piece, Splitter};
use super::wire::{Lost, Waiter, Wire, values};
use crate::endpoint::{Endpoint, Obstacle};
use crate::explain::without_numbers;

/// More than a node accepts. It limits the memory for a quote that is never closed.
const STATEMENT_BYTES_MAX: usize = 16 << 20;
/// How long a lost session is replaced. It is longer than an election.
const RECONNECT_TIME: Duration = Duration::from_secs(10);
const RECONNECT_EVERY: Duration = Duration::from_millis(250);

/// Why the input is not read further. `Failed` and `Lost` are reported already.
#[derive(Debug)]
pub(super) enum Stop {
    /// `\q`.
    Quit,
    /// A statement or a command has failed.
    Failed,
    /// Ctrl-C.
    Interrupted,
    /// The session has ended.
    Lost,
    /// The input or the output cannot be used.
    Fatal(String),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Fatal(
                "the reader of the output has ended, so later statements were not run".to_owned(),
            ),
            _ => Self::Fatal(format!("cannot write the output: {error}; choose another file")), // such as a full disk
        }
    }
}

impl From<Lost> for Stop {
    fn from(Lost: Lost) -> Self {
        Self::Lost
    }
}

/// What follows an error.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum OnError {
    Stop,
    /// The next statement, unless the session has ended.
    Continue,
    /// The next statement. A session that has ended between transactions is replaced.
    Reconnect,
}

pub(super) struct Shell<'a> {
    pub(super) waiter: Rc<Waiter>,
    pub(super) endpoint: Endpoint,
    pub(super) printer: Printer,
    pub(super) extension: Option<&'a mut dyn Extension>,
    pub(super) on_error: OnError,
    pub(super) has_failed: bool,
    pub(super) is_timing: bool,
    /// The key of `\restrict`.
    pub(super) restriction: Option<String>,
    /// The number of files that `\i` has open.
    pub(super) depth: usize,
    /// `None` after the session has ended.
    wire: Option<Wire>,
    /// The index of the present or last address.
    at: usize,
    /// `file:line: ` within a file.
    place: String,
    scope: Rc<RefCell<Scope>>,
}

/// The state of one query while its answer arrives.
pub(super) struct Answer<'a> {
    sql: &'a str,
    pub(super) transfer: Transfer<'a>,
    /// Whether the result is returned instead of printed.
    is_kept: bool,
    rows: Option<Rows>,
    pub(super) has_failed: bool,
    /// A failure of the output. The rest of the answer is still read.
    unwritten: Option<io::Error>,
}

impl Shell<'_> {
    pub(super) fn new(waiter: Rc<Waiter>, endpoint: Endpoint, wire: Wire) -> Self {
        Self {
            scope: Rc::new(RefCell::new(Scope::new(&endpoint, wire.at))),
            waiter,
            endpoint,
            printer: Printer::new(),
            extension: None,
            on_error: OnError::Stop,
            has_failed: false,
            is_timing: false,
            restriction: None,
            depth: 0,
            at: wire.at,
            wire: Some(wire),
            place: String::new(),
        }
    }

    /// Returns the usage and the description of all backslash commands.
    pub(super) fn commands(&self) -> impl Iterator<Item = &(&str, &str)> {
        COMMANDS.iter().chain(self.extension.iter().flat_map(|extension| extension.help()))
    }

    pub(super) fn completer(&self) -> Completion {
        let commands = self.commands().map(|(usage, _)| (*usage).to_owned()).collect();
        Completion { waiter: Rc::clone(&self.waiter), scope: Rc::clone(&self.scope), commands }
    }

    /// Returns a sentence that describes the session.
    pub(super) fn connection(&self) -> String {
        let endpoint = &self.endpoint;
        let address = &self.endpoint.addresses[self.at];
        let tls = if endpoint.trust.is_some() { " with TLS" } else { "" };
        let database = endpoint.database();
        let user = endpoint.user();
        let state = if self.wire.is_some() { "Connected" } else { "No longer connected" };
        harmless(&format!("{state} to the database {database} at {address}{tls} as {user}.")).into()
    }

    /// Replaces the session.
    pub(super) fn adopt(&mut self, wire: Wire) {
        (self.at, self.wire) = (wire.at, Some(wire));
    }

    /// Prints a problem of the shell itself.
    pub(super) fn complain(&self, sentence: &str) -> Stop {
        self.warn(&format!("shardforge: {}\n", harmless(&without_numbers(sentence))));
        Stop::Failed
    }

    fn warn(&self, lines: &str) {
        // A closed stderr must not stop the statements.
        _ = write!(io::stderr(), "{}{lines}", harmless(&self.place));
    }

    fn prompt(&self, splitter: &Splitter) -> String {
        let state = match self.wire.as_ref().map(|wire| wire.status) {
            Some(TransactionStatus::Idle) => "",
            Some(TransactionStatus::Transaction) => "*",
            Some(TransactionStatus::Error) => "!",
            None => "?",
        };
        format!("{}{}{state}> ", harmless(self.endpoint.database()), splitter.mark())
    }

    /// Runs the statements and commands of an input.
    pub(super) fn read(&mut self, input: &mut Input) -> Result<(), Stop> {
        let mut splitter = Splitter::default();
        let mut entry = String::new();
        loop {
            let line = match input.line(&self.prompt(&splitter)) {
                Ok(Some(line)) => line,
                Ok(None) => break,
                Err(Unread::Interrupted) if input.is_terminal() => {
                    (splitter, entry) = Default::default();
                    self.scope.borrow_mut().before.clear();
                    continue;
                }
                Err(Unread::Interrupted) => return Err(Stop::Interrupted),
                Err(Unread::Failed(sentence)) => return Err(Stop::Fatal(sentence)),
            };
            self.locate(input);
            let line = self.checked(&line, input.number, splitter.bytes())?;
            let is_typed = input.is_terminal() && splitter.is_empty();
            let pieces = match line.trim().trim_end_matches(';') {
                "exit" | "quit" if is_typed => return Ok(()),
                "help" if is_typed => vec![Piece::Command("?".to_owned())],
                _ => splitter.feed(line), // SQL or a backslash command
            };
            if input.is_terminal() {
                // A Ctrl-C during the last output must not hit this statement.
                self.waiter.wait(async {});
                entry.push_str(line);
                if splitter.is_empty() {
                    input.record(&std::mem::take(&mut entry));
                }
            }
            for piece in pieces {
                let result = match piece {
                    Piece::Statement(sql) => self.run(&sql, Transfer::new(input, None)),
                    Piece::Command(text) => self.backslash(&text, input),
                };
                let ends_line = matches!(result, Err(Stop::Lost | Stop::Interrupted));
                self.tolerate(result, input)?;
                if ends_line {
                    input.discard();
                    (splitter, entry) = Default::default();
                    break;
                }
            }
            if input.is_terminal() {
                let scope = Scope::new(&self.endpoint, self.at);
                self.scope.replace(scope);
                self.scope.borrow_mut().before.clone_from(&entry);
            }
        }
        // Ctrl-D does not run an incomplete statement.
        let Some(sql) = splitter.take().filter(|_| !input.is_terminal()) else { return Ok(()) };
        let result = self.run(&sql, Transfer::new(input, None));
        self.tolerate(result, input)
    }

    fn locate(&mut self, input: &Input) {
        let place = |path: &std::path::PathBuf| format!("{}:{}: ", path.display(), input.number);
        self.place = input.path.as_ref().map(place).unwrap_or_default();
    }

    /// Returns a line as text, without the mark that some editors put at the start of a file.
    fn checked<'l>(&self, line: &'l [u8], number: usize, held: usize) -> Result<&'l str, Stop> {
        let problem = match str::from_utf8(line) {
            _ if STATEMENT_BYTES_MAX < held + line.len() => {
                "the statement has more than 16 MiB: look for a quote that is not closed"
            }
            Ok(text) if !text.contains('\0') => {
                return Ok(text.strip_prefix('\u{feff}').filter(|_| number == 1).unwrap_or(text));
            }
            Ok(_) | Err(_) => {
                "the line is not text in UTF-8: convert the input, for example with iconv"
            }
        };
        Err(Stop::Fatal(format!("{}{problem}", self.place)))
    }

    /// Returns `Ok` if the input continues after this result.
    fn tolerate(&mut self, result: Result<(), Stop>, input: &Input) -> Result<(), Stop> {
        let Err(stop) = result else { return Ok(()) };
        self.has_failed |= !matches!(stop, Stop::Quit);
        let reconnects = self.on_error == OnError::Reconnect && self.depth == 0;
        match stop {
            Stop::Failed if reconnects || self.on_error == OnError::Continue => Ok(()),
            Stop::Lost | Stop::Interrupted if input.is_terminal() => Ok(()),
            Stop::Failed | Stop::Lost | Stop::Interrupted | Stop::Quit | Stop::Fatal(_) => {
                Err(stop)
            }
        }
    }

    /// Runs the text of `-c`: one backslash command, or statements in one query.
    pub(super) fn run_text(&mut self, text: &str, stdin: &mut Input) -> Result<(), Stop> {
        let result = match text.trim().strip_prefix('\\') {
            Some(command) => self.backslash(command, stdin),
            None => self.run(text, Transfer::new(stdin, None)),
        };
        self.tolerate(result, stdin)
    }

    /// Runs a query and prints its results.
    pub(super) fn run(&mut self, sql: &str, transfer: Transfer<'_>) -> Result<(), Stop> {
        self.ask(sql, transfer, false).map(drop)
    }

    /// Returns the result of a query of the catalog.
    pub(super) fn fetch(&mut self, sql: &str) -> Result<Rows, Stop> {
        let mut unused = Input::stdin(&self.waiter);
        Ok(self
            .ask(&with_catalog_names(sql), Transfer::new(&mut unused, None), true)?
            .unwrap_or_default())
    }

    fn ask(
        &mut self,
        sql: &str,
        transfer: Transfer<'_>,
        is_kept: bool,
    ) -> Result<Option<Rows>, Stop> {
        let mut wire = self.session()?;
        let mut answer =
            Answer { sql, transfer, is_kept, rows: None, has_failed: false, unwritten: None };
        let began = Instant::now();

        // If the connection is lost, the last transaction status determines what may have happened.
        if let Err(Lost) = self.exchange(&mut wire, &mut answer) {
            let outcome = match wire.status {
                _ if is_kept => "run the command again",
                TransactionStatus::Idle => {
                    "it may or may not have taken effect, so check before you repeat it"
                }
                TransactionStatus::Transaction | TransactionStatus::Error => {
                    "its transaction is rolled back unless this was the COMMIT, so check before you repeat it"
                }
            };
            let address = &self.endpoint.addresses[self.at];
            self.complain(&format!(
                "the connection to {address} was lost during the statement: {outcome}"
            ));
            return Err(Stop::Lost);
        }

        // Keep the session for the next statement, and report the outcome of this one.
        let is_cancelled = wire.is_cancelled();
        self.wire = Some(wire);
        answer.unwritten.map_or(Ok(()), Err)?;
        if self.is_timing && !is_kept {
            self.printer.remark(&format!("Time: {:.3} ms", began.elapsed().as_secs_f64() * 1e3))?;
        }
        match (is_cancelled || answer.transfer.is_interrupted, answer.has_failed) {
            (true, _) => Err(Stop::Interrupted),
            (false, true) => Err(Stop::Failed),
            (false, false) => Ok(answer.rows),
        }
    }

    /// Returns the session for the next statement. Replaces one that has ended, if that cannot change what the
    /// statement belongs to.
    fn session(&mut self) -> Result<Wire, Stop> {
        self.waiter.wait(async {}).ok_or(Stop::Interrupted)?;
        let reconnects = self.on_error == OnError::Reconnect && self.depth == 0;

        // Use the existing session if it is open. Otherwise print the last errors that the server has sent.
        if let Some(mut wire) = self.wire.take() {
            if wire.is_open() {
                return Ok(wire);
            }
            while let Ok(Some(message)) = wire.arrived() {
                if let Backend::ErrorResponse(error) = message {
                    self.warn(&report(&error.fields, "", true));
                }
            }
            let lost = format!("the connection to {} was lost", self.endpoint.addresses[self.at]);
            // A new session cannot continue an open transaction.
            if wire.status != TransactionStatus::Idle {
                let step = "this statement was not sent, so begin the transaction again";
                self.complain(&format!("{lost}, and its transaction is rolled back: {step}"));
                return Err(Stop::Lost);
            } else if !reconnects {
                self.complain(&format!("{lost} before this statement: run the rest again"));
                return Err(Stop::Lost);
            }
            self.complain(&lost);
        }

        // Connect again, beginning with the next address, and retry for up to `RECONNECT_TIME`.
        let began = Instant::now();
        loop {
            match Wire::open(&self.waiter, &self.endpoint, self.at + 1) {
                Ok(wire) => {
                    self.at = wire.at;
                    let address = &self.endpoint.addresses[self.at];
                    self.complain(&format!(
                        "connected to {address} in a new session, without the settings and temporary tables of the old one"
                    ));
                    return Ok(wire);
                }
                Err(error)
                    if error.obstacle == Obstacle::Node && began.elapsed() < RECONNECT_TIME =>
                {
                    let pause = async { tokio::time::sleep(RECONNECT_EVERY).await };
                    self.waiter.wait(pause).ok_or(Stop::Interrupted)?;
                }
                Err(error) => {
                    self.complain(&format!("the statement was not sent, because {error}"));
                    return Err(Stop::Lost);
                }
            }
        }
    }

    /// Sends a query, and handles all messages of its answer.
    fn exchange(&mut self, wire: &mut Wire, answer: &mut Answer<'_>) -> Result<(), Lost> {
        wire.send(&Query::new(answer.sql.to_owned()))?;
        loop {
            match wire.receive()? {
                Backend::ReadyForQuery(_) => return Ok(()),
                Backend::CopyInResponse(response) => {
                    self.copy_in(wire, answer, response.format != 0)?
                }
                // Rows may be in transit for a long time after a statement is cancelled.
                Backend::DataRow(_) if wire.is_cancelled() && !answer.is_kept => answer.rows = None,
                message => self.handle(message, answer)?,
            }
        }
    }

    /// Prints or stores a message.
    pub(super) fn handle(&mut self, message: Backend, answer: &mut Answer<'_>) -> Result<(), Lost> {
        let written = match message {
            Backend::RowDescription(description) => {
                let columns =
                    description.fields.into_iter().map(|field| (field.name, field.type_id));
                answer.rows = Some(Rows::new(columns.collect()));
                Ok(())
            }
            Backend::DataRow(data_row) => {
                let rows = answer.rows.as_mut().ok_or(Lost)?;
                let row = values(&data_row.data).filter(|row| row.len() == rows.columns.len());
                let is_full = rows.push(row.ok_or(Lost)?);
                if is_full && !answer.is_kept { self.printer.part(rows) } else { Ok(()) }
            }
            Backend::CommandComplete(completion) if !answer.is_kept => {
                self.complete(&completion.tag, answer)
            }
            Backend::CopyOutResponse(_) => {
                answer.transfer.begin_output();
                Ok(())
            }
            Backend::CopyData(copy_data) => {
                answer.transfer.write(&copy_data.data, &mut self.printer)
            }
            Backend::ErrorResponse(error) => {
                (answer.has_failed, answer.rows) = (true, None);
                let flushed = self.printer.flush();
                // The shell has reported why it ended the COPY.
                if !(answer.transfer.is_refused && field(&error.fields, b'C') == Some("57014")) {
                    self.warn(&report(&error.fields, answer.sql, true));
                }
                flushed
            }
            Backend::NoticeResponse(notice) => {
                self.warn(&report(&notice.fields, answer.sql, false));
                Ok(())
            }
            Backend::NotificationResponse(notification) => self.printer.remark(&format!(
                "Notification on \"{}\": {}",
                notification.channel, notification.payload
            )),
            _ => Ok(()), // such as the new value of a setting, or the end of COPY
        };
        answer.unwritten = answer.unwritten.take().or(written.err());
        Ok(())
    }

    /// Prints the result of a statement that has ended.
    fn complete(&mut self, tag: &str, answer: &mut Answer<'_>) -> io::Result<()> {
        let changes =
            ["INSERT", "UPDATE", "DELETE", "MERGE"].iter().any(|command| tag.starts_with(command));
        let mut has_tag = changes || answer.rows.is_none();
        if let Some(rows) = answer.rows.take() {
            self.printer.finish(rows)?;
        }
        match answer.transfer.end_output(&mut self.printer) {
            Ok(went_to_stdout) => has_tag &= !went_to_stdout,
            Err(sentence) => {
                self.complain(&sentence);
                (answer.has_failed, has_tag) = (true, false);
            }
        }
        if has_tag && self.printer.format == Format::Table {
            self.printer.line(tag)
        } else {
            Ok(())
        }
    }
}
