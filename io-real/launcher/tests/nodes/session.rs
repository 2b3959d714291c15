//! A client of PostgreSQL's protocol without passwords. Unlike a driver, it sends exactly the messages of a test.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;

use shardforge_launcher::{LONG_LIMIT, Node};

use crate::support::Text;

pub(crate) struct Session<S = TcpStream>(BufReader<S>);

pub(crate) fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(LONG_LIMIT))?;
    Ok(stream)
}

impl Session {
    pub(crate) fn open(address: &str, database: &str) -> io::Result<Self> {
        Self::log_in(connect(address)?, "postgres", database)
    }
}

impl<S: Read + Write> Session<S> {
    /// Starts a session. An error contains the server's answer.
    pub(crate) fn log_in(stream: S, user: &str, database: &str) -> io::Result<Self> {
        let mut session = Self(BufReader::new(stream));
        // PostgreSQL has another default.
        let isolation = "default_transaction_isolation\0serializable";
        let body = format!("\0\x03\0\0user\0{user}\0database\0{database}\0{isolation}\0\0");
        session.exchange(&[("", &body)])?;
        Ok(session)
    }

    /// Returns the rows, command tags and errors of a simple query, each on one line.
    #[track_caller]
    pub(crate) fn ask(&mut self, sql: &str) -> String {
        self.try_ask(sql).unwrap()
    }

    /// Like [`Self::ask`], but panics after an error.
    #[track_caller]
    pub(crate) fn query(&mut self, sql: &str) -> String {
        let answer = self.ask(sql);
        answer.assert_lacks("ERROR");
        answer
    }

    fn try_ask(&mut self, sql: &str) -> io::Result<String> {
        self.exchange(&[("Q", &format!("{sql}\0"))])
    }

    /// Sends messages, each a type and a body, and returns the answer. COPY FROM gets the row `7`.
    pub(crate) fn exchange(&mut self, messages: &[(&str, &str)]) -> io::Result<String> {
        self.send(messages)?;
        let mut lines = Vec::new();
        loop {
            let (kind, body) =
                self.receive().map_err(|error| io::Error::other(format!("{error}: {lines:?}")))?;
            let text = String::from_utf8_lossy(&body);
            let field = |name| text.split('\0').find_map(|part| part.strip_prefix(name)).unwrap();
            match kind {
                b'Z' => return Ok(lines.join("\n")),
                b'R' if body != [0; 4] => return Err(io::Error::other("a password is required")),
                b'G' => self.send(&[("d", "7\n"), ("c", "")])?,
                b'D' => lines.push(row(&body)),
                b'E' => lines.push(format!("ERROR: {}: {}", field('C'), field('M'))),
                b'C' if !text.starts_with("SELECT") && !text.starts_with("SHOW") => {
                    lines.push(text.replace('\0', ""));
                }
                _ => {} // no test reads the other messages
            }
        }
    }

    fn send(&mut self, messages: &[(&str, &str)]) -> io::Result<()> {
        let encode = |(kind, body): &(&str, &str)| {
            [kind.as_bytes(), &(body.len() as u32 + 4).to_be_bytes(), body.as_bytes()].concat()
        };
        self.0.get_mut().write_all(&messages.iter().flat_map(encode).collect::<Vec<_>>())
    }

    fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut head = [0; 5];
        self.0.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
        self.0.read_exact(&mut body)?;
        Ok((kind, body))
    }
}

/// Returns the values of a row with `|` between them. A null is empty.
fn row(body: &[u8]) -> String {
    let mut rest = &body[2..];
    let mut values = Vec::new();
    while let Some((length, tail)) = rest.split_first_chunk() {
        let value;
        (value, rest) = tail.split_at(i32::from_be_bytes(*length).max(0) as usize);
        values.push(String::from_utf8_lossy(value));
    }
    values.join("|")
}

/// New sessions on a node without passwords.
pub(crate) trait Ask {
    fn session(&self, database: &str) -> Session;

    /// Returns the answer or the error, also that of the connection.
    fn ask(&self, sql: &str) -> String;

    /// Returns the answer. Panics after an error.
    #[track_caller]
    fn query(&self, sql: &str) -> String {
        self.session("postgres").query(sql)
    }
}

impl Ask for Node {
    #[track_caller]
    fn session(&self, database: &str) -> Session {
        Session::open(&self.sql, database).unwrap()
    }

    fn ask(&self, sql: &str) -> String {
        let answer =
            Session::open(&self.sql, "postgres").and_then(|mut session| session.try_ask(sql));
        answer.unwrap_or_else(|error| format!("ERROR: {error}"))
    }
}
