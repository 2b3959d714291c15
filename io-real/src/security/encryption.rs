//! Encryption of files. `docs/decisions/0280-encryption-at-rest.md` has the reasons for the three modes.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs, io};

use aes::Aes256;
use aes::cipher::{InnerIvInit, KeyInit, StreamCipher, StreamCipherSeek};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use xts_mode::Xts128;

use super::{Fallible, read_secret};
use crate::disk::write_durably;
use crate::front::scram::random;

/// The first bytes of sealed data. The last one is the version of the format.
pub const SEALED: &[u8] = b"SFSEALED1";
const KEY_BYTES: usize = 32;
/// Batches of the log consist of whole sectors.
const SECTOR_BYTES: usize = 4_096;

/// Keys for AES-256-GCM. The first one encrypts, and all decrypt.
pub struct KeyRing(Vec<LessSafeKey>);

fn sealing_key(bytes: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, bytes).ok().map(LessSafeKey::new)
}

impl KeyRing {
    /// Reads a file with 64 hexadecimal digits in each line.
    pub fn read(path: &Path) -> Fallible<Self> {
        let parse = |line: &str| {
            let bytes = (0..line.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(line.get(at..at + 2)?, 16).ok());
            sealing_key(&bytes.collect::<Option<Vec<_>>>()?)
        };
        let keys: Option<Vec<_>> = read_secret(path)?.split_whitespace().map(parse).collect();
        Ok(Self(keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
            format!("{}: each line must have 64 hexadecimal digits", path.display())
        })?))
    }

    /// A new key that is stored nowhere.
    pub fn temporary() -> Self {
        let mut key = [0; KEY_BYTES];
        random(&mut key);
        Self(sealing_key(&key).into_iter().collect())
    }

    /// Encrypts and authenticates bytes, together with their name.
    pub fn seal(&self, name: &str, plain: &[u8]) -> io::Result<Vec<u8>> {
        let mut nonce = [0; NONCE_LEN];
        random(&mut nonce);
        let mut sealed = [SEALED, &nonce, plain].concat();
        let tag = self.0[0]
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(name),
                &mut sealed[SEALED.len() + NONCE_LEN..],
            )
            .map_err(|_| io::Error::other("too many bytes to encrypt"))?;
        sealed.extend_from_slice(tag.as_ref());
        Ok(sealed)
    }

    /// Returns the plain bytes and the position of their key. `None` if no key fits, or if a byte has changed.
    pub fn unseal(&self, name: &str, sealed: &[u8]) -> Option<(Vec<u8>, usize)> {
        let (nonce, body) = sealed.strip_prefix(SEALED)?.split_first_chunk()?;
        self.0.iter().zip(0..).find_map(|(key, position)| {
            let mut plain = body.to_vec();
            let length = key
                .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut plain)
                .ok()?
                .len();
            plain.truncate(length);
            Some((plain, position))
        })
    }
}

/// The keys of one data directory.
pub struct DataKeys {
    tables: Aes256,
    log: Xts128<Aes256>,
}

impl fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataKeys")
    }
}

impl DataKeys {
    /// Reads the keys of a data directory, or creates them if it `is_new`. Afterwards they are stored under the first
    /// key of `key_file`. Returns `None` if the directory is not encrypted.
    pub fn open(data: &Path, key_file: Option<&Path>, is_new: bool) -> Fallible<Option<Arc<Self>>> {
        const NAME: &str = "cluster/security/keys/data.key";
        let stored = data.join(NAME);
        let is_encrypted = fs::exists(&stored)?;
        let key_file = match key_file {
            None if is_encrypted => {
                return Err("the data is encrypted: set security.encryption_key_path".into());
            }
            None => return Ok(None),
            Some(file) => file,
        };
        let ring = KeyRing::read(key_file)?;
        if key_file.canonicalize()?.starts_with(data.canonicalize()?) {
            return Err("the key file must be outside the data directory".into());
        }

        // Decrypt the stored data keys, or draw new ones for a new directory.
        let mut keys = [[0; KEY_BYTES]; 3];
        let is_stored = if is_encrypted {
            let opened = ring
                .unseal(NAME, &fs::read(&stored)?)
                .filter(|(plain, _)| plain.len() == size_of_val(&keys));
            let (plain, position) = opened
                .ok_or_else(|| format!("no key in {} decrypts {NAME}", key_file.display()))?;
            keys.as_flattened_mut().copy_from_slice(&plain);
            position == 0
        } else if is_new {
            random(keys.as_flattened_mut());
            false
        } else {
            return Err("the data is not encrypted: restore a backup into a new cluster".into());
        };

        // Store the keys if they are new, or were encrypted under a key other than the first.
        if !is_stored {
            write_durably(&stored, &ring.seal(NAME, keys.as_flattened())?)?;
            tracing::info!("the data keys are now stored under the first key of the key file");
        }
        let [tables, log, tweaks] = keys.map(|key| Aes256::new(&key.into()));
        Ok(Some(Arc::new(Self { tables, log: Xts128::new(log, tweaks) })))
    }

    /// Encrypts or decrypts a part of a file that is written only once (AES-256-CTR).
    pub fn apply_to_table(&self, nonce: &[u8; 16], offset: u64, bytes: &mut [u8]) {
        let mut stream =
            ctr::Ctr128BE::from_core(ctr::CtrCore::inner_iv_init(&self.tables, nonce.into()));
        stream.seek(offset);
        stream.apply_keystream(bytes);
    }

    /// Encrypts sectors of a segment (AES-256-XTS). Panics for a part of a sector.
    pub fn encrypt_log(&self, segment: u64, offset: u64, bytes: &[u8]) -> Vec<u8> {
        assert!(
            offset.is_multiple_of(SECTOR_BYTES as u64) && bytes.len().is_multiple_of(SECTOR_BYTES)
        );
        let mut bytes = bytes.to_vec();
        for (sector, number) in
            bytes.as_chunks_mut::<SECTOR_BYTES>().0.iter_mut().zip(offset / SECTOR_BYTES as u64..)
        {
            self.log.encrypt_sector(sector, tweak(segment, number).into());
        }
        bytes
    }

    /// Decrypts a whole segment. Sectors that were never written stay zero.
    pub fn decrypt_log(&self, segment: u64, bytes: &mut [u8]) {
        for (sector, number) in bytes.as_chunks_mut::<SECTOR_BYTES>().0.iter_mut().zip(0..) {
            if *sector != [0; SECTOR_BYTES] {
                self.log.decrypt_sector(sector, tweak(segment, number).into());
            }
        }
    }
}

fn tweak(segment: u64, sector: u64) -> [u8; 16] {
    (u128::from(segment) << 64 | u128::from(sector)).to_le_bytes()
}
