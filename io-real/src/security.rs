//! Security settings of a node: where its secrets are stored.

use std::path::PathBuf;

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
}

impl Default for Security {
    fn default() -> Self {
        Self { directory: None, sql_addr: String::new(), entropy: scram::random }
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
