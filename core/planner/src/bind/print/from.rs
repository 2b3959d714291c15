//! Prints FROM. Items and columns have their present names, with a number if these would be ambiguous.

use std::collections::BTreeSet;

use super::from_function::has_outer_definitions;
use super::layout::{Printed, STEP, enclosed, line, listed, unprintable, when};
use super::query::{QueryPrinter, ResultForm};
use super::term::of_type;
use crate::bind::binder::{GROUPING_BASE, Level};
use crate::bind::from::{common_names, find_shared, join_type, name_join};
use crate::bind::scope::{Scope, ScopeColumn};
use crate::bind::table::relation_scope;
use crate::catalog::lookup::shown_schema;
use crate::catalog::stored::MentionKind;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    FunctionTable, Join, JoinConstraint, JoinKind, Name, ObjectName, Query, SetBody, TableAlias,
    TableRef,
};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// A column of an item of FROM.
#[derive(Default)]
pub(super) struct PrintedColumn {
    /// The name of its item. A column of USING has none.
    pub(super) table: Option<String>,
    pub(super) name: String,
    /// For a column of USING: the column of a side whose value it has.
    pub(super) same: Option<usize>,
    /// For a column of USING: the columns of both sides.
    sources: Vec<usize>,
    /// Its name without a list of aliases, if that is known.
    present: String,
    /// Whether USING has decided its name.
    is_fixed: bool,
    /// Whether it was added after the view was created.
    is_later: bool,
}

pub(super) struct FromItem<'q> {
    source: &'q TableRef,
    /// `None` for a join without an alias.
    pub(super) name: Option<String>,
    /// For a table: its text, and its name without an alias.
    table: Option<(String, String)>,
    /// Whether it is a table or a view, and no WITH query.
    is_relation: bool,
    /// Whether it reads the items to its left.
    is_lateral: bool,
    columns: Vec<usize>,
    /// The columns that its expressions can read.
    visible: Scope,
    sides: Vec<Self>,
    /// The columns of USING.
    shared: Vec<usize>,
    /// For a join with an alias: the columns within it.
    inner: Vec<usize>,
    /// The names in USING of the joins around it.
    reserved: BTreeSet<String>,
}

impl<'q> FromItem<'q> {
    /// Adds the written and the printed name of each item within it that FOR UPDATE locks.
    pub(super) fn lockable<'i>(&'i self, all: &mut Vec<(&'q Name, &'i String)>) {
        budget::step();
        self.sides.iter().for_each(|side| side.lockable(all));
        let written = match self.source {
            TableRef::Table { name, alias, .. } if self.is_relation => {
                Some(alias.as_ref().map_or(name.name(), |alias| &alias.name))
            }
            TableRef::Query { alias, .. } => alias.as_ref().map(|alias| &alias.name),
            _ => None,
        };
        all.extend(written.zip(self.name.as_ref()));
    }

    /// Returns its columns among those of a scope.
    pub(super) fn part_of(&self, all: &Scope) -> Scope {
        let mut open = vec![self];
        let mut positions = BTreeSet::<usize>::new();
        while let Some(item) = open.pop() {
            positions.extend(&item.columns);
            open.extend(&item.sides);
        }
        let columns = all.columns.iter().filter(|column| positions.contains(&column.index));
        Scope { columns: columns.cloned().collect(), locked: Vec::new() }
    }

    /// Puts AS before the alias in the text of a table.
    pub(super) fn with_as(&self, mut text: String) -> String {
        if let Some((table, _)) = self.table.as_ref().filter(|table| table.0.len() < text.len()) {
            text.insert_str(table.len(), " AS");
        }
        text
    }
}

/// Returns the parts of a table: whether it has ONLY, its name and its alias. The parser makes a subquery of TABLESAMPLE.
fn table_of(source: &TableRef) -> Option<(bool, &ObjectName, Option<&TableAlias>)> {
    match source {
        TableRef::Table { only, name, alias } => Some((*only, name, alias.as_ref())),
        TableRef::Query { query, alias, .. } if !query.sample.is_empty() => {
            let SetBody::Select(select) = &query.body else { return None };
            let (only, name, _) = table_of(select.from.first()?)?;
            Some((
                only,
                name,
                alias.as_ref().filter(|alias| alias.name.position != name.name().position),
            ))
        }
        _ => None,
    }
}

fn unique(name: &str, is_taken: &dyn Fn(&String) -> bool) -> String {
    let mut chosen = name.to_owned();
    let mut number = 0;
    while is_taken(&chosen) {
        budget::step();
        number += 1;
        chosen = format!("{name}_{number}");
    }
    chosen
}

fn both(left: &Scope, right: &Scope) -> Scope {
    budget::build((left.columns.len() + right.columns.len()) * size_of::<ScopeColumn>());
    Scope { columns: [&left.columns[..], &right.columns[..]].concat(), locked: Vec::new() }
}

fn is_listed(alias: Option<&TableAlias>, name: &str) -> bool {
    let all = alias.map_or(&[][..], |alias| &alias.columns[..]);
    budget::search(all.len());
    all.iter().any(|column| column.text == name)
}

impl QueryPrinter<'_, '_> {
    /// Chooses the names of the items and their columns, and sets the scope.
    pub(super) fn name_items<'q>(
        &mut self,
        target: Option<&'q TableRef>,
        from: &'q [TableRef],
    ) -> Result<Vec<FromItem<'q>>, SqlError> {
        let mut items = Vec::new();
        let mut scope = Scope::default();
        let first = self.columns.len();
        if let Some(target) = target {
            // No WITH query hides the table that a statement changes.
            let queries = std::mem::take(&mut self.binder.visible_ctes);
            let (item, target_scope) = self.add_item(target, &scope)?;
            (self.binder.visible_ctes, scope) = (queries, both(&scope, &target_scope));
            items.push(item);
        }
        for source in from {
            let (item, item_scope) = self.add_item(source, &scope)?;
            items.push(item);
            scope = both(&scope, &item_scope);
        }
        // A column without an item is printed by its name alone, so no other column may have that name.
        let has_bare = self.columns[first..]
            .iter()
            .any(|column| column.table.is_none() && column.same.is_none());
        let mut bare = has_bare.then(BTreeSet::new);
        items.iter_mut().for_each(|item| self.name_shared(item, &mut bare));
        let bare = bare.unwrap_or_default();
        items.iter().for_each(|item| self.name_columns(item, &bare));
        self.binder.level().scope = scope;
        Ok(items)
    }

    fn add_column(&mut self, column: PrintedColumn) -> usize {
        budget::build(size_of::<PrintedColumn>());
        self.columns.push(column);
        self.columns.len() - 1
    }

    /// Adds the columns of a table to the scope under another name, which must qualify them.
    pub(super) fn add_copy(&mut self, table: &Scope, alias: &str) {
        for column in &table.columns {
            let table = Some(alias.to_owned());
            let name = self.columns[column.index].name.clone();
            let index =
                self.add_column(PrintedColumn { table: table.clone(), name, ..Default::default() });
            self.binder.level().scope.columns.push(ScopeColumn {
                table,
                index,
                merged: true,
                ..column.clone()
            });
        }
    }

    /// Begins a level whose columns keep their names.
    pub(super) fn enter_scope(&mut self, mut scope: Scope) {
        for column in &mut scope.columns {
            let table = column.table.clone();
            let name = column.name.clone();
            column.index = self.add_column(PrintedColumn { table, name, ..Default::default() });
        }
        self.binder.levels.push(Level { scope, ..Level::new() });
    }

    fn add_name(&mut self, wanted: &str) -> String {
        let name = unique(wanted, &|name| {
            budget::search(self.tables.len());
            self.tables.contains(name)
        });
        self.tables.push(name.clone());
        name
    }

    fn add_item<'q>(
        &mut self,
        source: &'q TableRef,
        left: &Scope,
    ) -> Result<(FromItem<'q>, Scope), SqlError> {
        let (name, table, columns, sides, shared, inner, reserved, is_relation, is_lateral) =
            Default::default();
        let visible = both(left, &Scope::default());
        let mut item = FromItem {
            source,
            name,
            table,
            columns,
            visible,
            sides,
            shared,
            inner,
            reserved,
            is_relation,
            is_lateral,
        };

        // Find the alias, and the name that applies without one. A relation also has present column names.
        let mut present = Scope::default();
        let (alias, default_name) = match source {
            TableRef::Join(join) => return self.add_join(item, join),
            _ if let Some((_, name, alias)) = table_of(source) => {
                let relation = self.relation(name)?;
                item.is_relation = relation.is_some();
                let text;
                (text, present) =
                    relation.unwrap_or_else(|| (quote_ident(&name.name().text), present));
                let table_name = crate::bind::deparse::split_name(&text).pop().unwrap_or_default();
                item.table = Some((text, table_name.clone()));
                (alias, table_name)
            }
            TableRef::Query { alias, .. } => (alias.as_ref(), String::new()),
            TableRef::Function(FunctionTable { alias, calls, .. }) if !calls.is_empty() => {
                (alias.as_ref(), calls[0].name.name().text.clone())
            }
            TableRef::Document(document) => (Some(&document.alias), String::new()),
            _ => return Err(unprintable()),
        };

        // Bind the item to get its columns. It is lateral if it reads the items to its left.
        item.is_lateral = !self.binder.bind_from_item(source, &|_| None, left)?.1.is_empty();
        let mut scope = std::mem::take(&mut self.binder.level().scope);
        scope
            .columns
            .retain(|column| column.table.is_some() && column.index != ScopeColumn::NOWHERE);

        // Register the item and its columns. A name from the alias list takes precedence over the present one.
        item.name = Some(self.add_name(alias.map_or(&default_name, |alias| &alias.name.text)));
        for (at, column) in scope.columns.iter_mut().enumerate() {
            let now = present.columns.get(at).map(|present_column| present_column.name.clone());
            let (name, present) = if is_listed(alias, &column.name) {
                (column.name.clone(), now.unwrap_or_default())
            } else {
                let name = now.unwrap_or_else(|| column.name.clone());
                (name.clone(), name)
            };
            column.index = self.add_column(PrintedColumn {
                table: item.name.clone(),
                name,
                present,
                ..Default::default()
            });
            // The list of a function lacks the fields that are newer than the view.
            item.columns
                .extend((column.row_oid == 0 || !column.name.is_empty()).then_some(column.index));
        }
        Ok((item, scope))
    }

    /// Returns the present name and columns of a table or view. Returns `None` for a WITH query.
    fn relation(&self, name: &ObjectName) -> Result<Option<(String, Scope)>, SqlError> {
        let in_body =
            || self.binder.resolver.resolved()?.object(&MentionKind::Relation.at(name.position()));
        let Some(oid) =
            self.binder.view_table(name).map(|view_table| view_table.1.oid).or_else(in_body)
        else {
            return Ok(None);
        };
        let relation = self.binder.names.relation_by_oid(oid).ok_or_else(unprintable)?;
        let mut text = Datum::Oid(oid).to_text(&DataType::Regclass, &self.spelling.options)?;
        // A WITH query hides a relation that has got its name.
        budget::steps(self.binder.visible_ctes.len());
        if self.binder.visible_ctes.iter().any(|cte| quote_ident(&cte.name) == text) {
            let schema = self
                .spelling
                .scope
                .catalog
                .relation_by_oid(oid)
                .map_or("pg_catalog", |relation| relation.schema());
            text = format!("{}.{text}", shown_schema(schema));
        }
        Ok(Some((text, relation_scope(&relation, "", false))))
    }

    fn add_join<'q>(
        &mut self,
        mut item: FromItem<'q>,
        join: &'q Join,
    ) -> Result<(FromItem<'q>, Scope), SqlError> {
        // Add both sides, and merge the columns of USING or NATURAL.
        let (first, left) = self.add_item(&join.left, &item.visible)?;
        let (second, right) = self.add_item(&join.right, &both(&item.visible, &left))?;
        let shared: Vec<Name> = match &join.constraint {
            JoinConstraint::Using(names) => names.clone(),
            JoinConstraint::Natural => common_names(&left, &right),
            JoinConstraint::On(_) | JoinConstraint::None => Vec::new(),
        };
        let mut scope =
            self.binder.merge(&shared, &left, &right, join_type(join.kind), GROUPING_BASE)?.scope;

        // Register each merged column with its two sources. The merged columns come before the others.
        let mut rest = [&first.columns[..], &second.columns[..]].concat();
        for (name, column) in shared.iter().zip(&mut scope.columns) {
            let sources = vec![
                find_shared(&left, name, "left")?.index,
                find_shared(&right, name, "right")?.index,
            ];
            rest.retain(|at| !sources.contains(at));
            let is_same = column.cast_from.take().is_none() && column.index < GROUPING_BASE;
            let name = name.text.clone();
            let same = is_same.then_some(column.index);
            column.index =
                self.add_column(PrintedColumn { name, same, sources, ..Default::default() });
            item.shared.push(column.index);
        }
        item.columns = [&item.shared[..], &rest[..]].concat();
        (item.visible, item.sides) = (both(&left, &right), vec![first, second]);
        name_join(join, &mut scope)?;

        // A join with an alias gets new columns under that name.
        let Some(alias) = &join.alias else { return Ok((item, scope)) };
        (item.name, item.inner) = (Some(self.add_name(&alias.name.text)), item.columns.clone());
        for at in &mut item.columns {
            budget::search(scope.columns.len());
            let former = scope.columns.iter_mut().find(|column| column.index == *at);
            let name = former
                .as_ref()
                .map(|column| column.name.clone())
                .filter(|name| is_listed(Some(alias), name));
            let table = item.name.clone();
            let name = name.unwrap_or_default();
            let is_later = former.is_none();
            *at = self.add_column(PrintedColumn { table, name, is_later, ..Default::default() });
            former.into_iter().for_each(|column| column.index = *at);
        }
        Ok((item, scope))
    }

    /// Gives both sides of USING one name. `bare` collects these names if they must be unique in the whole query.
    fn name_shared(&mut self, item: &mut FromItem<'_>, bare: &mut Option<BTreeSet<String>>) {
        budget::steps(1 + item.reserved.len());
        let mut reserved = item.reserved.clone();
        for at in &item.shared {
            let column = &self.columns[*at];
            let name = unique(&column.name, &|name| {
                !column.is_fixed && bare.as_ref().unwrap_or(&reserved).contains(name)
            });
            for at in column.sources.clone().into_iter().chain([*at]) {
                (self.columns[at].name, self.columns[at].is_fixed) = (name.clone(), true);
            }
            bare.iter_mut().chain([&mut reserved]).for_each(|all| all.extend([name.clone()]));
        }
        for side in &mut item.sides {
            side.reserved.clone_from(&reserved);
            self.name_shared(side, bare);
        }
    }

    fn name_columns(&mut self, item: &FromItem<'_>, bare: &BTreeSet<String>) {
        budget::steps(1 + item.columns.len());
        item.sides.iter().for_each(|side| self.name_columns(side, bare));
        for (at, inner) in item.columns.iter().zip(&item.inner) {
            self.columns[*at].present = self.columns[*inner].name.clone();
        }
        let mut open = item.columns.clone();
        open.retain(|at| item.name.is_some() && !self.columns[*at].is_fixed);
        open.sort_by_key(|at| self.columns[*at].is_later);
        let mut taken = item.reserved.clone();
        for at in open {
            let column = &mut self.columns[at];
            let wanted = if column.name.is_empty() { &column.present } else { &column.name };
            column.name = unique(wanted, &|name| taken.contains(name) || bare.contains(name));
            taken.insert(column.name.clone());
        }
    }

    /// Prints the items of the clause. It changes the scope.
    pub(super) fn list_items(&mut self, items: &[FromItem<'_>], indent: usize) -> Printed {
        let all = items.iter().map(|from_item| self.item(from_item, indent));
        Ok(all.collect::<Result<Vec<_>, _>>()?.join(&format!(",{}", line(indent, "    "))))
    }

    fn column_list(&self, columns: &[usize]) -> Printed {
        listed(columns, &mut |at| Ok(quote_ident(&self.columns[*at].name)))
    }

    pub(super) fn item(&mut self, item: &FromItem<'_>, indent: usize) -> Printed {
        budget::step();

        // A list of column aliases is printed for a function, or if a column differs from its present name.
        let is_renamed = |at: &usize| self.columns[*at].name != self.columns[*at].present;
        let has_list =
            item.columns.iter().any(is_renamed) || matches!(item.source, TableRef::Function(_));
        let mut list = if has_list { self.column_list(&item.columns)? } else { String::new() };

        // Only a lateral item can read the items to its left.
        let is_lateral = match item.source {
            TableRef::Query { lateral, .. } => *lateral,
            TableRef::Function(function) => function.lateral || item.is_lateral,
            TableRef::Document(document) => document.lateral || item.is_lateral,
            _ => false,
        };
        self.binder.level().scope =
            if is_lateral { item.visible.clone() } else { Scope::default() };

        // Print the source. An alias that only repeats the default name of a table or document is omitted.
        let mut alias = item.name.as_ref();
        let mut sample = String::new();
        let inner = indent + STEP;
        let text = match (item.source, table_of(item.source).zip(item.table.as_ref())) {
            (source, Some(((only, _, given), (text, name)))) => {
                alias = alias.filter(|alias| has_list || given.is_some() || *alias != name);
                if let TableRef::Query { query, .. } = source {
                    sample = self.sample(query, inner)?;
                }
                format!("{}{text}", when(only, "ONLY "))
            }
            (TableRef::Query { query, .. }, _) => {
                let form = ResultForm { has_names: true, ..ResultForm::default() };
                format!("({})", self.query(query, form, inner)?)
            }
            (TableRef::Function(function), _) => {
                if has_outer_definitions(function) {
                    list = self.definitions(&function.types[0])?;
                }
                self.functions(function, inner)?
            }
            (TableRef::Document(document), _) => {
                alias = alias
                    .filter(|name| has_list || !matches!(name.as_str(), "xmltable" | "json_table"));
                self.document(document, inner)?
            }
            (TableRef::Join(join), _) => self.join(item, join, indent)?,
            _ => return Err(unprintable()),
        };
        let alias = alias.map(|name| format!(" {}{}", quote_ident(name), enclosed(list, has_list)));
        Ok(format!("{}{text}{}{sample}", when(is_lateral, "LATERAL "), alias.unwrap_or_default()))
    }

    fn sample(&mut self, query: &Query, indent: usize) -> Printed {
        let percent = self.hidden_cast(&query.sample[0], &of_type(&DataType::Float4), indent)?;
        let seed = listed(&query.sample[1..], &mut |seed| {
            Ok(format!(
                " REPEATABLE ({})",
                self.hidden_cast(seed, &of_type(&DataType::Float8), indent)?
            ))
        })?;
        let method = if query.is_bernoulli { "bernoulli" } else { "system" };
        Ok(format!(" TABLESAMPLE {method} ({percent}){seed}"))
    }

    fn join(&mut self, item: &FromItem<'_>, join: &Join, indent: usize) -> Printed {
        let left = self.item(&item.sides[0], indent)?;
        let right = enclosed(
            self.item(&item.sides[1], indent)?,
            self.pretty && item.sides[1].name.is_none(),
        );
        self.binder.level().scope = item.visible.clone();
        let mut condition = match &join.constraint {
            JoinConstraint::On(on) => {
                format!(" ON {}", enclosed(self.filter(Some(on), indent + STEP)?, !self.pretty))
            }
            _ if item.shared.is_empty() => {
                when(!matches!(join.kind, JoinKind::Inner | JoinKind::Cross), " ON TRUE").to_owned()
            }
            _ => format!(" USING ({})", self.column_list(&item.shared)?),
        };
        condition.extend(
            join.shared_alias.iter().map(|name| format!(" AS {}", quote_ident(&name.text))),
        );
        let words = match join.kind {
            JoinKind::Left => "LEFT JOIN",
            JoinKind::Right => "RIGHT JOIN",
            JoinKind::Full => "FULL JOIN",
            _ if condition.is_empty() => "CROSS JOIN",
            _ => "JOIN",
        };
        let text = format!("{left}{}{words} {right}{condition}", line(indent, "     "));
        Ok(enclosed(text, !self.pretty || item.name.is_some()))
    }
}
