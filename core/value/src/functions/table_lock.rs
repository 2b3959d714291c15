//! Table of the functions of advisory locks and snapshots.
//!
//! The data are rows of `pg_proc` of a PostgreSQL 15 server: OID, name, types of the parameters, type of the
//! result, volatility, whether the result is null if an argument is null.

use super::FunctionDef;
use super::Implementation::Catalog as Above;
use super::Volatility::Volatile as V;
use super::table::{STRICT, def};

#[rustfmt::skip]
pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def(2880, "pg_advisory_lock", &[20], 2278, V, STRICT, Above),
    def(2881, "pg_advisory_lock_shared", &[20], 2278, V, STRICT, Above),
    def(2882, "pg_try_advisory_lock", &[20], 16, V, STRICT, Above),
    def(2883, "pg_try_advisory_lock_shared", &[20], 16, V, STRICT, Above),
    def(2884, "pg_advisory_unlock", &[20], 16, V, STRICT, Above),
    def(2885, "pg_advisory_unlock_shared", &[20], 16, V, STRICT, Above),
    def(2886, "pg_advisory_lock", &[23, 23], 2278, V, STRICT, Above),
    def(2887, "pg_advisory_lock_shared", &[23, 23], 2278, V, STRICT, Above),
    def(2888, "pg_try_advisory_lock", &[23, 23], 16, V, STRICT, Above),
    def(2889, "pg_try_advisory_lock_shared", &[23, 23], 16, V, STRICT, Above),
    def(2890, "pg_advisory_unlock", &[23, 23], 16, V, STRICT, Above),
    def(2891, "pg_advisory_unlock_shared", &[23, 23], 16, V, STRICT, Above),
    def(2892, "pg_advisory_unlock_all", &[], 2278, V, STRICT, Above),
    def(3089, "pg_advisory_xact_lock", &[20], 2278, V, STRICT, Above),
    def(3090, "pg_advisory_xact_lock_shared", &[20], 2278, V, STRICT, Above),
    def(3091, "pg_try_advisory_xact_lock", &[20], 16, V, STRICT, Above),
    def(3092, "pg_try_advisory_xact_lock_shared", &[20], 16, V, STRICT, Above),
    def(3093, "pg_advisory_xact_lock", &[23, 23], 2278, V, STRICT, Above),
    def(3094, "pg_advisory_xact_lock_shared", &[23, 23], 2278, V, STRICT, Above),
    def(3095, "pg_try_advisory_xact_lock", &[23, 23], 16, V, STRICT, Above),
    def(3096, "pg_try_advisory_xact_lock_shared", &[23, 23], 16, V, STRICT, Above),
    def(3809, "pg_export_snapshot", &[], 25, V, STRICT, Above),
    def(14600, "shardforge_export", &[17], 17, V, STRICT, Above),
    def(14601, "shardforge_import", &[17], 20, V, STRICT, Above),
    def(14602, "shardforge_check_table", &[2205], 1009, V, STRICT, Above),
    def(14603, "shardforge_check_replicas", &[], 1009, V, STRICT, Above),
    def(14604, "pg_stat_statements_reset", &[], 2278, V, STRICT, Above),
];
