//! The place of a key: the identifiers of its table and its index, with which it begins.

/// Length of the table and index identifiers at the start of a key.
pub(super) const PLACE_BYTES: usize = 8;

/// Returns the table and index identifiers at the start of a key, as a number. Shorter keys get the highest number.
pub(super) fn place_of(key: &[u8]) -> u64 {
    key.first_chunk::<PLACE_BYTES>().map_or(u64::MAX, |head| u64::from_be_bytes(*head))
}
