//! The values of the samples with routines, triggers, domains and partitions.

use std::fmt::Debug;

use super::Case;
use super::values::described;

use shardforge_core::auth::principal::{Principal, RoleGrant};
use shardforge_core::auth::privilege::AclItem;
use shardforge_core::base::time::Wall;
use shardforge_core::parser::ast::{ParameterMode, PartitionBound, RoutineOptions, TriggerKind};
use shardforge_core::parser::ast::{PartitionStrategy, RangeEnd};
use shardforge_core::planner::catalog::cast::{CastDescriptor, CastMethod};
use shardforge_core::planner::catalog::collation::{CollationDefinition, CollationDescriptor};
use shardforge_core::planner::catalog::defined::DeclaredType;
use shardforge_core::planner::catalog::descriptor::TableDescriptor;
use shardforge_core::planner::catalog::descriptor::TableJob;
use shardforge_core::planner::catalog::index::IndexOptions;
use shardforge_core::planner::catalog::index::{BuildPhase, IndexBuild};
use shardforge_core::planner::catalog::objects::{
    DefaultSetting, DomainDefinition, TableLineage, TypeDescriptor, TypeRules, TypeShape,
    ViewDescriptor,
};
use shardforge_core::planner::catalog::operator::{OperatorDescriptor, OperatorHints};
use shardforge_core::planner::catalog::partition::ParentTable;
use shardforge_core::planner::catalog::partition::Partitioning;
use shardforge_core::planner::catalog::publication::Publication;
use shardforge_core::planner::catalog::routine::{
    RoutineDescriptor, RoutineParameter, TriggerDescriptor,
};
use shardforge_core::planner::catalog::security::{AccessControl, PolicyCondition, RowPolicy};
use shardforge_core::planner::catalog::statistics::{ColumnStatistics, TableStatistics};
use shardforge_core::planner::catalog::stored::{
    HasStoredSql, MentionKind, Resolutions, StoredLiteral,
};
use shardforge_core::planner::catalog::system_table::Descriptor;
use shardforge_core::planner::catalog::text_search::{
    ConfigurationDescriptor, DictionaryDescriptor,
};
use shardforge_core::sql::store::large_object::LargeObject;
use shardforge_core::value::datum::Datum;
use shardforge_core::value::expr::{EvalContext, cast};
use shardforge_core::value::inverted::TermKind;
use shardforge_core::value::types::datetime::Zone;
use shardforge_core::value::types::precision::TimePrecision;
use shardforge_core::value::types::{CastContext, DataType};

const RULES: TypeRules =
    TypeRules { precision: Some(TimePrecision(3)), domain: Some(16_440), collation: None };

/// Returns the case of a descriptor, and gives each of its texts resolutions.
pub(crate) fn with_texts<D: Descriptor + HasStoredSql + Debug + PartialEq + 'static>(
    mut descriptor: D,
) -> Case {
    for (text, number) in descriptor.stored_mut().into_iter().zip(1..) {
        *text.resolved = resolutions(number);
    }
    described(descriptor)
}

fn resolutions(position: u32) -> Resolutions {
    let literal = StoredLiteral { value: vec![1, 2, 3, 4], positions: [position].into() };
    Resolutions {
        tables: [(position, (0, 40))].into(),
        columns: [(position, Some(1)), (20, None)].into(),
        fields: [((16_384, "id".into()), 1)].into(),
        objects: [
            (MentionKind::Call("f".into()).at(position), 16_442),
            (MentionKind::Cast([23, 16_410]).at(0), 16_451),
        ]
        .into(),
        parameters: [30].into(),
        types: [(vec!["app".into(), "mood".into()], (16_410, false))].into(),
        literals: [(("01/02/2025".into(), 1082, -1), literal)].into(),
    }
}

/// Adds a domain, options of an index, a trigger, a job and partitions to a table.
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
        is_inverted: true,
        is_covering: true,
        is_adopted_key: true,
        build: Some(IndexBuild {
            phase: BuildPhase::Dropping,
            since: 3,
            replaces: Some(16_440),
            session: (7, Wall(9)),
            attempts: Default::default(),
        }),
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
        clauses: Default::default(),
    });
    table.jobs.push(TableJob {
        object: 16_446,
        session: (8, Wall(10)),
        attempts: Default::default(),
    });
    partitioned(table)
}

fn partitioned(table: TableDescriptor) -> TableDescriptor {
    let column = table.columns.partition_point(|column| column.id < 1) as u16;
    let key = shardforge_core::planner::catalog::descriptor::IndexColumn {
        column,
        descending: false,
        nulls_first: false,
    };
    let mut partitioning =
        Partitioning::new(PartitionStrategy::Range, vec![key], IndexOptions::default());
    partitioning.add(
        16_443,
        PartitionBound::Range(vec![RangeEnd::Min], vec![RangeEnd::Value(Datum::Int8(5))]),
    );
    partitioning.key.options.expressions.push(("1".into(), DataType::Int4));
    let parent =
        Some(ParentTable { oid: 16_444, copies: [(16_445, 16_441)].into(), is_reordered: false });
    TableDescriptor { partitioning: Some(Box::new(partitioning)), parent, ..table }
}

pub(crate) fn domain(ty: &TypeDescriptor) -> TypeDescriptor {
    TypeDescriptor {
        shape: TypeShape::Domain(DomainDefinition {
            collation: None,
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
        domain: None,
        options,
        resolved: None,
        form: Default::default(),
    }
}

fn declared(ty: DataType) -> DeclaredType {
    DeclaredType { ty, domain: RULES.domain }
}

pub(crate) fn operator() -> OperatorDescriptor {
    let hints = OperatorHints {
        related: [Some("===".into()), None],
        estimators: [101, 105],
        joins: [true, false],
    };
    OperatorDescriptor {
        oid: 16_450,
        database: 5,
        schema: "app".into(),
        name: "===".into(),
        owner: 10,
        operands: vec![declared(DataType::Int4); 2],
        result: declared(DataType::Bool),
        function: 16_442,
        hints,
    }
}

pub(crate) fn user_cast() -> CastDescriptor {
    CastDescriptor {
        oid: 16_451,
        database: 5,
        owner: 10,
        source: declared(DataType::Int4),
        target: declared(DataType::Text),
        method: CastMethod::Function(16_442),
        context: CastContext::Assignment,
    }
}

pub(crate) fn collation() -> CollationDescriptor {
    let definition = CollationDefinition {
        is_icu: true,
        locales: ["de".into(), "de".into()],
        tag: Some("de".into()),
        is_deterministic: true,
    };
    CollationDescriptor {
        oid: 16_452,
        database: 5,
        schema: "app".into(),
        name: "german".into(),
        owner: 10,
        definition,
    }
}

pub(crate) fn configuration() -> ConfigurationDescriptor {
    ConfigurationDescriptor {
        oid: 16_453,
        database: 5,
        schema: "app".into(),
        name: "plain".into(),
        owner: 10,
        mapping: [(1, vec![16_454, 3765])].into(),
    }
}

pub(crate) fn dictionary() -> DictionaryDescriptor {
    DictionaryDescriptor {
        oid: 16_454,
        database: 5,
        schema: "app".into(),
        name: "words".into(),
        owner: 10,
        template: 3727,
        options: vec![("accept".into(), "false".into())],
    }
}

pub(crate) fn publication() -> Publication {
    Publication {
        oid: 16_455,
        database: 5,
        name: "changes".into(),
        owner: 10,
        has_all_tables: true,
        actions: [true, true, false, false],
        is_via_root: true,
        schemas: vec![(2200, 16_456)],
    }
}

pub(crate) fn setting() -> DefaultSetting {
    DefaultSetting { role: 10, database: 5, name: "timezone".into(), value: "UTC".into() }
}

pub(crate) fn access_control(view: ViewDescriptor) -> AccessControl {
    let policy = RowPolicy {
        oid: 16_400,
        name: "own".into(),
        commands: 6,
        is_restrictive: true,
        roles: vec![16_401],
        using: Some(PolicyCondition { view, has_subquery: true }),
        check: None,
    };
    let item = AclItem { grantee: 16_401, grantor: 10, rights: 3, options: 2 };
    AccessControl {
        of: (5, 16_384, None),
        lists: [(1, vec![item])].into(),
        row_security: true,
        is_forced: false,
        policies: vec![policy],
    }
}

pub(crate) fn role(mut role: Principal) -> Case {
    (role.options.connection_limit, role.options.valid_until) = (Some(5), Some(1 << 50));
    role.options.member_of.push(RoleGrant {
        role: 16_401,
        grantor: 10,
        admin: true,
        inherit: Some(false),
        set: true,
    });
    described(role)
}

pub(crate) fn statistics() -> TableStatistics {
    let column = ColumnStatistics {
        column: (1, 23),
        null_share: 0.25,
        width: 4.0,
        distinct: 7.0,
        common: vec![(Datum::Int4(3), 0.5)],
        bounds: vec![Datum::Int4(1), Datum::Int4(9)],
        correlation: -1.0,
    };
    TableStatistics { table: 16_384, rows: 100.0, bytes: 900.0, columns: vec![column] }
}

pub(crate) fn lineage() -> TableLineage {
    TableLineage { table: 16_400, sources: vec![(16_384, 0), (16_384, 2)] }
}

/// Terms are never decoded, so the sample must equal those of today.
pub(crate) fn terms() -> Case {
    let values = [
        (3802, r#"{"a": [1.0, "x", {"b": null}], "c": true}"#),
        (1007, "{1,null}"),
        (1009, "{}"),
        (3614, "cat:1 dog"),
        (25, "Größe 42"),
        (3926, "[-5,300)"),
        (3906, "(1.5,)"),
    ];
    let zone = Zone::default();
    let mut all = Vec::new();
    for (oid, text) in values {
        let ty = DataType::from_oid(oid, -1).unwrap();
        let value =
            cast(&Datum::text(text), &DataType::Unknown, &ty, true, &EvalContext::new(&zone))
                .unwrap();
        for term in TermKind::of(&ty, Some("gin_trgm_ops")).unwrap().terms(&value) {
            all.extend(term.head.into_iter().chain(term.position.to_be_bytes()));
        }
    }
    crate::values::case(shardforge_core::base::format::TERM, all, Vec::clone, |bytes| {
        Ok(bytes.to_vec())
    })
}

pub(crate) fn large_object() -> LargeObject {
    LargeObject {
        owner: 10,
        list: Some(vec![AclItem { grantee: 0, grantor: 11, rights: 6, options: 2 }]),
        size: 300,
        has_comment: true,
    }
}
