//! Records of the audit log. They contain names of roles and objects, but no literals, parameters or rows.

/// One event. The shell adds its number, its time and its hash.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize)]
pub struct AuditRecord {
    /// Such as `login`, `denied` or `GRANT`.
    pub event: &'static str,
    /// The role that has logged in, or the identity in a certificate.
    pub user: String,
    /// The database, or the address of a client.
    pub place: String,
    /// The objects, or the reason.
    pub detail: String,
}

impl AuditRecord {
    /// A record of these parts.
    pub fn new(event: &'static str, user: &str, place: &str, detail: &str) -> Self {
        const BYTES_MAX: usize = 2_000;
        let [user, place, detail] = [user, place, detail]
            .map(|text| text[..text.floor_char_boundary(BYTES_MAX)].to_owned());
        Self { event, user, place, detail }
    }
}
