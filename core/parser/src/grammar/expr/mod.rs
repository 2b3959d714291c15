//! Expressions. sqlparser's loop calls [`prefix`] for each operand and [`infix`] for each operator after it.

mod call;
mod literal;
mod operand;
mod operator;
mod window;

pub(super) use call::{named_call, table_call, table_cast};
pub(super) use literal::number;
pub(super) use operator::binary;
pub(crate) use operator::{infix, prefix};
pub(super) use window::window;
