//! Definitions of indexes, constraints, defaults and views as SQL text, for `pg_get_indexdef`, `pg_get_constraintdef`,
//! `pg_get_expr` and `pg_get_viewdef`.

use std::rc::Rc;

use super::fixed::operator_class;
use super::names::{expression, relation_name, scope};
use crate::row::types::DataType;
use crate::sql::bind::deparse::identifier;
use crate::sql::bind::{bind_computed, bind_key, print};
use crate::sql::catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, IndexColumn, IndexDescriptor, TableDescriptor,
};
use crate::sql::catalog::index::{FIRST_EXPRESSION, IndexOptions};
use crate::sql::catalog::lookup::NUMBERED;
use crate::sql::catalog::objects::ViewDescriptor;
use crate::sql::catalog::snapshot::{Catalog, Relation};
use crate::sql::parse::ast::ExprKind;
use crate::sql::parse::parse_expression;
use crate::sql::statement::context::ExecContext;

/// Returns the CREATE INDEX statement of an index. With `qualified`, the table's name includes its schema.
pub(super) fn index(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    qualified: bool,
    pretty: bool,
) -> String {
    let schema = if qualified { format!("{}.", identifier(&table.schema)) } else { String::new() };
    let (unique, options) = (if index.is_key() { "UNIQUE " } else { "" }, &index.options);
    let element = |(at, own): (usize, &IndexColumn)| {
        let class = options
            .classes
            .get(at)
            .and_then(Option::as_deref)
            .map(|name| format!(" {}", class_name(context, name)));
        format!(
            "{}{}{}",
            key(context, table, index, own, pretty),
            class.unwrap_or_default(),
            order(own)
        )
    };
    let keys = index.columns.iter().enumerate().map(element).collect::<Vec<_>>().join(", ");
    let predicate = options
        .predicate
        .as_ref()
        .map(|text| format!(" WHERE {}", over_table(context, table, text, pretty)))
        .unwrap_or_default();
    let (name, on, method) = (
        identifier(&index.name),
        identifier(&table.name),
        options.method.as_deref().unwrap_or("btree"),
    );
    format!(
        "CREATE {unique}INDEX {name} ON {schema}{on} USING {method} ({keys}){}{}{predicate}",
        included(table, options),
        nulls(options)
    )
}

fn class_name(context: &ExecContext, name: &str) -> String {
    let qualified =
        || {
            let catalog = context.catalog().ok()?;
            let scope = scope(context, &catalog);
            Some(scope.qualified(
                scope.extension_schema(operator_class(&DataType::Text, Some(name)))?,
                name,
            ))
        };
    qualified().unwrap_or_else(|| identifier(name))
}

fn included(table: &TableDescriptor, options: &IndexOptions) -> String {
    let names: Vec<_> = options
        .include
        .iter()
        .filter_map(|id| table.column_by_id(*id))
        .map(|column| identifier(&column.name))
        .collect();
    if names.is_empty() { String::new() } else { format!(" INCLUDE ({})", names.join(", ")) }
}

fn nulls(options: &IndexOptions) -> &'static str {
    if options.nulls_equal { " NULLS NOT DISTINCT" } else { "" }
}

/// Returns the column or expression of a key.
pub(super) fn key(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    key: &IndexColumn,
    pretty: bool,
) -> String {
    if key.column < FIRST_EXPRESSION {
        return column(table, key);
    }
    let text = over_table(context, table, index.key(table, key.column).0, pretty);
    if !text.starts_with('(')
        && parse_expression(&text).is_ok_and(|expr| matches!(expr.kind, ExprKind::Function(_)))
    {
        text
    } else {
        format!("({text})")
    }
}

/// Returns a stored expression over the columns of a table as PostgreSQL shows it.
pub(super) fn over_table(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    text: &str,
    pretty: bool,
) -> String {
    let printed = || {
        print::printed(
            &bind_key(
                &parse_expression(text)?,
                false,
                table,
                &scope(context, &*context.catalog()?),
            )?
            .0,
            &table.columns,
            pretty,
        )
    };
    expression(context, printed().as_deref().unwrap_or(text))
}

/// Returns the definition of one key column, as `pg_get_indexdef` does if it is called with a column number.
pub(super) fn column(table: &TableDescriptor, key: &IndexColumn) -> String {
    identifier(&table.columns[usize::from(key.column)].name)
}

fn order(key: &IndexColumn) -> &'static str {
    match (key.descending, key.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

/// Returns the definition of a constraint, such as `PRIMARY KEY (a, b)`.
pub(super) fn constraint(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    pretty: bool,
) -> String {
    let options = &index.options;
    let timing = match options.deferred {
        None => "",
        Some(false) => " DEFERRABLE",
        Some(true) => " DEFERRABLE INITIALLY DEFERRED",
    };
    if !options.operators.is_empty() {
        let keys: Vec<_> = index
            .columns
            .iter()
            .zip(&options.operators)
            .map(|(own, operator)| {
                format!("{} WITH {operator}", key(context, table, index, own, pretty))
            })
            .collect();
        let predicate = options
            .predicate
            .as_ref()
            .map(|text| format!(" WHERE ({})", over_table(context, table, text, pretty)))
            .unwrap_or_default();
        return format!(
            "EXCLUDE USING {} ({}){}{predicate}{timing}",
            options.method.as_deref().unwrap_or("btree"),
            keys.join(", "),
            included(table, options)
        );
    }
    let columns: Vec<_> = index.columns.iter().map(|key| column(table, key)).collect();
    let kind = if index.primary { "PRIMARY KEY" } else { "UNIQUE" };
    format!(
        "{kind}{} ({}){}{timing}",
        nulls(&index.options),
        columns.join(", "),
        included(table, &index.options)
    )
}

/// Returns the query of a view, as `pg_get_viewdef` does.
pub(super) fn view(context: &ExecContext, catalog: &Catalog, view: &ViewDescriptor) -> String {
    let table = |number: usize| {
        let Some(table) = view.tables.get(number) else { return String::new() };
        let names: Vec<_> = table.columns.iter().map(|(_, name)| identifier(name)).collect();
        let alias = || format!("{}({})", identifier(&table.name), names.join(", "));
        match catalog.relation_by_oid(table.oid) {
            Some(relation) => {
                let own = relation_name(context, catalog, relation);
                let same = relation.name() == table.name && columns_are(relation, &table.columns);
                if same {
                    own
                } else if columns_are(relation, &table.columns) {
                    format!("{own} {}", identifier(&table.name))
                } else {
                    format!("{own} {}", alias())
                }
            }
            None => super::views::by_oid(table.oid)
                .map(|view| format!("{}.{} {}", view.schema, view.name, identifier(&table.name)))
                .unwrap_or_default(), // a system view
        }
    };
    let query = scope(context, catalog).shown(&view.query, &view.path);
    let mut parts = query.split(NUMBERED);
    let first = parts.next().unwrap_or_default();
    let mut out = format!(" {}", first);
    for part in parts {
        let (number, rest) = part.split_once('"').unwrap_or((part, ""));
        out.pop(); // the quote before the number
        out.push_str(&table(number.parse().unwrap_or(usize::MAX)));
        out.push_str(rest);
    }
    out.push(';');
    out
}

/// Whether a table or view has exactly these columns.
fn columns_are(relation: &Relation, columns: &[(u16, String)]) -> bool {
    let names: Vec<&str> = match relation {
        Relation::Table(table) => table.columns.iter().map(|c| c.name.as_str()).collect(),
        Relation::View(view) => view.columns.iter().map(|c| c.name.as_str()).collect(),
        Relation::Index(..) | Relation::Sequence(_) => Vec::new(),
    };
    names.into_iter().eq(columns.iter().map(|(_, name)| name.as_str()))
}

/// Returns the definition of a CHECK constraint.
pub(super) fn check(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    check: &CheckDescriptor,
    pretty: bool,
) -> String {
    let condition = over_table(context, table, &check.expr, pretty);
    let inherit = if check.no_inherit { " NO INHERIT" } else { "" };
    let valid = if check.valid { "" } else { " NOT VALID" };
    format!("CHECK ({condition}){inherit}{valid}")
}

/// Returns the default of a column, or the expression of a computed column. Returns `None` if it has none.
pub(super) fn default(
    context: &ExecContext,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
    pretty: bool,
) -> Option<String> {
    let text = column.default.as_ref()?;
    if !column.is_computed() {
        let text = expression(context, text);
        return Some(if pretty { without_parentheses(&text).to_owned() } else { text });
    }
    let shared = Rc::new(table.clone());
    let ordinal = table.ordinal(&column.name)?;
    let printed = parse_expression(text)
        .and_then(|expr| {
            bind_computed(&expr, &shared, ordinal, &scope(context, &*context.catalog()?))
        })
        .and_then(|bound| print::printed(&bound, &table.columns, pretty));
    Some(expression(context, printed.as_deref().unwrap_or(text)))
}

/// Removes parentheses around a whole expression.
fn without_parentheses(text: &str) -> &str {
    let Some(inner) = text.strip_prefix('(').and_then(|text| text.strip_suffix(')')) else {
        return text;
    };
    let (mut depth, mut quoted) = (0i32, false);
    for c in inner.chars() {
        match c {
            '\'' => quoted = !quoted,
            '(' if !quoted => depth += 1,
            ')' if !quoted => depth -= 1,
            _ => {} // no parenthesis
        }
        if depth < 0 {
            return text; // the first and the last one are not a pair
        }
    }
    inner
}
