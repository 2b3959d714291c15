//! Assignments to elements, slices and inner fields of variables. They use the function behind the same forms of UPDATE.

use super::call::restrict_fields;
use super::frame::{CallFrame, TypedValue};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::plpgsql::program::{AssignTarget, TargetStep};
use shardforge_value::datum::Datum;
use shardforge_value::functions::with_part;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::check_size;
use shardforge_value::types::record::Record;
use shardforge_value::types::type_table::oid;
use std::sync::Arc;

fn is_field(step: &TargetStep) -> bool {
    matches!(step, TargetStep::Field(_))
}

impl CallFrame {
    /// Returns a value of a type with a new part.
    pub(super) async fn with_part(
        &self,
        old: &Datum,
        whole: &DataType,
        steps: &[TargetStep],
        new: TypedValue,
    ) -> Result<Datum, SqlError> {
        let mut ty = whole.clone();
        let mut path = Vec::new();
        for run in steps.chunk_by(|one, next| !is_field(one) && !is_field(next)) {
            ty = self.extend_path(&mut path, ty, run).await?;
        }
        let value = with_part(old, &path, &self.checked(new, &ty).await?)?;
        if whole.has_field_rules() && steps.iter().any(is_field) {
            return restrict_fields(value, whole, &self.context).await;
        }
        Ok(value)
    }

    /// Whether a target is an element of an array without a domain.
    pub(super) fn is_element(&self, target: &AssignTarget) -> bool {
        let slot = &self.slots[target.variable];
        target.field.is_none()
            && slot.is_plain()
            && matches!(slot.ty, DataType::Array(_))
            && target.subscripts.iter().all(|step| matches!(step, TargetStep::Index(_)))
    }

    /// Assigns to such a target. An array that nothing else refers to is changed in place, so a loop fills it in linear time.
    pub(super) async fn assign_element(
        &mut self,
        target: &AssignTarget,
        new: TypedValue,
    ) -> Result<(), SqlError> {
        let ty = self.slots[target.variable].ty.clone();
        let mut path = Vec::new();
        let element = self.extend_path(&mut path, ty, &target.subscripts).await?;
        let new = self.checked(new, &element).await?;
        let slot = &mut self.slots[target.variable];
        let subscripts = &path[path.len() - target.subscripts.len()..];
        let most = slot.value.size_bytes() + new.size_bytes();
        self.context.charge(new.size_bytes())?;
        let is_set = match &mut slot.value {
            Datum::Array(array) => {
                Arc::get_mut(array).map_or(Ok(false), |array| array.set_element(subscripts, &new))
            }
            _ => Ok(false),
        };
        self.context.release(most - slot.value.size_bytes());
        if is_set? {
            return Ok(());
        }
        let mut slot = slot.clone();
        slot.value = with_part(&slot.value, &path, &new)?;
        self.store(target.variable, slot).await
    }

    /// Adds a field, or a run of subscripts, to a path. Returns the type of that part.
    async fn extend_path(
        &self,
        path: &mut Vec<Datum>,
        ty: DataType,
        run: &[TargetStep],
    ) -> Result<DataType, SqlError> {
        let is_slice = run.iter().any(|step| matches!(step, TargetStep::Slice(_)));

        // Add the head of the step in the form that `with_part` reads, and find the type of the part.
        let inner = match (&ty, run) {
            (_, [TargetStep::Field(name)]) => {
                if let DataType::Row(row) = &ty
                    && let Some(at) = row.fields.iter().position(|field| field.0 == *name)
                {
                    path.extend([
                        Record::datum(row, vec![Datum::Null; row.fields.len()]),
                        Datum::Int4(at as i32),
                    ]);
                    return Ok(row.fields[at].1.clone());
                }
                let message = format!("column \"{name}\" not found in data type {ty}");
                return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
            }
            (DataType::Array(element), _) => {
                path.extend([
                    Datum::array((**element).clone(), Vec::new()),
                    Datum::Bool(is_slice),
                    Datum::Int4(run.len() as i32),
                ]);
                if is_slice { ty.clone() } else { (**element).clone() }
            }
            (DataType::Jsonb, _) if !is_slice => DataType::Jsonb,
            (_, [TargetStep::Index(_)]) if ty.oid() == oid::HSTORE => {
                path.push(Datum::Bool(true));
                DataType::Text
            }
            (_, [TargetStep::Index(_)]) if let Some(part) = ty.geometric_part() => {
                path.push(Datum::Int2(0));
                part
            }
            _ => return Err(SqlError::unsupported("an assignment to this subscript")),
        };

        // Add the subscripts. A single subscript within a slice has the lower bound 1, and an omitted bound is `false`.
        for step in run {
            let bounds = match step {
                TargetStep::Index(site) => {
                    path.extend(is_slice.then_some(Datum::Int4(1)));
                    vec![Some(*site)]
                }
                TargetStep::Slice(bounds) => bounds.to_vec(),
                TargetStep::Field(_) => continue, // is a run of its own
            };
            for bound in bounds {
                let Some(site) = bound else {
                    path.push(Datum::Bool(false));
                    continue;
                };
                let value = self.value(site).await?;
                let is_key =
                    ty == DataType::Jsonb && value.1.category() != b'N' || ty.oid() == oid::HSTORE;
                let value =
                    self.convert(value, if is_key { &DataType::Text } else { &DataType::Int4 })?;
                path.push(value);
                check_size(path.iter().map(Datum::size_bytes).sum())?;
            }
        }
        Ok(inner)
    }
}
