//! Prints rows as a table, CSV or JSON, and formats errors.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};

use clap::ValueEnum;
use tokio_postgres::types::Type;
use unicode_width::UnicodeWidthStr;

/// A larger result is printed in parts. The columns of a later part may be wider.
const PART_BYTES_MAX: usize = 32 << 20;
/// What a value takes in memory besides its text.
const VALUE_BYTES: usize = 40;
/// Characters of a statement that are shown on each side of an error's position.
const EXCERPT_CHARS: usize = 50;

/// How rows are printed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Format {
    /// Aligned columns, and the tag of each statement
    Table,
    /// CSV with a header; an empty field is NULL
    Csv,
    /// An array of objects for each result
    Json,
    /// Only the values, separated by |
    Values,
}

pub(super) type Row = Vec<Option<String>>;

/// A result, or its next part.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// The name of each column, and the OID of its type.
    pub(super) columns: Vec<(String, u32)>,
    pub(super) rows: Vec<Row>,
    pub(super) title: Option<String>,
    /// The lines below a table. Without them it shows the number of rows.
    pub(super) footer: Option<Vec<String>>,
    bytes: usize,
    /// The rows of earlier parts.
    printed: usize,
    widths: Vec<usize>,
}

impl Rows {
    pub(super) fn new(columns: Vec<(String, u32)>) -> Self {
        Self { columns, ..Self::default() }
    }

    /// Adds a row. Returns whether the part is full.
    pub(super) fn push(&mut self, row: Row) -> bool {
        let bytes = row.iter().map(|value| VALUE_BYTES + value.as_ref().map_or(0, String::len));
        self.bytes += VALUE_BYTES + bytes.sum::<usize>();
        self.rows.push(row);
        PART_BYTES_MAX < self.bytes
    }
}

fn is_number(oid: u32) -> bool {
    [Type::INT2, Type::INT4, Type::INT8, Type::FLOAT4, Type::FLOAT8, Type::NUMERIC, Type::OID]
        .iter()
        .any(|number_type| number_type.oid() == oid)
}

/// Replaces control characters by escapes, except for line breaks and tabs.
pub(super) fn harmless(text: &str) -> Cow<'_, str> {
    let is_harmful = |c: char| c.is_control() && c != '\n' && c != '\t';
    if !text.contains(is_harmful) {
        return Cow::Borrowed(text);
    }
    let escaped = |c: char| match c {
        '\r' => "\\r".to_owned(),
        _ if !is_harmful(c) => c.to_string(),
        _ if c.is_ascii() => format!("\\x{:02X}", u32::from(c)),
        _ => format!("\\u{:04X}", u32::from(c)),
    };
    Cow::Owned(text.chars().map(escaped).collect())
}

/// Returns the lines of a cell, with spaces instead of tabs.
fn lines(text: &str) -> Vec<String> {
    let expanded = |line: &str| {
        let mut out = String::new();
        let mut parts = line.split('\t').peekable();
        while let Some(part) = parts.next() {
            out.push_str(part);
            if parts.peek().is_some() {
                out.push_str(&" ".repeat(8 - part.width() % 8));
            }
        }
        out
    };
    harmless(text).split('\n').map(expanded).collect()
}

fn cells(row: &Row) -> Vec<Vec<String>> {
    row.iter().map(|value| lines(value.as_deref().unwrap_or_default())).collect()
}

fn width(cell: &[String]) -> usize {
    cell.iter().map(|line| line.width()).max().unwrap_or(0)
}

fn spaces(count: usize) -> String {
    " ".repeat(count)
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Align {
    Left,
    Centre,
    Right,
}

/// Returns the lines of one row. A `+` marks a value that continues in the next line.
fn aligned(cells: &[Vec<String>], widths: &[usize], align: impl Fn(usize) -> Align) -> String {
    let mut out = String::new();
    for at in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
        for (column, (cell, width)) in cells.iter().zip(widths).enumerate() {
            let line = cell.get(at).map_or("", String::as_str);
            let continues = at + 1 < cell.len();
            let free = width.saturating_sub(line.width());
            let align = align(column);
            let is_padded = column + 1 < cells.len() || continues || align == Align::Centre;
            let before = match align {
                Align::Right if is_padded || at < cell.len() => free,
                Align::Centre => free / 2,
                Align::Left | Align::Right => 0,
            };
            out.extend([if column == 0 { " " } else { "| " }, &spaces(before), line]);
            if is_padded {
                out.extend([spaces(free - before).as_str(), if continues { "+" } else { " " }]);
            }
        }
        out.push('\n');
    }
    out
}

fn csv_field(value: Option<&str>) -> Cow<'_, str> {
    match value {
        Some(text) if text.is_empty() || text == "\\." || text.contains([',', '"', '\n', '\r']) => {
            format!("\"{}\"", text.replace('"', "\"\"")).into()
        }
        other => other.unwrap_or_default().into(),
    }
}

/// Returns a value as JSON. A number keeps all its digits.
fn json_value(value: Option<&str>, oid: u32) -> String {
    let Some(text) = value else { return "null".to_owned() };
    let is_finite = text.trim_start_matches('-').starts_with(|c: char| c.is_ascii_digit());
    let json = if oid == Type::BOOL.oid() {
        (text == "t").to_string()
    } else if oid == Type::JSON.oid() || oid == Type::JSONB.oid() {
        // In valid JSON these characters are only between tokens.
        text.replace(['\n', '\r', '\t'], " ")
    } else if is_number(oid) && is_finite {
        text.to_owned()
    } else {
        serde_json::Value::from(text).to_string()
    };
    if !json.contains(char::is_control) {
        return json;
    }
    let escaped =
        |c: char| if c.is_control() { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    json.chars().map(escaped).collect()
}

/// Writes to stdout.
pub(super) struct Printer {
    pub(super) format: Format,
    /// Whether a table has a line for each value.
    pub(super) is_expanded: bool,
    out: BufWriter<Stdout>,
    is_terminal: bool,
}

impl Printer {
    pub(super) fn new() -> Self {
        let out = BufWriter::new(io::stdout());
        let is_terminal = io::stdout().is_terminal();
        Self { format: Format::Table, is_expanded: false, out, is_terminal }
    }

    /// Writes bytes. On a terminal their control characters are escaped.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.is_terminal {
            self.out.write_all(harmless(&String::from_utf8_lossy(bytes)).as_bytes())
        } else {
            self.out.write_all(bytes)
        }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    /// Prints a line at once.
    pub(super) fn line(&mut self, text: &str) -> io::Result<()> {
        self.write(format!("{text}\n").as_bytes())?;
        self.flush()
    }

    /// Prints a line for people. It goes to stderr if stdout has data for programs.
    pub(super) fn remark(&mut self, text: &str) -> io::Result<()> {
        match self.format {
            Format::Table => self.line(text),
            Format::Csv | Format::Json | Format::Values => {
                writeln!(io::stderr(), "{}", harmless(text))
            }
        }
    }

    /// Prints the rows that have arrived, and removes them.
    pub(super) fn part(&mut self, rows: &mut Rows) -> io::Result<()> {
        match self.format {
            Format::Table if self.is_expanded && rows.footer.is_none() => self.records(rows)?,
            Format::Table => self.table(rows)?,
            Format::Json => self.objects(rows)?,
            Format::Csv | Format::Values => self.separated(rows)?,
        }
        rows.printed += std::mem::take(&mut rows.rows).len();
        rows.bytes = 0;
        Ok(())
    }

    /// Prints the last rows and the end of a result.
    pub(super) fn finish(&mut self, mut rows: Rows) -> io::Result<()> {
        self.part(&mut rows)?;
        let end = match (self.format, &rows.footer, rows.printed) {
            (Format::Table, Some(footer), _) => {
                String::from_iter(footer.iter().map(|line| format!("{}\n", harmless(line)))) + "\n"
            }
            (Format::Table, None, 1..) if self.is_expanded => "\n".to_owned(),
            (Format::Table, None, 1) => "(1 row)\n\n".to_owned(),
            (Format::Table, None, count) => format!("({count} rows)\n\n"),
            (Format::Json, _, 0) => "[]\n".to_owned(),
            (Format::Json, _, _) => "\n]\n".to_owned(),
            (Format::Csv | Format::Values, _, _) => String::new(),
        };
        self.write(end.as_bytes())?;
        self.flush()
    }

    fn table(&mut self, rows: &mut Rows) -> io::Result<()> {
        let names = Vec::from_iter(rows.columns.iter().map(|(name, _)| lines(name)));
        if rows.printed == 0 {
            rows.widths = names.iter().map(|name| width(name)).collect();
        }
        for row in &rows.rows {
            for (widest, cell) in rows.widths.iter_mut().zip(cells(row)) {
                *widest = width(&cell).max(*widest);
            }
        }
        let widths = &rows.widths;
        if rows.printed == 0 {
            let rule = Vec::from_iter(widths.iter().map(|width| "-".repeat(width + 2))).join("+");
            if let Some(title) = rows.title.as_deref().map(harmless) {
                let margin = spaces(rule.len().saturating_sub(title.width()) / 2);
                writeln!(self.out, "{margin}{title}")?;
            }
            writeln!(self.out, "{}{rule:-<2}", aligned(&names, widths, |_| Align::Centre))?;
        }
        let are_numbers = Vec::from_iter(rows.columns.iter().map(|(_, oid)| is_number(*oid)));
        let align = |column: usize| if are_numbers[column] { Align::Right } else { Align::Left };
        let lines_of = |row| aligned(&cells(row), widths, align);
        rows.rows.iter().try_for_each(|row| self.out.write_all(lines_of(row).as_bytes()))
    }

    fn records(&mut self, rows: &Rows) -> io::Result<()> {
        let names = Vec::from_iter(rows.columns.iter().map(|(name, _)| lines(name)));
        let left = names.iter().map(|name| width(name)).max().unwrap_or(0);
        let right = rows.rows.iter().flat_map(cells).map(|cell| width(&cell)).max().unwrap_or(0);
        let rule = format!("{}+{}", "-".repeat(left + 1), "-".repeat(right + 1));
        for (at, row) in rows.rows.iter().enumerate() {
            let label = format!("-[ RECORD {} ]", rows.printed + at + 1);
            writeln!(self.out, "{label}{}", rule.get(label.len()..).unwrap_or_default())?;
            for (name, value) in names.iter().zip(cells(row)) {
                let text = aligned(&[name.clone(), value], &[left, right], |_| Align::Left);
                text.lines().try_for_each(|line| writeln!(self.out, "{}", &line[1..]))?;
            }
        }
        Ok(())
    }

    fn objects(&mut self, rows: &Rows) -> io::Result<()> {
        let key = |(name, _): &(String, u32)| json_value(Some(name), Type::TEXT.oid());
        let keys = Vec::from_iter(rows.columns.iter().map(key));
        for (at, row) in rows.rows.iter().enumerate() {
            let members = keys.iter().zip(&rows.columns).zip(row).map(|((key, column), value)| {
                format!("{key}: {}", json_value(value.as_deref(), column.1))
            });
            let before = if rows.printed + at == 0 { '[' } else { ',' };
            write!(self.out, "{before}\n  {{{}}}", Vec::from_iter(members).join(", "))?;
        }
        Ok(())
    }

    fn separated(&mut self, rows: &Rows) -> io::Result<()> {
        let is_csv = self.format == Format::Csv;
        let header = Row::from_iter(rows.columns.iter().map(|(name, _)| Some(name.clone())));
        for row in (is_csv && rows.printed == 0).then_some(&header).into_iter().chain(&rows.rows) {
            let fields = row.iter().map(|value| match is_csv {
                true => csv_field(value.as_deref()),
                false => value.as_deref().unwrap_or_default().into(),
            });
            let line = Vec::from_iter(fields).join(if is_csv { "," } else { "|" }) + "\n";
            self.write(line.as_bytes())?;
        }
        Ok(())
    }
}

/// Returns a field of an error or a notice by its letter in the protocol.
pub(super) fn field(fields: &[(u8, String)], letter: u8) -> Option<&str> {
    fields.iter().find(|(field_letter, _)| *field_letter == letter).map(|(_, text)| text.as_str())
}

/// Returns the lines for an error or a notice of a statement.
pub(super) fn report(fields: &[(u8, String)], statement: &str, is_error: bool) -> String {
    let get = |letter| field(fields, letter);
    let mut out = format!("{}:  {}\n", get(b'S').unwrap_or("ERROR"), get(b'M').unwrap_or_default());
    let place = get(b'P').map(|at| (statement, at)).or(get(b'q').zip(get(b'p')));
    out.extend(place.and_then(|(text, at)| excerpt(text, at.parse().ok()?)));
    let labels =
        [(b'D', "DETAIL"), (b'H', "HINT"), (b'q', "QUERY"), (b'W', "CONTEXT"), (b'C', "SQLSTATE")];
    for (letter, label) in labels.into_iter().take(if is_error { labels.len() } else { 2 }) {
        // Writing to a string cannot fail.
        _ = get(letter).map(|text| writeln!(out, "{label}:  {text}"));
    }
    harmless(&out).into_owned()
}

/// Returns the line of a position, and a mark below it. Positions count characters from 1.
fn excerpt(text: &str, position: usize) -> Option<String> {
    let mut offsets = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    let (before, after) = text.split_at(offsets.nth(position.checked_sub(1)?)?);
    let number = before.matches('\n').count() + 1;
    let before = before.rsplit('\n').next()?;
    let after = after.split(['\n', '\r']).next()?;
    let before = match before.char_indices().nth_back(EXCERPT_CHARS) {
        Some((at, _)) if 0 < at => format!("...{}", &before[at..]),
        Some(_) | None => before.to_owned(),
    };
    let after = match after.char_indices().nth(EXCERPT_CHARS) {
        Some((at, _)) => format!("{}...", &after[..at]),
        None => after.to_owned(),
    };
    let head = harmless(&format!("LINE {number}: {before}")).replace('\t', " ");
    Some(format!("{head}{}\n{}^\n", after.replace('\t', " "), spaces(head.width())))
}
