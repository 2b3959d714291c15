#!/usr/bin/env bash
# Logical replication with PostgreSQL as the reference, a subscriber and a publisher, and recovery to a point in time.
set -euo pipefail

clients/replication/run.py
clients/replication/subscribe.py
clients/replication/recover.py
clients/replication/hostile.py
