//! Binds the statements of a routine in SQL, to check them and to resolve a body that is no string.
//!
//! Such a body finds columns by the names that they had when it was resolved.

use std::cell::RefMut;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::binder::Binder;
use super::inlining::InlinedCall;
use super::names::Names;
use super::resolution::{Definer, NameResolver};
use super::scope::{Scope, ScopeColumn};
use crate::catalog::objects::{ViewTable, ViewUse};
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::stored::{MentionKind, StoredSql};
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::TableMention;
use shardforge_parser::ast::{self, ExprKind, Name, ObjectName, SelectItem, Statement};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;

/// Returns the types of the columns of a statement in a routine. Adds the meaning of its names to `body`, if there is one.
///
/// # Errors
///
/// Those of the statement.
pub fn define_statement(
    statement: &Statement,
    routine: &Rc<RoutineDescriptor>,
    mut body: Option<&mut StoredSql>,
    definer: Definer<'_>,
) -> Result<Vec<DataType>, SqlError> {
    let mut binder = binder_for(routine, definer.names);
    if let Some(body) = &mut body {
        binder.resolver = NameResolver::New {
            resolved: std::mem::take(&mut body.resolved),
            definer,
            has_table: false,
        };
    }
    let ((_, fields), _) = binder.nested(|binder| binder.statement(statement))?;
    if let Some((body, call)) = body.zip(binder.inlined) {
        binder.resolver.finish(body);
        for (position, oid) in call.relations.take() {
            body.resolved.objects.insert(MentionKind::Relation.at(position), oid);
        }
    }
    Ok(fields.into_iter().map(|field| field.ty).collect())
}

/// Returns a binder for the body of a routine. The routine's inputs are bound as the parameters `$1`, `$2` and so on.
pub(super) fn binder_for<'a>(routine: &Rc<RoutineDescriptor>, names: &'a dyn Names) -> Binder<'a> {
    let mut binder = Binder::new(names, &[]);
    binder.is_statement = true;
    binder.inlined = Some(InlinedCall::new(
        routine,
        (0..routine.signature().count()).map(Expr::Param).collect(),
    ));
    binder
}

/// What a resolved body refers to.
#[derive(Debug, Default)]
pub struct BodyReferences {
    /// The columns and fields that it reads or writes.
    pub columns: BTreeSet<ViewUse>,
    /// Its tables in FROM.
    pub tables: Vec<(TableMention, ViewTable)>,
    /// The name and the OID of each target of a change that has no alias.
    pub targets: Vec<(ObjectName, u32)>,
    /// By the position of a name: the name, or `None` for a star, and a text that has its meaning now. No alias can give the columns
    /// of a target or the fields of a row their former names.
    pub spellings: BTreeMap<u32, (Option<ObjectName>, String)>,
    /// By a position from which the next star is that of `(row).*`: the present texts of the fields for which it stands.
    pub fields: BTreeMap<u32, Vec<String>>,
}

/// Returns the references of a resolved body, or `None` if it cannot be bound.
pub fn body_references(
    routine: &Rc<RoutineDescriptor>,
    names: &dyn Names,
) -> Option<BodyReferences> {
    let mut binder = binder_for(routine, names);
    binder.resolver = NameResolver::Stored(routine.resolved.clone()?);
    binder.inlined.as_mut()?.references = Some(Default::default());
    budget::bounded(|| {
        let code = shardforge_parser::plpgsql::parse_standard(&routine.options.body, "", &[])?;
        code.sites.iter().try_for_each(|site| {
            binder.nested(|binder| binder.statement(&site.statement)).map(drop)
        })
    })
    .ok()?;
    Some(binder.inlined?.references?.take())
}

/// The target of a change in a resolved body.
pub(super) struct FormerTarget {
    pub(super) name: ObjectName,
    /// The present position of each column, by its former name.
    pub(super) positions: Option<BTreeMap<String, usize>>,
}

/// Returns the name of a column after that of its table.
fn qualified(table: &str, column: &str) -> String {
    format!("{}.{}", quote_ident(table), quote_ident(column))
}

impl Binder<'_> {
    /// Whether the text is stored, and belongs to no view or policy.
    #[inline]
    pub(super) fn is_in_body(&self) -> bool {
        self.resolver.is_stored() && self.views.within.is_none()
    }

    /// Gives the columns of a relation their former names. Later columns get none. `aliases` replace the first names of that time.
    /// Returns false if the body has recorded no columns.
    pub(super) fn restore_names(
        &self,
        scope: &mut Scope,
        name: &ObjectName,
        oid: u32,
        aliases: &[Name],
    ) -> bool {
        let Some(mut names) =
            self.resolver.resolved().and_then(|resolved| resolved.former_columns(oid))
        else {
            return false;
        };
        budget::steps(names.len());
        names.values_mut().zip(aliases).for_each(|(name, alias)| *name = &alias.text);
        for column in scope.columns.iter_mut().filter(|column| column.table.is_some()) {
            if let Some((schema, written)) = column.schema.as_mut().zip(name.schema()) {
                schema.clone_from(&written.text);
            }
            match names.get(&(column.attnum - 1).cast_unsigned()) {
                Some(name) => column.name.clone_from(name),
                None => *column = column.unnamed(),
            }
        }
        true
    }

    /// Returns the present target with the names that the body uses.
    pub(super) fn former_target(&self, name: &ObjectName) -> Box<FormerTarget> {
        let positions = || {
            let former = self.resolver.resolved()?.former_columns(self.target.oid)?;
            let ids = self.names.scope()?.catalog.columns_by_id(self.target.oid)?.into_keys();
            Some(
                ids.enumerate()
                    .filter_map(|(at, id)| Some(((*former.get(&id)?).clone(), at)))
                    .collect(),
            )
        };
        Box::new(FormerTarget { name: name.clone(), positions: positions() })
    }

    /// Gives the columns of the target their former names.
    pub(super) fn restore_target(&mut self, scope: &mut Scope, alias: Option<&Name>) {
        let Some(FormerTarget { name, .. }) = self.target.former.as_deref() else { return };
        self.restore_names(scope, name, self.target.oid, &[]);
        if let Some(mut all) = self.references().filter(|_| alias.is_none()) {
            all.targets.push((name.clone(), self.target.oid));
        }
        let target_name = alias.unwrap_or(name.name()).text.clone();
        self.level().targets.push(target_name);
    }

    /// Returns the result of [`body_references`] so far. The views and policies that the body reads do not add to it.
    #[inline]
    pub(super) fn references(&self) -> Option<RefMut<'_, BodyReferences>> {
        let all = self.inlined.as_ref()?.references.as_ref()?;
        self.views.within.is_none().then(|| all.borrow_mut())
    }

    /// Adds a column to the references.
    #[inline]
    pub(super) fn trace_column(&self, oid: u32, attnum: i16) {
        if let Some(mut all) = self.references() {
            all.columns.insert(ViewUse { oid, column: attnum.cast_unsigned().checked_sub(1) });
        }
    }

    /// Returns the id of the column for each field of a row. Only in a table it can differ from the position.
    pub(super) fn field_ids(&self, row: &RowType) -> Vec<u16> {
        match self.names.scope().and_then(|scope| scope.catalog.table_by_oid(row.oid)) {
            Some(table) => table.columns.iter().map(|column| column.id).collect(),
            None => (0..u16::MAX).take(row.fields.len()).collect(),
        }
    }

    /// Adds the field at a position to the references.
    pub(super) fn trace_field(&self, row: &RowType, at: usize) {
        if let Some(mut all) = self.references() {
            all.columns
                .insert(ViewUse { oid: row.oid, column: self.field_ids(row).get(at).copied() });
        }
    }

    /// Adds the present text of a name to the references.
    /// The present text refers to the same object after renames. `text` is called only while `body_references` runs.
    #[inline]
    pub(super) fn respell(&self, names: &[Name], text: impl FnOnce() -> Option<String>) {
        if let Some(mut all) = self.references()
            && let Some(text) = text()
        {
            all.spellings
                .insert(names[0].position, (Some(ObjectName { parts: names.to_vec() }), text));
        }
    }

    /// Adds the present name of the target's column at position `at` to the references, as the text for `name`.
    #[inline]
    pub(super) fn respell_assigned(&self, name: &Name, at: usize) {
        self.respell(std::slice::from_ref(name), || {
            Some(quote_ident(
                self.names.scope()?.catalog.columns_by_id(self.target.oid)?.values().nth(at)?,
            ))
        });
    }

    /// Lets `(row).*` keep its fields in the present text. `names` are those that the fields of `ty` had.
    /// A field that was added later has `None`. `is_item` means that the fields are result columns, so a renamed one needs an alias.
    pub(super) fn respell_fields(
        &self,
        row: &ast::Expr,
        ty: &RowType,
        names: &[Option<String>],
        is_item: bool,
    ) {
        let Some(mut all) = self.references() else { return };
        let (row, position) = match &row.kind {
            ExprKind::Field { operand, field } => (&**operand, field.position),
            _ => (row, row.position),
        };
        // The row of a table in scope has only the former columns. An alias gives them their names, unless the table is a target.
        let table = match &row.kind {
            ExprKind::Column(parts) => parts.last().map(|part| &part.text),
            _ => None,
        };
        let depth = table.and_then(|name| {
            self.levels.iter().rposition(|level| level.scope.has_table(None, name))
        });
        let present = |at: usize, former: &str| {
            let Some((table, depth)) = table.zip(depth) else { return Some(&ty.fields[at].0) };
            self.name_now(
                self.levels[depth]
                    .scope
                    .of_table(None, table)
                    .find(|column| column.name == former)?,
                depth,
            )
        };
        let fields = names.iter().enumerate().filter_map(|(at, former)| {
            let former = former.as_ref()?;
            Some(match present(at, former).unwrap_or(former) {
                now if is_item && now != former => {
                    format!("{} AS {}", quote_ident(now), quote_ident(former))
                }
                now => quote_ident(now),
            })
        });
        all.fields.insert(position, fields.collect());
    }

    /// Whether a new column of a target could be found by a name without a qualifier.
    pub(super) fn sees_target(&self) -> bool {
        self.levels.iter().any(|level| !level.targets.is_empty())
    }

    /// Returns the name that a column of the level `depth` has in the present text.
    /// Only a column of a target takes its name from the catalog. Returns `None` if it is not found there.
    fn name_now<'s>(&'s self, column: &'s ScopeColumn, depth: usize) -> Option<&'s String> {
        let mut name = &column.name;
        if column.table.as_ref().is_some_and(|table| self.levels[depth].targets.contains(table)) {
            name = self
                .names
                .scope()?
                .catalog
                .columns_by_id(column.table_oid)?
                .remove(&(column.attnum - 1).cast_unsigned())?;
        }
        Some(name)
    }

    /// Returns a text that refers to a column of the level `depth` now.
    pub(super) fn present_name(&self, column: &ScopeColumn, depth: usize) -> Option<String> {
        let name = self.name_now(column, depth)?;
        // A key of ON CONFLICT has no qualifier.
        Some(
            column
                .table
                .as_ref()
                .filter(|_| self.is_statement)
                .map_or_else(|| quote_ident(name), |table| qualified(table, name)),
        )
    }

    /// Lets the items of a list keep their columns and names in the present text.
    pub(super) fn respell_items(&self, items: &[SelectItem]) {
        let Some(mut all) = self.references() else { return };
        let depth = self.levels.len() - 1;
        for item in items {
            match item {
                // In a statement that changes a table, `*` becomes a list of `present_name AS former_name`.
                SelectItem::Star { table, position } if !self.levels[depth].targets.is_empty() => {
                    let is_shown = |column: &&ScopeColumn| match table {
                        Some(name) => {
                            !column.name.is_empty()
                                && column.table.as_ref() == Some(&name.name().text)
                        }
                        None => !column.merged,
                    };
                    let named = |column: &ScopeColumn| {
                        Some(format!(
                            "{} AS {}",
                            self.present_name(column, depth)?,
                            quote_ident(&column.name)
                        ))
                    };
                    let list = Vec::from_iter(
                        self.levels[depth].scope.columns.iter().filter(is_shown).filter_map(named),
                    );
                    all.spellings
                        .extend((!list.is_empty()).then(|| (*position, (None, list.join(", ")))));
                }
                // A column that is spelled anew keeps its former name as an alias.
                SelectItem::Expr { expr, alias: None } => {
                    if let ExprKind::Column(names) = &expr.kind
                        && let Some((Some(name), text)) = all.spellings.get_mut(&names[0].position)
                        && self.begins_item(name.position())
                    {
                        text.push_str(&format!(" AS {}", quote_ident(&name.name().text)));
                    }
                }
                _ => {} // has the same columns and names
            }
        }
    }

    /// Whether an alias can follow the item at a position. That is not so in parentheses and after RETURN.
    fn begins_item(&self, position: u32) -> bool {
        let text = self.inlined.as_ref().map_or("", |call| &call.routine.options.body);
        budget::search(position as usize);
        let before = String::from_iter(text.chars().take((position as usize).saturating_sub(1)))
            .to_ascii_lowercase();
        [",", "select", "distinct", "returning"]
            .iter()
            .any(|word| before.trim_end().ends_with(word))
    }
}
