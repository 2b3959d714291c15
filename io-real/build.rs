//! Compiles `src/rocks/encrypted.cc` against the headers of RocksDB.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo::rerun-if-changed=src/rocks/encrypted.cc");
    #[cfg(feature = "rocksdb")]
    cc::Build::new()
        .cpp(true)
        .std("c++20")
        .define("NDEBUG", "1")
        .include(std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR")? + "/rocksdb/include")
        .file("src/rocks/encrypted.cc")
        .compile("shardforge_encrypted");
    Ok(())
}
