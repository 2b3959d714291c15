//! Orders new tables and the changes of publications. No fence reaches a table that is not committed.
//!
//! All of them take the lock for the OID of their database:
//!
//! | | mode | waits for |
//! |---|---|---|
//! | CREATE TABLE | KEY SHARE | the first slot |
//! | its commit | SHARE | that, and changes of publications |
//! | a change of a publication | NO KEY UPDATE | those, and such commits |
//! | the first slot | UPDATE | all |

use std::rc::Rc;

use super::OpenTransaction;
use crate::context::services::Services;
use shardforge_base::error::SqlError;
use shardforge_base::key::Span;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_planner::catalog::descriptor::DatabaseDescriptor;
use shardforge_planner::catalog::publication::Publication;
use shardforge_planner::catalog::system_table::Descriptor;

/// The state of a database when a transaction has created its first table.
pub(super) struct FirstPublications {
    database: Rc<DatabaseDescriptor>,
    /// The publications whose changes were recorded.
    recorded: Vec<Publication>,
}

impl OpenTransaction {
    /// Records the publications with which the rows of a new table are written.
    pub async fn note_publications(
        &self,
        database: &Rc<DatabaseDescriptor>,
        wait: LockWait,
    ) -> Result<(), SqlError> {
        self.txn.lock_object(database.oid, LockMode::KeyShared, wait).await?;
        // No other transaction can change the publications after this one has written the row of their database.
        if self.txn.own_writes(&Span::point(database.key())).is_empty() {
            let catalog = self.catalog().await?;
            self.first_publications.get_or_init(|| {
                let database = catalog.present().database(&database.name).unwrap_or(database);
                let all = catalog.present().publications(database.oid);
                let recorded = if database.records_changes { all.to_vec() } else { Vec::new() };
                Box::new(FirstPublications { database: Rc::clone(database), recorded })
            });
        }
        Ok(())
    }

    /// Whether the commit needs [`Self::confirm_publications`].
    pub fn depends_on_publications(&self) -> bool {
        self.first_publications.get().is_some()
    }

    /// Keeps the publications until the commit. Fails with 40001 if a slot needs rows of a new table that may not have been recorded.
    pub async fn confirm_publications(
        &self,
        services: &Services,
        wait: LockWait,
    ) -> Result<(), SqlError> {
        let Some(first) = self.first_publications.get() else { return Ok(()) };
        self.txn.lock_object(first.database.oid, LockMode::Shared, wait).await?;
        let newest = services.catalog.refresh(&services.source).await?;
        let Some(database) =
            newest.database(&first.database.name).filter(|database| database.records_changes)
        else {
            return Ok(());
        };
        for publication in newest.publications(database.oid) {
            if first.recorded.contains(publication) {
                continue;
            }
            let catalog = self.catalog().await?;
            let new_tables = self.new_tables.borrow();
            let mut tables = new_tables.keys().filter_map(|id| catalog.table_of_rows(*id));
            if tables.any(|table| catalog.publishing(publication, table).is_some()) {
                return Err(
                    TxnError::Serialization("a publication of a new table has changed").into()
                );
            }
        }
        Ok(())
    }
}
