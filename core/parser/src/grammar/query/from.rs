//! Parses the items of FROM: tables, subqueries, functions and joins.

use crate::ast::{Name, TypeName};
use crate::error::syntax_error;
use shardforge_base::error::{SqlError, sqlstate};
use sqlparser::tokenizer::Token;

use super::compound::{begins, continued, continues, query};
use crate::ast::{
    FunctionCall, FunctionTable, Join, JoinConstraint, JoinKind, ObjectName, Query, SelectItem,
    TableAlias, TableRef,
};
use crate::cursor::Cursor;
use crate::error::unsupported;
use crate::grammar::expr::{table_call, table_cast};

/// Parses an item with the joins that follow it.
pub(crate) fn table(cursor: &mut Cursor) -> Result<TableRef, SqlError> {
    cursor.subtree(|cursor| {
        let mut left = item(cursor)?;
        while matches!(
            cursor.keyword(),
            "join" | "inner" | "left" | "right" | "full" | "cross" | "natural"
        ) {
            cursor.count_relation()?;
            left = TableRef::Join(Box::new(join(cursor, left)?));
        }
        Ok(left)
    })
}

/// Parses `name [*]`, `ONLY name` or `ONLY (name)`. Returns the name, and whether ONLY precedes it.
pub(crate) fn relation(cursor: &mut Cursor) -> Result<(ObjectName, bool), SqlError> {
    let only = cursor.eat("only");
    let is_enclosed = only && cursor.peek_is_open();
    let name =
        if is_enclosed { cursor.enclosed(Cursor::object_name)? } else { cursor.object_name()? };
    if !only {
        cursor.eat_token(&Token::Mul);
    }
    Ok((name, only))
}

fn join(cursor: &mut Cursor, left: TableRef) -> Result<Join, SqlError> {
    let is_natural = cursor.eat("natural");
    let kind = if !is_natural && cursor.eat("cross") {
        JoinKind::Cross
    } else if cursor.eat("inner") || cursor.at_word("join") {
        JoinKind::Inner
    } else {
        let sides =
            [("left", JoinKind::Left), ("right", JoinKind::Right), ("full", JoinKind::Full)];
        let kind = cursor.choose(&sides)?;
        cursor.eat("outer");
        kind
    };
    cursor.expect("join")?;

    // NATURAL and CROSS joins have no condition.
    if is_natural || kind == JoinKind::Cross {
        let constraint = if is_natural { JoinConstraint::Natural } else { JoinConstraint::None };
        return Ok(Join {
            kind,
            left,
            right: item(cursor)?,
            constraint,
            shared_alias: None,
            alias: None,
        });
    }
    // Joins before the condition belong to the right side: `a JOIN b JOIN c ON … ON …`.
    let right = table(cursor)?;
    let constraint = match cursor.expr_after("on")? {
        Some(condition) => JoinConstraint::On(condition),
        None => {
            cursor.expect("using")?;
            JoinConstraint::Using(cursor.parens(Cursor::name)?)
        }
    };

    // In `USING (…) AS name`, the alias names the shared columns.
    let has_alias = matches!(constraint, JoinConstraint::Using(_)) && cursor.eat("as");
    let shared_alias = has_alias.then(|| cursor.name()).transpose()?;
    Ok(Join { kind, left, right, constraint, shared_alias, alias: None })
}

fn item(cursor: &mut Cursor) -> Result<TableRef, SqlError> {
    // A function can read the columns to its left even without LATERAL.
    let lateral = cursor.eat("lateral");
    if cursor.peek_is_open() {
        return parentheses(cursor, lateral);
    }

    // In ROWS FROM, each call can have its own column definition list.
    if cursor.eat_all(&["rows", "from"]) {
        let calls = cursor.parens(|cursor| {
            let call = table_call(cursor)?;
            Ok((call, if cursor.eat("as") { cursor.parens(definition)? } else { Vec::new() }))
        })?;
        let (calls, types): (_, Vec<_>) = calls.into_iter().unzip();
        let mut item = functions(cursor, lateral, calls)?;
        if let TableRef::Function(function) = &mut item
            && types.iter().any(|list| !list.is_empty())
        {
            if let Some(second) = function.types.first() {
                return Err(syntax_error(
                    "multiple column definition lists are not allowed for the same function",
                    second[0].0.position,
                ));
            }
            function.types = types;
        }
        return Ok(item);
    }
    if cursor.at_word("cast") {
        let call = table_cast(cursor)?;
        return match functions(cursor, lateral, vec![call])? {
            TableRef::Function(function) if function.alias.is_none() => {
                Err(unsupported("CAST in FROM without an alias", function.position()))
            }
            item => Ok(item),
        };
    }
    if at_call(cursor) {
        if cursor.second_is_open() && super::document::is_next(cursor) {
            return super::document::table(cursor, lateral).map(Box::new).map(TableRef::Document);
        }
        let call = table_call(cursor)?;
        return functions(cursor, lateral, vec![call]);
    }

    // The item is a table or a view, which cannot be LATERAL.
    let (name, only) = relation(cursor)?;
    if lateral {
        return Err(cursor.unexpected());
    }
    let alias = alias(cursor)?;
    match cursor.eat("tablesample") {
        true => sampled(cursor, name, only, alias),
        false => Ok(TableRef::Table { only, name, alias }),
    }
}

/// Whether the call of a function is next.
fn at_call(cursor: &Cursor) -> bool {
    let word = cursor.keyword();
    let mut after_parts = [1, 3, 5].into_iter().map(|ahead| cursor.peek_at(ahead));
    let after_name = after_parts.find(|token| !matches!(token, Some(Token::Period))).flatten();
    cursor.category().is_some() && word != "only" && matches!(after_name, Some(Token::LParen))
        || word.starts_with("current_")
        || matches!(word, "localtime" | "localtimestamp" | "session_user" | "user")
        || word == "collation" && cursor.keyword_at(1) == "for"
}

/// Parses a subquery or a join in parentheses. Both can begin with a subquery, and the token after it decides.
fn parentheses(cursor: &mut Cursor, lateral: bool) -> Result<TableRef, SqlError> {
    let position = cursor.position();
    let derived = |query| TableRef::Query { lateral, query, alias: None, position };
    let mut item = cursor.enclosed(|cursor| {
        if begins(cursor, 0) {
            return query(cursor).map(Box::new).map(derived);
        }
        match table(cursor)? {
            TableRef::Query { query, alias: None, lateral: false, .. } => {
                Ok(derived(if continues(cursor) { continued(cursor, query)? } else { query }))
            }
            join @ TableRef::Join(_) if !lateral => Ok(join),
            _ => Err(cursor.unexpected()), // other items cannot have parentheses
        }
    })?;
    match (&mut item, alias(cursor)?) {
        (TableRef::Query { alias, .. }, given) => *alias = given,
        (TableRef::Join(join), given @ Some(_)) => join.alias = given,
        _ => {} // a join without an alias
    }
    Ok(item)
}

/// Parses `[AS] name [(columns)]`, if it is next.
pub(super) fn alias(cursor: &mut Cursor) -> Result<Option<TableAlias>, SqlError> {
    if !cursor.eat("as") && !cursor.at_name() {
        return Ok(None);
    }
    Ok(Some(TableAlias { name: cursor.name()?, columns: cursor.column_names()? }))
}

/// Parses an item of a column definition list.
fn definition(cursor: &mut Cursor) -> Result<(Name, TypeName), SqlError> {
    let column = (cursor.name()?, cursor.type_name()?);
    if cursor.collation()?.is_some_and(|collation| {
        !matches!(
            &*collation.name().text,
            "default" | "C" | "POSIX" | "C.UTF-8" | "C.utf8" | "ucs_basic"
        )
    }) {
        return Err(cursor.unsupported("this collation in a column definition list"));
    }
    Ok(column)
}

/// Parses `[WITH ORDINALITY] [[AS] [name] [(column [type], …)]]` after one or more calls.
fn functions(
    cursor: &mut Cursor,
    lateral: bool,
    calls: Vec<FunctionCall>,
) -> Result<TableRef, SqlError> {
    let ordinality = cursor.eat_all(&["with", "ordinality"]);
    let mut alias = None;
    let mut types = Vec::new();
    if cursor.eat("as") || cursor.at_name() {
        let is_unnamed = cursor.peek_is_open();
        let name = if is_unnamed { calls[0].name.name().clone() } else { cursor.name()? };
        let has_types = is_unnamed || matches!(cursor.peek_at(2), Some(Token::Word(_)));
        let columns = if has_types && cursor.peek_is_open() {
            let list = cursor.parens(definition)?;
            if 1 < calls.len() {
                let message =
                    "ROWS FROM() with multiple functions cannot have a column definition list";
                return Err(syntax_error(message, list[0].0.position).hint(
                    "Put a separate column definition list for each function inside ROWS FROM().",
                ));
            }
            types.push(list);
            types[0].iter().map(|(name, _)| name.clone()).collect()
        } else {
            cursor.column_names()?
        };
        alias = Some(TableAlias { name, columns });
    }
    Ok(TableRef::Function(FunctionTable { lateral, calls, ordinality, alias, types }))
}

/// Parses the rest of TABLESAMPLE. Returns a subquery that keeps each row with the given probability.
fn sampled(
    cursor: &mut Cursor,
    name: ObjectName,
    only: bool,
    alias: Option<TableAlias>,
) -> Result<TableRef, SqlError> {
    let position = name.position();
    let method = cursor.name()?;
    let percent = cursor.enclosed(Cursor::expr)?;
    if !matches!(&*method.text, "system" | "bernoulli") {
        let message = format!("tablesample method {method} does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message).at(method.position));
    }
    let seed = cursor.eat("repeatable").then(|| cursor.enclosed(Cursor::expr)).transpose()?;
    let alias =
        alias.or_else(|| Some(TableAlias { name: name.name().clone(), columns: Vec::new() }));
    let star = SelectItem::Star { table: None, position };
    let mut query = Query::selecting(star, vec![TableRef::Table { only, name, alias: None }]);
    query.is_bernoulli = method.text == "bernoulli";
    query.sample = [percent].into_iter().chain(seed).collect();
    Ok(TableRef::Query { lateral: false, query: Box::new(query), alias, position })
}
