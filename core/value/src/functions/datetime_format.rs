//! `to_char` for timestamps, dates and intervals. It supports the most common patterns.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{Outcome, text};
use crate::datum::{DAY_MICROS, Datum};
use crate::expr::EvalContext;
use crate::types::bounds::{Allowance, check_size};
use crate::types::datetime::{civil_from_days, day_of_week, day_of_year, iso_week};

functions!(
    #[sql(1768 to_char(INTERVAL, TEXT) -> TEXT, Stable)]
    #[sql(1770 to_char(TIMESTAMPTZ, TEXT) -> TEXT, Stable)]
    #[sql(2049 to_char(TIMESTAMP, TEXT) -> TEXT, Stable)]
    fn to_char(moment: &Datum, template: &str, context: &EvalContext<'_>) -> Outcome {
        let clock = match moment {
            Datum::Timestamp(i64::MIN | i64::MAX) | Datum::Timestamptz(i64::MIN | i64::MAX) => {
                return Ok(Datum::Null);
            }
            Datum::Timestamp(micros) => Clock::new(*micros, None, String::new()),
            Datum::Timestamptz(micros) => Clock::new(
                context.zone.to_local(*micros),
                Some(context.zone.offset_at(*micros)),
                context.zone.abbreviation_at(*micros),
            ),
            Datum::Interval(span) if 0 <= span.micros => Clock {
                micros: span.micros,
                year: (span.months / 12).into(),
                month: (span.months % 12).into(),
                day: span.days.into(),
                ..Clock::new(0, None, String::new())
            },
            _ => return Err(SqlError::unsupported("to_char of a negative interval")),
        };
        let allowance = Allowance::begin();
        let mut out = String::new();
        let mut rest = template;
        while let Some(first) = rest.chars().next() {
            if let Some(quoted) = rest.strip_prefix('"') {
                let end = quoted.find('"').unwrap_or(quoted.len());
                out.push_str(&quoted[..end]);
                rest = quoted.get(end + 1..).unwrap_or("");
                continue;
            }
            let (unpadded, after) = match rest.strip_prefix("FM") {
                Some(after) => (true, after),
                None => (false, rest),
            };
            // Patterns for numbers can have upper or lower case. Patterns for words have the case of the output.
            let upper_front = |pattern: &&&str| {
                after.starts_with(**pattern)
                    || is_number(pattern)
                        && after
                            .get(..pattern.len())
                            .is_some_and(|s| s.eq_ignore_ascii_case(pattern))
            };
            let known = after.bytes().next().map_or(&[][..], patterns);
            let Some(pattern) = known.iter().filter(upper_front).max_by_key(|known| known.len())
            else {
                out.push(first);
                rest = &rest[first.len_utf8()..];
                continue;
            };
            // One letter can lead to a whole word.
            allowance.spend(1)?;
            check_size(out.len())?;
            if matches!(moment, Datum::Interval(_))
                && !pattern.starts_with(['H', 'S', 'U', 'Y'])
                && !matches!(*pattern, "MI" | "MS" | "MM" | "DD")
            {
                let message = "invalid format specification for an interval value";
                return Err(SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, message));
            }
            let value = field(pattern, &clock);
            let shown = if unpadded { trim(&value) } else { &value };
            out.push_str(shown);
            rest = ordinal(&after[pattern.len()..], shown, &mut out);
        }
        text(out)
    }
);

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

pub(super) const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// Returns the patterns that begin with this letter in upper or lower case.
pub(super) fn patterns(first: u8) -> &'static [&'static str] {
    match first.to_ascii_uppercase() {
        b'A' => &["AM", "am", "A.M.", "a.m."],
        b'C' => &["CC"],
        b'D' => &["DAY", "Day", "day", "DY", "Dy", "dy", "DDD", "DD", "D"],
        b'H' => &["HH24", "HH12", "HH"],
        b'I' => &["IYYY", "IYY", "IY", "IDDD", "ID", "IW", "I"],
        b'J' => &["J"],
        b'M' => &["MONTH", "Month", "month", "MON", "Mon", "mon", "MI", "MS", "MM"],
        b'O' => &["OF"],
        b'P' => &["PM", "pm", "P.M.", "p.m."],
        b'Q' => &["Q"],
        b'S' => &["SSSSS", "SSSS", "SS"],
        b'T' => &["TZH", "TZM", "TZ"],
        b'U' => &["US"],
        b'W' => &["WW", "W"],
        b'Y' => &["YYYY", "YYY", "YY", "Y"],
        _ => &[], // the letter is printed
    }
}

/// A local time and its fields.
struct Clock {
    offset: Option<i32>,
    zone: String,
    days: i64,
    micros: i64,
    year: i64,
    month: i64,
    day: i64,
    iso_year: i64,
    week: i64,
}

impl Clock {
    fn new(local: i64, offset: Option<i32>, zone: String) -> Self {
        let (days, micros) = (local.div_euclid(DAY_MICROS), local.rem_euclid(DAY_MICROS));
        let (year, month, day) = civil_from_days(days);
        let year = if year <= 0 { 1 - year } else { year };
        let (iso_year, week) = iso_week(days);
        Self { offset, zone, days, micros, year, month, day, iso_year, week }
    }
}

/// Whether a pattern prints a number, so that its case does not matter.
fn is_number(pattern: &str) -> bool {
    pattern.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit())
        && !matches!(pattern, "MONTH" | "MON" | "DAY" | "DY" | "AM" | "PM" | "TZ")
}

/// Applies the prefix FM to a value: removes trailing blanks of a word and leading zeros of a number.
fn trim(value: &str) -> &str {
    let number = value.trim_start_matches('0');
    if value.bytes().all(|b| b.is_ascii_digit()) {
        if number.is_empty() { "0" } else { number }
    } else {
        value.trim_end()
    }
}

/// Appends an ordinal suffix if `th` or `TH` follows a number in the pattern.
fn ordinal<'a>(rest: &'a str, shown: &str, out: &mut String) -> &'a str {
    let upper = rest.starts_with("TH");
    if !(upper || rest.starts_with("th")) || !shown.ends_with(|c: char| c.is_ascii_digit()) {
        return rest;
    }
    let teen = shown.len() >= 2 && shown.as_bytes()[shown.len() - 2] == b'1';
    let suffix = match shown.as_bytes()[shown.len() - 1] {
        b'1' if !teen => "st",
        b'2' if !teen => "nd",
        b'3' if !teen => "rd",
        _ => "th",
    };
    out.push_str(&if upper { suffix.to_ascii_uppercase() } else { suffix.to_owned() });
    &rest[2..]
}

fn cased(pattern: &str, word: &str, width: usize) -> String {
    let word = if pattern.bytes().all(|b| b.is_ascii_uppercase()) {
        word.to_ascii_uppercase()
    } else if pattern.starts_with(|c: char| c.is_ascii_lowercase()) {
        word.to_ascii_lowercase()
    } else {
        word.to_owned()
    };
    format!("{word:<width$}")
}

fn field(pattern: &str, clock: &Clock) -> String {
    let Clock { days, micros, year, month, day, iso_year, week, .. } = *clock;
    let seconds = micros / 1_000_000;
    let (hour, minute) = (seconds / 3_600, seconds / 60 % 60);
    let hour12 = if hour % 12 == 0 { 12 } else { hour % 12 };
    let month_name = MONTHS[(month - 1).rem_euclid(12) as usize];
    let day_name = DAYS[day_of_week(days) as usize];
    let offset = clock.offset.unwrap_or(0);
    match pattern {
        "HH24" => format!("{hour:02}"),
        "HH12" | "HH" => format!("{hour12:02}"),
        "MI" => format!("{minute:02}"),
        "SS" => format!("{:02}", seconds % 60),
        "SSSS" | "SSSSS" => seconds.to_string(),
        "MS" => format!("{:03}", micros / 1_000 % 1_000),
        "US" => format!("{:06}", micros % 1_000_000),
        "AM" | "PM" => (if hour < 12 { "AM" } else { "PM" }).to_owned(),
        "am" | "pm" => (if hour < 12 { "am" } else { "pm" }).to_owned(),
        "A.M." | "P.M." => (if hour < 12 { "A.M." } else { "P.M." }).to_owned(),
        "a.m." | "p.m." => (if hour < 12 { "a.m." } else { "p.m." }).to_owned(),
        "YYYY" => format!("{year:04}"),
        "YYY" => format!("{:03}", year % 1_000),
        "YY" => format!("{:02}", year % 100),
        "Y" => (year % 10).to_string(),
        "IYYY" => format!("{iso_year:04}"),
        "IYY" => format!("{:03}", iso_year % 1_000),
        "IY" => format!("{:02}", iso_year % 100),
        "I" => (iso_year % 10).to_string(),
        "MONTH" | "Month" | "month" => cased(pattern, month_name, 9),
        "MON" | "Mon" | "mon" => cased(pattern, &month_name[..3], 3),
        "MM" => format!("{month:02}"),
        "DAY" | "Day" | "day" => cased(pattern, day_name, 9),
        "DY" | "Dy" | "dy" => cased(pattern, &day_name[..3], 3),
        "DDD" => format!("{:03}", day_of_year(days)),
        "DD" => format!("{day:02}"),
        "D" => (day_of_week(days) + 1).to_string(),
        "ID" => ((day_of_week(days) + 6) % 7 + 1).to_string(),
        "IDDD" => format!("{:03}", (week - 1) * 7 + (day_of_week(days) + 6) % 7 + 1),
        "WW" => format!("{:02}", (day_of_year(days) - 1) / 7 + 1),
        "IW" => format!("{week:02}"),
        "W" => ((day - 1) / 7 + 1).to_string(),
        "CC" => format!("{:02}", (year + 99) / 100),
        "J" => (days + 2_451_545).to_string(),
        "Q" => ((month - 1) / 3 + 1).to_string(),
        "TZ" => clock.zone.clone(),
        "TZH" => format!("{}{:02}", if offset < 0 { '-' } else { '+' }, offset.abs() / 3_600),
        "TZM" => format!("{:02}", offset.abs() / 60 % 60),
        "OF" => {
            let minutes = offset.abs() / 60 % 60;
            let sign = if offset < 0 { '-' } else { '+' };
            let hours = offset.abs() / 3_600;
            if minutes == 0 {
                format!("{sign}{hours:02}")
            } else {
                format!("{sign}{hours:02}:{minutes:02}")
            }
        }
        _ => String::new(), // there are no other patterns
    }
}
