//! Binds calls that have the name of a type, and decides between such a cast and the routines with that name.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 10.3. A cast precedes each routine that does not have exactly the type of the argument.

use std::rc::Rc;

use super::binder::{Binder, Typed};
use super::call::{is_plain, no_function};
use super::operator::is_textual;
use super::reserved::is_reserved_function;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{ExprKind, FunctionCall, Literal, ObjectName, TypeName};
use shardforge_value::functions;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, can_cast};

impl Binder<'_> {
    /// Binds a call such as `mood('sad')`, which is a cast to a user's type. Returns `None` for other calls. If routines have
    /// the name too, it only casts a literal.
    pub(super) fn user_cast(
        &mut self,
        call: &FunctionCall,
        has_routines: bool,
        position: u32,
    ) -> Option<Result<Typed, SqlError>> {
        let ([operand], true) = (&call.args[..], self.may_be_cast(call)) else { return None };
        if has_routines && !matches!(operand.kind, ExprKind::Literal(Literal::String(_))) {
            return None;
        }
        let (ty, _) = self.user_type_named(call, position)?;
        Some(self.restricted_cast(operand, &ty, position))
    }

    /// Binds a call as a cast to a user's type, if no routine has exactly its argument and the cast needs no function.
    pub(super) fn cast_before_routines(
        &mut self,
        call: &FunctionCall,
        args: &[Typed],
        routines: &[&Rc<RoutineDescriptor>],
        position: u32,
    ) -> Option<Result<Typed, SqlError>> {
        let is_alone = functions::candidates(&call.name.name().text).is_empty();
        let ([arg], true) = (args, is_alone && self.may_be_cast(call)) else { return None };
        let (ty, to) = self.user_type_named(call, position)?;
        let is_direct = arg.ty.oid() == to.oid() || is_textual(&arg.ty) || is_textual(&to);
        if !is_direct
            || matches!(arg.ty, DataType::Row(_)) && is_textual(&to)
            || !can_cast(&arg.ty, &to, CastContext::Explicit)
            || routines.iter().any(|routine| routine.declared_oids().eq([arg.declared_oid()]))
        {
            return None;
        }
        let cast = self.data_type(&ty).and_then(|to| match arg.ty == to {
            true => Ok(arg.clone()),
            false => self.converted(arg.clone(), &to, CastContext::Explicit),
        });
        Some(cast.map(|value| self.restricted_by(value, &ty)))
    }

    /// Returns the domain or other type of a user that has the name of a call. It cannot be a composite type.
    fn user_type_named(
        &mut self,
        call: &FunctionCall,
        position: u32,
    ) -> Option<(TypeName, DataType)> {
        // A domain must not take the calls of a function that PostgreSQL has. A stored text has recorded its types.
        if call.name.schema().is_none()
            && !self.resolver.is_stored()
            && is_reserved_function(&call.name.name().text)
        {
            return None;
        }
        let ty = TypeName { name: call.name.clone(), modifiers: vec![], array: false, position };
        // Any role can create a temporary domain, so its check must not take a call.
        let scope = self
            .names
            .scope()
            .filter(|_| call.name.schema().is_none() && !self.resolver.is_stored());
        let home = scope.and_then(|scope| scope.type_schema(scope.path, &call.name.name().text));
        if home.is_some_and(|schema| schema.starts_with("pg_temp")) {
            return None;
        }
        let is_domain = self.type_rules(&ty).domain.is_some();
        // A definition must not record a table that has the name of a routine.
        let to = match self.resolver.is_stored() {
            true => self.data_type(&ty).ok()?,
            false => super::types::resolve(&ty, self.names).ok()?,
        };
        (is_domain || to.user_oid().is_some() && !matches!(to, DataType::Row(_)))
            .then_some((ty, to))
    }

    /// Whether a call has only plain positional arguments, and no routine is recorded for it in a definition.
    fn may_be_cast(&self, call: &FunctionCall) -> bool {
        let is_named =
            call.args.iter().any(|argument| matches!(argument.kind, ExprKind::Named { .. }));
        is_plain(call) && !call.variadic && !is_named && self.resolved_routine(&call.name).is_none()
    }

    /// Whether a call is a cast to a built-in type, although routines have its name.
    pub(super) fn casts_first(
        &self,
        call: &FunctionCall,
        types: &[DataType],
        routines: &[&Rc<RoutineDescriptor>],
    ) -> bool {
        let [from] = types else { return false };
        let Ok(to) = DataType::from_sql_name(&call.name.name().text, &[]) else { return false };
        self.sees_type(&call.name, &to)
            && self.may_be_cast(call)
            && !matches!(from, DataType::Row(_))
            && can_cast(from, &to, CastContext::Explicit)
            && !routines.iter().any(|routine| routine.declared_oids().eq([from.oid()]))
    }

    /// Whether a name can refer to a built-in type.
    pub(super) fn sees_type(&self, name: &ObjectName, ty: &DataType) -> bool {
        match (name.schema(), self.names.scope()) {
            (Some(schema), Some(scope)) => scope.extension_schema(ty.oid()) == Some(&schema.text),
            _ => self.sees(ty.oid(), None),
        }
    }
}

/// Binds a call such as `int4(x)`, which is a cast.
pub(super) fn cast_call(
    binder: &mut Binder<'_>,
    name: &ObjectName,
    args: Vec<Typed>,
    types: &[DataType],
    position: u32,
) -> Result<Typed, SqlError> {
    if let [ty] = types
        && binder.can_be_built_in(name)
        && let Ok(to) = DataType::from_sql_name(&name.name().text, &[])
        && binder.sees(to.oid(), name.schema().map(|schema| schema.text.as_str()))
        && can_cast(ty, &to, CastContext::Explicit)
        && (binder.resolver.is_stored() || !matches!(ty, DataType::Row(_)))
        && let Some(arg) = args.into_iter().next()
    {
        let to = to.without_modifier();
        return binder.converted(arg, &to, CastContext::Explicit);
    }
    Err(no_function(&name.to_string(), types, position))
}

/// Whether `name('literal')` is a cast, although functions have that name too.
pub(super) fn casts_literals(name: &str) -> bool {
    DataType::from_sql_name(name, &[])
        .is_ok_and(|ty| ty.is_geometric() || matches!(ty.oid(), oid::PG_LSN | oid::HSTORE))
}
