#!/usr/bin/python3
"""Tests the API port of real nodes with TLS and passwords.

    SHARDFORGE_BIN=… clients/api/run.py NAME...

http       statements, transactions, cursors and encodings, with Python and curl
hostile    strangers, other roles, limits, slow readers and callers that vanish
floods     the memory, the log lines and the facts that clients without a login or a privilege can get
limits     the number of parameters, idle connections, and the spellings of a password
grpcio     all RPCs on a cluster that grows and shrinks
grpcurl    the same; needs grpcurl
neon       Neon's serverless driver with Drizzle; needs npm
manager    the example of the client crate, which TRANSFERS_BIN names, during a rolling restart and under kills
"""

import concurrent.futures
import contextlib
import gzip
import http.client as http_client
import os
import pathlib
import resource
import shutil
import socket
import subprocess
import sys
import threading
import time

import grpc
import lz4.frame
import msgpack

HERE = pathlib.Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1] / "scripts"))
from calls import SERVICE, Failed, Grpcio, Grpcurl, Http, basic, fails, field
from floods import CHECKS
from nodes import command, prepared, until

SECRET = "pl@nted:s3cret"
ANN = basic("ann", SECRET)
later = concurrent.futures.ThreadPoolExecutor(8).submit


def start(node, *flags):
    node.authority = node.data.parent / "certs/ca.crt"
    node.flags, starts = ["--certs", node.authority.parent, "--api-addr", node.api, *flags], node.log().count("shardforge ready")
    node.start()
    until(lambda: starts < node.log().count("shardforge ready"))


@contextlib.contextmanager
def founded(count, settings=""):
    """Starts the first node, with the role ann. Yields a caller as superuser, and all nodes."""
    with prepared(count, settings + "sql.max_prepared_transactions = 5\n") as nodes:
        start(nodes[0], "--single-node")
        os.environ["PGPASSWORD"] = (nodes[0].data / "cluster/security/postgres.password").read_text().strip()
        root = Http(nodes[0], basic("postgres", os.environ["PGPASSWORD"]))
        root.rows(f"create user ann password '{SECRET}'")
        root.rows("create table t (id int primary key, v text default 'x')")
        yield root, *nodes


def statements(*texts):
    return [{"sql": text} for text in texts]


def is_idle(root):
    return root.rows("select count(*)::int from pg_stat_activity") == [[1]]


def is_running(root, sql):
    return root.rows("select 1 from pg_stat_activity where query = $1", sql)


def http_transactions(root):
    insert = {"sql": "insert into t values ($1, $2)", "parameter_sets": [[1, "a"], [2, None]]}
    assert [it["row_count"] for it in root("batch", {"statements": [insert, {"sql": "table t"}]})["results"]] == [1, 1, 2]
    assert "t_pkey" in fails("400 23505", root, "batch", {"statements": [{"sql": "insert into t values (3)"}, insert]})
    fails("400 0A000", root, "batch", {"statements": statements("insert into t values (3)", "commit")})
    fails("400 25006", root.rows, "insert into t values (3)", read_only=True)
    for ending in "rollback", "commit":
        own = root("transactions", {"statements": statements("insert into t values (3)")})["transaction_id"]
        assert [root.rows("select max(id) from t", transaction_id=it) for it in (own, "")] == [[[3]], [[2]]]
        root(f"transactions/{own}/{ending}")
        fails("404 08003", root, f"transactions/{own}/commit")
    own = root("transactions", {"statements": statements("delete from t")})["transaction_id"]
    fails("400 22012", root.rows, "select 1 / 0", transaction_id=own)
    fails("409 25P02", root, f"transactions/{own}/commit")
    [first] = root("stream", {"sql": "select id from t order by 1", "max_rows": 2})
    root.rows("insert into t values (4)")
    [last] = root("stream", {"cursor": first["cursor"], "max_rows": 2})
    assert (first["data"]["rows"], last["data"]["rows"], last["has_more"]) == ([[1], [2]], [[3]], False)
    root.rows("create table counter as select 0 as n")
    increment = {"options": {"isolation": "serializable"}, "statements": statements("table counter", "select pg_sleep(0.05)", "update counter set n = n + 1")}
    seen = [call.result()["results"][0]["rows"] for call in [later(root, "batch", increment) for _ in range(4)]]
    assert sorted(seen) == [[[n]] for n in range(4)], seen
    root.rows("alter table counter rename n to renamed")
    assert root("query", {"sql": "table counter"})["columns"][0]["name"] == "renamed"


def http():
    with founded(1, "network.enable_compression = true\n") as (root, node):
        values = "select $1::int, $2::bigint, $3::float8, 'NaN'::float8, $4::bool, $5::text, 1.50, $6::bytea, date '2026-01-02'"
        given = [1, 2**62, 0.9999999999999999, True, None]
        assert root.rows(values, *given, "a") == [[1, str(2**62), given[2], "NaN", True, None, "1.50", "\\x61", "2026-01-02"]]
        root.rows("set timezone = 'Asia/Tokyo'")
        assert root.rows("show timezone") + root.rows("show timezone", settings={"timezone": "Europe/Oslo"}) == [["UTC"], ["Europe/Oslo"]]
        http_transactions(root)
        items = root("query", {"sql": "select g, 1 / (30000 - g) from generate_series(1, 30000) g", "streaming_response": True})
        assert 2 < len(items) and items[-1]["error"]["code"] == "22012" and not items[-1]["has_more"]
        assert "progress" in root("stream", {"sql": "select pg_sleep(2)"})[0]
        body = lz4.frame.compress(msgpack.packb({"sql": values, "parameters": [*given, bytes(2_000)]}))
        answer = root.send("query", body, content_type="application/msgpack", content_encoding="lz4", accept_encoding="gzip;q=0.5, lz4")
        [row] = msgpack.unpackb(lz4.frame.decompress(answer.getresponse().read()))["rows"]
        assert (row[1], row[7]) == (2**62, bytes(2_000))
        answer = root.send("query", b"\x12\x08select 7", content_type="application/protobuf").getresponse().read()
        assert field(field(field(answer, 2), 1), 3) == 7
        curl = ["-sS", "--noproxy", "*", "--cacert", node.authority, "-u", f"ann:{SECRET}", "--compressed", "-i", f"https://{node.api}/v1/query"]
        shown = command(*curl, "--json", '{"sql": "select repeat(user, 900)"}', program="curl")
        assert "HTTP/2 200" in shown and "gzip" in shown and "ann" * 900 in shown, shown
        for path, methods in root("openapi.json", method="GET")["paths"].items():
            for method in methods:
                response = root.send(path[4:].replace("{id}", "x"), method=method.upper()).getresponse()
                assert response.status == 200 or method != "get" and b"path" not in response.read(), path


def strangers(root, node):
    silent = socket.create_connection(node.api.split(":"))
    silent.sendall(b"GET /v1/status HTTP/1.1\r\n")
    token = Http(node, ANN)("login")["token"]
    for login in None, "Bearer x", "Bearer ", "Digest x", f"Bearer {token[:20]}{'AB'[token[20] == 'A']}{token[21:]}":
        fails("401 28000", Http(node, login).rows, "select 1")
    bearer = Http(node, f"Bearer {token}")
    fails("401 28000", bearer, "login")
    fails("401 28P01", Http(node, basic("unknown", SECRET)).rows, "select 1")
    fails("403 42501", root, "login", origin="https://other.example")
    assert root.send("query", method="OPTIONS", origin="https://shop.example").getresponse().headers["access-control-allow-origin"]
    plain = ["-sS", "--noproxy", "*", f"http://{node.api}/v1/shards", "-u", "bob:x"]
    assert "api_hosts" in command(*plain, "-H", "Host: other.example", program="curl")
    assert "TLS is required" in command(*plain, program="curl")
    until(lambda: "too many" in fails("401", Http(node, basic("ann", "guess")), "login"))
    fails("401 28000", Http(node, ANN), "login")
    assert "too many" in command(f"host=127.0.0.1 port={node.port} user=ann password={SECRET}", program="psql", code=2)
    assert bearer.rows("select user") == [["ann"]]
    root.rows("alter user ann password 'new'")
    fails("401 28000", bearer.rows, "select 1")
    assert silent.recv(1) == b""
    audit = "".join(file.read_text() for file in (node.data / "system/audit").rglob("*") if file.is_file())
    assert "GetStatus" in audit and "API, TLS" in audit and not any(it in audit + node.log() for it in (SECRET, ANN[6:], token))


def terminated(root, ann):
    """A call whose session is terminated fails only if it has not committed."""
    def write():
        for number in range(150):
            with contextlib.suppress(Failed):
                yield from ann.rows("insert into posted values ($1) returning a", number)

    root.rows("create table posted (a int)")
    root.rows("grant all on posted to ann")
    acknowledged = later(list, write())
    while not acknowledged.done():
        root("batch", {"statements": 50 * statements("select pg_terminate_backend(pid) from pg_stat_activity where query like 'insert%'")})
    assert root.rows("select a from posted order by 1") == acknowledged.result()


def hostile():
    settings = ('network.api_idle_timeout_sec = 3\nnetwork.connection_timeout_sec = 5\nnetwork.max_message_size = "1MB"\n'
                'network.api_origins = ["https://shop.example"]\nsecurity.tls_on_loopback = true\n')
    with founded(1, settings) as (root, node):
        ann = Http(node, ANN)
        root.rows("table t")
        fails("403 42501", ann.rows, "table t")
        fails("403 42501", ann.rows, "table t", settings={"role": "postgres"})
        fails("403 42501", ann, "status", method="GET")
        own = root("transactions", {"statements": statements("insert into t values (1)")})["transaction_id"]
        fails("404 08003", ann, f"transactions/{own}/commit")
        root.rows("insert into t values (1)")  # waits for the idle timeout
        fails("404 08003", root, f"transactions/{own}/commit")
        sleep = {"sql": "select pg_sleep(500)", "query_id": "q/1"}
        fails("504 57014", root.rows, sleep["sql"], timeout_ms=50)
        cancelled = later(fails, "504 57014", root, "query", sleep)
        until(lambda: is_running(root, sleep["sql"]))
        fails("404 08003", ann, "queries/q%2F1", method="DELETE")
        root("queries/q%2F1", method="DELETE")
        cancelled.result()
        with contextlib.closing(root.send("batch", {"statements": statements("insert into t values (2)", sleep["sql"])})):
            until(lambda: is_running(root, sleep["sql"]))
        for rest in b"\r\n", b"G":
            with contextlib.closing(root.send("batch", {"statements": statements("insert into t values (2)", sleep["sql"])})) as left:
                until(lambda: is_running(root, sleep["sql"]))
                left.sock.sendall(rest)
                time.sleep(0.1)
            until(lambda: is_idle(root))
        endless = "select repeat('x', 1000) from generate_series(1, 1000000000)"
        unread = ann.send("stream", {"sql": endless}).getresponse()
        until(lambda: is_idle(root))
        assert b"does not read" in unread.read().splitlines()[-1]
        fails("413 54000", root.rows, "insert into t select generate_series(2, 99) returning repeat('x', 1000000)")
        assert root.rows("select id from t") == [[1]]
        for body in "{", '{"sq": 1}', '{"sql": "select \\u0000"}', '{"sql": "select $1", "parameters": [[1]]}', "{}":
            fails("400 08P01", root, "query", body)
        fails("400 0A000", root.rows, "copy t from stdin")
        fails("413 54000", root, "query", gzip.compress(b" " * 2_000_000), content_encoding="gzip")
        fails("413 54000", root, "query", " " * (2**20 + 1))
        fails("415", root, "query", "{}", content_type="text/plain")
        fails("406", root, "query", "{}", accept="text/html")
        fails("400 0A000", root.rows, "declare c binary cursor with hold for select 1")
        terminated(root, ann)
        unread_responses(root, node)
        simultaneous_results(root, node)
        reflections(node)
        strangers(root, node)


def idle_connections(root, node):
    """With 256 descriptors the port has 17 connections. Further ones replace the oldest ones without a call."""
    sleep = {"sql": "select pg_sleep(500)", "query_id": "long"}
    running = later(fails, "504 57014", root, "query", sleep)
    until(lambda: is_running(root, sleep["sql"]))
    idle = []
    for _ in range(40):
        idle.append(Http(node, ANN).send("query", {"sql": "select 1"}))
        assert b'"rows":[[1]]' in idle[-1].getresponse().read()
    with contextlib.suppress(ConnectionError):
        assert idle[0].sock.recv(1) == b""
    idle[-1].request("GET", "/v1/topology", headers={"authorization": ANN})
    assert idle[-1].getresponse().status == 200
    root("queries/long", method="DELETE")
    running.result()


def unread_responses(root, node):
    """45 responses of 15 MB exceed the limit of all connections."""
    large = {"sql": "select repeat('x', 1000000) from generate_series(1, 15)"}
    unread = [Http(node, ANN).send("query", large).getresponse() for _ in range(45)]
    assert "does not read its responses" in node.log() and len(root("query", large)["rows"]) == 15
    with contextlib.suppress(ConnectionError, http_client.IncompleteRead):
        assert len(unread[0].read()) < 15_000_000
    assert 15_000_000 < len(unread[-1].read())


def simultaneous_results(root, node):
    """A role gets 512 MiB, which is 38 results of 14 MB. The calls wait for a lock before they end."""
    holding = {"statements": statements("select pg_advisory_xact_lock(1)", "select pg_sleep(500)"), "query_id": "holder"}
    holder = later(fails, "504 57014", root, "batch", holding)
    until(lambda: is_running(root, "select pg_sleep(500)"))
    large, waiting = "select repeat('x', 1000000) from generate_series(1, 14)", []
    for count in range(1, 39):
        waiting.append(Http(node, ANN).send("batch", {"statements": statements(large, "select pg_advisory_xact_lock(1)")}))
        until(lambda: root.rows("select count(*)::int from pg_locks where not granted") == [[count]])
    fails("429 53200", Http(node, ANN).rows, large)
    assert Http(node, ANN).rows("select 1") == [[1]] and len(root.rows(large)) == 14
    for connection in waiting:
        connection.close()
    root("queries/holder", method="DELETE")
    holder.result()
    until(lambda: is_idle(root))
    assert len(Http(node, ANN).rows(large)) == 14


def reflections(node):
    client, wait = Grpcio(node, None), threading.Event()
    call = client.channel.stream_stream("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo")

    def requests():
        yield bytes([7 << 3 | 2, 0])  # lists the services
        wait.wait()

    def is_answered(answers):
        with contextlib.suppress(grpc.RpcError):
            return bool(next(answers))

    calls = [call(requests()) for _ in range(6)]
    assert sum(map(bool, map(is_answered, calls))) == 4
    watch = client.channel.unary_stream("/grpc.health.v1.Health/Watch")
    assert not is_answered(watch(b""))
    wait.set()
    until(lambda: is_answered(watch(b"")))


def floods():
    with founded(1, "network.connection_timeout_sec = 300\n") as (root, node):
        for check in CHECKS:
            check(root, node)


def limits():
    # The node inherits it, and so do later tests of this process.
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))
    with founded(1) as (root, node):
        assert "too many parameters" in fails("413 54000", root.rows, "select 1", *[None] * 65_536)
        insert = {"sql": "insert into t select $1::int + $2::int", "parameter_sets": [[None] * 6] * 83_334}
        assert "500000 parameters" in fails("413 54000", root, "batch", {"statements": [insert]})
        assert "100000 statements" in fails("413 54000", root, "batch", {"statements": [{**insert, "parameter_sets": [[]] * 100_001}]})
        # SASLprep removes soft hyphens. Each derivation of a key would leave a record, and a new minute adds one.
        root.rows("create user bob password 'IX'")
        for password in "\u2168", *("I" + "\u00ad" * count + "X" for count in range(9)):
            assert Http(node, basic("bob", password)).rows("select user") == [["bob"]]
        fails("401 28P01", Http(node, basic("bob", "ix")).rows, "select 1")
        idle_connections(root, node)
        node.stop()
        records = [line for file in (node.data / "system/audit").rglob("*") if file.is_file() for line in file.read_text().splitlines()]
        assert 1 <= sum('"bob"' in line and "API, TLS" in line for line in records) <= 2, records


def rpc_statements(one, two):
    [schema] = one("GetSchema", table="t")
    assert schema["tables"][0]["constraints"] == {"t_pkey": "PRIMARY KEY (id)"} and len(schema["tables"][0]["columns"]) == 2
    change = {"statements": ["alter table t add b bytea"], "expected_catalog_version": schema["catalogVersion"]}
    two("UpdateSchema", **change)
    fails("FailedPrecondition 55000", two, "UpdateSchema", **change)
    insert = {"sql": "insert into t (id, b) values ($1, $2) returning id, b", "parameters": [{"int_value": 1}, {"bytes_value": "AP8="}]}
    assert one("ExecuteQuery", **insert)[0]["data"]["rows"] == [{"values": [{"intValue": "1"}, {"bytesValue": "AP8="}]}]
    fails("InvalidArgument 23505", one, "ExecuteQuery", **insert)
    fails("InvalidArgument 22P02", one, "ExecuteQuery", sql="select repeat('é', 50000)::int")
    fails("DeadlineExceeded", one, "ExecuteQuery", sql="select pg_sleep(500)", options={"timeout_ms": 50})
    two("ExecuteTransaction", statements=statements("insert into t values (2)", "insert into t values (3)"))
    for ending, name, key in ("Rollback", "", 4), ("Rollback", "it's", 4), ("Commit", "", 4), ("Commit", "it's", 5):
        [own] = one("BeginTransaction")
        one("ExecuteBatch", statements=statements(f"insert into t values ({key})"), options=own)
        fails("NotFound 08003", two, "CommitTransaction", **own)
        if name:
            one("PrepareTransaction", **own, prepared_name=name)
            two(f"{ending}Transaction", prepared_name=name)
        else:
            one(f"{ending}Transaction", **own)
    [page] = two("StreamQuery", sql="table t", max_rows=3)
    assert len(two("StreamQuery", cursor=page["cursor"])[0]["data"]["rows"]) == 2
    many = [one("ExecuteQuery", sql="select repeat('x', 1000) from generate_series(1, 900)", streaming_response=it) for it in (False, True)]
    assert 1 == len(many[0]) < len(many[1]) and sum(len(it["data"].get("rows", [])) for it in many[1]) == 900


def overtaken_migration(root, call):
    """Another change commits while the statements of UpdateSchema run."""
    wait = "select pg_advisory_xact_lock(1)"
    holder = root("transactions", {"statements": statements(wait + ", 0")})["transaction_id"]
    change = {"statements": ["create table late ()", wait], "expected_catalog_version": call("GetSchema")[0]["catalogVersion"]}
    refused = later(fails, "FailedPrecondition 55000", call, "UpdateSchema", **change)
    until(lambda: is_running(root, wait))
    root.rows("create table early ()")
    root(f"transactions/{holder}/commit")
    refused.result()


def rpcs(kind):
    answered = set()

    def client(*arguments):
        caller = kind(*arguments)
        return lambda name, **request: (caller(name, **request), answered.add(name))[0]

    with founded(2, "replication.factor = 1\n") as (root, first, second):
        token = client(first, root.login)("ExecuteAdminCommand", login={})[0]["login"]["token"]
        one, ann, stranger = (client(first, login) for login in (f"Bearer {token}", ANN, None))
        assert stranger("Heartbeat")[0]["ready"] and stranger("Check", of="grpc.health.v1.Health") == [{"status": "SERVING"}]
        fails("Unauthenticated", stranger, "GetShardMap")
        for name in "JoinCluster", "LeaveCluster", "GetClusterStatus", "GetMetrics":
            fails("PermissionDenied 42501", ann, name)
        root.rows("grant pg_monitor to ann")
        fails("PermissionDenied 42501", ann, "ExecuteAdminCommand", split_shard={"shard_id": 1})
        assert ann("GetMetrics", prefix="shardforge_serving") == [{"metrics": [{"name": "shardforge_serving", "value": 1}]}]
        [invitation] = one("JoinCluster")
        states = later(one, "JoinCluster", node_id=invitation["nodeId"], wait_seconds=90)
        start(second, "--node-id", str(invitation["nodeId"]), "--join", *invitation["peerAddresses"])
        assert states.result()[-1]["state"] == "active"
        until(lambda: [node.get("apiAddress") for node in ann("GetClusterTopology")[0]["nodes"]] == [first.api, second.api])
        rpc_statements(one, client(second, f"Bearer {token}"))
        overtaken_migration(root, one)
        parts = [{"shardId": 2, "lastHash": 99}, {"shardId": 3, "firstHash": 100, "lastHash": 65_535}]
        assert one("ExecuteAdminCommand", split_shard={"shard_id": 1, "border": 100}) == [{"newShards": [2, 3], "wholeShard": 1, "parts": parts}]
        assert [shard["lastHash"] for shard in ann("GetShardMap")[0]["shards"]] == [65_535, 99, 65_535]
        assert one("LeaveCluster", node_id=2) == [{"nodeId": 2}] and second.stop(signal=None) == 77
        until(lambda: len(ann("GetClusterStatus")[0]["cluster"]["nodes"]) == 1)
        offered = {method.name for method in Grpcio(first, None).pool.FindServiceByName(SERVICE).methods}
        assert len(offered) == 18 and offered <= answered, offered - answered


def neon():
    with founded(1) as (root, node):
        root.rows("create database shop owner ann")
        folder = shutil.copytree(HERE / "neon", node.data.with_name("neon"))
        command("install", "--silent", "--ignore-scripts", program="npm", cwd=folder)
        command("suite.mjs", node.api, SECRET, program="node", cwd=folder, env={**os.environ, "NODE_EXTRA_CA_CERTS": node.authority})


def is_settled(root):
    with contextlib.suppress(Failed):
        shards = root("status", method="GET")["shards"]
        roles = [sorted(replica["role"] for replica in shard["replicas"] if not shard["moving_to"]) for shard in shards]
        return roles == [["follower", "follower", "leader"]] * len(shards)


def manager():
    with founded(3) as (root, *nodes):
        for node in nodes[1:]:
            start(node, "--node-id", str(node.number), "--join", nodes[0].peer)
        until(lambda: is_settled(root))
        for signal, expected in (15, " 0 with an unknown outcome, 0 lost"), (9, " 0 lost"):
            arguments = [os.environ["TRANSFERS_BIN"], nodes[0].api, nodes[0].authority]
            with subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
                assert "running" in load.stdout.readline()
                for node in nodes:
                    time.sleep(2)
                    node.stop(signal)
                    start(node, *node.flags[4:])
                    until(lambda: is_settled(root))
                print(report := load.communicate("\n")[0], end="")
                assert expected in report


TESTS = {"grpcio": lambda: rpcs(Grpcio), "grpcurl": lambda: rpcs(Grpcurl), **{it.__name__: it for it in (http, hostile, floods, limits, neon, manager)}}
if not sys.argv[1:] or not set(sys.argv[1:]) <= set(TESTS):
    sys.exit(__doc__)
for chosen in sys.argv[1:]:
    TESTS[chosen]()
    print("ok", chosen, flush=True)
