//! Divides a schema into statements, and parses a script of pgbench into steps.

use shardforge_core::parser::first_piece;

use super::expression::{Expression, is_name_part};

/// Commands of psql that a schema may contain. They change nothing in the database.
const SKIPPED: [&str; 6] = ["restrict", "unrestrict", "connect", "c", "echo", "timing"];

/// A statement of `pg_dump` that is skipped. A dump does not need it, and it would break statements that a user appends.
const EMPTY_SEARCH_PATH: &str = "SELECT pg_catalog.set_config('search_path', '', false);";

/// A file of the user.
#[derive(Clone, Debug, PartialEq)]
pub struct Source {
    /// The name in messages.
    pub name: String,
    /// The content.
    pub text: String,
}

impl Source {
    /// Creates a source from its name and its content.
    pub fn new(name: &str, text: &str) -> Self {
        Self { name: name.to_owned(), text: text.trim_start_matches('\u{feff}').to_owned() }
    }

    /// Returns a message with the file, the number of the line (from 1) and its text.
    pub(super) fn mistake(&self, line: usize, message: &str) -> String {
        let text = self.text.lines().nth(line.saturating_sub(1)).unwrap_or_default().trim();
        let (first, more) = message.split_at(message.find('\n').unwrap_or(message.len()));
        format!("{}:{line}: {first}\n  {line} | {}{more}", self.name, brief(text))
    }
}

/// Returns a text on one line, with at most 160 characters.
pub(super) fn brief(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.char_indices().nth(160).map_or(line.clone(), |(at, _)| format!("{}…", &line[..at]))
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    Set(String, Expression),
    /// A count, and the microseconds of its unit.
    Sleep(Expression, u64),
    Check(String),
    Query(String, Option<Capture>),
    /// Continues at this step unless the condition is true.
    Unless(Expression, usize),
    Jump(usize),
}

/// How the columns of a result become variables.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Capture {
    pub(super) prefix: String,
    /// `\gset` demands exactly one row, `\aset` does not.
    pub(super) needs_row: bool,
}

/// What a client repeats.
#[derive(Clone, Debug, PartialEq)]
pub struct Script {
    pub(super) source: Source,
    /// The steps, each with its first line.
    pub(super) steps: Vec<(usize, Step)>,
    pub(super) weight: u32,
}

/// A statement, or a command with its backslash.
pub(super) struct Piece<'a> {
    pub(super) line: usize,
    pub(super) text: &'a str,
}

/// Returns the length of the comment, quoted text, word or character at the beginning of `rest`.
fn token_length(rest: &str) -> usize {
    // In pgbench this joins two statements.
    if rest.starts_with("\\;") {
        return 2;
    }
    first_piece(rest, false).map_or(0, |piece| piece.text.len())
}

/// Divides a text at semicolons and commands. Comments between the pieces are dropped.
pub(super) fn pieces(text: &str) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let mut rest = text;
    let mut line = 1;
    let is_command = |rest: &str| rest.starts_with('\\') && !rest.starts_with("\\;");
    while !rest.is_empty() {
        let mut end = token_length(rest);
        if is_command(rest) {
            let ends = |at: &usize| !rest[..*at].trim_end_matches('\r').ends_with('\\');
            end = rest.match_indices('\n').map(|(at, _)| at).find(ends).unwrap_or(rest.len());
            pieces.push(Piece { line, text: &rest[..end] });
        } else if !(rest.starts_with(|c: char| c.is_whitespace() || c == ';')
            || rest.starts_with("--")
            || rest.starts_with("/*"))
        {
            while end < rest.len() && !is_command(&rest[end..]) && !rest[end..].starts_with(';') {
                end += token_length(&rest[end..]);
            }
            end += usize::from(rest[end..].starts_with(';'));
            pieces.push(Piece { line, text: &rest[..end] });
        }
        line += rest[..end].matches('\n').count();
        rest = &rest[end..];
    }
    pieces
}

/// Returns the name and the arguments of a command, or `None` for a statement.
fn command(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('\\')?;
    let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    Some((name, rest.trim()))
}

/// Returns a schema without the commands of psql. Its statements keep their lines.
pub(super) fn without_commands(schema: &Source) -> Result<String, String> {
    let mut sql = schema.text.clone();
    for Piece { line, text } in pieces(&schema.text) {
        if command(text).is_none() && text != EMPTY_SEARCH_PATH {
            continue;
        } else if let Some((name, _)) = command(text).filter(|(name, _)| !SKIPPED.contains(name)) {
            let message = format!(
                "\\{name} is a command of psql; write the schema as plain SQL, with INSERT for its rows"
            );
            return Err(schema.mistake(line, &message));
        }
        let at = text.as_ptr().addr() - schema.text.as_ptr().addr();
        sql.replace_range(at..at + text.len(), &" ".repeat(text.len()));
    }
    Ok(sql)
}

/// An `\if` without its `\endif`.
struct Branching {
    line: usize,
    /// The step with the condition of the present branch. `None` after `\else`.
    condition: Option<usize>,
    /// The jumps at the ends of the earlier branches.
    exits: Vec<usize>,
}

impl Script {
    /// Parses a script. Clients choose among several scripts in proportion to their weights.
    ///
    /// # Errors
    ///
    /// A message with the file and the line of the first invalid command.
    pub fn parse(source: Source, weight: u32) -> Result<Self, String> {
        let mut script = Self { source: source.clone(), steps: Vec::new(), weight };
        let mut open = Vec::new();
        for Piece { line, text } in pieces(&source.text) {
            let Some((name, rest)) = command(text) else {
                let end = if text.ends_with(';') { "\n" } else { "" };
                script.steps.push((line, Step::Query(text.replace("\\;", ";") + end, None)));
                continue;
            };
            let rest = rest.replace("\\\r\n", " \n").replace("\\\n", " \n");
            let added = match name {
                "if" | "elif" | "else" | "endif" => script.branch(&mut open, line, name, &rest),
                _ => script.add(line, name, &rest),
            };
            added.map_err(|message| source.mistake(line, &message))?;
        }
        if let Some(Branching { line, .. }) = open.pop() {
            return Err(source.mistake(line, "this \\if has no \\endif"));
        }
        if !script.steps.iter().any(|(_, step)| matches!(step, Step::Query(..) | Step::Check(_))) {
            return Err(format!("{} has no SQL statement; add one", source.name));
        }
        Ok(script)
    }

    /// Adds the backslash command `name` with the arguments `rest`. An error is a message for the user.
    fn add(&mut self, line: usize, name: &str, rest: &str) -> Result<(), String> {
        let step = match name {
            "check" if !rest.is_empty() => Step::Check(rest.to_owned()),
            "check" => return Err("write \\check SELECT CONDITION".to_owned()),
            "set" => {
                let parts = rest.split_once(char::is_whitespace);
                let (variable, value) = parts
                    .filter(|(variable, _)| variable.chars().all(is_name_part))
                    .ok_or("write \\set NAME EXPRESSION")?;
                Step::Set(variable.to_owned(), Expression::parse(value)?)
            }
            "sleep" => {
                let is_number = !rest.starts_with(':');
                let ends = |c: char| c.is_whitespace() || is_number && c.is_alphabetic();
                let (count, unit) = rest.split_at(rest.find(ends).unwrap_or(rest.len()));
                let unit_us = match unit.split_whitespace().next().unwrap_or("--") {
                    "us" => 1,
                    "ms" => 1_000,
                    "s" | "--" => 1_000_000,
                    _ => return Err("write \\sleep NUMBER, and then us, ms or s".to_owned()),
                };
                Step::Sleep(Expression::parse(count)?, unit_us)
            }
            "gset" | "aset" => {
                // These commands add no step. They make the preceding query store its result in variables.
                let prefix = rest.split("--").next().unwrap_or_default().trim().to_owned();
                let Some((_, Step::Query(_, capture @ None))) = self.steps.last_mut() else {
                    return Err(format!("\\{name} must follow a query"));
                };
                if !prefix.chars().all(is_name_part) {
                    return Err(format!("\\{name} takes one prefix; name the variables with AS"));
                }
                *capture = Some(Capture { prefix, needs_row: name == "gset" });
                return Ok(());
            }
            _ => {
                return Err(format!(
                    "the simulator has no command \\{name}; use \\set, \\gset, \\aset, \\if, \\elif, \\else, \\endif, \\sleep or \\check"
                ));
            }
        };
        self.steps.push((line, step));
        Ok(())
    }

    /// Translates `\if`, `\elif`, `\else` or `\endif` into jumps. `open` has the unfinished `\if` commands, the innermost last.
    /// A jump is added with the target 0. The command that ends its branch, or its whole `\if`, sets the real target.
    fn branch(
        &mut self,
        open: &mut Vec<Branching>,
        line: usize,
        name: &str,
        rest: &str,
    ) -> Result<(), String> {
        if name == "if" {
            open.push(Branching { line, condition: None, exits: Vec::new() });
        }
        let inner = open.last_mut().ok_or(format!("this \\{name} has no \\if"))?;
        let mut ended = Vec::from_iter(inner.condition.take());
        if name == "endif" {
            ended.append(&mut inner.exits);
        } else if name != "if" {
            if ended.is_empty() {
                return Err(format!("\\{name} cannot follow \\else"));
            }
            inner.exits.push(self.steps.len());
            self.steps.push((line, Step::Jump(0)));
        }
        let here = self.steps.len();
        for at in ended {
            if let Step::Unless(_, target) | Step::Jump(target) = &mut self.steps[at].1 {
                *target = here;
            }
        }
        if name == "if" || name == "elif" {
            inner.condition = Some(here);
            self.steps.push((line, Step::Unless(Expression::parse(rest)?, 0)));
        } else if name == "endif" {
            open.pop();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_quotes_hide_their_semicolons() {
        let found = pieces("/* a /* b; */ c; */ SELECT $x$;$x$ \\; SELECT e'\\';'; -- d;\nEND");
        let texts = Vec::from_iter(found.iter().map(|piece| (piece.line, piece.text)));
        assert_eq!(texts, [(1, "SELECT $x$;$x$ \\; SELECT e'\\';';"), (2, "END")]);
    }
}
