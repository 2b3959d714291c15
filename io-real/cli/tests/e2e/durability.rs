//! Tests that acknowledged writes survive `kill -9`.

use crate::support::{prepared, running};

#[test]
fn acknowledged_writes_survive_kill_9() {
    let server = &mut running(1).nodes[0];
    server.psql("CREATE TABLE t (id int PRIMARY KEY)");
    for id in 0..20 {
        server.psql(&format!("INSERT INTO t VALUES ({id})"));
    }
    server.kill();
    server.start().wait_ready();
    assert_eq!(server.psql("SELECT count(*), max(id) FROM t"), "20|19");
    server.psql("INSERT INTO t VALUES (20)");
    server.kill();
    server.start().wait_ready();
    assert_eq!(server.psql("SELECT count(*) FROM t"), "21");
    assert_eq!(server.stop(), Some(0));
    server.start().wait_ready();
    assert_eq!(server.psql("SELECT count(*) FROM t"), "21", "after a clean stop");
}

#[test]
fn an_open_transaction_is_lost_with_its_node() {
    let server = &mut running(1).nodes[0];
    server.psql("CREATE TABLE t (id int PRIMARY KEY)");
    let address = server.url();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (client, connection) =
            tokio_postgres::connect(&address, tokio_postgres::NoTls).await.unwrap();
        let connection = tokio::spawn(connection);
        client.batch_execute("BEGIN; INSERT INTO t VALUES (1)").await.unwrap();
        server.kill();
        assert!(client.batch_execute("COMMIT").await.is_err(), "acknowledged by a dead node");
        let _ = connection.await;
    });
    server.start().wait_ready();
    assert_eq!(server.psql("SELECT count(*) FROM t"), "0");
}

#[test]
fn large_and_prepared_transactions_survive_kill_9() {
    let server = &mut prepared(1).nodes[0];
    server.configure("sql.max_prepared_transactions = 1");
    server.start().wait_ready();
    server.psql("CREATE TABLE t (id int PRIMARY KEY, n int, filler text)");
    server.psql("INSERT INTO t SELECT g, 1, repeat('x', 1000) FROM generate_series(1, 8000) g");
    server.psql("BEGIN; UPDATE t SET n = 2; PREPARE TRANSACTION 'all'");
    server.kill();
    server.start().wait_ready();
    assert_eq!(server.psql("SELECT sum(n) FROM t"), "8000");
    // After a clean stop the state comes from the store, not from the log.
    assert_eq!(server.stop(), Some(0));
    server.start().wait_ready();
    assert_eq!(server.psql("SELECT sum(n) FROM t"), "8000");
    server.psql("COMMIT PREPARED 'all'");
    server.kill();
    server.start().wait_ready();
    assert_eq!(server.psql("SELECT sum(n) FROM t"), "16000");
}
