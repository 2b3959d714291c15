//! No statement locks the operator out for ever.

use shardforge_launcher::{Security, until};

use crate::support::{prepared, running};

const LOCK_OUT: &str = "ALTER ROLE postgres NOLOGIN PASSWORD NULL VALID UNTIL '2001-01-01' CONNECTION LIMIT 0;
    ALTER ROLE postgres SET transaction_timeout = 1; ALTER ROLE ALL SET default_transaction_read_only = on;
    ALTER DATABASE postgres SET statement_timeout = 1; ALTER DATABASE postgres ALLOW_CONNECTIONS false";

#[test]
fn a_default_that_no_login_can_apply_is_refused_or_a_warning() {
    let server = &mut running(1).nodes[0];
    for target in ["ROLE ALL", "ROLE postgres", "DATABASE postgres"] {
        let refusal =
            server.psql_with("", &format!("ALTER {target} SET sql.query_timeout_sec = 30"));
        assert!(refusal.stderr.contains("can only be changed in the configuration"), "{refusal:?}");
    }
    // Each of these is valid, but a session has at most 256.
    server
        .psql(&String::from_iter((0..257).map(|at| format!("ALTER ROLE ALL SET app.a{at} = 1;"))));
    let login = server.psql_with("", "SELECT 7");
    assert!(login.stdout.contains('7') && login.stderr.contains("WARNING"), "{login:?}");
}

#[test]
fn the_certificate_and_the_data_directory_each_restore_the_superuser() {
    let server = &mut prepared(1).nodes[0];
    server.security = Security::SharedCertificates;
    server.start().wait_ready();
    server.password = server.generated_password();
    let by_directory = format!("restore-superuser --data {}", server.data.display());
    for way in ["certificate", "running", "stopped"] {
        server.psql_with("dbname=shardforge", LOCK_OUT).exits(0);
        server.psql_with("", "SELECT").exits(2);
        if way == "certificate" {
            let output = server.operate("restore-superuser");
            server.password = output
                .stdout
                .trim()
                .split_once("password=")
                .map(|(_, password)| password.to_owned());
        } else {
            if way == "stopped" {
                server.stop();
            }
            server.run(&by_directory).exits(0);
            if way == "stopped" {
                server.start().wait_ready();
                let request = server.data.join("cluster/security/restore-superuser");
                until(|| !request.exists());
            }
            server.password = server.generated_password();
        }
        server.psql(&format!("CREATE TABLE {way} AS SELECT pg_sleep(0.01)::text"));
    }
    server.stop();
    let days = std::fs::read_dir(server.data.join("system/audit")).unwrap();
    let audit = String::from_iter(
        days.flat_map(|day| std::fs::read_to_string(day.unwrap().path().join("audit.jsonl"))),
    );
    assert_eq!(audit.matches("postgres has a new password").count(), 3, "{audit}");
}

#[test]
fn a_peer_port_without_tls_gives_no_password() {
    let server = &mut prepared(1).nodes[0];
    server.security = Security::Unspecified;
    server.configure("security.tls_enabled = false");
    server.start().wait_ready();
    let refusal = server.run(&format!("restore-superuser --peer-addr {}", server.peer));
    assert!(refusal.stderr.contains("may call this"), "{refusal:?}");
}
