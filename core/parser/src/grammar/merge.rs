//! Parses MERGE.

use super::assignment::{self, assignments};
use super::{dml, query};
use crate::ast::{
    Insert, InsertSource, MergeClause, MergeStatement, MergeVerb, ObjectName, Query, Returning,
    SetBody, Statement,
};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

pub(super) fn merge(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("merge")?;
    cursor.expect("into")?;
    let (table, only) = query::relation(cursor)?;
    let alias = dml::alias(cursor)?.map(|alias| alias.name);
    cursor.expect("using")?;
    let source = query::table(cursor)?;
    cursor.expect("on")?;
    let on = cursor.expr()?;
    let mut clauses: Vec<MergeClause> = Vec::new();
    while clauses.is_empty() || cursor.at_word("when") {
        let next = clause(cursor, &table)?;
        if clauses.iter().any(|earlier| {
            (earlier.has_target, earlier.has_source) == (next.has_target, next.has_source)
                && earlier.condition.is_none()
        }) {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
        clauses.push(next);
    }
    let returning = query::returning(cursor)?;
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

fn clause(cursor: &mut Cursor, table: &ObjectName) -> Result<MergeClause, SqlError> {
    cursor.expect("when")?;
    let matched = !cursor.eat("not");
    cursor.expect("matched")?;
    let has_source =
        matched || cursor.eat_all(&["by", "target"]) || !cursor.eat_all(&["by", "source"]);
    let has_target = matched || !has_source;
    let condition = cursor.eat("and").then(|| cursor.expr()).transpose()?;
    cursor.expect("then")?;
    let verb = match has_target {
        _ if cursor.eat_all(&["do", "nothing"]) => MergeVerb::Nothing,
        true if cursor.eat("delete") => MergeVerb::Delete,
        true if cursor.eat("update") => MergeVerb::Update(assignments(cursor)?),
        false if cursor.eat("insert") => {
            MergeVerb::Insert(Box::new(insert(cursor, table.clone())?))
        }
        _ => return Err(cursor.unexpected()),
    };
    Ok(MergeClause { has_target, has_source, condition, verb })
}

fn insert(cursor: &mut Cursor, table: ObjectName) -> Result<Insert, SqlError> {
    let columns =
        if cursor.peek_is_open() { cursor.parens(assignment::target)? } else { Vec::new() };
    let (columns, parts): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
    let overriding = dml::overriding(cursor)?;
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
        parts,
        overriding,
        source,
        conflict: None,
        returning: Returning::default(),
    })
}
