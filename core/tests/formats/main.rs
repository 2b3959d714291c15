//! Checks every stored or exchanged record against samples: bytes that a program with this version has written.
//!
//! `formats/<format>/<version>.bin` is the sample of a version. Each version that `base::format` lists as supported
//! must have one, and it must be decoded to the expected value. The present encoding must equal the newest sample.
//! `UPDATE=1` writes a missing sample. Until the first release, remove the sample of a changed record and raise the marker.

#![allow(unreachable_pub, reason = "the module is this binary's own")]

mod changes;
mod cluster;
mod damage;
mod fragments;
mod objects;
mod spills;
mod values;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use shardforge_core::base::format::{ALL, DATA_DIRECTORY, Format};

/// How a format is checked.
pub struct Case {
    format: Format,
    /// Encodes the expected value.
    encode: Box<dyn Fn() -> Vec<u8>>,
    /// Decodes a sample. Returns the value if it is not the expected one.
    check: Box<Check>,
}

type Check = dyn Fn(&[u8]) -> Result<(), String>;

fn sample(format: Format, version: u8) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("formats").join(format.name);
    folder.join(format!("{version}.bin"))
}

fn check(case: &Case) -> Result<(), String> {
    let Format { name, version: newest, oldest } = case.format;
    let encoded = (case.encode)();
    let present = sample(case.format, newest);
    if !present.exists() && std::env::var_os("UPDATE").is_some() {
        fs::create_dir_all(present.parent().unwrap()).unwrap();
        fs::write(present, &encoded).unwrap();
    }
    for version in oldest..=newest {
        let bytes = fs::read(sample(case.format, version))
            .map_err(|e| format!("{name} {version} has no sample: {e}"))?;
        (case.check)(&bytes).map_err(|found| format!("{name} {version} is decoded as {found}"))?;
        if version == newest && encoded != bytes {
            return Err(format!(
                "the encoding of {name} has changed: follow the steps in docs/internals/formats.md\nnow    {encoded:02x?}\nsample {bytes:02x?}"
            ));
        }
    }
    Ok(())
}

#[test]
fn every_version_is_decoded_and_the_newest_is_written() {
    let cases: Vec<Case> =
        values::cases().into_iter().chain(spills::cases()).chain([fragments::case()]).collect();
    let errors: Vec<String> = cases.iter().filter_map(|case| check(case).err()).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    let checked: BTreeSet<&str> = cases.iter().map(|case| case.format.name).collect();
    // The server's tests check the directory.
    let missing = |format: &&Format| !checked.contains(format.name) && **format != DATA_DIRECTORY;
    let missing: Vec<_> = ALL.iter().filter(missing).collect();
    assert!(missing.is_empty(), "formats without a case in formats/values.rs: {missing:?}");
}

#[test]
fn formats_have_names_of_their_own_and_supported_versions() {
    let names: BTreeSet<&str> = ALL.iter().map(|format| format.name).collect();
    assert_eq!(names.len(), ALL.len(), "two formats share a name");
    for format in ALL {
        assert!(0 < format.oldest && format.oldest <= format.version, "{format:?}");
        assert!(!format.supports(format.version + 1) && !format.supports(format.oldest - 1));
    }
}

/// Rows of the table in `docs/internals/formats.md`: `| name | version | oldest version | content |`.
#[test]
fn the_documentation_lists_the_same_formats() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/formats.md");
    let page = fs::read_to_string(page).unwrap();
    let rows = page.lines().filter_map(|line| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let ["", name, version, oldest, _, ""] = cells.as_slice() else { return None };
        let name = name.strip_prefix('`')?.strip_suffix('`')?;
        Some((name.to_owned(), version.parse().ok()?, oldest.parse().ok()?))
    });
    let listed: Vec<(String, u8, u8)> = rows.collect();
    let table = ALL.iter().map(|f| (f.name.to_owned(), f.version, f.oldest));
    assert_eq!(
        listed,
        table.collect::<Vec<_>>(),
        "docs/internals/formats.md differs from base::format"
    );
}
