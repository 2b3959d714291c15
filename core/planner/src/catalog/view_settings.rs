//! The options, defaults and triggers of a view. They are stored as properties.

use std::collections::BTreeMap;

use super::property::PropertyVisitor;
use super::routine::TriggerDescriptor;
use super::stored::StoredSql;
use shardforge_parser::ast::TriggerKind;

/// The parts of a view beside its query.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ViewSettings {
    /// The names and values in `WITH (…)`. The values are valid and in lower case.
    pub options: Vec<(String, String)>,
    /// The defaults by the positions of their columns.
    pub defaults: BTreeMap<usize, StoredSql>,
    /// The OIDs of the collations other than the default, by the positions of their columns.
    pub collations: BTreeMap<usize, u32>,
    /// Its triggers, in the order of their names.
    pub triggers: Vec<TriggerDescriptor>,
}

impl ViewSettings {
    /// Returns the value of an option, if it is set.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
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
        self.triggers.iter().any(|own| own.kind.has(TriggerKind::INSTEAD) && own.kind.has(event))
    }

    pub(super) fn properties(&mut self, all: &mut PropertyVisitor) {
        all.field("collations", 0, &mut self.collations);
        all.field("options", 0, &mut self.options);
        all.field("triggers", 0, &mut self.triggers);
        for (at, own) in self.triggers.iter_mut().flat_map(|own| &mut own.condition).enumerate() {
            let mut stored = Some(own.resolved.clone());
            all.field("trigger condition", at, &mut stored);
            own.resolved = stored.unwrap_or_default();
        }
        let mut defaults = Vec::from_iter(
            std::mem::take(&mut self.defaults)
                .into_iter()
                .map(|(at, own)| (at, own.text, own.resolved)),
        );
        all.field("defaults", 0, &mut defaults);
        self.defaults.extend(
            defaults.into_iter().map(|(at, text, resolved)| (at, StoredSql { text, resolved })),
        );
    }
}
