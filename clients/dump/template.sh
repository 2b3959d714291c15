# Copies a database with every kind of object. The copy must not differ from its template, also after that is dropped.
set -euo pipefail

here=$(dirname "${BASH_SOURCE[0]}")
sql() { PGOPTIONS='-c search_path=ef' psql -X -q -At -v ON_ERROR_STOP=1 "$@"; }
dump() { pg_dump "$1" | grep -Ev '^\\(un)?restrict'; }
use() {
    sql -d "$1" <<'END'
select shardforge_check_table(oid) from pg_class where relnamespace = 'ef'::regnamespace and relkind in ('r', 'm') order by relname;
select pg_describe_object(classid, objid, objsubid), pg_describe_object(refclassid, refobjid, refobjsubid) from pg_depend where refobjid > 16383 order by 1, 2;
insert into people (name) values ('new') returning *;
insert into people (name) values ('p1') on conflict do nothing returning *;
insert into spread values ('glad', '(1,a)', 5) returning tableoid::regclass;
insert into links (target, object) values ('stays', 0) returning *;
select upsert();
delete from people where id = 6;
update parent set a = 2 returning *;
select count(person), total(id), 1 ### 2, max(room::int), newest() from stays where to_tsvector('words', note) @@ 'katz';
select * from totals, listing, links where target = 'people'::regclass;
set client_min_messages = warning;
drop schema ef cascade;
select count(*) from pg_proc where oid > 16383;
END
}

createdb model
# The statements before the first comparison of that script define its schema.
awk '/^create table public.names/ { exit } /^----$/ { print last ";" } { last = $0 }' "$here/../../core/tests/slt/every_feature.slt" |
    cat - "$here/template.sql" | sql -d model >/dev/null
dump model >model.sql
createdb -T model first_copy
createdb -T first_copy second_copy
dropdb first_copy
dump model | diff model.sql -
use model >model.answers
dropdb model
dump second_copy | diff model.sql -
use second_copy | diff model.answers -
dropdb second_copy
dropuser ef_reader
dropuser ef_writer
