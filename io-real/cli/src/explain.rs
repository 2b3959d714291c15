//! Turns the errors of libraries into one sentence with the next step.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use shardforge_client::ClientError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::endpoint::Endpoint;

/// PostgreSQL's request for TLS. Only an SQL port answers it with one letter.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Parts of the libraries' texts, and the sentence for each. `ADDRESS` and `FLAG` are replaced.
const REASONS: &[(&[&str], &str)] = &[
    (
        &["Connection refused"],
        "no node listens at ADDRESS: start the node, or name another one with FLAG",
    ),
    (&["lookup address", "invalid dns"], "the host of ADDRESS is unknown: check FLAG"),
    (&["not host:port", "invalid port", "invalid socket"], "ADDRESS is not host:port: check FLAG"),
    (&["is unreachable", "No route"], "there is no route to ADDRESS: check FLAG and the network"),
    (
        &["timed out", "deadline has elapsed", "in time"],
        "ADDRESS did not answer in time: check that the node runs and that no firewall blocks the port",
    ),
    (
        &["UnknownIssuer", "BadSignature", "UnknownCA", "DecryptError", "belongs to cluster"],
        "ADDRESS has the certificates of another authority or cluster: use its folder with --certs",
    ),
    (
        &["not valid for name", "NotValidForName"],
        "the certificate of ADDRESS lacks this host: use a name that it has, or add the host with `shardforge cert node`",
    ),
    (
        &["expired", "Expired"],
        "a certificate of this command or of ADDRESS has expired: renew it with `shardforge cert`",
    ),
    (
        &["CertificateRequired"],
        "ADDRESS requires the certificate of the role: create it with `shardforge cert client ROLE --certs DIR`",
    ),
    (
        &["peer certificate", "Certificate"],
        "the certificates of this command and of ADDRESS do not fit: create them with `shardforge cert`",
    ),
];

/// Parts of the other texts of libraries, in lower case.
const TRANSPORT_WORDS: &[&str] = &[
    "error",
    "connection",
    "frame",
    "protocol",
    "stream",
    "http",
    "grpc",
    "tls",
    "received",
    "pipe",
    "eof",
    "canceled",
];

/// A port of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Port {
    Sql,
    Api,
    Peer,
}

impl Port {
    /// Returns its name, its default number, and the flag that names it.
    fn described(self) -> (&'static str, u16, &'static str) {
        match self {
            Self::Sql => ("SQL", 5432, "--url"),
            Self::Api => ("API", 8432, "--url"),
            Self::Peer => ("peer", 7432, "--peer-addr"),
        }
    }
}

/// Returns the sentence for a connection that has failed. `reason` is the text of a library.
pub(crate) fn unreachable(port: Port, address: &str, has_tls: bool, reason: &str) -> String {
    let (name, usual, flag) = port.described();
    match REASONS.iter().find(|(parts, _)| parts.iter().any(|part| reason.contains(part))) {
        Some((_, sentence)) => sentence.replace("FLAG", flag).replace("ADDRESS", address),
        None => {
            let tls = match (has_tls, port) {
                (true, _) => ", and that the node has TLS",
                (false, Port::Peer) => "; a node with TLS needs --certs",
                (false, Port::Sql | Port::Api) => "",
            };
            format!(
                "{address} has ended the connection or uses another protocol: check that the node runs, \
                 and that {flag} has its {name} port (usually {usual}){tls}"
            )
        }
    }
}

/// Returns the sentence for a login that a node has refused. `advice` is the next step for a wrong password.
pub(crate) fn refusal(code: &str, message: &str, advice: &str) -> String {
    let step = match code {
        _ if message.contains("TLS") || message.contains("SSL") => "add --certs DIR",
        _ if message.contains("certificate") => "check the role's certificate in --certs",
        "28P01" => advice,
        "3D000" => "`shardforge sql -c '\\l'` lists the databases",
        "57P03" => "try again, or look at `shardforge status`",
        "53300" => "close other sessions, or try another node",
        _ => "check the role and the database", // such as a role without LOGIN
    };
    format!("{message}: {step} (SQLSTATE {code})")
}

fn of_statement(code: &str, message: &str, more: [Option<&str>; 2]) -> String {
    let more = more.into_iter().flatten().map(|text| format!("{}; ", text.trim_end_matches('.')));
    format!("{message} ({}SQLSTATE {code})", String::from_iter(more))
}

/// Returns an error and its causes. It includes the error within an I/O error, which `source` skips.
pub(crate) fn chain<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |cause| {
        match cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner as &(dyn Error + 'static)),
            None => (*cause).source(),
        }
    })
}

/// Joins the texts of an error and its causes.
pub(crate) fn causes(error: &(dyn Error + 'static)) -> String {
    chain(error).map(ToString::to_string).fold(String::new(), |text, cause| match text.as_str() {
        "" => cause,
        _ if text.contains(&cause) => text,
        _ => format!("{text}: {cause}"),
    })
}

/// Returns the sentence for the error of a command.
pub(crate) fn sentence(error: &(dyn Error + 'static)) -> String {
    let session = chain(error).find_map(|cause| cause.downcast_ref::<tokio_postgres::Error>());
    let is_lost = |error: &tokio_postgres::Error| {
        error.is_closed() || error.source().is_some_and(|cause| cause.is::<io::Error>())
    };
    let text = match session.map(|error| (error.as_db_error(), is_lost(error))) {
        Some((Some(db_error), _)) => of_statement(
            db_error.code().code(),
            db_error.message(),
            [db_error.detail(), db_error.hint()],
        ),
        Some((None, true)) => "the connection to the node was lost before the command ended: \
                               look at `shardforge status`, and run the command again"
            .to_owned(),
        Some((None, false)) | None => match error.downcast_ref() {
            Some(of_store) => {
                shardforge_io_real::backup::place::explained(of_store, &causes(error))
            }
            None => causes(error),
        },
    };
    text.replace(char::is_control, " ")
}

/// The node of a call on the API port or the peer port.
pub(crate) struct Callee {
    pub(crate) port: Port,
    pub(crate) address: String,
    pub(crate) has_tls: bool,
    /// The next step for a wrong password.
    pub(crate) advice: String,
}

impl Callee {
    /// Returns the callee at a peer address.
    pub(crate) fn peer(address: &str, has_tls: bool) -> Self {
        Self { port: Port::Peer, address: address.to_owned(), has_tls, advice: String::new() }
    }

    /// Returns the callee at the first address of an endpoint.
    pub(crate) fn api(endpoint: &Endpoint) -> Self {
        Self {
            port: Port::Api,
            address: endpoint.addresses[0].clone(),
            has_tls: endpoint.trust.is_some(),
            advice: endpoint.advice.clone(),
        }
    }

    /// Returns the sentence for a failed call. `check` is the next step if the call may have changed something.
    pub(crate) async fn sentence(&self, error: &ClientError, check: Option<&str>) -> String {
        let Self { port, address, has_tls, advice } = self;

        // An SQL error is an answer of the node, so it needs no diagnosis of the connection.
        let (reason, check) = match error {
            ClientError::Sql(sql_error)
                if sql_error.code.starts_with("28") || sql_error.code == "3D000" =>
            {
                return refusal(&sql_error.code, &sql_error.message, advice);
            }
            ClientError::Sql(sql_error) => {
                let more = [sql_error.detail.as_deref(), sql_error.hint.as_deref()];
                return of_statement(&sql_error.code, &sql_error.message, more);
            }
            ClientError::Unavailable(reason) => (reason, None),
            ClientError::OutcomeUnknown(reason) => (reason, check),
        };

        // Check whether the address is that of the SQL port by mistake.
        if is_sql_port(address).await {
            let (name, usual, flag) = port.described();
            return format!(
                "{address} is an SQL port: use --url postgresql://{address}, or give {flag} the {name} port (usually {usual})"
            );
        }
        // The node's own texts describe its state. Those of libraries describe the connection.
        let lower = reason.to_lowercase();
        let is_listed =
            REASONS.iter().flat_map(|(parts, _)| *parts).any(|part| reason.contains(part));
        let is_transport = is_listed
            || lower.trim_end().ends_with(':')
            || lower.is_empty()
            || TRANSPORT_WORDS.iter().any(|word| lower.contains(word));
        let problem = match is_transport {
            true => unreachable(*port, address, *has_tls, reason),
            false => format!("{reason}: try again, or use another node"),
        };
        match check {
            Some(check) => format!("the outcome is unknown ({check}), because {problem}"),
            None => problem,
        }
    }
}

async fn is_sql_port(address: &str) -> bool {
    let probe = async {
        let mut stream = TcpStream::connect(address).await?;
        let mut answer = [0; 2];
        stream.write_all(&SSL_REQUEST).await?;
        let count = stream.read(&mut answer).await?;
        io::Result::Ok(matches!(&answer[..count], b"S" | b"N"))
    };
    matches!(tokio::time::timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(true)))
}

/// Returns the sentence for a file that cannot be read.
pub(crate) fn unreadable(path: &Path, error: &io::Error) -> String {
    let (problem, step) = match error.kind() {
        io::ErrorKind::NotFound => ("it does not exist".to_owned(), "check the path"),
        io::ErrorKind::IsADirectory => ("it is a folder".to_owned(), "name a file"),
        io::ErrorKind::PermissionDenied => {
            ("this user has no access".to_owned(), "check its owner")
        }
        _ => (error.to_string(), "check the file"), // rare, and the system's text names the cause
    };
    format!("cannot read {}, because {problem}: {step}", path.display())
}

/// Removes each ` (os error N)` that the standard library appends to the system's texts.
pub(crate) fn without_numbers(sentence: &str) -> String {
    let mut parts = sentence.split(" (os error ");
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest));
    [first].into_iter().chain(rest).collect()
}
