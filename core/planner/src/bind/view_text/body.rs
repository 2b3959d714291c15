//! Prints a body with RETURN or BEGIN ATOMIC, and checks that the text has the same plans.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::query::{QueryPrinter, ResultForm, unprintable};
use super::verify::{bound, has_lost_word};
use crate::bind::binder::Level;
use crate::bind::deparse::Spelling;
use crate::bind::resolution::{Definer, NameResolver};
use crate::bind::routine_body::binder_for;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::budget;
use shardforge_parser::ast::{self, Query, SelectItem, SetBody, Statement};
use shardforge_parser::plpgsql::parse_standard;
use shardforge_parser::{TextPart, parse_query, respelled};

/// Returns the body of a routine, or `None` if it changes rows or has another part that cannot be printed.
pub fn printed_body(
    routine: &Rc<RoutineDescriptor>,
    spelling: Spelling<'_>,
    definer: Definer<'_>,
) -> Option<String> {
    let source = &routine.options.body;
    let resolved = routine.resolved.as_ref().filter(|_| !has_lost_word(source))?;
    let binder = |resolver| {
        let mut binder = binder_for(routine, definer.names);
        (binder.resolver, binder.views.is_shallow) = (resolver, true);
        (binder.default_collation, binder.is_printed) = (None, true);
        binder
    };
    let stored = || binder(NameResolver::Stored(resolved.clone()));
    let words = words(source);
    let is_block = words.first()? == "begin";
    let starts =
        words.get(2 * usize::from(is_block)..)?.split(|own| own == ";").filter_map(<[_]>::first);
    let printed = budget::bounded(|| {
        let mut out = String::new();
        for (site, start) in parse_standard(source, "", &[])?.sites.iter().zip(starts) {
            let Statement::Query(query) = &site.statement else { return Err(unprintable()) };
            let mut printer = QueryPrinter::new(stored(), spelling, false);
            let (text, again) = if start == "return" {
                printer.binder.levels.push(Level::new());
                let value = printer
                    .value(returned(query).ok_or_else(unprintable)?, 1 + super::query::STEP)?;
                let value = if is_block { value } else { in_one_line(&value) };
                (format!(" RETURN {value}"), format!("SELECT {value}"))
            } else {
                let text = printer.query(query, ResultForm::default(), 1)?;
                (text.clone(), text)
            };
            let new = NameResolver::New { resolved: Box::default(), definer, has_table: false };
            let (new, old) = (bound(binder(new), &parse_query(&again)?)?, bound(stored(), query)?);
            if new.0 != old.0 || new.1.iter().zip(&old.1).any(|(one, other)| one.ty != other.ty) {
                return Err(unprintable());
            } else if !is_block {
                return Ok(text.trim_start().to_owned());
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
            TextPart::Symbol(_, own) => all.push(own.to_ascii_lowercase()),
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

/// Removes the line breaks and the indentation of a printed expression.
fn in_one_line(text: &str) -> String {
    let (mut out, mut quote) = (String::new(), None);
    for c in text.trim_start().chars() {
        match (quote, c) {
            (None, ' ' | '\n') => {
                out.extend((!out.ends_with([' ', '(', '['])).then_some(' '));
                continue;
            }
            (None, ')') => out.truncate(out.trim_end().len()),
            (None, '\'' | '"') => quote = Some(c),
            _ => quote = quote.filter(|own| *own != c),
        }
        out.push(c);
    }
    out
}
