//! Names of catalog objects: conversion of OIDs to names and back, and visibility in the search path.

use crate::functions::Outcome;
use crate::{fixed, signatures, views};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_parser::parse_type_name;
use shardforge_planner::bind::deparse::{Spelling, identifier, split_name};
use shardforge_planner::bind::{resolve_type, rules_in, with_precision};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::lookup::{CatalogScope, extension_of};
use shardforge_planner::catalog::operator::ESTIMATORS;
use shardforge_planner::catalog::routine::TRIGGER_FUNCTIONS;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::{PG_TEMP, is_temporary};
use shardforge_value::codec::text::RenderOptions;
use shardforge_value::datum::Datum;
use shardforge_value::functions;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::CompoundType;
use shardforge_value::types::precision::TimePrecision;
use shardforge_value::types::type_table::{TYPES, oid};

/// Returns the oid of the object with this name. `ty` is a `reg…` type.
pub(crate) fn named(context: &ExecContext, ty: &DataType, name: &str) -> Outcome {
    let catalog = context.catalog()?;
    let found = match ty.oid() {
        oid::REGCLASS => return regclass(context, name),
        oid::REGTYPE => return reg_type(context, name),
        oid::REGNAMESPACE => {
            let name = single_name(name)?;
            catalog.schema(context.facts.database.oid, &name).ok_or_else(|| no_schema(&name))?.oid
        }
        oid::REGROLE => {
            let name = single_name(name)?;
            catalog
                .principal(&name)
                .ok_or_else(|| undefined("role", &name, sqlstate::UNDEFINED_OBJECT))?
                .oid
        }
        oid::REGCOLLATION => {
            scope(context, &catalog).collation(&super::linguistic::parsed_name(context, name)?)?
        }
        ty @ (oid::REGCONFIG | oid::REGDICTIONARY) => {
            let found = scope(context, &catalog)
                .search_object(ty, &super::linguistic::parsed_name(context, name)?)?;
            return Ok(shardforge_value::search::configuration::object_value(ty, found));
        }
        other => return signatures::find(context, other, name),
    };
    Ok(Datum::Oid(found))
}

fn single_name(text: &str) -> Result<String, SqlError> {
    let is_plain = !text.trim().contains(' ') || text.trim().starts_with('"');
    let mut parts = split_name(text);
    parts.pop().filter(|_| is_plain && parts.is_empty()).ok_or_else(invalid_name)
}

/// As [`named`] for the result type of a function. Returns null if there is no single such object.
pub(crate) fn try_named(
    context: &ExecContext,
    function: &functions::FunctionDef,
    name: &str,
) -> Outcome {
    let missing = [
        sqlstate::UNDEFINED_OBJECT,
        sqlstate::UNDEFINED_FUNCTION,
        sqlstate::AMBIGUOUS_FUNCTION,
        sqlstate::INVALID_SCHEMA_NAME,
    ];
    let found = DataType::from_oid(function.returns, -1)
        .map_or(Ok(Datum::Null), |ty| named(context, &ty, name));
    found.or_else(|error| if missing.contains(&error.state) { Ok(Datum::Null) } else { Err(error) })
}

pub(crate) fn to_regclass(context: &ExecContext, name: &str) -> Outcome {
    Ok(resolve_class(context, name)?.map_or(Datum::Null, Datum::Oid))
}

pub(crate) fn to_regtype(context: &ExecContext, name: &str) -> Outcome {
    Ok(find_type(context, name)?.map_or(Datum::Null, Datum::Oid))
}

/// Fails with 42501 if a name has a schema that the role may not use.
fn authorize_usage(
    context: &ExecContext,
    catalog: &Catalog,
    schema: Option<&str>,
) -> Result<(), SqlError> {
    let named = schema.filter(|name| *name != context.facts.temporary.schema());
    match named.and_then(|name| catalog.schema(context.facts.database.oid, name)) {
        Some(found) => context.authorize(catalog, Operation::Whole(privilege::USAGE), found.oid),
        None => Ok(()),
    }
}

fn invalid_name() -> SqlError {
    SqlError::new(sqlstate::INVALID_NAME, "invalid name syntax")
}

fn undefined(what: &str, name: &str, state: SqlState) -> SqlError {
    SqlError::new(state, format!("{what} \"{name}\" does not exist"))
}

pub(crate) fn no_schema(name: &str) -> SqlError {
    undefined("schema", name, sqlstate::INVALID_SCHEMA_NAME)
}

/// Returns the name of an object as `regclass` and similar types display it.
pub fn name_of(context: &ExecContext, ty: &DataType, oid: u32) -> Option<String> {
    let catalog =
        context.catalog().ok().filter(|_| !crate::database_boundary::is_beyond(oid, context))?;
    match ty {
        DataType::Regclass => match catalog.relation_by_oid(oid) {
            Some(relation) => Some(relation_name(context, &catalog, relation)),
            None if is_composite(&catalog, oid) => defined_name(context, &catalog, oid),
            None => views::by_oid(oid).map(|view| {
                match views::find_view(scope(context, &catalog), None, view.name) {
                    Some(_) => view.name.to_owned(),
                    None => format!("{}.{}", view.schema, view.name),
                }
            }),
        },
        DataType::Regtype => {
            if let Some(name) = defined_name(context, &catalog, oid) {
                return Some(name);
            }
            let ty = catalog.data_type(oid, -1)?;
            Some(match ty.innermost() {
                DataType::Char(_) => ty.base_name().into_owned(),
                _ => type_name(context, &catalog, &ty.without_modifier()),
            })
        }
        DataType::Regproc => {
            // A routine of a user needs its schema if a function of an extension hides it.
            if let Some(routine) = catalog.routine(oid) {
                let scope = scope(context, &catalog);
                let parts = vec![Name::new(&routine.name, true, 0)];
                let is_hidden = functions::candidates(&routine.name)
                    .iter()
                    .any(|def| extension_of(def.oid).is_some())
                    && scope.routines(&ObjectName { parts }).iter().all(|found| found.oid != oid);
                let path = if is_hidden { &[] } else { scope.path };
                return Some(
                    CatalogScope { path, ..scope }.qualified(&routine.schema, &routine.name),
                );
            }
            // Otherwise look among the built-in functions: registered, for triggers and estimates, and of types.
            let registered = functions::by_id(functions::FunctionId(oid)).map(|def| def.name);
            if let Some(name) = registered
                .and_then(|function_name| scope(context, &catalog).member_name(oid, function_name))
            {
                return Some(name);
            }
            let built_in = || {
                TRIGGER_FUNCTIONS
                    .iter()
                    .chain(&ESTIMATORS)
                    .find(|function| function.0 == oid)
                    .map(|function| function.1)
            };
            registered
                .or_else(built_in)
                .or_else(|| fixed::type_function_name(oid))
                .map(str::to_owned)
        }
        DataType::Regnamespace => {
            let mut schemas = catalog.schemas(context.facts.database.oid);
            schemas.find(|schema| schema.oid == oid).map(|schema| identifier(&schema.name))
        }
        DataType::Regrole => {
            catalog.principals().find(|role| role.oid == oid).map(|role| identifier(&role.name))
        }
        DataType::Reg(oid::REGCOLLATION) => scope(context, &catalog).shown_collation(oid),
        _ if ty.names_search_objects() => {
            scope(context, &catalog).shown_search_object(ty.oid(), oid)
        }
        DataType::Reg(ty) => signatures::shown(context, *ty, oid),
        _ => None, // displayed as a number
    }
}

/// Whether the name of a relation without its schema refers to it.
pub(crate) fn is_visible(context: &ExecContext, catalog: &Catalog, relation: &Relation) -> bool {
    let path = context.path(catalog);
    let found = catalog.relation(relation.database(), path, None, relation.name());
    views::find_view(scope(context, catalog), None, relation.name()).is_none()
        && found.is_some_and(|found| found.oid() == relation.oid())
}

/// `pg_type_is_visible`
pub(crate) fn type_is_visible(context: &ExecContext, oid: u32) -> Outcome {
    let catalog = context.catalog()?;
    let Some(known) = catalog.type_by_oid(oid) else {
        let scope = scope(context, &catalog);
        let is_visible = catalog.data_type(oid, -1).and_then(|ty| match ty.innermost() {
            DataType::Row(row) if row.schema == "pg_catalog" => {
                Some(!scope.hides_system_type(&row.name))
            }
            DataType::Row(row) if row.oid != 0 => {
                Some(scope.type_schema(scope.path, &row.name) == Some(&row.schema))
            }
            _ => scope.shows_built_in(oid),
        });
        return Ok(is_visible.map_or(Datum::Null, Datum::Bool));
    };
    let scope = scope(context, &catalog);
    let definition = &known.descriptor.definition;
    Ok(Datum::Bool(scope.type_schema(scope.path, &definition.name) == Some(&definition.schema)))
}

/// Returns the name of a relation, with its schema if it is not visible.
pub(crate) fn relation_name(
    context: &ExecContext,
    catalog: &Catalog,
    relation: &Relation,
) -> String {
    let name = identifier(relation.name());
    match is_visible(context, catalog, relation) {
        true => name,
        false => format!("{}.{name}", identifier(relation.schema())),
    }
}

/// Returns the name of a type with its modifier. A user-defined type has its schema if it is not visible.
pub(crate) fn type_name(context: &ExecContext, catalog: &Catalog, ty: &DataType) -> String {
    match ty {
        DataType::Array(element) => format!("{}[]", type_name(context, catalog, element)),
        _ => defined_name(context, catalog, ty.oid()).unwrap_or_else(|| ty.name()),
    }
}

/// Returns the names and styles with which a session sees stored definitions.
pub fn spelling<'a>(context: &'a ExecContext, catalog: &'a Catalog) -> Spelling<'a> {
    let facts = &context.facts;
    let options = RenderOptions { zone: &facts.zone, style: facts.style, names: Some(context) };
    Spelling { scope: scope(context, catalog), options }
}

/// `format_type`
pub(crate) fn format_type(context: &ExecContext, oid: Option<u32>, typmod: Option<i64>) -> Outcome {
    let Some(oid) = oid else {
        return Ok(Datum::Null);
    };
    let typmod = typmod.and_then(|n| i32::try_from(n).ok());
    let catalog = context.catalog()?;
    if let Some(mut name) = defined_name(context, &catalog, oid) {
        if let (Some("vector"), Some(dimensions @ 0..)) = (extension_of(oid), typmod) {
            name.insert_str(name.trim_end_matches("[]").len(), &format!("({dimensions})"));
        }
        return Ok(Datum::text(&name));
    }
    Ok(match catalog.data_type(oid, typmod.unwrap_or(-1)) {
        Some(ty)
            if Some(0) <= typmod
                && matches!(ty.element().as_ref().unwrap_or(&ty).category(), b'D' | b'T') =>
        {
            Datum::text(&with_precision(&ty, TimePrecision::of_typmod(typmod.unwrap_or(0))))
        }
        _ if oid == 0 => Datum::text("-"),
        None => Datum::text("???"),
        Some(ty @ (DataType::Enum(_) | DataType::Range(_) | DataType::Array(_))) => {
            Datum::text(&type_name(context, &catalog, &ty))
        }
        Some(ty) if typmod.is_some() => Datum::text(&ty.name()),
        Some(ty) => Datum::text(&ty.base_name()),
    })
}

/// Returns the oid of the relation with this name.
pub(crate) fn resolve_class(context: &ExecContext, text: &str) -> Result<Option<u32>, SqlError> {
    let parts = split_name(text);
    let (schema, name) = match parts.as_slice() {
        [name] => (None, name),
        [schema, name] => (Some(schema.as_str()), name),
        [database, schema, name] if *database == context.facts.database.name => {
            (Some(schema.as_str()), name)
        }
        _ => return Err(invalid_name()),
    };
    let catalog = context.catalog()?;
    let path = context.path(&catalog);
    let temporary =
        path.iter().find(|path_schema| schema == Some(PG_TEMP) && is_temporary(path_schema));
    let schema = temporary.map(String::as_str).or(schema);
    authorize_usage(context, &catalog, schema)?;
    if let Some(view) = views::find_view(scope(context, &catalog), schema, name) {
        return Ok(Some(view.oid));
    }
    Ok(catalog.relation(context.facts.database.oid, path, schema, name).map(Relation::oid).or_else(
        || {
            let ty = catalog.user_type(context.facts.database.oid, path, schema, name)?;
            // A domain has the type of its base.
            let is_named = matches!(&ty, DataType::Row(row) if row.name == *name);
            is_named.then_some(ty.oid())
        },
    ))
}

/// Whether an OID is that of a composite type, and so of a row in `pg_class`.
fn is_composite(catalog: &Catalog, oid: u32) -> bool {
    catalog
        .type_by_oid(oid)
        .is_some_and(|user_type| matches!(&user_type.ty, DataType::Row(row) if row.oid == oid))
}

/// `regclassin`
pub(crate) fn regclass(context: &ExecContext, text: &str) -> Outcome {
    if let Some(oid) = resolve_class(context, text)? {
        return Ok(Datum::Oid(oid));
    }
    if let [schema, _] = split_name(text).as_slice()
        && !context.catalog()?.has_schema(context.facts.database.oid, schema)
    {
        return Err(no_schema(schema));
    }
    Err(undefined("relation", text, sqlstate::UNDEFINED_TABLE))
}

fn reg_type(context: &ExecContext, name: &str) -> Outcome {
    match find_type(context, name)? {
        Some(oid) => Ok(Datum::Oid(oid)),
        None => Err(undefined("type", name, sqlstate::UNDEFINED_OBJECT)),
    }
}

/// Returns the oid of the type with this name.
pub(crate) fn find_type(context: &ExecContext, name: &str) -> Result<Option<u32>, SqlError> {
    let catalog = context.catalog()?;
    let scope = scope(context, &catalog);
    // The name is a value, and its tokens would take 70 times its memory.
    if (64 << 10) < name.len() {
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "type name is too long"));
    }
    let name = parse_type_name(name)?;
    if name.name.schema().is_some_and(|schema| {
        schema.text != PG_TEMP && !catalog.has_schema(scope.database, &schema.text)
    }) {
        return Ok(None);
    }
    authorize_usage(context, &catalog, name.name.schema().map(|schema| schema.text.as_str()))?;
    let oid = rules_in(&name, &scope)
        .domain
        .or_else(|| resolve_type(&name, &scope).ok().map(|ty| ty.oid()));
    let oid = oid.or_else(|| {
        let schema = name.name.schema().map(|schema| schema.text.as_str());
        Some(catalog.user_type(scope.database, scope.path, schema, &name.name.name().text)?.oid())
    });
    let oid = oid.or_else(|| {
        TYPES.iter().find(|row| row.typname == name.name.name().text).map(|row| row.oid)
    });
    Ok(oid.filter(|oid| scope.has_built_in(*oid, None)))
}

pub fn scope<'a>(context: &'a ExecContext, catalog: &'a Catalog) -> CatalogScope<'a> {
    CatalogScope { catalog, database: context.facts.database.oid, path: context.path(catalog) }
}

/// Returns the name of a type that a user or an extension has defined, unless it is an array type.
fn defined_name(context: &ExecContext, catalog: &Catalog, oid: u32) -> Option<String> {
    // Pseudo-types of C functions, and the row types of system views.
    if let Some((_, name)) = fixed::C_TYPES.iter().find(|(type_oid, _)| *type_oid == oid) {
        return Some((*name).to_owned());
    }
    if let Some(view) = views::by_type(oid) {
        return name_of(context, &DataType::Regclass, view.oid);
    }
    let scope = scope(context, catalog);

    // The OID of a user's array type leads to the definition of its element type.
    if let Some(definition) = catalog.type_by_oid(oid).map(|known| &known.descriptor.definition)
        && definition.oid != oid
    {
        return defined_name(context, catalog, definition.oid).map(|name| name + "[]");
    }

    // A type needs its schema unless the search path finds it first.
    if let Some(known) =
        catalog.type_by_oid(oid).filter(|known| known.descriptor.definition.oid == oid)
    {
        let definition = &known.descriptor.definition;
        let is_first = scope.type_schema(scope.path, &definition.name) == Some(&definition.schema);
        return Some(
            CatalogScope { path: if is_first { scope.path } else { &[] }, ..scope }
                .qualified(&definition.schema, &definition.name),
        );
    }

    // The row type of a relation has the name of the relation.
    if let Some(relation) = catalog.relation_by_oid(oid) {
        if scope
            .type_schema(scope.path, relation.name())
            .is_some_and(|type_schema| type_schema != relation.schema())
        {
            return Some(
                CatalogScope { path: &[], ..scope }.qualified(relation.schema(), relation.name()),
            );
        }
        return Some(relation_name(context, catalog, relation));
    }
    scope.member_name(oid, &DataType::Compound(CompoundType::of(oid)?).name())
}
