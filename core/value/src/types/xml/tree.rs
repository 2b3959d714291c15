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
        successors(within(at + 1), move |member| within(self.0[*member].end))
    }

    /// Returns the attributes or the namespaces in a start tag.
    fn attached(&self, at: usize, kind: XmlKind) -> impl Iterator<Item = usize> {
        let all = self.members(at).take_while(|member| self.0[*member].is_attached());
        all.inspect(|_| work::charge(1)).filter(move |member| self.0[*member].kind == kind)
    }

    /// Returns the nodes of an axis of XPath, the nearest first.
    pub(super) fn axis(&self, at: usize, axis: &str) -> Vec<usize> {
        let node = &self.0[at];
        let mut names = BTreeSet::new();
        let upwards = successors(Some(at), |descendant| {
            (0 < *descendant).then_some(self.0[*descendant].parent)
        });
        let mut all: Vec<usize> = match axis {
            "self" => return vec![at],
            "attribute" => return self.attached(at, XmlKind::Attribute).collect(),
            "namespace" if node.kind == XmlKind::Element => {
                let all = upwards.flat_map(|ancestor| self.attached(ancestor, XmlKind::Namespace));
                return all
                    .filter(|namespace| names.insert(self.0[*namespace].local_name()))
                    .collect();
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
        let is_before = axis.starts_with("preceding");
        let is_after = axis.starts_with("following");
        all.retain(|candidate| match &self.0[*candidate] {
            _ if *candidate == at => axis.ends_with("self"),
            other => {
                !(other.is_attached() || is_before && at < other.end || is_after && *candidate < at)
            }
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
        let mut out = String::new();
        let mut seen = BTreeSet::new();
        let used = self.0[at..self.0[at].end].iter().map(|node| node.namespace);
        let is_outer =
            |namespace: &usize| (2..at).contains(namespace) && !self.0[*namespace].value.is_empty();
        let outer =
            Vec::from_iter(used.filter(|namespace| is_outer(namespace) && seen.insert(*namespace)));
        self.write(at, &outer, &mut out)?;
        work::charge(out.len() as u64 / 32);
        Ok(out)
    }

    fn write(&self, at: usize, outer: &[usize], out: &mut String) -> Result<(), SqlError> {
        stack::check()?;
        let name = self.0[at].name.as_str();
        let value = self.0[at].value.as_str();
        work::charge(1);
        let children = self.axis(at, "child");
        match self.0[at].kind {
            XmlKind::Document => {
                out.push_str("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
                children
                    .iter()
                    .try_for_each(|child| self.write(*child, &[], out).map(|()| out.push('\n')))?;
            }
            XmlKind::Element => {
                out.extend(["<", name]);
                // Declare the namespaces of the element, and those in `outer`, which it inherits from its ancestors.
                for namespace in self.attached(at, XmlKind::Namespace).chain(outer.iter().copied())
                {
                    let name = format!("xmlns:{}", self.0[namespace].name);
                    write_attribute(out, name.trim_end_matches(':'), &self.0[namespace].value)?;
                }
                for attribute in self.attached(at, XmlKind::Attribute) {
                    write_attribute(out, &self.0[attribute].name, &self.0[attribute].value)?;
                }
                // An element without children is one tag.
                out.push_str(if children.is_empty() { "/>" } else { ">" });
                children.iter().try_for_each(|child| self.write(*child, &[], out))?;
                out.extend(["</", name, ">"].into_iter().filter(|_| !children.is_empty()));
            }
            XmlKind::Attribute | XmlKind::Namespace | XmlKind::Text => escape(out, value, false),
            XmlKind::Cdata => {
                // A CDATA section cannot contain `]]>`, so that text is split between two sections.
                out.extend(["<![CDATA[", &value.replace("]]>", "]]]]><![CDATA[>"), "]]>"])
            }
            XmlKind::Comment => out.extend(["<!--", value, "-->"]),
            XmlKind::Instruction if value.is_empty() => out.extend(["<?", name, "?>"]),
            XmlKind::Instruction => out.extend(["<?", name, " ", value, "?>"]),
        }
        check_size(out.len())
    }
}
