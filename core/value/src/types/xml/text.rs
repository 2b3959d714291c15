//! The text of XML: its declaration, names and escapes.

use shardforge_base::error::SqlError;
use xmlparser::XmlCharExt;

use crate::datum::Datum;
use crate::types::bounds::check_size;
use crate::types::compound::Compound;
use crate::types::type_table::oid;

/// The white space of XML.
pub(super) const BLANKS: [char; 4] = [' ', '\t', '\n', '\r'];

/// Returns the value for a text that is well-formed.
pub(crate) fn datum(text: &str) -> Result<Datum, SqlError> {
    check_size(text.len()).map(|()| Compound::datum(oid::XML, vec![Datum::text(text)]))
}

/// A text, divided into the fields of its declaration and the rest.
#[derive(Clone, Copy)]
pub(crate) struct DeclaredXml<'a> {
    pub(crate) version: Option<&'a str>,
    pub(crate) standalone: Option<&'a str>,
    pub(crate) body: &'a str,
}

impl<'a> DeclaredXml<'a> {
    /// Divides a text. An invalid declaration remains a part of the body.
    pub(crate) fn of(text: &'a str) -> Self {
        Self::parse(text).unwrap_or(Self { version: None, standalone: None, body: text })
    }

    fn parse(text: &'a str) -> Option<Self> {
        let mut rest = text.strip_prefix("<?xml")?;
        let [version, _, standalone] = ["version", "encoding", "standalone"].map(|name| {
            let after_name = rest.strip_prefix(BLANKS)?.trim_ascii_start().strip_prefix(name)?;
            let quoted_value = after_name.trim_ascii_start().strip_prefix('=')?.trim_ascii_start();
            let (value, after) =
                quoted_value.strip_prefix(['"', '\''])?.split_once(&quoted_value[..1])?;
            rest = after;
            Some(value)
        });
        let body = rest.trim_ascii_start().strip_prefix("?>")?;
        let is_valid = version.is_some() && matches!(standalone, None | Some("yes" | "no"));
        is_valid.then_some(Self { version, standalone, body })
    }

    /// Returns the declaration, which is empty if it has only defaults.
    pub(crate) fn declaration(self) -> String {
        match (self.version.unwrap_or("1.0"), self.standalone) {
            ("1.0", None) => String::new(),
            (version, None) => format!(r#"<?xml version="{version}"?>"#),
            (version, Some(word)) => format!(r#"<?xml version="{version}" standalone="{word}"?>"#),
        }
    }

    /// Returns the text that a client gets.
    pub(crate) fn shown(self) -> String {
        let head = self.declaration();
        let body = self.body.strip_prefix('\n').filter(|_| head.is_empty());
        head + body.unwrap_or(self.body)
    }
}

/// Joins the values that are not null. The result declares what all of them declare.
pub(crate) fn concat(values: &[Datum]) -> Result<Datum, SqlError> {
    let mut body = String::new();
    let mut common = None;
    for value in values.iter().filter(|value| !value.is_null()) {
        let declared = DeclaredXml::of(value.get::<&Compound>()?.text());
        let all = common.get_or_insert(declared);
        all.version = declared.version.filter(|_| declared.version == all.version);
        all.standalone = all.standalone.min(declared.standalone);
        body.push_str(declared.body);
        check_size(body.len())?;
    }
    common.map_or(Ok(Datum::Null), |all| datum(&(all.declaration() + &body)))
}

/// Converts an identifier of SQL to a name of XML. That of a column has no colon and does not begin with `xml`.
pub fn escaped_name(name: &str, is_column: bool) -> String {
    let is_reserved = is_column && name.to_ascii_lowercase().starts_with("xml");
    let escaped = |(at, c): (usize, char)| {
        let is_plain = match c {
            ':' => 0 < at && !is_column,
            '_' => !name[at..].starts_with("_x"),
            _ if at == 0 => c.is_xml_name_start() && !is_reserved,
            _ => c.is_xml_name(),
        };
        if is_plain { c.to_string() } else { format!("_x{:04X}_", u32::from(c)) }
    };
    name.char_indices().map(escaped).collect()
}

/// Appends a string as content, or as the value of an attribute.
pub(crate) fn escape(out: &mut String, text: &str, is_attribute: bool) {
    shardforge_base::work::charge(text.len() as u64 / if is_attribute { 4 } else { 32 });
    for c in text.chars() {
        match (c, is_attribute) {
            ('&', _) => out.push_str("&amp;"),
            ('<', _) => out.push_str("&lt;"),
            ('>', _) => out.push_str("&gt;"),
            ('\r', false) => out.push_str("&#x0d;"),
            ('"', true) => out.push_str("&quot;"),
            ('\t' | '\n' | '\r', true) => out.push_str(&format!("&#{};", u32::from(c))),
            ('\u{80}'.., true) => out.push_str(&format!("&#x{:X};", u32::from(c))),
            _ => out.push(c),
        }
    }
}

/// Appends a space and an attribute.
pub(crate) fn write_attribute(out: &mut String, name: &str, value: &str) -> Result<(), SqlError> {
    out.extend([" ", name, "=\""]);
    escape(out, value, true);
    out.push('"');
    check_size(out.len())
}
