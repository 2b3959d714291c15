//! Connection strings, as a list of `key=value` or as a URL. No error contains a part of one, because that may be a password.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 34.1.

use std::collections::BTreeMap;

use crate::error::{SqlError, sqlstate};

const KEYS: &str = "host, port, dbname, user, password, options, application_name, connect_timeout, sslmode, sslrootcert, sslcert, sslkey, \
    channel_binding, target_session_attrs, keepalives, keepalives_idle, keepalives_interval, keepalives_count";

/// The settings of a connection to another server.
#[derive(Clone, Default, Eq, PartialEq)]
pub struct ConnectionInfo(BTreeMap<String, String>);

impl std::fmt::Debug for ConnectionInfo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ConnectionInfo")
    }
}

fn decoded(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok().filter(|byte| *byte != 0)?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

impl ConnectionInfo {
    /// Parses a connection string.
    ///
    /// # Errors
    ///
    /// 42601 if it is malformed, or has an unsupported key.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let mut info = Self::default();
        let read =
            match text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://")) {
                _ if 10_000 < text.len() => None,
                Some(rest) => info.read_url(rest),
                None => info.read_list(text),
            };
        if read.is_none()
            || info.0.keys().any(|key| KEYS.split(", ").all(|supported_key| supported_key != key))
        {
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "invalid connection string syntax")
                .hint(format!("Write postgresql://user@host:5432/database?key=value, or a list of key=value. The keys are {KEYS}.")));
        }
        Ok(info)
    }

    fn read_url(&mut self, rest: &str) -> Option<()> {
        let (login, rest) =
            rest.split_once('@').filter(|parts| !parts.0.contains('/')).unwrap_or(("", rest));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (addresses, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (hosts, ports): (Vec<_>, Vec<_>) = addresses
            .split(',')
            .map(|address| {
                address
                    .rsplit_once(':')
                    .filter(|_| !address.ends_with(']'))
                    .unwrap_or((address, ""))
            })
            .unzip();
        let hosts = hosts.join(",").replace(['[', ']'], "");
        let ports = ports.join(",");
        let fixed = [
            ("user", user),
            ("password", password),
            ("dbname", database),
            ("host", &hosts),
            ("port", &ports),
        ];
        for pair in fixed
            .map(Some)
            .into_iter()
            .chain(query.split_terminator('&').map(|parameter| parameter.split_once('=')))
        {
            self.set(pair?.0, &decoded(pair?.1)?);
        }
        Some(())
    }

    fn read_list(&mut self, mut text: &str) -> Option<()> {
        while !text.trim_start().is_empty() {
            let (key, rest) = text.split_once('=')?;
            let quoted = rest.trim_start().strip_prefix('\'');
            let mut chars = quoted.unwrap_or(rest.trim_start()).chars();
            let mut value = String::new();
            loop {
                match chars.next() {
                    Some('\\') => value.push(chars.next()?),
                    Some('\'') if quoted.is_some() => break,
                    end if quoted.is_none()
                        && end.is_none_or(|character| character.is_ascii_whitespace()) =>
                    {
                        break;
                    }
                    other => value.push(other?),
                }
            }
            self.set(key.trim(), &value);
            text = chars.as_str();
        }
        Some(())
    }

    /// Returns a setting, unless it is missing or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Replaces a setting. An empty value removes it.
    pub fn set(&mut self, key: &str, value: &str) {
        match value {
            "" => self.0.remove(key),
            _ => self.0.insert(key.to_owned(), value.to_owned()),
        };
    }

    /// Adds settings of the session to `options`. Their values must not contain spaces.
    pub fn add_options(&mut self, settings: &[(&str, &str)]) {
        let options = self.0.entry("options".to_owned()).or_default();
        options.extend(settings.iter().map(|(name, value)| format!(" -c {name}={value}")));
    }

    /// Returns it as a list of `key=value`, with the password.
    pub fn to_list(&self) -> String {
        let pairs = self.0.iter().map(|(key, value)| {
            format!("{key}='{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
        });
        Vec::from_iter(pairs).join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_equals_its_list() {
        let list = |text| ConnectionInfo::parse(text).map(|info| info.to_list());
        let expected =
            r"dbname='d' host='::1,h' password='\' @' port=',6' sslmode='require' user='u'";
        assert_eq!(list("postgres://u:'%20%40@[::1],h:6/d?sslmode=require").unwrap(), expected);
        assert_eq!(list(expected).unwrap(), expected);
        assert_eq!(list(" host = h port=1").unwrap(), "host='h' port='1'");
        for wrong in [
            "host",
            "host='h",
            "replication=1",
            "postgres://h/%0",
            "postgres://h/%00",
            "postgres://h?port",
        ] {
            assert!(list(wrong).is_err(), "{wrong}");
        }
    }
}
