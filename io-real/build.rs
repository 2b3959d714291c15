//! Compiles the C++ files in `src/rocks` against the headers of RocksDB.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo::rerun-if-changed=src/rocks/encrypted.cc");
    println!("cargo::rerun-if-changed=src/rocks/environment.cc");
    println!("cargo::rerun-if-changed=src/rocks/recent.cc");
    #[cfg(feature = "rocksdb")]
    cc::Build::new()
        .cpp(true)
        .std("c++20")
        .define("NDEBUG", "1")
        .include(std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR")? + "/rocksdb/include")
        .files(["src/rocks/encrypted.cc", "src/rocks/environment.cc", "src/rocks/recent.cc"])
        .compile("shardforge_encrypted");
    Ok(())
}
