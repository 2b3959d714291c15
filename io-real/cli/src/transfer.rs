//! What `import` and `export` share: the node, the formats, and the bulk protocol as a reader and a writer that block.

use std::io::{self, Read, Write};
use std::path::Path;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use shardforge_client::{BulkCall, ClientConfig, ClientError, v1};
use shardforge_core::api::program_sql::CONFINE_CODE;
use tokio::runtime::{Builder, Runtime};

use crate::exit::{Exit, fail};
use crate::explain::{Callee, chain, sentence};
use crate::reach::{Login, Reach};
use shardforge_io_real::security::Fallible;

#[derive(Debug, Args)]
pub(crate) struct Node {
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    login: Login,
}

/// The API port of a node.
pub(crate) struct Api<'a> {
    config: ClientConfig,
    runtime: &'a Runtime,
}

impl Node {
    /// Finds the API port, and runs `work` with it. The error of a call becomes a sentence.
    pub(crate) fn with_api<T>(&self, work: impl FnOnce(&Api<'_>) -> Fallible<T>) -> Fallible<T> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let endpoint = runtime.block_on(self.reach.api(&self.login))?;
        work(&Api { config: endpoint.for_api()?, runtime: &runtime }).map_err(|error| {
            let call =
                chain(&*error).find_map(|cause| cause.downcast_ref::<ClientError>()).cloned();
            let check = Some("count the rows of the table before you repeat the command");
            call.map_or(error, |call| {
                runtime.block_on(Callee::api(&endpoint).sentence(&call, check)).into()
            })
        })
    }
}

impl Api<'_> {
    /// Starts a call.
    pub(crate) fn call(&self, mut request: v1::BulkRequest) -> Fallible<Transfer<'_>> {
        let options = request.options.insert(self.config.options.clone());
        options.settings.insert(CONFINE_CODE.0.to_owned(), CONFINE_CODE.1.to_owned());
        let call = self.runtime.block_on(BulkCall::start(&self.config, request))?;
        Ok(Transfer { call, runtime: self.runtime, unread: Bytes::new() })
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum FileFormat {
    /// The CSV of COPY, with a header
    Csv,
    /// Apache Parquet
    Parquet,
    /// Arrow's file format, also called Feather
    Arrow,
    /// Arrow's streaming format
    Arrows,
}

impl FileFormat {
    /// Returns the given format, or the one of the file's extension.
    pub(crate) fn of(given: Option<Self>, file: &Path) -> Fallible<Self> {
        let extension = file.extension().unwrap_or_default().to_string_lossy().to_lowercase();
        let named = Self::from_str(&extension.replace("feather", "arrow"), true).ok();
        let unknown = || format!("the name {} shows no format: add --format", file.display());
        Ok(given.or(named).ok_or_else(unknown)?)
    }
}

/// The data of a call. An export ends only after its final frame.
pub(crate) struct Transfer<'a> {
    call: BulkCall,
    runtime: &'a Runtime,
    unread: Bytes,
}

impl Transfer<'_> {
    /// Reads an export to its end, and returns the number of its rows.
    pub(crate) fn exported(mut self) -> Fallible<u64> {
        io::copy(&mut self, &mut io::sink())?;
        Ok(self.call.row_count().unwrap_or_default())
    }

    /// Commits a load, and returns the number of its rows.
    pub(crate) fn commit(self) -> Fallible<u64> {
        Ok(self.runtime.block_on(self.call.finish())?)
    }
}

impl Read for Transfer<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match self.runtime.block_on(self.call.receive()).map_err(io::Error::other)? {
                Some(bytes) => self.unread = bytes,
                None => return Ok(0),
            }
        }
        let bytes = self.unread.split_to(self.unread.len().min(out.len()));
        out[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

impl Write for Transfer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.runtime.block_on(self.call.send(bytes)).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a bar for a total, or else a counter. It is shown only on a terminal.
pub(crate) fn progress(total: Option<u64>, counts_rows: bool) -> Fallible<ProgressBar> {
    let count = if counts_rows { "{human_pos} rows" } else { "{bytes}" };
    let (bar, template) = match total {
        Some(total) => {
            (ProgressBar::new(total), format!("{{wide_bar}} {{percent}}% {count}, {{eta}} left"))
        }
        None => (ProgressBar::new_spinner(), format!("{{spinner}} {count} in {{elapsed}}")),
    };
    Ok(bar
        .with_style(ProgressStyle::with_template(&template)?)
        .with_finish(ProgressFinish::AndClear))
}

/// Prints the result of a command as one sentence.
pub(crate) fn reported(result: Fallible<String>) -> Exit {
    match result {
        Ok(sentence) => {
            println!("{sentence}");
            Exit::Ok
        }
        Err(error) => fail(Exit::Error, sentence(&*error)),
    }
}
