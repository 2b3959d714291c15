//! Writes the description of a plan as JSON, YAML or XML, in PostgreSQL's layouts.

use shardforge_base::budget;
use shardforge_parser::ast::ExplainFormat;
use shardforge_value::types::json::quote;

const XML_START: &str = "<explain xmlns=\"http://www.postgresql.org/2009/explain\">";

/// The members of an object, with their names.
pub(super) type Members = Vec<(String, PlanMember)>;

/// A value in a document.
#[derive(Clone)]
pub(super) enum PlanMember {
    /// A number or a truth value.
    Plain(String),
    Text(String),
    /// A list of texts.
    Keys(Vec<String>),
    Object(Members),
    Plans(Vec<PlanMember>),
}

/// Returns the document for the members of a statement.
pub(super) fn document(members: Members, format: ExplainFormat) -> String {
    let query = PlanMember::Object(members);
    match format {
        ExplainFormat::Xml => format!("{XML_START}\n{}</explain>", query.xml("Query", "  ")),
        ExplainFormat::Yaml => PlanMember::Plans(vec![query]).yaml("").trim_start().to_owned(),
        ExplainFormat::Json | ExplainFormat::Text => PlanMember::Plans(vec![query]).json(""),
    }
}

/// Returns the output for a statement that has no plan.
pub fn without_plan(format: ExplainFormat) -> String {
    let list = PlanMember::Plans(vec![PlanMember::Text("Utility Statement".to_owned())]);
    match format {
        ExplainFormat::Text => "Utility statements have no plan structure".to_owned(),
        ExplainFormat::Xml => format!("{XML_START}\n  <Utility-Statement />\n</explain>"),
        ExplainFormat::Yaml => list.yaml("").trim_start().to_owned(),
        ExplainFormat::Json => list.json(""),
    }
}

/// Each method gets the indentation of the value.
impl PlanMember {
    fn json(&self, pad: &str) -> String {
        let inner = deeper(pad);
        let lines =
            |all: Vec<String>| format!("\n{inner}{}\n{pad}", all.join(&format!(",\n{inner}")));
        charged(match self {
            Self::Plain(text) => text.clone(),
            Self::Text(text) => quoted(text),
            Self::Keys(all) => {
                format!("[{}]", Vec::from_iter(all.iter().map(|key| quoted(key))).join(", "))
            }
            Self::Object(all) => {
                let all =
                    all.iter().map(|(name, member)| format!("\"{name}\": {}", member.json(&inner)));
                format!("{{{}}}", lines(all.collect()))
            }
            Self::Plans(all) => {
                format!("[{}]", lines(all.iter().map(|plan| plan.json(&inner)).collect()))
            }
        })
    }

    fn yaml(&self, pad: &str) -> String {
        let inner = deeper(pad);
        charged(match self {
            Self::Plain(_) | Self::Text(_) => self.json(pad),
            Self::Keys(all) => all.iter().map(|key| format!("\n{pad}- {}", quoted(key))).collect(),
            Self::Object(all) => all
                .iter()
                .map(|(name, member)| format!("\n{pad}{name}: {}", member.yaml(&inner)))
                .collect(),
            Self::Plans(all) => all
                .iter()
                .map(|plan| format!("\n{pad}- {}", plan.yaml(&inner).trim_start()))
                .collect(),
        })
    }

    fn xml(&self, name: &str, pad: &str) -> String {
        let tag = name
            .replace(|character: char| !character.is_ascii_alphanumeric() && character != '_', "-");
        let inner = deeper(pad);
        let lines = |all: String| format!("\n{all}{pad}");
        let content = match self {
            Self::Plain(text) | Self::Text(text) => text
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
                .replace('\0', ""),
            Self::Keys(all) => {
                lines(all.iter().map(|key| Self::Text(key.clone()).xml("Item", &inner)).collect())
            }
            Self::Object(all) => {
                lines(all.iter().map(|(name, member)| member.xml(name, &inner)).collect())
            }
            Self::Plans(all) => lines(all.iter().map(|plan| plan.xml("Plan", &inner)).collect()),
        };
        charged(format!("{pad}<{tag}>{content}</{tag}>\n"))
    }
}

fn deeper(pad: &str) -> String {
    charged(format!("{pad}  "))
}

fn charged(text: String) -> String {
    budget::build(text.len());
    text
}

/// The names of internal functions begin with a zero byte.
fn quoted(text: &str) -> String {
    let mut out = String::new();
    quote(&mut out, &text.replace('\0', ""));
    out
}
