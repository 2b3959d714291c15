//! Resolves the expressions of a statement that the catalog will store.

use std::collections::BTreeMap;
use std::rc::Rc;

use shardforge_base::error::SqlError;
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::SourceExpr;
use shardforge_pg_catalog::spelling;
use shardforge_planner::bind::deparse::split_name;
use shardforge_planner::bind::{Definer, LiteralReader, StoredKind, define, printed_expression};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// An expression in the form that the catalog stores, bound, and its type.
pub(crate) type Defined = (StoredSql, (Expr, DataType));

/// Resolves an expression with the names and settings of the session.
pub(crate) fn resolve(
    source: &SourceExpr,
    kind: StoredKind<'_>,
    context: &ExecContext,
) -> Result<Defined, SqlError> {
    let table = match kind {
        StoredKind::Check(table) | StoredKind::Computed(table, _) => Some(&**table),
        _ => None, // has no table, or a stored one
    };
    resolve_with(source, kind, &NewTable::of(table, context)?)
}

/// Does the same for an expression that may name a table which is being created.
pub(crate) fn resolve_with(
    source: &SourceExpr,
    kind: StoredKind<'_>,
    literals: &NewTable<'_>,
) -> Result<Defined, SqlError> {
    let facts = PlanFacts::held(literals.context)?;
    // Positions refer to the text of the expression, and the client expects those in the whole statement.
    define(&source.text, kind, Definer::new(&facts, literals)).map_err(|error| {
        error.with(|fields| {
            fields.position = fields.position.map(|position| position + source.position - 1)
        })
    })
}

/// Reads the literals of a table that is being created. Its own name is not in the catalog yet.
pub(crate) struct NewTable<'a> {
    table: Option<&'a TableDescriptor>,
    context: &'a ExecContext,
}

impl<'a> NewTable<'a> {
    /// Returns the reader for the expressions of a table. It may exist already.
    pub(crate) fn of(
        table: Option<&'a TableDescriptor>,
        context: &'a ExecContext,
    ) -> Result<Self, SqlError> {
        let catalog = context.catalog()?;
        let is_new =
            |table: &&TableDescriptor| table.oid != 0 && catalog.table_by_oid(table.oid).is_none();
        Ok(Self { table: table.filter(is_new), context })
    }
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

/// Resolves an expression again after the type of one of its columns has changed. `before` is its table without that
/// change. It can call no other routines than before, and its constants keep their types.
pub(crate) fn resolve_again(
    stored: &StoredSql,
    before: &Rc<TableDescriptor>,
    kind: StoredKind<'_>,
    context: &ExecContext,
) -> Result<Defined, SqlError> {
    let facts = PlanFacts::held(context)?;
    let spelling = spelling(context, &facts.catalog);
    let routines = Vec::from_iter(stored.uses());
    let definer = Definer { routines: Some(&routines), ..Definer::new(&facts, context) };
    // The printed form names the type of each constant.
    let typed = || {
        printed_expression(stored, StoredKind::Key(before), false, spelling, definer)
            .map(|printed| printed.text)
    };
    let written = || {
        spelling.shown(stored, &Default::default(), &BTreeMap::new(), |name| {
            stored.column_name(name, before)
        })
    };
    // The expression of a computed column does not read that column.
    let text = if let StoredKind::Computed(..) = kind { None } else { typed() };
    define(&text.unwrap_or_else(written), kind, definer).map_err(SqlError::without_position)
}
