//! The flags of `sql`, and the entry for commands that embed the shell.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use clap::Args;

use super::input::{Input, ask_password};
use super::render::Format;
use super::shell::{OnError, Shell, Stop};
use super::wire::{Waiter, Wire};
use crate::endpoint::{Endpoint, Obstacle};
use crate::exit::{Exit, fail};
use crate::explain::sentence;
use crate::reach::{Login, Reach};
use shardforge_io_real::security::Fallible;

/// Further backslash commands.
pub trait Extension {
    /// Returns the usage and the description of each command, for `\?` and for completion.
    fn help(&self) -> &[(&str, &str)];

    /// Runs `\NAME ARGUMENTS`. Returns `None` if it has no such command. The shell prints the sentence of an error.
    fn run(&mut self, name: &str, arguments: &str) -> Option<Result<(), String>>;
}

/// Runs the shell until `\q` or the end of stdin, which is a terminal or a pipe. It continues after errors, and connects
/// to the next host of `url` after a lost connection. A pipe ends if a statement or a transaction was lost.
/// After the call, SIGINT no longer ends the process.
///
/// Returns [`Exit::Error`] if the first login fails, and [`Exit::Unhealthy`] if a statement from a pipe has failed.
///
/// # Panics
///
/// If it is called within a runtime of tokio.
pub fn interactive(url: &str, certs: Option<&Path>, extension: Option<&mut dyn Extension>) -> Exit {
    let reach = Reach { url: Some(url.to_owned()), certs: certs.map(Path::to_owned), data: None };
    match open(&reach, &Login::default()) {
        Ok(mut shell) => {
            shell.extension = extension.map(|extension| extension as &mut dyn Extension);
            shell.on_error = OnError::Reconnect;
            let ended = read_stdin(&mut shell);
            exit_of(&shell, ended)
        }
        Err(error) => fail(Exit::Error, sentence(&*error)),
    }
}

#[derive(Args, Debug)]
pub(crate) struct Sql {
    /// Run this text and exit. Its statements are one transaction. The flag can be repeated
    #[arg(long, short, value_name = "SQL", conflicts_with = "file", allow_hyphen_values = true)]
    command: Vec<String>,
    /// Run the statements of this file and exit; `-` is stdin. The flag can be repeated
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// How rows are printed
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
    /// Continue a script after a statement has failed; the exit code is still 3
    #[arg(long)]
    keep_going: bool,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    login: Login,
}

impl Sql {
    pub(crate) fn run(self) -> Exit {
        let mut shell = match open(&self.reach, &self.login) {
            Ok(shell) => shell,
            Err(error) => return fail(Exit::Error, sentence(&*error)),
        };
        shell.printer.format = self.format;
        shell.on_error = if self.keep_going { OnError::Continue } else { OnError::Stop };
        let ended = self.perform(&mut shell);
        exit_of(&shell, ended)
    }

    fn perform(&self, shell: &mut Shell<'_>) -> Result<(), Stop> {
        if self.command.is_empty() && self.file.is_empty() {
            return read_stdin(shell);
        }
        // A missing file must not leave the work of the earlier ones half done.
        let inputs = self.file.iter().map(|path| Input::file(path, &shell.waiter));
        let inputs = inputs.collect::<Result<Vec<_>, _>>().map_err(Stop::Fatal)?;
        for mut input in inputs {
            shell.read(&mut input)?;
        }
        let mut stdin = Input::stdin(&shell.waiter);
        self.command.iter().try_for_each(|text| shell.run_text(text, &mut stdin))
    }
}

/// Logs in. On a terminal it prompts for a password that is missing.
pub(super) fn log_in(waiter: &Rc<Waiter>, endpoint: &mut Endpoint) -> Fallible<Wire> {
    match Wire::open(waiter, endpoint, 0) {
        Err(error) if error.obstacle == Obstacle::NoPassword => {
            endpoint.config.password(ask_password(endpoint.user()).ok_or(error)?);
            "try again with the right password".clone_into(&mut endpoint.advice);
            Ok(Wire::open(waiter, endpoint, 0)?)
        }
        other => Ok(other?),
    }
}

fn open<'a>(reach: &Reach, login: &Login) -> Fallible<Shell<'a>> {
    let mut endpoint = reach.sql(login)?;
    let waiter = Rc::new(Waiter::new()?);
    if endpoint.config.get_application_name().is_none() {
        endpoint.config.application_name("shardforge sql");
    }
    let wire = log_in(&waiter, &mut endpoint)?;
    Ok(Shell::new(waiter, endpoint, wire))
}

fn read_stdin(shell: &mut Shell<'_>) -> Result<(), Stop> {
    if !io::stdin().is_terminal() {
        let mut stdin = Input::stdin(&shell.waiter);
        return shell.read(&mut stdin);
    }
    let mut terminal = Input::terminal(shell.completer()).map_err(Stop::Fatal)?;
    shell.on_error = OnError::Reconnect;
    eprintln!("{} End statements with ; and type \\? for help.", shell.connection());
    let ended = shell.read(&mut terminal);
    shell.has_failed = false;
    ended
}

fn exit_of(shell: &Shell<'_>, ended: Result<(), Stop>) -> Exit {
    match ended {
        Err(Stop::Fatal(problem)) => fail(Exit::Error, problem),
        Err(Stop::Interrupted) => {
            fail(Exit::Error, "the input was interrupted, so its later statements were not run")
        }
        Err(Stop::Lost) => Exit::Error,
        Ok(()) | Err(Stop::Quit) if !shell.has_failed => Exit::Ok,
        Ok(()) | Err(Stop::Quit | Stop::Failed) => Exit::Unhealthy,
    }
}
