//! Parses CREATE TABLE AS and SELECT INTO.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

use super::create_table::temporary;
use crate::adapter;
use crate::ast::{CreateTableAs, Name, ObjectName, OnCommit, Statement};
use crate::cursor::Cursor;
use crate::lexer::Scan;
use shardforge_base::error::SqlError;

/// Parses the rest of CREATE TABLE after the name and before AS. `table` has the name and the properties of the table.
pub(super) fn query(
    cursor: &mut Cursor<'_>,
    (name, if_not_exists): (ObjectName, bool),
    columns: Vec<Name>,
    temporary: Option<OnCommit>,
) -> Result<Statement, SqlError> {
    cursor.expect("as")?;
    if cursor.at_word("execute") {
        return Err(cursor.unsupported("CREATE TABLE AS EXECUTE"));
    }
    let first = cursor.peek_word();
    let is_query = matches!(first.as_deref(), Some("select" | "with" | "values" | "table"));
    if !is_query && !cursor.peek_is_open() {
        return Err(cursor.unexpected());
    }
    let query = adapter::query(cursor)?;
    let with_data = !cursor.eat_all(&["with", "no", "data"]);
    if with_data {
        cursor.eat_all(&["with", "data"]);
    }
    let table = CreateTableAs { name, if_not_exists, columns, temporary, query, with_data };
    Ok(Statement::CreateTableAs(Box::new(table)))
}

/// Parses `SELECT … INTO [TEMPORARY] [TABLE] name …`. Returns `None` and reads nothing for other queries.
pub(crate) fn select_into(cursor: &mut Cursor<'_>) -> Result<Option<Statement>, SqlError> {
    let mut depth = 0usize;
    let mut is_keyword = |token: &Token| {
        match token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
            Token::Word(word) if depth == 0 => {
                return matches!(word.keyword, Keyword::INTO | Keyword::INSERT | Keyword::MERGE);
            }
            _ => {} // other parts of the query
        }
        false
    };
    let tokens = cursor.rest();
    let at = tokens.iter().position(|token| is_keyword(&token.token));
    let is_into =
        |token: &Token| matches!(token, Token::Word(word) if word.keyword == Keyword::INTO);
    // INSERT and MERGE can follow WITH.
    let Some(at) = at.filter(|at| is_into(&tokens[*at].token)) else { return Ok(None) };
    // Parse the target, and then the query without it.
    let into = cursor.index + at;
    let mut target = Cursor::new(cursor.scan, into + 1..cursor.end);
    let is_temporary = temporary(&mut target);
    target.eat("unlogged");
    target.eat("table");
    let name = target.object_name()?;
    let removed = into..target.index;
    let keep = |index: &usize| !removed.contains(index);
    let scan = Scan {
        text: cursor.scan.text,
        tokens: (0..cursor.end).filter(keep).map(|at| cursor.scan.tokens[at].clone()).collect(),
        bytes: (0..cursor.end).filter(keep).map(|at| cursor.scan.bytes[at].clone()).collect(),
        end: cursor.scan.end,
    };
    let mut rest = Cursor::new(&scan, cursor.index..scan.tokens.len());
    let query = adapter::query(&mut rest)?;
    rest.expect_end()?;
    cursor.index = cursor.end;
    Ok(Some(Statement::CreateTableAs(Box::new(CreateTableAs {
        name,
        if_not_exists: false,
        columns: Vec::new(),
        temporary: is_temporary.then_some(OnCommit::PreserveRows),
        query,
        with_data: true,
    }))))
}
