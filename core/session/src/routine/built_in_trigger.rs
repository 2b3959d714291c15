//! The built-in trigger functions.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Trigger Functions".

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_execute::evaluator::Evaluator;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::routine::TRIGGER_FUNCTIONS;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::nesting::TriggerEvent;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{Expr, are_identical, eval};
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;
use shardforge_value::types::record::Record;
use shardforge_value::types::type_table::oid;

const TO_TSVECTOR: FunctionId = FunctionId(3745);

/// Returns the new row, or null to skip it.
pub(super) fn run(due: &TriggerEvent, context: &ExecContext) -> Result<Datum, SqlError> {
    let trigger = &due.table.triggers[due.trigger];
    let [suppress, _, by_column] = TRIGGER_FUNCTIONS;
    let new = due.new.clone().filter(|_| trigger.kind.has(TriggerKind::BEFORE));
    let row = match (trigger.function == suppress.0, &due.old, new) {
        (true, Some(old), Some(new)) if are_identical(old, &new) => return Ok(Datum::Null),
        (true, Some(_), Some(new)) => new,
        (false, _, Some(new)) => with_document(due, new, trigger.function == by_column.0, context)?,
        _ => {
            let message = format!(
                "the function of trigger \"{}\" must be called before the update of each row",
                trigger.name
            );
            return Err(SqlError::new(SqlState::new("39P01"), message));
        }
    };
    Ok(Record::datum(&due.table.row_type(), row))
}

/// Sets the `tsvector` column of a row from its text columns. The configuration is an argument, or in a column.
fn with_document(
    due: &TriggerEvent,
    mut row: Row,
    is_in_column: bool,
    context: &ExecContext,
) -> Result<Row, SqlError> {
    let table = &due.table;
    let invalid = sqlstate::INVALID_PARAMETER_VALUE;

    // Resolve the arguments of the trigger: the target column and the configuration.
    let [target, configuration, sources @ ..] = &table.triggers[due.trigger].arguments[..] else {
        return Err(SqlError::new(
            invalid,
            "arguments must be tsvector_field, ts_config, text_field1, ...",
        ));
    };
    let column = |name: &str, kind: &str, oids: &[u32]| match table.ordinal(name) {
        Some(at) if oids.contains(&table.columns[at].ty.oid()) => Ok(at),
        Some(_) => Err(SqlError::new(
            sqlstate::DATATYPE_MISMATCH,
            format!("column \"{name}\" is not of {kind} type"),
        )),
        None => Err(SqlError::new(
            sqlstate::UNDEFINED_COLUMN,
            format!("column \"{name}\" does not exist"),
        )),
    };
    let target = column(target, "tsvector", &[oid::TSVECTOR])?;
    let configuration = match DataType::from_oid(oid::REGCONFIG, -1) {
        _ if is_in_column => Expr::Column(column(configuration, "regconfig", &[oid::REGCONFIG])?),
        Some(to) if configuration.contains('.') => {
            let expr = Box::new(Expr::constant(Datum::text(configuration)));
            Expr::Cast { expr, from: DataType::Unknown, to, explicit: true }
        }
        _ => {
            return Err(SqlError::new(
                invalid,
                format!(
                    "text search configuration name \"{configuration}\" must be schema-qualified"
                ),
            ));
        }
    };

    // Join the source columns with blanks, and convert the text with `to_tsvector`.
    let mut text = String::new();
    for name in sources {
        text.extend([
            row[column(name, "a character", &[oid::TEXT, oid::VARCHAR])?]
                .as_str()
                .unwrap_or_default(),
            " ",
        ]);
        shardforge_value::types::bounds::check_size(text.len())?;
    }
    let args = vec![configuration, Expr::constant(Datum::text(&text))];
    let ty = table.columns[target].ty.clone();
    row[target] = Evaluator::of(context)
        .with(|context| eval(&Expr::Call { function: TO_TSVECTOR, args, ty }, &row, context))?;
    if row[target].is_null() {
        return Err(SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            "configuration column must not be null",
        ));
    }
    Ok(row)
}
