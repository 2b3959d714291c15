//! What happens to each field of each descriptor in the copy of a database.
//!
//! # Invariants
//!
//! * Each pattern names all fields or variants. So a new one does not compile until it is listed here.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use super::{LARGE_OBJECTS, Renumbering, contains_oids};
use crate::catalog::cast::{CastDescriptor, CastMethod};
use crate::catalog::collation::{CollationDefinition, CollationDescriptor, IndexCollation};
use crate::catalog::defined::DeclaredType;
use crate::catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, DroppedColumn, FIRST_USER_OID, IndexColumn, IndexDescriptor,
    SequenceDescriptor, TableDescriptor, TableJob,
};
use crate::catalog::foreign_key::ForeignKeyDescriptor;
use crate::catalog::index::{IndexBuild, IndexOptions};
use crate::catalog::inheritance::Inheritance;
use crate::catalog::objects::{
    CommentDescriptor, DomainDefinition, ExtensionDescriptor, MaterializedView, RangeDefinition,
    SchemaDescriptor, TableLineage, TypeDescriptor, TypeRules, TypeShape, ViewDescriptor,
    ViewField, ViewTable, ViewUse,
};
use crate::catalog::operator::{OperatorDescriptor, OperatorHints};
use crate::catalog::partition::{ParentTable, Partitioning, TablePartition};
use crate::catalog::routine::{RoutineDescriptor, RoutineParameter, TriggerDescriptor};
use crate::catalog::routine_form::{AggregateClauses, AggregateSteps, RoutineForm};
use crate::catalog::security::{AccessControl, AccessControlKey, PolicyCondition, RowPolicy};
use crate::catalog::stored::{Mention, MentionKind, Resolutions, StoredLiteral, StoredSql};
use crate::catalog::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use crate::catalog::tuning::{ColumnTuning, IndexTuning, StatisticsObject, TableTuning};
use crate::catalog::view_settings::ViewSettings;
use shardforge_base::auth::privilege::AclItem;
use shardforge_base::codec::Reader;
use shardforge_base::id::TableId;
use shardforge_base::work;
use shardforge_parser::ast::{RoutineClauses, RoutineOptions, TriggerClauses};
use shardforge_value::codec::{decode_field, encode_field};
use shardforge_value::types::DataType;
use shardforge_value::types::enums::{EnumLabel, EnumType};

/// A descriptor or a part of one.
pub(super) trait HasOids {
    fn renumber(&mut self, map: &mut Renumbering<'_>);
}

/// Passes each field of a struct to a method of [`Renumbering`]. The fields after `keep` contain no number of an object.
macro_rules! fields {
    ($($ty:ident: $($method:ident($($field:ident),+))*, keep($($kept:ident),*);)+) => {$(
        impl HasOids for $ty {
            fn renumber(&mut self, _map: &mut Renumbering<'_>) {
                let Self { $($($field,)+)* $($kept: _,)* } = self;
                $($(_map.$method($field);)+)*
            }
        }
    )+};
}

fields! {
    SchemaDescriptor: define(oid) database(database) role(owner), keep(name, exists);
    ExtensionDescriptor: define(oid) database(database) follow(dependents, members), keep(name, schema);
    SequenceDescriptor: define(oid) database(database) role(owner) follow(ty, owned_by),
        keep(schema, name, start, initial, increment, min, max, cache, cycle, sets, is_unlogged);

    TableDescriptor: define(oid) storage(id) database(database) role(owner) columns(columns)
        follow(indexes, checks, dropped, foreign_keys, triggers, materialized, partitioning, parent)
        follow(detaching)
        follow(inheritance, members, tuning, of_type, jobs),
        keep(version, schema, name, hidden_rowid, shard_key, serial_routing, next_index, skips_references, gaps, published, upgrade_test);
    ColumnDescriptor: follow(ty, default, rules, tuning),
        keep(id, name, nullable, generated, missing, repeats_default);
    ColumnTuning: follow(collation), keep(parameters, statistics, storage, compression);
    DroppedColumn: follow(ty), keep(id);
    CheckDescriptor: define(oid) follow(expr), keep(name, columns, valid, no_inherit);
    ForeignKeyDescriptor: define(oid) follow(table, index),
        keep(name, columns, referenced, match_full, on_delete, on_update, set_columns, deferrable,
            deferred, valid);
    TriggerDescriptor: define(oid) follow(condition, function, clauses),
        keep(name, kind, columns, uses, arguments, enabled);
    TriggerClauses: follow(referenced), keep(tables, is_constraint, deferred, mode);
    Partitioning: follow(key, parts, detaching), keep(strategy, byte_keys, before_wait);
    TablePartition: follow(oid), keep(bound);
    ParentTable: follow(oid, copies), keep(is_reordered);
    Inheritance: follow(parents, checks), keep(columns);
    TableTuning: follow(clustered, replica, statistics), keep(parameters, is_unlogged);
    StatisticsObject: define(oid) follow(expressions, schema) each_role(owner),
        keep(name, columns, kinds, target);
    TableJob: follow(object), keep(session, attempts);
    TableLineage: follow(table) sources(sources), keep();

    IndexDescriptor: define(oid) follow(columns, options), keep(id, name, unique, primary, constraint);
    IndexColumn: , keep(column, descending, nulls_first);
    IndexOptions: follow(expressions, predicate, collation, tuning, build),
        keep(is_late, include, uses, nulls_equal, method, classes, operators, deferred, is_inverted,
            is_covering, omits_weights, is_adopted_key, class_parameters, bound);
    IndexCollation: , keep(rules, version);
    IndexTuning: follow(collations), keep(parameters, statistics);
    IndexBuild: follow(replaces), keep(phase, since, session, attempts);

    ViewDescriptor: define(oid) database(database) role(owner)
        follow(columns, query, tables, uses, settings), keep(schema, name);
    ViewField: follow(ty), keep(name);
    ViewTable: follow(oid), keep(name, schema, columns);
    ViewUse: follow(oid), keep(column);
    ViewSettings: follow(defaults, collations, triggers), keep(options);
    MaterializedView: follow(view), keep(is_populated);
    StoredSql: follow(resolved), keep(text);
    Resolutions: follow(fields, types, objects) literals(literals),
        keep(tables, columns, parameters);
    Mention: follow(kind), keep(position);

    TypeDescriptor: database(database) role(owner) follow(definition, shape, field_rules), keep(gaps);
    EnumType: define(oid, array_oid) follow(labels), keep(schema, name);
    EnumLabel: define(oid), keep(place, text);
    TypeRules: follow(domain, collation), keep(precision);
    DomainDefinition: follow(base, rules, collation, default, checks), keep(not_null);
    RangeDefinition: follow(bound, domain, partner, collation, difference), keep(is_multirange);

    RoutineDescriptor: define(oid) database(database) role(owner)
        follow(parameters, returns, domain, options, resolved, form),
        keep(schema, name);
    RoutineParameter: follow(ty, default, domain), keep(mode, name);
    RoutineOptions: follow(clauses),
        keep(is_procedure, is_plpgsql, returns_set, body, volatility, parallel, strict,
            security_definer, search_path);
    RoutineClauses: , keep(settings, cost, rows, leakproof);
    AggregateSteps: follow(transition, state, state_uses, finish, shortcut, clauses),
        keep(initial, has_extra, hints);
    AggregateClauses: follow(state_domain, sort_operator), keep(direct, is_hypothetical);
    DeclaredType: follow(ty, domain), keep();
    OperatorDescriptor: define(oid) database(database) role(owner)
        follow(operands, result, function, hints), keep(schema, name);
    CastDescriptor: define(oid) database(database) role(owner) follow(source, target, method), keep(context);
    CollationDescriptor: define(oid) database(database) role(owner) follow(definition), keep(schema, name);
    ConfigurationDescriptor: define(oid) database(database) role(owner) follow(mapping), keep(schema, name);
    DictionaryDescriptor: define(oid) database(database) role(owner) follow(template),
        keep(schema, name, options);
    OperatorHints: , keep(related, estimators, joins);
    CollationDefinition: , keep(is_icu, locales, tag, is_deterministic);

    AccessControl: protected(of) follow(lists, policies), keep(row_security, is_forced);
    AclItem: role(grantee, grantor), keep(rights, options);
    RowPolicy: define(oid) each_role(roles) follow(using, check), keep(name, commands, is_restrictive);
    PolicyCondition: follow(view), keep(has_subquery);
}

impl Renumbering<'_> {
    /// For the number of the object itself.
    fn define(&mut self, oid: &mut u32) {
        if FIRST_USER_OID <= *oid {
            *oid = *self.numbers.entry(*oid).or_insert(*oid);
        }
    }

    /// For parts of the object, and for references to other objects of the database. Each `u32` is such a reference.
    fn follow(&mut self, part: &mut impl HasOids) {
        part.renumber(self);
    }

    fn storage(&mut self, id: &mut TableId) {
        self.define(&mut id.0);
    }

    fn database(&self, oid: &mut u32) {
        *oid = self.databases.1;
    }

    fn role(&mut self, oid: &u32) {
        self.roles.insert(*oid);
    }

    fn each_role<'r>(&mut self, all: impl IntoIterator<Item = &'r mut u32>) {
        all.into_iter().for_each(|oid| self.role(oid));
    }

    fn protected(&mut self, key: &mut AccessControlKey) {
        let (database, object, defaults) = key;
        self.database(database);
        if let Some((schema, _)) = defaults {
            self.role(object);
            self.follow(schema);
        } else {
            self.follow(object);
        }
    }

    /// A source may be a temporary table.
    fn sources(&self, all: &mut [(u32, i16)]) {
        all.iter_mut().for_each(|(oid, _)| *oid = self.number(*oid).unwrap_or(*oid));
    }

    fn columns(&mut self, all: &mut [ColumnDescriptor]) {
        for column in all {
            column.missing.iter_mut().for_each(|bytes| self.encoded(bytes, &column.ty));
            self.follow(column);
        }
    }

    fn literals(&mut self, all: &mut BTreeMap<(String, u32, i32), StoredLiteral>) {
        for ((text, mut oid, typmod), StoredLiteral { mut value, positions }) in take(all) {
            match self.catalog.data_type(oid, typmod) {
                Some(ty) => self.encoded(&mut value, &ty),
                None => self.refuse("a constant of an unknown type"),
            }
            self.follow(&mut oid);
            all.insert((text, oid, typmod), StoredLiteral { value, positions });
        }
    }

    fn encoded(&mut self, bytes: &mut Vec<u8>, ty: &DataType) {
        if !contains_oids(ty) {
            return;
        }
        let is_copied = decode_field(&mut Reader::new(&take(bytes)), ty).is_ok_and(|mut value| {
            self.value(&mut value, ty);
            encode_field(bytes, ty, &value)
        });
        if !is_copied {
            self.refuse("a constant that does not fit its type");
        }
    }
}

/// A reference. One to a built-in or dropped object stays.
impl HasOids for u32 {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        work::charge(1);
        if let Some(new) = map.number(*self) {
            *self = new;
        } else if map.is_assigned
            && FIRST_USER_OID <= *self
            && map.catalog.schema_of(*self).is_some()
        {
            map.refuse("a definition that uses a temporary object or another database");
        }
    }
}

/// A descriptor stores only the number of a type. So the parts of the type stay.
impl HasOids for DataType {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        let numbers = match self {
            Self::Array(element) => return map.follow(element),
            Self::Enum(enum_type) => {
                let enum_type = Arc::make_mut(enum_type);
                [&mut enum_type.oid, &mut enum_type.array_oid]
            }
            Self::Row(row_type) => {
                let row_type = Arc::make_mut(row_type);
                [&mut row_type.oid, &mut row_type.array_oid]
            }
            Self::Range(range_type) => {
                let range_type = Arc::make_mut(range_type);
                let type_name = &mut range_type.names[usize::from(range_type.is_multirange)];
                [&mut type_name.oid, &mut type_name.array_oid]
            }
            _ if self.user_oid().is_some() => return map.refuse(&format!("the type {self}")),
            _ => return, // built in
        };
        numbers.into_iter().for_each(|oid| map.follow(oid));
    }
}

impl HasOids for CommentDescriptor {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        let Self { class, object, part, text: _, author: _ } = self;
        match (*class, *object) {
            (LARGE_OBJECTS, _) => map.database(object),
            (_, Self::PUBLIC) => map.database(part),
            _ => map.follow(object),
        }
    }
}

impl HasOids for TypeShape {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        match self {
            Self::Enum => {}
            Self::Domain(domain) => map.follow(domain),
            Self::Composite(fields) => map.follow(fields),
            Self::Range(range) => map.follow(range),
        }
    }
}

impl HasOids for RoutineForm {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        match self {
            Self::Code | Self::Constructor => {}
            Self::Aggregate(plain, moving) => {
                map.follow(plain);
                map.follow(moving);
            }
        }
    }
}

impl HasOids for CastMethod {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        match self {
            Self::Function(oid) => map.follow(oid),
            Self::Binary | Self::Text => {}
        }
    }
}

impl HasOids for MentionKind {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        match self {
            Self::ImpliedOperator(_, types) | Self::Cast(types) => {
                types.iter_mut().for_each(|oid| *oid = map.number(*oid).unwrap_or(*oid))
            }
            Self::Relation
            | Self::Collation
            | Self::Constraint
            | Self::Call(_)
            | Self::Comparison(_)
            | Self::Operator(_) => {}
        }
    }
}

/// For the types that occur beside references in pairs and maps.
macro_rules! without_numbers {
    ($($ty:ty),+) => {$(
        impl HasOids for $ty {
            fn renumber(&mut self, _: &mut Renumbering<'_>) {}
        }
    )+};
}

without_numbers!(bool, char, u8, u16, i16, usize, String);

impl<T: HasOids> HasOids for Box<T> {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        map.follow(&mut **self);
    }
}

impl<T: HasOids> HasOids for Option<T> {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        self.iter_mut().for_each(|value| map.follow(value));
    }
}

impl<T: HasOids> HasOids for Vec<T> {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        self.iter_mut().for_each(|element| map.follow(element));
    }
}

impl<A: HasOids, B: HasOids> HasOids for (A, B) {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        map.follow(&mut self.0);
        map.follow(&mut self.1);
    }
}

impl HasOids for BTreeSet<u32> {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        for mut oid in take(self) {
            map.follow(&mut oid);
            self.insert(oid);
        }
    }
}

impl<K: HasOids + Ord, V: HasOids> HasOids for BTreeMap<K, V> {
    fn renumber(&mut self, map: &mut Renumbering<'_>) {
        for mut entry in take(self) {
            map.follow(&mut entry);
            self.insert(entry.0, entry.1);
        }
    }
}
