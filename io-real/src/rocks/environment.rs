//! The environment in which RocksDB uses its files. The other halves are `environment.cc` and `encrypted.cc`.
//!
//! It can encrypt the files, and it lets a thread read only what the page cache has (`RWF_NOWAIT` in preadv2(2)).

#![allow(unsafe_code)]

use std::ffi::c_void;
use std::sync::Arc;

use crate::security::encryption::DataKeys;

#[repr(C)]
struct Cipher {
    keys: *const c_void,
    apply: unsafe extern "C" fn(*const c_void, &[u8; 16], u64, *mut u8, usize),
    draw: extern "C" fn(&mut [u8; 16]),
}

unsafe extern "C" {
    safe fn shardforge_plain_env() -> *mut c_void;
    fn shardforge_encrypted_env(plain: *mut c_void, cipher: Cipher) -> *mut c_void;
    fn shardforge_env_handle(environment: *mut c_void) -> *mut c_void;
    /// Returns whether a read of this thread has missed since the last call.
    safe fn shardforge_allow_waits(is_allowed: bool) -> bool;
}

unsafe extern "C" fn apply(
    keys: *const c_void,
    nonce: &[u8; 16],
    offset: u64,
    data: *mut u8,
    size: usize,
) {
    // SAFETY: the keys are never freed. RocksDB passes `size` initialised bytes that no other thread uses.
    let (keys, bytes) =
        unsafe { (&*keys.cast::<DataKeys>(), std::slice::from_raw_parts_mut(data, size)) };
    keys.apply_to_table(nonce, offset, bytes);
}

extern "C" fn draw(nonce: &mut [u8; 16]) {
    crate::front::scram::random(nonce);
}

/// Creates an environment. It and its keys stay in memory until the process ends.
pub(super) fn environment(keys: Option<Arc<DataKeys>>) -> rocksdb::Env {
    let plain = shardforge_plain_env();
    let cipher = keys.map(|keys| Cipher { keys: Arc::into_raw(keys).cast(), apply, draw });
    // SAFETY: no environment is ever freed. The handle of the C interface is new, and `Env` then owns it.
    unsafe {
        let environment = cipher.map_or(plain, |cipher| shardforge_encrypted_env(plain, cipher));
        rocksdb::Env::from_raw(shardforge_env_handle(environment).cast())
    }
}

/// Runs a read of a store on memtables, the block cache and the page cache. Returns `None` if it has needed the disk.
///
/// RocksDB ignores some failed reads, such as that of a filter. So the result itself does not show each miss.
pub(super) fn from_memory<T>(read: impl FnOnce() -> T) -> Option<T> {
    /// Allows waits again after a panic.
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            shardforge_allow_waits(true);
        }
    }
    let _reset = Reset;
    shardforge_allow_waits(false);
    let result = read();
    (!shardforge_allow_waits(true)).then_some(result)
}
