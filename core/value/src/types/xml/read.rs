//! Checks that a text is well-formed, and builds its tree. `xmlparser` finds the tokens. External entities are empty.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;
use xmlparser::{ElementEnd, EntityDefinition, Reference, StrSpan, Stream, Token, Tokenizer};

use super::text::{BLANKS, DeclaredXml};
use super::tree::{XmlKind, XmlNode, XmlTree};
use crate::types::bounds::check_size;

/// Maximum nesting depths of elements and of entities.
const DEPTH_MAX: usize = 256;
const ENTITY_DEPTH_MAX: usize = 16;
/// Maximum length of the texts of all references to entities. Each reference adds a fixed length.
const EXPANDED_BYTES_MAX: usize = 4 << 20;
const REFERENCE_BYTES: usize = 16;
/// Maximum number of nodes in memory.
const NODES_MAX: usize = 400_000;

/// The error is the reason why a text is not well-formed.
type Checked = Result<(), String>;

/// Checks a document or content.
///
/// # Errors
///
/// 2200M or 2200N if it is not well-formed.
pub(crate) fn check(text: &str, is_document: bool) -> Result<(), SqlError> {
    let (state, message) = if is_document {
        ("2200M", "invalid XML document")
    } else {
        ("2200N", "invalid XML content")
    };
    Reader::default().read(text, is_document, state, message).map(drop)
}

/// Returns the tree of a document.
///
/// # Errors
///
/// 2200M if it is not well-formed or has an undeclared prefix, 54000 if it has too many nodes.
pub(crate) fn parse(text: &str) -> Result<XmlTree, SqlError> {
    let reader = Reader { builds: true, ..Reader::default() };
    reader.read(text, true, "2200M", "could not parse XML document")
}

#[derive(Default)]
struct Reader {
    /// Whether the tree is needed. Otherwise only the open elements are kept.
    builds: bool,
    nodes: Vec<XmlNode>,
    /// The innermost open element, and its depth.
    open: usize,
    depth: usize,
    has_element: bool,
    /// The declarations of each prefix, with the innermost one last.
    prefixes: BTreeMap<String, Vec<usize>>,
    entities: BTreeMap<String, Rc<str>>,
    has_external_entities: bool,
    expanded_bytes: usize,
}

fn require(holds: bool, reason: &str) -> Checked {
    if holds { Ok(()) } else { Err(reason.to_owned()) }
}

fn qualified(prefix: StrSpan<'_>, local: StrSpan<'_>) -> String {
    [prefix.as_str(), if prefix.is_empty() { "" } else { ":" }, local.as_str()].concat()
}

/// Reads the reference at the start of a text. Returns it with the rest.
fn reference(text: &str) -> Result<(Reference<'_>, &str), String> {
    let mut stream = Stream::from(text);
    let found = stream.consume_reference().map_err(|error| error.to_string())?;
    let (reference_text, rest) = text.split_at(stream.pos());
    // `xmlparser` returns U+FFFD for a number that is no character.
    let is_written = || {
        ["fffd;", "65533;"]
            .contains(&reference_text.to_lowercase().trim_start_matches(['&', '#', 'x', '0']))
    };
    require(found != Reference::Char('\u{fffd}') || is_written(), "A character is invalid.")?;
    Ok((found, rest))
}

impl Reader {
    fn read(
        mut self,
        text: &str,
        is_document: bool,
        state: &str,
        message: &str,
    ) -> Result<XmlTree, SqlError> {
        check_size(text.len())?;
        work::charge(text.len() as u64 / 16);
        let body = DeclaredXml::of(text.trim_start_matches('\u{feff}')).body;
        let outcome = self.whole(&body.replace("\r\n", "\n").replace('\r', "\n"), is_document);
        if NODES_MAX < self.nodes.len() {
            let message = format!("an XML document can have at most {NODES_MAX} nodes");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        outcome.map_err(|reason| SqlError::new(SqlState::new(state), message).detail(reason))?;
        self.nodes[0].end = self.nodes.len();
        Ok(XmlTree(self.nodes))
    }

    fn whole(&mut self, body: &str, is_document: bool) -> Checked {
        self.push(XmlKind::Document, String::new(), "");
        self.push(XmlKind::Namespace, "xml".into(), "http://www.w3.org/XML/1998/namespace");
        self.prefixes.insert("xml".into(), vec![1]);
        // Content with a DOCTYPE must be a document.
        let first = Tokenizer::from(body).flatten().find(|token| {
            !matches!(token, Token::Comment { .. } | Token::ProcessingInstruction { .. })
        });
        if !is_document && !matches!(first, Some(Token::DtdStart { .. } | Token::EmptyDtd { .. })) {
            return self.tokens(Tokenizer::from_fragment(body, 0..body.len()), 0);
        }
        self.tokens(Tokenizer::from(body), 0)?;
        require(self.has_element, "The document has no element.")
    }

    fn push(&mut self, kind: XmlKind, name: String, value: &str) {
        let parent = self.open;
        let end = self.nodes.len() + 1;
        let value = value.to_owned();
        self.nodes.push(XmlNode { kind, name, value, parent, end, namespace: 0 });
    }

    /// Adds a node without children. Adjacent texts become one.
    fn leaf(&mut self, kind: XmlKind, name: &str, value: &str) {
        let is_text = matches!(kind, XmlKind::Text | XmlKind::Cdata);
        match self.nodes.last_mut() {
            _ if !self.builds || kind == XmlKind::Text && value.is_empty() => {}
            Some(last) if is_text && (last.kind, last.parent) == (kind, self.open) => {
                last.value.push_str(value)
            }
            _ => self.push(kind, name.to_owned(), value),
        }
    }

    /// Reads the whole text, or that of an entity within `level` others.
    fn tokens(&mut self, tokens: Tokenizer<'_>, level: usize) -> Checked {
        // Each element that begins in this text must also end in it, so `outer` must be the open element at the end.
        let outer = self.open;
        let mut is_dtd = false;
        for token in tokens {
            work::charge(1);
            require(self.nodes.len() <= NODES_MAX, "There are too many nodes.")?;
            match token.map_err(|error| error.to_string())? {
                Token::Declaration { .. } => return Err("The declaration is invalid.".into()),
                Token::Comment { .. } | Token::ProcessingInstruction { .. } if is_dtd => {}
                Token::ProcessingInstruction { target, content, .. } => {
                    require(!target.eq_ignore_ascii_case("xml"), "The declaration is invalid.")?;
                    self.leaf(
                        XmlKind::Instruction,
                        &target,
                        content.map_or("", |content| content.as_str()),
                    );
                }
                Token::Comment { text, .. } => self.leaf(XmlKind::Comment, "", &text),
                Token::Cdata { text, .. } => self.leaf(XmlKind::Cdata, "", &text),
                Token::Text { text } => self.characters(&text, None, level)?,
                Token::DtdStart { external_id, span, .. }
                | Token::EmptyDtd { external_id, span, .. } => {
                    (is_dtd, self.has_external_entities) =
                        (span.ends_with('['), external_id.is_some());
                }
                Token::DtdEnd { .. } => is_dtd = false,
                Token::EntityDeclaration { name, definition, .. } => {
                    self.define(&name, definition)?
                }
                Token::ElementStart { prefix, local, .. } => {
                    require(self.depth <= DEPTH_MAX, "The elements nest too deeply.")?;
                    self.push(XmlKind::Element, qualified(prefix, local), "");
                    (self.open, self.depth) = (self.nodes.len() - 1, self.depth + 1);
                    self.has_element = true;
                }
                Token::Attribute { prefix, local, value, .. } => {
                    match (prefix.as_str(), local.as_str()) {
                        (declared_prefix @ "", "xmlns") | ("xmlns", declared_prefix) => {
                            self.push(XmlKind::Namespace, declared_prefix.into(), "")
                        }
                        _ => self.push(XmlKind::Attribute, qualified(prefix, local), ""),
                    }
                    self.characters(&value, Some(self.nodes.len() - 1), level)?;
                }
                Token::ElementEnd { end: ElementEnd::Open, .. } => self.resolve()?,
                Token::ElementEnd { end: ElementEnd::Empty, .. } => {
                    self.resolve().map(|()| self.close())?
                }
                Token::ElementEnd { end: ElementEnd::Close(prefix, local), span } => {
                    if self.open == outer || self.nodes[self.open].name != qualified(prefix, local)
                    {
                        return Err(format!("The tag {span} does not close the open element."));
                    }
                    self.close();
                }
            }
        }
        require(self.open == outer, "An element is not closed.")
    }

    /// Adds an entity. References to characters are replaced now, and those to entities when it is used.
    fn define(&mut self, name: &str, definition: EntityDefinition<'_>) -> Checked {
        let mut text = String::new();
        let mut rest = "";
        if let EntityDefinition::EntityValue(value) = definition {
            rest = value.as_str();
        }
        while let Some(at) = rest.find("&#")
            && let (Reference::Char(c), after) = reference(&rest[at..])?
        {
            text.extend(rest[..at].chars().chain([c]));
            rest = after;
        }
        self.entities.entry(name.to_owned()).or_insert((text + rest).into());
        Ok(())
    }

    /// Adds a text with references to an attribute, or else to the open element.
    fn characters(&mut self, mut rest: &str, attribute: Option<usize>, level: usize) -> Checked {
        loop {
            let (plain, marked) = rest.split_at(rest.find('&').unwrap_or(rest.len()));
            match attribute {
                Some(at) => self.nodes[at].value.push_str(&plain.replace(BLANKS, " ")),
                None => self.leaf(XmlKind::Text, "", plain),
            }
            if marked.is_empty() {
                return Ok(());
            }
            let (found, after) = reference(marked)?;
            match (found, attribute) {
                (Reference::Char(c), Some(at)) => self.nodes[at].value.push(c),
                (Reference::Char(c), None) => {
                    self.leaf(XmlKind::Text, "", c.encode_utf8(&mut [0; 4]))
                }
                (Reference::Entity(name), _) => self.expand(name, attribute, level + 1)?,
            }
            rest = after;
        }
    }

    fn expand(&mut self, name: &str, attribute: Option<usize>, level: usize) -> Checked {
        let Some(text) = self.entities.get(name).cloned() else {
            return require(
                self.has_external_entities,
                &format!("Entity '{name}' is not defined."),
            );
        };
        work::charge(1 + text.len() as u64 / 16);
        self.expanded_bytes += REFERENCE_BYTES + text.len();
        let is_small = level <= ENTITY_DEPTH_MAX && self.expanded_bytes <= EXPANDED_BYTES_MAX;
        require(is_small, "The entities nest too deeply or are too large.")?;
        if attribute.is_none() {
            return self.tokens(Tokenizer::from_fragment(&text, 0..text.len()), level);
        }
        require(!text.contains('<'), "An attribute contains markup.")?;
        self.characters(&text, attribute, level)
    }

    /// Checks the attributes of the open element, and finds the namespaces of its names.
    fn resolve(&mut self) -> Checked {
        let mut names = BTreeSet::new();
        for (at, node) in self.nodes.iter().enumerate().skip(self.open + 1) {
            require(names.insert((node.kind as u8, &node.name)), "An attribute is repeated.")?;
            if node.kind == XmlKind::Namespace && self.builds {
                require(!node.value.contains([' ', '<', '>', '"']), "A namespace is no URI.")?;
                self.prefixes.entry(node.name.clone()).or_default().push(at);
            }
        }
        for node in self.nodes[self.open..].iter_mut().filter(|_| self.builds) {
            let prefix = node.name.split_once(':').map_or("", |(prefix, _)| prefix);
            if node.kind == XmlKind::Element || !prefix.is_empty() {
                let found = self.prefixes.get(prefix).and_then(|all| all.last().copied());
                require(found.is_some() || prefix.is_empty(), "A prefix is not defined.")?;
                node.namespace = found.unwrap_or(0);
            }
        }
        Ok(())
    }

    fn close(&mut self) {
        let at = self.open;
        let attached = self.nodes[at + 1..].iter().take_while(|node| node.is_attached());
        for node in attached.filter(|node| node.kind == XmlKind::Namespace) {
            self.prefixes.get_mut(&node.name).and_then(Vec::pop);
        }
        self.nodes[at].end = self.nodes.len();
        (self.open, self.depth) = (self.nodes[at].parent, self.depth - 1);
        if !self.builds {
            self.nodes.truncate(at);
        }
    }
}
