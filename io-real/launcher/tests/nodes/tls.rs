//! Tests of TLS, certificates, logins and the limits for connections.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::{fs, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use shardforge_launcher::{Finish, Node, until};

use crate::session::{Session, connect};
use crate::support::{Text, certificate, logs, refuses_to_start, scale, secure};

const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";

#[test]
fn three_nodes_encrypt_and_check_certificates() {
    let mut cluster = secure(3, "");
    let [one, two, three] = cluster.split();
    one.psql_with("channel_binding=require", "create table t (a int); insert into t values (1)")
        .exits(0);
    assert_eq!(three.psql_with("ssl_max_protocol_version=TLSv1.2", "table t").exits(0), "1");
    let encryption = "select ssl, version, cipher ~ '^TLS_', bits >= 128 from pg_stat_ssl where pid = pg_backend_pid()";
    assert_eq!(one.psql(encryption), "t|TLSv1.3|t|t");
    assert_eq!(
        three.psql_with("ssl_max_protocol_version=TLSv1.2", encryption).exits(0),
        "t|TLSv1.2|t|t"
    );
    assert_eq!(
        two.psql("select repeat('x', 9999) from generate_series(1, 3000)").len(),
        29_999_999
    );
    captured(one, "sslmode=disable", "select 'visible'").assert_has("visible");
    captured(one, "", "select 'visible'").assert_lacks("visible");
    two.run(&format!("check --url {} --certs certs", two.url())).exits(0);

    the_peer_port_refuses_strangers(one);

    let first = shown_certificate(one);
    logs(one, "the old ones stay", |node| copy(node, "certs/node-2.key", "certs/node-1.key"));
    assert_eq!(shown_certificate(one), first);
    logs(one, "expires soon", |node| {
        node.run("cert node 1 127.0.0.1 --certs certs --days 9").exits(0)
    });
    assert_ne!(shown_certificate(one), first);

    for node in [&one, &two] {
        node.configure("security.denied_identities = ['node/3']");
    }
    let took = until(|| [&one, &two].iter().all(|node| node.log().contains("node/3 is in")));
    println!("a denied node is refused after {took:.2?}");
    until(|| two.try_psql("update t set a = 2 returning a") == "2");
}

fn the_peer_port_refuses_strangers(node: &mut Node) {
    node.run("cert init --certs other").exits(0);
    node.run("cert client ann --certs certs").exits(0);
    node.run("cert client old --certs certs --days 0").exits(0);
    let status = format!("status --peer-addr {}", node.peer);
    logs(node, "does not use TLS", |node| node.run(&status).exits(1).assert_has("needs --certs"));
    let visit = |node: &Node, identity| tls(node, &node.peer, identity, "h2")?.read(&mut [0]);
    logs(node, "another authority", |node| visit(node, Some("other/client-postgres")));
    logs(node, "no certificates", |node| visit(node, None));
    logs(node, "neither a node nor", |node| visit(node, Some("certs/client-ann")));
    let plain = [SSL_REQUEST, b"plain bytes"].concat();
    logs(node, "client refused", |node| connect(&node.sql)?.write_all(&plain));
    until(|| {
        let _ = visit(node, Some("certs/client-old"));
        node.log().contains("expired")
    });
    copy(node, "certs/ca.crt", "other/ca.crt");
    copy(node, "certs/node-2.crt", "other/client-postgres.crt");
    copy(node, "certs/node-2.key", "other/client-postgres.key");
    node.run(&format!("{status} --certs other")).exits(1).assert_has("only client/postgres");
}

#[test]
fn client_certificates_replace_passwords() {
    let suite = "security.cipher_suites = ['TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384']";
    let node = &mut secure(1, &format!("security.client_auth_required = true\n{suite}")).nodes[0];
    node.run("cert client ann --certs certs").exits(0);
    let ann = certificate("ann");
    let log_in = |options: &str| node.psql_with(options, "select user");
    log_in(&ann).exits(2);
    node.psql_with(&certificate("postgres"), "create user ann").exits(0);
    assert_eq!(log_in(&ann).exits(0), "ann");
    log_in(&format!("{ann} user=postgres"))
        .exits(2)
        .assert_has("certificate authentication failed");
    log_in("sslmode=disable").exits(2).assert_has("TLS is required");
    log_in("").exits(2);
    node.stop();
    node.edit_config(|_| suite.replace("ECDSA", "RSA"));
    refuses_to_start(node, 78, "for this key");
}

#[test]
fn failed_logins_and_silent_connections_are_limited() {
    raise_file_limit();
    let node = &secure(1, "").nodes[0];
    let silent = connect(&node.sql).unwrap();
    let mut half = connect(&node.sql).unwrap();
    half.write_all(SSL_REQUEST).unwrap();
    node.psql("create user ann password 'right'");
    let attempt = |user, password| {
        node.psql_with(&format!("user={user} password={password}"), "").exits(2).replace(user, "")
    };
    assert_eq!(attempt("ann", "wrong"), attempt("bob", "wrong"));
    until(|| attempt("ann", "wrong").contains("too many failed"));
    attempt("ann", "right").assert_has("too many failed");
    assert_eq!(node.psql("select 1"), "1");

    let idle: Vec<_> = (0..300).map(|_| connect(&node.peer).unwrap()).collect();
    until(|| 44 <= idle.iter().filter(|stream| is_closed(stream)).count());
    node.operate("status").exits(0);
    drop(idle);
    let open = |_| {
        let mut stream = tls(node, &node.peer, Some("certs/node-1"), "h2").unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        stream
    };
    let _idle: Vec<_> = (0..300).map(open).collect();
    node.wait_for_log("too many connections");
    until(|| is_closed(&silent) && is_closed(&half));
}

/// `SCALE` is the number of connections of an ordinary role.
#[test]
fn the_last_connections_are_reserved_for_superusers() {
    raise_file_limit();
    let connections = scale(50);
    let limit = format!("sql.max_connections = {}", connections + 3);
    let node = &secure(1, &format!("security.client_auth_required = true\n{limit}")).nodes[0];
    node.run("cert client ann --certs certs").exits(0);
    node.psql_with(&certificate("postgres"), "create user ann").exits(0);
    let mut idle = Vec::new();
    for (user, count) in [("ann", connections), ("postgres", 3)] {
        let identity = format!("certs/client-{user}");
        let log_in = || {
            Session::log_in(tls(node, &node.sql, Some(&identity), "postgresql")?, user, "postgres")
        };
        idle.extend((0..count).map(|_| log_in().unwrap()));
        log_in().err().expect("the limit is reached").to_string().assert_has("53300");
    }
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid().unwrap())).unwrap();
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    println!("{connections} idle connections: {}", memory.trim());
}

/// Returns a connection that begins with TLS. `identity` is the path of a certificate and its key, without extension.
fn tls(
    node: &Node,
    address: &str,
    identity: Option<&str>,
    protocol: &str,
) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let path = |name, extension| node.directory.join(name).with_extension(extension);
    let read = |name| CertificateDer::from_pem_file(path(name, "crt")).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(read("certs/ca")).unwrap();
    let builder = ClientConfig::builder_with_provider(shardforge_client::crypto_provider().into());
    let builder =
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let mut config = match identity {
        Some(name) => {
            let key = PrivateKeyDer::from_pem_file(path(name, "key")).unwrap();
            builder.with_client_auth_cert(vec![read(name)], key).unwrap()
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![protocol.into()];
    let client = ClientConnection::new(Arc::new(config), "127.0.0.1".try_into().unwrap()).unwrap();
    Ok(StreamOwned::new(client, connect(address)?))
}

/// Returns the certificate of the SQL port. It must pass OpenSSL's strict checks, which Python applies by default.
fn shown_certificate(node: &Node) -> String {
    let checks = "-CAfile certs/ca.crt -x509_strict -verify_ip 127.0.0.1 -verify_return_error";
    let arguments = format!("s_client -connect {} -alpn postgresql {checks}", node.sql);
    let output = node.tool("openssl", &arguments).finish().exits(0);
    output.split("CERTIFICATE-----").nth(1).expect(&output).to_owned()
}

/// Returns the bytes between psql and a node.
fn captured(node: &Node, options: &str, sql: &str) -> String {
    fn relay(mut from: &TcpStream, mut to: &TcpStream) -> String {
        let mut seen = Vec::new();
        let mut chunk = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut chunk) {
            seen.extend(&chunk[..length]);
            let _ = to.write_all(&chunk[..length]);
        }
        let _ = to.shutdown(Shutdown::Write);
        String::from_utf8_lossy(&seen).into_owned()
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let address = node.sql.clone();
    let seen = thread::spawn(move || {
        let client = listener.accept().unwrap().0;
        let server = connect(&address).unwrap();
        thread::scope(|scope| {
            let answers = scope.spawn(|| relay(&server, &client));
            relay(&client, &server) + &answers.join().unwrap()
        })
    });
    node.psql_with(&format!("port={port} {options}"), sql).exits(0);
    seen.join().unwrap()
}

fn copy(node: &Node, from: &str, to: &str) {
    fs::copy(node.directory.join(from), node.directory.join(to)).unwrap();
}

fn is_closed(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    !stream.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn raise_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
}
