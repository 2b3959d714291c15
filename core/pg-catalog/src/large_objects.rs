//! `pg_largeobject` and `pg_largeobject_metadata`. Their rows are read in batches.

use crate::sources::{RowSource, row_source};
use crate::{WantedValues, privileges};
use shardforge_base::error::SqlError;
use shardforge_kv::txn::types::Found;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::large_object::{LargeObject, LargeObjectId, LargeObjectScan};
use shardforge_value::datum::{Datum, Row};

/// Returns the scan for one of these views, or `None` for another view.
pub fn scan(view: &str, wanted: &[WantedValues], context: &ExecContext) -> Option<LargeObjectScan> {
    let RowSource::Stored { table, key_column } = *row_source(view)? else { return None };
    let mut numbers = vec![context.facts.database.oid];
    numbers.extend(wanted.iter().find_map(|restriction| restriction.only_oid(key_column)));
    Some(LargeObjectScan::new(table, &numbers))
}

/// Converts a stored row of such a scan.
pub fn row(found: &Found, context: &ExecContext) -> Result<Row, SqlError> {
    let (id, page) = LargeObjectId::of_key(&found.key);
    if found.key != id.key() {
        return Ok(vec![
            Datum::Oid(id.oid),
            Datum::Int4(page.cast_signed()),
            Datum::Bytea(found.row.to_vec().into()),
        ]);
    }
    let LargeObject { owner, list, .. } = LargeObject::decode(found)?;
    let catalog = context.catalog()?;
    let list = list.map_or(Datum::Null, |list| privileges::shown(&catalog, owner, &list));
    Ok(vec![Datum::Oid(id.oid), Datum::Oid(owner), list])
}
