//! The rows of `pg_depend`: the graph of the catalog in PostgreSQL's terms. pg_dump sorts the objects of a database by them.

use std::collections::BTreeSet;

use crate::operators::OPERATORS;
use crate::relations::{default_oid, has_stored_default};
use crate::rows::Source;
use shardforge_planner::catalog::address::{ObjectAddress, PartKind, class};
use shardforge_planner::catalog::dependency::{Dependency, DependencyKind, Referenced};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::operator_class::OperatorClass;
use shardforge_planner::catalog::references::of_view_column;
use shardforge_value::datum::Row;
use shardforge_value::functions;
use shardforge_value::search::dictionary::TextDictionary;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::TYPES;

/// The columns for one side of a row: a class, an OID, and the number of a column or 0.
type Side = (u32, u32, i32);

/// The rows that the query may need: the dependent side, the referenced side, and the letter of the kind.
struct DependRows<'a> {
    source: &'a Source<'a>,
    all: BTreeSet<(Side, Side, char)>,
}

pub(crate) async fn dependencies(source: &Source<'_>) -> Vec<Row> {
    let mut rows = DependRows { source, all: BTreeSet::new() };
    for edge in source.catalog.dependencies(source.database) {
        rows.add_edge(&edge);
        source.context.tick(1).await;
    }
    rows.add_columns_of_views().await;
    rows.add_built_in_members();

    // A query has a row for a whole relation only if it has none for a column of that relation.
    let is_shown = |(user, used, kind): &&(Side, Side, char)| {
        let columns = (*user, (used.0, used.1, 1), 'n')..=(*user, (used.0, used.1, i32::MAX), 'n');
        !matches!((user.0, used.2, kind), (class::RULE | class::POLICY, 0, 'n'))
            || rows.all.range(columns).next().is_none()
    };
    let line = |(user, used, kind): &(Side, Side, char)| {
        let line =
            source.line().oid("classid", user.0).oid("objid", user.1).int4("objsubid", user.2);
        let line =
            line.oid("refclassid", used.0).oid("refobjid", used.1).int4("refobjsubid", used.2);
        line.text("deptype", &kind.to_string()).done()
    };
    source.collect(&mut rows.all.iter().filter(is_shown).map(line)).await
}

impl DependRows<'_> {
    fn add(&mut self, user: Side, used: Side, kind: DependencyKind) {
        if self.source.wants("objid", user.1) && self.source.wants("refobjid", used.1) {
            self.all.insert((user, used, char::from(kind as u8)));
        }
    }

    fn add_edge(&mut self, edge: &Dependency) {
        if edge.referenced.oid().is_some_and(|oid| !self.may_want_referenced(oid)) {
            return;
        }
        let Some((user, used)) = self.side(edge.dependent).zip(self.referenced(&edge.referenced))
        else {
            return;
        };
        let kind = if self.is_identity(edge) { DependencyKind::Internal } else { edge.kind };
        self.add(user, used, kind);
        // No row connects a composite type with its fields. So pg_dump needs their dependencies for the type too.
        if let ObjectAddress::Field(oid, _) = edge.dependent {
            self.add((class::TYPE, oid, 0), used, kind);
        }
    }

    /// False if the query needs no row that refers to the relation with this OID.
    fn may_want_referenced(&self, oid: u32) -> bool {
        self.source.wants("refobjid", oid) || self.source.catalog.relation_by_oid(oid).is_none()
    }

    /// Whether the dependency is that of a sequence on its identity column.
    fn is_identity(&self, edge: &Dependency) -> bool {
        let (ObjectAddress::Relation(_), Referenced::Address(ObjectAddress::Column(table, id))) =
            (edge.dependent, &edge.referenced)
        else {
            return false;
        };
        let table = self.source.catalog.table_by_oid(*table);
        table.and_then(|table| table.column_by_id(*id)?.generated).is_some()
    }

    /// Returns `None` for a default that PostgreSQL does not store: that of an identity column or of a domain.
    fn side(&self, address: ObjectAddress) -> Option<Side> {
        let catalog = &self.source.catalog;
        let (oid, number) = match address {
            ObjectAddress::Column(oid, id) | ObjectAddress::Field(oid, id) => {
                (oid, i32::from(id) + 1)
            }
            ObjectAddress::Default(oid, id) => {
                let table = catalog.table_or_view(oid)?;
                let column = table.column_by_id(id)?;
                let is_stored = has_stored_default(column) && !column.follows_domain(catalog);
                (is_stored.then(|| default_oid(table, id))?, 0)
            }
            ObjectAddress::ArrayOf(oid) => match catalog.row_type(oid) {
                Some(row_type) => (DataType::array_of(row_type).oid(), 0),
                None => (catalog.type_by_oid(oid)?.descriptor.definition.array_oid, 0),
            },
            _ => (address.oid(), 0),
        };
        Some((address.class(), oid, number))
    }

    /// Returns `None` if the object does not exist.
    fn referenced(&self, referenced: &Referenced) -> Option<Side> {
        let catalog = &self.source.catalog;
        self.side(match *referenced {
            Referenced::Schema(ref name) => ObjectAddress::Schema(self.source.namespace(name)),
            Referenced::Named(oid) => catalog.address(oid)?,
            // No row connects a relation with its row type: both have one OID, and many queries of tools ignore the classes.
            // So a user of the type depends on the relation.
            Referenced::Address(ObjectAddress::ArrayOf(oid)) => match catalog.address(oid)? {
                relation @ ObjectAddress::Relation(_) => relation,
                _ => ObjectAddress::ArrayOf(oid),
            },
            Referenced::Address(schema @ ObjectAddress::Schema(oid)) => {
                catalog.secured(self.source.database, oid).map(|_| schema)?
            }
            Referenced::Address(address) => address,
        })
    }

    /// Adds what only a bound query shows: the domains of a view's columns, and the columns of views that a query reads.
    async fn add_columns_of_views(&mut self) {
        let source = self.source;
        for view in source.catalog.views(source.database) {
            if !source.wants("objid", view.oid) {
                continue;
            }
            let rules = super::types::view_rules(source, view);
            for (id, (column, rules)) in (0..).zip(view.columns.iter().zip(&*rules)) {
                let collation = view.settings.collations.get(&usize::from(id)).copied();
                let address = ObjectAddress::Column(view.oid, id);
                for edge in of_view_column(address, &column.ty, *rules, collation) {
                    self.add_edge(&edge);
                }
            }
            source.context.tick(view.columns.len()).await;
        }
        for view in source.catalog.queries(source.database) {
            self.add_read_columns(ObjectAddress::Rule(view.oid), view).await;
        }
        for access_control in source.catalog.security.access_controls.values() {
            let (database, table, _) = access_control.of;
            for policy in access_control.policies.iter().filter(|_| database == source.database) {
                let address = ObjectAddress::Part(table, PartKind::Policy, policy.oid);
                for view in policy.views() {
                    self.add_read_columns(address, view).await;
                }
            }
        }
    }

    async fn add_read_columns(&mut self, user: ObjectAddress, view: &ViewDescriptor) {
        if !self.source.wants("objid", user.oid()) {
            return;
        }
        for (oid, number) in super::lineage::of_query(self.source, view) {
            if number != 0 {
                let column = (class::RELATION, oid, number.into());
                self.add((user.class(), user.oid(), 0), column, DependencyKind::Normal);
            }
        }
        self.source.context.tick(1 + view.uses.len()).await;
    }

    fn add_built_in_members(&mut self) {
        let catalog = &self.source.catalog;
        let database = self.source.database;
        let scope = super::scope(self.source.context, catalog);

        // The array type of an extension's type depends internally on that type.
        for built_in_type in
            TYPES.iter().filter(|built_in_type| scope.extension_schema(built_in_type.oid).is_some())
        {
            let array = DataType::array_of(DataType::compound(built_in_type.oid)).oid();
            self.add(
                (class::TYPE, array, 0),
                (class::TYPE, built_in_type.oid, 0),
                DependencyKind::Internal,
            );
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
        let classes = OperatorClass::all().flat_map(|class| {
            [(class::OPERATOR_CLASS, class.oid), (class::OPERATOR_FAMILY, class.family.0)]
        });
        let dictionaries = TextDictionary::built_in().flat_map(|dictionary| {
            [(class::DICTIONARY, dictionary.oid), (class::TEMPLATE, dictionary.template)]
        });
        let casts = super::fixed::built_in_casts(scope);
        // The third number is the OID that decides the extension.
        let all = (TYPES.iter().map(|ty| (class::TYPE, ty.oid)).chain(classes).chain(dictionaries))
            .chain(
                super::index_methods(catalog, database)
                    .map(|method| (class::ACCESS_METHOD, method.0)),
            )
            .chain(
                functions::all()
                    .iter()
                    .filter(|function| !function.internal)
                    .map(|function| (class::ROUTINE, function.oid)),
            )
            .map(|(class, oid)| (class, oid, oid))
            .chain(
                OPERATORS
                    .iter()
                    .map(|operator| (class::OPERATOR, operator.oid, operator.function.oid)),
            )
            .chain(casts.map(|(oid, (from, to, _))| (class::CAST, oid, *from.max(to))));

        // Each object of a selected extension is a member of it.
        for (class, oid, member) in all {
            if let Some(extension) = extension_of(member)
                .and_then(|name| extensions.iter().find(|extension| extension.name == name))
            {
                self.add(
                    (class, oid, 0),
                    (class::EXTENSION, extension.oid, 0),
                    DependencyKind::Member,
                );
            }
        }
    }
}

/// `pg_rewrite`: the rule of each view, which has the view's OID.
pub(crate) fn rules(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |view: &ViewDescriptor| {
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
    source.catalog.queries(source.database).map(line)
}
