//! Tests that golden files do not cover: parameters of subqueries, type hints, defaults.

use std::rc::Rc;

use crate::bind::{BoundRoot, Names, Relation, bind, bind_default};
use crate::catalog::descriptor::{ColumnDescriptor, IndexColumn, IndexDescriptor, TableDescriptor};
use crate::plan::{Access, PhysicalPlan, Plan, PlanRoot};
use shardforge_base::id::IndexId;
use shardforge_parser::parse_one;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

struct OneTable(Rc<TableDescriptor>);

impl Names for OneTable {
    fn relation(&self, _schema: Option<&str>, name: &str) -> Option<Relation> {
        (name == self.0.name).then(|| Relation::Table(Rc::clone(&self.0)))
    }

    fn has_schema(&self, schema: &str) -> bool {
        schema == "public"
    }

    fn database(&self) -> &str {
        "postgres"
    }
}

fn world() -> OneTable {
    let column = |id, name: &str, ty| ColumnDescriptor {
        nullable: 0 < id,
        ..ColumnDescriptor::new(id, name, ty)
    };
    let key = IndexColumn { column: 0, descending: false, nulls_first: false };
    let primary = IndexDescriptor {
        options: Default::default(),
        id: IndexId(0),
        oid: 101,
        name: "t_pkey".to_owned(),
        unique: true,
        primary: true,
        constraint: true,
        columns: vec![key],
    };
    OneTable(Rc::new(TableDescriptor {
        columns: vec![column(0, "a", DataType::Int4), column(1, "b", DataType::Text)],
        indexes: vec![primary],
        hidden_rowid: false,
        shard_key: vec![0],
        ..TableDescriptor::new(100, 5, "public", "t", 10)
    }))
}

fn planned(text: &str, hints: &[Option<DataType>]) -> Plan {
    let parsed = parse_one(text).unwrap().unwrap();
    super::plan(&parsed.statement, hints, &world()).unwrap_or_else(|e| panic!("{text}: {e}"))
}

#[test]
fn outer_values_follow_the_clients_parameters() {
    let plan = planned("select (select b from t x where x.a = t.a) from t where a = $1", &[]);
    assert_eq!((plan.parameters.len(), plan.parameter_slots), (1, 2));
    let PlanRoot::Query(PhysicalPlan::Project { input, .. }) = &plan.root else {
        panic!("{:?}", plan.root)
    };
    let PhysicalPlan::Apply { subqueries, .. } = &**input else { panic!("{input:?}") };
    assert_eq!(subqueries[0].outer, [(1, Expr::Column(0))]);
    let PhysicalPlan::Project { input, .. } = &subqueries[0].plan else {
        panic!("{:?}", subqueries[0].plan)
    };
    let PhysicalPlan::Scan(scan) = &**input else { panic!("{input:?}") };
    assert_eq!(scan.access, Access::Points { index: 0, keys: vec![vec![Expr::Param(1)]] });
}

#[test]
fn type_hints_take_precedence_over_the_context() {
    let plan = planned("select b from t where a = $1", &[Some(DataType::Int8)]);
    assert_eq!(plan.parameters, [DataType::Int8]);
    let plan = planned("select b from t where a = $2 and b = $1", &[]);
    assert_eq!(plan.parameters, [DataType::Text, DataType::Int4]);
}

#[test]
fn a_bigint_parameter_finds_an_integer_key_or_nothing() {
    let plan = planned("select b from t where a = $1", &[Some(DataType::Int8)]);
    let PlanRoot::Query(PhysicalPlan::Project { input, .. }) = &plan.root else {
        panic!("{:?}", plan.root)
    };
    let PhysicalPlan::Scan(scan) = &**input else { panic!("{input:?}") };
    let Access::Points { keys, .. } = &scan.access else { panic!("{:?}", scan.access) };
    let value = |number| {
        let zone = shardforge_value::types::datetime::Zone::default();
        let params = [Datum::Int8(number)];
        let mut context = shardforge_value::expr::EvalContext::new(&zone);
        context.params = &params;
        shardforge_value::expr::eval(&keys[0][0], &[], &context).unwrap()
    };
    assert_eq!(value(7), Datum::Int4(7));
    assert_eq!(value(1 << 40), Datum::Null);
}

#[test]
fn only_columns_that_are_read_are_needed() {
    let plan = planned("select 1 from t where b = 'x'", &[]);
    let PlanRoot::Query(PhysicalPlan::Project { input, .. }) = &plan.root else {
        panic!("{:?}", plan.root)
    };
    let PhysicalPlan::Scan(scan) = &**input else { panic!("{input:?}") };
    assert_eq!(scan.needed, [false, true]);
}

#[test]
fn defaults_take_their_columns_type() {
    let default = |text: &str, ty: &DataType| bind_default(&text.into(), ty, "c", &world());
    let value = default("'7'", &DataType::Int4).unwrap();
    assert_eq!(value, Expr::Const(Datum::Int4(7), DataType::Int4));
    let value = default("1 + 1", &DataType::Int8).unwrap();
    assert!(matches!(value, Expr::Cast { .. } | Expr::Const(Datum::Int8(2), _)), "{value:?}");
    assert_eq!(default("true", &DataType::Int4).unwrap_err().state.as_str(), "42804");
    assert_eq!(default("a", &DataType::Int4).unwrap_err().state.as_str(), "42703");
    assert_eq!(default("sum(1)", &DataType::Int4).unwrap_err().state.as_str(), "42803");
}

#[test]
fn deep_and_long_expressions_bind() {
    let sum = format!("select 1{}", "+ a".repeat(200));
    let text = format!("{sum} from t");
    planned(&text, &[]);
    let any = format!("select a from t where a = 0{}", " or a = 1".repeat(4_000));
    planned(&any, &[]);
    let nested = format!("{}select 1{}", "select (".repeat(100), ")".repeat(100));
    planned(&nested, &[]);
    let union = format!("select 1{}", " union all select 1".repeat(100));
    let parsed = parse_one(&union).unwrap().unwrap();
    let bound = bind(&parsed.statement, &[], &world()).unwrap();
    assert!(matches!(bound.root, BoundRoot::Query(_)));
}
