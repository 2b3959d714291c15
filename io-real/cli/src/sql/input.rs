//! The sources of lines: a terminal with history, a file, or stdin.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::{Buf, Bytes};
use rustyline::completion::Completer;
use rustyline::config::{Behavior, ColorMode, CompletionType, Config};
use rustyline::error::ReadlineError;
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::Hinter;
use rustyline::history::DefaultHistory;
use rustyline::validate::Validator;
use rustyline::{Editor, Helper};
use tokio::sync::mpsc;
use unicode_width::UnicodeWidthStr;

use super::complete::Completion;
use super::split::Splitter;
use super::wire::Waiter;
use crate::explain::unreadable;

/// The longest line, which is that of COPY.
const LINE_BYTES_MAX: u64 = 64 << 20;
const CHUNK_BYTES: usize = 64 << 10;
const HISTORY_ENTRIES_MAX: usize = 2_000;
const HISTORY_ENTRY_BYTES_MAX: usize = 64 << 10;

/// Why no line was read.
pub(super) enum Unread {
    /// Ctrl-C.
    Interrupted,
    /// A sentence with the next step.
    Failed(String),
}

/// A source of lines.
pub(super) struct Input {
    source: Source,
    /// The path of a file.
    pub(super) path: Option<PathBuf>,
    /// The number of the last line.
    pub(super) number: usize,
}

enum Source {
    Terminal(Box<Terminal>),
    Stream(Box<dyn BufRead>),
}

impl Input {
    /// Opens a file, or stdin for `-`.
    pub(super) fn file(path: &Path, waiter: &Rc<Waiter>) -> Result<Self, String> {
        if path == Path::new("-") {
            return Ok(Self::stdin(waiter));
        }
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        let source = Source::Stream(Box::new(BufReader::new(Feed::new(file, waiter))));
        Ok(Self { source, path: Some(path.to_owned()), number: 0 })
    }

    pub(super) fn stdin(waiter: &Rc<Waiter>) -> Self {
        let source = Source::Stream(Box::new(BufReader::new(Feed::new(io::stdin(), waiter))));
        Self { source, path: None, number: 0 }
    }

    pub(super) fn terminal(completion: Completion) -> Result<Self, String> {
        let terminal = Terminal::new(completion)
            .map_err(|_| "cannot use the terminal: give the statements with -c or -f")?;
        Ok(Self { source: Source::Terminal(Box::new(terminal)), path: None, number: 0 })
    }

    pub(super) fn is_terminal(&self) -> bool {
        matches!(self.source, Source::Terminal(_))
    }

    /// Returns the next line with its line break, if it has one. Returns `None` at the end.
    pub(super) fn line(&mut self, prompt: &str) -> Result<Option<Vec<u8>>, Unread> {
        self.number += 1;
        let stream = match &mut self.source {
            Source::Terminal(terminal) => return terminal.line(prompt),
            Source::Stream(stream) => stream,
        };
        let mut line = Vec::new();
        let name = self.path.as_deref().unwrap_or(Path::new("stdin"));
        match stream.take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            Ok(0) => {
                self.number -= 1;
                Ok(None)
            }
            Ok(count) if count as u64 == LINE_BYTES_MAX => Err(Unread::Failed(format!(
                "line {} of {} has 64 MiB or more: check that this is the right file",
                self.number,
                name.display()
            ))),
            Ok(_) => Ok(Some(line)),
            Err(error) if error.kind() == INTERRUPTED => Err(Unread::Interrupted),
            Err(error) => Err(Unread::Failed(unreadable(name, &error))),
        }
    }

    /// Drops the lines that were pasted and are not read yet.
    pub(super) fn discard(&mut self) {
        if let Source::Terminal(terminal) = &mut self.source {
            terminal.pasted.clear();
        }
    }

    /// Adds complete input to the history of a terminal, unless it may contain a password.
    pub(super) fn record(&mut self, entry: &str) {
        let Source::Terminal(terminal) = &mut self.source else { return };
        if HISTORY_ENTRY_BYTES_MAX < entry.len() || may_hold_password(entry) {
            return;
        }
        let is_new = terminal.editor.add_history_entry(entry.trim_end()).unwrap_or(false);
        let Some(path) = terminal.history.as_ref().filter(|_| is_new) else { return };
        if terminal.editor.append_history(path).is_err() {
            let name = path.display();
            eprintln!("shardforge: cannot write {name}: set SHARDFORGE_HISTORY to another file");
            terminal.history = None;
        }
    }
}

/// Whether a text has the word, a URL with a password, or a string in a statement about a role.
fn may_hold_password(entry: &str) -> bool {
    let entry = entry.to_lowercase();
    let has_secret = |url: &str| url.split_once('@').is_some_and(|(login, _)| login.contains(':'));
    let is_about_role = |pair: &[(usize, &str)]| {
        matches!((pair[0].1, pair[1].1), ("create" | "alter", "role" | "user"))
    };
    entry.contains("passw")
        || entry.split("://").skip(1).any(has_secret)
        || (entry.contains(['\'', '$'])
            && Splitter::outer_words(&entry).windows(2).any(is_about_role))
}

/// The kind of error for Ctrl-C. The standard library would repeat a read after `Interrupted`.
const INTERRUPTED: io::ErrorKind = io::ErrorKind::ConnectionAborted;

/// Reads in a thread, so that Ctrl-C ends the wait for a pipe. The thread starts with the first read.
struct Feed<R> {
    unstarted: Option<(R, mpsc::Sender<io::Result<Bytes>>)>,
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    chunk: Bytes,
    waiter: Rc<Waiter>,
}

impl<R> Feed<R> {
    fn new(source: R, waiter: &Rc<Waiter>) -> Self {
        let (sender, chunks) = mpsc::channel(2);
        let waiter = Rc::clone(waiter);
        Self { unstarted: Some((source, sender)), chunks, chunk: Bytes::new(), waiter }
    }
}

impl<R: Read + Send + 'static> Read for Feed<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if let Some((mut source, sender)) = self.unstarted.take() {
            std::thread::Builder::new().name("input".into()).spawn(move || {
                let mut buffer = vec![0; CHUNK_BYTES];
                loop {
                    let chunk = match source.read(&mut buffer) {
                        Ok(0) => return,
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                        read => read.map(|count| Bytes::copy_from_slice(&buffer[..count])),
                    };
                    if sender.blocking_send(chunk).is_err() {
                        return;
                    }
                }
            })?;
        }
        if self.chunk.is_empty() {
            let next = self.waiter.wait(self.chunks.recv()).ok_or(INTERRUPTED)?;
            self.chunk = next.transpose()?.unwrap_or_default();
        }
        let count = self.chunk.len().min(out.len());
        self.chunk.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}

struct Terminal {
    editor: Editor<Completion, DefaultHistory>,
    history: Option<PathBuf>,
    /// The further lines of a paste, or of an entry of the history.
    pasted: VecDeque<String>,
}

impl Terminal {
    fn new(completion: Completion) -> rustyline::Result<Self> {
        let config = Config::builder()
            .max_history_size(HISTORY_ENTRIES_MAX)?
            .completion_type(CompletionType::List)
            .behavior(Behavior::PreferTerm);
        let mut editor = Editor::with_config(config.build())?;
        editor.set_helper(Some(completion));
        let usual = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".shardforge_history"));
        let history = std::env::var_os("SHARDFORGE_HISTORY").map(PathBuf::from).or_else(usual);
        let history = history.filter(|path| !path.as_os_str().is_empty());
        // The file is missing at the first start.
        _ = history.as_ref().map(|path| editor.load_history(path));
        Ok(Self { editor, history, pasted: VecDeque::new() })
    }

    fn line(&mut self, prompt: &str) -> Result<Option<Vec<u8>>, Unread> {
        if self.pasted.is_empty() {
            match self.editor.readline(prompt) {
                Ok(text) => self.pasted.extend(text.split('\n').map(|line| format!("{line}\n"))),
                Err(ReadlineError::Eof) => return Ok(None),
                Err(ReadlineError::Interrupted | ReadlineError::Signal(_)) => {
                    return Err(Unread::Interrupted);
                }
                Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                    eprintln!("shardforge: the input is not UTF-8: set the terminal to UTF-8");
                    return Err(Unread::Interrupted);
                }
                Err(_) => return Err(Unread::Failed("the terminal was closed".to_owned())),
            }
        }
        Ok(self.pasted.pop_front().map(String::into_bytes))
    }
}

/// Shows stars instead of the typed text.
struct Masked;

impl Highlighter for Masked {
    fn highlight<'l>(&self, line: &'l str, _: usize) -> Cow<'l, str> {
        "*".repeat(line.width()).into()
    }

    fn highlight_char(&self, _: &str, _: usize, _: CmdKind) -> bool {
        true
    }
}

impl Completer for Masked {
    type Candidate = String;
}

impl Hinter for Masked {
    type Hint = String;
}

impl Validator for Masked {}

impl Helper for Masked {}

/// Prompts for a password. Returns `None` after Ctrl-C, and without a terminal that can hide it.
pub(super) fn ask_password(user: &str) -> Option<String> {
    let kind = std::env::var("TERM").unwrap_or_default().to_lowercase();
    if !io::stdin().is_terminal() || ["dumb", "cons25", "emacs"].contains(&kind.as_str()) {
        return None;
    }
    let config = Config::builder().color_mode(ColorMode::Forced).behavior(Behavior::PreferTerm);
    let mut editor = Editor::<Masked, DefaultHistory>::with_config(config.build()).ok()?;
    editor.set_helper(Some(Masked));
    editor.readline(&format!("Password for {user}: ")).ok()
}
