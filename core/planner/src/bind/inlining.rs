//! Replaces a call of a simple SQL function in FROM by its query, so that conditions, order and LIMIT reach its tables.
//!
//! # Source
//!
//! PostgreSQL 15, `inline_set_returning_function`, for the conditions.

use super::binder::Binder;
use super::binder::SLOT_BASE;
use super::binder::Typed;
use crate::catalog::authorize::Operation;
use crate::catalog::authorize::Requirement;
use crate::catalog::objects::TypeRules;
use crate::catalog::routine::RoutineDescriptor;
use crate::plan::Field;
use crate::plan::LogicalPlan;
use crate::plan::SetCall;
use shardforge_base::auth::privilege;
use shardforge_base::error::SqlError;
use shardforge_parser::NamePrecedence;
use shardforge_parser::ast::Name;
use shardforge_parser::ast::Statement;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use std::mem::take;
use std::rc::Rc;

/// A function with a longer text is called.
const BODY_BYTES_MAX: usize = 8 << 10;
/// So is one whose arguments have more nodes, because each use copies them.
const ARGUMENT_NODES_MAX: usize = 64;

/// The function whose query is being bound.
pub(super) struct InlinedCall {
    pub(super) routine: Rc<RoutineDescriptor>,
    args: Vec<Expr>,
    /// Whether the query has grouping sets. They would take an argument and an equal constant for the same key.
    pub(super) has_sets: bool,
    /// The position and the OID of each relation that the query names.
    pub(super) relations: std::cell::RefCell<Vec<(u32, u32)>>,
    /// What its names refer to, if [`super::body_references`] binds it.
    pub(super) references: Option<std::cell::RefCell<super::BodyReferences>>,
}

impl InlinedCall {
    pub(super) fn new(routine: &Rc<RoutineDescriptor>, args: Vec<Expr>) -> Self {
        Self {
            routine: Rc::clone(routine),
            args,
            has_sets: false,
            relations: Default::default(),
            references: None,
        }
    }

    /// Returns the value of `$number`.
    pub(super) fn argument(&self, number: u32, position: u32) -> Option<Typed> {
        let at = number as usize - 1;
        let parameter = self.routine.inputs().nth(at)?;
        Some(
            Typed::new(self.args.get(at)?.clone(), parameter.ty.clone(), position)
                .ruled(TypeRules::of_domain(parameter.domain)),
        )
    }

    /// As [`super::Names::variable`].
    /// Finds the parameter in `name` or `routine.name`. Returns its position, the number of parts used, and that a column hides it.
    pub(super) fn variable(&self, names: &[Name]) -> Option<(usize, usize, NamePrecedence)> {
        let find = |name: &Name| {
            self.routine
                .parameters
                .iter()
                .filter(|parameter| parameter.mode.is_input())
                .position(|parameter| parameter.name == name.text)
        };
        let qualified = names.get(1).filter(|_| names[0].text == self.routine.name).and_then(find);
        Some((
            qualified.or_else(|| find(&names[0]))?,
            1 + usize::from(qualified.is_some()),
            NamePrecedence::Column,
        ))
    }
}

/// Whether the declaration of a routine permits inlining. It must be a short, non-volatile SQL function that returns a set.
/// Its call must add nothing to its query, such as a test for nulls, another role, settings or the check of a domain.
fn is_simple(routine: &RoutineDescriptor) -> bool {
    let options = &routine.options;
    options.returns_set
        && options.volatility != 'v'
        && !(options.is_plpgsql || options.strict || options.security_definer)
        && !options.has_settings()
        && routine.resolved.is_none()
        && routine.domain.is_none()
        && !routine.returns.has_field_rules()
        && options.body.len() <= BODY_BYTES_MAX
        && routine.parameters.iter().all(|parameter| {
            parameter.domain.is_none()
                && !parameter.ty.is_transient()
                && !parameter.ty.is_of_relation()
        })
}

/// Whether arguments have the same values wherever the statement computes them.
fn are_constant(args: &[Expr]) -> bool {
    let mut nodes = 0;
    let mut varies = false;
    args.iter().for_each(|arg| {
        arg.walk(&mut |part| {
            nodes += 1;
            varies |= match part {
                Expr::Call { function, .. } => FunctionId::ROUTINES.contains(function),
                _ => matches!(part, Expr::Column(_) | Expr::Subquery(_) | Expr::Param(SLOT_BASE..)),
            };
        })
    });
    nodes <= ARGUMENT_NODES_MAX && !varies && !args.iter().any(Expr::is_volatile)
}

impl Binder<'_> {
    /// Returns the plan of the query of a function, if that can replace its call. `fields` are the columns of the call.
    pub(super) fn inlined(
        &mut self,
        call: &SetCall,
        fields: &[Field],
    ) -> Result<Option<LogicalPlan>, SqlError> {
        // Within a view, the tables of the query would get the privileges of its owner.
        let is_allowed = self.is_statement
            && self.views.within.is_none()
            && self.inlined.is_none()
            && !self.resolver.is_stored();

        // The call must be that of a simple routine with constant arguments, whose body is one query.
        let ([Expr::Call { function, args, .. }], true) = (&call.args[..], is_allowed) else {
            return Ok(None);
        };
        let ([Expr::Const(Datum::Oid(oid), _), args @ ..], true) =
            (&args[..], FunctionId::ROUTINES.contains(function))
        else {
            return Ok(None);
        };
        let Some(routine) =
            self.names.scope().and_then(|scope| scope.catalog.routine(*oid)).filter(|routine| {
                is_simple(routine)
                    && are_constant(args)
                    && args.len() == routine.signature().count()
            })
        else {
            return Ok(None);
        };
        let Ok(Some(shardforge_parser::Parsed { statement: Statement::Query(query), .. })) =
            shardforge_parser::parse_one(&routine.options.body)
        else {
            return Ok(None);
        };

        // Bind the body without the levels and WITH queries of the calling statement.
        let levels = take(&mut self.levels);
        let ctes = take(&mut self.visible_ctes);
        let changes = self.changes.len();
        self.inlined = Some(InlinedCall::new(routine, args.to_vec()));
        let bound = self.nested(|binder| binder.query(&query, None));
        (self.levels, self.visible_ctes) = (levels, ctes);
        let has_sets = self.inlined.take().is_some_and(|call| call.has_sets);
        let (bound, _) = bound.map_err(SqlError::without_position)?;
        if changes < self.changes.len() {
            return Err(SqlError::unsupported("a change of rows in a non-volatile function"));
        }
        self.names.require(Requirement {
            role: None,
            object: *oid,
            operation: Operation::Whole(privilege::EXECUTE),
        });

        // Use the plan only if it has the columns of the call, no locking clause and no grouping sets.
        let fits = |(field, wanted): (&Field, &Field)| {
            field.ty == wanted.ty || field.ty.without_modifier() == wanted.ty
        };
        Ok((query.locking.is_empty()
            && !has_sets
            && bound.fields.len() == fields.len()
            && bound.fields.iter().zip(fields).all(fits))
        .then_some(bound.plan))
    }
}
