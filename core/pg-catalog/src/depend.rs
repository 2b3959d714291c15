//! The rows of `pg_depend`. pg_dump sorts the objects of a database by them.

use crate::lineage::WithSystemViews;
use crate::operators::OPERATORS;
use crate::relations::default_oid;
use crate::routines::PLPGSQL;
use crate::rows::Source;
use shardforge_base::budget;
use shardforge_planner::bind::keyed_tables;
use shardforge_planner::catalog::descriptor::{
    FIRST_USER_OID, IndexDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::objects::{TypeDescriptor, TypeRules, TypeShape, ViewDescriptor};
use shardforge_planner::catalog::operator_class::OperatorClass;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_value::datum::Row;
use shardforge_value::functions;
use shardforge_value::search::dictionary::TextDictionary;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::TYPES;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The classes of objects: the OIDs of their system tables.
const TYPE: u32 = 1247;
const FUNCTION: u32 = 1255;
const RELATION: u32 = 1259;
const METHOD: u32 = 2601;
const DEFAULT: u32 = 2604;
const CAST: u32 = 2605;
const CONSTRAINT: u32 = 2606;
const LANGUAGE: u32 = 2612;
const SCHEMA: u32 = 2615;
const CLASS: u32 = 2616;
const OPERATOR: u32 = 2617;
const RULE: u32 = 2618;
const TRIGGER: u32 = 2620;
const FAMILY: u32 = 2753;
const EXTENSION: u32 = 3079;
const POLICY: u32 = 3256;
const STATISTICS: u32 = 3381;
const DICTIONARY: u32 = 3600;
const TEMPLATE: u32 = 3764;

/// A class, an OID, and the number of a column or 0.
type Address = (u32, u32, i32);

fn column(table: u32, id: u16) -> Address {
    (RELATION, table, i32::from(id) + 1)
}

/// The dependencies that the query may need: each has a user, what it uses, and the letter of its kind.
struct Edges<'a> {
    source: &'a Source<'a>,
    all: BTreeSet<(Address, Address, &'static str)>,
}

pub(crate) fn dependencies(source: &Source<'_>) -> Vec<Row> {
    let catalog = &source.catalog;
    let database = source.database;
    let mut edges = Edges { source, all: BTreeSet::new() };

    // Collect the edges of each kind of object. The letters are PostgreSQL's values of `deptype`:
    // n is normal, a automatic, i internal, e a member of an extension, and x DEPENDS ON EXTENSION.
    catalog
        .types(database)
        .for_each(|user_type| edges.of_type(&user_type.descriptor, &user_type.ty));
    for routine in catalog.routines(database) {
        let address = (routine.form.class(), routine.oid, 0);
        edges.uses(address, routine.uses());
        if routine.kind() != "cast" {
            edges.in_schema(address, &routine.schema);
        }
        if routine.options.is_plpgsql {
            edges.add(address, (LANGUAGE, PLPGSQL, 0), "n");
        }
        if catalog.range_of_part(routine.oid).is_some() {
            edges.add(address, (TYPE, routine.returns.oid(), 0), "i");
        }
    }
    catalog.relations(database).for_each(|relation| edges.of_relation(relation));
    catalog.queries(database).for_each(|view| edges.of_rule(view));
    for access_control in catalog
        .security
        .access_controls
        .values()
        .filter(|access_control| access_control.of.0 == database)
    {
        for policy in &access_control.policies {
            edges.add((POLICY, policy.oid, 0), (RELATION, access_control.of.1, 0), "a");
            policy.views().for_each(|view| edges.of_query((POLICY, policy.oid, 0), view));
        }
    }
    for extension in catalog.extensions(database) {
        edges.in_schema((EXTENSION, extension.oid, 0), &extension.schema);
        for oid in extension.dependents.iter().copied() {
            let routine = catalog.routine(oid).map(|routine| routine.form.class());
            let trigger = catalog.table_of_part(database, oid).map(|_| TRIGGER);
            if let Some(class) =
                routine.or(trigger).or(catalog.relation_by_oid(oid).map(|_| RELATION))
            {
                edges.add((class, oid, 0), (EXTENSION, extension.oid, 0), "x");
            }
        }
        for oid in extension.members.iter().copied() {
            let is_schema = catalog.schemas(database).any(|schema| schema.oid == oid);
            let class = if is_schema { SCHEMA } else { edges.class_of(oid) };
            edges.add((class, oid, 0), (EXTENSION, extension.oid, 0), "e");
        }
    }
    edges.of_built_in_members();
    let line = |(user, used, kind): (Address, Address, &str)| {
        let line =
            source.line().oid("classid", user.0).oid("objid", user.1).int4("objsubid", user.2);
        let line =
            line.oid("refclassid", used.0).oid("refobjid", used.1).int4("refobjsubid", used.2);
        line.text("deptype", kind).done()
    };
    edges.all.into_iter().map(line).collect()
}

impl Edges<'_> {
    fn add(&mut self, user: Address, used: Address, kind: &'static str) {
        if self.source.wants("objid", user.1) && self.source.wants("refobjid", used.1) {
            self.all.insert((user, used, kind));
        }
    }

    fn of_built_in_members(&mut self) {
        let catalog = &self.source.catalog;
        let database = self.source.database;
        let scope = super::scope(self.source.context, catalog);

        // The array type of an extension's type depends internally on that type.
        for built_in_type in
            TYPES.iter().filter(|built_in_type| scope.extension_schema(built_in_type.oid).is_some())
        {
            let array = DataType::array_of(DataType::compound(built_in_type.oid)).oid();
            self.add((TYPE, array, 0), (TYPE, built_in_type.oid, 0), "i");
        }

        // Skip the list of all built-in objects if the query selects no extension.
        let extensions = Vec::from_iter(
            catalog
                .extensions(database)
                .filter(|extension| self.source.wants("refobjid", extension.oid)),
        );
        if extensions.is_empty() {
            return;
        }
        let classes =
            OperatorClass::all().flat_map(|class| [(CLASS, class.oid), (FAMILY, class.family.0)]);
        let dictionaries = TextDictionary::built_in()
            .flat_map(|dictionary| [(DICTIONARY, dictionary.oid), (TEMPLATE, dictionary.template)]);
        let casts = super::fixed::built_in_casts(scope);
        // The third number is the OID that decides the extension.
        let all = (TYPES.iter().map(|ty| (TYPE, ty.oid)).chain(classes).chain(dictionaries))
            .chain(super::index_methods(catalog, database).map(|method| (METHOD, method.0)))
            .chain(
                functions::all()
                    .iter()
                    .filter(|function| !function.internal)
                    .map(|function| (FUNCTION, function.oid)),
            )
            .map(|(class, oid)| (class, oid, oid))
            .chain(OPERATORS.iter().map(|operator| (OPERATOR, operator.oid, operator.function.oid)))
            .chain(casts.map(|(oid, (from, to, _))| (CAST, oid, *from.max(to))));

        // Each object of a selected extension is a member of it.
        for (class, oid, member) in all {
            if let Some(extension) = extension_of(member)
                .and_then(|name| extensions.iter().find(|extension| extension.name == name))
            {
                self.add((class, oid, 0), (EXTENSION, extension.oid, 0), "e");
            }
        }
    }

    fn in_schema(&mut self, user: Address, schema: &str) {
        self.add(user, (SCHEMA, self.source.namespace(schema), 0), "n");
    }

    fn on_columns(&mut self, user: Address, table: u32, ids: &[u16], kind: &'static str) {
        ids.iter().for_each(|id| self.add(user, column(table, *id), kind));
    }

    /// Adds the user-defined objects among some OIDs.
    fn uses(&mut self, user: Address, oids: impl IntoIterator<Item = u32>) {
        for oid in oids
            .into_iter()
            .filter(|oid| FIRST_USER_OID <= *oid && super::views::by_type(*oid).is_none())
        {
            self.add(user, (self.class_of(oid), oid, 0), "n");
        }
    }

    fn class_of(&self, oid: u32) -> u32 {
        let catalog = &self.source.catalog;
        let index = catalog.relation_by_oid(oid).and_then(Relation::index);
        match (catalog.routine(oid), catalog.type_by_oid(oid)) {
            (Some(routine), _) => routine.form.class(),
            (_, Some(_)) => TYPE,
            (None, None) if index.is_some_and(|index| index.constraint) => CONSTRAINT,
            (None, None) => RELATION,
        }
    }

    fn of_type(&mut self, ty: &TypeDescriptor, values: &DataType) {
        let address = (TYPE, ty.definition.oid, 0);
        self.in_schema(address, &ty.definition.schema);
        self.add((TYPE, ty.definition.array_oid, 0), address, "i");
        match self.source.catalog.range_of_part(address.1) {
            Some(range) => self.add(address, (TYPE, range, 0), "i"),
            None => self.uses(address, ty.uses()),
        }
        if let (TypeShape::Composite(_), DataType::Row(row)) = (&ty.shape, values) {
            for (id, (at, field)) in (0..).zip(row.types().enumerate()) {
                let collation = self.source.catalog.field_collation(row, at);
                self.of_column(column(address.1, id), field, row.rules_at(at), collation);
            }
        }
        if let TypeShape::Domain(domain) = &ty.shape {
            domain
                .checks
                .iter()
                .for_each(|check| self.add((CONSTRAINT, check.oid, 0), address, "a"));
        }
    }

    fn of_relation(&mut self, relation: &Relation) {
        let address = (RELATION, relation.oid(), 0);
        match relation {
            Relation::Index(table, at) => return self.of_index(table, &table.indexes[*at]),
            Relation::Sequence(sequence) => self.of_sequence(sequence),
            Relation::Table(table) => self.of_table(table),
            Relation::View(view) => {
                self.of_row_type(view.oid);
                self.of_view_columns(view);
                if let Some(table) = self.source.catalog.table_or_view(view.oid) {
                    self.of_defaults_and_triggers(table);
                }
            }
        }
        self.in_schema(address, relation.schema());
    }

    /// A relation and its row type have one OID. No row connects them, because many queries of tools ignore the classes.
    fn of_row_type(&mut self, oid: u32) {
        if self.source.wants("refobjid", oid)
            && let Some(ty) = self.source.catalog.row_type(oid)
        {
            self.add((TYPE, DataType::array_of(ty).oid(), 0), (TYPE, oid, 0), "i");
        }
    }

    fn of_view_columns(&mut self, view: &Rc<ViewDescriptor>) {
        if !self.source.wants("objid", view.oid) {
            return;
        }
        let rules = super::types::view_rules(self.source, view);
        for (id, (view_column, rules)) in (0..).zip(view.columns.iter().zip(&*rules)) {
            let collation = view.settings.collations.get(&usize::from(id)).copied();
            self.of_column(column(view.oid, id), &view_column.ty, *rules, collation);
        }
    }

    /// Adds the type and the collation of a column. A row type is a dependency on its relation: see [`Self::of_row_type`].
    fn of_column(
        &mut self,
        user: Address,
        ty: &DataType,
        rules: TypeRules,
        collation: Option<u32>,
    ) {
        let oid = super::types::declared(ty, rules).0;
        match rules.domain.or(ty.user_oid()) {
            Some(type_oid) if self.source.catalog.relation_by_oid(type_oid).is_some() => {
                self.uses(user, [type_oid])
            }
            None if extension_of(oid).is_none() => {}
            _ => self.add(user, (TYPE, oid, 0), "n"),
        }
        self.uses(user, collation);
    }

    fn of_sequence(&mut self, sequence: &SequenceDescriptor) {
        let Some((table, id)) = sequence.owned_by else { return };
        let generated = self
            .source
            .catalog
            .table_by_oid(table)
            .and_then(|descriptor| descriptor.column_by_id(id)?.generated);
        self.add((RELATION, sequence.oid, 0), column(table, id), generated.map_or("a", |_| "i"));
    }

    fn of_table(&mut self, table: &TableDescriptor) {
        let oid = table.oid;
        let address = (RELATION, table.oid, 0);

        // The table depends on its parents and its type, and each column on its own type and collation.
        self.of_row_type(oid);
        self.uses(address, table.inheritance.parents.iter().copied().chain(table.of_type));
        if let Some(parent) = self.source.catalog.parent_of(table) {
            self.add(address, (RELATION, parent.oid, 0), "a");
        }
        for table_column in &table.columns {
            self.of_column(
                column(oid, table_column.id),
                &table_column.ty,
                table_column.rules,
                table_column.tuning.collation,
            );
        }

        // The columns of a partition key depend internally on the table.
        if let Some(partitioning) = &table.partitioning {
            let keys = partitioning
                .key
                .declared_keys(table)
                .filter_map(|key| table.columns.get(usize::from(key)));
            for id in keys.map(|key| key.id).chain(partitioning.key.options.uses.iter().copied()) {
                self.add(column(oid, id), address, "i");
            }
            self.uses(address, partitioning.key.options.stored().flat_map(|text| text.uses()));
        }

        // Constraints and statistics objects depend on their columns.
        for check in &table.checks {
            let user = (CONSTRAINT, check.oid, 0);
            self.on_columns(user, oid, &check.columns, "a");
            self.on_columns(user, oid, &check.columns, "n");
            self.uses(user, check.expr.uses());
        }
        for key in &table.foreign_keys {
            let user = (CONSTRAINT, key.oid, 0);
            self.on_columns(user, oid, &key.columns, "a");
            self.on_columns(user, key.table, &key.referenced, "n");
            self.add(user, (RELATION, key.index, 0), "n");
        }
        for statistics in &table.tuning.statistics {
            self.on_columns((STATISTICS, statistics.oid, 0), oid, &statistics.columns, "a");
            self.in_schema(
                (STATISTICS, statistics.oid, 0),
                &statistics.schema_in(table, &self.source.catalog),
            );
        }
        self.of_defaults_and_triggers(table);
    }

    fn of_defaults_and_triggers(&mut self, table: &TableDescriptor) {
        for table_column in table
            .columns
            .iter()
            .filter(|table_column| table_column.generated.is_none() || table_column.is_computed())
        {
            let Some(default) = table_column
                .default
                .as_ref()
                .filter(|_| !table_column.follows_domain(&self.source.catalog))
            else {
                continue;
            };
            let user = (DEFAULT, default_oid(table, table_column.id), 0);
            self.add(
                user,
                column(table.oid, table_column.id),
                if table_column.is_computed() { "i" } else { "a" },
            );
            default
                .resolved
                .columns
                .values()
                .flatten()
                .for_each(|id| self.add(user, column(table.oid, *id), "n"));
            self.uses(user, default.uses());
        }
        for trigger in &table.triggers {
            let user = (TRIGGER, trigger.oid, 0);
            self.add(user, (RELATION, table.oid, 0), "a");
            self.on_columns(user, table.oid, &trigger.columns, "n");
            self.uses(
                user,
                trigger.condition.iter().flat_map(|text| text.uses()).chain([trigger.function]),
            );
            if trigger.clauses.is_constraint {
                self.add((CONSTRAINT, trigger.oid, 0), user, "i");
                self.add((CONSTRAINT, trigger.oid, 0), (RELATION, table.oid, 0), "a");
            }
        }
    }

    fn of_index(&mut self, table: &TableDescriptor, index: &IndexDescriptor) {
        let address = (RELATION, index.oid, 0);
        let whole = (RELATION, table.oid, 0);
        let user = if index.constraint { (CONSTRAINT, index.oid, 0) } else { address };
        if index.constraint {
            self.add(address, user, "i");
        }
        let keys =
            || index.declared_keys(table).filter_map(|key| table.columns.get(usize::from(key)));
        keys().for_each(|key| self.add(user, column(table.oid, key.id), "a"));
        if keys().next().is_none() {
            self.add(user, whole, "a");
        }
        self.on_columns(user, table.oid, &index.options.uses, "a");
        self.uses(
            address,
            keys()
                .filter_map(|key| key.tuning.collation)
                .chain(index.options.tuning.collations.values().copied()),
        );
        self.uses(address, index.options.stored().flat_map(|text| text.uses()));
        let scope = super::scope(self.source.context, &self.source.catalog);
        for class in
            index.classes(table).filter(|class| scope.extension_schema(class.oid).is_some())
        {
            self.add(address, (CLASS, class.oid, 0), "n");
        }
        let Some(original) = table.original_of(index.oid) else { return };
        for part in [address, user] {
            self.add(part, (part.0, original, 0), "P");
            self.add(part, whole, "S");
        }
    }

    /// A relation has a row of its own only if none of its columns has one.
    fn of_query(&mut self, user: Address, view: &ViewDescriptor) {
        let all = super::lineage::of_query(self.source, view);
        let has_columns = |oid: u32| all.range((oid, 1)..=(oid, i16::MAX)).next().is_some();
        for (oid, number) in all.iter().filter(|(oid, number)| *number != 0 || !has_columns(*oid)) {
            self.add(user, (self.class_of(*oid), *oid, (*number).into()), "n");
        }
    }

    fn of_rule(&mut self, view: &ViewDescriptor) {
        let rule = (RULE, view.oid, 0);
        let catalog = &self.source.catalog;
        self.of_query(rule, view);
        // pg_dump creates primary keys after the data. The views of earlier programs have not recorded those on which they rely.
        if view.query.text.to_lowercase().contains("group") {
            let names = WithSystemViews(super::scope(self.source.context, catalog));
            let tables = budget::bounded(|| keyed_tables(view, &names)).unwrap_or_default();
            let key = |oid| Some(catalog.table_by_oid(oid)?.declared_key()?.oid);
            self.uses(rule, tables.into_iter().filter_map(key));
        }
        self.add(rule, (RELATION, view.oid, 0), "i");
        self.add(rule, (RELATION, view.oid, 0), "n");
    }
}

/// `pg_rewrite`: the rule of each view, which has the view's OID.
pub(crate) fn rules(source: &Source<'_>) -> Vec<Row> {
    let line = |view: &ViewDescriptor| {
        source
            .line()
            .oid("oid", view.oid)
            .text("rulename", "_RETURN")
            .oid("ev_class", view.oid)
            .text("ev_qual", "<>")
            .text("ev_type", "1")
            .text("ev_enabled", "O")
            .bool("is_instead", true)
            .done()
    };
    source.catalog.queries(source.database).map(line).collect()
}
