#!/usr/bin/env python3
"""Compares a node with PostgreSQL where transactions meet, in alternating runs of pgbench at READ COMMITTED.

    SHARDFORGE_BIN=… benches/macro/contention.py [--clients 16] [--secs 5] [--reps 3] [LOAD...]

queue: each client adds a job, and does the oldest free one. ledger: each statement adds an entry to one account.
bookings: each client books free hours in two of four rooms. No client repeats a failed transaction.
The exit status is 1 if a client has got an error, or if the tables are wrong afterwards.
"""

import argparse
import collections
import os
import pathlib
import re
import statistics
import sys

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))
from nodes import Connection, cluster, command, postgres_server

# `check` is true if the tables are right after {count} transactions.
Load = collections.namedtuple("Load", "tables script check")
LOADS = {
    "queue": Load(
        """drop table if exists job, done; create table job (id bigserial primary key, payload text); create table done (id bigint);
           insert into job (payload) select 'job' from generate_series(1, 1000)""",
        r"""begin;
            select id from job order by id limit 1 for update skip locked \gset
            delete from job where id = :id;
            insert into done values (:id);
            insert into job (payload) values ('job');
            commit;""",
        "select count(*) = {count} and count(distinct id) = {count} and (select count(*) from job) = 1000 from done"),
    "ledger": Load(
        """drop table if exists entry, account; create table account (id int primary key, balance bigint);
           create table entry (id bigserial primary key, account int, amount int); insert into account values (1, 0)""",
        r"""\set amount random(1, 100)
            with e as (insert into entry (account, amount) values (1, :amount) returning *)
            update account set balance = balance + e.amount from e where account.id = e.account;""",
        "select count(*) = {count} and sum(amount) = (select balance from account) from entry"),
    "bookings": Load(
        """drop table if exists booking; create extension if not exists btree_gist;
           create table booking (id bigserial primary key, room int, hours int8range, exclude using gist (room with =, hours with &&))""",
        r"""\set one random(0, 3)
            \set other (:one + random(1, 3)) % 4
            \set turn :turn + 1
            \set hour :turn * 1000 + :client_id
            begin;
            insert into booking (room, hours) values (:one, int8range(:hour, :hour::bigint + 1));
            insert into booking (room, hours) values (:other, int8range(:hour, :hour::bigint + 1));
            commit;""",
        "select count(*) = 2 * {count} and count(distinct (room, hours)) = count(*) from booking"),
}


def measure(port, load, flags, errors):
    """Returns the transactions per second. Counts the errors by their SQLSTATE, or by their message if pgbench does not survive them."""
    connection = Connection("postgres", port)
    assert "ERROR" not in (answer := connection.answer(f"{load.tables}; analyze")), answer
    options = os.environ | {"PGOPTIONS": r"-c default_transaction_isolation=read\ committed"}
    output = command("-h", "127.0.0.1", "-p", port, "-U", "postgres", "-n", "-Mprepared", "-Dturn=0", "--failures-detailed", "-f-",
                     "-c", flags.clients, "-T", flags.secs, "postgres", program="pgbench", input=load.script, env=options, code=None)
    for state, kind in (("40001", "serialization"), ("40P01", "deadlock")):
        errors[state] += int(re.search(rf"number of {kind} failures: (\d+)", output)[1])
    errors.update(re.findall(r"aborted in command .*?ERROR: +(.*)", output))
    count = re.search(r"actually processed: (\d+)", output)[1]
    errors["wrong tables"] += connection.answer(load.check.format(count=count)).strip() != "t"
    return float(re.search(r"tps = ([\d.]+)", output)[1])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--secs", type=int, default=5)
    parser.add_argument("--reps", type=int, default=3)
    parser.add_argument("loads", nargs="*", default=LOADS)
    flags = parser.parse_args()
    print("load     tps: PostgreSQL  ShardForge  paired   errors of each")
    has_failed = False
    with postgres_server("") as postgres, cluster(1) as [node]:
        for name in flags.loads:
            errors = {port: collections.Counter() for port in (postgres, node.port)}
            pairs = [[measure(port, LOADS[name], flags, errors[port]) for port in errors] for _ in range(flags.reps)]
            medians = map(statistics.median, zip(*((theirs, ours, ours / theirs) for theirs, ours in pairs)))
            found = [dict(+counts) for counts in errors.values()]
            print("{:8} {:15.0f} {:11.0f} {:7.2f}  ".format(name, *medians), *found, flush=True)
            has_failed |= any(found)
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
