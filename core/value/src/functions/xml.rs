//! Functions that create, test and query XML. The internal ones compute the forms of SQL/XML.

use shardforge_base::error::{SqlError, SqlState};

use super::binary_string::{base64_lines, hex};
use super::hook::BindHook;
use super::json_creation::to_json;
use super::json_path_run::caught;
use super::registry::{FunctionDef, Outcome, SetOutcome, int, text};
use super::string_format::shown;
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, WorkBudget, check_size};
use crate::types::compound::Compound;
use crate::types::type_table::oid;
use crate::types::xml::path::{XPath, XmlPrefixes};
use crate::types::xml::path_run::{XPathRun, XPathValue};
use crate::types::xml::read::{check, parse};
use crate::types::xml::text::{DeclaredXml, concat, datum, escape, escaped_name, write_attribute};
use crate::types::xml::tree::XmlTree;

functions!(
    #[sql(2895 xmlcomment(TEXT) -> XML, Immutable)]
    fn comment(content: &str) -> Outcome {
        if content.contains("--") || content.ends_with('-') {
            return Err(error("2200S", "invalid XML comment"));
        }
        datum(&format!("<!--{content}-->"))
    }

    #[sql(2900 xmlconcat2(XML, XML) -> XML, Immutable, lax)]
    #[sql(9674 xmlconcat(ANY) -> XML, Immutable, lax, internal)]
    fn joined(values: &[Datum]) -> Outcome {
        concat(values)
    }

    /// The values are the name and the value of `count` attributes, and then the content.
    #[sql(9670 xmlelement(TEXT, INT8, ANY) -> XML, Immutable, lax, internal)]
    #[sql(9671 xmlelement(TEXT, INT8, ANY) -> XML, Stable, lax, internal)]
    fn element(name: &str, count: u32, values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let (attributes, content) = values.split_at(values.len().min(2 * count as usize));
        let mut out = format!("<{name}");
        for pair in attributes.as_chunks::<2>().0.iter().filter(|pair| !pair[1].is_null()) {
            write_attribute(&mut out, pair[0].get()?, &mapped(&pair[1], false, context)?)?;
        }
        if content.iter().all(Datum::is_null) {
            return datum(&(out + "/>"));
        }
        out.push('>');
        for value in content.iter().filter(|value| !value.is_null()) {
            out.push_str(&mapped(value, true, context)?);
            check_size(out.len())?;
        }
        datum(&format!("{out}</{name}>"))
    }

    /// Names and values alternate.
    #[sql(9672 xmlforest(ANY) -> XML, Immutable, lax, internal)]
    #[sql(9673 xmlforest(ANY) -> XML, Stable, lax, internal)]
    fn forest(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let mut out = String::new();
        for pair in values.as_chunks::<2>().0 {
            write_element(&mut out, pair[0].get()?, &pair[1], context)?;
        }
        if out.is_empty() { Ok(Datum::Null) } else { datum(&out) }
    }

    #[sql(2924 query_to_xml(TEXT, BOOL, BOOL, TEXT) -> XML, Volatile, bind(BindHook::QueryRows), names(&["query", "nulls", "tableforest", "targetns"]))]
    fn of_rows(
        rows: &Array,
        has_nulls: bool,
        is_forest: bool,
        namespace: &str,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let mut attributes = String::new();
        write_attribute(&mut attributes, "xmlns:xsi", "http://www.w3.org/2001/XMLSchema-instance")?;
        if !namespace.is_empty() {
            write_attribute(&mut attributes, "xmlns", namespace)?;
        }
        let mut out = String::new();
        for row in rows.items.iter() {
            let Datum::Record(row) = row else { continue };
            out.extend(["<row", if is_forest { attributes.as_str() } else { "" }, ">\n"]);
            for ((name, _), value) in row.ty.fields.iter().zip(row.values.iter()) {
                if !value.is_null() {
                    out.push_str("  ");
                    write_element(&mut out, &escaped_name(name, true), value, context)?;
                    out.push('\n');
                } else if has_nulls {
                    out.extend(["  <", &escaped_name(name, true), " xsi:nil=\"true\"/>\n"]);
                }
            }
            out.push_str("</row>\n\n");
            check_size(out.len())?;
        }
        datum(&if is_forest { out } else { format!("<table{attributes}>\n\n{out}</table>\n") })
    }

    #[sql(9675 xmlpi(TEXT, TEXT) -> XML, Immutable, lax, internal)]
    fn instruction(name: &str, content: &[Datum]) -> Outcome {
        // `content` is empty for `XMLPI(NAME a)`. A null content gives null, but only after the name is checked.
        let name = escaped_name(name, false);
        check_size(name.len())?;
        let (state, reason) = match content.first().map(Datum::as_str) {
            _ if name.eq_ignore_ascii_case("xml") => {
                ("42601", format!("target name cannot be \"{name}\""))
            }
            Some(Some(instruction_text)) if instruction_text.contains("?>") => {
                ("2200T", "cannot contain \"?>\"".into())
            }
            Some(Some(instruction_text)) => {
                return datum(&format!("<?{name} {}?>", instruction_text.trim_start_matches(' ')));
            }
            Some(None) => return Ok(Datum::Null),
            None => return datum(&format!("<?{name}?>")),
        };
        Err(error(state, "invalid XML processing instruction")
            .detail(format!("XML processing instruction {reason}.")))
    }

    /// An empty `word` stands for STANDALONE NO VALUE.
    #[sql(9676 xmlroot(XML, TEXT, TEXT) -> XML, Immutable, lax, internal)]
    fn root(value: Option<&Compound>, version: Option<&str>, word: Option<&str>) -> Outcome {
        let Some(old) = value.map(|document| DeclaredXml::of(document.text())) else {
            return Ok(Datum::Null);
        };
        let standalone = word.or(old.standalone).filter(|word| !word.is_empty());
        datum(&(DeclaredXml { version, standalone, ..old }.declaration() + old.body))
    }

    #[sql(9677 xmlparse(BOOL, TEXT) -> XML, Immutable, internal)]
    fn parsed(is_document: bool, source: &str) -> Outcome {
        check(source, is_document).and_then(|()| datum(source))
    }

    #[sql(9678 xmlserialize(BOOL, XML) -> TEXT, Immutable, internal)]
    fn serialized(needs_document: bool, value: &Compound) -> Outcome {
        if needs_document && !is_document(value)?.get::<bool>()? {
            return Err(error("2200L", "not an XML document"));
        }
        text(value.text())
    }

    #[sql(9679 is_document(XML) -> BOOL, Immutable, internal)]
    fn is_document(value: &Compound) -> Outcome {
        Ok(Datum::Bool(caught(check(value.text(), true))?.is_some()))
    }

    #[sql(3051 xml_is_well_formed(TEXT) -> BOOL, Stable)]
    #[sql(3052 xml_is_well_formed_document(TEXT) -> BOOL, Immutable)]
    #[sql(3053 xml_is_well_formed_content(TEXT) -> BOOL, Immutable)]
    fn is_well_formed(source: &str, function: &FunctionDef, context: &EvalContext<'_>) -> Outcome {
        let is_document = function.name.ends_with("document")
            || function.name.ends_with("formed") && context.style.xml_document;
        Ok(Datum::Bool(caught(check(source, is_document))?.is_some()))
    }

    #[sql(2931 xpath(TEXT, XML, TEXT_ARRAY) -> XML_ARRAY, Immutable)]
    #[sql(2932 xpath(TEXT, XML) -> XML_ARRAY, Immutable)]
    #[sql(2614 xmlexists(TEXT, XML) -> BOOL, Immutable)]
    #[sql(3049 xpath_exists(TEXT, XML, TEXT_ARRAY) -> BOOL, Immutable)]
    #[sql(3050 xpath_exists(TEXT, XML) -> BOOL, Immutable)]
    fn xpath(
        path: &str,
        document: &Compound,
        pairs: Option<&Array>,
        function: &FunctionDef,
        context: &EvalContext<'_>,
    ) -> Outcome {
        if pairs.is_some_and(|pairs| !matches!(pairs.shape()[..], [] | [_, 2])) {
            return Err(error("22000", "invalid array for XML namespace mapping").detail(
                "The array must be two-dimensional with length of the second axis equal to 2.",
            ));
        }
        let path = XPath::parse(path, &prefixes(pairs)?, WorkBudget::begin())?;
        let tree = parse(document.text())?;
        let mut items = ArrayBuilder::default();
        let run = XPathRun::new(&tree, 0);
        let is_test = function.returns == oid::BOOL;
        match run.value(&path)? {
            XPathValue::Nodes(nodes) if is_test => return Ok(Datum::Bool(!nodes.is_empty())),
            _ if is_test => return Ok(Datum::Bool(true)),
            XPathValue::Nodes(nodes) => {
                for at in nodes {
                    run.budget.spend(1)?;
                    items.push(datum(&tree.markup(at)?)?)?;
                }
            }
            XPathValue::Number(number) => items
                .push(datum(&shown(&Datum::Float8(number), &EvalContext::new(context.zone))?)?)?,
            other => items.push(datum(&escaped(&run.string(&other)))?)?,
        }
        Ok(items.into_array(DataType::compound(oid::XML)))
    }

    /// Each column has a mode and a path. The mode is `ordinality`, or `xml`, `number` or `text` for a column of text.
    #[sql(9680 xmltable(TEXT, XML, TEXT_ARRAY, ANY) -> RECORD, Immutable, lax, internal)]
    fn table(
        path: &Datum,
        document: Option<&Compound>,
        pairs: &Array,
        columns: &[Datum],
    ) -> SetOutcome {
        let Some(document) = document else { return Ok(Box::new(std::iter::empty())) };
        let prefixes = prefixes(Some(pairs))?;
        let budget = WorkBudget::begin();
        let read = |path: &Datum, what: &str| match path.as_str() {
            Some(path) => XPath::parse(path, &prefixes, budget),
            None => Err(error("22004", &format!("{what} filter expression must not be null"))),
        };
        let rows = read(path, "row")?;
        let mut paths = Vec::new();
        for pair in columns.as_chunks::<2>().0 {
            let mode = pair[0].get::<&str>()?.to_owned();
            paths.push(if mode == "ordinality" {
                None
            } else {
                Some((mode, read(&pair[1], "column")?))
            });
        }
        let tree = parse(document.text())?;
        let XPathValue::Nodes(nodes) = XPathRun::new(&tree, 0).value(&rows)? else {
            return Ok(Box::new(std::iter::empty()));
        };
        Ok(Box::new(nodes.into_iter().zip(1..).map(move |(node, number)| {
            let run = XPathRun::new(&tree, node);
            let value = |column_path: &Option<(String, XPath)>| match column_path {
                Some((mode, path)) => column(&tree, &run, path, mode),
                None => Ok(int(number)),
            };
            paths.iter().map(value).collect()
        })))
    }
);

fn error(state: &str, message: &str) -> SqlError {
    SqlError::new(SqlState::new(state), message)
}

fn escaped(content: &str) -> String {
    let mut out = String::new();
    escape(&mut out, content, false);
    out
}

/// Returns the text of an SQL value in XML.
/// With `escapes`, signs such as `<` become entities, unless the value has the type `xml`.
fn mapped(value: &Datum, escapes: bool, context: &EvalContext<'_>) -> Result<String, SqlError> {
    Ok(match value {
        Datum::Array(array) => {
            let mut out = String::new();
            array
                .items
                .iter()
                .try_for_each(|element| write_element(&mut out, "element", element, context))?;
            out
        }
        Datum::Bool(value) => value.to_string(),
        Datum::Date(_) | Datum::Timestamp(_) | Datum::Timestamptz(_) => {
            let iso = to_json(value, context)?.get::<&str>()?.replace('"', "");
            if iso.ends_with("infinity") {
                let what = if matches!(value, Datum::Date(_)) { "date" } else { "timestamp" };
                return Err(error("22008", &format!("{what} out of range"))
                    .detail(format!("XML does not support infinite {what} values.")));
            }
            iso
        }
        Datum::Bytea(bytes) if context.style.xml_hex => hex(bytes).to_ascii_uppercase(),
        Datum::Bytea(bytes) => base64_lines(bytes, 72).replace('\n', "\r\n"),
        _ if escapes && value.natural_type().oid() != oid::XML => escaped(&shown(value, context)?),
        _ => shown(value, context)?,
    })
}

/// Appends an element, unless its value is null.
fn write_element(
    out: &mut String,
    name: &str,
    value: &Datum,
    context: &EvalContext<'_>,
) -> Result<(), SqlError> {
    if !value.is_null() {
        out.extend(["<", name, ">", &mapped(value, true, context)?, "</", name, ">"]);
    }
    check_size(out.len())
}

fn prefixes(pairs: Option<&Array>) -> Result<XmlPrefixes<'_>, SqlError> {
    let mut all = XmlPrefixes::new();
    for pair in pairs.into_iter().flat_map(|pairs| pairs.items.as_chunks::<2>().0) {
        let Some((prefix, uri)) = pair[0].as_str().zip(pair[1].as_str()) else {
            return Err(error("22004", "neither namespace name nor URI may be null"));
        };
        all.insert(prefix, uri.into());
    }
    all.insert("xml", "http://www.w3.org/XML/1998/namespace".into());
    Ok(all)
}

/// Returns the text for a column of XMLTABLE.
fn column(tree: &XmlTree, run: &XPathRun<'_>, path: &XPath, mode: &str) -> Outcome {
    let found = match (run.value(path)?, mode) {
        (XPathValue::Nodes(nodes), _) if nodes.is_empty() => return Ok(Datum::Null),
        (XPathValue::Nodes(nodes), "xml") => {
            let markup = |at| run.budget.spend(1).and_then(|()| tree.markup(at));
            nodes.into_iter().map(markup).collect::<Result<String, _>>()?
        }
        (XPathValue::Nodes(nodes), _) if 1 < nodes.len() => {
            return Err(error("21000", "more than one value returned by column XPath expression"));
        }
        (XPathValue::Truth(value), "number") => u8::from(value).to_string(),
        (XPathValue::Text(string), "xml") => escaped(&string),
        (other, _) => run.string(&other),
    };
    check_size(found.len()).and_then(|()| text(found))
}
