#!/usr/bin/env python3
"""Replaces the answers in scripts under core/tests/slt/ by those of a PostgreSQL 15 server.

    PGHOST=127.0.0.1 PGPORT=5432 PGUSER=postgres scripts/slt-answers.py [--check] FILE...

To record a new test, append a block with the statement and the line `----`, and run the script. Each file runs in a
database of its own, which is dropped at the end. A first line `# Database: OPTIONS` adds to its CREATE DATABASE.
With --check, the script changes nothing, lists the lines that differ,
and fails if there are any.

The server must accept the user without a password. core/tests/sql/scripts.rs describes the format of the files.
"""

import difflib
import os
import pathlib
import re
import socket
import struct
import sys

QUIET = ("SELECT", "SHOW", "EXPLAIN")
# ShardForge's notice that a statement has no effect. The files omit it.
NO_EFFECT = "NOTICE: 0A000:"


class Connection:
    """A connection that only sends simple queries."""

    def __init__(self, database, port=None):
        host, port = os.environ.get("PGHOST", "127.0.0.1"), port or int(os.environ.get("PGPORT", "5432"))
        self.socket = socket.create_connection((host, port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = self.socket.makefile("rb")
        options = {"user": os.environ.get("PGUSER", "postgres"), "database": database, "client_encoding": "UTF8"}
        options["default_transaction_isolation"] = "serializable"  # as core/tests/sql/harness.rs
        body = b"".join(f"{name}\0{value}\0".encode() for name, value in options.items()) + b"\0"
        self.socket.sendall(struct.pack("!ii", len(body) + 8, 196608) + body)
        for kind, body in self.messages():
            if kind == b"R" and body[:4] != b"\0\0\0\0":
                sys.exit("the server asks for a password")

    def send(self, kind, body=b""):
        self.socket.sendall(kind + struct.pack("!i", len(body) + 4) + body)

    def messages(self):
        """Yields messages up to ReadyForQuery or a request for the data of a COPY."""
        while True:
            kind = self.stream.read(1)
            if not kind:
                sys.exit("the server has closed the connection")
            (length,) = struct.unpack("!i", self.stream.read(4))
            body = self.stream.read(length - 4)
            yield kind, body
            if kind in b"ZG":
                return

    def answer(self, sql, data=""):
        """Returns the answer to a query in the format of the files."""
        self.send(b"Q", sql.encode() + b"\0")
        found = list(self.messages())
        if found[-1][0] == b"G":
            self.send(b"d", (data + "\n").encode())
            self.send(b"c")
            found += self.messages()
        out = ""
        for kind, body in found:
            if kind == b"D":
                out += "|".join(values(body)) + "\n"
            elif kind == b"d":
                out += body.decode()
            elif kind == b"C":
                tag = body[:-1].decode()
                if not tag.startswith(QUIET) and not (tag.startswith("COPY") and "\n" in out):
                    out += tag + "\n"
            elif kind in b"EN" and not message(body).startswith(NO_EFFECT):
                out += message(body)
        return out


def values(body):
    """Returns the texts of a row's columns. A null is empty."""
    at, (count,) = 2, struct.unpack("!h", body[:2])
    for _ in range(count):
        (length,) = struct.unpack("!i", body[at : at + 4])
        at += 4
        yield body[at : at + max(length, 0)].decode()
        at += max(length, 0)


def message(body):
    """Returns an error or a notice without its position."""
    fields = {part[:1]: part[1:].decode() for part in body.split(b"\0") if part}
    out = f"{fields[b'V']}: {fields[b'C']}: {fields[b'M']}\n"
    for label, field in (("DETAIL", b"D"), ("HINT", b"H")):
        # ShardForge names the line of a COPY in the detail, PostgreSQL in the context.
        if field in fields and not fields[field].startswith("COPY "):
            out += f"{label}: {fields[field]}\n"
    return out


def rewritten(text, connection):
    """Returns the text of a file with the server's answers."""
    blocks = text.strip("\n").split("\n\n")
    for at, block in enumerate(blocks):
        if "\n----" not in block:
            continue
        asked = block.split("\n----")[0]
        lines = [line for line in asked.split("\n") if not line.startswith("# ")]
        sql, _, data = "\n".join(lines).strip().partition("\nDATA\n")
        oid = lambda name: connection.answer(f"select '{name[1]}'::regclass::oid").strip()
        sql = re.sub(r"@(\w+)@", oid, sql)
        answer = connection.answer(sql, data).strip("\n")
        blocks[at] = f"{asked}\n----\n{answer}".rstrip("\n")
    return "\n\n".join(blocks) + "\n"


def main():
    names = [name for name in sys.argv[1:] if name != "--check"]
    if not names:
        sys.exit(__doc__)
    control, differs = Connection("postgres"), False
    for name in names:
        path = pathlib.Path(name)
        database = f"slt_{os.getpid()}"
        old = path.read_text()
        options = " ".join(re.findall(r"\A# Database: (.*)", old))
        control.answer(f"create database {database} template template0 encoding 'UTF8' lc_collate 'C' lc_ctype 'C.UTF-8' {options}")
        connection = Connection(database)
        new = rewritten(old, connection)
        connection.send(b"X")
        control.answer(f"drop database {database} with (force)")
        if "--check" in sys.argv:
            changes = list(difflib.unified_diff(old.rstrip("\n").splitlines(), new.splitlines(), name, "server", lineterm=""))
            differs |= bool(changes)
            print("\n".join(changes), end="\n" if changes else "")
        else:
            path.write_text(new)
    sys.exit(differs)


if __name__ == "__main__":
    main()
