//! The options of CREATE COLLATION, and the effect of collations on the keys of a table.

use std::collections::BTreeMap;
use std::rc::Rc;

use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{LinguisticOption, ObjectName, PartitionStrategy};
use shardforge_planner::bind::{
    bind_index, column_collation, key_collation, named_collation, takes_default_collation,
};
use shardforge_planner::catalog::collation::{
    BUILT_IN_COLLATIONS, CollationDefinition, DEFAULT_COLLATION, FIRST_LOCALE, IndexCollation,
    built_in_collation,
};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_planner::catalog::view_settings::ViewSettings;
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::collation::{COLLATOR_VERSION, language_tag};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid::CITEXT;

fn nondeterministic(what: &str) -> SqlError {
    SqlError::new(
        sqlstate::FEATURE_NOT_SUPPORTED,
        format!("nondeterministic collations are not supported for {what}"),
    )
}

fn check_options(options: &[LinguisticOption]) -> Result<(), SqlError> {
    let conflict = || SqlError::new(sqlstate::SYNTAX_ERROR, "conflicting or redundant options");
    for (at, (key, _)) in options.iter().enumerate() {
        if !["from", "locale", "lc_collate", "lc_ctype", "provider", "deterministic", "version"]
            .contains(&&*key.text)
        {
            return Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                format!("collation attribute \"{key}\" not recognized"),
            )
            .at(key.position));
        } else if options[..at].iter().any(|earlier_option| earlier_option.0.text == key.text) {
            return Err(conflict().at(key.position));
        }
    }
    let has = |key: &str| options.iter().any(|option| option.0.text == key);
    if has("locale") && (has("lc_collate") || has("lc_ctype")) {
        Err(conflict().detail("LOCALE cannot be specified together with LC_COLLATE or LC_CTYPE."))
    } else if has("from") && 1 < options.len() {
        Err(conflict().detail("FROM cannot be specified together with any other options."))
    } else if has("version") {
        Err(SqlError::unsupported("VERSION of a collation")
            .hint("Only pg_upgrade needs it. Leave it out."))
    } else {
        Ok(())
    }
}

/// Returns the definition of a new collation. A locale of the C library has the order of ICU for its language.
pub(crate) fn define(
    options: &[LinguisticOption],
    context: &ExecContext,
) -> Result<CollationDefinition, SqlError> {
    let invalid = |message: &str| SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message);
    check_options(options)?;

    // FROM copies an existing collation.
    if let Some(name) = value(options, "from")? {
        let facts = PlanFacts::held(context)?;
        let oid = named_collation(name, &DataType::Text, &facts)?;
        let found = facts
            .catalog
            .collation(oid)
            .filter(|_| oid != DEFAULT_COLLATION)
            .map(|collation| collation.1.clone());
        return found.ok_or_else(|| invalid("collation \"default\" cannot be copied"));
    }

    // Otherwise, read the provider and the locales from the options.
    let is_icu = match value(options, "provider")?
        .map(|provider| provider.to_string().to_ascii_lowercase())
        .as_deref()
    {
        None | Some("libc") => false,
        Some("icu") => true,
        Some(other) => return Err(invalid(&format!("unrecognized collation provider: {other}"))),
    };
    let locale = |key: &str| {
        let key = if is_icu { "locale" } else { key };
        let given = value(options, key)?.or(value(options, "locale")?);
        given
            .map(ObjectName::to_string)
            .ok_or_else(|| invalid(&format!("parameter \"{key}\" must be specified")))
    };
    let locales = [locale("lc_collate")?, locale("lc_ctype")?];
    let is_deterministic = flag(options, "deterministic")?;

    // Derive the language tag. Only ICU has nondeterministic collations.
    let of_library = |locale: &str| {
        library_tag(locale).ok_or_else(|| {
            let message =
                format!("could not create locale \"{locale}\": No such file or directory");
            SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
        })
    };
    let tag = if is_icu {
        Some(language_tag(&locales[0])?)
    } else if is_deterministic {
        of_library(&locales[1]).and(of_library(&locales[0]))?
    } else {
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "nondeterministic collations not supported with this provider",
        ));
    };
    Ok(CollationDefinition { is_icu, locales, tag, is_deterministic })
}

/// Returns the tag of the order of a locale of the C library, or `None` if there is no such locale.
pub(crate) fn library_tag(locale: &str) -> Option<Option<String>> {
    built_in_collation(locale).map(|oid| BUILT_IN_COLLATIONS[&oid].1.tag.clone())
}

/// Returns the collation in a COLLATE clause.
pub(crate) fn named(
    name: &ObjectName,
    ty: &DataType,
    context: &ExecContext,
) -> Result<u32, SqlError> {
    named_collation(name, ty, &PlanFacts::held(context)?).map_err(|error| error.at(name.position()))
}

/// Returns the collations of the columns of a new view.
pub(crate) fn of_view(fields: &[Field]) -> Result<BTreeMap<usize, u32>, SqlError> {
    let mut all = BTreeMap::new();
    for (at, field) in fields.iter().enumerate() {
        all.extend(column_collation(field)?.map(|oid| (at, oid)));
    }
    Ok(all)
}

/// Fails with 42P16 if a new definition of a view changes the order of a column.
pub(crate) fn check_view(
    old: &ViewDescriptor,
    new: &ViewDescriptor,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    for (at, column) in old.columns.iter().enumerate() {
        let [from, to] = [old, new].map(|view| view.settings.collations.get(&at).copied());
        if from != to {
            let [from, to] = [from, to].map(|oid| catalog.collation_name(oid));
            let message = format!(
                "cannot change collation of view column \"{}\" from \"{from}\" to \"{to}\"",
                column.name
            );
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
    }
    Ok(())
}

/// Whether each key of an index has the equality of its column.
pub(crate) fn compares_as_columns(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    catalog: &Catalog,
) -> bool {
    index.options.tuning.collations.iter().all(|(at, oid)| {
        let column = table.columns.get(usize::from(index.columns[*at].column));
        catalog.equality_rule(Some(*oid))
            == catalog.equality_rule(column.and_then(|column| column.tuning.collation))
    })
}

/// Fails with 0A000 if the index of a foreign key has another equality than its columns.
pub(crate) fn check_reference(
    parent: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    if parent
        .indexes
        .iter()
        .any(|index| index.oid == key.index && !compares_as_columns(parent, index, catalog))
    {
        Err(nondeterministic("a referenced index whose column has another collation"))
    } else {
        Ok(())
    }
}

/// Sets the [`IndexCollation`] of the indexes of a new or changed table. Rows cannot be stored under sort keys, so such a
/// primary key becomes a secondary index. The caller rewrites the table after a new primary key or a new collation.
pub(crate) fn set_index_collations(
    table: &mut TableDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let has_locale = context.facts.database.collation.is_some()
        || table.collations().any(|oid| FIRST_LOCALE <= oid);
    let is_affected = |index: &IndexDescriptor| {
        let may_collate =
            |text: &StoredSql| text.names_collation() || !text.resolved.types.is_empty();
        has_locale
            || index.options.collation.version.is_some()
            || index.options.stored().any(may_collate)
    };
    for index in table.indexes.iter().filter(|index| index.unique || index.constraint) {
        for ty in index.columns.iter().map(|key| index.key_type(table, key.column)) {
            if ty.has_row(&|_| true) && has_folded_field(ty, &*context.catalog()?) {
                return Err(nondeterministic("this kind of key"));
            }
        }
    }
    if !table
        .indexes
        .iter()
        .chain(table.partitioning.iter().map(|partitioning| &partitioning.key))
        .any(is_affected)
    {
        return Ok(());
    }
    let facts = PlanFacts::held(context)?;
    let shared = Rc::new(table.clone());
    for (index, copy) in
        table.indexes.iter_mut().zip(&shared.indexes).filter(|pair| is_affected(pair.1))
    {
        index.options.collation = of_index(&shared, copy, &facts)?;
        if index.primary && !index.options.collation.rules.is_empty() {
            (index.id, index.primary, index.options.is_adopted_key) =
                (IndexId(index.oid), false, true);
            (table.hidden_rowid, table.shard_key) = (true, Vec::new());
        }
    }
    // Another version of the library would assign rows to other partitions.
    if let Some(partitioning) = &shared.partitioning {
        let is_needed = |locale: &&CollationDefinition| {
            !locale.is_deterministic
                || partitioning.strategy == PartitionStrategy::Range && locale.tag.is_some()
        };
        if locales(&shared, &partitioning.key, &facts)?.values().any(is_needed)
            || compares(&shared, &partitioning.key, &facts)?
        {
            return Err(SqlError::unsupported("this collation in a partition key")
                .hint("Apply COLLATE \"C\" to the key."));
        }
    }
    Ok(())
}

/// Whether a field within a type has a nondeterministic collation.
fn has_folded_field(ty: &DataType, catalog: &Catalog) -> bool {
    ty.has_row(&|row| {
        budget::step();
        let mut all = (0..row.fields.len())
            .filter_map(|at| catalog.collation(catalog.field_collation(row, at)?));
        all.any(|collation| !collation.1.is_deterministic)
    })
}

/// Returns the collations of the keys of an index, by their positions.
fn locales<'a>(
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    facts: &'a PlanFacts,
) -> Result<BTreeMap<usize, &'a CollationDefinition>, SqlError> {
    let mut all = BTreeMap::new();
    for (at, key) in index.columns.iter().enumerate() {
        let oid = match (
            index.options.tuning.collations.get(&at),
            key.column.checked_sub(FIRST_EXPRESSION),
        ) {
            (Some(oid), _) => Some(*oid),
            (None, Some(at)) => {
                key_collation(&index.options.expressions[usize::from(at)].0, table, facts)?
            }
            (None, None) => table.columns[usize::from(key.column)].tuning.collation,
        };
        let definition = match oid.filter(|oid| *oid != DEFAULT_COLLATION) {
            Some(oid) => facts.catalog.collation(oid).map(|collation| collation.1),
            None => facts
                .catalog
                .default_collation(table.database)
                .filter(|_| takes_default_collation(index.key_type(table, key.column))),
        };
        all.extend(definition.map(|definition| (at, definition)));
    }
    Ok(all)
}

/// Whether an expression or the predicate of an index computes a sort key, or passes a collation to a routine.
fn compares(
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    facts: &PlanFacts,
) -> Result<bool, SqlError> {
    let bound = bind_index(table, index, facts)?;
    let mut found = false;
    for expr in bound.expressions.iter().chain(&bound.predicate) {
        expr.walk(&mut |part| {
            found |= matches!(part, Expr::Call { function: FunctionId::SORT_KEY | FunctionId::WITH_KEY, .. })
                || matches!(part, Expr::Const(Datum::Oid(oid @ FIRST_LOCALE..), _) if facts.catalog.collation(*oid).is_some());
        });
    }
    Ok(found)
}

fn of_index(
    table: &Rc<TableDescriptor>,
    index: &IndexDescriptor,
    facts: &PlanFacts,
) -> Result<IndexCollation, SqlError> {
    let options = &index.options;
    let mut rules = BTreeMap::new();
    for (at, locale) in locales(table, index, facts)? {
        let column = index.columns[at].column;
        let class = options.classes.get(at).and_then(Option::as_deref);
        let ty = index.key_type(table, column);
        let Some(rule) =
            locale.equality_rule().filter(|_| options.has_entries() && ty.oid() != CITEXT)
        else {
            continue;
        };
        let count = |index: &IndexDescriptor| {
            index.columns.iter().filter(|key| key.column == column).count()
        };
        if let Some(class) = class.filter(|class| class.ends_with("pattern_ops")) {
            return Err(nondeterministic(&format!("operator class \"{class}\"")));
        } else if !ty.is_string()
            || 1 < count(index)
            || options.is_checked_later()
            || index.unique
                && table.partitioning.iter().any(|partitioning| 0 < count(&partitioning.key))
        {
            return Err(nondeterministic("this kind of key"));
        }
        rules.insert(at, rule);
    }
    let is_used = !rules.is_empty() || compares(table, index, facts)?;
    Ok(IndexCollation {
        rules,
        version: is_used
            .then(|| options.collation.version.as_deref().unwrap_or(COLLATOR_VERSION).to_owned()),
    })
}

/// Whether a field within a type has the collation of a language.
pub(crate) fn has_locale_field(ty: &DataType, catalog: &Catalog, database: u32) -> bool {
    let has_default = catalog.default_collation(database).is_some();
    ty.has_row(&|row| {
        row.types().enumerate().any(|(at, ty)| match catalog.field_collation(row, at) {
            None | Some(DEFAULT_COLLATION) => has_default && takes_default_collation(ty),
            Some(oid) => FIRST_LOCALE <= oid,
        })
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
