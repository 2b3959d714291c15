//! Expressions. sqlparser's loop calls [`prefix`] for each operand and [`infix`] for each operator after it.

mod call;
pub(super) mod json;
mod literal;
mod operand;
mod operator;
mod window;
pub(super) mod xml;

pub(super) use call::{table_call, table_cast};
pub(super) use literal::number;

pub(crate) use operator::{infix, prefix};
pub(super) use window::window;
