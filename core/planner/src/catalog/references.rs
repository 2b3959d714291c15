//! The dependencies that each kind of descriptor states.
//!
//! # Source
//!
//! PostgreSQL 15: the calls of `recordDependencyOn`. We differ: a descriptor does not record the functions and types of
//! extensions in its texts, nor the columns of other views that a view reads.

use super::address::{ObjectAddress, PartKind, class};
use super::cast::{CastDescriptor, CastMethod};
use super::collation::CollationDescriptor;
use super::defined::DeclaredType;
use super::dependency::DependencyKind::{self, Automatic, Internal, Normal};
use super::dependency::{Dependency, HasReferences, Referenced};
use super::descriptor::{FIRST_USER_OID, IndexDescriptor, SequenceDescriptor, TableDescriptor};
use super::lookup::extension_of;
use super::objects::{ExtensionDescriptor, TypeDescriptor, TypeRules, TypeShape, ViewDescriptor};
use super::operator::OperatorDescriptor;
use super::publication::Publication;
use super::routine::{PLPGSQL, RoutineDescriptor, TriggerDescriptor};
use super::routine_form::RoutineForm;
use super::security::AccessControl;
use super::stored::StoredSql;
use super::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use shardforge_value::types::DataType;

/// Adds the dependencies of one object or part.
struct Dependent<'a> {
    address: ObjectAddress,
    out: &'a mut Vec<Dependency>,
}

fn of(address: ObjectAddress, out: &mut Vec<Dependency>) -> Dependent<'_> {
    Dependent { address, out }
}

impl Dependent<'_> {
    fn add(&mut self, kind: DependencyKind, referenced: Referenced) -> &mut Self {
        self.out.push(Dependency { dependent: self.address, referenced, kind });
        self
    }

    fn on(&mut self, kind: DependencyKind, referenced: ObjectAddress) -> &mut Self {
        self.add(kind, Referenced::Address(referenced))
    }

    fn schema(&mut self, name: &str) -> &mut Self {
        self.add(Normal, Referenced::Schema(name.into()))
    }

    fn columns(&mut self, kind: DependencyKind, table: u32, ids: &[u16]) -> &mut Self {
        ids.iter().fold(self, |this, id| this.on(kind, ObjectAddress::Column(table, *id)))
    }

    /// Adds the user-defined objects among some OIDs.
    fn named(&mut self, oids: impl IntoIterator<Item = u32>) -> &mut Self {
        let of_users = oids.into_iter().filter(|oid| FIRST_USER_OID <= *oid);
        of_users.fold(self, |this, oid| this.add(Normal, Referenced::Named(oid)))
    }

    /// Also adds the members of extensions. Other built-in objects cannot be dropped.
    fn objects(&mut self, class: u32, oids: impl IntoIterator<Item = u32>) -> &mut Self {
        oids.into_iter().fold(self, |this, oid| match extension_of(oid) {
            Some(_) => this.on(Normal, ObjectAddress::BuiltIn { class, oid }),
            None => this.named([oid]),
        })
    }

    fn texts<'t>(&mut self, texts: impl IntoIterator<Item = &'t StoredSql>) -> &mut Self {
        texts.into_iter().fold(self, |this, text| this.named(text.uses()))
    }

    /// Adds a type and its domain. An array of a user-defined type counts as that type.
    fn ty(&mut self, ty: &DataType, domain: Option<u32>) -> &mut Self {
        self.objects(class::TYPE, [ty.user_oid().unwrap_or_else(|| ty.oid())]).named(domain)
    }

    fn declared(&mut self, declared: &DeclaredType) -> &mut Self {
        self.ty(&declared.ty, declared.domain)
    }

    /// Adds the declared type of a column or field.
    fn column_type(&mut self, ty: &DataType, rules: TypeRules) -> &mut Self {
        match (rules.domain, ty.user_oid()) {
            (Some(oid @ ..FIRST_USER_OID), _) => {
                self.on(Normal, ObjectAddress::BuiltIn { class: class::TYPE, oid })
            }
            (Some(domain), _) => self.named([domain]),
            (None, Some(element)) if matches!(ty, DataType::Array(_)) => {
                self.on(Normal, ObjectAddress::ArrayOf(element))
            }
            (None, _) => self.ty(ty, None),
        }
    }

    /// Adds the texts, collations and operator classes of an index or a partition key.
    fn keys(&mut self, table: &TableDescriptor, index: &IndexDescriptor) -> &mut Self {
        self.texts(index.options.stored())
            .named(index.options.tuning.collations.values().copied())
            .objects(class::OPERATOR_CLASS, index.classes(table).map(|class| class.oid))
    }

    /// Adds what the query of a view or the condition of a policy uses.
    fn query(&mut self, view: &ViewDescriptor) -> &mut Self {
        let mut tables = Vec::from_iter(view.tables.iter().map(|table| table.oid));
        tables.sort_unstable();
        for used in &view.uses {
            match used.column {
                Some(id) => self.on(Normal, ObjectAddress::Column(used.oid, id)),
                None if tables.binary_search(&used.oid).is_ok() => {
                    self.on(Normal, ObjectAddress::Relation(used.oid))
                }
                None => self.named([used.oid]),
            };
        }
        self.named(view.query.resolved.literals.keys().map(|(_, ty, _)| *ty))
    }
}

/// Returns the dependencies of a column of a view. Its descriptor lacks the rules, so the graph does not contain them.
pub fn of_view_column(
    column: ObjectAddress,
    ty: &DataType,
    rules: TypeRules,
    collation: Option<u32>,
) -> Vec<Dependency> {
    let mut all = Vec::new();
    of(column, &mut all).column_type(ty, rules).named(collation);
    all
}

fn of_relation(oid: u32, schema: &str, out: &mut Vec<Dependency>) {
    of(ObjectAddress::Relation(oid), out).schema(schema);
    of(ObjectAddress::ArrayOf(oid), out).on(Internal, ObjectAddress::RowOf(oid));
}

fn of_rule(view: &ViewDescriptor, out: &mut Vec<Dependency>) {
    let relation = ObjectAddress::Relation(view.oid);
    of(ObjectAddress::Rule(view.oid), out).on(Internal, relation).on(Normal, relation).query(view);
}

/// `kind` is that of the dependency on the column.
fn of_default(
    table: u32,
    column: u16,
    kind: DependencyKind,
    text: &StoredSql,
    out: &mut Vec<Dependency>,
) {
    of(ObjectAddress::Default(table, column), out)
        .columns(kind, table, &[column])
        .columns(Normal, table, &Vec::from_iter(text.columns()))
        .texts([text]);
}

fn of_trigger(table: u32, trigger: &TriggerDescriptor, out: &mut Vec<Dependency>) {
    let address = ObjectAddress::Part(table, PartKind::Trigger, trigger.oid);
    let relation = ObjectAddress::Relation(table);
    of(address, out)
        .on(Automatic, relation)
        .columns(Normal, table, &trigger.columns)
        .texts(&trigger.condition)
        .named([trigger.function]);
    if let Some(other_table) = trigger.clauses.referenced {
        of(address, out).add(Automatic, Referenced::Named(other_table));
    }
    if trigger.clauses.is_constraint {
        let constraint = ObjectAddress::Part(table, PartKind::Constraint, trigger.oid);
        of(constraint, out).on(Internal, address).on(Automatic, relation);
    }
}

fn of_index(table: &TableDescriptor, index: &IndexDescriptor, out: &mut Vec<Dependency>) {
    let relation = ObjectAddress::Relation(table.oid);
    let part = |kind| ObjectAddress::Part(table.oid, kind, index.oid);
    let keys = index.declared_keys(table).filter_map(|key| table.columns.get(usize::from(key)));
    let keys = Vec::from_iter(keys);
    of(part(PartKind::Index), out)
        .keys(table, index)
        .named(keys.iter().filter_map(|key| key.tuning.collation));

    // The index of a constraint depends on its columns through that constraint.
    let outer = if index.constraint { PartKind::Constraint } else { PartKind::Index };
    if index.constraint {
        of(part(PartKind::Index), out).on(Internal, part(outer));
    }
    of(part(outer), out)
        .columns(Automatic, table.oid, &Vec::from_iter(keys.iter().map(|key| key.id)))
        .columns(Automatic, table.oid, &index.options.uses);
    if keys.is_empty() {
        of(part(outer), out).on(Automatic, relation);
    }

    // The copy in a partition depends on its original.
    if let Some((parent, original)) = table.parent.as_ref().zip(table.original_of(index.oid)) {
        for kind in [PartKind::Index, outer] {
            of(part(kind), out)
                .on(DependencyKind::Copy, ObjectAddress::Part(parent.oid, kind, original))
                .on(DependencyKind::Partition, relation);
        }
    }
}

/// Adds the dependencies of the checks, foreign keys, statistics objects and entries in publications.
fn of_other_parts(table: &TableDescriptor, out: &mut Vec<Dependency>) {
    let oid = table.oid;
    for check in &table.checks {
        of(ObjectAddress::Part(oid, PartKind::Constraint, check.oid), out)
            .columns(Automatic, oid, &check.columns)
            .columns(Normal, oid, &check.columns)
            .texts([&check.expr]);
    }
    for key in &table.foreign_keys {
        of(ObjectAddress::Part(oid, PartKind::ForeignKey, key.oid), out)
            .columns(Automatic, oid, &key.columns)
            .columns(Normal, key.table, &key.referenced)
            .on(Normal, ObjectAddress::Part(key.table, PartKind::Index, key.index));
    }
    for statistics in &table.tuning.statistics {
        let mut dependent = of(ObjectAddress::Part(oid, PartKind::Statistics, statistics.oid), out);
        dependent.columns(Automatic, oid, &statistics.columns).texts(&statistics.expressions);
        match statistics.schema {
            Some(schema) => dependent.on(Normal, ObjectAddress::Schema(schema)),
            None => dependent.schema(&table.schema),
        };
    }
    for entry in &table.published {
        of(ObjectAddress::Part(oid, PartKind::Publication, entry.oid), out)
            .on(Automatic, ObjectAddress::Publication(entry.publication))
            .on(Automatic, ObjectAddress::Relation(oid))
            .columns(Normal, oid, &entry.columns);
    }
}

impl HasReferences for TableDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        let oid = self.oid;
        let relation = ObjectAddress::Relation(oid);

        // The table depends on its schema, its type and its parents.
        of_relation(oid, &self.schema, out);
        of(relation, out).named(self.of_type);
        for parent in &self.inheritance.parents {
            of(relation, out).on(Normal, ObjectAddress::Relation(*parent));
        }
        if let Some(parent) = self.bounding_table() {
            of(relation, out).on(Automatic, ObjectAddress::Relation(parent));
        }

        // The columns of a partition key cannot be dropped without the table.
        if let Some(partitioning) = &self.partitioning {
            of(relation, out).keys(self, &partitioning.key);
            for column in partitioning.key.ordinals(self).filter_map(|at| self.columns.get(at)) {
                of(ObjectAddress::Column(oid, column.id), out).on(Internal, relation);
            }
        }

        // Each part states its own dependencies.
        for column in &self.columns {
            of(ObjectAddress::Column(oid, column.id), out)
                .column_type(&column.ty, column.rules)
                .named(column.tuning.collation);
            let kind = if column.is_computed() { Internal } else { Automatic };
            column.default.iter().for_each(|text| of_default(oid, column.id, kind, text, out));
        }
        self.indexes.iter().for_each(|index| of_index(self, index, out));
        self.triggers.iter().for_each(|trigger| of_trigger(oid, trigger, out));
        self.materialized.iter().for_each(|materialized| of_rule(&materialized.view, out));
        of_other_parts(self, out);
    }
}

impl HasReferences for ViewDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        of_relation(self.oid, &self.schema, out);
        of_rule(self, out);
        for (at, text) in &self.settings.defaults {
            of_default(self.oid, *at as u16, Automatic, text, out);
        }
        self.settings.triggers.iter().for_each(|trigger| of_trigger(self.oid, trigger, out));
    }
}

impl HasReferences for SequenceDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        let mut sequence = of(ObjectAddress::Relation(self.oid), out);
        sequence.schema(&self.schema);
        if let Some((table, column)) = self.owned_by {
            sequence.columns(Automatic, table, &[column]);
        }
    }
}

impl HasReferences for TypeDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        let oid = self.definition.oid;
        let address = ObjectAddress::Type(oid);
        of(address, out).schema(&self.definition.schema);
        of(ObjectAddress::ArrayOf(oid), out).on(Internal, address);
        match &self.shape {
            TypeShape::Enum => {}
            TypeShape::Range(range) if range.is_multirange => {
                of(address, out).on(Internal, ObjectAddress::Type(range.partner));
            }
            TypeShape::Range(range) => {
                of(address, out).ty(&range.bound, range.domain).named([range.difference]);
            }
            TypeShape::Composite(fields) => {
                for ((_, ty), at) in fields.iter().zip(0..) {
                    let rules = self.field_rules.get(usize::from(at)).copied().unwrap_or_default();
                    of(ObjectAddress::Field(oid, at), out)
                        .column_type(ty, rules)
                        .named(rules.collation);
                }
            }
            TypeShape::Domain(domain) => {
                of(address, out)
                    .ty(&domain.base, domain.rules.domain)
                    .named(domain.collation)
                    .texts(&domain.default);
                for check in &domain.checks {
                    of(ObjectAddress::DomainCheck(oid, check.oid), out)
                        .on(Automatic, address)
                        .texts([&check.expr]);
                }
            }
        }
    }
}

/// A body in a string has no dependencies.
impl HasReferences for RoutineDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        let mut routine = of(ObjectAddress::Routine(self.oid), out);
        routine.schema(&self.schema).ty(&self.returns, self.domain).texts(&self.standard_body());
        for parameter in &self.parameters {
            routine.ty(&parameter.ty, parameter.domain).texts(&parameter.default);
        }
        if self.options.is_plpgsql {
            routine.on(Normal, ObjectAddress::BuiltIn { class: class::LANGUAGE, oid: PLPGSQL });
        }
        match &self.form {
            RoutineForm::Code => {}
            RoutineForm::Constructor => {
                routine.on(Internal, ObjectAddress::Type(self.returns.oid()));
            }
            RoutineForm::Aggregate(plain, moving) => {
                for steps in moving.iter().chain([plain]) {
                    let functions = [Some(steps.transition), steps.finish, steps.shortcut];
                    routine
                        .objects(class::ROUTINE, functions.into_iter().flatten())
                        .objects(class::OPERATOR, steps.clauses.sort_operator)
                        .named(steps.state_uses);
                }
            }
        }
    }
}

impl HasReferences for OperatorDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        let mut operator = of(ObjectAddress::Operator(self.oid), out);
        operator.schema(&self.schema).objects(class::ROUTINE, [self.function]);
        for declared in self.operands.iter().chain([&self.result]) {
            operator.declared(declared);
        }
    }
}

impl HasReferences for CastDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        let mut cast = of(ObjectAddress::Cast(self.oid), out);
        cast.declared(&self.source).declared(&self.target);
        if let CastMethod::Function(function) = self.method {
            cast.objects(class::ROUTINE, [function]);
        }
    }
}

impl HasReferences for CollationDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        of(ObjectAddress::Collation(self.oid), out).schema(&self.schema);
    }
}

impl HasReferences for ConfigurationDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        of(ObjectAddress::Configuration(self.oid), out)
            .schema(&self.schema)
            .objects(class::DICTIONARY, self.mapping.values().flatten().copied());
    }
}

impl HasReferences for DictionaryDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        of(ObjectAddress::Dictionary(self.oid), out)
            .schema(&self.schema)
            .objects(class::TEMPLATE, [self.template]);
    }
}

impl HasReferences for ExtensionDescriptor {
    fn references(&self, out: &mut Vec<Dependency>) {
        of(ObjectAddress::Extension(self.oid), out).schema(&self.schema);
    }
}

impl HasReferences for Publication {
    fn references(&self, out: &mut Vec<Dependency>) {
        for (schema, entry) in &self.schemas {
            of(ObjectAddress::PublishedSchema(self.oid, *entry), out)
                .on(Automatic, ObjectAddress::Publication(self.oid))
                .on(Automatic, ObjectAddress::Schema(*schema));
        }
    }
}

impl HasReferences for AccessControl {
    fn references(&self, out: &mut Vec<Dependency>) {
        let table = self.of.1;
        for policy in &self.policies {
            let mut dependent = of(ObjectAddress::Part(table, PartKind::Policy, policy.oid), out);
            dependent.on(Automatic, ObjectAddress::Relation(table));
            for view in policy.views() {
                dependent.query(view);
            }
        }
    }
}
