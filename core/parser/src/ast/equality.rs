//! The equality of the nodes of a query that have a position. It ignores the position, so a repeated text equals the first.

use super::{Expr, Name, SelectItem, TableRef, TypeName, Window};
use shardforge_base::budget;

impl PartialEq for Expr {
    fn eq(&self, other: &Self) -> bool {
        budget::step();
        self.kind == other.kind
    }
}

impl PartialEq for Name {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl PartialEq for TypeName {
    fn eq(&self, other: &Self) -> bool {
        let Self { name, modifiers, array, position: _ } = self;
        (name, modifiers, array) == (&other.name, &other.modifiers, &other.array)
    }
}

impl PartialEq for Window {
    fn eq(&self, other: &Self) -> bool {
        let Self { base, is_name, partition_by, order_by, frame, position: _ } = self;
        (base, is_name, frame) == (&other.base, &other.is_name, &other.frame)
            && (partition_by, order_by) == (&other.partition_by, &other.order_by)
    }
}

impl PartialEq for SelectItem {
    fn eq(&self, other: &Self) -> bool {
        match self {
            Self::Expr { expr, alias } => {
                matches!(other, Self::Expr { expr: e, alias: a } if (expr, alias) == (e, a))
            }
            Self::Star { table, position: _ } => {
                matches!(other, Self::Star { table: t, .. } if table == t)
            }
        }
    }
}

impl PartialEq for TableRef {
    fn eq(&self, other: &Self) -> bool {
        budget::step();
        match self {
            Self::Table { only, name, alias } => matches!(other,
                Self::Table { only: o, name: n, alias: a } if (only, name, alias) == (o, n, a)),
            Self::Query { lateral, query, alias, position: _ } => matches!(other,
                Self::Query { lateral: l, query: q, alias: a, .. } if (lateral, alias, query) == (l, a, q)),
            Self::Function(table) => matches!(other, Self::Function(t) if table == t),
            Self::Document(table) => matches!(other, Self::Document(t) if table == t),
            Self::Join(join) => matches!(other, Self::Join(j) if join == j),
            Self::Stored(oid) => matches!(other, Self::Stored(o) if oid == o),
        }
    }
}
