//! The rows of the catalog that a statement changes, each with its old and its new value. The audit log is derived
//! from them.

use bytes::Bytes;

use super::transaction::Transaction;
use shardforge_base::id::TableId;
use shardforge_base::key::Key;

/// One write of a row. `None` stands for a row that does not exist.
#[derive(Debug)]
pub struct RowEdit {
    pub table: TableId,
    pub key: Key,
    pub old: Option<Bytes>,
    pub new: Option<Bytes>,
}

/// Collects the edits of a transaction while it exists. A newer collector hides them from an older one.
pub struct EditCollector<'a> {
    txn: &'a Transaction,
    outer: Option<Vec<RowEdit>>,
}

impl Transaction {
    pub fn collect_edits(&self) -> EditCollector<'_> {
        EditCollector { txn: self, outer: self.state.borrow_mut().edits.replace(Vec::new()) }
    }

    /// Passes an edit to the newest collector, if there is one.
    pub fn note_edit(&self, edit: RowEdit) {
        if let Some(edits) = &mut self.state.borrow_mut().edits {
            edits.push(edit);
        }
    }
}

impl EditCollector<'_> {
    /// Returns the edits in the order of their writes.
    pub fn finish(self) -> Vec<RowEdit> {
        self.txn.state.borrow_mut().edits.take().unwrap_or_default()
    }
}

impl Drop for EditCollector<'_> {
    fn drop(&mut self) {
        self.txn.state.borrow_mut().edits = self.outer.take();
    }
}
