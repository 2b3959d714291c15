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

#[test]
fn the_types_of_arguments_choose_among_routines_aggregates_and_window_functions() {
    run(include_str!("../slt/overloads.slt"));
}

#[test]
fn conversions_defaults_and_actions_store_the_right_values() {
    run(include_str!("../slt/stored_values.slt"));
}

#[test]
fn a_view_keeps_the_keys_and_fields_that_it_needs() {
    run(include_str!("../slt/view_dependencies.slt"));
}

/// The parser gets an expression within a definition or within MERGE in pieces of growing length.
#[test]
fn an_embedded_expression_is_read_to_its_end() {
    let mut world = crate::harness::World::new();
    let client = world.client();
    world.query(&client, "create table t (a int); insert into t values (0)");
    for terms in 1..40 {
        let sum = vec!["1"; terms].join(" + ");
        let sql = format!(
            "merge into t using (select) s on not 0 = {sum} when matched then \
             update set a = case when a < 0 then 0 else {sum} end; table t"
        );
        assert_eq!(world.query(&client, &sql), format!("MERGE 1\n{terms}\nSELECT 1\n"));
    }
}

#[test]
fn patterns_with_any_and_casts_of_concatenation() {
    run(include_str!("../slt/quantified_patterns.slt"));
}

#[test]
fn search_settings() {
    run(include_str!("../slt/search_settings.slt"));
}
