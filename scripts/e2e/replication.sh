#!/usr/bin/env bash
# Logical replication with PostgreSQL as the reference and as a subscriber.
set -euo pipefail

clients/replication/run.py
