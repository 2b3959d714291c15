//! Converts function calls, and expressions with a syntax of their own that are represented as calls.

use sqlparser::ast as sp;

use super::lower::{Lower, refuse};
use super::place::start_of;
use crate::ast::{
    Expr, ExprKind, FunctionCall, GroupingKind, Literal, Name, ObjectName, OrderItem,
};
use crate::error::{error_near, unsupported};
use shardforge_base::error::SqlError;

/// Returns a call without clauses.
pub(super) fn plain_call(name: ObjectName, args: Vec<Expr>, bare: bool) -> FunctionCall {
    FunctionCall {
        name,
        args,
        star: false,
        distinct: false,
        order_by: Vec::new(),
        within_group: Vec::new(),
        filter: None,
        over: None,
        bare,
    }
}

/// The parts of an argument list.
struct Arguments {
    args: Vec<Expr>,
    star: bool,
    distinct: bool,
    order_by: Vec<OrderItem>,
}

impl Lower<'_> {
    /// Converts `name(…)`.
    pub(super) fn function(self, call: sp::Function) -> Result<Expr, SqlError> {
        let sp::Function {
            name,
            uses_odbc_syntax,
            parameters,
            args,
            within_group,
            filter,
            null_treatment,
            over,
        } = call;
        let is_plain = |word: &str| {
            matches!(name.0.as_slice(), [sp::ObjectNamePart::Identifier(ident)]
                if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case(word))
        };
        if is_plain("values") {
            return Err(unsupported("VALUES in an expression", 0));
        }
        let (is_array, is_row) = (is_plain("array"), is_plain("row"));
        // `only` is a reserved word in PostgreSQL, but not in sqlparser.
        let only = is_plain("only").then(|| name.to_string());
        let name = self.object_name(&name)?;
        let position = name.position();
        if let Some(only) = only {
            return Err(error_near(&only, position));
        }
        refuse!(position;
            uses_odbc_syntax => "the ODBC syntax",
            parameters != sp::FunctionArguments::None => "a call with parameters",
            null_treatment.is_some() => "IGNORE NULLS",
        );
        let arguments = match args {
            sp::FunctionArguments::None => {
                let call = plain_call(name, Vec::new(), true);
                return Ok(Expr { kind: ExprKind::Function(call), position });
            }
            sp::FunctionArguments::Subquery(query) => {
                refuse!(position; !is_array => "a subquery without parentheses of its own");
                let query = Box::new(self.query(*query)?);
                return Ok(Expr { kind: ExprKind::ArrayQuery(query), position });
            }
            sp::FunctionArguments::List(list) => self.arguments(list, position)?,
        };
        let Arguments { args, star, distinct, order_by } = arguments;
        if is_row && !star && !distinct && order_by.is_empty() {
            return Ok(Expr { kind: ExprKind::Row(args), position });
        }
        let within_group = self.order_items(within_group)?;
        let filter = filter.map(|filter| self.boxed(*filter)).transpose()?;
        let over = over.map(|over| self.over(over, position)).transpose()?.map(Box::new);
        let bare = false;
        let call =
            FunctionCall { name, args, star, distinct, order_by, within_group, filter, over, bare };
        Ok(Expr { kind: ExprKind::Function(call), position })
    }

    fn arguments(
        self,
        list: sp::FunctionArgumentList,
        position: u32,
    ) -> Result<Arguments, SqlError> {
        let sp::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
        let distinct = duplicate_treatment == Some(sp::DuplicateTreatment::Distinct);
        let mut order_by = Vec::new();
        for clause in clauses {
            match clause {
                sp::FunctionArgumentClause::OrderBy(items) => order_by = self.order_items(items)?,
                _ => return Err(unsupported("this clause of a call", position)),
            }
        }
        if let [sp::FunctionArg::Unnamed(arg)] = args.as_slice() {
            let star = match arg {
                sp::FunctionArgExpr::Wildcard => true,
                sp::FunctionArgExpr::WildcardWithOptions(options) => {
                    self.star(options.clone())?;
                    true
                }
                sp::FunctionArgExpr::Expr(_) | sp::FunctionArgExpr::QualifiedWildcard(_) => false,
            };
            if star {
                return Ok(Arguments { args: Vec::new(), star, distinct, order_by });
            }
        }
        Ok(Arguments { args: self.args(args, position)?, star: false, distinct, order_by })
    }

    /// Converts arguments. Stars are not supported.
    pub(super) fn args(
        self,
        args: Vec<sp::FunctionArg>,
        position: u32,
    ) -> Result<Vec<Expr>, SqlError> {
        args.into_iter()
            .map(|arg| match arg {
                sp::FunctionArg::Unnamed(sp::FunctionArgExpr::Expr(expr)) => self.expr(expr),
                sp::FunctionArg::Unnamed(sp::FunctionArgExpr::QualifiedWildcard(name)) => {
                    self.wildcard(&name)
                }
                sp::FunctionArg::Unnamed(_) => Err(unsupported("* as an argument", position)),
                sp::FunctionArg::Named { name, arg, operator } => {
                    self.named_argument(&name, arg, &operator, position)
                }
                sp::FunctionArg::ExprNamed { name: sp::Expr::Identifier(name), arg, operator } => {
                    self.named_argument(&name, arg, &operator, position)
                }
                sp::FunctionArg::ExprNamed { .. } => {
                    Err(unsupported("a name of an argument that is an expression", position))
                }
            })
            .collect()
    }

    fn named_argument(
        self,
        name: &sp::Ident,
        value: sp::FunctionArgExpr,
        operator: &sp::FunctionArgOperator,
        position: u32,
    ) -> Result<Expr, SqlError> {
        let is_name = matches!(
            operator,
            sp::FunctionArgOperator::RightArrow | sp::FunctionArgOperator::Assignment
        );
        let sp::FunctionArgExpr::Expr(value) = value else {
            return Err(unsupported("* as an argument", position));
        };
        refuse!(position; !is_name => "this kind of a named argument");
        let name = self.name(name)?;
        let position = name.position;
        Ok(Expr { kind: ExprKind::Named { name, value: self.boxed(value)? }, position })
    }

    /// Converts the items of GROUPING SETS, ROLLUP or CUBE.
    fn grouping_sets(
        self,
        kind: GroupingKind,
        items: Vec<Vec<sp::Expr>>,
        position: u32,
    ) -> Result<Expr, SqlError> {
        let item = |mut exprs: Vec<sp::Expr>| match (exprs.len(), exprs.pop()) {
            (1, Some(expr)) => self.expr(expr),
            (_, last) => {
                exprs.extend(last);
                Ok(Expr { kind: ExprKind::Row(self.exprs(exprs)?), position })
            }
        };
        let items = items.into_iter().map(item).collect::<Result<_, _>>()?;
        Ok(Expr { kind: ExprKind::GroupingSets { kind, items }, position })
    }

    /// Converts expressions with a syntax of their own, such as EXTRACT. Returns 0A000 for all that are not
    /// supported.
    pub(super) fn special_call(self, expr: sp::Expr) -> Result<Expr, SqlError> {
        let position = start_of(&expr);
        match expr {
            sp::Expr::AtTimeZone { timestamp, time_zone } => {
                let args = vec![self.expr(*time_zone)?, self.expr(*timestamp)?];
                Ok(self.named_call("timezone", position, "at", args))
            }
            sp::Expr::Extract { field, syntax: sp::ExtractSyntax::From, expr } => {
                let text =
                    Literal::String(field.to_string().trim_matches('\'').to_ascii_lowercase());
                let field = Expr { kind: ExprKind::Literal(text), position };
                let args = vec![field, self.expr(*expr)?];
                Ok(self.named_call("extract", position, "extract", args))
            }
            sp::Expr::Ceil { expr, field } => self.rounding("ceil", *expr, &field, position),
            sp::Expr::Floor { expr, field } => self.rounding("floor", *expr, &field, position),
            sp::Expr::Position { expr, r#in } => {
                let args = vec![self.expr(*r#in)?, self.expr(*expr)?];
                Ok(self.named_call("position", position, "position", args))
            }
            sp::Expr::Substring {
                expr,
                substring_from,
                substring_for,
                special: _, // whether there are commas instead of FROM and FOR
                shorthand,
            } => {
                let mut args = vec![self.expr(*expr)?];
                match (substring_from, substring_for.is_some()) {
                    (Some(from), _) => args.push(self.expr(*from)?),
                    (None, true) => {
                        let one = Literal::Number("1".to_owned());
                        args.push(Expr { kind: ExprKind::Literal(one), position });
                    }
                    (None, false) => {}
                }
                args.extend(substring_for.map(|count| self.expr(*count)).transpose()?);
                let name = if shorthand { "substr" } else { "substring" };
                Ok(self.named_call(name, position, name, args))
            }
            sp::Expr::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    None | Some(sp::TrimWhereField::Both) => "btrim",
                    Some(sp::TrimWhereField::Leading) => "ltrim",
                    Some(sp::TrimWhereField::Trailing) => "rtrim",
                };
                let mut args = vec![self.expr(*expr)?];
                if let Some(what) = trim_what {
                    args.push(self.expr(*what)?);
                }
                args.extend(self.exprs(trim_characters.unwrap_or_default())?);
                Ok(self.named_call(name, position, "trim", args))
            }
            sp::Expr::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut args =
                    vec![self.expr(*expr)?, self.expr(*overlay_what)?, self.expr(*overlay_from)?];
                if let Some(count) = overlay_for {
                    args.push(self.expr(*count)?);
                }
                Ok(self.named_call("overlay", position, "overlay", args))
            }
            sp::Expr::GroupingSets(items) => {
                self.grouping_sets(GroupingKind::Sets, items, position)
            }
            sp::Expr::Rollup(items) => self.grouping_sets(GroupingKind::Rollup, items, position),
            sp::Expr::Cube(items) => self.grouping_sets(GroupingKind::Cube, items, position),
            // Syntax of other databases, or of PostgreSQL's XML, JSON and text search.
            _ => Err(unsupported("this expression", position)),
        }
    }

    fn rounding(
        self,
        name: &str,
        expr: sp::Expr,
        field: &sp::CeilFloorKind,
        position: u32,
    ) -> Result<Expr, SqlError> {
        let plain =
            matches!(field, sp::CeilFloorKind::DateTimeField(sp::DateTimeField::NoDateTime));
        refuse!(position; !plain => "CEIL or FLOOR with a second argument");
        let arg = self.expr(expr)?;
        Ok(self.named_call(name, position, name, vec![arg]))
    }

    /// Returns a call of `name`. Its position is that of the keyword `written` before `position`.
    pub(super) fn named_call(
        self,
        name: &str,
        position: u32,
        written: &str,
        args: Vec<Expr>,
    ) -> Expr {
        let position = self.find_before(position, written);
        let name = ObjectName { parts: vec![Name::new(name, false, position)] };
        Expr { kind: ExprKind::Function(plain_call(name, args, false)), position }
    }
}
