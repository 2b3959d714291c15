//! Prints the forms of SQL/JSON and SQL/XML.

use super::call::string_of;
use super::layout::{Printed, after, enclosed, listed, unprintable, when};
use super::query::{QueryPrinter, ResultForm};
use super::term::{PrintedTerm, TermResult, TermShape, of_type};
use crate::bind::binder::Typed;
use crate::bind::routine::unnamed;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    self, ExprKind, FormClauses, FormKind, FunctionCall, JsonBehavior, SetBody, TableRef,
};
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// Returns the clause FORMAT JSON, or an empty text.
pub(super) fn format_clause(format: Option<bool>) -> String {
    format
        .map(|has_encoding| format!(" FORMAT JSON{}", when(has_encoding, " ENCODING UTF8")))
        .unwrap_or_default()
}

impl QueryPrinter<'_, '_> {
    /// Prints a form whose result is `value`.
    pub(super) fn form(
        &mut self,
        kind: FormKind,
        call: &FunctionCall,
        clauses: &FormClauses,
        value: &Typed,
        indent: usize,
    ) -> TermResult {
        use FormKind::*;
        let args = &call.args[..];
        let unique = when(clauses.is_unique, " WITH UNIQUE KEYS");
        let of = |text| Ok(PrintedTerm::new(text, TermShape::Closed, value.clone()));
        let returning =
            format!(" RETURNING {}{}", self.type_name(value), format_clause(clauses.format));

        // Print the text between the parentheses. The first three forms have no name and are complete here.
        let content = match kind {
            JsonInput => {
                return of(self.value(&args[0], indent)?.text + &format_clause(clauses.format));
            }
            IsJson(word) => {
                let word = after(" ", &when(word != "value", word).to_uppercase());
                let operand = self.value(&args[0], indent)?;
                return Ok(self.test(&operand, false, &format!("JSON{word}{unique}")));
            }
            IsDocument => {
                let operand = self.value_as(&args[0], &DataType::compound(oid::XML), indent)?;
                return of(enclosed(operand.text, self.pretty) + " IS DOCUMENT");
            }
            Json => self.value_as(&args[0], &DataType::Json, indent)?.text + unique,
            JsonScalar => self.value(&args[0], indent)?.text,
            JsonSerialize => self.value_as(&args[0], &DataType::Json, indent)?.text + &returning,
            JsonObject | JsonObjectAgg => {
                let pairs = listed(args.as_chunks().0, &mut |[key, member_value]| {
                    Ok(format!(
                        "{} : {}",
                        self.term(key, indent)?.text,
                        self.value(member_value, indent)?.text
                    ))
                })?;
                pairs
                    + when(clauses.skips_nulls == Some(true), " ABSENT ON NULL")
                    + unique
                    + &returning
            }
            JsonArray | JsonArrayAgg => {
                listed(args, &mut |element| Ok(self.value(element, indent)?.text))?
                    + &after(" ORDER BY ", &self.order(&call.order_by, &[], indent)?)
                    + when(clauses.skips_nulls == Some(false), " NULL ON NULL")
                    + &returning
            }
            JsonArrayQuery => self.array_query(&args[0], indent)? + &returning,
            JsonExists | JsonValue | JsonQuery => format!(
                "{}, {}{}{}{}",
                self.value_as(&args[0], &DataType::Jsonb, indent)?.text,
                self.json_path(&args[1], indent)?,
                after(
                    " PASSING ",
                    &listed(&args[2..], &mut |variable| self.labeled(variable, true, indent))?
                ),
                when(kind != JsonExists, &returning),
                self.path_clauses(kind, clauses, value, indent)?
            ),
            XmlConcat | XmlElement | XmlForest | XmlParse | XmlSerialize | XmlPi | XmlRoot => {
                self.xml_arguments(kind, args, value, indent)?
            }
        };
        let name = call.name.name().text.to_uppercase();
        let text = format!("{name}({content}){}", self.call_clauses(call, indent)?);

        // XMLSERIALIZE yields text, which is then cast to the result type.
        if kind == XmlSerialize {
            return self
                .cast(PrintedTerm::new(text, TermShape::Closed, of_type(&DataType::Text)), value);
        }
        of(text)
    }

    /// Prints the query of JSON_ARRAY. The parser has put it into the FROM of another one.
    fn array_query(&mut self, array: &ast::Expr, indent: usize) -> Printed {
        let Some(SetBody::Select(select)) = array.subquery().map(|query| &query.body) else {
            return Err(unprintable());
        };
        let [TableRef::Query { query, .. }] = &select.from[..] else { return Err(unprintable()) };
        self.query(query, ResultForm::default(), indent)
    }

    /// Prints a path. A constant has no cast.
    pub(super) fn json_path(&mut self, path: &ast::Expr, indent: usize) -> Printed {
        let term = self.value_as(path, &DataType::compound(oid::JSONPATH), indent)?;
        Ok(if let TermShape::Constant(bare) = term.kind { bare } else { term.text })
    }

    /// Prints `value AS name`. With `is_text`, a literal gets that type.
    pub(super) fn labeled(&mut self, node: &ast::Expr, is_text: bool, indent: usize) -> Printed {
        let name = match &node.kind {
            ExprKind::Named { name, .. } => name.text.clone(),
            _ => ast::column_name(node),
        };
        let ty = if is_text { DataType::Text } else { DataType::Unknown };
        Ok(format!("{} AS {}", self.value_as(unnamed(node), &ty, indent)?.text, quote_ident(&name)))
    }

    /// Prints the clauses after a path. A behavior is omitted if it is the default.
    pub(super) fn path_clauses(
        &mut self,
        kind: FormKind,
        clauses: &FormClauses,
        result: &Typed,
        indent: usize,
    ) -> Printed {
        let mut out = String::new();
        if kind == FormKind::JsonQuery {
            out += match clauses.wrapper {
                Some(1) => " WITH UNCONDITIONAL WRAPPER",
                Some(2) => " WITH CONDITIONAL WRAPPER",
                _ => " WITHOUT WRAPPER",
            };
            out += if clauses.omits_quotes == Some(true) { " OMIT QUOTES" } else { " KEEP QUOTES" };
        }
        for (behavior, event) in clauses.behaviors.iter().zip(["EMPTY", "ERROR"]) {
            let words = match behavior {
                None | Some(JsonBehavior::Null | JsonBehavior::Truth(Some(false))) => continue,
                Some(JsonBehavior::Error) => "ERROR",
                Some(JsonBehavior::Truth(Some(true))) => "TRUE",
                Some(JsonBehavior::Truth(None)) => "UNKNOWN",
                Some(JsonBehavior::Empty("[]")) => "EMPTY ARRAY",
                Some(JsonBehavior::Empty(_)) => "EMPTY OBJECT",
                Some(JsonBehavior::Default(default)) => {
                    &format!("DEFAULT {}", self.value_as(default, &result.ty, indent)?.text)
                }
            };
            out += &format!(" {words} ON {event}");
        }
        Ok(out)
    }

    fn xml_arguments(
        &mut self,
        kind: FormKind,
        args: &[ast::Expr],
        result: &Typed,
        indent: usize,
    ) -> Printed {
        let xml = &of_type(&DataType::compound(oid::XML));
        let text = &of_type(&DataType::Text);
        match kind {
            FormKind::XmlConcat => return self.all_as(args, xml, indent),
            FormKind::XmlForest => {
                return listed(args, &mut |element| self.labeled(element, false, indent));
            }
            _ => {} // its first argument has a meaning of its own
        }

        // The first argument is a name, the choice of DOCUMENT or CONTENT, or the value of XMLROOT.
        let first = self.term(&args[0], indent)?;
        let rest = &args[1..];
        let name = format!("NAME {}", quote_ident(string_of(&first)));
        let word = if first.text == "true" { "DOCUMENT" } else { "CONTENT" };
        Ok(match (kind, rest.first().map(|argument| &argument.kind)) {
            (FormKind::XmlElement, Some(ExprKind::Row(attributes))) => {
                let all =
                    listed(attributes, &mut |attribute| self.labeled(attribute, false, indent))?;
                let content = self.all_as(&rest[1..], &of_type(&DataType::Any), indent)?;
                name + when(!all.is_empty(), &format!(", XMLATTRIBUTES({all})"))
                    + &after(", ", &content)
            }
            (FormKind::XmlPi, _) => name + &after(", ", &self.all_as(rest, text, indent)?),
            (FormKind::XmlParse, _) => {
                format!("{word} {} STRIP WHITESPACE", self.all_as(rest, text, indent)?)
            }
            (FormKind::XmlSerialize, _) => {
                format!("{word} {} AS {}", self.all_as(rest, xml, indent)?, self.type_name(result))
            }
            // The remaining form is XMLROOT.
            (_, version) => {
                let version = match version {
                    Some(ExprKind::Literal(ast::Literal::Null)) => "NO VALUE".to_owned(),
                    _ => self.value(&rest[0], indent)?.text,
                };
                let standalone = listed(&rest[1..], &mut |option| {
                    let word = string_of(&self.term(option, indent)?).to_uppercase();
                    Ok(format!(", STANDALONE {word}{}", when(word.is_empty(), "NO VALUE")))
                })?;
                format!("{}, VERSION {version}{standalone}", self.coerced(first, xml)?.text)
            }
        })
    }
}
