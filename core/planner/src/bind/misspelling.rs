//! The error for a column that does not exist, with the columns that have a similar name.
//!
//! # Source
//!
//! The hints of PostgreSQL 15.

use super::binder::Binder;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::Name;

/// The most edits between a written name and a proposed one. Those in the name of the table count too.
const EDITS_MAX: usize = 3;

/// Returns the number of edits between two names, unless their lengths show that it is too high.
fn edits(one: &str, other: &str) -> Option<usize> {
    (one.len().abs_diff(other.len()) <= EDITS_MAX).then(|| {
        budget::search(one.len() * other.len() / 8);
        strsim::levenshtein(one, other)
    })
}

impl Binder<'_> {
    /// Returns the error 42703. Its hint names the nearest columns if there are at most two.
    pub(super) fn no_column(&self, names: &[Name], position: u32) -> SqlError {
        let (message, nearest) = match names {
            [.., table, name] => (
                format!("column {table}.{name} does not exist"),
                self.nearest_columns(Some(&table.text), &name.text),
            ),
            [name] => (
                format!("column \"{name}\" does not exist"),
                self.nearest_columns(None, &name.text),
            ),
            [] => ("a column without a name".to_owned(), Vec::new()),
        };
        let error = SqlError::new(sqlstate::UNDEFINED_COLUMN, message).at(position);
        match nearest.len() {
            1 | 2 => {
                error.hint(format!("Perhaps you meant to reference {}.", nearest.join(" or ")))
            }
            _ => error,
        }
    }

    /// Returns a phrase for each column with the fewest edits from a name. Stops at three, which is already too many for a hint.
    fn nearest_columns(&self, table: Option<&str>, name: &str) -> Vec<String> {
        let columns = self.levels.iter().rev().flat_map(|level| &level.scope.columns);
        let near = Vec::from_iter(columns.filter_map(|column| {
            let alias = column.table.as_deref().filter(|alias| !alias.is_empty())?;
            let count = edits(&column.name, name).filter(|count| *count <= name.len() / 2)?
                + table.map_or(Some(0), |table| edits(alias, table))?;
            (1..=EDITS_MAX).contains(&count).then_some((count, alias, &column.name))
        }));
        let least = near.iter().map(|candidate| candidate.0).min();
        let nearest = near.iter().filter(|candidate| Some(candidate.0) == least).take(3);
        nearest.map(|(_, table, name)| format!("the column \"{table}.{name}\"")).collect()
    }
}
