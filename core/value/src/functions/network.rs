//! Functions and operators for IP addresses.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{FunctionDef, Outcome, beyond};
use crate::datum::Datum;
use crate::types::compound::network::InetAddress;
use crate::types::type_table::oid;

functions!(
    #[sql(699 host(INET) -> TEXT, Immutable)]
    fn host(value: InetAddress) -> Outcome {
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
);

fn offset(value: InetAddress, count: i128) -> Outcome {
    let address = value
        .address
        .checked_add_signed(count)
        .filter(|sum| value.is_v6 || sum >> 32 == 0)
        .ok_or_else(|| beyond("result is out of range"))?;
    Ok(InetAddress { address, ..value }.datum(oid::INET))
}
