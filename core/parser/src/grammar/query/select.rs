//! Parses SELECT, from its list to WINDOW.

use crate::error::syntax_error;
use shardforge_base::error::SqlError;
use shardforge_base::keyword::SqlKeyword;
use sqlparser::tokenizer::Token;

use super::compound::continues;
use super::from::{relation, table};
use crate::ast::{
    Distinct, Expr, ExprKind, GroupingKind, Name, ObjectName, OnCommit, Query, ReturnedVersion,
    Returning, Select, SelectItem, SetBody, TableRef,
};
use crate::cursor::Cursor;
use crate::grammar::ddl::temporary;
use crate::grammar::expr::window;

/// The state of `INTO table`, which only the first SELECT of a statement can have.
pub(super) enum IntoClause {
    Refused,
    Allowed,
    Found(ObjectName, Option<OnCommit>, bool),
}

/// Parses what follows the word SELECT.
pub(super) fn select(cursor: &mut Cursor, into: &mut IntoClause) -> Result<SetBody, SqlError> {
    let distinct = match !cursor.eat("all") && cursor.eat("distinct") {
        true if cursor.eat("on") => Distinct::On(cursor.parens(Cursor::expr)?),
        true => Distinct::All,
        false => Distinct::No,
    };

    // The select list may be empty, except after DISTINCT.
    let is_empty = matches!(distinct, Distinct::No) && at_end_of_list(cursor);
    let items = if is_empty { Vec::new() } else { cursor.list(item)? };
    if cursor.at_word("into") {
        let IntoClause::Allowed = into else {
            return Err(crate::error::syntax_error(
                "SELECT ... INTO is not allowed here",
                cursor.scan.position(cursor.index() + 1),
            ));
        };
        *into = target(cursor)?;
    }
    let from = cursor.list_after(&["from"], table)?;
    let filter = cursor.expr_after("where")?;
    let position = cursor.position();

    // GROUP BY DISTINCT becomes one item that wraps all keys.
    let group_by = if cursor.eat_all(&["group", "by", "distinct"]) {
        let kind =
            ExprKind::GroupingSets { kind: GroupingKind::Distinct, items: cursor.list(group_key)? };
        vec![Expr { kind, position }]
    } else if cursor.eat_all(&["group", "by", "all"]) {
        cursor.list(group_key)?
    } else {
        cursor.list_after(&["group", "by"], group_key)?
    };
    let having = cursor.expr_after("having")?;
    let windows = cursor.list_after(&["window"], |cursor| {
        let name = cursor.name()?;
        cursor.expect("as")?;
        Ok((name, window(cursor)?))
    })?;
    let select = Select { distinct, items, from, filter, group_by, having, windows };
    Ok(SetBody::Select(Box::new(select)))
}

/// Parses `TABLE name`, which has the tree of `SELECT * FROM name`.
pub(super) fn whole_table(cursor: &mut Cursor) -> Result<SetBody, SqlError> {
    let star = SelectItem::Star { table: None, position: cursor.position() };
    cursor.expect("table")?;
    let (name, only) = relation(cursor)?;
    Ok(Query::selecting(star, vec![TableRef::Table { only, name, alias: None }]).body)
}

/// Parses `RETURNING …`, if it is next.
pub(crate) fn returning(cursor: &mut Cursor) -> Result<Returning, SqlError> {
    const WORDS: [(&str, bool); 2] = [("old", false), ("new", true)];
    if !cursor.eat("returning") {
        return Ok(Returning::default());
    }
    let mut versions = Vec::new();
    let mut is_named = [false; 2];

    // `WITH (OLD AS a, NEW AS b)` names the versions of the row.
    if cursor.eat("with") {
        versions = cursor.parens(|cursor| {
            let position = cursor.position();
            let is_new = cursor.choose(&WORDS)?;
            if std::mem::replace(&mut is_named[usize::from(is_new)], true) {
                let word = if is_new { "NEW" } else { "OLD" };
                return Err(syntax_error(
                    format!("{word} cannot be specified multiple times"),
                    position,
                ));
            }
            cursor.expect("as")?;
            Ok(ReturnedVersion { name: cursor.name()?, is_new, is_given: true })
        })?;
    }

    // A version without a given name is available as `old` or `new`. It is added only if that word occurs.
    let first = cursor.index();
    let items = cursor.list(item)?;
    for (word, is_new) in
        WORDS.into_iter().filter(|version_word| !is_named[usize::from(version_word.1)])
    {
        let is_word = |at| matches!(&cursor.parser.token_at(at).token, Token::Word(token_word) if token_word.value.eq_ignore_ascii_case(word));
        if (first..cursor.index()).any(is_word) {
            versions.push(ReturnedVersion {
                name: Name::new(word, true, 0),
                is_new,
                is_given: false,
            });
        }
    }
    Ok(Returning { items, versions })
}

fn at_end_of_list(cursor: &Cursor) -> bool {
    let clauses = ["from", "into", "where", "group", "having", "window", "on", "returning"];
    matches!(cursor.peek(), None | Some(Token::RParen))
        || clauses.contains(&cursor.keyword())
        || continues(cursor)
}

fn item(cursor: &mut Cursor) -> Result<SelectItem, SqlError> {
    let position = cursor.position();
    let is_name = !cursor.peek_is_open();
    if cursor.eat_token(&Token::Mul) {
        return Ok(SelectItem::Star { table: None, position });
    }
    let expr = cursor.expr()?;
    let is_bare = cursor.category().is_some() && !SqlKeyword::needs_as(cursor.keyword());
    let alias = (cursor.eat("as") || is_bare).then(|| cursor.label()).transpose()?;
    if is_name
        && expr.is_all_fields()
        && let ExprKind::Field { operand, .. } = &expr.kind
        && let ExprKind::Column(parts) = &operand.kind
        && parts.len() <= 3
    {
        // As in PostgreSQL, the columns keep their names if an alias follows.
        return Ok(SelectItem::Star { table: Some(ObjectName { parts: parts.clone() }), position });
    }
    Ok(SelectItem::Expr { expr, alias })
}

/// Parses `INTO [TEMPORARY | UNLOGGED] [TABLE] name`.
fn target(cursor: &mut Cursor) -> Result<IntoClause, SqlError> {
    cursor.expect("into")?;
    let start = cursor.index();
    let mut is_unlogged = cursor.eat("unlogged");
    let mut is_temporary = !is_unlogged && temporary(cursor);
    if !cursor.eat("table") && !cursor.at_name() {
        // The word was the name of the table.
        cursor.seek(start);
        (is_temporary, is_unlogged) = (false, false);
    }
    Ok(IntoClause::Found(
        cursor.object_name()?,
        is_temporary.then_some(OnCommit::PreserveRows),
        is_unlogged,
    ))
}

fn group_key(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let position = cursor.position();
    if cursor.peek_is_open() && cursor.peek_at(1) == Some(&Token::RParen) {
        cursor.skip(2);
        return Ok(Expr { kind: ExprKind::Row(Vec::new()), position });
    }
    let (kind, items) = if cursor.eat_all(&["grouping", "sets"]) {
        (GroupingKind::Sets, cursor.subtree(|cursor| cursor.parens(group_key))?)
    } else if cursor.second_is_open() && cursor.eat("rollup") {
        (GroupingKind::Rollup, cursor.parens(Cursor::expr)?)
    } else if cursor.second_is_open() && cursor.eat("cube") {
        (GroupingKind::Cube, cursor.parens(Cursor::expr)?)
    } else {
        return cursor.expr();
    };
    Ok(Expr { kind: ExprKind::GroupingSets { kind, items }, position })
}
