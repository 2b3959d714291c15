//! Functions, procedures, aggregates, operators, casts and triggers.

pub(crate) mod create_routine;
pub(crate) mod define;
pub(crate) mod function;
pub(crate) mod routine_columns;
pub(crate) mod routine_rules;
pub(crate) mod trigger;
pub(crate) mod trigger_rules;
