//! Makes a catalog snapshot from an earlier one and the rows that differ. The first one is made from an empty one.
//!
//! Only the rows that differ are decoded, and those whose decoded form depends on them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::cast::CastDescriptor;
use super::collation::CollationDescriptor;
use super::defined::DefinedObject;
use super::dependency::{Dependency, HasReferences};
use super::descriptor::{DatabaseDescriptor, FIRST_USER_OID, SequenceDescriptor, TableDescriptor};
use super::objects::{
    CommentDescriptor, DefaultSetting, ExtensionDescriptor, RangeDefinition, SchemaDescriptor,
    TableLineage, TypeDescriptor, TypeShape, ViewDescriptor,
};
use super::operator::OperatorDescriptor;
use super::publication::Publication;
use super::routine::RoutineDescriptor;
use super::security::AccessControl;
use super::snapshot::{Catalog, Relation, UserType};
use super::system_table::{Descriptor, SystemTable, TABLES};
use super::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use super::usage::RowCharge;
use shardforge_base::auth::principal::Principal;
use shardforge_base::codec::CodecError;
use shardforge_base::key::Key;
use shardforge_base::shared_map::SharedMap;
use shardforge_base::timestamp::Timestamp;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::range_type::DefinedRange;
use shardforge_value::types::enums::EnumType;
use shardforge_value::types::record::{RowType, TypeRules};

/// A change reaches the objects that depend on it through at most so many others.
const ROUNDS_MAX: usize = 256;

/// A row: the position of its table in [`TABLES`], and its key.
pub type RowId = (usize, Key);
/// New rows. `None` stands for a removed one.
pub type RowChanges = BTreeMap<RowId, Option<Bytes>>;

/// The rows from which a snapshot was made.
#[derive(Clone, Debug, Default)]
pub struct CatalogRows {
    /// When they were read.
    pub at: Timestamp,
    pub rows: SharedMap<RowId, Bytes>,
    /// Those that the reading transaction had written itself, in ascending order.
    pub uncommitted: Vec<RowId>,
    /// Each row with each OID on which its decoded form depends.
    users: SharedMap<(u32, RowId), ()>,
}

/// How the decoded form of a row depends on others. The OID of a database stands for all its types and routines.
#[derive(Default)]
struct RowLinks {
    defines: Vec<u32>,
    uses: Vec<u32>,
    /// The OID of the database of its object, and the dependencies that the object states.
    stated: Option<(u32, Vec<Dependency>)>,
}

impl RowLinks {
    fn state(&mut self, database: u32, object: &impl HasReferences) {
        self.stated = Some((database, object.dependencies()));
    }

    /// Records the links of a routine or a similar object, and returns its charge. `parts` counts its parameters.
    fn define(&mut self, object: &(impl DefinedObject + HasReferences), parts: usize) -> RowCharge {
        let summary = object.summary();
        self.defines.push(summary.database);
        self.state(summary.database, object);
        RowCharge::defining(summary.address.oid(), summary.owner, parts)
    }
}

impl Catalog {
    /// Returns the rows from which the snapshot was made.
    pub fn source(&self) -> &CatalogRows {
        &self.source
    }

    /// Whether a table or a type contains the type with an OID.
    pub fn is_stored_type(&self, oid: u32) -> bool {
        let users = self.source.users.after(|(used, _)| *used < oid).map(|key| &key.0);
        users
            .take_while(|key| key.0 == oid)
            .any(|(_, id)| matches!(TABLES[id.0], SystemTable::Tables | SystemTable::Types))
    }

    /// Returns the snapshot of another version, whose rows were read at `at`. It shares all unchanged objects.
    /// `pause` is awaited before each row.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if a row cannot be decoded.
    pub async fn changed(
        self,
        version: u64,
        at: Timestamp,
        mut changes: RowChanges,
        uncommitted: Vec<RowId>,
        pause: impl AsyncFn(),
    ) -> Result<Self, CodecError> {
        let mut catalog = Self {
            version,
            compiled: RefCell::default(),
            present: None,
            then: None,
            altered: None,
            ..self
        };
        (catalog.source.at, catalog.source.uncommitted) = (at, uncommitted);
        for _ in 0..ROUNDS_MAX {
            if changes.is_empty() {
                break;
            }
            changes = catalog.apply(&changes, &pause).await?;
        }
        Ok(catalog)
    }

    /// Replaces rows. Returns those that must be decoded again because of this.
    async fn apply(
        &mut self,
        changes: &RowChanges,
        pause: &impl AsyncFn(),
    ) -> Result<RowChanges, CodecError> {
        // Each changed OID, with the last row that has defined it anew.
        let mut changed = BTreeMap::new();
        // All old objects go first, because a new one may have the name of another old one.
        for id in changes.keys() {
            if let Some(old) = self.source.rows.get(id).cloned() {
                pause().await;
                changed.extend(self.set_row(id, &old, false)?.into_iter().map(|oid| (oid, None)));
            }
        }
        for (id, row) in changes {
            if let Some(row) = row {
                pause().await;
                changed.extend(self.set_row(id, row, true)?.into_iter().map(|oid| (oid, Some(id))));
            }
        }
        let mut stale = RowChanges::new();
        for (oid, definer) in changed {
            let users = self.source.users.after(|(used, _)| *used < oid);
            for ((_, id), ()) in users.take_while(|((used, _), ())| *used == oid) {
                if !changes.contains_key(id) || Some(id) < definer {
                    stale.insert(id.clone(), self.source.rows.get(id).cloned());
                }
            }
        }
        Ok(stale)
    }

    /// Adds or removes a row and its objects. Returns the OIDs that it defines.
    fn set_row(&mut self, id: &RowId, row: &Bytes, is_added: bool) -> Result<Vec<u32>, CodecError> {
        // Decode the row and add or remove its object. Collect the OIDs that it defines and uses.
        let mut links = RowLinks::default();
        let charge = match TABLES[id.0] {
            SystemTable::Types => {
                let ty = TypeDescriptor::decode(row)?;
                let fields =
                    if let TypeShape::Composite(fields) = &ty.shape { fields.len() } else { 0 };
                let charge = RowCharge::defining(
                    ty.definition.oid,
                    ty.owner,
                    fields + ty.definition.labels.len(),
                );
                links.state(ty.database, &ty);
                self.set_type(ty, is_added, &mut links);
                charge
            }
            SystemTable::Tables => {
                let table = self.complete_table(Descriptor::decode(row)?, &mut links);
                let constraints = table.checks.len() + table.foreign_keys.len();
                let parts =
                    table.columns.len() + table.indexes.len() + table.triggers.len() + constraints;
                let charge = RowCharge::defining(table.oid, table.owner, parts);
                links.state(table.database, &table);
                self.set_table(&Rc::new(table), is_added, &mut links);
                charge
            }
            SystemTable::Views => {
                let mut view = ViewDescriptor::decode(row)?;
                view.columns
                    .iter_mut()
                    .for_each(|column| self.complete(&mut column.ty, &mut links));
                links.defines.push(view.oid);
                links.state(view.database, &view);
                let has_parts =
                    !view.settings.defaults.is_empty() || !view.settings.triggers.is_empty();
                self.view_tables
                    .set(view.oid, (is_added && has_parts).then(|| Rc::new(view.as_table())));
                let charge = RowCharge::defining(
                    view.oid,
                    view.owner,
                    view.columns.len() + view.tables.len(),
                );
                self.set_relation(Relation::View(Rc::new(view)), is_added);
                charge
            }
            table @ (SystemTable::Routines
            | SystemTable::Operators
            | SystemTable::Casts
            | SystemTable::Collations
            | SystemTable::TextConfigurations
            | SystemTable::TextDictionaries) => {
                self.set_defined(table, row, is_added, &mut links)?
            }
            table => self.set_independent(table, &id.1, row, is_added, &mut links)?,
        };

        // Update the graph, the usage, the stored rows and the users of each OID.
        if let Some((database, dependencies)) = links.stated {
            self.graph.set(id, database, if is_added { dependencies } else { Vec::new() });
        }
        self.usage.set(charge, row.len(), is_added);
        self.source.rows.set(id.clone(), is_added.then(|| row.clone()));
        for oid in links.uses {
            self.source.users.set((oid, id.clone()), is_added.then_some(()));
        }
        Ok(links.defines)
    }

    fn set_defined(
        &mut self,
        table: SystemTable,
        row: &[u8],
        is_added: bool,
        links: &mut RowLinks,
    ) -> Result<RowCharge, CodecError> {
        let charge;
        match table {
            SystemTable::Routines => {
                let mut routine = RoutineDescriptor::decode(row)?;
                for parameter in &mut routine.parameters {
                    self.complete(&mut parameter.ty, links);
                }
                self.complete(&mut routine.returns, links);
                charge = links.define(&routine, routine.parameters.len());
                self.routines.set(routine.oid, is_added.then(|| Rc::new(routine)));
            }
            SystemTable::Operators => {
                let mut operator = OperatorDescriptor::decode(row)?;
                for declared in operator.operands.iter_mut().chain([&mut operator.result]) {
                    self.complete(&mut declared.ty, links);
                }
                charge = links.define(&operator, operator.operands.len());
                self.operators.set(operator.oid, is_added.then(|| Rc::new(operator)));
            }
            SystemTable::Casts => {
                let mut cast = CastDescriptor::decode(row)?;
                self.complete(&mut cast.source.ty, links);
                self.complete(&mut cast.target.ty, links);
                charge = links.define(&cast, 2);
                self.casts.set(cast.oid, is_added.then(|| Rc::new(cast)));
            }
            SystemTable::Collations => {
                let collation = CollationDescriptor::decode(row)?;
                charge = links.define(&collation, 0);
                self.collations.set(collation.oid, is_added.then(|| Rc::new(collation)));
            }
            SystemTable::TextConfigurations => {
                let configuration = ConfigurationDescriptor::decode(row)?;
                charge = links.define(&configuration, 0);
                self.configurations
                    .set(configuration.oid, is_added.then(|| Rc::new(configuration)));
            }
            SystemTable::TextDictionaries => {
                let dictionary = DictionaryDescriptor::decode(row)?;
                charge = links.define(&dictionary, 0);
                self.dictionaries.set(dictionary.oid, is_added.then(|| Rc::new(dictionary)));
            }
            _ => unreachable!("{table:?} has other objects"), // see `set_row`
        }
        Ok(charge)
    }

    /// Adds or removes an object whose decoded form depends on no other row.
    fn set_independent(
        &mut self,
        table: SystemTable,
        key: &Key,
        row: &[u8],
        is_added: bool,
        links: &mut RowLinks,
    ) -> Result<RowCharge, CodecError> {
        let charge;
        match table {
            SystemTable::Databases => {
                let database = DatabaseDescriptor::decode(row)?;
                charge = RowCharge::defining(database.oid, database.owner, 0);
                let collation = database.collation.clone().filter(|_| is_added);
                self.default_collations.set(database.oid, collation.map(Rc::new));
                self.databases.set(database.name.clone(), is_added.then(|| Rc::new(database)));
            }
            SystemTable::Principals => {
                let principal = Principal::decode(row)?;
                charge = RowCharge::to(principal.oid);
                Rc::make_mut(&mut self.security)
                    .roles
                    .set(principal.oid, is_added.then(|| Rc::new(principal)));
            }
            SystemTable::AccessControls => {
                let access_control = AccessControl::decode(row)?;
                let (database, object, _) = access_control.of;
                links.state(database, &access_control);
                charge = RowCharge::to(if object < FIRST_USER_OID { database } else { object });
                Rc::make_mut(&mut self.security)
                    .access_controls
                    .set(access_control.of, is_added.then_some(access_control));
            }
            SystemTable::Schemas => {
                let schema = SchemaDescriptor::decode(row)?;
                // A built-in schema has the same OID in all databases.
                charge = if schema.oid < FIRST_USER_OID {
                    RowCharge::to(schema.database)
                } else {
                    RowCharge::defining(schema.oid, schema.owner, 0)
                };
                self.schemas
                    .set((schema.database, schema.name.clone()), is_added.then(|| Rc::new(schema)));
            }
            SystemTable::Sequences => {
                let sequence = SequenceDescriptor::decode(row)?;
                links.state(sequence.database, &sequence);
                charge = RowCharge::defining(sequence.oid, sequence.owner, 0);
                self.set_relation(Relation::Sequence(Rc::new(sequence)), is_added);
            }
            SystemTable::Comments => {
                let comment = CommentDescriptor::decode(row)?;
                charge = RowCharge::to(comment.author);
                self.comments.set(
                    (comment.object, comment.class, comment.part),
                    is_added.then(|| Rc::new(comment)),
                );
            }
            SystemTable::Extensions => {
                let extension = ExtensionDescriptor::decode(row)?;
                links.state(extension.database, &extension);
                charge = RowCharge::to(extension.database);
                self.extensions.set(key.clone(), is_added.then(|| Rc::new(extension)));
            }
            SystemTable::Publications => {
                let publication = Publication::decode(row)?;
                charge = RowCharge::defining(publication.oid, publication.owner, 0);
                links.state(publication.database, &publication);
                self.set_publication(publication, is_added);
            }
            SystemTable::DefaultSettings => {
                let setting = DefaultSetting::decode(row)?;
                charge =
                    RowCharge::to(if setting.role == 0 { setting.database } else { setting.role });
                self.settings.set(key.clone(), is_added.then_some(setting));
            }
            SystemTable::Lineage => {
                let lineage = TableLineage::decode(row)?;
                charge = RowCharge::to(lineage.table);
                self.lineage.set(lineage.table, is_added.then(|| Rc::new(lineage)));
            }
            _ => unreachable!("{table:?} has links, or is no part of a snapshot"), // see `TABLES`
        }
        Ok(charge)
    }

    fn set_publication(&mut self, publication: Publication, is_added: bool) {
        let database = publication.database;
        let mut all = self.publications(database).to_vec();
        all.retain(|other| other.oid != publication.oid);
        all.extend(is_added.then_some(publication));
        all.sort_by_key(|publication| publication.oid);
        self.publications.set(database, (!all.is_empty()).then(|| all.into()));
    }

    /// Replaces a stored type, which only has the number of a user-defined type, by the whole type.
    fn complete(&self, ty: &mut DataType, links: &mut RowLinks) {
        match ty {
            DataType::Enum(stored) => {
                links.uses.push(stored.oid);
                if let Some(known) = self.data_type(stored.oid, -1) {
                    *ty = known;
                }
            }
            DataType::Array(element) => self.complete(element, links),
            _ => {} // complete
        }
    }

    fn set_type(&mut self, mut descriptor: TypeDescriptor, is_added: bool, links: &mut RowLinks) {
        let definition = descriptor.definition.clone();
        links.defines.extend([definition.oid, definition.array_oid, descriptor.database]);
        let ty = match &mut descriptor.shape {
            TypeShape::Enum => DataType::Enum(Arc::new(definition)),
            TypeShape::Range(range) => self.pair_range(definition, range, links),
            TypeShape::Domain(domain) => {
                self.complete(&mut domain.base, links);
                domain.base.clone()
            }
            TypeShape::Composite(fields) => {
                fields.iter_mut().for_each(|(_, ty)| self.complete(ty, links));
                let EnumType { oid, array_oid, schema, name, .. } = definition;
                let fields = fields.clone();
                let gaps = descriptor.gaps.clone();
                let rules = TypeRules::of_fields(
                    descriptor
                        .field_rules
                        .iter()
                        .map(|rules| TypeRules { collation: None, ..*rules }),
                );
                DataType::Row(Arc::new(RowType {
                    fields,
                    rules,
                    gaps,
                    oid,
                    array_oid,
                    schema,
                    name,
                }))
            }
        };
        let oid = descriptor.definition.oid;
        self.types.set(oid, is_added.then(|| UserType { descriptor: Rc::new(descriptor), ty }));
    }

    /// Returns a range or multirange type. The other type of its pair gets its present name.
    fn pair_range(
        &mut self,
        definition: EnumType,
        range: &mut RangeDefinition,
        links: &mut RowLinks,
    ) -> DataType {
        self.complete(&mut range.bound, links);
        links.defines.push(range.partner);
        let partner = self.types.get(&range.partner).cloned();
        let is_multirange = range.is_multirange;
        let other = partner.as_ref().map_or_else(
            || EnumType::unresolved(range.partner),
            |known| known.descriptor.definition.clone(),
        );
        let names = if is_multirange { [other, definition] } else { [definition, other] };
        let ty =
            DefinedRange { names, bound: range.bound.clone(), domain: range.domain, is_multirange };
        self.types.set(
            range.partner,
            partner.map(|known| UserType { ty: ty.member(!is_multirange), ..known }),
        );
        DataType::Range(Arc::new(ty))
    }

    fn complete_table(&self, mut table: TableDescriptor, links: &mut RowLinks) -> TableDescriptor {
        table.columns.iter_mut().for_each(|column| self.complete(&mut column.ty, links));
        let key = table.partitioning.iter_mut().map(|partitioning| &mut partitioning.key);
        for options in table.indexes.iter_mut().chain(key).map(|index| &mut index.options) {
            options.expressions.iter_mut().for_each(|(_, ty)| self.complete(ty, links));
            if options.predicate.is_some() || !options.expressions.is_empty() {
                // The index keeps its bound expressions.
                links.uses.push(table.database);
            }
        }
        if let Some(partitioning) = table.converted_bounds(false) {
            table.partitioning = Some(Box::new(partitioning));
        }
        let columns =
            table.materialized.iter_mut().flat_map(|materialized| &mut materialized.view.columns);
        columns.for_each(|column| self.complete(&mut column.ty, links));
        table
    }

    fn set_table(&mut self, table: &Rc<TableDescriptor>, is_added: bool, links: &mut RowLinks) {
        links.defines.push(table.oid);
        for parent in &table.inheritance.parents {
            self.child_tables.set((*parent, table.oid), is_added.then_some(()));
        }
        for at in 0..table.indexes.len() {
            self.set_relation(Relation::Index(Rc::clone(table), at), is_added);
        }
        // The key of a partitioned table stands for its copies.
        for (at, key) in table
            .foreign_keys
            .iter()
            .enumerate()
            .filter(|(_, key)| table.original_of(key.oid).is_none())
        {
            let mut all = self.references_to(key.table).to_vec();
            all.retain(|(other, place)| (other.oid, *place) != (table.oid, at));
            all.extend(is_added.then(|| (Rc::clone(table), at)));
            all.sort_by_key(|(other, place)| (other.oid, *place));
            self.references.set(key.table, (!all.is_empty()).then(|| all.into()));
        }
        self.set_relation(Relation::Table(Rc::clone(table)), is_added);
    }

    fn set_relation(&mut self, relation: Relation, is_added: bool) {
        let name =
            (relation.database(), relation.schema().into(), relation.name().into(), relation.oid());
        for key in relation.keys() {
            self.keys.set((key, relation.oid()), is_added.then_some(()));
        }
        self.names.set(name, is_added.then(|| relation.clone()));
        self.relations.set(relation.oid(), is_added.then_some(relation));
    }
}
