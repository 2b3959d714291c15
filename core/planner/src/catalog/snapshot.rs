//! Catalog snapshot: the whole catalog at one version, immutable and shared by sessions. The module `load` makes it.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use super::cast::CastDescriptor;
use super::collation::CollationDescriptor;
use super::compiled::CompiledCache;
use super::dependency::DependencyGraph;
use super::descriptor::{DatabaseDescriptor, IndexDescriptor, SequenceDescriptor, TableDescriptor};
use super::objects::{
    CommentDescriptor, DefaultSetting, ExtensionDescriptor, SchemaDescriptor, TableLineage,
    TypeDescriptor, ViewDescriptor,
};
use super::operator::OperatorDescriptor;
use super::publication::Publication;
use super::relation_key::RelationKey;
use super::routine::RoutineDescriptor;
use super::security::SecurityCatalog;
use super::standard_domains::is_standard_domain;
use super::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use super::update::CatalogRows;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_base::id::TableId;
use shardforge_base::key::Key;
use shardforge_base::shared_map::SharedMap;
use shardforge_value::types::DataType;
use shardforge_value::types::record::{RELATION_ARRAYS, RowType};

mod late;

/// The schema of users' tables.
pub const PUBLIC: &str = "public";
/// The schema of PostgreSQL's system views.
pub const PG_CATALOG: &str = "pg_catalog";
/// The schema of the views that the SQL standard defines.
pub const INFORMATION_SCHEMA: &str = "information_schema";

/// The oid of the predefined role `pg_database_owner`, which owns the schema `public`.
pub const DATABASE_OWNER: u32 = 6171;

/// The schemas that every database has without a row in the catalog: name, oid and owner.
const BUILT_IN: [(&str, u32, u32); 3] = [
    (PG_CATALOG, 11, SUPERUSER_OID),
    (PUBLIC, 2200, DATABASE_OWNER),
    (INFORMATION_SCHEMA, 13_000, SUPERUSER_OID),
];

/// What the name of a relation refers to.
#[derive(Clone, Debug)]
pub enum Relation {
    /// A table.
    Table(Rc<TableDescriptor>),
    /// An index: its table and its position in `indexes`.
    Index(Rc<TableDescriptor>, usize),
    /// A sequence.
    Sequence(Rc<SequenceDescriptor>),
    /// A view.
    View(Rc<ViewDescriptor>),
}

impl Relation {
    /// Its number.
    pub fn oid(&self) -> u32 {
        match self {
            Self::Table(table) => table.oid,
            Self::Index(table, at) => table.indexes[*at].oid,
            Self::Sequence(sequence) => sequence.oid,
            Self::View(view) => view.oid,
        }
    }

    /// Its schema.
    pub fn schema(&self) -> &str {
        match self {
            Self::Table(table) | Self::Index(table, _) => &table.schema,
            Self::Sequence(sequence) => &sequence.schema,
            Self::View(view) => &view.schema,
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        match self {
            Self::Table(table) => &table.name,
            Self::Index(table, at) => &table.indexes[*at].name,
            Self::Sequence(sequence) => &sequence.name,
            Self::View(view) => &view.name,
        }
    }

    /// Number of its database.
    pub fn database(&self) -> u32 {
        match self {
            Self::Table(table) | Self::Index(table, _) => table.database,
            Self::Sequence(sequence) => sequence.database,
            Self::View(view) => view.database,
        }
    }

    /// The role that owns it.
    pub fn owner(&self) -> u32 {
        match self {
            Self::Table(table) | Self::Index(table, _) => table.owner,
            Self::Sequence(sequence) => sequence.owner,
            Self::View(view) => view.owner,
        }
    }

    /// Returns the ids under which transactions lock it. That of a table is the id of its rows, and other relations use their OIDs.
    /// A materialized view has both, because REFRESH CONCURRENTLY gives it new storage while readers keep their locks.
    pub fn lock_ids(&self) -> impl Iterator<Item = TableId> + use<> {
        let by_oid = Some(TableId(self.oid()));
        let ids = match self {
            Self::Table(table) => [
                by_oid.filter(|id| table.materialized.is_some() && *id != table.id),
                Some(table.id),
            ],
            Self::Sequence(_) | Self::View(_) => [by_oid, None],
            Self::Index(..) => [None, None],
        };
        ids.into_iter().flatten()
    }

    /// Returns the descriptor if the relation is an index.
    pub fn index(&self) -> Option<&IndexDescriptor> {
        match self {
            Self::Index(table, at) => table.indexes.get(*at),
            Self::Table(_) | Self::Sequence(_) | Self::View(_) => None,
        }
    }
}

/// A user-defined type: its descriptor, and the type for columns and expressions.
#[derive(Clone, Debug)]
pub struct UserType {
    /// The descriptor.
    pub descriptor: Rc<TypeDescriptor>,
    /// The type.
    pub ty: DataType,
}

/// The whole catalog at one version.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    pub(super) version: u64,
    pub(super) source: CatalogRows,
    pub(super) usage: super::usage::CatalogUsage,
    pub(super) databases: SharedMap<String, Rc<DatabaseDescriptor>>,
    /// The default collations of the databases that have one, by their OIDs.
    pub(super) default_collations: SharedMap<u32, Rc<super::collation::CollationDefinition>>,
    pub(super) schemas: SharedMap<(u32, String), Rc<SchemaDescriptor>>,
    pub(super) relations: SharedMap<u32, Relation>,
    /// Relations by database, schema, name and OID.
    pub(super) names: SharedMap<(u32, Rc<str>, Rc<str>, u32), Relation>,
    /// The other keys of each relation, with its OID.
    pub(super) keys: SharedMap<(RelationKey, u32), ()>,
    pub(super) types: SharedMap<u32, UserType>,
    pub(super) standard_domains: Rc<OnceCell<Vec<UserType>>>,
    pub(super) comments: SharedMap<(u32, u32, u32), Rc<CommentDescriptor>>,
    pub(super) extensions: SharedMap<Key, Rc<ExtensionDescriptor>>,
    /// Foreign keys by the number of the referenced table.
    pub(super) references: SharedMap<u32, Rc<[Reference]>>,
    /// The OID of each parent by INHERITS, with that of its child.
    pub(super) child_tables: SharedMap<(u32, u32), ()>,
    pub(super) routines: SharedMap<u32, Rc<RoutineDescriptor>>,
    pub(super) operators: SharedMap<u32, Rc<OperatorDescriptor>>,
    pub(super) casts: SharedMap<u32, Rc<CastDescriptor>>,
    pub(super) collations: SharedMap<u32, Rc<CollationDescriptor>>,
    pub(super) configurations: SharedMap<u32, Rc<ConfigurationDescriptor>>,
    pub(super) dictionaries: SharedMap<u32, Rc<DictionaryDescriptor>>,
    /// The publications of each database that has any, by its OID.
    pub(super) publications: SharedMap<u32, Rc<[Publication]>>,
    pub(super) graph: DependencyGraph,
    /// Defaults of settings. Later ones have priority.
    pub settings: SharedMap<Key, DefaultSetting>,
    /// The sources of copied tables, by the OID of the table.
    pub lineage: SharedMap<u32, Rc<TableLineage>>,
    /// The executor's parsed and planned code of routines.
    pub compiled: RefCell<CompiledCache>,
    pub security: Rc<SecurityCatalog>,
    /// The views that have defaults or triggers, in the form of tables.
    pub(super) view_tables: SharedMap<u32, Rc<TableDescriptor>>,
    /// A newer catalog whose roles, privileges, policies, views and routines apply to these tables.
    pub(super) present: Option<Rc<Self>>,
    /// For AS OF SYSTEM TIME: this catalog without `present`. It must permit an access too.
    pub(super) then: Option<Rc<Self>>,
    /// The catalog of the snapshot, if this one is a copy of `present`.
    pub(super) snapshot: Option<Rc<Self>>,
    /// The tables that need other descriptors for the rows of `snapshot`, by their OIDs.
    pub(super) altered: Option<Rc<BTreeMap<u32, Relation>>>,
}

/// A foreign key: its table, and its position in `foreign_keys`.
pub type Reference = (Rc<TableDescriptor>, usize);

impl Catalog {
    /// Returns a function or procedure.
    pub fn routine(&self, oid: u32) -> Option<&Rc<RoutineDescriptor>> {
        self.present.as_ref().and_then(|now| now.routine(oid)).or_else(|| self.routines.get(&oid))
    }

    /// Returns the functions and procedures of a database.
    pub fn routines(&self, database: u32) -> impl Iterator<Item = &Rc<RoutineDescriptor>> {
        self.routines.values().filter(move |routine| routine.database == database)
    }

    /// Returns the queries of the views and materialized views of a database.
    pub fn queries(&self, database: u32) -> impl Iterator<Item = &ViewDescriptor> {
        let stored =
            self.tables(database).filter_map(|table| Some(&table.materialized.as_ref()?.view));
        self.views(database).map(|view| &**view).chain(stored)
    }

    /// Returns one of [`Self::queries`] by its OID.
    pub fn query_of(&self, oid: u32) -> Option<&ViewDescriptor> {
        let stored = || Some(&self.table_by_oid(oid)?.materialized.as_ref()?.view);
        self.view_by_oid(oid).map(|view| &**view).or_else(stored)
    }

    /// Returns the type of the rows of a table or view.
    pub fn row_type(&self, oid: u32) -> Option<DataType> {
        if let Some(view) = super::system_views::by_type(oid) {
            return Some(view.row_type());
        }
        Some(DataType::Row(match self.relation_by_oid(oid)? {
            Relation::Table(table) => table.row_type(),
            Relation::View(view) => {
                let fields = view
                    .columns
                    .iter()
                    .map(|column| (column.name.clone(), column.ty.clone()))
                    .collect();
                Arc::new(RowType::of_relation(oid, &view.schema, &view.name, fields))
            }
            Relation::Index(..) | Relation::Sequence(_) => return None,
        }))
    }

    /// Returns the comments on an object and on its parts.
    pub fn comments_on(&self, object: u32) -> impl Iterator<Item = &Rc<CommentDescriptor>> {
        self.comments
            .after(move |key| key.0 < object)
            .take_while(move |(key, _)| key.0 == object)
            .map(|(_, text)| text)
    }

    /// Returns all comments, ordered by object.
    pub fn comments(&self) -> impl Iterator<Item = &Rc<CommentDescriptor>> {
        self.comments.values()
    }

    /// Returns the extensions of a database, ordered by name.
    pub fn extensions(&self, database: u32) -> impl Iterator<Item = &Rc<ExtensionDescriptor>> {
        self.extensions.values().filter(move |extension| extension.database == database)
    }

    /// The version of this snapshot.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns a database by its name.
    pub fn database(&self, name: &str) -> Option<&Rc<DatabaseDescriptor>> {
        self.databases.get(name)
    }

    /// Returns all databases, ordered by name.
    pub fn databases(&self) -> impl Iterator<Item = &Rc<DatabaseDescriptor>> {
        self.databases.values()
    }

    /// Returns a relation by its number.
    pub fn relation_by_oid(&self, oid: u32) -> Option<&Relation> {
        self.holder_of(oid).relations.get(&oid).map(|relation| self.with_columns(relation))
    }

    /// Returns a table by its number.
    pub fn table_by_oid(&self, oid: u32) -> Option<&Rc<TableDescriptor>> {
        match self.relation_by_oid(oid)? {
            Relation::Table(table) => Some(table),
            Relation::Index(..) | Relation::Sequence(_) | Relation::View(_) => None,
        }
    }

    /// Returns a sequence by its number.
    pub fn sequence_by_oid(&self, oid: u32) -> Option<&Rc<SequenceDescriptor>> {
        match self.relation_by_oid(oid)? {
            Relation::Sequence(sequence) => Some(sequence),
            Relation::Table(_) | Relation::Index(..) | Relation::View(_) => None,
        }
    }

    /// Returns a view by its number.
    pub fn view_by_oid(&self, oid: u32) -> Option<&Rc<ViewDescriptor>> {
        match self.relation_by_oid(oid)? {
            Relation::View(view) => {
                self.present.as_ref().and_then(|now| now.view_by_oid(oid)).or(Some(view))
            }
            Relation::Table(_) | Relation::Index(..) | Relation::Sequence(_) => None,
        }
    }

    /// Returns a relation by its name. Searches `schema`, or without it the schemas of `search_path` in
    /// order.
    pub fn relation(
        &self,
        database: u32,
        search_path: &[String],
        schema: Option<&str>,
        name: &str,
    ) -> Option<&Relation> {
        match schema {
            Some(schema) => self.named((database, schema, name)),
            None => search_path.iter().find_map(|schema| self.named((database, schema, name))),
        }
    }

    /// Returns all relations of a database, ordered by schema and name.
    pub fn relations(&self, database: u32) -> impl Iterator<Item = &Relation> {
        self.names
            .after(move |key| key.0 < database)
            .map(|(_, relation)| relation)
            .take_while(move |relation| relation.database() == database)
    }

    /// Returns all tables of a database.
    pub fn tables(&self, database: u32) -> impl Iterator<Item = &Rc<TableDescriptor>> {
        self.relations(database).filter_map(|relation| match relation {
            Relation::Table(table) => Some(table),
            Relation::Index(..) | Relation::Sequence(_) | Relation::View(_) => None,
        })
    }

    /// Returns the tables of a database, and its views with defaults or triggers in the same form.
    pub fn tables_and_views(&self, database: u32) -> impl Iterator<Item = &Rc<TableDescriptor>> {
        self.tables(database)
            .chain(self.view_tables.values().filter(move |table| table.database == database))
    }

    /// Returns one of [`Self::tables_and_views`] by its number.
    pub fn table_or_view(&self, oid: u32) -> Option<&Rc<TableDescriptor>> {
        self.table_by_oid(oid).or_else(|| self.view_tables.get(&oid))
    }

    /// Returns all views of a database.
    pub fn views(&self, database: u32) -> impl Iterator<Item = &Rc<ViewDescriptor>> {
        self.relations(database).filter_map(|relation| match relation {
            Relation::View(view) => Some(view),
            Relation::Table(_) | Relation::Index(..) | Relation::Sequence(_) => None,
        })
    }

    /// Returns the foreign keys that refer to a table.
    pub fn references_to(&self, table: u32) -> &[Reference] {
        self.holder_of(table).references.get(&table).map_or(&[], |all| &all[..])
    }

    /// Returns a schema by its name.
    pub fn schema(&self, database: u32, name: &str) -> Option<Rc<SchemaDescriptor>> {
        if let Some(schema) = self.schemas.get(&(database, name.to_owned())) {
            return Some(Rc::clone(schema)).filter(|schema| schema.exists);
        }
        let (name, oid, owner) = BUILT_IN.into_iter().find(|(known, ..)| *known == name)?;
        let name = name.to_owned();
        Some(Rc::new(SchemaDescriptor { oid, database, name, owner, exists: true }))
    }

    /// Returns all schemas of a database, ordered by name.
    pub fn schemas(&self, database: u32) -> impl Iterator<Item = Rc<SchemaDescriptor>> {
        let later_keys = self.schemas.after(move |key| key.0 < database).map(|(key, _)| key);
        let database_keys = later_keys.take_while(|(known, _)| *known == database);
        let mut names: Vec<&str> = database_keys.map(|(_, name)| name.as_str()).collect();
        names.extend(BUILT_IN.map(|(name, ..)| name));
        names.sort_unstable();
        names.dedup();
        names.into_iter().filter_map(move |name| self.schema(database, name))
    }

    /// Whether a schema exists.
    pub fn has_schema(&self, database: u32, schema: &str) -> bool {
        self.later()
            .into_iter()
            .chain([self])
            .any(|catalog| catalog.schema(database, schema).is_some())
    }

    /// Returns a user-defined type by its number. The number of its array type returns the same type.
    pub fn type_by_oid(&self, oid: u32) -> Option<&UserType> {
        if is_standard_domain(oid) {
            return self
                .standard_domains()
                .iter()
                .find(|domain| oid <= domain.descriptor.definition.oid);
        }
        let of_array =
            || self.types.values().find(|known| known.descriptor.definition.array_oid == oid);
        self.types.get(&oid).or_else(of_array).or_else(|| self.later()?.type_by_oid(oid))
    }

    /// Returns the type with this OID and modifier, which may be built in or user-defined.
    pub fn data_type(&self, oid: u32, typmod: i32) -> Option<DataType> {
        DataType::from_oid(oid, typmod).or_else(|| self.row_type(oid)).or_else(|| {
            if let Some(inner) = oid.checked_sub(shardforge_value::types::NESTED_ARRAYS) {
                return self
                    .data_type(inner, typmod)
                    .map(DataType::array_of)
                    .filter(DataType::is_nested);
            }
            let Some(known) = self.type_by_oid(oid) else {
                return self.row_type(oid & !RELATION_ARRAYS).map(DataType::array_of);
            };
            let is_array = known.descriptor.definition.array_oid == oid;
            Some(if is_array { DataType::array_of(known.ty.clone()) } else { known.ty.clone() })
        })
    }

    /// Returns all user-defined types of a database, ordered by number.
    pub fn types(&self, database: u32) -> impl Iterator<Item = &UserType> {
        self.types.values().filter(move |known| known.descriptor.database == database)
    }

    /// Returns a user-defined type by its name. Searches as [`Self::relation`]. `_name` is the type of arrays of `name`.
    pub fn user_type(
        &self,
        database: u32,
        search_path: &[String],
        schema: Option<&str>,
        name: &str,
    ) -> Option<DataType> {
        let find = |schema: &str, name: &str| {
            let mut named = self.types_named(database, name);
            named
                .find(|known| known.descriptor.definition.schema == schema)
                .map(|known| known.ty.clone())
        };
        let either = |schema: &str| {
            let of_array = || find(schema, name.strip_prefix('_')?).map(DataType::array_of);
            find(schema, name).or_else(of_array)
        };
        let scope = super::lookup::CatalogScope { catalog: self, database, path: search_path };
        either(schema.or_else(|| scope.type_schema(search_path, name))?)
    }
}
