//! Operands that an expression uses several times, such as `x` in `CASE x WHEN …`.
//!
//! A small operand is copied, so that the optimizer sees plain comparisons and can use an index. Other operands are
//! evaluated once by an [`Expr::Let`]. Copies of them would double the tree at each level of nesting.

use super::binder::Typed;
use shardforge_value::expr::Expr;

/// An operand with more nodes is not copied.
const COPIED_NODES_MAX: usize = 64;

/// The values that one expression evaluates once.
#[derive(Default)]
pub(super) struct Locals(Vec<Expr>);

impl Locals {
    /// Returns an operand that can be copied, and whose copies have the same value. All operands of the expression that
    /// contain an [`Expr::Local`] must pass through this function.
    pub(super) fn once(&mut self, mut operand: Typed) -> Typed {
        self.replace(&mut operand.expr, &|part| is_large(part) || part.is_volatile());
        operand
    }

    /// Returns an operand that can be copied. Each copy of a small volatile operand is evaluated, as PostgreSQL does
    /// for BETWEEN.
    pub(super) fn small(&mut self, mut operand: Typed) -> Typed {
        self.replace(&mut operand.expr, &is_large);
        operand
    }

    /// Moves an expression that `is_chosen` accepts into the locals, and leaves a reference to it.
    fn replace(&mut self, expr: &mut Expr, is_chosen: &dyn Fn(&Expr) -> bool) {
        match expr {
            // The fields are compared one by one, and a literal among them gets its type then.
            Expr::Row { items, .. } => {
                items.iter_mut().for_each(|item| self.replace(item, is_chosen));
            }
            _ if is_chosen(expr) => {
                let local = Expr::Local(self.0.len());
                self.0.push(std::mem::replace(expr, local));
            }
            _ => {} // copied
        }
    }

    /// Returns the expression that evaluates the values, and then `body`.
    pub(super) fn around(self, body: Typed) -> Typed {
        if self.0.is_empty() {
            return body;
        }
        Typed { expr: Expr::Let { values: self.0, body: Box::new(body.expr) }, ..body }
    }
}

fn is_large(expr: &Expr) -> bool {
    let mut open = vec![expr];
    let mut nodes = 1;
    while nodes <= COPIED_NODES_MAX
        && let Some(part) = open.pop()
    {
        let children = part.children();
        nodes += children.len();
        open.extend(children);
    }
    COPIED_NODES_MAX < nodes
}
