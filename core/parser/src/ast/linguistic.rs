//! Syntax trees of the statements for collations and objects of text search. They are renamed and dropped like routines.

use super::{Name, ObjectName, RoutineKind, RoutineName};

/// An option and its value. A string or a number is a name with one part.
pub type LinguisticOption = (Name, Option<ObjectName>);

/// CREATE or ALTER of such an object.
#[derive(Clone, Debug, PartialEq)]
pub struct LinguisticStatement {
    /// Its kind and its name.
    pub object: RoutineName,
    /// What the statement does.
    pub action: LinguisticAction,
}

/// What a [`LinguisticStatement`] does.
#[derive(Clone, Debug, PartialEq)]
pub enum LinguisticAction {
    /// CREATE, and whether it has `IF NOT EXISTS`. `FROM` is an option.
    Create(Vec<LinguisticOption>, bool),
    /// `REFRESH VERSION`
    Refresh,
    /// Changes options of a dictionary. One without a value is removed.
    Options(Vec<LinguisticOption>),
    /// Changes the mapping of a configuration for some classes of tokens. An empty list stands for all.
    Mapping(Vec<Name>, MappingChange),
}

/// A change of the dictionaries for a class of tokens.
#[derive(Clone, Debug, PartialEq)]
pub enum MappingChange {
    /// `ADD MAPPING`
    Add(Vec<ObjectName>),
    /// `ALTER MAPPING`
    Set(Vec<ObjectName>),
    /// `REPLACE old WITH new`
    Replace(ObjectName, ObjectName),
    /// `DROP MAPPING`, and whether it has `IF EXISTS`.
    Drop(bool),
}

impl LinguisticStatement {
    pub(super) fn tag(&self) -> &'static str {
        match (&self.action, self.object.kind) {
            (LinguisticAction::Create(..), RoutineKind::Configuration) => {
                "CREATE TEXT SEARCH CONFIGURATION"
            }
            (LinguisticAction::Create(..), RoutineKind::Dictionary) => {
                "CREATE TEXT SEARCH DICTIONARY"
            }
            (LinguisticAction::Create(..), _) => "CREATE COLLATION",
            (_, kind) => kind.words()[1],
        }
    }
}
