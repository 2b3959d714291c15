//! Time zones: fixed offsets, zones of the time zone database, and POSIX strings.
//!
//! The same name can mean different things in `SET TimeZone` ([`Zone::of_setting`]) and in `AT TIME ZONE` and
//! text input ([`Zone::parse`]). Only the former accepts numbers of hours, and only the latter accepts
//! abbreviations.
//!
//! # Source
//!
//! PostgreSQL 15: `check_timezone` and `pg_tzset`; `DetermineTimeZoneOffset` for local times that a change of
//! the clock skips or repeats; `DetermineTimeZoneAbbrevOffset`.
//!
//! A POSIX string with daylight saving time but without a rule uses the rule of the United States since 2007.
//! PostgreSQL may use older rules for older times, if its time zone database has a file `posixrules`.

use std::fmt;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};

use super::abbreviation;
use super::calendar::civil_from_days;
use super::interval_parse::parse_interval;
use super::token::{DatetimeFault, offset_seconds};
use shardforge_base::error::{SqlError, sqlstate};

const SECOND: i64 = 1_000_000;
/// Number of seconds from 1970-01-01 to 2000-01-01.
const EPOCH_SECONDS: i64 = 10_957 * 86_400;
/// Offsets are shorter than a week.
const OFFSET_END: i64 = 168 * 3_600;
/// Start and end of daylight saving time for POSIX strings without a rule.
const DEFAULT_RULE: &str = ",M3.2.0,M11.1.0";
/// How many clock changes are searched for an abbreviation, in each direction.
const CHANGES_MAX: usize = 256;

/// A time zone and its name.
#[derive(Clone)]
pub struct Zone {
    name: String,
    rule: Rule,
}

#[derive(Clone)]
enum Rule {
    /// A fixed offset in seconds east of Greenwich.
    Fixed(i32),
    /// A zone whose offset changes.
    Clock(TimeZone),
    /// An abbreviation: the offset when the zone last used it.
    Abbreviation(TimeZone, String),
}

impl fmt::Debug for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Zone({})", self.name)
    }
}

impl Default for Zone {
    fn default() -> Self {
        Self::utc()
    }
}

impl Zone {
    /// Coordinated universal time.
    pub fn utc() -> Self {
        Self { name: "UTC".to_owned(), rule: Rule::Fixed(0) }
    }

    /// Creates a time zone with a fixed offset in seconds east of Greenwich. Its name is a POSIX string, in
    /// which west is positive: `<+05:30>-05:30`.
    pub fn fixed(seconds_east: i32) -> Self {
        let mut east = String::new();
        super::render::write_offset(&mut east, seconds_east);
        let sign = if seconds_east < 0 { '+' } else { '-' };
        let name = format!("<{east}>{sign}{}", &east[1..]);
        Self { name, rule: Rule::Fixed(seconds_east) }
    }

    /// Returns the time zone for a name in `AT TIME ZONE` or text input: an abbreviation, a name of the
    /// database in upper or lower case, or a POSIX string. `XYZ+3` is three hours west of Greenwich.
    ///
    /// # Errors
    ///
    /// 22023 if there is no such time zone.
    pub fn parse(name: &str) -> Result<Self, SqlError> {
        let zone =
            Self::abbreviated(name).or_else(|| Self::stored(name)).or_else(|| Self::posix(name));
        zone.ok_or_else(|| {
            let message = format!("time zone \"{name}\" not recognized");
            SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
        })
    }

    /// Returns the time zone for a value of the parameter `TimeZone`: a number of hours east of Greenwich,
    /// `INTERVAL '+05:30'`, a name of the database in upper or lower case, or a POSIX string. The name of the
    /// result is also a valid value.
    ///
    /// # Errors
    ///
    /// 22023 if there is no such time zone. Some errors have a detail.
    pub fn of_setting(value: &str) -> Result<Self, SqlError> {
        let refused = || {
            let message = format!("invalid value for parameter \"TimeZone\": \"{value}\"");
            SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
        };

        // An interval or a number gives a fixed offset. Any other value is a name or a POSIX string.
        let seconds = if begins_with_interval(value) {
            // A number without a unit is in units of the last field. Smaller fields are truncated.
            let (literal, unit, least) =
                [(" HOUR", " hours", 3_600), (" HOUR TO MINUTE", " minutes", 60)]
                    .into_iter()
                    .find_map(|(fields, unit, least)| {
                        Some((value.strip_suffix(fields)?, unit, least * SECOND))
                    })
                    .unwrap_or((value, "", 1));
            let text = interval_literal(literal).ok_or_else(refused)?;
            let unit = if text.trim().parse::<f64>().is_ok() { unit } else { "" };
            let mut interval = parse_interval(&format!("{text}{unit}"))?;
            interval.micros -= interval.micros % least;
            if interval.months != 0 {
                return Err(refused().detail("Cannot specify months in time zone interval."));
            }
            if interval.days != 0 {
                return Err(refused().detail("Cannot specify days in time zone interval."));
            }
            interval.micros as f64 / SECOND as f64
        } else if let Ok(hours) = value.trim_start().parse::<f64>() {
            hours * 3_600.0
        } else {
            return Self::stored(value).or_else(|| Self::posix(value)).ok_or_else(refused);
        };
        if seconds.is_nan() || OFFSET_END as f64 <= seconds.abs() {
            return Err(refused().detail("UTC timezone offset is out of range."));
        }
        Ok(Self::fixed(seconds as i32))
    }

    /// Returns the time zone for an abbreviation such as `PST`.
    fn abbreviated(name: &str) -> Option<Self> {
        let lower = name.to_ascii_lowercase();
        let rule = match abbreviation::offset(&lower) {
            Some(seconds) => Rule::Fixed(seconds),
            None => {
                let zone = TimeZoneDatabase::bundled().get(abbreviation::zone(&lower)?);
                Rule::Abbreviation(zone.ok()?, name.to_ascii_uppercase())
            }
        };
        Some(Self { name: name.to_ascii_uppercase(), rule })
    }

    /// Returns a time zone of the database.
    fn stored(name: &str) -> Option<Self> {
        // UTC is the default, and its name is looked up for every value that is printed.
        let utc = ["UTC", "Etc/UTC"].into_iter().find(|utc| utc.eq_ignore_ascii_case(name));
        if let Some(utc) = utc {
            return Some(Self { name: utc.to_owned(), rule: Rule::Fixed(0) });
        }
        let found = TimeZoneDatabase::bundled().get(name).ok()?;
        let shown = found.iana_name().unwrap_or(name).to_owned();
        Some(Self { name: shown, rule: Rule::Clock(found) })
    }

    /// Parses a POSIX string such as `XYZ+3`, `<+05>-5`, `-03:30` or `EST5EDT,M3.2.0,M11.1.0`. It consists of
    /// a name, which may be empty, and hours west of Greenwich. The name, offset and rule of daylight saving
    /// time may follow.
    fn posix(text: &str) -> Option<Self> {
        let name = text.to_ascii_uppercase();
        let (standard, rest) = posix_name(&name)?;
        let (seconds_west, daylight) = posix_offset(rest)?;
        if daylight.is_empty() {
            return Some(Self { name, rule: Rule::Fixed(-seconds_west) });
        }
        let offset = &rest[..rest.len() - daylight.len()];
        let (daylight, behind) = posix_name(daylight)?;
        let rule = if behind.contains(',') { "" } else { DEFAULT_RULE };
        // Names with fewer than three letters are refused, unlike in PostgreSQL.
        let zone = TimeZone::posix(&format!("<{standard}>{offset}<{daylight}>{behind}{rule}"));
        zone.ok().map(|zone| Self { name, rule: Rule::Clock(zone) })
    }

    /// As [`Self::parse`], but a number with a sign is an offset east of Greenwich.
    pub(crate) fn of_offset_or_name(name: &str) -> Result<Self, SqlError> {
        let invalid = |message| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
        match name.strip_prefix(['+', '-']).map(offset_seconds) {
            Some(Ok(seconds)) if name.starts_with('-') => Ok(Self::fixed(-seconds as i32)),
            Some(Ok(seconds)) => Ok(Self::fixed(seconds as i32)),
            Some(Err(DatetimeFault::Displacement)) => {
                Err(invalid(format!("numeric time zone \"{name}\" out of range")))
            }
            None if name.starts_with(|c: char| c.is_ascii_digit()) => {
                Err(invalid(format!("invalid input syntax for type numeric time zone: \"{name}\""))
                    .hint("Numeric time zones must have \"-\" or \"+\" as first character."))
            }
            Some(Err(_)) | None => Self::parse(name),
        }
    }

    /// Whether the clocks of the zone have ever been changed.
    pub(super) fn has_changes(&self) -> bool {
        matches!(&self.rule, Rule::Clock(zone) if zone.following(Timestamp::MIN).next().is_some())
    }

    /// Returns the name that `SHOW TimeZone` prints.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the offset at a time in seconds east of Greenwich. `micros` is since 2000-01-01 UTC.
    pub fn offset_at(&self, micros: i64) -> i32 {
        match &self.rule {
            Rule::Fixed(seconds) => *seconds,
            Rule::Clock(zone) => zone.to_offset(timestamp(micros)).seconds(),
            Rule::Abbreviation(zone, name) => last_use(zone, name, timestamp(micros)).seconds_east,
        }
    }

    /// Returns the abbreviation that is used at a time, such as `EDT`.
    pub fn abbreviation_at(&self, micros: i64) -> String {
        match &self.rule {
            Rule::Fixed(_) => {
                let short = posix_name(&self.name).map_or(&*self.name, |(short, _)| short);
                short.rsplit('/').next().unwrap_or(short).to_owned()
            }
            Rule::Clock(zone) => zone.to_offset_info(timestamp(micros)).abbreviation().to_owned(),
            Rule::Abbreviation(_, name) => name.clone(),
        }
    }

    /// Whether daylight saving time is in effect. `micros` is since 2000-01-01 UTC.
    pub fn is_daylight(&self, micros: i64) -> bool {
        match &self.rule {
            Rule::Fixed(_) => abbreviation::is_daylight(&self.name),
            Rule::Clock(zone) => zone.to_offset_info(timestamp(micros)).dst().is_dst(),
            Rule::Abbreviation(zone, name) => last_use(zone, name, timestamp(micros)).is_daylight,
        }
    }

    /// Returns the time zone of each abbreviation that input accepts.
    pub fn abbreviations() -> impl Iterator<Item = Self> {
        abbreviation::all().into_iter().filter_map(Self::abbreviated)
    }

    /// Returns the names of all zones of the database.
    pub fn names() -> Vec<String> {
        TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect()
    }

    /// Converts a time to local time, both in microseconds.
    pub fn to_local(&self, micros: i64) -> i64 {
        micros.saturating_add(i64::from(self.offset_at(micros)) * SECOND)
    }

    /// Returns the offset for a local time, in seconds east of Greenwich. A time that the clock skipped has
    /// the old offset, and a time that occurred twice has the new one.
    pub fn offset_for_local(&self, local_micros: i64) -> i32 {
        match &self.rule {
            Rule::Fixed(seconds) => *seconds,
            Rule::Clock(zone) => clock_offset(zone, local_micros),
            Rule::Abbreviation(zone, name) => {
                let seconds = i64::from(clock_offset(zone, local_micros));
                last_use(zone, name, timestamp(local_micros.saturating_sub(seconds * SECOND)))
                    .seconds_east
            }
        }
    }

    /// Converts a local time to UTC.
    pub fn to_utc(&self, local_micros: i64) -> i64 {
        let offset = self.offset_for_local(local_micros);
        local_micros.saturating_sub(i64::from(offset) * SECOND)
    }
}

/// Moves a time after the year 9600 back by cycles of 400 years. The calendar repeats after each.
fn within_rules(micros: i64) -> i64 {
    const CYCLE: i64 = 146_097 * 86_400 * SECOND;
    if micros < 19 * CYCLE { micros } else { CYCLE + micros % CYCLE }
}

/// Converts a time to a value of jiff's type with the same offset.
fn timestamp(micros: i64) -> Timestamp {
    let seconds = within_rules(micros).div_euclid(SECOND) + EPOCH_SECONDS;
    let min = Timestamp::MIN.as_second();
    let max = Timestamp::MAX.as_second();
    Timestamp::from_second(seconds.clamp(min, max)).unwrap_or_default()
}

/// Returns the offset of a time zone for a local time, in seconds east of Greenwich.
fn clock_offset(zone: &TimeZone, local_micros: i64) -> i32 {
    let Some(civil) = civil_time(within_rules(local_micros)) else {
        return zone.to_offset(timestamp(local_micros)).seconds();
    };
    match zone.to_ambiguous_timestamp(civil).offset() {
        AmbiguousOffset::Unambiguous { offset } => offset.seconds(),
        AmbiguousOffset::Gap { before, .. } => before.seconds(),
        AmbiguousOffset::Fold { after, .. } => after.seconds(),
    }
}

/// What an abbreviation stands for.
struct AbbreviatedOffset {
    seconds_east: i32,
    is_daylight: bool,
}

/// Returns the offset of an abbreviation when the zone last used it. If that is in the future, returns the
/// first such offset. If the zone never used the abbreviation, returns the zone's current offset.
fn last_use(zone: &TimeZone, name: &str, moment: Timestamp) -> AbbreviatedOffset {
    let now = zone.to_offset_info(moment);
    let mut before = zone.preceding(moment).take(CHANGES_MAX);
    let mut after = zone.following(moment).take(CHANGES_MAX);
    let used = if now.abbreviation() == name {
        None
    } else {
        before
            .find(|change| change.abbreviation() == name)
            .or_else(|| after.find(|change| change.abbreviation() == name))
    };
    let (offset, dst) =
        used.map_or((now.offset(), now.dst()), |change| (change.offset(), change.dst()));
    AbbreviatedOffset { seconds_east: offset.seconds(), is_daylight: dst.is_dst() }
}

const INTERVAL: &str = "interval";

fn begins_with_interval(value: &str) -> bool {
    value.get(..INTERVAL.len()).is_some_and(|word| word.eq_ignore_ascii_case(INTERVAL))
}

/// Returns the text in `INTERVAL 'text'`.
fn interval_literal(value: &str) -> Option<&str> {
    let text = value.get(INTERVAL.len()..)?.trim_start();
    let text = text.strip_prefix('\'')?.strip_suffix('\'')?;
    Some(text).filter(|text| !text.contains('\''))
}

/// Splits a POSIX string after the name at its start, and removes angle brackets from the name.
fn posix_name(text: &str) -> Option<(&str, &str)> {
    if let Some(rest) = text.strip_prefix('<') {
        return rest.split_once('>');
    }
    let is_end = |c: char| c.is_ascii_digit() || matches!(c, ',' | '-' | '+');
    Some(text.split_at(text.find(is_end).unwrap_or(text.len())))
}

/// Parses an offset such as `+3`, `-03:30` or `4:56:02` at the start of a text. Returns its seconds and the
/// rest of the text.
fn posix_offset(text: &str) -> Option<(i32, &str)> {
    let mut seconds = 0;
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    for (factor, max) in [(3_600, 167), (60, 59), (1, 60)] {
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let value: i32 = rest[..end].parse().ok().filter(|value| *value <= max)?;
        seconds += value * factor;
        rest = &rest[end..];
        match rest.strip_prefix(':') {
            Some(next) if factor != 1 => rest = next,
            _ => break, // end of the offset
        }
    }
    Some((if text.starts_with('-') { -seconds } else { seconds }, rest))
}

/// Converts local microseconds since 2000-01-01 to jiff's type, in whole seconds. Returns `None` if the year is outside its range.
fn civil_time(local_micros: i64) -> Option<DateTime> {
    let day = 86_400 * SECOND;
    let (year, month, date) = civil_from_days(local_micros.div_euclid(day));
    let seconds = local_micros.rem_euclid(day) / SECOND;
    DateTime::new(
        i16::try_from(year).ok()?,
        i8::try_from(month).ok()?,
        i8::try_from(date).ok()?,
        i8::try_from(seconds / 3_600).ok()?,
        i8::try_from(seconds / 60 % 60).ok()?,
        i8::try_from(seconds % 60).ok()?,
        0,
    )
    .ok()
}
