//! The statements that routines, operators, casts, collations and the objects of text search have in common.

use crate::common::lock::{self, Lockable};
use crate::common::names;
use crate::routine::function;
use crate::types::linguistic;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::run::Pending;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{ObjectChange, RoutineKind, RoutineName};
use shardforge_pg_catalog::scope;
use shardforge_planner::bind::{repeats_function, repeats_operator, resolve_reference, rules_of};
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::cast::CastDescriptor;
use shardforge_planner::catalog::collation::CollationDescriptor;
use shardforge_planner::catalog::defined::{DeclaredType, DefinedObject, SummaryChange};
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::operator::OperatorDescriptor;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_planner::catalog::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows::{self, Locked};

/// The rules for the names of one kind of object.
pub(crate) trait Definable: DefinedObject + Lockable {
    /// Whether an extension has a member with the same name and types.
    fn repeats_member(&self, _extension: &str) -> bool {
        false
    }

    /// Returns the error for a new object whose name is in use.
    fn already_exists(&self) -> SqlError {
        let object = self.summary();
        let message = format!(
            "{} \"{}\" already exists in schema \"{}\"",
            object.word, object.name, object.schema
        );
        SqlError::new(sqlstate::DUPLICATE_OBJECT, message)
    }
}

impl Definable for CollationDescriptor {}
impl Definable for ConfigurationDescriptor {}
impl Definable for DictionaryDescriptor {}

impl Definable for RoutineDescriptor {
    fn repeats_member(&self, extension: &str) -> bool {
        repeats_function(self, extension)
    }

    fn already_exists(&self) -> SqlError {
        let message = format!("function \"{}\" already exists with same argument types", self.name);
        SqlError::new(sqlstate::DUPLICATE_FUNCTION, message)
    }
}

impl Definable for OperatorDescriptor {
    fn repeats_member(&self, extension: &str) -> bool {
        repeats_operator(self, extension)
    }

    fn already_exists(&self) -> SqlError {
        SqlError::new(
            sqlstate::DUPLICATE_FUNCTION,
            format!("operator {} already exists", self.name),
        )
    }
}

impl Definable for CastDescriptor {
    fn already_exists(&self) -> SqlError {
        let message =
            format!("cast from type {} to type {} already exists", self.source.ty, self.target.ty);
        SqlError::new(sqlstate::DUPLICATE_OBJECT, message)
    }
}

/// Evaluates an expression in which `$kind` is the descriptor type of an address. Other addresses yield `$other`.
macro_rules! with_kind {
    ($address:expr, $kind:ident => $body:expr, $other:expr) => {
        with_kind!(@arms $address, $kind, $body, $other;
            Routine RoutineDescriptor, Operator OperatorDescriptor, Cast CastDescriptor,
            Collation CollationDescriptor, Configuration ConfigurationDescriptor,
            Dictionary DictionaryDescriptor)
    };
    (@arms $address:expr, $kind:ident, $body:expr, $other:expr; $($variant:ident $descriptor:ty),+) => {
        match $address {
            $(ObjectAddress::$variant(_) => {
                type $kind = $descriptor;
                $body
            })+
            _ => $other,
        }
    };
}

/// Stores a new object. Fails if its name is in use.
pub(crate) async fn insert<D: Definable>(new: &D, context: &ExecContext) -> Result<(), SqlError> {
    context.open.change_catalog()?;
    let catalog = context.open.catalog().await?;
    let summary = new.summary();
    let key = new.key();
    let is_taken = catalog
        .all_defined::<D>(summary.database)
        .any(|other| other.summary().name == summary.name && other.key() == key);
    let mut extensions =
        catalog.extensions(summary.database).filter(|extension| extension.schema == summary.schema);
    if is_taken || extensions.any(|extension| new.repeats_member(&extension.name)) {
        return Err(new.already_exists());
    }
    match rows::insert_described(&context.open.txn, new).await {
        Err(TxnError::Duplicate { .. }) => return Err(new.already_exists()),
        other => other?,
    }
    context.open.catalog_changed();
    Ok(())
}

/// Replaces an object by one that may have another name.
pub(crate) async fn replace<D: Definable>(
    old: &Locked<D>,
    new: &D,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if old.value.key() != new.key() {
        rows::delete(&context.open.txn, old).await?;
        return insert(new, context).await;
    }
    rows::replace(&context.open.txn, old, new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Locks the object whose OID `find` returns. After a wait, `find` is called again.
pub(crate) async fn lock<D: Definable>(
    find: &dyn Fn(&Catalog) -> Result<u32, SqlError>,
    context: &ExecContext,
) -> Result<Option<Locked<D>>, SqlError> {
    lock::bind(context, |catalog| Ok(catalog.defined::<D>(find(catalog)?).cloned())).await
}

/// Locks the object that a statement names.
pub(crate) async fn lock_named<D: Definable>(
    name: &RoutineName,
    context: &ExecContext,
) -> Result<Option<Locked<D>>, SqlError> {
    lock(&|catalog| Ok(find(name, context, catalog)?.oid()), context).await
}

/// A locked descriptor of any kind.
pub(crate) trait Removable {
    /// Removes its row.
    fn remove<'a>(&'a self, context: &'a ExecContext) -> Pending<'a, ()>;
}

impl<D: Descriptor> Removable for Locked<D> {
    fn remove<'a>(&'a self, context: &'a ExecContext) -> Pending<'a, ()> {
        Box::pin(async move { Ok(rows::delete(&context.open.txn, self).await?) })
    }
}

/// Locks an object for its removal. Returns `None` if it does not exist any more.
pub(crate) async fn lock_removable(
    address: ObjectAddress,
    context: &ExecContext,
) -> Result<Option<Box<dyn Removable>>, SqlError> {
    let find = |_: &Catalog| Ok(address.oid());
    Ok(with_kind!(address, Kind => {
        let locked = Box::pin(lock::<Kind>(&find, context)).await?;
        locked.map(|locked| -> Box<dyn Removable> { Box::new(locked) })
    }, None))
}

/// Removes all these objects of a database that is dropped.
pub(crate) async fn remove_all(
    catalog: &Catalog,
    database: u32,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let places = catalog.summaries(database).filter_map(|summary| catalog.row_of(summary.address));
    for of_table in Vec::from_iter(places).chunk_by(|one, other| one.0 == other.0) {
        let keys = Vec::from_iter(of_table.iter().map(|(_, key)| key.clone()));
        rows::remove_all(&context.open.txn, of_table[0].0, &keys, context.facts.wait).await?;
    }
    Ok(())
}

/// Changes a name or the owner of an object, if it still exists.
pub(crate) async fn change(
    address: ObjectAddress,
    change: SummaryChange<'_>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    change_found(address, &|_| Ok(address.oid()), change, context).await
}

/// Does the same for the object whose OID `find` returns. It has the kind of `address`.
async fn change_found(
    address: ObjectAddress,
    find: &dyn Fn(&Catalog) -> Result<u32, SqlError>,
    change: SummaryChange<'_>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    async fn of_kind<D: Definable>(
        find: &dyn Fn(&Catalog) -> Result<u32, SqlError>,
        change: SummaryChange<'_>,
        context: &ExecContext,
    ) -> Result<(), SqlError> {
        let Some(locked) = lock::<D>(find, context).await? else { return Ok(()) };
        let mut new = D::clone(&locked.value);
        new.change(change);
        replace(&locked, &new, context).await
    }
    with_kind!(address, Kind => Box::pin(of_kind::<Kind>(find, change, context)).await, Ok(()))
}

/// OWNER TO, RENAME TO and SET SCHEMA.
pub(crate) async fn alter(
    name: &RoutineName,
    change: &ObjectChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let address = match (find(name, context, &catalog), change) {
        // Scripts give all functions of a schema to one role. PostgreSQL has a similar warning for an index.
        (Err(_), ObjectChange::Owner(role))
            if let Some((_, extension)) = function::member(name, context, &catalog) =>
        {
            names::role(context, &catalog, role)?;
            let message =
                format!("cannot change owner of function {} of extension {extension}", name.name);
            context.notice(
                shardforge_sql::protocol::NoticeSeverity::Warning,
                SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message),
            );
            return Ok(());
        }
        (found, _) => found?,
    };
    let change = match change {
        ObjectChange::Owner(role) => {
            SummaryChange::Owner(names::role(context, &catalog, role)?.oid)
        }
        ObjectChange::Rename(to) => SummaryChange::Name(&to.text),
        ObjectChange::Schema(to) => {
            names::hold_schema(context, &to.text).await?;
            SummaryChange::Schema(&to.text)
        }
        _ => return Err(SqlError::unsupported("this change of a function")), // not parsed
    };
    change_found(address, &|catalog| Ok(find(name, context, catalog)?.oid()), change, context).await
}

/// Returns the types of the inputs in a name.
pub(crate) fn input_types(
    name: &RoutineName,
    scope: CatalogScope<'_>,
) -> Result<Vec<DeclaredType>, SqlError> {
    let inputs = name.parameters.iter().flatten().filter(|parameter| parameter.mode.is_input());
    inputs
        .map(|input| {
            let ty = resolve_reference(&input.ty, &scope)?;
            Ok(DeclaredType { ty, domain: rules_of(&input.ty, &scope).domain })
        })
        .collect()
}

/// Returns the object that a statement names, or `None` if there is none. Fails if a type in the name does not exist.
pub(crate) fn lookup(
    name: &RoutineName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Option<ObjectAddress>, SqlError> {
    let scope = scope(context, catalog);
    let oids = || {
        Ok::<_, SqlError>(Vec::from_iter(input_types(name, scope)?.iter().map(DeclaredType::oid)))
    };
    Ok(match name.kind {
        RoutineKind::Function
        | RoutineKind::Procedure
        | RoutineKind::Routine
        | RoutineKind::Aggregate => function::lookup(name, context, catalog)?
            .map(|routine| ObjectAddress::Routine(routine.oid)),
        RoutineKind::Operator => {
            let oids = oids()?;
            let mut all = scope.operators(&name.name).into_iter();
            let found = all.find(|operator| operator.declared_oids().eq(oids.iter().copied()));
            found.map(|operator| ObjectAddress::Operator(operator.oid))
        }
        RoutineKind::Cast => {
            let oids = oids()?;
            let found = catalog.casts(scope.database).find(|cast| oids == cast.declared_oids());
            found.map(|cast| ObjectAddress::Cast(cast.oid))
        }
        RoutineKind::Collation | RoutineKind::Configuration | RoutineKind::Dictionary => {
            linguistic::lookup(name, scope)?
        }
    })
}

/// Returns the object that a statement names. Fails if there is none.
pub(crate) fn find(
    name: &RoutineName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<ObjectAddress, SqlError> {
    lookup(name, context, catalog)?.ok_or_else(|| missing(name, scope(context, catalog)))
}

/// Returns the error for an object that does not exist.
pub(crate) fn missing(name: &RoutineName, scope: CatalogScope<'_>) -> SqlError {
    let types = input_types(name, scope).unwrap_or_default();
    match (name.kind, &types[..]) {
        (kind, _) if kind.is_linguistic() => linguistic::missing(name),
        (RoutineKind::Cast, [from, to]) => {
            let message = format!("cast from type {} to type {} does not exist", from.ty, to.ty);
            SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
        }
        (RoutineKind::Operator, _) => {
            let mut words = Vec::from_iter(types.iter().map(|operand| operand.ty.name()));
            words.insert(words.len().saturating_sub(1), name.name.to_string());
            let message = format!("operator does not exist: {}", words.join(" "));
            SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
        }
        _ => {
            let message = format!(
                "{} {} does not exist",
                function::word(name),
                function::shown(name, &types)
            );
            SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
        }
    }
}
