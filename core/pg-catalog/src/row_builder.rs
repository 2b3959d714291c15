//! Builder for a row of a system view.

use crate::views::View;
use shardforge_value::datum::Datum;
use shardforge_value::datum::Row;
use shardforge_value::types::DataType;

/// A row that is being built. Columns that are not set contain false, zero or NULL, depending on their type.
pub(crate) struct RowBuilder {
    view: &'static View,
    row: Row,
}

impl RowBuilder {
    pub(crate) fn new(view: &'static View) -> Self {
        let row = view.columns.iter().map(|(_, ty)| nothing(ty)).collect();
        Self { view, row }
    }

    /// Creates a row in which all columns are NULL.
    pub(crate) fn nulls(view: &'static View) -> Self {
        Self { view, row: vec![Datum::Null; view.columns.len()] }
    }

    /// Sets a column.
    ///
    /// # Panics
    ///
    /// If the view has no such column.
    pub(crate) fn set(mut self, column: &str, value: Datum) -> Self {
        let at = self.view.columns.iter().position(|(name, _)| *name == column);
        assert!(at.is_some(), "view {} has no column {column}", self.view.name);
        if let Some(at) = at {
            self.row[at] = value;
        }
        self
    }

    pub(crate) fn text(self, column: &str, value: &str) -> Self {
        self.set(column, Datum::text(value))
    }

    pub(crate) fn oid(self, column: &str, value: u32) -> Self {
        self.set(column, Datum::Oid(value))
    }

    pub(crate) fn bool(self, column: &str, value: bool) -> Self {
        self.set(column, Datum::Bool(value))
    }

    pub(crate) fn int4(self, column: &str, value: i32) -> Self {
        self.set(column, Datum::Int4(value))
    }

    pub(crate) fn int2(self, column: &str, value: usize) -> Self {
        self.set(column, Datum::Int2(i16::try_from(value).unwrap_or(i16::MAX)))
    }

    pub(crate) fn int8(self, column: &str, value: i64) -> Self {
        self.set(column, Datum::Int8(value))
    }

    pub(crate) fn done(self) -> Row {
        self.row
    }
}

fn nothing(ty: &DataType) -> Datum {
    match ty {
        DataType::Bool => Datum::Bool(false),
        DataType::Int2 => Datum::Int2(0),
        DataType::Int4 => Datum::Int4(0),
        DataType::Int8 => Datum::Int8(0),
        DataType::Float4 => Datum::Float4(0.0),
        DataType::Float8 => Datum::Float8(0.0),
        DataType::Oid | DataType::Regproc | DataType::Xid => Datum::Oid(0),
        DataType::InternalChar => Datum::text(""),
        _ => Datum::Null, // names, texts and arrays
    }
}
