//! Syntax trees of the statements for collations. They are renamed and dropped like routines.

use super::{Name, ObjectName, RoutineName};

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
}

impl LinguisticStatement {
    pub(super) fn tag(&self) -> &'static str {
        match (&self.action, self.object.kind) {
            (LinguisticAction::Create(..), _) => "CREATE COLLATION",
            (_, kind) => kind.words()[1],
        }
    }
}
