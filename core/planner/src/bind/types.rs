//! Resolves type names, and finds common types.

use crate::bind::names::Names;
use crate::catalog::objects::{TypeRules, TypeShape};
use crate::catalog::system_views;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{ObjectName, TypeName, TypeReference};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::precision::TimePrecision;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, can_cast};

/// Returns the data type for a type name.
///
/// # Errors
///
/// 42704 if the type does not exist, 3F000 if its schema does not, 0A000 if the type is not supported, with the position
/// of the name.
pub fn resolve(name: &TypeName, names: &dyn Names) -> Result<DataType, SqlError> {
    let schema = name.name.schema().map(|schema| schema.text.as_str());
    let text = &name.name.name().text;
    let existing = || match built_in(name)? {
        ty if names.scope().is_none_or(|scope| scope.has_built_in(ty.oid(), schema)) => Ok(ty),
        _ => Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("type \"{}\" does not exist", name.name),
        )
        .at(name.position)),
    };

    // Try the row types of the system views, and then the built-in types.
    if let Some(view) = catalog_view(name, names).filter(|_| name.modifiers.is_empty()) {
        return Ok(if name.array { DataType::array_of(view.row_type()) } else { view.row_type() });
    } else if schema == Some("pg_catalog") {
        return existing();
    }
    let built_in = match schema {
        Some(schema) => built_in(name)
            .ok()
            .filter(|ty| {
                names.scope().and_then(|scope| scope.extension_schema(ty.oid())) == Some(schema)
            })
            .map(Ok),
        // An earlier schema hides the system view with this name.
        None if system_views::view("pg_catalog", text).is_some() => None,
        None => Some(existing()).filter(|result| !result.iter().any(|ty| is_hidden(ty, names))),
    };
    let built_in = match built_in {
        Some(result) if result.is_ok() || super::reserved::is_reserved_type(text) => {
            return result;
        }
        other => other,
    };

    // Otherwise look for a user-defined type, and check the privilege on its schema.
    let found = names.user_type(schema, text).or_else(|| defined(&name.name, names));
    if let (Some(ty), Some(scope)) = (&found, names.scope()) {
        let declared_oid = scope.user_type(&name.name).map(|known| known.descriptor.definition.oid);
        if let Some(schema) =
            declared_oid.or(ty.user_oid()).and_then(|oid| scope.catalog.schema_of(oid))
        {
            names.use_schema(schema).map_err(|error| error.at(name.position))?;
        }
    }
    match (found, built_in) {
        (Some(ty), _) if !name.modifiers.is_empty() => {
            let message = format!("type modifier is not allowed for type \"{}\"", ty.typname());
            Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(name.position))
        }
        (Some(ty @ DataType::Array(_)), _)
            if ty.typname() != *text && rules_in(name, names).domain.is_none() =>
        {
            Err(SqlError::unsupported("the internal name of a domain's array type")
                .at(name.position))
        }
        // Each level doubles the quotes in the text of a value.
        (Some(ty @ DataType::Array(_)), _)
            if name.array && (ty.is_nested() || rules_in(name, names).domain.is_none()) =>
        {
            Err(SqlError::unsupported("a further level of arrays")
                .at(name.position)
                .hint("Use an array of a composite type with a field of this domain."))
        }
        (Some(ty), _) if name.array => Ok(DataType::array_of(ty)),
        (Some(ty), _) => Ok(ty),
        (None, Some(error)) => error,
        (None, None) => Err(missing(name, schema.unwrap_or_default(), names).at(name.position)),
    }
}

/// Returns the relation of `pg_catalog` whose row type has a name, unless a type in an earlier schema hides it.
fn catalog_view(
    name: &TypeName,
    names: &dyn Names,
) -> Option<&'static system_views::SystemRelation> {
    let view = system_views::view("pg_catalog", &name.name.name().text)?;
    let is_found = match name.name.schema() {
        Some(schema) => schema.text == "pg_catalog",
        None => names.scope().is_none_or(|scope| !scope.hides_system_type(view.name)),
    };
    is_found.then_some(view)
}

/// Returns the type of a user or of a relation, from the first schema that has a type with a name.
fn defined(name: &ObjectName, names: &dyn Names) -> Option<DataType> {
    let scope = names.scope()?;
    let first =
        scope.type_schema(scope.path, &name.name().text).filter(|_| name.schema().is_none());
    let is_first = |ty: &DataType| matches!(ty, DataType::Row(row) if first.is_none_or(|first_schema| first_schema == row.schema));
    scope
        .user_type(name)
        .map(|known| known.ty.clone())
        .or_else(|| scope.row_type(name).filter(is_first))
}

/// Whether a type belongs to an extension, and an earlier schema of the search path has a type with its name.
fn is_hidden(built_in: &DataType, names: &dyn Names) -> bool {
    names.scope().is_some_and(|scope| scope.hides_member(built_in.oid()))
}

fn missing(name: &TypeName, schema: &str, names: &dyn Names) -> SqlError {
    if schema.is_empty() || names.has_schema(schema) {
        SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type \"{}\" does not exist", name.name))
    } else {
        SqlError::new(sqlstate::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist"))
    }
}

/// Returns the type of `pg_catalog` with this name.
pub(super) fn built_in(name: &TypeName) -> Result<DataType, SqlError> {
    let text = &name.name.name().text;
    // `"char"` in quotes is a type of its own. The parser has changed `char` without quotes to bpchar.
    let text = if text == "char" { "\"char\"" } else { text.as_str() };
    let (text, array) = match text.strip_prefix('_') {
        Some(element) if DataType::from_sql_name(element, &[]).is_ok() => (element, true),
        _ => (text, name.array),
    };
    let ty =
        DataType::from_sql_name(text, &name.modifiers).map_err(|error| error.at(name.position))?;
    if array { Ok(DataType::array_of(ty)) } else { Ok(ty) }
}

/// Returns the common type of several values in CASE, UNION, VALUES, COALESCE, IN or ARRAY.
///
/// # Errors
///
/// The two types that have no common type.
pub(super) fn common<'a>(
    types: impl Iterator<Item = &'a DataType>,
) -> Result<DataType, (DataType, DataType)> {
    let mut chosen: Option<DataType> = None;
    let mut same = true;
    let mut literals = false;
    for ty in types {
        if *ty == DataType::Unknown {
            literals = true;
            continue;
        }
        let Some(current) = &chosen else {
            chosen = Some(ty.clone());
            continue;
        };
        if current == ty {
            continue;
        }
        same = false;
        if current.oid() == ty.oid() {
            continue;
        }
        // All types must be in one category.
        if current.category() != ty.category() {
            return Err((current.clone(), ty.clone()));
        }
        // Switch to the new type if only that direction is an implicit cast, unless the chosen type is preferred.
        let implicit = CastContext::Implicit;
        if !current.is_preferred()
            && can_cast(current, ty, implicit)
            && !can_cast(ty, current, implicit)
        {
            chosen = Some(ty.clone());
        } else if !can_cast(ty, current, implicit) {
            return Err((current.clone(), ty.clone()));
        }
    }
    match chosen {
        None => Ok(DataType::Text),
        // With a literal among the values, the result has no type modifier.
        Some(ty) if same && !literals => Ok(ty),
        Some(DataType::Row(row)) if row.oid == 0 => {
            Ok(DataType::Row(RowType::new(row.fields.clone()).into()))
        }
        Some(ty) => Ok(ty.without_modifier()),
    }
}

/// Returns the precision in the name of a built-in type, or `None` if there is no such type.
pub(super) fn built_in_rules(name: &TypeName) -> Option<TypeRules> {
    let ty = built_in(name).ok()?;
    let is_time = matches!(ty.element().unwrap_or(ty).category(), b'D' | b'T');
    Some(TypeRules {
        precision: TimePrecision::of_modifiers(&name.modifiers).filter(|_| is_time),
        ..TypeRules::default()
    })
}

/// Returns the precision or the domain that the name of a type specifies.
pub fn rules_in(name: &TypeName, names: &dyn Names) -> TypeRules {
    let known = names.scope().and_then(|scope| scope.user_type(&name.name));
    let known =
        known.filter(|_| catalog_view(name, names).is_none()).map(|known| &known.descriptor);
    // The type of an extension has its place in the search path.
    let is_missing =
        |ty: &DataType| names.scope().is_some_and(|scope| !scope.has_built_in(ty.oid(), None));
    let gives_way = || built_in(name).is_ok_and(|ty| is_missing(&ty) || is_hidden(&ty, names));
    if (known.is_none() || name.name.schema().is_none() && !gives_way())
        && let Some(rules) = built_in_rules(name)
    {
        return rules;
    }
    TypeRules {
        collation: None,
        precision: None,
        domain: known
            .filter(|ty| matches!(ty.shape, TypeShape::Domain(_)))
            .map(|ty| if name.array { ty.definition.array_oid } else { ty.definition.oid }),
    }
}

/// Applies a precision or a domain to an expression of the base type.
pub fn restricted(mut expr: Expr, ty: &DataType, rules: TypeRules) -> Expr {
    if let Some(precision) = rules.precision.filter(|precision| *precision != TimePrecision(6)) {
        expr = Expr::Call {
            function: FunctionId::ROUND_TIME,
            args: vec![expr, Expr::constant(Datum::Int4(precision.0.into()))],
            ty: ty.clone(),
        };
    }
    match rules.domain {
        Some(oid) => Expr::Call {
            function: FunctionId::CHECK_DOMAIN,
            args: vec![Expr::constant(Datum::Oid(oid)), expr],
            ty: ty.clone(),
        },
        None => expr,
    }
}

/// Applies the domains and precisions of the fields within a type to an expression.
/// It adds a call of `CHECK_DOMAIN` with the OID of `record` or of the range type, unless the expression is that call already.
pub fn restricted_row(expr: Expr, ty: &DataType) -> Expr {
    // A range does not contain its type.
    let marker = if let DataType::Range(range) = ty { range.identity().oid } else { oid::RECORD };
    let is_marker = |first: &Expr| matches!(first, Expr::Const(Datum::Oid(first_oid), _) if *first_oid == marker);
    if !ty.has_field_rules()
        || matches!(&expr, Expr::Call { function: FunctionId::CHECK_DOMAIN, args, .. } if is_marker(&args[0]))
    {
        return expr;
    }
    restricted(expr, ty, TypeRules::of_domain(Some(marker)))
}

/// Returns the name of a time, timestamp or interval type with a precision.
pub fn with_precision(ty: &DataType, precision: TimePrecision) -> String {
    let mut name = ty.without_modifier().name();
    name.insert_str(name.find([' ', '[']).unwrap_or(name.len()), &precision.suffix());
    name
}

/// Resolves the type of a parameter or variable.
/// It is the name of a type, or `table.column%TYPE`.
pub fn resolve_reference(
    reference: &TypeReference,
    names: &dyn Names,
) -> Result<DataType, SqlError> {
    let name = match reference {
        TypeReference::Named(name) => return resolve(name, names),
        TypeReference::Of(name) => name,
    };
    let table = ObjectName { parts: name.parts[..name.parts.len() - 1].to_vec() };
    if !table.parts.is_empty()
        && let Some(schema) = table.schema()
    {
        names.use_schema(&schema.text)?;
    }
    if !table.parts.is_empty()
        && let Some(DataType::Row(row)) = names.scope().and_then(|scope| scope.row_type(&table))
        && let Some((_, ty)) = row.fields.iter().find(|(field, _)| *field == name.name().text)
    {
        return Ok(ty.clone());
    }
    Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")))
}

/// Like [`rules_in`] for the type of a parameter or variable.
pub fn rules_of(ty: &TypeReference, names: &dyn Names) -> TypeRules {
    match ty {
        TypeReference::Named(name) => rules_in(name, names),
        TypeReference::Of(name) => {
            let table = ObjectName { parts: name.parts[..name.parts.len() - 1].to_vec() };
            let column = || {
                let scope = names.scope().filter(|_| !table.parts.is_empty())?;
                let DataType::Row(row) = scope.row_type(&table)? else { return None };
                let table = scope.catalog.table_by_oid(row.oid)?;
                let column = &table.columns[table.ordinal(&name.name().text)?];
                Some(TypeRules { collation: column.tuning.collation, ..column.rules })
            };
            column().unwrap_or_default()
        }
    }
}
