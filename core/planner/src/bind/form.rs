//! Binds the forms of SQL/JSON and SQL/XML. Each becomes calls of internal functions and ordinary expressions.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ExprKind, FormClauses, FormKind, FunctionCall, TypeName};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::{CastContext, DataType};

use super::binder::{Binder, Typed};
use super::coerce::{cannot_cast, cast_to};
use super::types::{restricted, restricted_row};

/// Returns the form for a call without clauses of SQL/JSON, if no routine has its name.
pub(super) fn plain_form(call: &FunctionCall) -> Option<FormKind> {
    let has_pairs = |kind| matches!(kind, FormKind::JsonObject | FormKind::JsonObjectAgg);
    let kind = FormKind::of_json(&call.name)?;
    let is_function = has_pairs(kind) && !call.args.is_empty() || call.args.iter().any(is_named);
    (!is_function && fits(kind, call)).then_some(kind)
}

fn is_named(arg: &ast::Expr) -> bool {
    matches!(arg.kind, ExprKind::Named { .. })
}

/// Whether a call has the arguments of a form, and only the clauses that it can have.
fn fits(kind: FormKind, call: &FunctionCall) -> bool {
    let count = call.args.iter().filter(|arg| !is_named(arg)).count();
    let is_scalar = call.filter.is_none() && call.over.is_none() && call.order_by.is_empty();
    let has_arguments = match kind {
        FormKind::JsonArrayAgg => count == 1,
        FormKind::JsonObjectAgg => count == 2 && call.order_by.is_empty(),
        FormKind::Json | FormKind::JsonScalar | FormKind::JsonSerialize => count == 1 && is_scalar,
        FormKind::JsonExists | FormKind::JsonValue | FormKind::JsonQuery => count == 2 && is_scalar,
        _ => is_scalar, // the grammar has checked the arguments
    };
    has_arguments && !(call.star || call.distinct || call.variadic) && call.within_group.is_empty()
}

pub(super) fn flag(value: bool) -> Expr {
    Expr::constant(Datum::Bool(value))
}

pub(super) fn word(text: &str) -> Expr {
    Expr::constant(Datum::text(text))
}

pub(super) fn syntax(message: impl Into<String>, position: u32) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position)
}

/// Whether a conversion depends on the session or the catalog.
pub(super) fn is_stable(from: &DataType, to: &DataType) -> bool {
    let expr = Box::new(Expr::Column(0));
    let from = from.clone();
    let to = to.clone();
    !Expr::Cast { expr, from, to, explicit: true }.is_indexable()
}

impl Binder<'_> {
    /// Binds a form.
    pub(super) fn form(
        &mut self,
        kind: FormKind,
        call: &FunctionCall,
        clauses: &FormClauses,
    ) -> Result<Typed, SqlError> {
        use FormKind::*;
        let position = call.name.position();
        let args = &call.args;
        if !fits(kind, call) {
            return Err(syntax(
                format!("syntax error in the arguments of {}", call.name),
                position,
            ));
        }
        let value = match kind {
            JsonInput => self.json_input(&args[0], clauses.format)?,
            IsJson(wanted) => self.is_json(&args[0], wanted, clauses.is_unique)?,
            Json | JsonScalar | JsonSerialize => self.json_conversion(kind, &args[0], clauses)?,
            JsonObject | JsonObjectAgg | JsonArray | JsonArrayAgg | JsonArrayQuery => {
                self.json_constructor(kind, call, clauses)?
            }
            JsonExists | JsonValue | JsonQuery => {
                let document = self.json_document(&args[0], &DataType::Jsonb)?.expr;
                let variables = self.json_variables(&args[2..])?;
                self.json_query(kind, [document, variables], &args[1], clauses)?
            }
            XmlElement | XmlForest => self.xml_elements(kind, args)?,
            IsDocument | XmlConcat | XmlParse | XmlSerialize | XmlPi | XmlRoot => {
                self.xml_function(kind, args, clauses)?
            }
        };
        Ok(self.with_rules(Typed::new(value.expr, value.ty, position), clauses.returning.as_ref()))
    }

    /// Returns the type of a result, or `default` if none is named.
    pub(super) fn returned_type(
        &mut self,
        clauses: &FormClauses,
        default: DataType,
    ) -> Result<DataType, SqlError> {
        let Some(name) = &clauses.returning else { return Ok(default) };
        let ty = self.data_type(name)?;
        let is_json = matches!(ty, DataType::Json | DataType::Jsonb);
        // `format` is `Some` for FORMAT JSON, and true if ENCODING follows. Category `P` has the pseudo-types, and `X` has `unknown`.
        let refused = match clauses.format {
            _ if matches!(ty.category(), b'P' | b'X') && !matches!(ty, DataType::Row(_)) => {
                "returning pseudo-types is not supported in SQL/JSON functions"
            }
            _ if ty == DataType::Bytea => return Ok(ty),
            Some(true) => "cannot set JSON encoding for non-bytea output types",
            Some(false) if !is_json && !ty.is_string() => {
                "cannot use JSON format with non-string output types"
            }
            _ => return Ok(ty),
        };
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, refused).at(name.position))
    }

    /// Applies the domain or the precision in the name of a value's type.
    pub(super) fn with_rules(&mut self, value: Typed, name: Option<&TypeName>) -> Typed {
        let Some(name) = name else { return value };
        let expr = restricted_row(value.expr, &value.ty);
        let rules = self.type_rules(name);
        let mut value = Typed { expr: restricted(expr, &value.ty, rules), rules, ..value };
        self.collate_row(&mut value);
        self.collate_domain(&mut value);
        value
    }

    /// Casts a value explicitly, but does not truncate a string.
    pub(super) fn fitted(&mut self, value: Typed, to: &DataType) -> Result<Typed, SqlError> {
        let from = value.ty.clone();
        let position = value.position;
        let context = if to.is_string() { CastContext::Assignment } else { CastContext::Explicit };
        self.try_coerce(value, to, context)?.ok_or_else(|| cannot_cast(&from, to, position))
    }

    /// Binds a value for a function that takes any type. That function cannot find the name for an OID.
    pub(super) fn any_value(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        match self.value(expr)? {
            value if value.ty.names_objects() => {
                cast_to(value, &DataType::Text, CastContext::Explicit)
            }
            value => Ok(value),
        }
    }
}
