//! Evaluates expressions for a batch.
//!
//! An operand is evaluated only for rows for which the scalar evaluator would evaluate it. So a condition protects the
//! later ones from errors, and a row security policy hides its rows from them.

use std::sync::Arc;

use super::batch::{BatchColumn, ColumnBatch};
use super::column::{NullBitmap, Vector, VectorData};
use super::word::{WordKind, arithmetic, cast_words, compare_words};
use crate::datum::Datum;
use crate::expr::{CompareOp, EvalContext, Expr, Stop, eval, like_matches};
use crate::functions;
use crate::functions::FunctionId;
use crate::types::DataType;
use crate::types::padding::ignores_padding;
use crate::types::record::compare;
use shardforge_base::error::SqlError;
use shardforge_base::{budget, limit, work};

/// Work for one batch after which it is divided: about 10 ms.
const BATCH_UNITS_MAX: u64 = 100_000;
/// Size of the computed values of one batch after which it is divided.
const COMPUTED_BYTES_MAX: usize = 4 << 20;

/// Why a batch has no result.
#[derive(Debug)]
pub enum Interruption {
    /// An expression has raised an error.
    Failed(Box<SqlError>),
    /// It takes too much time or memory. Try again with fewer rows.
    TooLarge,
}

impl From<SqlError> for Interruption {
    fn from(error: SqlError) -> Self {
        Self::Failed(Box::new(error))
    }
}

type Evaluated = Result<Arc<Vector>, Interruption>;

/// The evaluation of expressions for one batch.
pub(super) struct BatchEvaluator<'a> {
    context: &'a EvalContext<'a>,
    began: u64,
    bytes: std::cell::Cell<usize>,
}

fn booleans(len: usize, nulls: NullBitmap, test: impl Fn(usize) -> bool) -> Vector {
    Vector::of_words(WordKind::Bool, (0..len).map(|row| test(row).into()).collect(), nulls)
}

fn all_rows(batch: &ColumnBatch) -> Vec<u32> {
    (0..batch.len as u32).collect()
}

impl<'a> BatchEvaluator<'a> {
    pub(super) fn new(context: &'a EvalContext<'a>) -> Self {
        Self { context, began: work::total(), bytes: 0.into() }
    }

    fn check(&self, batch: &ColumnBatch) -> Result<(), Interruption> {
        if batch.len == 1 {
            if limit::ROW_UNITS_MAX < work::total() - self.began {
                return Err(Stop::Slice.into_error().into());
            }
            budget::check_memory(self.bytes.get())?;
        }
        let is_spent =
            BATCH_UNITS_MAX < work::total() - self.began || COMPUTED_BYTES_MAX < self.bytes.get();
        if is_spent && 1 < batch.len { Err(Interruption::TooLarge) } else { Ok(()) }
    }

    /// Returns the rows for which a condition is TRUE.
    pub(super) fn select(
        &self,
        condition: &Expr,
        batch: &ColumnBatch,
    ) -> Result<Vec<u32>, Interruption> {
        let Expr::And(parts) = condition else {
            return Ok(self.values(condition, batch)?.true_rows());
        };
        let mut rows = all_rows(batch);
        for part in parts {
            rows = if rows.len() == batch.len {
                self.select(part, batch)?
            } else {
                self.select(part, &batch.take(rows.clone()))?
                    .into_iter()
                    .map(|at| rows[at as usize])
                    .collect()
            };
        }
        Ok(rows)
    }

    pub(super) fn project(
        &self,
        exprs: &[Expr],
        batch: &ColumnBatch,
    ) -> Result<ColumnBatch, Interruption> {
        let column = |expr: &Expr| match expr {
            Expr::Column(at) => Ok(batch.columns[*at].clone()),
            Expr::Const(Datum::Null, _) => Ok(BatchColumn::default()),
            _ => self.values(expr, batch).map(BatchColumn::from),
        };
        Ok(ColumnBatch {
            len: batch.len,
            columns: exprs.iter().map(column).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn values(&self, expr: &Expr, batch: &ColumnBatch) -> Evaluated {
        work::charge(1 + batch.len as u64 / 64);
        self.check(batch)?;

        // Try an implementation for whole vectors. `None` means that there is none for this expression or its values.
        let fast = match expr {
            _ if batch.len == 0 => Some(Vector::default()),
            Expr::Column(at) => return Ok(batch.vector(*at)),
            Expr::Const(value, _) => Some(Vector::repeated(value.clone(), batch.len)),
            Expr::Cast { expr, from: DataType::Varchar(_), to: DataType::Text, .. } => {
                return self.values(expr, batch);
            }
            Expr::Cast { expr, from: DataType::Char(_), to: DataType::Text, .. } => {
                Some(Arc::unwrap_or_clone(self.values(expr, batch)?).without_padding())
            }
            Expr::Cast {
                expr,
                from:
                    DataType::Int2
                    | DataType::Int4
                    | DataType::Int8
                    | DataType::Date
                    | DataType::Numeric { .. },
                to,
                ..
            } => cast_words(&*self.values(expr, batch)?, to),
            Expr::Compare { op, left, right } => {
                Some(compared(*op, &*self.values(left, batch)?, &*self.values(right, batch)?))
            }
            Expr::And(parts) => Some(self.connected(parts, false, batch)?),
            Expr::Or(parts) => Some(self.connected(parts, true, batch)?),
            Expr::Not(part) => Some(compared(
                CompareOp::Eq,
                &*self.values(part, batch)?,
                &Vector::repeated(Datum::Bool(false), batch.len),
            )),
            Expr::IsNull { expr, negated } => {
                let values = self.values(expr, batch)?;
                Some(booleans(batch.len, NullBitmap::default(), |row| {
                    values.is_null(row) != *negated
                }))
            }
            Expr::Case { operand: None, branches, otherwise } => {
                Some(self.case(branches, otherwise.as_deref(), batch)?)
            }
            Expr::InList { expr, list, negated } => {
                self.listed(expr, list.iter().map(constant_of), *negated, batch)?
            }
            Expr::AnyAll { op, left, array, all } => {
                self.quantified(*op, *all, left, array, batch)?
            }
            Expr::Like { expr, pattern, escape: None, negated, case_insensitive: false } => {
                self.like(expr, pattern, *negated, batch)?
            }
            Expr::Call {
                function,
                args,
                ty:
                    ty @ (DataType::Int2 | DataType::Int4 | DataType::Int8 | DataType::Numeric { .. }),
            } => self.operator(function, args, ty, batch)?,
            _ => None,
        };

        // Otherwise evaluate the expression for each row.
        Ok(Arc::new(match fast {
            Some(values) => values,
            None => self.row_by_row(expr, batch)?,
        }))
    }

    fn row_by_row(&self, expr: &Expr, batch: &ColumnBatch) -> Result<Vector, Interruption> {
        let inputs: Vec<_> = expr.columns().into_iter().map(|at| (at, batch.vector(at))).collect();
        let mut values = vec![Datum::Null; batch.columns.len()];
        let mut compute = |row: usize| {
            self.check(batch)?;
            inputs.iter().for_each(|(at, input)| values[*at] = input.get(row));
            let value = eval(expr, &values, self.context)?;
            self.bytes.set(self.bytes.get() + value.size_bytes());
            Ok(value)
        };
        match inputs.as_slice() {
            [(_, only)] => mapped(only, compute),
            _ => (0..batch.len).map(&mut compute).collect(),
        }
    }

    /// Evaluates AND or OR. An operand with the value `decisive` is the result.
    fn connected(
        &self,
        parts: &[Expr],
        decisive: bool,
        batch: &ColumnBatch,
    ) -> Result<Vector, Interruption> {
        let mut open = all_rows(batch);
        let mut unknown = NullBitmap::default();
        for part in parts {
            let values = self.values(part, &batch.subset(open.clone()))?;
            let words = values.words();
            let mut at = 0;
            open.retain(|row| {
                at += 1;
                let truth = match &words {
                    Some((_, words)) if !values.nulls.get(at - 1) => Some(words[at - 1] != 0),
                    _ => values.get(at - 1).as_bool(),
                };
                if truth.is_none() {
                    unknown.set(*row as usize);
                }
                truth != Some(decisive)
            });
        }
        let mut words = vec![i64::from(decisive); batch.len];
        let mut nulls = NullBitmap::default();
        for row in open {
            words[row as usize] = i64::from(!decisive);
            if unknown.get(row as usize) {
                nulls.set(row as usize);
            }
        }
        Ok(Vector::of_words(WordKind::Bool, words, nulls))
    }

    fn case(
        &self,
        branches: &[(Expr, Expr)],
        otherwise: Option<&Expr>,
        batch: &ColumnBatch,
    ) -> Result<Vector, Interruption> {
        let mut open = all_rows(batch);
        let mut chosen = vec![branches.len(); batch.len];
        let mut results = Vec::new();
        for (number, (when, then)) in branches.iter().enumerate() {
            let rest = batch.subset(open.clone());
            let taken = self.select(when, &rest)?;
            taken.iter().for_each(|at| chosen[open[*at as usize] as usize] = number);
            results.push((self.values(then, &rest.subset(taken))?, 0));
            open.retain(|row| chosen[*row as usize] != number);
        }
        results.push((
            self.values(otherwise.unwrap_or(&Expr::constant(Datum::Null)), &batch.subset(open))?,
            0,
        ));
        let mut out = Vector::default();
        for number in chosen {
            let (values, next) = &mut results[number];
            out.push_from(values, *next);
            *next += 1;
        }
        Ok(out)
    }

    /// Evaluates IN for a list of scalar constants without NULL.
    fn listed<'v>(
        &self,
        expr: &Expr,
        list: impl ExactSizeIterator<Item = Option<&'v Datum>>,
        negated: bool,
        batch: &ColumnBatch,
    ) -> Result<Option<Vector>, Interruption> {
        let mut sorted = Vec::with_capacity(list.len());
        for item in list {
            match item {
                Some(value) if !matches!(value, Datum::Null | Datum::Record(_)) => {
                    sorted.push(value)
                }
                _ => return Ok(None),
            }
        }
        if sorted.is_empty() {
            return Ok(None);
        }
        sorted.sort_unstable();
        let values = self.values(expr, batch)?;
        mapped(&values, |row| {
            Ok(match values.get(row) {
                Datum::Null => Datum::Null,
                value => Datum::Bool(sorted.binary_search(&&value).is_ok() != negated),
            })
        })
        .map(Some)
    }

    fn like(
        &self,
        expr: &Expr,
        pattern: &Expr,
        negated: bool,
        batch: &ColumnBatch,
    ) -> Result<Option<Vector>, Interruption> {
        let Expr::Const(Datum::Text(pattern), _) = pattern else { return Ok(None) };
        let values = self.values(expr, batch)?;
        let (VectorData::Texts(ids, strings, width), false) =
            (&values.data, pattern.contains('\\'))
        else {
            return Ok(None);
        };
        if *width != 0 && !ignores_padding(pattern) {
            return Ok(None);
        }
        // A search for the literal parts excludes most strings.
        let parts: Vec<_> = pattern
            .split(['%', '_'])
            .filter(|part| !part.is_empty())
            .take(2)
            .map(memchr::memmem::Finder::new)
            .collect();
        mapped(&values, |row| {
            if values.is_null(row) {
                return Ok(Datum::Null);
            }
            self.check(batch)?;
            let text = strings.get(ids[row]);
            Ok(Datum::Bool(
                (parts.iter().all(|part| part.find(text.as_bytes()).is_some())
                    && like_matches(text, pattern, None)?)
                    != negated,
            ))
        })
        .map(Some)
    }

    /// Evaluates `= ANY` and `<> ALL` of a constant array.
    fn quantified(
        &self,
        op: CompareOp,
        all: bool,
        left: &Expr,
        array: &Expr,
        batch: &ColumnBatch,
    ) -> Result<Option<Vector>, Interruption> {
        match ((op, all), constant_of(array)) {
            ((CompareOp::Eq, false) | (CompareOp::Ne, true), Some(Datum::Array(array))) => {
                self.listed(left, array.items.iter().map(Some), all, batch)
            }
            _ => Ok(None),
        }
    }

    fn operator(
        &self,
        function: &FunctionId,
        args: &[Expr],
        ty: &DataType,
        batch: &ColumnBatch,
    ) -> Result<Option<Vector>, Interruption> {
        Ok(match (args, functions::operator_of(*function, 2)) {
            ([left, right], Some(operator)) => {
                let left = self.values(left, batch)?;
                // The right operand may fail in a row in which the left one is NULL. The scalar evaluator decides then.
                self.values(right, batch)
                    .ok()
                    .and_then(|right| arithmetic(operator, &left, &right, ty))
            }
            _ => None,
        })
    }
}

/// Computes a function of one vector, which gets a row number. It runs once for each used entry of a small
/// dictionary.
fn mapped<E>(
    input: &Vector,
    mut compute: impl FnMut(usize) -> Result<Datum, E>,
) -> Result<Vector, E> {
    let (ids, count) = match &input.data {
        VectorData::Texts(ids, strings, _) if 2 * strings.count() <= ids.len() => {
            (ids, strings.count())
        }
        _ => return (0..input.len).map(compute).collect(),
    };
    let mut places = vec![u32::MAX; count + 1];
    let mut results = Vector::default();
    let mut rows = Vec::with_capacity(ids.len());
    for (row, id) in ids.iter().enumerate() {
        let place = &mut places[if input.nulls.get(row) { count } else { *id as usize }];
        if *place == u32::MAX {
            *place = results.len as u32;
            results.push(&compute(row)?);
        }
        rows.push(*place);
    }
    Ok(results.gather(&rows))
}

fn compared(op: CompareOp, left: &Vector, right: &Vector) -> Vector {
    if let Some(result) = compare_words(op, left, right) {
        return result;
    }
    let test = |row| match left.data {
        _ if left.is_null(row) || right.is_null(row) => Datum::Null,
        VectorData::Texts(..) => Datum::Bool(op.holds(left.compare(row, right, row))),
        _ => compare(op, &left.get(row), &right.get(row)).map_or(Datum::Null, Datum::Bool),
    };
    if !matches!(right.data, VectorData::Same(_)) {
        return (0..left.len).map(test).collect();
    }
    let Ok(result) = mapped::<std::convert::Infallible>(left, |row| Ok(test(row)));
    result
}

fn constant_of(expr: &Expr) -> Option<&Datum> {
    if let Expr::Const(value, _) = expr { Some(value) } else { None }
}
