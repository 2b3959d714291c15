//! CREATE and ALTER EXTENSION, and the objects that depend on an extension.
//!
//! The functions and types of the supported extensions are built in. The row of an extension makes them visible.

use crate::depend::{self, Object};
use crate::{authorize, comment, drop, lock, names};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{CommentTarget, CreateExtension, ExtensionChange, Name};
use shardforge_parser::{TextPart, respelled};
use shardforge_pg_catalog::EXTENSIONS;
use shardforge_planner::bind::repeats_member;
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_planner::catalog::descriptor::{FIRST_USER_OID, TableDescriptor};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::objects::{ExtensionDescriptor, TypeShape};
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::stored::{StoredSql, call_key, type_key};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;
use shardforge_value::functions::candidates;
use shardforge_value::types::DataType;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) async fn create(
    create: &CreateExtension,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let name = &create.name.text;
    let database = context.facts.database.oid;
    let catalog = context.open.catalog().await?;

    // `plpgsql` is always installed.
    if name == "plpgsql" || catalog.extensions(database).any(|known| known.name == *name) {
        let message = format!("extension \"{name}\" already exists");
        if !create.if_not_exists {
            return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
        }
        let notice = SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    let Some((.., summary)) = EXTENSIONS.iter().find(|(known, ..)| known == name) else {
        let message = format!("extension \"{name}\" is not available");
        let error =
            SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(create.name.position);
        return Err(error.hint("The view pg_available_extensions lists the extensions."));
    };
    // PostgreSQL does not mark these two as trusted.
    if matches!(name.as_str(), "bloom" | "pg_stat_statements")
        && !context.authority(&catalog).is_superuser()
    {
        let error = context.denied(format!("permission denied to create extension \"{name}\""));
        return Err(error.hint("Must be superuser to create this extension."));
    }

    // The schema must have no routine with the signature of a function of the extension.
    let schema = match &create.schema {
        Some(schema) => schema.text.clone(),
        None => names::schema_for_new(context, &catalog, &names::single(name))?,
    };
    if let Some(routine) = enter_schema(name, &schema, context).await? {
        return Err(super::routine::already_exists(&routine));
    }

    // Store the extension with its summary as the comment. The key of the row detects a concurrent CREATE.
    let oid = context.new_number().await?;
    let name = name.clone();
    let (dependents, members) = Default::default();
    let extension = ExtensionDescriptor { oid, database, name, schema, dependents, members };
    let name = &extension.name;
    match rows::insert_described(&context.open.txn, &extension).await {
        Err(TxnError::Duplicate { .. }) => {
            let message = format!("extension \"{name}\" already exists");
            return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
        }
        other => other?,
    }
    comment::set(comment::EXTENSION, oid, 0, (*summary).to_owned(), context).await
}

/// Holds the new schema of an extension. Returns a routine in it that has the name and the argument types of a member.
async fn enter_schema(
    extension: &str,
    schema: &str,
    context: &ExecContext,
) -> Result<Option<Rc<RoutineDescriptor>>, SqlError> {
    names::hold_schema(context, schema).await?;
    let catalog = context.open.catalog().await?;
    let mut routines = catalog.routines(context.facts.database.oid);
    Ok(routines
        .find(|routine| routine.schema == schema && repeats_member(routine, extension))
        .cloned())
}

pub(crate) async fn alter(
    name: &Name,
    change: &ExtensionChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let before = context.open.catalog().await?;
    let database = context.facts.database.oid;

    // DEPENDS ON EXTENSION needs an object that the role owns.
    let object = if let ExtensionChange::Dependent(_, target, _) = change {
        Some(owned(target, &before, context)?)
    } else {
        None
    };

    // Lock the extension, and change a copy of its descriptor.
    let find = |catalog: &Catalog| {
        Ok(catalog.extensions(database).find(|extension| extension.name == name.text).cloned())
    };
    let Some(locked) = lock::bind(context, find).await? else {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("extension \"{name}\" does not exist"),
        ));
    };
    let catalog = context.open.catalog().await?;
    let mut new = (*locked.value).clone();
    let version = EXTENSIONS
        .iter()
        .find(|available| available.0 == name.text)
        .map_or("", |available| available.1);
    match change {
        // Each extension has only one version.
        ExtensionChange::Update(Some(to)) if to != version => {
            let message = format!(
                "extension \"{name}\" has no update path from version \"{version}\" to version \"{to}\""
            );
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        ExtensionChange::Update(_) => super::alter_table::notice(
            context,
            format!("version \"{version}\" of extension \"{name}\" is already installed"),
        ),
        ExtensionChange::Schema(to) => {
            if !new.members.is_empty() {
                return Err(SqlError::unsupported(
                    "SET SCHEMA for an extension with added members",
                )
                .hint("Remove them with ALTER EXTENSION … DROP first."));
            }
            if let Some(routine) = enter_schema(&name.text, &to.text, context).await? {
                let shown = depend::describe(context, &catalog, Object::Routine(routine.oid));
                let shown = shown.replacen(&format!("{to}."), "", 1);
                let message = format!("{shown} already exists in schema \"{to}\"");
                return Err(SqlError::new(sqlstate::DUPLICATE_FUNCTION, message));
            }
            new.schema.clone_from(&to.text);
        }
        ExtensionChange::Member(target, adds) => {
            Box::pin(change_member(&mut new, target, *adds, context)).await?
        }
        ExtensionChange::Dependent(.., depends) => {
            // Also drop the entries of objects that no longer exist.
            new.dependents.retain(|dependent| {
                Some(*dependent) != object && declared(&catalog, database, *dependent).is_some()
            });
            new.dependents.extend(object.filter(|_| *depends));
        }
    }
    rows::replace(&context.open.txn, &locked, &new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Returns the object with an OID, if its kind can be a member of an extension.
fn member(catalog: &Catalog, database: u32, oid: u32) -> Option<Object> {
    match catalog.relation_by_oid(oid) {
        _ if oid < FIRST_USER_OID => None,
        Some(Relation::Index(..)) => None,
        Some(relation) => {
            (!relation.schema().starts_with("pg_temp_")).then_some(Object::Relation(oid))
        }
        None if catalog.routine(oid).is_some() => Some(Object::Routine(oid)),
        None if catalog.type_by_oid(oid).is_some() => Some(Object::Type(oid)),
        None => {
            catalog.schemas(database).any(|schema| schema.oid == oid).then_some(Object::Schema(oid))
        }
    }
}

/// Returns each object that was added to an extension, with that extension.
pub(crate) fn members(catalog: &Catalog, database: u32) -> BTreeMap<Object, Object> {
    let all = catalog.extensions(database).flat_map(|extension| {
        let objects = extension.members.iter().filter_map(|oid| member(catalog, database, *oid));
        objects.map(|object| (object, Object::Extension(extension.oid)))
    });
    all.collect()
}

/// Adds or removes a member. The role must own it.
async fn change_member(
    extension: &mut ExtensionDescriptor,
    target: &CommentTarget,
    adds: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (_, oid, _) = comment::locate(target, &*context.open.catalog().await?, context)?;
    // The lock excludes a DROP of the object, and its addition to another extension.
    drop::exclude_references(context, &[oid]).await?;
    lock::see_dependents(context).await?;

    // Find the object again in the newest catalog. Only a whole object can be a member.
    let catalog = context.open.catalog().await?;
    let database = extension.database;
    let (_, oid, part) = comment::locate(target, &catalog, context)?;
    let Some(object) = member(&catalog, database, oid).filter(|_| part == 0) else {
        let message = "cannot add an object of this type to an extension";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    };

    // An object belongs to at most one extension, and the schema of an extension cannot be its member.
    let holder = catalog.extensions(database).find(|candidate| candidate.members.contains(&oid));
    let shown = depend::describe(context, &catalog, object);
    let name = &extension.name;
    let is_home =
        catalog.schema(database, &extension.schema).is_some_and(|schema| schema.oid == oid);
    let message = match (adds, holder, extension.members.binary_search(&oid)) {
        (true, Some(holder), _) => {
            format!("{shown} is already a member of extension \"{}\"", holder.name)
        }
        (true, None, _) if is_home => {
            let schema = &extension.schema;
            format!(
                "cannot add schema \"{schema}\" to extension \"{name}\" because the schema contains the extension"
            )
        }
        (true, None, Ok(at) | Err(at)) => {
            extension.members.insert(at, oid);
            return Ok(());
        }
        (false, _, Ok(at)) => {
            extension.members.remove(at);
            return Ok(());
        }
        (false, _, Err(_)) => format!("{shown} is not a member of extension \"{name}\""),
    };
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

/// Returns the OID of the object in DEPENDS ON EXTENSION. The role must own it.
fn owned(
    object: &CommentTarget,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<u32, SqlError> {
    let relation =
        |name| names::find(context, catalog, name)?.ok_or_else(|| names::undefined(name));
    let oid = match object {
        CommentTarget::Routine(name) => super::routine::find(name, context, catalog)?.oid,
        CommentTarget::Trigger(name, on) => {
            let table =
                catalog.table_or_view(relation(on)?.oid()).ok_or_else(|| names::undefined(on))?;
            table.triggers[super::trigger::find(table, name)?].oid
        }
        CommentTarget::Object(kind, name) => match (relation(name)?, super::drop::word(*kind)) {
            (relation, _) if relation.index().is_some_and(|index| index.constraint) => {
                return Err(SqlError::unsupported(
                    "DEPENDS ON EXTENSION for the index of a constraint",
                ));
            }
            (relation, word) if names::kind_of(relation) == word => relation.oid(),
            (relation, word) => return Err(super::drop::wrong_kind(word, relation)),
        },
        _ => return Err(SqlError::unsupported("DEPENDS ON EXTENSION for this object")), // not parsed
    };
    authorize::authorize_comment(context, catalog, object, oid).map(|()| oid)
}

/// Returns an object with DEPENDS ON EXTENSION, if it exists. The copy in a partition stays as long as its original.
pub(crate) fn declared(catalog: &Catalog, database: u32, oid: u32) -> Option<Object> {
    let table = match catalog.relation_by_oid(oid) {
        Some(Relation::Index(table, _)) => table,
        Some(_) => return Some(Object::Relation(oid)),
        None if catalog.routine(oid).is_some() => return Some(Object::Routine(oid)),
        None => catalog.table_of_part(database, oid)?,
    };
    table.original_of(oid).is_none().then_some(Object::Part(table.oid, oid))
}

/// Returns the objects whose definitions name a type, a function or a kind of index of an extension.
pub(crate) fn dependents(catalog: &Catalog, extension: &ExtensionDescriptor) -> Vec<Object> {
    let members = Members(&extension.name);
    let database = extension.database;
    let mut all = Vec::new();
    for table in catalog.tables_and_views(database) {
        members.add_parts(table, catalog, &mut all);
    }
    let views = catalog.queries(database).filter(|view| {
        members.are_in(&view.query)
            || view.columns.iter().any(|column| members.has(column.ty.oid()))
    });
    all.extend(views.map(|view| Object::Relation(view.oid)));

    // Add the routines that use a member in their signature, defaults or body.
    let routines = catalog.routines(database).filter(|routine| {
        members.has(routine.returns.oid())
            || routine.form.parts().any(|oid| members.has(oid))
            || routine.standard_body().is_some_and(|body| members.are_in(&body))
            || routine.parameters.iter().any(|parameter| {
                members.has(parameter.ty.oid())
                    || parameter.default.iter().any(|text| members.are_in(text))
            })
    });
    all.extend(routines.map(|routine| Object::Routine(routine.oid)));

    // Add the types that are based on a member. Of a composite type, add only the fields.
    for descriptor in catalog.types(database).map(|user_type| &user_type.descriptor) {
        let whole = |ty: &DataType| {
            members.has(ty.oid()).then_some(Object::Type(descriptor.definition.oid))
        };
        match &descriptor.shape {
            TypeShape::Domain(domain) => all.extend(whole(&domain.base)),
            TypeShape::Range(range) => all.extend(whole(&range.bound)),
            TypeShape::Composite(fields) => {
                let used = fields.iter().zip(0..).filter(|((_, ty), _)| members.has(ty.oid()));
                all.extend(used.map(|(_, at)| Object::Field(descriptor.definition.oid, at)));
            }
            TypeShape::Enum => {}
        }
    }
    all
}

/// Describes the type of a column or the operator class of an index, if it is a member of the extension `used`.
pub(crate) fn used_member(
    context: &ExecContext,
    catalog: &Catalog,
    user: Object,
    used: Object,
) -> Option<String> {
    let scope = shardforge_pg_catalog::scope(context, catalog);
    let extension = catalog
        .extensions(scope.database)
        .find(|extension| used == Object::Extension(extension.oid))?;
    let members = Members(&extension.name);
    match user {
        Object::Column(table, at) => {
            let ty = &catalog.table_by_oid(table)?.columns.get(usize::from(at))?.ty;
            let (element, brackets) =
                ty.element().map_or((ty.clone(), ""), |element| (element, "[]"));
            let name = scope.qualified(&extension.schema, &element.typname());
            members.has(ty.oid()).then(|| format!("type {name}{brackets}"))
        }
        Object::Part(table, oid) => {
            let table = catalog.table_by_oid(table)?;
            let index = catalog.relation_by_oid(oid)?.index()?;
            let class = index.classes(table).find(|class| members.has(class.oid))?;
            Some(scope.described_class(class))
        }
        _ => None, // records no member
    }
}

/// The objects of the extension with a name.
#[derive(Clone, Copy)]
struct Members<'a>(&'a str);

impl Members<'_> {
    fn has(self, oid: u32) -> bool {
        extension_of(oid) == Some(self.0)
    }

    /// Whether a text names one of the types, or a function whose name only the extension has.
    fn are_in(self, stored: &StoredSql) -> bool {
        let resolved = &stored.resolved;
        let mut is_found = false;
        respelled(&stored.text, &BTreeMap::new(), |part| {
            is_found |= match part {
                TextPart::Function(name) if !resolved.routines.contains_key(&call_key(name)) => {
                    let all = candidates(&name.name().text);
                    !all.is_empty() && all.iter().all(|def| self.has(def.oid))
                }
                TextPart::Type(name) if !resolved.types.contains_key(&type_key(name)) => {
                    DataType::from_sql_name(&name.name().text, &[])
                        .is_ok_and(|ty| self.has(ty.oid()))
                }
                _ => false, // names nothing that is built in
            };
            None
        });
        is_found
    }

    fn are_in_index(self, table: &TableDescriptor, index: &IndexDescriptor) -> bool {
        index.options.stored().any(|text| self.are_in(text))
            || index.classes(table).any(|class| self.has(class.oid))
            || index.options.method_name() == self.0
    }

    /// Adds the parts of a table or view that use them. A partition loses its columns and copies with those of its table.
    fn add_parts(self, table: &TableDescriptor, catalog: &Catalog, all: &mut Vec<Object>) {
        let has_type =
            |at: usize| table.columns.get(at).is_some_and(|column| self.has(column.ty.oid()));
        if table.partitioning.iter().any(|partitioning| {
            self.are_in_index(table, &partitioning.key)
                || partitioning.key.ordinals(table).any(has_type)
        }) {
            all.push(Object::Relation(table.oid));
        }
        let has_own_columns = table.parent.is_none() && catalog.table_by_oid(table.oid).is_some();
        for (column, at) in table.columns.iter().zip(0..) {
            let has_default = column.default.iter().any(|text| self.are_in(text));
            if self.has(column.ty.oid()) || has_default && column.is_computed() {
                all.extend(has_own_columns.then_some(Object::Column(table.oid, at)));
            } else if has_default {
                all.push(Object::Default(table.oid, at));
            }
        }
        let checks =
            table.checks.iter().filter(|check| self.are_in(&check.expr)).map(|check| check.oid);
        let indexes = table.indexes.iter().filter(|index| {
            self.are_in_index(table, index) && !index.ordinals(table).any(has_type)
        });
        let triggers = table
            .triggers
            .iter()
            .filter(|trigger| trigger.condition.iter().any(|text| self.are_in(text)));
        let parts =
            checks.chain(indexes.map(|index| index.oid)).chain(triggers.map(|trigger| trigger.oid));
        all.extend(
            parts
                .filter(|oid| table.original_of(*oid).is_none())
                .map(|oid| Object::Part(table.oid, oid)),
        );
    }
}
