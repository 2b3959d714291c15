//! `to_char` for timestamps, dates and intervals.

use shardforge_base::error::{SqlError, sqlstate};

use super::datetime_template::{Pattern, ROMAN_MONTHS, TemplateItem, items, ordinal};
use super::registry::{Outcome, text};
use crate::datum::{DAY_MICROS, Datum};
use crate::expr::EvalContext;
use crate::types::bounds::{WorkBudget, check_size};
use crate::types::datetime::{
    MONTHS, WEEKDAYS, civil_from_days, day_of_week, day_of_year, days_from_civil, iso_week,
};
use crate::types::interval::Interval;

functions!(
    #[sql(1768 to_char(INTERVAL, TEXT) -> TEXT, Stable)]
    #[sql(1770 to_char(TIMESTAMPTZ, TEXT) -> TEXT, Stable)]
    #[sql(2049 to_char(TIMESTAMP, TEXT) -> TEXT, Stable)]
    pub(super) fn to_char(moment: &Datum, template: &str, context: &EvalContext<'_>) -> Outcome {
        let clock = match moment {
            _ if template.is_empty() => return Ok(Datum::Null),
            Datum::Timestamp(i64::MIN | i64::MAX) | Datum::Timestamptz(i64::MIN | i64::MAX) => {
                return Ok(Datum::Null);
            }
            Datum::Timestamp(micros) => Clock::new(*micros),
            Datum::Timestamptz(micros) => Clock {
                offset: context.zone.offset_at(*micros),
                zone: context.zone.abbreviation_at(*micros),
                ..Clock::new(context.zone.to_local(*micros))
            },
            _ => Clock::of_interval(moment.get()?),
        };
        let budget = WorkBudget::begin();
        let mut out = String::new();
        for item in items(template) {
            match item {
                TemplateItem::Plain(c) | TemplateItem::Quoted(c) => out.push(c),
                TemplateItem::Field(pattern) => {
                    // One letter can lead to a whole word.
                    budget.spend(2)?;
                    check_size(out.len())?;
                    out.push_str(&clock.field(pattern)?);
                }
            }
        }
        text(out)
    }
);

/// A local time or an interval, and its fields.
#[derive(Default)]
struct Clock {
    is_interval: bool,
    offset: i32,
    zone: String,
    days: i64,
    micros: i64,
    /// Year 0 is 1 BC.
    year: i64,
    month: i64,
    day: i64,
}

impl Clock {
    fn new(local: i64) -> Self {
        let days = local.div_euclid(DAY_MICROS);
        let micros = local.rem_euclid(DAY_MICROS);
        let (year, month, day) = civil_from_days(days);
        Self { days, micros, year, month, day, ..Self::default() }
    }

    fn of_interval(Interval { months, days, micros }: Interval) -> Self {
        let [year, month, day] = [months / 12, months % 12, days].map(i64::from);
        let days = days_from_civil(year, month, day);
        Self { is_interval: true, days, micros, year, month, day, ..Self::default() }
    }

    /// Returns the text for one pattern. A word follows the case of the pattern: `MON` gives `JAN`, and `Mon` gives `Jan`.
    fn field(
        &self,
        Pattern { name, written, prefix, suffix }: Pattern<'_>,
    ) -> Result<String, SqlError> {
        if let Some((value, digits)) = self.number(name) {
            // The prefix `FM` removes leading zeros, except from fractions of a second: `MS`, `US` and `FF1` to `FF6`.
            let is_bare = prefix.starts_with(['F', 'f'])
                && !matches!(name, "MS" | "US")
                && !name.starts_with('F');
            let has_sign = value < 0 && !matches!(name, "DD" | "DDD" | "MS" | "US");
            let width = if is_bare { 0 } else { digits + usize::from(has_sign) };
            let mut out = match name {
                "Y,YYY" => format!("{},{:03}", value / 1_000, value % 1_000),
                _ => format!("{value:0width$}"),
            };
            if !suffix.is_empty() {
                out.push_str(ordinal(out.as_bytes(), suffix == "TH"));
            }
            return Ok(out);
        }
        let (word, width) = self.word(name, prefix.is_empty()).ok_or_else(|| {
            let message = "invalid format specification for an interval value";
            SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, message)
                .hint("Intervals are not tied to specific calendar dates.")
        })?;
        let mut out = if prefix.is_empty() { format!("{word:width$}") } else { word };
        if written == name {
            out.make_ascii_uppercase();
        } else if written.starts_with(char::is_lowercase) {
            out.make_ascii_lowercase();
        }
        Ok(out)
    }

    /// Returns the value of a numeric pattern, and its least number of digits.
    fn number(&self, name: &str) -> Option<(i64, usize)> {
        let Self { is_interval, days, micros, year, month, day, .. } = *self;
        let seconds = micros / 1_000_000;
        let len = name.len();

        // There is no year 0, so the year 0 is shown as 1 BC.
        let shown = |year: i64| if year <= 0 && !is_interval { 1 - year } else { year };
        let year_day =
            || if is_interval { (year * 12 + month) * 30 + day } else { day_of_year(days) };
        let iso_day = (day_of_week(days) + 6) % 7 + 1;
        let fraction =
            |digits: u8| (micros % 1_000_000 / 10i64.pow((6 - digits).into()), usize::from(digits));
        Some(match name {
            "HH24" => (seconds / 3_600, 2),
            "HH12" | "HH" if seconds / 3_600 % 12 == 0 => (12, 2),
            "HH12" | "HH" => (seconds / 3_600 % 12, 2),
            "MI" => (seconds / 60 % 60, 2),
            "SS" => (seconds % 60, 2),
            "SSSS" | "SSSSS" => (seconds, 1),
            "MS" => fraction(3),
            "US" => fraction(6),
            _ if name.starts_with("FF") => fraction(name.as_bytes()[2] - b'0'),
            "YYYY" | "Y,YYY" => (shown(year), 4),
            "YYY" | "YY" | "Y" => (shown(year) % 10i64.pow(len as u32), len),
            "IYYY" => (shown(iso_week(days).0), 4),
            "IYY" | "IY" | "I" => (shown(iso_week(days).0) % 10i64.pow(len as u32), len),
            "MM" => (month, 2),
            "DDD" => (year_day(), 3),
            "DD" => (day, 2),
            "D" if !is_interval => (day_of_week(days) + 1, 1),
            "ID" if !is_interval => (iso_day, 1),
            "IDDD" => ((iso_week(days).1 - 1) * 7 + iso_day, 3),
            "WW" => ((year_day() - 1) / 7 + 1, 2),
            "IW" => (iso_week(days).1, 2),
            "W" => ((day - 1) / 7 + 1, 1),
            "CC" if is_interval => (year / 100, 2),
            "CC" => (if 0 < year { (year + 99) / 100 } else { year / 100 - 1 }, 2),
            "J" => (days + 2_451_545, 1),
            "Q" if month != 0 => ((month - 1) / 3 + 1, 1),
            _ => return None, // a word
        })
    }

    /// Returns the text of another pattern, and its width. Returns `None` if an interval has no such field.
    fn word(&self, name: &str, is_padded: bool) -> Option<(String, usize)> {
        let is_late = usize::from(DAY_MICROS / 2 <= self.micros % DAY_MICROS);
        // The months of a negative interval count back from December: `RM` shows -1 month as XII.
        let is_backward = self.is_interval && (self.month < 0 || self.year < 0);
        let month = (self.month - i64::from(!is_backward)).rem_euclid(12) as usize;
        let weekday = WEEKDAYS[day_of_week(self.days) as usize];
        let hours = self.offset.abs() / 3_600;
        let minutes = self.offset.abs() / 60 % 60;
        let sign = if self.offset < 0 { '-' } else { '+' };
        let digits = 1 + usize::from(is_padded);
        let (word, width) = match name {
            "AM" | "PM" => (["AM", "PM"][is_late], 0),
            "A.M." | "P.M." => (["A.M.", "P.M."][is_late], 0),
            "RM" if (self.year, self.month) != (0, 0) => (ROMAN_MONTHS[month], 4),
            "RM" | "Q" | "FX" => ("", 0),
            _ if self.is_interval => return None,
            "AD" | "BC" => (if 0 < self.year { "AD" } else { "BC" }, 0),
            "A.D." | "B.C." => (if 0 < self.year { "A.D." } else { "B.C." }, 0),
            "MONTH" => (MONTHS[month], 9),
            "MON" => (&MONTHS[month][..3], 0),
            "DAY" => (weekday, 9),
            "DY" => (&weekday[..3], 0),
            "TZ" => (&*self.zone, 0),
            "TZM" => return Some((format!("{minutes:02}"), 0)),
            "OF" if minutes != 0 => {
                return Some((format!("{sign}{hours:0digits$}:{minutes:02}"), 0));
            }
            _ => return Some((format!("{sign}{hours:0digits$}"), 0)), // OF or TZH
        };
        Some((word.to_owned(), width))
    }
}
