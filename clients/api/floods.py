"""What clients without a login or a privilege can make a node keep, write and reveal. Each check takes a superuser's caller and the node."""

import base64
import contextlib
import gzip
import hashlib
import hmac
import json
import pathlib
import re
import resource
import socket
import struct

import grpc
import msgpack

from calls import SERVICE, Grpcio, Http, basic, fails
from nodes import command, until


def described(node):
    return node.request("describe")[0]


@contextlib.contextmanager
def growth_below(node, mebibytes):
    """Fails if the node's peak of resident memory grows by so much within the block."""
    process = pathlib.Path("/proc", str(described(node)["pid"]))

    def peak():
        return int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) >> 10

    before = peak()
    yield
    print(f"the peak of memory has grown by {peak() - before} MiB")
    assert peak() - before < mebibytes


def connect(address, data=b"", source="127.0.0.1"):
    connection = socket.create_connection(address.split(":"), 60, (source, 0))
    with contextlib.suppress(ConnectionError):
        connection.sendall(data)
    return connection


def receive(connection, end=None):
    """Returns the bytes until they match a pattern, or until the connection is closed."""
    received = b""
    with contextlib.suppress(ConnectionError):
        while not (end and re.search(end, received)) and (piece := connection.recv(1 << 16)):
            received += piece
    return received


def sized(body):
    return struct.pack(">I", len(body) + 4) + body


def startup(user):
    return sized(b"\0\3\0\0user\0%b\0\0" % user.encode())


def user_with_password(root, name, options=""):
    root.rows(f"create user {name} password 'x' {options}")
    return basic(name, "x")


def many_elements(root, node):
    login = user_with_password(root, "sender")
    count = 2_000_000
    protobuf = b"\x12\0" * count
    bodies = [("batch", "json", b'{"statements":[%b{}]}' % (b"{}," * count)), ("/sql", "json", b'{"queries":[%b{}]}' % (b"{}," * count)),
              ("batch", "msgpack", msgpack.packb({"statements": [{}] * count})), ("batch", "protobuf", protobuf)]
    client = Grpcio(node, login)
    batch = client.channel.unary_unary(f"/{SERVICE}/ExecuteBatch")
    with growth_below(node, 80):
        for path, encoding, body in bodies:
            fails("413 54000", Http(node, login), path, gzip.compress(body), content_type=f"application/{encoding}", content_encoding="gzip", accept="application/json")
        for compression in None, grpc.Compression.Gzip:
            assert "54000" in batch.future(protobuf, metadata=client.login, compression=compression).details()
        frames = (b"L", login.encode()), (b"R", b"\x12\x01x" + b"\x1a\0" * 500_000)
        assert b"54000" in receive(connect(node.api, b"\x89SFBULK1" + b"".join(kind + struct.pack(">I", len(body)) + body for kind, body in frames)))
    assert batch(b"\x12\x0a\x0a\x08select 1" * 20, metadata=client.login, compression=grpc.Compression.Gzip).count(b"SELECT") == 20


def roles_without_sessions(root, node):
    """The body is no gzip, so the errors show that it was not decompressed."""
    barred = Http(node, user_with_password(root, "barred", "connection limit 0"))
    fails("429 53300", barred, "batch", "x", content_encoding="gzip")
    root.rows("alter user barred connection limit 1")
    databases = ", ".join(name for [name] in root.rows("select datname from pg_database"))
    root.rows(f"revoke connect on database {databases} from public")
    fails("403 42501", barred, "batch", "x", content_encoding="gzip")
    root.rows(f"grant connect on database {databases} to public")
    fails("400 08P01", barred, "batch", "x", content_encoding="gzip")


def unfinished_requests(root, node):
    """A call that runs during the flood is the first one of its connection."""
    def frame(kind, flags, stream, payload):
        return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload

    def has_read(connection, data=b""):
        with contextlib.suppress(ConnectionError):
            connection.sendall(data + frame(6, 0, 0, b"the ping"))
        return b"the ping" in receive(connection, b"the ping")

    running = root.send("query", {"sql": "select pg_sleep(500)", "query_id": "first"})
    until(lambda: root.rows("select 1 from pg_stat_activity where query like 'select pg_sleep%'"))
    # These 960,000 bytes are within the window of a connection.
    requests = b"".join(frame(1, 4, stream, b"\x83\x86\x04\x09/v1/query\x01\x01x") + frame(0, 0, stream, bytes(16_000)) for stream in range(1, 120, 2))
    flood = []
    with growth_below(node, 130):
        for _ in range(150):
            flood.append(connect(node.api, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"")))
            assert has_read(flood[-1])  # the node has opened its window
            has_read(flood[-1], frame(4, 1, 0, b"") + requests)
    assert 10 < sum(map(has_read, flood)) < 50
    root("queries/first", method="DELETE")
    assert running.getresponse().status == 504


def silent_connections(root, node):
    """They close each other, but neither an older login from another address nor a new one from theirs."""
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    address = described(node)["sql"]
    slow = connect(address, source="127.0.0.2")
    flood = []
    for _ in range(2_100):
        flood.append(connect(address, struct.pack(">II", 8, 80877103)))
        assert flood[-1].recv(1) == b"S"
    assert receive(flood[0]) == b""
    slow.sendall(startup("postgres"))
    assert b"SCRAM" in receive(slow, b"SCRAM") and root.rows("select 1") == [[1]]
    command(f"host=127.0.0.1 port={node.port} user=postgres", "-c", "select 1", program="psql")


def repeated_events(root, node):
    def audited(text):
        lines = (line for file in node.data.glob("system/audit/*/*") for line in file.read_text().split("\n")[:-1])
        return [json.loads(line)["count"] for line in lines if text in line]

    denied = Http(node, user_with_password(root, "denied"))
    start = len(node.log())
    for _ in range(100):
        fails("403 42501", denied, "status", method="GET")
        fails("403 42501", denied.rows, "table t")
        for address in described(node)["sql"], node.peer:
            for garbage in b"\xff" * 30, b"\x16\3\1\0\4\1\0\0\0":
                receive(connect(address, garbage))
    for text in "GetStatus", "permission denied for table t":
        until(lambda: sum(audited(text)) == 100)
        assert len(audited(text)) < 30
    assert 4 <= len(re.findall("client refused|protocol violation|peer connection closed|alert", node.log()[start:])) < 100


def unknown_roles(root, node):
    def iterations(user):
        connection = connect(described(node)["sql"], startup(user))
        receive(connection, b"SCRAM-SHA-256\0\0")
        connection.sendall(b"p" + sized(b"SCRAM-SHA-256\0\0\0\0\x09n,,n=,r=x"))
        return receive(connection, rb",i=\d+").split(b",i=")[1]

    key = base64.b64encode(bytes(32)).decode()
    for number in range(4):
        root.rows(f"create user libpq{number} password 'SCRAM-SHA-256$4096:{key}${key}:{key}'")
    assert {iterations(f"unknown{number}") for number in range(60)} == {iterations("postgres"), iterations("libpq0")} == {b"15000", b"4096"}


def tokens(root, node):
    """The verifier is what a backup has. With it, a token must not yield the ClientKey."""
    token = base64.urlsafe_b64decode(root("login")["token"] + "==")
    [[verifier]] = root.rows("select rolpassword from pg_authid where rolname = user")
    stored_key = base64.b64decode(re.split("[$:]", verifier)[3])
    mask = hmac.digest(stored_key, b"shardforge token" + token[:8] + token[40:], "sha256")
    assert hashlib.sha256(bytes(left ^ right for left, right in zip(token[8:40], mask))).digest() != stored_key


def numbers_in_statistics(root, node):
    root.rows("select 4111_33337777 as card from pg_sleep(0.01)", settings={"log_min_duration_statement": "0"})
    shown = json.dumps(root("slow-statements", method="GET"))
    assert "card" in shown and "33337777" not in shown


CHECKS = many_elements, roles_without_sessions, unfinished_requests, silent_connections, repeated_events, unknown_roles, tokens, numbers_in_statistics
