//! Clients of a node: the commands of its program, PostgreSQL's tools, and HTTP.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;

use crate::{Finish, Finished, LONG_LIMIT, Node, Security};

impl Node {
    /// Returns the port for SQL clients.
    pub fn port(&self) -> &str {
        self.sql.rsplit_once(':').expect("an address has a port").1
    }

    /// Returns the URL of the database `postgres`.
    pub fn url(&self) -> String {
        format!("postgresql://postgres@{}/postgres", self.sql)
    }

    /// Returns libpq's connection string for the role `postgres`. Options that are appended to it take precedence.
    pub fn login(&self) -> String {
        let tls = match self.security {
            Security::SharedCertificates => "sslmode=verify-full sslrootcert=certs/ca.crt",
            Security::Insecure | Security::Unspecified => "",
        };
        format!("host={} user=postgres dbname=postgres {tls}", self.sql.replace(':', " port="))
    }

    /// Returns a command with [`Self::password`] that runs in the cluster's directory. Spaces separate the arguments.
    pub fn tool(&self, program: impl AsRef<OsStr>, arguments: &str) -> Command {
        let mut command = self.isolated(program);
        command.envs(self.password.iter().map(|password| ("PGPASSWORD", password)));
        command.args(arguments.split_whitespace());
        command
    }

    /// Runs the server's program as a [`Self::tool`].
    #[track_caller]
    pub fn run(&self, arguments: &str) -> Finished {
        self.tool(&self.program, arguments).finish()
    }

    /// Returns an operator's command for the peer port of this node.
    pub fn operator(&self, arguments: &str) -> Command {
        let mut command = self.tool(&self.program, arguments);
        command.args(["--peer-addr", &self.peer]);
        if self.security == Security::SharedCertificates {
            command.args(["--certs", "certs"]);
        }
        command
    }

    /// Runs the command of [`Self::operator`].
    #[track_caller]
    pub fn operate(&self, arguments: &str) -> Finished {
        self.operator(arguments).finish()
    }

    /// Returns the output of `shardforge status --format json`. `None` if the node cannot be reached.
    pub fn status(&self) -> Option<Value> {
        serde_json::from_str(&self.operate("status --format json").stdout).ok()
    }

    /// Returns a command for psql that prints only rows, such as `1|one`. `options` extend [`Self::login`].
    pub fn psql_command(&self, options: &str) -> Command {
        let mut command = self.tool("psql", "-XAtqw -v VERBOSITY=verbose -d");
        command.arg(format!("{} {options}", self.login()));
        command
    }

    /// Sends statements as one query with [`Self::psql_command`].
    #[track_caller]
    pub fn psql_with(&self, options: &str, sql: &str) -> Finished {
        self.psql_command(options).args(["-c", sql]).finish()
    }

    /// Returns the rows of a query. Panics if it fails.
    #[track_caller]
    pub fn psql(&self, sql: &str) -> String {
        let finished = self.psql_with("", sql);
        finished.exits(0);
        finished.stdout.trim_end().to_owned()
    }

    /// Returns the rows of a query, or its error.
    #[track_caller]
    pub fn try_psql(&self, sql: &str) -> String {
        self.psql_with("", sql).text()
    }
}

/// Returns the whole response to an HTTP request such as `POST /path`. Each of the `headers` ends with CR LF.
///
/// # Errors
///
/// Errors of the connection.
pub fn http(address: &str, request: &str, headers: &str, body: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LONG_LIMIT))?;
    let head = format!("{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}");
    stream.write_all(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Returns the whole response to a GET request.
#[track_caller]
pub fn get(address: &str, path: &str) -> String {
    http(address, &format!("GET {path}"), "", "").expect("the port answers")
}
