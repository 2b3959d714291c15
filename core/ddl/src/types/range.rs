//! CREATE TYPE … AS RANGE: the range type, its multirange type and their constructors.

use crate::common::{names, temporary};
use crate::index::keys;
use crate::routine::function;
use crate::security::authorizer;
use crate::types::enumeration;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{Name, ObjectName, ParameterMode, RangeAttributes, RoutineOptions};
use shardforge_pg_catalog::layout;
use shardforge_planner::bind::{bind_function, find_function, named_class, resolve_type, rules_in};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::collation::{DEFAULT_COLLATION, FIRST_LOCALE, built_in_collation};
use shardforge_planner::catalog::objects::{RangeDefinition, TypeDescriptor, TypeShape};
use shardforge_planner::catalog::operator_class::OperatorClass;
use shardforge_planner::catalog::routine::{RoutineDescriptor, RoutineParameter};
use shardforge_planner::catalog::routine_form::RoutineForm;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::range_type::DefinedRange;
use shardforge_value::types::enums::EnumType;

/// The bytes of a range type's name that fit before `_multirange`.
const PREFIX_BYTES_MAX: usize = 52;

pub(crate) async fn create(
    name: &ObjectName,
    given: &RangeAttributes,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let range = reserve(name, context).await?;

    // Resolve the subtype, the collation and the difference function.
    let facts = PlanFacts::of(context).await?;
    let (bound, domain) = subtype(given, &facts)?;
    let collation = given
        .names
        .get("collation")
        .map_or(Ok(layout(&bound).2), |name| collation(name, &bound))?;
    if collation == DEFAULT_COLLATION && context.facts.database.collation.is_some() {
        return Err(SqlError::unsupported("a range with the collation of this database")
            .hint("Add COLLATION = \"C\"."));
    }
    if given.names.contains_key("canonical") {
        return Err(SqlError::unsupported("a canonical function")
            .hint("It needs a function in C. Leave out CANONICAL."));
    }
    let difference = given
        .names
        .get("subtype_diff")
        .map_or(Ok(0), |name| difference(name, &bound, domain, &facts, context))?;
    names::hold_type(context, domain.or(bound.user_oid())).await?;

    // Reserve the given or generated name of the multirange type.
    let chosen = given.names.get("multirange_type_name");
    let other = chosen.cloned().unwrap_or_else(|| multirange_name(&range));
    let multirange = reserve(&other, context).await.map_err(|error| match (error.state, chosen) {
        (sqlstate::DUPLICATE_OBJECT, None) => {
            let hint = "You can manually specify a multirange type name using the \"multirange_type_name\" attribute.";
            let detail = format!("Failed while creating a multirange type for type \"{}\".", range.name);
            error.detail(detail).hint(hint)
        }
        _ => error,
    })?;

    // Store both types. Each has the OID of the other.
    let database = context.facts.database.oid;
    let owner = context.facts.user.oid;
    for (is_multirange, definition, partner) in
        [(false, &range, multirange.oid), (true, &multirange, range.oid)]
    {
        let shape = TypeShape::Range(RangeDefinition {
            bound: bound.clone(),
            domain,
            is_multirange,
            partner,
            collation,
            difference,
        });
        enumeration::insert(
            context,
            &TypeDescriptor {
                database,
                owner,
                definition: definition.clone(),
                shape,
                field_rules: Vec::new(),
                gaps: Default::default(),
            },
        )
        .await?;
    }
    constructors(
        &DefinedRange { names: [range, multirange], bound, domain, is_multirange: false },
        context,
    )
    .await
}

/// Returns the names and numbers of a new type.
async fn reserve(name: &ObjectName, context: &ExecContext) -> Result<EnumType, SqlError> {
    let schema = temporary::schema_by_name(context, name).await?;
    let catalog = context.open.catalog().await?;
    let name = name.name().text.clone();
    enumeration::check_free(context, &catalog, &schema, &name)?;
    names::hold_schema(context, &schema).await?;
    let oid = context.new_number().await?;
    let array_oid = context.new_number().await?;
    Ok(EnumType { oid, array_oid, schema, name, labels: Vec::new() })
}

fn multirange_name(EnumType { schema, name, .. }: &EnumType) -> ObjectName {
    let name = match name.contains("range") {
        true => name.replacen("range", "multirange", 1),
        false => format!("{}_multirange", &name[..name.floor_char_boundary(PREFIX_BYTES_MAX)]),
    };
    ObjectName { parts: vec![Name::new(schema, true, 0), Name::new(&name, true, 0)] }
}

/// Whether a domain neither rounds times nor has a collation.
fn only_checks(mut domain: Option<u32>, facts: &PlanFacts) -> bool {
    // A domain is based on an older one, so the chain ends.
    while let Some(known) = domain.and_then(|oid| facts.catalog.type_by_oid(oid))
        && let TypeShape::Domain(definition) = &known.descriptor.shape
    {
        if definition.collation.is_some() || definition.rules.precision.is_some() {
            return false;
        }
        domain = definition.rules.domain;
    }
    true
}

/// Returns the type and the domain of the bounds.
fn subtype(
    given: &RangeAttributes,
    facts: &PlanFacts,
) -> Result<(DataType, Option<u32>), SqlError> {
    let ty = resolve_type(&given.subtype, facts)?;
    let domain = rules_in(&given.subtype, facts).domain;

    // A domain can be the subtype only if it adds no modifier, precision or collation.
    let is_exact = domain.is_none() || ty.typmod() == -1 && only_checks(domain, facts);
    let ty = ty.without_modifier();
    if ty.is_pseudo() || ty == DataType::Unknown {
        return Err(SqlError::new(
            sqlstate::DATATYPE_MISMATCH,
            format!("range subtype cannot be {ty}"),
        ));
    }
    let hint = "You must specify an operator class for the range type or define a default operator class for the subtype.";
    keys::check_type(&ty).map_err(|error| error.hint(hint))?;
    // The keys of the bounds must have the order of their values. Nested quotes would make texts grow exponentially.
    let is_plain = match ty.element().as_ref().unwrap_or(&ty) {
        DataType::Array(_)
        | DataType::Row(_)
        | DataType::Range(_)
        | DataType::Jsonb
        | DataType::Char(_) => false,
        DataType::Compound(compound) => compound.sorts_like_parts(),
        plain_type => !plain_type.names_objects(),
    };

    // Only the default operator class is supported.
    let class = OperatorClass::default_of("btree", &ty).filter(|_| is_plain && is_exact);
    let Some(class) = class else {
        return Err(SqlError::unsupported(format!("a range of type {}", given.subtype.name)));
    };
    match given.names.get("subtype_opclass") {
        Some(name) if named_class("btree", name, facts)? != class => {
            Err(SqlError::unsupported(format!("a range with operator class \"{name}\"")))
        }
        _ => Ok((ty, domain)),
    }
}

fn collation(name: &ObjectName, bound: &DataType) -> Result<u32, SqlError> {
    if layout(bound).2 == 0 {
        let message = "range collation specified but subtype does not support collation";
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    let is_built_in = name.schema().is_none_or(|schema| schema.text == "pg_catalog");
    built_in_collation(&name.name().text)
        .filter(|oid| is_built_in && *oid < FIRST_LOCALE)
        .ok_or_else(|| SqlError::unsupported(format!("a range with collation \"{name}\"")))
}

/// Returns the OID of SUBTYPE_DIFF. The role needs the privilege to call it.
fn difference(
    name: &ObjectName,
    bound: &DataType,
    domain: Option<u32>,
    facts: &PlanFacts,
    context: &ExecContext,
) -> Result<u32, SqlError> {
    let types = [bound.clone(), bound.clone()];
    let shown = format!("function {name}({bound}, {bound})");
    let Some(oid) = find_function(name, &types, &[domain; 2], facts) else {
        return Err(SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("{shown} does not exist")));
    };
    if let Some(routine) = facts.catalog.routine(oid) {
        authorizer::authorize_schema(context, &facts.catalog, &routine.schema, privilege::USAGE)?;
        context.authorize(&facts.catalog, Operation::Whole(privilege::EXECUTE), oid)?;
    }
    let problem = match bind_function(oid, &types, facts)? {
        (call, DataType::Float8) if call.is_indexable() => return Ok(oid),
        (_, DataType::Float8) => "be immutable",
        _ => "return type double precision",
    };
    Err(SqlError::new(
        sqlstate::INVALID_OBJECT_DEFINITION,
        format!("range subtype diff {shown} must {problem}"),
    ))
}

/// Creates the five constructors. As in PostgreSQL, they belong to the first superuser, and to the schema of the range type.
async fn constructors(ty: &DefinedRange, context: &ExecContext) -> Result<(), SqlError> {
    let input = |ty| RoutineParameter {
        mode: ParameterMode::In,
        name: String::new(),
        ty,
        default: None,
        domain: None,
    };
    let bound = || RoutineParameter { domain: ty.domain, ..input(ty.bound.clone()) };
    let ranges = RoutineParameter {
        mode: ParameterMode::Variadic,
        ..input(DataType::array_of(ty.member(false)))
    };
    let all = [
        ("range_constructor2", vec![bound(), bound()]),
        ("range_constructor3", vec![bound(), bound(), input(DataType::Text)]),
        ("multirange_constructor0", Vec::new()),
        ("multirange_constructor1", vec![input(ty.member(false))]),
        ("multirange_constructor2", vec![ranges]),
    ];
    for (body, parameters) in all {
        // The constructors of a range have two or three parameters, and those of a multirange fewer.
        let is_multirange = parameters.len() < 2;
        let options = RoutineOptions {
            body: body.to_owned(),
            volatility: 'i',
            parallel: 's',
            strict: is_multirange,
            ..RoutineOptions::default()
        };
        let new = RoutineDescriptor {
            oid: context.new_number().await?,
            database: context.facts.database.oid,
            schema: ty.names[0].schema.clone(),
            name: ty.names[usize::from(is_multirange)].name.clone(),
            owner: SUPERUSER_OID,
            parameters,
            returns: ty.member(is_multirange),
            domain: None,
            options,
            resolved: None,
            form: RoutineForm::Constructor,
        };
        function::store(new, false, context).await?;
    }
    Ok(())
}
