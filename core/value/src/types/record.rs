//! Composite values: `ROW(1, 'a')` and whole rows of a table.
//!
//! # Source
//!
//! PostgreSQL 15, `rowtypes.c`: `record_out` and `record_send`; the manual's page on row-wise comparison.

use bytes::BufMut;
use std::sync::Arc;

use super::DataType;
use super::bounds::InputSize;
use super::enums::USER_TYPES_START;
use super::precision::TimePrecision;
use crate::codec::FieldGaps;
use crate::codec::sink::TextSink;
use crate::codec::style::TextStyle;
use crate::codec::text::{ParseContext, RenderOptions, parse_text};
use crate::datum::Datum;
use crate::expr::CompareOp;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Restrictions of a type that casts and writes apply. Values and plans have only the base type.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    Eq,
    PartialEq,
    Ord,
    PartialOrd,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct TypeRules {
    /// The precision of a time, timestamp or interval.
    pub precision: Option<TimePrecision>,
    /// OID of a domain, or of the type of its arrays.
    pub domain: Option<u32>,
    /// OID of the collation of a variable or of its field. It is not stored: a column has its own.
    #[serde(skip)]
    pub collation: Option<u32>,
}

impl TypeRules {
    /// Returns the rules of a domain, or none.
    pub fn of_domain(domain: Option<u32>) -> Self {
        Self { domain, ..Self::default() }
    }

    /// Returns the rules that all values have. There are none if two differ.
    pub fn common(all: impl IntoIterator<Item = Self>) -> Self {
        let mut all = all.into_iter();
        all.next().filter(|first| all.all(|other| other == *first)).unwrap_or_default()
    }

    /// Returns the rules of each field, or an empty list if no field has any.
    pub fn of_fields(all: impl Iterator<Item = Self> + Clone) -> Vec<Self> {
        if all.clone().any(|field| field != Self::default()) { all.collect() } else { Vec::new() }
    }
}

/// The OID of the arrays of a relation's rows is that of the relation with this bit.
pub const RELATION_ARRAYS: u32 = 1 << 30;

impl DataType {
    /// Whether it is or contains a row type that passes a test.
    pub fn has_row(&self, test: &dyn Fn(&RowType) -> bool) -> bool {
        match self {
            Self::Row(row) => test(row) || row.types().any(|field_type| field_type.has_row(test)),
            Self::Array(element) => element.has_row(test),
            _ => false, // has no fields
        }
    }

    /// Whether its text can contain the name of an object, which only the catalog resolves.
    pub fn contains_names(&self) -> bool {
        let is_name =
            |ty: &Self| ty.innermost().names_objects() || ty.innermost().names_search_objects();
        is_name(self) || self.has_row(&|row| row.types().any(is_name))
    }

    /// Whether it is the type of the rows of a table or view, or that of their arrays.
    pub fn is_of_relation(&self) -> bool {
        match self {
            Self::Row(row) => row.array_oid == row.oid | RELATION_ARRAYS,
            Self::Array(element) => element.is_of_relation(),
            _ => false,
        }
    }

    /// Whether a bound of a range or a field of a named row type within the type has rules.
    pub fn has_field_rules(&self) -> bool {
        match self {
            Self::Row(row) => row.oid != 0 && row.restricts_fields(),
            Self::Array(element) => element.has_field_rules(),
            Self::Range(range) => range.domain.is_some(),
            _ => false, // has no fields
        }
    }
}

/// The names and types of the fields of a composite value.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub struct RowType {
    /// The fields in order.
    pub fields: Vec<(String, DataType)>,
    /// The result of [`TypeRules::of_fields`].
    pub rules: Vec<TypeRules>,
    /// The fields that were dropped while values were stored.
    pub gaps: FieldGaps,
    /// OID of the composite type or table; 0 for a record without a name.
    pub oid: u32,
    /// OID of the array type, or 0.
    pub array_oid: u32,
    /// Schema of the type.
    pub schema: String,
    /// Name of the type.
    pub name: String,
}

impl RowType {
    /// Reads the text for a field. Returns `None` unless its type is one like `INTERVAL DAY`.
    pub(crate) fn interval_at(
        &self,
        at: usize,
        text: &str,
        style: TextStyle,
    ) -> Option<Result<Datum, SqlError>> {
        self.rules_at(at).precision?.read(&self.fields[at].1, text, style.interval)
    }

    /// Returns the position that a field has had in an earlier version of this type, or `None` if it is new.
    pub(crate) fn earlier_position(&self, at: usize, earlier: &Self) -> Option<usize> {
        work::charge(self.fields.len() as u64 / 8);
        let find = |ty: &Self, name: &str| ty.fields.iter().position(|field| field.0 == name);
        let is_renamed = || {
            self.gaps == earlier.gaps
                && earlier
                    .fields
                    .get(at)
                    .is_some_and(|earlier_field| find(self, &earlier_field.0).is_none())
        };
        find(earlier, &self.fields[at].0).or_else(|| is_renamed().then_some(at))
    }

    /// Creates a type without a name.
    pub fn new(fields: Vec<(String, DataType)>) -> Self {
        Self {
            fields,
            gaps: FieldGaps::default(),
            rules: Vec::new(),
            oid: 0,
            array_oid: 0,
            schema: String::new(),
            name: String::new(),
        }
    }

    /// Creates the type of the rows of a table or view.
    pub fn of_relation(
        oid: u32,
        schema: &str,
        name: &str,
        fields: Vec<(String, DataType)>,
    ) -> Self {
        Self {
            fields,
            rules: Vec::new(),
            oid,
            gaps: FieldGaps::default(),
            array_oid: if oid < USER_TYPES_START {
                DataType::array_of(DataType::Record).oid()
            } else {
                oid | RELATION_ARRAYS
            },
            schema: schema.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns the rules of the field at a position.
    pub fn rules_at(&self, at: usize) -> TypeRules {
        self.rules.get(at).copied().unwrap_or_default()
    }

    /// Whether a field, or a part of a field, has rules.
    pub fn restricts_fields(&self) -> bool {
        !self.rules.is_empty() || self.types().any(DataType::has_field_rules)
    }

    /// Returns the types of the fields.
    pub fn types(&self) -> impl Iterator<Item = &DataType> {
        self.fields.iter().map(|(_, ty)| ty)
    }
}

/// A composite value.
#[derive(Clone, Debug)]
pub struct Record {
    /// Its fields.
    pub ty: std::sync::Arc<RowType>,
    /// Their values.
    pub values: Vec<Datum>,
}

impl Record {
    /// Creates a value.
    pub fn datum(ty: &Arc<RowType>, values: Vec<Datum>) -> Datum {
        Datum::Record(Arc::new(Self { ty: Arc::clone(ty), values }))
    }

    /// Converts text to a value.
    pub fn parse(
        ty: &Arc<RowType>,
        text: &str,
        context: &ParseContext<'_>,
    ) -> Result<Datum, SqlError> {
        Self::parse_with(ty, text, context.style, |field, text| parse_text(field, text, context))
    }

    /// Does the same with another function for the texts of the fields.
    pub(crate) fn parse_with(
        ty: &Arc<RowType>,
        text: &str,
        style: TextStyle,
        parse: impl Fn(&DataType, &str) -> Result<Datum, SqlError>,
    ) -> Result<Datum, SqlError> {
        let fields = split_fields(text, ty.fields.len()).map_err(|detail| {
            let message = format!("malformed record literal: \"{text}\"");
            SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message).detail(detail)
        })?;
        let mut size = InputSize::default();
        let values = ty.types().zip(fields).enumerate().map(|(at, (field, text))| {
            let Some(text) = text else { return Ok(Datum::Null) };
            size.counted(ty.interval_at(at, &text, style).unwrap_or_else(|| parse(field, &text))?)
        });
        Ok(Self::datum(ty, values.collect::<Result<_, _>>()?))
    }

    /// Appends the value as text, for example `(1,"a b",)`.
    pub(crate) fn write_text(
        &self,
        options: &RenderOptions<'_>,
        out: &mut TextSink,
    ) -> Result<(), SqlError> {
        out.push('(')?;
        for (at, ((_, ty), value)) in self.ty.fields.iter().zip(&self.values).enumerate() {
            if 0 < at {
                out.push(',')?;
            }
            if !value.is_null() {
                write_field(&value.to_text_within(ty, options, out.left_bytes())?, "()", out)?;
            }
        }
        out.push(')')
    }

    /// Appends the value in binary format.
    pub(crate) fn write_binary(&self, out: &mut Vec<u8>) {
        out.put_i32(i32::try_from(self.values.len()).unwrap_or(i32::MAX));
        for ((_, ty), value) in self.ty.fields.iter().zip(&self.values) {
            out.put_u32(ty.oid());
            value.write_sized(ty, out);
        }
    }

    /// Compares two values field by field, as `ROW(…) op ROW(…)` does. Returns `None` for SQL's unknown.
    pub fn test(&self, op: CompareOp, other: &Self) -> Option<bool> {
        let mut unknown = false;
        for (left, right) in self.values.iter().zip(&other.values) {
            let equal = compare(CompareOp::Eq, left, right);
            match (op, equal) {
                (_, Some(true)) => {}
                (CompareOp::Eq, Some(false)) => return Some(false),
                (CompareOp::Ne, Some(false)) => return Some(true),
                (CompareOp::Eq | CompareOp::Ne, None) => unknown = true,
                // The first fields that are not equal determine the order.
                (_, Some(false)) => return compare(op, left, right),
                (_, None) => return None,
            }
        }
        let is_equal = matches!(op, CompareOp::Eq | CompareOp::Le | CompareOp::Ge);
        if unknown { None } else { Some(is_equal) }
    }
}

/// Compares two values. Returns `None`, SQL's unknown, if one of them is null. Null fields of composite
/// values are equal, as are null elements of arrays.
pub fn compare(op: CompareOp, left: &Datum, right: &Datum) -> Option<bool> {
    match (left, right) {
        (Datum::Null, _) | (_, Datum::Null) => None,
        _ => Some(op.holds(left.compare(right))),
    }
}

/// Appends a field of a record or a bound of a range, in quotes if it needs them.
pub(crate) fn write_field(text: &str, brackets: &str, out: &mut TextSink) -> Result<(), SqlError> {
    let special =
        |c: char| matches!(c, '"' | '\\' | ',') || brackets.contains(c) || c.is_ascii_whitespace();
    if text.is_empty() || text.contains(special) {
        out.push_quoted(text, '"')
    } else {
        out.push_str(text)
    }
}

/// Splits the text of a record into `count` fields. Fails with the detail of the error.
fn split_fields(text: &str, count: usize) -> Result<Vec<Option<String>>, &'static str> {
    let mut rest = text.trim_ascii().strip_prefix('(').ok_or("Missing left parenthesis.")?;
    let mut fields = Vec::with_capacity(count);
    for at in 0..count {
        if 0 < at {
            rest = rest.strip_prefix(',').ok_or("Too few columns.")?;
        }
        fields.push(take_field(&mut rest, ",)").ok_or("Unexpected end of input.")?);
    }
    let junk = rest.strip_prefix(')').ok_or("Too many columns.")?;
    junk.is_empty().then_some(fields).ok_or("Junk after right parenthesis.")
}

/// Removes a field or bound, which is null if it has no characters. Returns `None` if no character of `ends` follows it.
pub(crate) fn take_field(rest: &mut &str, ends: &str) -> Option<Option<String>> {
    let mut field = None::<String>;
    let mut is_quoted = false;
    let mut chars = rest.chars();
    loop {
        *rest = chars.as_str();
        let kept = match chars.next()? {
            '\\' => chars.next(),
            '"' if is_quoted && chars.as_str().starts_with('"') => chars.next(),
            '"' => {
                is_quoted = !is_quoted;
                None
            }
            c if !is_quoted && ends.contains(c) => return Some(field),
            c => Some(c),
        };
        field.get_or_insert_default().extend(kept);
    }
}

/// Removes the text before the first delimiter outside of quotes, and returns it without quotes and escapes.
pub(crate) fn take_quoted(
    rest: &mut &str,
    quote: char,
    is_delimiter: impl Fn(char) -> bool,
) -> Option<String> {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut chars = rest.chars();
    loop {
        *rest = chars.as_str();
        match chars.next() {
            None => return (!is_quoted).then_some(text),
            Some('\\') => text.push(chars.next()?),
            Some(c) if c == quote && is_quoted && chars.as_str().starts_with(quote) => {
                text.extend(chars.next())
            }
            Some(c) if c == quote && (is_quoted || text.trim_end().is_empty()) => {
                is_quoted = !is_quoted
            }
            Some(c) if !is_quoted && is_delimiter(c) => return Some(text),
            Some(c) => text.push(c),
        }
    }
}

/// The bytes that the fields of a record count for. Each level of nesting can double the quotes in the text of a value.
pub(crate) fn fields_bytes(values: &[Datum]) -> usize {
    let factor = |value: &Datum| match value {
        Datum::Record(_) => 2,
        Datum::Array(array) if matches!(array.element, DataType::Row(_) | DataType::Record) => 4,
        _ => 1,
    };
    values.iter().fold(0, |sum, value| sum.saturating_add(factor(value) * value.size_bytes()))
}

/// Fails with 54001 if a type has too many nested fields. A field counts twice as much as the record around it.
pub fn check_nesting(ty: &DataType) -> Result<(), SqlError> {
    const WEIGHT_MAX: usize = 50_000;
    fn left_after(ty: &DataType, weight: usize, left: usize) -> Option<usize> {
        let left = left.checked_sub(weight)?;
        match ty {
            DataType::Row(row) => {
                row.types().try_fold(left, |left, ty| left_after(ty, 2 * weight, left))
            }
            DataType::Array(element) => left_after(element, 2 * weight, left),
            _ => Some(left),
        }
    }
    left_after(ty, 1, WEIGHT_MAX).map(drop).ok_or_else(|| {
        SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "record type is nested too deeply")
    })
}
