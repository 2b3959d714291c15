//! Tests with invalid bytes on each port: the connection is closed, the reason is logged, other clients are not
//! affected.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::running;

/// Sends bytes and returns the answer after the server has closed the connection.
fn closed_after(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    // The server may close the connection before all bytes are sent.
    let _ = stream.write_all(bytes);
    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            panic!("{address} keeps {bytes:?} open")
        }
        _ => answer,
    }
}

fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut rng = shardforge_core::base::rng::Rng::new(seed);
    (0..len).map(|_| rng.next_u64() as u8).collect()
}

/// A start-up packet for the user `postgres`.
fn startup() -> Vec<u8> {
    let body = b"\0\x03\0\0user\0postgres\0database\0postgres\0\0";
    [&(body.len() as u32 + 4).to_be_bytes()[..], body].concat()
}

#[test]
fn invalid_bytes_do_not_affect_other_clients() {
    let server = &running(1).nodes[0];
    server.psql("CREATE TABLE t (id int PRIMARY KEY)");
    for round in 0..20u64 {
        // The first byte makes the length of the start-up packet invalid.
        let garbage = [&[0xff][..], &noise(round, 300)].concat();
        for address in [&server.sql, &server.peer] {
            closed_after(address, &garbage);
        }
        closed_after(&server.http, &[&garbage[..], b"\r\n\r\n"].concat());
        server.psql(&format!("INSERT INTO t VALUES ({round})"));
    }
    assert_eq!(server.psql("SELECT count(*) FROM t"), "20");
    server.wait_for_log("invalid length of startup packet");
    server.wait_for_log("not an HTTP/2 connection");
}

#[test]
fn invalid_messages_after_the_login_are_answered_and_closed() {
    let server = &running(1).nodes[0];
    let over = [&b"Q"[..], &(17u32 << 20).to_be_bytes()].concat();
    let unknown = b"!\0\0\0\x04".to_vec();
    let short = b"B\0\0\0\x08\0\0\xff\xff".to_vec();
    for broken in [over, unknown, short] {
        let answer = closed_after(&server.sql, &[startup(), broken.clone()].concat());
        let text = String::from_utf8_lossy(&answer);
        assert!(text.contains("08P01"), "{broken:?} was answered {text:?}");
    }
    assert_eq!(server.psql("SELECT 1"), "1");
}

#[test]
fn oversized_statements_are_refused_and_the_session_goes_on() {
    let server = &running(1).nodes[0];
    let address = server.url();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (client, connection) =
            tokio_postgres::connect(&address, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        let chain = format!("SELECT 1{}", "+1".repeat(500_000));
        let nested = format!("SELECT {}1{}", "(".repeat(10_000), ")".repeat(10_000));
        for monster in [chain, nested] {
            let error = client.simple_query(&monster).await.unwrap_err();
            let code = error.code().map(|code| code.code().to_owned()).unwrap_or_default();
            assert!(code == "54000" || code == "54001", "{error:?}");
            assert!(client.simple_query("SELECT 1").await.is_ok(), "the session is gone");
        }
    });
}
