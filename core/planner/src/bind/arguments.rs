//! Arguments with names, and default values of parameters.

use std::borrow::Cow;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Expr, ExprKind, Literal};
use shardforge_value::functions::FunctionDef;

/// Returns the arguments of a call in the order of the parameters, with default values for those that are missing.
///
/// # Errors
///
/// 42601 if an argument without a name follows one with a name.
pub(super) fn arranged<'a>(
    overloads: &[&FunctionDef],
    args: &'a [Expr],
    position: u32,
) -> Result<Cow<'a, [Expr]>, SqlError> {
    let count = positional_count(args)?;
    let Some(def) = overloads.iter().find(|def| count < def.names.len()) else {
        return Ok(Cow::Borrowed(args));
    };
    let mut all = args[..count].to_vec();
    let mut used = count;
    for (at, parameter) in def.names.iter().enumerate().skip(count) {
        let given = args[count..].iter().find_map(|arg| match &arg.kind {
            ExprKind::Named { name, value } if name.text == *parameter => Some((**value).clone()),
            _ => None, // another argument
        });
        used += usize::from(given.is_some());
        // The defaults belong to the last parameters, so they are counted from the end.
        let default = def.defaults.iter().nth_back(def.names.len() - 1 - at);
        let default = default.map(|text| Literal::String((*text).to_owned()));
        let default = default.map(|value| Expr { kind: ExprKind::Literal(value), position });
        match given.or(default) {
            Some(arg) => all.push(arg),
            None => return Ok(Cow::Borrowed(args)), // there is no such function
        }
    }
    // A name that is no parameter remains. The call then fails.
    Ok(if used == args.len() { Cow::Owned(all) } else { Cow::Borrowed(args) })
}

/// Returns the number of arguments without a name. Fails with 42601 if one follows a named one, or if a name repeats.
pub(super) fn positional_count(args: &[Expr]) -> Result<usize, SqlError> {
    let count = args.iter().take_while(|arg| !matches!(arg.kind, ExprKind::Named { .. })).count();
    let mut names = std::collections::BTreeSet::new();
    for arg in &args[count..] {
        let message = match &arg.kind {
            ExprKind::Named { name, .. } if names.insert(&name.text) => continue,
            ExprKind::Named { name, .. } => format!("argument name \"{name}\" used more than once"),
            _ => "positional argument cannot follow named argument".to_owned(),
        };
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(arg.position));
    }
    Ok(count)
}
