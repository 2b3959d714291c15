//! Runs functions, procedures, triggers, DO blocks and the checks of domains.
//!
//! Each embedded statement is planned when it first runs, with the variables as its parameters. The parsed code and the
//! plans are kept with the catalog snapshot. `docs/decisions/0220-routines.md` describes the design.

mod aggregate;
mod built_in_trigger;
mod call;
mod cursors;
mod frame;
mod interface;
mod open_query;
mod part;
mod query;
mod raise;
mod simple;
mod snapshot;
mod step;
mod strict;
mod trigger;
mod utility;

pub(crate) use call::restrict_value;
pub(crate) use interface::Interpreter;
