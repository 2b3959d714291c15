//! Arguments with names, and default values of parameters.

use std::borrow::Cow;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Expr, ExprKind, Literal};

/// The default value of a parameter.
#[derive(Clone, Copy)]
enum Default {
    Missing,
    Flag(bool),
    Zero,
    /// An empty JSON object.
    Object,
}

/// The parameters of a function.
type Parameters = &'static [(&'static str, Default)];

/// Returns the parameters of a function whose arguments can have names or be omitted.
fn parameters(name: &str) -> Option<Parameters> {
    const DATE: Parameters =
        &[("year", Default::Missing), ("month", Default::Missing), ("day", Default::Missing)];
    const TIME: Parameters =
        &[("hour", Default::Missing), ("min", Default::Missing), ("sec", Default::Missing)];
    const INTERVAL: Parameters = &[
        ("years", Default::Zero),
        ("months", Default::Zero),
        ("weeks", Default::Zero),
        ("days", Default::Zero),
        ("hours", Default::Zero),
        ("mins", Default::Zero),
        ("secs", Default::Zero),
    ];
    const SET: Parameters = &[
        ("jsonb_in", Default::Missing),
        ("path", Default::Missing),
        ("replacement", Default::Missing),
        ("create_if_missing", Default::Flag(true)),
    ];
    const PATH: Parameters = &[
        ("target", Default::Missing),
        ("path", Default::Missing),
        ("vars", Default::Object),
        ("silent", Default::Flag(false)),
    ];
    Some(match name {
        "jsonb_path_exists"
        | "jsonb_path_match"
        | "jsonb_path_query"
        | "jsonb_path_query_array"
        | "jsonb_path_query_first" => PATH,
        "make_date" => DATE,
        "make_time" => TIME,
        "make_interval" => INTERVAL,
        "jsonb_set" => SET,
        "pg_terminate_backend" => &[("pid", Default::Missing), ("timeout", Default::Zero)],
        "jsonb_insert" => &[
            ("jsonb_in", Default::Missing),
            ("path", Default::Missing),
            ("replacement", Default::Missing),
            ("insert_after", Default::Flag(false)),
        ],
        _ => return None,
    })
}

/// Returns the arguments of a call in the order of the parameters, with default values for those that are missing.
///
/// # Errors
///
/// 42601 if an argument without a name follows one with a name.
pub(super) fn arranged<'a>(
    name: &str,
    args: &'a [Expr],
    position: u32,
) -> Result<Cow<'a, [Expr]>, SqlError> {
    let count = args.iter().take_while(|arg| !matches!(arg.kind, ExprKind::Named { .. })).count();
    if let Some(late) = args[count..].iter().find(|a| !matches!(a.kind, ExprKind::Named { .. })) {
        let message = "positional argument cannot follow named argument";
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(late.position));
    }
    let Some(parameters) = parameters(name) else { return Ok(Cow::Borrowed(args)) };
    if parameters.len() <= count {
        return Ok(Cow::Borrowed(args));
    }
    let (mut all, mut used) = (args[..count].to_vec(), count);
    for (parameter, default) in &parameters[count..] {
        let given = args[count..].iter().find_map(|arg| match &arg.kind {
            ExprKind::Named { name, value } if name.text == *parameter => Some((**value).clone()),
            _ => None, // another argument
        });
        used += usize::from(given.is_some());
        let default = match default {
            Default::Missing => None,
            Default::Flag(value) => Some(Literal::Bool(*value)),
            Default::Zero => Some(Literal::Number("0".to_owned())),
            Default::Object => Some(Literal::String("{}".to_owned())),
        };
        let default = default.map(|value| Expr { kind: ExprKind::Literal(value), position });
        match given.or(default) {
            Some(arg) => all.push(arg),
            None => return Ok(Cow::Borrowed(args)), // there is no such function
        }
    }
    // A name that is no parameter remains. The call then fails.
    Ok(if used == args.len() { Cow::Owned(all) } else { Cow::Borrowed(args) })
}
