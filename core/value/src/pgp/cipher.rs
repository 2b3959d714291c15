//! The symmetric ciphers, and the derivation of their keys from passwords.

use aes::cipher::{BlockCipherEncrypt, KeyInit};
use sha2::Digest;
use shardforge_base::error::SqlError;
use shardforge_base::rng::SecretRng;
use shardforge_base::work;

use super::packet::{PacketInput, corrupt, failure};

/// Converts data with a key and an initialization vector. The flag is set for encryption.
type Conversion = fn(&[u8], &[u8], &mut [u8], bool) -> Option<()>;

/// A cipher with its key.
pub(super) struct PgpCipher {
    pub(super) code: u8,
    pub(super) key: Vec<u8>,
    pub(super) block_len: usize,
    conversion: Conversion,
}

pub(super) fn random(len: usize, rng: &mut SecretRng) -> Vec<u8> {
    (0..len).map(|_| rng.next_u64() as u8).collect()
}

/// The mode CFB.
fn feedback<C: BlockCipherEncrypt + KeyInit>(
    key: &[u8],
    initial: &[u8],
    data: &mut [u8],
    encrypts: bool,
) -> Option<()> {
    let cipher = C::new_from_slice(key).ok()?;
    let mut state = initial.to_vec();
    state.resize(C::block_size(), 0);
    for block in data.chunks_mut(state.len()) {
        cipher.encrypt_block(state.as_mut_slice().try_into().ok()?);
        for (byte, mask) in block.iter_mut().zip(&mut state) {
            (*byte, *mask) = (*byte ^ *mask, if encrypts { *byte ^ *mask } else { *byte });
        }
    }
    Some(())
}

/// Returns the digest of `zeros` zero bytes, followed by `len` bytes of a repeated text.
fn stretched<D: Digest>(zeros: usize, text: &[u8], len: usize) -> Vec<u8> {
    let mut digest = D::new_with_prefix(vec![0; zeros]);
    let chunk = text.repeat(1 + 4_096 / text.len().max(1));
    for done in (0..len).step_by(chunk.len().max(1)) {
        digest.update(&chunk[..chunk.len().min(len - done)]);
    }
    work::charge(len as u64 / 64);
    digest.finalize().to_vec()
}

/// Returns the number of hashed bytes for its code.
pub(super) fn hashed_bytes(code: u8) -> usize {
    (16 + usize::from(code & 15)) << ((code >> 4) + 6)
}

impl PgpCipher {
    /// Creates a cipher. `key` gets the length of its keys.
    pub(super) fn new(code: u8, key: impl FnOnce(usize) -> Vec<u8>) -> Result<Self, SqlError> {
        let (key_len, block_len, conversion): (_, _, Conversion) = match code {
            2 => (24, 8, feedback::<des::TdesEde3>),
            3 => (16, 8, feedback::<cast5::Cast5>),
            4 => (16, 8, feedback::<blowfish::Blowfish>),
            7 => (16, 16, feedback::<aes::Aes128>),
            8 => (24, 16, feedback::<aes::Aes192>),
            9 => (32, 16, feedback::<aes::Aes256>),
            _ => return Err(corrupt()),
        };
        Ok(Self { code, key: key(key_len), block_len, conversion })
    }

    /// Reads the code of a cipher and a string-to-key specifier, and derives the key.
    pub(super) fn derived(input: &mut PacketInput<'_>, password: &[u8]) -> Result<Self, SqlError> {
        let code = input.byte()?;
        let mode = input.byte()?;
        let digest = match input.byte()? {
            1 => stretched::<md5::Md5>,
            2 => stretched::<sha1::Sha1>,
            8 => stretched::<sha2::Sha256>,
            9 => stretched::<sha2::Sha384>,
            10 => stretched::<sha2::Sha512>,
            _ => return Err(failure("Unsupported digest algorithm")),
        };
        let text = [input.take(if mode == 0 { 0 } else { 8 })?, password].concat();
        let len = match mode {
            0 | 1 => text.len(),
            3 => text.len().max(hashed_bytes(input.byte()?)),
            _ => return Err(failure("Bad S2K mode")),
        };
        Self::new(code, |bytes| (0..2).flat_map(|at| digest(at, &text, len)).take(bytes).collect())
    }

    /// Returns the code and the key.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        [&[self.code][..], &self.key].concat()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, SqlError> {
        Self::new(PacketInput(bytes).byte()?, |_| bytes[1..].to_vec())
    }

    /// Encrypts or decrypts. An empty initialization vector stands for zeros.
    pub(super) fn convert(
        &self,
        initial: &[u8],
        data: &[u8],
        encrypts: bool,
    ) -> Result<Vec<u8>, SqlError> {
        let mut data = data.to_vec();
        work::charge(data.len() as u64 / 16);
        (self.conversion)(&self.key, initial, &mut data, encrypts).ok_or_else(corrupt)?;
        Ok(data)
    }
}
