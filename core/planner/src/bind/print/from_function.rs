//! Prints functions, `XMLTABLE` and `JSON_TABLE` in FROM.

use super::form::format_clause;
use super::layout::{Printed, after, line, listed, when};
use super::query::QueryPrinter;
use super::term::of_type;
use crate::bind::binder::Typed;
use crate::bind::table_function::arrays_apart;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    DocumentColumn, DocumentTable, FormKind, FunctionCall, FunctionTable, JsonBehavior, Name,
    TypeName,
};
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// Whether the column definition list of an item follows its alias. Otherwise it is within ROWS FROM.
pub(super) fn has_outer_definitions(own: &FunctionTable) -> bool {
    own.calls.len() == 1 && !own.ordinality && !own.types.is_empty()
}

impl QueryPrinter<'_, '_> {
    pub(super) fn functions(&mut self, own: &FunctionTable, indent: usize) -> Printed {
        let is_unnest = |call: &FunctionCall| {
            call.name.name().text == "unnest" && self.binder.resolved_routine(&call.name).is_none()
        };
        let are_arrays = own.types.is_empty() && own.calls.iter().all(is_unnest);
        let (mut calls, mut arrays) = (Vec::new(), Vec::new());
        for (at, call) in own.calls.iter().enumerate() {
            if 1 < arrays_apart(call).len() || are_arrays && 1 < own.calls.len() {
                for arg in &call.args {
                    let array = self.term(arg, indent)?.text;
                    calls.push(format!("unnest({array})"));
                    arrays.push(array);
                }
                continue;
            }
            let value = self.binder.call(call, call.name.position())?;
            let mut text = self.call(call, &value, indent)?.text;
            if let Some(list) =
                own.types.get(at).filter(|it| !it.is_empty() && !has_outer_definitions(own))
            {
                text += &format!(" AS ({})", self.definitions(list)?);
            }
            calls.push(text);
        }
        let text = match calls.len() {
            1 if own.types.is_empty() || !own.ordinality => calls.concat(),
            _ if are_arrays => format!("UNNEST({})", arrays.join(", ")),
            _ => format!("ROWS FROM({})", calls.join(", ")),
        };
        Ok(text + when(own.ordinality, " WITH ORDINALITY"))
    }

    /// Prints the content of a column definition list.
    pub(super) fn definitions(&mut self, list: &[(Name, TypeName)]) -> Printed {
        listed(list, &mut |(name, ty)| {
            let ty = self.named_type(ty)?;
            Ok(format!("{} {}", quote_ident(&name.text), self.type_name(&ty)))
        })
    }

    fn named_type(&mut self, name: &TypeName) -> Result<Typed, SqlError> {
        Ok(of_type(&self.binder.data_type(name)?).ruled(self.binder.type_rules(name)))
    }

    pub(super) fn document(&mut self, table: &DocumentTable, indent: usize) -> Printed {
        if !table.is_xml {
            return self.json_table(table, indent);
        }
        let spaces = listed(&table.passing, &mut |own| self.labeled(own, true, indent))?;
        let xml = of_type(&DataType::compound(oid::XML));
        Ok(format!(
            "XMLTABLE({}({}) PASSING ({}) COLUMNS {})",
            when(!spaces.is_empty(), &format!("XMLNAMESPACES ({spaces}), ")),
            self.value(&table.paths[0].0, indent)?.text,
            self.all_as(std::slice::from_ref(&table.document), &xml, indent)?,
            listed(&table.columns, &mut |own| self.document_column(own, true, indent))?
        ))
    }

    fn json_table(&mut self, table: &DocumentTable, indent: usize) -> Printed {
        let inner = indent + 4;
        let document = self.value_as(&table.document, &DataType::Jsonb, inner)?.text;
        let passing = listed(&table.passing, &mut |own| {
            Ok(line(inner + 4, &self.labeled(own, true, inner)?))
        })?;
        Ok(format!(
            "JSON_TABLE({}, {}{}{}",
            line(inner, &document),
            self.json_level(table, 0, &after(&line(inner, "PASSING "), &passing), inner)?,
            when(table.raises, " ERROR ON ERROR"),
            line(indent, ")")
        ))
    }

    /// Prints a path with its name, `passing`, its columns and the paths within it.
    fn json_level(
        &mut self,
        table: &DocumentTable,
        level: usize,
        passing: &str,
        indent: usize,
    ) -> Printed {
        budget::steps(table.paths.len() + table.columns.len());
        let (inner, mut items) = (indent + 4, Vec::new());
        for own in table.columns.iter().filter(|own| own.level == level) {
            items.push(line(inner, &self.document_column(own, false, inner)?));
        }
        for at in (level + 1..table.paths.len()).filter(|at| table.paths[*at].1 == level) {
            items.push(line(inner, "NESTED PATH ") + &self.json_level(table, at, "", inner)?);
        }
        let number = table.path_names[..level].iter().filter(|own| own.is_none()).count();
        let name = table.path_names[level].as_ref().map(|own| quote_ident(&own.text));
        Ok(format!(
            "{} AS {}{passing}{}{}{}",
            self.json_path(&table.paths[level].0, indent)?,
            name.unwrap_or_else(|| format!("json_table_path_{number}")),
            line(indent, "COLUMNS ("),
            items.join(","),
            line(indent, ")")
        ))
    }

    fn document_column(&mut self, own: &DocumentColumn, is_xml: bool, indent: usize) -> Printed {
        let (name, clauses) = (quote_ident(&own.name.text), &own.clauses);
        let Some(ty) = &clauses.returning else { return Ok(name + " FOR ORDINALITY") };
        let ty = self.named_type(ty)?;
        let mut out = format!("{name} {}", self.type_name(&ty));
        if is_xml {
            if let Some(JsonBehavior::Default(value)) = &clauses.behaviors[0] {
                out += &format!(
                    " DEFAULT ({})",
                    self.all_as(std::slice::from_ref(value), &ty, indent)?
                );
            }
            if let Some(path) = &own.path {
                out += &format!(" PATH ({})", self.value(path, indent)?.text);
            }
            return Ok(out + when(own.is_required, " NOT NULL"));
        }
        let kind = crate::bind::form_table::column_form(own, &ty.ty);
        let path = match &own.path {
            Some(path) => self.json_path(path, indent)?,
            None => crate::bind::deparse::quoted(&crate::bind::form_table::implied_path(&own.name)),
        };
        let format = clauses.format.or((kind == FormKind::JsonQuery).then_some(false));
        out += when(ty.ty.is_string() || ty.ty == DataType::Bytea, &format_clause(format));
        out.extend([when(own.is_test, " EXISTS"), " PATH ", &path]);
        Ok(out + &self.path_clauses(kind, clauses, &ty, indent)?)
    }
}
