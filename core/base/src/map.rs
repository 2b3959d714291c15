//! Hash maps without ambient randomness.
//!
//! The maps of `std` have random seeds. They would break the rule that a seed of the simulator always gives the same
//! run. Use `BTreeMap` where the order matters, and these maps where speed does.
//!
//! A client could choose keys that collide in a [`FixedMap`]. Such keys belong in a [`KeyedMap`].

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, Hasher};
use std::sync::OnceLock;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A hasher with a fixed seed. It uses one folded multiplication for each word, as wyhash and foldhash do.
///
/// A plain multiplication changes only higher bits. Most keys differ in the last byte of a big-endian number, which
/// is the highest byte of a word. Their hashes would differ in eight bits only.
#[derive(Clone, Copy)]
pub struct FixedHasher(u64);

/// An odd number with about as many ones as zeros: digits of pi, as in foldhash.
const MULTIPLIER: u64 = 0x243f_6a88_85a3_08d3;
const START: u64 = 0x1319_8a2e_0370_7344;
const FINISH: u64 = 0xa409_3822_299f_31d1;

impl Default for FixedHasher {
    fn default() -> Self {
        Self(START)
    }
}

impl FixedHasher {
    fn mix(&mut self, word: u64) {
        self.0 = folded(self.0 ^ word, MULTIPLIER);
    }
}

/// Combines the two halves of the product with XOR, so that every bit of `a` affects low and high bits.
fn folded(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ ((product >> 64) as u64)
}

impl Hasher for FixedHasher {
    fn finish(&self) -> u64 {
        // Hash tables use the top seven bits as tags. Without this step, the tags of consecutive numbers would hardly
        // differ.
        folded(self.0, FINISH)
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.mix(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            self.mix(u64::from_le_bytes(word) ^ ((rest.len() as u64) << 56));
        }
    }

    fn write_u8(&mut self, n: u8) {
        self.mix(u64::from(n));
    }

    fn write_u32(&mut self, n: u32) {
        self.mix(u64::from(n));
    }

    fn write_u64(&mut self, n: u64) {
        self.mix(n);
    }

    fn write_usize(&mut self, n: usize) {
        self.mix(n as u64);
    }
}

/// A hash map with a fixed hasher. Use it only if clients cannot choose the keys freely or the size is limited.
pub type FixedMap<K, V> = HashMap<K, V, BuildHasherDefault<FixedHasher>>;
/// A hash set with a fixed hasher.
pub type FixedSet<K> = HashSet<K, BuildHasherDefault<FixedHasher>>;

/// A hash map for keys that clients choose. No result may depend on its order.
pub type KeyedMap<K, V> = HashMap<K, V, HashKey>;
/// A hash set for keys that clients choose. No result may depend on its order.
pub type KeyedSet<K> = HashSet<K, HashKey>;

static HASH_KEY: OnceLock<HashKey> = OnceLock::new();

/// The secret of the hash tables whose keys come from clients. It is an input of the process: the server installs a random
/// one, and simulations use a constant. Its hashes are neither stored nor sent.
#[derive(Clone, Copy)]
pub struct HashKey(u64);

impl HashKey {
    /// Sets the key of all threads.
    ///
    /// # Panics
    ///
    /// If a key was set or used before.
    pub fn install(secret: u64) {
        assert!(HASH_KEY.set(Self(secret)).is_ok(), "the hash key is in use already");
    }

    /// Returns the hash of a string. xxh3 is faster for short ones.
    #[inline]
    pub fn hash_bytes(self, bytes: &[u8]) -> u64 {
        if bytes.len() <= 16 { xxh3_64_with_seed(bytes, self.0) } else { self.hash_one(bytes) }
    }
}

impl Default for HashKey {
    #[inline]
    fn default() -> Self {
        *HASH_KEY.get_or_init(|| Self(START))
    }
}

impl BuildHasher for HashKey {
    type Hasher = FixedHasher;

    #[inline]
    fn build_hasher(&self) -> FixedHasher {
        FixedHasher(self.0)
    }
}

/// Returns a 64-bit hash (xxh3) that never changes, for random seeds and for checksums of test runs.
pub fn stable_hash(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::hash::Hash;

    use super::*;

    fn hash(value: &impl Hash) -> u64 {
        let mut hasher = FixedHasher::default();
        value.hash(&mut hasher);
        hasher.finish()
    }

    /// Returns how many slots and how many tags the hashes use in a table with 4,096 slots.
    fn spread(hashes: impl Iterator<Item = u64>) -> (usize, usize) {
        let mut places = BTreeSet::new();
        let mut tags = BTreeSet::new();
        for hash in hashes {
            places.insert(hash & 0xfff);
            tags.insert(hash >> 57);
        }
        (places.len(), tags.len())
    }

    #[test]
    fn keys_that_differ_in_one_byte_use_the_whole_table() {
        for at in 0..20 {
            let keys = (0..=255_u8).map(|byte| {
                let mut key = [7_u8; 20];
                key[at] = byte;
                hash(&key.as_slice())
            });
            let (places, tags) = spread(keys);
            // On average, 256 random hashes use 248 of 4,096 slots and 111 of 128 tags.
            assert!(235 < places && 90 < tags, "byte {at}: {places} places, {tags} tags");
        }
    }

    #[test]
    fn keys_that_collide_without_the_secret_use_the_whole_table() {
        // The second word cancels the state after the first one.
        let keys = (0..256_u64).map(|first| (first, folded(START ^ first, MULTIPLIER)));
        assert_eq!(spread(keys.clone().map(|key| hash(&key))), (1, 1));
        let (places, tags) = spread(keys.map(|key| HashKey(stable_hash(b"secret")).hash_one(key)));
        assert!(235 < places && 90 < tags, "{places} places, {tags} tags");
    }

    #[test]
    fn numbers_in_a_row_use_the_whole_table() {
        for shift in [0, 8, 32, 48, 56] {
            let (places, tags) = spread((0..256_u64).map(|number| hash(&(number << shift))));
            assert!(235 < places && 90 < tags, "shift {shift}: {places} places, {tags} tags");
        }
    }
}
