//! Functions and operators of IP addresses, bit strings and `money`.

use super::{Args, Outcome, beyond, check_size};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::compound::Compound;
use crate::types::compound::network::InetAddress;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, SqlState, sqlstate};

fn address(args: Args<'_>, at: usize) -> Result<InetAddress, SqlError> {
    args.compound(at).map(InetAddress::of)
}

pub(super) fn host(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let value = address(args, 0)?;
    Ok(Datum::text(&InetAddress { prefix: value.width(), ..value }.text(false)))
}

pub(super) fn masklen(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let value = address(args, 0)?;
    Ok(Datum::Int4(value.prefix as i32))
}

pub(super) fn family(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let value = address(args, 0)?;
    Ok(Datum::Int4(if value.is_v6 { 6 } else { 4 }))
}

pub(super) fn network(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let value = address(args, 0)?;
    Ok(value.datum(oid::CIDR))
}

pub(super) fn broadcast(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let value = address(args, 0)?;
    Ok(InetAddress { address: value.address | value.host_mask(), ..value }.datum(oid::INET))
}

pub(super) fn netmask(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let value = address(args, 0)?;
    let address = InetAddress { prefix: 0, ..value }.host_mask() ^ value.host_mask();
    Ok(InetAddress { address, prefix: value.width(), ..value }.datum(oid::INET))
}

pub(super) fn set_masklen(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (value, prefix) = (address(args, 0)?, args.i64(1)?);
    if !(-1..=value.width().into()).contains(&prefix) {
        return Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("invalid mask length: {prefix}"),
        ));
    }
    Ok(InetAddress { prefix: u32::try_from(prefix).unwrap_or(value.width()), ..value }
        .datum(args.compound(0)?.oid))
}

/// Whether the network in argument `OUTER` contains the other one.
pub(super) fn contains<const OUTER: usize, const OR_EQUALS: bool>(
    args: Args<'_>,
    _: &EvalContext<'_>,
) -> Outcome {
    let (outer, inner) = (address(args, OUTER)?, address(args, 1 - OUTER)?);
    Ok(Datum::Bool(outer.contains(inner) && (OR_EQUALS || outer.prefix < inner.prefix)))
}

pub(super) fn overlaps(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (a, b) = (address(args, 0)?, address(args, 1)?);
    Ok(Datum::Bool(a.contains(b) || b.contains(a)))
}

pub(super) fn offset<const SIGN: i128>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let value = address(args, 0)?;
    let address = value
        .address
        .checked_add_signed(SIGN * i128::from(args.i64(1)?))
        .filter(|sum| value.is_v6 || sum >> 32 == 0)
        .ok_or_else(|| beyond("result is out of range"))?;
    Ok(InetAddress { address, ..value }.datum(oid::INET))
}

fn bits(ty: u32, bits: impl Iterator<Item = u8>) -> Outcome {
    let text: String = bits.map(|bit| char::from(b'0' | bit & 1)).collect();
    Ok(Compound::datum(ty, vec![Datum::text(&text)]))
}

fn bitwise(args: Args<'_>, name: &str, combine: fn((u8, u8)) -> u8) -> Outcome {
    let (a, b) = (args.compound(0)?.text(), args.compound(1)?.text());
    if a.len() != b.len() {
        return Err(SqlError::new(
            SqlState::new("22026"),
            format!("cannot {name} bit strings of different sizes"),
        ));
    }
    bits(oid::BIT, a.bytes().zip(b.bytes()).map(combine))
}

pub(super) fn bitand(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    bitwise(args, "AND", |(a, b)| a & b)
}

pub(super) fn bitor(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    bitwise(args, "OR", |(a, b)| a | b)
}

pub(super) fn bitxor(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    bitwise(args, "XOR", |(a, b)| a ^ b)
}

pub(super) fn bitnot(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    bits(oid::BIT, args.compound(0)?.text().bytes().map(|bit| !bit))
}

pub(super) fn bitcat(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (a, b) = (args.compound(0)?.text(), args.compound(1)?.text());
    check_size(a.len() + b.len())?;
    bits(oid::VARBIT, a.bytes().chain(b.bytes()))
}

pub(super) fn shift<const SIGN: isize>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (all, by) = (args.compound(0)?.text().as_bytes(), args.i64(1)? as isize * SIGN);
    bits(
        oid::BIT,
        (0..all.len()).map(|at| all.get(at.wrapping_add_signed(by)).copied().unwrap_or(0)),
    )
}

pub(super) fn bit_length(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Int4(args.compound(0)?.text().len() as i32))
}

fn money(cents: i128) -> Outcome {
    Ok(Compound::datum(
        oid::MONEY,
        vec![Datum::Int8(cents.try_into().map_err(|_| beyond("money out of range"))?)],
    ))
}

/// Returns an argument that is an integer or an amount in cents.
fn amount(args: Args<'_>, at: usize) -> Result<i128, SqlError> {
    Ok(match args.datum(at) {
        Datum::Compound(value) => value.number(0).into(),
        _ => args.i64(at)?.into(),
    })
}

pub(super) fn cash_pl(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    money(amount(args, 0)? + amount(args, 1)?)
}

pub(super) fn cash_mi(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    money(amount(args, 0)? - amount(args, 1)?)
}

pub(super) fn cash_times(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    match args.datum(1) {
        Datum::Float8(factor) if factor.is_nan() => money(i128::MAX),
        Datum::Float8(factor) => {
            money((amount(args, 0)? as f64 * factor).round_ties_even() as i128)
        }
        _ => money(amount(args, 0)? * amount(args, 1)?),
    }
}

pub(super) fn cash_divided(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    money(
        amount(args, 0)?
            .checked_div(amount(args, 1)?)
            .ok_or_else(|| SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero"))?,
    )
}
