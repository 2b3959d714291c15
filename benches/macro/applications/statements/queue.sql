-- Shapes of Graphile Worker (`worker-`), which prepares its frequent statements, and of pg-boss (`boss-`), which does not.
-- protocol: unnamed

-- name: worker-add
select task, args from add_job(job_task => $1::int, job_args => $2::json, job_key => $3::text); -- with 1, '{"order": 7}', None
untimed delete from jobs where id >= 100000000;
-- name: worker-replace rollback
select id, args from add_job(job_task => $1::int, job_args => $2::json, job_key => $3::text); -- with 1, '{"order": 7}', f'key{10 + 10 * i}'
-- name: worker-add-many rollback
insert into jobs (task, args) select (spec ->> 'task')::int, spec -> 'args' from json_array_elements($1::json) spec; -- with '[{{1..200, {"task": 1, "args": [#]} }}]'
-- name: worker-names
select id, name from queues where name = any($1::text[]); -- with '{queue1,queue7,queue9}'
-- name: worker-take prepared rollback
with taken as (select id, queue_id from jobs where available = true and run_at <= now() and task = any($2::int[])
        and (queue_id is null or queue_id in (select id from queues where available = true for update skip locked)) order by priority asc, run_at asc limit 1 for update skip locked),
    locked as (update queues set locked_by = $1::text, locked_at = now() from taken where queues.id = taken.queue_id)
    update jobs set attempts = attempts + 1, locked_by = $1::text, locked_at = now() from taken where jobs.id = taken.id returning jobs.id, args, attempts; -- with 'worker1', array([i % 5, 7])
-- name: worker-nothing-due prepared rollback
select id from jobs where available = true and run_at <= $1 and task = any($2::int[]) order by priority asc, run_at asc limit 1 for update skip locked; -- with '2023-01-01', '{1,2}'
-- name: worker-complete prepared rollback
delete from jobs where id = $1::bigint; -- with 77 + i
-- name: worker-complete-in-queue prepared rollback
untimed update queues set locked_by = 'worker0', locked_at = now() where id = 1 + 1996 % 49;
with done as (delete from jobs where id = $1::bigint returning *)
    update queues set locked_by = null, locked_at = null from done where queues.id = done.queue_id and queues.locked_by = $2::text; -- with 1996, 'worker0'
-- name: worker-fail prepared rollback
update jobs set error = $2::text, run_at = greatest(now(), run_at) + exp(least(attempts, 10)) * interval '1 second', locked_by = null, locked_at = null
    where id = $1::bigint and locked_by = $3::text; -- with 499, 'timeout', 'worker3'
-- name: worker-release-old-locks rollback
update jobs set locked_at = null, locked_by = null where locked_at < now() - interval '4 hours';
-- name: boss-send rollback
insert into tasks (name, id, data, priority, singleton) select t.name, t.id, data, coalesce(priority, q.id, 0), singleton
    from (select $1::text as name, coalesce($2::uuid, gen_random_uuid()) as id, $3::jsonb as data, $4::int as priority, $5::text as singleton) t join queues q on q.name = t.name
    on conflict do nothing returning id; -- with 'queue1', md5(-i), '{"order": 7}', None, 'new'
-- name: boss-fetch rollback
with due as (select id, singleton from tasks where name = $1 and state < 'active' and created < now() order by priority desc, created, id limit $2 for update skip locked),
    numbered as (select id, row_number() over (partition by singleton) as place from due)
    update tasks t set state = 'active', started = now(), retries = case when started is null then retries else retries + 1 end from numbered
    where name = $1 and t.id = numbered.id and place = 1 returning t.id, data; -- with f'queue{i % 7}', 10
-- name: boss-complete rollback
with done as (update tasks set finished = now(), state = 'completed' where name = $1 and id in (select unnest($2::uuid[])) and state = 'active' returning *)
    select count(*) from done; -- with 'queue1', array(map(md5, [1, 3501, 7001]))
-- name: boss-size
select count(*) from tasks where name = $1 and state < 'active'; -- with f'queue{i % 7}'
-- name: boss-states simple
select name, state, count(*) from tasks group by rollup (name), rollup (state);
-- name: boss-expire simple rollback
set local lock_timeout = '30s';
select pg_advisory_xact_lock(77);
with expired as (delete from tasks where state = 'active' and started + interval '15 min' < now() returning *)
    insert into tasks (name, id, state, data) select name, id, case when retries < 2 then 'retry'::task_state else 'failed'::task_state end, data from expired on conflict do nothing;
-- name: boss-archive simple rollback
with moved as (delete from tasks where finished < '2024-01-01 00:10' or (state < 'active' and created < '2024-01-01 00:05') returning *)
    insert into task_archive select * from moved on conflict do nothing;
untimed select state, count(*) from task_archive group by state;
