//! Converts a change of a view to one of the table below it, or of the first view with an INSTEAD OF trigger.
//!
//! # Source
//!
//! PostgreSQL 15, "Updatable Views" in the page of CREATE VIEW.

use std::rc::Rc;

use super::apply::conjuncts;
use super::binder::{Binder, Clause, rename};
use super::from::derived;
use super::names::{Names, Relation};
use super::security::guard;
use super::target::{TargetPart, TargetView, both, only};
use crate::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use crate::catalog::domain_default::default_of;
use crate::catalog::objects::ViewDescriptor;
use crate::catalog::stored::StoredSql;
use crate::plan::Field;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Distinct, Query, Select, SetBody, TableRef, TriggerKind};
use shardforge_value::expr::Expr;

/// The columns and the condition of a view, over a row of its only relation.
struct ViewSelection {
    relation: Relation,
    fields: Vec<Field>,
    values: Vec<Expr>,
    filter: Option<Expr>,
}

/// A result, or the words after "Views" that state why a view cannot be changed.
type Updatable<T> = Result<T, &'static str>;

/// Marks the events of the actions of a MERGE. It is no bit of `TriggerKind`.
pub(super) const MERGE: u8 = 1 << 7;

const NOT_SINGLE: &str = "that do not select from a single table or view";

impl Binder<'_> {
    /// Makes a view the target of an event, and returns its table. `reads` is whether the statement may read its columns.
    /// `event` is INSERT, UPDATE or DELETE of `TriggerKind`. With 0, no trigger applies. With [`MERGE`] it can have several of them.
    pub(super) fn target_view(
        &mut self,
        mut view: Rc<ViewDescriptor>,
        event: u8,
        reads: bool,
    ) -> Result<Rc<TableDescriptor>, SqlError> {
        let mut target = TargetPart { oid: view.oid, ..TargetPart::default() };
        let mut levels = Vec::new();
        let mut cascades = false;

        // Descend through the views to a table, or to a view with an INSTEAD OF trigger.
        let table = loop {
            let replaced = replaced_events(&view);
            // A MERGE that only has DO NOTHING takes a view with any such trigger.
            let left = event & !MERGE & !replaced;
            if event != 0 && replaced != 0 && left == 0 {
                break Rc::new(view_as_table(target.instead.insert(view), self.names)?);
            }
            let selection = self
                .view_selection(&view, event, reads)?
                .map_err(|reason| refused(&view, event & !replaced, reason))?;
            if event & replaced != 0 {
                return Err(partly_replaced(&view));
            }
            let option = view.settings.option("check_option");
            cascades |= option == Some("cascaded");
            let oid = selection.relation.oid();
            levels.push((
                Rc::clone(&view),
                oid,
                selection.values,
                selection.filter,
                cascades || option.is_some(),
            ));
            match selection.relation {
                Relation::UserView(below) => view = below,
                Relation::Table(table) => break table,
                _ => return Err(refused(&view, event, NOT_SINGLE)), // a system view or a sequence
            }
        };
        self.bind_indexes(&table)?;

        // From the innermost view outwards, express the columns and conditions in terms of the table.
        for (view, relation, mut values, mut filter, is_checked) in levels.into_iter().rev() {
            let below = values
                .iter()
                .map(|value| if let Expr::Column(at) = value { Some(*at) } else { None })
                .collect();
            if let Some(inner) = target.views.last() {
                values
                    .iter_mut()
                    .chain(&mut filter)
                    .for_each(|expr| substitute(expr, &inner.values));
            }
            let condition = filter.clone().map(|filter| (view.name.clone(), filter));
            if is_checked && event != TriggerKind::DELETE {
                target.checks.extend(condition.clone());
            }
            target.conditions.extend(condition);
            target.filter = both(target.filter, filter);
            // A security barrier guards its own conditions and those of the views below it.
            if let Some(all) =
                target.filter.as_mut().filter(|_| view.settings.is_on("security_barrier"))
            {
                self.names.note_barrier(table.oid);
                *all = guard(conjuncts(all).into_iter().map(|part| part.clone()).collect());
            }
            target.views.push(TargetView { view, relation, values, below });
        }
        target.views.reverse();
        self.target = target;
        Ok(table)
    }

    /// Returns the default of a view's column, or else that of the domain of the column `below` it.
    pub(super) fn view_default(
        &self,
        view: &ViewDescriptor,
        at: usize,
        below: &ColumnDescriptor,
    ) -> Option<StoredSql> {
        let scope = self.names.scope().filter(|_| below.generated.is_none());
        let of_view = view.settings.defaults.get(&at).cloned();
        of_view
            .or_else(|| default_of(below.rules, scope?.catalog))
            .inspect(|default| budget::build(default.size_bytes()))
    }

    /// Returns what a view selects from its relation, or the reason why `event` cannot change it. The outer error is that of its query.
    /// `event` and `reads` are as for `target_view`.
    fn view_selection(
        &mut self,
        view: &Rc<ViewDescriptor>,
        event: u8,
        reads: bool,
    ) -> Result<Updatable<ViewSelection>, SqlError> {
        let selection =
            self.within_view(view, |binder, query| binder.selection(query, event, reads))?;
        let assigns = event & (TriggerKind::INSERT | TriggerKind::UPDATE) != 0;
        Ok(selection.and_then(|selection| {
            match assigns && !selection.values.iter().any(|value| matches!(value, Expr::Column(_)))
            {
                true => Err("that have no updatable columns"),
                false => Ok(selection),
            }
        }))
    }

    /// As `view_selection`, for the query of a view or a subquery in its FROM. It does not require an updatable column.
    fn selection(
        &mut self,
        query: &Query,
        event: u8,
        reads: bool,
    ) -> Result<Updatable<ViewSelection>, SqlError> {
        // The query must be a plain SELECT from one item.
        let select = match plain_select(query) {
            Ok(select) => select,
            Err(reason) => return Ok(Err(reason)),
        };
        let Some(below) = self.only_item(&select.from, event, reads)? else {
            return Ok(Err(NOT_SINGLE));
        };

        // Bind WHERE and the select list.
        self.level().has_from = true;
        self.name_windows(&select.windows)?;
        let mut filter = self.where_clause(select.filter.as_ref())?;
        let items = self.items(&select.items, Clause::Select)?;
        let mut values = Vec::new();
        let mut fields = items.fields;
        for (value, field) in items.values.into_iter().zip(&mut fields) {
            let value = self.decided(value)?;
            field.ty = value.ty;
            values.push(value.expr);
        }

        // Refuse computations over several rows. Otherwise express the result in terms of the relation below.
        let level = self.level();
        Ok(match () {
            () if level.groups() => Err("that return aggregate functions"),
            () if !level.windows.is_empty() => Err("that return window functions"),
            () if !level.sets.is_empty() => Err("that return set-returning functions"),
            () => {
                self.detach(values.iter_mut().chain(&mut filter))?;
                values
                    .iter_mut()
                    .chain(&mut filter)
                    .for_each(|expr| substitute(expr, &below.values));
                Ok(ViewSelection {
                    relation: below.relation,
                    fields,
                    values,
                    filter: both(below.filter, filter),
                })
            }
        })
    }

    /// Binds FROM. Returns `None` unless it selects from one relation.
    fn only_item(
        &mut self,
        from: &[TableRef],
        event: u8,
        reads: bool,
    ) -> Result<Option<ViewSelection>, SqlError> {
        // `pg_get_viewdef` renames and hides columns with such a subquery. A view must stay updatable after a dump.
        if let [TableRef::Query { query, alias: Some(alias), .. }] = from
            && !alias.columns.is_empty()
        {
            let (Ok(mut selection), _) =
                self.nested(|binder| binder.selection(query, event, reads))?
            else {
                return Ok(None);
            };
            rename(&mut selection.fields, &alias.columns, &alias.name.text)?;
            self.level().scope = derived(&alias.name.text, &selection.fields);
            return Ok(Some(selection));
        }
        let [TableRef::Table { name, only: is_only, .. }] = from else { return Ok(None) };
        let Some((_, table)) = self.view_table(name) else { return Ok(None) };
        let (mut relation, mut scope) = self.former_scope(&table)?;
        // Without ONLY, UPDATE and DELETE also change child tables. The family describes the table with all its descendants.
        if let Relation::Table(target_table) = &mut relation
            && !is_only
            && event != TriggerKind::INSERT
            && let Some(family) = self.family(target_table)?
        {
            scope.add_family(&family, &table.name);
            *target_table = family;
        }
        let filter = match &relation {
            Relation::Table(table) if table.materialized.is_none() => {
                only(table, *is_only && event != TriggerKind::INSERT)
            }
            Relation::UserView(_) => None,
            _ => return Ok(None),
        };
        // A column without a number needs no privilege.
        scope.columns.iter_mut().filter(|_| !reads).for_each(|column| column.attnum = 0);
        let values = (0..scope.columns.len()).map(Expr::Column).collect();
        self.level().scope = scope;
        Ok(Some(ViewSelection { relation, fields: Vec::new(), values, filter }))
    }
}

/// Returns the SELECT of a query, or the reason why its clauses keep a view from being updatable.
fn plain_select(query: &Query) -> Updatable<&Select> {
    match &query.body {
        SetBody::Select(select) if select.distinct != Distinct::No => Err("containing DISTINCT"),
        SetBody::Select(select) if !select.group_by.is_empty() => Err("containing GROUP BY"),
        SetBody::Select(select) if select.having.is_some() => Err("containing HAVING"),
        SetBody::Operation(_) => Err("containing UNION, INTERSECT, or EXCEPT"),
        _ if !query.with.is_empty() => Err("containing WITH"),
        _ if query.limit.is_some() || query.offset.is_some() => Err("containing LIMIT or OFFSET"),
        SetBody::Select(select) => Ok(select),
        SetBody::Query(inner) => plain_select(inner),
        SetBody::Values(_) | SetBody::Change(_) => Err(NOT_SINGLE),
    }
}

/// Replaces each column by its value.
fn substitute(expr: &mut Expr, values: &[Expr]) {
    budget::step();
    match expr {
        Expr::Column(at) => *expr = values[*at].clone(),
        _ => expr.children_mut().into_iter().for_each(|part| substitute(part, values)),
    }
}

fn sentence(reason: &str) -> String {
    format!("Views {reason} are not automatically updatable.")
}

/// Returns the events for which a view has an INSTEAD OF trigger.
fn replaced_events(view: &ViewDescriptor) -> u8 {
    let events = [TriggerKind::INSERT, TriggerKind::UPDATE, TriggerKind::DELETE];
    events.into_iter().filter(|event| view.settings.replaces(*event)).sum()
}

fn partly_replaced(view: &ViewDescriptor) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, format!("cannot merge into view \"{}\"", view.name))
        .detail("MERGE is not supported for views with INSTEAD OF triggers for some actions but not all.")
        .hint("To enable merging into the view, either provide a full set of INSTEAD OF triggers or drop the existing INSTEAD OF triggers.")
}

fn refused(view: &ViewDescriptor, event: u8, reason: &str) -> SqlError {
    let (verb, doing, word) = match TriggerKind(event) {
        events if events.has(TriggerKind::UPDATE) => ("update", "updating", "UPDATE"),
        events if events.has(TriggerKind::INSERT) => ("insert into", "inserting into", "INSERT"),
        _ => ("delete from", "deleting from", "DELETE"),
    };
    let hint = if event & MERGE == 0 {
        format!(
            "To enable {doing} the view, provide an INSTEAD OF {word} trigger or an unconditional ON {word} DO INSTEAD rule."
        )
    } else {
        format!("To enable {doing} the view using MERGE, provide an INSTEAD OF {word} trigger.")
    };
    SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("cannot {verb} view \"{}\"", view.name),
    )
    .detail(sentence(reason))
    .hint(hint)
}

/// Returns a view as a table whose columns have their domains.
///
/// # Errors
///
/// Those of the view's query.
pub fn view_as_table(
    view: &Rc<ViewDescriptor>,
    names: &dyn Names,
) -> Result<TableDescriptor, SqlError> {
    // A binder of its own adds no requirements to a statement.
    let mut table = view.as_table();
    let mut binder = Binder::new(names, &[]);
    budget::bounded(|| {
        let fields = binder.within_view(view, |binder, query| binder.query(query, None))?.fields;
        for (at, (column, field)) in table.columns.iter_mut().zip(fields).enumerate() {
            column.rules = field.rules;
            column.default = binder.view_default(view, at, column);
        }
        Ok(table)
    })
}

/// Checks that a view can have CHECK OPTION.
///
/// # Errors
///
/// 0A000 if its own query prevents changes.
pub fn check_updatable(view: &ViewDescriptor, names: &dyn Names) -> Result<(), SqlError> {
    let selection = Binder::new(names, &[]).view_selection(
        &Rc::new(view.clone()),
        TriggerKind::UPDATE,
        false,
    )?;
    let message = "WITH CHECK OPTION is supported only on automatically updatable views";
    selection.map(drop).map_err(|reason| {
        SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).hint(sentence(reason))
    })
}

/// Returns for each column of a view whether it can be assigned, or `None` if no row can be changed.
/// `event` is INSERT, UPDATE or DELETE of `TriggerKind`: an INSTEAD OF trigger for it makes a view updatable. `None` ignores triggers.
pub fn updatable_columns(
    view: &Rc<ViewDescriptor>,
    event: Option<u8>,
    names: &dyn Names,
) -> Option<Vec<bool>> {
    let mut binder = Binder::new(names, &[]);
    budget::bounded(|| {
        binder.nested(|binder| binder.target_view(Rc::clone(view), event.unwrap_or(0), true))
    })
    .ok()?;
    // The error is dropped, so its message needs no verb.
    Some((0..view.columns.len()).map(|at| binder.target.ordinal(at, "").is_ok()).collect())
}
