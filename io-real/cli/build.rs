//! Passes flags to the linker that make the released program smaller: docs/decisions/1100.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

const FLAGS: [&str; 2] = [
    // Each crate has its own instances of generic functions. This merges equal ones. GNU ld lacks the flag.
    "-Wl,--icf=all",
    // A relocation takes a bit instead of 24 bytes. The program then needs glibc 2.36.
    "-Wl,-z,pack-relative-relocs",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        for flag in FLAGS.into_iter().filter(|flag| is_supported(flag).unwrap_or(false)) {
            println!("cargo::rustc-link-arg-bins={flag}");
        }
    }
}

/// Whether an empty program links with a flag, and then runs on this machine.
fn is_supported(flag: &str) -> Result<bool, Box<dyn std::error::Error>> {
    let program = PathBuf::from(env::var("OUT_DIR")?).join("empty");
    let source = program.with_extension("rs");
    fs::write(&source, "fn main() {}")?;

    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg(source).arg("-o").arg(&program).arg("--target").arg(env::var("TARGET")?);
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.arg(format!("-Clink-arg={flag}"));
    Ok(rustc.status()?.success() && Command::new(program).status()?.success())
}
