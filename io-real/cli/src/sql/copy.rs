//! The data of COPY, and the command `\copy`, which takes it from a file on the shell's machine or writes it there.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use pgwire::messages::copy::{CopyData, CopyDone, CopyFail};

use super::backslash::{argument, path_of};
use super::input::{Input, Unread};
use super::render::Printer;
use super::shell::{Answer, Shell, Stop};
use super::split::Splitter;
use super::wire::{Lost, Wire};

/// Lines are sent together up to this size.
const CHUNK_BYTES: usize = 64 << 10;
const USAGE: &str =
    "write \\copy TABLE from 'FILE' [OPTIONS], or \\copy TABLE|(QUERY) to 'FILE' [OPTIONS]";

/// Where the data of COPY comes from and goes to.
pub(super) struct Transfer<'a> {
    input: &'a mut Input,
    /// Whether a line `\.` ends the data, because statements may follow it.
    is_inline: bool,
    /// Receives the data instead of stdout. It is created only when the node has accepted the statement.
    path: Option<PathBuf>,
    output: Output,
    /// Whether the shell has ended a COPY FROM with an error.
    pub(super) is_refused: bool,
    /// Whether the input must not be read further: after Ctrl-C, or within inline data.
    pub(super) is_interrupted: bool,
}

enum Output {
    None,
    Stdout,
    File(io::Result<BufWriter<File>>),
}

impl<'a> Transfer<'a> {
    pub(super) fn new(input: &'a mut Input, path: Option<PathBuf>) -> Self {
        let output = Output::None;
        Self { input, is_inline: true, path, output, is_refused: false, is_interrupted: false }
    }

    pub(super) fn begin_output(&mut self) {
        let create = |path| Output::File(File::create(path).map(BufWriter::new));
        self.output = self.path.as_ref().map_or(Output::Stdout, create);
    }

    /// Writes data. Fails only for stdout: [`Self::end_output`] returns the error of a file.
    pub(super) fn write(&mut self, bytes: &[u8], printer: &mut Printer) -> io::Result<()> {
        match &mut self.output {
            Output::Stdout => return printer.write(bytes),
            Output::File(Ok(file)) => {
                if let Err(error) = file.write_all(bytes) {
                    self.output = Output::File(Err(error));
                }
            }
            Output::File(Err(_)) | Output::None => {}
        }
        Ok(())
    }

    /// Returns whether data went to stdout, or the sentence for output that is incomplete.
    pub(super) fn end_output(&mut self, printer: &mut Printer) -> Result<bool, String> {
        let ended = match std::mem::replace(&mut self.output, Output::None) {
            Output::None => Ok(false),
            Output::Stdout => printer.flush().map(|()| true),
            Output::File(file) => file.and_then(|mut file| file.flush()).map(|()| false),
        };
        let name = self.path.as_ref().map_or("stdout".into(), |path| path.to_string_lossy());
        ended.map_err(|error| format!("cannot write {name}: {error}; choose another file"))
    }

    /// Returns the next lines, and whether they are the last ones.
    fn chunk(&mut self, is_binary: bool) -> Result<(Vec<u8>, bool), Unread> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES {
            let is_end =
                |line: &Vec<u8>| self.is_inline && !is_binary && line.trim_ascii_end() == b"\\.";
            match self.input.line(">> ")?.filter(|line| !is_end(line)) {
                Some(line) => chunk.extend(line),
                None => return Ok((chunk, true)),
            }
        }
        Ok((chunk, false))
    }
}

impl Shell<'_> {
    /// Runs `\copy`.
    pub(super) fn copy(&mut self, text: &str, input: &mut Input) -> Result<(), Stop> {
        let is_direction = |word: &str| {
            ["from", "to"].iter().any(|direction| word.eq_ignore_ascii_case(direction))
        };
        let words = Splitter::outer_words(text);
        let (at, direction) = words
            .into_iter()
            .find(|(_, word)| is_direction(word))
            .ok_or_else(|| self.complain(USAGE))?;
        let rest = text[at + direction.len()..].trim_end_matches(';');
        let (name, options) = argument(rest).ok_or_else(|| self.complain(USAGE))?;
        let is_bare =
            |word| !rest.trim_start().starts_with('\'') && name.eq_ignore_ascii_case(word);
        if is_bare("program") {
            return Err(self.complain("\\copy runs no programs: use a pipe to or from the shell"));
        }
        let path = (!is_bare("stdin") && !is_bare("stdout")).then(|| path_of(&name));
        if direction.eq_ignore_ascii_case("to") {
            let sql = format!("COPY {}TO STDOUT {options}", &text[..at]);
            return self.run(&sql, Transfer::new(input, path));
        }
        let sql = format!("COPY {}FROM STDIN {options}", &text[..at]);
        let Some(path) = path else { return self.run(&sql, Transfer::new(input, None)) };
        let mut file =
            Input::file(&path, &self.waiter).map_err(|problem| self.complain(&problem))?;
        self.run(&sql, Transfer { is_inline: false, ..Transfer::new(&mut file, None) })
    }

    /// Sends the data of a COPY FROM.
    pub(super) fn copy_in(
        &mut self,
        wire: &mut Wire,
        answer: &mut Answer<'_>,
        is_binary: bool,
    ) -> Result<(), Lost> {
        if answer.transfer.input.is_terminal() {
            eprintln!("Enter the rows, and then a line with \\. alone.");
        }

        // Send the data in chunks. The loop ends with a break only if the input fails or is interrupted.
        let sentence = loop {
            let (chunk, is_last) = match answer.transfer.chunk(is_binary) {
                Ok(_) if wire.is_cancelled() => break None,
                Ok(read) => read,
                Err(Unread::Interrupted) => break None,
                Err(Unread::Failed(sentence)) => break Some(sentence),
            };
            // After an error the rest of inline data is only skipped: it must not run as statements.
            if !answer.has_failed {
                for part in chunk.chunks(CHUNK_BYTES) {
                    wire.send(&CopyData::new(part.to_vec().into()))?;
                }
            }
            if is_last || (answer.has_failed && !answer.transfer.is_inline) {
                return wire.send(&CopyDone::new());
            }
            // Handle the messages that have arrived, to notice an error early.
            while !answer.has_failed
                && let Some(message) = wire.arrived()?
            {
                self.handle(message, answer)?;
            }
        };

        // Abort the COPY, so that the server stores no rows.
        answer.transfer.is_refused = true;
        answer.transfer.is_interrupted = sentence.is_none() || answer.transfer.is_inline;
        let sentence =
            sentence.unwrap_or("COPY was interrupted, and has stored no rows".to_owned());
        self.complain(&sentence);
        wire.send(&CopyFail::new(sentence))
    }
}
