//! Evaluates SQL/JSON paths.
//!
//! # Source
//!
//! PostgreSQL 15, "The SQL/JSON Path Language"; `jsonpath_exec.c`.

use std::cell::Cell;
use std::cmp::Ordering;

use super::json_path_time::{compare_times, time_item, time_of};
use crate::expr::{CompareOp, EvalContext};
use crate::types::bounds::WorkBudget;
use crate::types::json::path::{JsonPath, PathExpr, PathStep, like_regex};
use crate::types::json::{JsonKind, kind, parts, scalar_text};
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, SqlState, sqlstate};

/// Number of bytes that are copied for one unit of work.
const BYTES_PER_UNIT: usize = 64;

const ARRAY_NOT_FOUND: &str = "22039";
const INVALID_SUBSCRIPT: &str = "22033";
const MEMBER_NOT_FOUND: &str = "2203A";
const NON_NUMERIC: &str = "22036";
const NOT_A_NUMBER: &str = "2203B";
const NOT_SINGLE: &str = "22038";
const OBJECT_NOT_FOUND: &str = "2203C";

fn fail<T>(state: &'static str, message: impl Into<String>) -> Result<T, SqlError> {
    Err(SqlError::new(SqlState::new(state), message))
}

/// Returns `None` instead of an error of the data. Other errors remain.
pub(super) fn caught<T>(result: Result<T, SqlError>) -> Result<Option<T>, SqlError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.state.as_str().starts_with("22") => Ok(None),
        Err(error) => Err(error),
    }
}

/// The evaluation of a path.
pub(super) struct PathRun<'a> {
    path: &'a JsonPath,
    root: &'a str,
    variables: &'a str,
    budget: WorkBudget,
    /// The session, if its time zone may be used.
    session: Option<&'a EvalContext<'a>>,
    /// The number of objects that `.keyvalue()` has read.
    objects: Cell<u64>,
}

/// The values of `@` and `last`.
#[derive(Clone, Copy)]
struct Here<'a> {
    current: &'a str,
    last: Option<i64>,
    /// Whether a step follows `.**`. One that does not fit its value then finds nothing, also in strict mode.
    is_descendant: bool,
}

impl<'a> PathRun<'a> {
    /// Prepares the evaluation over a JSON text. `variables` is an object with the values of `$name`.
    pub(super) fn new(
        path: &'a JsonPath,
        root: &'a str,
        variables: &'a str,
        session: Option<&'a EvalContext<'a>>,
    ) -> Self {
        Self { session, objects: Cell::new(0), path, root, variables, budget: WorkBudget::begin() }
    }

    /// Adds all values as JSON text. After an error, `out` has the values before it.
    pub(super) fn all(&self, out: &mut Vec<String>) -> Result<(), SqlError> {
        let here = Here { current: self.root, last: None, is_descendant: false };
        let outcome = self.collect(&self.path.root, here, out);
        // During the evaluation, a date or time has the OID of its type after its JSON string. Remove that OID.
        for item in out {
            item.truncate(time_of(item).map_or(item.len(), |(json, _)| json.len()));
        }
        outcome
    }

    fn push(&self, out: &mut Vec<String>, item: &str) -> Result<(), SqlError> {
        self.budget.spend(1 + (item.len() / BYTES_PER_UNIT) as u64)?;
        out.push(item.to_owned());
        Ok(())
    }

    /// Charges the work for a comparison, which decodes both items again.
    fn spend_on_pair(&self, left: &str, right: &str) -> Result<(), SqlError> {
        self.budget.spend(((left.len() + right.len()) / BYTES_PER_UNIT) as u64)
    }

    fn items(&self, expr: &PathExpr, here: Here<'_>) -> Result<Vec<String>, SqlError> {
        let mut out = Vec::new();
        self.collect(expr, here, &mut out).map(|()| out)
    }

    /// Writes the values of an expression to `out` as JSON texts. `out` must be empty, because `steps` takes its contents as input.
    fn collect(
        &self,
        expr: &PathExpr,
        here: Here<'_>,
        out: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        shardforge_base::stack::check()?;
        match expr {
            PathExpr::Root => self.push(out, self.root)?,
            PathExpr::Current => self.push(out, here.current)?,
            PathExpr::Literal(text) => self.push(out, text)?,
            PathExpr::Last => match here.last {
                Some(last) => out.push(last.to_string()),
                None => {
                    let message = "LAST is allowed only in array subscripts";
                    return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
                }
            },
            PathExpr::Variable(name) => {
                let mut members = parts(self.variables).into_iter().flatten();
                let found = members.find(|(key, _)| key.is_some_and(|key| key.is(name)));
                let Some((_, value)) = found else {
                    let message = format!("could not find jsonpath variable \"{name}\"");
                    return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
                };
                self.push(out, value)?;
            }
            PathExpr::Steps(base, steps) => self.steps(base, steps, here, out)?,
            PathExpr::Arithmetic(op, operands) => {
                // Each operand of a binary operator must be a single number.
                let left = self.number(
                    &operands[0],
                    here,
                    &format!("left operand of jsonpath operator {op}"),
                )?;
                let right = self.number(
                    &operands[1],
                    here,
                    &format!("right operand of jsonpath operator {op}"),
                )?;
                self.push(out, &arithmetic(*op, &left, &right)?.to_string())?;
            }
            PathExpr::Sign(negative, operand) => {
                // A sign applies to each item of its operand.
                for item in self.unwrapped(self.items(operand, here)?)? {
                    let sign = if *negative { '-' } else { '+' };
                    let Some(number) = numeric(&item)? else {
                        let message = format!(
                            "operand of unary jsonpath operator {sign} is not a numeric value"
                        );
                        return fail(NOT_A_NUMBER, message);
                    };
                    let number = if *negative { number.negate() } else { number };
                    self.push(out, &number.to_string())?;
                }
            }
            // A condition yields a JSON Boolean, or null if it is unknown.
            condition => out.push(match self.test(condition, here)? {
                Some(true) => "true".to_owned(),
                Some(false) => "false".to_owned(),
                None => "null".to_owned(),
            }),
        }
        Ok(())
    }

    /// The values before an error pass the later steps, too.
    fn steps(
        &self,
        base: &PathExpr,
        steps: &[PathStep],
        mut here: Here<'_>,
        out: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let mut outcome = self.collect(base, here, out);
        for step in steps {
            self.budget.spend(1)?;
            for item in std::mem::take(out) {
                let Err(error) = self.step(&item, step, here, true, out) else { continue };
                let is_structural = [ARRAY_NOT_FOUND, MEMBER_NOT_FOUND, OBJECT_NOT_FOUND]
                    .contains(&error.state.as_str());
                if !(here.is_descendant && is_structural) {
                    outcome = Err(error);
                    break;
                }
            }
            here.is_descendant |= matches!(step, PathStep::AnyLevel(..));
        }
        outcome
    }

    /// Replaces arrays by their elements, in lax mode.
    fn unwrapped(&self, items: Vec<String>) -> Result<Vec<String>, SqlError> {
        if self.path.strict || !items.iter().any(|item| kind(item) == JsonKind::Array) {
            return Ok(items);
        }
        let mut out = Vec::new();
        for item in items {
            match parts(&item).filter(|_| kind(&item) == JsonKind::Array) {
                Some(parts) => {
                    for (_, part) in parts {
                        self.push(&mut out, part)?;
                    }
                }
                None => out.push(item),
            }
        }
        Ok(out)
    }

    /// Returns the only value of an expression as a number.
    fn number(&self, expr: &PathExpr, here: Here<'_>, what: &str) -> Result<Numeric, SqlError> {
        let items = self.unwrapped(self.items(expr, here)?)?;
        if let [item] = items.as_slice()
            && let Some(number) = numeric(item)?
        {
            return Ok(number);
        }
        fail(NOT_SINGLE, format!("{what} is not a single numeric value"))
    }

    /// Adds the values to which a step leads. With `unwrap`, a step that does not apply to an array applies to its
    /// elements instead, in lax mode.
    fn step(
        &self,
        item: &str,
        step: &PathStep,
        here: Here<'_>,
        unwrap: bool,
        out: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let kind = kind(item);
        let strict = self.path.strict;

        // Lax mode unwraps one level of an array for a step that does not apply to arrays.
        let applies_to_arrays = match step {
            PathStep::AnyElement | PathStep::Elements(_) | PathStep::AnyLevel(..) => true,
            PathStep::Method(name) => matches!(name.as_str(), "type" | "size"),
            PathStep::Member(_)
            | PathStep::AnyMember
            | PathStep::Datetime(_)
            | PathStep::Filter(_) => false,
        };
        if kind == JsonKind::Array && unwrap && !strict && !applies_to_arrays {
            for (_, part) in parts(item).into_iter().flatten() {
                self.step(part, step, here, false, out)?;
            }
            return Ok(());
        }

        // A step that does not fit the item is an error in strict mode.
        // In lax mode it yields nothing, and `[*]` yields the item itself.
        match step {
            PathStep::Member(name) if kind == JsonKind::Object => {
                let mut members = parts(item).into_iter().flatten();
                match members.find(|(key, _)| key.is_some_and(|key| key.is(name))) {
                    Some((_, value)) => self.push(out, value),
                    None if strict => {
                        // The caller may ignore the error and continue with the next item.
                        self.budget.spend((name.len() / BYTES_PER_UNIT) as u64)?;
                        let message = format!("JSON object does not contain key \"{name}\"");
                        fail(MEMBER_NOT_FOUND, message)
                    }
                    None => Ok(()),
                }
            }
            PathStep::AnyMember if kind == JsonKind::Object => {
                let mut values = parts(item).into_iter().flatten();
                values.try_for_each(|(_, value)| self.push(out, value))
            }
            PathStep::Member(_) if strict => {
                fail(MEMBER_NOT_FOUND, "jsonpath member accessor can only be applied to an object")
            }
            PathStep::AnyMember if strict => fail(
                OBJECT_NOT_FOUND,
                "jsonpath wildcard member accessor can only be applied to an object",
            ),
            PathStep::Member(_) | PathStep::AnyMember => Ok(()),
            PathStep::AnyElement if kind == JsonKind::Array => {
                let mut values = parts(item).into_iter().flatten();
                values.try_for_each(|(_, value)| self.push(out, value))
            }
            PathStep::AnyElement if strict => fail(
                ARRAY_NOT_FOUND,
                "jsonpath wildcard array accessor can only be applied to an array",
            ),
            PathStep::AnyElement => self.push(out, item),
            PathStep::Elements(ranges) => self.elements(item, ranges, here, out),
            PathStep::AnyLevel(from, to) => self.levels(item, *from, *to, 0, out),
            PathStep::Filter(condition) => {
                let inner = Here { current: item, ..here };
                match self.test(condition, inner)? {
                    Some(true) => self.push(out, item),
                    _ => Ok(()), // false or unknown
                }
            }
            PathStep::Method(name) if name == "keyvalue" => self.pairs(item, out),
            PathStep::Method(name) => self.method(item, name, out),
            PathStep::Datetime(template) => self.push(out, &datetime(item, template.as_deref())?),
        }
    }

    /// Adds the elements that subscripts such as `[0, 2 to last]` select. A range without an end is a single subscript.
    fn elements(
        &self,
        item: &str,
        ranges: &[(PathExpr, Option<PathExpr>)],
        here: Here<'_>,
        out: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        let is_array = kind(item) == JsonKind::Array;
        if !is_array && self.path.strict {
            let message = "jsonpath array accessor can only be applied to an array";
            return fail(ARRAY_NOT_FOUND, message);
        }
        let values: Vec<&str> = match parts(item).filter(|_| is_array) {
            Some(parts) => parts.map(|(_, value)| value).collect(),
            None => vec![item], // a scalar is like an array with one element
        };
        let len = i64::try_from(values.len()).unwrap_or(i64::MAX);
        let inner = Here { last: Some(len - 1), ..here };
        for (from, to) in ranges {
            let first = self.index(from, inner)?;
            let last = match to {
                Some(to) => self.index(to, inner)?,
                None => first,
            };
            if self.path.strict && !here.is_descendant && (first < 0 || last < first || len <= last)
            {
                return fail(INVALID_SUBSCRIPT, "jsonpath array subscript is out of bounds");
            }
            for at in first.max(0)..=last.min(len - 1) {
                self.push(out, values[at as usize])?;
            }
        }
        Ok(())
    }

    fn index(&self, expr: &PathExpr, here: Here<'_>) -> Result<i64, SqlError> {
        let items = self.items(expr, here)?;
        let number = match items.as_slice() {
            [item] => numeric(item)?,
            _ => None, // several values or none
        };
        match number {
            Some(number) => {
                number.trunc(0)?.to_integer::<i32>("integer").map(i64::from).or_else(|_| {
                    fail(INVALID_SUBSCRIPT, "jsonpath array subscript is out of integer range")
                })
            }
            None => {
                fail(INVALID_SUBSCRIPT, "jsonpath array subscript is not a single numeric value")
            }
        }
    }

    /// Adds the values at these levels below an item. The item itself has level 0.
    fn levels(
        &self,
        item: &str,
        from: usize,
        to: usize,
        level: usize,
        out: &mut Vec<String>,
    ) -> Result<(), SqlError> {
        // Each level reads the text of the deeper levels again.
        self.budget.check(0)?;
        let values = parts(item);
        // `last` stands for the parts that contain no others.
        let is_last = from == usize::MAX && to == usize::MAX && level > 0 && values.is_none();
        if from <= level || is_last {
            self.push(out, item)?;
        }
        if level < to {
            for (_, value) in values.into_iter().flatten() {
                self.levels(value, from, to, level + 1, out)?;
            }
        }
        Ok(())
    }

    /// Adds the values of `.keyvalue()`.
    fn pairs(&self, item: &str, out: &mut Vec<String>) -> Result<(), SqlError> {
        if kind(item) != JsonKind::Object {
            return fail(
                OBJECT_NOT_FOUND,
                "jsonpath item method .keyvalue() can only be applied to an object",
            );
        }
        let id = self.objects.replace(self.objects.get() + 1);
        parts(item).into_iter().flatten().try_for_each(|(key, value)| {
            let key = key.map_or("", |key| key.inner);
            self.push(out, &format!(r#"{{"id": {id}, "key": "{key}", "value": {value}}}"#))
        })
    }

    fn method(&self, item: &str, name: &str, out: &mut Vec<String>) -> Result<(), SqlError> {
        let kind = kind(item);

        // `type` and `size` accept items that are not numbers. In lax mode, the size of a scalar or an object is 1.
        if name == "type" {
            let name = time_of(item).map_or_else(|| kind.name().to_owned(), |(_, ty)| ty.name());
            return self.push(out, &format!("\"{name}\""));
        }
        if name == "size" {
            let count = match parts(item).filter(|_| kind == JsonKind::Array) {
                Some(parts) => parts.count(),
                None if self.path.strict => {
                    let message = "jsonpath item method .size() can only be applied to an array";
                    return fail(ARRAY_NOT_FOUND, message);
                }
                None => 1,
            };
            return self.push(out, &count.to_string());
        }

        // The other methods need a number. `double` also converts a string.
        let number = match (name, kind) {
            ("double", JsonKind::String) => match scalar_text(item)?.as_deref().map(Numeric::parse)
            {
                Some(Ok(number)) if number.is_finite() => Some(number),
                _ => {
                    let message = "string argument of jsonpath item method .double() is not a valid representation of a double precision number";
                    return fail(NON_NUMERIC, message);
                }
            },
            _ => numeric(item)?,
        };
        let Some(number) = number else {
            let of = if name == "double" { "a string or numeric value" } else { "a numeric value" };
            let message = format!("jsonpath item method .{name}() can only be applied to {of}");
            return fail(NON_NUMERIC, message);
        };
        let number = match name {
            "abs" => number.abs(),
            "floor" => number.floor()?,
            "ceiling" => number.ceil()?,
            _ if number.to_f64().is_infinite() => {
                let message = "numeric argument of jsonpath item method .double() is out of range for type double precision";
                return fail(NON_NUMERIC, message);
            }
            _ => number, // `double`
        };
        self.push(out, &number.to_string())
    }

    /// Returns the value of a condition. `None` means that it is unknown.
    fn test(&self, expr: &PathExpr, here: Here<'_>) -> Result<Option<bool>, SqlError> {
        self.budget.spend(1)?;
        Ok(match expr {
            // AND and OR use three-valued logic, and skip the right side if the left one decides.
            PathExpr::And(sides) => match self.test(&sides[0], here)? {
                Some(false) => Some(false),
                left => match self.test(&sides[1], here)? {
                    Some(true) => left,
                    right => right,
                },
            },
            PathExpr::Or(sides) => match self.test(&sides[0], here)? {
                Some(true) => Some(true),
                left => match self.test(&sides[1], here)? {
                    Some(false) => left,
                    right => right,
                },
            },
            PathExpr::Not(operand) => self.test(operand, here)?.map(|value| !value),
            PathExpr::IsUnknown(operand) => Some(self.test(operand, here)?.is_none()),
            PathExpr::Exists(operand) => {
                // An error makes the result unknown, except in lax mode after an item was found.
                let mut found = Vec::new();
                let is_complete = caught(self.collect(operand, here, &mut found))?.is_some();
                (is_complete || !self.path.strict && !found.is_empty()).then_some(!found.is_empty())
            }
            PathExpr::Compare(op, sides) => {
                // Compare each item on the left with each item on the right.
                let Some(right) = caught(self.operand(&sides[1], here))? else { return Ok(None) };
                self.any(&sides[0], here, |left| {
                    let holds = |right: &String| {
                        self.spend_on_pair(left, right)?;
                        compare(*op, left, right, self.session)
                    };
                    right.iter().map(holds).collect()
                })?
            }
            PathExpr::StartsWith(sides) => {
                let Some(start) = caught(self.items(&sides[1], here))? else { return Ok(None) };
                self.any(&sides[0], here, |text| {
                    let begins = |start: &String| {
                        self.spend_on_pair(text, start)?;
                        Ok(string(text)?
                            .zip(string(start)?)
                            .map(|(text, start)| text.starts_with(&start)))
                    };
                    start.iter().map(begins).collect()
                })?
            }
            PathExpr::Matches(operand, pattern, flags) => self.any(operand, here, |text| {
                let Some(text) = string(text)? else { return Ok(vec![None]) };
                let found = like_regex(&text, pattern, flags)?;
                Ok(vec![Some(found)])
            })?,
            value => match caught(self.items(value, here))?.as_deref() {
                Some([item]) if item == "true" => Some(true),
                Some([item]) if item == "false" => Some(false),
                _ => None, // no condition
            },
        })
    }

    fn operand(&self, expr: &PathExpr, here: Here<'_>) -> Result<Vec<String>, SqlError> {
        self.unwrapped(self.items(expr, here)?)
    }

    /// Whether a condition is true for one of the values of an expression.
    /// `test` returns one result for each value of the other operand. `None` means unknown.
    /// If both true and unknown occur, the result is true in lax mode and unknown in strict mode.
    fn any(
        &self,
        expr: &PathExpr,
        here: Here<'_>,
        test: impl Fn(&str) -> Result<Vec<Option<bool>>, SqlError>,
    ) -> Result<Option<bool>, SqlError> {
        let Some(items) = caught(self.operand(expr, here))? else { return Ok(None) };
        let mut found = false;
        let mut unknown = false;
        for item in &items {
            for result in test(item)? {
                self.budget.spend(1)?;
                match result {
                    Some(true) if !self.path.strict => return Ok(Some(true)),
                    None if self.path.strict => return Ok(None),
                    Some(result) => found |= result,
                    None => unknown = true,
                }
            }
        }
        Ok(if found || !unknown { Some(found) } else { None })
    }
}

fn numeric(item: &str) -> Result<Option<Numeric>, SqlError> {
    if kind(item) == JsonKind::Number { Numeric::parse(item).map(Some) } else { Ok(None) }
}

fn string(item: &str) -> Result<Option<String>, SqlError> {
    match kind(item) {
        JsonKind::String if time_of(item).is_none() => {
            Ok(scalar_text(item)?.map(|text| text.into_owned()))
        }
        _ => Ok(None), // not a string
    }
}

fn datetime(item: &str, template: Option<&str>) -> Result<String, SqlError> {
    match string(item)? {
        Some(text) => time_item(&text, template),
        None => fail("22031", "jsonpath item method .datetime() can only be applied to a string"),
    }
}

fn arithmetic(op: char, left: &Numeric, right: &Numeric) -> Result<Numeric, SqlError> {
    match op {
        '+' => left.add(right),
        '-' => left.sub(right),
        '*' => left.mul(right),
        '/' => left.div(right),
        _ => left.rem(right),
    }
}

/// Compares two values. `None` means that they are not comparable.
fn compare(
    op: CompareOp,
    left: &str,
    right: &str,
    session: Option<&EvalContext<'_>>,
) -> Result<Option<bool>, SqlError> {
    let kinds = (kind(left), kind(right));
    let order = match kinds {
        (JsonKind::Null, JsonKind::Null) => Ordering::Equal,
        // Null differs from all other values.
        (JsonKind::Null, _) | (_, JsonKind::Null) => return Ok(Some(op == CompareOp::Ne)),
        (JsonKind::Bool, JsonKind::Bool) => (left == "true").cmp(&(right == "true")),
        (JsonKind::Number, JsonKind::Number) => Numeric::parse(left)?.cmp(&Numeric::parse(right)?),
        _ if time_of(left).or(time_of(right)).is_some() => {
            return Ok(compare_times(left, right, session)?.map(|order| op.holds(order)));
        }
        (JsonKind::String, JsonKind::String) => string(left)?.cmp(&string(right)?),
        _ => return Ok(None), // different types, arrays or objects
    };
    Ok(Some(op.holds(order)))
}
