//! The keys and options of a new index.

use std::rc::Rc;

use crate::common::definition::{Defined, resolve, resolve_again};
use crate::index::vector_index;
use crate::parameters;
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{CreateIndex, IndexElement, KeyOptions, Name, SourceExpr};
use shardforge_parser::parse_expression;
use shardforge_pg_catalog::index_methods;
use shardforge_planner::bind::{StoredKind, check_collatable, key_collation, named_class};
use shardforge_planner::catalog::collation::DEFAULT_COLLATION;
use shardforge_planner::catalog::descriptor::{IndexColumn, IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::index::{FIRST_EXPRESSION, IndexOptions, overlap_function};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::operator_class::{OperatorClass, compared_as};
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_planner::catalog::tuning::IndexTuning;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RELATION_ARRAYS;
use shardforge_value::types::type_table::oid;

/// The hint for a type without a default operator class.
pub(crate) const CLASS_HINT: &str = "You must specify an operator class for the index or define a default operator class for the data type.";

/// Returns the keys and options of CREATE INDEX.
pub(crate) fn describe(
    create: &CreateIndex,
    table: &Rc<TableDescriptor>,
    context: &ExecContext,
) -> Result<(Vec<IndexColumn>, IndexOptions), SqlError> {
    let method = create.method.as_ref().map_or("btree", |name| &name.text);
    check_method(method, create, context)?;
    let mut options = key_options(table, method, &create.key)?;
    options.method = (method != "btree").then(|| method.to_owned());
    let is_constraint = create.unique || !create.key.operators.is_empty();
    let columns =
        describe_keys(&create.columns, method, is_constraint, table, &mut options, context)?;
    if create.unique {
        let plain =
            columns.iter().filter_map(|key| Some(&table.columns.get(usize::from(key.column))?.ty));
        let mut types = plain.chain(options.expressions.iter().map(|(_, ty)| ty));
        options.omits_weights = types.any(DataType::has_tsquery);
    }
    if let Some(source) = &create.predicate {
        let (stored, (bound, _)) = resolve(source, StoredKind::Predicate(table), context)?;
        check_expression(source, &bound, true, table)?;
        options.uses.extend(stored.columns());
        options.predicate = Some(stored);
    }
    vector_index::check(table, &columns, &options)?;
    if options.vector_class().is_some_and(|class| class.is_default) {
        options.classes = vec![None];
    }
    options.is_inverted = has_terms(table, &columns, &options);
    options.is_covering = is_covering(create.unique, &options);
    Ok((columns, options))
}

/// Fails unless the access method exists and has the features that the index needs.
fn check_method(method: &str, create: &CreateIndex, context: &ExecContext) -> Result<(), SqlError> {
    if !index_methods(&*context.catalog()?, context.facts.database.oid)
        .any(|(_, name)| name == method)
    {
        let message = format!("access method \"{method}\" does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
    }
    let keys = &create.columns;
    // Each feature has the methods that support it, besides `btree`.
    let features: [(_, _, &[&str]); _] = [
        (create.unique, "unique indexes", &[]),
        (!create.key.include.is_empty(), "included columns", &["gist", "spgist"]),
        (1 < keys.len(), "multicolumn indexes", &["bloom", "brin", "gin", "gist"]),
        (!create.key.operators.is_empty(), "exclusion constraints", &["gist", "hash", "spgist"]),
        (keys.iter().any(|key| key.descending), "ASC/DESC options", &[]),
        (keys.iter().any(|key| key.nulls_first), "NULLS FIRST/LAST options", &[]),
    ];
    let lacked = features
        .iter()
        .find(|feature| feature.0 && method != "btree" && !feature.2.contains(&method));
    lacked.map_or(Ok(()), |feature| Err(lacks(method, feature.1)))
}

pub(crate) fn lacks(method: &str, feature: &str) -> SqlError {
    let message = format!("access method \"{method}\" does not support {feature}");
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

/// Resolves a key, and checks its operator class. If that has another equality than the type, a constraint gets the cast of the key.
fn resolve_key(
    key: &IndexElement,
    operator: Option<&mut String>,
    method: &str,
    is_constraint: bool,
    table: &Rc<TableDescriptor>,
    context: &ExecContext,
) -> Result<Defined, SqlError> {
    let defined = resolve(&key.value, StoredKind::Key(table), context)?;
    let (_, (_, ty)) = &defined;
    let class = match &key.class {
        Some(name) => named_class(method, name, &PlanFacts::held(context)?)?,
        None => default_class(method, ty)?,
    };
    let compared = class.check(ty)?;
    operator.map_or(Ok(()), |operator| resolve_operator(operator, class, ty, context))?;
    if is_constraint && class.name == "record_image_ops" {
        return Err(SqlError::unsupported("a constraint with the class record_image_ops")
            .hint("Use the cast of the key to text."));
    }
    let Some(compared) = compared.filter(|_| is_constraint) else { return Ok(defined) };
    let mut cast = key.value.clone();
    cast.text = compared_as(&cast.text, compared);
    resolve(&cast, StoredKind::Key(table), context)
}

fn default_class(method: &str, ty: &DataType) -> Result<&'static OperatorClass, SqlError> {
    OperatorClass::default_of(method, ty).ok_or_else(|| no_default_class(&ty.base_name(), method))
}

/// Returns the keys of an index or of a partitioned table, and adds their expressions to `options`.
/// `method` is the access method. `is_constraint` is true if the keys belong to a constraint.
pub(crate) fn describe_keys(
    keys: &[IndexElement],
    method: &str,
    is_constraint: bool,
    table: &Rc<TableDescriptor>,
    options: &mut IndexOptions,
    context: &ExecContext,
) -> Result<Vec<IndexColumn>, SqlError> {
    let mut columns = Vec::new();
    check_count(keys.len())?;

    for key in keys {
        // Resolve the key, and check that its type can be indexed.
        let operator = options.operators.get_mut(columns.len());
        let (stored, (bound, ty)) =
            resolve_key(key, operator, method, is_constraint, table, context)?;
        if options.has_entries() && !is_shape(options, columns.len(), &ty) || ty.is_transient() {
            check_type(&ty)?;
        }

        // Record the collation only if it differs from that of the column or expression.
        let named = key.collation.as_ref().map(|name| collation::named(name, &ty, context));
        let named = named.transpose().map_err(SqlError::without_position)?;
        if named.is_some() || stored.names_collation() {
            let derived = key_collation(&stored, table, &PlanFacts::held(context)?)
                .map(|collation| collation.unwrap_or(DEFAULT_COLLATION));
            let usual = match bound {
                shardforge_value::expr::Expr::Column(at) => {
                    table.columns[at].tuning.collation.or(Some(DEFAULT_COLLATION))
                }
                _ => derived.clone().ok(),
            };
            let oid = named.map_or(derived, Ok)?;
            options.tuning.collations.extend((Some(oid) != usual).then_some((columns.len(), oid)));
        }
        // An expression is stored in the options. The key refers to it by a number from `FIRST_EXPRESSION` on.
        let column = match bound {
            shardforge_value::expr::Expr::Column(at) => at as u16,
            _ => {
                check_expression(&key.value, &bound, false, table)?;
                if ty.has_row(&|row| row.array_oid == row.oid | RELATION_ARRAYS) {
                    return Err(SqlError::unsupported(
                        "the row of a table as the result of a key expression",
                    ));
                }
                options.uses.extend(stored.columns());
                options.expressions.push((stored, ty));
                FIRST_EXPRESSION + options.expressions.len() as u16 - 1
            }
        };
        // Record the operator class with its parameters.
        let class = key.class.as_ref().map(|class_name| class_name.name().text.clone());
        if let (Some(class), [_, ..]) = (&class, &key.parameters[..]) {
            let all = options.class_parameters.entry(columns.len()).or_default();
            parameters::set_of_class(all, class, &key.parameters)?;
        }
        options.classes.push(class);
        columns.push(IndexColumn {
            column,
            descending: key.descending,
            nulls_first: key.nulls_first,
        });
    }
    Ok(columns)
}

/// Removes the schema from a built-in operator of an exclusion constraint. Fails with 42809 if the class of the key lacks it.
fn resolve_operator(
    operator: &mut String,
    class: &OperatorClass,
    ty: &DataType,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.catalog()?;
    let scope = shardforge_pg_catalog::scope(context, &catalog);
    let home = scope.extension_schema(ty.oid());
    let takes_text = class.ty == oid::TEXT;
    // `citext` has its own operators, and those of `text`.
    let (is_of_text, symbol) = match operator.rsplit_once('.') {
        Some(("pg_catalog", symbol)) => (true, symbol),
        Some((schema, symbol)) if home == Some(schema) => (false, symbol),
        Some(_) => return Ok(()), // `check_keys` refuses it
        None => (takes_text && !scope.path.iter().any(|schema| home == Some(schema)), &**operator),
    };
    // The binder reports an operator that the type does not have.
    let call = format!("NULL::{0} {symbol} NULL::{0}", ty.base_name());
    if !matches!(symbol, "=" | "<>")
        && ty.user_oid().is_none()
        && home.is_none()
        && let Ok(expr) = parse_expression(&call)
    {
        let source = SourceExpr { expr, text: call, position: 1 };
        resolve(&source, StoredKind::Value(&DataType::Unknown), context)
            .map_err(SqlError::without_position)?;
    }
    let is_member = match symbol {
        _ if ty.oid() == oid::CITEXT && is_of_text != takes_text => false,
        _ if class.ty == oid::BPCHAR && ty.oid() != oid::BPCHAR => false,
        "=" => true,
        "<>" => class.method == "gist",
        _ => class.method.ends_with("gist") && extension_of(class.oid) != Some("btree_gist"),
    };
    if !is_member {
        let ty = if is_of_text && ty.oid() == oid::CITEXT || ty.oid() == oid::VARCHAR {
            &DataType::Text
        } else {
            ty
        }
        .base_name();
        let message = format!(
            "operator {symbol}({ty},{ty}) is not a member of operator family \"{}\"",
            class.family.1
        );
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).detail("The exclusion operator must be related to the index operator class for the constraint."));
    }
    *operator = symbol.to_owned();
    Ok(())
}

/// Whether the entries of an index get its included values. Those of a unique index do not: they are
/// locks, too, and each update of such a value would conflict with the checks of foreign keys and upserts.
pub(crate) fn is_covering(is_unique: bool, options: &IndexOptions) -> bool {
    !(is_unique || options.include.is_empty() || options.is_checked_later())
        && options.has_entries()
        && options.expressions.is_empty()
}

/// Whether an index is inverted.
pub(crate) fn has_terms(
    table: &TableDescriptor,
    columns: &[IndexColumn],
    options: &IndexOptions,
) -> bool {
    let ty = |key: &IndexColumn| match key.column.checked_sub(FIRST_EXPRESSION) {
        Some(at) => &options.expressions[usize::from(at)].1,
        None => &table.columns[usize::from(key.column)].ty,
    };
    (!options.has_entries() || options.operators.iter().any(|operator| operator == "&&"))
        && !matches!(options.method.as_deref(), Some("brin" | "bloom"))
        && columns.iter().enumerate().any(|(at, key)| options.term_kind(at, ty(key)).is_some())
}

/// Fails if an index cannot contain an expression or predicate.
fn check_expression(
    source: &SourceExpr,
    bound: &shardforge_value::expr::Expr,
    is_predicate: bool,
    table: &TableDescriptor,
) -> Result<(), SqlError> {
    check_immutable(bound, is_predicate)?;
    if source
        .expr
        .column_references()
        .iter()
        .filter_map(|names| names.last())
        .any(|name| table.ordinal(&name.text).is_none())
    {
        return Err(SqlError::unsupported("a whole row or a system column in an index"));
    }
    Ok(())
}

fn check_immutable(
    bound: &shardforge_value::expr::Expr,
    is_predicate: bool,
) -> Result<(), SqlError> {
    if bound.is_indexable() {
        return Ok(());
    }
    let what = if is_predicate { "predicate" } else { "expression" };
    Err(SqlError::new(
        sqlstate::INVALID_OBJECT_DEFINITION,
        format!("functions in index {what} must be marked IMMUTABLE"),
    ))
}

/// Checks the indexes of a table after the type of a column has changed, and resolves their expressions again.
/// `before` is the table without that change.
pub(crate) fn retype(
    before: &Rc<TableDescriptor>,
    table: &mut TableDescriptor,
    ordinal: usize,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let shared = Rc::new(table.clone());
    for index in
        table.indexes.iter_mut().filter(|index| index.ordinals(&shared).any(|at| at == ordinal))
    {
        let again = |stored: &StoredSql, is_predicate| {
            let kind = StoredKind::of_index(&shared, is_predicate);
            let (stored, (bound, ty)) = resolve_again(stored, before, kind, context)?;
            check_immutable(&bound, is_predicate).map(|()| (stored, ty))
        };
        // Rebuild the list of expressions. It has the declared ones, and the casts that operator classes need.
        let old = Vec::from_iter(index.declared_keys(before));
        let types = Vec::from_iter(old.iter().map(|key| index.key_type(before, *key).clone()));
        let mut expressions = Vec::new();
        for (at, old) in old.into_iter().enumerate() {
            let Some(place) = index.columns[at].column.checked_sub(FIRST_EXPRESSION) else {
                continue;
            };
            let stored = &index.options.expressions[usize::from(place)];
            let next = FIRST_EXPRESSION + expressions.len() as u16;
            index.columns[at].column = if FIRST_EXPRESSION <= old {
                expressions.push(again(&stored.0, false)?);
                next
            } else if index.declared_at(&shared, at) == old {
                expressions.push(stored.clone());
                next
            } else {
                old // the class needs no cast of the new type
            };
        }
        index.options.expressions = expressions;
        // The classes, the collations and the predicate must fit the new type too.
        retype_classes(index, &types, &shared, context)?;
        for key in index.options.tuning.collations.keys().filter_map(|at| index.columns.get(*at)) {
            check_collatable(index.key_type(&shared, key.column))?;
        }
        if let Some(predicate) = &mut index.options.predicate {
            *predicate = again(predicate, true)?.0;
        }
        vector_index::check(&shared, &index.columns, &index.options)?;
        if index.options.has_entries() {
            check_keys(&shared, index)?;
            // Only another type is certain to give the index new entries.
            if before.columns[ordinal].ty.has_tsquery() != shared.columns[ordinal].ty.has_tsquery()
            {
                index.options.omits_weights = omits_weights(&shared, index)?;
            }
        }
    }
    Ok(())
}

/// Removes the operator classes that were the defaults of the `old` types of the keys. Checks the others, and the operators, for the new types.
fn retype_classes(
    index: &mut IndexDescriptor,
    old: &[DataType],
    table: &TableDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for (at, old) in old.iter().enumerate() {
        let key = index.declared_at(table, at);
        let new = &index.key_type(table, key).clone();
        if new.oid() == old.oid() {
            continue;
        }
        let is_named = matches!(index.options.classes.get(at), Some(Some(_)));
        let has_parameters = index.options.class_parameters.contains_key(&at);
        let kept = index
            .class(table, at)
            .filter(|class| is_named && (has_parameters || !class.is_default_of(old)));
        if kept.is_none() {
            index.options.classes.get_mut(at).map(Option::take);
        }
        let class = kept.map_or_else(|| default_class(index.options.method_name(), new), Ok)?;
        let lacks_cast = class.check(new)?.is_some() && key == index.columns[at].column;
        if let Some(operator) = index.options.operators.get_mut(at) {
            resolve_operator(operator, class, new, context)?;
        }
        if lacks_cast && (index.unique || index.constraint) {
            let class = class.name;
            let what = format!("a change to type {new} under a constraint with the class {class}");
            return Err(SqlError::unsupported(what).hint("Drop the index, and create it again."));
        }
    }
    Ok(())
}

pub(crate) fn key_options(
    table: &TableDescriptor,
    method: &str,
    key: &KeyOptions,
) -> Result<IndexOptions, SqlError> {
    // A column may be included several times.
    let id = |name| key_columns(table, name).map(|at| table.columns[usize::from(at[0])].id);
    let include = key.include.chunks(1).map(id).collect::<Result<Vec<_>, _>>()?;
    check_count(include.len())?;
    let mut tuning = IndexTuning::default();
    parameters::set(&mut tuning.parameters, method, &key.storage)?;
    Ok(IndexOptions {
        tuning,
        uses: include.clone(),
        include,
        nulls_equal: key.nulls_equal,
        operators: key.operators.clone(),
        deferred: key.deferred,
        ..IndexOptions::default()
    })
}

pub(crate) fn check_count(keys: usize) -> Result<(), SqlError> {
    const KEYS_MAX: usize = 32;
    if KEYS_MAX < keys {
        let message = format!("cannot use more than {KEYS_MAX} columns in an index");
        return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message));
    }
    Ok(())
}

pub(crate) fn check_type(ty: &DataType) -> Result<(), SqlError> {
    if ty.is_sortable() && *ty != DataType::Xid && !ty.is_transient() {
        return Ok(());
    }
    Err(no_default_class(ty, "btree"))
}

pub(crate) fn no_default_class(ty: &dyn std::fmt::Display, method: &str) -> SqlError {
    let message =
        format!("data type {ty} has no default operator class for access method \"{method}\"");
    SqlError::new(sqlstate::UNDEFINED_OBJECT, message).hint(CLASS_HINT)
}

/// Whether a new index needs keys without the weights of `tsquery`. Fails with 0A000 for a primary key that does.
pub(crate) fn omits_weights(
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> Result<bool, SqlError> {
    let has_tsquery =
        index.columns.iter().any(|key| index.key_type(table, key.column).has_tsquery());
    if has_tsquery && index.is_declared_key() {
        return Err(
            SqlError::unsupported("a primary key of type tsquery").hint("Use UNIQUE and NOT NULL.")
        );
    }
    Ok(has_tsquery && (index.unique || index.constraint))
}

/// Whether the key at a position excludes overlaps of values that are no ranges.
fn is_shape(options: &IndexOptions, at: usize, ty: &DataType) -> bool {
    options.operators.get(at).is_some_and(|operator| operator == "&&")
        && overlap_function(ty.oid()).is_some()
}

/// Checks that the types of the keys have an order, and the operators of an exclusion constraint.
pub(crate) fn check_keys(table: &TableDescriptor, index: &IndexDescriptor) -> Result<(), SqlError> {
    for (at, key) in index.columns.iter().enumerate() {
        let ty = index.key_type(table, key.column);
        if is_shape(&index.options, at, ty) {
            continue;
        }
        check_type(ty)?;
        match index.options.operators.get(at).map(String::as_str) {
            None | Some("=" | "<>") => {}
            Some("&&" | "-|-") if ty.range_kind() == Some(oid::ANYRANGE) => {}
            Some(other) => {
                return Err(SqlError::unsupported(format!(
                    "operator {other} for type {ty} in an exclusion constraint"
                )));
            }
        }
    }
    Ok(())
}

/// Returns the part of a generated name that stands for the keys and the included columns of an index.
pub(crate) fn key_words(
    table: &TableDescriptor,
    keys: impl IntoIterator<Item = u16>,
    options: &IndexOptions,
) -> String {
    let word = |at: u16| match at.checked_sub(FIRST_EXPRESSION) {
        Some(at) => shardforge_pg_catalog::stored_key_name(&options.expressions[usize::from(at)].0),
        None => table.columns[usize::from(at)].name.clone(),
    };
    let included =
        options.include.iter().filter_map(|id| Some(table.column_by_id(*id)?.name.clone()));
    let words = Vec::from_iter(keys.into_iter().map(word).chain(included));
    joined_names(&Vec::from_iter(words.iter().map(String::as_str)))
}

/// Joins the names of columns for the name of their index. A repeated one gets a number.
pub(crate) fn joined_names(names: &[&str]) -> String {
    let numbered = |(at, name): (usize, &&str)| match names[..at]
        .iter()
        .filter(|earlier_name| **earlier_name == *name)
        .count()
    {
        0 => (*name).to_owned(),
        count => format!("{name}{count}"),
    };
    Vec::from_iter(names.iter().enumerate().map(numbered)).join("_")
}

/// Returns the ordinals of a key's columns.
pub(crate) fn key_columns(table: &TableDescriptor, columns: &[Name]) -> Result<Vec<u16>, SqlError> {
    let mut ordinals = Vec::with_capacity(columns.len());
    for column in columns {
        let Some(ordinal) = table.ordinal(&column.text) else {
            let message = format!("column \"{column}\" named in key does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message).at(column.position));
        };
        let ordinal = u16::try_from(ordinal).unwrap_or(u16::MAX);
        if ordinals.contains(&ordinal) {
            let message = format!("column \"{column}\" appears twice in a key constraint");
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message).at(column.position));
        }
        ordinals.push(ordinal);
    }
    Ok(ordinals)
}
