//! Scripts with statements that are easily given a wrong answer. The answers are those of PostgreSQL 15.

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
