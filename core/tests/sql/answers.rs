//! Scripts with statements that are easily given a wrong answer. The answers are those of PostgreSQL 15.

use crate::scripts::run;

#[test]
fn operators_have_the_precedence_of_postgresql() {
    run(include_str!("../slt/precedence.slt"));
}

#[test]
fn expressions_are_only_merged_if_they_have_the_same_value() {
    run(include_str!("../slt/same_expressions.slt"));
}

#[test]
fn a_compared_value_keeps_its_length_scale_and_null_fields() {
    run(include_str!("../slt/comparands.slt"));
}

#[test]
fn volatile_and_set_returning_items_come_after_the_sort() {
    run(include_str!("../slt/after_sort.slt"));
}

#[test]
fn a_subquery_runs_only_for_rows_that_need_its_value() {
    run(include_str!("../slt/needed_subqueries.slt"));
}

#[test]
fn an_aggregate_of_outer_columns_belongs_to_the_outer_query() {
    run(include_str!("../slt/outer_aggregates.slt"));
}

#[test]
fn json_null_is_a_null_field() {
    run(include_str!("../slt/json_records.slt"));
}

#[test]
fn functions_of_the_catalog_describe_their_object() {
    run(include_str!("../slt/object_properties.slt"));
}
