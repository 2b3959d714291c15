//! ALTER TABLE … ALTER COLUMN.

use std::rc::Rc;

use crate::common::definition::resolve_again;
use crate::common::{default, lock};
use crate::index::keys;
use crate::table::change::{TableChange, owned_sequences};
use crate::table::draft::Draft;
use crate::table::{foreign_key, sequence, storage_options};
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::{self, PlanFacts};
use shardforge_parser::ast::{self, ColumnChange, SequenceOptions, TypeName};
use shardforge_planner::bind::{StoredKind, bind_conversion, bind_default, rules_in};
use shardforge_planner::catalog::collation::{DEFAULT_COLLATION, FIRST_LOCALE};
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use shardforge_planner::catalog::domain_default::default_of;
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// Changes the column at this position.
pub(crate) async fn alter(
    change: &mut TableChange<'_>,
    ordinal: usize,
    what: &ColumnChange,
) -> Result<(), SqlError> {
    let column = change.new.columns[ordinal].clone();
    let is_identity = column.generated.is_some() && !column.is_computed();
    match what {
        ColumnChange::Type { ty, using, collation } => {
            change.check_no_partition_key(ordinal, "alter")?;
            set_type(change, ordinal, ty, collation.as_ref(), using.as_ref()).await?;
        }
        ColumnChange::Default(expr) => {
            check_plain(change, &column, false)?;
            let text = default::of_column(expr, &column, None, change.context).await?;
            change.new.columns[ordinal].default = text;
            let of_domain = default_of(column.rules, &*change.context.open.catalog().await?);
            change.new.columns[ordinal].keep_default(of_domain.as_ref());
        }
        ColumnChange::DropDefault => {
            check_plain(change, &column, true)?;
            change.new.columns[ordinal].reset_default(&*change.context.open.catalog().await?);
        }
        ColumnChange::Setting(setting) => {
            storage_options::set_column(&mut change.new.columns[ordinal], setting, change.context)?
        }
        ColumnChange::NotNull => {
            if column.nullable {
                change.new.columns[ordinal].nullable = false;
                change.not_null.insert(column.id);
            }
        }
        ColumnChange::Nullable => {
            if is_identity {
                return Err(identity_problem(change, &column, sqlstate::SYNTAX_ERROR, "is an"));
            }
            set_nullable(change, ordinal)?;
        }
        ColumnChange::AddIdentity { always, options } => {
            return add_identity(change, ordinal, *always, options).await;
        }
        ColumnChange::SetIdentity { always, options } => {
            if !is_identity {
                let state = sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
                return Err(identity_problem(change, &column, state, "is not an"));
            }
            if let Some(always) = always {
                change.new.columns[ordinal].generated = Some(kind(*always));
            }
            if **options != SequenceOptions::default() {
                change_sequences(change, &column, options).await?;
            }
        }
        ColumnChange::DropIdentity { if_exists } => {
            if !is_identity {
                let state = sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
                let problem = identity_problem(change, &column, state, "is not an");
                return skip(change, problem, *if_exists);
            }
            // The sequence of an identity column is removed with the identity.
            change.remove_sequences(ordinal, false).await?;
            let column = &mut change.new.columns[ordinal];
            (column.generated, column.default) = (None, None);
        }
        ColumnChange::DropExpression { if_exists } => {
            if !column.is_computed() {
                return skip(change, not_computed(change, &column), *if_exists);
            }
            // The stored values stay, and the column becomes a plain one.
            let column = &mut change.new.columns[ordinal];
            (column.generated, column.default) = (None, None);
        }
    }
    Ok(())
}

fn set_nullable(change: &mut TableChange<'_>, ordinal: usize) -> Result<(), SqlError> {
    for index in change
        .new
        .indexes
        .iter()
        .filter(|index| index.declared_keys(&change.new).any(|key| usize::from(key) == ordinal))
    {
        let what = if index.is_declared_key() {
            "a primary key"
        } else if change.new.tuning.replica == Some(('i', index.oid)) {
            "index used as replica identity"
        } else {
            continue;
        };
        let message = format!("column \"{}\" is in {what}", change.new.columns[ordinal].name);
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    change.new.columns[ordinal].nullable = true;
    Ok(())
}

fn not_computed(change: &TableChange<'_>, column: &ColumnDescriptor) -> SqlError {
    let name = &column.name;
    let table = &change.new.name;
    let message =
        format!("column \"{name}\" of relation \"{table}\" is not a stored generated column");
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn kind(always: bool) -> Generated {
    if always { Generated::Always } else { Generated::ByDefault }
}

/// Returns an error about the identity of a column. `verb` is `is an` or `is not an`.
fn identity_problem(
    change: &TableChange<'_>,
    column: &ColumnDescriptor,
    state: shardforge_base::error::SqlState,
    verb: &str,
) -> SqlError {
    let name = &column.name;
    let table = &change.new.name;
    let message = format!("column \"{name}\" of relation \"{table}\" {verb} identity column");
    SqlError::new(state, message)
}

/// Sends an error as a notice if the statement has IF EXISTS.
fn skip(change: &TableChange<'_>, problem: SqlError, if_exists: bool) -> Result<(), SqlError> {
    if !if_exists {
        return Err(problem);
    }
    let notice = SqlError::new(sqlstate::SUCCESS, format!("{}, skipping", problem.message));
    change.context.notice(NoticeSeverity::Notice, notice);
    Ok(())
}

/// Fails if the default of a column belongs to GENERATED. `drops` is set for DROP DEFAULT.
fn check_plain(
    change: &TableChange<'_>,
    column: &ColumnDescriptor,
    drops: bool,
) -> Result<(), SqlError> {
    if column.generated.is_none() {
        return Ok(());
    }
    if column.is_computed() {
        let message = format!(
            "column \"{}\" of relation \"{}\" is a generated column",
            column.name, change.new.name
        );
        let error = SqlError::new(sqlstate::SYNTAX_ERROR, message);
        let hint = "Use ALTER TABLE ... ALTER COLUMN ... DROP EXPRESSION instead.";
        return Err(if drops { error.hint(hint) } else { error });
    }
    let error = identity_problem(change, column, sqlstate::SYNTAX_ERROR, "is an");
    let hint = "Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead.";
    Err(if drops { error.hint(hint) } else { error })
}

async fn add_identity(
    change: &mut TableChange<'_>,
    ordinal: usize,
    always: bool,
    options: &SequenceOptions,
) -> Result<(), SqlError> {
    let column = change.new.columns[ordinal].clone();
    let name = &column.name;
    let table = &change.new.name;
    let problem = match (&column.generated, column.nullable, &column.default) {
        (Some(Generated::Always | Generated::ByDefault), ..) => "is already an identity column",
        (_, true, _) => "must be declared NOT NULL before identity can be added",
        (_, _, Some(_)) => "already has a default value",
        (_, false, None) => "",
    };
    if !problem.is_empty() {
        let message = format!("column \"{name}\" of relation \"{table}\" {problem}");
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let catalog = change.context.open.catalog().await?;
    let mut draft = Draft::extending(change.context, &catalog, change.new.clone());
    let default = draft.owned_sequence(&column, options).await?;
    let described = &mut draft.table.columns[ordinal];
    (described.default, described.generated) = (Some(default), Some(kind(always)));
    change.extend(draft).await
}

/// Changes the sequence of an identity column.
async fn change_sequences(
    change: &TableChange<'_>,
    column: &ColumnDescriptor,
    options: &SequenceOptions,
) -> Result<(), SqlError> {
    let catalog = change.context.open.catalog().await?;
    for owned in owned_sequences(&catalog, change.new.oid, column.id) {
        let find = |catalog: &Catalog| Ok(catalog.sequence_by_oid(owned.oid).map(Rc::clone));
        if let Some(locked) = lock::bind(change.context, find).await? {
            sequence::change(options, &locked, change.context).await?;
        }
    }
    Ok(())
}

async fn set_type(
    change: &mut TableChange<'_>,
    ordinal: usize,
    name: &TypeName,
    collation: Option<&ast::ObjectName>,
    using: Option<&ast::Expr>,
) -> Result<(), SqlError> {
    // Check that the column can get the new type, and bind the expression that converts its values.
    let to = planned::data_type(name, change.context).await?;
    let before = Rc::new(change.new.clone());
    let column = &before.columns[ordinal];
    check_conversion(column, &to, using)?;
    check_users(change, ordinal).await?;
    let facts = PlanFacts::of(change.context).await?;
    let old = change.old.value.columns.iter().position(|old| old.id == column.id);
    let Some(old) = old else {
        return Err(SqlError::unsupported("a type change of a new column"));
    };
    let rules = rules_in(name, &facts);
    let value = match column.is_computed() {
        true => Expr::Const(Datum::Null, to.clone()), // computed again
        false => bind_conversion(&change.old.value, old, &to, rules, using, &facts)?,
    };

    // The default must be castable to the new type.
    if let (false, Some(text)) = (column.is_computed(), &column.default) {
        bind_default(text, &to, &column.name, &facts).map_err(|_| {
            let message = format!(
                "default for column \"{}\" cannot be cast automatically to type {}",
                column.name,
                to.base_name()
            );
            SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
        })?;
    }

    // The sequence of an identity column gets the new type too.
    if column.generated.is_some() && !column.is_computed() {
        if !matches!(to, DataType::Int2 | DataType::Int4 | DataType::Int8) {
            let message = "identity column type must be smallint, integer, or bigint";
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        let options = SequenceOptions { ty: Some(name.clone()), ..SequenceOptions::default() };
        change_sequences(change, column, &options).await?;
    }
    let is_plain = is_column(&value, old);
    let keeps_rules = rules == column.rules || rules == TypeRules::default();

    // Change the descriptor of the column.
    change.new.columns[ordinal].rules = rules;
    if column.follows_domain(&facts.catalog) {
        change.new.columns[ordinal].reset_default(&facts.catalog);
    } else {
        change.new.columns[ordinal].keep_default(default_of(rules, &facts.catalog).as_ref());
    }
    change.context.open.catalog().await?;
    change.new.columns[ordinal].ty = to.clone();
    storage_options::retype(&mut change.new.columns[ordinal], collation, change.context)?;
    // The order and the case of letters decide indexes and constraints.
    let orders = [column, &change.new.columns[ordinal]].map(|descriptor| {
        let collation = descriptor.tuning.collation.filter(|oid| *oid != DEFAULT_COLLATION);
        let has_default = change.context.facts.database.collation.is_some();
        let order = collation.filter(|oid| has_default || FIRST_LOCALE <= *oid);
        (order, facts.catalog.has_ascii_case(collation))
    });

    // Rewrite and check the rows, unless their bytes, rules and order stay the same.
    if !(keeps_bytes(&column.ty, &to) && is_plain && keeps_rules && orders[0] == orders[1]) {
        change.converts = true;
        change.values[ordinal] = value;
        change.not_null.extend((!column.nullable).then_some(column.id));
        let reads = change.new.checks.iter().filter(|check| check.columns.contains(&column.id));
        change.checks.extend(reads.filter(|check| check.valid).map(|check| check.oid));
    }
    // The table of a partition checks the foreign keys of all its partitions.
    if !(is_plain && keeps_rules && keeps_bytes(&column.ty, &to)) && before.parent.is_none() {
        change.converted.push(column.name.clone());
    }

    // Check the foreign keys, and resolve the expressions and indexes that use the column again.
    check_references(change, column).await?;
    change.context.open.catalog().await?;
    resolve_users(change, &before, ordinal)?;
    keys::retype(&before, &mut change.new, ordinal, change.context)
}

/// Fails if a column cannot have a type, or cannot get its values from `USING`.
fn check_conversion(
    column: &ColumnDescriptor,
    to: &DataType,
    using: Option<&ast::Expr>,
) -> Result<(), SqlError> {
    if to.is_transient() {
        let message = format!("column \"{}\" has pseudo-type {}", column.name, to.name());
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    if column.is_computed() && using.is_some() {
        return Err(SqlError::unsupported("USING for a generated column"));
    }
    Ok(())
}

/// Resolves the constraints that read a column, and its own expression, for its new type.
fn resolve_users(
    change: &mut TableChange<'_>,
    before: &Rc<TableDescriptor>,
    ordinal: usize,
) -> Result<(), SqlError> {
    let table = Rc::new(change.new.clone());
    let context = change.context;
    let column = &mut change.new.columns[ordinal];
    for check in change.new.checks.iter_mut().filter(|check| check.columns.contains(&column.id)) {
        check.expr = resolve_again(&check.expr, before, StoredKind::Check(&table), context)?.0;
    }
    let statistics =
        change.new.tuning.statistics.iter_mut().filter(|object| object.reads(column.id));
    for text in statistics.flat_map(|object| &mut object.expressions) {
        *text = resolve_again(text, before, StoredKind::Key(&table), context)?.0;
    }
    if let (true, Some(expression)) = (column.is_computed(), &mut column.default) {
        *expression =
            resolve_again(expression, before, StoredKind::Computed(&table, ordinal), context)?.0;
    }
    Ok(())
}

/// Fails if the foreign keys of a column cannot have its new type.
async fn check_references(
    change: &TableChange<'_>,
    old: &ColumnDescriptor,
) -> Result<(), SqlError> {
    let id = old.id;
    let table = &change.new;
    let catalog = change.context.open.catalog().await?;
    let outgoing_keys = table.foreign_keys.iter().filter(|key| key.columns.contains(&id));
    for key in outgoing_keys {
        if let Some(parent) = catalog.table_by_oid(key.table) {
            let parent = if parent.oid == table.oid { table } else { &**parent };
            foreign_key::check_columns(table, parent, key)?;
        }
    }
    for (other, at) in change.references_to(Some(id), None).await? {
        let other = if other.oid == table.oid { table } else { &*other };
        if let Some(key) = other.foreign_keys.get(at) {
            foreign_key::check_columns(other, table, key)?;
            collation::check_reference(table, key, &catalog)?;
        }
        let rule = |column: &ColumnDescriptor| catalog.equality_rule(column.tuning.collation);
        if rule(old).is_some() && rule(old) != table.column_by_id(id).and_then(rule) {
            return Err(SqlError::unsupported(
                "a change of the nondeterministic collation of a referenced column",
            )
            .hint("Drop the foreign key first."));
        }
    }
    Ok(())
}

/// Whether an expression is a column, perhaps with a cast.
fn is_column(value: &Expr, column: usize) -> bool {
    match value {
        Expr::Column(at) => *at == column,
        Expr::Cast { expr, .. } => is_column(expr, column),
        _ => false, // changes the value
    }
}

/// Whether every stored value of type `from` is the same value of type `to`, in rows and in keys.
fn keeps_bytes(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Varchar(_) | DataType::Text, DataType::Text | DataType::Varchar(None)) => true,
        (DataType::Varchar(Some(from)), DataType::Varchar(Some(to))) => from <= to,
        (DataType::Numeric { .. }, DataType::Numeric { precision: None }) => true,
        (
            DataType::Numeric { precision: Some((from, scale)) },
            DataType::Numeric { precision: Some((to, same)) },
        ) => scale == same && from <= to,
        _ => from == to, // any other conversion may change the bytes
    }
}

/// Fails if another object depends on the type of a column.
async fn check_users(change: &TableChange<'_>, ordinal: usize) -> Result<(), SqlError> {
    let column = &change.new.columns[ordinal];
    if let Some(user) = change.computed_from(ordinal).await?.first() {
        let message = "cannot alter type of a column used by a generated column";
        let user = &change.new.columns[*user].name;
        let detail = format!("Column \"{}\" is used by generated column \"{user}\".", column.name);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(detail));
    }
    if let Some(view) = change.views_of(ordinal).await?.first() {
        let message = "cannot alter type of a column used by a view or rule";
        let detail =
            format!("rule _RETURN on view {} depends on column \"{}\"", view.name, column.name);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(detail));
    }
    if let Some((_, user)) = change.routines_of(ordinal).await?.first() {
        let message = "cannot alter type of a column used by a function or procedure";
        let detail = format!("{user} depends on column \"{}\"", column.name);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(detail));
    }
    if change.new.triggers.iter().any(|trigger| trigger.uses.contains(&column.id)) {
        let message = "cannot alter type of a column used in a trigger definition";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    if let Some(policy) = change.policy_of(ordinal).await? {
        let message = "cannot alter type of a column used in a policy definition";
        let detail = format!("{policy} depends on column \"{}\"", column.name);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(detail));
    }
    Ok(())
}
