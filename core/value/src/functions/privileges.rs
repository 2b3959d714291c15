//! Functions that inspect privileges.
//!
//! The crate `sql` implements those that need a session.

use shardforge_base::privilege::NAMES;

use super::registry::{Implementation, SetOutcome};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::DataType;

functions!(
    /// `aclexplode`: a row for each privilege of each item `grantee=letters/grantor`.
    #[sql(1689 aclexplode(TEXT_ARRAY) -> RECORD {grantor: OID, grantee: OID, privilege_type: TEXT, is_grantable: BOOL}, Stable)]
    fn aclexplode(items: &Array, context: &EvalContext<'_>) -> SetOutcome {
        let role = |name: &str| match name
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'))
            .unwrap_or(name)
        {
            "" => Ok(Datum::Oid(0)),
            name => context.catalog()?.oid_of(&DataType::Regrole, &format!("\"{name}\"")),
        };
        let mut rows = Vec::new();
        for item in items.items.iter().filter_map(Datum::as_str) {
            let (grantee, rest) = item.split_once('=').unwrap_or_default();
            let (letters, grantor) = rest.split_once('/').unwrap_or_default();
            for (at, word) in
                NAMES.iter().filter_map(|(letter, word)| Some((letters.find(*letter)?, word)))
            {
                rows.push(Ok(vec![
                    role(grantor)?,
                    role(grantee)?,
                    Datum::text(word),
                    Datum::Bool(letters[at + 1..].starts_with('*')),
                ]));
            }
        }
        Ok(Box::new(rows.into_iter()))
    }
);

declarations! {
    #[sql(3943 acldefault(INTERNAL_CHAR, OID) -> TEXT_ARRAY, Immutable)]
    #[sql(3024 has_any_column_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3025 has_any_column_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(3026 has_any_column_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3027 has_any_column_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(3028 has_any_column_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3029 has_any_column_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(3012 has_column_privilege(NAME, TEXT, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3013 has_column_privilege(NAME, TEXT, INT2, TEXT) -> BOOL, Stable)]
    #[sql(3014 has_column_privilege(NAME, OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3015 has_column_privilege(NAME, OID, INT2, TEXT) -> BOOL, Stable)]
    #[sql(3016 has_column_privilege(OID, TEXT, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3017 has_column_privilege(OID, TEXT, INT2, TEXT) -> BOOL, Stable)]
    #[sql(3018 has_column_privilege(OID, OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3019 has_column_privilege(OID, OID, INT2, TEXT) -> BOOL, Stable)]
    #[sql(3020 has_column_privilege(TEXT, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3021 has_column_privilege(TEXT, INT2, TEXT) -> BOOL, Stable)]
    #[sql(3022 has_column_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3023 has_column_privilege(OID, INT2, TEXT) -> BOOL, Stable)]
    #[sql(2250 has_database_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2251 has_database_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(2252 has_database_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2253 has_database_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(2254 has_database_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2255 has_database_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(3000 has_foreign_data_wrapper_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3001 has_foreign_data_wrapper_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(3002 has_foreign_data_wrapper_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3003 has_foreign_data_wrapper_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(3004 has_foreign_data_wrapper_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3005 has_foreign_data_wrapper_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(2256 has_function_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2257 has_function_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(2258 has_function_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2259 has_function_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(2260 has_function_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2261 has_function_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(2262 has_language_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2263 has_language_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(2264 has_language_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2265 has_language_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(2266 has_language_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2267 has_language_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(2268 has_schema_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2269 has_schema_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(2270 has_schema_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2271 has_schema_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(2272 has_schema_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2273 has_schema_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(2181 has_sequence_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2182 has_sequence_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(2183 has_sequence_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2184 has_sequence_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(2185 has_sequence_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2186 has_sequence_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(3006 has_server_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3007 has_server_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(3008 has_server_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3009 has_server_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(3010 has_server_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3011 has_server_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(1922 has_table_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(1923 has_table_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(1924 has_table_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(1925 has_table_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(1926 has_table_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(1927 has_table_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(2390 has_tablespace_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2391 has_tablespace_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(2392 has_tablespace_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2393 has_tablespace_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(2394 has_tablespace_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(2395 has_tablespace_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(3138 has_type_privilege(NAME, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3139 has_type_privilege(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(3140 has_type_privilege(OID, TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3141 has_type_privilege(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(3142 has_type_privilege(TEXT, TEXT) -> BOOL, Stable)]
    #[sql(3143 has_type_privilege(OID, TEXT) -> BOOL, Stable)]
    #[sql(2705 pg_has_role(NAME, NAME, TEXT) -> BOOL, Stable)]
    #[sql(2706 pg_has_role(NAME, OID, TEXT) -> BOOL, Stable)]
    #[sql(2707 pg_has_role(OID, NAME, TEXT) -> BOOL, Stable)]
    #[sql(2708 pg_has_role(OID, OID, TEXT) -> BOOL, Stable)]
    #[sql(2709 pg_has_role(NAME, TEXT) -> BOOL, Stable)]
    #[sql(2710 pg_has_role(OID, TEXT) -> BOOL, Stable)]
    #[sql(3298 row_security_active(OID) -> BOOL, Stable)]
    #[sql(3299 row_security_active(TEXT) -> BOOL, Stable)]
    => Implementation::Session;
}
