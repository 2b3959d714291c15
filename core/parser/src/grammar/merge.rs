//! Parses MERGE.

use crate::adapter;
use crate::ast::{
    Insert, InsertSource, MergeClause, MergeStatement, MergeVerb, ObjectName, Overriding, Query,
    SetBody, Statement,
};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

pub(crate) fn merge(cursor: &mut Cursor<'_>) -> Result<Statement, SqlError> {
    cursor.expect("merge")?;
    cursor.expect("into")?;
    let only = cursor.eat("only");
    let table = cursor.object_name()?;
    let alias =
        (cursor.eat("as") || !cursor.at_word("using")).then(|| cursor.name()).transpose()?;
    cursor.expect("using")?;
    let source = adapter::table(cursor)?;
    cursor.expect("on")?;
    let on = cursor.expr()?;
    let mut clauses: Vec<MergeClause> = Vec::new();
    while clauses.is_empty() || cursor.at_word("when") {
        let next = clause(cursor, &table)?;
        if clauses
            .iter()
            .any(|earlier| earlier.matched == next.matched && earlier.condition.is_none())
        {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
        clauses.push(next);
    }
    let returning =
        if cursor.eat("returning") { adapter::select_items(cursor)? } else { Vec::new() };
    Ok(Statement::Merge(Box::new(MergeStatement {
        only,
        table,
        alias,
        source,
        on,
        clauses,
        returning,
    })))
}

fn clause(cursor: &mut Cursor<'_>, table: &ObjectName) -> Result<MergeClause, SqlError> {
    cursor.expect("when")?;
    let matched = !cursor.eat("not");
    cursor.expect("matched")?;
    if !matched && !cursor.eat_all(&["by", "target"]) && cursor.at_word("by") {
        return Err(cursor
            .unsupported("WHEN NOT MATCHED BY SOURCE")
            .hint("Use a separate UPDATE or DELETE."));
    }
    let condition = cursor.eat("and").then(|| cursor.expr()).transpose()?;
    cursor.expect("then")?;
    let verb = match matched {
        _ if cursor.eat_all(&["do", "nothing"]) => MergeVerb::Nothing,
        true if cursor.eat("delete") => MergeVerb::Delete,
        true if cursor.eat_all(&["update", "set"]) => {
            MergeVerb::Update(adapter::assignments(cursor)?)
        }
        false if cursor.eat("insert") => {
            MergeVerb::Insert(Box::new(insert(cursor, table.clone())?))
        }
        _ => return Err(cursor.unexpected()),
    };
    Ok(MergeClause { matched, condition, verb })
}

fn insert(cursor: &mut Cursor<'_>, table: ObjectName) -> Result<Insert, SqlError> {
    let columns = if cursor.peek_is_open() { cursor.parens(Cursor::name)? } else { Vec::new() };
    let overriding =
        cursor.eat_all(&["overriding", "system", "value"]).then_some(Overriding::System);
    let source = if cursor.eat_all(&["default", "values"]) {
        InsertSource::Defaults
    } else {
        cursor.expect("values")?;
        InsertSource::Query(Query::of(SetBody::Values(vec![cursor.parens(Cursor::expr)?])))
    };
    Ok(Insert {
        table,
        alias: None,
        columns,
        overriding,
        source,
        conflict: None,
        returning: Vec::new(),
    })
}
