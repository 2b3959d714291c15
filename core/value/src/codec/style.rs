//! Settings for the text form of values, such as `DateStyle` and `bytea_output`.

use super::encoding::Encoding;

/// The first part of `DateStyle`: how dates are printed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum DateFormat {
    /// `1997-12-17 07:37:16-08`.
    #[default]
    Iso,
    /// `12/17/1997 07:37:16.00 PST`.
    Sql,
    /// `Wed Dec 17 07:37:16 1997 PST`.
    Postgres,
    /// `17.12.1997 07:37:16.00 PST`.
    German,
}

/// The second part of `DateStyle`: the order of the numbers of a date.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum DateOrder {
    /// Month, day, year.
    #[default]
    Mdy,
    /// Day, month, year.
    Dmy,
    /// Year, month, day.
    Ymd,
}

/// `IntervalStyle`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum IntervalFormat {
    /// `1 year 2 mons 3 days 04:05:06`.
    #[default]
    Postgres,
    /// `@ 1 year 2 mons 3 days 4 hours 5 mins 6 secs`.
    Verbose,
    /// `+1-2 +3 +4:05:06`.
    SqlStandard,
    /// `P1Y2M3DT4H5M6S`.
    Iso8601,
}

/// The settings that change the text form of values, except for the time zone.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TextStyle {
    /// How dates are printed.
    pub date: DateFormat,
    /// The order of the numbers of a date, for input and output.
    pub order: DateOrder,
    /// How intervals are printed.
    pub interval: IntervalFormat,
    /// Whether `bytea` is printed as `\x…` instead of with escapes.
    pub bytea_hex: bool,
    /// `xmloption`: whether a text must be a whole document to become `xml`.
    pub xml_document: bool,
    /// `xmlbinary`: whether XML contains `bytea` as hexadecimal digits instead of base64.
    pub xml_hex: bool,
    /// `client_encoding`. Only the messages of the protocol use it.
    pub encoding: Encoding,
    /// Above zero, floats are printed in the shortest form that converts back to the same value.
    pub extra_float_digits: i32,
}

impl Default for TextStyle {
    fn default() -> Self {
        Self {
            date: DateFormat::default(),
            order: DateOrder::default(),
            interval: IntervalFormat::default(),
            bytea_hex: true,
            xml_document: false,
            xml_hex: false,
            encoding: Encoding::UTF8,
            extra_float_digits: 1,
        }
    }
}
