//! The definitions of text search configurations and dictionaries. See `docs/decisions/0941-text-search-objects.md`.

use crate::common::defined::{self, Definable};
use crate::common::{depend, lock, names, object_locks};
use crate::security::authorizer;
use crate::types::collation::value;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    LinguisticAction, LinguisticOption, MappingChange, Name, ObjectName, RoutineName,
};
use shardforge_pg_catalog::scope;
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::defined::ObjectSummary;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::text_search::{
    ConfigurationDescriptor, DictionaryDescriptor, StoredMapping,
};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::search::configuration::{CLASSES, DEFAULT_PARSER};
use shardforge_value::search::dictionary::{TEMPLATES, TextDictionary};
use shardforge_value::types::type_table::oid::{REGCONFIG, REGDICTIONARY};

/// Most dictionaries for one class of tokens.
const DICTIONARIES_MAX: usize = 8;

fn undefined(kind: &str, name: &ObjectName) -> SqlError {
    SqlError::new(
        sqlstate::UNDEFINED_OBJECT,
        format!("text search {kind} \"{name}\" does not exist"),
    )
}

/// Returns the OID of an object that a definition names.
fn named(ty: u32, name: &ObjectName, context: &ExecContext) -> Result<u32, SqlError> {
    let catalog = context.catalog()?;
    let oid = scope(context, &catalog).search_object(ty, name)?;
    if let Some(object) = catalog.summary(oid) {
        authorizer::authorize_schema(context, &catalog, object.schema, privilege::USAGE)?;
    }
    Ok(oid)
}

pub(crate) fn configuration(
    options: &[LinguisticOption],
    context: &ExecContext,
) -> Result<StoredMapping, SqlError> {
    if let Some((key, _)) =
        options.iter().find(|option| !matches!(&*option.0.text, "parser" | "copy"))
    {
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            format!("text search configuration parameter \"{key}\" not recognized"),
        ));
    }
    let catalog = context.catalog()?;
    let scope = scope(context, &catalog);
    Ok(match (value(options, "parser")?, value(options, "copy")?) {
        (None, Some(name)) => scope.mapping(named(REGCONFIG, name, context)?)?,
        (Some(name), None) if scope.is_built_in(name, DEFAULT_PARSER, "default") => {
            StoredMapping::new()
        }
        (Some(name), None) => return Err(undefined("parser", name)),
        _ => {
            return Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                "cannot specify both PARSER and COPY options",
            ));
        }
    })
}

/// Returns the template and the other options of a new dictionary.
pub(crate) fn dictionary(
    options: &[LinguisticOption],
    scope: CatalogScope<'_>,
) -> Result<(u32, Vec<(String, String)>), SqlError> {
    let name = value(options, "template")?.ok_or_else(|| {
        SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, "text search template is required")
    })?;
    if matches!(&*name.name().text, "ispell" | "synonym" | "thesaurus") {
        return Err(SqlError::unsupported(format!("text search template \"{name}\""))
            .hint("It needs files of the server."));
    }
    let (template, _) = TEMPLATES
        .into_iter()
        .find(|(oid, template)| scope.is_built_in(name, *oid, template))
        .ok_or_else(|| undefined("template", name))?;
    let others = options.iter().filter(|option| option.0.text != "template");
    let all = Vec::from_iter(others.map(|(key, value)| {
        (key.text.clone(), value.as_ref().map_or("true".to_owned(), ObjectName::to_string))
    }));
    TextDictionary::new(0, template, &all).map(|_| (template, all))
}

pub(crate) async fn alter(
    object: &RoutineName,
    action: &LinguisticAction,
    context: &ExecContext,
) -> Result<(), SqlError> {
    match action {
        LinguisticAction::Mapping(classes, how) => {
            let change = |new: &mut ConfigurationDescriptor| {
                change_mapping(&mut new.mapping, classes, how, context)
            };
            edit(object, change, context).await
        }
        LinguisticAction::Options(options) => {
            edit(object, |new| change_options(new, options), context).await
        }
        _ => Err(SqlError::unsupported("this change")), // not parsed
    }
}

async fn edit<D: Definable + PartialEq>(
    object: &RoutineName,
    change: impl FnOnce(&mut D) -> Result<(), SqlError>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some(locked) = defined::lock_named::<D>(object, context).await? else { return Ok(()) };
    let mut new = D::clone(&locked.value);
    context.authorize(
        &*context.open.catalog().await?,
        Operation::Own,
        new.summary().address.oid(),
    )?;
    change(&mut new)?;
    if new == *locked.value {
        return Ok(());
    }
    check_unindexed(new.summary(), context).await?;
    defined::replace(&locked, &new, context).await
}

fn change_options(
    dictionary: &mut DictionaryDescriptor,
    options: &[LinguisticOption],
) -> Result<(), SqlError> {
    for (key, given) in options {
        dictionary.options.retain(|option| option.0 != key.text);
        dictionary.options.extend(given.iter().map(|value| (key.text.clone(), value.to_string())));
        TextDictionary::new(0, dictionary.template, &dictionary.options)?;
    }
    Ok(())
}

/// Fails with 55006 if stored keys contain results of an object. Writers find their entries by computing them again.
async fn check_unindexed(object: ObjectSummary<'_>, context: &ExecContext) -> Result<(), SqlError> {
    let mut open = vec![object.address];
    let mut seen = std::collections::BTreeSet::new();
    while let Some(used) = open.pop() {
        object_locks::exclude_references(context, &[used.oid()]).await?;
        lock::see_dependents(context).await?;
        let catalog = context.open.catalog().await?;
        for user in depend::users(&catalog, object.database, used) {
            match user {
                _ if user.is_defined() && seen.insert(user) => open.push(user),
                ObjectAddress::Part(_, PartKind::Index, _) => {
                    let message = format!(
                        "cannot alter {} \"{}\" because {} uses it",
                        object.word,
                        object.name,
                        depend::describe(context, &catalog, user)
                    );
                    return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message)
                        .hint("Drop the index, and create it again afterwards."));
                }
                _ => {} // has no entries
            }
        }
    }
    Ok(())
}

fn change_mapping(
    all: &mut StoredMapping,
    classes: &[Name],
    how: &MappingChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if let Some(name) =
        classes.iter().find(|name| CLASSES.iter().all(|class| class[0] != name.text))
    {
        return Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("token type \"{name}\" does not exist"),
        ));
    }
    let find = |name: &ObjectName| named(REGDICTIONARY, name, context);

    // Change the mapping of each listed token type, or of all types without a list.
    for (class, [alias, _]) in (1..)
        .zip(CLASSES)
        .filter(|(_, class)| classes.is_empty() || classes.iter().any(|name| name.text == class[0]))
    {
        let problem = |what: &str| format!("mapping for token type \"{alias}\" {what}");
        match how {
            MappingChange::Add(_) if all.contains_key(&class) => {
                return Err(SqlError::new(sqlstate::UNIQUE_VIOLATION, problem("already exists")));
            }
            MappingChange::Add(names) | MappingChange::Set(names)
                if DICTIONARIES_MAX < names.len() =>
            {
                return Err(SqlError::new(
                    sqlstate::PROGRAM_LIMIT_EXCEEDED,
                    problem(&format!("can have at most {DICTIONARIES_MAX} dictionaries")),
                ));
            }
            MappingChange::Add(names) | MappingChange::Set(names) => {
                drop(all.insert(class, names.iter().map(find).collect::<Result<_, _>>()?))
            }
            MappingChange::Replace(old, new) => {
                let old = find(old)?;
                let new = find(new)?;
                all.get_mut(&class)
                    .into_iter()
                    .flatten()
                    .filter(|dictionary| **dictionary == old)
                    .for_each(|dictionary| *dictionary = new);
            }
            MappingChange::Drop(_) if all.remove(&class).is_some() => {}
            MappingChange::Drop(true) => {
                names::notice(context, problem("does not exist, skipping"))
            }
            MappingChange::Drop(false) => {
                return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, problem("does not exist")));
            }
        }
    }
    Ok(())
}
