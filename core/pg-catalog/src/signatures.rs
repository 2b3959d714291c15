//! Functions and operators by their names and types: `regproc`, `regprocedure`, `regoper` and `regoperator`.

use crate::functions::Outcome;
use crate::operators::{BuiltInOperator, OPERATORS};
use crate::{fixed, names};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_planner::bind::deparse::{identifier, split_name};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::operator::OperatorDescriptor;
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::functions::{self, FunctionId, Volatility};
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// Most types in a signature.
const TYPES_MAX: usize = 100;

pub(crate) fn operator_is_visible(context: &ExecContext, oid: u32) -> Outcome {
    if let Some(operator) = context.catalog()?.defined::<OperatorDescriptor>(oid) {
        let name = ObjectName { parts: vec![Name::new(&operator.name, true, 0)] };
        let first = candidates(context, &name, true)?
            .into_iter()
            .find(|(_, types)| *types == operator.left_and_right());
        return Ok(Datum::Bool(first.is_some_and(|(found, _)| found == oid)));
    }
    let catalog = context.catalog()?;
    let built_in = BuiltInOperator::by_oid(oid);
    Ok(built_in
        .and_then(|operator| names::scope(context, &catalog).shows_built_in(operator.function.oid))
        .map_or(Datum::Null, Datum::Bool))
}

/// Returns the OID for the text of a value of one of the four types.
pub fn find(context: &ExecContext, ty: u32, text: &str) -> Outcome {
    let (name, types) = match ty {
        oid::REGPROC | oid::REGOPER => (text, None),
        _ => split(context, text).map(|(name, types)| (name, Some(types)))?, // has types
    };
    let name = ObjectName {
        parts: split_name(name).iter().map(|part| Name::new(part, true, 0)).collect(),
    };
    let is_operator = matches!(ty, oid::REGOPER | oid::REGOPERATOR);
    let mut found = candidates(context, &name, is_operator)?;
    found
        .retain(|(_, candidate_types)| types.as_ref().is_none_or(|types| types == candidate_types));
    // The first one hides later ones with the same types.
    found.dedup_by(|later, first| later.1 == first.1);
    let message = match (found.len(), is_operator) {
        (1, _) => return Ok(Datum::Oid(found[0].0)),
        (0, true) => format!("operator does not exist: {text}"),
        (0, false) => format!("function \"{text}\" does not exist"),
        (_, true) => format!("more than one operator named {text}"),
        (_, false) => format!("more than one function named \"{text}\""),
    };
    let state =
        if found.is_empty() { sqlstate::UNDEFINED_FUNCTION } else { sqlstate::AMBIGUOUS_FUNCTION };
    Err(SqlError::new(state, message))
}

/// Returns the OIDs and the types of the functions or operators with a name, in the order of the search path.
fn candidates(
    context: &ExecContext,
    name: &ObjectName,
    is_operator: bool,
) -> Result<Vec<(u32, Vec<u32>)>, SqlError> {
    let catalog = context.catalog()?;
    let text = name.name().text.as_str();
    let mut found = Vec::new();
    let scope = names::scope(context, &catalog);
    let schema = name.schema().map(|schema| schema.text.as_str());

    // An explicit schema must exist, and the role must be allowed to use it.
    if let Some(schema) = schema.filter(|schema| !schema.starts_with("pg_temp")) {
        let named_schema =
            catalog.schema(scope.database, schema).ok_or_else(|| names::no_schema(schema))?;
        context.authorize(&catalog, Operation::Whole(privilege::USAGE), named_schema.oid)?;
    }

    // First the built-in objects that this database has, and that the name can reach.
    if is_operator {
        found.extend(
            OPERATORS
                .iter()
                .filter(|operator| operator.name == text)
                .map(|operator| (operator.oid, operator.operands().to_vec())),
        );
    } else {
        let oids =
            functions::candidates(text).iter().map(|def| def.oid).chain(fixed::type_function(text));
        found.extend(oids.filter_map(|oid| Some((oid, built_in_types(oid)?.0))));
    }
    found.retain(|(oid, _)| {
        let operator = BuiltInOperator::by_oid(*oid).filter(|_| is_operator);
        let home = scope.built_in_schema(operator.map_or(*oid, |operator| operator.function.oid));
        home.is_some_and(|home| match schema {
            Some(schema) => schema == PG_CATALOG || schema == home,
            None => is_operator || !scope.hides_member(*oid),
        })
    });

    // Then the objects of users.
    if is_operator {
        for searched in schema.map_or_else(|| scope.path.to_vec(), |schema| vec![schema.to_owned()])
        {
            let named = catalog
                .operators(scope.database)
                .filter(|operator| operator.name == text && operator.schema == searched);
            found.extend(named.map(|operator| (operator.oid, operator.left_and_right().to_vec())));
        }
    } else {
        let routines = scope.routines(name).into_iter();
        found.extend(routines.map(|routine| (routine.oid, routine.declared_oids().collect())));
    }
    Ok(found)
}

/// Splits `name(type, …)`. The type NONE is 0.
fn split<'a>(context: &ExecContext, text: &'a str) -> Result<(&'a str, Vec<u32>), SqlError> {
    let missing = |side: &str| {
        SqlError::new(
            sqlstate::INVALID_TEXT_REPRESENTATION,
            format!("expected a {side} parenthesis"),
        )
    };

    // Matches a separator only outside double quotes and parentheses.
    let outside = |separator: char| {
        let mut is_quoted = false;
        let mut depth = 0_i64;
        move |c: char| {
            is_quoted ^= c == '"';
            let is_found = !is_quoted && depth == 0 && c == separator;
            if !is_quoted {
                depth += i64::from(c == '(') - i64::from(c == ')');
            }
            is_found
        }
    };
    let (name, list) = text.split_once(outside('(')).ok_or_else(|| missing("left"))?;
    let list = list.trim_end().strip_suffix(')').ok_or_else(|| missing("right"))?.trim();
    let mut types = Vec::new();
    for ty in list.split(outside(',')).map(str::trim).filter(|_| !list.is_empty()) {
        if TYPES_MAX <= types.len() {
            return Err(SqlError::new(SqlState::new("54023"), "too many arguments"));
        }
        // NONE and the pseudo-types of C functions have fixed OIDs.
        let special = fixed::C_TYPES
            .into_iter()
            .chain([(0, "none")])
            .find(|(_, type_name)| type_name.eq_ignore_ascii_case(ty));
        let oid = match special {
            Some((oid, _)) => oid,
            None => names::named(context, &DataType::Regtype, ty)?.get::<u32>()?,
        };
        types.push(oid);
    }
    Ok((name, types))
}

/// Returns the types of the parameters and of the result of a built-in function.
fn built_in_types(oid: u32) -> Option<(Vec<u32>, u32)> {
    let registered = functions::by_id(FunctionId(oid)).map(|def| (def.args.to_vec(), def.returns));
    registered.or_else(|| fixed::type_function_types(oid))
}

fn type_names(context: &ExecContext, types: &[u32]) -> Vec<String> {
    let name = |ty: &u32| {
        names::name_of(context, &DataType::Regtype, *ty).unwrap_or_else(|| "NONE".to_owned())
    };
    types.iter().map(name).collect()
}

/// Returns the text of a value of `regprocedure`, `regoper` or `regoperator`.
pub(crate) fn shown(context: &ExecContext, ty: u32, number: u32) -> Option<String> {
    let (name, types) = if ty == oid::REGPROCEDURE {
        if let Some(routine) = context.catalog().ok()?.routine(number) {
            return Some(super::routines::routine_signature(context, routine));
        }
        (
            names::name_of(context, &DataType::Regproc, number)?,
            built_in_types(number).unwrap_or_default().0,
        )
    } else if let Some(operator) = context.catalog().ok()?.defined::<OperatorDescriptor>(number) {
        let is_visible = operator_is_visible(context, number).ok()?.as_bool()?;
        let schema = if is_visible { String::new() } else { identifier(&operator.schema) + "." };
        (format!("{schema}{}", operator.name), operator.left_and_right().to_vec())
    } else {
        let operator = BuiltInOperator::by_oid(number)?;
        let catalog = context.catalog().ok()?;
        let schema = names::scope(context, &catalog).hidden_extension(operator.function.oid);
        (
            schema.map(|schema| identifier(schema) + ".").unwrap_or_default() + operator.name,
            operator.operands().to_vec(),
        )
    };
    Some(if ty == oid::REGOPER {
        name
    } else {
        format!("{name}({})", type_names(context, &types).join(","))
    })
}

/// Returns the texts of the parameters and of the result of a built-in function.
pub(crate) fn built_in_texts(context: &ExecContext, oid: u32) -> Option<[Datum; 2]> {
    let (args, returns) = built_in_types(oid)?;
    let mut items = type_names(context, &args);
    let mut result = type_names(context, &[returns]).concat();
    if let Some(def) = functions::by_id(FunctionId(oid)) {
        items.iter_mut().zip(def.names).for_each(|(item, name)| *item = format!("{name} {item}"));
        if let Some(last) = items.last_mut().filter(|_| def.variadic) {
            last.insert_str(0, "VARIADIC ");
        }
        items.extend(
            def.columns
                .iter()
                .map(|(name, ty)| format!("OUT {name} {}", type_names(context, &[*ty]).concat())),
        );
        result.insert_str(0, if def.returns_set() { "SETOF " } else { "" });
    }
    Some([Datum::text(&items.join(", ")), Datum::text(&result)])
}

/// Returns the text of `pg_get_functiondef` for a built-in function that is no aggregate.
pub(crate) fn built_in_definition(context: &ExecContext, oid: u32) -> Option<String> {
    let def = functions::by_id(FunctionId(oid))
        .filter(|function| !function.internal && !function.combines_rows())?;
    let [args, result] = built_in_texts(context, oid)?;
    let catalog = context.catalog().ok()?;
    let volatility = match def.volatility {
        Volatility::Immutable => " IMMUTABLE",
        Volatility::Stable => " STABLE",
        Volatility::Volatile => "",
    };
    Some(format!(
        "CREATE OR REPLACE FUNCTION {}.{}({})\n RETURNS {}\n LANGUAGE internal\n{volatility} PARALLEL SAFE{}\nAS $function${}$function$\n",
        identifier(names::scope(context, &catalog).built_in_schema(oid)?),
        identifier(def.name),
        args.as_str()?,
        result.as_str()?,
        if def.strict { " STRICT" } else { "" },
        def.name
    ))
}
