//! Tests of the views and interruptions that cover the sessions of all nodes.

use crate::elastic::{SECOND, start};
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

#[test]
fn a_single_insert_that_waits_for_a_key_can_be_interrupted() {
    for (nodes, index) in [(1, ""), (3, ""), (3, "CREATE INDEX ON t (n); CREATE INDEX ON t ((-n))")]
    {
        let world = &mut start(nodes, |_| ());
        let [holder, waiter] = [1, 1].map(|machine| Puppet::at(world, machine));
        holder.run(world, &format!("CREATE TABLE t (id int PRIMARY KEY, n int); {index}"));
        holder.run(world, "BEGIN; INSERT INTO t VALUES (1, 1)");
        for (timeout, state) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
            waiter.run(world, &format!("SET {timeout} = 300"));
            let began = world.now();
            assert_eq!(waiter.ask(world, "INSERT INTO t VALUES (1, 2)"), state);
            assert!(world.now().since(began) < SECOND);
            waiter.run(world, "RESET ALL");
        }
        waiter.send(world, "INSERT INTO t VALUES (1, 3)");
        assert!(waiter.waits(world));
        waiter.cancel_at(world, 1, 0);
        assert_eq!(waiter.answer(world), "57014");
        waiter.send(world, "INSERT INTO t VALUES (1, 4) RETURNING n");
        world.run_for(11 * SECOND);
        holder.run(world, "ROLLBACK");
        assert_eq!(waiter.answer(world), "4");
        // This statement cannot be repeated, because it takes an advisory lock.
        for (id, end, answer) in [(2, "ROLLBACK", "5"), (3, "COMMIT", "23505")] {
            holder.run(world, &format!("BEGIN; INSERT INTO t VALUES ({id}, 1)"));
            let insert =
                format!("INSERT INTO t SELECT {id}, 5 FROM pg_advisory_lock(7) RETURNING n");
            waiter.send(world, &insert);
            assert!(waiter.waits(world));
            holder.run(world, end);
            assert_eq!(waiter.answer(world), answer);
        }
    }
}
