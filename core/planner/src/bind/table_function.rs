//! Binds functions in FROM.

use super::binder::{Binder, Clause, SET_BASE, Typed, rename};
use super::coerce::cast_to;
use super::from::derived;
use super::scope::Scope;
use super::types::{restricted, restricted_row};
use crate::plan::{Field, LogicalPlan, SetCall};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast;
use shardforge_parser::ast::{ExprKind, FunctionCall, FunctionTable, Name, TypeName};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, BindHook, FunctionId};
use shardforge_value::types::record::{RowType, TypeRules};
use shardforge_value::types::{CastContext, DataType};
use std::sync::Arc;

/// A bound function in FROM.
struct Rows {
    call: SetCall,
    fields: Vec<Field>,
    /// Whether its row is a value of a type that is no record.
    is_scalar: bool,
    /// Whether a column definition list gives its record the type of the only field.
    is_defined: bool,
}

/// Returns a result column that belongs to no table and has no collation, domain or precision.
pub(super) fn plain(name: &str, ty: DataType) -> Field {
    Field {
        name: name.to_owned(),
        ty,
        collation: None,
        table_oid: 0,
        column: 0,
        rules: Default::default(),
    }
}

impl Rows {
    /// Returns the value of one of its columns, which is at a position of the plan's rows.
    fn value(&self, at: usize, Field { ty, rules, .. }: &Field) -> Result<Expr, SqlError> {
        if self.is_defined {
            let record = cast_to(
                Typed::new(Expr::Column(at), DataType::Record, 0),
                ty,
                CastContext::Assignment,
            )?
            .expr;
            let has_rules = matches!(ty, DataType::Row(row) if row.restricts_fields());
            return Ok(restricted(record, ty, TypeRules::of_domain(has_rules.then_some(ty.oid()))));
        }
        let populates = hook_of(&self.call) == Some(BindHook::PopulateRecord);
        Ok(if populates {
            restricted(restricted_row(Expr::Column(at), ty), ty, *rules)
        } else {
            Expr::Column(at)
        })
    }
}

impl Binder<'_> {
    /// Binds functions in FROM. They can read the columns to their left even without LATERAL. Returns the plan and
    /// the values that it reads.
    #[allow(clippy::type_complexity)]
    pub(super) fn table_function(
        &mut self,
        function: &FunctionTable,
        left: &Scope,
    ) -> Result<(LogicalPlan, Vec<(usize, Expr)>), SqlError> {
        self.level().scope = left.clone();

        // Bind the calls at a nested level, so that the columns to the left become captured values.
        let ((input, functions), captures) = self.nested(|binder| {
            binder.within(Clause::From, |binder| {
                let mut functions = Vec::new();
                for (at, written) in function.calls.iter().enumerate() {
                    for call in &arrays_apart(written) {
                        let mut rows = binder.rows(call)?;
                        binder.define_columns(
                            &mut rows,
                            call,
                            function.types.get(at).map_or(&[], Vec::as_slice),
                        )?;
                        functions.push(rows);
                    }
                }
                let args = functions.iter_mut().flat_map(|function| &mut function.call.args);
                let mut args: Vec<&mut Expr> = args.collect();
                Ok((binder.apply_subqueries(LogicalPlan::one_row(), &mut args), functions))
            })
        })?;
        let name = function
            .alias
            .as_ref()
            .map(|alias| &alias.name)
            .or(function.calls.first().map(|call| call.name.name()));
        let name = name.map(|name| name.text.clone()).unwrap_or_default();
        let is_scalar = matches!(functions.as_slice(), [one] if one.is_scalar && !matches!(one.fields[0].ty, DataType::Row(_)));

        // Collect the output columns of all functions.
        let mut calls = Vec::new();
        let mut fields = Vec::new();
        let mut exprs = Vec::new();
        let width = input.width();
        for rows in functions {
            for field in &rows.fields {
                exprs.push(rows.value(width + exprs.len(), field)?);
            }
            calls.push(rows.call);
            fields.extend(rows.fields);
        }

        // The column of a single scalar function is named after its OUT parameter, or else after the table.
        if let ([field], [call]) = (fields.as_mut_slice(), function.calls.as_slice())
            && is_scalar
            && field.name == call.name.name().text
        {
            field.name = self.output_name(call).unwrap_or_else(|| name.clone());
        }

        // Build the plan: expand the calls, and flatten composite results. A single call may be inlined.
        let ordinality = function.ordinality;
        let single = (calls.len() == 1 && !ordinality && function.types.is_empty())
            .then(|| calls[0].clone());
        let mut plan = LogicalPlan::Expand { input: Box::new(input), calls, ordinality };
        exprs.extend((width + exprs.len()..plan.width()).map(Expr::Column));
        fields.iter_mut().for_each(|field| self.add_former_names(field));
        let row_oid = if ordinality { 0 } else { row_oid(&fields) };
        if flatten(&mut exprs, &mut fields, row_oid != 0) || 0 < width {
            plan = LogicalPlan::Project { input: Box::new(plan), exprs };
        }
        if let Some(call) = single {
            plan = self.inlined(&call, &fields)?.unwrap_or(plan);
        }

        // Name the columns, and make them the scope.
        if ordinality {
            fields.push(plain("ordinality", DataType::Int8));
        }
        let columns: &[Name] = function.alias.as_ref().map_or(&[], |alias| &alias.columns);
        rename(&mut fields, columns, &name)?;
        let mut scope = derived(&name, &fields);
        for column in &mut scope.columns {
            (column.is_whole, column.row_oid) = (is_scalar && !ordinality, row_oid);
            column.merged |= column.name.is_empty();
        }
        self.level().scope = scope;
        Ok((plan, self.own_captures(captures, true)?))
    }

    /// Gives the fields of a composite result the names that they had when the text was stored. A new definition records them.
    fn add_former_names(&mut self, field: &mut Field) {
        if let DataType::Row(row) = &field.ty {
            field.ty = DataType::Row(Arc::new(self.with_former_names(row)));
        }
    }

    /// Binds one function.
    fn rows(&mut self, call: &FunctionCall) -> Result<Rows, SqlError> {
        let name = &call.name.name().text;
        // JDBC passes a parameter of type `void` for each result.
        let is_given = |arg: &&ast::Expr| !matches!(arg.kind, ExprKind::Param(n) if self.parameters.get(n as usize - 1) == Some(&Some(DataType::Void)));
        let call = &FunctionCall {
            args: call.args.iter().filter(is_given).cloned().collect(),
            ..call.clone()
        };
        let value = self.call(call, call.name.position())?;
        let mut value = self.decided(value)?;
        self.collate_row(&mut value);
        self.collate_domain(&mut value);

        // A function that returns no set yields one row with its value.
        let mut sets = std::mem::take(&mut self.level().sets).into_iter().flatten();
        let Some(set) = sets.next() else {
            let fields = vec![Field {
                rules: value.rules,
                collation: value.collation,
                ..plain(name, value.ty)
            }];
            let call = SetCall { function: None, args: vec![value.expr], width: 1 };
            return Ok(Rows { call, fields, is_scalar: true, is_defined: false });
        };

        // A set-returning function must be the outermost call.
        if value.expr != Expr::Column(SET_BASE) {
            let message = "set-returning functions must appear at top level of FROM";
            let state = sqlstate::FEATURE_NOT_SUPPORTED;
            return Err(SqlError::new(state, message).at(set.position));
        }
        let columns = set.columns(name);
        let fields = columns
            .into_iter()
            .map(|(name, ty)| Field {
                rules: value.rules,
                collation: value.collation.clone(),
                ..plain(&name, ty)
            })
            .collect();
        Ok(Rows {
            is_scalar: set.call.width == 1 && set.ty != DataType::Record,
            is_defined: false,
            call: set.call,
            fields,
        })
    }

    /// Applies a list such as `AS t(a integer, b text)` to a function. The list is empty if there is none.
    fn define_columns(
        &mut self,
        rows: &mut Rows,
        call: &FunctionCall,
        list: &[(Name, TypeName)],
    ) -> Result<(), SqlError> {
        let position =
            list.first().map_or(call.name.position(), |definition| definition.0.position);
        let error = |rest: &str| {
            Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                format!("a column definition list is {rest}"),
            )
            .at(position))
        };

        // Only a function that returns an anonymous record can have a list, and `record` requires one.
        let known = match rows.fields.first().map(|field| &field.ty) {
            Some(DataType::Record) if list.is_empty() => {
                return error("required for functions returning \"record\"");
            }
            _ if list.is_empty() => return Ok(()),
            Some(DataType::Record) => None,
            Some(DataType::Row(row)) if row.oid != 0 => {
                return error("redundant for a function returning a named composite type");
            }
            _ if 1 < rows.fields.len() || self.output_name(call).is_some() => {
                return error("redundant for a function with OUT parameters");
            }
            Some(DataType::Row(row)) => Some(Arc::clone(row)),
            _ => return error("only allowed for functions returning \"record\""),
        };

        // Build the row type from the list, and make it the result type of the call.
        let fields = list.iter().map(|(name, ty)| Ok((name.text.clone(), self.data_type(ty)?)));
        let mut row = RowType::new(fields.collect::<Result<_, SqlError>>()?);
        row.rules = TypeRules::of_fields(list.iter().map(|(_, ty)| self.type_rules(ty)));
        known.map_or(Ok(()), |known| check_defined(&known, &row))?;
        rows.fields[0].collation = self.of_row_type(&row);
        (rows.fields[0].ty, rows.is_defined) = (DataType::Row(Arc::new(row)), true);
        populate(&mut rows.call, &rows.fields[0].ty);
        Ok(())
    }
}

/// Fails with 42804 if a list of columns has other types than the record of a function.
fn check_defined(known: &RowType, defined: &RowType) -> Result<(), SqlError> {
    let count = known.fields.len();
    let wanted = defined.fields.len();
    let noun = if count == 1 { "attribute" } else { "attributes" };
    let detail = match known
        .types()
        .zip(defined.types())
        .zip(1..)
        .find(|((returned_type, ty), _)| returned_type.oid() != ty.oid())
    {
        _ if count != wanted => {
            format!("Returned row contains {count} {noun}, but query expects {wanted}.")
        }
        Some(((returned_type, ty), at)) => {
            format!(
                "Returned type {returned_type} at ordinal position {at}, but query expects {ty}."
            )
        }
        None => return Ok(()),
    };
    let message = "function return row and query-specified return row do not match";
    Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).detail(detail))
}

/// Changes a call of `json_to_record` or `json_to_recordset` into one of `json_populate_record` or
/// `json_populate_recordset` for rows of type `ty`. Other calls do not change.
/// These functions get the row type as the element type of an empty array, which is their last argument.
fn populate(call: &mut SetCall, ty: &DataType) {
    let (function, args) = match &mut call.args[..] {
        [Expr::Call { function, args, .. }] if call.function.is_none() => {
            (Some(*function), &mut args[..])
        }
        args => (call.function, args),
    };
    // With a first argument of type `record`, only the list determines the fields.
    if function
        .and_then(functions::by_id)
        .is_some_and(|def| def.hook == Some(BindHook::PopulateRecord))
        && let [Expr::Const(Datum::Null, _), _, empty] = args
    {
        *empty = Expr::constant(Datum::array(ty.clone(), Vec::new()));
    }
    let is_set = match hook_of(call) {
        Some(BindHook::ToRecord) => false,
        Some(BindHook::ToRecords) => true,
        _ => return, // returns records
    };
    call.args.insert(0, Expr::Const(Datum::Null, ty.clone()));
    call.args.push(Expr::constant(Datum::array(ty.clone(), Vec::new())));
    call.function = is_set.then_some(FunctionId::ROWS_FROM_JSON);
    if !is_set {
        let args = std::mem::take(&mut call.args);
        call.args = vec![Expr::Call { function: FunctionId::FROM_JSON, args, ty: ty.clone() }];
    }
}

fn hook_of(call: &SetCall) -> Option<BindHook> {
    functions::by_id(call.function?)?.hook
}

/// Replaces `unnest(a, b)` by `unnest(a), unnest(b)`.
pub(super) fn arrays_apart(call: &FunctionCall) -> Vec<FunctionCall> {
    match call.args.len() {
        2.. if call.name.name().text == "unnest"
            && call.name.schema().is_none_or(|schema| schema.text == "pg_catalog") =>
        {
            let one = |arg: &_| FunctionCall {
                args: vec![Clone::clone(arg)],
                is_keyword: true,
                ..call.clone()
            };
            call.args.iter().map(one).collect()
        }
        _ => vec![call.clone()],
    }
}

/// Returns the OID of the composite type of the only field or of its domain, or 0.
fn row_oid(fields: &[Field]) -> u32 {
    let [Field { ty: DataType::Row(row), rules, .. }] = fields else { return 0 };
    rules.domain.unwrap_or(row.oid)
}

/// Replaces columns of composite types by their fields. Returns whether there was one.
/// `exprs` has the value of each of `fields`. `is_whole` means that the item can also be read as one row of a named type.
fn flatten(exprs: &mut Vec<Expr>, fields: &mut Vec<Field>, is_whole: bool) -> bool {
    let mut is_changed = false;
    for at in (0..fields.len()).rev() {
        let DataType::Row(ty) = fields[at].ty.clone() else { continue };
        let record = Box::new(exprs[at].clone());
        // The fields without a name are newer than a stored text, and come last. Only a whole row needs them.
        let count = ty
            .fields
            .iter()
            .take_while(|field| is_whole || ty.oid == 0 || !field.0.is_empty())
            .count();
        exprs.splice(at..=at, (0..count).map(|at| Expr::Field { record: record.clone(), at }));
        let of_row = fields[at].collation.clone();
        fields.splice(
            at..=at,
            ty.fields[..count].iter().enumerate().map(|(at, (name, field_type))| Field {
                rules: ty.rules_at(at),
                collation: super::collation::of_field(&of_row, at),
                ..plain(name, field_type.clone())
            }),
        );
        is_changed = true;
    }
    is_changed
}
