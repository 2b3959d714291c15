//! The encryption functions of the extension `pgcrypto`.

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use blowfish::Blowfish;
use shardforge_base::error::{SqlError, SqlState};
use shardforge_base::work;

use super::registry::{Implementation, Outcome, invalid};
use crate::datum::Datum;
use crate::types::bounds::check_size;

/// Units of work for the preparation of a key, and bytes that are converted for one unit.
const KEY_UNITS: u64 = 300;
const BYTES_PER_UNIT: u64 = 16;
/// The units for one byte with DES, which is far slower than the other ciphers.
const DES_UNITS_PER_BYTE: u64 = 2;

declarations! {
    #[sql(15003 encrypt(BYTEA, BYTEA, TEXT) -> BYTEA, Immutable)]
    #[sql(15004 decrypt(BYTEA, BYTEA, TEXT) -> BYTEA, Immutable)]
    #[sql(15005 encrypt_iv(BYTEA, BYTEA, BYTEA, TEXT) -> BYTEA, Immutable)]
    #[sql(15006 decrypt_iv(BYTEA, BYTEA, BYTEA, TEXT) -> BYTEA, Immutable)]
    => Implementation::Session;
}

/// Returns the result of `encrypt`, `decrypt` or their forms with `_iv`. The last argument has the form
/// `algorithm[-mode][/pad:padding]`. The executor converts long data on a worker.
///
/// # Errors
///
/// 22023 for an unknown method, 39000 for a wrong length or padding, 54000 if the data is too large.
pub fn cipher_convert(function: &str, args: &[Datum]) -> Outcome {
    let data: &[u8] = args[0].get()?;
    let key: &[u8] = args[1].get()?;
    let initial: &[u8] = if let [_, _, initial, _] = args { initial.get()? } else { &[] };
    let method: &str = args[args.len() - 1].get()?;
    let method = method.to_ascii_lowercase();
    let wrong = |reason: &str| Err(invalid(&format!("Cannot use \"{method}\": {reason}")));

    // Parse the method. The defaults are the mode CBC and PKCS padding.
    let (name, options) = method.split_once('/').unwrap_or((&method, ""));
    let (algorithm, mode) = name.split_once('-').unwrap_or((name, "cbc"));
    let encrypts = function.starts_with("en");
    let mut job =
        Conversion { data, initial, encrypts, is_chained: mode == "cbc", is_padded: true };
    for option in options.split('/').filter(|option| !option.is_empty()) {
        match option.split_once(':') {
            Some(("pad", kind @ ("pkcs" | "none"))) => job.is_padded = kind == "pkcs",
            Some(("pad", _)) => return wrong("No such cipher algorithm"),
            Some(_) => return wrong("Unknown option"),
            None => return wrong("Badly formatted type"),
        }
    }

    // Charge the work before it is done.
    check_size(data.len())?;
    let bytes = data.len() as u64;
    let units =
        if algorithm.contains("des") { bytes * DES_UNITS_PER_BYTE } else { bytes / BYTES_PER_UNIT };
    work::charge(KEY_UNITS + units);

    // Run the cipher. The key is padded or cut to a length that the algorithm accepts.
    let result = match (algorithm, mode, key.len()) {
        ("aes" | "rijndael", "cbc" | "ecb", ..=16) => job.run::<Aes128>(&resized(key, 16)),
        ("aes" | "rijndael", "cbc" | "ecb", 17..=24) => job.run::<Aes192>(&resized(key, 24)),
        ("aes" | "rijndael", "cbc" | "ecb", _) => job.run::<Aes256>(&resized(key, 32)),
        // Blowfish repeats its key, and the crate needs four bytes.
        ("bf" | "blowfish", "cbc" | "ecb", len) => {
            job.run::<Blowfish>(&resized(key, len.clamp(1, 56)).repeat(if len < 4 { 4 } else { 1 }))
        }
        ("des", "cbc" | "ecb", _) => job.run::<des::Des>(&resized(key, 8)),
        ("3des" | "des3", "cbc" | "ecb", _) => job.run::<des::TdesEde3>(&resized(key, 24)),
        ("cast5", "cbc" | "ecb", len) => job.run::<cast5::Cast5>(&resized(key, len.clamp(5, 16))),
        ("bf" | "blowfish", "cfb", _) => {
            return Err(SqlError::unsupported(format!("the cipher {name}")));
        }
        _ => return wrong("No such cipher algorithm"),
    };
    result.map(|bytes| Datum::Bytea(bytes.into())).ok_or_else(|| {
        let step = if encrypts { "Encryption" } else { "Decryption" };
        SqlError::new(SqlState::new("39000"), format!("{function} error: {step} failed"))
    })
}

/// Cuts bytes to a length, or fills them with zeros.
fn resized(bytes: &[u8], len: usize) -> Vec<u8> {
    bytes.iter().copied().chain(std::iter::repeat(0)).take(len).collect()
}

struct Conversion<'a> {
    data: &'a [u8],
    /// The initialization vector.
    initial: &'a [u8],
    encrypts: bool,
    /// The mode is CBC, not ECB.
    is_chained: bool,
    is_padded: bool,
}

impl Conversion<'_> {
    /// Returns the converted data, or `None` if its length or padding is wrong.
    fn run<C: BlockCipherEncrypt + BlockCipherDecrypt + KeyInit>(
        &self,
        key: &[u8],
    ) -> Option<Vec<u8>> {
        let cipher = C::new_from_slice(key).ok()?;
        let size = C::block_size();
        let mut data = self.data.to_vec();

        // Add PKCS padding, whose bytes each contain its length.
        if self.encrypts && self.is_padded {
            let count = size - data.len() % size;
            data.resize(data.len() + count, count as u8);
        }
        if !data.len().is_multiple_of(size) {
            return None;
        }

        // CBC combines each plain block with the previous encrypted block. In ECB that mask stays zero.
        let mut previous = resized(if self.is_chained { self.initial } else { &[] }, size);
        for (at, block) in data.chunks_mut(size).enumerate() {
            if !self.encrypts {
                cipher.decrypt_block(block.try_into().ok()?);
            }
            block.iter_mut().zip(&previous).for_each(|(byte, mask)| *byte ^= mask);
            if self.encrypts {
                cipher.encrypt_block(block.try_into().ok()?);
            }
            if self.is_chained {
                previous.copy_from_slice(if self.encrypts {
                    &*block
                } else {
                    &self.data[at * size..][..size]
                });
            }
        }

        // Check and remove the padding.
        if !self.encrypts && self.is_padded {
            let count = data
                .last()
                .map(|count| usize::from(*count))
                .filter(|count| (1..=size).contains(count))?;
            let padding = data.split_off(data.len() - count);
            return padding.iter().all(|byte| usize::from(*byte) == count).then_some(data);
        }
        Some(data)
    }
}
