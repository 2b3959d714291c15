//! Tests of the views and interruptions that cover the sessions of all nodes.

use crate::elastic::start;
use crate::puppet::Puppet;

#[test]
fn sessions_of_other_nodes_are_shown_and_interrupted() {
    let world = &mut start(3, |_| ());
    let [one, two, three] = [1, 2, 3].map(|machine| Puppet::at(world, machine));
    one.run(
        world,
        "CREATE ROLE ann; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    );
    two.run(world, "BEGIN; DELETE FROM t");
    let pid = three.ask(world, "SELECT pg_backend_pid()");
    three.send(world, "DELETE FROM t");
    assert!(three.waits(world));
    let others = "SELECT state, query FROM pg_stat_activity WHERE pid <> pg_backend_pid()";
    assert_eq!(
        one.ask(world, others),
        "idle in transaction|BEGIN; DELETE FROM t,active|DELETE FROM t"
    );
    assert_eq!(one.ask(world, "SELECT pid FROM pg_locks WHERE NOT granted"), pid);

    one.run(world, "SET ROLE ann");
    assert_eq!(one.ask(world, others), "<insufficient privilege>,<insufficient privilege>");
    assert_eq!(one.ask(world, &format!("SELECT pg_cancel_backend({pid})")), "42501");
    three.cancel_at(world, 1, 1);
    assert!(three.waits(world));
    three.cancel_at(world, 1, 0);
    assert_eq!(three.answer(world), "57014");

    three.send(world, "DELETE FROM t");
    let cancel =
        format!("RESET ROLE; SELECT pg_cancel_backend({pid}), pg_cancel_backend({pid} + 77)");
    assert_eq!([one.ask(world, &cancel), three.answer(world)], ["t|f", "57014"]);
    let terminate =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state LIKE 'idle in%'";
    assert_eq!([one.ask(world, terminate), two.answer(world)], ["t", "57P01"]);
    assert_eq!(three.ask(world, "DELETE FROM t RETURNING id"), "1");
}
