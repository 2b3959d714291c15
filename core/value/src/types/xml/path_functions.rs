//! The functions of XPath 1.0.

use std::collections::BTreeMap;

use shardforge_base::error::SqlError;

use super::path::invalid_path;
use super::path_run::XPathRun;
use super::path_run::XPathValue::{self, Nodes, Number, Text, Truth};

fn round(value: f64) -> f64 {
    if value - value.floor() < 0.5 { value.floor() } else { value.ceil() }
}

impl XPathRun<'_> {
    /// Calls a function. The current node stands for a missing argument.
    pub(super) fn call(
        &self,
        name: &str,
        mut args: Vec<XPathValue>,
    ) -> Result<XPathValue, SqlError> {
        let count = args.len();
        args.extend((count == 0).then(|| Nodes(vec![self.node])));

        // The arguments are converted to strings, numbers or nodes only when the function needs them.
        let text = |at: usize| self.string(&args[at]);
        let number = |at: usize| self.number(&args[at]);
        let node = || args[0].nodes().map(|all| &self.tree.0[all.first().copied().unwrap_or(0)]);
        let checked = |text: String| self.budget.check(0).map(|()| text);
        Ok(match (name, count) {
            ("position", 0) => Number(self.place.0 as f64),
            ("last", 0) => Number(self.place.1 as f64),
            ("count", 1) => Number(args[0].nodes()?.len() as f64),
            ("name", ..2) => Text(node()?.name.clone()),
            ("local-name", ..2) => Text(node()?.local_name().to_owned()),
            ("namespace-uri", ..2) => Text(self.tree.0[node()?.namespace].value.clone()),
            ("string", ..2) => Text(text(0)),
            ("concat", 2..) => Text((0..count).map(text).map(checked).collect::<Result<_, _>>()?),
            ("starts-with", 2) => Truth(text(0).starts_with(&text(1))),
            ("contains", 2) => Truth(text(0).contains(&text(1))),
            ("substring-before", 2) => {
                Text(text(0).split_once(&text(1)).unwrap_or_default().0.into())
            }
            ("substring-after", 2) => {
                Text(text(0).split_once(&text(1)).unwrap_or_default().1.into())
            }
            ("substring", 2 | 3) => {
                let start = round(number(1));
                let range =
                    start..if count == 2 { f64::INFINITY } else { start + round(number(2)) };
                let kept = |(c, at): (char, u32)| range.contains(&f64::from(at)).then_some(c);
                Text(text(0).chars().zip(1..).filter_map(kept).collect())
            }
            ("string-length", ..2) => Number(text(0).chars().count() as f64),
            ("normalize-space", ..2) => Text(
                text(0).split_ascii_whitespace().flat_map(|word| [" ", word]).skip(1).collect(),
            ),
            ("translate", 3) => self.translate([0, 1, 2].map(text))?,
            ("boolean" | "not", 1) => Truth(args[0].truth() != (name == "not")),
            ("true" | "false", 0) => Truth(name == "true"),
            ("lang", 1) => Truth(self.has_language(&text(0))),
            ("number", ..2) => Number(number(0)),
            ("-", 1) => Number(-number(0)),
            ("sum", 1) => {
                let mut texts = args[0].nodes()?.iter().map(|at| checked(self.tree.string(*at)));
                Number(texts.try_fold(0.0, |sum, node_text| {
                    node_text.map(|node_text| sum + self.number(&Text(node_text)))
                })?)
            }
            ("floor", 1) => Number(number(0).floor()),
            ("ceiling", 1) => Number(number(0).ceil()),
            ("round", 1) => Number(round(number(0))),
            ("id", 1) => return Err(SqlError::unsupported("the function id() of XPath")),
            _ => return Err(invalid_path("Unregistered function, or invalid number of arguments")),
        })
    }

    fn translate(&self, [text, from, to]: [String; 3]) -> Result<XPathValue, SqlError> {
        self.budget.spend((text.len() + from.len()) as u64 / 4)?;
        let mut table = BTreeMap::new();
        let mut to = to.chars();
        for c in from.chars() {
            table.entry(c).or_insert(to.next());
        }
        Ok(Text(text.chars().filter_map(|c| table.get(&c).copied().unwrap_or(Some(c))).collect()))
    }

    fn has_language(&self, wanted: &str) -> bool {
        let outer = self.tree.axis(self.node, "ancestor-or-self").into_iter();
        let mut attributes = outer.flat_map(|at| self.tree.axis(at, "attribute"));
        let tag = |text: &str| text.to_ascii_lowercase() + "-";
        let found = attributes.find(|at| self.tree.0[*at].name == "xml:lang");
        found.is_some_and(|at| tag(&self.tree.string(at)).starts_with(&tag(wanted)))
    }
}
