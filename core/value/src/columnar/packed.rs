//! Compressed vectors for the column cache: words as distances from their minimum, strings in a dictionary.

use std::sync::Arc;

use super::column::{NullBitmap, Strings, Vector, VectorData};
use super::word::WordKind;
use shardforge_base::map::KeyedMap;

/// Unsigned numbers in the fewest bytes that hold the largest.
#[derive(Debug)]
enum Narrow {
    One(Box<[u8]>),
    Two(Box<[u16]>),
    Four(Box<[u32]>),
    Eight(Box<[u64]>),
}

impl Narrow {
    fn new(numbers: impl Iterator<Item = u64> + Clone) -> Self {
        match numbers.clone().max().unwrap_or(0) {
            0..=0xff => Self::One(numbers.map(|n| n as u8).collect()),
            0x100..=0xffff => Self::Two(numbers.map(|n| n as u16).collect()),
            0x1_0000..=0xffff_ffff => Self::Four(numbers.map(|n| n as u32).collect()),
            _ => Self::Eight(numbers.collect()),
        }
    }

    fn read<T>(&self, rows: Option<&[u32]>, widen: impl Fn(u64) -> T) -> Vec<T> {
        fn pick<N: Copy + Into<u64>, T>(
            all: &[N],
            rows: Option<&[u32]>,
            widen: impl Fn(u64) -> T,
        ) -> Vec<T> {
            match rows {
                Some(rows) => rows.iter().map(|row| widen(all[*row as usize].into())).collect(),
                None => all.iter().map(|number| widen((*number).into())).collect(),
            }
        }
        match self {
            Self::One(all) => pick(all, rows, widen),
            Self::Two(all) => pick(all, rows, widen),
            Self::Four(all) => pick(all, rows, widen),
            Self::Eight(all) => pick(all, rows, widen),
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            Self::One(all) => all.len(),
            Self::Two(all) => 2 * all.len(),
            Self::Four(all) => 4 * all.len(),
            Self::Eight(all) => 8 * all.len(),
        }
    }
}

#[derive(Debug)]
enum Packing {
    Words(WordKind, i64, Narrow),
    Texts(Arc<Strings>, Narrow, u32),
    Plain(Vector),
}

/// A compressed vector.
#[derive(Debug)]
pub struct PackedVector {
    len: usize,
    nulls: NullBitmap,
    packing: Packing,
}

/// Strings with more distinct values are stored without a dictionary.
const DICTIONARY_MAX: usize = 256;

fn dictionary(ids: &[u32], strings: &Strings, width: u32) -> Option<Packing> {
    let mut known = KeyedMap::default();
    let mut distinct = Strings::default();
    let mut codes = Vec::with_capacity(ids.len());
    for id in ids {
        let text = strings.get(*id);
        codes.push(u64::from(*known.entry(text).or_insert_with(|| distinct.push(text))));
        if DICTIONARY_MAX < known.len() {
            return None;
        }
    }
    Some(Packing::Texts(Arc::new(distinct), Narrow::new(codes.iter().copied()), width))
}

impl PackedVector {
    /// Returns some of its rows and of those of `more`, whose numbers follow its own.
    pub fn spliced(&self, more: &Vector, rows: &[u32]) -> Self {
        let mut all = self.unpack(None);
        all.append(more);
        let chosen = all.gather(rows);
        if matches!(chosen.data, VectorData::Words(..)) {
            return Self::new(&chosen);
        }
        // A copy does not keep the strings of the other rows.
        let mut copy = Vector::default();
        copy.append(&chosen);
        Self::new(&copy)
    }

    /// Compresses a vector.
    pub fn new(vector: &Vector) -> Self {
        let packing = match &vector.data {
            VectorData::Words(kind, words) => {
                let least = words.iter().copied().min().unwrap_or(0);
                Packing::Words(
                    *kind,
                    least,
                    Narrow::new(words.iter().map(|word| word.abs_diff(least))),
                )
            }
            // A clone has no spare capacity.
            VectorData::Texts(ids, strings, width) => dictionary(ids, strings, *width)
                .unwrap_or_else(|| {
                    Packing::Texts(
                        Arc::new(Strings::clone(strings)),
                        Narrow::new(ids.iter().map(|id| u64::from(*id))),
                        *width,
                    )
                }),
            VectorData::Same(_) | VectorData::Datums(..) => Packing::Plain(vector.clone()),
        };
        Self { len: vector.len, nulls: vector.nulls.clone(), packing }
    }

    /// Returns the values of some rows, or of all.
    pub(super) fn unpack(&self, rows: Option<&[u32]>) -> Vector {
        let data = match &self.packing {
            Packing::Words(kind, least, all) => VectorData::Words(
                *kind,
                all.read(rows, |distance| least.wrapping_add_unsigned(distance)),
            ),
            Packing::Texts(strings, all, width) => {
                VectorData::Texts(all.read(rows, |id| id as u32), Arc::clone(strings), *width)
            }
            Packing::Plain(vector) => {
                return rows.map_or_else(|| vector.clone(), |rows| vector.gather(rows));
            }
        };
        Vector {
            len: rows.map_or(self.len, <[u32]>::len),
            data,
            nulls: rows.map_or_else(|| self.nulls.clone(), |rows| self.nulls.gather(rows)),
        }
    }

    /// Returns its memory in bytes.
    pub fn size_bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.packing {
                Packing::Words(_, _, all) => all.size_bytes(),
                Packing::Texts(strings, all, _) => strings.size_bytes() + all.size_bytes(),
                Packing::Plain(vector) => vector.size_bytes(),
            }
    }
}
