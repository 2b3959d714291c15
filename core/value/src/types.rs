//! SQL data types: OIDs, names, modifiers and the casts between them.
//!
//! A [`DataType`] is a PostgreSQL type together with its modifier (`numeric(10,2)`, `varchar(20)`). Names are
//! resolved without a catalog. The binder resolves those of user-defined types.
//!
//! # Source
//!
//! PostgreSQL 15: `format_type.c`, `numerictypmodin`, `pg_type.dat`, `parse_coerce.c`.

pub mod bounds;
pub(crate) mod case;
pub mod compound;
pub mod datetime;
pub mod dimensions;
pub mod enums;
pub mod float;
pub(crate) mod geometry;
pub mod interval;
pub mod json;
pub mod numeric;
pub(crate) mod padding;
pub mod precision;
mod properties;
pub mod record;
mod type_names;
pub mod type_table;
pub mod xml;

use std::fmt;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::compound::CompoundType;
use crate::types::compound::range_type::DefinedRange;
use crate::types::enums::{EnumType, USER_TYPES_START, shown_name};
use crate::types::record::RowType;
use crate::types::type_table::{CASTS, TYPES, TypeRow, oid};

/// Maximum length of `varchar(n)` and `char(n)` (PostgreSQL's `MaxAttrSize`).
pub const CHARACTERS_MAX: i64 = 10_485_760;
/// Maximum precision of `numeric(p)`.
pub const NUMERIC_PRECISION_MAX: i64 = 1_000;

/// The OID of an array of arrays is that of its elements with this bit. Only a domain gives such a type a name.
pub const NESTED_ARRAYS: u32 = 1 << 31;

/// An SQL data type with its modifier.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub enum DataType {
    /// `boolean`.
    Bool,
    /// `smallint`.
    Int2,
    /// `integer`.
    Int4,
    /// `bigint`.
    Int8,
    /// `real`.
    Float4,
    /// `double precision`.
    Float8,
    /// `numeric`, with precision and scale if declared.
    Numeric {
        /// (precision, scale).
        precision: Option<(u16, i16)>,
    },
    /// `text`.
    Text,
    /// `character varying(n)`.
    Varchar(Option<u32>),
    /// `character(n)`. `None` is `bpchar` without a length.
    Char(Option<u32>),
    /// `"char"`, a single byte, which the system catalogs use.
    InternalChar,
    /// `name`: at most 63 bytes.
    Name,
    /// `bytea`.
    Bytea,
    /// `date`.
    Date,
    /// `time without time zone`.
    Time,
    /// `timestamp without time zone`.
    Timestamp,
    /// `timestamp with time zone`.
    Timestamptz,
    /// `interval`.
    Interval,
    /// `uuid`.
    Uuid,
    /// `json`, which keeps the original text.
    Json,
    /// `jsonb`: JSON in canonical form.
    Jsonb,
    /// `oid`.
    Oid,
    /// `xid`.
    Xid,
    /// `regclass`.
    Regclass,
    /// `regtype`.
    Regtype,
    /// `regproc`.
    Regproc,
    /// `regnamespace`.
    Regnamespace,
    /// `regrole`.
    Regrole,
    /// `int2vector`, which the system catalogs use.
    Int2Vector,
    /// `oidvector`, which the system catalogs use.
    OidVector,
    /// The type of a literal before its context has determined one.
    Unknown,
    /// A one-dimensional array.
    Array(Box<DataType>),
    /// An enumerated type that a user has defined.
    Enum(Arc<EnumType>),
    /// A built-in type whose values have parts.
    Compound(CompoundType),
    /// The result of a trigger function.
    Trigger,
    /// Result type of functions that return nothing.
    Void,
    /// A row value without a named type.
    Record,
    /// A row value whose fields are known.
    Row(Arc<RowType>),
    /// Pseudo-type `any`, for function signatures.
    Any,
    /// Pseudo-type `anyelement`, for function signatures.
    AnyElement,
    /// Pseudo-type `anyarray`, for function signatures.
    AnyArray,
    /// Pseudo-type `anynonarray`, for function signatures.
    AnyNonArray,
    /// Pseudo-type `anyenum`, for function signatures.
    AnyEnum,
    /// `regprocedure`, `regoper`, `regoperator` or `regcollation`, by its OID.
    Reg(u32),
    /// A range or multirange type that a user has defined.
    Range(Arc<DefinedRange>),
}

/// Where a cast is allowed. A cast that is allowed in one context is also allowed in the following ones.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub enum CastContext {
    /// Anywhere in an expression.
    Implicit,
    /// When a value is stored into a column.
    Assignment,
    /// Only in an explicit cast.
    Explicit,
}

impl DataType {
    /// `numeric` without a modifier.
    pub const NUMERIC: Self = Self::Numeric { precision: None };

    /// Returns the array type for an element type.
    pub fn array_of(element: Self) -> Self {
        Self::Array(Box::new(element))
    }

    /// Whether it is the type of the arrays of a domain over an array.
    pub fn is_nested(&self) -> bool {
        matches!(self, Self::Array(element) if matches!(**element, Self::Array(_)))
    }

    /// Returns the type without all arrays around it.
    pub fn innermost(&self) -> &Self {
        let mut ty = self;
        while let Self::Array(element) = ty {
            ty = element;
        }
        ty
    }

    /// Returns the compound type with an OID.
    pub fn compound(oid: u32) -> Self {
        Self::Compound(CompoundType { oid, length: None })
    }

    /// Returns the OID of this type or of its elements, if a user has defined it.
    pub fn user_oid(&self) -> Option<u32> {
        Some(self.innermost().oid()).filter(|oid| USER_TYPES_START <= *oid)
    }

    /// Whether values are OIDs that are shown as the names of their objects.
    pub fn names_objects(&self) -> bool {
        matches!(
            self,
            Self::Regclass
                | Self::Regtype
                | Self::Regproc
                | Self::Reg(_)
                | Self::Regnamespace
                | Self::Regrole
        )
    }

    /// The type's OID.
    pub fn oid(&self) -> u32 {
        match self {
            Self::Bool => oid::BOOL,
            Self::Int2 => oid::INT2,
            Self::Int4 => oid::INT4,
            Self::Int8 => oid::INT8,
            Self::Float4 => oid::FLOAT4,
            Self::Float8 => oid::FLOAT8,
            Self::Numeric { .. } => oid::NUMERIC,
            Self::Text => oid::TEXT,
            Self::Varchar(_) => oid::VARCHAR,
            Self::Char(_) => oid::BPCHAR,
            Self::InternalChar => oid::INTERNAL_CHAR,
            Self::Name => oid::NAME,
            Self::Bytea => oid::BYTEA,
            Self::Date => oid::DATE,
            Self::Time => oid::TIME,
            Self::Timestamp => oid::TIMESTAMP,
            Self::Timestamptz => oid::TIMESTAMPTZ,
            Self::Interval => oid::INTERVAL,
            Self::Uuid => oid::UUID,
            Self::Json => oid::JSON,
            Self::Jsonb => oid::JSONB,
            Self::Oid => oid::OID,
            Self::Xid => oid::XID,
            Self::Regclass => oid::REGCLASS,
            Self::Regtype => oid::REGTYPE,
            Self::Regproc => oid::REGPROC,
            Self::Reg(number) => *number,
            Self::Regnamespace => oid::REGNAMESPACE,
            Self::Regrole => oid::REGROLE,
            Self::Int2Vector => oid::INT2VECTOR,
            Self::OidVector => oid::OIDVECTOR,
            Self::Unknown => oid::UNKNOWN,
            Self::Array(element) => match &**element {
                Self::Enum(ty) => ty.array_oid,
                Self::Array(_) => element.oid() | NESTED_ARRAYS,
                Self::Range(ty) => ty.identity().array_oid,
                Self::Row(ty) if ty.oid != 0 => ty.array_oid,
                element => array_oid(element.oid()),
            },
            Self::Enum(ty) => ty.oid,
            Self::Range(ty) => ty.identity().oid,
            Self::Void => oid::VOID,
            Self::Compound(ty) => ty.oid,
            Self::Trigger => oid::TRIGGER,
            Self::Row(ty) if ty.oid != 0 => ty.oid,
            Self::Record | Self::Row(_) => oid::RECORD,
            Self::Any => oid::ANY,
            Self::AnyElement => oid::ANYELEMENT,
            Self::AnyArray => oid::ANYARRAY,
            Self::AnyNonArray => oid::ANYNONARRAY,
            Self::AnyEnum => oid::ANYENUM,
        }
    }

    /// Returns the type with this OID and modifier. A modifier of -1 means none. Returns `None` for
    /// unsupported and user-defined types.
    pub fn from_oid(number: u32, typmod: i32) -> Option<Self> {
        Some(match number {
            oid::BOOL => Self::Bool,
            oid::INT2 => Self::Int2,
            oid::INT4 => Self::Int4,
            oid::INT8 => Self::Int8,
            oid::FLOAT4 => Self::Float4,
            oid::FLOAT8 => Self::Float8,
            oid::NUMERIC => Self::Numeric { precision: numeric_typmod(typmod) },
            oid::TEXT => Self::Text,
            oid::VARCHAR => Self::Varchar(u32::try_from(typmod.saturating_sub(4)).ok()),
            oid::BPCHAR => Self::Char(u32::try_from(typmod.saturating_sub(4)).ok()),
            oid::INTERNAL_CHAR => Self::InternalChar,
            oid::NAME => Self::Name,
            oid::BYTEA => Self::Bytea,
            oid::DATE => Self::Date,
            oid::TIME => Self::Time,
            oid::TIMESTAMP => Self::Timestamp,
            oid::TIMESTAMPTZ => Self::Timestamptz,
            oid::INTERVAL => Self::Interval,
            oid::UUID => Self::Uuid,
            oid::JSON => Self::Json,
            oid::JSONB => Self::Jsonb,
            oid::OID => Self::Oid,
            oid::XID => Self::Xid,
            oid::REGCLASS => Self::Regclass,
            oid::REGTYPE => Self::Regtype,
            oid::REGPROC => Self::Regproc,
            oid::REGPROCEDURE | oid::REGOPER | oid::REGOPERATOR | oid::REGCOLLATION => {
                Self::Reg(number)
            }
            oid::REGNAMESPACE => Self::Regnamespace,
            oid::REGROLE => Self::Regrole,
            oid::INT2VECTOR => Self::Int2Vector,
            oid::OIDVECTOR => Self::OidVector,
            oid::UNKNOWN => Self::Unknown,
            oid::VOID => Self::Void,
            oid::RECORD => Self::Record,
            oid::ANY => Self::Any,
            oid::ANYELEMENT => Self::AnyElement,
            oid::ANYARRAY => Self::AnyArray,
            oid::ANYNONARRAY => Self::AnyNonArray,
            oid::ANYENUM => Self::AnyEnum,
            oid::TRIGGER => Self::Trigger,
            0 => return None,
            NESTED_ARRAYS.. => {
                return Self::from_oid(number - NESTED_ARRAYS, typmod)
                    .map(Self::array_of)
                    .filter(Self::is_nested);
            }
            _ => {
                if let Some(ty) = CompoundType::of(number) {
                    return Some(Self::Compound(CompoundType {
                        length: u32::try_from(typmod).ok(),
                        ..ty
                    }));
                }
                let row = TYPES.iter().find(|row| row.array_oid == number)?;
                Self::array_of(Self::from_oid(row.oid, typmod)?)
            }
        })
    }

    /// Returns the modifier in the form of `atttypmod`, or -1 if there is none.
    pub fn typmod(&self) -> i32 {
        match self {
            Self::Numeric { precision: Some((precision, scale)) } => {
                ((i32::from(*precision) << 16) | (i32::from(*scale) & 0x7ff)) + 4
            }
            Self::Varchar(Some(n)) | Self::Char(Some(n)) => {
                i32::try_from(*n).unwrap_or(i32::MAX - 4) + 4
            }
            Self::Array(element) => element.typmod(),
            Self::Compound(CompoundType { length: Some(n), .. }) => i32::try_from(*n).unwrap_or(-1),
            _ => -1, // no other type has a modifier
        }
    }

    /// `typlen`: the size in bytes in PostgreSQL's storage, or -1 for variable length.
    #[expect(clippy::len_without_is_empty, reason = "a type's length is not a collection's")]
    pub fn len(&self) -> i16 {
        match self {
            Self::Enum(_) => 4,
            _ => self.row().map_or(-1, |row| row.len),
        }
    }

    /// `typname` in `pg_type`: `int4`, or `_int4` for an array.
    pub fn typname(&self) -> String {
        match self {
            Self::Array(element) => format!("_{}", element.typname()),
            Self::Enum(ty) => ty.name.clone(),
            Self::Range(ty) => ty.identity().name.clone(),
            Self::Row(ty) if ty.oid != 0 => ty.name.clone(),
            _ => self.row().map_or("unknown", |row| row.typname).to_owned(),
        }
    }

    /// Returns the name that `format_type` returns, with the modifier.
    pub fn name(&self) -> String {
        match self {
            Self::Numeric { precision: Some((p, s)) } => format!("numeric({p},{s})"),
            Self::Varchar(Some(n)) => format!("character varying({n})"),
            Self::Char(Some(n)) => format!("character({n})"),
            Self::Char(None) => "bpchar".to_owned(),
            Self::Compound(CompoundType { length: Some(n), .. }) => {
                format!("{}({n})", self.base_name())
            }
            Self::Compound(ty) if ty.oid == oid::BIT => "\"bit\"".to_owned(),
            Self::Array(element) => format!("{}[]", element.name()),
            _ => self.base_name().into_owned(),
        }
    }

    /// Returns the name that `format_type` returns without a modifier. Error messages use it.
    pub fn base_name(&self) -> std::borrow::Cow<'static, str> {
        match self {
            Self::Array(element) => format!("{}[]", element.base_name()).into(),
            Self::Enum(ty) => ty.shown().into(),
            Self::Range(ty) => ty.identity().shown().into(),
            Self::Row(ty) if ty.oid != 0 => shown_name(&ty.schema, &ty.name).into(),
            _ => self.row().map_or("unknown", |row| row.name).into(),
        }
    }

    /// `typcategory`.
    pub fn category(&self) -> u8 {
        match self {
            Self::Enum(_) => b'E',
            Self::Range(_) => b'R',
            Self::Row(ty) => {
                if USER_TYPES_START <= ty.array_oid {
                    b'C'
                } else {
                    b'P'
                }
            }
            _ => self.row().map_or(b'A', |row| row.category),
        }
    }

    /// `typispreferred`: whether overload resolution prefers the type within its category.
    pub fn is_preferred(&self) -> bool {
        self.row().is_some_and(|row| row.preferred)
    }

    /// Whether the type is a string type whose values compare by bytes.
    pub fn is_string(&self) -> bool {
        matches!(
            self,
            Self::Text
                | Self::Varchar(_)
                | Self::Char(_)
                | Self::Name
                | Self::InternalChar
                | Self::Unknown
        )
    }

    /// Whether it is a pseudo-type, which no column can have.
    pub fn is_pseudo(&self) -> bool {
        self.element().as_ref().unwrap_or(self).category() == b'P'
    }

    /// Whether no column or domain can have this type.
    pub fn is_transient(&self) -> bool {
        self.is_pseudo()
    }

    /// The same type without its modifier.
    pub fn without_modifier(&self) -> Self {
        match self {
            Self::Numeric { .. } => Self::NUMERIC,
            Self::Varchar(_) => Self::Varchar(None),
            Self::Char(_) => Self::Char(None),
            Self::Compound(ty) => Self::compound(ty.oid),
            Self::Array(element) => Self::array_of(element.without_modifier()),
            _ => self.clone(),
        }
    }

    /// Returns the element type of an array type, otherwise `None`.
    pub fn element(&self) -> Option<Self> {
        match self {
            Self::Array(element) => Some((**element).clone()),
            Self::Int2Vector => Some(Self::Int2),
            Self::OidVector => Some(Self::Oid),
            _ => None,
        }
    }

    fn row(&self) -> Option<&'static TypeRow> {
        let number = self.oid();
        TYPES.binary_search_by_key(&number, |row| row.oid).ok().map(|at| &TYPES[at])
    }
}

/// The modifier in the serialized form of an array of an enumerated type. The OID is then that of the elements.
const ENUM_ARRAY: i32 = -2;
/// The same for an array of such arrays.
const NESTED_ENUM_ARRAY: i32 = -3;

/// Serialized as OID and modifier. This form has no nesting, so invalid bytes cannot cause deep recursion. Of an
/// enumerated type it contains only the OID, and the catalog adds the rest.
impl Serialize for DataType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self, self.user_oid()) {
            (_, Some(oid)) if self.is_nested() => (oid, NESTED_ENUM_ARRAY).serialize(serializer),
            (Self::Array(_), Some(oid)) => (oid, ENUM_ARRAY).serialize(serializer),
            _ => (self.oid(), self.typmod()).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for DataType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (oid, typmod) = <(u32, i32)>::deserialize(deserializer)?;
        if (USER_TYPES_START..NESTED_ARRAYS).contains(&oid) {
            let ty = Self::Enum(Arc::new(EnumType::unresolved(oid)));
            return Ok(match typmod {
                ENUM_ARRAY => Self::array_of(ty),
                NESTED_ENUM_ARRAY => Self::array_of(Self::array_of(ty)),
                _ => ty,
            });
        }
        Self::from_oid(oid, typmod).ok_or_else(|| D::Error::custom("unknown type"))
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())
    }
}

fn array_oid(element: u32) -> u32 {
    TYPES.binary_search_by_key(&element, |row| row.oid).map_or(0, |at| TYPES[at].array_oid)
}

fn numeric_typmod(typmod: i32) -> Option<(u16, i16)> {
    let packed = typmod.checked_sub(4).filter(|packed| 0 <= *packed)?;
    let precision = u16::try_from((packed >> 16) & 0xffff).ok()?;
    let scale = ((packed & 0x7ff) ^ 1024) - 1024;
    Some((precision, i16::try_from(scale).ok()?))
}

/// Whether a value of type `from` can be cast to type `to` in `context`. Modifiers do not matter.
///
/// A literal without a type can be cast to any type. As in PostgreSQL, every type can be cast to text by an
/// assignment, and text to every type by an explicit cast.
pub fn can_cast(from: &DataType, to: &DataType, context: CastContext) -> bool {
    if from.oid() == to.oid() || *from == DataType::Unknown {
        return true;
    }

    // Pseudo-types and types with parts have their own rules.
    match (from, to) {
        (_, DataType::Any | DataType::AnyElement) => return true,
        (_, DataType::AnyNonArray) => return !matches!(from, DataType::Array(_)),
        (_, DataType::AnyArray) => return from.element().is_some(),
        (_, DataType::Compound(ty)) if matches!(ty.oid, oid::ANYRANGE | oid::ANYMULTIRANGE) => {
            return from.range_kind() == Some(ty.oid);
        }
        (DataType::Row(_), DataType::Record) | (DataType::Record, DataType::Row(_)) => return true,
        (DataType::Row(from), DataType::Row(to)) => {
            return from.oid == 0 && from.fields.len() == to.fields.len();
        }
        (DataType::Range(from), DataType::Range(to)) => {
            return context == CastContext::Explicit && to.is_multirange && from.names == to.names;
        }
        (_, DataType::AnyEnum) => return matches!(from, DataType::Enum(_)),
        (DataType::Array(from), DataType::Array(to)) => return can_cast(from, to, context),
        (DataType::Int2Vector | DataType::OidVector, DataType::Array(to)) => {
            return from.element().is_some_and(|from| can_cast(&from, to, context));
        }
        (DataType::Record | DataType::Void, DataType::Text) => {
            return CastContext::Assignment <= context;
        }
        (DataType::Void | DataType::Record, _) | (_, DataType::Void | DataType::Record) => {
            return false;
        }
        _ => {} // decided by `pg_cast`
    }

    // Use the entry of `pg_cast` if there is one.
    if let Some(needed) = cast_context(from, to) {
        return needed <= context;
    }

    // Otherwise only casts to and from strings remain.
    if to.category() == b'S' && *to != DataType::Name {
        return CastContext::Assignment <= context;
    }
    (from.category() == b'S' || to.category() == b'S') && context == CastContext::Explicit
}

/// Returns the context that a cast needs according to `pg_cast`, or `None` if there is no such cast.
pub fn cast_context(from: &DataType, to: &DataType) -> Option<CastContext> {
    let pair = (from.oid(), to.oid());
    CASTS.binary_search_by_key(&pair, |(from, to, _)| (*from, *to)).ok().map(|at| CASTS[at].2)
}

#[cfg(test)]
mod tests;
