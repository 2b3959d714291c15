//! Checks the manifest of a store before RocksDB opens it. RocksDB 11.8 does not end on some damaged manifests.
//!
//! # Source
//!
//! RocksDB's wiki, "Write Ahead Log File Format". A manifest has the same records.

use std::fs;
use std::path::Path;

use crate::security::encryption::DataKeys;

/// No record crosses the border of a block.
const BLOCK_BYTES: usize = 32 << 10;
/// The checksum, the length of the content, and the type.
const HEADER_BYTES: usize = 7;
/// A stored checksum is rotated, and has this number added.
const MASK: u32 = 0xa282_ead8;

/// Whether the present manifest in a folder has a complete record with a wrong checksum. RocksDB reports all other faults.
pub(super) fn is_damaged(folder: &Path, keys: Option<&DataKeys>) -> bool {
    let name = read(&folder.join("CURRENT"), keys).and_then(|name| String::from_utf8(name).ok());
    let name = name.filter(|name| name.starts_with("MANIFEST-"));
    let manifest = name.and_then(|name| read(&folder.join(name.trim_end()), keys));
    manifest.is_some_and(|bytes| bytes.chunks(BLOCK_BYTES).any(has_wrong_checksum))
}

/// Returns the plain bytes of a file.
fn read(path: &Path, keys: Option<&DataKeys>) -> Option<Vec<u8>> {
    let mut bytes = fs::read(path).ok()?;
    let Some(keys) = keys else { return Some(bytes) };
    let (nonce, content) = bytes.split_first_chunk_mut()?;
    keys.apply_to_table(nonce, nonce.len() as u64, content);
    Some(content.to_vec())
}

/// A crash can leave a part of a record, or zeros, at the end.
fn has_wrong_checksum(mut block: &[u8]) -> bool {
    while let Some(header) = block.first_chunk::<HEADER_BYTES>()
        && header[4..] != [0; 3]
    {
        let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
        let Some((record, rest)) = block.split_at_checked(HEADER_BYTES + length) else { break };
        let checksum = crc32c::crc32c(&record[HEADER_BYTES - 1..]);
        if checksum.rotate_right(15).wrapping_add(MASK).to_le_bytes() != header[..4] {
            return true;
        }
        block = rest;
    }
    false
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use shardforge_core::base::id::ShardId;

    use super::super::options::{RocksConfig, Shared};
    use super::super::store::RocksStore;
    use super::*;
    use crate::disk::tests::TempDir;

    #[test]
    fn a_changed_byte_is_damage_and_a_torn_end_is_not() {
        for is_encrypted in [false, true] {
            let dir = TempDir::new("manifest");
            let [data, key] = ["data", "key"].map(|name| dir.path().join(name));
            fs::create_dir_all(data.join("cluster/security/keys")).unwrap();
            fs::write(&key, "ab".repeat(32)).unwrap();
            fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
            let keys = DataKeys::open(&data, is_encrypted.then_some(&*key), true).unwrap();
            let shared = Shared::new(RocksConfig { keys, ..RocksConfig::default() });
            let folder = data.join("1");
            drop(RocksStore::open(&shared, &folder, ShardId(1)).unwrap());
            let name = read(&folder.join("CURRENT"), shared.keys()).unwrap();
            let path = folder.join(String::from_utf8(name).unwrap().trim_end());
            let whole = fs::read(&path).unwrap();
            let mut changed = whole.clone();
            *changed.last_mut().unwrap() ^= 1;
            let verdicts = [&whole[..], &whole[..whole.len() - 1], &changed].map(|bytes| {
                fs::write(&path, bytes).unwrap();
                is_damaged(&folder, shared.keys())
            });
            assert_eq!(verdicts, [false, false, true]);
        }
    }
}
