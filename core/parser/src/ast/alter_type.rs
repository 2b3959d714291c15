//! Syntax trees of ALTER DOMAIN, and of ALTER TYPE for composite types.

use super::{CheckClause, Name, SourceExpr, TypeName};

/// The action of ALTER DOMAIN.
#[derive(Clone, Debug, PartialEq)]
pub enum DomainChange {
    /// `SET DEFAULT` or `DROP DEFAULT`
    Default(Option<Box<SourceExpr>>),
    /// `SET NOT NULL` or `DROP NOT NULL`
    NotNull(bool),
    /// `ADD [CONSTRAINT name] CHECK`
    Add(Option<Name>, Box<CheckClause>),
    /// `DROP CONSTRAINT`, and whether it has `IF EXISTS`.
    Drop(Name, bool),
    /// `RENAME CONSTRAINT`
    Rename(Name, Name),
    /// `VALIDATE CONSTRAINT`
    Validate(Name),
}

/// An action of ALTER TYPE for a field.
#[derive(Clone, Debug, PartialEq)]
pub enum AttributeChange {
    /// `ADD ATTRIBUTE`
    Add(FieldType),
    /// `DROP ATTRIBUTE`, and whether it has `IF EXISTS`.
    Drop(bool),
    /// `ALTER ATTRIBUTE … TYPE`
    Retype(FieldType),
    /// `RENAME ATTRIBUTE`
    Rename(Name),
}

/// The type of a field of a composite type, and its collation.
pub type FieldType = (TypeName, Option<super::ObjectName>);
