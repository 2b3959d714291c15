//! The type `hstore`. Its parts are the keys and the values. Shorter keys come first, as in PostgreSQL.

use super::Compound;
use crate::codec::binary::read_sized;
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::bounds::check_array;
use crate::types::record::take_quoted;
use crate::types::type_table::oid;
use shardforge_base::codec::Reader;
use shardforge_base::error::{SqlError, sqlstate};

/// Creates a value. Of equal keys the first one counts.
pub(crate) fn datum(mut pairs: Vec<(Datum, Datum)>) -> Datum {
    pairs.sort_by(|(left, _), (right, _)| order(left, right));
    pairs.dedup_by(|later, first| later.0 == first.0);
    let (keys, values) = pairs.into_iter().unzip();
    Compound::datum(
        oid::HSTORE,
        vec![Datum::array(DataType::Text, keys), Datum::array(DataType::Text, values)],
    )
}

fn order(left: &Datum, right: &Datum) -> std::cmp::Ordering {
    (left.as_str().map(str::len), left).cmp(&(right.as_str().map(str::len), right))
}

/// Returns the value of a key.
pub(crate) fn get<'a>(map: &'a Compound, key: &Datum) -> Option<&'a Datum> {
    map.items(1).get(map.items(0).binary_search_by(|held| order(held, key)).ok()?)
}

pub(crate) fn pairs(map: &Compound) -> impl Iterator<Item = (Datum, Datum)> {
    map.items(0).iter().cloned().zip(map.items(1).iter().cloned())
}

/// Returns the bytes that PostgreSQL hashes: the number of pairs, the end of each key and value, and their texts.
pub(crate) fn image(map: &Compound) -> Vec<u8> {
    let mut words = vec![map.items(0).len() as u32];
    let mut texts = Vec::new();
    for part in pairs(map).flat_map(<[Datum; 2]>::from) {
        texts.extend(part.as_str().unwrap_or_default().bytes());
        words.push(texts.len() as u32 | u32::from(part.is_null()) << 30);
    }
    words.iter_mut().take(2).for_each(|word| *word |= 1 << 31);
    words.into_iter().flat_map(u32::to_le_bytes).chain(texts).collect()
}

pub(super) fn parse(text: &str) -> Result<Datum, SqlError> {
    let wrong = || SqlError::new(sqlstate::SYNTAX_ERROR, "syntax error in hstore");
    let mut rest = text.trim_start();
    let mut pairs = Vec::new();
    while !rest.is_empty() {
        let key =
            take_quoted(&mut rest, '"', |c| c == '=' || c.is_whitespace()).ok_or_else(wrong)?;
        rest = rest.trim_start().strip_prefix("=>").ok_or_else(wrong)?.trim_start();
        let is_plain = !rest.starts_with('"');
        let value = take_quoted(&mut rest, '"', |c| c == ',' || c.is_whitespace())
            .filter(|value| !is_plain || !value.is_empty())
            .ok_or_else(wrong)?;
        let is_null = is_plain && value.eq_ignore_ascii_case("null");
        pairs.push((Datum::text(&key), if is_null { Datum::Null } else { Datum::text(&value) }));
        check_array(size_of_val(pairs.as_slice()))?;
        rest = rest.trim_start();
        if !rest.is_empty() {
            rest = rest.strip_prefix(',').ok_or_else(wrong)?.trim_start();
        }
    }
    Ok(datum(pairs))
}

pub(super) fn write(map: &Compound, out: &mut String) {
    let quoted = |value: &Datum| match value.as_str() {
        Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        None => "NULL".to_owned(),
    };
    let pairs: Vec<_> =
        pairs(map).map(|(key, value)| format!("{}=>{}", quoted(&key), quoted(&value))).collect();
    out.push_str(&pairs.join(", "));
}

pub(super) fn send(map: &Compound, out: &mut Vec<u8>) {
    out.extend((map.items(0).len() as u32).to_be_bytes());
    for part in pairs(map).flat_map(<[Datum; 2]>::from) {
        part.write_sized(&DataType::Text, out);
    }
}

pub(super) fn receive(bytes: &[u8]) -> Option<Datum> {
    let mut reader = Reader::new(bytes);
    let mut pairs = Vec::new();
    for _ in 0..reader.u32().ok()? {
        let key = read_sized(&DataType::Text, &mut reader).ok().filter(|key| !key.is_null())?;
        pairs.push((key, read_sized(&DataType::Text, &mut reader).ok()?));
    }
    reader.is_empty().then(|| datum(pairs))
}
