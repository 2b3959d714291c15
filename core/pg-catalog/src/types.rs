//! System views of types: `pg_type` and `pg_enum`.

use crate::fixed::{DOMAINS, ENUMS, type_functions};
use crate::lineage::WithSystemViews;
use crate::relations::{Attribute, attribute};
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_parser::{TextPart, respelled};
use shardforge_planner::bind::view_as_table;
use shardforge_planner::catalog::collation::{C_COLLATION, DEFAULT_COLLATION};
use shardforge_planner::catalog::descriptor::CheckDescriptor;
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::objects::{
    DomainDefinition, TypeDescriptor, TypeRules, TypeShape,
};
use shardforge_planner::catalog::operator_class::OperatorClass;
use shardforge_planner::catalog::snapshot::{Catalog, UserType};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;
use shardforge_value::types::compound::range::RANGES;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::{TYPES, oid};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Returns the alignment, storage and collation that PostgreSQL has for a type.
pub fn layout(ty: &DataType) -> (&'static str, &'static str, u32) {
    let align = match ty.len() {
        1 => "c",
        2 => "s",
        8 => "d",
        _ if matches!(ty, DataType::Row(_) | DataType::Interval) => "d",
        -1 if ty
            .element()
            .or_else(|| Some(ty.range_family()?.bound))
            .is_some_and(|inner_type| layout(&inner_type).0 == "d") =>
        {
            "d"
        }
        _ => "i",
    };
    let storage = match ty {
        DataType::Numeric { .. } => "m",
        ty if ty.len() < 0 => "x",
        _ => "p",
    };
    let collation = match ty.innermost() {
        DataType::Name => C_COLLATION,
        innermost if innermost.category() == b'S' => DEFAULT_COLLATION,
        _ => 0,
    };
    (align, storage, collation)
}

/// Returns the OID and the modifier of a type with its domain or precision.
pub fn declared(ty: &DataType, rules: TypeRules) -> (u32, i32) {
    rules.domain.map_or(
        (ty.oid(), rules.precision.map_or(ty.typmod(), |precision| precision.typmod(ty))),
        |domain| (domain, -1),
    )
}

/// Returns the rules of each column of a view. The catalog keeps them, because they follow from the bound query.
pub(crate) fn view_rules(source: &Source<'_>, view: &Rc<ViewDescriptor>) -> Rc<Vec<TypeRules>> {
    let cache = &source.catalog.compiled;
    let key = (view.oid, u32::MAX);
    if let Some(known) =
        cache.borrow().get(&key).and_then(|cached| Rc::clone(cached).downcast().ok())
    {
        return known;
    }
    super::definition::charge_query(view);
    let table =
        view_as_table(view, &WithSystemViews(super::scope(source.context, &source.catalog)));
    let Ok(table) = table else { return Rc::new(vec![TypeRules::default(); view.columns.len()]) };
    let rules = Rc::new(Vec::from_iter(table.columns.iter().map(|column| column.rules)));
    cache.borrow_mut().insert(key, rules.clone());
    rules
}

/// Returns the rows of `pg_attribute` for a view.
pub(crate) fn view_attributes(
    source: &Source<'_>,
    view: &Rc<ViewDescriptor>,
) -> impl Iterator<Item = Row> {
    let rules = view_rules(source, view);
    view.columns.iter().take(rules.len()).enumerate().map(move |(at, column)| {
        let view_attribute = Attribute {
            relation: view.oid,
            number: at + 1,
            name: &column.name,
            ty: &column.ty,
            not_null: false,
            has_default: view.settings.defaults.contains_key(&at),
            generated: None,
        };
        let (ty, modifier) = declared(&column.ty, rules[at]);
        let line =
            attribute(source, &view_attribute).oid("atttypid", ty).int4("atttypmod", modifier);
        line.collated(view.settings.collations.get(&at).copied()).done()
    })
}

/// Begins the row of a type whose values are those of `ty`.
fn line(source: &Source<'_>, ty: &DataType, schema: &str, owner: u32) -> RowBuilder {
    // Composite types show the functions of `record`.
    let [input, output, receive, send] = type_functions(match ty {
        DataType::Enum(_) => ENUMS,
        DataType::Range(range) if range.is_multirange => oid::INT4MULTIRANGE,
        DataType::Range(_) => oid::INT4RANGE,
        DataType::Row(_) => oid::RECORD,
        _ => ty.oid(),
    });
    let (align, storage, collation) = layout(ty);
    let kind = match ty.category() {
        _ if matches!(ty, DataType::Row(_)) => "c",
        b'P' | b'X' => "p",
        b'E' => "e",
        b'R' if ty.range_kind() == Some(oid::ANYMULTIRANGE) => "m",
        b'R' => "r",
        _ => "b",
    };
    let element = if *ty == DataType::Name {
        oid::INTERNAL_CHAR
    } else {
        ty.element().or(ty.geometric_part()).map_or(0, |element| element.oid())
    };

    // An array type and a composite pseudo-type have no array type.
    let array = Some(DataType::array_of(ty.clone()))
        .filter(|array_type| !array_type.is_nested() && (kind != "c" || !ty.is_pseudo()));
    source
        .line()
        .oid("oid", ty.oid())
        .text("typname", &ty.typname())
        .oid("typnamespace", source.namespace(schema))
        .oid("typowner", owner)
        .set("typlen", Datum::Int2(ty.len()))
        .bool("typbyval", matches!(ty.len(), 1 | 2 | 4 | 8))
        .text("typtype", kind)
        .text("typcategory", &if kind == "c" { 'C' } else { char::from(ty.category()) }.to_string())
        .bool("typispreferred", ty.is_preferred())
        .bool("typisdefined", true)
        .text("typdelim", &ty.delimiter().to_string())
        .oid("typrelid", if kind == "c" { ty.oid() } else { 0 })
        .oid("typelem", element)
        .oid("typarray", array.map_or(0, |array_type| array_type.oid()))
        .oid("typinput", input)
        .oid("typoutput", output)
        .oid("typreceive", receive)
        .oid("typsend", send)
        .text("typalign", align)
        .text("typstorage", storage)
        .int4("typtypmod", -1)
        .oid("typcollation", collation)
}

pub(crate) fn types(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let scope = super::scope(source.context, &source.catalog);

    // The built-in types and those of the installed extensions come first.
    let oids = TYPES.iter().flat_map(|ty| [ty.oid, ty.array_oid]);
    let built_in = oids.filter(move |oid| source.wants("oid", *oid)).filter_map(move |oid| {
        let schema =
            if extension_of(oid).is_some() { scope.extension_schema(oid)? } else { "pg_catalog" };
        let ty =
            DataType::from_oid(oid, -1).filter(|ty| source.wants_name("typname", &ty.typname()))?;
        Some(line(source, &ty, schema, SUPERUSER_OID).done())
    });

    // The row types of system views and of relations follow.
    let of_relations = source.relations().filter_map(move |relation| {
        let ty = source.catalog.row_type(relation.oid())?;
        Some(
            [ty.clone(), DataType::array_of(ty)]
                .map(|ty| line(source, &ty, relation.schema(), relation.owner()).done()),
        )
    });

    // The standard domains and the user-defined types are the last.
    let is_wanted = move |known: &&UserType| {
        let definition = &known.descriptor.definition;
        source.wants("oid", definition.oid) || source.wants("oid", definition.array_oid)
    };
    let defined =
        source.catalog.standard_domains().iter().chain(source.catalog.types(source.database));
    let defined = defined.filter(is_wanted).flat_map(move |known| user_type(source, known));
    built_in.chain(of_system_views(source)).chain(of_relations.flatten()).chain(defined)
}

/// Returns the rows for the row types of the system views and for their arrays.
fn of_system_views(source: &Source<'_>) -> impl Iterator<Item = Row> {
    super::views::all().iter().flat_map(move |view| {
        let oid = view.type_oid();
        // No column depends on the fields.
        let ty =
            || DataType::Row(RowType::of_relation(oid, view.schema, view.name, Vec::new()).into());
        let wants_row = source.wants("oid", oid) && source.wants_name("typname", view.name);
        let wants_array = source
            .wants("oid", oid | shardforge_value::types::record::RELATION_ARRAYS)
            && source.wants_name("typname", &format!("_{}", view.name));
        let row = wants_row
            .then(|| line(source, &ty(), view.schema, SUPERUSER_OID).oid("typrelid", view.oid));
        let array = wants_array
            .then(|| line(source, &DataType::array_of(ty()), view.schema, SUPERUSER_OID));
        row.into_iter().chain(array).map(RowBuilder::done)
    })
}

/// Returns the rows of a user-defined type and of the type of its arrays.
fn user_type(source: &Source<'_>, known: &UserType) -> [Row; 2] {
    let TypeDescriptor { definition, owner, shape, .. } = &*known.descriptor;
    let collation =
        source.catalog.domain_collation(Some(definition.oid)).unwrap_or(layout(&known.ty).2);
    let mut type_row =
        line(source, &known.ty, &definition.schema, *owner).oid("typcollation", collation);

    // A domain starts with the row of its base type, and replaces the columns that differ.
    if let TypeShape::Domain(domain) = shape {
        let (base, modifier) = declared(&domain.base, domain.rules);
        let default = domain.default.as_ref().map_or(Datum::Null, |text| {
            Datum::text(&super::definition::value(source.context, text, &domain.base, false))
        });
        type_row = type_row
            .oid("oid", definition.oid)
            .text("typname", &definition.name)
            .text("typtype", "d")
            .oid("typinput", type_functions(DOMAINS)[0])
            .oid("typreceive", type_functions(DOMAINS)[2])
            .oid("typrelid", 0)
            .oid("typelem", 0)
            .oid("typarray", definition.array_oid)
            .oid("typbasetype", base)
            .int4("typtypmod", modifier)
            .bool("typnotnull", domain.not_null)
            .set("typdefault", default.clone())
            .set("typdefaultbin", default);
    }
    let array = line(source, &DataType::array_of(known.ty.clone()), &definition.schema, *owner);
    [
        type_row.done(),
        array
            .oid("oid", definition.array_oid)
            .text("typname", &format!("_{}", definition.name))
            .oid("typelem", definition.oid)
            .oid("typcollation", collation)
            .done(),
    ]
}

fn composites<'a>(source: &'a Source<'_>) -> impl Iterator<Item = (&'a RowType, u32)> {
    source.catalog.types(source.database).filter_map(|known| {
        match (&known.descriptor.shape, &known.ty) {
            (TypeShape::Composite(_), DataType::Row(ty)) => Some((&**ty, known.descriptor.owner)),
            _ => None,
        }
    })
}

/// The rows of `pg_class` for composite types.
pub(crate) fn classes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    composites(source).map(|(ty, owner)| {
        source
            .line()
            .oid("oid", ty.oid)
            .text("relname", &ty.name)
            .oid("relnamespace", source.namespace(&ty.schema))
            .oid("reltype", ty.oid)
            .oid("relowner", owner)
            .text("relkind", "c")
            .bool("relispopulated", true)
            .text("relpersistence", "p")
            .text("relreplident", "n")
            .int2("relnatts", ty.fields.len())
            .done()
    })
}

/// The rows of `pg_attribute` for composite types.
pub(crate) fn attributes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    composites(source).flat_map(move |(row, _)| {
        row.fields.iter().zip(1..).map(move |((name, ty), number)| {
            let (declared, modifier) = declared(ty, row.rules_at(number - 1));
            attribute(
                source,
                &Attribute {
                    relation: row.oid,
                    number,
                    name,
                    ty,
                    not_null: false,
                    has_default: false,
                    generated: None,
                },
            )
            .oid("atttypid", declared)
            .collated(source.catalog.field_collation(row, number - 1))
            .int4("atttypmod", modifier)
            .done()
        })
    })
}

pub(crate) fn domain_checks(
    catalog: &Catalog,
    database: u32,
) -> impl Iterator<Item = (&UserType, &CheckDescriptor)> {
    catalog.standard_domains().iter().chain(catalog.types(database)).flat_map(|known| {
        let checks = if let TypeShape::Domain(domain) = &known.descriptor.shape {
            &domain.checks[..]
        } else {
            &[]
        };
        checks.iter().map(move |check| (known, check))
    })
}

/// The rows of `pg_constraint` for domains.
pub(crate) fn constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(known, check): (&UserType, &CheckDescriptor)| {
        let definition = &known.descriptor.definition;
        source
            .line()
            .oid("oid", check.oid)
            .text("conname", &check.name)
            .oid("connamespace", source.namespace(&definition.schema))
            .text("contype", "c")
            .bool("convalidated", check.valid)
            .oid("contypid", definition.oid)
            .bool("conislocal", true)
            .done()
    };
    domain_checks(&source.catalog, source.database).map(line)
}

/// Returns the definition of a domain's constraint.
pub(crate) fn check_definition(
    context: &ExecContext,
    catalog: &Catalog,
    oid: u32,
    pretty: bool,
) -> Option<String> {
    let (known, check) =
        domain_checks(catalog, context.facts.database.oid).find(|(_, check)| check.oid == oid)?;
    let mut table = DomainDefinition::table_for("", &known.ty, None);
    if let TypeShape::Domain(domain) = &known.descriptor.shape {
        table.columns[0].rules = domain.rules;
    }
    let table = Rc::new(table);
    let text = super::definition::check(context, &table, check, pretty);
    Some(respelled(&text, &BTreeMap::new(), |part| {
        matches!(part, TextPart::Name(name) if name.to_string() == "value")
            .then(|| "VALUE".to_owned())
    }))
}

/// `pg_range`
pub(crate) fn ranges(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |ty: &DataType| {
        let family = ty.range_family().filter(|family| family.range == *ty)?;
        let class = OperatorClass::default_of("btree", &family.bound).map_or(0, |class| class.oid);
        let line = source.line().oid("rngtypid", ty.oid()).oid("rngsubtype", family.bound.oid());
        Some(line.oid("rngmultitypid", family.multirange.oid()).oid("rngsubopc", class))
    };
    let defined = source.catalog.types(source.database).filter_map(move |known| {
        let TypeShape::Range(range) = &known.descriptor.shape else { return None };
        let line = line(&known.ty)?.oid("rngsubtype", range.domain.unwrap_or(range.bound.oid()));
        Some(line.oid("rngcollation", range.collation).oid("rngsubdiff", range.difference))
    });
    RANGES
        .iter()
        .filter_map(move |range_oids| line(&DataType::compound(range_oids[0])))
        .chain(defined)
        .map(RowBuilder::done)
}

pub(crate) fn labels(source: &Source<'_>) -> impl Iterator<Item = Row> {
    source.catalog.types(source.database).flat_map(move |known| {
        let definition = &known.descriptor.definition;
        definition.labels.iter().enumerate().map(move |(at, label)| {
            source
                .line()
                .oid("oid", label.oid)
                .oid("enumtypid", definition.oid)
                .set("enumsortorder", Datum::Float4((at + 1) as f32))
                .text("enumlabel", &label.text)
                .done()
        })
    })
}
