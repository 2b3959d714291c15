//! Errors with PostgreSQL's messages.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;

use crate::ast::Name;
use crate::depth::OPERATOR_DEPTH_MAX;

/// Returns 42601 with a message.
pub(crate) fn syntax_error(message: impl Into<String>, position: u32) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, message.into()).at(position)
}

/// Returns the error `syntax error at or near "token"`.
pub(crate) fn error_near(token: &str, position: u32) -> SqlError {
    scan_error("syntax error", token, position)
}

/// Returns the error `syntax error at end of input`.
pub(crate) fn error_at_end(position: u32) -> SqlError {
    syntax_error("syntax error at end of input", position)
}

/// Returns the error `what at or near "token"`.
pub(crate) fn scan_error(what: &str, token: &str, position: u32) -> SqlError {
    syntax_error(format!("{what} at or near \"{token}\""), position)
}

/// Returns the error for a name with too many parts.
pub(crate) fn too_many_dots(parts: &[Name]) -> SqlError {
    let text: Vec<&str> = parts.iter().map(|part| part.text.as_str()).collect();
    let message = format!("improper qualified name (too many dotted names): {}", text.join("."));
    syntax_error(message, parts.first().map_or(0, |part| part.position))
}

/// Returns the error for a clause that PostgreSQL has, but ShardForge does not support.
pub(crate) fn unsupported(what: &str, position: u32) -> SqlError {
    SqlError::unsupported(what).at(position)
}

/// Returns the error for a statement that nests too deeply or has too many operators in one chain.
pub(crate) fn too_complex(position: u32) -> SqlError {
    SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .detail(format!(
            "An expression may nest {} levels deep and chain {OPERATOR_DEPTH_MAX} operators.",
            limit::NESTING_MAX,
        ))
        .at(position)
}
