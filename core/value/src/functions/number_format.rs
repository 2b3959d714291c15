//! `to_char` for numbers, and `to_number`.
//!
//! # Source
//!
//! PostgreSQL 15, "Data Type Formatting Functions"; `formatting.c` (`NUM_processor`). The locale is `C`.

use shardforge_base::error::{SqlError, sqlstate};

use super::datetime_template::{literal, ordinal};
use super::registry::{Outcome, text};
use crate::datum::Datum;
use crate::types::bounds::check_size;
use crate::types::numeric::Numeric;

functions!(
    #[sql(1772 to_char(NUMERIC, TEXT) -> TEXT, Stable)]
    #[sql(1773 to_char(INT4, TEXT) -> TEXT, Stable)]
    #[sql(1774 to_char(INT8, TEXT) -> TEXT, Stable)]
    #[sql(1775 to_char(FLOAT4, TEXT) -> TEXT, Stable)]
    #[sql(1776 to_char(FLOAT8, TEXT) -> TEXT, Stable)]
    fn to_char(value: &Datum, format: &str) -> Outcome {
        let number = match value {
            Datum::Numeric(value) => value.clone(),
            Datum::Float4(value) => Numeric::from_f32(*value),
            Datum::Float8(value) => Numeric::from_f64(*value),
            _ => Numeric::from(value.get::<i64>()?),
        };
        check_size(8 * format.len())?;
        let mut format = Format::parse(format)?;
        if format.parts.contains(&Part::Exponent) {
            return text(scientific(&number, &format)?);
        }
        // Each digit after `V` multiplies the number by ten: `99V99` shows 12 as 1200.
        let number = match format.shift {
            Some(before) => {
                number.mul(&Numeric::parse(&format!("1e{}", format.before - before))?)?
            }
            None => number,
        };
        // A float shows only its significant digits.
        if let Datum::Float4(_) | Datum::Float8(_) = value {
            let digits = if let Datum::Float4(_) = value { f32::DIGITS } else { f64::DIGITS };
            let whole = number.abs().round(0)?.to_string().len();
            format.after = format.after.min((digits as usize).saturating_sub(whole));
        }
        text(Writer::new(&format, &number)?.write())
    }

    #[sql(1777 to_number(TEXT, TEXT) -> NUMERIC, Stable)]
    fn to_number(string: &str, format: &str) -> Outcome {
        let format = Format::parse(format)?;
        if format.shift.is_some()
            || format.parts.iter().any(|part| matches!(part, Part::Exponent | Part::Roman(_)))
        {
            return Err(SqlError::unsupported("EEEE, RN or V for input"));
        }
        let mut number = String::new();
        let mut before = 0;
        let mut after = 0;
        let mut negative = false;
        let mut has_point = false;
        for c in string.chars() {
            match c {
                '0'..='9' if has_point && after < format.after => {
                    number.push(c);
                    after += 1;
                }
                '0'..='9' if !has_point && before < format.before => {
                    number.push(c);
                    before += 1;
                }
                '0'..='9' => break, // the format has no place for it
                '.' if format.has_point && !has_point => {
                    number.push('.');
                    has_point = true;
                }
                '-' | '<' => negative = true,
                _ => {} // separators, blanks and currency signs
            }
        }
        if before + after == 0 {
            let message = format!("invalid input syntax for type numeric: \"{}\"", string.trim());
            return Err(SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message));
        }
        let sign = if negative { "-" } else { "" };
        let number = number.trim_end_matches('.');
        Ok(Datum::Numeric(Numeric::parse(&format!("{sign}{number}"))?))
    }
);

/// A part of a format.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Part {
    /// `9`
    Digit,
    /// `0`
    Zero,
    /// `.` or `D`
    Point,
    /// `,` or `G`
    Group,
    /// `L`, which is a blank in the C locale.
    Currency,
    /// `S`
    Sign,
    /// `MI`
    Minus,
    /// `PL`
    Plus,
    /// `SG`
    PlusMinus,
    /// `PR`, `FM`, `V` and `B`, which print nothing in their place.
    Mode,
    /// `TH` (true) or `th`
    Ordinal(bool),
    /// `RN` (true) or `rn`
    Roman(bool),
    /// `EEEE`
    Exponent,
    /// Any other text.
    Literal(char),
}

/// Where `S` puts the sign.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum SignPlace {
    Default,
    Before,
    After,
}

/// A format for numbers.
#[derive(Debug)]
struct Format {
    parts: Vec<Part>,
    /// Numbers of digits before and after the decimal point.
    before: usize,
    after: usize,
    /// The first place before the point that shows a zero.
    zero_start: Option<usize>,
    /// The number of places up to the last `0`.
    zero_end: usize,
    /// The number of digits before `V`.
    shift: Option<usize>,
    has_point: bool,
    fills: bool,
    brackets: bool,
    sign: SignPlace,
}

/// The patterns, longer ones first.
const PATTERNS: &[(&str, Part)] = &[
    ("EEEE", Part::Exponent),
    ("V", Part::Mode),
    ("FM", Part::Mode),
    ("MI", Part::Minus),
    ("PL", Part::Plus),
    ("PR", Part::Mode),
    ("SG", Part::PlusMinus),
    ("S", Part::Sign),
    ("9", Part::Digit),
    ("0", Part::Zero),
    (".", Part::Point),
    ("D", Part::Point),
    (",", Part::Group),
    ("G", Part::Group),
    ("L", Part::Currency),
    ("B", Part::Mode),
];

impl Format {
    fn parse(format: &str) -> Result<Self, SqlError> {
        let mut out = Self {
            parts: Vec::new(),
            before: 0,
            after: 0,
            zero_start: None,
            zero_end: 0,
            shift: None,
            has_point: false,
            fills: false,
            brackets: false,
            sign: SignPlace::Default,
        };
        let mut sign_before = None;
        let mut rest = format;
        let mut is_quoted = false;

        // Read the patterns from left to right, in any case. All other text, and quoted text, is literal.
        while let Some(first) = rest.chars().next() {
            let begins = |word: &str| {
                !is_quoted
                    && rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
            };
            let cased = [("TH", Part::Ordinal(first == 'T')), ("RN", Part::Roman(first == 'R'))];
            let Some((word, part)) = PATTERNS.iter().chain(&cased).find(|(word, _)| begins(word))
            else {
                out.parts.extend(literal(&mut rest, &mut is_quoted).map(Part::Literal));
                continue;
            };
            rest = &rest[word.len()..];
            out.add(word, part, &mut sign_before)?;
        }
        // A sign after all digits before the point stands behind the number.
        if out.sign == SignPlace::Before && sign_before == Some(out.before) {
            out.sign = SignPlace::After;
        }
        Ok(out)
    }

    /// Appends the pattern `word`, whose kind is `part`. For an `S` before the point, `sign_before` gets the number of digits before it.
    fn add(
        &mut self,
        word: &str,
        part: &Part,
        sign_before: &mut Option<usize>,
    ) -> Result<(), SqlError> {
        let fail = |message: &str| Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));

        // Count the digits before and after the point, and record the sign and the modes.
        match part {
            Part::Digit if self.has_point => self.after += 1,
            Part::Digit => self.before += 1,
            Part::Zero => {
                if self.has_point {
                    self.after += 1;
                } else {
                    self.zero_start.get_or_insert(self.before);
                    self.before += 1;
                }
                self.zero_end = self.before + self.after;
            }
            Part::Point if self.has_point => return fail("multiple decimal points"),
            Part::Point => self.has_point = true,
            Part::Sign if self.sign != SignPlace::Default => {
                return fail("cannot use \"S\" twice");
            }
            Part::Sign => {
                self.sign = if self.has_point { SignPlace::After } else { SignPlace::Before };
                *sign_before = (!self.has_point).then_some(self.before);
            }
            Part::Mode => {
                self.fills |= word == "FM";
                self.shift = self.shift.or((word == "V").then_some(self.before));
                self.brackets |= word == "PR";
            }
            _ => {} // prints itself
        }

        // Refuse patterns that cannot be combined.
        if self.shift.is_some() && self.has_point {
            return fail("cannot use \"V\" and decimal point together");
        }
        if self.parts.last() == Some(&Part::Exponent) {
            return fail("\"EEEE\" must be the last pattern used");
        }
        self.parts.push(part.clone());
        Ok(())
    }

    /// Whether the format contains a sign pattern of its own, so that the number has none.
    /// The first flag is for a plus sign (`PL` or `SG`), and the second for a minus sign (`MI` or `SG`).
    fn has_own_sign(&self) -> (bool, bool) {
        let has = |part: &Part| self.parts.contains(part);
        (has(&Part::Plus) || has(&Part::PlusMinus), has(&Part::Minus) || has(&Part::PlusMinus))
    }
}

/// Writes a number in a format.
struct Writer<'a> {
    format: &'a Format,
    out: String,
    /// The digits with a decimal point, without a sign.
    digits: Vec<u8>,
    /// The next character of `digits`.
    at: usize,
    /// The last character that is shown with `FM`, which removes zeros at the end.
    last: Option<usize>,
    negative: bool,
    brackets: bool,
    sign_written: bool,
    /// Number of blank places before the first digit.
    blanks: usize,
    /// The number of places so far.
    place: usize,
    /// The number of the last place.
    places: usize,
    /// Whether the last place showed a digit.
    in_number: bool,
    /// The number, if it has a Roman numeral.
    roman: Option<usize>,
}

impl<'a> Writer<'a> {
    fn new(format: &'a Format, number: &Numeric) -> Result<Self, SqlError> {
        // Round to the digits of the format. A number that is too long is shown as `#` signs.
        let rounded = number.round(i32::try_from(format.after).unwrap_or(i32::MAX))?;
        let written = rounded.abs().to_string();
        let len = written.find('.').unwrap_or(written.len());
        let mut digits = written.into_bytes();
        if format.before < len {
            digits = vec![b'#'; format.before + format.after + 1];
            digits[format.before] = b'.';
        }

        // Decide whether the number still needs a place for its sign.
        let (plus, minus) = format.has_own_sign();
        let negative = rounded.is_negative();
        let brackets = format.brackets && (negative || !format.fills);
        let sign_written = match plus || minus {
            true => minus,
            false => !negative && format.fills && format.sign == SignPlace::Default,
        };

        // Compute the leading blanks, and the last digit that FM keeps.
        let blanks = format.before.saturating_sub(len);
        let last = (format.fills && format.has_point).then(|| last_shown(format, &digits, blanks));
        let places = format.before + format.after + usize::from(!sign_written && blanks == 0);
        let out = String::new();
        let at = 0;
        let place = 0;
        Ok(Self {
            format,
            out,
            digits,
            at,
            last: last.flatten(),
            negative,
            brackets,
            sign_written,
            blanks,
            place,
            places: places.saturating_sub(1),
            in_number: false,
            roman: rounded.to_integer("integer").ok().filter(|value| (1..4_000).contains(value)),
        })
    }

    /// Writes a blank for padding, unless the format has `FM`.
    fn blank(&mut self) {
        if !self.format.fills {
            self.out.push(' ');
        }
    }

    /// Whether the only digit before the point is a zero that is not shown, as in `9.9` for 0.1.
    fn hides_zero(&self) -> bool {
        self.format.zero_start.is_none()
            && self.at == 0
            && self.digits.first() == Some(&b'0')
            && self.format.after != 0
    }

    /// Whether `FM` removes all digits after the point, as `FM9.9` does for 1.
    fn ends_with_point(&self) -> bool {
        self.last.is_some_and(|last| self.digits.get(last) == Some(&b'.'))
    }

    /// Writes the leading sign if the number begins at this place. `closing_sign` writes a sign that follows the number.
    fn sign(&mut self) {
        let begins = self.blanks <= self.place || self.format.zero_start == Some(self.place);
        if self.sign_written || !begins || self.hides_zero() && !self.ends_with_point() {
            return;
        }
        match self.format.sign {
            SignPlace::After => return,
            SignPlace::Before => self.out.push(if self.negative { '-' } else { '+' }),
            SignPlace::Default if self.brackets => {
                self.out.push(if self.negative { '<' } else { ' ' });
            }
            SignPlace::Default if self.negative => self.out.push('-'),
            SignPlace::Default => self.blank(),
        }
        self.sign_written = true;
    }

    /// Writes a digit, a blank or the point.
    fn digit(&mut self, part: &Part) {
        self.in_number = false;
        self.sign();

        // A place before the first digit is a blank, or a zero from the first `0` of the format on.
        let shows_zero = self.format.zero_start.is_some_and(|start| start <= self.place);
        if self.place < self.blanks {
            if shows_zero {
                self.out.push('0');
                self.in_number = true;
            } else {
                self.blank();
            }
        } else if let Some(digit) = self.digits.get(self.at).copied() {
            let is_cut = self.last.is_some_and(|last| last < self.at) && *part != Part::Zero;
            if digit == b'.' {
                self.out.push('.');
            } else if is_cut {
                // removed by FM
            } else if self.hides_zero() {
                if self.ends_with_point() && self.format.fills {
                    self.out.push('0');
                } else {
                    self.blank();
                }
            } else {
                self.out.push(char::from(digit));
                self.in_number = true;
            }
            self.at += 1;
        }

        // A trailing sign follows the last place of the number.
        let extra = usize::from(self.blanks != 0) + usize::from(self.format.has_point);
        if self.place + 1 == self.places + extra {
            self.closing_sign();
        }
        self.place += 1;
    }

    fn closing_sign(&mut self) {
        if self.sign_written && self.brackets {
            self.out.push(if self.negative { '>' } else { ' ' });
        } else if self.format.sign == SignPlace::After {
            self.out.push(if self.negative { '-' } else { '+' });
        }
    }

    fn write(mut self) -> String {
        for part in &self.format.parts {
            match part {
                Part::Digit | Part::Zero | Part::Point => self.digit(part),
                Part::Group if self.in_number => self.out.push(','),
                Part::Group | Part::Currency => self.blank(),
                Part::Minus if self.negative => self.out.push('-'),
                Part::Plus if !self.negative => self.out.push('+'),
                Part::Minus | Part::Plus => self.blank(),
                Part::PlusMinus => self.out.push(if self.negative { '-' } else { '+' }),
                Part::Ordinal(upper)
                    if !self.negative && !self.format.has_point && self.digits[0] != b'#' =>
                {
                    self.out.push_str(ordinal(&self.digits, *upper))
                }
                Part::Roman(upper) => {
                    let numeral = self.roman.map_or_else(|| "#".repeat(15), roman);
                    (numeral.len()..15).for_each(|_| self.blank());
                    self.out.push_str(&if *upper { numeral } else { numeral.to_lowercase() });
                }
                Part::Literal(c) => self.out.push(*c),
                Part::Sign | Part::Mode | Part::Exponent | Part::Ordinal(_) => {} // written with the digits
            }
        }
        self.out
    }
}

/// Returns the last character of a number that `FM` shows: the last digit that is not zero, or the point.
fn last_shown(format: &Format, digits: &[u8], blanks: usize) -> Option<usize> {
    let point = digits.iter().position(|digit| *digit == b'.')?;
    let last = digits.iter().rposition(|digit| *digit != b'0').unwrap_or(point).max(point);
    let kept = match format.zero_end.checked_sub(blanks) {
        Some(kept) if 0 < kept => kept.min(digits.len() - 1),
        _ => 0, // no `0` in the format
    };
    Some(last.max(kept))
}

fn roman(mut value: usize) -> String {
    let mut out = String::new();
    let values = [1_000, 900, 500, 400, 100, 90, 50, 40, 10, 9, 5, 4, 1];
    for (letters, worth) in "M CM D CD C XC L XL X IX V IV I".split(' ').zip(values) {
        out.extend(std::iter::repeat_n(letters, value / worth));
        value %= worth;
    }
    out
}

/// Returns a number in the form of `9.99EEEE`.
fn scientific(number: &Numeric, format: &Format) -> Result<String, SqlError> {
    if !number.is_finite() {
        return Ok(format!(" {}.{}", "#".repeat(format.before), "#".repeat(format.after + 4)));
    }
    // The digits of a `Numeric` have the base 10000, and `weight` is the exponent of the first one.
    let exponent = number
        .digits()
        .first()
        .map_or(0, |first| i32::from(number.weight()) * 4 + first.ilog10() as i32);
    let rounded = number.round(format.after as i32 - exponent)?.abs().to_string().replace('.', "");
    let digits = rounded.trim_matches('0');
    // Rounding can turn 9.99 into 10.0. The exponent then stays, and the mantissa has two digits before the point.
    let is_carried = digits == "1" && number.digits()[0].to_string().starts_with('9');
    let mantissa = Numeric::parse(&format!("0.{digits}0e{}", 1 + u8::from(is_carried)))?
        .round(format.after as i32)?;
    Ok(format!("{}{mantissa}e{exponent:+03}", if number.is_negative() { '-' } else { ' ' }))
}
