//! Functions and operators for IP and MAC addresses.

use crate::types::compound::Compound;
use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{FunctionDef, Outcome, beyond, invalid, text};
use crate::datum::Datum;
use crate::types::compound::network::InetAddress;
use crate::types::type_table::oid;

functions!(
    #[sql(699 host(INET) -> TEXT, Immutable)]
    fn host(value: InetAddress) -> Outcome {
        // `text(false)` omits a prefix that is as long as the address.
        Ok(Datum::text(&InetAddress { prefix: value.width(), ..value }.text(false)))
    }

    #[sql(697 masklen(INET) -> INT4, Immutable)]
    fn masklen(value: InetAddress) -> Outcome {
        Ok(Datum::Int4(value.prefix as i32))
    }

    #[sql(711 family(INET) -> INT4, Immutable)]
    fn family(value: InetAddress) -> Outcome {
        Ok(Datum::Int4(if value.is_v6 { 6 } else { 4 }))
    }

    #[sql(683 network(INET) -> CIDR, Immutable)]
    fn network(value: InetAddress) -> Outcome {
        Ok(value.datum(oid::CIDR))
    }

    #[sql(698 broadcast(INET) -> INET, Immutable)]
    fn broadcast(value: InetAddress) -> Outcome {
        Ok(InetAddress { address: value.address | value.host_mask(), ..value }.datum(oid::INET))
    }

    #[sql(696 netmask(INET) -> INET, Immutable)]
    fn netmask(value: InetAddress) -> Outcome {
        // With the prefix 0, the host mask has all bits of the address family.
        let address = InetAddress { prefix: 0, ..value }.host_mask() ^ value.host_mask();
        Ok(InetAddress { address, prefix: value.width(), ..value }.datum(oid::INET))
    }

    #[sql(605 set_masklen(INET, INT4) -> INET, Immutable)]
    #[sql(635 set_masklen(CIDR, INT4) -> CIDR, Immutable)]
    fn set_masklen(value: InetAddress, prefix: i64, function: &FunctionDef) -> Outcome {
        if !(-1..=value.width().into()).contains(&prefix) {
            return Err(SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("invalid mask length: {prefix}"),
            ));
        }
        Ok(InetAddress { prefix: u32::try_from(prefix).unwrap_or(value.width()), ..value }
            .datum(function.returns))
    }

    #[sql(3551 network_overlap(INET, INET) -> BOOL as "&&", Immutable)]
    fn overlaps(a: InetAddress, b: InetAddress) -> Outcome {
        Ok(Datum::Bool(a.contains(b) || b.contains(a)))
    }

    #[sql(929 network_sup(INET, INET) -> BOOL as ">>", Immutable)]
    fn contains(outer: InetAddress, inner: InetAddress) -> Outcome {
        Ok(Datum::Bool(outer.contains(inner) && outer.prefix < inner.prefix))
    }

    #[sql(930 network_supeq(INET, INET) -> BOOL as ">>=", Immutable)]
    fn contains_or_equals(outer: InetAddress, inner: InetAddress) -> Outcome {
        Ok(Datum::Bool(outer.contains(inner)))
    }

    #[sql(927 network_sub(INET, INET) -> BOOL as "<<", Immutable)]
    fn contained(inner: InetAddress, outer: InetAddress) -> Outcome {
        contains(outer, inner)
    }

    #[sql(928 network_subeq(INET, INET) -> BOOL as "<<=", Immutable)]
    fn contained_or_equals(inner: InetAddress, outer: InetAddress) -> Outcome {
        contains_or_equals(outer, inner)
    }

    #[sql(2630 inetpl(INET, INT8) -> INET as "+", Immutable)]
    fn plus(value: InetAddress, count: i64) -> Outcome {
        offset(value, count.into())
    }

    #[sql(2632 inetmi_int8(INET, INT8) -> INET as "-", Immutable)]
    fn minus(value: InetAddress, count: i64) -> Outcome {
        offset(value, -i128::from(count))
    }

    #[sql(2631 int8pl_inet(INT8, INET) -> INET as "+", Immutable)]
    fn plus_reversed(count: i64, value: InetAddress) -> Outcome {
        plus(value, count)
    }

    #[sql(2633 inetmi(INET, INET) -> INT8 as "-", Immutable)]
    fn difference(a: InetAddress, b: InetAddress) -> Outcome {
        check_sizes(a, b, "subtract")?;
        let difference = a.address.wrapping_sub(b.address).cast_signed();
        difference.try_into().map(Datum::Int8).map_err(|_| beyond("result is out of range"))
    }

    #[sql(1362 hostmask(INET) -> INET, Immutable)]
    fn hostmask(value: InetAddress) -> Outcome {
        Ok(InetAddress { address: value.host_mask(), prefix: value.width(), ..value }
            .datum(oid::INET))
    }

    #[sql(598 abbrev(INET) -> TEXT, Immutable)]
    fn abbreviated(value: InetAddress) -> Outcome {
        text(value.text(false))
    }

    /// Omits the bytes or words after the prefix.
    #[sql(599 abbrev(CIDR) -> TEXT, Immutable)]
    fn abbreviated_network(value: InetAddress) -> Outcome {
        let mut host = InetAddress { prefix: value.width(), ..value }.text(false);
        let words = value.prefix.div_ceil(16);
        if !value.is_v6 {
            host = Vec::from_iter(host.split('.').take(value.prefix.div_ceil(8).max(1) as usize))
                .join(".");
        } else if (2..8).contains(&words)
            && host.ends_with("::")
            && host.matches(':').count() == words as usize + 1
        {
            host.truncate(host.len() - 2);
        }
        text(format!("{host}/{}", value.prefix))
    }

    #[sql(2627 inetnot(INET) -> INET as "~", Immutable)]
    fn not(value: InetAddress) -> Outcome {
        let address = value.address ^ InetAddress { prefix: 0, ..value }.host_mask();
        Ok(InetAddress { address, ..value }.datum(oid::INET))
    }

    #[sql(2628 inetand(INET, INET) -> INET as "&", Immutable)]
    fn and(a: InetAddress, b: InetAddress) -> Outcome {
        check_sizes(a, b, "AND")?;
        Ok(InetAddress { address: a.address & b.address, prefix: a.prefix.max(b.prefix), ..a }
            .datum(oid::INET))
    }

    #[sql(2629 inetor(INET, INET) -> INET as "|", Immutable)]
    fn or(a: InetAddress, b: InetAddress) -> Outcome {
        check_sizes(a, b, "OR")?;
        Ok(InetAddress { address: a.address | b.address, prefix: a.prefix.max(b.prefix), ..a }
            .datum(oid::INET))
    }

    #[sql(4071 inet_same_family(INET, INET) -> BOOL, Immutable)]
    fn same_family(a: InetAddress, b: InetAddress) -> Outcome {
        Ok(Datum::Bool(a.is_v6 == b.is_v6))
    }

    #[sql(4063 inet_merge(INET, INET) -> CIDR, Immutable)]
    fn merge(a: InetAddress, b: InetAddress) -> Outcome {
        if a.is_v6 != b.is_v6 {
            return Err(invalid("cannot merge addresses from different families"));
        }
        let common = (a.address ^ b.address).leading_zeros() - (128 - a.width());
        Ok(InetAddress { prefix: common.min(a.prefix).min(b.prefix), ..a }.datum(oid::CIDR))
    }

    #[sql(753 trunc(MACADDR) -> MACADDR, Immutable)]
    #[sql(4112 trunc(MACADDR8) -> MACADDR8, Immutable)]
    fn manufacturer(a: &Compound) -> Outcome {
        bytewise(a, a, |at, a, _| if at < 3 { a } else { 0 })
    }

    #[sql(4125 macaddr8_set7bit(MACADDR8) -> MACADDR8, Immutable)]
    fn set_seventh_bit(a: &Compound) -> Outcome {
        bytewise(a, a, |at, a, _| if at == 0 { a | 2 } else { a })
    }

    #[sql(3144 macaddr_not(MACADDR) -> MACADDR as "~", Immutable)]
    #[sql(4120 macaddr8_not(MACADDR8) -> MACADDR8 as "~", Immutable)]
    fn mac_not(a: &Compound) -> Outcome {
        bytewise(a, a, |_, a, _| !a)
    }

    #[sql(3145 macaddr_and(MACADDR, MACADDR) -> MACADDR as "&", Immutable)]
    #[sql(4121 macaddr8_and(MACADDR8, MACADDR8) -> MACADDR8 as "&", Immutable)]
    fn mac_and(a: &Compound, b: &Compound) -> Outcome {
        bytewise(a, b, |_, a, b| a & b)
    }

    #[sql(3146 macaddr_or(MACADDR, MACADDR) -> MACADDR as "|", Immutable)]
    #[sql(4122 macaddr8_or(MACADDR8, MACADDR8) -> MACADDR8 as "|", Immutable)]
    fn mac_or(a: &Compound, b: &Compound) -> Outcome {
        bytewise(a, b, |_, a, b| a | b)
    }
);

fn offset(value: InetAddress, count: i128) -> Outcome {
    let address = value
        .address
        .checked_add_signed(count)
        .filter(|sum| value.is_v6 || sum >> 32 == 0)
        .ok_or_else(|| beyond("result is out of range"))?;
    Ok(InetAddress { address, ..value }.datum(oid::INET))
}

fn check_sizes(a: InetAddress, b: InetAddress, verb: &str) -> Result<(), SqlError> {
    if a.is_v6 == b.is_v6 {
        return Ok(());
    }
    Err(invalid(&format!("cannot {verb} inet values of different sizes")))
}

/// Combines the bytes of two MAC addresses at each position.
fn bytewise(a: &Compound, b: &Compound, combine: fn(usize, u8, u8) -> u8) -> Outcome {
    let pairs = a.parts[0].get::<&[u8]>()?.iter().zip(b.parts[0].get::<&[u8]>()?);
    let bytes = Vec::from_iter(pairs.enumerate().map(|(at, (a, b))| combine(at, *a, *b)));
    Ok(Compound::datum(a.oid, vec![Datum::Bytea(bytes.into())]))
}
