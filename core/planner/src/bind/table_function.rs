//! Binds functions in FROM.

use super::binder::{Binder, Clause, SET_BASE, Typed, rename};
use super::coerce::cast_to;
use super::from::derived;
use super::scope::Scope;
use super::types::{restricted, restricted_row};
use crate::plan::{Field, LogicalPlan, SetCall};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast;
use shardforge_parser::ast::{ExprKind, FunctionCall, FunctionTable, Name};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, BindHook, FunctionId};
use shardforge_value::types::record::RowType;
use shardforge_value::types::{CastContext, DataType};
use std::sync::Arc;

/// A bound function in FROM.
struct Rows {
    call: SetCall,
    fields: Vec<Field>,
    /// Whether its row is a value of a type that is no record.
    is_scalar: bool,
}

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
        let ((input, functions), captures) = self.nested(|binder| {
            binder.within(Clause::From, |binder| {
                let mut functions = Vec::new();
                for call in &arrays_apart(&function.calls) {
                    functions.push(binder.rows(call)?);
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
        let name = name.map(|own| own.text.clone()).unwrap_or_default();
        let is_scalar = matches!(functions.as_slice(), [one] if one.is_scalar && !matches!(one.fields[0].ty, DataType::Row(_)));
        let (mut calls, mut fields) = (Vec::new(), Vec::new());
        for function in functions {
            calls.push(function.call);
            fields.extend(function.fields);
        }
        if let ([field], [call]) = (fields.as_mut_slice(), function.calls.as_slice())
            && is_scalar
            && field.name == call.name.name().text
        {
            field.name = self.output_name(call).unwrap_or_else(|| name.clone());
        }
        let populates = calls.iter().any(|call| hook_of(call) == Some(BindHook::PopulateRecord));
        let defined = match &fields[..] {
            [Field { ty: DataType::Row(row), .. }] if populates && row.oid == 0 => {
                self.check_defined(function, row).map(|()| None)?
            }
            _ => self.defined_type(function, &fields)?,
        };
        defined.iter().for_each(|ty| populate(&mut calls[0], ty));
        let ordinality = function.ordinality;
        let width = input.width();
        let single =
            (calls.len() == 1 && !ordinality && defined.is_none()).then(|| calls[0].clone());
        let mut plan = LogicalPlan::Expand { input: Box::new(input), calls, ordinality };
        let mut exprs: Vec<Expr> = (width..plan.width()).map(Expr::Column).collect();
        if let Some(ty) = defined {
            let record = Typed::new(exprs[0].clone(), DataType::Record, function.position());
            exprs[0] = cast_to(record, &ty, CastContext::Assignment)?.expr;
            fields[0].ty = ty;
        }
        for (expr, field) in exprs.iter_mut().zip(&fields).filter(|_| populates) {
            *expr = restricted_row(expr.clone(), &field.ty);
        }
        fields.iter_mut().for_each(|field| self.add_former_names(field));
        if flatten(&mut exprs, &mut fields) || 0 < width || !function.types.is_empty() {
            for ((expr, field), ty) in exprs.iter_mut().zip(&mut fields).zip(&function.types) {
                field.rules = self.type_rules(ty);
                *expr = restricted(restricted_row(expr.clone(), &field.ty), &field.ty, field.rules);
            }
            plan = LogicalPlan::Project { input: Box::new(plan), exprs };
        }
        if let Some(call) = single {
            plan = self.inlined(&call, &fields)?.unwrap_or(plan);
        }
        if ordinality {
            fields.push(plain("ordinality", DataType::Int8));
        }
        let columns: &[Name] = function.alias.as_ref().map_or(&[], |alias| &alias.columns);
        rename(&mut fields, columns, &name)?;
        let mut scope = derived(&name, &fields);
        scope.columns.iter_mut().for_each(|column| column.is_whole = is_scalar && !ordinality);
        self.level().scope = scope;
        Ok((plan, self.own_captures(captures, true)?))
    }

    /// Fails if a list of columns has other types than the record that a function fills.
    fn check_defined(&mut self, function: &FunctionTable, row: &RowType) -> Result<(), SqlError> {
        let (count, wanted) = (row.fields.len(), function.types.len());
        let message = "function return row and query-specified return row do not match";
        let wrong =
            |detail| Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).detail(detail));
        if wanted != 0 && wanted != count {
            let noun = if count == 1 { "attribute" } else { "attributes" };
            return wrong(format!(
                "Returned row contains {count} {noun}, but query expects {wanted}."
            ));
        }
        for ((own, name), at) in row.types().zip(&function.types).zip(1..) {
            let ty = self.data_type(name)?;
            if ty.oid() != own.oid() {
                return wrong(format!(
                    "Returned type {own} at ordinal position {at}, but query expects {ty}."
                ));
            }
        }
        Ok(())
    }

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
        let mut sets = std::mem::take(&mut self.level().sets).into_iter().flatten();
        let Some(set) = sets.next() else {
            let fields = vec![Field {
                rules: value.rules,
                collation: value.collation,
                ..plain(name, value.ty)
            }];
            let call = SetCall { function: None, args: vec![value.expr], width: 1 };
            return Ok(Rows { call, fields, is_scalar: true });
        };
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
            call: set.call,
            fields,
        })
    }

    /// Returns the type of the rows that a list such as `AS t(a integer, b text)` defines, if there is such a list.
    fn defined_type(
        &mut self,
        function: &FunctionTable,
        fields: &[Field],
    ) -> Result<Option<DataType>, SqlError> {
        let position = function.position();
        let error =
            |message: &str| Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        let returns_record = fields.iter().any(|field| field.ty == DataType::Record);
        match (returns_record, function.types.as_slice()) {
            (false, []) => return Ok(None),
            (false, _)
                if fields
                    .iter()
                    .any(|field| matches!(&field.ty, DataType::Row(row) if row.oid == 0)) =>
            {
                let what = "a column definition list for a row with known fields";
                return Err(SqlError::unsupported(what).at(position));
            }
            (false, _) => {
                let message =
                    "a column definition list is only allowed for functions returning \"record\"";
                return error(message);
            }
            (true, []) => {
                let message =
                    "a column definition list is required for functions returning \"record\"";
                return error(message);
            }
            (true, _) if function.calls.len() != 1 => {
                let what = "a column definition list for several functions";
                return Err(SqlError::unsupported(what).at(position));
            }
            (true, _) => {}
        }
        let Some(alias) = &function.alias else { return Ok(None) };
        let columns = alias.columns.iter().zip(&function.types);
        let columns = columns.map(|(name, ty)| Ok((name.text.clone(), self.data_type(ty)?)));
        Ok(Some(DataType::Row(Arc::new(RowType::new(columns.collect::<Result<_, SqlError>>()?)))))
    }
}

/// Changes a call of `json_to_record` or `json_to_recordset` into one of `json_populate_record` or
/// `json_populate_recordset` for rows of type `ty`. Other calls do not change.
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
fn arrays_apart(calls: &[FunctionCall]) -> Vec<FunctionCall> {
    let apart = |call: &FunctionCall| match call.args.len() {
        2.. if call.name.name().text == "unnest" => {
            let one = |arg: &_| FunctionCall { args: vec![Clone::clone(arg)], ..call.clone() };
            call.args.iter().map(one).collect()
        }
        _ => vec![call.clone()],
    };
    calls.iter().flat_map(apart).collect()
}

/// Replaces columns of composite types by their fields. Returns whether there was one.
fn flatten(exprs: &mut Vec<Expr>, fields: &mut Vec<Field>) -> bool {
    let mut is_changed = false;
    for at in (0..fields.len()).rev() {
        let DataType::Row(ty) = fields[at].ty.clone() else { continue };
        let record = Box::new(exprs[at].clone());
        // The fields without a name are newer than a stored text, and come last.
        let count = ty.fields.iter().take_while(|own| ty.oid == 0 || !own.0.is_empty()).count();
        exprs.splice(at..=at, (0..count).map(|at| Expr::Field { record: record.clone(), at }));
        let of_row = fields[at].collation.clone();
        fields.splice(
            at..=at,
            ty.fields[..count].iter().enumerate().map(|(at, (name, own))| Field {
                rules: ty.rules_at(at),
                collation: super::collation::of_field(&of_row, at),
                ..plain(name, own.clone())
            }),
        );
        is_changed = true;
    }
    is_changed
}
