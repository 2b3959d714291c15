//! The options of the functions, such as `cipher-algo=aes256, compress-algo=1`.

use shardforge_base::error::SqlError;

use super::cipher::hashed_bytes;
use super::packet::failure;

/// Algorithms and counts have their codes of RFC 4880.
#[derive(Default)]
pub(crate) struct PgpOptions {
    pub(super) cipher: u8,
    pub(super) compression: u8,
    pub(super) level: u8,
    /// These four describe how a password becomes a key.
    pub(super) key_cipher: Option<u8>,
    pub(super) key_mode: u8,
    pub(super) key_digest: u8,
    pub(super) key_count: Option<u8>,
    pub(super) has_session_key: bool,
    pub(super) is_unprotected: bool,
    pub(super) is_unicode: bool,
    pub(crate) is_text: bool,
    pub(crate) converts_lines: bool,
}

impl PgpOptions {
    pub(crate) fn parse(text: &str, is_text: bool) -> Result<Self, SqlError> {
        let mut all =
            Self { cipher: 7, level: 6, key_mode: 3, key_digest: 2, is_text, ..Self::default() };
        for option in text.to_ascii_lowercase().split_terminator(',') {
            let (name, value) = option.split_once('=').unwrap_or_default();
            all.set(name.trim(), value.trim())?;
        }
        Ok(all)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        // Algorithms are stored as their numbers in OpenPGP.
        let cipher = || match value {
            "3des" => Ok(2),
            "cast5" => Ok(3),
            "bf" | "blowfish" => Ok(4),
            "aes" | "aes128" => Ok(7),
            "aes192" => Ok(8),
            "aes256" => Ok(9),
            _ => Err(failure("Unsupported cipher algorithm")),
        };
        match (name, value.parse::<usize>()) {
            ("cipher-algo", _) => self.cipher = cipher()?,
            ("s2k-cipher-algo", _) => self.key_cipher = Some(cipher()?),
            ("s2k-digest-algo", _) => {
                let codes = [("md5", 1), ("sha1", 2), ("sha256", 8), ("sha384", 9), ("sha512", 10)];
                let found = codes.into_iter().find(|digest| digest.0 == value);
                self.key_digest = found.ok_or_else(|| failure("Unsupported digest algorithm"))?.1;
            }
            ("s2k-mode", Ok(mode @ (0 | 1 | 3))) => self.key_mode = mode as u8,
            ("s2k-count", Ok(count @ 1_024..=65_011_712)) => {
                // The count is stored in one byte. Choose the smallest code that hashes at least that many bytes.
                self.key_count = (0..=255).find(|code| count <= hashed_bytes(*code));
            }
            ("compress-algo", Ok(code @ ..3)) => self.compression = code as u8,
            ("compress-level", Ok(level @ ..10)) => self.level = level as u8,
            ("sess-key", Ok(flag)) => self.has_session_key = flag != 0,
            ("disable-mdc", Ok(flag)) => self.is_unprotected = flag != 0,
            ("unicode-mode", Ok(flag)) => self.is_unicode = flag != 0,
            ("convert-crlf", Ok(flag)) => self.converts_lines = flag != 0 && self.is_text,
            _ if name == "debug" || name.starts_with("expect-") => {
                return Err(SqlError::unsupported(format!("the option {name}")));
            }
            _ => return Err(failure("Illegal argument to function")),
        }
        Ok(())
    }
}
