//! The values that the error of a constraint may contain. They are chosen where the error arises.
//!
//! # Source
//!
//! PostgreSQL 15: `ExecBuildSlotValueDescription`, `BuildIndexValueDescription` and `ri_ReportViolation`.

use super::execution::ExecContext;
use super::wire::text_of;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_planner::catalog::authorize::{Authority, Operation, Requirement};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::codec::LargeReference;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// Length at which a value of a row is truncated, in bytes.
const VALUE_BYTES_MAX: usize = 64;

/// The roles that may receive an error: the current one, and the one for which an owner's code runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ErrorReaders([u32; 2]);

impl ErrorReaders {
    /// Whether they may read the keys of an index in all rows. An expression needs the whole table.
    pub fn may_read_key(
        self,
        catalog: &Catalog,
        table: &TableDescriptor,
        index: &IndexDescriptor,
    ) -> bool {
        index.columns.iter().all(|key| self.may_read(catalog, table, key.column.into()))
    }

    fn may_read(self, catalog: &Catalog, table: &TableDescriptor, ordinal: usize) -> bool {
        let operation =
            table.columns.get(ordinal).map_or(Operation::Whole(privilege::SELECT), |column| {
                Operation::Column(privilege::SELECT, column.id as i16 + 1)
            });
        self.sees_rows(catalog, table) && self.may(operation, catalog, table)
    }

    fn may(self, operation: Operation, catalog: &Catalog, table: &TableDescriptor) -> bool {
        self.each(catalog, table)
            .iter()
            .all(|authority| authority.authorize(operation, table.oid).is_ok())
    }

    /// Whether no policy hides rows from them.
    fn sees_rows(self, catalog: &Catalog, table: &TableDescriptor) -> bool {
        self.each(catalog, table).iter().all(|authority| authority.policies(table.oid).is_none())
    }

    fn each<'a>(self, catalog: &'a Catalog, table: &TableDescriptor) -> [Authority<'a>; 2] {
        self.0.map(|role| Authority { catalog, database: table.database, role })
    }
}

impl ExecContext {
    pub fn error_readers(&self) -> ErrorReaders {
        let role = self.facts.user.oid;
        ErrorReaders([role, self.facts.caller.unwrap_or(role)])
    }

    /// Whether an error may contain the values of the columns with these ordinals.
    pub fn may_show(&self, table: &TableDescriptor, ordinals: &[usize]) -> bool {
        let readers = self.error_readers();
        self.catalog()
            .is_ok_and(|catalog| ordinals.iter().all(|at| readers.may_read(&catalog, table, *at)))
    }

    /// Whether an error may contain the keys of an index.
    pub fn may_show_key(&self, table: &TableDescriptor, index: &IndexDescriptor) -> bool {
        self.catalog()
            .is_ok_and(|catalog| self.error_readers().may_read_key(&catalog, table, index))
    }

    /// Returns the detail for a row that an INSERT or an UPDATE cannot store. It has the columns that the role may read
    /// or has assigned. Returns `None` if there are none.
    pub fn failing_row(
        &self,
        table: &TableDescriptor,
        command: Rights,
        row: &[Datum],
    ) -> Option<String> {
        let catalog = self.catalog().ok()?;
        let readers = self.error_readers();
        if !readers.sees_rows(&catalog, table) {
            return None;
        }
        let values = |ordinals: &[usize]| {
            let texts = ordinals.iter().map(|at| shortened(&row[*at], &table.columns[*at].ty));
            texts.collect::<Vec<_>>().join(", ")
        };
        let mut ordinals: Vec<_> = (0..table.columns.len()).collect();
        if readers.may(Operation::Whole(privilege::SELECT), &catalog, table) {
            return Some(format!("Failing row contains ({}).", values(&ordinals)));
        }
        ordinals.retain(|at| {
            readers.may_read(&catalog, table, *at) || self.has_assigned(table, command, *at)
        });
        let names: Vec<_> = ordinals.iter().map(|at| table.columns[*at].name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!("Failing row contains ({}) = ({}).", names.join(", "), values(&ordinals))
        })
    }

    /// Whether the value of a column comes from the statement. With several lists of assignments that is not certain.
    fn has_assigned(&self, table: &TableDescriptor, command: Rights, ordinal: usize) -> bool {
        let operation = Operation::Column(command, table.columns[ordinal].id as i16 + 1);
        let assigned = Requirement { role: None, object: table.oid, operation };
        self.facts.caller.is_none()
            && self.nesting.access.borrow().as_ref().is_some_and(|needs| {
                (command == privilege::INSERT || needs.updates == 1)
                    && needs.requirements.contains(&assigned)
            })
    }
}

/// Returns the text of a value in the detail of an error. It is truncated as in PostgreSQL.
pub fn shortened(value: &Datum, ty: &DataType) -> String {
    if LargeReference::in_column(value, ty).is_some() {
        return "...".to_owned();
    }
    if value.is_null() {
        return "null".to_owned();
    }
    let text = text_of(value, ty);
    if text.len() <= VALUE_BYTES_MAX {
        return text;
    }
    let end = (0..=VALUE_BYTES_MAX).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    format!("{}...", &text[..end])
}
