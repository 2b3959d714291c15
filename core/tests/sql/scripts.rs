//! Runs the scripts under `slt/`: statements with the answers of PostgreSQL 15.

#[path = "script_format.rs"]
mod script_format;

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::harness::{Client, World, row_texts};

/// Runs a script as usual, with the paths of large tables, and with all writes spilled at once, in one cell and in one of four.
pub fn run(script: &str) {
    run_in(World::new(), script);
    run_in(World::analytic(1, 64 << 20, 2), script);
    run_in(World::with(CoreConfig { spill_bytes: 1, ..CoreConfig::default() }), script);
    run_in(World::with(CoreConfig { spill_bytes: 1, cells: 4, ..CoreConfig::default() }), script);
}

fn run_in(mut world: World, script: &str) {
    let client = world.client();
    run_with(&mut world, &client, script);
}

/// Runs a script in a session.
pub fn run_with(world: &mut World, client: &Client, script: &str) {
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
fn a_statement_reads_as_of_its_command() {
    let script = include_str!("../slt/commands.slt");
    run(script);
    let config = CoreConfig { initial_shard_count: 4, spill_bytes: 600, ..CoreConfig::default() };
    run_in(World::with(config), script);
}

/// The script has plans, which the limits of `World::analytic` change.
#[test]
fn verbose_plan() {
    run_in(World::new(), include_str!("../slt/verbose_plan.slt"));
}

#[test]
fn embeddings() {
    run(include_str!("../slt/embeddings.slt"));
    run(include_str!("../slt/embedding_types.slt"));
    run(include_str!("../slt/embedding_indexes.slt"));
}

#[test]
fn partitions() {
    run(include_str!("../slt/partitions.slt"));
    run(include_str!("../slt/partition_tables.slt"));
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

/// Declares tests that each run one script.
macro_rules! scripts {
    ($($name:ident: $file:literal,)*) => {$(
        #[test]
        fn $name() {
            run(include_str!(concat!("../slt/", $file)));
        }
    )*};
}

scripts! {
    basic: "basic.slt",
    system_relations_and_parameters_are_those_of_postgresql: "system_catalog.slt",
    definitions_print_every_clause: "printed_clauses.slt",
    each_key_has_an_operator_class: "operator_classes.slt",
    a_violation_names_its_schema: "constraint_fields.slt",
    a_violation_shows_the_key_as_written: "violated_keys.slt",
    a_dropped_constraint_frees_its_name: "replaced_constraints.slt",
    a_null_row_has_fields: "null_rows.slt",
    overloads_of_users_apply: "chosen_overloads.slt",
    catalogs_describe_every_kind_of_object: "every_feature.slt",
    information_schema_has_its_domains: "standard_domains.slt",
    catalogs_list_the_members_of_extensions: "extension_catalogs.slt",
    vectors_of_catalogs_begin_at_zero: "catalog_vectors.slt",
    keys_and_whole_rows_are_printed: "printed_keys_and_rows.slt",
    built_in_objects_have_privileges_and_can_be_hidden: "built_in_objects.slt",
    keys_of_system_views_lose_no_rows: "catalog_keys.slt",
    rare_statements_of_frameworks: "frameworks.slt",
    the_standard_views_list_what_a_view_uses: "view_usage.slt",
    keys: "keys.slt",
    pgp: "pgp.slt",
    transactions: "transactions.slt",
    mixed: "mixed.slt",
    savepoints: "savepoints.slt",
    copy: "copy.slt",
    no_text_and_no_name_contains_the_zero_character: "zero_character.slt",
    named_classes_contain_the_characters_of_all_scripts: "character_classes.slt",
    definitions_keep_their_meaning_in_every_session_and_after_renames: "resolved_definitions.slt",
    definitions_are_shown_with_present_names_and_keep_their_objects: "shown_definitions.slt",
    psql: "psql.slt",
    tpcb: "tpcb.slt",
    wide: "wide.slt",
    more: "defaults_and_errors.slt",
    values: "values.slt",
    order: "order.slt",
    sets: "sets.slt",
    join: "join.slt",
    locks: "locks.slt",
    every_way_into_a_column_applies_its_modifier_and_domain: "assignment.slt",
    upsert: "upsert.slt",
    from: "from.slt",
    windows: "windows.slt",
    recursive: "recursive.slt",
    grouping_sets: "grouping_sets.slt",
    functions: "functions.slt",
    json_path: "json_path.slt",
    schemas: "schemas.slt",
    enums: "enums.slt",
    views: "views.slt",
    rare_clauses: "rare_clauses.slt",
    printed_views: "printed_views.slt",
    tables_from_queries: "table_as.slt",
    temporary_tables: "temporary.slt",
    comments_and_extensions: "comments.slt",
    dropped_comments: "dropped_comments.slt",
    like_in_create_table: "like.slt",
    queries_of_tools: "tools.slt",
    settings: "settings.slt",
    cursors: "cursors.slt",
    rows: "rows.slt",
    references: "references.slt",
    alter: "alter.slt",
    alter_references: "alter_references.slt",
    tools_more: "django_and_pg_dump.slt",
    check: "check.slt",
    generated: "generated.slt",
    stored_code_runs_as_its_owner: "owners.slt",
    names_and_settings_need_their_privileges: "requirements.slt",
    errors_contain_only_readable_values: "details.slt",
    attach_and_detach_keep_the_object: "attach.slt",
    roles: "roles.slt",
    search_tokens: "search_tokens.slt",
    extensions: "extensions.slt",
    dropped_extensions: "dropped_extensions.slt",
    search_functions: "search_functions.slt",
    hash_functions: "hash_functions.slt",
    routines: "routines.slt",
    routine_calls: "routine_calls.slt",
    procedures: "procedures.slt",
    trigger_clauses: "trigger_clauses.slt",
    defined_routines: "defined_routines.slt",
    triggers: "triggers.slt",
    changes: "changes.slt",
    indexes: "indexes.slt",
    waiting_calls: "waiting_calls.slt",
    conditional_subqueries: "conditional_subqueries.slt",
    domains: "domains.slt",
    stored_types: "stored_types.slt",
    rows_in_definitions: "rows_in_definitions.slt",
    defined_operators: "defined_operators.slt",
    nested_domains: "nested_domains.slt",
    printed_bodies: "printed_bodies.slt",
    each_clause_of_create_alter_and_copy: "synopses.slt",
    compound: "compound.slt",
    equal_text_queries: "equal_text_queries.slt",
    element_types: "element_types.slt",
    row_forms: "row_forms.slt",
    variable_parts: "variable_parts.slt",
    merge_triggers: "merge_triggers.slt",
    combined_features: "combined_features.slt",
    domain_defaults: "domain_defaults.slt",
    domain_expressions: "domain_expressions.slt",
    body_columns: "body_columns.slt",
    read_only_temporary: "read_only_temporary.slt",
    renamed_casts: "renamed_casts.slt",
    jsonb_keys: "jsonb_keys.slt",
    geometry: "geometry.slt",
    multiranges: "multiranges.slt",
    defined_ranges: "defined_ranges.slt",
    small_types: "small_types.slt",
    array_bounds: "array_bounds.slt",
    altered_types: "altered_types.slt",
    dimensions: "dimensions.slt",
    exclusion: "exclusion.slt",
    nesting: "nesting.slt",
    trailing_blanks: "trailing_blanks.slt",
    padding_in_queries: "padding_queries.slt",
    padding_in_tables: "padding_tables.slt",
    collations: "collations.slt",
    column_collations: "column_collations.slt",
    collated_references: "collated_references.slt",
    nondeterministic_collations: "nondeterministic_collations.slt",
    search_objects: "search_objects.slt",
    a_routine_does_not_change_the_path_of_the_expression_that_calls_it: "passes.slt",
    first_errors: "first_errors.slt",
    join_subqueries: "join_subqueries.slt",
    extension_names: "extension_names.slt",
    implicit_casts: "implicit_casts.slt",
    session_functions: "session_functions.slt",
    names_in_dumps: "names_in_dumps.slt",
    signatures: "signatures.slt",
    large_tables: "large.slt",
    whole_rows: "whole_rows.slt",
    cached_literals: "cached_literals.slt",
    deferrable_keys: "deferrable_keys.slt",
    inheritance: "inheritance.slt",
    table_settings: "table_settings.slt",
    large_objects: "large_objects.slt",
    templates: "templates.slt",
    current_rows: "current_rows.slt",
    row_addresses: "row_addresses.slt",
    shown_fields: "shown_fields.slt",
    shared_cursors: "shared_cursors.slt",
    rare_arguments: "rare_arguments.slt",
    row_versions: "row_versions.slt",
    backslashes: "backslashes.slt",
    query_clauses: "query_clauses.slt",
    view_changes: "view_changes.slt",
    view_privileges: "view_privileges.slt",
    routine_paths: "routine_paths.slt",
    datetime_forms: "datetime_forms.slt",
    string_forms: "string_forms.slt",
    sql_json: "sql_json.slt",
    json_routines: "json_routines.slt",
    xml: "xml.slt",
    json_forms: "json_forms.slt",
    copy_privileges: "copy_privileges.slt",
    empty_parents: "empty_parents.slt",
    expanded_rows: "expanded_rows.slt",
    adopted_keys: "adopted_keys.slt",
    included_columns: "included_columns.slt",
    encodings: "encodings.slt",
    extension_operators: "extension_operators.slt",
    changing_rows: "changing_rows.slt",
    extension_members: "extension_members.slt",
    hidden_overloads: "hidden_overloads.slt",
    members_in_keys: "members_in_keys.slt",
    growing_values: "growing_values.slt",
    parent_rows: "parent_rows.slt",
    restored_members: "restored_members.slt",
    printed_collations: "printed_collations.slt",
    reserved_names: "reserved_names.slt",
}
