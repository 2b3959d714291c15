//! Keys of system views: the columns whose values select the objects for which rows are computed.
//!
//! A view may return rows with other values, too. The query checks all its conditions afterwards.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::rows::Source;
use crate::views::View;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::relation_key::RelationKey;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// What a value of a column is for the relation from which the row is computed.
#[derive(Clone, Copy)]
enum KeyKind {
    /// Its OID, or that of one of its parts.
    Object,
    /// Its name, or that of one of its indexes.
    Name,
    /// The OID of the type of its rows, or of arrays of them.
    Type,
    /// The name of one of these types.
    TypeName,
    /// The OID of a table that one of its foreign keys refers to.
    Referenced,
    /// The OID of its parent, or of an index of that.
    Parent,
    /// The value gives no relation. The view tests it with [`Source::wants`].
    Tested,
}

fn key_kind(view: &View, column: &str) -> Option<KeyKind> {
    Some(match (view.name, column) {
        ("pg_class", "oid" | "reltype")
        | ("pg_attribute", "attrelid")
        | ("pg_attrdef", "adrelid")
        | ("pg_index", "indrelid" | "indexrelid")
        | ("pg_constraint", "oid" | "conrelid")
        | ("pg_trigger", "oid" | "tgrelid")
        | ("pg_inherits", "inhrelid")
        | ("pg_partitioned_table", "partrelid")
        | ("pg_sequence", "seqrelid")
        | ("pg_statistic_ext", "stxrelid") => KeyKind::Object,
        ("pg_class", "relname")
        | ("pg_tables" | "pg_indexes", "tablename" | "indexname")
        | ("pg_views", "viewname")
        | ("pg_sequences", "sequencename")
        | (
            "tables" | "views" | "columns" | "table_constraints" | "key_column_usage",
            "table_name",
        ) => KeyKind::Name,
        ("pg_type", "oid") => KeyKind::Type,
        ("pg_type", "typname") => KeyKind::TypeName,
        ("pg_constraint", "confrelid") => KeyKind::Referenced,
        ("pg_inherits", "inhparent") => KeyKind::Parent,
        ("pg_proc", "oid") | ("pg_description", "objoid") | ("pg_depend", "objid" | "refobjid") => {
            KeyKind::Tested
        }
        _ => return None,
    })
}

/// Whether the view is computed faster for given values of a column.
pub fn is_key(view: &View, column: usize) -> bool {
    view.columns.get(column).is_some_and(|(name, _)| key_kind(view, name).is_some())
}

/// The values of which a column must have one.
pub struct WantedValues {
    column: &'static str,
    oids: BTreeSet<u32>,
    names: BTreeSet<Rc<str>>,
}

impl WantedValues {
    /// Returns the OID that a column must have, if there is only one.
    pub(crate) fn only_oid(&self, column: &str) -> Option<u32> {
        self.oids.first().copied().filter(|_| self.column == column && self.oids.len() == 1)
    }

    /// Returns `None` unless the column and the values are all OIDs or all names.
    pub fn new(view: &View, column: usize, values: &[Datum]) -> Option<Self> {
        let (column, ty) = view.columns.get(column)?;
        let mut wanted = Self { column, oids: BTreeSet::new(), names: BTreeSet::new() };
        for value in values.iter().filter(|value| !value.is_null()) {
            match (ty, value) {
                (DataType::Oid, Datum::Oid(oid)) => wanted.oids.insert(*oid),
                (DataType::Name, Datum::Text(name)) if name.len() < NAME_BYTES_END => {
                    wanted.names.insert(name.as_str().into())
                }
                _ => return None,
            };
        }
        Some(wanted)
    }
}

/// All names are shorter than this.
const NAME_BYTES_END: usize = 64;

/// Gives relations the order that they have without a key, and removes duplicates.
fn ordered<'a>(mut all: Vec<&'a Relation>) -> Box<dyn Iterator<Item = &'a Relation> + 'a> {
    all.sort_by(|a, b| (a.schema(), a.name(), a.oid()).cmp(&(b.schema(), b.name(), b.oid())));
    all.dedup_by_key(|relation| relation.oid());
    Box::new(all.into_iter())
}

impl Source<'_> {
    /// Whether the query needs rows with this OID in a column.
    pub(crate) fn wants(&self, column: &str, oid: u32) -> bool {
        self.wanted.iter().all(|wanted| wanted.column != column || wanted.oids.contains(&oid))
    }

    /// Whether the query needs rows with this name in a column.
    pub(crate) fn wants_name(&self, column: &str, name: &str) -> bool {
        self.wanted.iter().all(|wanted| wanted.column != column || wanted.names.contains(name))
    }

    /// Returns the OIDs of the relations that can have a row with one of the values, or `None` if all can.
    fn selected_by(&self, wanted: &WantedValues) -> Option<Vec<u32>> {
        let catalog = &*self.catalog;
        let oids = wanted.oids.iter().copied();
        let with = |key| catalog.relations_with(key).map(Relation::oid);
        Some(match key_kind(self.view, wanted.column)? {
            KeyKind::Object => {
                oids.flat_map(|oid| with(RelationKey::Part(oid)).chain([oid])).collect()
            }
            // The name of an array type may be cut.
            KeyKind::TypeName if wanted.names.iter().any(|name| name.starts_with('_')) => {
                return None;
            }
            KeyKind::Name | KeyKind::TypeName => wanted
                .names
                .iter()
                .flat_map(|name| with(RelationKey::Name(self.database, Rc::clone(name))))
                .collect(),
            KeyKind::Type => {
                let element = |oid| Some(catalog.data_type(oid, -1)?.element()?.oid());
                oids.map(|oid| element(oid).unwrap_or(oid)).collect()
            }
            KeyKind::Referenced => {
                let tables = oids.flat_map(|oid| catalog.references_to(oid));
                tables
                    .flat_map(|(table, _)| catalog.partition_tree(table))
                    .map(|partition| partition.oid)
                    .collect()
            }
            KeyKind::Parent => {
                let tables = oids.filter_map(|oid| catalog.relation_by_oid(oid)?.base_table());
                let pending =
                    |table: &TableDescriptor| Some(table.routing()?.detaching.as_ref()?.oid);
                tables
                    .flat_map(|table| catalog.children(table).into_iter().chain(pending(table)))
                    .collect()
            }
            KeyKind::Tested => return None,
        })
    }

    /// Returns the relations of the best key. With `as_tables`, an index is replaced by its table.
    fn selected(&self, as_tables: bool) -> Box<dyn Iterator<Item = &Relation> + '_> {
        let Some(oids) =
            self.wanted.iter().filter_map(|wanted| self.selected_by(wanted)).min_by_key(Vec::len)
        else {
            return Box::new(self.catalog.relations(self.database));
        };
        let listed = |oid| match self.catalog.listed(self.database, oid)? {
            Relation::Index(table, _) if as_tables => self.catalog.listed(self.database, table.oid),
            relation => Some(relation),
        };
        ordered(oids.into_iter().filter_map(listed).collect())
    }

    /// Returns the relations whose rows the query may need.
    pub(crate) fn relations(&self) -> impl Iterator<Item = &Relation> {
        self.selected(false)
    }

    /// Returns the tables whose rows the query may need, also for their indexes and other parts.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Rc<TableDescriptor>> {
        self.selected(true)
            .filter(|relation| relation.index().is_none())
            .filter_map(Relation::base_table)
    }

    /// Returns the views whose rows the query may need.
    pub(crate) fn views(&self) -> impl Iterator<Item = &Rc<ViewDescriptor>> {
        self.relations().filter_map(|relation| {
            if let Relation::View(view) = relation { Some(view) } else { None }
        })
    }

    /// Returns [`Self::tables`], and the views with defaults or triggers in the same form.
    pub(crate) fn tables_and_views(&self) -> impl Iterator<Item = &Rc<TableDescriptor>> {
        self.tables().chain(self.views().filter_map(|view| self.catalog.table_or_view(view.oid)))
    }
}
