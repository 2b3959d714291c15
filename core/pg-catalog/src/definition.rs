//! Definitions of indexes, constraints, defaults and views as SQL text, for `pg_get_indexdef`, `pg_get_constraintdef`,
//! `pg_get_expr` and `pg_get_viewdef`.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::lineage::WithSystemViews;
use crate::names::{relation_name, scope, spelling};
use shardforge_base::{budget, work};
use shardforge_parser::ast::ObjectName;
use shardforge_parser::parse_expression;
use shardforge_parser::{TableMention, table_ends};
use shardforge_planner::bind::deparse::identifier;
use shardforge_planner::bind::{Definer, printed_body, printed_policy, printed_view};
use shardforge_planner::bind::{MemberUses, PrintedExpression, StoredKind, printed_expression};
use shardforge_planner::bind::{body_references, define, is_generic};
use shardforge_planner::catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, IndexColumn, IndexDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::index::{FIRST_EXPRESSION, IndexOptions};
use shardforge_planner::catalog::lookup::shown_schema;
use shardforge_planner::catalog::objects::{ViewDescriptor, ViewTable, ViewUse};
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// Units of work for each column that a printed definition can read. The binder and the printer copy the names of all.
const COLUMN_UNITS: u64 = 4;

/// Returns the CREATE INDEX statement of an index. With `qualified`, the table's name includes its schema.
pub(crate) fn index(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    qualified: bool,
    pretty: bool,
) -> String {
    let schema =
        if qualified { format!("{}.", shown_schema(&table.schema)) } else { String::new() };
    let only = if table.routing().is_some() { "ONLY " } else { "" };
    let unique = if index.is_key() { "UNIQUE " } else { "" };
    let options = &index.options;
    let element = |(at, index_column): (usize, &IndexColumn)| {
        format!(
            "{}{}{}{}",
            key(context, table, index, index_column, pretty),
            super::tuning::collate_clause(context, index, at),
            class_clause(context, table, index, at),
            order(index_column)
        )
    };
    let keys = index.columns.iter().enumerate().map(element).collect::<Vec<_>>().join(", ");
    let predicate = options
        .predicate
        .as_ref()
        .map(|text| format!(" WHERE {}", over_table(context, table, text, pretty)))
        .unwrap_or_default();
    let name = identifier(&index.name);
    let on = identifier(&table.name);
    let method = options.method.as_deref().unwrap_or("btree");
    format!(
        "CREATE {unique}INDEX {name} ON {only}{schema}{on} USING {method} ({keys}){}{}{}{predicate}",
        included(table, options),
        nulls(options),
        super::tuning::with_clause(index)
    )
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
pub fn key(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    key: &IndexColumn,
    pretty: bool,
) -> String {
    let place = index
        .columns
        .iter()
        .position(|index_column| index_column.column == key.column)
        .unwrap_or(0);
    let key = IndexColumn { column: index.declared_at(table, place), ..*key };
    let Some(at) = key.column.checked_sub(FIRST_EXPRESSION) else { return column(table, &key) };
    let stored = &index.options.expressions[usize::from(at)].0;
    // A COLLATE around the whole expression follows the key, unless the key has one of its own.
    let collated = || {
        let printed_key = stored
            .names_collation()
            .then(|| printed(context, stored, StoredKind::Key(table), pretty));
        let (operand, collation) = printed_key??.collated?;
        let text = as_key(operand);
        match index.options.tuning.collations.contains_key(&place) {
            true => Some(text),
            false => Some(format!("{text} COLLATE {collation}")),
        }
    };
    collated().unwrap_or_else(|| as_key(over_table(context, table, stored, pretty)))
}

/// Puts an expression in parentheses, unless it is a call.
pub(crate) fn as_key(text: String) -> String {
    if !text.starts_with('(')
        && parse_expression(&text).is_ok_and(|expr| expr.kind.call().is_some())
    {
        text
    } else {
        format!("({text})")
    }
}

/// Returns a stored expression over the columns of a table as PostgreSQL shows it.
pub(crate) fn over_table(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    stored: &StoredSql,
    pretty: bool,
) -> String {
    of_kind(context, table, stored, StoredKind::Key(table), pretty)
}

fn printed(
    context: &ExecContext,
    stored: &StoredSql,
    kind: StoredKind<'_>,
    pretty: bool,
) -> Option<PrintedExpression> {
    let catalog = context.catalog().ok()?;
    let spelling = spelling(context, &catalog);
    let columns = match kind {
        StoredKind::Default(..) | StoredKind::Value(_) => 0,
        StoredKind::Check(table)
        | StoredKind::Computed(table, _)
        | StoredKind::Key(table)
        | StoredKind::Predicate(table) => table.columns.len(),
        StoredKind::Trigger(table) => 2 * table.columns.len(),
    };
    charge(stored, columns);
    printed_expression(stored, kind, pretty, spelling, Definer::new(&spelling.scope, context))
}

/// Charges the work for the text of a definition and for the columns in its scope. The binder charges only for its nodes.
fn charge(stored: &StoredSql, columns: usize) {
    work::charge(stored.text.len() as u64 + COLUMN_UNITS * columns as u64);
}

/// Charges the work of binding the query of a view or a policy.
pub(crate) fn charge_query(view: &ViewDescriptor) {
    charge(&view.query, view.tables.iter().map(|table| table.columns.len()).sum());
}

/// Returns a printed expression over a table without its unnecessary parentheses. Returns `None` for any other text.
///
/// The text is bound again without its column. So a default with an implicit cast loses its outermost parentheses too.
pub(crate) fn rebound_pretty(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    text: &str,
) -> Option<String> {
    let catalog = context.catalog().ok()?;
    let names = scope(context, &catalog);
    let kind = StoredKind::Key(table);
    work::charge(table.columns.len() as u64);
    let (stored, _) = budget::bounded(|| define(text, kind, Definer::new(&names, context))).ok()?;
    printed(context, &stored, kind, false).filter(|plain| plain.text == text)?;
    printed(context, &stored, kind, true).map(|pretty| pretty.text)
}

/// Returns the default of a column, a domain or a parameter with a type.
pub(crate) fn value(
    context: &ExecContext,
    stored: &StoredSql,
    ty: &DataType,
    pretty: bool,
) -> String {
    let kind = if is_generic(ty) {
        StoredKind::Value(&DataType::Unknown)
    } else {
        StoredKind::Default(ty, "")
    };
    printed(context, stored, kind, pretty).map(|expression| expression.text).unwrap_or_else(|| {
        match context.catalog() {
            Ok(catalog) => spelling(context, &catalog).value(stored),
            Err(_) => stored.text.clone(),
        }
    })
}

/// Prints an expression. Returns its text with the present names if that is not possible.
fn of_kind(
    context: &ExecContext,
    table: &TableDescriptor,
    stored: &StoredSql,
    kind: StoredKind<'_>,
    pretty: bool,
) -> String {
    let Ok(catalog) = context.catalog() else { return stored.over(table) };
    let spelling = spelling(context, &catalog);
    printed(context, stored, kind, pretty).map(|expression| expression.text).unwrap_or_else(|| {
        let members = MemberUses::of_expression(stored, kind, &spelling.scope);
        spelling.shown(stored, &members, &BTreeMap::new(), |name| stored.column_name(name, table))
    })
}

/// Returns the WHEN of a trigger.
pub(crate) fn trigger_condition(
    context: &ExecContext,
    table: &TableDescriptor,
    stored: &StoredSql,
    pretty: bool,
) -> String {
    let Ok(catalog) = context.catalog() else { return stored.text.clone() };
    let spelling = spelling(context, &catalog);
    let kind = catalog.table_or_view(table.oid).map(StoredKind::Trigger);
    kind.and_then(|kind| printed(context, stored, kind, pretty))
        .map(|expression| expression.text)
        .unwrap_or_else(|| {
            let members = kind.map(|kind| MemberUses::of_expression(stored, kind, &spelling.scope));
            spelling.shown(stored, &members.unwrap_or_default(), &BTreeMap::new(), |name| {
                Some(format!("{}.{}", name.schema()?, stored.column_name(name, table)?))
            })
        })
}

/// Returns the definition of one key column, as `pg_get_indexdef` does if it is called with a column number.
pub(crate) fn column(table: &TableDescriptor, key: &IndexColumn) -> String {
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
pub(crate) fn constraint(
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

    // An index with operators belongs to an exclusion constraint.
    if !options.operators.is_empty() {
        let keys: Vec<_> = index
            .columns
            .iter()
            .zip(&options.operators)
            .enumerate()
            .map(|(at, (index_column, operator))| {
                let collate = super::tuning::collate_clause(context, index, at)
                    + &class_clause(context, table, index, at)
                    + order(index_column);
                let ty = index.key_type(table, index_column.column);
                let qualified =
                    context.catalog().ok().filter(|_| ty.element().is_none()).and_then(|catalog| {
                        let of = |ty: &DataType| {
                            spelling(context, &catalog).extension_operator(operator, [ty.oid()])
                        };
                        // The operator of `citext` hides that of `text` if it is in the search path.
                        let declared = index.key_type(table, index.declared_at(table, at));
                        let is_hidden = declared != ty
                            && declared.oid() == oid::CITEXT
                            && of(declared).is_none();
                        is_hidden.then(|| format!("OPERATOR(pg_catalog.{operator})")).or(of(ty))
                    });
                let operator = qualified.as_ref().unwrap_or(operator);
                format!(
                    "{}{collate} WITH {operator}",
                    key(context, table, index, index_column, pretty)
                )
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
            included(table, options) + &super::tuning::with_clause(index)
        );
    }

    // Any other index belongs to a primary key or a unique constraint.
    let columns: Vec<_> = index.columns.iter().map(|key| column(table, key)).collect();
    let kind = if index.is_declared_key() { "PRIMARY KEY" } else { "UNIQUE" };
    format!(
        "{kind}{} ({}){}{timing}",
        nulls(&index.options),
        columns.join(", "),
        included(table, &index.options)
    )
}

/// Returns the query of a view, as `pg_get_viewdef` does.
pub(crate) fn view(
    context: &ExecContext,
    catalog: &Catalog,
    view: &ViewDescriptor,
    pretty: bool,
) -> String {
    charge_query(view);
    let names = WithSystemViews(scope(context, catalog));
    if let Some(text) =
        printed_view(view, pretty, spelling(context, catalog), Definer::new(&names, context))
    {
        return text + ";";
    }
    // The schema in `schema.table.column` may have another name, and the table may need an alias.
    let column = |name: &ObjectName| match name.parts.as_slice() {
        [_, table, column] => {
            Some(format!("{}.{}", identifier(&table.text), identifier(&column.text)))
        }
        _ => None, // has no schema
    };
    let tables = tables_of(context, catalog, view);
    let members = MemberUses::of_view(view, &names);
    let query = spelling(context, catalog).shown(&view.query, &members, &tables, column);
    if !shardforge_planner::bind::renames_columns(view, &super::scope(context, catalog)) {
        return format!(" {query};");
    }
    let names =
        Vec::from_iter(view.columns.iter().map(|column| identifier(&column.name))).join(", ");
    format!(" SELECT * FROM ({query}) {}({names});", identifier(&view.name))
}

/// Returns the condition of a policy on a table.
pub(crate) fn policy_condition(
    context: &ExecContext,
    catalog: &Catalog,
    table: &TableDescriptor,
    view: &ViewDescriptor,
) -> String {
    charge_query(view);
    let names = WithSystemViews(scope(context, catalog));
    if let Some(text) =
        printed_policy(view, spelling(context, catalog), Definer::new(&names, context))
    {
        return text;
    }
    let mut tables = tables_of(context, catalog, view);
    tables.values_mut().take(1).for_each(|(_, table_text)| table_text.clear());
    let column = |name: &ObjectName| {
        let column_name = view.query.column_name(name, table)?;
        let is_whole = view.query.resolved.columns.get(&name.position()) == Some(&None);
        // In a subquery a new name alone could be that of another table's column.
        let is_clear = view.tables.len() == 1 || column_name == identifier(&name.name().text);
        Some(match is_whole || is_clear && name.schema().is_none() {
            true => column_name,
            false => format!("{}.{column_name}", identifier(&table.name)),
        })
    };
    let members = MemberUses::of_view(view, &names);
    let query = spelling(context, catalog).shown(&view.query, &members, &tables, column);
    let text = query.split_once("WHERE ").unwrap_or_default().1;
    // The query has added parentheses. A condition from a dump has its own.
    let is_enclosed = |condition: &&str| {
        inside(condition).is_some_and(|inner_text| parse_expression(inner_text).is_ok())
    };
    inside(text).filter(is_enclosed).unwrap_or(text).to_owned()
}

fn inside(text: &str) -> Option<&str> {
    text.strip_prefix('(')?.strip_suffix(')')
}

/// Returns the body of a routine, or `None` if it is a string.
pub(crate) fn body(context: &ExecContext, routine: &RoutineDescriptor) -> Option<String> {
    let mut body = routine.standard_body()?;
    let catalog = context.catalog().ok()?;
    let names = WithSystemViews(scope(context, &catalog));
    let shared = Rc::new(routine.clone());
    if let Some(text) =
        printed_body(&shared, spelling(context, &catalog), Definer::new(&names, context))
    {
        return Some(text);
    }
    let parts = changed_parts(context, &catalog, routine).unwrap_or_default();
    // The parts contain the names of fields. Several relations can have a column with one name.
    body.resolved.fields.clear();
    let members = MemberUses::of_body(&shared, &names);
    Some(spelling(context, &catalog).shown(&body, &members, &parts, |_| None))
}

/// Returns the ends and the new texts of the names in a body by their positions. Returns `None` if no relation has changed.
fn changed_parts(
    context: &ExecContext,
    catalog: &Catalog,
    routine: &RoutineDescriptor,
) -> Option<BTreeMap<u32, (usize, String)>> {
    let resolved = routine.resolved.as_ref()?;
    let text = &routine.options.body;
    let all =
        body_references(&Rc::new(routine.clone()), &WithSystemViews(scope(context, catalog)))?;

    // Check whether the columns of the row sources have changed since the body was resolved.
    let mut is_changed =
        catalog.row_sources(routine).into_iter().any(|oid| match resolved.former_columns(oid) {
            None => !resolved.field_names(oid).is_empty(),
            former => former != catalog.columns_by_id(oid),
        });
    let uses = Vec::from_iter(all.columns);
    let mut named = Vec::new();
    let mut parts = BTreeMap::new();

    // Tables get their present names. A renamed target keeps its former name as an alias.
    for (mention, table) in all.tables {
        let Some(relation) = catalog.relation_by_oid(table.oid) else { continue };
        is_changed |= relation.name() != mention.name.name().text;
        named.push((
            mention,
            aliased(relation_name(context, catalog, relation), relation, &table, text, &uses),
        ));
    }
    for (name, oid) in all.targets {
        let Some(relation) =
            catalog.relation_by_oid(oid).filter(|relation| relation.name() != name.name().text)
        else {
            continue;
        };
        let new = format!(
            "{} AS {}",
            relation_name(context, catalog, relation),
            identifier(&name.name().text)
        );
        named.push((TableMention { name, alias: None }, new));
        is_changed = true;
    }

    // The star of `(row).*` is replaced by its fields.
    let stars = BTreeMap::from_iter(
        (1u32..)
            .zip(text.char_indices())
            .filter(|numbered_char| numbered_char.1.1 == '*')
            .map(|(position, (at, _))| (position, at + 1)),
    );
    for (position, fields) in all.fields.into_iter().filter(|star_fields| !star_fields.1.is_empty())
    {
        parts.extend(
            stars.range(position..).next().map(|(star, end)| (*star, (*end, fields.join("\0")))),
        );
    }

    // Add the names and stars whose former meaning no alias can keep.
    for (position, (name, new)) in all.spellings {
        is_changed |= name.as_ref().is_some_and(|object_name| 2 < object_name.parts.len());
        match name {
            Some(name) => named.push((TableMention { name, alias: None }, new)),
            None => {
                parts.extend(stars.range(position..).next().map(|(_, end)| (position, (*end, new))))
            }
        }
    }

    // Find where each mention ends in the text.
    let (mentions, texts): (Vec<_>, Vec<_>) = named.into_iter().unzip();
    let ends = table_ends(text, &mentions).ok()?;
    parts.extend(
        mentions.iter().map(|mention| mention.name.position()).zip(ends.into_iter().zip(texts)),
    );
    is_changed.then_some(parts)
}

/// Returns the end and the new text of each table of a view, by its position.
fn tables_of(
    context: &ExecContext,
    catalog: &Catalog,
    view: &ViewDescriptor,
) -> BTreeMap<u32, (usize, String)> {
    let shown = |table: &ViewTable| match catalog.relation_by_oid(table.oid) {
        Some(relation) => aliased(
            relation_name(context, catalog, relation),
            relation,
            table,
            &view.query.text,
            &view.uses,
        ),
        None => super::views::by_oid(table.oid)
            .map(|view| format!("{}.{} {}", view.schema, view.name, identifier(&table.name)))
            .unwrap_or_default(), // a system view
    };
    let places = view.query.resolved.tables.iter();
    let places =
        places.filter_map(|(at, (number, end))| Some((at, view.tables.get(*number)?, end)));
    places.map(|(position, table, end)| (*position, (*end, shown(table)))).collect()
}

/// Returns the name of a relation with the alias that gives it and its columns the names that a view uses.
fn aliased(
    name: String,
    relation: &Relation,
    table: &ViewTable,
    text: &str,
    uses: &[ViewUse],
) -> String {
    let present: Vec<(u16, &str)> = match relation {
        Relation::Table(descriptor) => {
            descriptor.columns.iter().map(|c| (c.id, c.name.as_str())).collect()
        }
        Relation::View(view) => (0..).zip(view.columns.iter().map(|c| c.name.as_str())).collect(),
        Relation::Index(..) | Relation::Sequence(_) => Vec::new(),
    };
    // New columns follow the former ones.
    let pair = |(id, now): &(u16, &str)| {
        let at = table.columns.binary_search_by_key(id, |(column_id, _)| *column_id).ok()?;
        Some((identifier(now), identifier(&table.columns[at].1)))
    };
    let pairs: Vec<_> = present.iter().map_while(pair).collect();
    let alias = identifier(&table.name);
    let is_used = |(id, _): &(u16, String)| {
        matches!(relation, Relation::View(_))
            || uses.contains(&ViewUse { oid: table.oid, column: Some(*id) })
    };
    let former = pairs.iter().map(|(_, former)| former.as_str()).collect::<Vec<_>>().join(", ");
    if pairs.len() < present.len()
        && (text.contains('*') || may_capture(text, "table"))
        && table.columns.iter().all(is_used)
    {
        // `*` must not return the new columns.
        let now: Vec<_> = pairs.iter().map(|(now, _)| now.as_str()).collect();
        format!("(SELECT {} FROM {name}) {alias}({former})", now.join(", "))
    } else if present[pairs.len()..].iter().any(|(_, new)| may_capture(text, new)) {
        let hidden = present[pairs.len()..].iter();
        let hidden =
            hidden.map(|(id, _)| identifier(&format!("column {} of {}", id + 1, table.name)));
        let all: Vec<_> = pairs.iter().map(|(_, former)| former.clone()).chain(hidden).collect();
        format!("{name} {alias}({})", all.join(", "))
    } else if pairs.iter().any(|(now, former)| now != former) {
        format!("{name} {alias}({former})")
    } else if relation.name() == table.name {
        name
    } else {
        format!("{name} {alias}")
    }
}

/// Whether a new column could change the meaning of a query: the query contains its name, or a NATURAL JOIN.
fn may_capture(query: &str, column: &str) -> bool {
    let query = query.to_lowercase();
    let column = column.to_lowercase();
    let is_letter = |c: char| c.is_alphanumeric() || c == '_';
    !column.chars().all(is_letter)
        || query.split(|c| !is_letter(c)).any(|word| word == column || word == "natural")
}

/// Returns the definition of a CHECK constraint.
pub(crate) fn check(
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
pub(crate) fn default(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    column: &ColumnDescriptor,
    pretty: bool,
) -> Option<String> {
    let text = column.default.as_ref()?;
    if context.catalog().is_ok_and(|catalog| column.follows_domain(&catalog)) {
        return None;
    }
    if !column.is_computed() {
        return Some(value(context, text, &column.ty, pretty));
    }
    let kind = StoredKind::Computed(table, table.ordinal(&column.name)?);
    Some(of_kind(context, table, text, kind, pretty))
}

/// Returns the operator class in the definition of the key at a position, with its parameters.
pub(crate) fn class_clause(
    context: &ExecContext,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    at: usize,
) -> String {
    let Some(Some(name)) = index.options.classes.get(at) else { return String::new() };
    let parameters = index
        .options
        .class_parameters
        .get(&at)
        .map(|parameters| super::tuning::enclosed(parameters));
    let ty = index.key_type(table, index.declared_at(table, at));
    if parameters.is_none() && index.class(table, at).is_some_and(|class| class.is_default_of(ty)) {
        return String::new();
    }
    let shown = context.catalog().map_or_else(
        |_| identifier(name),
        |catalog| scope(context, &catalog).shown_class(index.options.method_name(), name),
    );
    format!(" {shown}{}", parameters.unwrap_or_default())
}
