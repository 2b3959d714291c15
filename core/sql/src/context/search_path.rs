//! Parses the value of `search_path`: names separated by commas.
//!
//! # Source
//!
//! PostgreSQL 15, `SplitIdentifierString`.

/// Returns the names of a search path. Names without quotes are converted to lower case. Returns `None` if the value is
/// not a list of names.
pub(super) fn parse(value: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut rest = value.trim_start();
    if rest.is_empty() {
        return Some(names);
    }
    loop {
        let (name, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted_name(quoted)?,
            None => {
                let is_end = |c: char| c == ',' || c.is_whitespace();
                let (name, after) = rest.split_at(rest.find(is_end).unwrap_or(rest.len()));
                (name.to_lowercase(), after)
            }
        };
        let is_quoted = rest.starts_with('"');
        if name.is_empty() && !is_quoted {
            return None;
        }
        names.push(name);
        let after = after.trim_start();
        if after.is_empty() {
            return Some(names);
        }
        rest = after.strip_prefix(',')?.trim_start();
    }
}

/// Splits a text after an opening quote into the name and the text behind the closing quote.
fn quoted_name(text: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    let mut rest = text;
    loop {
        let (part, after) = rest.split_once('"')?;
        name.push_str(part);
        match after.strip_prefix('"') {
            Some(more) => {
                name.push('"');
                rest = more;
            }
            None => return Some((name, after)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_split_and_unquoted() {
        for (value, expected) in [
            ("", Some(vec![])),
            ("\"$user\", public", Some(vec!["$user", "public"])),
            ("App,\"Mixed, Case\" , \"a\"\"b\"", Some(vec!["app", "Mixed, Case", "a\"b"])),
            ("\"\"", Some(vec![""])),
            ("a b", None),
            ("a,", None),
            (",a", None),
            ("\"a", None),
        ] {
            let names = parse(value);
            let names = names.as_ref().map(|names| names.iter().map(String::as_str).collect());
            assert_eq!(names, expected, "{value}");
        }
    }
}
