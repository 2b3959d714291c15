//! Text and binary formats of the geometric types.

use super::plane::{Equation, Point, Rectangle, Segment, is_zero};
use super::shape::Figure;
use crate::codec::text::invalid;
use crate::datum::Datum;
use crate::types::bounds::check_size;
use crate::types::compound::Compound;
use crate::types::type_table::oid;
use crate::types::{DataType, float};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

pub(crate) const SAME_POINTS: &str = "invalid line specification: must be two distinct points";

/// Whether an OID is that of a geometric type.
pub(crate) const fn is_geometric(ty: u32) -> bool {
    matches!(ty, oid::POINT..=oid::POLYGON | oid::LINE | oid::CIRCLE)
}

impl Figure {
    /// Returns `None` for a value of another type.
    pub(crate) fn of(value: &Compound) -> Option<Self> {
        let [Datum::Bytea(bytes)] = value.parts.as_slice() else { return None };
        Self::decode(value.oid, bytes)
    }

    /// Converts the binary format to a value, or returns `None` if it is invalid.
    pub(crate) fn receive(ty: u32, bytes: &[u8]) -> Option<Datum> {
        Some(match Self::decode(ty, bytes).filter(Self::is_valid)? {
            Self::Box(rectangle) => {
                Self::Box(Rectangle::new(rectangle.high, rectangle.low)).datum()
            }
            other => other.datum(),
        })
    }

    fn decode(ty: u32, mut bytes: &[u8]) -> Option<Self> {
        let is_closed = ty == oid::PATH && *bytes.split_off_first()? != 0;
        if matches!(ty, oid::PATH | oid::POLYGON) {
            let (count, rest) = bytes.split_first_chunk()?;
            bytes = (u32::from_be_bytes(*count) as usize == rest.len() / 16).then_some(rest)?;
        }
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        work::charge(words.len() as u64 / 2);
        match (ty, &Vec::from_iter(words.iter().copied().map(f64::from_be_bytes))[..]) {
            // After an assignment to a corner, the corners can have any order.
            (oid::BOX, &[a, b, c, d]) => {
                Some(Self::Box(Rectangle { high: Point(a, b), low: Point(c, d) }))
            }
            (_, numbers) => Self::new(ty, numbers, is_closed),
        }
    }

    fn new(ty: u32, numbers: &[f64], is_closed: bool) -> Option<Self> {
        let (pairs, rest) = numbers.as_chunks::<2>();
        let points = Vec::from_iter(pairs.iter().map(|[x, y]| Point(*x, *y)));
        Some(match (ty, points.as_slice(), rest) {
            (oid::POINT, [a], []) => Self::Point(*a),
            (oid::LSEG, [a, b], []) => Self::Segment(Segment(*a, *b)),
            (oid::BOX, [a, b], []) => Self::Box(Rectangle::new(*a, *b)),
            (oid::LINE, [Point(a, b)], [c]) => Self::Line(Equation([*a, *b, *c])),
            (oid::CIRCLE, [center], [radius]) => Self::Circle(*center, *radius),
            (oid::PATH, [_, ..], []) => Self::Path(points, is_closed),
            (oid::POLYGON, [_, ..], []) => Self::Polygon(points),
            _ => return None,
        })
    }

    fn is_valid(&self) -> bool {
        match *self {
            Self::Line(Equation([a, b, _])) => !is_zero(a) || !is_zero(b),
            Self::Circle(_, radius) => 0.0 <= radius || radius.is_nan(),
            _ => true, // any points are allowed
        }
    }

    /// Creates a value.
    pub(crate) fn datum(self) -> Datum {
        let points = self.points();
        let count = (points.len() as u32).to_be_bytes();
        let (ty, mut bytes, tail) = match self {
            Self::Point(_) => (oid::POINT, vec![], vec![]),
            Self::Segment(_) => (oid::LSEG, vec![], vec![]),
            Self::Box(_) => (oid::BOX, vec![], vec![]),
            Self::Line(line) => (oid::LINE, vec![], line.0.to_vec()),
            Self::Circle(_, radius) => (oid::CIRCLE, vec![], vec![radius]),
            Self::Path(_, is_closed) => {
                (oid::PATH, [&[u8::from(is_closed)], &count[..]].concat(), vec![])
            }
            Self::Polygon(_) => (oid::POLYGON, count.to_vec(), vec![]),
        };
        bytes.extend(
            points
                .iter()
                .flat_map(|point| [point.0, point.1])
                .chain(tail)
                .flat_map(f64::to_be_bytes),
        );
        Compound::datum(ty, vec![Datum::Bytea(bytes.into())])
    }

    /// Returns a number of a point or line, or a point of a segment or box. The first has subscript 0.
    pub(crate) fn part(&self, at: usize) -> Option<Datum> {
        match *self {
            Self::Point(Point(x, y)) => [x, y].get(at).copied().map(Datum::Float8),
            Self::Line(line) => line.0.get(at).copied().map(Datum::Float8),
            _ => self.points().get(at).map(|point| Self::Point(*point).datum()), // consists of points
        }
    }

    /// Returns a value in which such a part is replaced. Returns `None` if it has no such part, or if the result is invalid.
    pub(crate) fn with_part(value: &Compound, at: usize, new: &Datum) -> Option<Datum> {
        let ([Datum::Bytea(old)], mut part) = (value.parts.as_slice(), Vec::new()) else {
            return None;
        };
        match new {
            Datum::Compound(point) => point.write_binary(&mut part),
            number => part.extend(number.get::<f64>().ok()?.to_be_bytes()),
        }
        let mut bytes = old.to_vec();
        bytes.chunks_exact_mut(part.len()).nth(at)?.copy_from_slice(&part);
        Self::decode(value.oid, &bytes).filter(Self::is_valid).map(Self::datum)
    }

    /// Returns the text format. `digits` is the setting `extra_float_digits`.
    pub(crate) fn text(&self, digits: i32) -> String {
        let shown = |number: f64| {
            let mut text = String::new();
            float::write_f64(&mut text, number, digits);
            text
        };
        let point = |point: Point| format!("({},{})", shown(point.0), shown(point.1));
        let points = Vec::from_iter(self.points().into_iter().map(point)).join(",");
        match self {
            Self::Point(_) | Self::Box(_) => points,
            Self::Segment(_) | Self::Path(_, false) => format!("[{points}]"),
            Self::Polygon(_) | Self::Path(_, true) => format!("({points})"),
            Self::Line(line) => format!("{{{}}}", line.0.map(shown).join(",")),
            Self::Circle(_, radius) => format!("<{points},{}>", shown(*radius)),
        }
    }

    /// Converts text to a value.
    pub(crate) fn parse(ty: u32, whole: &str) -> Result<Datum, SqlError> {
        let wrong = || invalid(&DataType::compound(ty).name(), whole);
        let refused =
            |message: &str| Err(SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message));
        let text = whole.trim_ascii();

        // Limit the size and charge the work before the numbers are parsed.
        let count = text.matches(',').count() + 1;
        check_size(count * size_of::<f64>())?;
        work::charge(count as u64);

        // Read the coordinates, with or without a pair of brackets around all of them.
        let inner = match (ty, text.as_bytes()) {
            (oid::POINT, _) => None,
            (_, [b'(', .., b')'])
            | (oid::LSEG | oid::LINE | oid::PATH, [b'[', .., b']'])
            | (oid::LINE, [b'{', .., b'}'])
            | (oid::CIRCLE, [b'<', .., b'>']) => coordinates(&text[1..text.len() - 1]),
            _ => None,
        };
        let number = |part: &str| {
            float::parse_f64(part).map_err(|error| {
                if error.state == sqlstate::NUMERIC_VALUE_OUT_OF_RANGE { error } else { wrong() }
            })
        };
        let parts = inner.or_else(|| coordinates(text)).ok_or_else(wrong)?;
        let numbers = parts.into_iter().map(number).collect::<Result<Vec<_>, _>>()?;

        // A line is given either as `{A,B,C}` or by two points, which are first read as a segment.
        let form = if ty == oid::LINE && !text.starts_with('{') { oid::LSEG } else { ty };
        match Self::new(form, &numbers, !text.starts_with('[')) {
            Some(Self::Segment(segment)) if form != ty && segment.0.is_same(segment.1) => {
                refused(SAME_POINTS)
            }
            Some(Self::Segment(segment)) if form != ty => Ok(Self::Line(segment.line()).datum()),
            Some(figure) if figure.is_valid() => Ok(figure.datum()),
            Some(Self::Line(_)) => {
                refused("invalid line specification: A and B cannot both be zero")
            }
            _ => Err(wrong()),
        }
    }
}

/// Splits a list of numbers, in which each pair can have parentheses. Returns `None` if these do not match.
fn coordinates(text: &str) -> Option<Vec<&str>> {
    let mut parts = Vec::from_iter(text.split(',').map(str::trim_ascii));
    for [x, y] in parts.as_chunks_mut::<2>().0 {
        match (x.strip_prefix('('), y.strip_suffix(')')) {
            (Some(first), Some(second)) => (*x, *y) = (first, second),
            (None, None) => {}
            _ => return None,
        }
    }
    Some(parts)
}
