//! What the binder has decided for the nodes of a syntax tree.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::bind::binder::{Binder, Typed};
use crate::bind::names::Names;
use crate::bind::registry::Candidate;
use crate::bind::scope::Scope;
use crate::catalog::descriptor::FIRST_USER_OID;
use crate::catalog::objects::{TypeShape, ViewDescriptor};
use crate::catalog::snapshot::Catalog;
use crate::catalog::standard_domains::is_standard_domain;
use crate::catalog::stored::Mention;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{self, FunctionCall};
use shardforge_value::expr::Expr;

/// The types and overloads of a text that is being printed.
#[derive(Default)]
pub(in crate::bind) struct BindTrace {
    /// The type of each node, by its address. The printer only looks up nodes that outlive the binder.
    types: BTreeMap<*const ast::Expr, Typed>,
    calls: BTreeMap<Mention, Candidate>,
}

impl<'a> Binder<'a> {
    /// Returns a binder whose results are only printed or compared. Its plans lack the queries of the views that it reads.
    pub(super) fn for_printing(names: &'a dyn Names) -> Self {
        Self::new(names, &[]).traced()
    }

    pub(super) fn traced(mut self) -> Self {
        (self.trace, self.views.is_shallow) = (Some(Box::default()), true);
        self.default_collation = None;
        self
    }

    /// Gives the columns of a view their domains. Only its query has them, so that is bound if a domain has the type of a column,
    /// or if it may have one of `information_schema`.
    pub(in crate::bind) fn add_domains(
        &self,
        view: &Rc<ViewDescriptor>,
        columns: &mut Scope,
    ) -> Result<(), SqlError> {
        let mut types =
            self.names.scope().into_iter().flat_map(|scope| scope.catalog.types(scope.database));
        let may_have = types.any(|user_type| {
            budget::search(view.columns.len());
            matches!(user_type.descriptor.shape, TypeShape::Domain(_))
                && view
                    .columns
                    .iter()
                    .any(|column| column.ty.innermost() == user_type.ty.innermost())
        });
        if may_have
            || self.names.scope().is_some_and(|scope| reaches_standard_domain(scope.catalog, view))
        {
            Self::new(self.names, &[]).nested(|binder| binder.user_view(view, None, columns))?;
        }
        Ok(())
    }

    /// Records the type of a node.
    #[cold]
    pub(in crate::bind) fn trace_type(&mut self, node: &ast::Expr, value: &Typed) {
        if let Some(trace) = &mut self.trace {
            trace.types.insert(node, without_operands(value));
        }
    }

    /// Records the overload of a call.
    #[inline]
    pub(in crate::bind) fn trace_call(&mut self, call: &FunctionCall, chosen: &Candidate) {
        self.trace_function(call.name.position(), chosen.function.oid);
        if let Some(trace) = self.trace.as_mut().filter(|_| self.views.depth == 0) {
            trace.calls.insert(Mention::call(&call.name), chosen.clone());
        }
    }

    /// Returns the type of a node, with its value if that is a constant. Binds the node if no outer one has been bound.
    pub(super) fn type_of(&mut self, node: &ast::Expr) -> Result<Typed, SqlError> {
        match self.trace.as_ref().and_then(|trace| trace.types.get(&std::ptr::from_ref(node))) {
            Some(known) => Ok(known.clone()),
            None => self.expr(node).map(|value| without_operands(&value)),
        }
    }

    /// Returns the overload of a bound call. A cast and a call such as COALESCE have none.
    pub(super) fn overload_of(&self, call: &FunctionCall) -> Option<Candidate> {
        self.trace.as_ref()?.calls.get(&Mention::call(&call.name)).cloned()
    }
}

pub(super) fn without_operands(value: &Typed) -> Typed {
    let expr = if let Expr::Const(..) = value.expr { value.expr.clone() } else { Expr::Column(0) };
    Typed::new(expr, value.ty.clone(), value.position).ruled(value.rules)
}

/// Whether a view or a relation below it has a domain of `information_schema`, or is a system view.
fn reaches_standard_domain(catalog: &Catalog, view: &Rc<ViewDescriptor>) -> bool {
    let mut open = vec![view];
    let mut seen = BTreeSet::new();
    while let Some(view) = open.pop() {
        if view
            .query
            .resolved
            .types
            .values()
            .any(|resolved_type| is_standard_domain(resolved_type.0))
        {
            return true;
        }
        for oid in view.tables.iter().map(|table| table.oid).filter(|oid| seen.insert(*oid)) {
            let columns = catalog.table_by_oid(oid).map_or(&[][..], |table| &table.columns[..]);
            budget::search(1 + columns.len());
            if oid < FIRST_USER_OID
                || columns.iter().filter_map(|column| column.rules.domain).any(is_standard_domain)
            {
                return true;
            }
            open.extend(catalog.view_by_oid(oid));
        }
    }
    false
}
