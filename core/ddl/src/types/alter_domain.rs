//! ALTER DOMAIN for defaults and constraints.
//!
//! Each table with a column of the domain is locked and gets a new version. So no writer can still use the old definition.

use std::rc::Rc;

use crate::common::definition_size::DefinitionSize;
use crate::common::{comment_rows, default, lock, names};
use crate::table::backfill;
use crate::table::check::{CheckDraft, has_constraint};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::planned::PlanFacts;
use shardforge_kv::replica::request::LockMode;
use shardforge_parser::ast::{DomainChange, Name, ObjectName};
use shardforge_planner::bind::{StoredKind, bind_stored};
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::{DomainDefinition, TypeDescriptor, TypeShape};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::store::rows::{self, Locked};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// What the stored values must satisfy.
enum Demand {
    Nothing,
    NotNull,
    Check(Box<Expr>),
}

pub(crate) async fn alter(
    name: &ObjectName,
    change: &DomainChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let locked = lock_type(name, context).await?;
    let TypeShape::Domain(old) = &locked.value.shape else {
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("{name} is not a domain")));
    };

    // Change the definition. `demand` is what the stored values must now satisfy.
    let oid = locked.value.definition.oid;
    let mut new = old.clone();
    let demand = apply(&mut new, &name.name().text, change, context).await?;
    let catalog = context.open.catalog().await?;
    let owner = Box::new(context.as_owner(&catalog, locked.value.owner));

    // `Some(true)` marks a column that has the domain in a field or an element, `Some(false)` one of the domain.
    let usage = |column: &ColumnDescriptor| {
        is_in_field(&catalog, &column.ty, oid)
            .then_some(true)
            .or_else(|| is_in_array(&catalog, column.rules.domain, oid))
    };
    let tables = catalog
        .tables(context.facts.database.oid)
        .filter(|table| table.columns.iter().any(|column| usage(column).is_some()));

    // Lock each table that uses the domain, verify its values, and give it a new version.
    for table in Vec::from_iter(tables.map(|table| table.oid)) {
        let find = |catalog: &Catalog| Ok(catalog.table_by_oid(table).cloned());
        let Some(table) = lock::bind(context, find).await? else { continue };
        let mut next =
            TableDescriptor { version: table.value.version + 1, ..(*table.value).clone() };
        let mut size = DefinitionSize::default();
        for (at, column) in next.columns.iter_mut().enumerate() {
            match (usage(column), &demand) {
                (None, _) | (_, Demand::Nothing) => {}
                (Some(true), _) => return Err(in_use(name, &table.value, at)),
                (Some(false), _) => verify(&table.value, at, &demand, &owner).await?,
            }
            // A column without a default of its own follows the default of the domain.
            if column.rules.domain == Some(oid) && column.generated.is_none() {
                if column.default == old.default && !column.repeats_default {
                    column.default.clone_from(&new.default);
                    size.add_column(column)?;
                } else {
                    column.keep_default(new.default.as_ref());
                }
            }
        }
        rows::replace(&context.open.txn, &table, &next).await?;
        context.open.catalog_changed();
        context.pause_if_spent().await;
    }
    replace(
        &locked,
        &TypeDescriptor { shape: TypeShape::Domain(new), ..(*locked.value).clone() },
        context,
    )
    .await
}

/// Locks a type against other changes and against new objects that use it.
pub(crate) async fn lock_type(
    name: &ObjectName,
    context: &ExecContext,
) -> Result<Locked<TypeDescriptor>, SqlError> {
    let find = |catalog: &Catalog| names::find_type(context, catalog, name);
    let locked = lock::bind(context, find).await?.ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
    })?;
    context
        .open
        .txn
        .lock_object(locked.value.definition.oid, LockMode::Exclusive, context.facts.wait)
        .await?;
    lock::see_dependents(context).await.map(|()| locked)
}

/// Stores the new definition of a type.
pub(crate) async fn replace(
    old: &Locked<TypeDescriptor>,
    new: &TypeDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    rows::replace(&context.open.txn, old, new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Returns the error 0A000 for a column that prevents the change of a type.
fn in_use(name: &ObjectName, table: &TableDescriptor, at: usize) -> SqlError {
    let message = format!(
        "cannot alter type \"{}\" because column \"{}.{}\" uses it",
        name.name(),
        table.name,
        table.columns[at].name
    );
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

/// Whether the domain `wanted` restricts a field within a type.
fn is_in_field(catalog: &Catalog, ty: &DataType, wanted: u32) -> bool {
    match ty {
        DataType::Row(row) => {
            row.rules.iter().any(|rules| is_in_array(catalog, rules.domain, wanted).is_some())
                || row.types().any(|field_type| is_in_field(catalog, field_type, wanted))
        }
        DataType::Range(range) => is_in_array(catalog, range.domain, wanted).is_some(),
        DataType::Array(element) => is_in_field(catalog, element, wanted),
        _ => false, // has no fields
    }
}

/// Whether the domain `wanted` restricts the elements of `domain`, or else its values. `None` if it does neither.
fn is_in_array(catalog: &Catalog, mut domain: Option<u32>, wanted: u32) -> Option<bool> {
    let mut is_array = false;
    // A domain is based on an older one, so the chain ends.
    loop {
        let descriptor = &catalog.type_by_oid(domain?)?.descriptor;
        is_array |= domain != Some(descriptor.definition.oid);
        if descriptor.definition.oid == wanted {
            return Some(is_array);
        }
        let TypeShape::Domain(inner) = &descriptor.shape else { return None };
        domain = inner.rules.domain;
    }
}

async fn apply(
    domain: &mut DomainDefinition,
    name: &str,
    change: &DomainChange,
    context: &ExecContext,
) -> Result<Demand, SqlError> {
    // The constraints of a domain are bound as those of a table with one column.
    let collation = context.open.catalog().await?.domain_collation(domain.rules.domain);
    let table = Rc::new(TableDescriptor {
        checks: domain.checks.clone(),
        ..DomainDefinition::table_for(name, &domain.base, collation)
    });
    let find = |check: &Name| {
        table.checks.iter().position(|stored_check| stored_check.name == check.text).ok_or_else(
            || {
                let message = format!("constraint \"{check}\" of domain \"{name}\" does not exist");
                SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
            },
        )
    };

    // The new name of a constraint must be free.
    if let DomainChange::Add(Some(new), _) | DomainChange::Rename(_, new) = change
        && find(new).is_ok()
    {
        let message = format!("constraint \"{new}\" for domain \"{name}\" already exists");
        return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
    }
    let mut validated = None;
    match change {
        DomainChange::Default(None) => domain.default = None,
        DomainChange::Default(Some(expr)) => {
            let column = ColumnDescriptor { rules: domain.rules, ..table.columns[0].clone() };
            domain.default = default::of_column(expr, &column, None, context).await?
        }
        DomainChange::NotNull(is_set) => {
            domain.not_null = *is_set;
            return Ok(if *is_set { Demand::NotNull } else { Demand::Nothing });
        }
        DomainChange::Add(given, clause) => {
            let chosen = || {
                names::choose_unless(name, "", "check", |candidate: &str| {
                    has_constraint(&table, candidate)
                })
            };
            let draft = CheckDraft::new(
                Some(given.as_ref().map_or_else(chosen, |given_name| given_name.text.clone())),
                clause,
                0,
            );
            domain.checks.push(draft.describe(context.new_number().await?, &table, context)?);
            validated = (!clause.not_valid).then_some(table.checks.len());
        }
        DomainChange::Drop(check, if_exists) => match find(check) {
            Ok(at) => {
                let oid = domain.checks.remove(at).oid;
                comment_rows::remove_on(context, &*context.open.catalog().await?, oid).await?
            }
            Err(error) => names::skip_or_fail(context, error, *if_exists)?,
        },
        DomainChange::Rename(check, to) => domain.checks[find(check)?].name.clone_from(&to.text),
        DomainChange::Validate(check) => validated = Some(find(check)?),
    }

    // The caller checks the stored values against a constraint that becomes valid.
    let Some(at) = validated else { return Ok(Demand::Nothing) };
    domain.checks[at].valid = true;
    let facts = PlanFacts::of(context).await?;
    Ok(Demand::Check(Box::new(
        bind_stored(&domain.checks[at].expr, StoredKind::Check(&table), &facts)?.0,
    )))
}

/// Checks the stored values of a column. The condition runs as the owner of the domain, not as that of the table.
async fn verify(
    table: &Rc<TableDescriptor>,
    at: usize,
    demand: &Demand,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let access = TableAccess::new(Rc::clone(table));
    let report = context.report_progress(LongOperation::Validate, table.oid);
    let mut rows = backfill::Rows::new(&access, &report);
    let column = &table.columns[at].name;
    while let Some(batch) = rows.next(context).await? {
        for found in batch {
            let row = access.decode_some(&found.row, &[at])?;
            let (fails, state, what) = match demand {
                Demand::Check(condition) => {
                    let value = Evaluator::of(context).value(condition, &row[at..=at]).await?;
                    (
                        value.as_bool() == Some(false),
                        sqlstate::CHECK_VIOLATION,
                        "values that violate the new constraint",
                    )
                }
                Demand::NotNull | Demand::Nothing => {
                    (row[at].is_null(), sqlstate::NOT_NULL_VIOLATION, "null values")
                }
            };
            if fails {
                let message =
                    format!("column \"{column}\" of table \"{}\" contains {what}", table.name);
                return Err(SqlError::new(state, message).column(&table.name, column));
            }
        }
    }
    Ok(())
}
