//! Expressions and queries in descriptors: the text, and what the binder has resolved in it.
//!
//! The binder reads such a text without a search path and without the settings of a session. Each name and each literal
//! whose meaning could change has an entry in [`Resolutions`]. A function or type without an entry is built in. See
//! `docs/decisions/0330-resolved-definitions.md`.
//!
//! # Invariants
//!
//! * A text never changes. Positions are those of its tokens, in characters from 1.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::descriptor::{FIRST_USER_OID, TableDescriptor};
use super::objects::{TypeDescriptor, TypeShape, ViewDescriptor};
use super::routine::RoutineDescriptor;
use super::security::AccessControl;
use shardforge_base::codec::Reader;
use shardforge_base::codec::is_default;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::ObjectName;
use shardforge_parser::{TextPart, respelled};
use shardforge_value::codec::decode_field;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::Compound;
use shardforge_value::types::type_table::oid;

const NEXT_VALUE: &str = "nextval(";

/// An expression or query in a descriptor.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredSql {
    /// Its text.
    pub text: String,
    /// The meaning of its names and literals.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resolved: Box<Resolutions>,
}

/// What the binder has resolved in a text.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resolutions {
    /// By the position of a table in FROM: its place in [`ViewDescriptor::tables`], and the byte at which it ends with
    /// its alias.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tables: BTreeMap<u32, (usize, usize)>,
    /// By the position of a column of the table to which the expression belongs: its id, or `None` for the whole row.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: BTreeMap<u32, Option<u16>>,
    /// By the OID of a table and the name of a field of its rows: the id of the column. An entry with an empty name and
    /// the id `u16::MAX` means that the other entries of the table are all columns that it had.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fields: BTreeMap<(u32, String), u16>,
    /// The OID of each routine, operator, cast, collation and constraint. The body of a routine also has its relations here.
    #[serde(default, skip_serializing_if = "is_default")]
    pub objects: BTreeMap<Mention, u32>,
    /// In the body of a routine: the positions of the names that are parameters.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parameters: BTreeSet<u32>,
    /// By the parts of a name: the OID of the user-defined type, and whether the name is that of its arrays.
    #[serde(default, skip_serializing_if = "is_default")]
    pub types: BTreeMap<Vec<String>, (u32, bool)>,
    /// By a string and the OID and modifier of the type that it gets: its value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub literals: BTreeMap<(String, u32, i32), StoredLiteral>,
}

/// A place at which a text names or implies an object.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mention {
    /// The position of its token. A cast has 0, because all its uses have the same meaning.
    pub position: u32,
    /// What stands there. One token can imply several objects.
    pub kind: MentionKind,
}

/// The kinds of [`Mention`].
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub enum MentionKind {
    /// A table or view.
    Relation,
    /// The name after COLLATE.
    Collation,
    /// The name after ON CONFLICT ON CONSTRAINT.
    Constraint,
    /// A call, with the name of its routine.
    Call(String),
    /// A comparison of IN or BETWEEN, with its number. It only serves to show the text.
    Comparison(usize),
    /// An operator, with its name as it is written.
    Operator(String),
    /// An operator that IN, BETWEEN or CASE implies, with its symbol and the OIDs of the types of its operands.
    ImpliedOperator(String, [u32; 2]),
    /// A cast, with the OIDs of its source and target types.
    Cast([u32; 2]),
}

impl MentionKind {
    /// Returns the mention of this kind at a position.
    pub fn at(self, position: u32) -> Mention {
        Mention { position, kind: self }
    }
}

impl Mention {
    /// Returns the mention of the routine in a call.
    pub fn call(name: &ObjectName) -> Self {
        MentionKind::Call(name.name().text.clone()).at(name.position())
    }
}

impl Resolutions {
    /// Returns the OID of a mentioned object, or `None` if it has no entry.
    pub fn object(&self, mention: &Mention) -> Option<u32> {
        self.objects.get(mention).copied()
    }
}

/// The value of a string whose conversion depends on the session, the time or the catalog.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredLiteral {
    /// The value in the encoding of `value::codec`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub value: Vec<u8>,
    /// The positions at which the string has this value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub positions: BTreeSet<u32>,
}

/// Returns a text that contains only built-in functions and types.
impl From<&str> for StoredSql {
    fn from(text: &str) -> Self {
        Self { text: text.to_owned(), resolved: Box::default() }
    }
}

/// Returns the key of a type's name in [`Resolutions::types`].
pub fn type_key(name: &ObjectName) -> Vec<String> {
    name.parts.iter().map(|part| part.text.clone()).collect()
}

impl StoredSql {
    /// Returns the length of its text and of its literals. Its encoding is not shorter.
    pub fn size_bytes(&self) -> usize {
        let literals = self.resolved.literals.values().map(|literal| literal.value.len());
        self.text.len() + literals.sum::<usize>()
    }

    /// Whether the text has a COLLATE clause. Its bound form does not show that.
    pub fn names_collation(&self) -> bool {
        self.resolved.objects.keys().any(|mention| mention.kind == MentionKind::Collation)
    }

    /// Whether the text begins with a call of `nextval`.
    pub fn is_next_value(&self) -> bool {
        self.text.get(..NEXT_VALUE.len()).is_some_and(|call| call.eq_ignore_ascii_case(NEXT_VALUE))
    }

    /// Returns the default with which a column takes the next value of a sequence.
    pub fn next_value(sequence: u32) -> Self {
        let mut stored = Self::from(format!("{NEXT_VALUE}'{sequence}'::regclass)").as_str());
        let positions = [NEXT_VALUE.len() as u32 + 1].into();
        let literal = StoredLiteral { value: sequence.to_le_bytes().into(), positions };
        stored.resolved.literals.insert((sequence.to_string(), oid::REGCLASS, -1), literal);
        stored
    }

    /// Returns the OIDs of the user-defined objects that the text names outside of FROM.
    pub fn uses(&self) -> impl Iterator<Item = u32> {
        let Resolutions { objects, types, literals, .. } = &*self.resolved;
        let of_literals = literals
            .iter()
            .filter(|((_, ty, _), _)| {
                matches!(*ty, oid::REGCLASS | oid::REGTYPE | oid::REGPROC | oid::REGPROCEDURE)
            })
            .filter_map(|(_, literal)| {
                Some(u32::from_le_bytes(literal.value[..].try_into().ok()?))
            });
        let of_search = literals
            .iter()
            .filter(|((_, ty, _), _)| matches!(*ty, oid::REGCONFIG | oid::REGDICTIONARY));
        let of_search = of_search.filter_map(|((_, ty, _), literal)| {
            let value =
                decode_field(&mut Reader::new(&literal.value), &DataType::compound(*ty)).ok()?;
            value.get::<&Compound>().ok()?.text().parse::<u32>().ok()
        });
        let named = objects.values().copied().chain(types.values().map(|(oid, _)| *oid));
        named.chain(of_literals).chain(of_search).filter(|oid| FIRST_USER_OID <= *oid)
    }

    /// Returns the ids of the columns that the text names.
    pub fn columns(&self) -> impl Iterator<Item = u16> {
        self.resolved.columns.values().flatten().copied()
    }

    /// Moves the expression to a table in which its columns have other ids.
    pub fn move_columns(&mut self, id: impl Fn(u16) -> u16) {
        self.resolved
            .columns
            .values_mut()
            .flatten()
            .for_each(|column_id| *column_id = id(*column_id));
    }

    /// Returns the present name, in `table`, of the column or whole row with this name in the text.
    pub fn column_name(&self, name: &ObjectName, table: &TableDescriptor) -> Option<String> {
        Some(quote_ident(match self.resolved.columns.get(&name.position())? {
            Some(id) => &table.column_by_id(*id)?.name,
            None => &table.name,
        }))
    }

    /// Returns the text with the present names of the columns of its table, for messages.
    pub fn over(&self, table: &TableDescriptor) -> String {
        respelled(&self.text, &BTreeMap::new(), |part| match part {
            TextPart::Name(name) => self.column_name(name, table),
            _ => None, // stays as it is written
        })
    }
}

/// A descriptor that contains expressions or queries.
pub trait HasStoredSql: Clone {
    /// Returns all of them.
    fn stored_mut(&mut self) -> Vec<&mut StoredSql>;
}

impl HasStoredSql for TableDescriptor {
    fn stored_mut(&mut self) -> Vec<&mut StoredSql> {
        let mut all: Vec<_> =
            self.columns.iter_mut().flat_map(|column| &mut column.default).collect();
        all.extend(self.checks.iter_mut().map(|check| &mut check.expr));
        all.extend(self.indexes.iter_mut().flat_map(|index| index.options.stored_mut()));
        all.extend(self.triggers.iter_mut().flat_map(|trigger| &mut trigger.condition));
        all.extend(self.materialized.iter_mut().map(|materialized| &mut materialized.view.query));
        all
    }
}

impl HasStoredSql for TypeDescriptor {
    fn stored_mut(&mut self) -> Vec<&mut StoredSql> {
        let TypeShape::Domain(domain) = &mut self.shape else { return Vec::new() };
        let checks = domain.checks.iter_mut().map(|check| &mut check.expr);
        domain.default.iter_mut().chain(checks).collect()
    }
}

impl HasStoredSql for ViewDescriptor {
    fn stored_mut(&mut self) -> Vec<&mut StoredSql> {
        vec![&mut self.query]
    }
}

impl HasStoredSql for RoutineDescriptor {
    fn stored_mut(&mut self) -> Vec<&mut StoredSql> {
        self.parameters.iter_mut().flat_map(|parameter| &mut parameter.default).collect()
    }
}

impl HasStoredSql for AccessControl {
    fn stored_mut(&mut self) -> Vec<&mut StoredSql> {
        let policies = self.policies.iter_mut();
        let conditions =
            policies.flat_map(|policy| policy.using.iter_mut().chain(&mut policy.check));
        conditions.map(|condition| &mut condition.view.query).collect()
    }
}
