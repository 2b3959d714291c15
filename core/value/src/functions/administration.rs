//! Functions for settings, signals, statistics, sizes, advisory locks and backups.
//!
//! The crate `sql` implements those that need a session.

use super::registry::{Implementation, Outcome, SetOutcome, text};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::compound::{Compound, position};
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, sqlstate};

/// Splits a text after the decimal number with which it begins. Returns `None` if there is none.
fn split_number(text: &str) -> Option<(&str, &str)> {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.strip_prefix(['+', '-']).unwrap_or(text).trim_start_matches(is_digit);
    let rest = rest.strip_prefix('.').unwrap_or(rest).trim_start_matches(is_digit);
    text[..text.len() - rest.len()].find(is_digit)?;
    let exponent = rest
        .strip_prefix(['e', 'E'])
        .map(|signed_digits| signed_digits.strip_prefix(['+', '-']).unwrap_or(signed_digits));
    let rest = exponent
        .filter(|digits| digits.starts_with(is_digit))
        .map_or(rest, |digits| digits.trim_start_matches(is_digit));
    Some(text.split_at(text.len() - rest.len()))
}

functions!(
    /// Returns the bytes of a value in a stored row, before compression.
    #[sql(1269 pg_column_size(ANY) -> INT4, Stable)]
    fn column_size(value: &Datum) -> Outcome {
        let mut bytes = Vec::new();
        let is_stored = crate::codec::encode_field(&mut bytes, &value.natural_type(), value);
        Ok(super::registry::int(if is_stored { bytes.len() } else { value.size_bytes() }))
    }

    /// `pg_size_pretty`: a number of bytes in a readable unit.
    #[sql(2288 pg_size_pretty(INT8) -> TEXT, Immutable)]
    #[sql(3166 pg_size_pretty(NUMERIC) -> TEXT, Immutable)]
    fn size_pretty(size: &Datum, context: &EvalContext<'_>) -> Outcome {
        let number = |value: i128| Numeric::from_scaled(value, 0);
        let shown = |size: Numeric, unit: &str| {
            text(format!(
                "{} {unit}",
                Datum::Numeric(size).to_text(&DataType::NUMERIC, &context.render_options())?
            ))
        };
        let bytes = match size {
            Datum::Numeric(bytes) => bytes.clone(),
            _ => number(size.get::<i64>()?.into()), // `bigint`
        };
        if bytes.abs() < number(10 * 1024) {
            return shown(bytes, "bytes");
        }
        // The size in halves of the unit, so that it can be rounded.
        let mut halves = bytes.div_trunc(&number(512))?;
        let mut unit = "kB";
        for larger in ["MB", "GB", "TB", "PB"] {
            if halves.abs() < number(20 * 1024 - 1) {
                break;
            }
            (halves, unit) = (halves.div_trunc(&number(1024))?, larger);
        }
        let away = number(if halves.is_negative() { -1 } else { 1 });
        shown(halves.add(&away)?.div_trunc(&number(2))?, unit)
    }

    /// `pg_size_bytes`: the bytes of a number with an optional unit.
    #[sql(3334 pg_size_bytes(TEXT) -> INT8, Immutable)]
    fn size_bytes(size: &str) -> Outcome {
        let invalid = || {
            SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, format!("invalid size: \"{size}\""))
        };
        let (number, unit) = split_number(size.trim()).ok_or_else(invalid)?;
        let number = Numeric::parse(number)?;
        let unit = unit.trim();
        let units = ["bytes", "kB", "MB", "GB", "TB", "PB"];
        let Some(power) = units
            .iter()
            .position(|known_unit| unit.is_empty() || known_unit.eq_ignore_ascii_case(unit))
        else {
            let hint = r#"Valid units are "bytes", "kB", "MB", "GB", "TB", and "PB"."#;
            return Err(invalid().detail(format!("Invalid size unit: \"{unit}\".")).hint(hint));
        };
        number.mul(&Numeric::from(1_i128 << (10 * power)))?.to_integer("bigint").map(Datum::Int8)
    }

    /// A node has no standby, and no ids of transactions that wrap around.
    #[sql(1181 age(XID) -> INT4, Stable)]
    #[sql(3820 pg_last_wal_receive_lsn() -> PG_LSN, Volatile)]
    #[sql(3821 pg_last_wal_replay_lsn() -> PG_LSN, Volatile)]
    #[sql(3830 pg_last_xact_replay_timestamp() -> TIMESTAMPTZ, Volatile)]
    #[sql(3939 mxid_age(XID) -> INT4, Stable)]
    fn unknown() -> Outcome {
        Ok(Datum::Null)
    }

    /// No command reports its progress.
    #[sql(3318 pg_stat_get_progress_info(TEXT) -> RECORD {
            pid: INT4, datid: OID, relid: OID, param1: INT8, param2: INT8, param3: INT8, param4: INT8,
            param5: INT8, param6: INT8, param7: INT8, param8: INT8, param9: INT8, param10: INT8, param11: INT8,
            param12: INT8, param13: INT8, param14: INT8, param15: INT8, param16: INT8, param17: INT8,
            param18: INT8, param19: INT8, param20: INT8
        }, Stable)]
    fn no_rows() -> SetOutcome {
        Ok(Box::new(std::iter::empty()))
    }

    /// Returns the bytes from the second position to the first.
    #[sql(3165 pg_wal_lsn_diff(PG_LSN, PG_LSN) -> NUMERIC, Immutable)]
    #[sql(3237 pg_lsn_mi(PG_LSN, PG_LSN) -> NUMERIC as "-", Immutable)]
    fn distance(to: &Compound, from: &Compound) -> Outcome {
        let to = position::of(to);
        let from = position::of(from);
        Ok(Datum::Numeric(Numeric::from(i128::from(to) - i128::from(from))))
    }
);

declarations! {
    #[sql(2077 current_setting(TEXT) -> TEXT, Stable)]
    #[sql(3294 current_setting(TEXT, BOOL) -> TEXT, Stable)]
    #[sql(2880 pg_advisory_lock(INT8) -> VOID, Volatile)]
    #[sql(2886 pg_advisory_lock(INT4, INT4) -> VOID, Volatile)]
    #[sql(2881 pg_advisory_lock_shared(INT8) -> VOID, Volatile)]
    #[sql(2887 pg_advisory_lock_shared(INT4, INT4) -> VOID, Volatile)]
    #[sql(2884 pg_advisory_unlock(INT8) -> BOOL, Volatile)]
    #[sql(2890 pg_advisory_unlock(INT4, INT4) -> BOOL, Volatile)]
    #[sql(2892 pg_advisory_unlock_all() -> VOID, Volatile)]
    #[sql(2885 pg_advisory_unlock_shared(INT8) -> BOOL, Volatile)]
    #[sql(2891 pg_advisory_unlock_shared(INT4, INT4) -> BOOL, Volatile)]
    #[sql(3089 pg_advisory_xact_lock(INT8) -> VOID, Volatile)]
    #[sql(3093 pg_advisory_xact_lock(INT4, INT4) -> VOID, Volatile)]
    #[sql(3090 pg_advisory_xact_lock_shared(INT8) -> VOID, Volatile)]
    #[sql(3094 pg_advisory_xact_lock_shared(INT4, INT4) -> VOID, Volatile)]
    #[sql(2561 pg_blocking_pids(INT4) -> INT4_ARRAY, Volatile)]
    #[sql(3378 pg_isolation_test_session_is_blocked(INT4, INT4_ARRAY) -> BOOL, Volatile)]
    #[sql(2171 pg_cancel_backend(INT4) -> BOOL, Volatile)]
    #[sql(2168 pg_database_size(NAME) -> INT8, Volatile)]
    #[sql(2324 pg_database_size(OID) -> INT8, Volatile)]
    #[sql(3809 pg_export_snapshot() -> TEXT, Volatile)]
    #[sql(3454 pg_filenode_relation(OID, OID) -> REGCLASS, Stable)]
    #[sql(2998 pg_indexes_size(REGCLASS) -> INT8, Volatile)]
    #[sql(3810 pg_is_in_recovery() -> BOOL, Volatile)]
    #[sql(3036 pg_notify(TEXT, TEXT) -> VOID, Volatile, lax)]
    #[sql(3424 pg_partition_root(REGCLASS) -> REGCLASS, Immutable)]
    #[sql(9289 ctid(OID, BYTEA, BOOL) -> TID, Stable, internal)]
    #[sql(9524 xmin(BYTEA) -> XID, Stable, internal)]
    #[sql(9539 tableoid(BYTEA) -> OID, Stable, internal)]
    #[sql(9521 current_of(TEXT, OID) -> TID, Stable, lax, internal)]
    #[sql(9226 tableoid(OID) -> OID, Stable, lax, internal)]
    #[sql(2999 pg_relation_filenode(REGCLASS) -> OID, Stable)]
    #[sql(3034 pg_relation_filepath(REGCLASS) -> TEXT, Stable)]
    #[sql(2325 pg_relation_size(REGCLASS) -> INT8, Volatile)]
    #[sql(2332 pg_relation_size(REGCLASS, TEXT) -> INT8, Volatile)]
    #[sql(2621 pg_reload_conf() -> BOOL, Volatile)]
    #[sql(2626 pg_sleep(FLOAT8) -> VOID, Volatile)]
    #[sql(3935 pg_sleep_for(INTERVAL) -> VOID, Volatile)]
    #[sql(2879 pg_stat_get_dead_tuples(OID) -> INT8, Stable)]
    #[sql(2878 pg_stat_get_live_tuples(OID) -> INT8, Stable)]
    #[sql(1931 pg_stat_get_tuples_inserted(OID) -> INT8, Stable)]
    #[sql(3040 pg_stat_get_xact_tuples_inserted(OID) -> INT8, Volatile)]
    #[sql(1932 pg_stat_get_tuples_updated(OID) -> INT8, Stable)]
    #[sql(3041 pg_stat_get_xact_tuples_updated(OID) -> INT8, Volatile)]
    #[sql(1933 pg_stat_get_tuples_deleted(OID) -> INT8, Stable)]
    #[sql(3042 pg_stat_get_xact_tuples_deleted(OID) -> INT8, Volatile)]
    #[sql(1928 pg_stat_get_numscans(OID) -> INT8, Stable)]
    #[sql(2274 pg_stat_reset() -> VOID, Volatile)]
    #[sql(14604 pg_stat_statements_reset() -> VOID, Volatile)]
    #[sql(2997 pg_table_size(REGCLASS) -> INT8, Volatile)]
    #[sql(2322 pg_tablespace_size(OID) -> INT8, Volatile)]
    #[sql(2323 pg_tablespace_size(NAME) -> INT8, Volatile)]
    #[sql(2096 pg_terminate_backend(INT4, INT8) -> BOOL, Volatile, names(&["pid", "timeout"]), defaults(&["0"]))]
    #[sql(2286 pg_total_relation_size(REGCLASS) -> INT8, Volatile)]
    #[sql(2882 pg_try_advisory_lock(INT8) -> BOOL, Volatile)]
    #[sql(2888 pg_try_advisory_lock(INT4, INT4) -> BOOL, Volatile)]
    #[sql(2883 pg_try_advisory_lock_shared(INT8) -> BOOL, Volatile)]
    #[sql(2889 pg_try_advisory_lock_shared(INT4, INT4) -> BOOL, Volatile)]
    #[sql(3091 pg_try_advisory_xact_lock(INT8) -> BOOL, Volatile)]
    #[sql(3095 pg_try_advisory_xact_lock(INT4, INT4) -> BOOL, Volatile)]
    #[sql(3092 pg_try_advisory_xact_lock_shared(INT8) -> BOOL, Volatile)]
    #[sql(3096 pg_try_advisory_xact_lock_shared(INT4, INT4) -> BOOL, Volatile)]
    #[sql(2078 set_config(TEXT, TEXT, BOOL) -> TEXT, Volatile, lax)]
    #[sql(14603 shardforge_check_replicas() -> TEXT_ARRAY, Volatile)]
    #[sql(14602 shardforge_check_table(REGCLASS) -> TEXT_ARRAY, Volatile)]
    #[sql(14600 shardforge_export(BYTEA) -> BYTEA, Volatile)]
    #[sql(14601 shardforge_import(BYTEA) -> INT8, Volatile)]
    #[sql(14605 shardforge_export_changes(PG_LSN, BYTEA) -> BYTEA, Volatile)]
    #[sql(14640 shardforge_clock_history() -> TEXT, Volatile)]
    #[sql(2849 pg_current_wal_lsn() -> PG_LSN, Volatile)]
    #[sql(2852 pg_current_wal_insert_lsn() -> PG_LSN, Volatile)]
    #[sql(3330 pg_current_wal_flush_lsn() -> PG_LSN, Volatile)]
    #[sql(3780 pg_drop_replication_slot(NAME) -> VOID, Volatile)]
    #[sql(6120 pg_get_replica_identity_index(REGCLASS) -> REGCLASS, Stable)]
    => Implementation::Session;

    #[sql(3354 pg_ls_waldir() -> RECORD {name: TEXT, size: INT8, modification: TIMESTAMPTZ}, Volatile)]
    #[sql(3786 pg_create_logical_replication_slot(NAME, NAME, BOOL, BOOL) -> RECORD {slot_name: NAME, lsn: PG_LSN}, Volatile,
        names(&["slot_name", "plugin", "temporary", "twophase"]), defaults(&["false", "false"]))]
    #[sql(14607 shardforge_create_backup_slot(NAME) -> RECORD {slot_name: NAME, lsn: PG_LSN}, Volatile)]
    #[sql(3441 pg_control_system() -> RECORD {pg_control_version: INT4, catalog_version_no: INT4, system_identifier: INT8, pg_control_last_modified: TIMESTAMPTZ}, Volatile)]
    #[sql(3878 pg_replication_slot_advance(NAME, PG_LSN) -> RECORD {slot_name: NAME, end_lsn: PG_LSN}, Volatile)]
    #[sql(3783 pg_logical_slot_get_binary_changes(NAME, PG_LSN, INT4, TEXT_ARRAY) -> RECORD {lsn: PG_LSN, xid: XID, data: BYTEA}, Volatile, lax, variadic)]
    #[sql(3785 pg_logical_slot_peek_binary_changes(NAME, PG_LSN, INT4, TEXT_ARRAY) -> RECORD {lsn: PG_LSN, xid: XID, data: BYTEA}, Volatile, lax, variadic)]
    #[sql(6119 pg_get_publication_tables(TEXT) -> RECORD {relid: OID, attrs: INT2VECTOR, qual: TEXT}, Stable)]
    => Implementation::SessionSet;
}
