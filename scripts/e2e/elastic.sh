#!/usr/bin/env bash
# Short runs of scripts/elastic.py.
set -euo pipefail

scripts/elastic.py grow 1
scripts/elastic.py split 1
scripts/elastic.py minority
scripts/elastic.py mistakes
scripts/elastic.py recover
scripts/elastic.py upgrade 1
