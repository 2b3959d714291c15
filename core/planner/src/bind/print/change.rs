//! Prints INSERT, UPDATE, DELETE and MERGE in the body of a routine.

use super::layout::{Printed, STEP, after, enclosed, line, listed, unprintable, when};
use super::query::{QueryPrinter, ResultForm, has_clauses};
use super::term::{TermShape, of_type};
use crate::bind::assign_part::{part_type, steps};
use crate::bind::binder::{Level, Typed};
use crate::bind::scope::{Lookup, Scope, ScopeColumn};
use crate::catalog::stored::MentionKind;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    self, Assignment, ColumnPart, ConflictTarget, ExprKind, Insert, InsertSource, MergeStatement,
    MergeVerb, Name, OnConflict, Overriding, Query, Returning, SetBody, Statement, TableAlias,
    TableRef,
};

/// Returns the target of a statement as an item of FROM, the other items, and RETURNING.
fn parts_of(statement: &Statement) -> Result<(TableRef, &[TableRef], &Returning), SqlError> {
    let named =
        |alias: &Option<Name>| alias.clone().map(|name| TableAlias { name, columns: Vec::new() });
    let (only, name, alias, others, returning) = match statement {
        Statement::Insert(insert) => {
            (false, &insert.table, named(&insert.alias), &[][..], &insert.returning)
        }
        Statement::Update(update) => {
            (update.only, &update.table, update.alias.clone(), &update.from[..], &update.returning)
        }
        Statement::Delete(delete) => {
            (delete.only, &delete.table, delete.alias.clone(), &delete.using[..], &delete.returning)
        }
        Statement::Merge(merge) => (
            merge.only,
            &merge.table,
            named(&merge.alias),
            std::slice::from_ref(&merge.source),
            &merge.returning,
        ),
        _ => return Err(unprintable()),
    };
    Ok((TableRef::Table { only, name: name.clone(), alias }, others, returning))
}

/// Returns the query in `(columns) = (query)`. The parser gives each column a field of a row from it.
fn shared_query(assignment: &Assignment) -> Option<&Query> {
    let ExprKind::Field { operand, field } = &assignment.value.kind else { return None };
    let SetBody::Select(select) = &operand.subquery()?.body else { return None };
    let [TableRef::Query { query, .. }] = &select.from[..] else { return None };
    (field.position == operand.position).then_some(query)
}

impl QueryPrinter<'_, '_> {
    /// Prints a statement that changes rows, after the clause WITH of `query`.
    pub(super) fn change(
        &mut self,
        statement: &Statement,
        query: &Query,
        form: ResultForm<'_>,
        indent: usize,
    ) -> Printed {
        let (table, others, returning) = parts_of(statement)?;

        // Enter a query level with the WITH queries, the target and the other tables.
        let ctes = self.binder.visible_ctes.len();
        let tables = self.tables.len();
        self.binder.levels.push(Level::new());
        self.binder.with(query)?;
        let items = self.name_items(Some(&table), others)?;
        let all = std::mem::take(&mut self.binder.level().scope);

        // Print WITH and the tables, and then the clauses of the statement.
        let target = items[0].part_of(&all);
        let mut out = self.with(&query.with, indent)?;
        let word = if let Statement::Update(_) = statement { "   FROM " } else { "   USING " };
        let name = self.item(&items[0], indent)?;
        let others = after(&line(indent, word), &self.list_items(&items[1..], indent)?);
        self.binder.level().scope = all.clone();
        out += &match statement {
            Statement::Insert(insert) => {
                self.binder.level().scope = Scope::default();
                let rows =
                    self.inserted(insert, &target, &line(indent, "  VALUES "), indent + STEP)?;
                let conflict = listed(insert.conflict.as_slice(), &mut |clause| {
                    self.conflict(clause, &target, indent)
                })?;
                format!(" INSERT INTO {} {rows}{conflict}", items[0].with_as(name))
            }
            Statement::Update(update) => {
                let list = self.assignments(&update.assignments, &target, indent + STEP)?;
                let filter =
                    self.rows_clause(update.filter.as_ref(), update.current_of.as_ref(), indent)?;
                format!(" UPDATE {name} SET {list}{others}{filter}")
            }
            Statement::Delete(delete) => {
                let filter =
                    self.rows_clause(delete.filter.as_ref(), delete.current_of.as_ref(), indent)?;
                format!(" DELETE FROM {name}{others}{filter}")
            }
            Statement::Merge(merge) => {
                let sides = [&target, &items[1].part_of(&all)];
                format!(" MERGE INTO {name}{others}{}", self.merge(merge, sides, indent)?)
            }
            _ => return Err(unprintable()),
        };

        // Print RETURNING. For MERGE, the columns of the source come before those of the target.
        self.binder.level().scope = all;
        if let Statement::Merge(_) = statement {
            self.binder.level().scope.columns.rotate_left(target.columns.len());
        }
        out += &self.returning(returning, &target, form, indent)?;
        self.leave_level(ctes, tables);
        Ok(out)
    }

    fn rows_clause(
        &mut self,
        filter: Option<&ast::Expr>,
        cursor: Option<&Name>,
        indent: usize,
    ) -> Printed {
        let text = match cursor {
            Some(name) => format!("CURRENT OF {}", quote_ident(&name.text)),
            None => self.filter(filter, indent + STEP)?,
        };
        Ok(after(&line(indent, "  WHERE "), &text))
    }

    fn returning(
        &mut self,
        returning: &Returning,
        target: &Scope,
        form: ResultForm<'_>,
        indent: usize,
    ) -> Printed {
        let mut given = Vec::new();
        for version in &returning.versions {
            let name = &version.name.text;
            if !self.binder.level().scope.has_table(None, name) {
                self.add_copy(target, name);
            }
            let word = if version.is_new { "NEW" } else { "OLD" };
            given.extend(version.is_given.then(|| format!("{word} AS {}", quote_ident(name))));
        }
        let versions = format!(" WITH ({})", given.join(", "));
        let words = line(indent, "  RETURNING") + when(!given.is_empty(), &versions);
        Ok(after(&words, &self.outputs(&returning.items, form, indent)?.0))
    }

    /// Prints the present name of a column that gets a value, with its subscripts and fields. Also returns their type.
    fn assigned(
        &mut self,
        name: &Name,
        parts: &[ColumnPart],
        target: &Scope,
        indent: usize,
    ) -> Result<(String, Typed), SqlError> {
        let Lookup::Column(column) = target.by_name(&name.text) else { return Err(unprintable()) };
        let (mut out, mut to) = self.whole_column(column);
        for step in steps(parts) {
            let mut brackets = Vec::new();
            for part in step {
                match part {
                    ColumnPart::Field(field) => out.extend([".", &quote_ident(&field.text)]),
                    ColumnPart::Index(at) => brackets.push((None, Some(&**at))),
                    ColumnPart::Slice(low, high) => {
                        brackets.push((Some(low.as_deref()), high.as_deref()))
                    }
                }
            }
            out += &self.brackets(&brackets, &to.ty, indent)?;
            to = of_type(&part_type(&to.ty, name, step)?);
        }
        Ok((out, to))
    }

    fn whole_column(&self, column: &ScopeColumn) -> (String, Typed) {
        (quote_ident(&self.columns[column.index].name), of_type(&column.ty).ruled(column.rules))
    }

    fn assignments(&mut self, all: &[Assignment], target: &Scope, indent: usize) -> Printed {
        let groups = all.chunk_by(|one, other| {
            shared_query(one).is_some() && one.value.position == other.value.position
        });
        listed(&Vec::from_iter(groups), &mut |group| {
            let columns = group.iter().map(|assignment| {
                self.assigned(&assignment.column, &assignment.subscripts, target, indent)
            });
            let (names, types): (Vec<_>, Vec<_>) = columns.collect::<Result<_, _>>()?;
            Ok(match shared_query(&group[0]) {
                Some(query) => {
                    format!("({}) = {}", names.join(", "), self.subquery(query, indent)?)
                }
                None => format!(
                    "{} = {}",
                    names[0],
                    self.hidden_cast(&group[0].value, &types[0], indent)?
                ),
            })
        })
    }

    /// Prints the columns and the rows of an INSERT. `keyword` precedes a single row.
    fn inserted(
        &mut self,
        insert: &Insert,
        target: &Scope,
        keyword: &str,
        indent: usize,
    ) -> Printed {
        let InsertSource::Query(query) = &insert.source else {
            return Ok("DEFAULT VALUES".to_owned());
        };

        // Print the target columns. Without a list, these are all columns of the table.
        let mut columns = Vec::new();
        for (at, name) in insert.columns.iter().enumerate() {
            columns.push(self.assigned(
                name,
                insert.parts.get(at).map_or(&[], Vec::as_slice),
                target,
                indent,
            )?);
        }
        if insert.columns.is_empty() {
            columns.extend(target.columns.iter().map(|column| self.whole_column(column)));
        }
        let (mut names, types): (Vec<_>, Vec<_>) = columns.into_iter().unzip();

        // Print the source, and keep only as many column names as it has values.
        let rows = match &query.body {
            SetBody::Values(rows) if !has_clauses(query) => {
                let all = self.rows(rows, &types, indent)?;
                names.truncate(all.first().map_or(0, Vec::len));
                match &all[..] {
                    [only] => format!("{keyword}({})", only.join(", ")),
                    _ => format!(
                        "VALUES {}",
                        listed(&all, &mut |row| Ok(format!("({})", row.join(","))))?
                    ),
                }
            }
            _ => {
                names.truncate(self.binder.nested_query(query)?.0.fields.len());
                self.query(
                    query,
                    ResultForm { keeps_literals: true, ..ResultForm::default() },
                    indent,
                )?
            }
        };
        let overriding = insert.overriding.map_or("", |overriding| match overriding {
            Overriding::System => "OVERRIDING SYSTEM VALUE ",
            Overriding::User => "OVERRIDING USER VALUE ",
        });
        Ok(format!("({}) {overriding}{rows}", names.join(", ")))
    }

    fn conflict(&mut self, clause: &OnConflict, target: &Scope, indent: usize) -> Printed {
        // Print the conflict target: the keys with their predicate, or the present name of the constraint.
        self.binder.level().scope = target.clone();
        let arbiter = match &clause.target {
            ConflictTarget::Any => String::new(),
            ConflictTarget::Keys(keys, predicate) => {
                let outer = self.bare_depth.replace(self.binder.levels.len());
                let keys = listed(keys, &mut |key| {
                    let term = self.value(&key.value.expr, indent + STEP)?;
                    let is_plain = matches!(
                        (&key.value.expr.kind, &term.kind),
                        (ExprKind::Function(_), TermShape::Call) | (ExprKind::Column(_), _)
                    );
                    let collation =
                        listed(key.collation.as_slice(), &mut |name| self.collation(name))?;
                    let class = listed(key.class.as_slice(), &mut |name| {
                        Ok(self.spelling.scope.shown_class("btree", &name.name().text))
                    })?;
                    Ok(enclosed(term.text, !is_plain)
                        + &after(" COLLATE ", &collation)
                        + &after(" ", &class))
                })?;
                let predicate = self.rows_clause(predicate.as_deref(), None, indent)?;
                self.bare_depth = outer;
                format!("({keys}){predicate}")
            }
            ConflictTarget::Constraint(name) => {
                let oid = self.binder.resolver.resolved().and_then(|resolved| {
                    resolved.object(&MentionKind::Constraint.at(name.position))
                });
                let index = oid.and_then(|oid| self.spelling.scope.catalog.relation_by_oid(oid));
                format!(
                    " ON CONSTRAINT {}",
                    quote_ident(index.map_or(&name.text, |index| index.name()))
                )
            }
        };
        let Some(update) = &clause.update else {
            return Ok(format!(" ON CONFLICT{arbiter} DO NOTHING"));
        };

        // DO UPDATE can also read the proposed row, as `excluded`.
        self.add_copy(target, "excluded");
        let list = self.assignments(&update.assignments, target, indent + STEP)?;
        let filter = self.rows_clause(update.filter.as_ref(), None, indent)?;
        Ok(format!(" ON CONFLICT{arbiter} DO UPDATE SET {list}{filter}"))
    }

    /// Prints ON and the clauses after it.
    fn merge(
        &mut self,
        merge: &MergeStatement,
        [target, source]: [&Scope; 2],
        indent: usize,
    ) -> Printed {
        let inner = indent + STEP;
        let both = self.binder.level().scope.clone();
        let mut out = line(indent, "   ON ") + &self.filter(Some(&merge.on), inner)?;

        // BY TARGET is printed only if the statement also has a clause BY SOURCE.
        let has_sides = merge.clauses.iter().any(|clause| !clause.has_source);
        for clause in &merge.clauses {
            // Each clause can read only the sides that have a row in its case.
            let (words, scope) = match (clause.has_source, clause.has_target) {
                (true, true) => ("MATCHED", &both),
                (true, false) if has_sides => ("NOT MATCHED BY TARGET", source),
                (true, false) => ("NOT MATCHED", source),
                (false, _) => ("NOT MATCHED BY SOURCE", target),
            };
            self.binder.level().scope = scope.clone();
            let condition =
                after(&line(indent, "    AND "), &self.filter(clause.condition.as_ref(), inner)?);
            let action = match &clause.verb {
                MergeVerb::Update(list) => {
                    format!("UPDATE SET {}", self.assignments(list, target, inner)?)
                }
                MergeVerb::Delete => "DELETE".to_owned(),
                MergeVerb::Insert(insert) => {
                    format!(
                        "INSERT {}",
                        self.inserted(insert, target, &line(indent, "     VALUES "), inner)?
                    )
                }
                MergeVerb::Nothing => "DO NOTHING".to_owned(),
            };
            out.extend([
                &line(indent, "   WHEN "),
                words,
                &condition,
                &line(indent, "    THEN "),
                &action,
            ]);
        }
        Ok(out)
    }
}
