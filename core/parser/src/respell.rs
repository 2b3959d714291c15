//! Copies a text with other names and literals, to show a stored definition after its objects were renamed.
//!
//! The catalog never stores such a copy in place of the text whose positions it has recorded.

use std::collections::BTreeMap;

use sqlparser::tokenizer::Token;

use crate::ast::{ExprKind, ObjectName, TableAlias, column_name};
use crate::cursor::{Cursor, read_text};
use crate::lexer::{Scan, string_of, tokenize};
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_base::limit;

/// The words that begin a list whose calls give their names to columns or tables.
const LIST_WORDS: [&str; 5] = ["select", "distinct", "from", "join", "lateral"];
/// The words that end an item of such a list.
const END_WORDS: [&str; 20] = [
    "from",
    "where",
    "group",
    "having",
    "window",
    "order",
    "limit",
    "offset",
    "fetch",
    "for",
    "union",
    "intersect",
    "except",
    "on",
    "join",
    "inner",
    "left",
    "right",
    "full",
    "cross",
];

/// A name or a string in an expression or query.
#[derive(Clone, Copy)]
pub enum TextPart<'a> {
    Function(&'a ObjectName),
    Type(&'a ObjectName),
    /// The name in `(value).name`.
    Field(&'a ObjectName),
    /// A column, or a name of any other kind.
    Name(&'a ObjectName),
    /// The position and the value of a string.
    Literal(u32, &'a str),
    /// The position and the text of any other token, such as an operator.
    Symbol(u32, &'a str),
}

/// A table in FROM, as it is written in the query.
#[derive(Clone, Debug)]
pub struct TableMention {
    pub name: ObjectName,
    pub alias: Option<TableAlias>,
}

/// The text between two parentheses, or outside of all.
#[derive(Default)]
struct Bracket {
    /// The token before the opening parenthesis, in lower case.
    opener: String,
    /// The tokens define the columns of JSON_TABLE, XMLTABLE or a function in FROM.
    has_columns: bool,
    has_select: bool,
    /// The tokens belong to a select list or to FROM.
    is_list: bool,
    /// The first token of the present item of that list, until the name of the item has been examined.
    item: Option<usize>,
    /// The former name of the function whose arguments the parentheses contain, if its call begins an item of a list.
    former_name: Option<String>,
}

impl Bracket {
    /// Whether the name at the token `at` is that of a type.
    fn has_type_at(&self, scan: &Scan, at: usize) -> bool {
        let is =
            |back: usize, word: &str| scan.raw(at.wrapping_sub(back)).eq_ignore_ascii_case(word);
        is(1, "::")
            || is(1, "as") && matches!(&*self.opener, "cast" | "xmlserialize")
            || is(1, "returning") && self.opener.starts_with("json_")
            || self.has_columns
                && !is(1, ")")
                && (is(2, ",") || is(2, "(") || is(2, "columns") && !is(1, "("))
    }

    /// Whether the tokens from `first` to `end` are a column that gives its name to an element or attribute.
    fn names_xml(&self, scan: &Scan, first: usize, end: usize) -> bool {
        matches!(&*self.opener, "xmlforest" | "xmlattributes")
            && matches!((scan.raw(first - 1), scan.raw(end)), ("(" | ",", "," | ")"))
    }
}

/// Returns a copy of an expression or query. `replace` returns the new text of a part, or `None` to keep it. `tables`
/// contains, by the position of a table, the byte at which its alias ends and the text for both. In the text for the star
/// of `(row).*`, a zero character stands for a comma and a copy of `(row).`.
///
/// Returns the text as it is if it cannot be split into tokens.
pub fn respelled(
    text: &str,
    tables: &BTreeMap<u32, (usize, String)>,
    replace: impl FnMut(TextPart<'_>) -> Option<String>,
) -> String {
    read_text(text, |cursor| Ok(copy(cursor, text, tables, replace)))
        .unwrap_or_else(|_| text.to_owned())
}

/// A copy of a text so far.
#[derive(Default)]
struct TextCopy<'a> {
    text: &'a str,
    new: String,
    /// The number of bytes of `text` for which `new` stands.
    copied: usize,
    /// Where each name and other token begins in `new`.
    starts: BTreeMap<usize, usize>,
}

impl TextCopy<'_> {
    /// Copies the text before some bytes, and replaces these.
    fn put(&mut self, from: usize, to: usize, new: &str) {
        self.new.extend([self.text.get(self.copied..from).unwrap_or_default(), new]);
        self.copied = to;
    }

    /// Replaces `USING <` or `USING >` if it is next. The operator of the type may belong to an extension outside of the search path.
    fn put_direction(&mut self, cursor: &mut Cursor) -> bool {
        let scan = cursor.scan;
        let at = cursor.index();
        let (true, sign @ ("<" | ">")) = (cursor.at_word("using"), scan.raw(at + 1)) else {
            return false;
        };
        let word = if sign == "<" { "ASC " } else { "DESC " };
        self.put(scan.places[at].bytes.start, scan.places[at + 1].bytes.end, word);
        cursor.skip(2);
        true
    }

    /// Replaces a table, a name or a star that begins with the token `at`.
    fn put_part(&mut self, scan: &Scan, at: usize, end: usize, new: &str) {
        if scan.raw(at.wrapping_sub(1)).eq_ignore_ascii_case("table") {
            return self.put(scan.places[at - 1].bytes.start, end, &format!("SELECT * FROM {new}"));
        }
        self.put(scan.places[at].bytes.start, end, "");
        let copies = new.matches('\0').count();
        let start = (0 < copies).then(|| self.starts.get(&operand_start(scan, at))).flatten();
        let row =
            format!(", {}", start.and_then(|start| self.new.get(*start..)).unwrap_or_default());
        if 0 < copies && limit::STATEMENT_BYTES_MAX < self.new.len() + copies * row.len() {
            self.new.push('*'); // the copy could not be parsed
        } else {
            self.new.push_str(&new.replace('\0', &row));
        }
    }
}

/// Returns the first token of the value whose field is the token `field`.
fn operand_start(scan: &Scan, field: usize) -> usize {
    let mut depth = 0;
    let is_first = |at: &usize| {
        let token = scan.raw(*at);
        depth += i32::from(matches!(token, ")" | "]")) - i32::from(matches!(token, "(" | "["));
        depth == 0 && !matches!(token, "." | "[") && scan.raw(at.wrapping_sub(1)) != "."
    };
    (0..field).rfind(is_first).unwrap_or(0)
}

fn copy(
    cursor: &mut Cursor,
    text: &str,
    tables: &BTreeMap<u32, (usize, String)>,
    mut replace: impl FnMut(TextPart<'_>) -> Option<String>,
) -> String {
    let scan = cursor.scan;
    let mut out = TextCopy { text, ..TextCopy::default() };
    let mut brackets = vec![Bracket::default()];
    let mut former_name = None;
    let mut aliases = BTreeMap::<usize, String>::new();
    loop {
        let first = cursor.index();
        // Insert an alias that an earlier replacement has scheduled for this place.
        if let Some(alias) = aliases.remove(&first) {
            let end = scan.places[first - 1].bytes.end;
            out.put(end, end, &format!(" AS {alias}"));
        }
        if cursor.at_end() {
            break;
        }
        let bytes = scan.places[first].bytes.clone();
        let before = scan.raw(first.wrapping_sub(1));
        out.starts.insert(first, out.new.len() + bytes.start.saturating_sub(out.copied));
        let follows = |word: &str| before.eq_ignore_ascii_case(word);
        // The caller supplies the whole new text of a table reference.
        if let Some((end, new)) = tables.get(&scan.position(first)) {
            out.put_part(scan, first, *end, new);
            cursor
                .seek(scan.places.partition_point(|place| place.bytes.start < *end).max(first + 1));
            continue;
        }
        if out.put_direction(cursor) {
            continue;
        }
        if let Some(alias) = track(&mut brackets, scan, first, former_name.take()) {
            out.put(bytes.end, bytes.end, &format!(" AS {alias}"));
        }
        if let Some(bracket) = brackets.last_mut().filter(|_| scan.raw(first) == "(") {
            bracket.has_columns |= opens_definitions(cursor);
        }
        // Pass a literal or a symbol to `replace`.
        let Some(name) = name_at(cursor) else {
            let value = string_of(&cursor.parser.token_at(first).token);
            let part = value.map(|value| TextPart::Literal(scan.position(first), value));
            if let Some(new) =
                replace(part.unwrap_or(TextPart::Symbol(scan.position(first), scan.raw(first))))
            {
                out.put(bytes.start, bytes.end, &new);
            }
            continue;
        };
        // Classify a name by its context, and pass it to `replace`.
        let Some(bracket) = brackets.last() else { break };
        let part = match cursor.peek_is_open() && !follows("as") {
            _ if bracket.has_type_at(scan, first) => TextPart::Type(&name),
            _ if follows(".") => TextPart::Field(&name),
            true => TextPart::Function(&name),
            false => TextPart::Name(&name),
        };
        let Some(new) = replace(part) else { continue };
        out.put(bytes.start, scan.places[cursor.index() - 1].bytes.end, &new);
        // A new name must not change the name of a result column, so schedule an alias with the old one.
        let old = quote_ident(&name.name().text);
        let begins_item = bracket.is_list && (follows(",") || LIST_WORDS.into_iter().any(follows));
        let is_same = new == old || new.ends_with(&format!(".{old}"));
        if !is_same && bracket.names_xml(scan, first, cursor.index()) {
            aliases.insert(cursor.index(), old.clone());
        } else if !is_same && matches!(part, TextPart::Type(_) | TextPart::Function(_)) {
            aliases.extend(item_alias(cursor, &mut brackets));
        }
        former_name =
            (matches!(part, TextPart::Function(_)) && begins_item && !is_same).then_some(old);
    }
    out.put(text.len(), text.len(), "");
    out.new
}

/// Whether the next token opens a column definition list, as in `f() AS t(a integer)`.
fn opens_definitions(cursor: &mut Cursor) -> bool {
    let scan = cursor.scan;
    let open = cursor.index();
    let is = |back: usize, word: &str| scan.raw(open.wrapping_sub(back)).eq_ignore_ascii_case(word);
    if !(is(2, ")") || is(2, "as") && is(3, ")")) {
        return false;
    }
    cursor.skip(1);
    let is_definition = cursor.at_name() && cursor.name().is_ok() && cursor.type_name().is_ok();
    let ends = [",", ")", "collate"]
        .iter()
        .any(|word| scan.raw(cursor.index()).eq_ignore_ascii_case(word));
    cursor.seek(open);
    is_definition && ends
}

/// Returns the token after the present item of a select list, and the name of its column. Returns `None` unless a type or
/// an inner call can give the item its name.
fn item_alias(cursor: &mut Cursor, brackets: &mut [Bracket]) -> Option<(usize, String)> {
    let start = brackets.iter_mut().rfind(|bracket| bracket.is_list)?.item.take()?;
    let present = cursor.index();
    cursor.seek(start);
    let item = cursor.expr();
    let end = cursor.index();
    cursor.seek(present);
    let item = item.ok()?;
    let is_derived = matches!(
        item.kind,
        ExprKind::Cast { .. } | ExprKind::Case { .. } | ExprKind::Subscript { .. }
    );
    (is_derived && present <= end && ends_item(cursor.scan, end))
        .then(|| (end, quote_ident(&column_name(&item))))
}

/// Whether the token `at` can follow an item of a list that has no alias.
fn ends_item(scan: &Scan, at: usize) -> bool {
    ["", ",", ")"].iter().chain(&END_WORDS).any(|word| scan.raw(at).eq_ignore_ascii_case(word))
}

/// Reads a name. Skips one token if there is none. Of `name.*` only the name is read.
fn name_at(cursor: &mut Cursor) -> Option<ObjectName> {
    let first = cursor.index();
    if !matches!(cursor.peek(), Some(Token::Word(_))) {
        cursor.skip(1);
        return None;
    }
    // The name of a column can begin with its database.
    let has_database =
        [1, 3, 5].into_iter().all(|ahead| cursor.peek_at(ahead) == Some(&Token::Period));
    cursor.skip(if has_database { 2 } else { 0 });
    cursor.object_name().ok().or_else(|| {
        cursor.seek(first);
        let name = cursor.name().ok();
        cursor.seek(first + 1);
        Some(ObjectName { parts: vec![name?] })
    })
}

/// Updates the open brackets for the token `at`. Returns the alias that must follow the token: a renamed function would
/// give its column or table another name.
fn track(
    brackets: &mut Vec<Bracket>,
    scan: &Scan,
    at: usize,
    former_name: Option<String>,
) -> Option<String> {
    let is = |at: usize, words: &[&str]| {
        words.iter().any(|word| scan.raw(at).eq_ignore_ascii_case(word))
    };
    let before = at.wrapping_sub(1);
    if is(before, &["select", "distinct", ","]) {
        brackets.last_mut()?.item = Some(at);
    }
    if is(at, &["(", "["]) {
        brackets.push(Bracket {
            opener: scan.raw(before).to_ascii_lowercase(),
            has_columns: is(before, &["columns"]),
            former_name,
            ..Bracket::default()
        });
    } else if is(at, &[")", "]"]) && 1 < brackets.len() {
        return brackets.pop()?.former_name.filter(|_| ends_item(scan, at + 1));
    } else if is(at, &["select", "from", "join"]) {
        let bracket = brackets.last_mut()?;
        bracket.has_select |= is(at, &["select"]);
        bracket.is_list = bracket.has_select && !is(before, &["distinct"]);
    } else if is(at, &["columns"]) {
        let bracket = brackets.last_mut()?;
        bracket.has_columns |= bracket.opener == "xmltable";
    } else if is(at, &["where", "group", "having", "window", "order"]) {
        brackets.last_mut()?.is_list = false;
    }
    None
}

/// Returns the byte at which each table ends with its alias.
///
/// # Errors
///
/// Those of the tokenizer.
pub fn table_ends(text: &str, tables: &[TableMention]) -> Result<Vec<usize>, SqlError> {
    let (scan, _) = tokenize(text)?;
    let end = |table: &TableMention| {
        let last = match &table.alias {
            // The parenthesis after the last column belongs to the alias.
            Some(TableAlias { name, columns }) => match columns.last() {
                Some(column) => scan.index_at(column.position)? + 1,
                None => scan.index_at(name.position)?,
            },
            None => scan.index_at(table.name.name().position)?,
        };
        Some(scan.places.get(last)?.bytes.end)
    };
    Ok(tables.iter().map(|table| end(table).unwrap_or(0)).collect())
}
