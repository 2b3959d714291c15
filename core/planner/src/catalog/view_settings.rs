//! The options, defaults and triggers of a view.

use std::collections::BTreeMap;

use super::routine::TriggerDescriptor;
use super::stored::StoredSql;
use shardforge_base::codec::is_default;
use shardforge_parser::ast::TriggerKind;

/// The parts of a view beside its query.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewSettings {
    /// The names and values in `WITH (…)`. The values are valid and in lower case.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: Vec<(String, String)>,
    /// The defaults by the positions of their columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub defaults: BTreeMap<usize, StoredSql>,
    /// The OIDs of the collations other than the default, by the positions of their columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub collations: BTreeMap<usize, u32>,
    /// Its triggers, in the order of their names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub triggers: Vec<TriggerDescriptor>,
}

impl ViewSettings {
    /// Returns the value of an option, if it is set.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options
            .iter()
            .find(|(option_name, _)| option_name == name)
            .map(|(_, value)| value.as_str())
    }

    /// Whether a boolean option is set to true.
    pub fn is_on(&self, name: &str) -> bool {
        self.option(name).and_then(Self::truth) == Some(true)
    }

    /// Returns the meaning of a boolean option's value, or `None` if it is invalid.
    pub fn truth(value: &str) -> Option<bool> {
        match value {
            "t" | "true" | "y" | "yes" | "on" | "1" => Some(true),
            "f" | "false" | "n" | "no" | "off" | "0" => Some(false),
            _ => None,
        }
    }

    /// Whether an INSTEAD OF trigger performs an event.
    pub fn replaces(&self, event: u8) -> bool {
        self.triggers
            .iter()
            .any(|trigger| trigger.kind.has(TriggerKind::INSTEAD) && trigger.kind.has(event))
    }
}
