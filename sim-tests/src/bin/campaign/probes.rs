//! The probes of an instrumented build, which `sim-tests/instrument` has inserted.

use serde::{Deserialize, Serialize};

use crate::Fallible;

/// A set of the numbers of probes.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct ProbeSet(Vec<u64>);

impl ProbeSet {
    pub(crate) fn contains(&self, probe: u16) -> bool {
        self.0.get(usize::from(probe / 64)).is_some_and(|word| word >> (probe % 64) & 1 == 1)
    }

    /// Adds the probes of `other`. Returns whether one was new.
    pub(crate) fn add(&mut self, other: &Self) -> bool {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        let is_new = self.0.iter().zip(&other.0).any(|(own_word, other)| other & !own_word != 0);
        self.0.iter_mut().zip(&other.0).for_each(|(own_word, other)| *own_word |= other);
        is_new
    }
}

impl FromIterator<u16> for ProbeSet {
    fn from_iter<I: IntoIterator<Item = u16>>(probes: I) -> Self {
        let mut words = Vec::new();
        for probe in probes.into_iter().map(usize::from) {
            words.resize(words.len().max(probe / 64 + 1), 0);
            words[probe / 64] |= 1 << (probe % 64);
        }
        Self(words)
    }
}

/// A row of `probes.tsv`.
#[derive(Clone)]
pub(crate) struct ProbeSite {
    pub(crate) number: u16,
    pub(crate) file: String,
    pub(crate) function: String,
    pub(crate) lines: Vec<u32>,
    /// For a mutant, its change and the source text.
    pub(crate) change: Option<String>,
}

/// Returns the probes of this build. An ordinary build has none.
pub(crate) fn sites() -> Fallible<Vec<ProbeSite>> {
    let Some(path) = option_env!("SHARDFORGE_PROBES") else { return Ok(Vec::new()) };
    let site = |(number, row): (u16, &str)| {
        let [kind, file, function, lines, text] = Vec::from_iter(row.split('\t'))[..] else {
            return Err(format!("{path} is damaged").into());
        };
        Ok(ProbeSite {
            number,
            file: file.to_owned(),
            function: function.to_owned(),
            lines: lines.split_terminator(',').map(str::parse).collect::<Result<_, _>>()?,
            change: (kind != "lines").then(|| format!("{kind}: {text}")),
        })
    };
    (0..=u16::MAX).zip(std::fs::read_to_string(path)?.lines()).map(site).collect()
}

/// As [`sites`], but an ordinary build gives an error.
pub(crate) fn required() -> Fallible<Vec<ProbeSite>> {
    let sites = Some(sites()?).filter(|sites| !sites.is_empty());
    Ok(sites.ok_or("this build has no mutants; use scripts/campaign.sh --probes")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_further_probe_is_new() {
        let mut all = ProbeSet::from_iter([1, 64]);
        assert!(!all.add(&ProbeSet::from_iter([64])));
        assert!(all.add(&ProbeSet::from_iter([1, 200])));
        assert_eq!(Vec::from_iter((0..999).filter(|probe| all.contains(*probe))), [1, 64, 200]);
    }
}
