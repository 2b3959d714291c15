//! The types `inet`, `cidr` and `macaddr`.

use core::net::IpAddr;

use super::Compound;
use crate::codec::text::{decode_hex, invalid};
use crate::datum::Datum;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, sqlstate};

/// An IP address with the length of its network prefix.
#[derive(Clone, Copy)]
pub(crate) struct InetAddress {
    pub(crate) is_v6: bool,
    pub address: u128,
    pub(crate) prefix: u32,
}

impl InetAddress {
    pub(crate) fn of(value: &Compound) -> Self {
        let address = match value.parts.last() {
            Some(Datum::Uuid(address)) => *address,
            _ => 0,
        };
        Self { is_v6: value.parts[0] == Datum::Bool(true), address, prefix: value.number(2) as u32 }
    }

    /// Returns the number of bits of the address.
    pub(crate) fn width(self) -> u32 {
        if self.is_v6 { 128 } else { 32 }
    }

    /// Returns the mask of the bits after the prefix.
    pub(crate) fn host_mask(self) -> u128 {
        (u128::MAX >> (128 - self.width())).checked_shr(self.prefix).unwrap_or(0)
    }

    /// Whether this network contains another one or equals it.
    pub(crate) fn contains(self, other: Self) -> bool {
        self.is_v6 == other.is_v6
            && self.prefix <= other.prefix
            && (self.address ^ other.address) & !self.host_mask() == 0
    }

    /// Creates a value. A `cidr` contains only the prefix.
    pub(crate) fn datum(self, ty: u32) -> Datum {
        let network = self.address & !self.host_mask();
        let address = if ty == oid::CIDR { network } else { self.address };
        Compound::datum(
            ty,
            vec![
                Datum::Bool(self.is_v6),
                Datum::Uuid(network),
                Datum::Int2(self.prefix as i16),
                Datum::Uuid(address),
            ],
        )
    }

    /// Returns the text. The prefix of a single host is only included if `with_prefix`.
    pub(crate) fn text(self, with_prefix: bool) -> String {
        let host = if self.is_v6 {
            IpAddr::V6(self.address.into())
        } else {
            IpAddr::V4((self.address as u32).into())
        };
        if with_prefix || self.prefix < self.width() {
            format!("{host}/{}", self.prefix)
        } else {
            host.to_string()
        }
    }
}

pub(super) fn parse(ty: u32, text: &str) -> Result<Datum, SqlError> {
    let wrong = || invalid(if ty == oid::CIDR { "cidr" } else { "inet" }, text);
    let (host, prefix) =
        text.split_once('/').map_or((text, None), |(host, prefix)| (host, Some(prefix)));
    // With a prefix, the last bytes may be left out.
    let missing = if prefix.is_none() || host.contains(':') {
        0
    } else {
        4usize.saturating_sub(host.split('.').count())
    };
    let mut value = match format!("{host}{}", ".0".repeat(missing)).parse().map_err(|_| wrong())? {
        IpAddr::V4(host) => {
            InetAddress { is_v6: false, address: host.to_bits().into(), prefix: 32 }
        }
        IpAddr::V6(host) => InetAddress { is_v6: true, address: host.to_bits(), prefix: 128 },
    };
    if let Some(prefix) = prefix {
        value.prefix =
            prefix.parse().ok().filter(|prefix| *prefix <= value.width()).ok_or_else(wrong)?;
    }
    if ty == oid::CIDR && value.address & value.host_mask() != 0 {
        let message = format!("invalid cidr value: \"{text}\"");
        return Err(SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
            .detail("Value has bits set to right of mask."));
    }
    Ok(value.datum(ty))
}

pub(super) fn send(value: &Compound, out: &mut Vec<u8>) {
    let address = InetAddress::of(value);
    let len = address.width() as usize / 8;
    out.extend([
        2 + u8::from(address.is_v6),
        address.prefix as u8,
        u8::from(value.oid == oid::CIDR),
        len as u8,
    ]);
    out.extend(&address.address.to_be_bytes()[16 - len..]);
}

/// Converts the binary format to text.
pub(super) fn receive(bytes: &[u8]) -> Option<String> {
    let host = match bytes {
        [2, _, _, 4, rest @ ..] => IpAddr::from(<[u8; 4]>::try_from(rest).ok()?),
        [3, _, _, 16, rest @ ..] => IpAddr::from(<[u8; 16]>::try_from(rest).ok()?),
        _ => return None,
    };
    Some(format!("{host}/{}", bytes[1]))
}

pub(super) fn parse_mac(text: &str) -> Result<Datum, SqlError> {
    let bytes =
        decode_hex(&text.replace([':', '-', '.'], "")).ok().filter(|bytes| bytes.len() == 6);
    Ok(Compound::datum(
        oid::MACADDR,
        vec![Datum::Bytea(bytes.ok_or_else(|| invalid("macaddr", text))?.into())],
    ))
}
