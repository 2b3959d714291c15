//! Parses the definitions and the names of aggregates, operators and casts.

use super::routine::{parameter, type_reference};
use crate::ast::{
    CreateRoutine, DefineRoutine, Name, ObjectName, ObjectStatement, ParameterDefinition,
    ParameterMode, RoutineKind, RoutineName, RoutineOptions, TypeReference,
};
use crate::cursor::Cursor;
use crate::precedence::Precedence;
use crate::script::parse_type_name;
use shardforge_base::error::{SqlError, sqlstate};
use sqlparser::tokenizer::Token;

fn input(ty: TypeReference) -> ParameterDefinition {
    ParameterDefinition { mode: ParameterMode::In, name: String::new(), ty, default: None }
}

/// Parses `[schema.]symbol`.
fn operator_name(cursor: &mut Cursor) -> Result<ObjectName, SqlError> {
    let mut parts = Vec::new();
    if cursor.at_name() {
        parts.push(cursor.name()?);
        cursor.expect_token(&Token::Period)?;
    }
    let text = match cursor.peek().filter(|token| Precedence::of_symbol(token) != Precedence::End) {
        None => return Err(cursor.unexpected()),
        Some(Token::Neq) => "<>",
        Some(_) => cursor.scan.raw(cursor.index()),
    };
    parts.push(Name::new(text, true, cursor.position()));
    cursor.skip(1);
    Ok(ObjectName { parts })
}

/// Parses the same, perhaps within `OPERATOR(…)`.
pub(super) fn any_operator(cursor: &mut Cursor) -> Result<ObjectName, SqlError> {
    if cursor.eat("operator") { cursor.enclosed(operator_name) } else { operator_name(cursor) }
}

/// Parses an attribute in ALTER OPERATOR.
pub(super) fn estimator(cursor: &mut Cursor) -> Result<(Name, Option<ObjectName>), SqlError> {
    let key = cursor.label()?;
    let problem = match &*key.text {
        "restrict" | "join" => {
            cursor.expect_token(&Token::Eq)?;
            return Ok((key, (!cursor.eat("none")).then(|| cursor.function_name()).transpose()?));
        }
        "leftarg" | "rightarg" | "function" | "procedure" | "commutator" | "negator" | "hashes"
        | "merges" => "cannot be changed",
        _ => "not recognized",
    };
    Err(SqlError::new(sqlstate::SYNTAX_ERROR, format!("operator attribute \"{key}\" {problem}")))
}

/// Returns the parameters, and the number of those before ORDER BY.
fn aggregate_parameters(
    cursor: &mut Cursor,
) -> Result<(Vec<ParameterDefinition>, Option<usize>), SqlError> {
    cursor.enclosed(|cursor| {
        if cursor.eat_token(&Token::Mul) {
            return Ok((Vec::new(), None));
        }
        let mut all = if cursor.at_word("order") { Vec::new() } else { cursor.list(parameter)? };
        let direct = cursor.at_word("order").then_some(all.len());
        all.extend(cursor.list_after(&["order", "by"], parameter)?);
        match all.iter().any(|parameter| parameter.mode.is_output() || parameter.default.is_some())
        {
            true => Err(cursor.unsupported("an output or a default of an aggregate")),
            false => Ok((all, direct)),
        }
    })
}

/// Parses what follows the word AGGREGATE, OPERATOR or CAST in ALTER, DROP and COMMENT.
pub(super) fn name(cursor: &mut Cursor, word: &str) -> Result<RoutineName, SqlError> {
    let (kind, name, parameters) = match word {
        "aggregate" => {
            (RoutineKind::Aggregate, cursor.function_name()?, aggregate_parameters(cursor)?.0)
        }
        "operator" => {
            let name = operator_name(cursor)?;
            let types = cursor.parens(|cursor| {
                (!cursor.eat("none")).then(|| type_reference(cursor)).transpose()
            })?;
            match types[..] {
                [_, Some(_)] => {
                    (RoutineKind::Operator, name, types.into_iter().flatten().map(input).collect())
                }
                [_, None] => {
                    return Err(SqlError::new(
                        sqlstate::SYNTAX_ERROR,
                        "postfix operators are not supported",
                    ));
                }
                _ => {
                    return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "missing argument")
                        .hint("Use NONE to denote the missing argument of a unary operator.")
                        .at(cursor.scan.position(cursor.index() - 1)));
                }
            }
        }
        // A cast has no name, only `(source AS target)`. All casts share one fixed name.
        _ => {
            let types = cursor.enclosed(|cursor| {
                let source = type_reference(cursor)?;
                cursor.expect("as")?;
                Ok(vec![input(source), input(type_reference(cursor)?)])
            })?;
            let parts = ["pg_catalog", "cast"].map(|text| Name::new(text, true, 0)).into();
            (RoutineKind::Cast, ObjectName { parts }, types)
        }
    };
    Ok(RoutineName { kind, name, parameters: Some(parameters) })
}

/// Parses the same in CREATE.
pub(super) fn create(
    cursor: &mut Cursor,
    word: &str,
    or_replace: bool,
) -> Result<ObjectStatement, SqlError> {
    let mut direct = None;
    let RoutineName { kind, name, parameters } = match word {
        "aggregate" => {
            let name = cursor.function_name()?;
            // The old syntax has no list of parameters: `CREATE AGGREGATE name (BASETYPE = type, …)`.
            let parameters = (cursor.peek_at(2) != Some(&Token::Eq))
                .then(|| aggregate_parameters(cursor))
                .transpose()?;
            direct = parameters.as_ref().and_then(|signature| signature.1);
            RoutineName {
                kind: RoutineKind::Aggregate,
                name,
                parameters: parameters.map(|signature| signature.0),
            }
        }
        _ if or_replace => return Err(cursor.unexpected()),
        "operator" => RoutineName {
            kind: RoutineKind::Operator,
            name: operator_name(cursor)?,
            parameters: None,
        },
        _ => name(cursor, word)?,
    };

    // Begin with a placeholder routine. The attributes, or the clauses of a cast, complete the definition.
    let (clauses, is_standard, body_offset, types, names, texts) = Default::default();
    let options = RoutineOptions { volatility: 'i', parallel: 'u', ..RoutineOptions::default() };
    let parameters = parameters.unwrap_or_default();
    let returns = Some(TypeReference::Named(parse_type_name("void")?));
    let routine = CreateRoutine {
        name,
        or_replace,
        parameters,
        returns,
        options,
        clauses,
        is_standard,
        body_offset,
    };
    let mut new =
        DefineRoutine { kind, routine, types, names, texts, direct, arguments: Vec::new() };
    match kind {
        RoutineKind::Cast => cast(cursor, &mut new)?,
        _ => drop(cursor.parens(|cursor| attribute(cursor, &mut new))?),
    }

    // An operator, or an aggregate in the old syntax, has the types of its parameters among the attributes.
    let operands = ["basetype", "leftarg", "rightarg"]
        .into_iter()
        .filter_map(|key| new.types.get(key).cloned());
    new.routine.parameters.extend(operands.map(input));
    Ok(ObjectStatement::DefineRoutine(Box::new(new)))
}

fn cast(cursor: &mut Cursor, new: &mut DefineRoutine) -> Result<(), SqlError> {
    if cursor.eat_all(&["without", "function"]) {
        new.texts.insert("binary".to_owned(), "true".to_owned());
    } else if !cursor.eat_all(&["with", "inout"]) {
        cursor.expect("with")?;
        cursor.expect("function")?;
        new.names.insert("function".to_owned(), cursor.function_name()?);
        if cursor.peek_is_open() {
            new.arguments = cursor.parens(parameter)?;
        }
    }
    if cursor.eat("as") {
        new.texts.insert(
            "context".to_owned(),
            cursor.choose(&[("implicit", "i"), ("assignment", "a")])?.to_owned(),
        );
    }
    Ok(())
}

fn attribute(cursor: &mut Cursor, new: &mut DefineRoutine) -> Result<(), SqlError> {
    use RoutineKind::{Aggregate, Operator};
    let Name { text, position } = cursor.label()?;

    // PROCEDURE is an old name of FUNCTION, and old names such as SFUNC1 end in a digit.
    let key = if text == "procedure" { "function" } else { text.trim_end_matches('1') }.to_owned();
    let has_value = cursor.eat_token(&Token::Eq);
    let is_any =
        cursor.scan.raw(cursor.index()).trim_matches(['"', '\'']).eq_ignore_ascii_case("any");
    match (new.kind, key.as_str()) {
        (Aggregate, "basetype") if is_any => cursor.skip(1),
        (Aggregate, "basetype" | "stype" | "mstype") | (Operator, "leftarg" | "rightarg") => {
            new.types.insert(key, type_reference(cursor)?);
        }
        (
            Aggregate,
            "sfunc" | "finalfunc" | "combinefunc" | "msfunc" | "minvfunc" | "mfinalfunc",
        )
        | (Operator, "function" | "restrict" | "join") => {
            new.names.insert(key, cursor.function_name()?);
            // As in PostgreSQL, only the other attributes determine the types of the function.
            if cursor.peek_is_open() {
                cursor.parens(type_reference)?;
            }
        }
        (Aggregate, "serialfunc" | "deserialfunc") => {
            return Err(cursor.unsupported(&key).hint("It needs a function in C."));
        }
        (Aggregate, "sortop") | (Operator, "commutator" | "negator") => {
            new.names.insert(key, any_operator(cursor)?);
        }
        (Aggregate, "parallel") => {
            new.routine.options.parallel =
                cursor.choose(&[("safe", 's'), ("restricted", 'r'), ("unsafe", 'u')])?
        }
        (
            Aggregate,
            "initcond" | "hypothetical" | "finalfunc_extra" | "finalfunc_modify" | "sspace",
        )
        | (Aggregate, "minitcond" | "mfinalfunc_extra" | "mfinalfunc_modify" | "msspace")
        | (Operator, "hashes" | "merges") => {
            new.texts
                .insert(key, if has_value { cursor.option_value()? } else { "true".to_owned() });
        }
        _ => {
            return Err(SqlError::unsupported(format!(
                "{} attribute \"{text}\"",
                new.kind.words()[0]
            ))
            .at(position));
        }
    }
    Ok(())
}
