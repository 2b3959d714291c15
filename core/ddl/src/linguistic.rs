//! CREATE and ALTER of collations and objects of text search. They are stored as routines without parameters.

use crate::{collation, names, routine, text_search};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    LinguisticAction, LinguisticOption, LinguisticStatement, ObjectName, RoutineKind, RoutineName,
};
use shardforge_pg_catalog::scope;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::routine_form::RoutineForm;
use shardforge_planner::catalog::view_settings::ViewSettings;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid::{REGCONFIG, REGDICTIONARY};
use std::rc::Rc;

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
            super::alter_table::notice(context, "version has not changed".to_owned());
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
        .routines(database)
        .any(|routine| (routine.kind(), &routine.schema, &routine.name) == (word, &schema, &name))
    {
        let error =
            SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("{word} \"{name}\" already exists"));
        return names::skip_or_fail(context, error, if_not_exists);
    }

    // Define the object, and store it as a routine.
    let form = match object.kind {
        RoutineKind::Configuration => text_search::configuration(options, context)?,
        RoutineKind::Dictionary => text_search::dictionary(options, scope(context, &catalog))?,
        _ => RoutineForm::Collation(Box::new(collation::define(options, context)?)),
    };
    context.named_objects.borrow_mut().extend(form.uses());
    names::hold_schema(context, &schema).await?;
    let oid = context.new_number().await?;
    let owner = context.facts.user.oid;
    let returns = DataType::Void;
    let (parameters, domain, options, resolved) = Default::default();
    routine::store(
        RoutineDescriptor {
            oid,
            database,
            schema,
            name,
            owner,
            parameters,
            returns,
            domain,
            options,
            resolved,
            form,
        },
        false,
        context,
    )
    .await
}

/// Finds an object that a statement changes. Fails with 42704 if there is none, and with 0A000 if it is built in.
pub(crate) fn find(
    object: &RoutineName,
    scope: CatalogScope<'_>,
) -> Result<Rc<RoutineDescriptor>, SqlError> {
    if let Some(schema) = object
        .name
        .schema()
        .filter(|schema| !scope.catalog.has_schema(scope.database, &schema.text))
    {
        return Err(names::no_schema(&schema.text));
    }
    let oid = match object.kind {
        RoutineKind::Configuration => scope.search_object(REGCONFIG, &object.name)?,
        RoutineKind::Dictionary => scope.search_object(REGDICTIONARY, &object.name)?,
        _ => scope.collation(&object.name)?,
    };
    scope.catalog.routine(oid).cloned().ok_or_else(|| {
        SqlError::unsupported(format!("a change of a built-in {}", object.kind.words()[0]))
    })
}

/// Returns the value of an option, if it is given. Fails with 42601 if it has none.
pub(crate) fn value<'a>(
    options: &'a [LinguisticOption],
    key: &str,
) -> Result<Option<&'a ObjectName>, SqlError> {
    let missing = || SqlError::new(sqlstate::SYNTAX_ERROR, format!("{key} requires a parameter"));
    options
        .iter()
        .rfind(|option| option.0.text == key)
        .map(|option| option.1.as_ref().ok_or_else(missing))
        .transpose()
}

/// Returns the value of a boolean option whose default is true.
pub(crate) fn flag(options: &[LinguisticOption], key: &str) -> Result<bool, SqlError> {
    let Ok(Some(given)) = value(options, key) else { return Ok(true) };
    ViewSettings::truth(&given.name().text.to_ascii_lowercase()).ok_or_else(|| {
        SqlError::new(sqlstate::SYNTAX_ERROR, format!("{key} requires a Boolean value"))
    })
}
