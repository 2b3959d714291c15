#!/usr/bin/env bash
# Passes jobs through a queue, and compares the throughput of the last minute with that of the first.
#   benches/macro/queue.sh PORT [JOBS]      10,000,000 jobs by default; replaces the table `queue_jobs`
# Each of four clients adds 100 jobs and then takes the 100 oldest. About 10,000 jobs wait.
set -euo pipefail
export PGHOST=127.0.0.1 PGPORT=$1 PGUSER=postgres PGOPTIONS='-c default_transaction_isolation=read\ committed'
psql -Xq -v ON_ERROR_STOP=1 <<'SQL'
drop table if exists queue_jobs;
create table queue_jobs (id bigserial primary key, run_at timestamptz not null default now(), payload text not null);
create index on queue_jobs (run_at, id);
insert into queue_jobs (payload) select 'job ' || n from generate_series(1, 10000) n;
analyze queue_jobs;
SQL
pgbench -n -M prepared -c 4 -t $((${2:-10000000} / 400)) -P 10 -f - 2>&1 <<'SQL' |
insert into queue_jobs (payload) select 'job ' || n from generate_series(1, 100) n;
delete from queue_jobs where id in (select id from queue_jobs order by run_at, id limit 100 for update skip locked) returning payload;
SQL
    awk '{ print; fflush() } /^progress/ { rate[n++] = $4 }
         END { if (n < 12) exit; for (i = 0; i < 6; i++) { first += rate[i]; last += rate[n - 1 - i] }; printf "last minute to first: %.2f\n", last / first }'
