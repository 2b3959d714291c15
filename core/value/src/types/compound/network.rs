//! The types `inet`, `cidr`, `macaddr` and `macaddr8`.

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
        let short = IpAddr::V4((self.address as u32).into());
        let host = match (self.is_v6, self.address) {
            (false, _) => short.to_string(),
            (true, 0x1_0000..=0xffff_ffff) => format!("::{short}"),
            (true, address) => IpAddr::V6(address.into()).to_string(),
        };
        if with_prefix || self.prefix < self.width() {
            format!("{host}/{}", self.prefix)
        } else {
            host
        }
    }
}

pub(super) fn parse(ty: u32, text: &str) -> Result<Datum, SqlError> {
    let wrong = || invalid(if ty == oid::CIDR { "cidr" } else { "inet" }, text);

    // Parse the address as IPv6, or else as IPv4.
    let (host, prefix) =
        text.split_once('/').map_or((text, None), |(host, prefix)| (host, Some(prefix)));
    let mut value = match host.parse::<core::net::Ipv6Addr>() {
        Ok(host) => InetAddress { is_v6: true, address: host.to_bits(), prefix: 128 },
        Err(_) => parse_v4(host).ok_or_else(wrong)?,
    };

    // Determine the length of the prefix. `given` is the number of bits that the address has in the text.
    let given = value.prefix;
    if let Some(prefix) = prefix {
        value.prefix =
            prefix.parse().ok().filter(|prefix| *prefix <= value.width()).ok_or_else(wrong)?;
    } else if ty == oid::CIDR && !value.is_v6 {
        // The first byte determines the class of the network.
        value.prefix = match value.address >> 24 {
            224..240 if given == 8 => 4,
            0..128 | 224..240 => given,
            128..192 => given.max(16),
            192..224 => given.max(24),
            _ => 32,
        };
    } else {
        value.prefix = value.width();
    }

    // An `inet` must give the bytes of its network, and a `cidr` must have no host bits.
    if ty == oid::INET && given / 8 < value.prefix / 8 {
        return Err(wrong());
    }
    if ty == oid::CIDR && value.address & value.host_mask() != 0 {
        let message = format!("invalid cidr value: \"{text}\"");
        return Err(SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
            .detail("Value has bits set to right of mask."));
    }
    Ok(value.datum(ty))
}

/// Parses up to four bytes with dots between them. The prefix of the result covers these bytes.
fn parse_v4(host: &str) -> Option<InetAddress> {
    let mut value = InetAddress { is_v6: false, address: 0, prefix: 0 };
    for part in host.split('.') {
        let byte: u8 = part.parse().ok().filter(|_| value.prefix < 32 && !part.starts_with('+'))?;
        value.prefix += 8;
        value.address |= u128::from(byte) << (32 - value.prefix);
    }
    Some(value)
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

/// Creates a MAC address from six or eight bytes. Returns `None` if the type cannot represent them.
pub(crate) fn mac(ty: u32, bytes: &[u8]) -> Option<Datum> {
    let bytes = match (ty, bytes) {
        (oid::MACADDR, [_, _, _, 0xff, 0xfe, _, _, _]) => [&bytes[..3], &bytes[5..]].concat(),
        (oid::MACADDR8, [_, _, _, _, _, _]) => [&bytes[..3], &[0xff, 0xfe], &bytes[3..]].concat(),
        _ if bytes.len() == if ty == oid::MACADDR { 6 } else { 8 } => bytes.to_vec(),
        _ => return None,
    };
    Some(Compound::datum(ty, vec![Datum::Bytea(bytes.into())]))
}

/// Casts a MAC address to the other length.
pub(super) fn cast_mac(value: &Compound, to: u32) -> Result<Datum, SqlError> {
    mac(to, value.parts[0].get()?).ok_or_else(|| {
let message = "macaddr8 data out of range to convert to macaddr";
SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message).hint(
"Only addresses that have FF and FE as values in the 4th and 5th bytes from the left, \
             for example xx:xx:xx:ff:fe:xx:xx:xx, are eligible to be converted from macaddr8 to macaddr.")
})
}

/// Returns the first separator of a MAC address, and the groups of digits between such separators.
fn groups(text: &str) -> (char, Vec<&str>) {
    let separator = text.chars().find(|c| ":-.".contains(*c)).unwrap_or(':');
    (separator, text.trim_ascii().splitn(9, separator).collect())
}

pub(super) fn parse_mac(text: &str) -> Result<Datum, SqlError> {
    let (separator, all) = groups(text);
    let bytes: Option<Vec<u8>> =
        match (separator, Vec::from_iter(all.iter().map(|group| group.len())).as_slice()) {
            (':' | '-', [_, _, _, _, _, _]) => {
                all.iter().map(|group| u8::from_str_radix(group, 16).ok()).collect()
            }
            (':' | '-', [6, 6] | [12]) | ('.' | '-', [4, 4, 4]) => decode_hex(&all.concat()).ok(),
            _ => None,
        };
    bytes.and_then(|bytes| mac(oid::MACADDR, &bytes)).ok_or_else(|| invalid("macaddr", text))
}

pub(super) fn parse_long_mac(text: &str) -> Result<Datum, SqlError> {
    let (_, all) = groups(text);
    let is_whole = |group: &&str| {
        !group.is_empty()
            && group.len().is_multiple_of(2)
            && group.bytes().all(|c| c.is_ascii_hexdigit())
    };
    let bytes = decode_hex(&all.concat()).ok().filter(|_| all.iter().all(is_whole));
    bytes.and_then(|bytes| mac(oid::MACADDR8, &bytes)).ok_or_else(|| invalid("macaddr8", text))
}
