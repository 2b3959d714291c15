//! The planted bugs of this build, which `sim-tests/instrument` has taken from `sim-tests/bugs`.

use crate::Fallible;

/// A row of `bugs.tsv`.
pub(crate) struct Bug {
    /// `7` for B07.
    pub(crate) number: u16,
    name: String,
    /// The name of its file.
    subject: String,
    /// The workloads with which its search begins.
    pub(crate) extras: Option<String>,
    pub(crate) description: String,
}

impl Bug {
    /// Whether `name` is its name, or its number as in `B07`.
    fn is_named(&self, name: &str) -> bool {
        self.name == name || name.trim_start_matches('B').parse() == Ok(self.number)
    }
}

/// Returns all bugs. Fails in an ordinary build, which has none.
fn all() -> Fallible<Vec<Bug>> {
    let path = option_env!("SHARDFORGE_BUGS")
        .ok_or("this build has no planted bugs; use scripts/campaign.sh")?;
    let bug = |row: &str| {
        let [number, name, subject, extras, description] = Vec::from_iter(row.split('\t'))[..]
        else {
            return Err(format!("{path} is damaged").into());
        };
        let extras = Some(extras).filter(|extras| !extras.is_empty());
        Ok(Bug {
            number: number.parse()?,
            name: name.to_owned(),
            subject: subject.to_owned(),
            extras: extras
                .map(crate::case::workload_names)
                .transpose()
                .map_err(|error| format!("{name}: {error}"))?,
            description: description.to_owned(),
        })
    };
    std::fs::read_to_string(path)?.lines().map(bug).collect()
}

fn unknown(name: &str) -> String {
    format!("sim-tests/bugs has no {name}")
}

/// Returns the number of a bug.
pub(crate) fn bug_number(name: &str) -> Fallible<u16> {
    let bug = all()?.into_iter().find(|bug| bug.is_named(name));
    Ok(bug.ok_or_else(|| unknown(name))?.number)
}

/// Returns the bugs that have one of these names or subjects. Without a name it returns all.
pub(crate) fn select(names: &[String]) -> Fallible<Vec<Bug>> {
    let mut bugs = all()?;
    let selects = |name: &String, bug: &Bug| bug.is_named(name) || bug.subject == *name;
    if let Some(name) = names.iter().find(|name| !bugs.iter().any(|bug| selects(name, bug))) {
        return Err(unknown(name).into());
    }
    bugs.retain(|bug| names.is_empty() || names.iter().any(|name| selects(name, bug)));
    Ok(bugs)
}
