//! Computes a user-defined aggregate from the collected arguments of a group.

use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::planned::PlanFacts;
use shardforge_planner::bind::bind_function;
use shardforge_planner::catalog::routine_form::AggregateSteps;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::kept_state::KeptState;
use shardforge_value::datum::Datum;
use shardforge_value::expr::cast;
use shardforge_value::types::DataType;

/// `args` are the array of rows, which is null without rows, the direct arguments, and an array whose type has the types of
/// the state and of all arguments. That array has an element if the rows are a frame, which may continue an earlier one.
pub(super) async fn compute(
    oid: u32,
    steps: &AggregateSteps,
    args: &[Datum],
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    let Some(DataType::Row(shape)) =
        args.last().and_then(|type_argument| type_argument.natural_type().element())
    else {
        return Ok(Datum::Null);
    };

    // Bind the transition function, whose arguments are the state and the values of a row.
    let all = Vec::from_iter(shape.types().cloned());
    let facts = PlanFacts::held(context)?;
    let evaluator = Evaluator::of(context);
    let direct = &args[1..args.len() - 1];
    let types = [&all[..1], &all[1 + direct.len()..]].concat();
    let (transition, _) = bind_function(steps.transition, &types, &facts)?;
    let is_strict = facts.catalog.is_strict(steps.transition);
    let mut has_state = steps.initial.is_some();

    // Begin with the initial state, or with the kept state of an earlier frame.
    let mut state = match &steps.initial {
        Some(text) => evaluator.with(|context| {
            cast(&Datum::text(text), &DataType::Unknown, &types[0], false, context)
        })?,
        None => Datum::Null,
    };
    let held = args[0].size_bytes();
    let mut done = 0;
    let is_frame = args.last().is_some_and(|type_argument| !type_argument.listed().is_empty());
    if is_frame && let Some((kept, count)) = KeptState::take(oid, &args[0], context) {
        (state, has_state, done) = (kept.state, kept.has_state, count);
    }

    // Add the remaining rows. A strict function skips rows with nulls, and its first value can become the state.
    for row in &args[0].listed()[done..] {
        context.tick(1).await;
        let Datum::Record(row) = row else { continue };
        if is_strict && row.values.iter().any(Datum::is_null) {
            continue;
        }
        if is_strict && !std::mem::replace(&mut has_state, true) {
            // CREATE checks the type, but the function may have become strict since.
            let first = row.values.first().filter(|_| {
                types.get(1) == types.first() || types.iter().take(2).all(DataType::is_string)
            });
            let message = "the aggregate needs to have compatible input type and transition type";
            state = first
                .cloned()
                .ok_or_else(|| SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message))?;
            continue;
        }
        let values = Vec::from_iter(std::iter::once(state).chain(row.values.iter().cloned()));
        state = context.holding(held, evaluator.value(&transition, &values)).await?;
    }
    if is_frame {
        KeptState::keep(oid, &args[0], &state, has_state, context);
    }

    // The final function gets the state, the direct arguments, and nulls for extra arguments.
    let Some(finish) = steps.finish else { return Ok(state) };
    let mut values = vec![state];
    values.extend_from_slice(direct);
    values.resize(if steps.has_extra { all.len() } else { values.len() }, Datum::Null);
    let (finish, _) = bind_function(finish, &all[..values.len()], &facts)?;
    context.holding(held, evaluator.value(&finish, &values)).await
}
