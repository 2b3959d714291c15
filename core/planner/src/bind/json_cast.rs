//! Applies the casts to `json` that users have defined to the values from which a function builds JSON.
//!
//! # Source
//!
//! PostgreSQL 15, `to_json` in "JSON Creation Functions". Only the cast of an enum or a range with a function counts.

use std::sync::Arc;

use super::binder::{Binder, Typed};
use super::registry::Candidate;
use super::row::{only_if, parts};
use crate::catalog::cast::CastMethod;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_value::expr::Expr;
use shardforge_value::types::record::RowType;
use shardforge_value::types::{CastContext, DataType};

impl Binder<'_> {
    /// Applies the casts to the arguments of a call.
    pub(super) fn cast_to_json(
        &mut self,
        candidate: &mut Candidate,
        args: &mut [Typed],
    ) -> Result<(), SqlError> {
        // The keys of an object alternate with its values.
        let keys = usize::from(candidate.function.name.ends_with("_object") && 1 < args.len());
        for (arg, ty) in args.iter_mut().zip(&mut candidate.args).skip(keys).step_by(1 + keys) {
            if self.has_json_cast(&arg.ty) {
                *arg = self.with_json_casts(arg.clone())?;
                *ty = arg.ty.clone();
            }
        }
        Ok(())
    }

    fn has_json_cast(&self, ty: &DataType) -> bool {
        budget::step();
        match ty {
            DataType::Array(element) => self.has_json_cast(element),
            DataType::Row(row) => row.types().any(|field_type| self.has_json_cast(field_type)),
            _ => ty
                .user_oid()
                .and_then(|_| self.cast_for(ty, &DataType::Json, CastContext::Explicit))
                .is_some_and(|cast| cast.method != CastMethod::Text),
        }
    }

    /// Applies the casts to a value and to its fields. A null stays null.
    ///
    /// # Errors
    ///
    /// 0A000 if the elements of an array need a cast.
    pub(super) fn with_json_casts(&mut self, mut value: Typed) -> Result<Typed, SqlError> {
        if !self.has_operators() || !self.has_json_cast(&value.ty) {
            return Ok(value);
        }

        // Evaluate the value once, as a local.
        let values = vec![std::mem::replace(&mut value.expr, Expr::Local(0))];
        let position = value.position;
        let cast = match &value.ty {
            DataType::Array(element) => {
                let what =
                    format!("JSON from an array of type {element}, which needs a cast to json,");
                return Err(SqlError::unsupported(what)
                    .hint("Apply json_agg to its elements.")
                    .at(position));
            }
            // Build a new row from the converted fields.
            DataType::Row(row) => {
                let all = parts(&value).into_iter().map(|field| self.with_json_casts(field));
                let all = all.collect::<Result<Vec<_>, _>>()?;
                let fields = row
                    .fields
                    .iter()
                    .zip(&all)
                    .map(|((name, _), field)| (name.clone(), field.ty.clone()));
                let ty = Arc::new(RowType::new(fields.collect()));
                let items = all.into_iter().map(|field| field.expr).collect();
                Typed::new(
                    Expr::Row { ty: Arc::clone(&ty), items, is_whole: true },
                    DataType::Row(ty),
                    position,
                )
            }
            _ => self.fitted(value, &DataType::Json)?,
        };
        let is_given = Expr::IsNull { expr: Box::new(Expr::Local(0)), negated: true };
        Ok(Typed::new(
            Expr::Let { values, body: Box::new(only_if(is_given, cast.expr)) },
            cast.ty,
            position,
        ))
    }
}
