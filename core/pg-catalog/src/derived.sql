-- (types)
SELECT typed.*, n.nspname AS udt_schema, t.typname AS udt_name, n.nspname AS attribute_udt_schema, t.typname AS attribute_udt_name,
    CASE WHEN t.typelem <> 0 AND t.typlen < 0 THEN 'ARRAY' WHEN n.nspname <> 'pg_catalog' THEN 'USER-DEFINED' ELSE format_type(t.oid, NULL) END AS data_type,
    _pg_char_max_length(t.oid, modifier) AS character_maximum_length, _pg_char_octet_length(t.oid, modifier) AS character_octet_length,
    _pg_numeric_precision(t.oid, modifier) AS numeric_precision, _pg_numeric_precision_radix(t.oid, modifier) AS numeric_precision_radix,
    _pg_numeric_scale(t.oid, modifier) AS numeric_scale, _pg_datetime_precision(t.oid, modifier) AS datetime_precision
FROM typed JOIN pg_type t ON t.oid = type_id JOIN pg_namespace n ON n.oid = t.typnamespace

-- administrable_role_authorizations
SELECT * FROM information_schema.applicable_roles WHERE is_grantable = 'YES'

-- attributes
SELECT nspname AS udt_schema, relname AS udt_name, attname AS attribute_name, attnum::int AS ordinal_position, 'YES' AS is_nullable,
    atttypid AS type_id, atttypmod AS modifier, attnum::text AS dtd_identifier, 'NO' AS is_derived_reference_attribute
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid
WHERE relkind = 'c' AND attnum > 0 AND NOT attisdropped AND has_type_privilege(reltype, 'usage')

-- character_sets information_schema_catalog_name
SELECT 'UTF8' AS character_set_name, 'UCS' AS character_repertoire, 'UTF8' AS form_of_use, name AS default_collate_catalog, name AS catalog_name
FROM current_database() name

-- check_constraint_routine_usage
SELECT DISTINCT n.nspname AS constraint_schema, conname AS constraint_name, pn.nspname AS specific_schema, proname || '_' || p.oid AS specific_name
FROM pg_constraint c JOIN pg_namespace n ON n.oid = connamespace JOIN pg_depend ON objid = c.oid
    JOIN pg_proc p ON p.oid = refobjid JOIN pg_namespace pn ON pn.oid = pronamespace
WHERE contype = 'c' AND pg_has_role(proowner, 'usage')

-- check_constraints
SELECT nspname AS constraint_schema, conname AS constraint_name, substr(pg_get_constraintdef(c.oid), length('CHECK (')) AS check_clause
FROM pg_constraint c JOIN pg_namespace n ON n.oid = connamespace LEFT JOIN pg_class r ON r.oid = conrelid LEFT JOIN pg_type t ON t.oid = contypid
WHERE contype = 'c' AND pg_has_role(coalesce(relowner, typowner), 'usage')
UNION SELECT nspname, format('%s_%s_%s_not_null', n.oid, r.oid, attnum)::name, attname || ' IS NOT NULL'
FROM pg_class r JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = r.oid
WHERE attnotnull AND attnum > 0 AND relkind IN ('r', 'p') AND r.oid >= 16384 AND pg_has_role(relowner, 'usage')

-- collations collation_character_set_applicability
SELECT nspname AS collation_schema, collname AS collation_name, 'NO PAD' AS pad_attribute, 'UTF8' AS character_set_name
FROM pg_collation JOIN pg_namespace n ON n.oid = collnamespace

-- column_column_usage
SELECT nspname AS table_schema, relname AS table_name, used.attname AS column_name, made.attname AS dependent_column
FROM pg_attrdef d JOIN pg_class r ON r.oid = adrelid JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_depend ON (objid, refobjid, deptype) = (d.oid, r.oid, 'n')
    JOIN pg_attribute made ON (made.attrelid, made.attnum) = (r.oid, adnum) JOIN pg_attribute used ON (used.attrelid, used.attnum) = (r.oid, refobjsubid)
WHERE pg_has_role(relowner, 'usage')

-- column_domain_usage
SELECT c.* FROM information_schema.columns c JOIN pg_namespace n ON nspname = domain_schema JOIN pg_type ON typnamespace = n.oid AND typname = domain_name
WHERE pg_has_role(typowner, 'usage')

-- column_udt_usage
SELECT c.* FROM information_schema.columns c JOIN pg_namespace n ON nspname = udt_schema JOIN pg_type ON typnamespace = n.oid AND typname = udt_name
WHERE pg_has_role(typowner, 'usage')

-- constraint_table_usage
SELECT tn.nspname AS table_schema, relname AS table_name, n.nspname AS constraint_schema, conname AS constraint_name
FROM pg_constraint JOIN pg_namespace n ON n.oid = connamespace
    JOIN pg_class t ON t.oid = CASE contype WHEN 'f' THEN confrelid ELSE conrelid END JOIN pg_namespace tn ON tn.oid = relnamespace
WHERE contype IN ('f', 'p', 'u') AND pg_has_role(relowner, 'usage')

-- data_type_privileges
SELECT table_schema AS object_schema, table_name AS object_name, 'TABLE' AS object_type, dtd_identifier FROM information_schema.columns
UNION ALL SELECT domain_schema, domain_name, 'DOMAIN', dtd_identifier FROM information_schema.domains
UNION ALL SELECT udt_schema, udt_name, 'USER-DEFINED TYPE', dtd_identifier FROM information_schema.attributes
UNION ALL SELECT specific_schema, specific_name, 'ROUTINE', dtd_identifier FROM information_schema.parameters
UNION ALL SELECT specific_schema, specific_name, 'ROUTINE', dtd_identifier FROM information_schema.routines

-- domain_constraints
SELECT nspname AS constraint_schema, conname AS constraint_name, nspname AS domain_schema, typname AS domain_name, 'NO' AS is_deferrable, 'NO' AS initially_deferred
FROM pg_constraint JOIN pg_type t ON t.oid = contypid JOIN pg_namespace n ON n.oid = typnamespace WHERE has_type_privilege(t.oid, 'usage')

-- domain_udt_usage
SELECT d.* FROM information_schema.domains d JOIN pg_namespace n ON nspname = udt_schema JOIN pg_type ON typnamespace = n.oid AND typname = udt_name
WHERE pg_has_role(typowner, 'usage')

-- domains
SELECT nspname AS domain_schema, typname AS domain_name, typbasetype AS type_id, typtypmod AS modifier, typdefault AS domain_default, '1' AS dtd_identifier
FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace WHERE typtype = 'd' AND has_type_privilege(t.oid, 'usage')

-- element_types
SELECT o.*, typelem AS type_id, NULL::int AS modifier, 'a' || collection_type_identifier AS dtd_identifier
FROM (SELECT table_schema, table_name, 'TABLE', dtd_identifier, udt_schema, udt_name FROM information_schema.columns WHERE domain_name IS NULL
    UNION ALL SELECT domain_schema, domain_name, 'DOMAIN', dtd_identifier, udt_schema, udt_name FROM information_schema.domains
    UNION ALL SELECT udt_schema, udt_name, 'USER-DEFINED TYPE', dtd_identifier, attribute_udt_schema, attribute_udt_name FROM information_schema.attributes
    UNION ALL SELECT specific_schema, specific_name, 'ROUTINE', dtd_identifier, udt_schema, udt_name FROM information_schema.parameters
) o (object_schema, object_name, object_type, collection_type_identifier, array_schema, array_name)
    JOIN pg_namespace n ON nspname = array_schema JOIN pg_type ON typnamespace = n.oid AND typname = array_name

-- parameters
SELECT nspname AS specific_schema, proname || '_' || p.oid AS specific_name, place::int AS ordinal_position, place::text AS dtd_identifier,
    CASE proargmodes[place] WHEN 'o' THEN 'OUT' WHEN 't' THEN 'OUT' WHEN 'b' THEN 'INOUT' ELSE 'IN' END AS parameter_mode,
    'NO' AS is_result, 'NO' AS as_locator, nullif(proargnames[place], '') AS parameter_name, type_id, NULL::int AS modifier,
    CASE WHEN pg_has_role(proowner, 'usage') THEN pg_get_function_arg_default(p.oid, place::int) END AS parameter_default
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace,
    unnest(coalesce(proallargtypes, string_to_array(proargtypes::text, ' ')::oid[])) WITH ORDINALITY a (type_id, place)
WHERE p.oid >= 16384 AND (pg_has_role(proowner, 'usage') OR has_function_privilege(p.oid, 'execute'))

-- role_column_grants
SELECT * FROM information_schema.column_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'usage')

-- role_routine_grants
SELECT * FROM information_schema.routine_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'usage')

-- role_table_grants
SELECT * FROM information_schema.table_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'usage')

-- role_udt_grants
SELECT * FROM information_schema.udt_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'usage')

-- role_usage_grants
SELECT * FROM information_schema.usage_privileges WHERE grantee <> 'PUBLIC' OR pg_has_role(grantor, 'usage')

-- routine_routine_usage
SELECT DISTINCT n.nspname AS specific_schema, p.proname || '_' || p.oid AS specific_name, un.nspname AS routine_schema, u.proname || '_' || u.oid AS routine_name
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_depend ON objid = p.oid JOIN pg_proc u ON u.oid = refobjid JOIN pg_namespace un ON un.oid = u.pronamespace
WHERE p.prokind <> 'a' AND u.prokind <> 'a' AND pg_has_role(u.proowner, 'usage')

-- routine_sequence_usage
SELECT DISTINCT n.nspname AS specific_schema, proname || '_' || p.oid AS specific_name, n.nspname AS routine_schema, proname AS routine_name, rn.nspname AS sequence_schema, relname AS sequence_name
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_depend ON objid = p.oid JOIN pg_class r ON r.oid = refobjid JOIN pg_namespace rn ON rn.oid = relnamespace
WHERE relkind = 'S' AND pg_has_role(relowner, 'usage')

-- routine_table_usage
SELECT DISTINCT n.nspname AS specific_schema, proname || '_' || p.oid AS specific_name, n.nspname AS routine_schema, proname AS routine_name, rn.nspname AS table_schema, relname AS table_name
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_depend ON objid = p.oid JOIN pg_class r ON r.oid = refobjid JOIN pg_namespace rn ON rn.oid = relnamespace
WHERE relkind IN ('r', 'p', 'v') AND pg_has_role(relowner, 'usage')

-- routines
SELECT n.nspname AS specific_schema, proname || '_' || p.oid AS specific_name, n.nspname AS routine_schema, proname AS routine_name,
    CASE prokind WHEN 'f' THEN 'FUNCTION' WHEN 'p' THEN 'PROCEDURE' END AS routine_type, tn.nspname AS type_udt_schema, typname AS type_udt_name,
    CASE WHEN typelem <> 0 AND typlen < 0 THEN 'ARRAY' WHEN tn.nspname <> 'pg_catalog' THEN 'USER-DEFINED' ELSE format_type(t.oid, NULL) END AS data_type,
    CASE WHEN prokind <> 'p' THEN '0' END AS dtd_identifier, CASE lanname WHEN 'sql' THEN 'SQL' ELSE 'EXTERNAL' END AS routine_body, upper(lanname) AS external_language,
    CASE WHEN pg_has_role(proowner, 'usage') THEN prosrc END AS routine_definition, CASE provolatile WHEN 'i' THEN 'YES' ELSE 'NO' END AS is_deterministic,
    CASE WHEN proisstrict THEN 'YES' WHEN prokind <> 'p' THEN 'NO' END AS is_null_call, CASE WHEN prosecdef THEN 'DEFINER' ELSE 'INVOKER' END AS security_type,
    'GENERAL' AS parameter_style, 'MODIFIES' AS sql_data_access, 'YES' AS schema_level_routine, 0 AS max_dynamic_result_sets, 'NO' AS as_locator, 'NO' AS is_udt_dependent
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_language l ON l.oid = prolang
    LEFT JOIN pg_type t ON t.oid = prorettype AND prokind <> 'p' LEFT JOIN pg_namespace tn ON tn.oid = typnamespace
WHERE p.oid >= 16384 AND (pg_has_role(proowner, 'usage') OR has_function_privilege(p.oid, 'execute'))

-- triggered_update_columns
SELECT nspname AS trigger_schema, tgname AS trigger_name, nspname AS event_object_schema, relname AS event_object_table, attname AS event_object_column
FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid AND attnum = ANY (tgattr)
WHERE has_column_privilege(c.oid, attnum, 'insert, update, references')

-- udt_privileges
SELECT pg_get_userbyid(a.grantor) AS grantor, coalesce(rolname, 'PUBLIC') AS grantee, nspname AS udt_schema, typname AS udt_name, 'TYPE USAGE' AS privilege_type,
    CASE WHEN a.is_grantable OR a.grantee = typowner THEN 'YES' ELSE 'NO' END AS is_grantable
FROM pg_type JOIN pg_namespace n ON n.oid = typnamespace CROSS JOIN aclexplode(coalesce(typacl, acldefault('T', typowner))) a LEFT JOIN pg_roles r ON r.oid = a.grantee
WHERE typtype = 'c' AND (pg_has_role(a.grantor, 'usage') OR pg_has_role(a.grantee, 'usage'))

-- usage_privileges
SELECT pg_get_userbyid(a.grantor) AS grantor, coalesce(rolname, 'PUBLIC') AS grantee, nspname AS object_schema, object_name, object_type, privilege_type,
    CASE WHEN a.is_grantable OR a.grantee = owner THEN 'YES' ELSE 'NO' END AS is_grantable
FROM (SELECT relnamespace, relname, 'SEQUENCE', relowner, relacl FROM pg_class WHERE relkind = 'S'
    UNION ALL SELECT typnamespace, typname, 'DOMAIN', typowner, coalesce(typacl, acldefault('T', typowner)) FROM pg_type WHERE typtype = 'd'
    UNION ALL SELECT collnamespace, collname, 'COLLATION', collowner, acldefault('T', collowner) FROM pg_collation WHERE oid >= 16384
) o (namespace, object_name, object_type, owner, acl) JOIN pg_namespace n ON n.oid = namespace CROSS JOIN aclexplode(acl) a LEFT JOIN pg_roles r ON r.oid = a.grantee
WHERE privilege_type = 'USAGE' AND (a.grantee = 0 OR object_type <> 'COLLATION' AND (pg_has_role(a.grantor, 'usage') OR pg_has_role(a.grantee, 'usage')))

-- user_defined_types
SELECT nspname AS user_defined_type_schema, relname AS user_defined_type_name, 'STRUCTURED' AS user_defined_type_category, 'YES' AS is_instantiable
FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'c' AND has_type_privilege(reltype, 'usage')

-- view_routine_usage
SELECT DISTINCT n.nspname AS table_schema, relname AS table_name, pn.nspname AS specific_schema, proname || '_' || p.oid AS specific_name
FROM pg_rewrite r JOIN pg_class v ON v.oid = ev_class JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_depend ON objid = r.oid
    JOIN pg_proc p ON p.oid = refobjid JOIN pg_namespace pn ON pn.oid = pronamespace
WHERE relkind = 'v' AND pg_has_role(proowner, 'usage')

-- pg_available_extension_versions
SELECT name, default_version AS version, installed_version IS NOT NULL AS installed, true AS trusted, comment FROM pg_available_extensions

-- pg_group
SELECT rolname AS groname, oid AS grosysid, ARRAY(SELECT member FROM pg_auth_members WHERE roleid = r.oid) AS grolist FROM pg_roles r WHERE NOT rolcanlogin

-- pg_shdepend
WITH objects (class, objid, objsubid, owner, acl) AS (
    SELECT 'pg_class', oid, 0, relowner, relacl FROM pg_class WHERE relkind NOT IN ('i', 'I', 'c')
    UNION ALL SELECT 'pg_class', attrelid, attnum, 0, attacl FROM pg_attribute WHERE attacl IS NOT NULL
    UNION ALL SELECT 'pg_proc', oid, 0, proowner, proacl FROM pg_proc
    UNION ALL SELECT 'pg_type', oid, 0, typowner, typacl FROM pg_type WHERE typelem = 0 AND typrelid NOT IN (SELECT oid FROM pg_class WHERE relkind <> 'c')
    UNION ALL SELECT 'pg_namespace', oid, 0, nspowner, nspacl FROM pg_namespace
    UNION ALL SELECT 'pg_database', oid, 0, datdba, datacl FROM pg_database
    UNION ALL SELECT 'pg_default_acl', oid, 0, defaclrole, defaclacl FROM pg_default_acl
), uses AS (
    SELECT class, objid, objsubid, owner AS refobjid, 'o' AS deptype FROM objects
    UNION SELECT class, objid, objsubid, grantee, 'a' FROM objects, aclexplode(acl) WHERE grantee <> owner
    UNION SELECT 'pg_policy', oid, 0, unnest(polroles), 'r' FROM pg_policy
)
SELECT uses.*, CASE class WHEN 'pg_database' THEN 0 ELSE d.oid END AS dbid, ('pg_catalog.' || class)::regclass AS classid, 'pg_catalog.pg_authid'::regclass AS refclassid
FROM uses, pg_database d WHERE datname = current_database() AND refobjid >= 16384

-- pg_stat_database_conflicts
SELECT oid AS datid, datname FROM pg_database

-- pg_stat_gssapi
SELECT pid FROM pg_stat_activity

-- pg_statio_all_indexes pg_statio_user_indexes
TABLE pg_stat_user_indexes

-- pg_statio_all_sequences pg_statio_user_sequences
SELECT c.oid AS relid, nspname AS schemaname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'S'

-- pg_statio_all_tables pg_statio_user_tables
TABLE pg_stat_user_tables
