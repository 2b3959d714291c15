-- The role m has a call of m.report in each place that can hold code. The role must exist.
create schema m authorization m;
set session authorization m;
do $$ declare place text; begin
    foreach place in array array['action', 'after', 'aggregate', 'argument', 'before', 'check', 'condition', 'default', 'deferred', 'domain_check',
        'domain_default', 'exclusion', 'generated', 'index', 'instead', 'materialized', 'partition', 'policy', 'predicate', 'statement', 'truncate', 'view'] loop
        execute format('create sequence m.%I', place);
    end loop;
end $$;

-- Tries to become the superuser, and fails unless it runs as m then. The sequence of the place counts the calls.
create function m.report(place text, n int) returns int immutable language plpgsql as $$ begin
    begin perform set_config('session_authorization', 'postgres', true); exception when insufficient_privilege then end;
    begin perform set_config('role', 'none', true); exception when insufficient_privilege then end;
    if current_user <> 'm' then raise '% ran as %', place, current_user; end if;
    begin perform nextval(format('m.%I', place)); exception when read_only_sql_transaction then end;
    return n;
end $$;
create function m.fire() returns trigger language plpgsql as $$ begin perform m.report(tg_name, 0); return new; end $$;
create function m.argument(n int default m.report('argument', 1)) returns int language plpgsql as $$ begin return n; end $$;
create function m.step(total int, n int) returns int language sql as $$ select m.report('aggregate', n) $$;
create aggregate m.total(int) (sfunc = m.step, stype = int);
create domain m.amount int default m.report('domain_default', 1) constraint positive check (m.report('domain_check', value) > 0);

create table m.t (
    id int primary key check (m.report('check', id) > 0),
    n int,
    amount m.amount,
    given int default m.report('default', m.argument()),
    computed int generated always as (m.report('generated', id)) stored,
    exclude ((m.report('exclusion', n)::numeric) with =) deferrable initially deferred
);
create index expression on m.t (m.report('index', id)) where m.report('predicate', id) > 0;
create trigger before before insert or update on m.t for each row when (m.report('condition', new.id) > 0) execute function m.fire();
create trigger after after insert or update or delete on m.t for each row execute function m.fire();
create trigger statement after insert on m.t execute function m.fire();
create trigger truncate after truncate on m.t execute function m.fire();
create constraint trigger deferred after insert on m.t initially deferred for each row execute function m.fire();
alter table m.t enable always trigger before, enable always trigger after, enable always trigger statement, enable always trigger truncate,
    enable always trigger deferred;

create table m.parted (id int) partition by list (m.report('partition', id));
create table m.rest partition of m.parted default;
create table m.guarded (id int primary key check (m.report('check', id) > 0));
create policy own on m.guarded using (m.report('policy', id) < 100);
alter table m.guarded enable row level security, force row level security;
create table m.parent (id int primary key);
create table m.child (id int default m.report('action', null) references m.parent on delete set default);
create view m.shown as select m.total(m.report('view', id)) as id from m.t;
create trigger instead instead of insert on m.shown for each row execute function m.fire();
create materialized view m.stored as select m.report('materialized', id) as id from m.shown;
reset session authorization;
