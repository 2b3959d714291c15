//! Saves the request for the timestamp of a statement, for sessions and for routines. See `shardforge_kv::txn::ahead`.

use crate::prepared::Work;
use crate::run::Request;
use crate::session::Session;
use shardforge_base::error::SqlError;
use shardforge_execute::blind::is_blind_insert;
use shardforge_execute::planned::Planned;
use shardforge_execute::point::first_row;
use shardforge_parser::ast::Statement;
use shardforge_planner::catalog::system_table::SystemTable;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_value::datum::Datum;

/// Requests the timestamp of a statement together with its first row, if its plan begins with one. A statement that reads no row
/// of its snapshot keeps the previous timestamp. `role` is the OID of the role that runs it.
pub(crate) async fn read_first_row(
    planned: &Planned,
    parameters: &[Datum],
    role: u32,
    open: &OpenTransaction,
) -> Result<(), SqlError> {
    if open.has_own_catalog()
        || !planned.needs.is_authorized(role)
        || planned.tables.iter().any(|(table, what)| open.txn.is_closed(*table, *what))
    {
        return Ok(());
    }
    let row = first_row(planned, parameters);
    let version = planned.catalog_version;
    let is_blind = match &row {
        Some(row) => planned.row_query.is_some() && open.txn.has_buffered(&row.place.2),
        None => is_blind_insert(planned),
    };
    if is_blind && open.txn.keep_timestamp(version) {
        return Ok(());
    }
    let Some(row) = row else { return Ok(()) };
    Ok(open.txn.read_ahead(row, version).await?)
}

/// Whether a statement is an insert that locks keys. If it begins early, the timestamp for the commit arrives with these locks.
fn inserts_unique_keys(planned: &Planned) -> bool {
    let mut indexes = planned.access.iter().flat_map(|access| &access.descriptor.indexes);
    indexes.any(|index| index.unique) && is_blind_insert(planned)
}

impl Session {
    /// Calls [`read_first_row`] with the cached plan of a statement. A change of a table takes its first lock instead.
    pub(crate) async fn read_ahead(
        &self,
        request: &Request,
        open: &OpenTransaction,
    ) -> Result<(), SqlError> {
        if let Some(
            Statement::CreateTable(_) | Statement::AlterTable(_) | Statement::CreateIndex(_),
        ) = request.prepared.statement.as_deref()
            && self.services.source.is_oracle_on_peer()
        {
            let work =
                async { Ok(open.txn.begin_definitions_ahead(SystemTable::definitions).await?) };
            return Self::guarded(&self.inbox, self.statement_expiry(), work).await;
        }
        let Work::Planned(slot) = &request.prepared.work else { return Ok(()) };
        let Some(planned) = slot.borrow().clone() else { return Ok(()) };
        let may_be_early = planned.may_begin_early && self.services.source.is_oracle_on_peer();
        if planned.search_path != self.search_path()
            || may_be_early && inserts_unique_keys(&planned)
        {
            return Ok(());
        }
        let work = read_first_row(&planned, &request.parameters, self.role().oid, open);
        Self::guarded(&self.inbox, self.statement_expiry(), work).await
    }
}
