//! Tests of the data types.

use super::*;
use shardforge_base::error::sqlstate;

#[test]
fn types_are_found_by_their_oid() {
    for row in TYPES {
        let ty = DataType::from_oid(row.oid, -1).unwrap();
        assert_eq!(ty.oid(), row.oid);
        if row.array_oid != 0 {
            let array = DataType::from_oid(row.array_oid, -1).unwrap();
            assert_eq!(array, DataType::array_of(ty));
            assert_eq!(array.oid(), row.array_oid);
        }
    }
    assert_eq!(DataType::from_oid(0, -1), None);
    assert_eq!(DataType::from_oid(999_999, -1), None);
}

#[test]
fn tables_are_sorted() {
    assert!(TYPES.is_sorted_by_key(|row| row.oid));
    assert!(CASTS.is_sorted_by_key(|(from, to, _)| (*from, *to)));
}

#[test]
fn modifiers_are_packed_and_unpacked() {
    for ty in [
        DataType::Numeric { precision: Some((10, 2)) },
        DataType::Numeric { precision: Some((3, -4)) },
        DataType::Varchar(Some(20)),
        DataType::Char(Some(1)),
        DataType::array_of(DataType::Varchar(Some(7))),
    ] {
        assert_eq!(DataType::from_oid(ty.oid(), ty.typmod()), Some(ty));
    }
}

#[test]
fn names_are_those_of_format_type() {
    let numeric = DataType::from_sql_name("decimal", &[10, 2]).unwrap();
    assert_eq!(numeric.name(), "numeric(10,2)");
    assert_eq!(DataType::from_sql_name("char", &[]).unwrap().name(), "character(1)");
    assert_eq!(DataType::array_of(DataType::Timestamptz).name(), "timestamp with time zone[]");
    let unknown = DataType::from_sql_name("nosuch", &[]).unwrap_err();
    assert_eq!(unknown.state, sqlstate::UNDEFINED_OBJECT);
}

#[test]
fn casts_have_the_context_of_postgres() {
    use CastContext::{Assignment, Explicit, Implicit};
    let numeric = DataType::NUMERIC;
    assert!(can_cast(&DataType::Int4, &numeric, Implicit));
    assert!(!can_cast(&numeric, &DataType::Int4, Implicit));
    assert!(can_cast(&numeric, &DataType::Int4, Assignment));
    assert!(!can_cast(&DataType::Int4, &DataType::Bool, Assignment));
    assert!(can_cast(&DataType::Int4, &DataType::Bool, Explicit));
    assert!(can_cast(&DataType::Int4, &DataType::Text, Assignment));
    assert!(!can_cast(&DataType::Int4, &DataType::Text, Implicit));
    assert!(!can_cast(&DataType::Text, &DataType::Int4, Assignment));
    assert!(can_cast(&DataType::Text, &DataType::Date, Explicit));
    assert!(!can_cast(&DataType::Date, &DataType::Int4, Explicit));
}
