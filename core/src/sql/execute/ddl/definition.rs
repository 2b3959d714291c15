//! Resolves the expressions of a statement that the catalog will store.

use std::collections::BTreeMap;

use crate::base::error::SqlError;
use crate::row::datum::Datum;
use crate::row::eval::Expr;
use crate::row::types::DataType;
use crate::sql::bind::deparse::split_name;
use crate::sql::bind::{Definer, LiteralReader, StoredKind, define};
use crate::sql::catalog::descriptor::TableDescriptor;
use crate::sql::catalog::stored::StoredSql;
use crate::sql::execute::planned::PlanFacts;
use crate::sql::parse::ast::SourceExpr;
use crate::sql::pg_catalog::spelling;
use crate::sql::statement::context::ExecContext;

/// An expression in the form that the catalog stores, bound, and its type.
pub(super) type Defined = (StoredSql, (Expr, DataType));

/// Resolves an expression with the names and settings of the session.
pub(super) fn resolve(
    source: &SourceExpr,
    kind: StoredKind<'_>,
    context: &ExecContext,
) -> Result<Defined, SqlError> {
    let facts = PlanFacts::held(context)?;
    let table = match kind {
        StoredKind::Check(table) | StoredKind::Computed(table, _) => Some(&**table),
        _ => None, // has no table, or a stored one
    };
    let table =
        table.filter(|table| table.oid != 0 && facts.catalog.table_by_oid(table.oid).is_none());
    let literals = NewTable { table, context };
    // Positions refer to the text of the expression, and the client expects those in the whole statement.
    define(&source.text, kind, Definer::new(&facts, &literals)).map_err(|error| {
        error.with(|fields| {
            fields.position = fields.position.map(|position| position + source.position - 1)
        })
    })
}

/// Reads the literals of a table that is being created. Its own name is not in the catalog yet.
struct NewTable<'a> {
    table: Option<&'a TableDescriptor>,
    context: &'a ExecContext,
}

impl LiteralReader for NewTable<'_> {
    fn read(&self, cast: &Expr) -> Result<Option<Datum>, SqlError> {
        if let (Some(table), Expr::Cast { expr, to: DataType::Regclass, .. }) = (self.table, cast)
            && let Expr::Const(Datum::Text(name), _) = &**expr
            && [table.schema.clone(), table.name.clone()].ends_with(&split_name(name))
        {
            return Ok(Some(Datum::Oid(table.oid)));
        }
        LiteralReader::read(self.context, cast)
    }
}

/// Resolves an expression again after the type of one of its columns has changed. It can call no other routines than
/// before.
pub(super) fn resolve_again(
    stored: &StoredSql,
    (table, kind): (&TableDescriptor, StoredKind<'_>),
    context: &ExecContext,
) -> Result<Defined, SqlError> {
    let facts = PlanFacts::held(context)?;
    let spelling = spelling(context, &facts.catalog);
    let text = spelling.shown(stored, &BTreeMap::new(), |name| stored.column_name(name, table));
    let routines: Vec<_> = stored.uses().collect();
    let definer = Definer { routines: Some(&routines), ..Definer::new(&facts, context) };
    define(&text, kind, definer).map_err(SqlError::without_position)
}
