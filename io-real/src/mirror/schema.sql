-- The queries for the mirror of a schema. Each row has a kind, an OID and a value:
--   first, last   a statement before or after all objects
--   object        a statement that creates the object with this OID
--   uses          the OID of an object that must be created before this one
-- OIDs from 16384 belong to users, and schemas whose names begin with pg_ have temporary objects.
SELECT 'first', oid, format('CREATE SCHEMA IF NOT EXISTS %I', nspname)
FROM pg_namespace WHERE 16384 <= oid AND left(nspname, 3) <> 'pg_' ORDER BY nspname;

SELECT 'first', e.oid, format('CREATE EXTENSION IF NOT EXISTS %I WITH SCHEMA %I', e.extname, n.nspname)
FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace WHERE 16384 <= e.oid ORDER BY e.extname;

SELECT 'first', c.oid, format('CREATE COLLATION %I.%I (%s)', n.nspname, collname, CASE collprovider
    WHEN 'i' THEN format('PROVIDER = icu, LOCALE = %L, DETERMINISTIC = %s', colliculocale, collisdeterministic::text)
    ELSE format('LC_COLLATE = %L, LC_CTYPE = %L', collcollate, collctype) END)
FROM pg_collation c JOIN pg_namespace n ON n.oid = collnamespace WHERE 16384 <= c.oid AND left(n.nspname, 3) <> 'pg_' ORDER BY c.oid;

SELECT 'first', d.oid, format('CREATE TEXT SEARCH DICTIONARY %I.%I (TEMPLATE = %s.%I%s)', n.nspname, dictname, t.tmplnamespace::regnamespace, t.tmplname, ', ' || dictinitoption)
FROM pg_ts_dict d JOIN pg_ts_template t ON t.oid = dicttemplate JOIN pg_namespace n ON n.oid = dictnamespace
WHERE 16384 <= d.oid AND left(n.nspname, 3) <> 'pg_' AND d.oid NOT IN (SELECT objid FROM pg_depend WHERE deptype = 'e') ORDER BY d.oid;

SELECT 'first', c.oid, format('CREATE TEXT SEARCH CONFIGURATION %I.%I (PARSER = "default")', n.nspname, cfgname)
FROM pg_ts_config c JOIN pg_namespace n ON n.oid = cfgnamespace WHERE 16384 <= c.oid AND left(n.nspname, 3) <> 'pg_' ORDER BY c.oid;

SELECT 'first', c.oid, format('ALTER TEXT SEARCH CONFIGURATION %I.%I ADD MAPPING FOR %I WITH %s', n.nspname, cfgname, t.alias,
    string_agg(mapdict::regdictionary::text, ', ' ORDER BY mapseqno))
FROM pg_ts_config c JOIN pg_namespace n ON n.oid = cfgnamespace JOIN pg_ts_config_map ON mapcfg = c.oid JOIN ts_token_type('default') t ON t.tokid = maptokentype
WHERE 16384 <= c.oid AND left(n.nspname, 3) <> 'pg_' GROUP BY c.oid, n.nspname, cfgname, t.alias ORDER BY c.oid, t.alias;

SELECT 'object', t.oid, format('CREATE TYPE %s AS ENUM (%s)', format_type(t.oid, NULL),
    string_agg(quote_literal(e.enumlabel), ', ' ORDER BY e.enumsortorder))
FROM pg_type t LEFT JOIN pg_enum e ON e.enumtypid = t.oid WHERE t.typtype = 'e' GROUP BY t.oid;

SELECT 'object', rngtypid, concat('CREATE TYPE ', format_type(rngtypid, NULL), ' AS RANGE (SUBTYPE = ', format_type(rngsubtype, NULL),
    ', MULTIRANGE_TYPE_NAME = ', format_type(rngmultitypid, NULL), ', SUBTYPE_DIFF = ' || nullif(rngsubdiff::text, '-'),
    (SELECT format(', COLLATION = %I', collname) FROM pg_collation WHERE oid = rngcollation), ')')
FROM pg_range WHERE 16384 <= rngtypid;

SELECT 'object', oid, concat('CREATE DOMAIN ', format_type(oid, NULL), ' AS ', format_type(typbasetype, typtypmod),
    (SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation WHERE oid = typcollation AND oid <> 100),
    ' DEFAULT ' || typdefault, CASE WHEN typnotnull THEN ' NOT NULL' END,
    (SELECT string_agg(format(' CONSTRAINT %I %s', k.conname, pg_get_constraintdef(k.oid)), '' ORDER BY k.oid) FROM pg_constraint k WHERE k.contypid = t.oid AND k.convalidated))
FROM pg_type t WHERE typtype = 'd' AND 16384 <= oid;

SELECT 'last', oid, format('ALTER DOMAIN %s ADD CONSTRAINT %I %s', format_type(contypid, NULL), conname, pg_get_constraintdef(oid))
FROM pg_constraint WHERE contypid <> 0 AND NOT convalidated ORDER BY oid;

-- A routine with SECURITY DEFINER gets the privileges of the role that runs the file, so no other role may call it.
SELECT 'object', p.oid, concat(pg_get_functiondef(p.oid), CASE WHEN p.prosecdef THEN
    format(E';\nREVOKE ALL ON ROUTINE %I.%I(%s) FROM PUBLIC', n.nspname, p.proname, pg_get_function_identity_arguments(p.oid)) END)
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace WHERE 16384 <= p.oid AND left(n.nspname, 3) <> 'pg_' AND p.prokind <> 'a'
    AND p.prolang <> (SELECT oid FROM pg_language WHERE lanname = 'internal');

SELECT 'object', p.oid, concat(format('CREATE AGGREGATE %I.%I(%s) (SFUNC = %s, STYPE = %s', n.nspname, p.proname,
        coalesce(nullif(pg_get_function_identity_arguments(p.oid), ''), '*'), a.aggtransfn::text, format_type(a.aggtranstype, NULL)),
    ', FINALFUNC = ' || nullif(a.aggfinalfn::text, '-'), CASE WHEN a.aggfinalextra THEN ', FINALFUNC_EXTRA' END, CASE a.aggkind WHEN 'h' THEN ', HYPOTHETICAL' END,
    ', INITCOND = ' || quote_literal(a.agginitval), ')')
FROM pg_aggregate a JOIN pg_proc p ON p.oid = a.aggfnoid JOIN pg_namespace n ON n.oid = p.pronamespace WHERE 16384 <= p.oid AND left(n.nspname, 3) <> 'pg_';

SELECT 'object', o.oid, format('CREATE OPERATOR %I.%s (FUNCTION = %s, %sRIGHTARG = %s)', n.nspname, o.oprname, o.oprcode::text,
    'LEFTARG = ' || format_type(nullif(o.oprleft, 0), NULL) || ', ', format_type(o.oprright, NULL))
FROM pg_operator o JOIN pg_namespace n ON n.oid = o.oprnamespace WHERE 16384 <= o.oid AND left(n.nspname, 3) <> 'pg_';

SELECT 'object', oid, format('CREATE CAST (%s AS %s) %s%s', format_type(castsource, NULL), format_type(casttarget, NULL),
    CASE castmethod WHEN 'b' THEN 'WITHOUT FUNCTION' WHEN 'i' THEN 'WITH INOUT' ELSE 'WITH FUNCTION ' || castfunc::regprocedure::text END, CASE castcontext WHEN 'i' THEN ' AS IMPLICIT' WHEN 'a' THEN ' AS ASSIGNMENT' END)
FROM pg_cast WHERE 16384 <= oid;

-- The sequence of an identity column is a part of its table.
SELECT CASE WHEN a.attrelid IS NULL THEN 'object' ELSE 'last' END, c.oid, concat(
    CASE WHEN a.attrelid IS NULL THEN format('CREATE SEQUENCE %s AS %s', c.oid::regclass, format_type(s.seqtypid, NULL))
    ELSE format('ALTER TABLE %s ALTER COLUMN %I ADD GENERATED %s AS IDENTITY (SEQUENCE NAME %s', a.attrelid::regclass, a.attname,
        CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, c.oid::regclass) END,
    format(' START WITH %s INCREMENT BY %s MINVALUE %s MAXVALUE %s CACHE %s', s.seqstart, s.seqincrement, s.seqmin, s.seqmax, s.seqcache),
    CASE WHEN s.seqcycle THEN ' CYCLE' END, CASE WHEN a.attrelid IS NOT NULL THEN ')' END)
FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid
LEFT JOIN pg_depend d ON d.objid = c.oid AND d.classid = 1259 AND d.deptype = 'i'
LEFT JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
WHERE c.relpersistence <> 't' ORDER BY c.oid;

SELECT 'object', CASE c.relkind WHEN 'c' THEN c.reltype ELSE c.oid END, concat(
    CASE c.relkind WHEN 'c' THEN format('CREATE TYPE %s AS (', format_type(c.reltype, NULL)) ELSE format('CREATE TABLE %s (', c.oid::regclass) END,
    string_agg(E'\n    ' || quote_ident(a.attname) || concat(' ', format_type(a.atttypid, a.atttypmod),
        (SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation
            WHERE oid = a.attcollation AND oid <> (SELECT typcollation FROM pg_type WHERE oid = a.atttypid)),
        CASE WHEN a.attgenerated = 's' THEN format(' GENERATED ALWAYS AS (%s) STORED', pg_get_expr(d.adbin, d.adrelid)) END,
        CASE WHEN a.attnotnull THEN ' NOT NULL' END), ',' ORDER BY a.attnum),
    E'\n)', CASE c.relkind WHEN 'p' THEN ' PARTITION BY ' || pg_get_partkeydef(c.oid) END)
FROM pg_class c LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND 0 < a.attnum AND NOT a.attisdropped
LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
WHERE c.relkind IN ('r', 'p', 'c') AND 16384 <= c.oid AND c.relpersistence <> 't'
GROUP BY c.oid, c.relkind, c.reltype;

SELECT 'object', c.oid, format(CASE c.relkind WHEN 'v' THEN E'CREATE VIEW %s%s AS\n%s' ELSE E'CREATE MATERIALIZED VIEW %s%s AS\n%s\nWITH NO DATA' END,
    c.oid::regclass, ' (' || string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum) || ')', rtrim(pg_get_viewdef(c.oid), ';'))
FROM pg_class c LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND 0 < a.attnum
WHERE c.relkind IN ('v', 'm') AND 16384 <= c.oid AND c.relpersistence <> 't' GROUP BY c.oid, c.relkind;

SELECT 'last', oid, format('ALTER VIEW %s SET (%s)', oid::regclass, array_to_string(reloptions, ', '))
FROM pg_class WHERE relkind = 'v' AND reloptions IS NOT NULL AND relpersistence <> 't' ORDER BY oid;

SELECT 'last', d.adrelid, format('ALTER TABLE %s ALTER COLUMN %I SET DEFAULT %s', c.oid::regclass, a.attname, pg_get_expr(d.adbin, d.adrelid))
FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum JOIN pg_class c ON c.oid = d.adrelid
WHERE a.attgenerated <> 's' AND c.relpersistence <> 't' ORDER BY c.oid, a.attnum;

SELECT 'last', c.oid, format('ALTER SEQUENCE %s OWNED BY %s.%I', c.oid::regclass, a.attrelid::regclass, a.attname)
FROM pg_class c JOIN pg_depend d ON d.objid = c.oid AND d.classid = 1259 AND d.deptype = 'a'
JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
WHERE c.relkind = 'S' AND c.relpersistence <> 't' ORDER BY c.oid;

SELECT 'last', c.oid, pg_get_indexdef(i.indexrelid)
FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid
WHERE 16384 <= c.oid AND c.relpersistence <> 't'
    AND i.indexrelid NOT IN (SELECT conindid FROM pg_constraint WHERE contype IN ('p', 'u', 'x')) ORDER BY i.indexrelid;

-- A view with GROUP BY may need a primary key, and a foreign key needs a unique index.
SELECT CASE k.contype WHEN 'p' THEN 'object' ELSE 'last' END, c.oid,
    format('ALTER TABLE %s ADD CONSTRAINT %I %s', c.oid::regclass, k.conname, pg_get_constraintdef(k.oid))
FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid
WHERE 16384 <= c.oid AND c.relpersistence <> 't' AND k.contype <> 't' ORDER BY k.contype = 'f', k.oid;

SELECT 'last', t.oid, concat(pg_get_triggerdef(t.oid),
    CASE WHEN t.tgenabled <> 'O' THEN format(E';\nALTER TABLE %s %s TRIGGER %I', c.oid::regclass,
        CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, t.tgname) END)
FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
WHERE NOT t.tgisinternal AND c.relpersistence <> 't' AND t.tgparentid = 0 ORDER BY t.oid;

-- A partition has its indexes and constraints by now, so they keep their names. It gets the triggers of its table.
SELECT 'last', c.oid, format(CASE WHEN c.relispartition THEN 'ALTER TABLE %s ATTACH PARTITION %s %s' ELSE 'ALTER TABLE %2$s INHERIT %1$s' END,
    i.inhparent::regclass, c.oid::regclass, pg_get_expr(c.relpartbound, c.oid))
FROM pg_class c JOIN pg_inherits i ON i.inhrelid = c.oid WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' ORDER BY c.oid, i.inhseqno;

SELECT 'last', t.oid, format('ALTER TABLE ONLY %s %s TRIGGER %I', c.oid::regclass,
    CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' ELSE 'ENABLE' END, t.tgname)
FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid WHERE NOT t.tgisinternal AND c.relpersistence <> 't' AND t.tgparentid <> 0 ORDER BY t.oid;

SELECT 'last', oid, format('ALTER TABLE %s %s', oid::regclass, concat_ws(', ',
    CASE WHEN relrowsecurity THEN 'ENABLE ROW LEVEL SECURITY' END, CASE WHEN relforcerowsecurity THEN 'FORCE ROW LEVEL SECURITY' END))
FROM pg_class WHERE (relrowsecurity OR relforcerowsecurity) AND relpersistence <> 't' ORDER BY oid;

SELECT 'last', 0, concat(format('CREATE POLICY %I ON %I.%I AS %s FOR %s TO %s', policyname, schemaname, tablename, permissive, cmd,
    (SELECT string_agg(quote_ident(name), ', ') FROM unnest(roles) name)), ' USING (' || qual || ')', ' WITH CHECK (' || with_check || ')')
FROM pg_policies WHERE left(schemaname, 3) <> 'pg_' ORDER BY schemaname, tablename, policyname;

-- The numbers are those of pg_type, pg_proc, pg_class, pg_cast, pg_operator, pg_rewrite, pg_constraint and pg_attrdef.
SELECT 'uses', objid, refobjid FROM pg_depend
WHERE deptype = 'n' AND classid IN (1247, 1255, 1259, 2605, 2617, 2618)
UNION SELECT 'uses', k.contypid, u.refobjid FROM pg_depend u JOIN pg_constraint k ON k.oid = u.objid WHERE u.classid = 2606 AND 16384 <= k.contypid
UNION SELECT 'uses', d.oid, CASE b.typelem WHEN 0 THEN b.oid ELSE b.typelem END FROM pg_type d JOIN pg_type b ON b.oid = d.typbasetype
UNION SELECT 'uses', a.attrelid, u.refobjid
FROM pg_depend u JOIN pg_attrdef d ON d.oid = u.objid JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
WHERE u.classid = 2604 AND a.attgenerated = 's'
ORDER BY 2, 3;
