//! `to_date` and `to_timestamp` with a format.
//!
//! # Source
//!
//! PostgreSQL 15, "Data Type Formatting Functions"; `formatting.c` (`DCH_from_char`).

use shardforge_base::error::{SqlError, SqlState, sqlstate};

use super::datetime_template::{Pattern, ROMAN_MONTHS, TemplateItem, items};
use super::registry::Outcome;
use crate::datum::{DAY_MICROS, Datum};
use crate::expr::EvalContext;
use crate::types::bounds::WorkBudget;
use crate::types::datetime::{
    DATE_MIN, MONTHS, WEEKDAYS, date_in_range, day_of_week, days_from_civil, days_in_month,
    timestamp_in_range,
};

functions!(
    #[sql(1780 to_date(TEXT, TEXT) -> DATE, Stable)]
    fn to_date(text: &str, template: &str) -> Outcome {
        Ok(Datum::Date(Scanned::of(text, template, false)?.days))
    }

    #[sql(1778 to_timestamp(TEXT, TEXT) -> TIMESTAMPTZ, Stable)]
    fn to_timestamp(text: &str, template: &str, context: &EvalContext<'_>) -> Outcome {
        let found = Scanned::of(text, template, false)?;
        let micros = found.timestamp()?;
        Ok(Datum::Timestamptz(if found.offset.is_some() {
            micros
        } else {
            context.zone.to_utc(micros)
        }))
    }
);

/// A date and a time that were read with a template.
pub(super) struct Scanned {
    pub(super) days: i32,
    pub(super) time: i64,
    /// Seconds east of Greenwich.
    pub(super) offset: Option<i32>,
    pub(super) has_date: bool,
    pub(super) has_time: bool,
}

impl Scanned {
    /// Reads a text. With `is_strict`, the text must match the whole template and nothing else.
    pub(super) fn of(text: &str, template: &str, is_strict: bool) -> Result<Self, SqlError> {
        WorkBudget::begin().spend(template.len() as u64)?;
        let mut reader = Reader { rest: text, is_strict, is_fixed: is_strict, ..Reader::default() };
        reader.read(template)?;
        let beyond = |what: &str| overflow(format!("{what} out of range: \"{text}\""));
        let (time, days) =
            reader.time()?.zip(reader.days()?).ok_or_else(|| beyond("date/time field value"))?;
        let hours = reader.get(Slot::ZoneHour);
        let minutes = reader.get(Slot::ZoneMinute);
        if !(0..16).contains(&hours) || !(0..60).contains(&minutes) {
            return Err(
                beyond("time zone displacement").with(|error| error.state = SqlState::new("22009"))
            );
        }
        let has = |from: Slot, to: Slot| {
            reader.slots[from as usize..=to as usize].iter().any(Option::is_some)
        };
        let east = (hours * 60 + minutes) as i32 * if reader.is_west { -60 } else { 60 };
        Ok(Self {
            days: date_in_range(days).ok_or_else(|| beyond("date"))?,
            time,
            offset: has(Slot::ZoneHour, Slot::ZoneMinute).then_some(east),
            has_date: has(Slot::Era, Slot::Julian),
            has_time: has(Slot::Afternoon, Slot::Micros),
        })
    }

    /// Returns the microseconds since 2000: in UTC if there is an offset, otherwise in local time.
    pub(super) fn timestamp(&self) -> Result<i64, SqlError> {
        let time = self.time - i64::from(self.offset.unwrap_or(0)) * 1_000_000;
        timestamp_in_range(i128::from(self.days) * i128::from(DAY_MICROS) + i128::from(time))
            .ok_or_else(|| overflow("timestamp out of range".into()))
    }
}

/// The fields of a date, a time and an offset.
#[derive(Clone, Copy)]
#[rustfmt::skip]
enum Slot {
    Era, Century, Year, Quarter, Month, Week, MonthWeek, Weekday, YearDay, Day, Julian,
    Afternoon, Hour, Minute, Second, DaySecond, Millis, Micros,
    ZoneHour, ZoneMinute,
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    slots: [Option<i64>; Slot::ZoneMinute as usize + 1],
    is_strict: bool,
    /// Whether each character of the template matches exactly one, as after `FX`.
    is_fixed: bool,
    /// How many more characters than in the template were skipped after the last field.
    skipped: i64,
    /// Whether the last character was a minus sign that a separator has matched.
    follows_minus: bool,
    is_west: bool,
    is_half_day: bool,
    /// Whether the patterns are those of ISO weeks.
    is_iso: Option<bool>,
    year_digits: usize,
    /// The microseconds to which `FF1` and its relatives round.
    unit: i64,
}

fn malformed(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, message)
}

fn overflow(message: String) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message)
}

fn invalid(text: &str, pattern: &str) -> SqlError {
    malformed(format!("invalid value \"{text}\" for \"{pattern}\""))
}

fn is_separator(c: char) -> bool {
    c.is_ascii_punctuation() || c.is_ascii_whitespace()
}

/// Returns the field of a numeric pattern, and its number of digits.
fn numeric(name: &str) -> Option<(Slot, usize)> {
    Some(match name {
        "CC" => (Slot::Century, 2),
        "Y,YYY" | "YYYY" | "YYY" | "YY" | "Y" | "IYYY" | "IYY" | "IY" | "I" => {
            (Slot::Year, name.len())
        }
        "Q" => (Slot::Quarter, 1),
        "MM" => (Slot::Month, 2),
        "WW" | "IW" => (Slot::Week, 2),
        "W" => (Slot::MonthWeek, 1),
        "D" | "ID" => (Slot::Weekday, 1),
        "DDD" | "IDDD" => (Slot::YearDay, 3),
        "DD" => (Slot::Day, 2),
        "J" => (Slot::Julian, 1),
        "HH" | "HH12" | "HH24" => (Slot::Hour, 2),
        "MI" => (Slot::Minute, 2),
        "SS" => (Slot::Second, 2),
        "SSSS" | "SSSSS" => (Slot::DaySecond, name.len()),
        "MS" => (Slot::Millis, 3),
        "US" => (Slot::Micros, 6),
        "TZM" => (Slot::ZoneMinute, 2),
        _ => (Slot::Micros, name.strip_prefix("FF")?.parse().ok()?),
    })
}

impl Reader<'_> {
    fn get(&self, slot: Slot) -> i64 {
        self.slots[slot as usize].unwrap_or(0)
    }

    fn advance(&mut self, count: usize) {
        self.rest = self.rest.char_indices().nth(count).map_or("", |(at, _)| &self.rest[at..]);
    }

    fn skip_blanks(&mut self) {
        while !self.is_fixed && self.rest.starts_with(|c: char| c.is_ascii_whitespace()) {
            (self.rest, self.skipped, self.follows_minus) =
                (&self.rest[1..], self.skipped + 1, false);
        }
    }

    /// Reads the input by a template, and stores the value of each field in `slots`.
    fn read(&mut self, template: &str) -> Result<(), SqlError> {
        // Strict mode accepts only the standard separators in the template.
        let is_odd = |item: &TemplateItem<'_>| matches!(item, TemplateItem::Plain(c) if !"-./,':; ".contains(*c));
        if self.is_strict
            && let Some(TemplateItem::Plain(c)) = items(template).find(is_odd)
        {
            return Err(malformed(format!("invalid datetime format separator: \"{c}\"")));
        }

        // Match the items of the template with the input. Without FX, blanks around the fields are skipped.
        let mut all = items(template).peekable();
        if !matches!(all.peek(), Some(TemplateItem::Field(Pattern { name: "FX", .. }))) {
            self.skip_blanks();
        }
        while let Some(item) = all.next_if(|_| !self.rest.is_empty()) {
            match item {
                TemplateItem::Field(Pattern { name: "FX", .. }) => self.is_fixed = true,
                TemplateItem::Field(pattern) => {
                    let precedes_digit = all.peek().is_some_and(|next| match next {
                        TemplateItem::Field(next) => numeric(next.name).is_some(),
                        TemplateItem::Plain(c) | TemplateItem::Quoted(c) => c.is_ascii_digit(),
                    });
                    let is_plain = pattern.prefix.is_empty() && pattern.suffix.is_empty();
                    self.skip_blanks();
                    self.field(pattern, precedes_digit && is_plain)?;
                    (self.skipped, self.follows_minus) = (0, false);
                    self.skip_blanks();
                }
                TemplateItem::Plain(c) | TemplateItem::Quoted(c)
                    if self.is_strict && !self.rest.starts_with(c) =>
                {
                    let what = if matches!(item, TemplateItem::Plain(_)) {
                        "separator"
                    } else {
                        "character"
                    };
                    return Err(malformed(format!("unmatched format {what} \"{c}\"")));
                }
                _ if self.is_fixed => self.advance(1),
                TemplateItem::Plain(c)
                    if is_separator(c) && self.rest.starts_with(is_separator) =>
                {
                    self.follows_minus = self.rest.starts_with('-');
                    self.advance(1);
                }
                TemplateItem::Plain(c) if is_separator(c) => self.skipped -= 1,
                // Other text of the template consumes any one character. A blank that was already skipped counts as that character.
                _ if 0 < self.skipped => self.skipped -= 1,
                TemplateItem::Plain(_) | TemplateItem::Quoted(_) => self.advance(1),
            }
        }

        // In strict mode, the template and the input must end together.
        if self.is_strict && all.next().is_some() {
            return Err(malformed("input string is too short for datetime format"));
        }
        if self.is_strict && !self.rest.trim_ascii().is_empty() {
            return Err(malformed(
                "trailing characters remain in input string after datetime format",
            ));
        }
        Ok(())
    }

    /// Reads a field. With `is_exact`, a number must have the width of its pattern.
    fn field(&mut self, pattern: Pattern<'_>, is_exact: bool) -> Result<(), SqlError> {
        let Pattern { name, written, .. } = pattern;

        // A template cannot mix the fields of ISO weeks with those of the Gregorian calendar.
        let is_iso = name.starts_with('I');
        let is_calendar = name.starts_with(['I', 'Y', 'W', 'R'])
            || matches!(name, "D" | "DD" | "DDD" | "MM" | "MON" | "MONTH");
        if is_calendar && self.is_iso.replace(is_iso) == Some(!is_iso) {
            return Err(malformed("invalid combination of date conventions").hint(
                "Do not mix Gregorian and ISO week date conventions in a formatting template.",
            ));
        }
        self.is_half_day |= matches!(name, "HH" | "HH12" | "AM" | "PM" | "A.M." | "P.M.");

        // Read the value as a word or a number.
        let (slot, value) = match name {
            "AM" | "PM" => (Slot::Afternoon, self.word(&["AM", "PM"], written)?),
            "A.M." | "P.M." => (Slot::Afternoon, self.word(&["A.M.", "P.M."], written)?),
            "AD" | "BC" => (Slot::Era, self.word(&["AD", "BC"], written)?),
            "A.D." | "B.C." => (Slot::Era, self.word(&["A.D.", "B.C."], written)?),
            "MONTH" => (Slot::Month, self.word(&MONTHS, written)? + 1),
            "MON" => (Slot::Month, self.word(&MONTHS.map(|name| &name[..3]), written)? + 1),
            "RM" => (Slot::Month, self.word(&ROMAN_MONTHS, written)? + 1),
            "DAY" => (Slot::Weekday, self.word(&WEEKDAYS, written)? + 1),
            "DY" => (Slot::Weekday, self.word(&WEEKDAYS.map(|name| &name[..3]), written)? + 1),
            "TZH" => {
                let unsigned = self.rest.strip_prefix(['+', '-', ' ']);
                self.is_west = self.rest.starts_with('-')
                    || unsigned.is_none() && 0 < self.skipped && self.follows_minus;
                self.rest = unsigned.unwrap_or(self.rest);
                (Slot::ZoneHour, self.integer(written, 2, is_exact)?.0)
            }
            _ => self.number(pattern, is_exact)?,
        };

        // A field that occurs twice must have the same value, unless its first value was 0.
        if self.slots[slot as usize].replace(value).is_some_and(|old| old != 0 && old != value) {
            let message =
                format!("conflicting values for \"{written}\" field in formatting string");
            return Err(malformed(message)
                .detail("This value contradicts a previous setting for the same field type."));
        }
        Ok(())
    }

    /// Reads a numeric field, and returns its slot and value. With `is_exact`, the number must have the width of its pattern.
    fn number(&mut self, pattern: Pattern<'_>, is_exact: bool) -> Result<(Slot, i64), SqlError> {
        let Pattern { name, written, suffix, .. } = pattern;
        let Some((slot, width)) = numeric(name) else {
            let message = format!("formatting field \"{written}\" is only supported in to_char");
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        };
        let (mut value, len) = self.integer(written, width, is_exact && name != "Y,YYY")?;
        let missing = |digits: usize, len| 10i64.pow(digits.saturating_sub(len) as u32);
        match slot {
            Slot::Year if name == "Y,YYY" => {
                let rest = self.rest.strip_prefix(',');
                self.rest = rest.ok_or_else(|| malformed("invalid input string for \"Y,YYY\""))?;
                (value, self.year_digits) =
                    (value * 1_000 + self.integer(written, 3, is_exact)?.0, 4);
            }
            Slot::Year => {
                self.year_digits = width;
                // A short year is the one next to 2020.
                value += match value {
                    _ if 3 < width.max(len) => 0,
                    ..70 | 100..520 => 2_000,
                    70..100 => 1_900,
                    _ => 1_000,
                };
            }
            // ISO weekdays count from Monday. The slot counts from Sunday.
            Slot::Weekday if name == "ID" => value = if value < 7 { value + 1 } else { 1 },
            // The digits are a fraction: `SS.MS` reads `12.3` as 300 milliseconds.
            Slot::Millis => value *= missing(3, len),
            Slot::Micros => (value, self.unit) = (value * missing(6, len), missing(6, width)),
            _ => {} // the number is the value
        }
        self.advance(suffix.len());
        Ok((slot, value))
    }

    /// Reads an integer with an optional sign. Returns it with its length.
    fn integer(
        &mut self,
        name: &str,
        width: usize,
        is_exact: bool,
    ) -> Result<(i64, usize), SqlError> {
        const HINT: &str =
            "If your source string is not fixed-width, try using the \"FM\" modifier.";
        let text = self.rest.trim_ascii_start();
        let head = &text[..text.ceil_char_boundary(width)];
        let sign = usize::from(text.starts_with(['+', '-']));
        let source = if is_exact { head } else { text };
        let len = sign + source[sign..].bytes().take_while(u8::is_ascii_digit).count();
        let only = |count: usize, what: &str| {
            format!("Field requires {width} characters, but only {count} {what}.")
        };
        if is_exact && head.len() < width {
            let message = format!("source string too short for \"{name}\" formatting field");
            return Err(malformed(message).detail(only(head.len(), "remain")).hint(HINT));
        }
        if len == sign {
            return Err(invalid(head, name).detail("Value must be an integer."));
        }
        if is_exact && len < width {
            return Err(invalid(head, name).detail(only(len, "could be parsed")).hint(HINT));
        }
        let value: i32 = text[..len].parse().map_err(|_| {
            overflow(format!("value for \"{name}\" in source string is out of range"))
                .detail("Value must be in the range -2147483648 to 2147483647.")
        })?;
        self.rest = &text[len..];
        Ok((value.into(), len))
    }

    /// Reads the last of the words that matches. Returns its position.
    fn word(&mut self, words: &[&str], name: &str) -> Result<i64, SqlError> {
        let text = self.rest;
        let begins = |word: &&str| {
            text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
        };
        let at = words.iter().rposition(begins).ok_or_else(|| {
            invalid(text.split(char::is_whitespace).next().unwrap_or(text), name)
                .detail("The given value did not match any of the allowed values for this field.")
        })?;
        self.rest = &text[words[at].len()..];
        Ok(at as i64)
    }

    /// Returns the year. Year 0 is 1 BC, which is the default.
    /// `CC` applies only if the year is missing or its pattern has at most two digits. Century 21 alone gives 2001, and with `YY` 05, 2005.
    fn year(&self) -> i64 {
        let sign = 1 - 2 * self.get(Slot::Era);
        let year = self.get(Slot::Year);
        let century = self.get(Slot::Century);
        let signed = sign
            * match year {
                _ if century == 0 || year != 0 && 2 < self.year_digits => year,
                0 if sign * century < 0 => century * 100,
                0 => century * 100 - century.signum() * 99,
                _ => century * 100 - century.signum() * (-year).rem_euclid(100),
            };
        signed + i64::from(signed < 0)
    }

    /// Returns the days since 2000, or `None` if a field is out of range. A field with 0 counts as missing.
    fn days(&self) -> Result<Option<i64>, SqlError> {
        let given = |slot| Some(self.get(slot)).filter(|value| *value != 0);
        let first_of_week = |slot| given(slot).map(|week| week * 7 - 6);
        let year = self.year();
        let month = given(Slot::Month).unwrap_or(1);
        let day = given(Slot::Day).or(first_of_week(Slot::MonthWeek)).unwrap_or(1);
        if let Some(julian) = given(Slot::Julian) {
            return Ok(Some(julian + i64::from(DATE_MIN)));
        }
        // A week or a day of the year determines the date, unless both the month and its day are above 1.
        let year_day = first_of_week(Slot::Week).or(given(Slot::YearDay));
        let Some(year_day) = year_day.filter(|_| month <= 1 || day <= 1) else {
            let fits = (1..=12).contains(&month) && (1..=days_in_month(year, month)).contains(&day);
            return Ok(fits.then(|| days_from_civil(year, month, day)));
        };
        let is_iso_week = self.is_iso == Some(true) && given(Slot::Week).is_some();
        if year == 0 && self.get(Slot::Era) == 0 && !is_iso_week {
            return Err(malformed("cannot calculate day of year without year information"));
        }
        if self.is_iso != Some(true) {
            let days = days_from_civil(year, 1, year_day);
            return Ok((0 < year_day && days < days_from_civil(year + 1, 1, 1)).then_some(days));
        }
        // The first week contains the fourth of January.
        let fourth = days_from_civil(year, 1, 4);
        let weekday = given(Slot::Weekday).filter(|_| is_iso_week).map_or(0, |day| (day + 5) % 7);
        Ok(Some(fourth - (day_of_week(fourth) + 6) % 7 + year_day - 1 + weekday))
    }

    /// Returns the microseconds since midnight, or `None` if a field is out of range.
    fn time(&self) -> Result<Option<i64>, SqlError> {
        let all = self.get(Slot::DaySecond);
        let or = |slot, default| if self.get(slot) == 0 { default } else { self.get(slot) };
        let mut hour = or(Slot::Hour, all / 3_600);
        if self.is_half_day {
            if !(1..=12).contains(&hour) {
                return Err(malformed(format!("hour \"{hour}\" is invalid for the 12-hour clock"))
                    .hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + 12 * self.get(Slot::Afternoon);
        }
        let parts = [
            (hour, 24),
            (or(Slot::Minute, all / 60 % 60), 60),
            (or(Slot::Second, all % 60), 60),
            (self.get(Slot::Millis) * 1_000 + self.get(Slot::Micros), 1_000_000),
        ];
        let add = |sum: i64, (value, end): (i64, i64)| {
            (0..end).contains(&value).then_some(sum * end + value)
        };
        let unit = self.unit.max(1);
        Ok(parts.into_iter().try_fold(0, add).map(|micros| (micros + unit / 2) / unit * unit))
    }
}
