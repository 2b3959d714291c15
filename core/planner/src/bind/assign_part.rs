//! Binds assignments to elements, slices and fields of a column. All those of one column become one call of `assign`.

use super::binder::{Binder, Typed};
use crate::catalog::descriptor::ColumnDescriptor;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ColumnPart, ExprKind, Name};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::record::Record;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

impl Binder<'_> {
    /// Adds an assignment to `whole`. Unless that is a result of [`changed`], the column begins as null.
    pub(super) fn assign_part(
        &mut self,
        whole: &mut Expr,
        column: &ColumnDescriptor,
        name: &Name,
        parts: &[ColumnPart],
        value: Typed,
    ) -> Result<(), SqlError> {
        // Follow the subscripts and fields to the type of the assigned part.
        let mut ty = column.ty.clone();
        let mut path = Vec::new();
        let mut last = name;
        for step in steps(parts) {
            let inner = inner_type(&ty, step, last).map_err(|error| error.at(name.position))?;
            path.extend(self.step_arguments(&ty, step)?);
            if let [ColumnPart::Field(field)] = step {
                last = field;
            }
            ty = inner;
        }

        // Cast the value to that type.
        let from = value.ty.base_name();
        let value = if ty.typmod() == -1 {
            value
        } else {
            Typed { ty: value.ty.without_modifier(), ..value }
        };
        let Some(value) = self.try_coerce(value, &ty, CastContext::Assignment)? else {
            let subject = match parts.last() {
                Some(ColumnPart::Field(_)) => format!("subfield \"{last}\" is of"),
                _ => format!("subscripted assignment to \"{last}\" requires"),
            };
            let message =
                format!("{subject} type {} but expression is of type {from}", ty.base_name());
            return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
                .hint("You will need to rewrite or cast the expression.")
                .at(name.position));
        };

        // Append the length of the path, the value and the path to the arguments of `assign`.
        if !matches!(whole, Expr::Call { function: FunctionId::ASSIGN, .. }) {
            *whole = changed(Expr::Const(Datum::Null, column.ty.clone()), &column.ty);
        }
        if let Expr::Call { args, .. } = whole {
            args.extend([number(path.len()), value.expr].into_iter().chain(path));
        }
        Ok(())
    }

    /// Returns the arguments of `assign` for one step into a value of a type.
    /// The first argument marks the kind of step: a record of nulls for a field, an empty array for an array, `true` for `hstore`,
    /// and an `int2` for a geometric value. The subscripts of `jsonb` have no mark.
    fn step_arguments(
        &mut self,
        ty: &DataType,
        step: &[ColumnPart],
    ) -> Result<Vec<Expr>, SqlError> {
        if let (DataType::Row(row), [ColumnPart::Field(field)]) = (ty, step) {
            let at =
                row.fields.iter().take_while(|(field_name, _)| *field_name != field.text).count();
            return Ok(vec![
                Expr::constant(Record::datum(row, vec![Datum::Null; row.fields.len()])),
                number(at),
            ]);
        }
        let is_slice = is_slice(step);
        let mut args = Vec::new();
        if let DataType::Array(element) = ty {
            args.push(Expr::constant(Datum::array((**element).clone(), Vec::new())));
            args.extend([Expr::constant(Datum::Bool(is_slice)), number(step.len())]);
        }
        args.extend((ty.oid() == oid::HSTORE).then(|| Expr::constant(Datum::Bool(true))));
        args.extend(ty.geometric_part().map(|_| Expr::constant(Datum::Int2(0))));
        for part in step {
            match part {
                ColumnPart::Index(index) => {
                    // If any dimension is a slice, `[n]` means `[1:n]`.
                    args.extend(is_slice.then(|| number(1)));
                    args.push(self.assigned_bound(Some(&**index), ty)?);
                }
                ColumnPart::Slice(low, high) => args.extend([
                    self.assigned_bound(low.as_deref(), ty)?,
                    self.assigned_bound(high.as_deref(), ty)?,
                ]),
                ColumnPart::Field(_) => {} // is a step of its own
            }
        }
        Ok(args)
    }

    /// Binds a subscript of a value of type `within`. A missing bound, as in `a[:2]`, becomes the constant `false`.
    /// It is a text key for `hstore`, and for `jsonb` unless it is a number (category `N`).
    fn assigned_bound(
        &mut self,
        bound: Option<&ast::Expr>,
        within: &DataType,
    ) -> Result<Expr, SqlError> {
        let Some(bound) = bound else { return Ok(Expr::constant(Datum::Bool(false))) };
        let value = self.expr(bound)?;
        let is_key = *within == DataType::Jsonb && value.ty.category() != b'N'
            || within.oid() == oid::HSTORE;
        self.assign(value, if is_key { &DataType::Text } else { &DataType::Int4 }, "subscript")
    }
}

/// Returns a value to which assignments can be added.
pub(super) fn changed(old: Expr, ty: &DataType) -> Expr {
    Expr::Call { function: FunctionId::ASSIGN, args: vec![old], ty: ty.clone() }
}

/// Fails with 0A000 if a part gets the value DEFAULT.
pub(super) fn check_not_default(
    name: &Name,
    parts: &[ColumnPart],
    value: &ast::Expr,
) -> Result<(), SqlError> {
    let message = match (parts.first(), &value.kind) {
        (Some(ColumnPart::Field(_)), ExprKind::Default) => "cannot set a subfield to DEFAULT",
        (Some(_), ExprKind::Default) => "cannot set an array element to DEFAULT",
        _ => return Ok(()),
    };
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(name.position))
}

/// Returns the type of a part of a column.
pub(super) fn part_type(
    ty: &DataType,
    name: &Name,
    parts: &[ColumnPart],
) -> Result<DataType, SqlError> {
    steps(parts).try_fold(ty.clone(), |ty, step| inner_type(&ty, step, name))
}

/// Returns the type of the part of `ty` that one field or one run of subscripts selects. `name` is only for errors.
fn inner_type(ty: &DataType, step: &[ColumnPart], name: &Name) -> Result<DataType, SqlError> {
    let refusal =
        |field: &Name| format!("cannot assign to field \"{field}\" of column \"{name}\" because");
    let message = match (ty, step) {
        (DataType::Row(row), [ColumnPart::Field(field)]) => {
            let found = row.fields.iter().find(|(field_name, _)| *field_name == field.text);
            return found.map(|(_, ty)| ty.clone()).ok_or_else(|| {
                let message =
                    format!("{} there is no such column in data type {ty}", refusal(field));
                SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
            });
        }
        (_, [ColumnPart::Field(field)]) => {
            format!("{} its type {} is not a composite type", refusal(field), ty.base_name())
        }
        (DataType::Array(element), _) if !is_slice(step) => return Ok((**element).clone()),
        (DataType::Jsonb, _) if is_slice(step) => {
            "jsonb subscript does not support slices".to_owned()
        }
        (DataType::Array(_) | DataType::Jsonb, _) => return Ok(ty.clone()),
        (_, [ColumnPart::Index(_)]) if ty.oid() == oid::HSTORE => return Ok(DataType::Text),
        (_, [ColumnPart::Index(_)]) if let Some(part) = ty.geometric_part() => return Ok(part),
        (DataType::Compound(_) | DataType::Int2Vector | DataType::OidVector, _) => {
            return Err(SqlError::unsupported(format!(
                "an assignment to a subscript of type {ty}"
            )));
        }
        _ => format!(
            "cannot subscript type {} because it does not support subscripting",
            ty.base_name()
        ),
    };
    Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
}

/// Divides a path into fields and runs of subscripts.
pub(super) fn steps(parts: &[ColumnPart]) -> impl Iterator<Item = &[ColumnPart]> {
    parts.chunk_by(|a, b| !matches!(a, ColumnPart::Field(_)) && !matches!(b, ColumnPart::Field(_)))
}

fn is_slice(step: &[ColumnPart]) -> bool {
    step.iter().any(|part| matches!(part, ColumnPart::Slice(..)))
}

fn number(value: usize) -> Expr {
    Expr::constant(Datum::Int4(value as i32))
}
