//! Binds a table or view in FROM.

use std::rc::Rc;

use super::binder::{Binder, rename};
use super::collation::implicit;
use super::from::derived;
use super::names::Relation;
use super::resolution::NameResolver;
use super::scope::{ColumnOrigin, Presence};
use super::scope::{Scope, ScopeColumn};
use super::target::filtered;
use crate::catalog::standard_domains::standard_collation;
use crate::catalog::stored::MentionKind;
use crate::plan::{LogicalPlan, RowLock, RowLockTarget, ScanSource};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, ObjectName, TableAlias};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Binds a table, a view or a common table expression. Its columns become the scope of the level.
    pub(super) fn table(
        &mut self,
        name: &ObjectName,
        alias: Option<&TableAlias>,
        lock: Option<RowLock>,
    ) -> Result<LogicalPlan, SqlError> {
        // The stored query of a view or policy has recorded its tables, so the name is not looked up.
        if let Some((number, table)) = self.view_table(name) {
            return self
                .policy_row(number, &table)?
                .map_or_else(|| self.table_of_view(&table, lock), Ok);
        }
        let alias_name = alias.map_or(&name.name().text, |alias| &alias.name.text).clone();
        let renamed: &[Name] = alias.map_or(&[], |alias| &alias.columns);

        // A WITH query or a transition table hides a relation with the same name.
        if name.parts.len() == 1
            && let Some(place) =
                self.visible_ctes.iter().rposition(|cte| cte.name == name.name().text)
        {
            let plan = self.cte_reference(place, name.position())?;
            budget::search(self.visible_ctes.len() - place);
            let mut fields = self.visible_ctes[place].fields.clone();
            rename(&mut fields, renamed, &alias_name)?;
            let mut scope = derived(&alias_name, &fields);
            for column in scope.columns.iter_mut().rev().take(self.visible_ctes[place].appended) {
                column.origin = ColumnOrigin::Appended;
            }
            self.level().scope = scope;
            return Ok(plan);
        }
        if let Some(plan) = self.transition_table(name, &alias_name, renamed)? {
            return Ok(plan);
        }

        // Resolve the relation, and apply the column aliases to its scope.
        let relation = self.relation(name)?;
        let mut scope = relation_scope(&relation, &alias_name, alias.is_none());
        // A stored routine body uses the column names from the time of its definition. `restore_names` also applies the aliases.
        let is_restored =
            self.is_in_body() && self.restore_names(&mut scope, name, relation.oid(), renamed);
        let renamed = if is_restored { &[] } else { renamed };
        if scope.columns.len() < renamed.len() {
            let message = format!(
                "table \"{alias_name}\" has {} columns available but {} columns specified",
                scope.columns.len(),
                renamed.len()
            );
            let state = sqlstate::INVALID_COLUMN_REFERENCE;
            return Err(SqlError::new(state, message).at(renamed[0].position));
        }
        for (column, name) in scope.columns.iter_mut().zip(renamed) {
            column.name.clone_from(&name.text);
        }
        self.note_table(name, alias, &relation, &scope);
        if scope.columns.is_empty() {
            scope = derived(&alias_name, &[]);
        }
        let is_table = matches!(relation, Relation::Table(_));
        self.scan(&name.name().text, relation, scope, lock)
            .map_err(|error| if is_table { error } else { error.at(name.position()) })
    }

    /// Returns the plan that reads a relation. Its scope becomes that of the level.
    pub(super) fn scan(
        &mut self,
        name: &str,
        relation: Relation,
        mut scope: Scope,
        lock: Option<RowLock>,
    ) -> Result<LogicalPlan, SqlError> {
        // The entry of a relation without columns identifies the relation, too.
        for column in scope.columns.iter_mut().filter(|column| column.index == ScopeColumn::NOWHERE)
        {
            column.table_oid = relation.oid();
            if let Relation::Table(_) = relation {
                column.origin = ColumnOrigin::Row;
            }
        }
        let filter = self.protect_scan(&relation, lock.is_some())?;
        let alias = match &relation {
            Relation::Table(table) => scope.alias_of(&table.name),
            _ => None, // EXPLAIN shows no name of it
        };
        let source = match relation {
            Relation::Sequence(oid) => {
                self.level().scope = scope;
                return Ok(sequence_state(oid));
            }
            Relation::Table(table) => {
                // A materialized view needs no data if the text is only defined, or bound to collect its references.
                if self.is_statement
                    && !matches!(self.resolver, NameResolver::New { .. })
                    && table.materialized.as_ref().is_some_and(|view| !view.is_populated)
                    && self.inlined.as_ref().is_none_or(|call| call.references.is_none())
                {
                    let message = format!("materialized view \"{name}\" has not been populated");
                    return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .hint("Use the REFRESH MATERIALIZED VIEW command."));
                }
                self.bind_indexes(&table)?;
                // The id of a locked row follows the columns of the table.
                if let Some(lock) = lock {
                    if table.materialized.is_some() {
                        return Err(SqlError::new(
                            sqlstate::WRONG_OBJECT_TYPE,
                            format!("cannot lock rows in materialized view \"{name}\""),
                        ));
                    }
                    let column = table.columns.len();
                    self.lock.get_or_insert(lock.strength);
                    scope.locked.push(RowLockTarget { column, table: Rc::clone(&table), lock });
                }
                ScanSource::Table(table)
            }
            Relation::View { schema, name, columns, .. } => {
                ScanSource::View { schema, name, width: columns.len() }
            }
            Relation::UserView(view) if self.views.is_shallow => {
                self.add_domains(&view, &mut scope)?;
                let schema = view.schema.clone();
                let name = view.name.clone();
                ScanSource::View { schema, name, width: view.columns.len() }
            }
            Relation::UserView(view) => {
                let plan = self.user_view(&view, lock, &mut scope)?;
                self.level().scope = scope;
                return Ok(plan);
            }
            Relation::Other(what, _) => {
                let message = format!("\"{name}\" is {what}");
                return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
            }
        };
        let row_ids = !scope.locked.is_empty();
        self.level().scope = scope;
        Ok(filtered(LogicalPlan::Scan { source, alias, row_ids }, filter))
    }

    /// Resolves the name of a relation.
    pub(super) fn relation(&self, name: &ObjectName) -> Result<Relation, SqlError> {
        // A stored query finds the relation by its recorded OID.
        if self.resolver.is_stored() {
            let oid = self
                .resolver
                .resolved()
                .and_then(|resolved| resolved.object(&MentionKind::Relation.at(name.position())));
            if let Some(found) = oid.and_then(|oid| self.names.relation_by_oid(oid)) {
                return Ok(found);
            }
            let message = format!("relation \"{name}\" of a stored query was not resolved");
            return Err(SqlError::new(sqlstate::INTERNAL_ERROR, message));
        }
        if self.transition_parameter(name).is_some() {
            let message =
                format!("relation \"{name}\" cannot be the target of a modifying statement");
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        if let Some(database) = name.database()
            && database.text != self.names.database()
        {
            let message = format!("cross-database references are not implemented: \"{name}\"");
            let state = sqlstate::FEATURE_NOT_SUPPORTED;
            return Err(SqlError::new(state, message).at(name.position()));
        }

        // Look up the name, and check the privilege on the relation's schema.
        let schema = name.schema().map(|schema| schema.text.as_str());
        let found = self.names.relation(schema, &name.name().text);
        if let Some(relation) = found
            .as_ref()
            .and_then(|found| self.names.scope()?.catalog.relation_by_oid(found.oid()))
        {
            self.require_schema(name, relation.schema())?;
        }
        if let Some((call, found)) = self.inlined.as_ref().zip(found.as_ref()) {
            call.relations.borrow_mut().push((name.position(), found.oid()));
        }
        found.ok_or_else(|| {
            let message = format!("relation \"{}\" does not exist", schema_and_name(name));
            SqlError::new(sqlstate::UNDEFINED_TABLE, message).at(name.position())
        })
    }
}

impl Scope {
    /// Returns the name that qualifies the columns of one table, unless it is the table's own.
    pub(super) fn alias_of(&self, table: &str) -> Option<Rc<str>> {
        self.columns.first()?.table.as_deref().filter(|alias| *alias != table).map(Rc::from)
    }
}

fn schema_and_name(name: &ObjectName) -> String {
    match name.schema() {
        Some(schema) => format!("{schema}.{}", name.name()),
        None => name.name().text.clone(),
    }
}

/// Returns the scope of a relation that is named `alias`.
/// `own_name` means that `alias` is the relation's own name. Only then a schema can qualify its columns.
pub(super) fn relation_scope(relation: &Relation, alias: &str, own_name: bool) -> Scope {
    let is_view = matches!(relation, Relation::UserView(_));
    let column = |index: usize, name: &str, ty: &DataType, oid, schema: &str| ScopeColumn {
        table: Some(alias.to_owned()),
        schema: own_name.then(|| schema.to_owned()),
        name: name.to_owned(),
        ty: ty.clone(),
        collation: None,
        table_oid: oid,
        attnum: i16::try_from(index + 1).unwrap_or(0),
        rules: Default::default(),
        index,
        primary: false,
        merged: false,
        is_whole: false,
        row_oid: 0,
        is_required: false,
        presence: Presence::Always,
        cast_from: None,
        origin: if is_view { ColumnOrigin::View } else { ColumnOrigin::Row },
    };
    let columns = match relation {
        Relation::Table(table) => {
            // The columns of a table also have their primary key flag, number, nullability, collation and rules.
            let mut columns: Vec<ScopeColumn> = table
                .columns
                .iter()
                .enumerate()
                .map(|(at, c)| column(at, &c.name, &c.ty, table.oid, &table.schema))
                .collect();
            let primary = table.declared_key().filter(|key| key.unique);
            for key in primary.iter().flat_map(|primary_key| &primary_key.columns) {
                columns[usize::from(key.column)].primary = true;
            }
            for (column, described) in columns.iter_mut().zip(&table.columns) {
                column.attnum = i16::try_from(described.id + 1).unwrap_or(0);
                column.is_required = !described.nullable;
                column.collation = implicit(described.tuning.collation);
                column.rules = described.rules;
            }
            // Only `tableoid` finds this column, by the alias in the place of the schema.
            if let Some(last) = columns.last_mut().filter(|_| table.is_family()) {
                (last.schema, last.merged) = (last.table.take(), true);
            }
            columns
        }
        Relation::View { schema, oid, columns, .. } => (0..)
            .zip(columns)
            .map(|(at, c)| ScopeColumn {
                rules: crate::catalog::objects::TypeRules::of_domain(c.domain),
                collation: implicit(c.domain.and(standard_collation(&c.ty))),
                ..column(at, &c.name, &c.ty, *oid, schema)
            })
            .collect(),
        Relation::UserView(view) => (0..)
            .zip(&view.columns)
            .map(|(at, c)| ScopeColumn {
                collation: implicit(view.settings.collations.get(&at).copied()),
                ..column(at, &c.name, &c.ty, view.oid, &view.schema)
            })
            .collect(),
        Relation::Sequence(oid) => vec![
            column(0, "last_value", &DataType::Int8, *oid, ""),
            column(1, "log_cnt", &DataType::Int8, *oid, ""),
            column(2, "is_called", &DataType::Bool, *oid, ""),
        ],
        Relation::Other(..) => Vec::new(),
    };
    Scope { columns, locked: Vec::new() }
}

/// Returns the plan for the one row of a sequence.
fn sequence_state(oid: u32) -> LogicalPlan {
    let state = Expr::Call {
        function: FunctionId::SEQUENCE_STATE,
        args: vec![Expr::constant(Datum::Oid(oid))],
        ty: DataType::Record,
    };
    let field = |at| Expr::Field { record: Box::new(Expr::Column(0)), at };
    LogicalPlan::Project {
        input: Box::new(LogicalPlan::Values { rows: vec![vec![state]], width: 1 }),
        exprs: vec![field(0), Expr::constant(Datum::Int8(0)), field(1)],
    }
}
