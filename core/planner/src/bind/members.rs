//! Finds the members of extensions that a stored text uses. A text that is shown as it was written needs their schemas.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::binder::Binder;
use super::names::Names;
use super::operator::comparison_type;
use super::resolution::NameResolver;
use super::routine_body::binder_for;
use super::stored::StoredKind;
use crate::catalog::objects::ViewDescriptor;
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::stored::StoredSql;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_parser::plpgsql::parse_standard;
use shardforge_parser::{parse_expression, parse_query};
use shardforge_value::types::DataType;

/// The built-in functions and operators of a text. If the text cannot be bound, it has those up to the error.
#[derive(Debug, Default)]
pub struct MemberUses {
    /// The OID of a function, by the position of its call.
    pub(super) functions: BTreeMap<u32, u32>,
    /// The OID of an operator's function or operand type, and its symbol. The key is its position, and the number of its
    /// comparison in IN or BETWEEN.
    pub(super) operators: BTreeMap<(u32, Option<usize>), (u32, String)>,
}

impl MemberUses {
    /// Returns those of an expression.
    pub fn of_expression(stored: &StoredSql, kind: StoredKind<'_>, names: &dyn Names) -> Self {
        Self::of(Binder::new(names, &[]), |binder| {
            binder.resolver = NameResolver::of(stored);
            binder.of_kind(&parse_expression(&stored.text)?, kind).map(drop)
        })
    }

    /// Returns those of a view or a policy.
    pub fn of_view(view: &ViewDescriptor, names: &dyn Names) -> Self {
        Self::of(Binder::new(names, &[]), |binder| {
            binder.resolver = NameResolver::of(&view.query);
            binder.views.within = Some(Rc::new(view.clone()));
            let query = parse_query(&view.query.text)?;
            binder.nested(|binder| binder.query(&query, None)).map(drop)
        })
    }

    /// Returns those of a body with RETURN or BEGIN ATOMIC.
    pub fn of_body(routine: &Rc<RoutineDescriptor>, names: &dyn Names) -> Self {
        Self::of(binder_for(routine, names), |binder| {
            binder.resolver = NameResolver::Stored(routine.resolved.clone().unwrap_or_default());
            parse_standard(&routine.options.body, "", &[])?.sites.iter().try_for_each(|site| {
                binder.nested(|binder| binder.statement(&site.statement)).map(drop)
            })
        })
    }

    fn of(
        mut binder: Binder<'_>,
        bind: impl FnOnce(&mut Binder<'_>) -> Result<(), SqlError>,
    ) -> Self {
        binder.members = Some(Box::default());
        // A dump must also show a definition that no longer works.
        let _ = budget::bounded(|| bind(&mut binder));
        *binder.members.unwrap_or_default()
    }
}

impl Binder<'_> {
    /// Returns the uses so far, if they are wanted. The views and policies that the text reads do not add to them.
    #[inline]
    fn members(&mut self) -> Option<&mut MemberUses> {
        self.members.as_deref_mut().filter(|_| self.views.depth == 0)
    }

    /// Records the built-in function of a call.
    #[inline]
    pub(super) fn trace_function(&mut self, position: u32, oid: u32) {
        if let Some(all) = self.members() {
            all.functions.insert(position, oid);
        }
    }

    /// Records an operator. [`MemberUses::operators`] describes the parameters.
    #[inline]
    pub(super) fn trace_operator(&mut self, key: (u32, Option<usize>), symbol: &str, oid: u32) {
        if let Some(all) = self.members() {
            all.operators.insert(key, (oid, symbol.to_owned()));
        }
    }

    /// Records a comparison. Those of arrays belong to no extension.
    #[inline]
    pub(super) fn trace_comparison(
        &mut self,
        key: (u32, Option<usize>),
        symbol: &str,
        [left, right]: [&DataType; 2],
    ) {
        if self.members.is_some()
            && let Some(ty) = comparison_type(left, right).filter(|ty| ty.element().is_none())
        {
            self.trace_operator(key, symbol, ty.oid());
        }
    }
}
