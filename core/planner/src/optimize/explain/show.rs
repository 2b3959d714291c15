//! Prints expressions for EXPLAIN.

use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::EvalContext;
use shardforge_value::expr::Expr;
use shardforge_value::functions;
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;

/// Returns an expression as text, with `names` for its columns. Columns without a name appear as their
/// number.
pub(super) fn show(expr: &Expr, names: &[String]) -> String {
    budget::step();
    let text = show_root(expr, names);
    budget::build(text.len());
    text
}

fn show_root(expr: &Expr, names: &[String]) -> String {
    let inner = |expr: &Expr| show(expr, names);
    let list =
        |exprs: &[Expr], between: &str| exprs.iter().map(inner).collect::<Vec<_>>().join(between);
    let not = |negated: bool| if negated { "NOT " } else { "" };
    match expr {
        Expr::Const(datum, ty) => constant(datum, ty),
        Expr::Column(index) => names.get(*index).cloned().unwrap_or_else(|| format!("#{index}")),
        Expr::Param(index) => format!("${}", index + 1),
        Expr::Subquery(number) => format!("(SubPlan {number})"),
        Expr::Deferred { operands, .. } => list(&operands[..1], ""),
        Expr::Error(error) => format!("(ERROR {})", error.state),
        Expr::Local(at) => format!("%{}", at + 1),
        Expr::Let { values, body } => format!("(LET {} IN {})", list(values, ", "), inner(body)),
        Expr::Call { function, args, .. } => {
            let name = functions::by_id(*function).map_or("?", |def| def.name);
            format!("{name}({})", list(args, ", "))
        }
        Expr::Compare { left, right, .. }
        | Expr::Like { expr: left, pattern: right, .. }
        | Expr::Regex { expr: left, pattern: right, .. } => {
            format!("({} {} {})", inner(left), expr.operator().unwrap_or_default(), inner(right))
        }
        Expr::And(parts) => format!("({})", list(parts, " AND ")),
        Expr::Or(parts) => format!("({})", list(parts, " OR ")),
        Expr::Not(part) => format!("(NOT {})", inner(part)),
        Expr::Case { branches, otherwise, .. } => {
            let branches = branches
                .iter()
                .map(|(when, then)| format!("WHEN {} THEN {} ", inner(when), inner(then)));
            let otherwise = otherwise.iter().map(|e| format!("ELSE {} ", inner(e)));
            format!("CASE {}END", branches.chain(otherwise).collect::<String>())
        }
        Expr::Coalesce(args) => format!("COALESCE({})", list(args, ", ")),
        Expr::NullIf(left, right) => format!("NULLIF({}, {})", inner(left), inner(right)),
        Expr::MinMax { greatest, args } => {
            let name = if *greatest { "GREATEST" } else { "LEAST" };
            format!("{name}({})", list(args, ", "))
        }
        Expr::Cast { expr, to, .. } => format!("({})::{}", inner(expr), to.name()),
        Expr::InList { expr, list: items, negated } => {
            format!("({} {}IN ({}))", inner(expr), not(*negated), list(items, ", "))
        }
        Expr::IsNull { expr, negated } => format!("({} IS {}NULL)", inner(expr), not(*negated)),
        Expr::IsBool { expr, value, negated } => {
            let value = value.map_or("UNKNOWN", |value| if value { "TRUE" } else { "FALSE" });
            format!("({} IS {}{value})", inner(expr), not(*negated))
        }
        Expr::IsDistinct { left, right, negated } => {
            format!("({} IS {}DISTINCT FROM {})", inner(left), not(*negated), inner(right))
        }
        Expr::AnyAll { left, array, all, .. } | Expr::Quantified { left, array, all, .. } => {
            let word = if *all { "ALL" } else { "ANY" };
            format!(
                "({} {} {word} ({}))",
                inner(left),
                expr.operator().unwrap_or_default(),
                inner(array)
            )
        }
        Expr::Array { items, .. } => format!("ARRAY[{}]", list(items, ", ")),
        Expr::Subscript { array, index, .. } => format!("{}[{}]", inner(array), inner(index)),
        Expr::Slice { array, .. } => format!("{}[:]", inner(array)),
        Expr::Row { items, .. } => format!("ROW({})", list(items, ", ")),
        Expr::Field { record, at } => format!("({}).{}", inner(record), at + 1),
    }
}

fn constant(datum: &Datum, ty: &DataType) -> String {
    let zone = Zone::default();
    let options = EvalContext::new(&zone).render_options();
    match datum {
        Datum::Null => format!("NULL::{}", ty.base_name()),
        Datum::Bool(value) => value.to_string(),
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) | Datum::Numeric(_) => {
            datum.to_brief_text(ty, &options)
        }
        other => {
            let text = other.to_brief_text(ty, &options).replace('\'', "''");
            format!("'{text}'::{}", ty.base_name())
        }
    }
}
