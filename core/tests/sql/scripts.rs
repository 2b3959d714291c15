//! Runs the scripts under `slt/`: statements with the answers of PostgreSQL 15.

#[path = "script_format.rs"]
mod script_format;

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::harness::{World, row_texts};

/// Runs a script twice: as usual, and with all writes spilled at once.
pub fn run(script: &str) {
    run_in(World::new(), script);
    run_in(World::analytic(1, 64 << 20, 2), script);
    run_in(World::with(CoreConfig { spill_bytes: 1, ..CoreConfig::default() }), script);
}

fn run_in(mut world: World, script: &str) {
    let client = world.client();
    let failures = script_format::differences(script, &mut |sql, input| {
        client.send(ClientRequest::Query(sql.to_owned()));
        world.run();
        let mut replies = client.take();
        if matches!(replies.last(), Some(ClientReply::CopyInResponse(..))) {
            input.into_iter().for_each(|request| client.send(request));
            world.run();
            replies.extend(client.take());
        }
        replies
    });
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn basic() {
    run(include_str!("../slt/basic.slt"));
}

#[test]
fn system_relations_and_parameters_are_those_of_postgresql() {
    run(include_str!("../slt/system_catalog.slt"));
}

#[test]
fn keys_of_system_views_lose_no_rows() {
    run(include_str!("../slt/catalog_keys.slt"));
}

#[test]
fn rare_statements_of_frameworks() {
    run(include_str!("../slt/frameworks.slt"));
}

#[test]
fn the_standard_views_list_what_a_view_uses() {
    run(include_str!("../slt/view_usage.slt"));
}

#[test]
fn keys() {
    run(include_str!("../slt/keys.slt"));
}

#[test]
fn transactions() {
    run(include_str!("../slt/transactions.slt"));
}

#[test]
fn mixed() {
    run(include_str!("../slt/mixed.slt"));
}

#[test]
fn savepoints() {
    run(include_str!("../slt/savepoints.slt"));
}

#[test]
fn copy() {
    run(include_str!("../slt/copy.slt"));
}

#[test]
fn no_text_and_no_name_contains_the_zero_character() {
    run(include_str!("../slt/zero_character.slt"));
}

#[test]
fn named_classes_contain_the_characters_of_all_scripts() {
    run(include_str!("../slt/character_classes.slt"));
}

#[test]
fn definitions_keep_their_meaning_in_every_session_and_after_renames() {
    run(include_str!("../slt/resolved_definitions.slt"));
}

#[test]
fn definitions_are_shown_with_present_names_and_keep_their_objects() {
    run(include_str!("../slt/shown_definitions.slt"));
}

#[test]
fn psql() {
    run(include_str!("../slt/psql.slt"));
}

#[test]
fn tpcb() {
    run(include_str!("../slt/tpcb.slt"));
}

#[test]
fn wide() {
    run(include_str!("../slt/wide.slt"));
}

#[test]
fn more() {
    run(include_str!("../slt/defaults_and_errors.slt"));
}

#[test]
fn values() {
    run(include_str!("../slt/values.slt"));
}

#[test]
fn order() {
    run(include_str!("../slt/order.slt"));
}

#[test]
fn sets() {
    run(include_str!("../slt/sets.slt"));
}

#[test]
fn join() {
    run(include_str!("../slt/join.slt"));
}

#[test]
fn locks() {
    run(include_str!("../slt/locks.slt"));
}

#[test]
fn a_statement_reads_as_of_its_command() {
    let script = include_str!("../slt/commands.slt");
    run(script);
    let config = CoreConfig { initial_shard_count: 4, spill_bytes: 600, ..CoreConfig::default() };
    run_in(World::with(config), script);
}

#[test]
fn every_way_into_a_column_applies_its_modifier_and_domain() {
    run(include_str!("../slt/assignment.slt"));
}

#[test]
fn upsert() {
    run(include_str!("../slt/upsert.slt"));
}

#[test]
fn from() {
    run(include_str!("../slt/from.slt"));
}

#[test]
fn windows() {
    run(include_str!("../slt/windows.slt"));
}

#[test]
fn recursive() {
    run(include_str!("../slt/recursive.slt"));
}

#[test]
fn grouping_sets() {
    run(include_str!("../slt/grouping_sets.slt"));
}

#[test]
fn functions() {
    run(include_str!("../slt/functions.slt"));
}

#[test]
fn json_path() {
    run(include_str!("../slt/json_path.slt"));
}

#[test]
fn schemas() {
    run(include_str!("../slt/schemas.slt"));
}

#[test]
fn enums() {
    run(include_str!("../slt/enums.slt"));
}

#[test]
fn views() {
    run(include_str!("../slt/views.slt"));
}

#[test]
fn rare_clauses() {
    run(include_str!("../slt/rare_clauses.slt"));
}

#[test]
fn printed_views() {
    run(include_str!("../slt/printed_views.slt"));
}

#[test]
fn tables_from_queries() {
    run(include_str!("../slt/table_as.slt"));
}

#[test]
fn temporary_tables() {
    run(include_str!("../slt/temporary.slt"));
}

#[test]
fn comments_and_extensions() {
    run(include_str!("../slt/comments.slt"));
}

#[test]
fn like_in_create_table() {
    run(include_str!("../slt/like.slt"));
}

#[test]
fn queries_of_tools() {
    run(include_str!("../slt/tools.slt"));
}

#[test]
fn settings() {
    run(include_str!("../slt/settings.slt"));
}

#[test]
fn cursors() {
    run(include_str!("../slt/cursors.slt"));
}

#[test]
fn rows() {
    run(include_str!("../slt/rows.slt"));
}

#[test]
fn references() {
    run(include_str!("../slt/references.slt"));
}

#[test]
fn alter() {
    run(include_str!("../slt/alter.slt"));
}

#[test]
fn alter_references() {
    run(include_str!("../slt/alter_references.slt"));
}

#[test]
fn tools_more() {
    run(include_str!("../slt/django_and_pg_dump.slt"));
}

#[test]
fn check() {
    run(include_str!("../slt/check.slt"));
}

#[test]
fn generated() {
    run(include_str!("../slt/generated.slt"));
}

#[test]
fn stored_code_runs_as_its_owner() {
    run(include_str!("../slt/owners.slt"));
}

#[test]
fn names_and_settings_need_their_privileges() {
    run(include_str!("../slt/requirements.slt"));
}

#[test]
fn errors_contain_only_readable_values() {
    run(include_str!("../slt/details.slt"));
}

#[test]
fn attach_and_detach_keep_the_object() {
    run(include_str!("../slt/attach.slt"));
}

#[test]
fn roles() {
    run(include_str!("../slt/roles.slt"));
}

#[test]
fn search_tokens() {
    run(include_str!("../slt/search_tokens.slt"));
}

#[test]
fn extensions() {
    run(include_str!("../slt/extensions.slt"));
}

#[test]
fn search_functions() {
    run(include_str!("../slt/search_functions.slt"));
}

#[test]
fn hash_functions() {
    run(include_str!("../slt/hash_functions.slt"));
}

#[test]
fn embeddings() {
    run(include_str!("../slt/embeddings.slt"));
    run(include_str!("../slt/embedding_types.slt"));
    run(include_str!("../slt/embedding_indexes.slt"));
}

#[test]
fn routines() {
    run(include_str!("../slt/routines.slt"));
}

#[test]
fn routine_calls() {
    run(include_str!("../slt/routine_calls.slt"));
}

#[test]
fn procedures() {
    run(include_str!("../slt/procedures.slt"));
}

#[test]
fn trigger_clauses() {
    run(include_str!("../slt/trigger_clauses.slt"));
}

#[test]
fn defined_routines() {
    run(include_str!("../slt/defined_routines.slt"));
}

#[test]
fn triggers() {
    run(include_str!("../slt/triggers.slt"));
}

#[test]
fn changes() {
    run(include_str!("../slt/changes.slt"));
}

#[test]
fn indexes() {
    run(include_str!("../slt/indexes.slt"));
}

#[test]
fn waiting_calls() {
    run(include_str!("../slt/waiting_calls.slt"));
}

#[test]
fn conditional_subqueries() {
    run(include_str!("../slt/conditional_subqueries.slt"));
}

#[test]
fn domains() {
    run(include_str!("../slt/domains.slt"));
}

#[test]
fn compound() {
    run(include_str!("../slt/compound.slt"));
}

#[test]
fn equal_text_queries() {
    run(include_str!("../slt/equal_text_queries.slt"));
}

#[test]
fn element_types() {
    run(include_str!("../slt/element_types.slt"));
}

#[test]
fn row_forms() {
    run(include_str!("../slt/row_forms.slt"));
}

#[test]
fn variable_parts() {
    run(include_str!("../slt/variable_parts.slt"));
}

#[test]
fn merge_triggers() {
    run(include_str!("../slt/merge_triggers.slt"));
}

#[test]
fn domain_defaults() {
    run(include_str!("../slt/domain_defaults.slt"));
}

#[test]
fn domain_expressions() {
    run(include_str!("../slt/domain_expressions.slt"));
}

#[test]
fn body_columns() {
    run(include_str!("../slt/body_columns.slt"));
}

#[test]
fn read_only_temporary() {
    run(include_str!("../slt/read_only_temporary.slt"));
}

#[test]
fn renamed_casts() {
    run(include_str!("../slt/renamed_casts.slt"));
}

#[test]
fn jsonb_keys() {
    run(include_str!("../slt/jsonb_keys.slt"));
}

#[test]
fn geometry() {
    run(include_str!("../slt/geometry.slt"));
}

#[test]
fn multiranges() {
    run(include_str!("../slt/multiranges.slt"));
}

#[test]
fn defined_ranges() {
    run(include_str!("../slt/defined_ranges.slt"));
}

#[test]
fn small_types() {
    run(include_str!("../slt/small_types.slt"));
}

#[test]
fn array_bounds() {
    run(include_str!("../slt/array_bounds.slt"));
}

#[test]
fn altered_types() {
    run(include_str!("../slt/altered_types.slt"));
}

#[test]
fn dimensions() {
    run(include_str!("../slt/dimensions.slt"));
}

#[test]
fn exclusion() {
    run(include_str!("../slt/exclusion.slt"));
}

#[test]
fn nesting() {
    run(include_str!("../slt/nesting.slt"));
}

#[test]
fn partitions() {
    run(include_str!("../slt/partitions.slt"));
    run(include_str!("../slt/partition_tables.slt"));
}

#[test]
fn trailing_blanks() {
    run(include_str!("../slt/trailing_blanks.slt"));
}

#[test]
fn padding_in_queries() {
    run(include_str!("../slt/padding_queries.slt"));
}

#[test]
fn padding_in_tables() {
    run(include_str!("../slt/padding_tables.slt"));
}

#[test]
fn collations() {
    run(include_str!("../slt/collations.slt"));
}

#[test]
fn column_collations() {
    run(include_str!("../slt/column_collations.slt"));
}

#[test]
fn nondeterministic_collations() {
    run(include_str!("../slt/nondeterministic_collations.slt"));
}

#[test]
fn search_objects() {
    run(include_str!("../slt/search_objects.slt"));
}

#[test]
fn a_routine_does_not_change_the_path_of_the_expression_that_calls_it() {
    run(include_str!("../slt/passes.slt"));
}

#[test]
fn first_errors() {
    run(include_str!("../slt/first_errors.slt"));
}

#[test]
fn signatures() {
    run(include_str!("../slt/signatures.slt"));
}

#[test]
fn blocking_operators() {
    run(include_str!("../slt/blocking.slt"));
    run_in(World::analytic(1, 4_000, 2), include_str!("../slt/blocking.slt"));
}

#[test]
fn moving_frames() {
    run(include_str!("../slt/moving.slt"));
    run_in(World::analytic(1, 300, 2), include_str!("../slt/moving.slt"));
}

#[test]
fn large_tables() {
    run(include_str!("../slt/large.slt"));
}

#[test]
fn whole_rows() {
    run(include_str!("../slt/whole_rows.slt"));
}

#[test]
fn cached_literals() {
    run(include_str!("../slt/cached_literals.slt"));
}

#[test]
fn deferrable_keys() {
    run(include_str!("../slt/deferrable_keys.slt"));
}

#[test]
fn inheritance() {
    run(include_str!("../slt/inheritance.slt"));
}

#[test]
fn table_settings() {
    run(include_str!("../slt/table_settings.slt"));
}

#[test]
fn large_objects() {
    run(include_str!("../slt/large_objects.slt"));
}

#[test]
fn current_rows() {
    run(include_str!("../slt/current_rows.slt"));
}

#[test]
fn row_addresses() {
    run(include_str!("../slt/row_addresses.slt"));
}

#[test]
fn query_clauses() {
    run(include_str!("../slt/query_clauses.slt"));
}

#[test]
fn view_changes() {
    run(include_str!("../slt/view_changes.slt"));
}

#[test]
fn datetime_forms() {
    run(include_str!("../slt/datetime_forms.slt"));
}

#[test]
fn string_forms() {
    run(include_str!("../slt/string_forms.slt"));
}

#[test]
fn sql_json() {
    run(include_str!("../slt/sql_json.slt"));
}

#[test]
fn json_routines() {
    run(include_str!("../slt/json_routines.slt"));
}

#[test]
fn xml() {
    run(include_str!("../slt/xml.slt"));
}

#[test]
fn json_forms() {
    run(include_str!("../slt/json_forms.slt"));
}

#[test]
fn copy_privileges() {
    run(include_str!("../slt/copy_privileges.slt"));
}

#[test]
fn empty_parents() {
    run(include_str!("../slt/empty_parents.slt"));
}

#[test]
fn expanded_rows() {
    run(include_str!("../slt/expanded_rows.slt"));
}

#[test]
fn adopted_keys() {
    run(include_str!("../slt/adopted_keys.slt"));
}

#[test]
fn included_columns() {
    run(include_str!("../slt/included_columns.slt"));
}
