//! A library with `test = false` has no unit tests, because nothing would run them.

use std::fs;

use super::{rust_files, workspace};

fn has_no_test_program(manifest: &str) -> bool {
    let library = manifest.split("\n[").find(|table| table.starts_with("lib]"));
    library.is_some_and(|table| table.lines().any(|line| line == "test = false"))
}

#[test]
fn a_library_without_a_test_program_has_no_tests() {
    let mut files = Vec::new();
    for folder in ["core", "proto", "io-real", "io-sim"] {
        rust_files(&workspace().join(folder), &mut files);
    }
    for file in files {
        let sources = file.ancestors().find(|folder| folder.ends_with("src"));
        let manifest =
            sources.and_then(|folder| fs::read_to_string(folder.with_file_name("Cargo.toml")).ok());
        if manifest.is_some_and(|manifest| has_no_test_program(&manifest)) {
            let text = fs::read_to_string(&file).unwrap();
            assert!(!text.contains("test]"), "{}: remove `test = false`", file.display());
        }
    }
}

#[test]
fn only_the_key_of_the_library_counts() {
    assert!(has_no_test_program("[package]\n[lib]\ntest = false\n[dependencies]"));
    assert!(!has_no_test_program("[package]\n[lib]\ndoctest = false\n[[bin]]\ntest = false"));
}
