//! Evaluates expressions that build arrays and rows, or take them apart.

use std::borrow::Cow;
use std::sync::Arc;

use super::evaluation::Evaluation;
use super::run::Value;
use super::tree::Expr;
use crate::datum::Datum;
use crate::types::bounds::{ArrayBuilder, check_array};
use crate::types::dimensions::stacked;
use crate::types::geometry::shape::Figure;
use crate::types::record::{Record, fields_bytes};

impl<'a> Evaluation<'a> {
    #[inline(never)]
    pub(super) fn array(&self, expr: &'a Expr, depth: usize) -> Value<'a> {
        let depth = self.deeper(depth)?;
        Ok(Cow::Owned(match expr {
            Expr::Array { element, items } => {
                self.step(items.len());
                let mut collected = ArrayBuilder::default();
                for item in items {
                    collected.push(self.value(item, depth)?.into_owned())?;
                }
                stacked(element, collected.into_items())?
            }
            Expr::Subscript { array, index, base } => {
                let array = self.value(array, depth)?;
                let index = self.value(index, depth)?;
                // A subscript of a geometric value selects one of its parts.
                if let Datum::Compound(compound) = &*array {
                    let part = || Figure::of(compound)?.part(index.as_i64()?.try_into().ok()?);
                    return Ok(Cow::Owned(part().unwrap_or_default()));
                }
                let Datum::Array(array) = &*array else {
                    return Ok(Cow::Owned(Datum::Null));
                };
                array.element_at(index.listed(), *base).cloned().unwrap_or(Datum::Null)
            }
            Expr::Slice { array, low, high } => {
                let array = self.value(array, depth)?;
                let Datum::Array(array) = &*array else {
                    return Ok(Cow::Owned(Datum::Null));
                };
                // An omitted bound is replaced by one beyond the end of every array.
                let bound = |expr: &'a Option<Box<Expr>>, otherwise: i64| match expr {
                    None => Ok(Cow::Owned(Datum::Int8(otherwise))),
                    Some(expr) => self.value(expr, depth),
                };
                array
                    .slice(bound(low, i32::MIN.into())?.listed(), bound(high, i64::MAX)?.listed())
                    .map_or(Datum::Null, |part| Datum::Array(part.into()))
            }
            Expr::Row { ty, items, .. } => {
                self.step(items.len());
                let mut values = Vec::with_capacity(items.len());
                let mut bytes = 0;
                for item in items {
                    let value = self.value(item, depth)?.into_owned();
                    bytes += value.size_bytes();
                    check_array(bytes)?;
                    values.push(value);
                }
                check_array(fields_bytes(&values))?;

                Datum::Record(Arc::new(Record { ty: Arc::clone(ty), values }))
            }
            Expr::Field { record, at } => match &*self.value(record, depth)? {
                Datum::Record(record) => record.values.get(*at).cloned().unwrap_or(Datum::Null),
                _ => Datum::Null, // null
            },
            _ => Datum::Null, // the caller passes only the kinds above
        }))
    }
}
