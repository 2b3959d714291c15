//! Tests of the calendar and time zones. The tests of `text` cover text formats.

use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn days_and_dates_are_inverse(days in DATE_MIN..=DATE_MAX) {
        let (year, month, day) = civil_from_days(i64::from(days));
        prop_assert_eq!(days_from_civil(year, month, day), i64::from(days));
        prop_assert!((1..=12).contains(&month) && 1 <= day && day <= days_in_month(year, month));
    }

    #[test]
    fn timestamps_read_back(micros in TIMESTAMP_MIN..TIMESTAMP_END) {
        let zone = Zone::parse("America/New_York").unwrap();
        let moment = Moment::new(0, &zone);
        let mut text = String::new();
        write_timestamp(&mut text, micros);
        prop_assert_eq!(parse_timestamp(&text, moment).unwrap(), micros);
        text.clear();
        write_timestamptz(&mut text, micros, &zone);
        prop_assert_eq!(parse_timestamptz(&text, moment).unwrap(), micros, "{}", text);
    }

    #[test]
    fn intervals_read_back(months in -5_000..5_000, days in -900..900, micros in any::<i32>()) {
        let interval = crate::types::interval::Interval { months, days, micros: i64::from(micros) };
        let mut text = String::new();
        write_interval(&mut text, &interval);
        let back = parse_interval(&text).unwrap();
        prop_assert_eq!((back.months, back.days, back.micros), (months, days, i64::from(micros)));
    }

    #[test]
    fn any_text_is_parsed_without_panic(text in "[0-9a-z:+/. -]{0,24}") {
        let zone = Zone::utc();
        let moment = Moment::new(0, &zone);
        let _ = parse_timestamptz(&text, moment);
        let _ = parse_date(&text, moment);
        let _ = parse_time(&text, moment);
        let _ = parse_interval(&text);
    }
}

#[test]
fn skipped_and_repeated_times_follow_postgres() {
    let zone = Zone::parse("america/new_york").unwrap();
    assert_eq!(zone.name(), "America/New_York");
    let moment = Moment::new(0, &zone);
    let show = |text: &str| {
        let mut out = String::new();
        write_timestamptz(&mut out, parse_timestamptz(text, moment).unwrap(), &zone);
        out
    };
    assert_eq!(show("2024-03-10 02:30:00"), "2024-03-10 03:30:00-04");
    assert_eq!(show("2024-11-03 01:30:00"), "2024-11-03 01:30:00-05");
}

#[test]
fn ranges_are_those_of_postgres() {
    assert_eq!(civil_from_days(i64::from(DATE_MIN)), (-4713, 11, 24));
    assert_eq!(civil_from_days(i64::from(DATE_MAX)), (5_874_897, 12, 31));
    assert_eq!(TIMESTAMP_MIN, i64::from(DATE_MIN) * 86_400_000_000);
    assert_eq!(TIMESTAMP_END, days_from_civil(294_277, 1, 1) * 86_400_000_000);
}

/// Returns the result for a value of `TimeZone` in the format of `zones.tsv`: the zone's name, and two
/// timestamps with the abbreviation.
fn shown_setting(value: &str) -> String {
    let zone = match Zone::of_setting(value) {
        Ok(zone) => zone,
        Err(error) => {
            let detail =
                error.detail.as_ref().map(|detail| format!(" / {detail}")).unwrap_or_default();
            return format!("{}\t{}{detail}", error.state, error.message);
        }
    };
    let mut out = format!("ok\t{}", zone.name());
    for moment in ["2020-01-15 12:00:00Z", "2020-07-15 12:00:00Z"] {
        let micros = parse_timestamptz(moment, Moment::new(0, &zone)).unwrap();
        out.push(' ');
        write_timestamptz(&mut out, micros, &zone);
        out.push('|');
        out.push_str(&zone.abbreviation_at(micros));
    }
    out
}

/// Returns both results of `AT TIME ZONE`: the local time for a timestamp, and the timestamp for a local
/// time.
fn shown_at(name: &str, time: &str) -> String {
    let utc = Zone::fixed(0);
    let micros = parse_timestamp(time, Moment::new(0, &utc)).unwrap();
    let zone = match Zone::parse(name) {
        Ok(zone) => zone,
        Err(error) => return format!("{}\t{}", error.state, error.message),
    };
    let mut out = "ok\t".to_owned();
    write_timestamp(&mut out, zone.to_local(micros));
    out.push(' ');
    write_timestamptz(&mut out, zone.to_utc(micros), &utc);
    out
}

#[test]
fn zones_are_those_of_postgres() {
    crate::codec::text::tests::check_cases(include_str!("zones.tsv"), |fields| match fields[0] {
        "set" => (2, shown_setting(fields[1])),
        _ => (3, shown_at(fields[1], fields[2])),
    });
}

#[test]
fn zone_names_are_valid_settings_for_the_same_zone() {
    for value in ["3", "-3.5", "0.001", "interval '-5:30'", "utc-3", "foo3bar", "cet", "<a,b>5"] {
        let zone = Zone::of_setting(value).unwrap();
        let again = Zone::of_setting(zone.name()).unwrap();
        assert_eq!((zone.name(), zone.offset_at(0)), (again.name(), again.offset_at(0)), "{value}");
    }
}
