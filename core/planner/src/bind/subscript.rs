//! Binds subscripts and slices. The subscripts of several dimensions become one array of integers.

use super::binder::{Binder, Typed};
use super::coerce::cast_to;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast;
use shardforge_parser::ast::ExprKind;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::CastContext;
use shardforge_value::types::DataType;
use shardforge_value::types::dimensions::{DIMENSIONS_MAX, too_many_dimensions};
use shardforge_value::types::type_table::oid;

/// The content of one pair of brackets.
enum Bracket<'a> {
    Index(&'a ast::Expr),
    Range(Option<&'a ast::Expr>, Option<&'a ast::Expr>),
}

impl Binder<'_> {
    /// Binds a value with all brackets that follow it.
    pub(super) fn subscripts(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        let mut inner = expr;
        let mut brackets = Vec::new();
        let position = expr.position;
        // The brackets of one chain have the same position. Parentheses end a chain.
        while inner.position == position {
            let (operand, bracket) = match &inner.kind {
                ExprKind::Subscript { operand, index } => (operand, Bracket::Index(index)),
                ExprKind::Slice { operand, low, high } => {
                    (operand, Bracket::Range(low.as_deref(), high.as_deref()))
                }
                _ => break,
            };
            brackets.push(bracket);
            inner = operand;
        }
        let mut value = self.value(inner)?;

        // An array takes all brackets at once, one for each dimension. So does a geometric value.
        if let Some(element) = value.ty.element() {
            // The first subscript is 1 for an array, and 0 for `int2vector` and `oidvector`.
            let base = i32::from(matches!(value.ty, DataType::Array(_)));
            if DIMENSIONS_MAX < brackets.len() {
                return Err(too_many_dimensions());
            }
            let is_slice = brackets.iter().any(|bracket| matches!(bracket, Bracket::Range(..)));
            if is_slice && !matches!(value.ty, DataType::Array(_)) {
                value =
                    cast_to(value, &DataType::array_of(element.clone()), CastContext::Explicit)?;
            }
            let rules = if is_slice {
                self.array_rules(&value.ty, value.rules)
            } else {
                self.element_rules(value.rules)
            };
            return Ok(self.part_of_array(value, element, &brackets, base)?.ruled(rules));
        }
        if let Some(part) = value.ty.geometric_part() {
            if brackets.iter().any(|bracket| matches!(bracket, Bracket::Range(..))) {
                let message = "slices of fixed-length arrays not implemented";
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            return self.part_of_array(value, part, &brackets, 0);
        }

        // Other types take one bracket at a time, from left to right.
        while let Some(bracket) = brackets.pop() {
            value = match bracket {
                Bracket::Index(index) if value.ty == DataType::Name => {
                    self.letter(value, index, position)?
                }
                _ if value.ty == DataType::Jsonb => self.part_of_json(value, &bracket, position)?,
                Bracket::Index(index) if value.ty.oid() == oid::HSTORE => {
                    let index = self.expr(index)?;
                    // The text has no token for this operator.
                    let members = self.members.take();
                    let found = self.binary_typed("->", value, index, position);
                    self.members = members;
                    found?
                }
                _ => {
                    let message = format!(
                        "cannot subscript type {} because it does not support subscripting",
                        value.ty.base_name()
                    );
                    return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(position));
                }
            };
        }
        Ok(value)
    }

    /// Binds `ARRAY[…]::oidvector` or `ARRAY[…]::int2vector`.
    pub(super) fn vector(
        &mut self,
        given: &[ast::Expr],
        ty: DataType,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let element = ty.element().unwrap_or(DataType::Oid);
        let mut items = Vec::new();
        for item in given {
            let item = self.expr(item)?;
            items.push(self.assign(item, &element, "array")?);
        }
        Ok(Typed::new(Expr::Array { element, items }, ty, position))
    }

    /// A subscript of `jsonb` is a key for an object and an index for an array, whatever its type is.
    fn part_of_json(
        &mut self,
        value: Typed,
        bracket: &Bracket<'_>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let mismatch =
            |message: &str, at| SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(at);
        let index = match *bracket {
            Bracket::Index(index) => self.value(index)?,
            Bracket::Range(low, high) => {
                return Err(mismatch(
                    "jsonb subscript does not support slices",
                    high.or(low).map_or(0, |bound| bound.position),
                ));
            }
        };
        // A constant that is no integer can only be a key. Other subscripts use `#>`, which accepts both a key and an index.
        if matches!(&index.expr, Expr::Const(Datum::Text(key), _) if key.parse::<i64>().is_err()) {
            return self.binary_typed("->", value, index, position);
        }
        if !index.ty.is_string() && !matches!(index.ty, DataType::Int2 | DataType::Int4) {
            let message = format!("subscript type {} is not supported", index.ty.base_name());
            return Err(mismatch(&message, index.position)
                .hint("jsonb subscript must be coercible to either integer or text."));
        }
        let items = vec![self.assign(index, &DataType::Text, "subscript")?];
        let path = Typed::new(
            Expr::Array { element: DataType::Text, items },
            DataType::array_of(DataType::Text),
            position,
        );
        self.binary_typed("#>", value, path, position)
    }

    /// Binds an element such as `a[1][2]`, or a slice if a bracket has a range. `brackets` are in reverse order.
    /// `base` is the subscript of the first element for this type, 0 or 1.
    fn part_of_array(
        &mut self,
        value: Typed,
        element: DataType,
        brackets: &[Bracket<'_>],
        base: i32,
    ) -> Result<Typed, SqlError> {
        // Bind the lower or the upper bounds of all dimensions. In a slice, `[n]` means `[1:n]`.
        let mut bounds = |is_high: bool| {
            let mut items = Vec::new();
            for bracket in brackets.iter().rev() {
                let bound = match *bracket {
                    Bracket::Index(_) if !is_high => {
                        items.push(Some(Expr::constant(Datum::Int4(1))));
                        continue;
                    }
                    Bracket::Index(index) => Some(index),
                    Bracket::Range(low, high) => {
                        if is_high {
                            high
                        } else {
                            low
                        }
                    }
                };
                let bound = bound.map(|bound| self.expr(bound)).transpose()?;
                items.push(
                    bound
                        .map(|bound| self.assign(bound, &DataType::Int4, "subscript"))
                        .transpose()?,
                );
            }
            if let [one] = items.as_mut_slice() {
                return Ok(one.take().map(Box::new));
            }
            // With several dimensions, an omitted bound becomes the extreme integer.
            let whole = || Expr::constant(Datum::Int4(if is_high { i32::MAX } else { i32::MIN }));
            Ok::<_, SqlError>(Some(Box::new(Expr::Array {
                element: DataType::Int4,
                items: items.into_iter().map(|item| item.unwrap_or_else(whole)).collect(),
            })))
        };

        // Without a range, the upper bounds are the subscripts of one element.
        let array = Box::new(value.expr);
        let position = value.position;
        Ok(match (bounds(false)?, bounds(true)?) {
            (_, Some(index))
                if brackets.iter().all(|bracket| matches!(bracket, Bracket::Index(_))) =>
            {
                Typed::new(Expr::Subscript { array, index, base }, element, position)
                    .collated(value.collation)
            }
            (low, high) => {
                Typed::new(Expr::Slice { array, low, high }, DataType::array_of(element), position)
                    .collated(value.collation)
            }
        })
    }
}
