//! Seeded random numbers. Each component has a stream of its own.

use sha2::{Digest, Sha256};

/// The generator xoshiro256++ (Blackman and Vigna, 2019), seeded by splitmix64. Do not use it for secrets.
#[derive(Clone, Debug)]
pub struct Rng {
    state: [u64; 4],
}

fn splitmix64(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl Rng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        let mut s = seed;
        Self { state: std::array::from_fn(|_| splitmix64(&mut s)) }
    }

    /// Creates a generator from a seed and a component's name. So another draw in one component does not change the
    /// numbers of the others.
    pub fn stream(seed: u64, name: &str) -> Self {
        Self::new(seed ^ crate::map::stable_hash(name.as_bytes()))
    }

    /// Returns 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        let s = &mut self.state;
        let result = s[0].wrapping_add(s[3]).rotate_left(23).wrapping_add(s[0]);
        let t = s[1] << 17;
        s[2] ^= s[0];
        s[3] ^= s[1];
        s[1] ^= s[2];
        s[0] ^= s[3];
        s[2] ^= t;
        s[3] = s[3].rotate_left(45);
        result
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0. Uses Lemire's reduction; for the bounds in use, the bias
    /// is below 2^-32.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// Returns `true` with probability `p`.
    pub fn chance(&mut self, p: f64) -> bool {
        self.unit() < p
    }

    /// Returns a number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns a random item. Returns `None` if there are no items.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(usize::try_from(self.below(items.len() as u64)).unwrap_or(0))
    }

    /// Puts the items in random order.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            let j = usize::try_from(self.below(i as u64 + 1)).unwrap_or(0);
            items.swap(i, j);
        }
    }
}

/// The generator of `random()` after `setseed`: xoroshiro128** (Blackman and Vigna, 2019), which PostgreSQL 15 has too.
#[derive(Clone, Copy, Debug)]
pub struct SeededRng([u64; 2]);

impl SeededRng {
    /// Creates a generator from a seed between -1 and 1.
    pub fn new(seed: f64) -> Self {
        let mut state = ((seed * ((1u64 << 52) - 1) as f64) as i64).cast_unsigned();
        Self(std::array::from_fn(|_| splitmix64(&mut state)))
    }

    /// Returns a number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        let first = self.0[0];
        let mixed = self.0[0] ^ self.0[1];
        self.0 = [first.rotate_left(24) ^ mixed ^ (mixed << 16), mixed.rotate_left(37)];
        (first.wrapping_mul(5).rotate_left(7).wrapping_mul(9) >> 12) as f64 / (1u64 << 52) as f64
    }
}

/// A generator whose numbers do not reveal other ones: SHA-256 of a secret, a seed and a counter.
#[derive(Clone, Debug)]
pub struct SecretRng {
    keyed: Sha256,
    counter: u64,
    block: [u8; 32],
}

impl SecretRng {
    /// The same arguments give the same numbers.
    pub fn new(secret: &[u8; 32], seed: u64) -> Self {
        Self {
            keyed: Sha256::new().chain_update(secret).chain_update(seed.to_be_bytes()),
            counter: 0,
            block: [0; 32],
        }
    }

    /// Returns a generator for another thread. Its secret consists of the next 256 bits of this one.
    pub fn fork(&mut self) -> Self {
        let words = [(); 4].map(|()| self.next_u64().to_be_bytes());
        Self::new(&std::array::from_fn(|at| words[at / 8][at % 8]), 0)
    }

    /// Returns 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        let word = (self.counter % 4) as usize;
        if word == 0 {
            self.block =
                self.keyed.clone().chain_update(self.counter.to_be_bytes()).finalize().into();
        }
        self.counter += 1;
        u64::from_be_bytes(self.block.as_chunks().0[word])
    }
}
