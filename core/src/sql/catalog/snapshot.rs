//! Catalog snapshot: the whole catalog at one version, immutable and shared by sessions.

use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::descriptor::{DatabaseDescriptor, IndexDescriptor, SequenceDescriptor, TableDescriptor};
use super::objects::{
    CommentDescriptor, DefaultSetting, ExtensionDescriptor, SchemaDescriptor, TypeDescriptor,
    TypeShape, ViewDescriptor,
};
use super::routine::RoutineDescriptor;
use super::security::SecurityCatalog;
use super::store;
use super::store::{Described, SystemTable};
use crate::auth::principal::SUPERUSER_OID;
use crate::base::codec::CodecError;
use crate::base::id::TableId;
use crate::row::enums::EnumType;
use crate::row::record::RowType;
use crate::row::types::DataType;
use crate::txn::error::TxnError;
use crate::txn::transaction::Transaction;
use crate::txn::types::Found;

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
    fn full_name(&self) -> (u32, &str, &str) {
        (self.database(), self.schema(), self.name())
    }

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
    version: u64,
    databases: BTreeMap<String, Rc<DatabaseDescriptor>>,
    schemas: BTreeMap<(u32, String), Rc<SchemaDescriptor>>,
    relations: BTreeMap<u32, Relation>,
    names: Vec<Relation>,
    /// The rows of the tables and sequences in the order of their keys, each with its OID.
    stored: Vec<(Found, u32)>,
    /// The rows of the types and routines. A decoded table depends on them.
    definitions: Vec<Bytes>,
    types: BTreeMap<u32, UserType>,
    comments: BTreeMap<(u32, u32, u32), Rc<CommentDescriptor>>,
    extensions: Vec<Rc<ExtensionDescriptor>>,
    /// Foreign keys by the number of the referenced table.
    references: BTreeMap<u32, Vec<Reference>>,
    routines: BTreeMap<u32, Rc<RoutineDescriptor>>,
    /// Defaults of settings. Later ones have priority.
    pub(crate) settings: Vec<DefaultSetting>,
    /// The executor's parsed and planned code of routines, by the OIDs of routine and table.
    pub(crate) compiled: RefCell<BTreeMap<(u32, u32), Rc<dyn std::any::Any>>>,
    pub(crate) security: Rc<SecurityCatalog>,
    /// A newer catalog whose roles, privileges, policies, views and routines apply to these tables.
    pub(super) present: Option<Rc<Self>>,
    /// For AS OF SYSTEM TIME: this catalog without `present`. It must permit an access too.
    pub(super) then: Option<Rc<Self>>,
}

/// A foreign key: its table, and its position in `foreign_keys`.
pub type Reference = (Rc<TableDescriptor>, usize);

impl Catalog {
    /// Reads the whole catalog through a transaction, at its timestamp.
    ///
    /// # Errors
    ///
    /// Those of the scans.
    ///
    /// Tables and sequences whose rows are the same as in `earlier` are not decoded again.
    pub async fn load(
        txn: &Transaction,
        version: u64,
        earlier: Option<&Self>,
    ) -> Result<Self, TxnError> {
        let mut catalog = Self { version, ..Self::default() };
        for database in store::load_all::<DatabaseDescriptor>(txn).await? {
            catalog.databases.insert(database.name.clone(), Rc::new(database));
        }
        catalog.security = Rc::new(SecurityCatalog::load(txn).await?);
        for schema in store::load_all::<SchemaDescriptor>(txn).await? {
            catalog.schemas.insert((schema.database, schema.name.clone()), Rc::new(schema));
        }
        let (types, routines) = (
            store::rows_of(txn, SystemTable::Types).await?,
            store::rows_of(txn, SystemTable::Routines).await?,
        );
        catalog.add_types(&mut store::decode_all(&types)?);
        catalog.definitions =
            types.iter().chain(&routines).map(|found| found.row.clone()).collect();
        let mut rows = store::rows_of(txn, SystemTable::Tables).await?;
        let tables = rows.len();
        rows.extend(store::rows_of(txn, SystemTable::Sequences).await?);
        catalog.add_stored(
            rows,
            tables,
            earlier.filter(|earlier| earlier.definitions == catalog.definitions),
        )?;
        for mut view in store::load_all::<ViewDescriptor>(txn).await? {
            view.columns.iter_mut().for_each(|column| catalog.complete(&mut column.ty));
            catalog.add(Relation::View(Rc::new(view)));
        }
        for comment in store::load_all::<CommentDescriptor>(txn).await? {
            let key = (comment.object, comment.class, comment.part);
            catalog.comments.insert(key, Rc::new(comment));
        }
        let extensions = store::load_all::<ExtensionDescriptor>(txn).await?;
        catalog.extensions = extensions.into_iter().map(Rc::new).collect();
        for mut routine in store::decode_all::<RoutineDescriptor>(&routines)? {
            routine.parameters.iter_mut().for_each(|parameter| catalog.complete(&mut parameter.ty));
            catalog.complete(&mut routine.returns);
            catalog.routines.insert(routine.oid, Rc::new(routine));
        }
        // Most of the list is in order already, which makes the stable sort fast.
        catalog.names.sort_by(|a, b| a.full_name().cmp(&b.full_name()));
        catalog.settings = store::load_all(txn).await?;
        Ok(catalog)
    }

    /// Adds types, each after those that it contains.
    fn add_types(&mut self, types: &mut Vec<TypeDescriptor>) {
        let parts = |ty: &TypeDescriptor| match &ty.shape {
            TypeShape::Enum => Vec::new(),
            TypeShape::Domain(domain) => vec![domain.base.user_oid()],
            TypeShape::Composite(fields) => fields.iter().map(|(_, ty)| ty.user_oid()).collect(),
        };
        while let Some(at) = types
            .iter()
            .rposition(|ty| parts(ty).iter().flatten().all(|oid| self.types.contains_key(oid)))
        {
            let mut descriptor = types.swap_remove(at);
            let own = descriptor.definition.clone();
            let ty = match &mut descriptor.shape {
                TypeShape::Enum => DataType::Enum(Arc::new(own)),
                TypeShape::Domain(domain) => {
                    self.complete(&mut domain.base);
                    domain.base.clone()
                }
                TypeShape::Composite(fields) => {
                    fields.iter_mut().for_each(|(_, ty)| self.complete(ty));
                    let EnumType { oid, array_oid, schema, name, .. } = own;
                    DataType::Row(Arc::new(RowType {
                        fields: fields.clone(),
                        oid,
                        array_oid,
                        schema,
                        name,
                    }))
                }
            };
            self.types.insert(
                descriptor.definition.oid,
                UserType { descriptor: Rc::new(descriptor), ty },
            );
        }
    }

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

    /// Returns the type of the rows of a table or view.
    pub fn row_type(&self, oid: u32) -> Option<DataType> {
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
        self.comments.range((object, 0, 0)..=(object, u32::MAX, u32::MAX)).map(|(_, text)| text)
    }

    /// Returns all comments, ordered by object.
    pub fn comments(&self) -> impl Iterator<Item = &Rc<CommentDescriptor>> {
        self.comments.values()
    }

    /// Returns the extensions of a database, ordered by name.
    pub fn extensions(&self, database: u32) -> impl Iterator<Item = &Rc<ExtensionDescriptor>> {
        self.extensions.iter().filter(move |extension| extension.database == database)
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
        self.holder_of(oid).relations.get(&oid)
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
        let first = self.names.partition_point(|own| own.database() < database);
        self.names[first..].iter().take_while(move |own| own.database() == database)
    }

    /// Returns all tables of a database.
    pub fn tables(&self, database: u32) -> impl Iterator<Item = &Rc<TableDescriptor>> {
        self.relations(database).filter_map(|relation| match relation {
            Relation::Table(table) => Some(table),
            Relation::Index(..) | Relation::Sequence(_) | Relation::View(_) => None,
        })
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
        self.holder_of(table).references.get(&table).map_or(&[], Vec::as_slice)
    }

    /// Returns the table whose rows are stored under this id.
    pub fn table_of_rows(&self, id: TableId) -> Option<&Rc<TableDescriptor>> {
        self.relations.values().find_map(|relation| match relation {
            Relation::Table(table) if table.id == id && table.partition.is_none() => Some(table),
            _ => None, // another table, or without rows
        })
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
        let own = self.schemas.keys().filter(|(known, _)| *known == database);
        let mut names: Vec<&str> = own.map(|(_, name)| name.as_str()).collect();
        names.extend(BUILT_IN.map(|(name, ..)| name));
        names.sort_unstable();
        names.dedup();
        names.into_iter().filter_map(move |name| self.schema(database, name))
    }

    /// Whether a schema exists.
    pub fn has_schema(&self, database: u32, schema: &str) -> bool {
        self.later().into_iter().chain([self]).any(|own| own.schema(database, schema).is_some())
    }

    /// Returns a user-defined type by its number. The number of its array type returns the same type.
    pub fn type_by_oid(&self, oid: u32) -> Option<&UserType> {
        let of_array =
            || self.types.values().find(|known| known.descriptor.definition.array_oid == oid);
        self.types.get(&oid).or_else(of_array).or_else(|| self.later()?.type_by_oid(oid))
    }

    /// Returns the type with this OID and modifier, which may be built in or user-defined.
    pub fn data_type(&self, oid: u32, typmod: i32) -> Option<DataType> {
        DataType::from_oid(oid, typmod).or_else(|| self.row_type(oid)).or_else(|| {
            let known = self.type_by_oid(oid)?;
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
        if self.types.is_empty() {
            return None;
        }
        let find = |schema: &str, name: &str| {
            let is_it = |known: &&UserType| {
                let definition = &known.descriptor.definition;
                definition.schema == schema && definition.name == name
            };
            self.types(database).find(is_it).map(|known| known.ty.clone())
        };
        let either = |schema: &str| {
            let of_array = || find(schema, name.strip_prefix('_')?).map(DataType::array_of);
            find(schema, name).or_else(of_array)
        };
        match schema {
            Some(schema) => either(schema),
            None => search_path.iter().find_map(|schema| either(schema)),
        }
    }

    /// Replaces a stored type, which only has the number of a user-defined type, by the whole type.
    fn complete(&self, ty: &mut DataType) {
        match ty {
            DataType::Enum(stored) => {
                if let Some(known) = self.data_type(stored.oid, -1) {
                    *ty = known;
                }
            }
            DataType::Array(element) if matches!(**element, DataType::Enum(_)) => {
                self.complete(element);
            }
            _ => {} // complete
        }
    }

    fn add_table(&mut self, table: Rc<TableDescriptor>) {
        for part in table.partitions() {
            self.add_table(Rc::new(table.derived(part)));
        }
        for at in 0..table.indexes.len() {
            self.add(Relation::Index(Rc::clone(&table), at));
        }

        self.add(Relation::Table(table));
    }

    fn add(&mut self, relation: Relation) {
        self.names.push(relation.clone());
        self.relations.insert(relation.oid(), relation);
    }
}

impl Catalog {
    /// Adds the relations of `rows`: first so many `tables`, then sequences.
    fn add_stored(
        &mut self,
        rows: Vec<Found>,
        tables: usize,
        earlier: Option<&Self>,
    ) -> Result<(), TxnError> {
        let (mut old, mut gone) =
            (earlier.iter().flat_map(|earlier| &earlier.stored).peekable(), BTreeSet::new());
        let mut same = |found: &Found| {
            while let Some((own, oid)) = old.next_if(|(own, _)| own.key <= found.key) {
                if own.key == found.key && own.row == found.row {
                    return Some(*oid);
                }
                gone.insert(*oid);
            }
            None
        };
        let unchanged: Vec<_> = rows.iter().map(&mut same).collect();
        gone.extend(old.map(|(_, oid)| *oid));
        if let Some(earlier) = earlier {
            let stays = |own: &Relation| match own {
                Relation::Table(table) | Relation::Index(table, _) => {
                    !gone.contains(&table.partition.map_or(table.oid, |(parent, _)| parent))
                }
                Relation::Sequence(sequence) => !gone.contains(&sequence.oid),
                Relation::View(_) => false,
            };
            self.names = earlier.names.iter().filter(|own| stays(own)).cloned().collect();
            self.relations = earlier.relations.clone();
            self.relations.retain(|_, own| stays(own));
        }
        for (at, (found, oid)) in rows.into_iter().zip(unchanged).enumerate() {
            let oid = match oid {
                Some(oid) => oid,
                None => self.add_row(&found.row, at < tables).map_err(store::corrupted)?,
            };
            self.stored.push((found, oid));
        }
        for relation in self.relations.values() {
            let Relation::Table(table) = relation else { continue };
            for (at, key) in table.foreign_keys.iter().enumerate() {
                self.references.entry(key.table).or_default().push((Rc::clone(table), at));
            }
        }
        Ok(())
    }

    /// Decodes and adds a table or a sequence. Returns its OID.
    fn add_row(&mut self, row: &[u8], is_table: bool) -> Result<u32, CodecError> {
        if !is_table {
            let sequence = Rc::new(SequenceDescriptor::decode(row)?);
            self.add(Relation::Sequence(Rc::clone(&sequence)));
            return Ok(sequence.oid);
        }
        let mut table = TableDescriptor::decode(row)?;
        table.columns.iter_mut().for_each(|column| self.complete(&mut column.ty));
        for index in &mut table.indexes {
            index.options.expressions.iter_mut().for_each(|(_, ty)| self.complete(ty));
        }
        table
            .materialized
            .iter_mut()
            .flat_map(|own| &mut own.view.columns)
            .for_each(|column| self.complete(&mut column.ty));
        let oid = table.oid;
        self.add_table(Rc::new(table));
        Ok(oid)
    }
}

impl Catalog {
    /// The descriptor with which the rows of a table are read and written. For a partition it is that of its table.
    pub(crate) fn storage_of(&self, table: Rc<TableDescriptor>) -> Rc<TableDescriptor> {
        match table.partition.and_then(|(parent, _)| self.table_by_oid(parent)) {
            Some(parent) => Rc::new(TableDescriptor {
                name: table.name.clone(),
                schema: table.schema.clone(),
                partition: table.partition,
                ..(**parent).clone()
            }),
            None => table,
        }
    }
}
