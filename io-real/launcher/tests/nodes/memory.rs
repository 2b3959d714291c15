//! Tests of the allocator's count of a statement's memory.

use crate::session::Ask;
use crate::support::{Text, insecure};

/// With these sizes, a statement can hold 544 MiB.
const SMALL_CACHES: &str = "sql.total_memory_size = '8MB'\nstorage.row_cache_size = '8MB'
    storage.column_cache_size = '8MB'\nstorage.vector_cache_size = '8MB'";

#[test]
fn a_statement_fails_for_memory_that_it_holds_and_not_for_memory_that_it_passes_on() {
    let cluster = insecure(1, SMALL_CACHES);
    let mut session = cluster.nodes[0].session("postgres");
    // The plan of each assignment has the types of all variables, and no budget counts the plans of a running block.
    let block = |assignments: usize| {
        let declarations = String::from_iter((0..1_900).map(|at| format!("v{at} int;")));
        format!("do $$ declare {declarations} begin {} end $$", "v1899 := 1;".repeat(assignments))
    };
    assert_eq!(session.ask(&block(15_000)), "ERROR: 53200: out of memory for the statement");
    assert_eq!(session.ask(&block(500)), "DO");
    // Other tasks and threads free these 700 MB.
    session.query("create table large (v text)");
    session
        .ask("insert into large select repeat('a', 100000) || n from generate_series(1, 7000) n")
        .assert_lacks("ERROR");
}
