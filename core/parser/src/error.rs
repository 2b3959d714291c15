//! Syntax errors with PostgreSQL's messages.

use shardforge_base::error::{SqlError, sqlstate};

/// Returns the error `syntax error at or near "token"`.
pub(super) fn error_near(token: &str, position: u32) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, format!("syntax error at or near \"{token}\""))
        .at(position)
}

/// Returns the error `syntax error at end of input`.
pub(super) fn error_at_end(position: u32) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, "syntax error at end of input").at(position)
}

/// Returns the tokenizer's error `what at or near "token"`.
pub(super) fn scan_error(what: &str, token: &str, position: u32) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, format!("{what} at or near \"{token}\"")).at(position)
}

/// Returns the error for a clause that PostgreSQL has, but ShardForge does not support.
pub(super) fn unsupported(what: &str, position: u32) -> SqlError {
    SqlError::unsupported(what).at(position)
}

/// Returns the error for a statement that nests too deeply or has too many operators in one chain.
pub(super) fn too_complex(position: u32) -> SqlError {
    SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .detail(format!(
            "An expression may nest {} levels deep and chain {} operators.",
            shardforge_base::limit::NESTING_MAX,
            crate::limits::OPERATOR_DEPTH_MAX,
        ))
        .at(position)
}
