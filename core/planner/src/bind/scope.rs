//! Name lookup at one level of a query.

use crate::catalog::collation::Collation;
use crate::catalog::objects::TypeRules;
use crate::plan::RowLockTarget;
use shardforge_base::budget;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// A column that expressions can name.
#[derive(Clone, Debug)]
pub(super) struct ScopeColumn {
    /// The table's alias or name. `None` for a column that results from merging two.
    pub(super) table: Option<String>,
    /// The table's schema, if the table has no alias.
    pub(super) schema: Option<String>,
    /// Empty if no name refers to the column: it is newer than the view that reads its table, or it stands for an item without columns.
    pub(super) name: String,
    pub(super) ty: DataType,
    pub(super) collation: Collation,
    pub(super) table_oid: u32,
    pub(super) attnum: i16,
    pub(super) rules: TypeRules,
    /// Position in the row.
    pub(super) index: usize,
    /// The type of the value at that position, if USING has given the column another one.
    pub(super) cast_from: Option<Box<DataType>>,
    /// Whether the column is part of its table's primary key.
    pub(super) primary: bool,
    /// Whether USING or NATURAL has merged the column into another. Then only `table.column` refers to it.
    pub(super) merged: bool,
    /// Whether the column is the only value of a function in FROM. The name of the table then refers to it, too.
    pub(super) is_whole: bool,
    /// For a field of the only function of an item: the OID of the composite type that it returns. Otherwise 0.
    pub(super) row_oid: u32,
    /// Whether the column belongs to a table and is NOT NULL there.
    pub(super) is_required: bool,
    pub(super) presence: Presence,
    pub(super) origin: ColumnOrigin,
}

impl ScopeColumn {
    /// The `index` of an entry that is no column.
    pub(super) const NOWHERE: usize = usize::MAX / 2;

    /// Returns the entry for an item of FROM without columns.
    pub(super) fn of_empty(table: &str) -> Self {
        Self {
            table: Some(table.to_owned()),
            schema: None,
            name: String::new(),
            ty: DataType::Unknown,
            collation: None,
            table_oid: 0,
            attnum: 0,
            rules: TypeRules::default(),
            index: Self::NOWHERE,
            primary: false,
            merged: true,
            is_whole: false,
            row_oid: 0,
            is_required: false,
            presence: Presence::Always,
            cast_from: None,
            origin: ColumnOrigin::Derived,
        }
    }

    /// Returns the type of the value at its position.
    pub(super) fn type_in_row(&self) -> &DataType {
        self.cast_from.as_deref().unwrap_or(&self.ty)
    }

    /// Returns its value for the value at its position.
    #[inline]
    pub(super) fn value(&self, in_row: Expr) -> Expr {
        let Some(from) = self.cast_from.as_deref().cloned() else { return in_row };
        Expr::Cast { expr: Box::new(in_row), from, to: self.ty.clone(), explicit: false }
    }

    /// Returns the column without its name.
    pub(super) fn unnamed(&self) -> Self {
        Self { name: String::new(), merged: true, ..self.clone() }
    }
}

/// The kind of item of FROM to which a column belongs. It decides which system columns the item has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ColumnOrigin {
    /// A subquery, a function or a join.
    Derived,
    /// SEARCH or CYCLE, within the recursive query. `*` omits the column.
    Appended,
    View,
    /// A row of a table that no scan returns, such as that of a CHECK constraint.
    Row,
    /// A scan of a table, with the position of the column that identifies its rows if it has one.
    Scan(Option<usize>),
    /// The row that an INSERT returns. With DO UPDATE, the column at this position is true if the row existed.
    Inserted(Option<usize>),
    /// `old` or `new` in RETURNING, with the position of its stamp.
    Version(usize),
    /// The target of MERGE, with the position of the column that identifies its rows.
    Merged(usize),
}

/// Whether each row of FROM contains a row of a table.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Presence {
    Always,
    /// An outer join can return a row without one.
    Optional,
    /// The same, and the column at this position is null exactly then.
    Marked(usize),
}

/// The columns of one level, in the order in which `*` shows them.
#[derive(Clone, Debug, Default)]
pub(super) struct Scope {
    pub(super) columns: Vec<ScopeColumn>,
    /// Tables whose rows the query locks.
    pub(super) locked: Vec<RowLockTarget>,
}

/// The result of a name lookup.
#[derive(Debug)]
pub(super) enum Lookup<'a> {
    Column(&'a ScopeColumn),
    Ambiguous,
    /// The table exists, but has no such column.
    NoColumn,
    /// Neither the table nor the column exists.
    Nothing,
}

impl Scope {
    /// Finds a column by its name alone.
    pub(super) fn by_name(&self, name: &str) -> Lookup<'_> {
        budget::search(self.columns.len());
        let mut found = self.columns.iter().filter(|c| !c.merged && c.name == name);
        match (found.next(), found.next()) {
            (Some(column), None) => Lookup::Column(column),
            (Some(_), Some(_)) => Lookup::Ambiguous,
            (None, _) => Lookup::Nothing,
        }
    }

    /// Finds a column by the names of its table and its own.
    pub(super) fn by_table(&self, schema: Option<&str>, table: &str, name: &str) -> Lookup<'_> {
        if !self.has_table(schema, table) {
            return Lookup::Nothing;
        }
        let mut found = self.of_table(schema, table).filter(|c| c.name == name);
        match (found.next(), found.next()) {
            (Some(column), None) => Lookup::Column(column),
            (Some(_), Some(_)) => Lookup::Ambiguous,
            (None, _) => Lookup::NoColumn,
        }
    }

    /// Returns the columns of a table that have a name.
    pub(super) fn of_table<'a, 'b>(
        &'a self,
        schema: Option<&'b str>,
        table: &'b str,
    ) -> impl Iterator<Item = &'a ScopeColumn> + use<'a, 'b> {
        self.entries_of(schema, table).filter(|column| !column.name.is_empty())
    }

    /// Returns all entries of a table.
    pub(super) fn entries_of<'a, 'b>(
        &'a self,
        schema: Option<&'b str>,
        table: &'b str,
    ) -> impl Iterator<Item = &'a ScopeColumn> + use<'a, 'b> {
        budget::search(self.columns.len());
        self.columns.iter().filter(move |c| {
            c.table.as_deref() == Some(table) && (schema.is_none() || c.schema.as_deref() == schema)
        })
    }

    /// Gives the columns of a table's row a more specific origin.
    pub(super) fn set_origin(&mut self, origin: ColumnOrigin) {
        self.columns
            .iter_mut()
            .filter(|column| column.origin == ColumnOrigin::Row)
            .for_each(|column| column.origin = origin);
    }

    /// Whether the scope contains a table with this name.
    pub(super) fn has_table(&self, schema: Option<&str>, table: &str) -> bool {
        self.entries_of(schema, table).next().is_some()
    }
}
