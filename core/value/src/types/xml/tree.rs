//! The tree of a document, its axes, and the text of its nodes.

use std::collections::BTreeSet;
use std::iter::successors;

use shardforge_base::error::SqlError;
use shardforge_base::{stack, work};

use super::text::{escape, write_attribute};
use crate::types::bounds::check_size;

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum XmlKind {
    Document,
    Element,
    Attribute,
    /// The declaration of a namespace. Its name is the prefix.
    Namespace,
    Text,
    Cdata,
    Comment,
    Instruction,
}

pub(super) struct XmlNode {
    pub(super) kind: XmlKind,
    pub(super) name: String,
    pub(super) value: String,
    pub(super) parent: usize,
    /// The index after its last descendant.
    pub(super) end: usize,
    /// The declaration of the namespace of its name, or 0.
    pub(super) namespace: usize,
}

impl XmlNode {
    /// Whether it is a part of a start tag, and so no child.
    pub(super) fn is_attached(&self) -> bool {
        matches!(self.kind, XmlKind::Attribute | XmlKind::Namespace)
    }

    pub(super) fn is_text(&self) -> bool {
        matches!(self.kind, XmlKind::Text | XmlKind::Cdata)
    }

    pub(super) fn local_name(&self) -> &str {
        work::charge_bytes(self.name.len());
        self.name.split_once(':').map_or(&self.name, |(_, local)| local)
    }
}

/// The nodes in document order. The first two are the document and the declaration of the prefix `xml`.
pub(crate) struct XmlTree(pub(super) Vec<XmlNode>);

impl XmlTree {
    /// Returns the nodes whose parent is `at`.
    fn members(&self, at: usize) -> impl Iterator<Item = usize> {
        let within = move |next: usize| (next < self.0[at].end).then_some(next);
        successors(within(at + 1), move |own| within(self.0[*own].end))
    }

    /// Returns the attributes or the namespaces in a start tag.
    fn attached(&self, at: usize, kind: XmlKind) -> impl Iterator<Item = usize> {
        let all = self.members(at).take_while(|own| self.0[*own].is_attached());
        all.inspect(|_| work::charge(1)).filter(move |own| self.0[*own].kind == kind)
    }

    /// Returns the nodes of an axis of XPath, the nearest first.
    pub(super) fn axis(&self, at: usize, axis: &str) -> Vec<usize> {
        let (node, mut names) = (&self.0[at], BTreeSet::new());
        let upwards = successors(Some(at), |own| (0 < *own).then_some(self.0[*own].parent));
        let mut all: Vec<usize> = match axis {
            "self" => return vec![at],
            "attribute" => return self.attached(at, XmlKind::Attribute).collect(),
            "namespace" if node.kind == XmlKind::Element => {
                let all = upwards.flat_map(|own| self.attached(own, XmlKind::Namespace));
                return all.filter(|own| names.insert(self.0[*own].local_name())).collect();
            }
            "child" => self.members(at).collect(),
            "parent" => upwards.skip(1).take(1).collect(),
            "ancestor" | "ancestor-or-self" => upwards.collect(),
            "descendant" | "descendant-or-self" => (at..node.end).collect(),
            "following" => (node.end..self.0.len()).collect(),
            "preceding" => (0..at).collect(),
            _ if axis == "namespace" || at == 0 || node.is_attached() => Vec::new(),
            _ => self.members(node.parent).collect(), // siblings
        };
        work::charge(all.len() as u64 / 8);
        let (is_before, is_after) = (axis.starts_with("preceding"), axis.starts_with("following"));
        all.retain(|own| match &self.0[*own] {
            _ if *own == at => axis.ends_with("self"),
            other => !(other.is_attached() || is_before && at < other.end || is_after && *own < at),
        });
        if is_before {
            all.reverse();
        }
        all
    }

    /// Returns the string value of a node.
    pub(crate) fn string(&self, at: usize) -> String {
        let all = &self.0[at..self.0[at].end];
        let texts = all[..1].iter().chain(all[1..].iter().filter(|node| node.is_text()));
        let text = String::from_iter(texts.map(|node| node.value.as_str()));
        work::charge((1 + all.len() / 16 + text.len() / 32) as u64);
        text
    }

    /// Returns a node as XML. An element declares the outer namespaces that it uses.
    pub(crate) fn markup(&self, at: usize) -> Result<String, SqlError> {
        let (mut out, mut seen) = (String::new(), BTreeSet::new());
        let used = self.0[at..self.0[at].end].iter().map(|node| node.namespace);
        let is_outer = |own: &usize| (2..at).contains(own) && !self.0[*own].value.is_empty();
        let outer = Vec::from_iter(used.filter(|own| is_outer(own) && seen.insert(*own)));
        self.write(at, &outer, &mut out)?;
        work::charge(out.len() as u64 / 32);
        Ok(out)
    }

    fn write(&self, at: usize, outer: &[usize], out: &mut String) -> Result<(), SqlError> {
        stack::check()?;
        let (name, value) = (self.0[at].name.as_str(), self.0[at].value.as_str());
        work::charge(1);
        let children = self.axis(at, "child");
        match self.0[at].kind {
            XmlKind::Document => {
                out.push_str("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
                children
                    .iter()
                    .try_for_each(|own| self.write(*own, &[], out).map(|()| out.push('\n')))?;
            }
            XmlKind::Element => {
                out.extend(["<", name]);
                for own in self.attached(at, XmlKind::Namespace).chain(outer.iter().copied()) {
                    let name = format!("xmlns:{}", self.0[own].name);
                    write_attribute(out, name.trim_end_matches(':'), &self.0[own].value)?;
                }
                for own in self.attached(at, XmlKind::Attribute) {
                    write_attribute(out, &self.0[own].name, &self.0[own].value)?;
                }
                out.push_str(if children.is_empty() { "/>" } else { ">" });
                children.iter().try_for_each(|own| self.write(*own, &[], out))?;
                out.extend(["</", name, ">"].into_iter().filter(|_| !children.is_empty()));
            }
            XmlKind::Attribute | XmlKind::Namespace | XmlKind::Text => escape(out, value, false),
            XmlKind::Cdata => {
                out.extend(["<![CDATA[", &value.replace("]]>", "]]]]><![CDATA[>"), "]]>"])
            }
            XmlKind::Comment => out.extend(["<!--", value, "-->"]),
            XmlKind::Instruction if value.is_empty() => out.extend(["<?", name, "?>"]),
            XmlKind::Instruction => out.extend(["<?", name, " ", value, "?>"]),
        }
        check_size(out.len())
    }
}
