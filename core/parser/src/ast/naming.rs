//! Names of result columns.

use super::{Expr, ExprKind, SelectItem, SetBody};

/// Returns the name that PostgreSQL gives a column without an alias (`FigureColname`).
pub fn column_name(expr: &Expr) -> String {
    figure(expr).0.unwrap_or_else(|| "?column?".to_owned())
}

/// Returns a name and its strength: 2 for a proper name, 1 for one that a stronger name replaces, 0 for none.
fn figure(expr: &Expr) -> (Option<String>, u8) {
    let weak = |name: &str| (Some(name.to_owned()), 1);
    let strong = |name: &str| (Some(name.to_owned()), 2);
    match &expr.kind {
        ExprKind::Column(names) => match names.last() {
            Some(name) => strong(&name.text),
            None => (None, 0),
        },
        kind if let Some(call) = kind.call() => strong(&call.name.name().text),
        ExprKind::Cast { operand, ty } => match figure(operand) {
            (name, 2) => (name, 2),
            _ => weak(&ty.name.name().text),
        },
        ExprKind::Case { otherwise, .. } => match otherwise.as_deref().map(figure) {
            Some((name, strength)) if 0 < strength => (name, strength),
            _ => weak("case"),
        },
        ExprKind::Subscript { operand, .. }
        | ExprKind::Slice { operand, .. }
        | ExprKind::Collate { operand, .. } => figure(operand),
        ExprKind::Field { operand, .. } if expr.is_all_fields() => figure(operand),
        ExprKind::Field { field, .. } => strong(&field.text),
        ExprKind::Exists(_) => strong("exists"),
        ExprKind::ArrayQuery(_) | ExprKind::Array(_) => strong("array"),
        ExprKind::Row(_) => strong("row"),
        ExprKind::ScalarQuery(query) => match &query.body {
            SetBody::Select(select) => match select.items.first() {
                Some(SelectItem::Expr { alias: Some(alias), .. }) => strong(&alias.text),
                Some(SelectItem::Expr { expr, alias: None }) => figure(expr),
                _ => (None, 0),
            },
            SetBody::Values(_) => strong("column1"),
            _ => (None, 0),
        },
        _ => (None, 0),
    }
}
