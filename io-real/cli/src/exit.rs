//! Exit codes of the program.

use std::process::ExitCode;

use crate::explain::without_numbers;

/// The program's exit codes. Scripts depend on them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// General error.
    Error = 1,
    /// Invalid command line.
    Usage = 2,
    /// `status`: a shard has no leader. `check` and `sim`: a problem was found. `sql`: a statement has failed.
    Unhealthy = 3,
    /// The data directory cannot be used: in use, of another node, of another format, damaged or not writable.
    DataDirectory = 73,
    /// An I/O error stopped the node, or the disk is full.
    Io = 74,
    /// The cluster has removed this node, or refuses to admit it.
    Excluded = 77,
    /// Invalid configuration.
    Configuration = 78,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Prints an error message to stderr and returns the exit code.
pub(crate) fn fail(exit: Exit, sentence: impl std::fmt::Display) -> Exit {
    shardforge_io_real::logs::flush();
    eprintln!("shardforge: {}", without_numbers(&sentence.to_string()));
    exit
}
