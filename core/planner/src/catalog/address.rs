//! The address of an object of a database, or of a part of one.

use super::snapshot::{Catalog, Relation};

/// The classes of objects: the OIDs of the system tables that list them in PostgreSQL.
pub mod class {
    /// `pg_type`
    pub const TYPE: u32 = 1247;
    /// `pg_proc`
    pub const ROUTINE: u32 = 1255;
    /// `pg_class`
    pub const RELATION: u32 = 1259;
    /// `pg_authid`
    pub const ROLE: u32 = 1260;
    /// `pg_database`
    pub const DATABASE: u32 = 1262;
    /// `pg_am`
    pub const ACCESS_METHOD: u32 = 2601;
    /// `pg_attrdef`
    pub const DEFAULT: u32 = 2604;
    /// `pg_cast`
    pub const CAST: u32 = 2605;
    /// `pg_constraint`
    pub const CONSTRAINT: u32 = 2606;
    /// `pg_language`
    pub const LANGUAGE: u32 = 2612;
    /// `pg_namespace`
    pub const SCHEMA: u32 = 2615;
    /// `pg_opclass`
    pub const OPERATOR_CLASS: u32 = 2616;
    /// `pg_operator`
    pub const OPERATOR: u32 = 2617;
    /// `pg_rewrite`
    pub const RULE: u32 = 2618;
    /// `pg_trigger`
    pub const TRIGGER: u32 = 2620;
    /// `pg_opfamily`
    pub const OPERATOR_FAMILY: u32 = 2753;
    /// `pg_extension`
    pub const EXTENSION: u32 = 3079;
    /// `pg_policy`
    pub const POLICY: u32 = 3256;
    /// `pg_statistic_ext`
    pub const STATISTICS: u32 = 3381;
    /// `pg_collation`
    pub const COLLATION: u32 = 3456;
    /// `pg_ts_dict`
    pub const DICTIONARY: u32 = 3600;
    /// `pg_ts_config`
    pub const CONFIGURATION: u32 = 3602;
    /// `pg_ts_template`
    pub const TEMPLATE: u32 = 3764;
    /// `pg_publication`
    pub const PUBLICATION: u32 = 6104;
    /// `pg_publication_rel`
    pub const PUBLISHED_TABLE: u32 = 6106;
    /// `pg_publication_namespace`
    pub const PUBLISHED_SCHEMA: u32 = 6237;
}

/// The kinds of the parts of a table or view that have an OID.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum PartKind {
    /// An index.
    Index,
    /// A check, or the constraint of an index or of a trigger. The last two have the OID of that index or trigger.
    Constraint,
    /// A foreign key.
    ForeignKey,
    /// A trigger.
    Trigger,
    /// A statistics object.
    Statistics,
    /// A policy.
    Policy,
    /// The entry of the table in a publication.
    Publication,
}

/// An object, or a part of one. The address of a part begins with the OID of the whole.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum ObjectAddress {
    /// A schema.
    Schema(u32),
    /// An extension.
    Extension(u32),
    /// A table, view or sequence.
    Relation(u32),
    /// A column, by its id. The id of a view's column is its position.
    Column(u32, u16),
    /// The default of a column, or the expression that computes it.
    Default(u32, u16),
    /// The query of a view or of a materialized view.
    Rule(u32),
    /// Another part of a table or view, by its OID.
    Part(u32, PartKind, u32),
    /// A user-defined type.
    Type(u32),
    /// The type of the arrays of a type, or of the rows of a relation.
    ArrayOf(u32),
    /// The type of the rows of a relation.
    RowOf(u32),
    /// A field of a composite type, by its position.
    Field(u32, u16),
    /// A constraint of a domain, by its OID.
    DomainCheck(u32, u32),
    /// A function, procedure or aggregate.
    Routine(u32),
    /// An operator.
    Operator(u32),
    /// A cast.
    Cast(u32),
    /// A collation.
    Collation(u32),
    /// A text search configuration.
    Configuration(u32),
    /// A text search dictionary.
    Dictionary(u32),
    /// A publication.
    Publication(u32),
    /// The entry of a schema in a publication, by its OID.
    PublishedSchema(u32, u32),
    /// An object without a descriptor.
    BuiltIn {
        /// One of the constants in [`class`].
        class: u32,
        /// Its OID.
        oid: u32,
    },
}

impl ObjectAddress {
    /// Returns the OID of the whole object.
    pub fn whole_oid(self) -> u32 {
        match self {
            Self::Schema(oid)
            | Self::Extension(oid)
            | Self::Relation(oid)
            | Self::Column(oid, _)
            | Self::Default(oid, _)
            | Self::Rule(oid)
            | Self::Part(oid, ..)
            | Self::Type(oid)
            | Self::ArrayOf(oid)
            | Self::RowOf(oid)
            | Self::Field(oid, _)
            | Self::DomainCheck(oid, _)
            | Self::Routine(oid)
            | Self::Operator(oid)
            | Self::Cast(oid)
            | Self::Collation(oid)
            | Self::Configuration(oid)
            | Self::Dictionary(oid)
            | Self::Publication(oid)
            | Self::PublishedSchema(oid, _)
            | Self::BuiltIn { oid, .. } => oid,
        }
    }

    /// Returns its OID. A part without an OID has that of the whole.
    pub fn oid(self) -> u32 {
        match self {
            Self::Part(.., oid) | Self::DomainCheck(_, oid) | Self::PublishedSchema(_, oid) => oid,
            _ => self.whole_oid(),
        }
    }

    /// Returns the OID of the table or view, if the object is a part of one.
    pub fn table(self) -> Option<u32> {
        matches!(self, Self::Column(..) | Self::Default(..) | Self::Part(..))
            .then(|| self.whole_oid())
    }

    /// Whether its descriptor is a [`super::defined::DefinedObject`].
    pub fn is_defined(self) -> bool {
        matches!(
            self,
            Self::Routine(_)
                | Self::Operator(_)
                | Self::Cast(_)
                | Self::Collation(_)
                | Self::Configuration(_)
                | Self::Dictionary(_)
        )
    }

    /// Returns one of the constants in [`class`].
    pub fn class(self) -> u32 {
        match self {
            Self::Schema(_) => class::SCHEMA,
            Self::Extension(_) => class::EXTENSION,
            Self::Relation(_) | Self::Column(..) | Self::Field(..) => class::RELATION,
            Self::Default(..) => class::DEFAULT,
            Self::Rule(_) => class::RULE,
            Self::Part(_, kind, _) => match kind {
                PartKind::Index => class::RELATION,
                PartKind::Constraint | PartKind::ForeignKey => class::CONSTRAINT,
                PartKind::Trigger => class::TRIGGER,
                PartKind::Statistics => class::STATISTICS,
                PartKind::Policy => class::POLICY,
                PartKind::Publication => class::PUBLISHED_TABLE,
            },
            Self::Type(_) | Self::ArrayOf(_) | Self::RowOf(_) => class::TYPE,
            Self::DomainCheck(..) => class::CONSTRAINT,
            Self::Routine(_) => class::ROUTINE,
            Self::Operator(_) => class::OPERATOR,
            Self::Cast(_) => class::CAST,
            Self::Collation(_) => class::COLLATION,
            Self::Configuration(_) => class::CONFIGURATION,
            Self::Dictionary(_) => class::DICTIONARY,
            Self::Publication(_) => class::PUBLICATION,
            Self::PublishedSchema(..) => class::PUBLISHED_SCHEMA,
            Self::BuiltIn { class, .. } => class,
        }
    }
}

impl Catalog {
    /// Returns the object that a definition names by an OID, or `None` if it does not exist. A definition names the index of
    /// a constraint for that constraint.
    pub fn address(&self, oid: u32) -> Option<ObjectAddress> {
        match self.relation_by_oid(oid) {
            Some(Relation::Index(table, at)) => {
                let is_constraint = table.indexes[*at].constraint;
                let kind = if is_constraint { PartKind::Constraint } else { PartKind::Index };
                Some(ObjectAddress::Part(table.oid, kind, oid))
            }
            Some(_) => Some(ObjectAddress::Relation(oid)),
            None => self.summary(oid).map(|summary| summary.address).or_else(|| {
                let element = self.type_by_oid(oid)?.descriptor.definition.oid;
                Some(if element == oid {
                    ObjectAddress::Type(oid)
                } else {
                    ObjectAddress::ArrayOf(element)
                })
            }),
        }
    }
}
