//! CREATE DOMAIN and CREATE TYPE for composite types.

use crate::common::{default, names, temporary};
use crate::table::check::{CheckDraft, has_constraint};
use crate::table::storage_options;
use crate::types::enumeration;
use crate::types::fields::{check_count, field_type, storable};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{ColumnConstraintKind, ColumnDefinition, FieldType, Name, ObjectName};
use shardforge_planner::bind::rules_in;
use shardforge_planner::catalog::descriptor::ColumnDescriptor;
use shardforge_planner::catalog::domain_default::default_of;
use shardforge_planner::catalog::objects::{
    DomainDefinition, TypeDescriptor, TypeRules, TypeShape,
};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;
use shardforge_value::types::enums::EnumType;

pub(crate) async fn create(
    name: &ObjectName,
    definition: &ColumnDefinition,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let facts = PlanFacts::of(context).await?;
    let base = storable(&definition.ty, &facts)?;
    let rules = rules_in(&definition.ty, &facts);
    names::hold_type(context, rules.domain.or(base.user_oid())).await?;

    // The constraints of a domain are bound as those of a table with one column.
    let mut table = DomainDefinition::table_for(
        &name.name().text,
        &base,
        context.open.catalog().await?.domain_collation(rules.domain),
    );
    let mut declared = ColumnDescriptor { rules, ..table.columns[0].clone() };
    for setting in &definition.settings {
        storage_options::set_column(&mut declared, setting, context)
            .map_err(SqlError::without_position)?;
    }

    // Collect the constraints. A domain over another domain begins with the default of that one.
    let mut not_null = false;
    let mut default = default_of(rules, &facts.catalog);
    for constraint in &definition.constraints {
        match &constraint.kind {
            ColumnConstraintKind::Null => {}
            ColumnConstraintKind::NotNull => not_null = true,
            ColumnConstraintKind::Default(expr) => {
                default = default::of_column(expr, &declared, None, context).await?
            }
            ColumnConstraintKind::Check(clause) => {
                let chosen = || {
                    names::choose_unless(&table.name, "", "check", |name| {
                        has_constraint(&table, name)
                    })
                };
                let name = constraint.name.as_ref().map_or_else(chosen, |name| name.text.clone());
                table.checks.push(CheckDraft::new(Some(name), clause, 0).describe(
                    context.new_number().await?,
                    &table,
                    context,
                )?);
            }
            _ => {
                let message = "this constraint is not possible for domains";
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(constraint.position));
            }
        }
    }
    insert(
        name,
        TypeShape::Domain(DomainDefinition {
            base,
            rules,
            not_null,
            collation: declared.tuning.collation,
            default,
            checks: table.checks,
        }),
        Vec::new(),
        context,
    )
    .await
}

pub(crate) async fn create_composite(
    name: &ObjectName,
    definitions: &[(Name, FieldType)],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut fields = Vec::<(String, DataType)>::new();
    let mut rules = Vec::new();
    for (field, ty) in definitions {
        if fields.iter().any(|(other, _)| *other == field.text) {
            let message = format!("column \"{field}\" specified more than once");
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
        }
        let (ty, field_rules) = field_type(ty, context).await?;
        fields.push((field.text.clone(), ty));
        rules.push(field_rules);
        check_count(&fields)?;
    }
    insert(name, TypeShape::Composite(fields), TypeRules::of_fields(rules.into_iter()), context)
        .await
}

async fn insert(
    name: &ObjectName,
    shape: TypeShape,
    field_rules: Vec<TypeRules>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let schema = temporary::schema_by_name(context, name).await?;
    let catalog = context.open.catalog().await?;
    let name = name.name().text.clone();
    enumeration::check_free(context, &catalog, &schema, &name)?;
    names::hold_schema(context, &schema).await?;
    let definition = EnumType {
        oid: context.new_number().await?,
        array_oid: context.new_number().await?,
        schema,
        name,
        labels: Vec::new(),
    };
    enumeration::insert(
        context,
        &TypeDescriptor {
            database: context.facts.database.oid,
            owner: context.facts.user.oid,
            definition,
            shape,
            field_rules,
            gaps: Default::default(),
        },
    )
    .await
}
