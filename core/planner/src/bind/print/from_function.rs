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
pub(super) fn has_outer_definitions(table: &FunctionTable) -> bool {
    table.calls.len() == 1 && !table.ordinality && !table.types.is_empty()
}

impl QueryPrinter<'_, '_> {
    pub(super) fn functions(&mut self, table: &FunctionTable, indent: usize) -> Printed {
        let is_unnest = |call: &FunctionCall| {
            call.name.name().text == "unnest" && self.binder.resolved_routine(&call.name).is_none()
        };
        let are_arrays = table.types.is_empty() && table.calls.iter().all(is_unnest);
        let mut calls = Vec::new();
        let mut arrays = Vec::new();
        for (at, call) in table.calls.iter().enumerate() {
            if 1 < arrays_apart(call).len() || are_arrays && 1 < table.calls.len() {
                for arg in &call.args {
                    let array = self.term(arg, indent)?.text;
                    calls.push(format!("unnest({array})"));
                    arrays.push(array);
                }
                continue;
            }
            let value = self.binder.call(call, call.name.position())?;
            let mut text = self.call(call, &value, indent)?.text;
            if let Some(list) = table
                .types
                .get(at)
                .filter(|definitions| !definitions.is_empty() && !has_outer_definitions(table))
            {
                text += &format!(" AS ({})", self.definitions(list)?);
            }
            calls.push(text);
        }
        let text = match calls.len() {
            1 if table.types.is_empty() || !table.ordinality => calls.concat(),
            _ if are_arrays => format!("UNNEST({})", arrays.join(", ")),
            _ => format!("ROWS FROM({})", calls.join(", ")),
        };
        Ok(text + when(table.ordinality, " WITH ORDINALITY"))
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
        let spaces =
            listed(&table.passing, &mut |namespace| self.labeled(namespace, true, indent))?;
        let xml = of_type(&DataType::compound(oid::XML));
        Ok(format!(
            "XMLTABLE({}({}) PASSING ({}) COLUMNS {})",
            when(!spaces.is_empty(), &format!("XMLNAMESPACES ({spaces}), ")),
            self.value(&table.paths[0].0, indent)?.text,
            self.all_as(std::slice::from_ref(&table.document), &xml, indent)?,
            listed(&table.columns, &mut |column| self.document_column(column, true, indent))?
        ))
    }

    fn json_table(&mut self, table: &DocumentTable, indent: usize) -> Printed {
        let inner = indent + 4;
        let document = self.value_as(&table.document, &DataType::Jsonb, inner)?.text;
        let passing = listed(&table.passing, &mut |variable| {
            Ok(line(inner + 4, &self.labeled(variable, true, inner)?))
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
        let inner = indent + 4;
        let mut items = Vec::new();
        for column in table.columns.iter().filter(|column| column.level == level) {
            items.push(line(inner, &self.document_column(column, false, inner)?));
        }
        for at in (level + 1..table.paths.len()).filter(|at| table.paths[*at].1 == level) {
            items.push(line(inner, "NESTED PATH ") + &self.json_level(table, at, "", inner)?);
        }
        let number =
            table.path_names[..level].iter().filter(|path_name| path_name.is_none()).count();
        let name = table.path_names[level].as_ref().map(|path_name| quote_ident(&path_name.text));
        Ok(format!(
            "{} AS {}{passing}{}{}{}",
            self.json_path(&table.paths[level].0, indent)?,
            name.unwrap_or_else(|| format!("json_table_path_{number}")),
            line(indent, "COLUMNS ("),
            items.join(","),
            line(indent, ")")
        ))
    }

    fn document_column(&mut self, column: &DocumentColumn, is_xml: bool, indent: usize) -> Printed {
        let name = quote_ident(&column.name.text);
        let clauses = &column.clauses;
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
            if let Some(path) = &column.path {
                out += &format!(" PATH ({})", self.value(path, indent)?.text);
            }
            return Ok(out + when(column.is_required, " NOT NULL"));
        }
        let kind = crate::bind::form_table::column_form(column, &ty.ty);
        let path = match &column.path {
            Some(path) => self.json_path(path, indent)?,
            None => {
                crate::bind::deparse::quoted(&crate::bind::form_table::implied_path(&column.name))
            }
        };
        let format = clauses.format.or((kind == FormKind::JsonQuery).then_some(false));
        out += when(ty.ty.is_string() || ty.ty == DataType::Bytea, &format_clause(format));
        out.extend([when(column.is_test, " EXISTS"), " PATH ", &path]);
        Ok(out + &self.path_clauses(kind, clauses, &ty, indent)?)
    }
}
