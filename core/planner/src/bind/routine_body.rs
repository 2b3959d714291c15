//! Binds the statements of a new routine in SQL, to check them and to resolve a body that is no string.

use std::rc::Rc;

use super::binder::Binder;
use super::inlining::InlinedCall;
use super::resolution::{Definer, NameResolver};
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::stored::StoredSql;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::Statement;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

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
    let mut binder = Binder::new(definer.names, &[]);
    binder.is_statement = true;
    binder.inlined = Some(InlinedCall::new(
        routine,
        (0..routine.signature().count()).map(Expr::Param).collect(),
    ));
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
