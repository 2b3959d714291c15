//! Parses the commands of a replication connection. They have their own tokens, and their keywords are in upper case.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 55.4.

use shardforge_base::error::{SqlError, sqlstate};

/// The length of a command, in bytes.
const COMMAND_BYTES_MAX: usize = 128 << 10;

/// Names, each with its value if it has one.
pub type ReplicationOptions = Vec<(String, Option<String>)>;

/// A command of the replication protocol.
#[derive(Debug, Eq, PartialEq)]
pub enum ReplicationCommand {
    /// `IDENTIFY_SYSTEM`
    Identify,
    /// `CREATE_REPLICATION_SLOT`
    Create {
        /// The name of the slot.
        slot: String,
        /// `TEMPORARY`
        is_temporary: bool,
        /// The output plugin.
        plugin: String,
        /// The options. Those of the old syntax are converted.
        options: ReplicationOptions,
    },
    /// `DROP_REPLICATION_SLOT`, and whether it has `WAIT`.
    Drop(String, bool),
    /// `START_REPLICATION`: the slot, the position, and the options of the plugin.
    Start(String, u64, ReplicationOptions),
}

/// Parses a command. Returns `None` for a text that begins with another word.
///
/// # Errors
///
/// 42601; 0A000 for physical replication.
pub fn parse_command(text: &str) -> Result<Option<ReplicationCommand>, SqlError> {
    let rest = &mut Words(text);
    let parse: fn(&mut Words<'_>) -> Result<ReplicationCommand, SqlError> = match rest.word() {
        "IDENTIFY_SYSTEM" => |_| Ok(ReplicationCommand::Identify),
        "CREATE_REPLICATION_SLOT" => create,
        "DROP_REPLICATION_SLOT" => {
            |rest| Ok(ReplicationCommand::Drop(rest.name()?, rest.eat("WAIT")))
        }
        "START_REPLICATION" => start,
        "BASE_BACKUP" | "READ_REPLICATION_SLOT" | "TIMELINE_HISTORY" => return Err(physical()),
        _ => return Ok(None),
    };
    check_length(text)?;
    let command = parse(rest)?;
    rest.eat(";");
    rest.word().is_empty().then_some(Some(command)).ok_or_else(syntax)
}

/// Parses names with commas between them.
///
/// # Errors
///
/// 42601.
pub fn parse_names(text: &str) -> Result<Vec<String>, SqlError> {
    check_length(text)?;
    Words(text).list("", Words::name)
}

/// Returns the error for a request of physical replication.
pub fn physical() -> SqlError {
    SqlError::unsupported("physical replication")
        .hint("Use logical replication, or `shardforge backup`.")
}

fn check_length(text: &str) -> Result<(), SqlError> {
    let error =
        || SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "replication command is too long");
    (text.len() <= COMMAND_BYTES_MAX).then_some(()).ok_or_else(error)
}

fn syntax() -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, "syntax error in a replication command")
}

fn create(rest: &mut Words<'_>) -> Result<ReplicationCommand, SqlError> {
    const OLD: [(&str, &str, &str); 4] = [
        ("EXPORT_SNAPSHOT", "snapshot", "export"),
        ("NOEXPORT_SNAPSHOT", "snapshot", "nothing"),
        ("USE_SNAPSHOT", "snapshot", "use"),
        ("TWO_PHASE", "two_phase", "on"),
    ];
    let slot = rest.name()?;
    let is_temporary = rest.eat("TEMPORARY");
    if !rest.eat("LOGICAL") {
        return Err(if rest.eat("PHYSICAL") { physical() } else { syntax() });
    }
    let plugin = rest.name()?;
    let mut options = rest.options()?;
    while let Some((_, name, value)) = OLD.into_iter().find(|old_option| rest.eat(old_option.0)) {
        options.push((name.to_owned(), Some(value.to_owned())));
    }
    Ok(ReplicationCommand::Create { slot, is_temporary, plugin, options })
}

fn start(rest: &mut Words<'_>) -> Result<ReplicationCommand, SqlError> {
    let slot = rest.eat("SLOT").then(|| rest.name()).transpose()?;
    let slot = slot.filter(|_| rest.eat("LOGICAL")).ok_or_else(physical)?;
    let half = |digits| u32::from_str_radix(digits, 16).map(u64::from).map_err(|_| syntax());
    let (high, "/", low) = (rest.word(), rest.word(), rest.word()) else { return Err(syntax()) };
    Ok(ReplicationCommand::Start(slot, half(high)? << 32 | half(low)?, rest.options()?))
}

/// The unread part of a command.
struct Words<'a>(&'a str);

fn is_letter(c: char) -> bool {
    c.is_ascii_alphanumeric() || !c.is_ascii() || "_$".contains(c)
}

impl<'a> Words<'a> {
    /// Returns a word or one other character. The result is empty at the end.
    fn word(&mut self) -> &'a str {
        let text = self.0.trim_ascii_start();
        let (word, rest) =
            text.split_at(text.find(|c| !is_letter(c)).map_or(text.len(), |end| end.max(1)));
        self.0 = rest;
        word
    }

    fn eat(&mut self, word: &str) -> bool {
        let mut ahead = Self(self.0);
        let is_next = ahead.word() == word;
        if is_next {
            *self = ahead;
        }
        is_next
    }

    /// Reads up to the closing quote. Two quotes stand for one.
    fn quoted(&mut self, quote: char) -> Result<String, SqlError> {
        let mut text = String::new();
        loop {
            let (part, rest) = self.0.split_once(quote).ok_or_else(syntax)?;
            text.push_str(part);
            self.0 = rest.strip_prefix(quote).unwrap_or(rest);
            if !rest.starts_with(quote) {
                return Ok(text);
            }
            text.push(quote);
        }
    }

    fn name(&mut self) -> Result<String, SqlError> {
        match self.word() {
            "\"" => self.quoted('"'),
            word if word.starts_with(is_letter) => Ok(word.to_ascii_lowercase()),
            _ => Err(syntax()),
        }
    }

    fn list<T>(
        &mut self,
        end: &str,
        item: fn(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        let mut all = vec![item(self)?];
        while self.eat(",") {
            all.push(item(self)?);
        }
        self.eat(end).then_some(all).ok_or_else(syntax)
    }

    fn options(&mut self) -> Result<ReplicationOptions, SqlError> {
        if !self.eat("(") {
            return Ok(Vec::new());
        }
        self.list(")", |rest| {
            let name = rest.name()?;
            let value = match Self(rest.0).word() {
                "," | ")" => None,
                _ if rest.eat("'") => Some(rest.quoted('\'')?),
                _ => Some(rest.name()?),
            };
            Ok((name, value))
        })
    }
}
