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
        // Stored texts and the bodies of routines read it as `=`.
        Some(Token::DoubleEq) => return Err(cursor.unsupported("an operator with the name ==")),
        Some(_) => cursor.scan.raw(cursor.index()),
    };
    parts.push(Name::new(text, true, cursor.position()));
    cursor.skip(1);
    Ok(ObjectName { parts })
}

fn aggregate_parameters(cursor: &mut Cursor) -> Result<Vec<ParameterDefinition>, SqlError> {
    cursor.enclosed(|cursor| {
        let rest =
            (0..).take_while(|at| cursor.peek_at(*at).is_some_and(|own| *own != Token::RParen));
        if rest.into_iter().any(|at| cursor.keyword_at(at) == "order") {
            return Err(cursor.unsupported("a user-defined ordered-set aggregate"));
        }
        let all =
            if cursor.eat_token(&Token::Mul) { Vec::new() } else { cursor.list(parameter)? };
        match all.iter().any(|own| own.mode.is_output() || own.default.is_some()) {
            true => Err(cursor.unsupported("an output or a default of an aggregate")),
            false => Ok(all),
        }
    })
}

/// Parses what follows the word AGGREGATE, OPERATOR or CAST in ALTER, DROP and COMMENT.
pub(super) fn name(cursor: &mut Cursor, word: &str) -> Result<RoutineName, SqlError> {
    let (kind, name, parameters) = match word {
        "aggregate" => {
            (RoutineKind::Aggregate, cursor.function_name()?, aggregate_parameters(cursor)?)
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
    let RoutineName { kind, name, parameters } = match word {
        "aggregate" => {
            let name = cursor.function_name()?;
            let parameters = (cursor.peek_at(2) != Some(&Token::Eq))
                .then(|| aggregate_parameters(cursor))
                .transpose()?;
            RoutineName { kind: RoutineKind::Aggregate, name, parameters }
        }
        _ if or_replace => return Err(cursor.unexpected()),
        "operator" => RoutineName {
            kind: RoutineKind::Operator,
            name: operator_name(cursor)?,
            parameters: None,
        },
        _ => name(cursor, word)?,
    };
    let (clauses, is_standard, body_offset, types, names, texts) = Default::default();
    let options = RoutineOptions { volatility: 'i', parallel: 'u', ..RoutineOptions::default() };
    let (parameters, returns) =
        (parameters.unwrap_or_default(), Some(TypeReference::Named(parse_type_name("void")?)));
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
    let mut new = DefineRoutine { kind, routine, types, names, texts };
    match kind {
        RoutineKind::Cast => cast(cursor, &mut new)?,
        _ => drop(cursor.parens(|cursor| attribute(cursor, &mut new))?),
    }
    let operands = ["basetype", "leftarg", "rightarg"]
        .into_iter()
        .filter_map(|key| new.types.get(key).cloned());
    new.routine.parameters.extend(operands.map(input));
    Ok(ObjectStatement::DefineRoutine(Box::new(new)))
}

fn cast(cursor: &mut Cursor, new: &mut DefineRoutine) -> Result<(), SqlError> {
    cursor.refuse(&["WITHOUT FUNCTION"])?;
    cursor.expect("with")?;
    if !cursor.eat("inout") {
        cursor.expect("function")?;
        new.names.insert("function".to_owned(), cursor.function_name()?);
        if cursor.peek_is_open() {
            let [only] = <[_; 1]>::try_from(cursor.parens(parameter)?)
                .map_err(|_| cursor.unsupported("a cast function with several arguments"))?;
            new.types.insert("argument".to_owned(), only.ty);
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
        (Operator, "commutator" | "negator") => {
            new.names.insert(
                key,
                if cursor.eat("operator") {
                    cursor.enclosed(operator_name)?
                } else {
                    operator_name(cursor)?
                },
            );
        }
        (Aggregate, "parallel") => {
            new.routine.options.parallel =
                cursor.choose(&[("safe", 's'), ("restricted", 'r'), ("unsafe", 'u')])?
        }
        (Aggregate, "initcond" | "finalfunc_extra" | "finalfunc_modify" | "sspace")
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
