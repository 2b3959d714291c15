//! `pg_describe_object`: the words for an object that `pg_depend` names by its class and its OID.

use crate::functions::Outcome;
use crate::relations::default_oid;
use crate::rows::fixed_rows;
use crate::types::domain_checks;
use crate::{names, views};
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::cast::CastDescriptor;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::operator_class::OperatorClass;
use shardforge_planner::catalog::publication::{Publication, PublicationEntry};
use shardforge_planner::catalog::security::kind_of;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::search::dictionary::TEMPLATES;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid::{
    REGCOLLATION, REGCONFIG, REGDICTIONARY, REGOPERATOR, REGPROCEDURE,
};

/// Returns null if there is no such object. Fails with 0A000 for a class without descriptions.
pub(crate) fn describe(context: &ExecContext, class: u32, oid: u32, column: i64) -> Outcome {
    let catalog = context.catalog()?;
    let database = context.facts.database.oid;
    let named = |word: &str, ty: DataType| {
        names::name_of(context, &ty, oid).map(|name| format!("{word} {name}"))
    };
    let whole = |oid: u32| relation(context, &catalog, oid, 0);

    // The class is the OID of the system catalog that lists the object.
    let text = match views::by_oid(class).map_or("", |view| view.name) {
        _ if class == 0 => None,
        "pg_class" => relation(context, &catalog, oid, column),
        "pg_type" => named("type", DataType::Regtype),
        "pg_proc" => named("function", DataType::Reg(REGPROCEDURE)),
        "pg_operator" => named("operator", DataType::Reg(REGOPERATOR)),
        "pg_collation" => named("collation", DataType::Reg(REGCOLLATION)),
        "pg_ts_config" => named("text search configuration", DataType::compound(REGCONFIG)),
        "pg_ts_dict" => named("text search dictionary", DataType::compound(REGDICTIONARY)),
        "pg_authid" => catalog.security.roles.get(&oid).map(|role| format!("role {}", role.name)),
        "pg_namespace" | "pg_database" => {
            catalog.secured(database, oid).map(|object| format!("{} {}", object.word, object.name))
        }
        "pg_extension" => catalog
            .extensions(database)
            .find(|extension| extension.oid == oid)
            .map(|extension| format!("extension {}", extension.name)),
        table @ ("pg_am" | "pg_opclass" | "pg_opfamily") => of_index(context, &catalog, table, oid),
        "pg_rewrite" => whole(oid).map(|view| format!("rule _RETURN on {view}")),
        "pg_attrdef" => catalog.tables(database).find_map(|table| {
            let table_column = table
                .columns
                .iter()
                .find(|table_column| default_oid(table, table_column.id) == oid)?;
            Some(format!("default value for column {} of {}", table_column.name, whole(table.oid)?))
        }),
        "pg_publication" | "pg_publication_rel" | "pg_publication_namespace" => catalog
            .publications(database)
            .iter()
            .find_map(|publication| of_publication(context, &catalog, publication, oid)),
        "pg_cast" => of_cast(context, &catalog, oid),
        "pg_ts_template" => TEMPLATES
            .iter()
            .find(|template| template.0 == oid)
            .map(|template| format!("text search template {}", template.1)),
        "pg_language" => fixed_rows("pg_language", context)?
            .iter()
            .find(|row| row[0] == Datum::Oid(oid))
            .and_then(|row| Some(format!("language {}", row[1].as_str()?))),
        "pg_statistic_ext" => catalog
            .statistics_objects(database)
            .find(|(_, statistics)| statistics.oid == oid)
            .map(|(table, statistics)| {
                let schema = statistics.schema_in(table, &catalog);
                let name = super::scope(context, &catalog).qualified(&schema, &statistics.name);
                format!("statistics object {name}")
            }),
        "pg_constraint"
            if let Some((_, check)) =
                domain_checks(&catalog, database).find(|(_, check)| check.oid == oid) =>
        {
            Some(format!("constraint {}", check.name))
        }
        class @ ("pg_constraint" | "pg_trigger" | "pg_policy") => catalog
            .table_of_part(database, oid)
            .into_iter()
            .chain(catalog.tables(database))
            .find_map(|table| {
                Some(format!(
                    "{} {} on {}",
                    &class[3..],
                    part(&catalog, table, oid)?,
                    whole(table.oid)?
                ))
            }),
        _ => return Err(SqlError::unsupported(format!("a description for the class {class}"))),
    };
    Ok(text.as_deref().map_or(Datum::Null, Datum::text))
}

/// Describes a publication or one of its entries, if that has the OID.
fn of_publication(
    context: &ExecContext,
    catalog: &Catalog,
    publication: &Publication,
    oid: u32,
) -> Option<String> {
    let whole = format!("publication {}", publication.name);
    if publication.oid == oid {
        return Some(whole);
    }
    let listed = match publication.schemas.iter().find(|(_, entry)| *entry == oid) {
        Some((schema, _)) => {
            format!("schema {}", catalog.secured(publication.database, *schema)?.name)
        }
        None => {
            let is_entry =
                |entry: &PublicationEntry| (entry.oid, entry.publication) == (oid, publication.oid);
            let table = catalog
                .tables(publication.database)
                .find(|table| table.published.iter().any(is_entry))?;
            relation(context, catalog, table.oid, 0)?
        }
    };
    Some(format!("publication of {listed} in {whole}"))
}

fn of_cast(context: &ExecContext, catalog: &Catalog, oid: u32) -> Option<String> {
    let mut built_in = super::fixed::built_in_casts(super::scope(context, catalog));
    let types = match catalog.defined::<CastDescriptor>(oid) {
        Some(cast) => cast.declared_oids(),
        None => built_in.find(|cast| cast.0 == oid).map(|(_, cast)| [cast.0, cast.1])?,
    };
    let [from, to] = types.map(|ty| names::name_of(context, &DataType::Regtype, ty));
    Some(format!("cast from {} to {}", from?, to?))
}

/// Describes an access method, an operator class or a family.
fn of_index(context: &ExecContext, catalog: &Catalog, table: &str, oid: u32) -> Option<String> {
    let scope = super::scope(context, catalog);
    let mut classes = OperatorClass::all().filter(|class| scope.has_built_in(class.oid, None));
    match table {
        "pg_opclass" => Some(scope.described_class(classes.find(|class| class.oid == oid)?)),
        "pg_opfamily" => {
            // The family of an extension has the name of its class.
            let OperatorClass { method, family, .. } =
                classes.find(|class| class.family.0 == oid)?;
            let name = scope.shown_class(method, family.1);
            Some(format!("operator family {name} for access method {method}"))
        }
        _ => super::index_methods(catalog, scope.database)
            .find(|method| method.0 == oid)
            .map(|method| format!("access method {}", method.1)),
    }
}

fn relation(context: &ExecContext, catalog: &Catalog, oid: u32, column: i64) -> Option<String> {
    let system = |view| if super::system::is_table(view) { "table" } else { "view" };
    let composite = catalog.type_by_oid(oid).map(|_| "composite type");
    let word = catalog
        .relation_by_oid(oid)
        .map(kind_of)
        .or(views::by_oid(oid).map(system))
        .or(composite)?;
    let whole = format!("{word} {}", names::name_of(context, &DataType::Regclass, oid)?);
    if column == 0 {
        return Some(whole);
    }
    let name = match catalog.type_by_oid(oid).map(|user_type| &user_type.ty) {
        Some(DataType::Row(row)) => row.fields.get(usize::try_from(column - 1).ok()?)?.0.clone(),
        _ => catalog
            .column_names(oid)
            .into_iter()
            .find(|(number, _)| i64::from(*number) == column)?
            .1
            .to_string(),
    };
    Some(format!("column {name} of {whole}"))
}

/// Returns the name of a constraint, a trigger or a policy of a table.
fn part<'a>(catalog: &'a Catalog, table: &'a TableDescriptor, oid: u32) -> Option<&'a String> {
    let access_control = catalog.security.access_controls.get(&(table.database, table.oid, None));
    let policies = access_control.into_iter().flat_map(|access_control| &access_control.policies);
    policies
        .map(|policy| (policy.oid, &policy.name))
        .chain(table.triggers.iter().map(|trigger| (trigger.oid, &trigger.name)))
        .chain(table.indexes.iter().map(|index| (index.oid, &index.name)))
        .chain(table.checks.iter().map(|check| (check.oid, &check.name)))
        .chain(table.foreign_keys.iter().map(|foreign_key| (foreign_key.oid, &foreign_key.name)))
        .find_map(|(part_oid, name)| (part_oid == oid).then_some(name))
}
