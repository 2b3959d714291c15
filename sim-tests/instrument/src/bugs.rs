//! Reads the planted bugs from their files. `docs/simulation/bugs.md` describes the format.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde::Deserialize;

use crate::Fallible;

const FOLDER: &str = "sim-tests/bugs";
/// The numbers of bugs are below this one, as in `core/base/src/probe.rs`.
pub(crate) const BUGS: u16 = 1_000;

/// One file of bugs.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Subject {
    /// The name of the file, without its extension.
    #[serde(skip)]
    name: String,
    #[serde(rename = "bug")]
    pub(crate) bugs: Vec<Bug>,
    #[serde(default, rename = "addition")]
    pub(crate) additions: Vec<Addition>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bug {
    pub(crate) name: String,
    pub(crate) number: u16,
    description: String,
    /// The workloads with which the search begins.
    #[serde(default)]
    extras: String,
    #[serde(rename = "edit")]
    pub(crate) edits: Vec<Edit>,
}

/// The replacement of one expression.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Edit {
    /// The crate, the modules and the name of the function.
    pub(crate) function: String,
    /// The code directly before the expression.
    #[serde(default)]
    pub(crate) after: String,
    pub(crate) replace: String,
    pub(crate) with: String,
}

/// Items that only the edits use. They are appended to a module.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Addition {
    pub(crate) module: String,
    pub(crate) items: String,
}

/// Returns the subjects of the repository in `root`, by name. Fails if two bugs have the same name or number.
pub(crate) fn read(root: &Path) -> Fallible<Vec<Subject>> {
    let mut subjects = Vec::new();
    for entry in fs::read_dir(root.join(FOLDER))? {
        let path = entry?.path();
        let subject: Subject = toml::from_str(&fs::read_to_string(&path)?)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        subjects.push(Subject { name, ..subject });
    }
    subjects.sort_by(|left, right| left.name.cmp(&right.name));
    let mut names = BTreeSet::from_iter(subjects.iter().map(|subject| &subject.name));
    let mut numbers = BTreeSet::new();
    for bug in subjects.iter().flat_map(|subject| &subject.bugs) {
        if !names.insert(&bug.name) || !numbers.insert(bug.number) || BUGS <= bug.number {
            return Err(
                format!("{} needs a new name, and a new number below {BUGS}", bug.name).into()
            );
        }
    }
    Ok(subjects)
}

/// Returns the content of `bugs.tsv`, which the program `campaign` reads.
pub(crate) fn table(subjects: &[Subject]) -> String {
    let mut table = String::new();
    for subject in subjects {
        for Bug { name, number, description, extras, .. } in &subject.bugs {
            table += &format!("{number}\t{name}\t{}\t{extras}\t{description}\n", subject.name);
        }
    }
    table
}

/// Returns the source file of a module, such as `kv::raft::log`. The crate `core` is the one in `core/src`.
pub(crate) fn file_of(module: &str) -> String {
    let (package, path) = module.split_once("::").unwrap_or((module, "lib"));
    let path = path.replace("::", "/");
    match package {
        "core" => format!("core/src/{path}.rs"),
        _ => format!("core/{}/src/{path}.rs", package.replace('_', "-")),
    }
}
