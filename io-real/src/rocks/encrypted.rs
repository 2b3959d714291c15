//! An environment of RocksDB that encrypts its files. The other half is `encrypted.cc`.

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
    fn shardforge_encrypted_env(cipher: Cipher) -> *mut c_void;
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
pub(super) fn environment(keys: Arc<DataKeys>) -> rocksdb::Env {
    let cipher = Cipher { keys: Arc::into_raw(keys).cast(), apply, draw };
    // SAFETY: the function returns a new handle of the C interface, which `Env` then owns.
    unsafe { rocksdb::Env::from_raw(shardforge_encrypted_env(cipher).cast()) }
}
