//! The backslash commands. Those that read the catalog are in `describe`.

use std::path::PathBuf;

use clap::ValueEnum;

use super::command::log_in;
use super::input::Input;
use super::render::Format;
use super::shell::{Shell, Stop};
use shardforge_io_real::config::expand_home;

/// Files that `\i` may have open at once.
const DEPTH_MAX: usize = 16;

/// The usage and the description of each command.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("\\d [NAME]", "describe a table, view or index, or list all; \\d+ adds the query of a view"),
    ("\\dt [PATTERN]", "list tables; * and ? match any text and any character"),
    ("\\di [PATTERN]", "list indexes"),
    ("\\dv [PATTERN]", "list views"),
    ("\\dm [PATTERN]", "list materialized views"),
    ("\\ds [PATTERN]", "list sequences"),
    ("\\df [PATTERN]", "list functions and procedures"),
    ("\\dn [PATTERN]", "list schemas"),
    ("\\du [PATTERN]", "list roles"),
    ("\\l [PATTERN]", "list databases"),
    ("\\c DATABASE [ROLE]", "open a new session; - keeps the database"),
    ("\\conninfo", "show the database, the node and the role"),
    ("\\x [on|off]", "show each value in a line of its own"),
    ("\\format NAME", "print rows as table, csv, json or values"),
    ("\\timing [on|off]", "show the time of each statement"),
    ("\\i FILE", "run the statements of a file"),
    ("\\copy TABLE from FILE", "load a file; options such as `csv header` follow"),
    ("\\copy TABLE to FILE", "write a table, or a query in parentheses"),
    ("\\echo TEXT", "print a text"),
    ("\\?", "show this list"),
    ("\\q", "quit, like exit and Ctrl-D; Ctrl-C cancels a statement"),
];

/// Returns the first argument without its quotes, and the rest. `None` if there is none, or if its quote is open.
pub(super) fn argument(text: &str) -> Option<(String, &str)> {
    let text = text.trim_start();
    let quote = text.chars().next()?;
    if quote != '\'' && quote != '"' {
        let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        return Some((word.to_owned(), rest));
    }
    let mut value = String::new();
    let mut rest = text;
    while let Some(quoted) = rest.strip_prefix(quote) {
        let (part, after) = quoted.split_once(quote)?;
        value.push_str(part);
        value.extend(after.starts_with(quote).then_some(quote));
        rest = after;
    }
    Some((value, rest))
}

/// Returns a path with `~` expanded.
pub(super) fn path_of(name: &str) -> PathBuf {
    expand_home(name, std::env::var("HOME").ok().as_deref())
}

impl Shell<'_> {
    /// Runs a command. `text` follows the backslash.
    pub(super) fn backslash(&mut self, text: &str, input: &mut Input) -> Result<(), Stop> {
        let (name, whole) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        let name = name.trim_end_matches(';');
        let rest = whole.trim().trim_end_matches(';');
        // pg_dump writes these two around text that a hostile server could have chosen.
        if let Some(key) = &self.restriction {
            if (name, rest) != ("unrestrict", key.as_str()) {
                return Err(self.complain("only \\unrestrict with its key may follow \\restrict"));
            }
            self.restriction = None;
            return Ok(());
        }
        match name {
            "restrict" => self.restriction = Some(rest.to_owned()),
            "q" | "quit" => return Err(Stop::Quit),
            "?" | "h" | "help" => self.help()?,
            "echo" => {
                let quoted = argument(whole).filter(|(_, rest)| rest.is_empty());
                self.printer.line(quoted.as_ref().map_or(whole, |(text, _)| text))?;
            }
            "conninfo" => self.printer.line(&self.connection())?,
            "c" | "connect" => self.connect(rest)?,
            "i" | "include" => self.include(rest)?,
            "copy" => self.copy(whole, input)?,
            "x" => {
                self.printer.is_expanded =
                    self.switch("Expanded display", self.printer.is_expanded, rest)?
            }
            "timing" => self.is_timing = self.switch("Timing", self.is_timing, rest)?,
            "format" => {
                self.printer.format = Format::from_str(rest, true)
                    .map_err(|_| self.complain("write \\format table, csv, json or values"))?;
            }
            _ => return self.other(name, rest),
        }
        Ok(())
    }

    fn other(&mut self, name: &str, rest: &str) -> Result<(), Stop> {
        if let Some(result) = self.describe(name, rest) {
            return result;
        }
        match self.extension.as_mut().and_then(|extension| extension.run(name, rest)) {
            Some(result) => result.map_err(|sentence| self.complain(&sentence)),
            None => Err(self.complain(&format!("there is no command \\{name}: \\? lists all"))),
        }
    }

    fn help(&mut self) -> Result<(), Stop> {
        let width = self.commands().map(|(usage, _)| usage.len()).max().unwrap_or(0);
        let lines = self.commands().map(|(usage, text)| format!("  {usage:width$}  {text}"));
        let text = Vec::from_iter(lines).join("\n");
        Ok(self.printer.line(&text)?)
    }

    /// Returns the new state of a switch. Without an argument it is the opposite one.
    fn switch(&mut self, label: &str, is_on: bool, wanted: &str) -> Result<bool, Stop> {
        let is_on = match wanted {
            "" => !is_on,
            "on" | "off" => wanted == "on",
            _ => return Err(self.complain("write on, off or nothing after this command")),
        };
        self.printer.remark(&format!("{label} is {}.", if is_on { "on" } else { "off" }))?;
        Ok(is_on)
    }

    /// Opens a new session. The old one remains if that fails.
    fn connect(&mut self, text: &str) -> Result<(), Stop> {
        let mut endpoint = self.endpoint.clone();
        let (database, rest) = argument(text).unwrap_or_default();
        if !["", "-"].contains(&database.as_str()) {
            endpoint.config.dbname(database);
        }
        if let Some((role, _)) = argument(rest).filter(|(role, _)| role != endpoint.user()) {
            // The password belongs to the old role.
            let mut config = tokio_postgres::Config::new();
            config.user(role).dbname(endpoint.database()).application_name("shardforge sql");
            endpoint.config = config;
            "start the shell with --user and PGPASSWORD".clone_into(&mut endpoint.advice);
        }
        match log_in(&self.waiter, &mut endpoint) {
            Ok(wire) => {
                self.endpoint = endpoint;
                self.adopt(wire);
                Ok(self.printer.remark(&self.connection())?)
            }
            Err(error) => {
                self.complain(&error.to_string());
                // A script must not continue in the wrong database.
                Err(Stop::Lost)
            }
        }
    }

    fn include(&mut self, text: &str) -> Result<(), Stop> {
        let (name, _) = argument(text).ok_or_else(|| self.complain("write \\i FILE"))?;
        if DEPTH_MAX <= self.depth {
            return Err(self.complain("16 files include each other: remove the cycle of \\i"));
        }
        let mut file = Input::file(&path_of(&name), &self.waiter)
            .map_err(|problem| self.complain(&problem))?;
        self.depth += 1;
        let ended = self.read(&mut file);
        self.depth -= 1;
        match ended {
            Err(Stop::Fatal(sentence)) => Err(self.complain(&sentence)),
            other => other,
        }
    }
}
