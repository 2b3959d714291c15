//! Parses dates and times: ISO 8601, PostgreSQL's special words, and month names.
//!
//! The fields of a text are read one by one and then combined. Numbers separated by slashes or dashes are
//! in the order of `DateStyle`, unless the first is a year.

use super::calendar::{
    DATE_MIN, MONTHS, WEEKDAYS, civil_from_days, date_in_range, days_from_civil, days_in_month,
    timestamp_in_range,
};
use super::token::{
    DatetimeFault, Form, clock, decimal, ensure, integer, micros_of, offset_seconds, tokens,
};
use super::zone::Zone;
use crate::codec::style::{DateOrder, TextStyle};
use shardforge_base::error::{SqlError, sqlstate};

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
const DAYS_TO_2000: i64 = 10_957;

/// Context for parsing: the current time for words such as `now`, and the time zone for texts without one.
#[derive(Clone, Copy, Debug)]
pub struct Moment<'a> {
    /// Start of the transaction, in microseconds since 2000-01-01 UTC.
    pub now: i64,
    /// The session's time zone.
    pub zone: &'a Zone,
    /// The session's styles. They determine the order of the numbers of a date.
    pub style: TextStyle,
}

impl<'a> Moment<'a> {
    /// Creates a context with PostgreSQL's default styles.
    pub fn new(now: i64, zone: &'a Zone) -> Self {
        Self { now, zone, style: TextStyle::default() }
    }
}

fn out_of_range(what: &str, text: &str) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, format!("{what} out of range: \"{text}\""))
}

/// The fields that a text contains. Each may occur once.
#[derive(Default)]
struct Fields {
    /// The timestamp of `epoch` or of an infinity.
    constant: Option<i64>,
    year: Option<i64>,
    month: Option<i64>,
    day: Option<i64>,
    /// Hours, minutes and seconds.
    time: [Option<i64>; 3],
    micros: i64,
    afternoon: Option<bool>,
    before_christ: Option<bool>,
    weekday: Option<i64>,
    /// Seconds east of Greenwich. With a `zone` it is 0.
    offset: Option<i64>,
    zone: Option<Zone>,
    /// The seconds that the word `dst` adds to the offset.
    daylight: Option<i64>,
    has_short_year: bool,
    has_month_name: bool,
    /// Whether `day` counts from the start of the year.
    is_ordinal: bool,
    /// Whether the date comes from a number of days. Its year 0 is 1 BC.
    is_computed: bool,
    /// Whether a time of day is wanted, and no date.
    is_time: bool,
    order: DateOrder,
}

/// Sets a field. Fails if it already has a value.
fn set<T>(field: &mut Option<T>, value: T) -> Result<(), DatetimeFault> {
    ensure(field.replace(value).is_none(), DatetimeFault::Syntax)
}

/// Returns an integer that fits into 32 bits.
fn small(digits: &str) -> Result<i64, DatetimeFault> {
    ensure(!digits.is_empty(), DatetimeFault::Syntax)?;
    integer(digits).and_then(|value| ensure(value < 1 << 31, DatetimeFault::Field).map(|()| value))
}

/// Returns the number of a month or weekday, from 1.
fn numbered(names: &[&str], word: &str) -> Option<i64> {
    let is_short = word.len() == 3 || matches!(word, "sept" | "tues" | "weds" | "thur" | "thurs");
    let fits = |name: &&str| {
        name.eq_ignore_ascii_case(word) || is_short && name[..3].eq_ignore_ascii_case(&word[..3])
    };
    names.iter().position(fits).map(|at| at as i64 + 1)
}

/// Whether a word determines the meaning of the next token.
fn is_label(word: &str) -> bool {
    matches!(word, "t" | "j" | "jd" | "julian" | "y" | "m" | "d" | "h" | "mm" | "s")
}

/// Whether a word ends its token before a digit or `+`, as in `jan8`. Other words continue, as the time zone `est5edt` does.
fn is_keyword(word: &str) -> bool {
    is_label(word)
        || matches!(word, "am" | "pm" | "ad" | "bc" | "today" | "tomorrow" | "yesterday")
        || numbered(&MONTHS, word).is_some()
}

impl Fields {
    /// Assigns the tokens of a text to fields. `is_time` is set for the types `time` and `timetz`.
    fn read(text: &str, is_time: bool, moment: Moment<'_>) -> Result<Self, DatetimeFault> {
        let lower = text.to_ascii_lowercase();
        let all = tokens(&lower, is_keyword)?;
        let mut fields = Self { is_time, order: moment.style.order, ..Self::default() };
        // In a time of day, the first token can be a date only if a clock follows it, or if the last token is like `europe/berlin`.
        let is_dated = matches!(all[..], [_, (Form::Clock, _), ..] | [_, .., (Form::Joined, _)]);
        let mut rest = all.iter().copied().enumerate();
        while let Some((at, (form, text))) = rest.next() {
            let takes_date =
                if is_time { at == 0 && is_dated } else { fields.month.and(fields.day).is_none() };
            match form {
                Form::Word if is_label(text) => {
                    let (_, (value_form, value)) = rest.next().ok_or(DatetimeFault::Syntax)?;
                    fields.labelled(text, value_form, value)?
                }
                Form::Word => fields.word(text, moment)?,
                Form::Signed(-1) if text == "infinity" => set(&mut fields.constant, i64::MIN)?,
                Form::Signed(sign) => set(&mut fields.offset, sign * offset_seconds(text)?)?,
                Form::Clock => fields.set_time(clock(text, false)?)?,
                Form::Joined if takes_date => fields.date(text)?,
                Form::Joined if text.starts_with(char::is_alphabetic) => {
                    fields.set_zone(Zone::parse(text).map_err(DatetimeFault::Zone)?)?
                }
                // A time without colons and with a negative offset, such as `040506-08`.
                Form::Joined => fields.labelled("t", form, text)?,
                Form::Number if takes_date && fields.date_parts() == 0 && text.contains('.') => {
                    fields.date(text)?
                }
                Form::Number => fields.single_number(text)?,
            }
        }
        Ok(fields)
    }

    fn date_parts(&self) -> usize {
        [self.year, self.month, self.day].iter().flatten().count()
    }

    fn set_date(&mut self, year: i64, month: i64, day: i64) -> Result<(), DatetimeFault> {
        set(&mut self.year, year).and(set(&mut self.month, month)).and(set(&mut self.day, day))
    }

    /// Sets the date from a number of days since 2000-01-01.
    fn set_days(&mut self, days: i64) -> Result<(), DatetimeFault> {
        self.is_computed = true;
        let (year, month, day) = civil_from_days(days);
        self.set_date(year, month, day)
    }

    /// Sets hours, minutes, seconds and microseconds. Fails if a part of the time is already set.
    fn set_time(&mut self, parts: [i64; 4]) -> Result<(), DatetimeFault> {
        self.micros = parts[3];
        self.time.iter_mut().zip(parts).try_for_each(|(field, value)| set(field, value))
    }

    /// Sets a named time zone. It also fills `offset`, so that a second zone or offset in the text fails.
    fn set_zone(&mut self, zone: Zone) -> Result<(), DatetimeFault> {
        self.zone = Some(zone);
        set(&mut self.offset, 0)
    }

    /// Reads a date such as `1999-01-08`, `8/jan/99` or `1999.008`.
    fn date(&mut self, text: &str) -> Result<(), DatetimeFault> {
        let parts =
            text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|part| !part.is_empty());
        let is_name = |part: &&str| part.starts_with(char::is_alphabetic);
        for name in parts.clone().filter(is_name) {
            set(&mut self.month, numbered(&MONTHS, name).ok_or(DatetimeFault::Syntax)?)?;
            self.has_month_name = true;
        }
        parts.filter(|part| !is_name(part)).try_for_each(|part| self.date_number(part))?;
        ensure(
            self.date_parts() == 3 && self.time[0].or(self.weekday).is_none(),
            DatetimeFault::Syntax,
        )
    }

    /// Reads a number without a label: a time (`040506`), one part of a date (`8`), or a whole date (`19990108`, `990108`).
    fn single_number(&mut self, text: &str) -> Result<(), DatetimeFault> {
        if self.is_time || self.date_parts() == 3 || text.contains('.') {
            return self.packed_time(text);
        }
        if text.len() < 6 || self.date_parts() != 0 && self.time[0].is_some() {
            return self.date_number(text);
        }
        let (year, rest) = text.split_at(text.len() - 4);
        self.has_short_year = year.len() == 2;
        self.set_date(small(year)?, small(&rest[..2])?, small(&rest[2..])?)
    }

    /// Reads `hhmm` or `hhmmss`, with an optional fraction.
    fn packed_time(&mut self, text: &str) -> Result<(), DatetimeFault> {
        let (digits, fraction) = decimal(text)?;
        ensure(matches!(digits.len(), 4 | 6), DatetimeFault::Syntax)?;
        let hour = integer(&digits[..2])?;
        let minute = integer(&digits[2..4])?;
        self.set_time([hour, minute, integer(&digits[4..])?, micros_of(fraction)])
    }

    /// Assigns a number to the next part of the date.
    fn date_number(&mut self, digits: &str) -> Result<(), DatetimeFault> {
        let value = small(digits)?;
        let is_long = 2 < digits.len();
        let may_be_year = is_long || self.order == DateOrder::Ymd;
        if self.year.is_none() {
            self.has_short_year = !is_long;
        }
        let field = match (self.year, self.month, self.day) {
            // The day of the year, as in `1999.008`.
            (Some(_), None, None) if digits.len() == 3 && (1..=366).contains(&value) => {
                (self.is_ordinal, self.month) = (true, Some(1));
                &mut self.day
            }
            // `08-jan-1999` in the order YMD: the number that was read as the year is the day.
            (Some(_), Some(_), None) if self.has_month_name && is_long && self.has_short_year => {
                (self.day, self.has_short_year) = (self.year.take(), false);
                &mut self.year
            }
            (None, month, None) if may_be_year && (month.is_none() || self.has_month_name) => {
                &mut self.year
            }
            (None, None, None) if self.order == DateOrder::Dmy => &mut self.day,
            (_, None, _) => &mut self.month,
            (_, Some(_), None) => &mut self.day,
            (_, Some(_), Some(_)) => &mut self.year,
        };
        set(field, value)
    }

    /// Reads the token after a label, as in `t0405-08`, `j2451187.5` and `y2001`.
    fn labelled(&mut self, label: &str, form: Form, mut text: &str) -> Result<(), DatetimeFault> {
        ensure(label != "t" || self.is_time || self.date_parts() == 3, DatetimeFault::Syntax)?;
        match (form, text.split_once('-')) {
            (Form::Clock, _) if label == "t" => return self.set_time(clock(text, false)?),
            (Form::Joined, Some((number, offset))) => {
                set(&mut self.offset, -offset_seconds(offset)?)?;
                text = number;
            }
            _ => ensure(form == Form::Number, DatetimeFault::Syntax)?,
        }
        let (digits, fraction) = decimal(text)?;
        match label {
            "t" => self.packed_time(text),
            "y" => set(&mut self.year, small(text)?),
            // `m` means minutes once both the month and the hour are set.
            "m" if self.month.and(self.time[0]).is_none() => set(&mut self.month, small(text)?),
            "d" => set(&mut self.day, small(text)?),
            "h" => set(&mut self.time[0], small(text)?),
            "m" | "mm" => set(&mut self.time[1], small(text)?),
            "s" => {
                self.micros = micros_of(fraction);
                set(&mut self.time[2], small(digits)?)
            }
            _ => {
                // The labels `j`, `jd` and `julian`: a Julian day, counted from `DATE_MIN`. Its fraction is the time of day.
                self.set_days(small(digits)? + i64::from(DATE_MIN))?;
                fraction.map_or(Ok(()), |part| self.set_time([0, 0, 0, (part * DAY as f64) as i64]))
            }
        }
    }

    /// Reads a word that is not a label: a special value, a modifier such as `pm`, a weekday, a month or a time zone.
    fn word(&mut self, word: &str, moment: Moment<'_>) -> Result<(), DatetimeFault> {
        let now = || moment.zone.to_local(moment.now);
        match word {
            "infinity" => set(&mut self.constant, i64::MAX),
            "epoch" => set(&mut self.constant, -DAYS_TO_2000 * DAY),
            "now" => {
                self.set_days(now().div_euclid(DAY))?;
                self.set_time([0, 0, 0, now().rem_euclid(DAY)])?;
                set(&mut self.offset, moment.zone.offset_at(moment.now).into())
            }
            "yesterday" => self.set_days(now().div_euclid(DAY) - 1),
            "today" => self.set_days(now().div_euclid(DAY)),
            "tomorrow" => self.set_days(now().div_euclid(DAY) + 1),
            "allballs" => self.set_time([0; 4]).and(set(&mut self.offset, 0)),
            "am" | "pm" => set(&mut self.afternoon, word == "pm"),
            "ad" | "bc" => set(&mut self.before_christ, word == "bc"),
            "dst" => set(&mut self.daylight, 3_600),
            "at" | "on" => Ok(()),
            _ if let Some(seconds) = super::abbreviation::offset(word) => {
                set(&mut self.offset, seconds.into())
            }
            _ if let Some(day) = numbered(&WEEKDAYS, word) => set(&mut self.weekday, day),
            _ if let Some(month) = numbered(&MONTHS, word) => {
                // A number before the name was the day.
                if !std::mem::replace(&mut self.has_month_name, true) && self.day.is_none() {
                    self.day = self.month.take_if(|day| (1..=31).contains(day));
                }
                set(&mut self.month, month)
            }
            _ => self.set_zone(Zone::parse(word).map_err(|_| DatetimeFault::Syntax)?),
        }
    }

    /// Returns the number of days since 2000-01-01.
    fn days(&self) -> Result<i64, DatetimeFault> {
        let year = match (self.year.unwrap_or(1), self.before_christ == Some(true)) {
            (year, _) if self.is_computed => year,
            (year @ ..70, false) if self.has_short_year => year + 2_000,
            (year, false) if self.has_short_year => year + 1_900,
            (0, _) => return Err(DatetimeFault::Field),
            (year, true) => 1 - year,
            (year, false) => year,
        };
        let month = self.month.unwrap_or(1);
        let day = self.day.unwrap_or(1);
        if !self.is_ordinal {
            ensure((1..=12).contains(&month) && (1..=31).contains(&day), DatetimeFault::Order)?;
            ensure(self.date_parts() == 3, DatetimeFault::Syntax)?;
            ensure(day <= days_in_month(year, month), DatetimeFault::Field)?;
        }
        Ok(days_from_civil(year, month, day))
    }

    /// Returns the microseconds since midnight. Second 60 and hour 24 must not pass the end of the day.
    fn time_of_day(&self) -> Result<i64, DatetimeFault> {
        let [hour, minute, second] = self.time.map(Option::unwrap_or_default);
        let last_hour = if self.afternoon.is_some() { 12 } else { 24 };
        ensure(hour <= last_hour && minute < 60 && second <= 60, DatetimeFault::Field)?;
        let hour = self.afternoon.map_or(hour, |is_late| hour % 12 + 12 * i64::from(is_late));
        let micros = ((hour * 60 + minute) * 60 + second) * SECOND + self.micros;
        ensure(micros <= DAY, DatetimeFault::Field).map(|()| micros)
    }

    /// Returns the offset at a local time. Uses the session's time zone if the text has none.
    fn offset_at(&self, days: i64, time: i64, session: &Zone) -> Result<i64, DatetimeFault> {
        if let (Some(seconds), None) = (self.offset, &self.zone) {
            return Ok(seconds + self.daylight.unwrap_or(0));
        }
        ensure(self.daylight.is_none(), DatetimeFault::Syntax)?;
        let local = days.saturating_mul(DAY).saturating_add(time);
        Ok(self.zone.as_ref().unwrap_or(session).offset_for_local(local).into())
    }
}

/// Parses a date.
///
/// # Errors
///
/// 22007 if the text is not a date, 22008 if it is out of range.
pub fn parse_date(text: &str, moment: Moment<'_>) -> Result<i32, SqlError> {
    // The form of dumps needs no general parser.
    if let [b'1'..=b'9', _, _, _, b'-', _, _, b'-', _, _] = text.as_bytes()
        && let Ok(date) = text.parse::<jiff::civil::Date>()
    {
        return Ok((date.duration_since(jiff::civil::date(2000, 1, 1)).as_hours() / 24) as i32);
    }
    let fail = |fault: DatetimeFault| fault.error(text, "date");
    let fields = Fields::read(text, false, moment).map_err(fail)?;
    let days = match fields.constant {
        Some(i64::MAX) => return Ok(i32::MAX),
        Some(i64::MIN) => return Ok(i32::MIN),
        Some(micros) => micros / DAY,
        None => fields.time_of_day().and(fields.days()).map_err(fail)?,
    };
    date_in_range(days).ok_or_else(|| out_of_range("date", text))
}

/// Parses a time of day.
///
/// # Errors
///
/// 22007 if the text is not a time, 22008 if it is out of range.
pub fn parse_time(text: &str, moment: Moment<'_>) -> Result<i64, SqlError> {
    Ok(zoned_time(text, moment).map_err(|fault| fault.error(text, "time"))?.0)
}

/// Parses a time of day and its offset in seconds east of Greenwich. Fails as [`parse_time`].
pub(crate) fn parse_zoned_time(text: &str, moment: Moment<'_>) -> Result<(i64, i32), SqlError> {
    zoned_time(text, moment).map_err(|fault| fault.error(text, "time with time zone"))
}

/// Returns the microseconds since midnight and the offset in seconds east of Greenwich. A date only determines the offset.
fn zoned_time(text: &str, moment: Moment<'_>) -> Result<(i64, i32), DatetimeFault> {
    let fields = Fields::read(text, true, moment)?;
    let days = if fields.date_parts() == 0 {
        // A zone such as `europe/berlin` in the text needs a date, because its offset varies. The session's zone uses today.
        ensure(!fields.zone.as_ref().is_some_and(Zone::has_changes), DatetimeFault::Syntax)?;
        moment.zone.to_local(moment.now).div_euclid(DAY)
    } else {
        fields.days()?
    };
    let time = fields.time_of_day()?;
    ensure(!fields.time.contains(&None) && fields.constant.is_none(), DatetimeFault::Syntax)?;
    Ok((time, fields.offset_at(days, time, moment.zone)? as i32))
}

/// Parses a timestamp without time zone. A time zone in the text is ignored.
///
/// # Errors
///
/// 22007 if the text is not a timestamp, 22008 if it is out of range.
pub fn parse_timestamp(text: &str, moment: Moment<'_>) -> Result<i64, SqlError> {
    timestamp(text, false, moment)
}

/// Parses a timestamp with time zone.
///
/// # Errors
///
/// 22007 if the text is not a timestamp, 22008 if it is out of range.
pub fn parse_timestamptz(text: &str, moment: Moment<'_>) -> Result<i64, SqlError> {
    timestamp(text, true, moment)
}

/// Returns the microseconds since 2000-01-01: in UTC with `is_zoned`, otherwise in the local time as written.
fn timestamp(text: &str, is_zoned: bool, moment: Moment<'_>) -> Result<i64, SqlError> {
    let name = if is_zoned { "timestamp with time zone" } else { "timestamp" };
    let fail = |fault: DatetimeFault| fault.error(text, name);
    let fields = Fields::read(text, false, moment).map_err(fail)?;
    if let Some(micros) = fields.constant {
        return Ok(micros);
    }
    let mut time = fields.time_of_day().map_err(fail)?;
    let days = fields.days().map_err(fail)?;
    if is_zoned {
        time -= fields.offset_at(days, time, moment.zone).map_err(fail)? * SECOND;
    }
    let micros = i128::from(days) * i128::from(DAY) + i128::from(time);
    timestamp_in_range(micros).ok_or_else(|| out_of_range("timestamp", text))
}
