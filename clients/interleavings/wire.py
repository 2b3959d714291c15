"""A connection that sends a query and receives its answer later."""

import re
import select
import socket
import struct
import time

from cases import DISCONNECTED, sqlstate

PROTOCOL_VERSION = 3 << 16
HEADER_SIZE = 5
QUERY_TIMEOUT = 30


class QueryFailed(Exception):
    """The server has answered with an error."""


class Connection:
    """A connection of the user postgres, without a password."""

    def __init__(self, port):
        self.port = port
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=QUERY_TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.received = b""
        self.lines = []
        self.error_message = ""
        self.is_busy = True
        self.is_closed = False
        body = b"user\0postgres\0database\0postgres\0\0"
        self.socket.sendall(struct.pack("!ii", len(body) + 8, PROTOCOL_VERSION) + body)
        self.wait("the start of a connection")
        self.pid = int(self.query("select pg_backend_pid()")[0])

    def fileno(self):
        return self.socket.fileno()

    def close(self):
        self.is_closed = True
        self.socket.close()

    def send(self, sql):
        """Sends a query without waiting for its answer."""
        self.socket.sendall(b"".join(kind + struct.pack("!i", len(body) + 4) + body for kind, body in messages(sql)))
        self.lines = []
        self.is_busy = True

    def receive(self):
        """Reads from a readable socket. Returns the outcome, or None if it is not complete."""
        try:
            data = self.socket.recv(65536)
        except ConnectionError:
            data = b""
        if not data:
            self.close()
            return DISCONNECTED
        self.received += data
        while len(self.received) >= HEADER_SIZE:
            kind, length = struct.unpack_from("!ci", self.received)
            if len(self.received) <= length:
                break
            body = self.received[HEADER_SIZE : length + 1]
            self.received = self.received[length + 1 :]
            self.handle(kind, body)
        return None if self.is_busy else tuple(self.lines)

    def handle(self, kind, body):
        """Adds a message to the outcome. An error replaces the rows before it."""
        if kind == b"D":
            self.lines.append("|".join(column_values(body)))
        elif kind == b"C":
            self.lines.append(body[:-1].decode())
        elif kind == b"s":
            self.lines.append("SUSPENDED")
        elif kind == b"E":
            fields = {field[:1]: field[1:].decode() for field in body.split(b"\0")}
            self.lines = [f"ERROR {fields[b'C']}"]
            self.error_message = fields[b"M"]
        elif kind == b"Z":
            self.is_busy = False

    def wait(self, request):
        """Returns the outcome of the last request. Raises an exception unless it succeeds."""
        deadline = time.monotonic() + QUERY_TIMEOUT
        while (remaining := deadline - time.monotonic()) > 0:
            if not select.select([self], [], [], remaining)[0]:
                continue
            outcome = self.receive()
            if outcome == DISCONNECTED:
                raise ConnectionError(f"the server closed the connection during: {request}")
            if sqlstate(outcome):
                raise QueryFailed(f"{outcome[0]}: {self.error_message}")
            if outcome is not None:
                return outcome
        raise TimeoutError(f"no answer to: {request}")

    def query(self, sql):
        """Returns the rows and command tags of a query that must succeed."""
        self.send(sql)
        return self.wait(sql)


def messages(sql):
    """Returns the type and the body of each message of a step.

    `\\execute N QUERY` opens the portal `c` and fetches N rows of it. Without a query it fetches further ones.
    """
    portal = re.fullmatch(r"\\execute (\d+) ?(.*)", sql)
    if not portal:
        return [(b"Q", sql.encode() + b"\0")]
    count, query = portal.groups()
    opening = [(b"P", b"\0" + query.encode() + bytes(3)), (b"B", b"c" + bytes(8))] if query else []
    return [*opening, (b"E", b"c\0" + struct.pack("!i", int(count))), (b"S", b"")]


def column_values(body):
    """Returns the values of a DataRow message as text."""
    (count,) = struct.unpack_from("!h", body)
    offset = 2
    values = []
    for _ in range(count):
        (length,) = struct.unpack_from("!i", body, offset)
        offset += 4
        if length < 0:
            values.append("NULL")
        else:
            values.append(body[offset : offset + length].decode())
            offset += length
    return values
