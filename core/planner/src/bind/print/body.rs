//! Prints a body with RETURN or BEGIN ATOMIC, and checks that the text has the same plans.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::layout::{STEP, in_lines, in_one_line, unprintable};
use super::query::{QueryPrinter, ResultForm};
use super::verify::{are_equivalent, bound, is_same_type};
use crate::bind::binder::Level;
use crate::bind::deparse::Spelling;
use crate::bind::resolution::{Definer, NameResolver};
use crate::bind::routine_body::binder_for;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::budget;
use shardforge_parser::ast::{self, Query, SelectItem, SetBody, Statement};
use shardforge_parser::plpgsql::parse_standard;
use shardforge_parser::{TextPart, respelled};

/// Returns the body of a routine, or `None` if it has a part that cannot be printed.
pub fn printed_body(
    routine: &Rc<RoutineDescriptor>,
    spelling: Spelling<'_>,
    definer: Definer<'_>,
) -> Option<String> {
    let source = &routine.options.body;
    let resolved = routine.resolved.as_ref()?;
    let binder = |resolver| {
        let mut binder = binder_for(routine, definer.names).traced();
        binder.resolver = resolver;
        binder
    };
    let stored = || binder(NameResolver::Stored(resolved.clone()));

    // Find the first word of each statement. It distinguishes RETURN from a query.
    let words = words(source);
    let is_block = words.first()? == "begin";
    let starts =
        words.get(2 * usize::from(is_block)..)?.split(|word| word == ";").filter_map(<[_]>::first);
    let printed = budget::bounded(|| {
        let mut out = String::new();
        for (site, start) in parse_standard(source, "", &[])?.sites.iter().zip(starts) {
            // Print the statement.
            let mut printer = QueryPrinter::new(stored(), spelling, false);
            let form = ResultForm::default();
            let text = match &site.statement {
                Statement::Query(query) if start == "return" => {
                    printer.binder.levels.push(Level::new());
                    let value =
                        printer.value(returned(query).ok_or_else(unprintable)?, 1 + STEP)?;
                    format!(" RETURN {}", value.text)
                }
                Statement::Query(query) => printer.query(query, form, 1)?,
                change => {
                    printer.change(change, &Query::of(SetBody::Values(Vec::new())), form, 1)?
                }
            };
            let text = if is_block { in_lines(&text) } else { in_one_line(&text) };
            // Parse and bind the printed text. It must have the same types and plan as the original.
            let again = parse_standard(&format!("BEGIN ATOMIC {text}; END"), "", &[])?;
            let [again] = &again.sites[..] else { return Err(unprintable()) };
            let new = NameResolver::New { resolved: Box::default(), definer, has_table: false };
            let new = bound(binder(new), &again.statement)?;
            let old = bound(stored(), &site.statement)?;
            let has_types =
                new.1.iter().zip(&old.1).all(|(one, other)| is_same_type(&one.ty, &other.ty));
            if !has_types || !are_equivalent(new.0, old.0) {
                return Err(unprintable());
            } else if !is_block {
                return Ok(text);
            }
            out.extend([&text, ";\n"]);
        }
        Ok(format!("BEGIN ATOMIC\n{out}END"))
    });
    printed.ok()
}

/// Returns the names and symbols of a text in lower case. The syntax tree has SELECT in the place of RETURN.
fn words(text: &str) -> Vec<String> {
    let mut all = Vec::new();
    respelled(text, &BTreeMap::new(), |part| {
        match part {
            TextPart::Name(name) | TextPart::Function(name) if name.name().text != ";" => {
                all.push(name.name().text.clone())
            }
            TextPart::Symbol(_, symbol) => all.push(symbol.to_ascii_lowercase()),
            _ => {} // neither begins nor ends a statement
        }
        None
    });
    all
}

fn returned(query: &Query) -> Option<&ast::Expr> {
    let SetBody::Select(select) = &query.body else { return None };
    let [SelectItem::Expr { expr, .. }] = &select.items[..] else { return None };
    Some(expr)
}
