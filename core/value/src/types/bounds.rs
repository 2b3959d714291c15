//! Limits for single function calls: the size of a value, and the work that a call may do.
//!
//! The cost of most functions depends only on the length of their arguments. A few can take much longer: a
//! regular expression, LIKE with many wildcards, or the search for every part of one document in another.
//! They count their steps here and return an error before they block the node.

use super::DataType;
use crate::datum::Datum;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, work};

/// Bytes of the arguments for which [`WorkBudget::begin_reading`] allows one more unit.
const ARGUMENT_BYTES_PER_UNIT: usize = 8;

/// Returns an error if a value would be longer than a row may be. Call it before the value is built.
///
/// # Errors
///
/// 54000 if `len` is too large.
pub fn check_size(len: usize) -> Result<(), SqlError> {
    if limit::ROW_BYTES_MAX < len {
        let message = "requested length too large";
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// Limits the work of one function call.
#[derive(Clone, Copy, Debug)]
pub struct WorkBudget {
    /// The value of [`work::total`] at which the call has to stop.
    end: u64,
}

impl WorkBudget {
    /// Starts the work budget of a call.
    pub fn begin() -> Self {
        Self { end: work::total().saturating_add(limit::CALL_UNITS_MAX) }
    }

    /// Starts the work budget of a call that may also read arguments of this size a few times.
    #[inline]
    pub fn begin_reading(bytes: usize) -> Self {
        Self { end: Self::begin().end.saturating_add((bytes / ARGUMENT_BYTES_PER_UNIT) as u64) }
    }

    /// Charges units of work to the call.
    ///
    /// # Errors
    ///
    /// 54001 if the call has passed [`limit::CALL_UNITS_MAX`].
    pub fn spend(&self, units: u64) -> Result<(), SqlError> {
        // The caller does not do the work that is refused.
        work::charge(units.min(self.end.saturating_sub(work::total()).saturating_add(1)));
        self.check(0)
    }

    /// Checks whether the call may do this number of units in addition.
    ///
    /// # Errors
    ///
    /// 54001 if the call would pass [`limit::CALL_UNITS_MAX`].
    #[inline]
    pub fn check(&self, units: u64) -> Result<(), SqlError> {
        if work::total().saturating_add(units) <= self.end {
            return Ok(());
        }
        Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "the call would take too long")
            .hint("Use a shorter pattern or value."))
    }
}

/// Limits the memory of the values that one input is converted to. They can be far larger than the input.
#[derive(Debug, Default)]
pub struct InputSize(usize);

impl InputSize {
    /// Counts a value, and returns it.
    ///
    /// # Errors
    ///
    /// 54000 if all values take more memory than [`limit::ARRAY_BYTES_MAX`].
    #[inline]
    pub fn counted(&mut self, value: Datum) -> Result<Datum, SqlError> {
        self.0 += value.size_bytes();
        if limit::ARRAY_BYTES_MAX < self.0 {
            let message = "the values of the input take too much memory";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(value)
    }
}

/// Collects the elements of an array or the fields of a record while they are computed.
///
/// # Errors
///
/// Those of the values; 54000 as soon as they take too much memory, and 54001 if they take too long.
pub(crate) fn collect_parts(
    values: impl Iterator<Item = Result<Datum, SqlError>>,
) -> Result<Vec<Datum>, SqlError> {
    let budget = WorkBudget::begin();
    let mut parts = ArrayBuilder { items: Vec::with_capacity(values.size_hint().0), bytes: 0 };
    for value in values {
        budget.check(0)?;
        parts.push(value?)?;
    }
    Ok(parts.into_items())
}

/// Collects the elements of an array and limits their size.
#[derive(Debug, Default)]
pub struct ArrayBuilder {
    items: Vec<Datum>,
    bytes: usize,
}

impl ArrayBuilder {
    /// Adds an element.
    ///
    /// # Errors
    ///
    /// 54000 if the array would take more memory than [`limit::ARRAY_BYTES_MAX`].
    pub fn push(&mut self, item: Datum) -> Result<(), SqlError> {
        self.bytes += item.size_bytes();
        check_array(self.bytes)?;
        self.items.push(item);
        Ok(())
    }

    /// Returns the elements.
    pub fn into_items(self) -> Vec<Datum> {
        work::charge_bytes(self.bytes);
        self.items
    }

    /// Returns the array.
    pub fn into_array(self, element: DataType) -> Datum {
        work::charge_bytes(self.bytes);
        Datum::array(element, self.items)
    }
}

/// Returns an error if the elements of an array take too much memory.
///
/// # Errors
///
/// 54000 if `bytes` is too large.
pub fn check_array(bytes: usize) -> Result<(), SqlError> {
    if limit::ARRAY_BYTES_MAX < bytes {
        let message = "array size exceeds the maximum allowed";
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}
