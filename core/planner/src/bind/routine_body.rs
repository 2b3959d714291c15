//! Binds the statements of a routine in SQL, to check them and to resolve a body that is no string.

use std::rc::Rc;

use super::binder::Binder;
use super::inlining::InlinedCall;
use super::names::Names;
use super::resolution::{Definer, NameResolver};
use crate::catalog::objects::TypeRules;
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::stored::StoredSql;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::Statement;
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
        body.resolved
            .routines
            .extend(call.relations.take().into_iter().map(|(at, oid)| ((at, String::new()), oid)));
    }
    Ok(fields.into_iter().map(|field| field.ty).collect())
}

fn binder_for<'a>(routine: &Rc<RoutineDescriptor>, names: &'a dyn Names) -> Binder<'a> {
    let mut binder = Binder::new(names, &[]);
    binder.is_statement = true;
    binder.inlined = Some(InlinedCall::new(
        routine,
        (0..routine.signature().count()).map(Expr::Param).collect(),
    ));
    binder
}

/// A part of the meaning of a name, of `*` or of an implicit list of columns.
#[derive(Debug, PartialEq)]
pub enum Referent {
    /// The level of the query in which a name was found.
    Level(usize),
    /// The OID of a relation or type and an `attnum`. For a table also the OID, modifier and rules of the column's type.
    Column((u32, i16), Option<(u32, i32, TypeRules)>),
}

/// Returns the columns that a statement of a resolved body reads and writes, in the order of binding.
/// Returns `None` if the statement cannot be bound.
pub fn referents(
    statement: &Statement,
    routine: &Rc<RoutineDescriptor>,
    names: &dyn Names,
) -> Option<Vec<Referent>> {
    let mut binder = binder_for(routine, names);
    binder.resolver = NameResolver::Stored(routine.resolved.clone()?);
    binder.inlined.as_mut()?.referents = Some(Default::default());
    budget::bounded(|| binder.nested(|binder| binder.statement(statement))).ok()?;
    Some(binder.inlined?.referents?.take())
}

impl Binder<'_> {
    /// Adds to the result of [`referents`]. The views and policies that the body reads keep their own columns.
    #[inline]
    pub(super) fn trace(&self, referent: impl FnOnce() -> Referent) {
        if let Some(InlinedCall { referents: Some(all), .. }) = &self.inlined
            && self.views.within.is_none()
        {
            all.borrow_mut().push(referent());
        }
    }

    /// Adds a column to the result of [`referents`].
    #[inline]
    pub(super) fn trace_column(&self, oid: u32, attnum: i16) {
        self.trace(|| self.referent(oid, attnum));
    }

    /// Adds the field at a position to the result of [`referents`].
    pub(super) fn trace_field(&self, row: &RowType, at: usize) {
        self.trace(|| {
            let table = self.names.scope().and_then(|scope| scope.catalog.table_by_oid(row.oid));
            let id = table.and_then(|own| own.columns.get(at)).map_or(at, |own| own.id.into());
            self.referent(row.oid, (id + 1) as i16)
        });
    }

    #[cold]
    fn referent(&self, oid: u32, attnum: i16) -> Referent {
        let table = self.names.scope().and_then(|scope| scope.catalog.table_by_oid(oid));
        let column = table.and_then(|own| own.column_by_id(attnum.cast_unsigned().checked_sub(1)?));
        Referent::Column(
            (oid, attnum),
            column.map(|own| (own.ty.oid(), own.ty.typmod(), own.rules)),
        )
    }
}
