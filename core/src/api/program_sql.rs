//! Protects the SQL that this program writes from the objects of other roles.
//!
//! A role can overload a built-in function or operator, and the owner of a database chooses its search path. So a session of
//! the program has [`SESSION_SETTINGS`], and a query in a user's session passes [`with_catalog_names`].

/// With this setting, code cannot change the session, and a superuser calls other roles' routines with their owners' rights.
pub const CONFINE_CODE: (&str, &str) = ("shardforge.confine_code", "on");

/// The settings of each session that runs only the program's statements. `io-real/console/api.js` has a copy.
pub const SESSION_SETTINGS: [(&str, &str); 3] =
    [("search_path", "pg_catalog,pg_temp"), ("standard_conforming_strings", "on"), CONFINE_CODE];

const OPERATOR_CHARACTERS: &str = "=<>!~|+-*/%&@^#?";

/// Returns a query in which all functions, operators, types of casts and `pg_` relations are those of `pg_catalog`. The search
/// path then only decides which objects are visible, and how their names are printed.
///
/// Keywords must be in upper case, and a quote within a constant must be doubled. All operators get the same precedence.
///
/// # Panics
///
/// If a keyword stands for an operator, as in `IN` and in `CASE x WHEN`.
pub fn with_catalog_names(query: &str) -> String {
    let is_word_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut qualified = String::new();
    let mut rest = query;
    while let Some(first) = rest.chars().next() {
        // Split off the next token: a quoted text, an operator, a word or one other character.
        let is_operator = OPERATOR_CHARACTERS.contains(first);
        let length = match first {
            '\'' | '"' => rest[1..].find(first).map(|end| end + 2),
            _ if is_operator => rest.find(|c| !OPERATOR_CHARACTERS.contains(c)),
            _ if is_word_part(first) => rest.find(|c| !is_word_part(c)),
            _ => Some(first.len_utf8()), // punctuation or a blank
        };
        let token;
        (token, rest) = rest.split_at(length.unwrap_or(rest.len()));
        let hides_operator =
            ["IN", "LIKE", "ILIKE", "SIMILAR", "BETWEEN", "NULLIF", "USING", "DISTINCT"]
                .contains(&token)
                || (token == "CASE" && !rest.trim_start().starts_with("WHEN"));
        assert!(!hides_operator, "{token} finds its operator in the search path");
        // Qualify operators, and unqualified names of functions, of types in casts and of `pg_` relations.
        let is_bare =
            first.is_ascii_lowercase() && !qualified.ends_with('.') && !rest.starts_with('.');
        if is_operator {
            qualified.extend([" OPERATOR(pg_catalog.", token, ") "]);
        } else if is_bare
            && (rest.starts_with('(') || qualified.ends_with("::") || token.starts_with("pg_"))
        {
            qualified.extend(["pg_catalog.", token]);
        } else {
            qualified.push_str(token);
        }
    }
    qualified
}
