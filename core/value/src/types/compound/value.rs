//! The table of compound types, and their values.

use super::multirange;
use super::network::InetAddress;
use super::range::RangeValue;
use super::snapshot;
use super::{
    embedding, hstore, ltree, network, position, range, simple, sparse, tsquery, tsvector,
};
use crate::codec::binary::{read_binary, read_text};
use crate::codec::sink::TextSink;
use crate::codec::text::{ParseContext, RenderOptions};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::search::configuration::{object_oid, object_value};
use crate::types::DataType;
use crate::types::datetime::Zone;
use crate::types::geometry::format::is_geometric;
use crate::types::geometry::shape::Figure;
use crate::types::json::path_text::normal_path;
use crate::types::type_table::oid;
use crate::types::xml::{self, text::DeclaredXml};
use shardforge_base::error::{SqlError, sqlstate};
use std::sync::Arc;

/// A compound type with its modifier.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct CompoundType {
    /// OID of the type.
    pub oid: u32,
    /// Length of a bit string.
    pub length: Option<u32>,
}

/// A value of a compound type.
#[derive(Clone, Debug)]
pub struct Compound {
    /// OID of the type.
    pub oid: u32,
    /// The parts. Keys sort as the parts do, and so do the values of most types.
    pub parts: Vec<Datum>,
}

impl CompoundType {
    /// Returns the type with an OID, or `None` if it is no compound type.
    pub fn of(oid: u32) -> Option<Self> {
        let ty = Self { oid, length: None };
        (matches!(
            oid,
            oid::ANYRANGE | oid::ANYMULTIRANGE | oid::ANYCOMPATIBLEMULTIRANGE | oid::ANYCOMPATIBLE
                ..=oid::ANYCOMPATIBLERANGE
        ) || !ty.parts().is_empty())
        .then_some(ty)
    }

    /// Returns the types of the parts. They are part of the format of stored rows.
    pub fn parts(self) -> Vec<DataType> {
        use DataType::{Bool, Bytea, Int2, Int4, Int8, Text, Uuid};
        match self.oid {
            oid::XML | oid::BIT | oid::VARBIT | oid::TSQUERY | oid::REGCONFIG | oid::JSONPATH => {
                vec![Text]
            }
            oid::REFCURSOR | oid::PG_SNAPSHOT | oid::TXID_SNAPSHOT => vec![Text],
            oid::REGDICTIONARY | oid::LTREE | oid::LQUERY | oid::LTXTQUERY => vec![Text],
            oid::CITEXT => vec![Text, Text],
            oid::VECTOR | oid::HALFVEC => vec![Bytea],
            oid::SPARSEVEC => vec![Bytea, Int4],
            oid::MONEY => vec![Int8],
            oid::TID => vec![Int8, Int8],
            oid::XID8 | oid::PG_LSN => vec![Int8, Int8],
            oid::MACADDR8 | oid::MACADDR => vec![Bytea],
            ty if is_geometric(ty) => vec![Bytea],
            oid::TIMETZ => vec![Int8, Int4],
            oid::INET | oid::CIDR => vec![Bool, Uuid, Int2, Uuid],
            oid::HSTORE => vec![DataType::array_of(Text); 2],
            oid::TSVECTOR => vec![DataType::array_of(Text), DataType::array_of(Bytea)],
            ty if let Some(member) = range::member_oid(ty) => {
                vec![DataType::array_of(DataType::compound(member))]
            }
            other => range::subtype(other).map_or_else(Vec::new, range::parts),
        }
    }

    /// Converts text to a value. An `explicit` cast adjusts the length of a bit string.
    pub fn parse(
        self,
        text: &str,
        explicit: bool,
        context: &ParseContext<'_>,
    ) -> Result<Datum, SqlError> {
        match self.oid {
            oid::XML => xml::read::check(text, context.style.xml_document)
                .and_then(|()| xml::text::datum(text)),
            oid::REFCURSOR => Ok(Compound::datum(self.oid, vec![Datum::text(text)])),
            oid::JSONPATH => Ok(Compound::datum(self.oid, vec![Datum::text(&normal_path(text)?)])),
            oid::CITEXT => Ok(simple::citext(text)),
            oid::BIT | oid::VARBIT => simple::parse_bits(self, text, explicit),
            oid::MONEY => simple::parse_money(text),
            oid::TIMETZ => simple::parse_timetz(text, context),
            oid::PG_LSN => position::parse(text),
            oid::TID => position::parse_tid(text),
            oid::XID8 => Ok(position::datum(oid::XID8, position::parse_xid(text))),
            oid::PG_SNAPSHOT | oid::TXID_SNAPSHOT => snapshot::parse(self.oid, text),
            oid::MACADDR => network::parse_mac(text),
            oid::MACADDR8 => network::parse_long_mac(text),
            ty if is_geometric(ty) => Figure::parse(ty, text),
            oid::INET | oid::CIDR => network::parse(self.oid, text),
            oid::VECTOR | oid::HALFVEC => embedding::parse(self, text),
            oid::SPARSEVEC => sparse::parse(self, text),
            oid::HSTORE => hstore::parse(text),
            oid::LTREE | oid::LQUERY | oid::LTXTQUERY => ltree::parse(self.oid, text),
            oid::REGCONFIG | oid::REGDICTIONARY => {
                Ok(object_value(self.oid, object_oid(self.oid, text)?))
            }
            oid::TSVECTOR => tsvector::datum(tsvector::parse(text)?),
            oid::TSQUERY => Ok(tsquery::datum(tsquery::parse(text, None)?)),
            _ => multirange::parse(&DataType::Compound(self), text, context),
        }
    }

    /// Converts the binary format of the protocol to a value.
    pub fn receive(self, bytes: &[u8]) -> Result<Datum, SqlError> {
        let zone = Zone::utc();

        // Some binary forms contain text or are converted to text, which the parser then checks.
        let parse = |text: &str| self.parse(text, false, &EvalContext::new(&zone).moment());
        let value = match (self.oid, bytes) {
            (oid::XML | oid::CITEXT | oid::REFCURSOR, text)
            | (oid::JSONPATH | oid::LTREE | oid::LQUERY | oid::LTXTQUERY, [1, text @ ..]) => {
                Some(parse(read_text(text)?)?)
            }
            (oid::BIT | oid::VARBIT, _) => {
                simple::receive_bits(bytes).as_deref().map(parse).transpose()?
            }
            (oid::MONEY, _) => {
                Some(Compound::datum(self.oid, vec![read_binary(&DataType::Int8, bytes)?]))
            }
            (oid::PG_LSN | oid::XID8, _) => bytes
                .try_into()
                .ok()
                .map(|word_bytes| position::datum(self.oid, u64::from_be_bytes(word_bytes))),
            (oid::TIMETZ, _) => simple::receive_timetz(bytes),
            (oid::PG_SNAPSHOT | oid::TXID_SNAPSHOT, _) => snapshot::receive(self.oid, bytes),
            (oid::TID, _) => position::receive_tid(bytes),
            (ty, _) if is_geometric(ty) => Figure::receive(ty, bytes),
            (oid::MACADDR, _) if bytes.len() != 6 => None,
            (oid::MACADDR | oid::MACADDR8, _) => network::mac(self.oid, bytes),
            (oid::INET | oid::CIDR, _) => {
                network::receive(bytes).as_deref().map(parse).transpose()?
            }
            (oid::LTREE | oid::LQUERY | oid::LTXTQUERY, _) => None,
            (oid::VECTOR | oid::HALFVEC, _) => embedding::receive(self, bytes).transpose()?,
            (oid::SPARSEVEC, _) => sparse::receive(self, bytes).transpose()?,
            (oid::HSTORE, _) => hstore::receive(bytes),
            (oid::TSVECTOR, _) => tsvector::receive(bytes).map(tsvector::datum).transpose()?,
            (oid::TSQUERY | oid::REGCONFIG | oid::REGDICTIONARY, _) => {
                return Err(SqlError::unsupported(format!(
                    "binary input of type {}",
                    DataType::Compound(self)
                )));
            }
            _ => multirange::receive(&DataType::Compound(self), bytes).transpose()?,
        };
        value.ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_BINARY_REPRESENTATION, "incorrect binary data format")
        })
    }
}

impl Compound {
    /// Creates a value.
    pub fn datum(oid: u32, parts: Vec<Datum>) -> Datum {
        Datum::Compound(Arc::new(Self { oid, parts }))
    }

    /// Returns the parts that decide equality and form a key: all but the original spelling of a `citext`.
    pub fn compared(&self) -> &[Datum] {
        if self.oid == oid::CITEXT { &self.parts[..1] } else { &self.parts }
    }

    /// Returns the last part as a string.
    pub fn text(&self) -> &str {
        self.parts.last().and_then(Datum::as_str).unwrap_or_default()
    }

    /// Returns a part that is an integer.
    pub fn number(&self, at: usize) -> i64 {
        self.parts.get(at).and_then(Datum::as_i64).unwrap_or(0)
    }

    /// Returns the elements of a part that is an array.
    pub fn items(&self, at: usize) -> &[Datum] {
        match self.parts.get(at) {
            Some(Datum::Array(array)) => &array.items,
            _ => &[],
        }
    }

    /// Appends the text format.
    pub(crate) fn write_text(
        &self,
        options: &RenderOptions<'_>,
        sink: &mut TextSink,
    ) -> Result<(), SqlError> {
        // Except for ranges, the text is at most a few times as large as the value.
        let out = sink.admit(0)?;
        match (self.oid, self.parts.as_slice()) {
            (oid::MONEY, _) => simple::write_money(self.number(0), out),
            (oid::PG_LSN, _) => out.push_str(&format!("{:X}/{:X}", self.number(0), self.number(1))),
            (oid::TIMETZ, _) => simple::write_timetz(self, out),
            (oid::TID, _) => out.push_str(&format!("({},{})", self.number(0), self.number(1))),
            (ty, _) if is_geometric(ty) => out.extend(
                Figure::of(self).map(|figure| figure.text(options.style.extra_float_digits)),
            ),
            (oid::XID8, _) => out.push_str(&position::of(self).to_string()),
            (oid::MACADDR | oid::MACADDR8, [Datum::Bytea(bytes)]) => {
                let bytes: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
                out.push_str(&bytes.join(":"));
            }
            (oid::INET | oid::CIDR, _) => {
                out.push_str(&InetAddress::of(self).text(self.oid == oid::CIDR))
            }
            (oid::VECTOR | oid::HALFVEC, _) => embedding::write(self, out),
            (oid::SPARSEVEC, _) => sparse::write(self, out),
            (ty @ (oid::REGCONFIG | oid::REGDICTIONARY), _) => {
                let name = options.names.and_then(|all| {
                    all.name_of(&DataType::compound(ty), object_oid(ty, self.text()).ok()?)
                });
                out.push_str(name.as_deref().unwrap_or(self.text()));
            }
            (oid::HSTORE, _) => hstore::write(self, out),
            (oid::TSVECTOR, _) => tsvector::write(self, out),
            (oid::XML, _) => out.push_str(&DeclaredXml::of(self.text()).shown()),
            (_, [.., Datum::Text(text)]) => out.push_str(text),
            (ty, _) if range::member_oid(ty).is_some() => multirange::write(self, options, sink)?,
            _ => RangeValue::of(self).write(options, sink)?,
        }
        Ok(())
    }

    /// Appends the binary format of the protocol.
    pub fn write_binary(&self, out: &mut Vec<u8>) {
        match (self.oid, self.parts.as_slice()) {
            (oid::BIT | oid::VARBIT, _) => simple::send_bits(self.text(), out),
            (oid::TIMETZ, _) => {
                out.extend(simple::local_time(self).to_be_bytes());
                self.parts[1].write_binary(&DataType::Int4, out);
            }
            (oid::INET | oid::CIDR, _) => network::send(self, out),
            (ty, _) if range::member_oid(ty).is_some() => multirange::send(self, out),
            (oid::PG_LSN | oid::XID8, _) => out.extend(position::of(self).to_be_bytes()),
            (oid::VECTOR | oid::HALFVEC, _) => embedding::send(self, out),
            (oid::SPARSEVEC, _) => sparse::send(self, out),
            (oid::HSTORE, _) => hstore::send(self, out),
            (oid::TID, _) => {
                out.extend(&(self.number(0) << 16 | self.number(1)).to_be_bytes()[2..])
            }
            (oid::PG_SNAPSHOT | oid::TXID_SNAPSHOT, _) => snapshot::send(self, out),
            (oid::TSVECTOR, _) => tsvector::send(self, out),
            (oid::TSQUERY, _) => tsquery::send(self, out),
            (oid::JSONPATH | oid::LTREE | oid::LQUERY | oid::LTXTQUERY, _) => {
                out.extend([1].into_iter().chain(self.text().bytes()))
            }
            (oid::XML, _) => out.extend(DeclaredXml::of(self.text()).shown().bytes()),
            (_, [last] | [_, last]) => last.write_binary(&last.natural_type(), out),
            _ => RangeValue::of(self).send(out),
        }
    }
}
