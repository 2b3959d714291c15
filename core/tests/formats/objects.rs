//! The values of the samples with routines, triggers, domains and partitions.

use shardforge_core::row::datum::Datum;
use shardforge_core::row::types::DataType;
use shardforge_core::sql::catalog::descriptor::TableDescriptor;
use shardforge_core::sql::catalog::index::IndexOptions;
use shardforge_core::sql::catalog::objects::{
    DefaultSetting, DomainDefinition, TypeDescriptor, TypeRules, TypeShape,
};
use shardforge_core::sql::catalog::partition::{Partitioning, TablePartition};
use shardforge_core::sql::catalog::routine::{
    RoutineDescriptor, RoutineParameter, TriggerDescriptor,
};
use shardforge_core::sql::parse::ast::{
    ParameterMode, PartitionBound, RoutineOptions, TriggerKind,
};

const RULES: TypeRules = TypeRules { precision: Some(3), domain: Some(16_440) };

/// Adds what version 3 of a table has added.
pub(crate) fn table(mut table: TableDescriptor) -> TableDescriptor {
    table.columns[0].rules = RULES;
    table.indexes[0].options = IndexOptions {
        expressions: vec![("-id".into(), DataType::Int8)],
        predicate: Some("id > 1".into()),
        include: vec![2],
        uses: vec![1, 2],
        nulls_equal: true,
        method: Some("gist".into()),
        classes: vec![None],
        operators: vec!["=".into()],
        deferred: Some(false),
        ..IndexOptions::default()
    };
    table.triggers.push(TriggerDescriptor {
        oid: 16_441,
        name: "audit".into(),
        kind: TriggerKind(19),
        columns: vec![1],
        condition: Some("true".into()),
        uses: vec![1, 2],
        function: 16_442,
        arguments: vec!["a".into()],
        enabled: true,
    });
    let part = TablePartition {
        oid: 16_443,
        schema: "app".into(),
        name: "t1".into(),
        bound: PartitionBound::Range(None, Some(Datum::Int8(5))),
    };
    TableDescriptor {
        partitioning: Some(Partitioning { column: 1, is_list: false, parts: vec![part] }),
        ..table
    }
}

pub(crate) fn domain(ty: &TypeDescriptor) -> TypeDescriptor {
    TypeDescriptor {
        shape: TypeShape::Domain(DomainDefinition {
            base: DataType::Timestamp,
            rules: RULES,
            not_null: true,
            default: Some("now()".into()),
            checks: Vec::new(),
        }),
        ..ty.clone()
    }
}

pub(crate) fn routine() -> RoutineDescriptor {
    let parameter = RoutineParameter {
        mode: ParameterMode::InOut,
        name: "n".into(),
        ty: DataType::Int4,
        default: Some("1".into()),
        domain: RULES.domain,
    };
    let options = RoutineOptions {
        body: "select n".into(),
        volatility: 's',
        parallel: 'u',
        strict: true,
        search_path: Some("app".into()),
        ..RoutineOptions::default()
    };
    RoutineDescriptor {
        oid: 16_442,
        database: 5,
        schema: "app".into(),
        name: "f".into(),
        owner: 10,
        parameters: vec![parameter],
        returns: DataType::Int4,
        options,
    }
}

pub(crate) fn setting() -> DefaultSetting {
    DefaultSetting { role: 10, database: 5, name: "timezone".into(), value: "UTC".into() }
}
