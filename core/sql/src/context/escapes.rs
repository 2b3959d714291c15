//! `standard_conforming_strings = off` for the texts that a statement runs or shows.

use super::execution::ExecContext;
use super::settings::SettingsView;
use crate::protocol::NoticeSeverity;
use shardforge_base::error::SqlError;
use shardforge_parser::{ConformingText, conforming, nonconforming};
use shardforge_value::datum::Datum;

impl SettingsView {
    fn is_off(&self, name: &str) -> bool {
        self.show(name).is_ok_and(|value| value == "off")
    }

    /// Converts a text for the parser. Returns `None` if strings are standard.
    pub fn conforming(&self, text: &str) -> Option<ConformingText> {
        let mut converted = self.is_off("standard_conforming_strings").then(|| conforming(text))?;
        if self.is_off("escape_string_warning") {
            converted.warnings.clear();
        }
        Some(converted)
    }
}

impl ExecContext {
    /// Converts the text of DO or EXECUTE for the parser. Fails with 0A000 if the settings forbid one of its strings.
    pub fn conforming(&self, text: String) -> Result<String, SqlError> {
        let Some(converted) = self.settings().conforming(&text) else { return Ok(text) };
        converted
            .warnings
            .into_iter()
            .for_each(|warning| self.notice(NoticeSeverity::Warning, warning.without_position()));
        converted.refusal.map_or(Ok(converted.text), |error| Err(error.without_position()))
    }

    /// Converts the result of a function if it is SQL. pg_dump restores such a text with the setting with which it has read it.
    pub fn shown_by(&self, function: &str, result: Datum) -> Datum {
        let is_sql = function.starts_with("pg_get_")
            && ["def", "expr", "arguments", "default", "sqlbody"]
                .iter()
                .any(|end| function.ends_with(end));
        match result.as_str() {
            Some(text)
                if is_sql
                    && text.contains('\\')
                    && self.settings().is_off("standard_conforming_strings") =>
            {
                Datum::text(&nonconforming(text))
            }
            _ => result,
        }
    }
}
