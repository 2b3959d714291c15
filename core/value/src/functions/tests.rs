//! Checks the declarations of the registry, and compares functions with PostgreSQL.

use super::*;
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;

#[test]
fn every_declaration_is_usable() {
    for def in all() {
        assert_eq!(by_id(FunctionId(def.oid)).map(|found| found.name), Some(def.name));
        assert!(DataType::from_oid(def.returns, -1).is_some(), "{}", def.name);
        assert!(def.args.iter().all(|oid| DataType::from_oid(*oid, -1).is_some()), "{}", def.name);
        let has_name = candidates(def.name).iter().any(|found| found.oid == def.oid);
        assert_eq!(has_name, !def.internal, "{}", def.name);
        assert!(def.names.is_empty() || def.names.len() == def.args.len(), "{}", def.name);
        assert!(def.defaults.len() <= def.names.len(), "{}", def.name);
        for name in def.operators {
            assert!(matches!(def.args.len(), 1 | 2), "{}", def.name);
            let same = operators(name).iter().filter(|found| found.function.args == def.args);
            assert!(same.map(|found| found.function.oid).eq([def.oid]), "{}", def.name);
        }
    }
    let mut oids: Vec<u32> = all().iter().map(|def| def.oid).collect();
    oids.dedup();
    assert_eq!(oids.len(), all().len(), "an OID twice");
    assert!(candidates("no_such_function").is_empty());
}

#[test]
fn functions_agree_with_postgres() {
    use crate::codec::text::tests::{check_cases, named_type, shown};
    use crate::types::datetime::Zone;
    let zone = Zone::parse("America/New_York").unwrap();
    let context = EvalContext::new(&zone);
    check_cases(include_str!("cases.tsv"), |fields| {
        let count: usize = fields[2].parse().unwrap();
        let inputs = 3 + count * 2;
        let def = by_id(FunctionId(fields[0].parse().unwrap())).unwrap();
        let mut first = None;
        let mut args = Vec::new();
        for pair in fields[3..inputs].chunks(2) {
            let ty = named_type(pair[0]);
            let text = pair[1].replace("\\n", "\n");
            args.push(match pair[1] {
                "\\N" => Datum::Null,
                _ => crate::codec::text::parse_text(&ty, &text, &context.moment()).unwrap(),
            });
            first.get_or_insert(ty);
        }
        let returns = match DataType::from_oid(def.returns, -1).unwrap() {
            DataType::AnyArray => first.unwrap(),
            ty => ty,
        };
        let result = if def.strict && args.iter().any(Datum::is_null) {
            Ok(Datum::Null)
        } else {
            call(def, &args, &context)
        };
        (inputs, shown(result, &returns, &zone))
    });
}
