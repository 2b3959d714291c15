//! CREATE and ALTER of collations and objects of text search.

use crate::common::{defined, names};
use crate::types::{collation, text_search};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{LinguisticAction, LinguisticStatement, RoutineKind, RoutineName};
use shardforge_pg_catalog::scope;
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::collation::{CollationDescriptor, missing_collation};
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::search::configuration::missing_object;
use shardforge_value::types::type_table::oid::{REGCONFIG, REGDICTIONARY};

pub(crate) async fn run(
    statement: &LinguisticStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let object = &statement.object;
    let catalog = context.open.catalog().await?;

    // Only CREATE continues below.
    let (options, if_not_exists) = match &statement.action {
        LinguisticAction::Create(options, if_not_exists) => (options, *if_not_exists),
        // Indexes record the version of the library. A collation always has the present one.
        LinguisticAction::Refresh => {
            scope(context, &catalog).collation(&object.name)?;
            names::notice(context, "version has not changed".to_owned());
            return Ok(());
        }
        action => return text_search::alter(object, action, context).await,
    };

    // The name must be free among the objects of its kind in the schema.
    let schema = names::schema_for_new(context, &catalog, &object.name)?;
    let name = object.name.name().text.clone();
    let database = context.facts.database.oid;
    let word = object.kind.words()[0];
    if catalog
        .summaries(database)
        .any(|other| (other.word, other.schema, other.name) == (word, &schema, &name))
    {
        let error =
            SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("{word} \"{name}\" already exists"));
        return names::skip_or_fail(context, error, if_not_exists);
    }

    // Define the object, and store it.
    names::hold_schema(context, &schema).await?;
    let catalog = context.open.catalog().await?;
    let oid = context.new_number().await?;
    let owner = context.facts.user.oid;
    match object.kind {
        RoutineKind::Configuration => {
            let mapping = text_search::configuration(options, context)?;
            let new = ConfigurationDescriptor { oid, database, schema, name, owner, mapping };
            defined::insert(&new, context).await
        }
        RoutineKind::Dictionary => {
            let (template, options) = text_search::dictionary(options, scope(context, &catalog))?;
            let new =
                DictionaryDescriptor { oid, database, schema, name, owner, template, options };
            defined::insert(&new, context).await
        }
        _ => {
            let definition = collation::define(options, context)?;
            let new = CollationDescriptor { oid, database, schema, name, owner, definition };
            defined::insert(&new, context).await
        }
    }
}

/// Returns the object that a statement changes, or `None` if there is none. Fails with 0A000 if it is built in.
pub(crate) fn lookup(
    object: &RoutineName,
    scope: CatalogScope<'_>,
) -> Result<Option<ObjectAddress>, SqlError> {
    if let Some(schema) = object
        .name
        .schema()
        .filter(|schema| !scope.catalog.has_schema(scope.database, &schema.text))
    {
        return Err(names::no_schema(&schema.text));
    }
    let found = match object.kind {
        RoutineKind::Configuration => scope.find_search_object(REGCONFIG, &object.name),
        RoutineKind::Dictionary => scope.find_search_object(REGDICTIONARY, &object.name),
        _ => scope.find_collation(&object.name),
    };
    let built_in =
        || SqlError::unsupported(format!("a change of a built-in {}", object.kind.words()[0]));
    found.map(|oid| Ok(scope.catalog.summary(oid).ok_or_else(built_in)?.address)).transpose()
}

/// Returns the error 42704.
pub(crate) fn missing(object: &RoutineName) -> SqlError {
    match object.kind {
        RoutineKind::Configuration => missing_object(REGCONFIG, &object.name.to_string()),
        RoutineKind::Dictionary => missing_object(REGDICTIONARY, &object.name.to_string()),
        _ => missing_collation(&object.name),
    }
}
