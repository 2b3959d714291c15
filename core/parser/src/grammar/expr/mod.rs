//! Expressions. sqlparser's loop calls [`prefix`] for each operand and [`infix`] for each operator after it.

mod call;
pub(super) mod json;
mod literal;
mod operand;
mod operator;
mod window;
pub(super) mod xml;

pub(super) use call::{named_call, table_call, table_cast};
pub(super) use literal::number;
pub(super) use operator::binary;
pub(crate) use operator::{infix, prefix};
pub(super) use window::window;
