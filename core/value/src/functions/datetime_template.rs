//! Templates for dates and times, as `to_char` and `to_timestamp` read them.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Data Type Formatting Functions".

/// The months in Roman numerals.
pub(super) const ROMAN_MONTHS: [&str; 12] =
    ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// A part of a template.
#[derive(Clone, Copy)]
pub(super) enum TemplateItem<'a> {
    Field(Pattern<'a>),
    /// A character outside of double quotes.
    Plain(char),
    Quoted(char),
}

/// A pattern and its modifiers.
#[derive(Clone, Copy)]
pub(super) struct Pattern<'a> {
    /// Its name in upper case.
    pub(super) name: &'static str,
    pub(super) written: &'a str,
    /// `FM`, `TM` or nothing.
    pub(super) prefix: &'a str,
    /// `TH`, `th` or nothing.
    pub(super) suffix: &'a str,
}

/// Returns the patterns that begin with a letter. Each precedes those with which it begins.
fn patterns(first: char) -> &'static [&'static str] {
    match first.to_ascii_uppercase() {
        'A' => &["A.D.", "A.M.", "AD", "AM"],
        'B' => &["B.C.", "BC"],
        'C' => &["CC"],
        'D' => &["DAY", "DY", "DDD", "DD", "D"],
        'F' => &["FF1", "FF2", "FF3", "FF4", "FF5", "FF6", "FX"],
        'H' => &["HH24", "HH12", "HH"],
        'I' => &["IYYY", "IYY", "IY", "IDDD", "ID", "IW", "I"],
        'J' => &["J"],
        'M' => &["MONTH", "MON", "MI", "MS", "MM"],
        'O' => &["OF"],
        'P' => &["PM", "P.M."],
        'Q' => &["Q"],
        'R' => &["RM"],
        'S' => &["SSSSS", "SSSS", "SS"],
        'T' => &["TZH", "TZM", "TZ"],
        'U' => &["US"],
        'W' => &["WW", "W"],
        'Y' => &["Y,YYY", "YYYY", "YYY", "YY", "Y"],
        _ => &[], // the character stands for itself
    }
}

/// Returns the parts of a template.
pub(super) fn items(mut rest: &str) -> impl Iterator<Item = TemplateItem<'_>> {
    let mut is_quoted = false;
    std::iter::from_fn(move || {
        loop {
            if !is_quoted && let Some(found) = pattern(&mut rest) {
                return Some(TemplateItem::Field(found));
            }
            if let Some(c) = literal(&mut rest, &mut is_quoted) {
                return Some(if is_quoted {
                    TemplateItem::Quoted(c)
                } else {
                    TemplateItem::Plain(c)
                });
            }
            if rest.is_empty() {
                return None;
            }
        }
    })
}

/// Reads a character that is no pattern. Returns `None` at the end, and for a double quote, which changes `is_quoted`.
pub(super) fn literal(rest: &mut &str, is_quoted: &mut bool) -> Option<char> {
    let mut chars = rest.chars();
    let found = match chars.next()? {
        '"' => None,
        '\\' if *is_quoted || chars.as_str().starts_with('"') => chars.next().or(Some('\\')),
        c => Some(c),
    };
    *is_quoted ^= found.is_none();
    *rest = chars.as_str();
    found
}

/// Removes a pattern with its modifiers, such as `FMDDth`, from `rest`. Returns `None` if there is none; a prefix is removed even then.
fn pattern<'a>(rest: &mut &'a str) -> Option<Pattern<'a>> {
    let prefix = modifier(rest, &["FM", "fm", "TM", "tm"]);
    let text = *rest;
    let (name, written) = patterns(text.chars().next()?).iter().find_map(|name| {
        let written = text.get(..name.len()).filter(|start| start.eq_ignore_ascii_case(name))?;
        let has_one_case = written == *name || !written.contains(char::is_uppercase);
        (has_one_case || matches!(written, "Day" | "Dy" | "Month" | "Mon"))
            .then_some((*name, written))
    })?;
    *rest = &text[name.len()..];
    Some(Pattern { name, written, prefix, suffix: modifier(rest, &["TH", "th"]) })
}

fn modifier(rest: &mut &str, words: &[&'static str]) -> &'static str {
    let found = words.iter().find(|word| rest.starts_with(**word)).map_or("", |word| *word);
    *rest = &rest[found.len()..];
    found
}

/// Returns the English suffix of an ordinal number.
pub(super) fn ordinal(digits: &[u8], is_upper: bool) -> &'static str {
    let cases = match digits {
        [.., b'1', _] => ["th", "TH"],
        [.., b'1'] => ["st", "ST"],
        [.., b'2'] => ["nd", "ND"],
        [.., b'3'] => ["rd", "RD"],
        _ => ["th", "TH"],
    };
    cases[usize::from(is_upper)]
}
