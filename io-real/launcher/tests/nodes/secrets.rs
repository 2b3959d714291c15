//! Tests of secrets in files, of encryption at rest, and of the audit log.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;
use shardforge_launcher::{Cluster, Finish, Node, Security, Signal, get, until};

use crate::support::{Text, certificate, files, largest, logs, prepared, refuses_to_start, secure};

const CANARIES: &str = r"
create table t (a text primary key, b int check (b < 5), c text default 'canary default');
create user ann password 'canary password';
insert into t values ('canary literal');
insert into t values ('canary literal');
select 'canary cast'::int;
selec 'canary syntax';
prepare p(text) as insert into t values ($1, 9);
execute p('canary argument');
do $$ begin raise insufficient_privilege using message = 'canary raised'; end $$;
comment on table t is 'canary comment';
grant select on t to ann;
copy t (a) from stdin;
canary copied
\.
";
const AUDIT_FILES: &str = "system/audit/*/audit.jsonl";
const VERIFY_AUDIT: &str = "audit verify --data n1";

#[test]
fn values_are_only_in_data_files_and_actions_in_the_audit_log() {
    let node = &mut with_canaries(None).nodes[0];
    let mut found = files_with(node, "canary");
    found.remove("MANIFEST");
    assert_eq!(Vec::from_iter(found), [".rows", ".sst", "postgres.sql", "segment.log"]);
    let schema = fs::read_to_string(node.data.join("cluster/config/schemas/postgres.sql")).unwrap();
    schema.assert_has("canary default");
    assert_eq!(schema.matches("canary").count(), 1, "{schema}");

    node.start().wait_ready();
    node.stop();
    node.run(VERIFY_AUDIT).exits(0);
    for event in
        "start,login,login failed,CREATE TABLE,GRANT,denied,backup,check,stop,operator".split(',')
    {
        assert!(!audited(node, "event", event).is_empty(), "no record of {event}");
    }
    for record in audited(node, "event", "operator") {
        assert_eq!(record["detail"], "GetStatus");
    }
    let file = largest(&node.data, "system/audit/*/*");
    let place = format!("{}:3:", file.strip_prefix(&node.directory).unwrap().display());
    let text = fs::read_to_string(&file).unwrap();
    let third = text.split_inclusive('\n').nth(2).unwrap();
    for replacement in [&third.replace(r#""time":"2"#, r#""time":"1"#), ""] {
        fs::write(&file, text.replacen(third, replacement, 1)).unwrap();
        node.run(VERIFY_AUDIT).exits(1).assert_has(&place);
    }
}

#[test]
fn encrypted_files_contain_no_value_and_their_key_rotates() {
    let [old, new] = [(); 2].map(|()| (0..64).map(|_| fastrand::digit(16)).collect::<String>());
    let node = &mut with_canaries(Some(&old)).nodes[0];
    assert_eq!(files_with(node, "canary"), BTreeSet::new());
    assert!(files(&node.data, "cluster/config/schemas/*").is_empty());
    node.run("verify backup").exits(1).assert_has("is encrypted");
    node.run("verify backup --key-file keys").exits(0);

    write_keys(node, &new);
    refuses_to_start(node, 73, "no key in");
    write_keys(node, &old);
    node.start().wait_ready();
    logs(node, "now stored under", |node| {
        write_keys(node, &format!("{new}\n{old}\n"));
        node.signal(Signal::HUP);
    });
    node.psql("insert into t values ('only in the log')");
    node.kill();
    write_keys(node, &new);
    node.start().wait_ready();
    assert_eq!(node.psql("select count(*) from t"), "4");
    node.run(&format!("check --url {}", node.url())).exits(0);
    node.run(&format!("backup full backup --url {}", node.url()))
        .exits(1)
        .assert_has("--unencrypted");
}

/// Returns a stopped node that has received the word `canary` in many ways, and has made a backup.
fn with_canaries(key: Option<&str>) -> Cluster {
    let settings = "storage.compression = 'none'\nmonitoring.log_level = 'debug'";
    let mut cluster = prepared(1, Security::SharedCertificates, settings);
    let node = &cluster.nodes[0];
    node.enable_metrics();
    if let Some(key) = key {
        write_keys(node, key);
        node.configure(&format!(
            "security.encryption_key_path = {:?}",
            node.directory.join("keys")
        ));
    }
    cluster.found();
    let [node] = cluster.split();
    node.psql_command("").feed(CANARIES).exits(0);
    let mut pgbench = node.tool("pgbench", "-nt1 -Mextended -f-");
    pgbench.args(["-Dv=canary parameter", &node.url()]).feed("insert into t values (:v)").exits(0);
    let delete = "delete from t where a = 'canary denied'";
    node.psql_with("user=ann password='canary password'", delete)
        .exits(1)
        .assert_has("permission denied");
    node.psql_with("user=ann password='canary wrong'", "").exits(2);
    node.psql("select * from pg_authid").assert_lacks("canary");
    let url = node.url();
    let key_file = key.map_or("", |_| "--key-file keys");
    node.run(&format!("backup full backup {key_file} --url {url} --certs certs")).exits(0);
    node.run(&format!("check --url {url} --certs certs")).exits(0);
    node.operate("status").exits(0);
    let metrics = get(&node.http, "/metrics");
    metrics.assert_has("HTTP/1.1 200");
    metrics.assert_lacks("canary");
    node.psql("create database newest");
    let is_mirrored = |name| node.data.join("cluster/config").join(name).exists();
    until(|| is_mirrored("cluster.toml") && (key.is_some() || is_mirrored("schemas/newest.sql")));
    node.stop();
    assert_eq!(files_with(node, "canary password"), BTreeSet::new());
    cluster
}

fn write_keys(node: &Node, keys: &str) {
    let path = node.directory.join("keys");
    fs::write(&path, keys).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

/// Returns the names of the cluster's files that contain a text, without their digits and dashes.
fn files_with(node: &Node, text: &str) -> BTreeSet<String> {
    let found = node.tool("grep", "-rlF").args([text, "."]).env("LC_ALL", "C").finish();
    assert!(matches!(found.code, Some(0 | 1)), "{found:?}");
    let names = found.stdout.lines().map(|path| path.rsplit('/').next().unwrap());
    names.map(|name| name.replace(|c: char| c == '-' || c.is_ascii_digit(), "")).collect()
}

/// Denials and definitions of an ordinary role fill the queue while the file cannot be written.
#[test]
fn a_flood_of_the_audit_log_loses_no_grant() {
    let node = &mut secure(1, "security.client_auth_required = true").nodes[0];
    node.run("cert client ann --certs certs").exits(0);
    let run = |role, script: &str| node.psql_command(&certificate(role)).feed(script).exits(0);
    let deny = |count: usize, suffix: &str| {
        let create = format!("execute format('create table pg_catalog.t%s ()', {suffix})");
        let body = format!("begin {create}; exception when others then end");
        run("ann", &format!("do $$ begin for i in 1..{count} loop {body}; end loop; end $$"));
    };
    let [columns, tables] =
        ['c', 'w'].map(|letter| Vec::from_iter((0..32).map(|at| format!("{letter}{at}"))));
    run("postgres", "create user ann; create table t (); grant create on schema public to ann");
    let create = |table| format!("create table {table} ({} int);", columns.join(" int, "));
    run("ann", &tables.iter().map(create).collect::<String>());
    deny(1000, "0");
    let count = |record: &Value| record["count"].as_u64().unwrap();
    let counts = || Vec::from_iter(audited(node, "event", "denied").iter().map(count));
    until(|| counts().iter().sum::<u64>() == 1000);
    assert!(counts()[0] == 1 && counts().len() < 10, "{:?}", counts());

    let file = files(&node.data, AUDIT_FILES).pop().unwrap();
    fs::rename(&file, file.with_file_name("aside")).unwrap();
    fs::create_dir(&file).unwrap();
    // Equal denials of different sessions would be merged, and would not fill the queue.
    (0..66).for_each(|round| deny(250, &format!("i + 250 * {round}")));
    run("postgres", &"grant select on t to ann;\nrevoke select on t from ann;\n".repeat(100));
    let roles = "public, postgres, pg_monitor, pg_checkpoint, pg_read_all_data, pg_write_all_data, \
                 pg_read_all_stats, pg_read_all_settings, pg_signal_backend";
    let grant =
        format!("grant select ({}) on {} to {roles}", columns.join(", "), tables.join(", "));
    run("ann", &grant).assert_has("cannot be written");
    fs::remove_dir(&file).unwrap();
    fs::rename(file.with_file_name("aside"), &file).unwrap();
    until(|| run("ann", "grant update on w0 to public").is_empty());
    until(|| fs::read_to_string(&file).unwrap().contains("UPDATE granted by ann"));
    node.stop();
    node.run(VERIFY_AUDIT).exits(0);
    let records = audited(node, "object", "table public.t");
    let changes =
        records[1..].iter().map(|record| ["action", "grantee"].map(|key| record[key].clone()));
    assert_eq!(Vec::from_iter(changes), [["grant", "ann"], ["revoke", "ann"]].repeat(100));
    assert!(!audited(node, "event", "lost").is_empty());
}

/// Returns the complete records of the audit log in which a field has a value.
fn audited(node: &Node, field: &str, value: &str) -> Vec<Value> {
    let text: String = files(&node.data, AUDIT_FILES)
        .iter()
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    let lines =
        text.split_inclusive('\n').filter(|line| line.ends_with('\n') && line.contains(value));
    lines
        .map(|line| line.parse::<Value>().unwrap())
        .filter(|record| record[field] == value)
        .collect()
}
