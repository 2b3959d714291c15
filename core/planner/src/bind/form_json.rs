//! Binds the expressions of SQL/JSON.

use std::sync::Arc;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    self, ExprKind, FormClauses, FormKind, FunctionCall, JsonBehavior, Name, ObjectName,
};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::FormFunction;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::oid;

use super::binder::{Binder, Typed};
use super::call::types_of;
use super::expr::boolean;
use super::form::{flag, is_stable, syntax, word};

fn mismatch(message: String, value: &Typed) -> SqlError {
    SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(value.position)
}

fn holds_json(ty: &DataType) -> bool {
    ty.is_string() || matches!(ty, DataType::Json | DataType::Jsonb | DataType::Bytea)
}

fn jsonb(text: &str) -> Expr {
    Expr::Const(Datum::Json(text.into()), DataType::Jsonb)
}

/// Returns an object or an array of values.
/// `options` are: whether it is an object, ABSENT ON NULL, and WITH UNIQUE KEYS. In an object, keys and values alternate.
fn built(options: [bool; 3], values: Vec<Typed>) -> Typed {
    let varies = values.iter().any(|value| is_stable(&value.ty, &DataType::Text));
    let args = options.map(flag).into_iter().chain(values.into_iter().map(|value| value.expr));
    let call = FormFunction::JsonBuild.call_as(varies, args.collect(), &DataType::Json);
    Typed::new(call, DataType::Json, 0)
}

/// Returns the call of [`FormFunction::JsonQuery`] for a value of type `ty`.
/// `source` is the document, the path and the variables. `mode` is `exists`, `value`, or for JSON_QUERY's quotes `keep` or `omit`.
/// The call returns a record of a status and the value. The status is 0 if ON EMPTY applies, 1 if ON ERROR does, and otherwise null.
fn queried(source: [Expr; 3], mode: &str, clauses: &FormClauses, ty: &DataType) -> Expr {
    // Only `.datetime()` makes a path depend on the time zone.
    let is_fixed =
        matches!(&source[1], Expr::Const(Datum::Text(path), _) if !path.contains(".datetime("));
    let raises = |at: usize| clauses.behaviors[at] == Some(JsonBehavior::Error);
    let fields = vec![("behavior".into(), DataType::Int4), ("value".into(), ty.clone())];
    let row = DataType::Row(Arc::new(RowType::new(fields)));
    let mut args = Vec::from(source);
    let wrapper = Expr::constant(Datum::Int4(clauses.wrapper.unwrap_or(0)));
    let empty = Expr::constant(Datum::array(row.clone(), Vec::new()));
    // The flags are: catch errors, and fail if nothing is found. The empty array only passes the type of the record.
    args.extend([flag(!raises(1)), word(mode), wrapper, flag(raises(0)), empty]);
    FormFunction::JsonQuery.call_as(!is_fixed || is_stable(&DataType::Text, ty), args, &row)
}

fn field(record: Expr, at: usize) -> Expr {
    Expr::Field { record: Box::new(record), at }
}

/// Converts `jsonb` to a type as JSON_QUERY does.
fn populated(value: Expr, ty: &DataType) -> Expr {
    let clauses =
        FormClauses { behaviors: [None, Some(JsonBehavior::Error)], ..Default::default() };
    field(queried([value, word("$"), jsonb("{}")], "keep", &clauses, ty), 1)
}

impl Binder<'_> {
    /// Casts between the types that hold JSON. A `bytea` contains its text in UTF-8.
    fn recoded(&mut self, mut value: Typed, to: &DataType) -> Result<Typed, SqlError> {
        let at = value.position;
        let encoding = Typed::new(word("UTF8"), DataType::Text, at);
        if value.ty == DataType::Bytea {
            value = self.built_in_call("convert_from", vec![value, encoding], at)?;
        } else if *to == DataType::Bytea {
            let text = self.fitted(value, &DataType::Text)?;
            return self.built_in_call("convert_to", vec![text, encoding], at);
        }
        self.fitted(value, to)
    }

    /// Binds a value with the optional clause FORMAT JSON.
    /// `format` is `None` without that clause, and otherwise whether ENCODING follows it.
    pub(super) fn json_input(
        &mut self,
        expr: &ast::Expr,
        format: Option<bool>,
    ) -> Result<Typed, SqlError> {
        let value = self.any_value(expr)?;
        let message = match format {
            Some(true) if value.ty != DataType::Bytea => {
                "JSON ENCODING clause is only allowed for bytea input type"
            }
            Some(_) if !holds_json(&value.ty) => {
                "cannot use non-string types with explicit FORMAT JSON clause"
            }
            Some(_) if value.ty != DataType::Jsonb => return self.recoded(value, &DataType::Json),
            _ => return Ok(value), // needs no conversion
        };
        Err(mismatch(message.into(), &value))
    }

    /// Binds a value that must be JSON.
    pub(super) fn json_document(
        &mut self,
        expr: &ast::Expr,
        to: &DataType,
    ) -> Result<Typed, SqlError> {
        self.expr(expr).and_then(|value| self.recoded(value, to))
    }

    pub(super) fn is_json(
        &mut self,
        expr: &ast::Expr,
        wanted: &str,
        is_unique: bool,
    ) -> Result<Typed, SqlError> {
        let value = self.value(expr)?;
        if !holds_json(&value.ty) {
            let message = format!("cannot use type {} in IS JSON predicate", value.ty.base_name());
            return Err(mismatch(message, &value));
        }
        let args = vec![self.recoded(value, &DataType::Text)?.expr, word(wanted), flag(is_unique)];
        Ok(boolean(FormFunction::IsJson.call(args, &DataType::Bool), 0))
    }

    /// Binds JSON, JSON_SCALAR or JSON_SERIALIZE.
    pub(super) fn json_conversion(
        &mut self,
        kind: FormKind,
        expr: &ast::Expr,
        clauses: &FormClauses,
    ) -> Result<Typed, SqlError> {
        if kind == FormKind::JsonScalar {
            let value = self.any_value(expr).and_then(|value| self.with_json_casts(value))?;
            let varies = is_stable(&value.ty, &DataType::Text);
            let call = FormFunction::JsonScalar.call_as(varies, vec![value.expr], &DataType::Json);
            return Ok(Typed::new(call, DataType::Json, 0));
        }
        let mut value = self.json_document(expr, &DataType::Json)?;
        if clauses.is_unique {
            value.expr = FormFunction::JsonUnique.call(vec![value.expr], &DataType::Json);
        }
        match self.returned_type(clauses, DataType::Text)? {
            _ if kind == FormKind::Json => Ok(value),
            ty if ty.is_string() || ty == DataType::Bytea => self.recoded(value, &ty),
            ty => Err(mismatch(
                format!("cannot use type {ty} in RETURNING clause of JSON_SERIALIZE()"),
                &value,
            )
            .hint("Try returning a string type or bytea.")),
        }
    }

    /// Binds JSON_OBJECT, JSON_ARRAY or one of their aggregates.
    pub(super) fn json_constructor(
        &mut self,
        kind: FormKind,
        call: &FunctionCall,
        clauses: &FormClauses,
    ) -> Result<Typed, SqlError> {
        let position = call.name.position();
        let is_object = matches!(kind, FormKind::JsonObject | FormKind::JsonObjectAgg);
        let options = [is_object, clauses.skips_nulls.unwrap_or(!is_object), clauses.is_unique];
        let (types, expr) = if matches!(kind, FormKind::JsonObject | FormKind::JsonArray) {
            let values = call
                .args
                .iter()
                .map(|arg| self.any_value(arg).and_then(|value| self.with_json_casts(value)));
            let values = values.collect::<Result<Vec<_>, _>>()?;
            (types_of(&values), built(options, values).expr)
        } else {
            // An aggregate or a subquery first collects its rows in an array. `JsonCollect` converts that array.
            let rows = match kind {
                FormKind::JsonArrayQuery => self.expr(&call.args[0])?,
                _ => self.call(&collecting(call), position)?,
            };
            let row = match rows.ty.element() {
                Some(DataType::Row(row)) if row.fields.len() == call.args.len() => row,
                _ => return Err(syntax("subquery must return only one column", position)),
            };
            let args = options.map(flag).into_iter().chain([rows.expr]).collect();
            (row.types().cloned().collect(), FormFunction::JsonCollect.call(args, &DataType::Json))
        };
        let default_type =
            if types.contains(&DataType::Jsonb) { DataType::Jsonb } else { DataType::Json };
        let ty = self.returned_type(clauses, default_type)?;
        self.recoded(Typed::new(expr, DataType::Json, position), &ty)
    }

    /// Returns an object with the values of PASSING. The first of equal names counts.
    pub(super) fn json_variables(&mut self, passing: &[ast::Expr]) -> Result<Expr, SqlError> {
        let mut values = Vec::new();
        for item in passing.iter().rev() {
            let ExprKind::Named { name, value } = &item.kind else { continue };
            let value = self.any_value(value)?;
            if value.ty.category() == b'D' {
                let error = SqlError::unsupported("a date or time in PASSING").at(item.position);
                return Err(error.hint("Pass a string, and apply .datetime() to the variable."));
            }
            values.extend([Typed::new(word(&name.text), DataType::Text, 0), value]);
        }
        Ok(self.fitted(built([true, false, false], values), &DataType::Jsonb)?.expr)
    }

    /// Binds a path, and returns its text.
    pub(super) fn json_path(&mut self, path: &ast::Expr) -> Result<Expr, SqlError> {
        let path = self.expr(path)?;
        let ty = DataType::compound(oid::JSONPATH);
        if path.ty != ty && path.ty != DataType::Unknown && !path.ty.is_string() {
            let message = "JSON path expression must be of type jsonpath, not of type";
            return Err(mismatch(format!("{message} {}", path.ty), &path));
        }
        match self.fitted(path, &ty)? {
            Typed { expr: Expr::Const(Datum::Compound(path), _), .. } => Ok(word(path.text())),
            path => Ok(self.fitted(path, &DataType::Text)?.expr),
        }
    }

    /// Binds JSON_EXISTS, JSON_VALUE, JSON_QUERY or a column of JSON_TABLE.
    pub(super) fn json_query(
        &mut self,
        kind: FormKind,
        [document, variables]: [Expr; 2],
        path: &ast::Expr,
        clauses: &FormClauses,
    ) -> Result<Typed, SqlError> {
        let position = path.position;

        // Choose the mode of the query and its result type.
        let (mode, default) = match (kind, clauses.omits_quotes) {
            (FormKind::JsonExists, _) => ("exists", DataType::Bool),
            (FormKind::JsonValue, _) => ("value", DataType::Text),
            (_, Some(true)) => ("omit", DataType::Jsonb),
            _ => ("keep", DataType::Jsonb),
        };
        let returned = self.returned_type(clauses, default)?;
        self.check_query(kind, clauses, &returned).map_err(|error| error.at(position))?;
        let ty = if mode == "exists" { DataType::Bool } else { returned.clone() };
        let call = queried([document, self.json_path(path)?, variables], mode, clauses, &ty);

        // The call returns a status and a value. A CASE on the status applies ON EMPTY and ON ERROR.
        let mut branches = Vec::new();
        for (number, behavior) in (0..).zip(&clauses.behaviors) {
            let value = match behavior {
                None if mode == "exists" && number == 1 => flag(false),
                Some(JsonBehavior::Truth(Some(value))) => flag(*value),
                Some(JsonBehavior::Empty(text)) => populated(jsonb(text), &ty),
                Some(JsonBehavior::Default(expr)) => self.json_default(expr, &ty)?,
                _ => continue, // the function returns NULL or fails
            };
            let number = Expr::constant(Datum::Int4(number));
            branches.push((Expr::compare(CompareOp::Eq, field(Expr::Local(0), 0), number), value));
        }
        let expr = if branches.is_empty() {
            field(call, 1)
        } else {
            let otherwise = Some(Box::new(field(Expr::Local(0), 1)));
            let body = Box::new(Expr::Case { operand: None, branches, otherwise });
            Expr::Let { values: vec![call], body }
        };

        // JSON_EXISTS yields a boolean, which is converted through JSON unless the type is boolean or integer.
        if ty == returned || returned == DataType::Int4 {
            return self.fitted(Typed::new(expr, ty, position), &returned);
        }
        let truth = FormFunction::JsonScalar.call(vec![expr], &DataType::Json);
        Ok(Typed::new(populated(truth, &returned), returned, position))
    }

    /// Binds the value of `DEFAULT expr ON EMPTY` or `ON ERROR` as type `ty`. Fails with 42804 if it has a column or a subquery.
    fn json_default(&mut self, expr: &ast::Expr, ty: &DataType) -> Result<Expr, SqlError> {
        let value = self.expr(expr)?;
        if !value.expr.columns().is_empty() || expr.subquery_position().is_some() {
            let message = "can only specify a constant, non-aggregate function, or operator expression for DEFAULT";
            return Err(mismatch(message.into(), &value));
        }
        match value.ty {
            DataType::Jsonb => Ok(populated(value.expr, ty)),
            _ => Ok(self.fitted(value, ty)?.expr),
        }
    }

    /// Fails if a query has a clause that does not fit its kind.
    fn check_query(
        &self,
        kind: FormKind,
        clauses: &FormClauses,
        ty: &DataType,
    ) -> Result<(), SqlError> {
        let wrong = |message: &str| Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));

        // Each kind of query allows only some behaviors for ON EMPTY and ON ERROR.
        for (event, behavior) in ["EMPTY", "ERROR"].into_iter().zip(&clauses.behaviors) {
            let is_valid = match (behavior, kind == FormKind::JsonExists) {
                (None, _) => true,
                (Some(JsonBehavior::Error | JsonBehavior::Truth(_)), true) => event == "ERROR",
                (Some(JsonBehavior::Truth(_)), _) | (_, true) => false,
                (Some(JsonBehavior::Empty(_)), _) => kind == FormKind::JsonQuery,
                (Some(_), _) => true,
            };
            if !is_valid {
                let (name, valid) = match kind {
                    FormKind::JsonExists => ("EXISTS", "TRUE, FALSE, or UNKNOWN"),
                    FormKind::JsonValue => ("VALUE", "NULL, or DEFAULT expression"),
                    _ => ("QUERY", "NULL, EMPTY ARRAY, EMPTY OBJECT, or DEFAULT expression"),
                };
                let only =
                    format!("Only ERROR, {valid} is allowed in ON {event} for JSON_{name}().");
                return Err(syntax(format!("invalid ON {event} behavior"), 0).detail(only));
            }
        }
        if kind == FormKind::JsonValue && clauses.format.is_some() {
            return wrong("cannot specify FORMAT JSON in RETURNING clause of JSON_VALUE()");
        } else if clauses.omits_quotes == Some(true) && Some(0) < clauses.wrapper {
            return wrong(
                "SQL/JSON QUOTES behavior must not be specified when WITH WRAPPER is used",
            );
        }
        // The executor checks domains, and an expression cannot catch its errors.
        let has_domain =
            clauses.returning.iter().any(|name| self.type_rules(name).domain.is_some())
                || ty.has_field_rules();
        if has_domain && clauses.behaviors[1] != Some(JsonBehavior::Error) {
            return Err(SqlError::unsupported("returning a domain without ERROR ON ERROR"));
        }
        Ok(())
    }
}

/// Returns `array_agg(ROW(arguments))` with the clauses of an aggregate.
fn collecting(call: &FunctionCall) -> FunctionCall {
    let position = call.name.position();
    let input = |arg: &ast::Expr| {
        let input_call = FunctionCall::plain(call.name.clone(), vec![arg.clone()]);
        FormKind::JsonInput.with(input_call, FormClauses::default())
    };
    let row = ast::Expr { kind: ExprKind::Row(call.args.iter().map(input).collect()), position };
    let parts = ["pg_catalog", "array_agg"].map(|part| Name::new(part, true, position)).into();
    FunctionCall { name: ObjectName { parts }, args: vec![row], ..call.clone() }
}
