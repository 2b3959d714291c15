//! TLS, certificates, the audit log and the encryption of files. `docs/operations/security.md` describes what they protect.

pub mod audit;
pub mod certificates;
pub mod encryption;
pub mod superuser;
pub mod tls;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::front::scram;

/// Security settings of a node.
#[derive(Clone, Debug)]
pub struct Security {
    /// The directory for the superuser's password, which `init` writes. `None` with `--insecure`.
    pub directory: Option<PathBuf>,
    /// The SQL address to print in the psql command line.
    pub sql_addr: String,
    /// Fills a buffer with random bytes for the cluster id. Simulations replace it with a deterministic function.
    pub entropy: fn(&mut [u8]),
    /// Where events are recorded.
    pub audit: audit::AuditLog,
}

impl Default for Security {
    fn default() -> Self {
        Self {
            directory: None,
            sql_addr: String::new(),
            entropy: scram::random,
            audit: audit::AuditLog::default(),
        }
    }
}

/// Returns the command line that starts psql with the password in `file`.
pub fn psql_line(file: &str, sql_addr: &str) -> String {
    let (host, port) = sql_addr.rsplit_once(':').unwrap_or((sql_addr, "5432"));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let quoted = file.replace('\'', r"'\''");
    format!("PGPASSWORD=\"$(cat '{quoted}')\" psql -h {host} -p {port} -U postgres postgres")
}

/// The SHA-256 of some bytes, in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    ring::digest::digest(&ring::digest::SHA256, bytes)
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// The result of a command or of reading a file. Its error is only printed.
pub type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Reads a file. The error names it.
pub fn read_named(path: &Path) -> Fallible<String> {
    Ok(fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?)
}

/// Reads a file with keys. Fails if all users have access to it.
pub fn read_secret(path: &Path) -> Fallible<String> {
    let text = read_named(path)?;
    if fs::metadata(path)?.mode() & 0o027 != 0 {
        return Err(format!("other users have access to {}: use chmod 600", path.display()).into());
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_psql_line_survives_odd_paths_and_addresses() {
        assert_eq!(
            psql_line("/a b/it's", "[::1]:5433"),
            r#"PGPASSWORD="$(cat '/a b/it'\''s')" psql -h ::1 -p 5433 -U postgres postgres"#
        );
    }
}
