//! Dates and times in SQL/JSON paths. Such an item is a JSON string in ISO format, followed by the OID of its type.

use std::cmp::Ordering;

use shardforge_base::error::{SqlError, SqlState, sqlstate};

use super::datetime_parse::Scanned;
use super::json_creation::to_json;
use crate::codec::text::parse_text;
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::compound::simple::timetz;
use crate::types::datetime::Zone;
use crate::types::type_table::oid;

/// Returns the JSON string and the type of an item, or `None` if it is no date or time.
pub(super) fn time_of(item: &str) -> Option<(&str, DataType)> {
    let (text, oid) = item.strip_prefix('"')?.rsplit_once('"')?;
    Some((&item[..text.len() + 2], DataType::from_oid(oid.parse().ok()?, -1)?))
}

/// Returns the item for `.datetime(template)`.
pub(super) fn time_item(text: &str, template: Option<&str>) -> Result<String, SqlError> {
    let found = template
        .map_or_else(|| in_iso_format(text), |template| Scanned::of(text, template, true))?;
    let fail = |what| {
        Err(SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, format!("datetime format is {what}")))
    };
    let value = match (found.has_date, found.has_time, found.offset) {
        (true, true, Some(_)) => Datum::Timestamptz(found.timestamp()?),
        (true, true, None) => Datum::Timestamp(found.timestamp()?),
        (true, false, None) => Datum::Date(found.days),
        (false, true, Some(east)) => timetz(found.time, -east),
        (false, true, None) => Datum::Time(found.time),
        (true, false, Some(_)) => return fail("zoned but not timed"),
        (false, false, _) => return fail("not dated and not timed"),
    };
    let json = to_json(&value, &EvalContext::new(&Zone::fixed(found.offset.unwrap_or(0))))?;
    Ok(format!("{}{}", json.get::<&str>()?, value.natural_type().oid()))
}

fn in_iso_format(text: &str) -> Result<Scanned, SqlError> {
    let fraction = if text.contains('.') { ".US" } else { "" };
    let with_date =
        |date| ["", "TZH", "TZH:TZM"].map(|zone| format!("{date}HH24:MI:SS{fraction}{zone}"));
    let times = ["yyyy-mm-dd\"T\"", "yyyy-mm-dd ", ""].into_iter().flat_map(with_date);
    let mut templates = ["yyyy-mm-dd".to_owned()].into_iter().chain(times);
    templates.find_map(|template| Scanned::of(text, &template, true).ok()).ok_or_else(|| {
        SqlError::new(
            SqlState::new("22031"),
            format!("datetime format is not recognized: \"{text}\""),
        )
        .hint("Use a datetime template argument to specify the input data format.")
    })
}

/// Compares two items. Returns `None` unless both have a date or both are times of day. Only the `session` can supply a missing time zone.
pub(super) fn compare_times(
    left: &str,
    right: &str,
    session: Option<&EvalContext<'_>>,
) -> Result<Option<Ordering>, SqlError> {
    let is_time = |ty: &DataType| matches!(ty.oid(), oid::TIME | oid::TIMETZ);
    let is_zoned = |ty: &DataType| matches!(ty.oid(), oid::TIMESTAMPTZ | oid::TIMETZ);
    let pair = time_of(left)
        .zip(time_of(right))
        .filter(|(left, right)| is_time(&left.1) == is_time(&right.1));
    let Some((left, right)) = pair else { return Ok(None) };
    let value = |(json, time_type): &(&str, DataType), other: &DataType| match session {
        _ if is_zoned(time_type) || !is_zoned(other) => {
            parse_text(time_type, json.trim_matches('"'), &EvalContext::new(&Zone::utc()).moment())
        }
        Some(session) => parse_text(other, json.trim_matches('"'), &session.moment()),
        None => {
            let message = format!(
                "cannot convert value from {} to {} without time zone usage",
                time_type.typname(),
                other.typname()
            );
            Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                .hint("Use *_tz() function for time zone support."))
        }
    };
    Ok(Some(value(&left, &right.1)?.compare(&value(&right, &left.1)?)))
}
