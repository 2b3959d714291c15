//! Each number and duration of the stateful parts is drawn by simulations, or listed in `fixed_limits.txt` with a reason.

use std::collections::BTreeSet;
use std::fs;

use crate::{rust_files, workspace};

/// The beginnings of the paths that are checked, below `core`.
const STATEFUL: &[&str] = &[
    "kv/src/",
    "src/node/",
    "sql/src/store/",
    "session/src/",
    "ddl/src/table/analyze",
    "ddl/src/index/index_job",
    "sql/src/context/vector_cache",
    "execute/src/write",
];
/// Parts of the paths of files that are not.
const SKIPPED: &[&str] = &["/tests", "/testing", "/property", "/fuzz", "/knob/", "/probe"];
/// The structs of a node's configuration.
const CONFIGURATIONS: [(&str, &str); 4] = [
    ("src/node/config.rs", "CoreConfig"),
    ("src/node/config.rs", "Tuning"),
    ("kv/src/shard/placement.rs", "Policy"),
    ("sql/src/context/server.rs", "ServerSettings"),
];

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Returns the name in `name: type …` if the type is a number, or if the declaration contains a duration.
fn numeric(declaration: &str) -> Option<&str> {
    let (name, rest) = declaration.split_once(": ").filter(|(name, _)| !name.contains(' '))?;
    let bits = rest.strip_prefix(['u', 'i', 'f']).and_then(|rest| words(rest).next());
    let is_number = bits.is_some_and(|bits| bits == "size" || bits.parse::<u8>().is_ok());
    (is_number || rest.contains("Duration")).then_some(name)
}

/// Returns the constants that a file declares, and those of `base::limit` that it uses.
fn constants(path: &str, text: &str) -> Vec<String> {
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let mut found = Vec::new();
    for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
        let constant = line.split_once("const ").and_then(|(_, rest)| numeric(rest));
        found.extend(constant.map(|name| format!("{path} {name}")));
        let used = line.split("limit::").skip(1).filter_map(|rest| words(rest).next());
        found.extend(used.map(|name| format!("base/src/limit.rs {name}")));
    }
    found
}

/// Returns the path below a folder and the text of each source file in it.
fn sources(folder: &str) -> impl Iterator<Item = (String, String)> {
    let root = workspace().join(folder);
    let mut files = Vec::new();
    rust_files(&root, &mut files);
    files.into_iter().map(move |path| {
        let below = path.strip_prefix(&root).expect("below the root").display().to_string();
        (below, fs::read_to_string(&path).expect("the source is readable"))
    })
}

#[test]
fn each_limit_is_drawn_or_fixed_for_a_reason() {
    let simulator: String = sources("io-sim/harness/src").map(|(_, text)| text).collect();
    let drawn = BTreeSet::from_iter(words(&simulator));
    let mut found = BTreeSet::new();
    for (path, text) in sources("core") {
        if STATEFUL.iter().any(|prefix| path.starts_with(prefix))
            && !SKIPPED.iter().any(|skipped_part| path.contains(skipped_part))
        {
            found.extend(constants(&path, &text));
        }
        for (_, name) in
            CONFIGURATIONS.iter().filter(|(configuration_path, _)| *configuration_path == path)
        {
            let (_, body) = text.split_once(&format!("struct {name} {{")).expect("it exists");
            let lines = body.lines().take_while(|line| *line != "}");
            let fields = lines.filter_map(|line| numeric(line.strip_prefix("    pub ")?));
            found.extend(
                fields
                    .filter(|field| !drawn.contains(field))
                    .map(|field| format!("{path} {field}")),
            );
        }
    }
    let mut fixed = BTreeSet::new();
    for paragraph in include_str!("fixed_limits.txt").split("\n\n") {
        assert!(paragraph.starts_with("# "), "no reason for {paragraph}");
        for (path, names) in paragraph.lines().skip(1).filter_map(|line| line.split_once(' ')) {
            fixed.extend(words(names).map(|name| format!("{path} {name}")));
        }
    }
    let new = &found - &fixed;
    let gone = &fixed - &found;
    assert!(new.is_empty(), "make these knobs, or add them to fixed_limits.txt: {new:#?}");
    assert!(gone.is_empty(), "remove these from fixed_limits.txt: {gone:#?}");
}

#[test]
fn constants_are_found() {
    let text = "pub(super) const A: usize = limit::B;\nconst C: Duration = D;\nconst E: &str = F;\n\
                const fn g(h: u8) {}\nmod tests {\nconst I: u8 = 1;";
    assert_eq!(constants("a", text), ["a A", "base/src/limit.rs B", "a C"]);
}
